// The key space: etcd v3's semantics as a pure state machine that a replicated log drives.
//
//   log entry -> apply(index, command) -> response, and the written records (the watchers' events)
//
// Members that apply the same commands at the same indexes have the same state. Responses, hashes, snapshots
// (snapshot.h) and, once collected, bytes() are identical. The store reads no clock, random number, setting
// or address. admit() enforces configurable limits before a command enters the log.
//
// Layout
//   * KeyIndex holds the newest record of each key, and each record points to the next older one. A read at a
//     revision walks down this chain, which compaction keeps short.
//   * history() holds all records since the last compaction, in write order. Lagging watchers and the next
//     compaction read it. So a compaction costs as much as the writes since the last one, not
//     the store's size.
//   * After compaction at R a key keeps every record of R and later. It keeps one older record only if that
//     is the value visible at R. Garbage collection frees the rest.
//
// A compaction takes effect with its command, which also collects the first kCollectedAtOnce records.
// collect() frees the rest incrementally. Until then those records count in bytes(), but are otherwise
// invisible. A "walk" is a scan of all records in steps, by a SnapshotWriter or a HashWalk. Garbage
// collection pauses during a walk.
//
// Invariants
//   * compacted() <= revision(); revision() never decreases; a command raises it by at most 1.
//   * Records in a key's chain and in the history strictly increase in (mod revision, sub).
//   * A refused command changes nothing but its session and applied_index().
//
// Pointers to records (Applied::events, history()) are valid until the next apply() or collect().
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <memory>
#include <span>
#include <string>
#include <unordered_set>
#include <vector>

#include "base/function_ref.h"
#include "control/store/key_index.h"
#include "control/store/leases.h"
#include "control/store/record.h"
#include "control/store/sessions.h"
#include "control/store/types.h"

namespace outrider::store {

class HashWalk;
class SnapshotWriter;
class SnapshotReader;
class PlannedWrites;
class RangeRead;
class Transaction;

class Store {
  public:
    static constexpr std::size_t kCollectedAtOnce = 10'000;

    Store() = default;
    ~Store();
    Store(const Store&) = delete;
    Store& operator=(const Store&) = delete;

    // Validates a command before it is proposed, without reading the state. Returns kOk, or the first error,
    // such as an empty key, a duplicate key or an exceeded limit.
    static Status check(const Command& command, const Limits& limits);

    // Runs check(), and then returns kNoSpace if the store is full and the command may add data. So a full
    // store can still be compacted and emptied. Concurrent proposals may exceed the quota by their own size.
    // Returns kResponseTooLarge for a transaction that would scan or sort too much (scan_estimate.h).
    Status admit(const Command& command, const Limits& limits) const;

    struct Applied {
        Response response;

        // The records that the command wrote, in order, for WatchHub::applied().
        std::span<const Record* const> events;

        // True if the command was not executed, because it is a duplicate, is stale, or has no open session.
        bool replayed = false;
    };

    // Applies the committed command at log position `index`, which must be above applied_index(). The
    // response's status says whether the command was refused.
    Applied apply(std::uint64_t index, const Command& command);

    // Skips an entry that is not a command: a leader's no-op or a membership change.
    void skip(std::uint64_t index);

    // Advances a store restored from a backup by `revisions`, and compacts everything before. Clients that
    // saw revisions missing from the backup then get an error, instead of waiting for those numbers to recur.
    void bump_revision(std::int64_t revisions);

    // Adds a lease to a store restored from a backup, without a log entry. An existing lease stays as it is.
    void add_lease(LeaseId id, std::int64_t ttl_seconds);

    struct RangeResult {
        Status status = Status::kOk;
        RangeResponse response;
    };

    // Reads a range and copies the whole result. It fails like check(), or with kCompacted or
    // kFutureRevision. Use RangeRead for a range whose size a client chooses.
    RangeResult range(const RangeRequest& request, const Limits& limits) const;

    // Returns true if all branches contain only ranges. Such a transaction need not go through the log.
    static bool read_only(const TxnRequest& txn);

    // Runs a transaction, which must be read_only(), on the current state.
    Response read(const TxnRequest& txn) const;

    // Returns kEmptyKey, kRequestTooLarge or kOk. The range's bounds are limited like keys, because a waiting
    // read holds them in memory.
    static Status check(const RangeRequest& request, const Limits& limits);

    Revision revision() const { return revision_; }

    // Reads and watches below this revision are refused. 0 means that nothing is compacted.
    Revision compacted() const { return compacted_; }

    std::uint64_t applied_index() const { return applied_index_; }
    const LeaseTable& leases() const { return leases_; }

    // Returns the command that the leader proposes for an expired lease (LeaseClock::expired).
    LeaseRevokeRequest expiry(LeaseId id) const;

    const SessionTable& sessions() const { return sessions_; }

    // Returns the number of keys, including deleted keys that are not collected yet.
    std::size_t key_count() const { return index_.size(); }

    // Returns the number of records, including all old versions.
    std::uint64_t record_count() const { return records_; }

    // Returns the size that counts against the quota: the charges of all records and leases.
    std::uint64_t bytes() const { return bytes_; }

