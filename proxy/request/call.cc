// Manages a call's attempts: the first one, retries, hedges, and the wait for an endpoint. call_streams.cc
// moves the data between an attempt and the sink.
#include "proxy/request/call.h"

#include "base/expect.h"
#include "filters/retry/hedge.h"
#include "filters/selector.h"
#include "proxy/request/mirror.h"
#include "proxy/request/pause_policy.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

namespace {

// If an upstream closes a keep-alive connection just as a request is sent, the outcome is unknown. Servers
// close connections after some idle seconds, so a request without implicit retry takes a recently used
// connection or a new one.
constexpr Duration kIdleMaxWithoutRetry = std::chrono::seconds(1);

// A mirrored copy may take this long if its request has no total time limit.
constexpr Duration kMirrorTime = std::chrono::minutes(5);

// The requests that a pause has held start a few at a time. They get this long for that, even without `hold`.
constexpr Duration kHoldAfterPauseMin = std::chrono::seconds(5);

// A late attempt charges this to the budget, for the request state that no client connection accounts for.
constexpr std::size_t kLateAttemptBytes = 16 * 1024;

}  // namespace

ResponseHandle CallLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    return ResponseHandle(new (worker_.calls().take([] { return new WorkerContext::CallMemory; }))
                              Call(worker_, request, sink));
}

Call::Call(WorkerContext& worker, const Ref<Request>& request, ResponseSink& sink)
    : worker_(worker), request_(request), hooks_(request->hooks), sink_(sink), first_(*this) {}

Call::~Call() {
    link_.leave_list();
    if (mirror_ != nullptr) mirror_->drop();
    cancel(false);
    release_permit();
    request_->body.set_reader(nullptr);
}

void Call::leave() {
    WorkerContext& worker = worker_;
    this->~Call();
    worker.calls().give(reinterpret_cast<WorkerContext::CallMemory*>(this));
}

void Call::start() {
    request_->body.set_reader(this);
    worker_.open_calls().push_back(link_);
    filters::Context& context = request_->context;
    if (request_->route->pick) {
        // A tied client always draws the same cluster, where it is logged in.
        Random of_client(context.tie);
        Random& random = context.tie != 0 ? of_client : worker_.random();
        context.choice = static_cast<std::uint32_t>(request_->route->pick->draw(random));
    }
    cluster_ = request_->configuration->clusters[request_->route->clusters[context.choice]];
    if (const auto& key = request_->cluster().hash_key) {
        const std::string_view value = filters::select_key(*key, context);
        hash_ = value.empty() ? 0 : policy::key_hash(value);
    }
    protocol_ = request_->protocol(request_->cluster());
    history_.delivered = request_->sent ? 1 : 0;
    // An earlier call has forwarded this request, so the implicit retry must not start counting again.
    if (request_->sent && hooks_ && hooks_->pinned_endpoint().has_value()) history_.attempts = 1;
    if (!acquire_permit()) return;
    if (hooks_) held_until_ = hooks_->hold_until().value_or(Instant{});
    const bool may_resend =
        request_->retryable() || request_->no_implicit_retry || protocol_ == config::Protocol::kHttp2;
    // The LeaderLayer has set the bound for a forwarded body.
    if (may_resend && !request_->route->forwards) request_->body.keep_up_to(kept_body_max());
    if (request_->route->mirror && worker_.random().unit() * 100 < route().mirror->percent) start_mirror();
    // A pipelined request starts while the previous response ends. The connection with the login becomes idle
    // only after that, so a tied request waits for the loop's next turn.
    if (context.tie != 0 && !request_->head().http2) return enter(Phase::kBackoff, Duration(0));
    begin_attempt();
}

