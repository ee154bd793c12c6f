// The leader guard: only the sidecar that leads its group passes requests to the application. Followers
// forward requests unchanged to the leader's sidecar, or wait for a leader (docs/leadership.md).
#include <tuple>

#include <openssl/crypto.h>

#include "base/bytes.h"
#include "base/log.h"
#include "base/log_throttle.h"
#include "filters/policy/balancer.h"
#include "filters/selector.h"
#include "proxy/request/exchange.h"
#include "proxy/worker.h"

namespace outrider::proxy {

bool is_from_member(const ListenerEntry& listener, const http::RequestHead& head) {
    if (listener.leader_states.empty()) return false;
    const http::FieldRef* const field = head.find("Outrider-Member");
    if (field == nullptr) return false;
    const std::string_view said = head.value(*field);
    return std::any_of(listener.leader_states.begin(), listener.leader_states.end(),
                       [&](const std::shared_ptr<LeaderState>& leader_state) {
                           const std::string& password = leader_state->password();
                           return said.size() == password.size() &&
                                  CRYPTO_memcmp(said.data(), password.data(), said.size()) == 0;
                       });
}

std::string_view forwarded_client(const http::RequestHead& head) {
    const std::string_view clients = head.value_of(http::FieldId::kXForwardedFor);
    return trim_ows(clients.substr(clients.rfind(',') + 1));
}

void Exchange::guard() {
    const RouteEntry& route = *request_->route;
    if (route.partition_by != nullptr) {
        if (filters::key_is_ambiguous(*route.partition_by, context()))
            return fail(Failure::kNoRangesKey, filters::kKeyIsAmbiguous);
        const std::string_view key = filters::select_key(*route.partition_by, context());
        request_->partition = static_cast<std::uint32_t>(policy::key_hash(key) % route.leader_states.size());
        if (route.partition_by->kind == config::Selector::Kind::kHeader)
            context().partition_field = request_->arena.copy(key);
    }
    request_->lease_guard = LeaseGuard(request_->leader_state());
    if (request_->lease_guard) {
        run_filters();
    } else if (context().from_member) {
        refuse_member();
    } else if (can_read_locally()) {
        run_filters();
    } else {
        set_route(*route.to_leader);
        run_filters();
    }
}

// The member that forwarded the request retries it. A request is never forwarded twice.
void Exchange::refuse_member() {
    context().response_fields.add("Outrider-Member", "aside");
    fail(Failure::kMisdirected);
}

// A sidecar of another group takes this one for its leader. Its request is meant for another application.
void Exchange::refuse_wrong_member() {
    static LogThrottle throttle;
    if (throttle.allows(worker_.loop().now())) {
        log_warning(
            "listener {}: refused a request from {} with a wrong Outrider-Member: the sender has another "
            "secret or belongs to another service. Give each service its own group name, and all members of "
            "a group the same secret",
            context().listener->name, context().peer_ip);
    }
    context().response_fields.add("Outrider-Member", "refused");
    fail(Failure::kWrongMember);
}

// Serves another member's LeaderPoll, which asks for the last position. Unlike a poll, a forwarded request
// has X-Forwarded-For.
bool Exchange::serve_member_poll() {
    constexpr std::string_view kPath = "/leader/";
    const http::RequestHead& head = request_->head();
    if (!head.path().starts_with(kPath) || head.find(http::FieldId::kXForwardedFor) != nullptr) return false;
    for (const std::shared_ptr<LeaderState>& leader_state : request_->listener->leader_states) {
        if (leader_state->group() != head.path().substr(kPath.size())) continue;
        request_->is_member_poll = true;
        const LeaseGuard lease_guard(*leader_state);
        const bool leads = static_cast<bool>(lease_guard);
        const bool complete = !leads || lease_guard.reported();
        const leadership::Position last = leader_state->reads.newest();
        const std::string text = leadership::to_text(last);
        if (complete && last.token != 0) context().response_fields.add("Outrider-Applied", text);
        send_local_response(leads ? 200 : 503, {});
        return true;
    }
    return false;
}

// With reads = "followers", the local application serves a read unless it lags too far. Its response must
// prove its position (accept_position).
bool Exchange::can_read_locally() {
    const http::RequestHead& head = request_->head();
    const Reads& reads = request_->leader_state().reads;
    const bool read = head.method == http::Method::kGet || head.method == http::Method::kHead;
    // A batch's response has no position for each of its requests.
    if (request_->route->settings->batch || !reads.by_followers() || !read || head.upgrade ||
        head.framing != http::Framing::kNone)
        return false;
    // A response that a store records or replays cannot send its request to the leader after all.
    if (const auto& keyed = request_->route->settings->idempotency) {
        const auto is_read = [](const std::string& method) { return method == "GET" || method == "HEAD"; };
        if (std::any_of(keyed->methods.begin(), keyed->methods.end(), is_read)) return false;
    }
    const http::FieldRef* const field = head.find("Outrider-Session");
    const std::string_view session = field != nullptr ? head.value(*field) : std::string_view();
    request_->min_position = reads.min_position(field != nullptr ? &session : nullptr);
    return request_->min_position.has_value();
}

// The position that the application reports becomes the client's session. Returns false if the application
// lags, so that the leader must serve the read.
bool Exchange::accept_position(http::ResponseHead& head) {
    if (!request_->leader_state().reads.by_followers()) return true;
    http::FieldRef* const field = head.find("Outrider-Applied");
    const std::string_view text = field != nullptr ? head.value(*field) : std::string_view();
    const std::optional<leadership::Position> applied = leadership::parse_position(text);
    if (request_->min_position && (!applied || *applied < *request_->min_position)) return false;
    if (field != nullptr) field->dropped = true;
    if (applied) context().response_fields.add("Outrider-Session", request_->arena.copy(text));
    return true;
}

// Restarts the request as a forward to the leader, because this process lost the leadership or its
// application lags. Nothing has taken effect. The filters' changes are undone, since the leader runs the
// filters.
void Exchange::send_to_leader() {
    const RouteEntry& route = *request_->route->to_leader;
    response_.reset();
    request_->lease_guard.reset();
    request_->min_position.reset();
    request_->no_implicit_retry = request_->sent = request_->other_attempt_sent = false;
    request_->repeatable.reset();
    request_->lease_end = Instant::max();
    request_->body.undrop();
    for (http::FieldRef& f : request_->head().all())
        f.dropped = f.came_dropped;
    // These facts come from the client's connection, which may be closed by now.
    filters::Context& c = context();
    const auto connection = std::tuple(c.request, c.peer_ip, c.caller, c.secured);
    c.clear();
    std::tie(c.request, c.peer_ip, c.caller, c.secured) = connection;
    prepare_context();
    set_route(route);
    paused_ = true;  // leave the old source first
    worker_.loop().schedule(*this, Duration(0));
}

}  // namespace outrider::proxy