    // Returns the part of bytes() that compaction can eventually free: deletions and superseded values.
    std::uint64_t history_bytes() const { return history_bytes_; }

    struct Usage {
        std::uint64_t bytes = 0;
        std::uint64_t newest_bytes = 0;  // without history
    };

    // Returns the size of the keys with the prefix `key_prefix`, which must end with '/'. The first call
    // scans these keys. From then on, the store keeps that prefix's totals up to date.
    Usage usage(const std::string& key_prefix);

    // Returns all changes from max(compacted(), 1) on, in order, preceded by those not yet collected.
    const std::deque<Record*>& history() const { return history_; }

    // Returns the position in history() of the first change at or after `from`.
    std::size_t history_position(Revision from) const;

    // True while compacted records remain to be freed.
    bool collecting() const { return collected_ < compacted_; }

    // Does one step of garbage collection, which visits up to `records` records. Does nothing while pinned().
    void collect(std::size_t records);

    // Returns true while a walk is active.
    bool pinned() const { return walks_ > 0; }

  private:
    friend class HashWalk;
    friend class RangeRead;
    friend class SnapshotWriter;
    friend class SnapshotReader;
    friend class Transaction;

    // The result of a range, which may be partial. An interrupted scan resumes at `next_key`.
    struct Found {
        std::vector<const Record*> records;
        std::int64_t count = 0;
        bool more = false;
        std::string next_key;
    };

    Status check_revision(const RangeRequest& request) const;

    // Visits up to `keys` further keys of the range. Returns true at its end. The caller then sorts the
    // records and cuts them to the limit.
    bool find_more(const RangeRequest& request, Revision revision, const PlannedWrites* planned,
                   std::size_t keys, Found& found) const;

    // Returns the keys in the range, except those that `planned` (if any) touches.
    Found find(const RangeRequest& request, const PlannedWrites* planned) const;

    // Reads at a valid revision. With a revision above revision(), the result includes the changes of the
    // running transaction.
    RangeResponse range_at(const RangeRequest& request) const;

    Response execute(std::uint64_t index, const Command& command);
    Response execute(const PutRequest& put);
    Response execute(const DeleteRequest& request);
    Response execute(const TxnRequest& txn);
    Response execute(const CompactRequest& request);
    Response execute(std::uint64_t index, const LeaseGrantRequest& request);
    Response execute(const LeaseRevokeRequest& request);
    Response status_response(Status status) const;

    // Accounts for a new record. `before` is the key's previous record, or null.
    void account_for(const Record* before, const Record& record);

    // Changes the usage of each measured prefix that matches `key`.
    void for_each_usage(std::string_view key, FunctionRef<void(Usage&)> change);

    // Subtracts a deletion or a superseded value from the totals, and drops the store's reference to it.
    void drop(Record* record);

    void drop_predecessor(Record* record);

    // Frees a tombstone that is its key's newest record below compacted().
    void drop_tombstone(Record* record);

    KeyIndex index_;
    std::deque<Record*> history_;
    LeaseTable leases_;
    SessionTable sessions_;
    Revision revision_{1};
    Revision compacted_;
    std::uint64_t applied_index_ = 0;

    // The store's time, by which sessions expire. Only SessionsAgeRequest advances it.
    std::int64_t time_millis_ = 0;

    std::uint64_t bytes_ = 0;
    std::uint64_t history_bytes_ = 0;
    std::uint64_t records_ = 0;
    std::map<std::string, Usage, std::less<>> usage_;  // by key prefix

    // The records that the current command has written.
    std::vector<const Record*> events_;

    // The last compacted revision whose garbage collection has finished.
    Revision collected_;

    // Counts the records of the revision compacted() that garbage collection has visited.
    std::size_t boundary_visited_ = 0;

    // The deletions below compacted() that garbage collection still has to free.
    std::unordered_set<Record*> tombstones_;

    mutable unsigned walks_ = 0;  // active walks pause collection
};

// Hashes the records visible from compacted() up to `revision`, while the store keeps applying commands.
// Members with the same compacted() agree on the hash, whatever they have applied since.
class HashWalk {
  public:
    // Pauses the store's garbage collection until the walk is destroyed. The store must outlive the walk.
    HashWalk(const Store& store, Revision revision);

    ~HashWalk();
    HashWalk(const HashWalk&) = delete;
    HashWalk& operator=(const HashWalk&) = delete;

    // Hashes up to `records` records. Returns false when the walk is complete.
    bool next(std::size_t records);

    // Returns the hash. Call this only once, after next() has returned false.
    std::uint64_t digest() const;

    Revision revision() const { return revision_; }

  private:
    struct State;
    void add(const Record& record);

    const Store& store_;
    const Revision revision_;
    const Revision compacted_;

    // The next record of the current key. The walk keeps it from being collected.
    const Record* next_record_ = nullptr;

    // The current key has a record at the compacted revision.
    bool at_boundary_ = false;

    std::string next_key_;  // resume at this key
    std::unique_ptr<State> state_;
};

}  // namespace outrider::store
