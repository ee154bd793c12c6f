// Manages a call's attempts: the first one, retries, and the wait for an endpoint. call_streams.cc
// moves the data between an attempt and the sink.
#include "proxy/request/call.h"

#include "base/expect.h"
#include "filters/selector.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

namespace {

// If an upstream closes a keep-alive connection just as a request is sent, the outcome is unknown. Servers
// close connections after some idle seconds, so a request without implicit retry takes a recently used
// connection or a new one.
constexpr Duration kIdleMaxWithoutRetry = std::chrono::seconds(1);

// A late attempt charges this to the budget, for the request state that no client connection accounts for.
constexpr std::size_t kLateAttemptBytes = 16 * 1024;

// This is the default of `max_request`. The next sidecar claims the key of a larger body before that body has
// arrived, so a connection that breaks in between makes the key unknown.
constexpr std::size_t kDeduplicatedBodyMax = 1024 * 1024;

WaitsFor queued_for(Admission why, const RouteEntry& route) {
    if (why != Admission::kNoEndpoint) return WaitsFor::kCapacity;
    return route.forwards ? WaitsFor::kLeader : WaitsFor::kEndpoint;
}

}  // namespace

ResponseHandle CallLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    return ResponseHandle(new (worker_.calls().take([] { return new WorkerContext::CallMemory; }))
                              Call(worker_, request, sink));
}

Call::Call(WorkerContext& worker, const Ref<Request>& request, ResponseSink& sink)
    : ResponseSource(worker.loop(), sink), worker_(worker), request_(request), hooks_(request->hooks) {}

void Call::cancel() {
    link_.leave_list();
    cancel(false);
    request_->body.set_reader(nullptr);
}

void Call::destroy() {
    WorkerContext& worker = worker_;
    this->~Call();
    worker.calls().give(reinterpret_cast<WorkerContext::CallMemory*>(this));
}

void Call::start() {
    request_->body.set_reader(this);
    worker_.open_calls().push_back(link_);
    filters::Context& context = request_->context;
    if (request_->route->pick) {
        // A pinned client always draws the same cluster, where it is logged in.
        Random of_client(context.pin_id);
        Random& random = context.pin_id != 0 ? of_client : worker_.random();
        context.choice = static_cast<std::uint32_t>(request_->route->pick->draw(random));
    }
    cluster_ = request_->worker_cluster();
    if (const auto& key = request_->cluster().hash_key) {
        const std::string_view value = filters::select_key(*key, context);
        hash_ = value.empty() ? 0 : policy::key_hash(value);
    }
    protocol_ = request_->protocol(request_->cluster());
    history_.delivered = request_->sent ? 1 : 0;
    // An earlier call has forwarded this request, so the implicit retry must not start counting again.
    if (request_->sent && hooks_ && hooks_->pinned_endpoint().has_value()) history_.attempts = 1;
    if (!admitted_by_sink()) return;
    if (hooks_) held_until_ = hooks_->hold_until();
    keeps_body_ = (request_->no_implicit_retry || request_->is_batch) && request_->body.complete();
    const bool may_resend =
        request_->retryable() || request_->no_implicit_retry || protocol_ == config::Protocol::kHttp2;
    // The LeaderLayer has set the bound for a forwarded body.
    if (may_resend && !request_->route->forwards) request_->body.keep_up_to(kept_body_max());
    // A pipelined request starts while the previous response ends. The connection with the login becomes idle
    // only after that, so a pinned request waits for the loop's next turn.
    if (context.pin_id != 0 && !request_->head().http2) return back_off(Duration(0));
    begin_attempt();
}

// The whole body of a batch or of a request with a key is already buffered, under a bound of its own.
std::size_t Call::kept_body_max() const {
    static const std::size_t usual = config::RetrySettings{}.max_body.value;
    if (keeps_body_) return std::numeric_limits<std::size_t>::max();
    if (request_->deduplicated) return kDeduplicatedBodyMax;
    return route().retry ? route().retry->max_body.value : usual;
}

// ---- attempts ---------------------------------------------------------------------------------------------

