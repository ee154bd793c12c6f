// Tracks which changes each watcher has yet to receive. Pure: the caller, or "shell", reports each applied
// change, asks which watchers are ready, and polls them for batches of events.
//
// There are no queues. The store's history holds all changes since the last compaction, so a watcher is only
// a position in it. A synced watcher has no pending events, and only matching changes cost it anything. An
// unsynced watcher reads history from its position, whether it started in the past, was slow or was just
// woken. A client that does not read costs 100 bytes.
//
// If compaction passes a watcher's position, the watcher is canceled with the compacted revision, as in etcd.
// The client then rereads the range and watches from there. If the shell drains the hub before it applies a
// compaction, only watchers that are actually slow are canceled.
//
// Invariants
//   * A watcher gets every change that matches its range and filters, from its start revision on, once
//     and in order.
//   * The changes of one revision are in one batch, unless the watcher asked for fragments.
//   * A progress notification at R follows all of the watcher's events up to R. R + 1 is never below the
//     watcher's start, so a client that resumes there gets no event twice, even from a node that lags.
//   * next_ready() returns a watcher exactly when poll() has something for it or must scan further.
//
// A change costs one lookup for the watchers of its key, and one comparison per distinct watched range.
#pragma once

#include <cstdint>
#include <deque>
#include <map>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <unordered_map>
#include <utility>
#include <vector>

#include "control/store/store.h"

namespace outrider::store {

struct WatchId {
    std::uint64_t value = 0;
    friend constexpr auto operator<=>(const WatchId&, const WatchId&) = default;
};

struct WatchRequest {
    KeyRange range;

    // The first revision to deliver. 0 means the next revision, and a negative value means the
    // very first one.
    Revision start;

    // If true, each event also carries the key's previous value.
    bool prev_kv = false;

    // If true, an idle watcher is regularly told the current revision (WatchHub::progress_round).
    bool progress_notify = false;

    // If true, the events of one large revision may be split over several batches.
    bool fragment = false;

    // These two leave out the events of one type.
    bool no_put = false;
    bool no_delete = false;

    // Returns true if the range can contain no key. etcd refuses such a watch.
    bool empty() const { return !range.single() && !range.unbounded() && range.end <= range.key; }
};

// The result of one WatchHub::poll().
struct WatchBatch {
    enum class Kind : std::uint8_t {
        // The scanned part of history had no match. The watcher may be ready again.
        kNothing,
        kEvents,
        // The watcher has received all its events up to `revision`.
        kProgress,
        // History below `compacted` is gone, and the watcher has been removed.
        kCancelled
    };

    struct Event {
        const Record* record;

        // The key's previous value. It is null unless it was requested, exists, and is not collected.
        const Record* prev;
    };

    Kind kind = Kind::kNothing;
    Revision revision;  // for the response header
    Revision compacted;

    // The records stay valid until the store's next apply() or collect().
    std::vector<Event> events;

    // The revision of the last event continues in the next batch.
    bool fragment = false;
};

class WatchHub {
  public:
    struct Options {
        std::size_t watchers_max = 100'000;

        // A batch ends when its keys and values reach this size.
        std::size_t batch_bytes = std::size_t{512} << 10;

        // Bounds the history that one poll() scans, so that a lagging watcher does not delay the others.
        std::size_t scan_max = 10'000;
    };

    WatchHub() : WatchHub(Options()) {}
    explicit WatchHub(Options options) : options_(options) {}

    // Adds a watcher and returns its id, or nothing at Options::watchers_max. The request must
    // not be empty().
    std::optional<WatchId> add(const Store& store, WatchRequest request);

    // Removes a watcher. An unknown id is ignored.
    void remove(WatchId id);

    std::size_t size() const { return watchers_.size(); }

    // Makes the watchers of these records ready. Call this after every Store::apply(), with its events.
    void applied(std::span<const Record* const> events);

    // A snapshot has replaced a store that was at revision `before`. The changes in between never passed
    // through applied(), so watchers read them from the new history. A watcher is canceled if that history no
    // longer reaches back to its position.
    void restored(Revision before, const Store& store);

    // Dequeues the watcher that has been ready longest, or returns nothing if none is ready. The shell must
    // poll that watcher, or call wake() once its client reads again.
    std::optional<WatchId> next_ready();

    // Queues the watcher for next_ready(), unless it is already queued or unknown.
    void wake(WatchId id);

    // Returns the watcher's next batch and advances its position. The watcher is queued again if more
    // remains. An unknown id yields kNothing.
    WatchBatch poll(const Store& store, WatchId id);

    // Call this once per interval. Synced watchers with progress_notify and no event since the last round get
    // a progress notification.
    void progress_round();

    // Makes poll() return kProgress for this watcher as soon as the watcher is up_to_date().
    void request_progress(WatchId id);

    // Returns whether the watcher, which must exist, has all its events and does not start in the future.
    bool up_to_date(const Store& store, WatchId id) const;

  private:
    struct Watcher {
        WatchRequest request;

        // These are the revision and the Record::Fields::sub of the first undelivered change.
        Revision next;
        std::uint32_t next_sub = 0;

        bool synced = false;
        bool ready = false;  // queued in ready_
        bool progress_owed = false;
        bool quiet = true;  // no event since last round
    };

    using Range = std::pair<std::string, std::string>;

    // Ids increase, so a set keeps the watchers in the order of their creation, and removes one quickly.
    using Ids = std::set<WatchId>;

    void wake(WatchId id, Watcher& watcher);
    void wake_future_watchers(Revision reached);
    void wake_for_change(const Record& record, const Ids& ids);
    static bool wants(const Watcher& watcher, const Record& record);
    WatchBatch read_history(const Store& store, WatchId id, Watcher& watcher);

    const Options options_;
    std::unordered_map<std::uint64_t, Watcher> watchers_;
    std::unordered_map<std::string, Ids> by_key_;
    std::map<Range, Ids> by_range_;
    std::deque<WatchId> ready_;

    // The watchers that are owed a progress notification but start in the future, ordered by their start.
    std::set<std::pair<Revision, WatchId>> future_watchers_;

    std::uint64_t last_id_ = 0;

    // A buffer that applied() reuses for its lookups.
    std::string key_;
};

}  // namespace outrider::store
