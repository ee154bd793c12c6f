// Tracks all watchers and their positions. Pure: the shell reports applied changes and polls for batches.
//
// There are no queues. The store's history holds all changes since the last compaction, so a watcher is only
// a position in it. A synced watcher has no pending events, and only matching changes cost it anything. An
// unsynced watcher reads history from its position, whether it started in the past, was slow or was just
// woken. A client that does not read costs 100 bytes.
//
// If compaction overtakes a position, the watcher is cancelled with the compacted revision, as in etcd. The
// client then rereads the range and watches from there. A shell that drains the hub before applying a
// compaction cancels only really slow watchers.
//
// Invariants
//   * A watcher gets every change that matches its range and filters, from its start revision on, once and in
//     order.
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
    // 0 starts at the next revision. A negative value starts at the very first one.
    Revision start;
    bool prev_kv = false;
    bool progress_notify = false;
    bool fragment = false;
    bool no_put = false;
    bool no_delete = false;

    // etcd refuses a range that can contain no key.
    bool empty() const { return !range.single() && !range.unbounded() && range.end <= range.key; }
};

struct WatchBatch {
    enum class Kind : std::uint8_t {
        // The scanned part of history had no match. The watcher may be ready again.
        kNothing,
        kEvents,
        kProgress,  // delivered up to `revision`
        // History below `compacted` is gone, and the watcher has been removed.
        kCancelled
    };
    struct Event {
        const Record* record;
        const Record* prev;  // if requested and not compacted
    };
    Kind kind = Kind::kNothing;
    Revision revision;  // for the response header
    Revision compacted;
    std::vector<Event> events;  // valid until the next apply()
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

    // Returns nothing if there are too many watchers. The range must not be empty().
    std::optional<WatchId> add(const Store& store, WatchRequest request);
    void remove(WatchId id);
    std::size_t size() const { return watchers_.size(); }

    // Call this after every apply(), with its events.
    void applied(std::span<const Record* const> events);
    // A snapshot has replaced a store that was at revision `before`. The changes in between never passed
    // through applied(), so watchers read them from the new history. Watchers that its compaction has
    // overtaken are cancelled.
    void restored(Revision before, const Store& store);
    // Pops the watcher that has been ready longest. The shell polls it, or calls wake() later if the client
    // is blocked.
    std::optional<WatchId> next_ready();
    void wake(WatchId id);
    // Requeues the watcher if more events remain.
    WatchBatch poll(const Store& store, WatchId id);

    // Call this once per interval. Synced watchers with progress_notify and no event since the last round get
    // a progress notification.
    void progress_round();
    // Sends one watcher a progress notification as soon as it is up_to_date().
    void request_progress(WatchId id);
    // Returns whether the watcher has all its events, and the store has reached the watcher's start.
    bool up_to_date(const Store& store, WatchId id) const;

  private:
    struct Watcher {
        WatchRequest request;
        Revision next;               // first undelivered revision
        std::uint32_t next_sub = 0;  // first undelivered change in it
        bool synced = false;
        bool ready = false;     // on the list
        bool progress = false;  // owed
        bool quiet = true;      // no event since last round
    };
    using Range = std::pair<std::string, std::string>;
    // Keeps insertion order, and removes a watcher without scanning the others on the same key.
    using Ids = std::set<WatchId>;

    void wake(WatchId id, Watcher& watcher);
    void wake_early(Revision reached);
    void notice(const Record& record, const Ids& ids);
    static bool wants(const Watcher& watcher, const Record& record);
    WatchBatch read_history(const Store& store, WatchId id, Watcher& watcher);

    const Options options_;
    std::unordered_map<std::uint64_t, Watcher> watchers_;
    std::unordered_map<std::string, Ids> by_key_;
    std::map<Range, Ids> by_range_;
    std::deque<WatchId> ready_;
    // These watchers owe a progress notification, but start in the future. The first member is their start.
    std::set<std::pair<Revision, WatchId>> early_;
    std::uint64_t last_id_ = 0;
    std::string key_;
};

}  // namespace outrider::store
