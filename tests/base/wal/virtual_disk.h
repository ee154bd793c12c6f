// An in-memory disk that simulates the failures of real disks and kernels. A seed chooses the faults, so they
// replay exactly.
//
// A log on this disk must tolerate these faults:
//   * power_loss(): any 512-byte sectors of an unsynced write may survive, in any order. A truncation may
//     survive or not. A file may have grown over lost data, which then reads as zeros. Each name change
//     without a later sync_directory() may survive or not.
//   * A failed sync_data() loses its data, apart from some sectors, and the next one succeeds without writing
//     it (the pages are marked clean). Reads show the lost bytes until a power loss, or the old bytes at
//     once, as file systems differ. Sizes are journaled, and are not lost this way.
//   * A failed sync_directory() loses nothing by itself: a journal keeps its transaction or refuses all
//     further ones.
//   * A full disk writes what fits, then returns ENOSPC.
//   * die_after(n): the n-th change from now and all later ones fail, as if the machine had stopped in
//     mid-operation. The bytes of that one write may survive.
#pragma once

#include <cstdint>
#include <functional>
#include <map>
#include <memory>
#include <set>
#include <string>
#include <vector>

#include "base/random.h"
#include "base/wal/files.h"

namespace outrider::wal {

class VirtualDisk final : public FileSystem {
  public:
    // A value of N makes one in N calls fail. 0 disables the fault.
    struct Faults {
        std::uint64_t short_write = 0;
        std::uint64_t write_error = 0;
        std::uint64_t sync_error = 0;
        std::uint64_t directory_sync_error = 0;
        std::uint64_t name_error = 0;  // create, rename, remove
        std::uint64_t read_error = 0;
    };

    explicit VirtualDisk(std::uint64_t seed) : random_(seed) {}

    Faults faults;
    std::set<std::string> unreadable_paths;  // open() gives EIO
    std::uint64_t capacity = UINT64_MAX;     // bytes in all files

    // If set, this runs before a file is renamed or removed. A test can then check what is already durable.
    std::function<void(const std::string& path)> before_name_change;

    // Stops the machine, and loses some of the unsynced data. No file may be open.
    void power_loss();
    void die_after(std::uint64_t changes) { changes_left_ = changes; }
    bool dead() const { return changes_left_ == 0; }

    // These functions give a test direct access. read() returns what a reader would see, and put() is
    // durable at once.
    std::string read(const std::string& path) const;
    void put(const std::string& path, std::string bytes);
    void erase(const std::string& path);
    std::vector<std::string> paths() const;
    std::uint64_t used() const;
    std::uint64_t sync_calls() const { return sync_calls_; }

    // Return the paths whose contents, or whose creation, renaming or removal, a power loss could undo.
    std::set<std::string> unsynced_contents() const;
    std::set<std::string> unsynced_names() const;

    IoError make_directory(const std::string& path) override;
    IoError list(const std::string& directory, std::vector<std::string>& names) override;
    Opened open(const std::string& path, OpenMode mode) override;
    IoError rename(const std::string& from, const std::string& to) override;
    IoError remove(const std::string& path) override;
    IoError sync_directory(const std::string& path) override;
    Locked lock(const std::string& path, OpenMode mode) override;
    std::uint64_t random() override { return random_.next(); }

  private:
    struct Change {
        // The position of `bytes`, or the new size of a truncation.
        std::uint64_t offset = 0;

        std::string bytes;
        bool truncation = false;
    };
    struct Inode {
        // The content that readers see through the page cache.
        std::string seen;

        std::string disk;

        // The changes that are in `seen`, but not yet in `disk`.
        std::vector<Change> pending;
    };
    using Names = std::map<std::string, std::shared_ptr<Inode>>;
    struct NameChange {
        std::string from;  // only for a rename
        std::string path;
        std::shared_ptr<Inode> inode;  // null for a removal
    };
    class OpenFile;
    class Lock;

    bool happens(std::uint64_t one_in) { return one_in != 0 && random_.below(one_in) == 0; }

    // Each modifying call runs this. Returns false if the machine is dead.
    bool change_begins();
    static void apply(std::string& bytes, const Change& change);
    static void apply(Names& names, const NameChange& change);

    // Writes a random part of the pending changes to the disk, and loses the rest.
    void settle(Inode& inode, bool truncations_survive);

    Random random_;
    Names names_;
    Names disk_names_;
    std::vector<NameChange> pending_names_;
    std::set<std::string> directories_;
    std::shared_ptr<std::set<std::string>> locks_ = std::make_shared<std::set<std::string>>();
    std::uint64_t sync_calls_ = 0;
    std::uint64_t changes_left_ = UINT64_MAX;
    bool dies_now_ = false;
};

}  // namespace outrider::wal
