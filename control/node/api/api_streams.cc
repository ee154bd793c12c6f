// Serves the calls with a sequence of request messages: watches and lease keepalives.
#include <algorithm>
#include <utility>

#include "control/api/operators.h"
#include "control/node/api/handlers.h"
#include "control/node/api/watch_set.h"
#include "control/store/stream_progress.h"

namespace outrider::node {
namespace {

// Limits the number of watches on one stream. All of a stream's watches have to be visited when the client
// requests progress, and when the stream ends.
constexpr std::size_t kStreamWatchesMax = 10'000;

// Splits the input into messages and handles them one at a time. The next message waits while the node works
// on one, or while the client is not reading.
class StreamCall : public ApiCall {
  public:
    using ApiCall::ApiCall;

  protected:
    virtual void on_message(const api::Request& request) = 0;
    // The client has finished sending, and every message has been handled.
    virtual void on_input_done() {}

    void handle_messages();
    bool started() const { return started_; }
    void on_response_drained() override { handle_messages(); }

  private:
    void on_request() final;
    void on_request_body(std::span<const std::string_view> slices) final;
    void on_request_end(std::span<const http::Field> trailers) final;
    void on_refused(const api::Problem& problem) final { end_stream(api::refuse(problem)); }

    void handle(std::string_view message);
    bool busy() const { return waiting() || client_.blocked(); }

    api::MessageSplitter messages_;
    bool started_ = false;
    bool input_ended_ = false;
    bool handling_ = false;  // handle_messages() is running
};

void StreamCall::on_request() {
    started_ = true;
    server_.add_stream(*this);
    if (!accept_head()) return;
    client_.disable_body_timeouts();
    poll_leader();
    if (client_.request_complete()) on_request_end({});
}

void StreamCall::on_request_body(std::span<const std::string_view> slices) {
    if (!active()) return;
    for (const std::string_view slice : slices)
        messages_.add(slice);
    if (!reserve(messages_.pending())) {
        on_refused(api::kTooManyRequests);
        return;
    }
    handle_messages();
}

void StreamCall::on_request_end(std::span<const http::Field>) {
    input_ended_ = true;
    handle_messages();
}

void StreamCall::handle_messages() {
    if (!started_ || !active() || handling_) return;

    handling_ = true;
    const ActiveFlag still_active = active_flag();
    while (!busy()) {
        const auto message = messages_.next(transport_->encoding());
        if (!message) {
            on_refused({api::Code::kInvalidArgument, message.error().message});
            return;
        }
        if (!*message) break;
        handle(**message);
        if (!*still_active) return;
    }
    handling_ = false;
    reserve(messages_.pending());  // the reservation only shrinks

    if (!input_ended_) {
        if (busy()) {
            client_.read_disable_request();
        } else {
            client_.read_enable_request();
        }
        return;
    }

    if (busy()) return;
    if (is_grpc() && messages_.pending() != 0) {
        on_refused({api::Code::kInvalidArgument, "the stream ended in the middle of a message"});
        return;
    }
    on_input_done();
}

void StreamCall::handle(std::string_view message) {
    const auto parsed = api::parse_request(call_, message, transport_->encoding());
    if (const auto* refusal = std::get_if<api::HttpResponse>(&parsed)) {
        end_stream(*refusal);
        return;
    }
    const auto& request = std::get<api::Request>(parsed);
    if (!allowed(request)) {
        on_refused(api::kPermissionDenied);
        return;
    }
    on_message(request);
}

// ---- keepalives ----

class KeepAliveCall final : public StreamCall {
  public:
    using StreamCall::StreamCall;

  private:
    void on_message(const api::Request& request) override {
        lease_ = std::get<api::LeaseKeepAlive>(request).id;
        node().ask_lease(*this, lease_, /*renew=*/true);
    }
    void on_lease(std::int64_t seconds) override {
        // etcd's response for an unknown lease has no TTL.
        write(responder().keep_alive(node().store().revision(), lease_, std::max<std::int64_t>(seconds, 0)));
        handle_messages();
    }
    void on_input_done() override { end_stream(); }