// The body of a batch or of a request with a key is already buffered, under a bound of its own.
std::size_t Call::kept_body_max() const {
    static const std::size_t usual = config::RetrySettings{}.max_body.value;
    if (request_->no_implicit_retry) return std::numeric_limits<std::size_t>::max();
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
    // A shadow that got the claim could mark it in place of the application.
    start_request(mirror_->stream(), mirror_->endpoint(), {});
    if (const std::string_view body = request_->body.text(); !body.empty()) mirror_->body({&body, 1});
    if (request_->body.complete()) std::exchange(mirror_, nullptr)->finish();
}

// ---- attempts ---------------------------------------------------------------------------------------------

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
    if (const auto pinned = pinned_endpoint()) {
        endpoint = *pinned;
        return cluster_->admit_to(endpoint, protocol_, request_->downstream.get());
    }
    return cluster_->admit(hash_, request_->endpoint.get(), protocol_, request_->downstream.get(), endpoint);
}

// A request that does not come from the waiting list must not overtake the waiters.
void Call::begin_attempt(AttemptOptions options) {
    if (!expect(winner_ == nullptr && running() == nullptr, "only a hedge starts beside another attempt"))
        return fail(Failure::kInternal);
    if (const std::optional<Failure> why = forbidden()) {
        fail(*why);
        return;
    }
    if (!options.released && cluster_->waiting() != 0) cluster_->release_waiting();
    Ref<Endpoint> endpoint;
    Admission admission = admit(endpoint);
    const bool busy = admission == Admission::kRequestsBusy || admission == Admission::kConnectionsBusy;
    if (busy && cluster_->evict_late(admission, *endpoint))
        admission = cluster_->admit_to(endpoint, protocol_, request_->downstream.get());
    if (admission == Admission::kYes && !options.released && cluster_->waiting() != 0) {
        admission = Admission::kConnectionsBusy;
        // Earlier waiters may need a whole connection, while this request only needs a stream.
        if (protocol_ == config::Protocol::kHttp2) cluster_->release_soon();
    }
    if (admission != Admission::kYes) {
        wait_for(admission);
        return;
    }
    if (was_paused_ && too_late_after_pause()) return fail(Failure::kPausedTooLong);
    try_endpoint(first_, endpoint, options.fresh);
}

// Returns why the request must not be sent: its attempt_end has come, or its hooks forbid it.
std::optional<Failure> Call::forbidden() const {
    if (worker_.loop().now() >= request_->attempt_end) return Failure::kRouteTimeout;
    return hooks_ ? hooks_->check_start(request_->sent) : std::nullopt;
}

bool Call::abort_if_revoked() {
    const std::optional<Failure> why = hooks_ ? hooks_->check_continue(request_->sent) : std::nullopt;
    if (why) fail(*why);
    return why.has_value();
}

void Call::on_leader_change(const LeaderChange& change) {
    if (!hooks_) return;
    // A response that has begun ends or fails by itself, unless it is a stream.
    const bool waits = winner_ == nullptr || tunnel_ || event_stream_ || request_->context.grpc;
    const policy::StreamKind kind = stream_kind();
    const bool stream =
        kind != policy::StreamKind::kNone &&
        policy::is_lasting(kind, worker_.loop().now() - (winner_ != nullptr ? head_at_ : running()->began()));
    const std::optional<Failure> why =
        hooks_->check_change(change, {request_->sent, waits ? endpoint() : nullptr, stream});
    if (!why) return;
    kind == policy::StreamKind::kSubscription && !tunnel_ ? end_stream() : fail(*why);
}

