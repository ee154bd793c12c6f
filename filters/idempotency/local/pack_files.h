// Writes and reads the three files of one pack (local/pack_format.h). Each call blocks on the disk.
//
// A pack exists from the moment at which its file of keys has its name. Its responses are durable before
// that. Its index is never synced, because the index can be rebuilt.
//
// An error has the code kDamaged if the bytes are wrong or the file is missing.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/result.h"
#include "base/wal/files.h"
#include "filters/idempotency/local/pack_format.h"

namespace outrider::idempotency {

// Returns false for a failed system call, after which the bytes may still be sound.
inline bool is_damage(const Error& error) {
    return error.code == Error::Code::kDamaged;
}

// Returns fewer bytes if the file ends first.
Result<std::string> read_part(wal::FileSystem& files, const std::string& path, std::uint64_t offset,
                              std::size_t size);

struct PackFiles {
    static constexpr std::string_view kResponses = ".responses";
    static constexpr std::string_view kKeys = ".keys";
    static constexpr std::string_view kUnfinishedKeys = ".keys.tmp";
    static constexpr std::string_view kIndex = ".index";

    wal::FileSystem& files;
    const std::string& directory;
    std::uint64_t salt = 0;
    std::uint64_t id = 0;

    // Returns nullopt unless `name` is that of a pack's file.
    static std::optional<std::uint64_t> id_in(std::string_view name);
    std::string name(std::string_view suffix) const;
    std::string path(std::string_view suffix) const { return directory + "/" + name(suffix); }

    // The pack is durable on success. After an error the caller must delete its files.
    Result<PackIndex> write(std::span<const DoneRecord> records) const;
    // Clears `sound` if entries are damaged, or the keys take less than `keys_bytes`. Only a sound index is
    // written, because the rest of the former one still protects the damaged keys.
    Result<PackIndex> rebuild_index(std::uint64_t keys_bytes, bool& sound) const;
    // The key is durably forgotten on success.
    Result<void> forget(std::uint64_t offset) const;

    Result<PackSummary> read_summary() const;
    Result<IndexWords> read_section(const PackSummary& summary, PackSection section) const;
    Result<PackEntry> read_entry(std::uint64_t offset) const;
    Result<std::shared_ptr<const StoredResponse>> read_response(const ResponsePlace& place) const;
};

}  // namespace outrider::idempotency
