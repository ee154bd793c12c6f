#include "proxy/batch/batch_layer.h"

#include <atomic>

#include <xxhash.h>

#include "base/json/body_values.h"
#include "base/random.h"
#include "filters/batch/batch_lines.h"
#include "filters/batch/batch_request.h"
#include "proxy/batch/batch_parts.h"
#include "proxy/layers/stored_response.h"
#include "proxy/request/body_queue.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

using filters::BatchOutcome;

namespace {

// A queue is not notified when another endpoint becomes usable, so it has to poll.
constexpr Duration kEndpointsCheckInterval = std::chrono::milliseconds(100);

// The backlog alert is raised once a request has waited this long in a queue. Shorter waits are normal with a
// server that flushes once a second.
constexpr Duration kBacklogWait = std::chrono::seconds(2);

std::string describe_limit(filters::BatchQueue::Limit limit, const config::BatchSettings& settings) {
    using enum filters::BatchQueue::Limit;
    if (limit == kItems) return fmt::format("calls are full at batch.max_items = {}", settings.max_items);
    if (limit == kBytes)
        return fmt::format("calls are full at batch.max_bytes = {} bytes", settings.max_bytes.value);
    return fmt::format("earlier calls are slow, and batch.max_in_flight allows {} per endpoint",
                       settings.max_in_flight ? std::to_string(*settings.max_in_flight) : "1 to 4");
}

// Returns a timestamp in nanoseconds for InfluxDB lines that have none. Points of one series with equal
// timestamps would overwrite each other, so each request in this process gets a different microsecond. The
// last three digits are random, to avoid collisions between sidecars.
std::int64_t distinct_unix_nanos(WorkerContext& worker) {
    // If the last timestamp is more than this far ahead of the clock, assume that the clock was set back.
    constexpr std::int64_t kAheadMicrosMax = 60'000'000;
    static std::atomic<std::int64_t> latest{0};
    const std::int64_t now = worker.loop().wall().unix_micros;
    std::int64_t last = latest.load();
    std::int64_t own = 0;
    do {
        own = last >= now && last - now < kAheadMicrosMax ? last + 1 : now;
    } while (!latest.compare_exchange_weak(last, own));
    return own * 1000 + static_cast<std::int64_t>(worker.random().below(1000));
}

filters::BatchShape shape_of(const config::BatchSettings& settings) {
    return {settings.format, settings.envelope, settings.items, settings.results, settings.renumber};
}

filters::FormatLimits limits_of(const config::BatchSettings& settings) {
    return {.member_bytes_max = settings.max_bytes, .response_bytes_max = Bytes{BatchLayer::kResponseMax}};
}

// Allows twice as much nesting in a response as in a request, because a response may echo an item inside
// additional levels. Otherwise, one deeply nested item could make the whole response unreadable.
filters::FormatLimits response_limits_of(const config::BatchSettings& settings) {
    filters::FormatLimits limits = limits_of(settings);
    limits.depth_max *= 2;
    return limits;
}

}  // namespace

BatchLayer::BatchLayer(WorkerContext& worker, const config::BatchSettings& settings,
                       const BatchMetrics& metrics, Ref<Layer> next)
    : worker_(worker),
      settings_(settings),
      metrics_(metrics),
      next_(std::move(next)),
      admission_(shape_of(settings), limits_of(settings)),
      splitter_(shape_of(settings), response_limits_of(settings)) {}

BatchLayer::~BatchLayer() = default;

ResponseHandle BatchLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    if (!request->context.batch_group.empty()) return ResponseHandle(new Part(*this, request, sink));
    count(request->context.why_unbatched);
    return next_->handle(request, sink);
}

BatchOutcome BatchLayer::proof_of(std::uint64_t target) const {
    if (!settings_.keeps_format()) return BatchOutcome::kShared;
    return proofs_.outcome(target, worker_.loop().now());
}

// The memory counts like unread input, because it is free again before evicting a client could help.
bool BatchLayer::reserve_parser(UnreadCharge& charge, std::string_view body) const {
    const bool parses = settings_.format != BatchFormat::kLines && settings_.format != BatchFormat::kInflux;
    if (!parses || body.size() <= BodyQueue::kSmallMax) return true;

    // The charge comes before the check, so that two workers cannot both get the same memory.
    charge.set(worker_.budget(), memory_to_read(body));
    if (worker_.budget().free_bytes() >= 0) return true;
    charge.clear();
    return false;
}

