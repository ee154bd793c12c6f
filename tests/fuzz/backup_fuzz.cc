// Parses each input twice: as a line of a backup stream, and, with a valid SHA-256 added, as a backup file.
//
// An accepted backup must be restorable, and the restored directory must be savable again. snapshot_fuzz.cc
// covers the key space part in more depth.
#include <cstddef>
#include <cstdint>
#include <string>

#include "base/check.h"
#include "base/sha256.h"
#include "control/node/storage/backup.h"
#include "tests/base/wal/virtual_disk.h"

extern "C" int LLVMFuzzerTestOneInput(const std::uint8_t* data, std::size_t size) {
    using namespace outrider;
    std::string bytes(reinterpret_cast<const char*>(data), size);
    (void)node::parse_backup_line(bytes);

    Sha256 digest;
    digest.add(bytes);
    const Sha256::Digest sum = digest.finish();
    wal::VirtualDisk disk(1);
    disk.put("backup", bytes.append(sum.begin(), sum.end()));
    const auto first = node::read_backup(disk, "backup");
    if (!first || first->revision >= node::kRestoredRevisionMax) return 0;

    const auto scanned = node::scan_backup(disk, "backup");
    require(scanned.ok() && scanned->keys == first->keys, "a scan agrees with a full read");

    config::ControlSettings settings;
    settings.name = "a";
    settings.data = "data";
    require(node::restore_backup(disk, "backup", settings, node::kRestoredRevisionMax).ok(),
            "a backup that passes is restored");
    require(node::save_stopped_node(disk, "data", "again").ok(), "a restored directory is saved");
    const auto again = node::read_backup(disk, "again");
    require(again.ok(), "the new backup passes");
    require(again->revision == node::kRestoredRevisionMax, "the new backup has the restore's revision");
    return 0;
}
