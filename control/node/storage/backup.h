// Inspects and restores the backup files that /v3/maintenance/snapshot sends (api_backup.cc).
#pragma once

#include <cstdint>
#include <string>
#include <string_view>

#include "base/result.h"
#include "base/wal/files.h"
#include "config/settings/control.h"

namespace outrider::node {

// Exceeds what any cluster writes after a backup. etcdutl's documentation recommends the same value.
inline constexpr std::int64_t kRevisionBump = 1'000'000'000;
// Clients may store a revision as a double.
inline constexpr std::int64_t kRevisionBumpMax = 1'000'000'000'000'000;

struct BackupStatus {
    std::uint64_t cluster_id = 0;
    std::int64_t revision = 0;
    std::int64_t compacted = 0;
    std::uint64_t applied_index = 0;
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

// Returns the directory to sync after a backup or a restored directory is renamed to `path`.
std::string parent_of(const std::string& path);

// Reads and verifies the whole file. A backup that passes can be restored.
Result<BackupStatus> read_backup(wal::FileSystem& files, const std::string& file);

// Creates the data directory of one node of a new cluster that starts from the backup. Every node restores
// the same file with the same list of peers. The cluster id derives from both, so it differs from that of the
// original cluster. The directory is built under a temporary name and renamed once durable; an existing
// directory is not touched.
//
// `bump` revisions are skipped (Store::bump_revision); 0 skips none and keeps the history. Nodes restored
// with different values belong to different clusters.
Result<BackupStatus> restore_backup(wal::FileSystem& files, const std::string& file,
                                    const config::ControlSettings& settings, std::int64_t bump);

}  // namespace outrider::node