// ---- queues -----------------------------------------------------------------------------------------------

Ref<BatchLayer::Group> BatchLayer::group_for(std::string key) {
    if (const auto found = groups_.find(key); found != groups_.end()) return found->second;
    if (groups_.size() >= kGroupsMax) return {};
    Ref<Group> group(new Group(std::move(key),
                               {.items_max = settings_.max_items,
                                .bytes_max = settings_.max_bytes,
                                .linger = settings_.linger,
                                .in_flight_max = settings_.max_in_flight,
                                .waiting_max = kWaitingMax},
                               last_duration_));
    group->key_charge.set(worker_.budget(), group->key.capacity());
    groups_.emplace(group->key, group);
    return group;
}

void BatchLayer::mark_changed(const Ref<Group>& group) {
    if (!group->changed) {
        group->changed = true;
        changed_.push_back(group);
    }
    worker_.loop().add_turn_end(*this);
}

void BatchLayer::Group::set_stalled(bool is_stalled) {
    if (stalled == is_stalled) return;
    stalled = is_stalled;
    for (const auto& [id, part] : waiting)
        part->sink().on_progress(is_stalled ? Progress::kWaiting : Progress::kSending);
}

// Counts the usable endpoints, and the "stranded" calls: those in flight to an endpoint that no longer gets
// new calls. On a weighted route, each call picks its cluster at random, so the usable endpoints are counted
// for the cluster that has the most.
filters::BatchQueue::Endpoints BatchLayer::Group::endpoints() const {
    const Request& request = *waiting.begin()->second->request;
    if (request.hooks && request.hooks->required_endpoint()) return {};
    std::size_t usable = 0;
    const auto is_healthy = [](const Ref<Endpoint>& one) {
        return !one->address.health || one->address.health->usable();
    };

    // True if a cluster sends calls to unhealthy endpoints. It does so below its panic threshold, or when
    // only busy endpoints are left.
    bool uses_unhealthy = false;
    for (std::size_t i = 0; i < request.route->clusters.size(); ++i) {
        if (!request.route->pick && i != request.context.choice) continue;
        const std::size_t index = request.route->clusters[i];
        // With a `hash_key`, all requests in a group hash to the same value, so they all go to one endpoint.
        // The exception is hashing by the client's address, which may differ within a group.
        const auto& hashed = request.configuration->shared->clusters[index].settings->hash_key;
        const bool sticks = hashed && hashed->kind != config::Selector::Kind::kSource;
        WorkerCluster& cluster = *request.configuration->clusters[index];
        usable = std::max(usable, std::min<std::size_t>(cluster.usable_count(), sticks ? 1 : SIZE_MAX));
        uses_unhealthy |=
            cluster.panic() || (!cluster.no_endpoint() && std::ranges::none_of(cluster.all(), is_healthy));
    }

    if (usable == 0) return {};
    const auto is_stranded = [&](const Ref<Endpoint>* endpoint) {
        return *endpoint && ((*endpoint)->removed() || (!uses_unhealthy && !is_healthy(*endpoint)));
    };
    return {usable, static_cast<std::size_t>(std::ranges::count_if(calls, is_stranded))};
}

void BatchLayer::on_turn_end() {
    while (Part* const part = failing_.front()) {
        part->leave_list();
        part->fail_now();
    }
    const std::vector<Ref<Group>> groups = std::exchange(changed_, {});
    for (const Ref<Group>& group : groups)
        send_from(group);
}

void BatchLayer::on_timeout(Instant) {
    for (const auto& [key, group] : groups_)
        mark_changed(group);
}

