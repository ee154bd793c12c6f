// Opens a data directory, and checks that its files are complete.
#include <utility>

#include <fmt/format.h>

#include "base/contains.h"
#include "base/wal/durable_file.h"
#include "control/node/storage/storage.h"

namespace outrider::node {
namespace {

constexpr std::size_t kReplayBytes = std::size_t{1} << 20;

}  // namespace

Result<SnapshotParser::Snapshot> read_snapshot_file(wal::FileSystem& files, const std::string& name) {
    auto opened = files.open(name, wal::FileSystem::OpenMode::kRead);
    if (opened.error) return failed("open", name, opened.error);

    SnapshotParser parser;
    std::string buffer(kReplayBytes, '\0');
    for (std::uint64_t offset = 0;;) {
        const wal::File::Count count = opened.file->read_at(offset, buffer);
        if (count.error) return failed("read", name, count.error);
        if (count.bytes == 0) break;
        if (const auto added = parser.add(std::string_view(buffer).substr(0, count.bytes)); !added)
            return added.error().with_context(name);
        offset += count.bytes;
    }

    auto snapshot = parser.finish();
    if (!snapshot) return snapshot.error().with_context(name);
    return snapshot;
}

Result<void> write_snapshot_file(wal::FileSystem& files, const std::string& directory,
                                 const SnapshotHead& head, store::Store& store) {
    const std::string name = directory + "/" + snapshot_name(head.meta.index);
    const std::string temporary = name + ".tmp";
    auto opened = files.open(temporary, wal::FileSystem::OpenMode::kCreate);
    if (opened.error) return failed("create", temporary, opened.error);

    std::string bytes = encode(head);
    std::uint64_t offset = 0;
    store::SnapshotWriter writer(store);
    do {
        if (auto written = write_all(*opened.file, temporary, offset, bytes); !written) return written;
        offset += bytes.size();
        bytes.clear();
    } while (writer.next(bytes));
    return sync_and_rename(files, *opened.file, directory, temporary, name);
}

Result<std::unique_ptr<Storage>> Storage::open(wal::FileSystem& files, const std::string& directory,
                                               std::uint64_t segment_bytes) {
    std::unique_ptr<Storage> storage(new Storage(files, directory));
    if (auto recovered = storage->recover(segment_bytes); !recovered) return recovered.error();
    return storage;
}

Result<Storage::Found> Storage::read(wal::FileSystem& files, const std::string& directory) {
    Storage storage(files, directory);
    if (auto loaded = storage.load({.read_only = true}); !loaded) return loaded.error();
    return std::move(storage.found_);
}

Result<void> Storage::recover(std::uint64_t segment_bytes) {
    if (const wal::IoError error = files_.make_directory(directory_)) {
        return Error{
            fmt::format("control.data: cannot create the directory {}: {}. Give the user that runs outrider "
                        "write access to the parent directory, or set control.data to another path",
                        directory_, error.text())};
    }

    if (auto loaded = load({.segment_bytes = segment_bytes}); !loaded) return loaded;
    // The WAL positions of the recovered entries are not recorded. Treat them all as lying at the start of
    // the WAL, so that no segment is deleted while one of them is still needed.
    entry_positions_.push_back({{}, log_->first_index()});
    if (auto known = read_peers(); !known) return known;
    if (auto tidied = remove_leftovers(); !tidied) return tidied;

    if (found_.state.identity) identity_ = *found_.state.identity;
    hard_state_ = found_.state.hard_state;
    disk_bytes_ = log_->disk_bytes();
    return {};
}

Result<void> Storage::load(const wal::WalOptions& options) {
    LogReplay replay;
    auto log = wal::Wal::open(files_, path("wal"), options, [&](const wal::Entry& entry) -> Result<void> {
        const auto added = replay.add(entry.type, entry.payload);
        if (added) return {};
        return added.error().with_context(fmt::format("{}/{}: offset {}", path("wal"),
                                                      wal::segment_name(entry.position.segment),
                                                      entry.position.offset));
    });
    if (!log) return log.error();
    log_ = std::move(*log);
    log_id_ = log_->log_id();

    auto state = replay.finish();
    if (!state) return state.error().with_context(path("wal"));
    found_.state = std::move(*state);
    found_.recovery = log_->recovery();
    if (auto whole = check_log_is_complete(); !whole) return whole;
    return load_snapshot();
}

// Fails if the log ends before a snapshot that this node took itself. A node takes snapshots only of durable
// entries, so a shorter log must have lost acknowledged writes and votes. A snapshot from the leader is
// exempt while its marker file (kInstalling) exists, because such a snapshot is written before its log
// record.
Result<void> Storage::check_log_is_complete() const {
    std::vector<std::string> names;
    if (const wal::IoError error = files_.list(directory_, names)) return failed("read", directory_, error);

    const LogReplay::State& state = found_.state;
    const raft::LogIndex last = state.entries.empty() ? state.snapshot.index : state.entries.back().index;
    for (const std::string& name : names) {
        const auto index = parse_snapshot_name(name);
        if (!index || *index <= last) continue;
        if (contains(names, name + std::string(kInstalling))) continue;
        return Error{fmt::format(
            "{}: the log in {} {}, but {} is a snapshot of entry {}: writes that this node acknowledged are "
            "lost. Restore the log, or remove the node from the cluster and add it again with an empty "
            "directory",
            directory_, path("wal"),
            state.identity ? fmt::format("ends at entry {}", last.value) : "is missing", name, index->value)};
    }
    return {};
}

// Reads the file `peers` (known_logs.h). That file is always written after the log's identity record, so if
// it exists without that record, the log was lost.
Result<void> Storage::read_peers() {
    std::vector<std::string> names;
    if (const wal::IoError error = files_.list(directory_, names)) return failed("read", directory_, error);
    if (!contains(names, kPeers)) return {};
    if (!found_.state.identity)
        return Error{fmt::format(
            "{}: the log in {} is missing, but {} exists: writes that this node acknowledged are lost. "
            "Restore the log, or remove the node from the cluster and add it again with an empty directory",
            directory_, path("wal"), path(kPeers))};

    auto bytes = read_file(files_, path(kPeers), kKnownLogsBytesMax);
    if (!bytes) return bytes.error();
    auto logs = parse_known_logs(*bytes);
    if (!logs)
        return Error{
            fmt::format("{}: {}. This file records which log each member had. Delete the file only if no "
                        "other member has lost its data",
                        path(kPeers), logs.error()),
            logs.error().code};
    found_.known_logs = std::move(*logs);
    return {};
}

Result<void> Storage::load_snapshot() {
    const raft::SnapshotMeta& meta = found_.state.snapshot;
    if (meta.index == raft::LogIndex{}) {
        found_.store = std::make_unique<store::Store>();
        return {};
    }

    auto snapshot = read_snapshot_file(files_, path(snapshot_name(meta.index)));
    if (!snapshot) return snapshot.error();
    const SnapshotHead& head = snapshot->head;
    if (head.meta.index != meta.index || head.meta.term != meta.term ||
        head.cluster_id != found_.state.identity->cluster_id)
        return Error{
            fmt::format("{} is not the snapshot that the log refers to", path(snapshot_name(meta.index)))};
    found_.store = std::move(snapshot->store);
    return {};
}

// Deletes temporary files, and snapshots that the log does not name. The kInstalling markers are deleted
// last, after a sync. Otherwise a crash could leave a leader's snapshot without its marker, and
// check_log_is_complete() would conclude that the log had lost entries.
Result<void> Storage::remove_leftovers() {
    const auto unwanted = [kept = found_.state.snapshot.index](std::string_view name) {
        const auto index = parse_snapshot_name(name);
        return name.ends_with(".tmp") || (index && *index != kept);
    };
    if (auto removed = remove_files(unwanted); !removed) return removed;
    if (const wal::IoError error = files_.sync_directory(directory_))
        return failed("sync", directory_, error);
    return remove_files([](std::string_view name) { return name.ends_with(kInstalling); });
}

Result<void> Storage::remove_files(const std::function<bool(std::string_view)>& unwanted) {
    std::vector<std::string> names;
    if (const wal::IoError error = files_.list(directory_, names)) return failed("read", directory_, error);
    for (const std::string& name : names) {
        if (!unwanted(name)) continue;
        if (const wal::IoError error = files_.remove(path(name))) return failed("delete", path(name), error);
    }
    return {};
}

Result<void> Storage::begin(const Identity& identity, const raft::SnapshotMeta* snapshot) {
    identity_ = identity;
    std::vector<wal::Record> records;
    const std::string identity_record = encode(identity);
    records.push_back({static_cast<std::uint8_t>(RecordType::kIdentity), identity_record});
    std::string snapshot_record;
    if (snapshot != nullptr) {
        snapshot_record = encode(*snapshot, /*installed=*/true);
        records.push_back({static_cast<std::uint8_t>(RecordType::kSnapshot), snapshot_record});
    }

    if (const auto appended = log_->append(records); !appended) return appended.error();
    if (auto synced = log_->sync(); !synced) return synced;
    disk_bytes_ = log_->disk_bytes();

    found_.state.identity = identity;
    found_.state.snapshot = snapshot != nullptr ? *snapshot : raft::SnapshotMeta{{}, {}, identity.founders};
    return {};
}

}  // namespace outrider::node
