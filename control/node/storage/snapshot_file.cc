#include "control/node/storage/snapshot_file.h"

#include <charconv>
#include <utility>

#include <fmt/format.h>
#include <xxhash.h>

#include "base/check.h"
#include "base/little_endian.h"
#include "control/node/environment/wire.h"

namespace outrider::node {
namespace {

constexpr std::string_view kMagic = "OUTRSNP\n";
constexpr std::size_t kFormatOffset = 8;
constexpr std::size_t kHeaderLengthOffset = 12;
constexpr std::size_t kFixedBytes = 16;
constexpr std::size_t kHeadChecksumBytes = 8;

constexpr std::string_view kPrefix = "snapshot-";
constexpr std::string_view kSuffix = ".snap";
constexpr std::size_t kDigits = 20;

}  // namespace

std::string encode(const SnapshotHead& head) {
    proto::SnapshotHeader message;
    message.set_cluster_id(head.cluster_id);
    to_proto(head.meta, *message.mutable_meta());
    std::string header;
    require(message.SerializeToString(&header) && header.size() <= kSnapshotHeaderBytesMax,
            "a snapshot's header is small");

    std::string out(kMagic);
    out.resize(kFixedBytes);
    store_little(out.data() + kFormatOffset, kSnapshotFormat);
    store_little(out.data() + kHeaderLengthOffset, static_cast<std::uint32_t>(header.size()));
    out += header;

    const std::size_t end = out.size();
    out.resize(end + kHeadChecksumBytes);
    store_little<std::uint64_t>(out.data() + end, XXH3_64bits(out.data(), end));
    return out;
}

std::string snapshot_name(raft::LogIndex index) {
    return fmt::format("{}{:020}{}", kPrefix, index.value, kSuffix);
}

std::optional<raft::LogIndex> parse_snapshot_name(std::string_view name) {
    if (name.size() != kPrefix.size() + kDigits + kSuffix.size()) return std::nullopt;
    if (!name.starts_with(kPrefix) || !name.ends_with(kSuffix)) return std::nullopt;
    const std::string_view digits = name.substr(kPrefix.size(), kDigits);
    std::uint64_t value = 0;
    const auto [end, error] = std::from_chars(digits.data(), digits.data() + digits.size(), value);
    if (error != std::errc() || end != digits.data() + digits.size()) return std::nullopt;
    return raft::LogIndex{value};
}

Result<bool> SnapshotParser::read_head() {
    if (pending_.size() < kFixedBytes) return false;
    if (std::string_view(pending_).substr(0, kMagic.size()) != kMagic)
        return Error{"not an Outrider snapshot"};
    const std::uint64_t format = load_little<std::uint32_t>(pending_.data() + kFormatOffset);
    if (format > kSnapshotFormat)
        return Error{
            fmt::format("it has format {}, but this version reads formats up to {}: use the newer one",
                        format, kSnapshotFormat)};

    const std::uint64_t size = load_little<std::uint32_t>(pending_.data() + kHeaderLengthOffset);
    if (size > kSnapshotHeaderBytesMax) return Error{"the header is damaged"};
    const std::size_t end = kFixedBytes + size;
    if (pending_.size() < end + kHeadChecksumBytes) return false;

    proto::SnapshotHeader message;
    if (load_little<std::uint64_t>(pending_.data() + end) != XXH3_64bits(pending_.data(), end) ||
        !message.ParseFromArray(pending_.data() + kFixedBytes, static_cast<int>(size)))
        return Error{"the header is damaged"};

    auto meta = from_proto(message.meta());
    if (!meta) return meta.error();
    head_ = SnapshotHead{message.cluster_id(), std::move(*meta)};
    pending_.erase(0, end + kHeadChecksumBytes);
    return true;
}

Result<void> SnapshotParser::add(std::string_view bytes) {
    if (!error_.empty()) return Error{error_};
    Result<void> added;
    if (head_) {
        added = reader_.add(bytes);
    } else {
        pending_.append(bytes);
        const auto read = read_head();
        if (!read) {
            added = read.error();
        } else if (*read) {
            added = reader_.add(std::exchange(pending_, {}));
        }
    }
    if (!added) error_ = added.error().message;
    return added;
}

Result<SnapshotParser::Snapshot> SnapshotParser::finish() {
    if (!error_.empty()) return Error{error_};
    if (!head_) return Error{"the file ends inside its header"};
    auto store = reader_.finish();
    if (!store) return store.error();
    if ((*store)->applied_index() != head_->meta.index.value)
        return Error{"the header and the state refer to different entries"};
    return Snapshot{std::move(*head_), std::move(*store), reader_.keys()};
}

}  // namespace outrider::node