void BatchLayer::send_from(const Ref<Group>& group) {
    // The parts of a group have the same credentials, so one part stands for all.
    const bool may_get_sessions =
        !group->waiting.empty() && group->waiting.begin()->second->may_get_session();
    if (may_get_sessions || proofs_.any_unsplittable(worker_.loop().now())) {
        // The loop works on a copy, because a call that fails at once may cancel other parts.
        const auto waiting = group->waiting;
        for (const auto& [id, part] : waiting) {
            if (!group->waiting.contains(id)) continue;
            if (may_get_sessions) {
                part->skip_queue(BatchOutcome::kSession);
            } else if (proof_of(part->target) == BatchOutcome::kUnsplittable) {
                part->skip_queue(BatchOutcome::kUnsplittable);
            }
        }
    }

    group->changed = false;
    const Instant now = worker_.loop().now();
    filters::BatchQueue& queue = group->queue;
    if (queue.waiting() != 0) queue.set_endpoints(group->endpoints());
    for (auto ids = queue.next(now); !ids.empty(); ids = queue.next(now)) {
        metrics_.waiting->add(-static_cast<std::int64_t>(ids.size()));
        std::vector<Part*> parts;
        parts.reserve(ids.size());
        for (const filters::MemberId id : ids)
            parts.push_back(group->waiting.extract(id).mapped());
        const BatchOutcome alone = groups_.size() > 1 ? BatchOutcome::kDiffers : BatchOutcome::kLone;
        const BatchOutcome outcome = ids.size() > 1 ? BatchOutcome::kShared : alone;
        auto* const batch = new Batch(Ref<BatchLayer>(this), group, parts, outcome, now);
        batch->begin();
    }

    Instant due = queue.next_deadline().value_or(Instant::max());
    if (queue.waiting() != 0) {
        due = std::min(due, now + kEndpointsCheckInterval);
        report_backlog(*group);
    }
    if (due != Instant::max()) {
        worker_.loop().timers().schedule(*this, std::min(deadline(), due));
    } else if (!group->changed && group->batches == 0) {
        groups_.erase(group->key);
    }
}

// A stalled group is not reported, because it is waiting for its cluster, which has its own alerts.
void BatchLayer::report_backlog(const Group& group) const {
    if (group.stalled || group.queue.longest_wait(worker_.loop().now()) < kBacklogWait) return;
    metrics_.backlog->record(group.waiting.begin()->second->request->route->settings->name,
                             describe_limit(group.queue.binding_limit(), settings_), worker_.loop().wall());
}

// ---- a part -----------------------------------------------------------------------------------------------

BatchLayer::Part::Part(BatchLayer& layer, const Ref<Request>& from, ResponseSink& sink)
    : ResponseSource(layer.worker_.loop(), sink),
      request(from),
      layer_(&layer),
      request_body_(*this, from, sink, layer.settings_.max_bytes.value, WholeBody::WhenFull::kRefuse),
      id_(filters::MemberId{layer.next_id_++}) {}

filters::BatchQueue::Member BatchLayer::Part::member() const {
    return {id_, item.bytes_in_call(layer_->settings_.format), item.count, request->downstream.get()};
}

void BatchLayer::Part::on_body_refused(bool too_large) {
    // A JSON-RPC server also accepts single requests, so one that is too large can be sent alone.
    const bool is_large_rpc = too_large && layer_->settings_.format == BatchFormat::kJsonRpc;
    if (layer_->settings_.keeps_format() || is_large_rpc || !content_encoding().empty()) {
        send_alone(too_large ? BatchOutcome::kTooLarge : BatchOutcome::kFull);
        return;
    }
    fail({too_large ? Failure::kBatchMemberTooLarge : Failure::kBatchFull});
}

void BatchLayer::Part::on_whole_body() {
    const config::BatchSettings& settings = layer_->settings_;
    const filters::Context& context = request->context;
    const std::string_view body = request->body.text();
    const auto plain = filters::inflated(content_encoding(), body, settings.max_bytes.value);
    if (!plain && !content_encoding().empty()) {
        send_alone(BatchOutcome::kEncoding);
        return;
    }

    std::string timestamp;
    if (settings.format == BatchFormat::kInflux)
        timestamp = filters::influx_timestamp(context.target, distinct_unix_nanos(layer_->worker_));
    const std::string_view text = plain ? std::string_view(*plain) : body;
    UnreadCharge parser;
    if (!layer_->reserve_parser(parser, text)) {
        on_body_refused(/*too_large=*/false);
        return;
    }
    auto decision = layer_->admission_.decide(text, timestamp);
    parser.clear();

    using BatchFit = filters::BatchAdmission::BatchFit;
    if (decision.fit == BatchFit::kRefused) {
        fail({Failure::kBatchMember, std::move(decision.reason)});
        return;
    }

    if (decision.fit == BatchFit::kBypass) {
        send_alone(decision.why_alone);
        return;
    }

    item = std::move(decision.item);
    if (member().bytes > settings.max_bytes || item.count > settings.max_items) {
        on_body_refused(/*too_large=*/true);
        return;
    }

    // A body may hold a single string instead of an array of items. The server's response may then have no
    // array either, unless the server numbers its results (`renumber`). So treat requests with a single
    // string as a separate target. The layer then learns separately whether their responses can be split.
    // The rest of the body is part of the target too, because it may select a model with other responses.
    const std::string path = filters::without_parameters(context.target, settings.ignore_query);
    target = mix64(2 * std::uint64_t{context.choice} +
                   (decision.single_text && settings.renumber.empty() ? 1 : 0));
    for (const std::string_view piece :
         {context.authority, std::string_view(path), std::string_view(decision.rest)})
        target = XXH3_64bits_withSeed(piece.data(), piece.size(), target);
    const BatchOutcome proof = layer_->proof_of(target);
    if (proof == BatchOutcome::kUnsplittable) {
        send_alone(proof);
        return;
    }

    if (plain || (settings.keeps_format() && item.text != body)) item.received = body;

    // If the memory budget has no room for the item, fail the request. Sending it alone would use the same
    // memory, and would also open another connection to a stalled server.
    if (!charge_item()) {
        fail({Failure::kBatchFull});
        return;
    }

    history = layer_->proofs_.history(target, loop().now());
    if (proof == BatchOutcome::kUnproven) {
        skip_queue(proof);
    } else if (may_get_session()) {
        skip_queue(BatchOutcome::kSession);
    } else {
        queue(decision.rest);
    }
}

