#include "filters/idempotency/stores/local/pack_files.h"

#include <algorithm>
#include <cerrno>
#include <charconv>
#include <utility>

#include <fmt/format.h>

#include "base/little_endian.h"
#include "base/wal/durable_file.h"

namespace outrider::idempotency {
namespace {

using OpenMode = wal::FileSystem::OpenMode;

constexpr std::size_t kPackIdDigits = 16;

// Responses are written and synced in chunks of this size. The log's next sync has to wait for the current
// chunk, so larger chunks would delay requests.
constexpr std::size_t kPackWriteBytes = std::size_t{512} << 10;

Error damage_at(const std::string& path, std::uint64_t offset) {
    return {.message = fmt::format("{} is damaged at offset {}", path, offset),
            .code = Error::Code::kDamaged};
}

// Errors are ignored, because the next reader rebuilds the index.
void try_to_write_index(const PackFiles& pack, std::string_view bytes) {
    const std::string path = pack.path(PackFiles::kIndex);
    const auto opened = pack.files.open(path, OpenMode::kCreate);
    if (!opened.error) static_cast<void>(wal::write_all(*opened.file, path, 0, bytes));
}

// Writes the responses to the pack's response file, and syncs that file. Also adds an entry for each record
// to `keys` and to `index`.
Result<void> write_responses(const PackFiles& pack, std::span<const DoneRecord> records, std::string& keys,
                             PackIndex& index) {
    const std::string path = pack.path(PackFiles::kResponses);
    const auto opened = pack.files.open(path, OpenMode::kCreate);
    if (opened.error) return wal::failed("create", path, opened.error);

    std::string buffer;
    std::uint64_t file_bytes = 0;
    for (const DoneRecord& record : records) {
        PackEntry entry{.record = {.stored = record.stored, .status = record.status, .response = nullptr}};
        if (record.response != nullptr) {
            const StoredResponse& response = *record.response;
            entry.response =
                ResponsePlace{.offset = static_cast<std::uint32_t>(file_bytes + buffer.size()),
                              .headers_bytes = static_cast<std::uint32_t>(response.headers.size()),
                              .body_bytes = static_cast<std::uint32_t>(response.body.size()),
                              .check = response_check(response)};
            buffer.append(response.headers).append(response.body);
        }
        index.add(pack.salt, entry, keys.size());
        append_pack_entry(keys, pack.id, entry);

        if (buffer.size() < kPackWriteBytes && &record != &records.back()) continue;
        if (auto written = wal::write_all(*opened.file, path, file_bytes, buffer); !written) return written;
        if (const wal::IoError error = opened.file->sync_data()) return wal::failed("sync", path, error);
        file_bytes += buffer.size();
        buffer.clear();
    }

    if (const wal::IoError error = pack.files.sync_directory(pack.directory))
        return wal::failed("sync", pack.directory, error);
    return {};
}

}  // namespace

Result<std::string> read_part(wal::FileSystem& files, const std::string& path, std::uint64_t offset,
                              std::size_t size) {
    const auto opened = files.open(path, OpenMode::kRead);
    if (opened.error.code == ENOENT)
        return Error{.message = path + " is missing", .code = Error::Code::kDamaged};
    if (opened.error) return wal::failed("open", path, opened.error);

    const wal::File::Count whole = opened.file->size();
    if (whole.error) return wal::failed("read", path, whole.error);
    std::string bytes(std::min<std::uint64_t>(size, whole.bytes), '\0');
    const wal::File::Count read = opened.file->read_at(offset, bytes);
    if (read.error) return wal::failed("read", path, read.error);
    bytes.resize(read.bytes);
    return bytes;
}

std::optional<std::uint64_t> PackFiles::id_in(std::string_view name) {
    if (name.size() < kPackIdDigits) return std::nullopt;
    const std::string_view suffix = name.substr(kPackIdDigits);
    if (suffix != kResponses && suffix != kKeys && suffix != kUnfinishedKeys && suffix != kIndex)
        return std::nullopt;
    std::uint64_t number = 0;
    if (std::from_chars(name.data(), suffix.data(), number, 16).ptr != suffix.data()) return std::nullopt;
    return number;
}

std::string PackFiles::name(std::string_view suffix) const {
    return fmt::format("{:0{}x}{}", id, kPackIdDigits, suffix);
}

Result<PackIndex> PackFiles::write(std::span<const DoneRecord> records) const {
    std::string keys;
    PackIndex index;
    Result<void> written = write_responses(*this, records, keys, index);
    if (written) written = wal::write_file(files, directory, name(kKeys), keys);
    if (!written) return written.error();
    try_to_write_index(*this, index.finish(salt, id, keys.size()));
    return index;
}

Result<PackIndex> PackFiles::rebuild_index(std::uint64_t keys_bytes, bool& intact) const {
    const Result<std::string> keys = read_part(files, path(kKeys), 0, kPackFileBytesMax);
    if (!keys) return keys.error();
    PackIndex index;
    intact = index.add_file(salt, id, *keys) && keys->size() >= keys_bytes;
    const std::string bytes = index.finish(salt, id, keys->size());
    if (intact) try_to_write_index(*this, bytes);
    return index;
}

Result<void> PackFiles::forget(std::uint64_t offset) const {
    const Result<PackEntry> entry = read_entry(offset);
    if (!entry) return entry.error();
    const std::string file = path(kKeys);
    const auto opened = files.open(file, OpenMode::kExisting);
    if (opened.error) return wal::failed("open", file, opened.error);

    const auto write_check = [&](std::uint64_t check) -> Result<void> {
        std::string word(kPackWordBytes, '\0');
        store_little(word.data(), check);
        if (auto written = wal::write_all(*opened.file, file, offset, word); !written) return written;
        if (const wal::IoError error = opened.file->sync_data()) return wal::failed("sync", file, error);
        return {};
    };

    Result<void> written = write_check(entry->forgotten_check);
    // Undo a failed write. Otherwise, the page cache could show the key as released although a power failure
    // would bring it back.
    if (!written) static_cast<void>(write_check(~entry->forgotten_check));
    return written;
}

Result<PackSummary> PackFiles::read_summary() const {
    const Result<std::string> bytes = read_part(files, path(kIndex), 0, PackSummary::kBytes);
    if (!bytes) return bytes.error();
    const std::optional<PackSummary> summary = decode_pack_summary(*bytes, salt, id);
    if (!summary) return damage_at(path(kIndex), 0);
    return *summary;
}

Result<IndexWords> PackFiles::read_section(const PackSummary& summary, PackSection section) const {
    const Result<std::string> bytes =
        read_part(files, path(kIndex), summary.offset_of(section), summary.words[section] * kPackWordBytes);
    if (!bytes) return bytes.error();
    std::optional<IndexWords> words = section == kByHolder
                                          ? decode_holder_section(*bytes, summary, salt, id)
                                          : decode_pack_section(*bytes, summary.checks[section]);
    if (!words) return damage_at(path(kIndex), summary.offset_of(section));
    return std::move(*words);
}

Result<PackEntry> PackFiles::read_entry(std::uint64_t offset) const {
    const Result<std::string> bytes = read_part(files, path(kKeys), offset, kPackEntryBytesMax);
    if (!bytes) return bytes.error();
    std::optional<PackEntry> entry = decode_pack_entry(*bytes, id, offset);
    if (!entry) return damage_at(path(kKeys), offset);
    return std::move(*entry);
}

Result<std::shared_ptr<const StoredResponse>> PackFiles::read_response(const ResponsePlace& place) const {
    Result<std::string> bytes = read_part(files, path(kResponses), place.offset, place.bytes());
    if (!bytes) return bytes.error();
    StoredResponse response;
    response.headers = bytes->substr(0, place.headers_bytes);
    response.body = std::move(bytes->erase(0, place.headers_bytes));
    if (response_check(response) != place.check) return damage_at(path(kResponses), place.offset);
    return std::make_shared<const StoredResponse>(std::move(response));
}

}  // namespace outrider::idempotency
