// A Request holds everything about one request: its request line and headers, its body, the filters' results,
// and the fields of its line in the access log. The exchange, the layers and the call share it by reference
// count, on one worker. It returns to the worker's pool when its last reference is released.
//
// The structs below group the members by the code that writes them. A "batch" is a Request that the
// BatchLayer makes from several clients' requests, and that has no client of its own.
//
// Invariant: a request keeps the configuration with which it started, and needs nothing from a newer one.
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
#include "proxy/request/body_queue.h"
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
    // This equals `head_status`, or is 0 if the client left before the response was complete.
    int status = 0;

    int head_status = 0;
    std::uint64_t bytes_in = 0;
    std::uint64_t bytes_out = 0;
    Duration took{};
};

// Says where a request is routed. A batch copies these members from one of its parts.
struct RequestRouting {
    Ref<WorkerSnapshot> configuration;  // owns the entries below
    const ListenerEntry* listener = nullptr;
    const RouteEntry* route = nullptr;  // null: none matched
    Instant began{};                    // when its exchange started work
};

// Describes the client's side of a request. The exchange writes these members.
struct RequestClient {
    Ref<Downstream> downstream;   // a batch has none
    Ref<RefCounted> stream_slot;  // see ServerStream::hold_stream_slot()

    // True for another member's poll or a caller's probe, which is neither counted nor logged.
    bool is_poll = false;

    // True if the request named this sidecar's service in Outrider-Service.
    bool from_sidecar = false;

    bool observed = false;  // see Request::begin_observation()

    // True if the client has sent FIN, on a listener without `half_close`.
    bool client_ended = false;

    // True once 100 Continue was passed to the client.
    bool got_continue = false;

    // Records when the latest bytes of the request arrived.
    Instant last_received{};

    // Measures the time from `last_received` until the client got the response headers.
    std::optional<Duration> head_wait;

    // A tunnel or an event stream lasts as long as its client likes, so its latency ends at the response
    // headers.
    std::optional<Duration> stream_latency;

    // Holds the code of a gRPC call and the HTTP status that the code counts as.
    struct GrpcResult {
        grpc::Code code;
        int status;
    };

    std::optional<GrpcResult> grpc_result;

    // The exchange sets this when the client's stream closes. So a value also means that the client has gone.
    std::optional<ClientOutcome> client;

    Ending ending;  // complete once `client` is set
};

// The LeaderLayer writes these members on a guarded route (proxy/leader_routing/leader_layer.h).
struct RequestLeadership {
    std::uint32_t partition = 0;  // indexes route->leader_states

    // Says whether this sidecar serves the request as the leader, serves it as a follower, or forwards it.
    enum class Branch : std::uint8_t { kNone, kLeader, kFollower, kForward };
    Branch branch = Branch::kNone;

    // True if the request goes to the leader's sidecar, which will claim its idempotency key.
    bool forwards_key = false;
};

// Through these members, the layers tell a call how to send the request, and the call reports what
// it has sent.
struct RequestSending {
    Ref<CallHooks> hooks;  // null for most requests

    // Holds the value for Outrider-Claim, in the request's arena. The value is empty unless the route has
    // on_unknown = "exactly-once".
    std::string_view claim;

    // No attempt begins at or after this time, when the store may give the idempotency key to another
    // request. Only a request that owns a key has a value.
    std::optional<Instant> attempt_end;

    // No attempt begins at or after this time either; see KeyLookup::send_before().
    std::optional<Instant> send_before;

    // The cluster's `hold` counts from this time, if the request's lookup has waited for an endpoint in vain.
    std::optional<Instant> held_since;

    // Says whether the request may be executed twice. Without a value, retryable() goes by the method.
    std::optional<bool> repeatable;

    // True if the upstream gets the request's key, and executes each key once (`upstream_deduplicates`).
    bool deduplicated = false;

    // A batch avoids these endpoints, which serve the other calls from its queue. Other requests have null.
    const CallEndpoints* batch_calls = nullptr;
    bool is_batch = false;  // the BatchLayer made the request

