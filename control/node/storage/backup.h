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

// Bounds the revision of a restored cluster. Clients may store a revision as a double, so the bound leaves a
// margin below 2^53.
inline constexpr std::int64_t kRestoredRevisionMax = 9'000'000'000'000'000;

// Describes a backup file, and the store in it.
struct BackupStatus {
    std::uint64_t cluster_id = 0;
    std::int64_t revision = 0;
    std::int64_t compacted = 0;
    std::uint64_t applied_index = 0;
    std::uint64_t term = 0;  // the last applied entry's term
    std::uint64_t keys = 0;  // including uncompacted deleted keys
    std::uint64_t leases = 0;
    std::uint64_t bytes = 0;  // the file's size
    std::string sha256;       // in hexadecimal
};

// One message of the response to /v3/maintenance/snapshot.
struct BackupPiece {
    std::string bytes;
    std::uint64_t remaining_bytes = 0;  // after this piece
};

// Parses one JSON line of that response, without its line feed. Fails for any other line, such as an error.
Result<BackupPiece> parse_backup_line(std::string_view line);

// Returns the directory to sync after a backup is renamed to `path`.
std::string parent_of(const std::string& path);

// Loads and verifies the whole file. Fails if the file is unreadable or damaged, or comes from a node without
// data. A backup that passes can be restored.
Result<BackupStatus> read_backup(wal::FileSystem& files, const std::string& file);

// Works like read_backup(), but holds only one key at a time. It verifies all checksums, and every rule that
// needs no more than that (SnapshotReader::Records).
Result<BackupStatus> scan_backup(wal::FileSystem& files, const std::string& file);

// Writes and syncs `file` as a backup of the stopped node in `directory`, which is only read. Fails if the
// directory holds no readable data, or if the file cannot be written.
//
// The whole log is applied, because a node does not store which entries are committed. Applying an
// uncommitted entry is safe, because its client got no result.
Result<void> save_stopped_node(wal::FileSystem& files, const std::string& directory, const std::string& file);

// Fills the data directory of one node of a new cluster, which has the backup's keys at `revision` and no
// history. The cluster's id derives from the file, the list of peers and the revision, so all nodes need the
// same three.
//
// Returns the status of the backup. Fails without a change if the directory has data, the backup is invalid,
// or `revision` is not above the backup's. After a crash, the node finds the whole backup, finds no data, or
// refuses to start.
Result<BackupStatus> restore_backup(wal::FileSystem& files, const std::string& file,
                                    const config::ControlSettings& settings, std::int64_t revision);

}  // namespace outrider::node
