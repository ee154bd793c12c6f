// A request holds its head, the filters' results, its body and the fields of its access-log line. The
// exchange, the layers and the call share it by reference count. The line is written when the exchange ends.
// For a request that outlives its client, it is written when the last reference is released, unless that
// request is late.
//
// Invariant: a request keeps the configuration under which it began. Nothing that it needs comes from a newer
// one.
#pragma once

#include <optional>
#include <string>
#include <string_view>

#include "base/arena.h"
#include "base/http/grpc.h"
#include "base/http/server_stream.h"
#include "base/list.h"
#include "base/ref.h"
#include "filters/filter.h"
#include "proxy/request/call_hooks.h"
#include "proxy/request/request_body.h"
#include "proxy/snapshot/snapshot.h"
#include "proxy/telemetry/body_hash.h"
#include "proxy/telemetry/traffic_report.h"
#include "proxy/upstream/downstream.h"
#include "proxy/upstream/pipeline.h"

namespace outrider::proxy {

class Endpoint;
class WorkerContext;
struct WorkerSnapshot;

// Describes the exchange from the client's point of view.
struct ClientOutcome {
    int status = 0;  // 0: no complete response
    int head_status = 0;
    std::uint64_t bytes_in = 0;
    std::uint64_t bytes_out = 0;
    Duration took{};
};

// Says where a request is routed. The call of a batch takes this over from one of its requests.
struct RequestRouting {
    Ref<WorkerSnapshot> configuration;  // owns the entries below
    const ListenerEntry* listener = nullptr;
    const RouteEntry* route = nullptr;  // null: none matched
    Instant began{};                    // when its exchange started work
};

// The exchange writes this.
struct RequestClient {
    Ref<Downstream> downstream;   // a batch has none
    Ref<RefCounted> stream_slot;  // see ServerStream::hold_stream_slot()
    // True for another member's poll or a caller's probe, which is neither counted nor logged.
    bool is_poll = false;
    bool from_sidecar = false;  // it named this service
    bool observed = false;      // see Request::begin_observation()
    bool client_ended = false;  // it sent a FIN
    bool got_continue = false;  // the status 100
    Instant last_received{};    // the client's latest bytes
    // Runs from `last_received` until the client gets the head of its response.
    std::optional<Duration> head_wait;
    // Holds the code of a gRPC call and the HTTP status that the code counts as.
    struct GrpcResult {
        grpc::Code code;
        int status;
    };
    std::optional<GrpcResult> grpc_result;
    // The exchange sets this when it ends. A batch has none.
    std::optional<ClientOutcome> client;
    Ending ending;  // complete once `client` is set
};

// The LeaderLayer writes this, on a guarded route.
struct RequestLeadership {
    std::uint32_t partition = 0;  // indexes route->leader_states
    enum class Branch : std::uint8_t { kNone, kLeader, kFollower, kForward };
    Branch branch = Branch::kNone;
    // True if the request goes to the leader's sidecar, which will claim its idempotency key.
    bool forwards_key = false;
};

// The layers say here how a call may send the request, and the call says what it has sent.
struct RequestSending {
    Ref<CallHooks> hooks;  // null for most requests
    // The value of Outrider-Claim, in the arena. It is empty unless the route has on_unknown = "fence".
    std::string_view claim;
    // A request that owns a key is never sent from this time on, when the store may admit another request
    // with the same key.
    std::optional<Instant> attempt_end;
    // True if a sent attempt goes on after a timeout. The sink then gets on_overdue() instead of on_failed().
    bool continues_after_timeout = false;
    // True if a layer buffers the response, and records it as the outcome of the whole request.
    bool response_is_recorded = false;
    // True if a drain, a pause or a reload must let the call finish, even if its response is a stream.
    bool runs_to_completion = false;
    // Overrides retryable(). If it is unset, the method decides.
    std::optional<bool> repeatable;
    // True if the upstream gets the request's key, and executes each key once (`upstream_deduplicates`).
    bool deduplicated = false;
    // A batch avoids the endpoints of the other calls from its queue.
    const CallEndpoints* batch_calls = nullptr;
    bool is_batch = false;  // the BatchLayer made the request
    // True once the store was asked for the request's key. An upload is still incomplete then.
    bool claims_key = false;
    // True for a request with an idempotency key, and for a batch that is not safe. Only [route.retry]
    // resends such a request, unless it is deduplicated. It uses only a connection that is known to be open.
    bool no_implicit_retry = false;
    // True if a store or a shared call goes on with the request after its source was cancelled.
    bool outlives_client = false;
    // True once a client has timed out while the attempt goes on for its key. No further attempt begins.
    bool late = false;
    // True if an attempt may have been executed: a byte was sent, and no response has said otherwise.
    bool sent = false;
    // The same is true for an attempt other than the one whose response was accepted.
    bool other_attempt_sent = false;
    // Each part that makes the request wait sets this, for GET /requests.
    WaitsFor waits_for = WaitsFor::kRequestBody;
};

// The calls write this for the access log.
struct RequestAttempts {
    Ref<Endpoint> endpoint;  // last tried
    std::uint32_t attempts = 0;
    // Runs from the start of the last sent attempt until its response head or its end.
    std::optional<Duration> upstream_time;
};

// One assignment resets all of this when a request returns to its pool, so nothing leaks to the next client.
struct RequestState : RequestRouting, RequestClient, RequestLeadership, RequestSending, RequestAttempts {
  private:
    friend class Request;
    http::RequestHead head_;  // empty until the exchange ends
    std::size_t reserved_ = 0;
    bool counted_ = false;
};

// A new member belongs into a part of RequestState, unless it keeps memory for the next request.
// Linked puts a routed request into WorkerContext::open_requests().
class Request final : public RefCounted, public Linked, public RequestState {
  public:
    explicit Request(WorkerContext& worker);
    ~Request() override;

