// A filter sees each request head before an endpoint is picked, and each response head on the way back. Each
// filter is one file with an anonymous class and its factory. Only chain.cc knows their order.
//
// Filters change heads only through Context: they mark fields as dropped and append new fields. A request's
// changes go to its HeadEdits. The text of new fields lives in the request's arena.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string_view>
#include <variant>
#include <vector>

#include "base/arena.h"
#include "base/http/message.h"
#include "base/random.h"
#include "base/time.h"
#include "filters/batch_outcome.h"
#include "filters/flags.h"
#include "filters/head_edits.h"
#include "filters/idempotency/rules/key.h"
#include "filters/key_outcome.h"
#include "filters/route_policies.h"
#include "filters/trace_ids.h"

namespace outrider::filters {

class RateLimiter;

// A set of the chain's filters, one bit each. Bit 0 is the outermost filter.
using FilterSet = std::uint32_t;
constexpr FilterSet kAllFilters = ~FilterSet{0};

struct IdempotencyKey {
    idempotency::Digest digest;    // see idempotency::sender_key_digest()
    idempotency::Digest shared;    // see idempotency::operation_digest()
    std::string_view text;         // see KeyLabel::key
    bool from_content = false;     // the request is its key
    idempotency::Digest person{};  // with from_content
    // An equal request's response has changed a named cookie, and this request must not get that response.
    bool cookie_changed = false;
};

// The part of a context that the call of a batch takes over from one of its requests.
struct SharedContext {
    // Fixed before the first filter runs.
    const config::ListenerSettings* listener = nullptr;
    const config::RouteSettings* route = nullptr;
    // If the request took its route in another spelling, this is the path as the route spells it.
    std::string_view route_spelling;
    const config::NodeSettings* node = nullptr;
    std::string_view peer_ip;
    std::string_view caller;  // base/tls/caller.h; empty: anonymous
    WallTime received{};
    const RoutePolicies* policies = nullptr;
    Random* random = nullptr;

    // The filters set these.
    std::string_view target;     // path and query sent upstream
    std::string_view authority;  // sent upstream as Host
    std::string_view request_id;
    // Null unless this request is traced. The ids live in the arena.
    TraceIds* trace = nullptr;
    std::optional<Duration> time_left;  // whole exchange; unset: no limit
    // Indexes the route's clusters. A weighted choice is made later.
    std::uint32_t choice = 0;
};

// One request and its response as the filters see them.
struct Context : SharedContext {
    const std::optional<config::IdempotencySettings>& keys() const { return route->idempotency; }

    // Fixed before the first filter runs.
    const config::TraceSettings* tracing = nullptr;  // null without [trace]
    Instant now{};                                   // cached loop time
    RateLimiter* rate_limiter = nullptr;             // when the route has one
    Arena* arena = nullptr;
    // Another member of a [leadership] group forwarded this request. Its forwarding fields are trusted.
    bool from_member = false;
    // If set, that member passed the fields on without trusting them, and this is the scheme that it
    // believed.
    std::string_view member_scheme;
    // This sidecar forwards the request to the member that leads.
    bool to_member = false;
    bool grpc = false;  // the request is a gRPC call
    // gRPC streams may be idle for hours, so default timeouts do not apply. A call with an idempotency key
    // keeps them, because its claim must end.
    bool skips_default_timeouts() const { return grpc && !key; }
    bool secured = false;  // the request came by TLS
    // Non-zero when NTLM or Negotiate has authenticated the client connection. This id counts as a
    // credential.
    std::uint64_t pin_id = 0;
    bool from_balancer = false;  // trust_forwarded lists the peer
    // True if all forwarding fields and Outrider-* fields are trusted.
    bool trusted() const { return from_member || listener->trust_forwarded; }
    bool trusts_address_and_scheme() const { return from_balancer || trusted(); }

    // The request path.
    HeadEdits edits;
    http::RequestHead* request = nullptr;  // edits.head()
    FilterSet filters = kAllFilters;       // from Chain::filters_for()
    std::size_t position = 0;              // the next filter to run
    std::optional<std::uint32_t> range;    // indexes [route.ranges] starts
    // The value of the header field that [route.ranges] names; see RequestIdentity.
    std::string_view ranges_field;
    // The value of the partition_by header field, on a guarded route. The operation digest includes it.
    std::string_view partition_field;
    // The request shares work with others under the keys below, which live in the arena. Filters compute them
    // from the head as the client sent it, except for id and trace. They are empty when nothing is shared.
    IdempotencyKey* key = nullptr;  // equal keys execute once
    std::string_view batch_group;   // equal groups share a call
    // Points to the whole body while the filter that returned NeedBody runs again, and is null otherwise.
    const std::string_view* body = nullptr;