void Call::try_endpoint(Attempt& attempt, const Ref<Endpoint>& endpoint, bool fresh) {
    request_->endpoint = endpoint;
    ++request_->attempts;
    if (history_.attempts++ == 0) {
        first_attempt_at_ = worker_.loop().now();
        if (policies().extra) policies().extra->budget.on_request(first_attempt_at_);
    }
    sink_.on_progress(request_->sent ? Progress::kSent : Progress::kSending);
    StreamOptions options = stream_options(request_->cluster());
    // A tied client would lose its login with the old connection.
    if (request_->no_implicit_retry && request_->context.tie == 0) options.idle_max = kIdleMaxWithoutRetry;
    if (fresh) options.idle_max = Duration(0);
    options.sent_once = request_->no_implicit_retry || !request_->retryable();
    options.can_pipeline = can_pipeline(attempt);
    debug("attempt {} goes to endpoint {} of cluster {}{}", history_.attempts, endpoint->address.id,
          cluster_->name(), std::string_view(&attempt == &first_ ? "" : ", as a hedge"));
    if (&attempt == &first_) arm_hedge();
    attempt.start(cluster_, endpoint, options, per_try_timeout());  // last: may finish the call
}

// Aborting a request that cannot be repeated would gain nothing, and make its outcome unknown.
Duration Call::per_try_timeout() const {
    return route().retry && request_->retryable() ? route().retry->per_try_timeout : Duration(0);
}

// Only a first attempt is pipelined: retries and hedges must not wait behind other requests. A pipeline may
// return the request for a second attempt, and cannot wait for a late response, so a key's owner stays out.
// PipelinePool checks the method.
bool Call::can_pipeline(const Attempt& attempt) const {
    return request_->cluster().channel.mode == config::ChannelMode::kPipelined && history_.attempts == 1 &&
           &attempt == &first_ && request_->body.complete() && !request_->body.lost() &&
           request_->retryable() && request_->context.tie == 0 && !request_->no_implicit_retry;
}

Attempt* Call::running() {
    if (winner_ != nullptr) return winner_->active() ? winner_ : nullptr;
    if (first_.active()) return &first_;
    return second_ && second_->active() ? &*second_ : nullptr;
}

const Endpoint* Call::endpoint() const {
    const Attempt* const attempt = running();
    return attempt != nullptr ? attempt->endpoint().get() : nullptr;
}

Attempt* Call::rival_of(const Attempt& attempt) {
    Attempt* const other = &attempt != &first_ ? &first_ : second_ ? &*second_ : nullptr;
    return other != nullptr && other->active() ? other : nullptr;
}

// ---- waiting ----------------------------------------------------------------------------------------------

// Queues or fails the request when no endpoint or no connection is available.
void Call::wait_for(Admission why) {
    const Instant now = worker_.loop().now();
    // A request that was already held must not be refused when many waiters are released at once.
    const bool held = held_until_ != Instant{} && now < held_until_;
    if (why == Admission::kRequestsBusy && !held) {
        cluster_->metrics().overflow_requests->add();
        fail(Failure::kTooManyRequests);
        return;
    }
    const bool paused = held_by_pause();
    if (paused && cluster_->pause() == ClusterPause::kRefusing) return fail(Failure::kPausedTooLong);
    if (why == Admission::kNoEndpoint && !paused) {
        if (held_until_ == Instant{}) held_until_ = now + hold();
        if (now >= held_until_) {
            fail(no_connection_.value_or(Failure::kNoEndpoint));
            return;
        }
    }
    if (!cluster_->wait(*this, why)) {
        cluster_->metrics().overflow_pending->add();
        fail(Failure::kTooManyPending);
        return;
    }
    debug("waits for {} of cluster {}",
          std::string_view(why == Admission::kNoEndpoint ? "an endpoint" : "capacity"), cluster_->name());
    if (!was_held_) cluster_->metrics().held->add();
    was_held_ = true;
    // A waiting request must not take a permit from a request that has an endpoint.
    release_permit();
    phase_ = Phase::kWaiting;
    sink_.on_progress(Progress::kWaiting);
    if (!paused && (held || why == Admission::kNoEndpoint)) worker_.loop().schedule(*this, held_until_ - now);
}

// A follower read has its own limit, and goes to the leader instead of waiting.
bool Call::obeys_pause() const {
    return !(hooks_ && hooks_->hold_until());
}

