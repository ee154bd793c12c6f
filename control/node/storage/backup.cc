#include "control/node/storage/backup.h"

#include <algorithm>
#include <utility>

#include <fmt/format.h>
#include <google/protobuf/util/json_util.h>

#include "base/random.h"
#include "base/sha256.h"
#include "base/wal/durable_file.h"
#include "control/node/environment/identity.h"
#include "control/node/storage/snapshot_file.h"
#include "control/node/storage/storage.h"
#include "control/proto/rpc.pb.h"

namespace outrider::node {
namespace {

constexpr std::size_t kReadBytes = std::size_t{1} << 20;

struct Loaded {
    SnapshotParser::Snapshot snapshot;
    Sha256::Digest digest{};
    std::uint64_t bytes = 0;
};

Result<Loaded> load(wal::FileSystem& files, const std::string& name) {
    auto opened = files.open(name, wal::FileSystem::OpenMode::kExisting);
    if (opened.error) return failed("open", name, opened.error);
    const wal::File::Count size = opened.file->size();
    if (size.error) return failed("read", name, size.error);
    if (size.bytes < Sha256::kBytes) return Error{name + ": too short to be a backup"};
    const std::uint64_t end = size.bytes - Sha256::kBytes;
    SnapshotParser parser;
    Sha256 digest;
    std::string room;
    for (std::uint64_t at = 0; at < end; at += room.size()) {
        room.resize(std::min<std::uint64_t>(kReadBytes, end - at));
        const wal::File::Count count = opened.file->read_at(at, room);
        if (count.error || count.bytes != room.size()) return failed("read", name, count.error);
        digest.add(room);
        // A backup that was taken by gRPC begins with zeros (api_backup.cc).
        const std::size_t zeros = at == 0 ? std::min(room.find_first_not_of('\0'), room.size()) : 0;
        if (const auto added = parser.add(std::string_view(room).substr(zeros)); !added)
            return added.error().with_context(fmt::format("{}: damaged, or not a backup", name));
    }
    room.resize(Sha256::kBytes);
    if (const wal::File::Count count = opened.file->read_at(end, room);
        count.error || count.bytes != room.size())
        return failed("read", name, count.error);
    const Sha256::Digest made = digest.finish();
    if (!std::equal(made.begin(), made.end(), room.begin(),
                    [](unsigned char a, char b) { return a == static_cast<unsigned char>(b); }))
        return Error{name + ": damaged or incomplete: the SHA-256 does not match"};
    auto snapshot = parser.finish();
    if (!snapshot) return snapshot.error().with_context(name);
    return Loaded{std::move(*snapshot), made, size.bytes};
}

BackupStatus status_of(const Loaded& loaded) {
    const store::Store& store = *loaded.snapshot.store;
    BackupStatus out;
    out.cluster_id = loaded.snapshot.head.cluster_id;
    out.revision = store.revision().value;
    out.compacted = store.compacted().value;
    out.applied_index = store.applied_index();
    out.keys = store.key_count();
    out.leases = store.leases().all().size();
    out.bytes = loaded.bytes;
    for (const unsigned char byte : loaded.digest)
        out.sha256 += fmt::format("{:02x}", byte);
    return out;
}

std::uint64_t origin_of(const Sha256::Digest& digest, std::int64_t bump) {
    std::uint64_t origin = 0;
    for (std::size_t i = 0; i < 8; ++i)
        origin = origin << 8 | digest[i];
    if (bump != 0) origin ^= mix64(static_cast<std::uint64_t>(bump));
    return origin | 1;
}

Result<void> must_be_absent(wal::FileSystem& files, const std::string& directory, const char* advice) {
    std::vector<std::string> names;
    if (files.list(directory, names)) return {};  // it is not there
    return Error{fmt::format("{} already exists: {}", directory, advice)};
}

}  // namespace

std::string parent_of(const std::string& path) {
    const std::size_t slash = path.rfind('/');
    if (slash == std::string::npos) return ".";
    return slash == 0 ? "/" : path.substr(0, slash);
}

Result<BackupPiece> parse_backup_line(std::string_view line) {
    constexpr std::string_view kBegin = "{\"result\":";
    const Error wrong{"the node's response is not a part of a backup: " + std::string(line.substr(0, 200))};
    if (!line.starts_with(kBegin) || !line.ends_with('}')) return wrong;
    line.remove_prefix(kBegin.size());
    line.remove_suffix(1);
    control::v3::SnapshotResponse message;
    google::protobuf::util::JsonParseOptions options;
    options.ignore_unknown_fields = true;
    const auto status =
        google::protobuf::util::JsonStringToMessage({line.data(), line.size()}, &message, options);
    if (!status.ok()) return wrong;
    return BackupPiece{std::move(*message.mutable_blob()), message.remaining_bytes()};
}

Result<BackupStatus> read_backup(wal::FileSystem& files, const std::string& file) {
    const auto loaded = load(files, file);
    if (!loaded) return loaded.error();
    return status_of(*loaded);
}

Result<BackupStatus> restore_backup(wal::FileSystem& files, const std::string& file,
                                    const config::ControlSettings& settings, std::int64_t bump) {
    const std::string building = settings.data + ".restoring";
    if (auto absent = must_be_absent(files, settings.data,
                                     "a restore creates a new data directory; move the old one away");
        !absent)
        return absent.error();
    if (auto absent =
            must_be_absent(files, building, "an earlier restore did not finish; delete this directory");
        !absent)
        return absent.error();
    auto loaded = load(files, file);
    if (!loaded) return loaded.error();
    const BackupStatus status = status_of(*loaded);
    if (status.revision > INT64_MAX - kRevisionBumpMax)
        return Error{fmt::format("{}: the revision {} is too high to continue from", file, status.revision)};
    if (bump != 0) loaded->snapshot.store->bump_revision(bump);

    const Identity identity = bootstrap_identity(settings, origin_of(loaded->digest, bump));
    raft::SnapshotMeta meta = loaded->snapshot.head.meta;
    meta.configuration = identity.founders;
    auto storage = Storage::open(files, building, settings.segment_bytes.value);
    if (!storage) return storage.error();
    const SnapshotHead head{identity.cluster_id, meta};
    if (auto written = write_snapshot_file(files, building, head, *loaded->snapshot.store); !written)
        return written.error();
    if (auto begun = (*storage)->begin(identity, &meta); !begun) return begun.error();
    storage->reset();
    if (const wal::IoError error = files.rename(building, settings.data))
        return failed("rename", building, error);
    if (const wal::IoError error = files.sync_directory(parent_of(settings.data)))
        return failed("sync", parent_of(settings.data), error);
    return status;
}

}  // namespace outrider::node
