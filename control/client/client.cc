#include "control/client/client.h"

#include <algorithm>

#include "base/address.h"
#include "base/bytes.h"
#include "base/check.h"
#include "base/contains.h"
#include "base/log.h"
#include "base/uv/acceptor.h"
#include "control/api/errors.h"
#include "control/client/pending_call.h"

namespace outrider::client {
namespace {

// Returns true if this gRPC code (0 if the response had none) means that the server has no session API. An
// etcd, or a proxy in front of it, responds with one of these codes.
bool means_no_sessions(int code) {
    return code == 0 || code == static_cast<int>(api::Code::kNotFound) ||
           code == static_cast<int>(api::Code::kUnimplemented);
}

}  // namespace

Result<void> check_endpoints(const std::vector<std::string>& endpoints) {
    if (endpoints.empty()) return Error{"no endpoint was specified"};
    if (endpoints.size() > kEndpointsMax)
        return Error{"more than " + std::to_string(kEndpointsMax) + " endpoints"};
    for (const std::string& text : endpoints) {
        const auto split = split_host_port(text);
        if (!split || split->port == 0) return Error{"\"" + text + "\" is not host:port"};
    }
    return {};
}

// One DNS lookup of an endpoint. If the lookup is slow, the timer fires and reports the endpoint's last known
// address instead, if there is one.
class Client::Lookup final : public Timer {
  public:
    Lookup(Endpoint& endpoint, std::function<void(Result<uv::SocketAddress>)> found)
        : endpoint_(endpoint), found_(std::move(found)) {}

    // A late result still updates the endpoint's addresses, for the next connection.
    void on_resolved(const uv::Resolution& resolution) {
        if (const auto* error = std::get_if<uv::ResolveError>(&resolution)) {
            if (error->failure == uv::ResolveFailure::kNotFound) endpoint_.ips.clear();
            report_known_address();
            if (found_) found_(Error{error->message});
            return;
        }
        endpoint_.ips = std::get<uv::ResolvedAddresses>(resolution).ips;
        report_known_address();
    }

  private:
    void on_timeout(Instant) override { report_known_address(); }

    void report_known_address() {
        if (!found_ || endpoint_.ips.empty()) return;
        const std::string& ip = endpoint_.ips[endpoint_.resolved % endpoint_.ips.size()];
        ++endpoint_.resolved;
        std::exchange(found_, nullptr)(uv::SocketAddress::parse(ip, endpoint_.port));
    }

