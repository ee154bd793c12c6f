#include "proxy/idempotency/user_write_layer.h"

#include <algorithm>
#include <vector>

#include "base/callback_scope.h"
#include "base/member_timer.h"
#include "filters/idempotency/content_copies.h"
#include "proxy/layers/relay.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {
namespace {

struct EndUserInStore {
    idempotency::Digest end_user;
    const RouteEntry* route = nullptr;  // the route with the store

    // If this is set, the entry is for the route's previous store, in which the user has this id.
    std::optional<idempotency::Digest> previous_id{};

    bool recorded = false;
};

// Returns true if the route's store learns of this write anyway, either from this request's own claim or from
// the leader that receives the request.
bool store_learns_anyway(const Request& request, const RouteEntry& route,
                         const idempotency::Digest& end_user) {
    if (request.route->forwards) return route.idempotency->store_is_shared;
    const filters::IdempotencyKey* const key = request.context.key;
    return key != nullptr && key->from_content && key->end_user == end_user &&
           request.route->idempotency->store == route.idempotency->store;
}

// This is like store_learns_anyway(), for the route's previous store.
bool previous_store_learns_anyway(const Request& request, const RouteEntry& route,
                                  const idempotency::Digest& end_user) {
    const RouteIdempotency& previous = *route.idempotency->previous;
    if (request.route->forwards) return previous.store_is_shared;
    const filters::IdempotencyKey* const key = request.context.key ? request.context.key->previous : nullptr;
    return key != nullptr && key->from_content && key->end_user == end_user &&
           request.route->idempotency->previous->store == previous.store;
}

// Tells the key stores that the user is sending a write. Delays that write until all stores have replied, or
// until a deadline passes.
class UserWriteRequest final : public Relay {
  public:
    UserWriteRequest(Layer& next, const Ref<Request>& request, ResponseSink& sink,
                     std::vector<EndUserInStore> end_users)
        : Relay(request, sink), next_(next), end_users_(std::move(end_users)) {}

    void start() override {
        for (EndUserInStore& entry : end_users_) {
            const auto on_reply = replies_.wrap([this, &entry](bool recorded) {
                entry.recorded = recorded;
                --outstanding_;
                if (outstanding_ == 0) send();
            });
            const WorkerRoute& clients = request_->configuration->routes[entry.route->index];
            idempotency::StoreClient& store = entry.previous_id ? *clients.previous_store : *clients.store;
            if (store.invalidate(entry.previous_id.value_or(entry.end_user), on_reply)) ++outstanding_;
        }

        if (outstanding_ == 0) {
            send();
            return;
        }

        request_->waits_for = WaitsFor::kStore;
        const Duration time_left = request_->time_left(loop().now()).value_or(Duration::max());
        loop().schedule(reply_deadline_, std::clamp(time_left / 10, Duration(0), UserWriteLayer::kWaitMax));
    }

  private:
    void stop_waiting() override {
        loop().cancel(reply_deadline_);
        replies_.cancel();
    }

    void send() {
        stop_waiting();
        for (const EndUserInStore& entry : end_users_) {
            if (!entry.recorded)
                entry.route->idempotency->store->missed_writes.add(entry.end_user, loop().now());
        }
        start_inner(next_);
    }

    Layer& next_;
    std::vector<EndUserInStore> end_users_;
    std::size_t outstanding_ = 0;
    CallbackScope replies_;
    MemberTimer<&UserWriteRequest::send> reply_deadline_{*this};
};

}  // namespace

ResponseHandle UserWriteLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    if (http::is_safe(request->head().method)) return next_->handle(request, sink);
    std::vector<EndUserInStore> end_users;
    for (const std::size_t index : request->listener->content_routes) {
        const RouteEntry& route = request->listener->routes[index];
        const config::IdempotencySettings& keys = *route.settings->idempotency;
        const auto end_user = filters::end_user_digest(request->context, keys, keys.key_namespace);
        if (!end_user) continue;
        if (!store_learns_anyway(*request, route, *end_user))
            end_users.push_back({.end_user = *end_user, .route = &route});
        if (!keys.moves()) continue;
        const auto previous_id = filters::end_user_digest(request->context, keys, keys.previous_namespace);
        if (!previous_store_learns_anyway(*request, route, *previous_id))
            end_users.push_back({.end_user = *end_user, .route = &route, .previous_id = previous_id});
    }
    if (end_users.empty()) return next_->handle(request, sink);
    return ResponseHandle(new UserWriteRequest(*next_, request, sink, std::move(end_users)));
}

}  // namespace outrider::proxy
