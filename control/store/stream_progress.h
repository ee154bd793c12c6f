// Decides when a stream of several watches gets the progress notification that its client requested. Pure.
//
// The notification carries the store's current revision, and clients resume every watch of the stream after
// that revision. etcd keeps these guarantees from 3.5.13 on (its issues 15220 and 17507, later also 20221),
// and Kubernetes serves consistent reads from its cache because of them.
//
// Invariants
//   * A notification is due only while every watch of the stream is WatchHub::up_to_date().
//   * Every request leads to a notification, even if no watch ever gets an event.
//   * Requests that arrive before the pending notification share it, because each costs a pass
//     over all watches.
#pragma once

#include <cstdint>
#include <map>
#include <set>

#include "control/store/watch_hub.h"

namespace outrider::store {

class StreamProgress {
  public:
    // Maps the client's ids to those of the hub.
    using Watches = std::map<std::int64_t, WatchId>;

    // Handles the client's progress request by asking each watch to report. Returns true if the notification
    // is due at once, which means that the stream has no watches.
    bool request(WatchHub& hub, const Watches& watches) {
        if (!awaited_.empty()) return false;
        for (const auto& [watch_id, id] : watches)
            await(hub, watch_id, id);
        return awaited_.empty();
    }

    // Returns true if this watch's next kProgress batch is such a report. Pass it to settle(), not
    // to the client.
    bool awaits(std::int64_t watch_id) const { return awaited_.contains(watch_id); }

    // Records that the watch has reported its progress, or has left `watches`. Returns true if the stream's
    // notification is due now.
    bool settle(WatchHub& hub, const Store& store, const Watches& watches, std::int64_t watch_id) {
        if (awaited_.erase(watch_id) == 0 || !awaited_.empty()) return false;
        // A watch may have fallen behind since its report, or may be newer than the request.
        for (const auto& [other, id] : watches) {
            if (!hub.up_to_date(store, id)) await(hub, other, id);
        }
        return awaited_.empty();
    }

  private:
    void await(WatchHub& hub, std::int64_t watch_id, WatchId id) {
        awaited_.insert(watch_id);
        hub.request_progress(id);
    }

    std::set<std::int64_t> awaited_;
};

}  // namespace outrider::store