    // The status of a lookup's GET says nothing about how its endpoint serves clients.
    bool is_lookup = false;

    // True once the store was asked for the request's key. A large body may still be incomplete then.
    bool claims_key = false;

    // True if a store or a shared call goes on with the request after its source was cancelled.
    bool outlives_client = false;

    // True once the client has got a timeout while the attempt goes on. No further attempt begins.
    bool late = false;

    // True if an attempt may have been executed: a byte was sent, and no response has said otherwise.
    bool sent = false;

    // True if an attempt before the one with the accepted response may have been executed.
    bool other_attempt_sent = false;

    // True if the response is the error of a whole batch, which another request may have caused.
    bool shares_error = false;

    // GET /requests shows this value. Any code that makes the request wait must set it.
    WaitsFor waits_for = WaitsFor::kRequestBody;
};

// The call writes these members for the access log and for the choice of requests to evict.
struct RequestAttempts {
    Ref<Endpoint> endpoint;                        // last tried
    const http::ClientStream* upstream = nullptr;  // only during an attempt
    std::uint32_t attempts = 0;

    // Measures the last sent attempt, from its start until its response headers or its failure.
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

// Add a new member to one of the bases of RequestState, unless the member keeps memory for the next request.
// The base Linked puts a routed request into WorkerContext::open_requests().
class Request final : public RefCounted, public Linked, public RequestState {
  public:
    explicit Request(WorkerContext& worker);
    ~Request() override;

    filters::Context context;
    Arena arena;
    RequestBody body;
    BodyQueue::Reservation body_reservation;
    BodyHash body_hash;  // only while `observed`

    // Counts the request and its headers once the client's stream, which counted both, has closed.
    Charge head_charge;

    // Counts the request's item, which a batch may keep after the request has left it.
    Charge item_charge;

    uv::Loop& loop() const;

    // Returns the head as the filters have edited it.
    http::RequestHead& head() { return *context.request; }
    const http::RequestHead& head() const { return *context.request; }

    // Assigns the route, which must belong to `configuration`.
    void set_route(const RouteEntry& entry);

    // Restores the context `earlier`, and resets RequestSending. The calls since then must have
    // had no effect.
    void restart_from(const filters::Context& earlier);

    // These two return the cluster that was chosen among those of the route. The request must have a route
    // with a cluster.
    const config::ClusterSettings& cluster() const;
    const Ref<WorkerCluster>& worker_cluster() const;

    // Returns the protocol for sending the request to the cluster `to`. gRPC needs HTTP/2, and an
    // upgrade needs HTTP/1.1.
    config::Protocol protocol(const config::ClusterSettings& to) const {
        if (context.grpc) return config::Protocol::kHttp2;
        return head().upgrade ? config::Protocol::kHttp1 : to.protocol;
    }

    // Returns how long the cluster `to` may stay silent during this request. Zero means no limit.
    Duration read_timeout(const config::ClusterSettings& to) const {
        return to.read_timeout.value_or(context.skips_default_timeouts() ? Duration(0)
                                                                         : to.default_read_timeout);
    }

    // Returns this worker's counters for the route's policies. The request must have a route.
    const PolicyMetrics& policy_metrics() const;

    // Returns the time until the response must have ended, which may be negative. Returns no value if there
    // is no total limit.
    std::optional<Duration> time_left(Instant now) const {
        if (!context.time_left) return {};
        return *context.time_left - (now - began);
    }

    // Returns the time limit that the upstream is told. The owner of a key gets until `attempt_end`, because
    // its response is still useful after the client's timeout.
    std::optional<Duration> upstream_time_left(Instant now) const {
        return attempt_end ? *attempt_end - now : time_left(now);
    }

    // Returns true if a gRPC call has reached the deadline that the upstream was told. Servers round to
    // milliseconds, so they may end the call just before our own timer does.
    bool at_grpc_deadline(Instant now) const {
        constexpr Duration kRounding = std::chrono::milliseconds(2);
        return context.grpc && upstream_time_left(now).value_or(Duration::max()) < kRounding;
    }