StreamOptions Call::stream_options(bool fresh) const {
    const filters::Context& context = request_->context;
    const config::ClusterSettings& cluster = request_->cluster();
    StreamOptions options;
    options.client = request_->downstream.get();
    // Another member's connection carries the requests of many clients, unless one of them has pinned it.
    options.last_of_client = !request_->head().keep_alive || (context.from_member && context.pin_id == 0);
    options.connect_timeout = cluster.connect_timeout;
    options.read_timeout = request_->read_timeout(cluster);
    options.protocol = protocol_;
    // A pinned client would lose its login with the old connection.
    if (request_->no_implicit_retry && context.pin_id == 0) options.idle_max = kIdleMaxWithoutRetry;
    if (fresh) options.idle_max = Duration(0);
    options.sent_once = request_->no_implicit_retry || !request_->retryable();
    if (can_pipeline()) options.pipeline_user = request_->pipeline_user();
    return options;
}

Admission Call::admit(Ref<Endpoint>& endpoint) {
    if (held_by_pause() && !is_safe()) return Admission::kNoEndpoint;
    if (const auto pinned = pinned_endpoint()) {
        endpoint = *pinned;
        return cluster_->admit_to(endpoint, protocol_, request_->downstream.get());
    }
    return cluster_->admit(hash_, request_->endpoint.get(), protocol_, request_->downstream.get(), endpoint,
                           request_->batch_calls);
}

// A request that does not come from the cluster's queue must not overtake the waiters.
void Call::begin_attempt(AttemptOptions options) {
    if (!expect(!responded() && !attempt_.active(), "a call has one attempt at a time"))
        return fail(Failure::kInternal);
    if (const std::optional<Failure> why = forbidden()) {
        fail(*why);
        return;
    }
    if (!options.released && cluster_->waiting() != 0) cluster_->release_waiting();
    // A waiter that failed just now may have closed the connection that it shares with this request.
    if (!has_sink()) return;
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
    try_endpoint(endpoint, options.fresh);
}

// Returns why the request must not be sent: its attempt_end has come, or its hooks forbid it.
std::optional<Failure> Call::forbidden() const {
    if (request_->attempt_end && worker_.loop().now() >= *request_->attempt_end)
        return Failure::kRouteTimeout;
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
    const bool waits = !responded() || response_ == Response::kTunnel ||
                       response_ == Response::kEventStream || request_->context.grpc;
    const policy::StreamKind kind = stream_kind();
    const bool stream =
        kind != policy::StreamKind::kNone &&
        policy::is_lasting(kind, worker_.loop().now() - (responded() ? head_at_ : attempt_.began()));
    const std::optional<Failure> why =
        hooks_->check_change(change, {request_->sent, waits ? endpoint() : nullptr, stream});
    if (!why) return;
    if (kind == policy::StreamKind::kSubscription && response_ != Response::kTunnel) return end_stream();
    fail(*why);
}

void Call::try_endpoint(const Ref<Endpoint>& endpoint, bool fresh) {
    request_->endpoint = endpoint;
    ++request_->attempts;
    request_->waits_for = WaitsFor::kConnection;
    if (history_.attempts++ == 0 && policies().retries)
        policies().retries->budget.on_request(worker_.loop().now());
    sink().on_progress(request_->sent ? Progress::kSent : Progress::kSending);
    debug("attempt {} goes to endpoint {} of cluster {}", history_.attempts, endpoint->address.id,
          cluster_->name());
    attempt_.start(cluster_, endpoint, stream_options(fresh), per_try_timeout());
}

// Aborting a request that cannot be repeated would gain nothing, and make its outcome unknown.
Duration Call::per_try_timeout() const {
    return route().retry && request_->retryable() ? route().retry->per_try_timeout : Duration(0);
}

// Only a first attempt is pipelined: a retry must not wait behind other requests. A pipeline may return the
// request for a second attempt, and cannot wait for a late response, so a key's owner stays out.
// PipelinePool checks the method.
bool Call::can_pipeline() const {
    return request_->cluster().channel.mode == config::ChannelMode::kPipelined && history_.attempts == 1 &&
           request_->body.complete() && !request_->body.lost() && request_->retryable() &&
           request_->context.pin_id == 0 && !request_->no_implicit_retry;
}

const Endpoint* Call::endpoint() const {
    return attempt_.active() ? attempt_.endpoint().get() : nullptr;
}

// ---- waiting ----------------------------------------------------------------------------------------------