// Charges the item to the memory budget, or returns false if there is no room.
//
// A waiting part cannot be evicted, so a route with a stalled service could take the memory that other routes
// need. A route therefore stops queuing once the budget is half full.
//
// There is an exception for a route whose parts use at most an eighth of this worker's share of the budget.
// Such a route may queue until the budget is full. Otherwise, slow clients on other routes could fill half of
// the budget and stop this route from queuing at all.
bool BatchLayer::Part::charge_item() {
    Budget& budget = loop().budget();
    const std::size_t item_bytes = item.text.capacity() + item.received.capacity();
    const bool within_share = layer_->parts_bytes_ <= budget.worker_share() / 8;
    if (budget.above(within_share ? Budget::Level::kFull : Budget::Level::kHalfFull, item_bytes))
        return false;

    request->item_charge.set(budget, item_bytes);
    bytes_ = http::kStreamBytes + item_bytes;
    layer_->parts_bytes_ += bytes_;
    return true;
}

void BatchLayer::Part::skip_queue(BatchOutcome why) {
    withdraw();
    auto* const batch = new Batch(layer_, /*group=*/{}, std::array{this}, why, loop().now());
    batch->begin();
}

void BatchLayer::Part::send_alone(BatchOutcome why) {
    layer_->count(why);
    std::string().swap(item.text);
    std::string().swap(item.received);
    request->item_charge.clear();
    unbatched_call_ = layer_->next_->handle(request, sink());
    unbatched_call_->start();
}

void BatchLayer::Part::queue(std::string_view rest) {
    // The length prefix makes the key unambiguous, so that a header value cannot be mistaken for part of
    // `rest`.
    constexpr std::size_t kLengthAndAddressBytes = 96;
    std::string key;
    key.reserve(rest.size() + request->context.batch_group.size() + kLengthAndAddressBytes);
    key.append(std::to_string(rest.size())).append(":").append(rest);
    filters::append_addresses(key, request->context);
    group_ = layer_->group_for(std::move(key.append(request->context.batch_group)));
    if (!group_) {
        send_alone(BatchOutcome::kFull);
        return;
    }

    if (!group_->queue.arrive(member(), loop().now())) {
        on_body_refused(/*too_large=*/false);
        return;
    }

    layer_->mark_changed(group_);
    begin_waiting();

    // The item now holds the data, so free the body, unless the request may have to start over. A guarded
    // request may be redirected to another leader, and a request with an idempotency key starts over if a
    // duplicate claims the key while this request waits.
    if (request->branch != Request::Branch::kLeader && !request->owns_key())
        request->body.release_retry_buffer();
}

void BatchLayer::Part::begin_waiting() {
    layer_->metrics_.waiting->add(1);
    group_->waiting.emplace(id_, this);
    left_queue_.reset();
    request->waits_for = WaitsFor::kBatch;
    // Even a request without a total time limit waits in the queue for at most the route's timeout.
    if (const Duration limit = request->route->settings->timeout_or_default(); limit != Duration(0))
        loop().schedule(queue_deadline_, limit);
    sink().on_progress(group_->stalled ? Progress::kWaiting : Progress::kSending);
}