    // The response path.
    http::ResponseHead* response = nullptr;  // null for a local response
    int status = 0;
    Additions response_fields;

    Flags flags;
    bool dropped_forwarding = false;  // see proxy/snapshot/recent_warning.h
    KeyOutcome key_outcome = KeyOutcome::kNone;
    policy::BatchOutcome why_unbatched = policy::BatchOutcome::kRequest;  // if batch_group is empty
    // Says why the request has no key, if that suggests a mistake in the route's `key`. Lives in the arena.
    std::string_view why_keyless;

    // Makes the context ready for the next request. Only the memory of the edits stays.
    void clear() {
        HeadEdits down = std::move(edits);
        Additions up = std::move(response_fields);
        *this = Context();
        down.added.clear();
        up.clear();
        edits = std::move(down);
        response_fields = std::move(up);
    }
};

// A response that a filter generates itself.
struct LocalResponse {
    int status = 200;
    std::string_view content_type;
    // The text is static, or lives in the settings or the arena.
    std::string_view body;
    std::string_view location;  // redirects
};
struct Continue {};
// The chain waits, then continues with the next filter.
struct Delay {
    Duration time{};
};
// The chain waits for the whole body, in which the idempotency key is. The same filter then runs again.
struct NeedBody {};
// Why a request is refused. proxy/failure/problem.h maps each reason to a response.
enum class Refusal : std::uint8_t {
    kNoRangesKey,
    kRateLimited,
    kFault,
    kDeadlinePassed,
    kLoop,
    kKeyMissing,
    kKeyMalformed
};
struct Refuse {
    Refusal why{};
    std::optional<int> status{};  // kFault only
    std::optional<Duration> retry_after{};
    // Explains a missing or malformed key. The text is static or lives in the arena.
    std::string_view detail{};
};
using FilterStatus = std::variant<Continue, LocalResponse, Delay, NeedBody, Refuse>;

class Filter {
  public:
    virtual ~Filter() = default;
    // Returns false if the filter has nothing to do on this route; the chain then skips the filter.
    virtual bool applies_to(const config::RouteSettings&) const { return true; }
    virtual FilterStatus on_request(Context&) const { return Continue{}; }
    virtual void on_response(Context&) const {}
};

// All filters in their fixed order, outermost first. A chain is stateless, and a worker's exchanges share it.
class Chain {
  public:
    Chain();
    // Returns the filters that apply to the route, for Context::filters. A snapshot calls this once per
    // route.
    FilterSet filters_for(const config::RouteSettings& route) const;
    // Runs only the first filter (request id and trace), so that a request without a route has an id too.
    // Call it once, before on_request().
    void identify(Context& context) const;
    // Runs the filters from context.position until one returns a status other than Continue. Call it again
    // after a Delay or a NeedBody.
    FilterStatus on_request(Context& context) const;
    // Runs the filters in the opposite order.
    void on_response(Context& context) const;

  private:
    std::vector<std::unique_ptr<const Filter>> filters_;
    FilterSet all_ = 0;
};

// Returns the client's scheme, "http" or "https". A trusted X-Forwarded-Proto decides.
std::string_view client_scheme(const Context& context);

// True for a forwarding field that reaches the application because of pass_forwarded.
bool is_passed(const Context& context, const http::FieldRef& field);

// True when the rules set or remove this field, in any spelling that an application may confuse with it.
bool rules_control(const config::HeaderRules& rules, std::string_view name);

// The filter factories. Only chain.cc calls them.
std::unique_ptr<const Filter> make_request_id();
std::unique_ptr<const Filter> make_ranges();
std::unique_ptr<const Filter> make_rate_limit();
std::unique_ptr<const Filter> make_fault();
std::unique_ptr<const Filter> make_idempotency();
std::unique_ptr<const Filter> make_batch();
std::unique_ptr<const Filter> make_deadline();
std::unique_ptr<const Filter> make_forwarding();
std::unique_ptr<const Filter> make_route_action();
std::unique_ptr<const Filter> make_rewrite();
std::unique_ptr<const Filter> make_header_rules();

}  // namespace outrider::filters