    // Returns true if a gRPC call's time limit is not the route's. Any client may send grpc-timeout, so such
    // a timeout says nothing about the upstream's health or load.
    bool client_set_deadline() const {
        return context.grpc && context.time_left != route->settings->timeout_or_default();
    }

    // Returns true if the request has claimed an idempotency key, or is a batch with such a request. A layer
    // then records the response. So a sent attempt goes on after a timeout, and the sink gets on_overdue()
    // instead of on_failed().
    bool owns_key() const { return attempt_end.has_value(); }

    // Returns true if a drain, a pause or a reload must let the call finish, even if its response is a
    // stream.
    bool runs_to_completion() const { return owns_key() || forwards_key; }

    // An "implicit" retry is one that needs no [route.retry]. If this returns true and the request may have
    // been executed, only [route.retry] or `deduplicated` allows a retry. The request also avoids idle
    // connections that may be about to close.
    bool no_implicit_retry() const { return owns_key() || (is_batch && !route->settings->safe); }

    // Returns true if a response with `status` means that the service did nothing, which frees the request's
    // key. `retry_after` says whether the response has Retry-After, and `code` is its grpc-status. The route
    // must have [route.idempotency].
    bool not_executed(int status, bool retry_after, std::optional<grpc::Code> code) const;

    // Returns true if the method is safe, or the route declares all its requests `safe`.
    bool is_read_only() const { return route->settings->safe || http::is_safe(head().method); }

    // Returns true if the request may be sent again although an attempt may have been executed. Upgrades are
    // never retried, because we cannot know what the tunnel does. A PUT or DELETE with an idempotency key
    // counts as a POST, because the key asks for at most one execution.
    bool retryable() const {
        const http::Method method = head().method;
        const bool has_key = context.key != nullptr || forwards_key;
        return !head().upgrade &&
               repeatable.value_or(has_key ? http::is_safe(method) : http::is_idempotent(method));
    }

    // Identifies the sender by listener, certificate and credentials. Only requests with equal results may
    // share a pipelined connection.
    PipelineUser pipeline_user() const;

    // Charges `bytes` to the budget until they are released or the request ends. Returns false,
    // and charges nothing, if the budget is full. An admitted request always gets its first 64 KiB, so that
    // a payment's response can be stored.
    bool reserve_bytes(std::size_t bytes);

    // Returns `bytes` to the budget. `bytes` must not exceed reserved_bytes().
    void release_bytes(std::size_t bytes);
    std::size_t reserved_bytes() const { return reserved_; }

    BodyQueue& body_queue() const;
    void end_body_reservation() {
        if (body_reservation.bytes != 0) body_queue().resize(body_reservation, 0);
    }

    // Makes this request a batch, with the head, route and deadline of `part`. The strings of the head are
    // not copied, so `part` must outlive this request.
    void begin_batch(const Request& part);

    // Marks a POST, a PATCH or another write with a key as `observed`, and starts to hash its body for
    // `observe_duplicates`. The route must be one that is observed.
    void begin_observation();

    // Hashes the next bytes of an `observed` request, whose body has `total_bytes` so far. A body that turns
    // out to be large, and has no key, ends the observation.
    void observe_body(std::span<const std::string_view> slices, std::uint64_t total_bytes);

    // Updates the metrics, and writes the access log and the trace. `client` must be set. Further
    // calls do nothing.
    void count();

    // The exchange moves the received head into these two when the client's stream closes, because the
    // request lives longer.
    http::RequestHead& own_head() { return head_; }
    http::HeadStorage& own_storage() { return storage_; }

  private:
    void on_unused() override;
    void log_line(bool observed_duplicate) const;

    // Records the request for `observe_duplicates`. Returns true if the service has received the same request
    // before.
    bool end_observation();

    FailedRequest as_failure() const;

    WorkerContext& worker_;
    http::HeadStorage storage_;
};

}  // namespace outrider::proxy
