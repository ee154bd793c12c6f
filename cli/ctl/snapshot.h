// `outrider ctl snapshot save | status | restore` handle backups of the quorum (add_ctl_snapshot in ctl.h).
// Each function returns the process's exit code.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/time.h"
#include "base/tls/options.h"

namespace outrider::cli {

struct SnapshotSave {
    std::vector<std::string> endpoints;  // host:port, tried in order
    std::string file;
    bool force = false;                           // replaces an existing regular file
    Duration timeout = std::chrono::minutes(10);  // for a whole download
    tls::Options tls{};
};
// Writes a temporary file and renames it, so the file appears only when the backup is complete, verified and
// durable.
int snapshot_save(const SnapshotSave& save, bool json);

int snapshot_status(const std::string& file, bool json);

struct SnapshotRestore {
    std::string file;
    // If set, this node configuration supplies data, name, peers and cluster.
    std::string config_path;
    std::string data;
    std::string name;
    std::vector<std::string> peers;  // NAME=HOST:PORT
    std::string cluster;
    std::int64_t bump_revision = 0;  // restore_backup()
};
int snapshot_restore(const SnapshotRestore& restore, bool json);

}  // namespace outrider::cli
