// The guard of a route: only the sidecar that leads its group lets requests through to the application. The others forward them, as they
// came, to the leader's sidecar, or wait for one (docs/leadership.md).
#include <tuple>

#include <openssl/crypto.h>

#include "base/bytes.h"
#include "base/log.h"
#include "base/log_throttle.h"
#include "filters/policy/balancer.h"
#include "filters/request_key.h"
#include "proxy/request/exchange.h"
#include "proxy/worker.h"

namespace outrider::proxy {

bool is_from_member(const ListenerEntry& listener, const http::RequestHead& head) {
    if (listener.gates.empty()) return false;
    const http::FieldRef* const field = head.find("Outrider-Member");
    if (field == nullptr) return false;
    const std::string_view said = head.value(*field);
    return std::any_of(listener.gates.begin(), listener.gates.end(), [&](const std::shared_ptr<Gate>& gate) {
        const std::string& password = gate->password();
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
        const std::string_view key = filters::request_key(*route.partition_by, context());
        request_->part = static_cast<std::uint32_t>(policy::key_hash(key) % route.gates.size());
        if (route.partition_by->kind == config::HashKey::Kind::kHeader)
            context().partition_field = request_->arena.copy(key);
    }
    request_->pass = LeadPass(request_->gate());
    if (request_->pass) {
        run_filters();
    } else if (context().from_member) {
        refuse_member();
    } else if (may_read_here()) {
        run_filters();
    } else {
        take_route(*route.to_leader);
        run_filters();
    }
}

// The other member forwarded the request and tries again. Nobody forwards twice.
void Exchange::refuse_member() {
    context().response_fields.add("Outrider-Member", "aside");
    fail(Failure::kNotHere);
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

// LeaderPoll of another member asks for the last position. Requests that a member forwards name their client.
bool Exchange::answer_member() {
    constexpr std::string_view kPath = "/leader/";
    const http::RequestHead& head = request_->head();
    if (!head.path().starts_with(kPath) || head.find(http::FieldId::kXForwardedFor) != nullptr) return false;
    for (const std::shared_ptr<Gate>& gate : request_->listener->gates) {
        if (gate->group() != head.path().substr(kPath.size())) continue;
        request_->of_member = true;
        const LeadPass pass(*gate);
        const bool leads = static_cast<bool>(pass);
        const bool complete = !leads || pass.reported();
        const leadership::Position last = gate->reads.newest();
        const std::string text = leadership::to_text(last);
        if (complete && last.token != 0) context().response_fields.add("Outrider-Applied", text);
        send_own(leads ? 200 : 503, {});
        return true;
    }
    return false;
}

// reads = "followers": this sidecar's application answers a read if it is not too far behind. Its response has to prove that
// (take_position).
bool Exchange::may_read_here() {
    const http::RequestHead& head = request_->head();
    const Reads& reads = request_->gate().reads;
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
    request_->needed = reads.needed(field != nullptr ? &session : nullptr);
    return request_->needed.has_value();
}

// What the application reports is the client's session from here on. False: the application is behind, so the leader answers.
bool Exchange::take_position(http::ResponseHead& head) {
    if (!request_->gate().reads.by_followers()) return true;
    http::FieldRef* const field = head.find("Outrider-Applied");
    const std::string_view text = field != nullptr ? head.value(*field) : std::string_view();
    const std::optional<leadership::Position> applied = leadership::parse_position(text);
    if (request_->needed && (!applied || *applied < *request_->needed)) return false;
    if (field != nullptr) field->dropped = true;
    if (applied) context().response_fields.add("Outrider-Session", request_->arena.copy(text));
    return true;
}

// This process led when the request came, and does not any more; or its application is behind. Nothing has taken effect, so the request
// begins anew, on its way to the leader. The filters' changes are undone: the leader runs them.
void Exchange::send_to_leader() {
    const RouteEntry& route = *request_->route->to_leader;
    pending_.reset();
    request_->pass.reset();
    request_->needed.reset();
    request_->careful = request_->sent = request_->other_attempt_sent = false;
    request_->repeatable.reset();
    request_->lease_end = Instant::max();
    request_->body.take_up();
    for (http::FieldRef& f : request_->head().all())
        f.dropped = f.came_dropped;
    // These facts come from the client's connection, which may be closed by now.
    filters::Context& c = context();
    const auto connection = std::tuple(c.request, c.peer_ip, c.caller, c.secured);
    c.clear();
    std::tie(c.request, c.peer_ip, c.caller, c.secured) = connection;
    prepare_context();
    take_route(route);
    paused_ = true;  // not from within the old source
    worker_.loop().schedule(*this, Duration(0));
}

}  // namespace outrider::proxy
