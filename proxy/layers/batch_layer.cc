#include "proxy/layers/batch_layer.h"

#include "proxy/layers/batch_parts.h"
#include "proxy/layers/stored_response.h"
#include "proxy/request/worker_context.h"

namespace outrider::proxy {

namespace {

policy::BatchShape shape_of(const config::BatchSettings& settings) {
    return {settings.format, settings.envelope, settings.items, settings.results, settings.renumber};
}

policy::FormatLimits limits_of(const config::BatchSettings& settings) {
    return {.member_bytes_max = settings.max_bytes, .response_bytes_max = Bytes{BatchLayer::kResponseMax}};
}

}  // namespace

BatchLayer::BatchLayer(WorkerContext& worker, const config::BatchSettings& settings,
                       const BatchMetrics& metrics, Ref<Layer> next)
    : worker_(worker),
      settings_(settings),
      metrics_(metrics),
      next_(std::move(next)),
      admission_(shape_of(settings), limits_of(settings)),
      splitter_(shape_of(settings), limits_of(settings)) {}

BatchLayer::~BatchLayer() = default;

ResponseHandle BatchLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    if (request->context.batch_group.empty()) return next_->handle(request, sink);
    return ResponseHandle(new Part(*this, request, sink));
}

// ---- queues -----------------------------------------------------------------------------------------------

Ref<BatchLayer::Group> BatchLayer::group_for(std::string key) {
    if (const auto found = groups_.find(key); found != groups_.end()) return found->second;
    if (groups_.size() >= kGroupsMax) return {};
    Ref<Group> group(new Group(std::move(key), {.items_max = settings_.max_items,
                                                .bytes_max = settings_.max_bytes,
                                                .linger = settings_.linger,
                                                .in_flight_max = settings_.max_in_flight,
                                                .waiting_max = kWaitingMax}));
    groups_.emplace(group->key, group);
    return group;
}

void BatchLayer::changed(const Ref<Group>& group) {
    if (!std::exchange(group->changed, true)) changed_.push_back(group);
    worker_.loop().add_turn_end(*this);
}

void BatchLayer::Group::set_stalled(bool now) {
    if (std::exchange(stalled, now) == now) return;
    for (const auto& [id, part] : waiting)
        part->sink().on_progress(now ? Progress::kWaiting : Progress::kSending);
}

void BatchLayer::on_turn_end() {
    while (Part* const part = failing_.front()) {
        part->leave_list();
        part->fail_now();
    }
    for (const Ref<Group>& group : std::exchange(changed_, {}))
        send_from(group);
    arm();
}

void BatchLayer::on_timeout(Instant) {
    for (const auto& [key, group] : groups_)
        changed(group);
}

void BatchLayer::arm() {
    if (settings_.linger == Duration(0)) return;  // no part has a deadline
    std::optional<Instant> first;
    for (const auto& [key, group] : groups_) {
        if (const std::optional<Instant> due = group->queue.next_deadline())
            first = std::min(first.value_or(*due), *due);
    }
    if (first) {
        worker_.loop().timers().schedule(*this, *first);
    } else {
        worker_.loop().cancel(*this);
    }
}

void BatchLayer::send_from(const Ref<Group>& group) {
    group->changed = false;
    policy::BatchQueue& queue = group->queue;
    for (auto ids = queue.next(worker_.loop().now()); !ids.empty(); ids = queue.next(worker_.loop().now())) {
        metrics_.waiting->add(-static_cast<std::int64_t>(ids.size()));
        (new Batch(Ref<BatchLayer>(this), group, ids))->begin();
    }
    if (!group->changed && queue.waiting() == 0 && queue.calls_in_flight() == 0) groups_.erase(group->key);
}

// ---- a part -----------------------------------------------------------------------------------------------

BatchLayer::Part::Part(BatchLayer& layer, const Ref<Request>& from, ResponseSink& sink)
    : ResponseSource(layer.worker_.loop(), sink),
      request(from),
      layer_(&layer),
      body_in_(*this, from, sink, layer.settings_.max_bytes.value),
      id_(policy::MemberId{layer.next_id_++}) {}

