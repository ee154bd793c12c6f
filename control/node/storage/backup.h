// Inspects and restores the backup files that /v3/maintenance/snapshot sends (api_backup.cc), and makes such
// a file from the data of a stopped node.
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/result.h"
#include "base/wal/files.h"
#include "config/settings/control.h"

namespace outrider::node {

// With the value "true", this request field asks a node for its own state, which no leader has confirmed.
inline constexpr std::string_view kStaleBackupField = "Outrider-Stale";
// Clients may store a revision as a double, so this leaves room below 2^53.
inline constexpr std::int64_t kRestoredRevisionMax = 9'000'000'000'000'000;

struct BackupStatus {
    std::uint64_t cluster_id = 0;
    std::int64_t revision = 0;
    std::int64_t compacted = 0;
    std::uint64_t applied_index = 0;
    std::uint64_t term = 0;  // of that entry
    std::uint64_t keys = 0;  // with history
    std::uint64_t leases = 0;
    std::uint64_t bytes = 0;  // of the file
    std::string sha256;       // in hexadecimal
};

// One line of the stream that brings a backup.
struct BackupPiece {
    std::string bytes;
    std::uint64_t remaining_bytes = 0;  // after this piece
};
Result<BackupPiece> parse_backup_line(std::string_view line);

// Returns the directory to sync after a backup is renamed to `path`.
std::string parent_of(const std::string& path);

// Reads and verifies the whole file. A backup that passes can be restored.
Result<BackupStatus> read_backup(wal::FileSystem& files, const std::string& file);

// Writes and syncs a backup of the stopped node whose data is in `directory`, which is only read. The whole
// log is applied, because a node does not store which entries are committed. An uncommitted entry may take
// effect, because its client got no result.
Result<void> save_stopped_node(wal::FileSystem& files, const std::string& directory, const std::string& file);

// Fills the data directory of one node of a new cluster, which has the backup's keys at `revision` and no
// history. The cluster's id derives from the file, the list of peers and the revision, so all nodes need the
// same three.
//
// A directory with data is refused, and not touched. After a crash a node finds all of the backup, or no
// data, or refuses to start (Storage::check_whole).
Result<BackupStatus> restore_backup(wal::FileSystem& files, const std::string& file,
                                    const config::ControlSettings& settings, std::int64_t revision);

}  // namespace outrider::node
