// An exchange is the client's end of a request. It finds the route, passes the request to the route's
// layers, and writes the response to the client. Exchanges come from their worker's pool.
//
// When the client closes its connection after a whole request, the exchange is detached: it outlives its
// stream until the request is delivered (exchange_delivery.cc).
//
// Invariant: every exchange produces exactly one access-log line and one count. Both are made when its stream
// closes, or when a request that outlives its client ends. They do not wait for a late attempt.
#pragma once

#include <optional>

#include "base/http/server_stream.h"
#include "base/member_timer.h"
#include "proxy/failure/problem.h"
#include "proxy/request/request.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

// Linked puts an exchange into WorkerContext::uploads() while its body arrives, or into
// WorkerContext::detached_exchanges().
class Exchange final : public http::RequestHandler,
                       public Linked,
                       private uv::DeferredDeletable,
                       private ResponseSink {
  public:
    explicit Exchange(WorkerContext& worker) : worker_(worker) {}

    // `listener` belongs to `configuration`.
    void begin(http::ServerStream& client, Ref<Downstream> downstream,
               const Ref<WorkerSnapshot>& configuration, const ListenerEntry& listener);
    // Ends an exchange whose stream is over. It returns to the pool after the event.
    void release();

    // These are for Uploads (uploads.cc). The exchange must not be detached.
    bool awaits_response() const { return !client_->response_started() && !client_->response_finished(); }
    // Returns true if the body has made no progress for Uploads::kStalledAfter, even while reads are
    // disabled.
    bool upload_is_overdue() const;
    std::optional<Instant> stalled_since() const override;
    void begin_upload_window();
    // Responds with 503, which may release this exchange.
    void evict();

  private:
    void destroy() override;

    // The client's side.
    void on_request() override;
    void on_request_body(std::span<const std::string_view> slices) override;
    void on_request_end(std::span<const http::Field> trailers) override;
    std::size_t request_capacity() override { return request_->body.read_limit(); }
    void on_bad_request(int status, const char* reason) override;
    void on_aborted(http::AbortReason reason) override;
    void on_client_ended() override;
    void on_closed() override;
    bool blocks_other_requests() const override;
    void on_response_blocked() override {
        if (response_) response_->read_disable();
    }
    void on_response_drained() override {
        if (response_) response_->read_enable();
    }
    // Fires at the time that arm_timeout() has chosen.
    void on_request_deadline();
    void on_linger_deadline();

    // The response.
    void on_filters_passed() override;
    void on_local_response(const filters::LocalResponse& response) override;
    void on_progress(Progress progress) override;
    void on_informational(http::ResponseHead& head) override;
    void on_head(http::ResponseHead& head) override;
    void on_body(std::span<const std::string_view> slices, SliceLifetime valid) override;
    bool on_early_end(std::span<const http::Field> trailers) override;
    void on_end(std::span<const http::Field> trailers) override;
    void on_failed(const Failed& failed) override;
    bool blocked() const override { return !detached() && client_->blocked(); }
    std::size_t response_limit() const override {
        return detached() ? uv::TcpStream::kRead : client_->response_capacity();
    }

    filters::Context& context() { return request_->context; }
    void prepare_context();
    void identify_caller();
    void refuse_other_service();
    // These three return why the request is refused.
    std::optional<Failed> check_transport();
    std::optional<Failed> check_head();
    std::optional<Failed> check_path();
    void route_request();
    void discard_upload(std::span<const http::Field> trailers);
    bool waits_to_be_sent() const;
    void arm_timeout();
    void fail(const Failed& failed);
    void drain_if_application_is_down();
    void record_ending(const ClientOutcome& client);
    void respond_with_problem(const Problem& problem, const Failed& failed);
    void send_local_response(int status, std::string_view body,
                             http::Framing framing = http::Framing::kLength);

    // gRPC calls (exchange_grpc.cc).
    void begin_grpc_response(http::ResponseHead& head);
    void record_grpc_code(std::optional<grpc::Code> code);
    void fail_grpc(const Problem& problem, int status, std::string_view detail,
                   std::optional<Duration> retry_after);
    void count_grpc(ClientOutcome& client);

    // Requests whose client may have left (exchange_delivery.cc).
    struct Delivery {
        Progress progress = Progress::kSending;
        Instant sent_at{};
        bool filters_passed = false;
        bool client_gone = false;
        bool response_discarded = false;  // while detached
        bool keeps_receiving = false;     // after the response's head
        bool ended_early = false;         // the client has its response
        bool discards_upload = false;     // the source has ended
    };
    bool detached() const { return client_ == nullptr; }
    Instant drop_time() const;
    bool must_deliver() const;
    void schedule_drop();
    void discard_response();
    void drop();

    WorkerContext& worker_;
    http::ServerStream* client_ = nullptr;  // null: detached
    // Records when the body last made progress, and how many of its bytes had arrived by then.
    struct UploadWindow {
        Instant began{};
        std::uint64_t bytes = 0;
    } upload_;
    Delivery delivery_;
    MemberTimer<&Exchange::on_request_deadline> request_deadline_{*this};
    MemberTimer<&Exchange::on_linger_deadline> linger_deadline_{*this};
    MemberTimer<&Exchange::drop> drop_timer_{*this};
    Ref<Request> request_;
    ResponseHandle response_;
};

}  // namespace outrider::proxy
