#include "proxy/request/batch_layer.h"

#include <algorithm>

#include "base/bytes.h"
#include "base/check.h"
#include "filters/idempotency/rules/not_executed.h"
#include "filters/policy/retry.h"
#include "proxy/request/stored_response.h"
#include "proxy/request/whole_body.h"
#include "proxy/worker.h"

namespace outrider::proxy {

using policy::BatchQueue;
using policy::MemberId;

namespace {

constexpr std::string_view kRefusedWithOthers =
    "The application gave this status to a batch of several requests. Its response body is withheld, "
    "because it may quote other clients' requests.";

policy::BatchFormat format_of(config::BatchFormat format) {
    switch (format) {
        case config::BatchFormat::kJsonArray:
            return policy::BatchFormat::kJsonArray;
        case config::BatchFormat::kNdjson:
            return policy::BatchFormat::kNdjson;
        case config::BatchFormat::kJsonRpc:
            return policy::BatchFormat::kJsonRpc;
        default:
            break;
    }
    return policy::BatchFormat::kJsonArray;
}

policy::FormatLimits limits_of(const config::BatchSettings& settings) {
    policy::FormatLimits limits;
    limits.member_bytes_max = settings.max_bytes;
    limits.response_bytes_max = Bytes{BatchLayer::kResponseMax};
    return limits;
}

policy::BatchLimits queue_limits(const config::BatchSettings& settings) {
    policy::BatchLimits limits;
    limits.items_max = settings.max_items;
    limits.bytes_max = settings.max_bytes;
    limits.linger = settings.linger;
    limits.waiting_max = BatchLayer::kWaitingMax;
    return limits;
}

// Formats a head as http::serialize_head() does.
std::string head_text(int status, std::string_view content_type,
                      std::span<const std::pair<std::string, std::string>> fields) {
    std::string out(http::reason_phrase(status));
    out += "\r\n";
    const auto line = [&out](std::string_view name, std::string_view value) {
        out.append(name).append(": ").append(value).append("\r\n");
    };
    bool typed = content_type.empty();
    for (const auto& [name, value] : fields) {
        typed |= iequals(name, "Content-Type");
        line(name, value);
    }
    if (!typed) line("Content-Type", content_type);
    return out;
}

}  // namespace

// Represents one client request that is in a batch or waits for one.
class BatchLayer::Part final : public RefCounted, public ResponseSource, private WholeBody::Owner {
  public:
    Part(BatchLayer& layer, const Ref<Request>& from, ResponseSink& sink)
        : request(from),
          layer_(&layer),
          sink_(&sink),
          held_by_sink_(this),
          body_in_(*this, from, sink, layer.settings_.max_bytes.value) {}
    ~Part() override;

    void start() override { body_in_.start(); }
    void pause() override {
        if (own_) own_->pause();
    }
    void resume() override {
        if (own_) own_->resume();
    }
    void expire() override;

    bool has_sink() const { return sink_ != nullptr; }
    // True while a client waits for this part's response.
    bool awaited() const { return has_sink() && !request->late; }
    ResponseSink& sink() { return *sink_; }
    MemberId id() const { return id_; }
    void enter(const Ref<Batch>& batch);
    void deliver(int status, const std::string& head, std::string_view body);
    void fail(Failed failed);
    // These two take effect at the end of the turn: the part fails, or is sent in a call of its own.
    void fail_later(const Failed& failed);
    void send_alone_later();
    void run_deferred();
    Instant ends_by() const {
        const filters::Context& context = request->context;
        return context.time_left ? request->began + *context.time_left : Instant::max();
    }

    const Ref<Request> request;
    policy::BatchItem item;

  private:
    void leave() override;
    void on_whole_body() override;
    void on_body_refused(bool too_large) override;
    void leave_call();
    void send_alone();
    void queue();
    // Takes the part out of its queue or its call.
    void withdraw();