// `hold` begins again, because the application's health checks have rested.
void Call::on_pause_ended() {
    if (phase_ != Phase::kWaiting || !obeys_pause()) return;
    if (cluster_->pause() == ClusterPause::kRefusing) return fail(Failure::kPausedTooLong);
    was_paused_ = true;
    const Duration time = std::max(hold(), kHoldAfterPauseMin);
    held_until_ = worker_.loop().now() + time;
    worker_.loop().schedule(*this, time);
}

bool Call::too_late_after_pause() const {
    const std::optional<Duration> left = request_->time_left(worker_.loop().now());
    return request_->owns_key() && !request_->sent && left &&
           !policy::has_time_after_pause(*left, *request_->context.time_left);
}

void Call::on_may_start() {
    leave_phase();
    if (acquire_permit()) begin_attempt({.released = true});
}

// Takes a permit under the route's adaptive limit. Without one it returns false: a held request waits until
// `hold` is over, and any other request is shed.
bool Call::acquire_permit() {
    const Ref<filters::AdaptiveLimit>& concurrency = policies().concurrency;
    if (!concurrency || permit_) return true;
    const Instant now = worker_.loop().now();
    permit_ = filters::ConcurrencyPermit::take(concurrency, now);
    if (permit_) return true;
    if (held_by_pause() || (held_until_ != Instant{} && now < held_until_)) {
        wait_for(Admission::kNoEndpoint);
    } else {
        metrics().shed->add();
        fail(Failure::kShed, {}, concurrency->limit.retry_after());
    }
    return false;
}

void Call::release_permit() {
    if (!permit_) return;
    using Outcome = policy::ConcurrencyLimit::Outcome;
    // Only the upstream's own response counts: a local 503 for a missing endpoint says nothing about load.
    const bool responded = winner_ != nullptr;
    const int status = responded ? winner_->status() : 0;
    const bool overloaded = timed_out_ || (responded && (status == 503 || status == 429));
    const Outcome outcome = overloaded                                    ? Outcome::kDropped
                            : responded && !http::is_server_error(status) ? Outcome::kSample
                                                                          : Outcome::kIgnored;
    permit_.release(worker_.loop().now(), responded ? head_at_ - permit_.since() : Duration(-1), outcome);
    if (cluster_->waiting() != 0) cluster_->release_soon();
}

void Call::enter(Phase phase, Duration time) {
    phase_ = phase;
    worker_.loop().schedule(*this, time);
}

void Call::leave_phase() {
    if (phase_ == Phase::kNone) return;
    if (phase_ == Phase::kWaiting) cluster_->stop_waiting(*this);
    if (phase_ == Phase::kProbing) leave_list();
    phase_ = Phase::kNone;
    worker_.loop().cancel(*this);
}

void Call::on_timeout(Instant) {
    const uv::Loop::Event event(worker_.loop());
    const Phase phase = phase_;
    if (phase == Phase::kWaiting && held_by_pause()) return;
    // `hold` is over. If an endpoint is back, the request keeps its position in the list and waits for its
    // turn.
    if (phase == Phase::kWaiting && !cluster_->no_endpoint()) {
        cluster_->release_soon();
        return;
    }
    leave_phase();
    switch (phase) {
        case Phase::kWaiting:
            begin_attempt({.released = true});  // which fails
            break;
        case Phase::kBackoff:
            begin_attempt({.fresh = std::exchange(fresh_, false)});
            break;
        case Phase::kHedging:
            hedge();
            break;
        case Phase::kProbing:
        case Phase::kNone:
            break;
    }
}

// ---- hedging ----------------------------------------------------------------------------------------------