    filters::Context context;
    Arena arena;
    RequestBody body;
    BodyHash body_hash;  // only while `observed`

    uv::Loop& loop() const;
    http::RequestHead& head() { return *context.request; }
    const http::RequestHead& head() const { return *context.request; }
    void set_route(const RouteEntry& entry);
    // Returns to an earlier context, and forgets all calls since. None of them may have had an effect.
    void restart_from(const filters::Context& earlier);
    const config::ClusterSettings& cluster() const;
    const Ref<WorkerCluster>& worker_cluster() const;
    // The protocol in which the request goes to a cluster. gRPC needs HTTP/2, and an upgrade needs HTTP/1.1.
    config::Protocol protocol(const config::ClusterSettings& to) const {
        if (context.grpc) return config::Protocol::kHttp2;
        return head().upgrade ? config::Protocol::kHttp1 : to.protocol;
    }
    Duration read_timeout(const config::ClusterSettings& to) const {
        return context.skips_default_timeouts() && !to.read_timeout_given ? Duration(0) : to.read_timeout;
    }
    // The counters of the route's policies. The request must have a route.
    const PolicyMetrics& policy_metrics() const;
    // Returns the time until the response must have ended, or no value without a limit.
    std::optional<Duration> time_left(Instant now) const {
        if (!context.time_left) return {};
        return *context.time_left - (now - began);
    }
    // Returns the time that the deadline fields give the upstream. The response for a key is still useful
    // after the client's timeout.
    std::optional<Duration> upstream_time_left(Instant now) const {
        return attempt_end ? *attempt_end - now : time_left(now);
    }
    // A gRPC server ends a call at the deadline that we sent, perhaps just before our own timer does. Servers
    // round to milliseconds.
    bool at_grpc_deadline(Instant now) const {
        constexpr Duration kRounding = std::chrono::milliseconds(2);
        return context.grpc && upstream_time_left(now).value_or(Duration::max()) < kRounding;
    }
    // Any client may send grpc-timeout, so its end says nothing about the upstream's health or load.
    bool client_set_deadline() const { return context.grpc && context.time_left != route->settings->timeout; }
    // The request has claimed an idempotency key, or is a batch with such a request.
    bool owns_key() const { return attempt_end.has_value(); }
    // True if this response frees the request's key. The route must have [route.idempotency].
    bool not_executed(int status, bool retry_after, std::optional<grpc::Code> code) const;
    bool is_read_only() const { return route->settings->safe || http::is_safe(head().method); }
    // Upgrades are never retried: we cannot know what the tunnel does.
    bool retryable() const {
        return !head().upgrade && repeatable.value_or(http::is_idempotent(head().method));
    }

    policy::PipelineUser pipeline_user() const;

    // Charges `bytes` to the budget until they are released or the request ends. Returns false,
    // and charges nothing, if the budget is full.
    bool reserve_bytes(std::size_t bytes);
    void release_bytes(std::size_t bytes);
    std::size_t reserved_bytes() const { return reserved_; }
    // Makes this request a batch, with the head, route and deadline of `part`. The texts of the head are not
    // copied, so `part` must outlive this request.
    void begin_batch(const Request& part);

    // Marks a POST or PATCH as `observed`. The route must be an observed one.
    void begin_observation();
    // Counts and logs the request, once. The exchange must have ended.
    void count();

    // An exchange that ends before its request moves the received head into these.
    http::RequestHead& own_head() { return head_; }
    http::HeadStorage& own_storage() { return storage_; }

  private:
    void on_unused() override;
    void log_line(bool observed_repeat) const;
    // Returns true if the application has got this request before.
    bool end_observation();
    FailedRequest as_failure() const;

    WorkerContext& worker_;
    http::HeadStorage storage_;
};

}  // namespace outrider::proxy