    const Ref<BatchLayer> layer_;
    ResponseSink* sink_;  // null once released or finished
    Ref<Part> held_by_sink_;
    WholeBody body_in_;
    // Identifies the part in its group's queue and in the call made from that queue.
    MemberId id_{};
    Ref<Batch> batch_;
    // A part that does not fit a batch gets a call of its own.
    ResponseHandle own_;
    // True if an earlier call that contained this part was sent.
    bool sent_ = false;
    std::optional<Failed> failure_;
};

// Holds one upstream call and its buffered response.
class BatchLayer::Batch final : public RefCounted, private ResponseSink, private Timer {
  public:
    Batch(const Ref<BatchLayer>& layer, std::string group, std::vector<Ref<Part>> parts)
        : layer_(layer), group_(std::move(group)), parts_(std::move(parts)), held_by_call_(this) {}

    // `queued` is the call's id in the group's queue. It has no value when one part of a failed call is
    // retried alone.
    void begin(std::optional<policy::CallId> queued);
    void abandon(const Part& part);
    // Tells a part that its client's time is over. The call must have been sent.
    void time_out(Part& part, const Failed& failed);
    bool sent() const { return request_->sent && !not_executed_; }
    bool other_attempt_sent() const { return request_->other_attempt_sent; }

  private:
    void on_progress(Progress progress) override {
        if (queued_) layer_->set_stalled(group_, progress == Progress::kWaiting);
        for (const Ref<Part>& part : parts_)
            if (part->has_sink()) part->sink().on_progress(progress);
    }
    void on_informational(http::ResponseHead&) override {}
    void on_head(http::ResponseHead& head) override;
    void on_body(std::span<const std::string_view> slices, SliceLifetime valid) override;
    void on_end(std::span<const http::Field> trailers) override;
    void on_failed(const Failed& failed) override;
    void on_overdue(const Failed& failed) override;
    bool blocked() const override { return false; }
    std::size_t response_limit() const override { return uv::TcpStream::kRead; }
    void on_timeout(Instant now) override;
    void compose();
    void expire_unless_awaited();
    void leave_queue();
    void copy_log_fields(const Part& part) const;
    void on_rejected();
    void split_response();
    // Returns a reference that keeps the batch alive until the caller is done.
    Ref<Batch> end_call();

