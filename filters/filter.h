// A filter sees the head of each request on its way down, before an endpoint is picked, and the head of its response on the way
// up. Each filter is one file with an anonymous class and its factory. Only chain.cc knows their order.
//
// Filters change heads only through Context. They mark fields that came with the message as dropped, and add new ones behind them.
// The texts of new fields lie in the request's arena.
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <span>
#include <string_view>
#include <variant>
#include <vector>

#include "base/arena.h"
#include "base/http/message.h"
#include "base/random.h"
#include "base/time.h"
#include "config/settings.h"
#include "filters/flags.h"
#include "filters/idempotency/rules/key.h"
#include "filters/key_outcome.h"
#include "filters/route_policies.h"
#include "filters/trace_ids.h"

namespace outrider::filters {

class RateLimiter;

// Filters of the chain, a bit for each: bit 0 is the outermost.
using FilterSet = std::uint32_t;
constexpr FilterSet kAllFilters = ~FilterSet{0};

// Fields to be written behind those of the message.
class Additions {
  public:
    void add(std::string_view name, std::string_view value) {
        fields_.push_back({name, value});
        bytes_ += name.size() + value.size() + 4;
    }
    // Removes an addition of that name (a later filter overrides an earlier one).
    void remove(std::string_view name);
    std::span<const http::Field> all() const { return fields_; }
    std::size_t bytes() const { return bytes_; }
    void clear() {
        fields_.clear();
        bytes_ = 0;
    }

  private:
    std::vector<http::Field> fields_;
    std::size_t bytes_ = 0;
};

struct IdempotencyKey {
    idempotency::KeyNames names;
    idempotency::Digest shared;  // see idempotency::operation_digest()
};

// One request and its response as the filters see them.
struct Context {
    // Fixed before the first filter runs.
    const config::ListenerSettings* listener = nullptr;
    const config::RouteSettings* route = nullptr;
    const config::NodeSettings* node = nullptr;
    const config::TraceSettings* tracing = nullptr;  // null without [trace]
    std::string_view peer_ip;
    std::string_view caller;  // base/tls/caller.h; empty: nobody
    WallTime received{};
    Instant now{};                        // of the loop's turn
    RateLimiter* rate_limiter = nullptr;  // when the route has one
    const RoutePolicies* policies = nullptr;
    Random* random = nullptr;
    Arena* arena = nullptr;
    // Another member of a group of [leadership] forwards this request. What it says of the client is believed.
    bool from_member = false;
    bool grpc = false;  // the request is a gRPC call
    // Streams may be silent for hours, so default time limits do not hold for calls. The claim of a key must end, though.
    bool may_be_silent() const { return grpc && !key; }
    bool secured = false;  // the request came by TLS
    // Not 0 when NTLM or Negotiate has tied the client connection. This id then counts as a credential.
    std::uint64_t tie = 0;
    bool trusted() const { return from_member || listener->trust_forwarded; }

    // Down.
    http::RequestHead* request = nullptr;
    std::string_view target;     // path and query sent upstream
    std::string_view authority;  // sent upstream as Host
    std::string_view request_id;
    TraceIds* trace = nullptr;  // null unless this request is traced; in the arena
    Additions request_fields;
    std::optional<Duration> time_left;   // for the whole exchange; unset: no limit
    FilterSet filters = kAllFilters;     // as Chain::concerned() says
    std::size_t position = 0;            // the next filter down
    std::uint32_t choice = 0;            // index among the route's clusters; by weight it is drawn later
    std::optional<std::uint32_t> range;  // index among the starts of [route.ranges]
    // The header field that [route.ranges] names. Requests that differ in it share nothing. Other keys are a part of the target.
    std::string_view ranges_field;
    // The header field that partition_by names, on a guarded route. It is a part of a key's operation.
    std::string_view partition_field;
    // The request shares work with others under these keys. They are computed while the head is as the client wrote it, but for id and trace.
    // They are empty when the request goes alone. Their texts lie in the arena.
    IdempotencyKey* key = nullptr;  // of equal ones one executes
    std::string_view collapse_key;  // equal ones want one response
    std::string_view batch_group;   // equal ones may share a call

    // Up.
    http::ResponseHead* response = nullptr;  // null when outrider itself answers
    int status = 0;
    Additions response_fields;

    Flags flags;
    KeyOutcome key_outcome = KeyOutcome::kNone;

    // Makes the context ready for the next request. Only the memory of the additions stays.
    void clear() {
        Additions down = std::move(request_fields);
        Additions up = std::move(response_fields);
        *this = Context();
        down.clear();
        up.clear();
        request_fields = std::move(down);
        response_fields = std::move(up);
    }
};

// A response that a filter gives itself.
struct LocalResponse {
    int status = 200;
    std::string_view content_type;
    std::string_view body;      // static, of the settings, or in the arena
    std::string_view location;  // redirects
};
struct Continue {};
// Wait, then go on with the next filter.
struct Pause {
    Duration time{};
};
// The request is refused. proxy/request/problem.h says what the client hears.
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
    int status = 0;             // kFault only
    Duration retry_after{};     // 0 = not said
    std::string_view detail{};  // kNoRangesKey, kKeyMalformed: why; static, or in the arena
};
using Verdict = std::variant<Continue, LocalResponse, Pause, Refuse>;

class Filter {
  public:
    virtual ~Filter() = default;
    // False: the filter has nothing to do on this route, and does not run there.
    virtual bool concerns(const config::RouteSettings&) const { return true; }
    virtual Verdict on_request(Context&) const { return Continue{}; }
    virtual void on_response(Context&) const {}
};

// All filters in their fixed order, outermost first. A chain has no state, and all exchanges of a worker share it.
class Chain {
  public:
    Chain();
    // The filters that have something to do on the route, for Context::filters. A snapshot asks once for each route.
    FilterSet concerned(const config::RouteSettings& route) const;
    // Runs the first filter alone (request id and trace), so that a request without a route has an id, too. Call it once, before
    // on_request().
    void identify(Context& context) const;
    // Runs the filters from context.position on. The first verdict that is not Continue ends the way down. After a Pause, call it
    // again.
    Verdict on_request(Context& context) const;
    // Runs the filters in the opposite order.
    void on_response(Context& context) const;

  private:
    std::vector<std::unique_ptr<const Filter>> filters_;
    FilterSet all_ = 0;
};

// "http" or "https", as the client asked. X-Forwarded-Proto says so on a listener with trust_forwarded.
std::string_view client_scheme(const Context& context);
// The authority of the request in lower case. On a listener with trust_forwarded, a different X-Forwarded-Host stands behind it ("a, b"),
// since applications read either.
std::string_view client_host(const Context& context);

// True when the rules set or remove this field, in any spelling that an application may confuse with it.
bool rules_control(const config::HeaderRules& rules, std::string_view name);

// Their factories; chain.cc is the only caller.
std::unique_ptr<const Filter> make_request_id();
std::unique_ptr<const Filter> make_ranges();
std::unique_ptr<const Filter> make_rate_limit();
std::unique_ptr<const Filter> make_fault();
std::unique_ptr<const Filter> make_idempotency();
std::unique_ptr<const Filter> make_collapse();
std::unique_ptr<const Filter> make_batch();
std::unique_ptr<const Filter> make_deadline();
std::unique_ptr<const Filter> make_forwarding();
std::unique_ptr<const Filter> make_route_action();
std::unique_ptr<const Filter> make_rewrite();
std::unique_ptr<const Filter> make_header_rules();

}  // namespace outrider::filters