void Call::arm_hedge() {
    if (request_->context.tie != 0) return;  // another connection lacks the login
    const auto& settings = route().hedge;
    if (!settings || history_.counted_attempts() != 1 || !request_->retryable()) return;
    const policy::HedgeLimits limits{settings->after, settings->percentile, settings->fallback};
    const Instant now = worker_.loop().now();
    const policy::LatencyWindow& latency = policies().extra->latency;
    const Duration wait = policy::hedge_after(limits, latency, now);
    HedgeView& view = *request_->route->hedge;
    view.wait_us[worker_.index()].set(wait / std::chrono::microseconds(1));
    view.fallback[worker_.index()].set(limits.percentile > 0 &&
                                       latency.samples(now) < policy::LatencyWindow::kSamplesMin);
    debug("waits {} ms for a response before it hedges", millis_of(wait));
    enter(Phase::kHedging, wait);
}

// Starts a second attempt beside a slow first one. This needs the complete request and room in the retry
// budget.
void Call::hedge() {
    const RequestBody& body = request_->body;
    if (!first_.active() || winner_ != nullptr || request_->late || !body.complete() || body.lost()) return;
    // A larger body arrived while the first attempt was connecting, and can be sent only once.
    if (body.size() > kept_body_max()) return;
    Ref<Endpoint> endpoint;
    if (admit(endpoint) != Admission::kYes) return;
    if (!policies().extra->budget.try_retry(worker_.loop().now())) {
        metrics().budget_exhausted->add();
        return debug("not hedged: the retry budget is exhausted");
    }
    metrics().hedges->add();
    if (!second_) second_.emplace(*this);
    try_endpoint(*second_, endpoint, false);
}

// ---- resends ----------------------------------------------------------------------------------------------

void Call::attempt_failed(Attempt& attempt, const http::ClientFailure& failure) {
    const Instant now = worker_.loop().now();
    if (winner_ != &attempt && attempt.head_sent()) {
        request_->upstream_time = now - attempt.began();
        if (failure.unprocessed || failure.is_connect_error()) not_delivered();
    }
    resend_or_fail(attempt, failure, classify_failure(failure));
}

void Call::on_probe_end(bool refusing) {
    leave_phase();
    const http::ClientFailure failure = probed_failure_;
    policy::AttemptResult result = classify_failure(failure);
    result.probe = refusing ? policy::Probe::kRefusing : policy::Probe::kAccepting;
    resend_or_fail(*probed_, failure, result);
}

void Call::resend_or_fail(Attempt& attempt, const http::ClientFailure& failure,
                          const policy::AttemptResult& result) {
    const Instant now = worker_.loop().now();
    const ErrorClass error = classify_error(failure.error);
    const policy::Step step = decide(attempt, result, error.text);
    if (attempt.active()) {
        if (step.action == policy::Step::Action::kFail && continue_late(error.failure)) return;
        attempt.cancel(AttemptOutcome::kTimeout, true);
    }
    if (step.action == policy::Step::Action::kAwaitOther) return;
    if (step.action == policy::Step::Action::kAwaitProbe) {
        leave_phase();
        phase_ = Phase::kProbing;
        probed_ = &attempt;
        probed_failure_ = failure;
        return cluster_->await_probe(*attempt.endpoint(), *this);
    }
    if (step.action == policy::Step::Action::kResend) {
        if (failure.is_connect_error() || result.probe == policy::Probe::kRefusing) {
            no_connection_ =
                result.probe == policy::Probe::kRefusing ? Failure::kConnectRefused : error.failure;
            if (held_until_ == Instant{}) held_until_ = now + hold();
        }
        return resend(step);
    }
    if (request_->at_grpc_deadline(now)) return fail(Failure::kRouteTimeout);
    const bool has_detail = failure.unprocessed || failure.frozen || failure.is_tls_error() ||
                            failure.error == http::ClientError::kProtocol;
    fail(error.failure, has_detail ? failure.reason : "");
}