    const Ref<BatchLayer> layer_;
    const std::string group_;
    std::vector<Ref<Part>> parts_;
    Ref<Batch> held_by_call_;
    // The call's head refers to fields that filters added to this request.
    Ref<Request> head_owner_;
    Ref<Request> request_;
    ResponseHandle call_;
    std::optional<policy::CallId> queued_;
    int status_ = 0;
    std::string content_type_;
    std::vector<std::pair<std::string, std::string>> retry_after_;  // the field, if any
    bool not_executed_ = false;                                     // per its only attempt's status
    std::string response_body_;
};

BatchLayer::BatchLayer(Worker& worker, const config::BatchSettings& settings, const BatchMetrics& metrics,
                       Ref<Layer> next)
    : worker_(worker),
      settings_(settings),
      format_(format_of(settings.format)),
      metrics_(metrics),
      next_(std::move(next)),
      admission_(limits_of(settings)),
      splitter_(limits_of(settings)) {}

BatchLayer::~BatchLayer() = default;

ResponseHandle BatchLayer::handle(const Ref<Request>& request, ResponseSink& sink) {
    if (request->context.batch_group.empty()) return next_->handle(request, sink);
    return ResponseHandle(new Part(*this, request, sink));
}

// ---- queues -----------------------------------------------------------------------------------------------

void BatchLayer::changed(const std::string& group) {
    if (std::find(changed_.begin(), changed_.end(), group) == changed_.end()) changed_.push_back(group);
    worker_.loop().add_turn_end(*this);
}

void BatchLayer::defer(const Ref<Part>& part) {
    deferred_.push_back(part);
    worker_.loop().add_turn_end(*this);
}

// Parts in the queue behind a call that waits for an endpoint wait for that endpoint, too.
void BatchLayer::set_stalled(const std::string& group, bool stalled) {
    if (stalled ? !stalled_.insert(group).second : stalled_.erase(group) == 0) return;
    for (const auto& [id, part] : waiting_) {
        if (part->request->context.batch_group == group)
            part->sink().on_progress(stalled ? Progress::kWaiting : Progress::kSending);
    }
}

void BatchLayer::on_turn_end() {
    const Ref<BatchLayer> self(this);
    for (const Ref<Part>& part : std::exchange(deferred_, {}))
        if (part->has_sink()) part->run_deferred();
    for (const std::string& group : std::exchange(changed_, {}))
        send_from(group);
    arm();
}

void BatchLayer::on_timeout(Instant) {
    const uv::Loop::Event event(worker_.loop());
    for (const auto& [group, queue] : groups_)
        changed(group);
}

void BatchLayer::arm() {
    if (settings_.linger == Duration(0)) return;  // no part has a deadline
    std::optional<Instant> first;
    for (const auto& [group, queue] : groups_) {
        const std::optional<Instant> deadline = queue.next_deadline();
        if (deadline && (!first || *deadline < *first)) first = deadline;
    }
    if (first) {
        worker_.loop().timers().schedule(*this, *first);
    } else {
        worker_.loop().cancel(*this);
    }
}

void BatchLayer::send_from(const std::string& group) {
    const auto found = groups_.find(group);
    if (found == groups_.end()) return;
    const Ref<BatchLayer> self(this);
    BatchQueue& queue = found->second;
    while (const auto call = queue.next(worker_.loop().now())) {
        metrics_.waiting->add(-static_cast<std::int64_t>(call->members.size()));
        std::vector<Ref<Part>> parts;
        for (const MemberId id : call->members) {
            const auto part = waiting_.find(id);
            require(part != waiting_.end(), "every queued member must be in waiting_");
            parts.emplace_back(part->second);
            waiting_.erase(part);
        }
        const Ref<Batch> batch(new Batch(self, group, std::move(parts)));
        batch->begin(call->id);
    }
    if (queue.waiting() == 0 && queue.calls_in_flight() == 0) groups_.erase(group);
}

// ---- a part -----------------------------------------------------------------------------------------------

BatchLayer::Part::~Part() = default;

void BatchLayer::Part::on_body_refused(bool too_large) {
    fail({too_large ? Failure::kBatchMemberTooLarge : Failure::kBatchFull, {}, {}, false});
}

void BatchLayer::Part::on_whole_body() {
    auto decision = layer_->admission_.decide(layer_->format_, request->body.text());
    using BatchFit = policy::BatchAdmission::BatchFit;
    if (decision.fit == BatchFit::kRefused) {
        fail({Failure::kBatchMember, std::move(decision.reason), {}, false});
        return;
    }
    if (decision.fit == BatchFit::kMember) {
        item = std::move(decision.item);
        queue();
        return;
    }
    send_alone();
}

void BatchLayer::Part::send_alone() {
    own_ = layer_->next_->handle(request, *sink_);
    own_->start();
}

void BatchLayer::Part::queue() {
    const std::string group(request->context.batch_group);
    auto found = layer_->groups_.find(group);
    if (found == layer_->groups_.end()) {
        if (layer_->groups_.size() >= kGroupsMax) {
            send_alone();
            return;
        }
        found = layer_->groups_.emplace(group, BatchQueue(queue_limits(layer_->settings_))).first;
    }
    id_ = MemberId{layer_->next_id_++};
    // Batch::on_rejected() decides after which statuses a part with a key is retried.
    const bool repeatable = request->owns_key() || request->repeatable.value_or(false);
    const auto arrival =
        found->second.arrive({id_, item.bytes_in_call(), repeatable}, layer_->worker_.loop().now());
    layer_->changed(group);  // also removes an empty queue
    if (arrival != BatchQueue::Arrival::kQueued) {
        on_body_refused(arrival == BatchQueue::Arrival::kTooLarge);
        return;
    }
    layer_->metrics_.waiting->add(1);
    layer_->waiting_.emplace(id_, this);
    if (layer_->stalled_.contains(group)) sink_->on_progress(Progress::kWaiting);
    // The item replaces the body. A guarded request keeps its body, because it may have to go to another
    // leader.
    if (request->branch != Request::Branch::kLeader) request->body.release_copy();
}

void BatchLayer::Part::enter(const Ref<Batch>& batch) {
    batch_ = batch;
    request->context.flags.set(filters::Flag::kBT);
}

void BatchLayer::Part::withdraw() {
    const bool waited = layer_->waiting_.erase(id_) != 0;
    if (waited || batch_) {
        const std::string group(request->context.batch_group);
        if (const auto found = layer_->groups_.find(group); found != layer_->groups_.end()) {
            if (found->second.leave(id_) == BatchQueue::Left::kRemoved) layer_->metrics_.waiting->add(-1);
            layer_->changed(group);
        }
    }
    if (const Ref<Batch> batch = std::move(batch_)) batch->abandon(*this);
}

void BatchLayer::Part::leave() {
    const Ref<Part> self = std::move(held_by_sink_);
    sink_ = nullptr;
    body_in_.stop();
    own_.reset();
    withdraw();
}

void BatchLayer::Part::expire() {
    if (own_) {
        own_->expire();
    } else if (batch_ && batch_->sent() && request->owns_key()) {
        batch_->time_out(*this, {Failure::kRouteTimeout, {}, {}, true});
    } else if (sink_ != nullptr) {
        fail({Failure::kRouteTimeout, {}, {}, false});
    }
}

// An earlier call with this part may have been executed, even if a later call was never sent.
void BatchLayer::Part::fail(Failed failed) {
    const Ref<Part> self(this);
    failed.may_have_executed |= sent_ || (batch_ && batch_->sent());
    ResponseSink* const sink = std::exchange(sink_, nullptr);
    withdraw();
    sink->on_failed(failed);
}

// Delivers this part's response, or the response to the whole batch. `head` has the format of
// http::serialize_head().
void BatchLayer::Part::deliver(int status, const std::string& head, std::string_view body) {
    const Ref<Part> self(this);
    request->other_attempt_sent = sent_ || batch_->other_attempt_sent();
    leave_call();
    http::StoredHead kept;
    if (!kept.parse(head, status)) {
        fail({Failure::kBatchResponse,
              "The head of this request's part of the response is not valid HTTP.",
              {},
              true});
        return;
    }
    deliver_stored(*std::exchange(sink_, nullptr), kept, body, has_no_body(*request, status));
}

// Leaves the finished call, but remembers whether that call may have been executed.
void BatchLayer::Part::leave_call() {
    sent_ |= batch_->sent();
    batch_.reset();
}

void BatchLayer::Part::fail_later(const Failed& failed) {
    leave_call();
    failure_ = failed;
    layer_->defer(Ref<Part>(this));
}

void BatchLayer::Part::send_alone_later() {
    leave_call();
    layer_->defer(Ref<Part>(this));
}

void BatchLayer::Part::run_deferred() {
    if (failure_) {
        fail(*failure_);
        return;
    }
    const Ref<Batch> batch(new Batch(layer_, std::string(request->context.batch_group), {Ref<Part>(this)}));
    batch->begin({});
}

// ---- a call -----------------------------------------------------------------------------------------------

void BatchLayer::Batch::begin(std::optional<policy::CallId> queued) {
    const Ref<Batch> self(this);
    queued_ = queued;
    layer_->metrics_.size->observe(parts_.size());
    const Part* longest = parts_.front().get();
    for (const Ref<Part>& part : parts_) {
        part->enter(self);
        if (part->ends_by() > longest->ends_by()) longest = part.get();
    }
    head_owner_ = longest->request;
    request_ = layer_->worker_.new_request();
    request_->copy_head(*head_owner_);
    // Drops the fields that belong to one part. An idempotency key covers only its own request, and this
    // layer cannot decompress the response.
    const auto& idempotency = request_->route->settings->idempotency;
    for (http::FieldRef& f : request_->head().all()) {
        const std::string_view name = request_->head().name(f);
        f.dropped |= f.id == http::FieldId::kContentType || f.id == http::FieldId::kTrailer ||
                     f.id == http::FieldId::kExpect || iequals(name, "Accept-Encoding") ||
                     (idempotency && idempotency->key_in_field(name));
    }
    request_->context.edits.added.add("Content-Type", policy::batch_content_type(layer_->format_));
    request_->context.target = layer_->settings_.path;
    request_->no_implicit_retry = true;
    compose();
    if (const auto left = request_->time_left(layer_->worker_.loop().now()))
        layer_->worker_.loop().schedule(*this, *left);
    call_ = layer_->next_->handle(request_, *this);
    call_->start();
}

// Builds the call's body from the remaining parts. Must not be called after the body was sent.
void BatchLayer::Batch::compose() {
    std::vector<const policy::BatchItem*> items;
    request_->repeatable = true;
    request_->attempt_end = Instant::max();
    for (const Ref<Part>& part : parts_) {
        items.push_back(&part->item);
        request_->repeatable = *request_->repeatable && part->request->repeatable.value_or(false);
        request_->attempt_end = std::min(request_->attempt_end, part->request->attempt_end);
    }
    request_->body.replace(policy::batch_body(layer_->format_, items));
    http::RequestHead& head = request_->head();
    head.framing = http::Framing::kLength;
    head.content_length = request_->body.size();
}

void BatchLayer::Batch::abandon(const Part& part) {
    if (!call_) return;
    copy_log_fields(part);
    // The part that left may have reported an unknown outcome to its store.
    if (request_->sent) request_->repeatable = false;
    const auto wanted = [](const Ref<Part>& one) { return one->has_sink(); };
    if (std::none_of(parts_.begin(), parts_.end(), wanted)) {
        const Ref<Batch> self = end_call();
        leave_queue();
        return;
    }
    if (!request_->sent) {
        std::erase_if(parts_, [&](const Ref<Part>& one) { return !wanted(one); });
        compose();
    }
    expire_unless_awaited();
}

// A retry that is scheduled already still goes out with this part. The part's key is in flight, and its
// outcome would otherwise stay unknown.
void BatchLayer::Batch::time_out(Part& part, const Failed& failed) {
    request_->late = true;
    copy_log_fields(part);
    part.sink().on_overdue(failed);
    expire_unless_awaited();
}

void BatchLayer::Batch::expire_unless_awaited() {
    if (std::none_of(parts_.begin(), parts_.end(), [](const Ref<Part>& one) { return one->awaited(); }))
        layer_->worker_.loop().schedule(*this, Duration(0));
}

// Lets the group's next call begin.
void BatchLayer::Batch::leave_queue() {
    if (!queued_) return;
    (void)layer_->groups_.at(group_).failed(*std::exchange(queued_, std::nullopt), false);
    layer_->changed(group_);
}

Ref<BatchLayer::Batch> BatchLayer::Batch::end_call() {
    layer_->worker_.loop().cancel(*this);
    call_.reset();
    if (queued_) layer_->set_stalled(group_, false);
    for (const Ref<Part>& part : parts_)
        copy_log_fields(*part);
    return std::move(held_by_call_);
}

// Fills in the part's access-log fields.
void BatchLayer::Batch::copy_log_fields(const Part& part) const {
    part.request->endpoint = request_->endpoint;
    part.request->attempts = request_->attempts;
    part.request->upstream_time = request_->upstream_time;
}

void BatchLayer::Batch::on_timeout(Instant) {
    const uv::Loop::Event event(layer_->worker_.loop());
    call_->expire();
}

void BatchLayer::Batch::on_head(http::ResponseHead& head) {
    status_ = head.status;
    content_type_ = head.value_of(http::FieldId::kContentType);
    if (const http::FieldRef* field = head.find("Retry-After"))
        retry_after_ = {{"Retry-After", std::string(head.value(*field))}};
}

void BatchLayer::Batch::on_body(std::span<const std::string_view> slices, SliceLifetime) {
    for (const std::string_view s : slices) {
        const bool fits = response_body_.size() + s.size() <= kResponseMax;
        if (!fits || !request_->reserve_bytes(s.size())) {
            on_failed({Failure::kBatchResponse,
                       fits ? "Too many response bytes are buffered already."
                            : "The response to the batch is larger than 8 MiB.",
                       {},
                       true});
            return;
        }
        response_body_.append(s);
    }
}

// Without a response to split, all parts fail alike.
void BatchLayer::Batch::on_failed(const Failed& failed) {
    const Ref<Batch> self = end_call();
    leave_queue();
    for (const Ref<Part>& part : parts_)
        if (part->has_sink()) part->fail_later(failed);
}

void BatchLayer::Batch::on_overdue(const Failed& failed) {
    const Ref<Batch> self(this);
    leave_queue();
    for (const Ref<Part>& part : parts_) {
        if (part->awaited()) part->request->owns_key() ? time_out(*part, failed) : part->fail(failed);
    }
}

void BatchLayer::Batch::on_end(std::span<const http::Field>) {
    const Ref<Batch> self = end_call();
    const bool good = status_ / 100 == 2;
    good ? split_response() : on_rejected();
}

// Handles a non-2xx status. After a rejection or a status that the route retries, parts with a key are
// retried one by one.
void BatchLayer::Batch::on_rejected() {
    const Request& request = *request_;
    const config::RouteSettings& route = *request.route->settings;
    not_executed_ = request.owns_key() && !request.other_attempt_sent &&
                    request.not_executed(status_, !retry_after_.empty(), {});
    // Unless it was rejected, the call may have taken effect, and a key alone allows no retry.
    const bool worth_retry =
        status_ / 100 == 4 || (route.retry && policy::status_listed(request.route->retry, status_));
    const bool split =
        parts_.size() > 1 && layer_->settings_.atomic &&
        (route.safe || route.upstream_deduplicates ? worth_retry : idempotency::is_rejection(status_));
    std::vector<MemberId> one_by_one;
    if (queued_) {
        one_by_one = layer_->groups_.at(group_).failed(*queued_, split).one_by_one;
        layer_->changed(group_);
    }
    // The body may quote any item, so only a request that was alone in its call may see it.
    if (parts_.size() > 1) {
        content_type_ = "application/problem+json";
        response_body_ = problem_json({{}, status_, kRefusedWithOthers, {}, {}, {}});
    }
    const std::string head = head_text(status_, content_type_, retry_after_);
    for (const Ref<Part>& part : parts_) {
        if (!part->has_sink()) continue;
        if (split && part->request->late) {
            // No call begins for a late part, and the status may be another part's fault.
            part->fail({Failure::kRouteTimeout});
        } else if (std::find(one_by_one.begin(), one_by_one.end(), part->id()) != one_by_one.end()) {
            part->send_alone_later();
        } else {
            part->deliver(status_, head, response_body_);
        }
    }
}

void BatchLayer::Batch::split_response() {
    std::vector<const policy::BatchItem*> items;
    for (const Ref<Part>& part : parts_)
        items.push_back(&part->item);
    const auto split =
        layer_->splitter_.split(layer_->format_, layer_->settings_.envelope, items, response_body_);
    if (queued_) {
        split ? layer_->groups_.at(group_).finished(*queued_)
              : (void)layer_->groups_.at(group_).failed(*queued_, false);
        layer_->changed(group_);
    }
    for (std::size_t i = 0; i < parts_.size(); ++i) {
        Part& part = *parts_[i];
        if (!part.has_sink()) continue;
        if (!split) {
            part.fail_later({Failure::kBatchResponse, split.error(), {}, true});
            continue;
        }
        const policy::BatchSplitter::Part& result = split->parts[i];
        if (!result.error.empty()) {
            part.fail({Failure::kBatchResponse, result.error, {}, true});
            continue;
        }
        const std::string body = result.joined();
        part.deliver(result.status,
                     head_text(result.status, body.empty() ? "" : "application/json", result.fields), body);
    }
}

}  // namespace outrider::proxy
