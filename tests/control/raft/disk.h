// Simulates the disk of one Raft node in memory. Writes are pending until they are synced, and a crash keeps
// a random prefix of the pending writes.
#pragma once

#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/random.h"
#include "control/raft/core.h"

namespace outrider::raft {

class Disk {
  public:
    // A founding member's disk starts with the initial configuration. A node that joins later passes an empty
    // one.
    explicit Disk(ConfigurationRef founders) { snapshot_ = {{}, {}, std::move(founders)}; }

    struct Write {
        WriteId id;
        std::optional<HardState> hard_state;
        std::optional<StoreChunk> chunk;
        std::optional<SnapshotMeta> install;
        std::optional<LogIndex> truncate_after;
        std::vector<Entry> append;
    };
    void write(const Effects& effects);
    bool pending() const { return !pending_.empty(); }

    // Returns the id of the last pending write, which a sync that begins now will make durable.
    WriteId last_written() const { return pending_.empty() ? WriteId{} : pending_.back().id; }

    // Makes all writes up to `last` durable.
    void sync(WriteId last);

    // Loses the pending writes, except for a random prefix, which may end in the middle of a write.
    void crash(Random& random);

    // Loses all pending writes.
    void crash() { pending_.clear(); }

    void save_snapshot(SnapshotMeta meta, std::string data, LogIndex first_kept);

    const HardState& hard_state() const { return hard_state_; }
    const SnapshotMeta& snapshot() const { return snapshot_; }
    const std::string& snapshot_data() const { return *snapshot_data_; }
    std::vector<Entry> entries() const { return {log_.begin(), log_.end()}; }

    // Returns whether that entry is durable, in the log or in the snapshot.
    bool holds(LogIndex index, Term term) const;

  private:
    // Carries out the first `parts` parts of the write. Their order is hard state, chunk, install,
    // truncation, and then each entry.
    void carry_out(const Write& write, std::size_t parts);

    HardState hard_state_;
    SnapshotMeta snapshot_;
    std::shared_ptr<const std::string> snapshot_data_ = std::make_shared<const std::string>();
    std::deque<Entry> log_;
    std::string incoming_;
    std::deque<Write> pending_;
};

}  // namespace outrider::raft
