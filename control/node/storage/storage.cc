#include "control/node/storage/storage.h"

#include <algorithm>
#include <array>
#include <utility>

#include "base/check.h"
#include "base/log.h"
#include "base/wal/durable_file.h"

namespace outrider::node {
namespace {

constexpr std::uint64_t kQueueBytesMax = std::uint64_t{1} << 30;
constexpr const char* kQueueIsFull = "the disk is too slow: more than 1 GiB is waiting to be written";

}  // namespace

Storage::~Storage() = default;

void Storage::start(StorageHandler& handler, Post post) {
    handler_ = &handler;
    post_ = std::move(post);
    wal::WalThread::Options options;
    options.queue_bytes_max = kQueueBytesMax;
    running_log_ = log_.get();
    log_thread_ = std::make_unique<wal::WalThread>(std::move(log_), options);
    file_thread_ = std::make_unique<TaskThread>();
}

// ---- writing ----------------------------------------------------------------------------------------------

wal::Batch Storage::encode_batch(const raft::Effects& effects) {
    wal::Batch batch;
    const auto add = [&](RecordType type, const std::string& payload) {
        batch.add(static_cast<std::uint8_t>(type), payload);
    };
    if (effects.hard_state) add(RecordType::kHardState, encode(*effects.hard_state));
    if (effects.install) add(RecordType::kSnapshot, encode(*effects.install, /*installed=*/true));
    if (effects.truncate_after) add(RecordType::kTruncation, encode_truncation(*effects.truncate_after));
    for (const raft::Entry& entry : effects.append) {
        encode(entry, scratch_, encoded_);
        add(RecordType::kEntry, encoded_);
    }
    return batch;
}

void Storage::write(raft::Effects& effects) {
    if (!effects.write) return;
    if (effects.hard_state) hard_state_ = *effects.hard_state;
    if (effects.chunk || effects.install) {
        queue_snapshot_step(effects);
        return;
    }

    wal::Batch batch = encode_batch(effects);
    std::optional<raft::LogIndex> first_entry;
    if (!effects.append.empty()) first_entry = effects.append.front().index;
    const std::size_t before_entries = batch.size() - effects.append.size();
    const bool queued = log_thread_->append(
        std::move(batch), [this, id = *effects.write, truncate_after = effects.truncate_after, before_entries,
                           first_entry](const Result<wal::Index>& first) {
            if (!first) {
                report_failure(first.error().message);
                return;
            }
            note_written(*first, truncate_after, before_entries, first_entry);
            report_durable(id);
        });
    if (!queued) report_failure(kQueueIsFull);
}

// Records where a batch's entries lie in the WAL. The batch begins at the record `first`, and has
// `before_entries` other records in front of its entries.
void Storage::note_written(wal::Index first, const std::optional<raft::LogIndex>& truncate_after,
                           std::size_t before_entries, std::optional<raft::LogIndex> first_entry) {
    if (truncate_after) {
        while (!entry_positions_.empty() && entry_positions_.back().entry > *truncate_after)
            entry_positions_.pop_back();
    }
    if (first_entry) entry_positions_.push_back({*first_entry, first + before_entries});
    disk_bytes_ = running_log_->disk_bytes();
}

// Queues the write of a snapshot chunk, or the installation of the snapshot. The work runs on the log's
// thread, so that it stays in order with the log's records.
void Storage::queue_snapshot_step(raft::Effects& effects) {
    auto moved = std::make_shared<raft::Effects>();
    moved->write = effects.write;
    moved->hard_state = effects.hard_state;
    moved->chunk = std::move(effects.chunk);
    moved->install = effects.install;
    moved->truncate_after = effects.truncate_after;
    moved->append = effects.append;

    auto batch = std::make_shared<wal::Batch>(encode_batch(*moved));
    const bool queued = log_thread_->submit([this, moved, batch](wal::Wal& log) {
        if (failed_) return;
        const Result<void> persisted = persist_snapshot_step(log, *moved, *batch);
        if (persisted) {
            report_durable(*moved->write);
        } else {
            report_failure(persisted.error().message);
        }
    });
    if (!queued) report_failure(kQueueIsFull);
}

// Writes the snapshot's file first, and then `batch`, whose records may name that file.
Result<void> Storage::persist_snapshot_step(wal::Wal& log, const raft::Effects& effects, wal::Batch& batch) {
    if (effects.chunk) {
        if (auto stored = store_chunk(*effects.chunk); !stored) return stored;
    }

    std::unique_ptr<store::Store> installed;
    if (effects.install) {
        auto store = install(*effects.install);
        if (!store) return store.error();
        installed = std::move(*store);
    }

    if (!batch.empty()) {
        std::vector<wal::Record> records;
        batch.records(records);
        const auto appended = log.append(records);
        if (!appended) return appended.error();
        if (auto synced = log.sync(); !synced) return synced;
        disk_bytes_ = log.disk_bytes();

        if (effects.install) {
            const std::string marker = path(snapshot_name(effects.install->index)) + std::string(kInstalling);
            if (const wal::IoError error = files_.remove(marker)) return failed("delete", marker, error);
            entry_positions_.clear();
            entry_positions_.push_back({effects.install->index + 1, *appended});
        }
    }

    if (installed != nullptr) {
        const std::lock_guard lock(installed_mutex_);
        installed_.emplace_back(*effects.install, std::move(installed));
    }
    return {};
}

Result<void> Storage::store_chunk(const raft::StoreChunk& chunk) {
    if (chunk.offset == 0) {
        auto opened = files_.open(incoming_path(), wal::FileSystem::OpenMode::kCreate);
        if (opened.error) return failed("create", incoming_path(), opened.error);
        incoming_ = std::move(opened.file);
        incoming_bytes_ = 0;
    }
    require(incoming_ != nullptr && incoming_bytes_ == chunk.offset, "chunks come in order");
    incoming_bytes_ += chunk.data->size();
    return write_all(*incoming_, incoming_path(), chunk.offset, *chunk.data);
}

// Verifies the received snapshot, renames it into place, and returns its store.
Result<std::unique_ptr<store::Store>> Storage::install(const raft::SnapshotMeta& meta) {
    require(incoming_ != nullptr, "a snapshot is installed when its chunks are here");
    auto snapshot = read_snapshot_file(files_, incoming_path());
    if (!snapshot) return snapshot.error().with_context("the leader's snapshot");
    if (snapshot->head.meta.index != meta.index || snapshot->head.cluster_id != identity_.cluster_id)
        return Error{"the leader sent a different snapshot than it announced"};

    const std::string name = path(snapshot_name(meta.index));
    const std::string marker = name + std::string(kInstalling);
    if (const auto marked = files_.open(marker, wal::FileSystem::OpenMode::kCreate); marked.error)
        return failed("create", marker, marked.error);
    if (const wal::IoError error = files_.sync_directory(directory_))
        return failed("sync", directory_, error);

    if (auto placed = sync_and_rename(files_, *incoming_, directory_, incoming_path(), name); !placed)
        return placed.error();
    incoming_.reset();
    return std::move(snapshot->store);
}

// Tells the loop that the write is durable. One posted task covers all writes that finish before it runs.
void Storage::report_durable(raft::WriteId id) {
    if (failed_) return;
    durable_.store(id.value);
    const bool already_posted = durable_posted_.exchange(true);
    if (already_posted) return;

    post_([this] {
        durable_posted_ = false;
        const raft::WriteId last{durable_.load()};
        std::vector<std::pair<raft::SnapshotMeta, std::unique_ptr<store::Store>>> installed;
        {
            const std::lock_guard lock(installed_mutex_);
            installed.swap(installed_);
        }
        for (auto& [meta, store] : installed)
            handler_->on_installed(meta, std::move(store));
        handler_->on_durable(last);
    });
}

void Storage::report_failure(const std::string& reason) {
    const bool already_failed = failed_.exchange(true);
    if (already_failed) return;
    post_([this, reason] { handler_->on_storage_failed(reason); });
}

void Storage::save_known_logs(const KnownLogs& logs, std::function<void()> done) {
    file_thread_->submit([this, bytes = encode(logs), done = std::move(done)]() mutable {
        if (failed_) return;
        if (auto written = write_file(files_, directory_, kPeers, bytes); !written) {
            report_failure(written.error().message);
            return;
        }
        post_(std::move(done));
    });
}

// ---- snapshots --------------------------------------------------------------------------------------------

// A snapshot or backup in progress. The event loop encodes its frames, and the file thread writes them. At
// most kFramesQueuedMax frames wait for the file thread.
struct Storage::Saver {
    static constexpr unsigned kFramesQueuedMax = 4;
    raft::SnapshotMeta meta;
    std::unique_ptr<store::SnapshotWriter> writer;
    unsigned frames_queued = 0;
    bool all_encoded = false;
    OnBackup backup;  // set only for a backup
    std::atomic<bool> cancelled{false};

