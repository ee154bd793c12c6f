// Declares the inner classes of BatchLayer, for batch_layer.cc (queues and parts) and batch_call.cc (calls).
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "proxy/layers/batch_layer.h"
#include "proxy/layers/whole_body.h"

namespace outrider::proxy {

struct BatchLayer::Group final : RefCounted {
    Group(std::string text, const policy::BatchLimits& limits) : key(std::move(text)), queue(limits) {}
    // Tells the waiting parts whether they wait for an endpoint, as the call before them does.
    void set_stalled(bool now);

    const std::string key;
    policy::BatchQueue queue;
    std::unordered_map<policy::MemberId, Part*> waiting;
    bool stalled = false;
    bool changed = false;  // is in changed_
};

// Represents one client request that is in a batch or waits for one.
class BatchLayer::Part final : public RefCounted, public ResponseSource, private WholeBody::Owner {
  public:
    Part(BatchLayer& layer, const Ref<Request>& from, ResponseSink& sink);
    ~Part() override;

    void start() override { body_in_.start(); }
    void pause() override;
    void resume() override;
    void expire() override;

    bool has_sink() const { return sink_ != nullptr; }
    // True while a client waits for this part's response.
    bool awaited() const { return has_sink() && !request->late; }
    ResponseSink& sink() { return *sink_; }
    policy::BatchQueue::Member member() const;
    Instant ends_by() const {
        const filters::Context& context = request->context;
        return context.time_left ? request->began + *context.time_left : Instant::max();
    }

    void enter(const Ref<Batch>& batch);
    // Must precede the response's head.
    void note_other_attempts();
    // These five end the part's time in its call. `head` has the format of http::serialize_head().
    void deliver(int status, const std::string& head, std::string_view body);
    void end_response(std::span<const http::Field> trailers);
    void wait_again();  // the caller queues member()
    void fail(Failed failed);
    void fail_later(const Failed& failed);
    // The end of the turn calls this after fail_later().
    void fail_now() { fail(failure_); }

    const Ref<Request> request;
    policy::BatchItem item;

  private:
    void leave() override;
    void on_whole_body() override;
    void on_body_refused(bool too_large) override;
    void leave_call();
    void send_alone();
    void queue(std::string_view rest);
    void begin_waiting();
    // Takes the part out of its queue or its call.
    void withdraw();

    const Ref<BatchLayer> layer_;
    ResponseSink* sink_;  // null once released or finished
    Ref<Part> held_by_sink_;
    WholeBody body_in_;
    const policy::MemberId id_;
    Ref<Group> group_;
    Ref<Batch> batch_;
    // A part that does not fit a batch goes on as an ordinary request.
    ResponseHandle own_;
    // True if an earlier call that contained this part may have been executed.
    bool sent_ = false;
    Failed failure_;
};

// Holds one upstream call and its buffered response. If the call has one part and the format of a request,
// the response passes through unchanged instead.
class BatchLayer::Batch final : public RefCounted, private ResponseSink, private Timer {
  public:
    Batch(const Ref<BatchLayer>& layer, const Ref<Group>& group, std::vector<Ref<Part>> parts);
    ~Batch() override;

    void begin();
    void abandon(const Part& part);
    // Tells a part that its client's time is over. The call must have been sent.
    void time_out(Part& part, const Failed& failed);
    void pause();
    void resume();
    bool sent() const { return request_->sent && !not_executed_; }
    bool other_attempt_sent() const { return request_->other_attempt_sent; }

  private:
    void on_progress(Progress progress) override;
    void on_informational(http::ResponseHead&) override {}
    void on_head(http::ResponseHead& head) override;
    void on_body(std::span<const std::string_view> slices, SliceLifetime valid) override;
    void on_end(std::span<const http::Field> trailers) override;
    void on_failed(const Failed& failed) override;
    void on_overdue(const Failed& failed) override;
    bool blocked() const override;
    std::size_t response_limit() const override;
    void on_timeout(Instant now) override;

    bool passes_through() const { return parts_.size() == 1 && layer_->settings_.keeps_format(); }
    std::vector<const policy::BatchItem*> items() const;
    void write_head();
    void compose();
    void expire_unless_awaited();
    void leave_queue();
    void copy_log_fields(const Part& part) const;
    // Returns a reference that keeps the batch alive until the caller is done.
    Ref<Batch> end_call();

    using Fields = std::vector<std::pair<std::string, std::string>>;
    std::string head_text(int status, std::string_view content_type, const Fields& own) const;
    void deliver_to_all(std::string_view content_type, std::string_view body);
    void fail_all(const Failed& failed);
    void on_refused();
    void send_halves();
    void split_response();

    const Ref<BatchLayer> layer_;
    const Ref<Group> group_;
    std::vector<Ref<Part>> parts_;
    Ref<Batch> held_by_call_;
    // The call's head refers to fields that filters added to this request.
    Ref<Request> head_owner_;
    Ref<Request> request_;
    ResponseHandle call_;
    bool in_flight_ = true;  // for the group's queue
    bool not_executed_ = false;
    int status_ = 0;
    Fields fields_;  // those that every client gets
    std::string content_encoding_;
    std::string response_body_;
};

}  // namespace outrider::proxy