// Queues or fails the request when no endpoint or no connection is available.
void Call::wait_for(Admission why) {
    const Instant now = worker_.loop().now();
    // A request that was already held must not be refused when many waiters are released at once.
    const bool held = within_hold();
    if (why == Admission::kRequestsBusy && !held) {
        cluster_->metrics().overflow_requests->add();
        fail(Failure::kTooManyRequests);
        return;
    }
    const bool paused = why == Admission::kNoEndpoint && held_by_pause();
    if (paused && cluster_->pause() == ClusterPause::kRefusing) return fail(Failure::kPausedTooLong);
    if (why == Admission::kNoEndpoint && !paused) {
        start_hold();
        if (!within_hold()) {
            fail(no_connection_.value_or(Failure::kNoEndpoint));
            return;
        }
    }
    // Safe requests must be able to pass those that a pause holds.
    if (!(paused ? cluster_->reserve_pending() : cluster_->wait(*this, why))) {
        cluster_->metrics().overflow_pending->add();
        fail(Failure::kTooManyPending);
        return;
    }
    debug("waits for {} of cluster {}",
          std::string_view(why == Admission::kNoEndpoint ? "an endpoint" : "capacity"), cluster_->name());
    if (!was_held_) cluster_->metrics().held->add();
    was_held_ = true;
    wait_ = paused ? Wait::kPause : Wait::kQueue;
    request_->waits_for = paused ? WaitsFor::kPause : queued_for(why, *request_->route);
    sink().on_progress(Progress::kWaiting);
    if (!paused && (held || why == Admission::kNoEndpoint))
        worker_.loop().schedule(*this, *held_until_ - now);
}

void Call::fail_if_queued() {
    if (wait_ == Wait::kQueue) fail(no_connection_.value_or(Failure::kNoEndpoint));
}

void Call::on_may_start() {
    stop_waiting();
    if (admitted_by_sink()) begin_attempt({.released = true});
}

// A refused request waits if a pause or `hold` still holds it, and fails otherwise.
bool Call::admitted_by_sink() {
    const std::optional<Failed> refusal = sink().check_admission();
    if (!refusal) return true;
    cluster_->record_overflow();
    if (held_by_pause() || within_hold()) {
        wait_for(Admission::kNoEndpoint);
    } else {
        fail(refusal->failure, refusal->detail, refusal->retry_after);
    }
    return false;
}

bool Call::within_hold() const {
    return held_until_ && worker_.loop().now() < *held_until_;
}

// The cluster's `hold` counts from the first time that the call finds no endpoint.
void Call::start_hold() {
    if (!held_until_) held_until_ = worker_.loop().now() + hold();
}

void Call::back_off(Duration time) {
    wait_ = Wait::kBackoff;
    request_->waits_for = WaitsFor::kRetry;
    worker_.loop().schedule(*this, time);
}

void Call::stop_waiting() {
    if (wait_ == Wait::kNone) return;
    if (wait_ == Wait::kQueue) cluster_->stop_waiting(*this);
    if (wait_ == Wait::kPause) cluster_->release_pending();
    if (wait_ == Wait::kProbe) leave_list();
    wait_ = Wait::kNone;
    worker_.loop().cancel(*this);
}

void Call::on_timeout(Instant) {
    const Wait wait = wait_;
    if (wait == Wait::kQueue && held_by_pause()) return;
    if (wait == Wait::kRecalled && cluster_->waiting() != 0 && within_hold()) return resend_recalled_soon();
    // `hold` is over. If an endpoint is back, the request keeps its position in the list and waits for its
    // turn.
    if (wait == Wait::kQueue && !cluster_->no_endpoint()) {
        cluster_->release_soon();
        return;
    }
    stop_waiting();
    switch (wait) {
        case Wait::kQueue:
            begin_attempt({.released = true});  // which fails
            break;
        case Wait::kBackoff:
            begin_attempt({.fresh = std::exchange(fresh_, false)});
            break;
        case Wait::kRecalled:
            on_may_start();
            break;
        case Wait::kPause:
        case Wait::kProbe:
        case Wait::kNone:
            break;
    }
}

// ---- resends ----------------------------------------------------------------------------------------------

void Call::attempt_failed(const http::ClientFailure& failure) {
    const Instant now = worker_.loop().now();
    if (!responded() && attempt_.head_sent()) {
        request_->upstream_time = now - attempt_.began();
        if (failure.unprocessed || failure.is_connect_error()) not_delivered();
    }
    resend_or_fail(failure, classify_failure(failure));
}