    Endpoint& endpoint_;
    std::function<void(Result<uv::SocketAddress>)> found_;  // empty once called
};

// ---- the client ----

Client::Client(uv::Loop& loop, ClientOptions options)
    : loop_(loop),
      options_(std::move(options)),
      picker_(options_.endpoints.size(), options_.backoff,
              options_.seed != 0 ? options_.seed : uv::random_seed()),
      choice_(options_.endpoints.size()),
      advice_(options_.endpoints.size()),
      resolver_(loop.raw()) {
    for (const std::string& text : options_.endpoints)
        add_endpoint(text);
}

void Client::add_endpoint(const std::string& text) {
    auto split = split_host_port(text);
    require(split.has_value(), "the endpoints were checked");
    Endpoint& endpoint = endpoints_.emplace_back();
    endpoint.text = text;
    endpoint.host = std::move(split->host);
    endpoint.port = split->port;
}

std::size_t Client::index_of(const std::string& endpoint) const {
    const auto found = std::ranges::find(endpoints_, endpoint, &Endpoint::text);
    return found == endpoints_.end() ? kAnyEndpoint : static_cast<std::size_t>(found - endpoints_.begin());
}

bool Client::has_room_for(const std::vector<std::string>& endpoints) const {
    const auto is_new = [&](const std::string& text) { return index_of(text) == kAnyEndpoint; };
    return endpoints_.size() + static_cast<std::size_t>(std::ranges::count_if(endpoints, is_new)) <=
           kEndpointsMax;
}

void Client::reconfigure(const ClientOptions& next) {
    const bool drops_key = std::ranges::any_of(
        options_.tls.keys, [&](const tls::PresharedKey& key) { return !contains(next.tls.keys, key); });
    options_.tls.keys = next.tls.keys;
    options_.token_field = next.token_field;

    if (next.endpoints != options_.endpoints) {
        require(has_room_for(next.endpoints), "the endpoints fit");
        options_.endpoints = next.endpoints;
        EndpointSet listed;
        for (const std::string& text : options_.endpoints) {
            if (index_of(text) == kAnyEndpoint) {
                add_endpoint(text);
                picker_.add(options_.backoff);
                advice_.add_endpoint();
            }
            listed.set(index_of(text));
        }
        choice_.relist(endpoints_.size(), listed, cluster_id_, loop_.now());
        picker_.set_usable(listed);
    }

    // The nodes are about to close the connections that use a removed key, so later calls get new ones.
    for (std::size_t i = 0; i < endpoints_.size(); ++i) {
        for (const Endpoint::LaneState& lane : endpoints_[i].lanes) {
            const bool outdated = drops_key || !choice_.listed()[i];
            if (outdated && lane.pipeline != nullptr && lane.pipeline->connected()) retire(*lane.pipeline);
        }
    }
}

Client::~Client() {
    calls_.clear();
    for (Endpoint& endpoint : endpoints_) {
        for (Endpoint::LaneState& state : endpoint.lanes) {
            if (state.pipeline != nullptr) state.pipeline->detach_owner();
            if (state.retired != nullptr) state.retired->detach_owner();
        }
    }
}

Client::PendingCall& Client::add_call(std::string path, std::string body, Effect effect,
                                      const CallOptions& options, RawDone done) {
    const CallId id = ++last_call_;
    const Duration timeout = options.timeout != Duration(0) ? options.timeout : options_.call_timeout;
    if (options.repeatable && effect == Effect::kOnce) effect = Effect::kRepeatable;
    auto call = std::make_unique<PendingCall>(*this, id, std::move(path), std::move(body), effect, options,
                                              loop_.now() + timeout, std::move(done));
    call_bytes_ += call->bytes();
    return *calls_.emplace(id, std::move(call)).first->second;
}

CallId Client::start(std::string path, std::string body, Effect effect, const CallOptions& options,
                     RawDone done) {
    PendingCall& call = add_call(std::move(path), std::move(body), effect, options, std::move(done));
    const CallId id = call.id();

    if (calls_.size() > options_.calls_max || call_bytes_ > options_.call_bytes_max) {
        call.end_later({.outcome = Outcome::kUnavailable,
                        .code = 0,
                        .reason = "too many calls are in flight",
                        .endpoint = {},
                        .body = {}});
    } else if (call.in_session()) {
        writes_.insert(id);
        call.wait_for_session();
        start_next_write();
    } else {
        attempt(call);
    }
    return id;
}

void Client::cancel(CallId id) {
    const auto found = calls_.find(id);
    if (found == calls_.end()) return;
    call_bytes_ -= found->second->bytes();
    calls_.erase(found);
    writes_.erase(id);
    held_.erase(id);
    start_next_write();
}

void Client::attempt(PendingCall& call) {
    const Instant now = loop_.now();
    EndpointPicker::Pick pick;
    if (call.options().endpoint != kAnyEndpoint) {
        pick.index = call.options().endpoint;
    } else if (has_usable_endpoint()) {
        pick = picker_.pick(now, call.tried());
    } else {
        held_.insert(call.id());
        return;
    }
    if (pick.not_before > now) {
        call.back_off_until(pick.not_before);
        return;
    }

    call.begin_attempt(pick.index);
    const auto lane = static_cast<std::size_t>(call.options().lane);
    Endpoint::LaneState& state = endpoints_[pick.index].lanes[lane];
    if (state.pipeline != nullptr && state.pipeline->connected()) {
        call.send_on(*state.pipeline);
        return;
    }

    state.waiting.push_back(call.id());
    if (state.pipeline == nullptr && !state.resolving) open(pick.index, lane);
}

void Client::open(std::size_t endpoint, std::size_t lane) {
    endpoints_[endpoint].lanes[lane].resolving = true;
    find_address(endpoint, [this, endpoint, lane](const Result<uv::SocketAddress>& found) {
        const uv::Loop::Event event(loop_);
        endpoints_[endpoint].lanes[lane].resolving = false;
        if (!found) {
            on_connect_failed(endpoint, lane);
            return;
        }
        connect(endpoint, lane, *found);
    });
}

void Client::connect(std::size_t endpoint, std::size_t lane, const uv::SocketAddress& address) {
    Endpoint::LaneState& state = endpoints_[endpoint].lanes[lane];
    auto* pipeline = new Pipeline(loop_, *this, limits_, scratch_);
    pipeline->endpoint = endpoint;
    pipeline->lane = lane;
    pipeline->dialed = address;
    state.pipeline = pipeline;
    // Each call has its own deadline, so the read timeout can be long. Its only purpose is to close a
    // connection that has hung.
    pipeline->open(address,
                   {.connect = options_.connect_timeout,
                    .read = 10 * options_.attempt_timeout,
                    .idle = options_.idle_timeout},
                   tls_for(endpoint, state.key));
}

tls::Options Client::tls_for(std::size_t endpoint, const KeyCursor& key) const {
    tls::Options out = options_.tls;
    if (!out.keys.empty()) out.keys = {options_.tls.keys[key.index() % out.keys.size()]};
    if (out.server_name.empty()) out.server_name = endpoints_[endpoint].host;
    return out;
}

void Client::note_failure(std::size_t endpoint, std::string_view reason) {
    const bool was_due = advice_.due();
    advice_.on_failure(endpoint, reason, endpoints_[endpoint].ips.size());
    if (advice_.due() && !was_due)
        log_warning("{}: {}. {}", endpoints_[endpoint].text, reason, kPlainTextAdvice);
}

void Client::find_address(std::size_t endpoint, std::function<void(Result<uv::SocketAddress>)> found) {
    Endpoint& at = endpoints_[endpoint];
    if (auto literal = uv::SocketAddress::parse(at.host, at.port)) {
        found(std::move(literal));
        return;
    }
    look_up(endpoint, std::move(found));

    // Resolve the other endpoints in advance, so that a failover has a last known address to fall back on.
    for (std::size_t other = 0; other < endpoints_.size(); ++other) {
        const Endpoint& one = endpoints_[other];
        if (!one.looked_up && !uv::SocketAddress::parse(one.host, one.port)) look_up(other, nullptr);
    }
}

void Client::look_up(std::size_t endpoint, std::function<void(Result<uv::SocketAddress>)> found) {
    Endpoint& at = endpoints_[endpoint];
    at.looked_up = true;
    const auto lookup = lookups_.emplace(lookups_.end(), at, std::move(found));
    loop_.schedule(*lookup, options_.connect_timeout / 4);
    resolver_.resolve_addresses(at.host, [this, lookup](const uv::Resolution& resolution) {
        // Remove the lookup from the client's list first, because its callback may destroy the client.
        std::list<Lookup> finished;
        finished.splice(finished.end(), lookups_, lookup);
        lookup->on_resolved(resolution);
    });
}

void Client::on_pipeline_open(Pipeline& pipeline) {
    Endpoint::LaneState& state = endpoints_[pipeline.endpoint].lanes[pipeline.lane];
    state.key.restart();
    note_tls();
    for (const CallId id : std::exchange(state.waiting, {})) {
        const auto found = calls_.find(id);
        if (found != calls_.end() && found->second->waits_for(pipeline.endpoint))
            found->second->send_on(pipeline);
    }
}

void Client::on_pipeline_gone(Pipeline& pipeline, bool at_fault) {
    const std::size_t endpoint = pipeline.endpoint;
    const std::size_t lane = pipeline.lane;
    Endpoint::LaneState& state = endpoints_[endpoint].lanes[lane];
    if (state.retired == &pipeline) {
        state.retired = nullptr;
        return;
    }

    state.pipeline = nullptr;
    const bool offered_key = options_.tls.mode == tls::Mode::kSecret && !pipeline.connected();
    const tls::Failure failure = offered_key ? pipeline.tls_failure() : tls::Failure{};
    if (failure.kind == tls::FailureKind::kAlert || failure.kind == tls::FailureKind::kCertificate)
        note_tls();
    note_failure(endpoint, failure.reason);
    if (failure.kind == tls::FailureKind::kAlert && state.key.advance(options_.tls.keys.size())) {
        connect(endpoint, lane, pipeline.dialed);
        return;
    }
    state.key.restart();

    // A mismatch of the TLS mode or the certificate is a configuration error. Record it as denied access,
    // like a wrong secret.
    if (pipeline.tls_refused() || failure.kind == tls::FailureKind::kPlainText ||
        failure.kind == tls::FailureKind::kCertificate)
        was_denied_ = true;
    if (at_fault) picker_.failed(endpoint, loop_.now());
    if (!state.waiting.empty()) on_connect_failed(endpoint, lane, failure);
}

void Client::retire(Pipeline& pipeline) {
    Endpoint::LaneState& state = endpoints_[pipeline.endpoint].lanes[pipeline.lane];
    if (state.pipeline != &pipeline) return;
    if (state.retired != nullptr) {
        // A lane keeps at most one retired connection. If calls are still waiting on the previous one,
        // continue to use the current connection.
        if (state.retired->has_waiting_requests()) return;
        state.retired->detach_owner();
    }
    state.retired = std::exchange(state.pipeline, nullptr);
}

void Client::on_connect_failed(std::size_t endpoint, std::size_t lane, tls::Failure failure) {
    picker_.failed(endpoint, loop_.now());
    for (const CallId id : std::exchange(endpoints_[endpoint].lanes[lane].waiting, {})) {
        const auto found = calls_.find(id);
        if (found != calls_.end() && found->second->waits_for(endpoint))
            found->second->fail_attempt_later(failure);
    }
}

void Client::finish(PendingCall& call, RawReply reply) {
    const auto found = calls_.find(call.id());
    require(found != calls_.end(), "a call must finish only once");
    const RawDone done = call.take_done();
    call_bytes_ -= call.bytes();
    writes_.erase(call.id());
    held_.erase(call.id());
    calls_.erase(found);

    start_next_write();
    done(std::move(reply));
}

// ---- choosing the control plane ----

bool Client::accept_cluster(std::size_t endpoint, std::uint64_t cluster_id) {
    if (choice_.on_response(endpoint, cluster_id, loop_.now())) {
        if (cluster_id != 0) cluster_id_ = cluster_id;
        return true;
    }
    survey_when_due();
    return false;
}

bool Client::has_usable_endpoint() {
    survey_when_due();
    const EndpointSet usable = choice_.usable();
    picker_.set_usable(usable);
    return usable.any();
}

void Client::survey_when_due() {
    const Instant due = choice_.next_survey_at();
    if (due == Instant::max()) return;
    if (due > loop_.now()) {
        loop_.timers().schedule(survey_timer_, due);
        return;
    }

    choice_.begin_survey();
    for (std::size_t i = 0; i < endpoints_.size(); ++i) {
        if (!choice_.listed()[i]) continue;
        // Stop using the connections to a node of another control plane. A new connection resolves the
        // endpoint's name again, and so reaches the right node once DNS has been corrected.
        for (const Endpoint::LaneState& lane : endpoints_[i].lanes) {
            if (choice_.is_foreign(i) && lane.pipeline != nullptr && lane.pipeline->connected())
                retire(*lane.pipeline);
        }
        call(v3::StatusRequest(), {.timeout = options_.attempt_timeout, .endpoint = i},
             [this, i](const Reply<v3::StatusResponse>& reply) { on_status(i, reply); });
    }
}

void Client::on_status(std::size_t endpoint, const Reply<v3::StatusResponse>& reply) {
    const std::uint64_t before = choice_.followed();
    choice_.on_status(endpoint,
                      {.cluster_id = reply.ok() ? reply.body.header().cluster_id() : 0,
                       .has_leader = reply.body.leader() != 0,
                       .refused = reply.outcome == Outcome::kRefused && !reply.secret_refused},
                      loop_.now());
    if (before != 0 && before != choice_.followed()) {
        log_warning(
            "the control plane's cluster ID changed from {:#018x} to {:#018x}; this is expected only "
            "after a restore, or with a new control plane",
            before, choice_.followed());
    }

    if (!has_usable_endpoint()) return;
    for (const CallId id : std::exchange(held_, {}))
        attempt(*calls_.at(id));
}

// ---- the session ----

// Starts the oldest waiting write. It can use the session as soon as the previous write has ended, even if
// that write's outcome is unknown. The new write has a higher sequence number, so once it is applied, a
// delayed copy of the previous write can no longer take effect.
void Client::start_next_write() {
    if (writes_.empty()) return;
    PendingCall& write = *calls_.at(*writes_.begin());
    if (!write.awaits_session()) return;
    if (has_session()) {
        ++session_.sequence;
        write.set_session(session_);
        attempt(write);
    } else if (!opening_session_) {
        opening_session_ = true;
        // Retrying this call is harmless. At worst it opens a second session, which expires unused.
        attempt(add_call(Rpc<v3::SessionOpenRequest>::kPath, "{}", Effect::kRepeatable, {},
                         [this](RawReply raw) { on_session_opened(std::move(raw)); }));
    }
}

void Client::on_session_opened(RawReply raw) {
    opening_session_ = false;
    if (raw.outcome == Outcome::kOk) {
        v3::SessionOpenResponse opened;
        if (from_json(raw.body, opened) && opened.session() != 0) {
            adopt_session(opened.session());
            return;
        }
        raw.outcome = Outcome::kRefused;
        raw.code = 0;
        raw.reason = "the endpoint sent an invalid response";
    }

    if (raw.outcome != Outcome::kRefused || has_session()) {
        start_next_write();
        return;
    }
    if (means_no_sessions(raw.code)) {
        raw.code = static_cast<int>(api::Code::kUnimplemented);
        raw.reason =
            "the cluster does not support client sessions, and without one a write may take effect twice: " +
            raw.reason;
        raw.reason_names_endpoint = false;
    }
    // Fail only the writes that are waiting for a session. Another write may still be in flight in an earlier
    // session that has since been closed. That write ends when its own attempts end.
    for (const CallId id : std::set<CallId>(writes_)) {
        if (!calls_.at(id)->awaits_session()) continue;
        writes_.erase(id);
        calls_.at(id)->end_later(raw);
    }
}

void Client::adopt_session(std::uint64_t id) {
    if (!has_session()) session_ = {.id = id, .sequence = 0};
    start_next_write();
}

// Moves the call to a new session. This is safe only if the old session is lost and no attempt of the call
// has taken effect.
void Client::change_session(PendingCall& call) {
    session_ = {};
    call.wait_for_session();
    start_next_write();
}

void Client::close_session(std::function<void()> done) {
    require(has_session(), "only an open session can be closed");
    v3::SessionCloseRequest request;
    request.set_session(std::exchange(session_, {}).id);
    call(request, {}, [done = std::move(done)](const Reply<v3::SessionCloseResponse>&) { done(); });
}

}  // namespace outrider::client