void Call::attempt_misdirected(Attempt& attempt, std::string_view reason) {
    not_delivered();
    const policy::Step step =
        decide(attempt, {.end = policy::AttemptEnd::kMisdirected, .delivery = policy::Delivery::kUnprocessed},
               reason);
    if (step.action == policy::Step::Action::kAwaitOther) return;
    if (step.action != policy::Step::Action::kResend) return fail(Failure::kOnlyOtherService);
    no_connection_ = Failure::kOnlyOtherService;
    if (held_until_ == Instant{}) held_until_ = worker_.loop().now() + hold();
    resend(step);
}

// Returns false if the response must be delivered.
bool Call::discard_response(Attempt& attempt, const http::ResponseHead& head) {
    const policy::AttemptResult result = classify_response(*request_, head, worker_.loop().wall());
    const policy::Step step = decide(attempt, result);
    if (step.action == policy::Step::Action::kAccept) return false;
    if (result.delivery == policy::Delivery::kUnprocessed) not_delivered();
    attempt.cancel(AttemptOutcome::kDiscarded, false);
    if (step.action == policy::Step::Action::kResend) resend(step);
    if (step.action == policy::Step::Action::kFail) fail(Failure::kRetryRefused);
    return true;
}

// Asks policy::next_step, then records, counts and logs its decision. `error` is empty for a response.
policy::Step Call::decide(const Attempt& attempt, const policy::AttemptResult& result,
                          std::string_view error) {
    const Instant now = worker_.loop().now();
    // The next attempt avoids the last endpoint tried, which differs from this attempt's only after a hedge.
    const Endpoint& avoided = attempt.head_sent() ? *attempt.endpoint() : *request_->endpoint;
    const policy::CallSituation situation{
        .retryable = request_->retryable(),
        .read_only = request_->is_read_only(),
        .no_implicit_retry = request_->no_implicit_retry,
        .body_replayable = !request_->body.lost(),
        .tied = request_->context.tie != 0,
        .response_begun = winner_ != nullptr,
        .other_attempt_active = rival_of(attempt) != nullptr,
        .hold_over =
            !held_by_pause() && (held_until_ == Instant{} ? hold() == Duration(0) : now >= held_until_),
        .late = request_->late,
        .time_left = request_->time_left(now),
        .endpoints = cluster_->all().size(),
        .other_endpoint = !pinned_endpoint() && cluster_->has_other(avoided),
        .panic = cluster_->panic()};
    std::optional<policy::RouteRetry> retry;
    if (route().retry)
        retry.emplace(
            policy::RouteRetry{request_->route->retry, policies().extra->budget, worker_.random(), now});

    const policy::Step step = policy::next_step(history_, result, situation, retry);
    history_.record(result, step);

    using Reason = policy::ResendReason;
    if (step.reason == Reason::kRouteRetry) metrics().retries->add();
    if (step.reason == Reason::kReturned) cluster_->count_replay();
    if (step.reason == Reason::kBudget) metrics().budget_exhausted->add();
    if (step.reason == Reason::kBudget || step.reason == Reason::kAttemptsSpent)
        request_->context.flags.set(filters::Flag::kURX);
    if (debug_log_enabled())
        log_step(attempt, error.empty() ? fmt::format("status {}", result.status) : std::string(error), step);
    return step;
}

void Call::log_step(const Attempt& attempt, std::string_view event, const policy::Step& step) const {
    const std::string action =
        step.action == policy::Step::Action::kResend
            ? fmt::format("resent in {} ms", millis_of(step.backoff.value_or(Duration(0))))
            : "not resent";
    debug("endpoint {}: {}; {}: {}", attempt.endpoint()->address.id, event, action, to_string(step.reason));
}

void Call::resend(const policy::Step& step) {
    leave_phase();
    if (!step.backoff) return begin_attempt({.fresh = step.fresh});
    fresh_ = step.fresh;
    enter(Phase::kBackoff, *step.backoff);
}

