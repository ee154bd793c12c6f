// A call's attempts: the first, those after a failure, the one beside it, and the waiting for an endpoint to try. What passes between an
// attempt and the sink is call_streams.cc's.
#include "proxy/request/call.h"

#include "filters/policy/deadline.h"
#include "filters/policy/hedge.h"
#include "filters/request_key.h"
#include "proxy/request/mirror.h"
#include "proxy/worker.h"

namespace outrider::proxy {

namespace {

// An upstream that closes a kept connection in the moment in which a request leaves on it makes an unknown outcome of it. Servers close what
// has been idle for some seconds, so a request whose effect counts takes a connection that was in use just now, or a new one.
constexpr Duration kIdleMaxOfCareful = std::chrono::seconds(1);

// Between attempts to connect, when the same endpoint is tried again: it is used although it refused a connection
// (panic_percent), or this process had no descriptor left.
constexpr Duration kConnectPause = std::chrono::milliseconds(50);

// After a connection that was reset. A process that dies ends its connections before its listening socket, so that at once one could
// still connect, and be reset again.
constexpr Duration kDyingPause = std::chrono::milliseconds(10);

// A body that is sent to the leader's sidecar is kept up to here until that has answered: it may have to go elsewhere.
constexpr std::size_t kForwardedBodyMax = 64 * 1024;

// The largest body on a pipelined connection: other requests must not wait until it has left.
constexpr std::size_t kRidingBodyMax = 64 * 1024;

// A request may wait for a new HTTP/2 connection that then has no stream for it. It tries so many connections more.
constexpr std::uint8_t kUnprocessedMax = 4;

// A mirrored copy may take this long if its route has no timeout.
constexpr Duration kMirrorTime = std::chrono::minutes(5);

Failure failure_for(http::ClientError error) {
    switch (error) {
        case http::ClientError::kConnectRefused:
            return Failure::kConnectRefused;
        case http::ClientError::kLocal:
            return Failure::kNoResources;
        case http::ClientError::kConnectTimeout:
            return Failure::kConnectTimeout;
        case http::ClientError::kTlsProtocol:
            return Failure::kTlsProtocol;
        case http::ClientError::kTlsCertificate:
            return Failure::kTlsCertificate;
        case http::ClientError::kTlsAlert:
            return Failure::kTlsAlert;
        case http::ClientError::kReset:
            return Failure::kUpstreamReset;
        case http::ClientError::kIncomplete:
            return Failure::kUpstreamIncomplete;
        case http::ClientError::kHeadTooLarge:
            return Failure::kHeadTooLarge;
        case http::ClientError::kProtocol:
            return Failure::kUpstreamProtocol;
        case http::ClientError::kReadTimeout:
            return Failure::kUpstreamTimeout;
        case http::ClientError::kWriteTimeout:
            return Failure::kWriteTimeout;
    }
    return Failure::kUpstreamReset;
}

policy::AttemptEnd end_for(http::ClientError error) {
    switch (error) {
        case http::ClientError::kReset:
            return policy::AttemptEnd::kReset;
        case http::ClientError::kReadTimeout:
        case http::ClientError::kWriteTimeout:
            return policy::AttemptEnd::kTimeout;
        case http::ClientError::kConnectRefused:  // connect_again() has said no
        case http::ClientError::kTlsProtocol:
        case http::ClientError::kTlsCertificate:
        case http::ClientError::kTlsAlert:
        case http::ClientError::kLocal:
        case http::ClientError::kConnectTimeout:
        case http::ClientError::kIncomplete:
        case http::ClientError::kHeadTooLarge:
        case http::ClientError::kProtocol:
            break;
    }
    return policy::AttemptEnd::kOther;
}

// True if another outrider refuses a request that it has not passed on.
bool is_refusal_of_proxy(const http::ResponseHead& head) {
    return (head.status == 503 || head.status == 429) && proxy_asks_for_retry(head);
}

}  // namespace

Pending CallLayer::ask(const Ref<Request>& request, ResponseSink& sink) {
    return Pending(new (worker_.calls().take([] { return new Worker::CallMemory; }))
                       Call(worker_, request, sink));
}

Call::Call(Worker& worker, const Ref<Request>& request, ResponseSink& sink)
    : worker_(worker), request_(request), sink_(sink), first_(*this) {}

Call::~Call() {
    worker_.guarded().erase(this);
    if (mirror_ != nullptr) mirror_->drop();
    give_up(false);
    give_place_back();
    request_->body.read_by(nullptr);
}

void Call::leave() {
    Worker& worker = worker_;
    this->~Call();
    worker.calls().give(reinterpret_cast<Worker::CallMemory*>(this));
}

void Call::start() {
    request_->body.read_by(this);
    if (guarded()) worker_.guarded().insert(this);
    filters::Context& context = request_->context;
    if (forwards()) {
        // See config::tls_leader_cluster().
        const auto parts = static_cast<std::uint32_t>(request_->route->gates.size());
        context.choice = request_->part + (context.secured ? parts : 0);
    } else if (request_->route->pick) {
        // A tied client always draws the same cluster, where it is logged in.
        Random of_client(context.tie);
        Random& random = context.tie != 0 ? of_client : worker_.random();
        context.choice = static_cast<std::uint32_t>(request_->route->pick->draw(random));
    }
    cluster_ = request_->configuration->clusters[request_->route->clusters[context.choice]];
    if (const auto& key = request_->cluster().hash_key) {
        const std::string_view value = filters::request_key(*key, context);
        hash_ = value.empty() ? 0 : policy::key_hash(value);
    }
    protocol_ = request_->protocol(request_->cluster());
    delivered_ = request_->sent ? 1 : 0;
    if (!take_place()) return;
    if (forwards()) {
        request_->body.keep_up_to(kForwardedBodyMax);
        held_until_ = request_->began + request_->cluster().limits.hold;
    } else if (request_->safe_to_repeat() || request_->careful || protocol_ == config::Protocol::kHttp2) {
        request_->body.keep_up_to(kept_body_max());
    }
    if (request_->route->mirror && worker_.random().unit() * 100 < route().mirror->percent) start_mirror();
    // A pipelined request starts while the previous response ends. The connection with the login becomes idle
    // only after that, so a tied request waits for the loop's next turn.
    if (context.tie != 0 && !request_->head().http2) return enter(Phase::kBackoff, Duration(0));
    begin_attempt(false);
}

// A body that others than the client made, or that a store waited for, is here already and has a bound of its own.
std::size_t Call::kept_body_max() const {
    static const std::size_t usual = config::RetrySettings{}.max_body.value;
    if (request_->careful) return std::numeric_limits<std::size_t>::max();
    return route().retry ? route().retry->max_body.value : usual;
}

void Call::start_mirror() {
    const config::ClusterSettings& cluster =
        *request_->configuration->shared->clusters[*request_->route->mirror].settings;
    StreamOptions options = stream_options(cluster);
    options.sent_once = true;
    mirror_ = Mirror::start(worker_.mirrors(), request_->configuration->clusters[*request_->route->mirror],
                            hash_, request_->head(),
                            {.stream = options,
                             .time = request_->context.time_left.value_or(kMirrorTime),
                             .max_lag = route().mirror->max_lag,
                             .lost = request_->route->mirror_lost[worker_.index()]});
    if (mirror_ == nullptr) return;
    start_request(mirror_->stream(), Duration(0));
    if (const std::string_view body = request_->body.text(); !body.empty()) mirror_->body({&body, 1});
    if (request_->body.complete()) std::exchange(mirror_, nullptr)->finish();
}

// ---- attempts ---------------------------------------------------------------------------------------------------------

StreamOptions Call::stream_options(const config::ClusterSettings& cluster) const {
    const filters::Context& context = request_->context;
    StreamOptions options;
    options.client = request_->downstream.get();
    // Another member's connection carries the requests of many clients, unless one of them has tied it.
    options.last_of_client = !request_->head().keep_alive || (context.from_member && context.tie == 0);
    options.connect_timeout = cluster.connect_timeout;
    options.read_timeout = request_->read_timeout(cluster);
    options.protocol = request_->protocol(cluster);
    return options;
}

Admission Call::admit(Ref<Endpoint>& endpoint) {
    return cluster_->admit(hash_, request_->endpoint.get(), protocol_, request_->downstream.get(), endpoint);
}

// `released`: from the waiting list, whose turn it is. Others do not overtake those that wait.
void Call::begin_attempt(bool fresh, bool released) {
    if (const std::optional<Failure> why = forbidden()) {
        fail(*why);
        return;
    }
    if (!released && cluster_->waiting() != 0) cluster_->release_waiting();
    Ref<Endpoint> endpoint;
    Admission admission = admit(endpoint);
    if (admission == Admission::kYes && !released && cluster_->waiting() != 0) {
        admission = Admission::kConnectionsBusy;
        // Those in front may wait for a whole connection, while this request only needs a stream.
        if (protocol_ == config::Protocol::kHttp2) cluster_->release_soon();
    }
    if (admission != Admission::kYes) {
        wait_for(admission);
        return;
    }
    try_endpoint(first_, endpoint, fresh);
}

// Nothing may leave for the upstream: the store may let another request with the same key go, or this process does not lead any more.
std::optional<Failure> Call::forbidden() const {
    if (worker_.loop().now() >= request_->lease_end) return Failure::kRouteTimeout;
    if (request_->pass.closed()) return request_->sent ? Failure::kLeaderLost : Failure::kNotLeading;
    return {};
}

void Call::try_endpoint(Attempt& attempt, const Ref<Endpoint>& endpoint, bool fresh) {
    request_->endpoint = endpoint;
    ++request_->attempts;
    if (attempts_++ == 0) {
        tried_since_ = worker_.loop().now();
        if (policies().extra) policies().extra->budget.on_request(tried_since_);
    }
    sink_.on_progress(request_->sent ? Progress::kSent : Progress::kSending);
    StreamOptions options = stream_options(request_->cluster());
    // A tied client would lose its login with the old connection.
    if (request_->careful && request_->context.tie == 0) options.idle_max = kIdleMaxOfCareful;
    if (fresh) options.idle_max = Duration(0);
    options.sent_once = request_->careful || !request_->safe_to_repeat();
    options.may_ride = may_ride(attempt);
    options.cls = static_cast<std::uint32_t>(request_->route->index);
    if (&attempt == &first_) arm_hedge();
    attempt.start(cluster_, endpoint, options, per_try_timeout());  // last: the sink may hear all of it
}

// Cutting the only attempt of a request with a key would gain nothing, and make its outcome unknown.
Duration Call::per_try_timeout() const {
    if (!route().retry || (request_->owns_key() && !request_->safe_to_repeat())) return Duration(0);
    return route().retry->per_try_timeout;
}

// Only what may be sent twice rides on a pipelined connection, whole and small, and only at first: a repetition and a hedge
// are not to wait behind others. What is careful may be sent twice where the route asks for repetitions, as for a retry.
bool Call::may_ride(const Attempt& attempt) const {
    const http::RequestHead& head = request_->head();
    const RequestBody& body = request_->body;
    if (request_->cluster().channel.mode != config::ChannelMode::kPipelined || attempts_ != 1 ||
        &attempt != &first_ || !body.complete() || body.gone() || head.expects_continue ||
        body.size() > kRidingBodyMax)
        return false;
    if (!request_->safe_to_repeat() || request_->context.tie != 0) return false;
    // An upstream that errs about where these messages end would give its next answers to the wrong clients.
    if (head.method == http::Method::kHead || http::has_doubtful_body(head)) return false;
    // The body is still here when it comes back: without one there is nothing to keep.
    if (head.framing != http::Framing::kNone && !body.kept()) return false;
    return !request_->careful || route().retry;
}

Attempt* Call::running() {
    if (winner_ != nullptr) return winner_->active() ? winner_ : nullptr;
    if (first_.active()) return &first_;
    return second_ && second_->active() ? &*second_ : nullptr;
}

// ---- waiting ----------------------------------------------------------------------------------------------------------

// Called when there is no endpoint, or no connection to be had: the request waits, or fails.
void Call::wait_for(Admission why) {
    const Instant now = worker_.loop().now();
    const bool held = held_until_ != Instant{} &&
                      now < held_until_;  // it was already: a release of many at once must not lose it
    if (why == Admission::kRequestsBusy && !held) {
        cluster_->cells().overflow_requests->add();
        fail(Failure::kTooManyRequests);
        return;
    }
    if (why == Admission::kNoEndpoint) {
        if (held_until_ == Instant{}) held_until_ = now + hold();
        if (hold() == Duration(0) || now >= held_until_) {
            fail(no_connection_.value_or(Failure::kNoEndpoint));
            return;
        }
    }
    if (!cluster_->wait(*this, why)) {
        cluster_->cells().overflow_pending->add();
        fail(Failure::kTooManyPending);
        return;
    }
    if (!was_held_) cluster_->cells().held->add();
    was_held_ = true;
    // A request that waits must not take a place from one that has an endpoint.
    give_place_back();
    phase_ = Phase::kWaiting;
    sink_.on_progress(Progress::kWaiting);
    if (held || why == Admission::kNoEndpoint) worker_.loop().schedule(*this, held_until_ - now);
}

void Call::on_may_start() {
    leave_phase();
    if (take_place()) begin_attempt(false, true);
}

// Under the route's adaptive limit. False when there is no place: who has waited goes on waiting as long as it may be held, others are refused.
bool Call::take_place() {
    const Ref<filters::AdaptiveLimit>& concurrency = policies().concurrency;
    if (!concurrency || place_) return true;
    const Instant now = worker_.loop().now();
    place_ = filters::LimitPlace::take(concurrency, now);
    if (place_) return true;
    if (held_until_ != Instant{} && now < held_until_) {
        wait_for(Admission::kNoEndpoint);
    } else {
        cells().shed->add();
        fail(Failure::kShed, {}, concurrency->limit.retry_after());
    }
    return false;
}

void Call::give_place_back() {
    if (!place_) return;
    using Outcome = policy::ConcurrencyLimit::Outcome;
    // A response of the upstream's own: outrider's 503 for want of an endpoint says nothing of its load.
    const bool answered = winner_ != nullptr;
    const int status = answered ? winner_->status() : 0;
    const bool overloaded = timed_out_ || (answered && (status == 503 || status == 429));
    const Outcome outcome = overloaded                 ? Outcome::kDropped
                            : answered && status < 500 ? Outcome::kSample
                                                       : Outcome::kIgnored;
    place_.give_back(worker_.loop().now(), answered ? head_at_ - place_.since() : Duration(-1), outcome);
    if (cluster_->waiting() != 0) cluster_->release_soon();
}

void Call::enter(Phase phase, Duration time) {
    phase_ = phase;
    worker_.loop().schedule(*this, time);
}

void Call::leave_phase() {
    if (phase_ == Phase::kNone) return;
    if (phase_ == Phase::kWaiting) cluster_->stop_waiting(*this);
    phase_ = Phase::kNone;
    worker_.loop().cancel(*this);
}

void Call::on_timeout(Instant) {
    const uv::Loop::Event event(worker_.loop());
    const Phase phase = phase_;
    // `hold` is over. With an endpoint that is back this one keeps its place in the list, and goes when its turn comes.
    if (phase == Phase::kWaiting && !cluster_->no_endpoint()) {
        cluster_->release_soon();
        return;
    }
    leave_phase();
    switch (phase) {
        case Phase::kWaiting:
            begin_attempt(false, true);  // which fails
            break;
        case Phase::kBackoff:
            begin_attempt(std::exchange(fresh_, false));
            break;
        case Phase::kHedging:
            hedge();
            break;
        case Phase::kNone:
            break;
    }
}

// ---- hedging ----------------------------------------------------------------------------------------------------------

void Call::arm_hedge() {
    if (request_->context.tie != 0) return;  // a second connection has no login
    const auto& settings = route().hedge;
    if (!settings || sent_attempts() != 1 || !request_->safe_to_repeat()) return;
    const policy::HedgeLimits limits{settings->after, settings->percentile, settings->fallback};
    const Instant now = worker_.loop().now();
    const policy::LatencyWindow& latency = policies().extra->latency;
    const Duration wait = policy::hedge_after(limits, latency, now);
    HedgeView& view = *request_->route->hedge;
    view.wait_us[worker_.index()].set(wait / std::chrono::microseconds(1));
    view.fallback[worker_.index()].set(limits.percentile > 0 &&
                                       latency.samples(now) < policy::LatencyWindow::kSamplesMin);
    enter(Phase::kHedging, wait);
}

// The first attempt is late: a second one beside it. Only with the whole request in hand, and within the budget.
void Call::hedge() {
    const RequestBody& body = request_->body;
    if (!first_.active() || winner_ != nullptr || !body.complete() || body.gone()) return;
    // It has all come while the first attempt is connecting, and can be sent once only.
    if (body.size() > kept_body_max()) return;
    Ref<Endpoint> endpoint;
    if (admit(endpoint) != Admission::kYes) return;
    if (!policies().extra->budget.try_retry(worker_.loop().now())) {
        cells().budget_exhausted->add();
        return;
    }
    cells().hedges->add();
    if (!second_) second_.emplace(*this);
    try_endpoint(*second_, endpoint, false);
}

// ---- repetitions ------------------------------------------------------------------------------------------------------

void Call::attempt_failed(Attempt& attempt, const http::ClientFailure& failure) {
    if (winner_ != &attempt) {
        if (attempt.head_sent()) request_->upstream_time = worker_.loop().now() - attempt.began();
        if (failure.unconnected()) ++unconnected_;
        // TLS 1.3 refuses our certificate after the request has left, and reads nothing of the request.
        if ((failure.unprocessed || failure.of_tls()) && attempt.head_sent()) not_delivered();
        if (running() != nullptr) return;  // the other attempt of a hedge goes on
        leave_phase();
        if (connect_again(failure) || send_elsewhere(attempt, failure)) return;
        if (may_try_again(failure)) {
            if (failure.returned) {
                cluster_->count_replay();
                begin_attempt(true);
            } else {
                fresh_ = true;
                enter(Phase::kBackoff, kDyingPause);
            }
            return;
        }
        if (route().retry) {
            policy::AttemptResult result;
            result.end = end_for(failure.error);
            result.request_sent = failure.request_sent && !failure.unprocessed;
            if (const std::optional<Duration> wait = wait_to_try_again(result)) {
                *wait == Duration(0) ? begin_attempt(false) : enter(Phase::kBackoff, *wait);
                return;
            }
        }
    }
    if (request_->at_grpc_deadline(worker_.loop().now())) return fail(Failure::kRouteTimeout);
    fail(failure_for(failure.error),
         failure.unprocessed || failure.of_tls() || failure.error == http::ClientError::kProtocol
             ? failure.reason
             : "");
}

// Without a connection nothing was sent, so that any request may be tried again. The endpoint is out until it accepts connections
// (ClusterHealth::on_refused): another one is next, or the request waits for one until `hold` is over.
bool Call::connect_again(const http::ClientFailure& failure) {
    if (!failure.unconnected() || request_->body.gone()) return false;
    no_connection_ = failure_for(failure.error);
    const Instant now = worker_.loop().now();
    if (held_until_ == Instant{}) held_until_ = now + hold();
    const bool another = unconnected_ < cluster_->all().size() && cluster_->has_other(*request_->endpoint);
    if (failure.of_tls() && !another) {
        // Waiting does not mend a certificate. But an upstream may have died in the handshake, which one more connection shows.
        if (failure.error != http::ClientError::kTlsProtocol || std::exchange(shook_again_, true))
            return false;
        enter(Phase::kBackoff, kDyingPause);
        return true;
    }
    if (now >= held_until_ && !another) return false;
    if (cluster_->panic() || failure.error == http::ClientError::kLocal) {
        enter(Phase::kBackoff, kConnectPause);
    } else {
        begin_attempt(false);
    }
    return true;
}

// A stream above GOAWAY's last id, or with REFUSED_STREAM, had no effect (RFC 9113 section 8.7). It costs the retry budget nothing.
bool Call::send_elsewhere(const Attempt& attempt, const http::ClientFailure& failure) {
    if (!failure.unprocessed || request_->body.gone() || unprocessed_ == kUnprocessedMax) return false;
    if (failure.error == http::ClientError::kHeadTooLarge) return false;
    // An endpoint that does not speak HTTP/2, or not in time, does no better at once.
    if (failure.error != http::ClientError::kReset && !cluster_->has_other(*attempt.endpoint())) return false;
    if (failure.request_sent && std::exchange(was_refused_, true)) return false;
    ++unprocessed_;
    fresh_ = failure.request_sent;
    enter(Phase::kBackoff, failure.reused || failure.request_sent ? Duration(0) : kDyingPause);
    return true;
}

bool Call::may_try_again(const http::ClientFailure& failure) const {
    if (failure.unprocessed) return false;
    // A ride is the first attempt, so this happens once. It was not answered, and costs the retry budget nothing.
    if (failure.returned) return !request_->body.gone();
    // The upstream closed the connection instead of answering: it ended, or had closed a kept connection already. The one case in
    // which a sent request is repeated without being asked, once, and only when repeating is harmless (RFC 9110 section 9.2.2,
    // RFC 9112 section 9.3.1). Never when it is careful, whatever the method: it leaves once unless the route asks
    // for repetitions. A route with [route.retry] says itself how often a new connection may be reset.
    return failure.error == http::ClientError::kReset && (failure.reused || !route().retry) &&
           sent_attempts() == 1 && !request_->careful && request_->safe_to_repeat() && !request_->body.gone();
}

// A response that the route wants repeated, or that the other attempt of a hedge may better. False: it is to be passed on.
bool Call::repeats_answer(Attempt& attempt, const http::ResponseHead& head) {
    // A retry would close the connection with the login, and get 401 on a new one.
    if (request_->context.tie != 0) return false;
    const Attempt* other = &attempt != &first_ ? &first_ : second_ ? &*second_ : nullptr;
    const bool another_runs = other != nullptr && other->active();
    const bool listed = route().retry && policy::status_listed(request_->route->retry, attempt.status());
    if (!listed && !(another_runs && attempt.status() >= 500)) return false;
    policy::AttemptResult result;
    result.end = policy::AttemptEnd::kStatus;
    result.status = attempt.status();
    // It speaks of the endpoint that said it, not of the others.
    const http::FieldRef* field = head.find("Retry-After");
    if (field != nullptr && !cluster_->has_other(*attempt.endpoint()))
        result.retry_after = policy::parse_retry_after(head.value(*field), worker_.loop().wall());
    if (const http::FieldRef* pushback =
            request_->context.grpc ? head.find("grpc-retry-pushback-ms") : nullptr) {
        // A negative or malformed one forbids a retry (gRFC A6).
        const std::optional<Duration> wait = policy::parse_deadline_ms(head.value(*pushback));
        if (!wait && !another_runs) return false;
        if (!cluster_->has_other(*attempt.endpoint())) result.retry_after = wait;
    }
    if (!another_runs) {  // otherwise that one's response is waited for
        const std::optional<Duration> wait = wait_to_try_again(result);
        if (!wait) return false;
        leave_phase();
        enter(Phase::kBackoff, *wait);
    }
    if (not_executed(head)) not_delivered();
    attempt.give_up(cluster_->cells().discarded, false);
    return true;
}

// True if the response says that its own attempt was not executed.
bool Call::not_executed(const http::ResponseHead& head) const {
    if (!request_->owns_key()) return is_refusal_of_proxy(head);
    return request_->not_executed(head.status, head.find("Retry-After") != nullptr, grpc::code_of(head));
}

// The next sidecar says "nothing was done", but knows only of the attempt that it has refused.
bool Call::hides_earlier_attempt(const http::ResponseHead& head) const {
    return delivered_ > 1 && !request_->only_reads() && is_refusal_of_proxy(head);
}

// The wait before the next attempt, if there is to be one.
std::optional<Duration> Call::wait_to_try_again(const policy::AttemptResult& result) {
    policy::RetrySituation situation;
    situation.attempts_made = sent_attempts();
    situation.safe_to_repeat = request_->safe_to_repeat();
    situation.body_kept = !request_->body.gone();
    const Instant now = worker_.loop().now();
    situation.time_left = request_->time_left(now);
    const policy::RetryDecision decision = policy::decide_retry(
        request_->route->retry, situation, result, policies().extra->budget, now, worker_.random());
    if (decision.again) {
        cells().retries->add();
        return decision.wait;
    }
    if (decision.why == policy::RetryRefusal::kBudget) cells().budget_exhausted->add();
    if (decision.why == policy::RetryRefusal::kBudget || decision.why == policy::RetryRefusal::kAttemptsSpent)
        request_->context.flags.set(filters::Flag::kURX);
    return {};
}

// ---- ends -------------------------------------------------------------------------------------------------------------

void Call::give_up(bool failed) {
    leave_phase();
    if (const Attempt* attempt = running(); attempt != nullptr && winner_ == nullptr && attempt->head_sent())
        request_->upstream_time = worker_.loop().now() - attempt->began();
    give_up_attempts(failed);
    request_->body.drop();
}

void Call::give_up_attempts(bool failed) {
    if (first_.active()) first_.give_up(cluster_->cells().canceled, failed);
    if (second_ && second_->active()) second_->give_up(cluster_->cells().canceled, failed);
}

// That there was no response says something of the endpoint only when it had the whole request and most of the route's time:
// not when the client was slow to send, or the caller's deadline or a wait before the attempt left it little.
void Call::expire() {
    uv::Loop& loop = worker_.loop();
    for (const Attempt* attempt : {&first_, second_ ? &*second_ : nullptr}) {
        if (winner_ == nullptr && attempt != nullptr && attempt->active() && request_->body.complete() &&
            attempt->head_sent() && loop.now() - attempt->began() >= route().timeout / 2 &&
            !client_set_deadline())
            cluster_->judge_failure(*attempt->endpoint(), "no answer within the route's timeout",
                                    loop.wall());
    }
    give_up(true);
    fail(Failure::kRouteTimeout);
}

// The sink may keep the call for a while: by then nothing of it runs.
void Call::fail(Failure failure, std::string_view detail, Duration retry_after) {
    worker_.guarded().erase(this);
    give_up(false);
    if (forwards() && failure != Failure::kRouteTimeout && failure != Failure::kHeadTooLarge &&
        (request_->sent || !is_of_tls(failure))) {
        const Failure for_client = request_->sent ? Failure::kLeaderLost : Failure::kNoLeader;
        if (failure != for_client) detail = {};
        failure = for_client;
    }
    timed_out_ =
        problem_for(failure).status == 504 && !(failure == Failure::kRouteTimeout && client_set_deadline());
    give_place_back();
    sink_.on_failed({failure, std::string(detail), retry_after, request_->sent});
}

}  // namespace outrider::proxy