// The wait grows with each move, because all servers may need longer than connect_timeout.
bool Call::leaves_busy_server() {
    const Duration patience = history_.busy_servers * request_->cluster().connect_timeout;
    return history_.busy_servers < policy::kBusyServersMax &&
           worker_.loop().now() - attempt_.began() >= patience && !pinned_endpoint() &&
           cluster_->has_other(*attempt_.endpoint());
}

void Call::on_probe_end(bool refusing) {
    stop_waiting();
    const http::ClientFailure failure = probed_failure_;
    policy::AttemptResult result = classify_failure(failure);
    result.probe = refusing ? policy::Probe::kRefusing : policy::Probe::kAccepting;
    resend_or_fail(failure, result);
}

void Call::resend_or_fail(const http::ClientFailure& failure, const policy::AttemptResult& result) {
    const Instant now = worker_.loop().now();
    const ErrorClass error = classify_error(failure.error);
    const policy::Step step = decide(result, error.text);
    if (attempt_.active()) {
        if (step.action == policy::Step::Action::kFail && continue_late(error.failure)) return;
        attempt_.cancel(AttemptOutcome::kTimeout, true);
    }
    if (step.action == policy::Step::Action::kAwaitProbe) {
        wait_ = Wait::kProbe;
        request_->waits_for = WaitsFor::kRetry;
        probed_failure_ = failure;
        return cluster_->await_probe(*attempt_.endpoint(), *this);
    }
    if (step.action == policy::Step::Action::kResend) {
        if (failure.is_connect_error() || result.probe == policy::Probe::kRefusing) {
            no_connection_ =
                result.probe == policy::Probe::kRefusing ? Failure::kConnectRefused : error.failure;
            start_hold();
        }
        return resend(step);
    }
    if (request_->at_grpc_deadline(now)) return fail(Failure::kRouteTimeout);
    const bool has_detail = failure.unprocessed || failure.frozen || failure.is_tls_error() ||
                            failure.error == http::ClientError::kProtocol;
    fail(error.failure, has_detail ? failure.reason : "");
}

void Call::attempt_misdirected(std::string_view reason) {
    not_delivered();
    const policy::Step step =
        decide({.end = policy::AttemptEnd::kMisdirected, .delivery = policy::Delivery::kUnprocessed}, reason);
    if (step.action != policy::Step::Action::kResend) return fail(Failure::kOnlyOtherService);
    no_connection_ = Failure::kOnlyOtherService;
    start_hold();
    resend(step);
}

// Returns false if the response must be delivered.
bool Call::discard_response(const http::ResponseHead& head) {
    const policy::AttemptResult result = classify_response(*request_, head, worker_.loop().wall());
    const policy::Step step = decide(result);
    if (step.action == policy::Step::Action::kAccept) return false;
    if (result.delivery == policy::Delivery::kUnprocessed) not_delivered();
    attempt_.cancel(AttemptOutcome::kDiscarded, false);
    if (step.action == policy::Step::Action::kResend) resend(step);
    if (step.action == policy::Step::Action::kFail) fail(Failure::kRetryRefused);
    return true;
}

// Asks policy::next_step, then records, counts and logs its decision. `error` is empty for a response.
policy::Step Call::decide(const policy::AttemptResult& result, std::string_view error) {
    const Instant now = worker_.loop().now();
    const policy::CallSituation situation{
        .retryable = request_->retryable(),
        .read_only = request_->is_read_only(),
        .no_implicit_retry = request_->no_implicit_retry,
        .deduplicated = request_->deduplicated,
        .body_replayable = !request_->body.lost(),
        .pinned = request_->context.pin_id != 0,
        .response_begun = responded(),
        .hold_over = !held_by_pause() && (held_until_ ? !within_hold() : hold() == Duration(0)),
        .late = request_->late,
        .time_left = request_->time_left(now),
        .endpoints = cluster_->all().size(),
        .other_endpoint = !pinned_endpoint() && cluster_->has_other(*attempt_.endpoint()),
        .panic = cluster_->panic()};
    std::optional<policy::RouteRetry> retry;
    if (route().retry)
        retry.emplace(
            policy::RouteRetry{request_->route->retry, policies().retries->budget, worker_.random(), now});

    const policy::Step step = policy::next_step(history_, result, situation, retry);
    history_.record(result, step);

    using Reason = policy::ResendReason;
    if (step.reason == Reason::kRouteRetry) metrics().retries->add();
    if (step.reason == Reason::kReturned) cluster_->count_replay();
    if (step.reason == Reason::kBudget) metrics().budget_exhausted->add();
    if (step.reason == Reason::kBudget || step.reason == Reason::kAttemptsSpent)
        request_->context.flags.set(filters::Flag::kURX);
    if (debug_log_enabled())
        log_step(error.empty() ? fmt::format("status {}", result.status) : std::string(error), step);
    return step;
}