    // Only the file thread uses these fields.
    std::unique_ptr<wal::File> file;
    std::string name;
    std::uint64_t at = 0;
};

void Storage::save(store::Store& store, raft::SnapshotMeta meta) {
    begin_save(store, std::move(meta), /*backup=*/nullptr);
}

void Storage::save_backup(store::Store& store, raft::SnapshotMeta meta, OnBackup done) {
    begin_save(store, std::move(meta), std::move(done));
}

void Storage::begin_save(store::Store& store, raft::SnapshotMeta meta, OnBackup backup) {
    require(saver_ == nullptr, "one snapshot is saved at a time");
    saver_ = std::make_shared<Saver>();
    saver_->meta = std::move(meta);
    saver_->writer = std::make_unique<store::SnapshotWriter>(store);
    saver_->name = path(backup ? "backup" : snapshot_name(saver_->meta.index));
    saver_->backup = std::move(backup);

    file_thread_->submit([this, saver = saver_] {
        const std::string name = saver->name + ".tmp";
        auto opened = files_.open(name, wal::FileSystem::OpenMode::kCreate);
        if (opened.error) {
            abort_save(saver, failed("create", name, opened.error).message);
            return;
        }
        saver->file = std::move(opened.file);
        const std::string head = encode(SnapshotHead{identity_.cluster_id, saver->meta});
        if (auto written = write_all(*saver->file, name, 0, head); !written) {
            abort_save(saver, written.error().message);
            return;
        }
        saver->at = head.size();
    });
    save_more();
}

void Storage::save_more() {
    while (saver_ != nullptr && !saver_->all_encoded && saver_->frames_queued < Saver::kFramesQueuedMax) {
        auto frame = std::make_shared<std::string>();
        saver_->all_encoded = !saver_->writer->next(*frame);
        if (saver_->all_encoded) saver_->writer.reset();
        ++saver_->frames_queued;
        file_thread_->submit([this, saver = saver_, frame, last = saver_->all_encoded] {
            if (failed_ || saver->file == nullptr) return;
            if (!last && !saver->cancelled) {
                if (auto written = write_all(*saver->file, saver->name + ".tmp", saver->at, *frame);
                    !written) {
                    abort_save(saver, written.error().message);
                    return;
                }
                saver->at += frame->size();
            }

            const auto placed = last ? finish_saved_file(*saver) : Result<bool>(false);
            if (!placed) {
                report_failure(placed.error().message);
                return;
            }
            post_([this, saver, done = *placed] {
                --saver->frames_queued;
                if (saver != saver_) return;
                if (done) {
                    end_save(/*done=*/true);
                } else {
                    save_more();
                }
            });
        });
    }
}

// Runs on the file thread, after the first failed write.
void Storage::abort_save(const std::shared_ptr<Saver>& saver, const std::string& problem) {
    if (saver->file != nullptr) {
        saver->file.reset();
        // Deleting the file frees its space. If the deletion fails, the next start tries again.
        (void)files_.remove(saver->name + ".tmp");
    }
    post_([this, saver, problem] {
        if (saver != saver_) return;
        saver->writer.reset();
        end_save(/*done=*/false, problem);
    });
}

// Renames a finished snapshot into place, or unlinks a backup, on the file thread. Returns false if the save
// was canceled.
Result<bool> Storage::finish_saved_file(Saver& saver) {
    if (saver.cancelled) return false;
    const std::string name = saver.name + ".tmp";
    if (saver.backup) {
        if (const wal::IoError error = files_.remove(name)) return failed("delete", name, error);
        return true;
    }
    if (auto done = sync_and_rename(files_, *saver.file, directory_, name, saver.name); !done)
        return done.error();
    return true;
}

void Storage::cancel_save() {
    if (saver_ == nullptr) return;
    saver_->cancelled = true;
    saver_->writer.reset();
    end_save(/*done=*/false);
}

void Storage::end_save(bool done, const std::string& problem) {
    const auto saver = std::exchange(saver_, nullptr);
    if (saver->backup) {
        saver->backup(done ? std::shared_ptr<wal::File>(std::move(saver->file)) : nullptr, saver->at,
                      problem);
        return;
    }
    if (!problem.empty()) log_warning("{}: snapshot failed, will retry; the log keeps growing", problem);
    handler_->on_saved(done ? std::optional(saver->meta) : std::nullopt);
}

void Storage::compact(const raft::SnapshotMeta& saved, raft::LogIndex first_kept) {
    const bool queued =
        log_thread_->submit([this, saved, first_kept, hard_state = encode(hard_state_)](wal::Wal& log) {
            if (failed_) return;
            if (auto released = delete_compacted(log, saved, first_kept, hard_state); !released)
                report_failure(released.error().message);
        });
    if (!queued) report_failure(kQueueIsFull);
}

// Deletes the WAL segments and snapshots that `saved` makes obsolete. Those segments may hold the only copies
// of the node's identity and hard state, so both records are appended again first.
Result<void> Storage::delete_compacted(wal::Wal& log, const raft::SnapshotMeta& saved,
                                       raft::LogIndex first_kept, const std::string& hard_state) {
    const std::string identity = encode(identity_);
    const std::string snapshot = encode(saved, /*installed=*/false);
    const std::array<wal::Record, 3> records{
        wal::Record{static_cast<std::uint8_t>(RecordType::kIdentity), identity},
        wal::Record{static_cast<std::uint8_t>(RecordType::kHardState), hard_state},
        wal::Record{static_cast<std::uint8_t>(RecordType::kSnapshot), snapshot}};
    const auto appended = log.append(records);
    if (!appended) return appended.error();
    if (auto synced = log.sync(); !synced) return synced;

    while (entry_positions_.size() > 1 && entry_positions_[1].entry <= first_kept)
        entry_positions_.pop_front();
    const wal::Index before =
        entry_positions_.empty() ? *appended : std::min(entry_positions_.front().at, *appended);
    if (auto released = log.release(before); !released) return released;
    disk_bytes_ = log.disk_bytes();

    // Delete only older snapshots. Temporary files and newer snapshots may belong to a save or an
    // installation that is still in progress.
    return remove_files([&](std::string_view name) {
        const auto index = parse_snapshot_name(name);
        return index && *index < saved.index;
    });
}

bool Storage::read_chunk(raft::SnapshotChunk& chunk) {
    if (!outgoing_snapshot_ || outgoing_snapshot_->index != chunk.meta.index) {
        auto opened =
            files_.open(path(snapshot_name(chunk.meta.index)), wal::FileSystem::OpenMode::kExisting);
        if (opened.error) return false;
        const wal::File::Count size = opened.file->size();
        if (size.error) return false;
        outgoing_snapshot_ = OutgoingSnapshot{chunk.meta.index, std::move(opened.file), size.bytes};
    }

    if (chunk.offset > outgoing_snapshot_->bytes) return false;
    auto data = std::make_shared<std::string>(
        std::min<std::uint64_t>(kSnapshotChunkBytes, outgoing_snapshot_->bytes - chunk.offset), '\0');
    const wal::File::Count count = outgoing_snapshot_->file->read_at(chunk.offset, *data);
    if (count.error || count.bytes != data->size()) return false;
    chunk.last = chunk.offset + data->size() == outgoing_snapshot_->bytes;
    chunk.data = std::move(data);
    return true;
}

}  // namespace outrider::node