void BatchLayer::Part::enter(Batch& batch, BatchOutcome outcome) {
    if (!counted_) {
        counted_ = true;
        layer_->count(outcome);
    }
    loop().cancel(queue_deadline_);
    batch_ = &batch;
    left_queue_ = loop().now();
    request->context.flags.set(filters::Flag::kBatched);
}

void BatchLayer::Part::withdraw() {
    leave_list();
    loop().cancel(queue_deadline_);
    request_body_.stop();
    if (group_ && group_->waiting.erase(id_) != 0) {
        group_->queue.cancel_request(id_);
        layer_->metrics_.waiting->add(-1);
        layer_->mark_changed(group_);
    }

    Batch* const batch = batch_;
    batch_ = nullptr;
    if (batch != nullptr) batch->abandon(*this);
}

void BatchLayer::Part::cancel() {
    unbatched_call_.reset();
    withdraw();
}

void BatchLayer::Part::read_disable() {
    if (unbatched_call_) unbatched_call_->read_disable();
    if (batch_) batch_->read_disable();
}

void BatchLayer::Part::read_enable() {
    if (unbatched_call_) {
        unbatched_call_->read_enable();
        return;
    }
    if (batch_) batch_->read_enable();
}

void BatchLayer::Part::resume_sending() {
    if (unbatched_call_) unbatched_call_->resume_sending();
    if (batch_) batch_->resume_sending();
}

void BatchLayer::Part::expire() {
    if (unbatched_call_) {
        unbatched_call_->expire();
    } else if (batch_ && batch_->sent() && request->owns_key()) {
        batch_->time_out(*this, {.failure = Failure::kRouteTimeout, .may_have_executed = true});
    } else {
        fail({Failure::kRouteTimeout});
    }
}

// Attributes a timeout to the queue if the part spent more time there than in its call. With a backlog, most
// parts are sent just before they time out, so it would be wrong to blame the call. The queue is not blamed
// if the client set the deadline, which may be arbitrarily short.
Failed BatchLayer::Part::with_cause(Failed failed) const {
    const bool queue_may_be_cause = group_ && !group_->stalled && !request->client_set_deadline();
    const Instant sent = left_queue_.value_or(loop().now());
    const bool mostly_queued = sent - request->last_received > loop().now() - sent;
    if (failed.failure == Failure::kRouteTimeout && queue_may_be_cause && mostly_queued)
        failed.failure = Failure::kBatchTimeout;
    return failed;
}

// Fails the part. If any call with this part was sent, the failure says that the request may have been
// executed, even if the latest call was not sent.
void BatchLayer::Part::fail(Failed failed) {
    failed.may_have_executed |= sent_ || (batch_ && batch_->sent());
    failed = with_cause(std::move(failed));
    withdraw();
    take_sink().on_failed(failed);
}

void BatchLayer::Part::record_other_attempts() {
    request->other_attempt_sent = sent_ || batch_->other_attempt_sent();
}

void BatchLayer::Part::deliver(int status, const std::string& head, std::string_view body) {
    if (group_) group_->queue.responded(request->downstream.get(), loop().now());
    record_other_attempts();
    detach_from_call();
    http::StoredHead stored;
    if (!stored.parse(head, status)) {
        fail({.failure = Failure::kBatchResponse,
              .detail = "The response headers for this request are not valid HTTP.",
              .may_have_executed = true});
        return;
    }

    deliver_stored(*this, stored, body, has_no_body(*request, status));
}

void BatchLayer::Part::end_response(std::span<const http::Field> trailers) {
    if (group_) group_->queue.responded(request->downstream.get(), loop().now());
    detach_from_call();
    take_sink().on_end(trailers);
}

// Leaves the finished call, but remembers whether that call may have been executed.
void BatchLayer::Part::detach_from_call() {
    sent_ |= batch_->sent();
    batch_ = nullptr;
}

void BatchLayer::Part::fail_later(const Failed& failed) {
    detach_from_call();
    failure_ = failed;
    layer_->failing_.push_back(*this);
    layer_->worker_.loop().add_turn_end(*layer_);
}

void BatchLayer::Part::wait_again() {
    detach_from_call();
    prepare_to_send(SendTime::kLater);
    begin_waiting();
}

}  // namespace outrider::proxy
