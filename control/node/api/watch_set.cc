#include "control/node/api/watch_set.h"

#include <utility>

#include "control/node/api/api_server.h"

namespace outrider::node {

bool WatchSet::add(std::int64_t watch_id, store::WatchRequest request) {
    const auto id = server_.add_watch(*this, watch_id, std::move(request));
    if (id) watches_.emplace(watch_id, *id);
    return id.has_value();
}

bool WatchSet::remove(std::int64_t watch_id) {
    const auto it = watches_.find(watch_id);
    if (it == watches_.end()) return false;
    server_.remove_watch(it->second);
    watches_.erase(it);
    return true;
}

void WatchSet::clear() {
    for (const auto& [watch_id, id] : watches_)
        server_.remove_watch(id);
    watches_.clear();
    parked_.clear();
}

bool WatchSet::deliver(std::int64_t watch_id) {
    const store::WatchId id = watches_.at(watch_id);
    if (client_.blocked()) {
        parked_.push_back(id);
        return false;
    }
    const store::WatchBatch batch = server_.node().watches().poll(server_.node().store(), id);
    if (batch.kind == store::WatchBatch::Kind::kCancelled) remove(watch_id);
    if (batch.kind != store::WatchBatch::Kind::kNothing) listener_.on_batch(watch_id, batch);
    return true;
}

void WatchSet::resume() {
    for (const store::WatchId id : std::exchange(parked_, {}))
        server_.node().watches().wake(id);
    server_.node().schedule_turn();
}

}  // namespace outrider::node