void Call::log_step(std::string_view event, const policy::Step& step) const {
    const std::string action =
        step.action == policy::Step::Action::kResend
            ? fmt::format("resent in {} ms", millis_of(step.backoff.value_or(Duration(0))))
            : "not resent";
    debug("endpoint {}: {}; {}: {}", attempt_.endpoint()->address.id, event, action, to_string(step.reason));
}

void Call::resend(const policy::Step& step) {
    if (!step.backoff) return begin_attempt({.fresh = step.fresh});
    fresh_ = step.fresh;
    back_off(*step.backoff);
}

// The hooks have recognized a response which says that the endpoint executed nothing.
void Call::attempt_refused(Failure why) {
    attempt_.cancel(AttemptOutcome::kDiscarded, false);
    not_delivered();
    fail(why);
}

// ---- ends -------------------------------------------------------------------------------------------------

void Call::cancel(bool failed) {
    stop_waiting();
    if (attempt_.in_flight() && !responded())
        request_->upstream_time = worker_.loop().now() - attempt_.began();
    if (upload_ == Upload::kOutlivesResponse && attempt_.active())
        attempt_.cancel(AttemptOutcome::kSuccess, false);
    if (attempt_.active()) attempt_.cancel(AttemptOutcome::kCanceled, failed);
    request_->body.drop();
}

// A missing response counts against the endpoint only if the endpoint had the whole request and most of the
// route's timeout. A slow client, a short deadline or a long wait before the attempt is not its fault.
void Call::expire() {
    if (attempt_.late()) return;
    uv::Loop& loop = worker_.loop();
    if (attempt_.in_flight() && !responded() && request_->body.complete() &&
        loop.now() - attempt_.began() >= route().timeout / 2 && !request_->client_set_deadline() &&
        !attempt_.stream().behind_another())
        cluster_->record_failure(*attempt_.endpoint(), "no response within the route's timeout", loop.wall());
    if (continue_late(Failure::kRouteTimeout)) return;
    cancel(true);
    fail(Failure::kRouteTimeout);
}

// Lets the sent attempt of a key's owner go on after a timeout. Returns false if the call must fail instead.
bool Call::continue_late(Failure timeout) {
    if (!request_->owns_key() || !attempt_.in_flight() || response_ == Response::kTunnel ||
        upload_ == Upload::kOutlivesResponse)
        return false;
    // The client's error ends its upload, so the upstream would wait in vain.
    if (!request_->body.complete()) return false;
    if (worker_.budget().above(Budget::Level::kStalled, kLateAttemptBytes) ||
        !request_->reserve_bytes(kLateAttemptBytes))
        return false;
    debug("times out; its attempt goes on, so that the response can be stored for its key");
    request_->late = true;
    if (!responded()) request_->upstream_time = worker_.loop().now() - attempt_.began();
    attempt_.make_late();
    sink().on_overdue({timeout, {}, {}, true});
    return true;
}

// A slow client may keep an ended call for long, and a hand-over waits until its hooks are gone.
void Call::unregister() {
    link_.leave_list();
    hooks_.reset();
}

// The sink may keep the call for a while, so all of the call's work stops first.
void Call::fail(Failure failure, std::string_view detail, std::optional<Duration> retry_after) {
    unregister();
    cancel(false);
    // Only the upload is cut. But a key must not store a success for a part of a body.
    if (upload_ == Upload::kOutlivesResponse && (!request_->owns_key() || request_->body.complete()))
        return sink().on_end({});
    debug("fails: {}", problem_for(failure).detail);
    sink().on_failed({failure, std::string(detail), retry_after, request_->sent});
}

}  // namespace outrider::proxy