// The hooks have recognized a response which says that the endpoint executed nothing.
void Call::attempt_refused(Attempt& attempt, Failure why) {
    attempt.cancel(AttemptOutcome::kDiscarded, false);
    not_delivered();
    fail(why);
}

// ---- ends -------------------------------------------------------------------------------------------------

void Call::cancel(bool failed) {
    leave_phase();
    if (const Attempt* attempt = running(); attempt != nullptr && winner_ == nullptr && attempt->head_sent())
        request_->upstream_time = worker_.loop().now() - attempt->began();
    cancel_attempts(failed);
    request_->body.drop();
}

void Call::cancel_attempts(bool failed) {
    if (response_ended_ && winner_->active()) winner_->cancel(AttemptOutcome::kSuccess, false);
    if (first_.active()) first_.cancel(AttemptOutcome::kCanceled, failed);
    if (second_ && second_->active()) second_->cancel(AttemptOutcome::kCanceled, failed);
}

// A missing response counts against the endpoint only if the endpoint had the whole request and most of the
// route's timeout. A slow client, a short deadline or a long wait before the attempt is not its fault.
void Call::expire() {
    if (running() != nullptr && running()->late()) return;
    uv::Loop& loop = worker_.loop();
    for (const Attempt* attempt : {&first_, second_ ? &*second_ : nullptr}) {
        if (winner_ == nullptr && attempt != nullptr && attempt->active() && request_->body.complete() &&
            attempt->head_sent() && loop.now() - attempt->began() >= route().timeout / 2 &&
            !client_set_deadline() && !attempt->stream().behind_another())
            cluster_->record_failure(*attempt->endpoint(), "no response within the route's timeout",
                                     loop.wall());
    }
    if (continue_late(Failure::kRouteTimeout)) return;
    cancel(true);
    fail(Failure::kRouteTimeout);
}

// Lets the sent attempts of a key's owner go on after a timeout. Returns false if the call must fail instead.
bool Call::continue_late(Failure timeout) {
    if (!request_->owns_key() || tunnel_ || response_ended_) return false;
    const auto is_sent = [](const Attempt& attempt) { return attempt.active() && attempt.head_sent(); };
    const Attempt* const sent = is_sent(first_)                ? &first_
                                : second_ && is_sent(*second_) ? &*second_
                                                               : nullptr;
    if (sent == nullptr || worker_.budget().above(Budget::Level::kStalled, kLateAttemptBytes) ||
        !request_->reserve_bytes(kLateAttemptBytes))
        return false;
    debug("times out; its attempt goes on, so that the response can be stored for its key");
    request_->late = true;
    if (winner_ == nullptr) request_->upstream_time = worker_.loop().now() - sent->began();
    leave_phase();
    for (Attempt* const attempt : {&first_, second_ ? &*second_ : nullptr}) {
        if (attempt == nullptr || !attempt->active()) continue;
        attempt->head_sent() ? attempt->make_late() : attempt->cancel(AttemptOutcome::kCanceled, true);
    }
    release_permit_after(timeout);
    sink_.on_overdue({timeout, {}, {}, true});
    return true;
}

void Call::release_permit_after(Failure failure) {
    timed_out_ =
        problem_for(failure).status == 504 && !(failure == Failure::kRouteTimeout && client_set_deadline());
    release_permit();
}

// A slow client may keep an ended call for long, and a hand-over waits until its hooks are gone.
void Call::leave_worker() {
    link_.leave_list();
    hooks_.reset();
}

// The sink may keep the call for a while, so all of the call's work stops first.
void Call::fail(Failure failure, std::string_view detail, Duration retry_after) {
    leave_worker();
    cancel(false);
    if (response_ended_) {  // only the upload is cut
        release_permit();
        return sink_.on_end({});
    }
    debug("fails: {}", problem_for(failure).detail);
    release_permit_after(failure);
    sink_.on_failed({failure, std::string(detail), retry_after, request_->sent});
}

}  // namespace outrider::proxy
