// Holds the Raft log in memory, and tracks how much of it is durable. The "window" is the part that remains
// after the last compaction. A call that breaks a stated precondition ends the process.
//
// Invariants
//   * Entries have the contiguous indexes base_index() + 1 … last_index(), and terms never decrease.
//   * base_index() is the entry before the window. Its term is known; its content is in the snapshot.
//   * durable_index() <= last_index(), and entries up to it are the same on disk as in the window. After
//     reset() it is 0 until that write is durable.
//   * The configuration in force is the last one in the window, or else the snapshot's (thesis 4.1). A
//     truncation restores an earlier one.
#pragma once

#include <deque>
#include <optional>
#include <vector>

#include "control/raft/effects.h"
#include "control/raft/types.h"

namespace outrider::raft {

class Log {
  public:
    // `entries` are contiguous and durable, and may begin at or before snapshot.index + 1.
    Log(SnapshotMeta snapshot, std::vector<Entry> entries);

    LogIndex base_index() const { return base_index_; }
    LogIndex first_index() const { return base_index_ + 1; }
    LogIndex last_index() const { return base_index_ + entries_.size(); }
    Term last_term() const { return entries_.empty() ? base_term_ : entries_.back().term; }
    LogIndex durable_index() const { return durable_index_; }

    // Returns the term of the entry at `index`, or nothing outside base_index() … last_index().
    std::optional<Term> term(LogIndex index) const;

    bool matches(LogIndex index, Term at) const { return term(index) == at; }

    // Returns the entry at `index`, which must lie in first_index() … last_index().
    const Entry& at(LogIndex index) const;

    const SnapshotMeta& snapshot() const { return snapshot_; }

    // Appends an entry. Its index must be last_index() + 1, and its term at least last_term().
    void append(Entry entry);

    // Drops all entries after `index`, which must not be below base_index().
    void truncate_after(LogIndex index);

    // Replaces the whole log with a snapshot from the leader.
    void reset(SnapshotMeta snapshot);

    // Records this node's own snapshot at the durable index `snapshot`, and drops the entries before
    // `first_kept`. `first_kept` must be at most snapshot + 1.
    void compact(LogIndex snapshot, LogIndex first_kept);

    // Records that the shell was asked to write the log's current state as `write`.
    void written(WriteId write);

    // Advances durable_index(), because `write` and all earlier writes are durable.
    void persisted(WriteId write);

    // Returns the last index up to `from` whose term is at most `term`, or base_index() if there is none. No
    // later entry can match a log that has `term` at `from`.
    LogIndex last_with_term_at_most(LogIndex from, Term term) const;

    // Returns as many entries from `first` on as the limits allow, but at least one if any exists.
    std::vector<Entry> batch(LogIndex first, std::size_t entries_max, std::uint64_t bytes_max) const;

    // These return the configuration in force, which may be uncommitted, and the index where it began.
    ConfigurationRef configuration() const { return configurations_.back().configuration; }
    LogIndex configuration_index() const { return configurations_.back().index; }

    // Returns the configuration before the current one, or the current one if there is no other.
    ConfigurationRef previous_configuration() const;

    // Returns the configuration that was in force at `index`, or the oldest known one for an earlier index.
    ConfigurationRef configuration_at(LogIndex index) const;

  private:
    struct ConfigurationAt {
        LogIndex index;
        ConfigurationRef configuration;
    };

    struct Write {
        WriteId id;
        LogIndex last;  // last index it makes durable
    };

    SnapshotMeta snapshot_;
    LogIndex base_index_;
    Term base_term_;
    std::deque<Entry> entries_;

    // Never empty. The first is the snapshot's configuration, or an earlier one.
    std::deque<ConfigurationAt> configurations_;

    LogIndex durable_index_;
    std::deque<Write> writes_;  // not durable yet
};

}  // namespace outrider::raft