policy::BatchQueue::Member BatchLayer::Part::member() const {
    return {id_, item.bytes_in_call(layer_->settings_.format), item.count};
}

void BatchLayer::Part::on_body_refused(bool too_large) {
    if (too_large && layer_->settings_.keeps_format()) return send_alone();
    fail({too_large ? Failure::kBatchMemberTooLarge : Failure::kBatchFull});
}

void BatchLayer::Part::on_whole_body() {
    auto decision = layer_->admission_.decide(request->body.text());
    using BatchFit = policy::BatchAdmission::BatchFit;
    if (decision.fit == BatchFit::kRefused) return fail({Failure::kBatchMember, std::move(decision.reason)});
    if (decision.fit == BatchFit::kBypass) return send_alone();
    item = std::move(decision.item);
    queue(decision.rest);
}

void BatchLayer::Part::send_alone() {
    item = {};
    own_ = layer_->next_->handle(request, sink());
    own_->start();
}

void BatchLayer::Part::queue(std::string_view rest) {
    // The size keeps a field's value from imitating the rest of a body.
    group_ = layer_->group_for(
        std::to_string(rest.size()).append(":").append(rest).append(request->context.batch_group));
    if (!group_) return send_alone();
    using Arrival = policy::BatchQueue::Arrival;
    const Arrival arrival = group_->queue.arrive(member(), layer_->worker_.loop().now());
    layer_->changed(group_);  // also removes an empty queue
    if (arrival != Arrival::kQueued) return on_body_refused(arrival == Arrival::kTooLarge);
    begin_waiting();
    // The item replaces the body. A guarded request keeps its body, because it may have to go to another
    // leader.
    if (request->branch != Request::Branch::kLeader) request->body.release_copy();
}

void BatchLayer::Part::begin_waiting() {
    layer_->metrics_.waiting->add(1);
    group_->waiting.emplace(id_, this);
    sink().on_progress(group_->stalled ? Progress::kWaiting : Progress::kSending);
}

void BatchLayer::Part::enter(Batch& batch) {
    batch_ = &batch;
    request->context.flags.set(filters::Flag::kBT);
}

void BatchLayer::Part::withdraw() {
    leave_list();
    body_in_.stop();
    if (group_ && group_->waiting.erase(id_) != 0) {
        group_->queue.cancel_request(id_);
        layer_->metrics_.waiting->add(-1);
        layer_->changed(group_);
    }
    if (Batch* const batch = std::exchange(batch_, nullptr)) batch->abandon(*this);
}

void BatchLayer::Part::cancel() {
    own_.reset();
    withdraw();
}

void BatchLayer::Part::read_disable() {
    if (own_) own_->read_disable();
    if (batch_) batch_->read_disable();
}

void BatchLayer::Part::read_enable() {
    if (own_) return own_->read_enable();
    if (batch_) batch_->read_enable();
}

void BatchLayer::Part::expire() {
    if (own_) {
        own_->expire();
    } else if (batch_ && batch_->sent() && request->owns_key()) {
        batch_->time_out(*this, {Failure::kRouteTimeout, {}, {}, true});
    } else {
        fail({Failure::kRouteTimeout});
    }
}

// An earlier call with this part may have been executed, even if a later call was never sent.
void BatchLayer::Part::fail(Failed failed) {
    failed.may_have_executed |= sent_ || (batch_ && batch_->sent());
    withdraw();
    take_sink().on_failed(failed);
}

void BatchLayer::Part::note_other_attempts() {
    request->other_attempt_sent = sent_ || batch_->other_attempt_sent();
}

void BatchLayer::Part::deliver(int status, const std::string& head, std::string_view body) {
    note_other_attempts();
    detach_from_call();
    http::StoredHead kept;
    if (!kept.parse(head, status))
        return fail(
            {Failure::kBatchResponse, "The head of this request's response is not valid HTTP.", {}, true});
    deliver_stored(*this, kept, body, has_no_body(*request, status));
}

void BatchLayer::Part::end_response(std::span<const http::Field> trailers) {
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
    begin_waiting();
}

}  // namespace outrider::proxy