    store::LeaseId lease_;  // of the keepalive in flight
};

// ---- watches ----

// Serves a stream on which the client creates and cancels watches. The watches keep running after the client
// has finished sending its request body.
class WatchCall final : public StreamCall, private WatchSet::Listener {
  public:
    using StreamCall::StreamCall;

  private:
    void on_message(const api::Request& request) override;
    void on_batch(std::int64_t watch_id, const store::WatchBatch& batch) override;
    void on_response_drained() override {
        watches_.resume();
        handle_messages();
    }
    // Abort when the client closes its side. A watch without events writes nothing, so it would not otherwise
    // notice that the client has gone.
    void on_client_ended() override {
        if (started() && active()) abort();
    }
    void release() override { watches_.clear(); }

    void create(const api::WatchCreate& watch);
    void cancel(std::int64_t watch_id);
    void settle_progress(std::int64_t watch_id);
    void notify_progress(bool due);
    store::Revision revision() const { return node().store().revision(); }

    WatchSet watches_{server_, client_, *this};
    std::int64_t next_watch_id_ = 0;
    store::StreamProgress progress_;
};

void WatchCall::on_message(const api::Request& request) {
    if (const auto* created = std::get_if<api::WatchCreate>(&request)) {
        create(*created);
    } else if (const auto* cancelled = std::get_if<api::WatchCancel>(&request)) {
        cancel(cancelled->watch_id);
    } else if (std::holds_alternative<api::WatchProgress>(request)) {
        notify_progress(progress_.request(node().watches(), watches_.all()));
    }
}

void WatchCall::create(const api::WatchCreate& watch) {
    const auto reject = [this](std::string_view reason) {
        write(responder().watch_refused(revision(), reason));
    };
    if (watch.request.empty()) {
        reject(api::kWatchRangeEmpty);
        return;
    }
    if (watch.watch_id != 0 && watches_.all().contains(watch.watch_id)) {
        reject(api::kWatchIdDuplicate);
        return;
    }
    if (watches_.all().size() >= kStreamWatchesMax) {
        reject(api::kWatchesTooMany);
        return;
    }

    std::int64_t id = watch.watch_id;
    if (id == 0) {
        while (watches_.all().contains(next_watch_id_))
            ++next_watch_id_;
        id = next_watch_id_++;
    }
    if (!watches_.add(id, watch.request)) {
        reject(api::kTooManyRequests.text);
        return;
    }
    write(responder().watch_created(revision(), id));
}

void WatchCall::cancel(std::int64_t watch_id) {
    if (!watches_.remove(watch_id)) return;
    write(responder().watch_cancelled(revision(), watch_id));
    settle_progress(watch_id);
}

void WatchCall::on_batch(std::int64_t watch_id, const store::WatchBatch& batch) {
    using Kind = store::WatchBatch::Kind;
    if (batch.kind == Kind::kProgress && progress_.awaits(watch_id)) {
        settle_progress(watch_id);
        return;
    }
    write(server_.batch_text(watch_id, batch, transport_->encoding()));
    if (batch.kind == Kind::kCancelled) settle_progress(watch_id);
}

void WatchCall::settle_progress(std::int64_t watch_id) {
    notify_progress(progress_.settle(node().watches(), node().store(), watches_.all(), watch_id));
}

// Sends the stream's progress notification if it is `due`. Otherwise some watches have yet to report their
// progress (control/store/stream_progress.h), so this schedules a turn of the node to poll them.
void WatchCall::notify_progress(bool due) {
    if (due) {
        write(responder().watch_progress(revision()));
        return;
    }
    node().schedule_turn();
}

}  // namespace

ApiCall* new_watch_call(CallSetup setup) {
    return new WatchCall(std::move(setup));
}

ApiCall* new_keep_alive_call(CallSetup setup) {
    return new KeepAliveCall(std::move(setup));
}

}  // namespace outrider::node
