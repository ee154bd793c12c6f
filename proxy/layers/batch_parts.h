// Declares the inner classes of BatchLayer, for batch_layer.cc (queues and parts) and batch_call.cc (calls).
#pragma once

#include <string>
#include <utility>
#include <vector>

#include "base/member_timer.h"
#include "proxy/layers/batch_layer.h"
#include "proxy/layers/whole_body.h"

namespace outrider::proxy {

struct BatchLayer::Group final : RefCounted {
    Group(std::string text, const policy::BatchLimits& limits) : key(std::move(text)), queue(limits) {}
    // Tells the waiting parts whether they wait for an endpoint, as the call before them does.
    void set_stalled(bool is_stalled);
    // A part must be waiting.
    policy::BatchQueue::Endpoints endpoints() const;

    const std::string key;
    policy::BatchQueue queue;
    std::unordered_map<policy::MemberId, Part*> waiting;
    CallEndpoints calls;      // those that hold the queue
    std::size_t batches = 0;  // their parts may still return
    bool stalled = false;
    bool changed = false;  // is in changed_
};

// Represents one client request that is in a batch or waits for one.
class BatchLayer::Part final : public ResponseSource, public Linked, private WholeBody::Owner {
  public:
    Part(BatchLayer& layer, const Ref<Request>& from, ResponseSink& sink);

    void start() override { request_body_.start(); }
    void read_disable() override;
    void read_enable() override;
    void expire() override;

    policy::BatchQueue::Member member() const;

    void enter(Batch& batch, policy::BatchOutcome outcome);
    // Sends the item in a batch of one, outside the queue.
    void skip_queue(policy::BatchOutcome why);
    // Must precede the response's head.
    void record_other_attempts();
    // These five end the part's time in its call. `head` has the format of http::serialize_head().
    void deliver(int status, const std::string& head, std::string_view body);
    void end_response(std::span<const http::Field> trailers);
    void wait_again();  // the caller queues member()
    void fail(Failed failed);
    void fail_later(const Failed& failed);
    // The end of the turn calls this after fail_later().
    void fail_now() { fail(failure_); }

    const Ref<Request> request;
    policy::BatchItem item;    // moves into its batch
    std::uint64_t target = 0;  // see proof_of()

  private:
    void cancel() override;
    void on_whole_body() override;
    void on_body_refused(bool too_large) override;
    void detach_from_call();
    void on_queue_deadline() { fail({Failure::kRouteTimeout}); }
    std::string_view content_encoding() const { return request->head().value_of("Content-Encoding"); }
    void send_alone(policy::BatchOutcome why);
    void queue(std::string_view rest);
    void begin_waiting();
    // Takes the part out of its queue or its call.
    void withdraw();

    const Ref<BatchLayer> layer_;
    WholeBody request_body_;
    MemberTimer<&Part::on_queue_deadline> queue_deadline_{*this};
    const policy::MemberId id_;
    Ref<Group> group_;
    Batch* batch_ = nullptr;
    // A part that does not fit a batch goes on as an ordinary request.
    ResponseHandle unbatched_call_;
    // True if an earlier call that contained this part may have been executed.
    bool sent_ = false;
    bool counted_ = false;
    Failed failure_;
};

// Holds one upstream call and its buffered response. If the call has one part and the format of a request,
// the response passes through unchanged instead. The batch is freed after the event in which its call ends,
// or in which its last part leaves.
class BatchLayer::Batch final : private uv::DeferredDeletable, private ResponseSink {
  public:
    // `group` is null for a batch of one that skips the queue.
    Batch(const Ref<BatchLayer>& layer, const Ref<Group>& group, std::span<Part* const> parts,
          policy::BatchOutcome outcome);

    void begin();
    void abandon(const Part& part);
    // Tells a part that its client's time is over. The call must have been sent.
    void time_out(Part& part, const Failed& failed);
    void read_disable();
    void read_enable();
    bool sent() const { return request_->sent && !not_executed_; }
    bool other_attempt_sent() const { return request_->other_attempt_sent; }

  private:
    // Holds one request's share of the call. After the call was sent, a slot stays when its part leaves.
    struct Slot {
        Part* part;  // null: it has left
        Ref<Request> request;
        policy::BatchItem item;
        std::uint64_t target;
        // True while a client waits for this part's response.
        bool awaited() const { return part != nullptr && !request->late; }
    };

    void on_progress(Progress progress) override;
    void on_informational(http::ResponseHead&) override {}
    void on_head(http::ResponseHead& head) override;
    void on_body(std::span<const std::string_view> slices, SliceLifetime valid) override;
    void on_end(std::span<const http::Field> trailers) override;
    void on_failed(const Failed& failed) override;
    void on_overdue(const Failed& failed) override;
    bool blocked() const override;
    std::size_t response_limit() const override;
    void on_call_deadline();

    bool passes_through() const { return slots_.size() == 1 && layer_->settings_.keeps_format(); }
    Part& only_part() const { return *slots_.front().part; }
    std::vector<const policy::BatchItem*> items() const;
    void write_head();
    void compose_body();
    void expire_unless_awaited();
    void unblock_queue();
    void copy_log_fields(Request& to) const;
    // The caller must then end the time in this call of each part that is left.
    void end_call();

    using Fields = std::vector<std::pair<std::string, std::string>>;
    std::string head_text(int status, std::string_view content_type, const Fields& own) const;
    void deliver_to_all(std::string_view content_type, std::string_view body);
    void fail_all(const Failed& failed);
    void on_refused();
    void send_halves();
    bool inflate_response();
    void record_proof(bool split);
    void check_lone_response();
    void split_response();

    const Ref<BatchLayer> layer_;
    const Ref<Group> group_;
    std::vector<Slot> slots_;
    // The call's head refers to fields that filters added to this request.
    Ref<Request> head_owner_;
    Ref<Request> request_;
    ResponseHandle call_;
    MemberTimer<&Batch::on_call_deadline> call_deadline_{*this};
    const Instant began_;
    std::size_t queued_size_;  // 0: not holding the queue
    bool not_executed_ = false;
    int status_ = 0;
    Fields fields_;  // those that every client gets
    std::string content_encoding_;
    std::string response_body_;
    bool body_truncated_ = false;  // only if it passes through
};

}  // namespace outrider::proxy
