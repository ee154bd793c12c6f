#include "base/wal/wal.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <utility>

#include <fmt/format.h>

namespace outrider::wal {
namespace {

constexpr std::string_view kTemporarySuffix = ".tmp";
constexpr std::size_t kEncodedCapacityMax = std::size_t{1} << 20;  // buffer capacity kept between batches

constexpr std::array<char, 65536> kZeros{};

}  // namespace

Error Wal::error(const std::string& what, const std::string& file, const IoError& cause) const {
    return errno_error(fmt::format("write-ahead log: cannot {} {}", what, file), cause.code);
}

Error Wal::fail(const std::string& what, const std::string& file, const IoError& cause) {
    failed_ =
        fmt::format("{}; writes are rejected until the log is reopened", error(what, file, cause).message);
    return Error{*failed_};
}

Result<void> Wal::refuse_if_failed() const {
    if (failed_) return Error{*failed_};
    return {};
}

std::uint64_t Wal::disk_bytes() const {
    std::uint64_t sum = 0;
    for (const Segment& segment : segments_)
        sum += segment.bytes;
    return sum;
}

std::optional<Index> Wal::end_of_segment(Index index) const {
    const auto next = std::ranges::upper_bound(segments_, index, {}, &Segment::first_index);
    return next == segments_.end() ? std::nullopt : std::optional(next->first_index);
}

std::uint64_t Wal::preallocation_goal(std::uint64_t end) const {
    if (options_.preallocate_bytes == 0) return end;
    const std::uint64_t step = options_.preallocate_bytes;
    const std::uint64_t goal = (end + step - 1) / step * step;
    return std::max(end, std::min(goal, options_.segment_bytes));
}

File::Count Wal::write_and_preallocate(File& file, std::uint64_t offset, std::string_view bytes,
                                       std::uint64_t goal) const {
    std::vector<std::string_view> pieces{bytes};
    for (std::uint64_t at = offset + bytes.size(); at < goal;) {
        const std::size_t n = std::min<std::uint64_t>(kZeros.size(), goal - at);
        pieces.emplace_back(kZeros.data(), n);
        at += n;
    }

    // One call writes everything unless the disk is full. After a short write, retry only `bytes`, because
    // the zeros that preallocate space are optional.
    File::Count total = file.write_at(offset, pieces);
    while (total.bytes < bytes.size() && !total.error) {
        const std::array<std::string_view, 1> rest{bytes.substr(total.bytes)};
        const File::Count more = file.write_at(offset + total.bytes, rest);
        total.bytes += more.bytes;
        total.error = more.error;
        if (more.bytes == 0 && !more.error) total.error = {EIO};
    }
    return total;
}

Result<Index> Wal::append(std::span<const Record> records) {
    if (auto usable = refuse_if_failed(); !usable) return usable.error();

    std::uint64_t total = 0;
    for (const Record& record : records) {
        if (record.payload.size() > kPayloadBytesMax)
            return Error{fmt::format("write-ahead log: a record of {} bytes is larger than {}",
                                     record.payload.size(), kPayloadBytesMax)};
        total += record_bytes(record.payload.size());
    }
    if (total > kBatchBytesMax)
        return Error{
            fmt::format("write-ahead log: a batch of {} bytes is larger than {}", total, kBatchBytesMax)};
    if (records.empty()) return next_index_;
    if (end_offset_ + total > options_.segment_bytes) {
        if (auto rotated = rotate(); !rotated) return rotated.error();
    }

    // Encode all records into one buffer. For small records, the copy costs less than passing the header,
    // payload and padding of each as separate iovecs.
    encoded_.resize(total);
    char* out = encoded_.data();
    auto ordinal = static_cast<std::uint32_t>(next_index_.value - header_.first_index.value);
    std::uint64_t offset = end_offset_;
    for (const Record& record : records) {
        encode(header_,
               {.offset = offset,
                .ordinal = ordinal,
                .durable = static_cast<std::uint32_t>(durable_offset_),
                .type = record.type,
                .payload = record.payload},
               out);
        ++ordinal;
        out += record_bytes(record.payload.size());
        offset += record_bytes(record.payload.size());
    }

    Segment& active = segments_.back();
    const std::uint64_t goal = offset > active.bytes ? preallocation_goal(offset) : offset;
    const File::Count count = write_and_preallocate(*file_, end_offset_, encoded_, goal);
    if (encoded_.capacity() > kEncodedCapacityMax) std::string().swap(encoded_);
    active.bytes = std::max(active.bytes, end_offset_ + count.bytes);
    if (count.bytes < total) return undo_append(count.error, count.bytes);

    const Index first = next_index_;
    end_offset_ = offset;
    next_index_ = next_index_ + records.size();
    return first;
}

// Truncates a partly written batch. The truncation is synced before the next write, so that a crash cannot
// mix the sectors of two batches.
Error Wal::undo_append(const IoError& cause, std::uint64_t written) {
    const std::string file = path(segments_.back().first_index);
    Error append_error = error("append to", file, cause);
    if (written == 0) return append_error;
    if (const IoError failure = file_->truncate(end_offset_))
        return fail("truncate a failed append in", file, failure);
    segments_.back().bytes = end_offset_;
    if (const IoError failure = file_->sync_data()) return fail("sync", file, failure);
    durable_offset_ = end_offset_;
    durable_index_ = next_index_;
    return append_error;
}

Result<void> Wal::sync() {
    if (auto usable = refuse_if_failed(); !usable) return usable;
    if (durable_offset_ == end_offset_) return {};
    if (const IoError failure = file_->sync_data()) return fail("sync", path(header_.first_index), failure);
    durable_offset_ = end_offset_;
    durable_index_ = next_index_;
    return {};
}

Result<void> Wal::rotate() {
    if (auto usable = refuse_if_failed(); !usable) return usable;
    if (last_segment_empty()) return {};
    if (auto sealed = seal(); !sealed) return sealed;
    return create_segment(next_index_);
}

Result<void> Wal::seal() {
    Segment& active = segments_.back();
    const std::string file = path(active.first_index);
    const bool longer = active.bytes > end_offset_;
    if (longer) {
        if (const IoError failure = file_->truncate(end_offset_)) return fail("cut", file, failure);
        active.bytes = end_offset_;
    }
    if (longer || durable_offset_ != end_offset_) {
        if (const IoError failure = file_->sync_data()) return fail("sync", file, failure);
    }
    durable_offset_ = end_offset_;
    durable_index_ = next_index_;
    return {};
}

Result<void> Wal::write_header(File& file, SegmentHeader& header, std::uint64_t& size) const {
    std::array<char, kSegmentHeaderBytes> bytes;
    encode(header, bytes.data());
    const File::Count count =
        write_and_preallocate(file, 0, {bytes.data(), bytes.size()}, preallocation_goal(kSegmentHeaderBytes));
    size = count.bytes;
    if (count.bytes < bytes.size()) return Error{count.error.text()};
    if (const IoError failure = file.sync_data()) return Error{failure.text()};
    return {};
}

// A segment gets its final name only once its header is durable, so that a crash cannot leave a segment with
// a partial header.
Result<void> Wal::create_segment(Index first_index) {
    const std::string name = path(first_index);
    const std::string temporary = name + std::string(kTemporarySuffix);
    FileSystem::Opened opened = files_.open(temporary, FileSystem::OpenMode::kCreate);
    if (opened.error) return error("create", name, opened.error);

    SegmentHeader header{.log_id = log_id_,
                         .segment_id = files_.random(),
                         .first_index = first_index,
                         .version = options_.version};
    std::uint64_t size = 0;
    auto written = write_header(*opened.file, header, size);
    if (written) {
        if (const IoError failure = files_.rename(temporary, name)) written = Error{failure.text()};
    }
    if (!written) {
        // If this removal fails too, the next open() removes the file.
        static_cast<void>(files_.remove(temporary));
        return written.error().with_context(fmt::format("write-ahead log: cannot create {}", name));
    }

    file_ = std::move(opened.file);
    header_ = header;
    end_offset_ = kSegmentHeaderBytes;
    durable_offset_ = end_offset_;
    next_index_ = first_index;
    durable_index_ = first_index;
    segments_.push_back({.first_index = first_index, .bytes = size});
    if (const IoError failure = files_.sync_directory(directory_)) return fail("sync", directory_, failure);
    return {};
}

Result<void> Wal::release(Index before) {
    if (auto usable = refuse_if_failed(); !usable) return usable;
    while (segments_.size() > 1 && segments_[1].first_index <= before) {
        const std::string file = path(segments_.front().first_index);
        if (segments_.front().damaged) {
            if (const IoError failure = files_.rename(file, file + std::string(kDamagedSuffix)))
                return error("rename", file, failure);
        } else if (const IoError failure = files_.remove(file)) {
            return error("delete", file, failure);
        }
        // Sync each deletion separately. Otherwise, after a crash, a newer segment could be gone while an
        // older one still exists, which would leave a gap in the log.
        if (const IoError failure = files_.sync_directory(directory_))
            return fail("sync", directory_, failure);
        segments_.pop_front();
    }
    return {};
}

}  // namespace outrider::wal
