// Handles X-Request-Id and W3C Trace Context (www.w3.org/TR/trace-context, level 1). Every exchange has a
// request ID. The client's ID is used if it is well-formed. The trace headers are changed only when this
// sidecar begins a trace or records a span. If the sidecar changed them for every request, the service's
// spans could name a parent span that is never exported.
#include <algorithm>
#include <array>
#include <bit>
#include <charconv>
#include <cmath>
#include <cstring>
#include <new>

#include "base/hex.h"
#include "filters/filter.h"

namespace outrider::filters {
namespace {

constexpr std::size_t kIdMax = 128;      // longer incoming ids are replaced
constexpr std::size_t kWordDigits = 16;  // hex digits of 64 bits

// Maps a byte to its two hex digits, packed in memory order.
constexpr auto kHexPairs = [] {
    std::array<std::uint16_t, 256> pairs{};
    for (std::size_t i = 0; i < pairs.size(); ++i)
        pairs[i] = std::bit_cast<std::uint16_t>(std::array<char, 2>{kHexLower[i / 16], kHexLower[i % 16]});
    return pairs;
}();

// Writes a random word as 16 hex digits. The byte order does not matter for a random word.
void hex64(char* out, std::uint64_t value) {
    for (int i = 0; i < 8; ++i)
        std::memcpy(out + 2 * i, &kHexPairs[(value >> (8 * i)) & 0xFF], 2);
}

bool is_hex(std::string_view text) {
    return std::all_of(text.begin(), text.end(), [](char digit) {
        return (digit >= '0' && digit <= '9') || (digit >= 'a' && digit <= 'f');
    });
}

// An id of a trace or a span must not be all zeros.
bool is_nonzero_hex(std::string_view id) {
    return is_hex(id) && id.find_first_not_of('0') != std::string_view::npos;
}

std::string_view parent_id(std::string_view traceparent) {
    return traceparent.substr(Traceparent::kParentIdAt, Traceparent::kParentIdSize);
}

// Checks the grammar of Trace Context section 3.2. A version after 00 may append further parts.
bool is_traceparent(std::string_view text) {
    if (text.size() < Traceparent::kSize) return false;
    const auto follows_dash = [text](std::size_t at) { return text[at - 1] == '-'; };
    if (!follows_dash(Traceparent::kTraceIdAt) || !follows_dash(Traceparent::kParentIdAt) ||
        !follows_dash(Traceparent::kFlagsAt))
        return false;

    const std::string_view version = text.substr(0, Traceparent::kVersionSize);
    if (!is_hex(version) || version == "ff") return false;
    if (text.size() > Traceparent::kSize && (version == "00" || text[Traceparent::kSize] != '-'))
        return false;

    return is_nonzero_hex(text.substr(Traceparent::kTraceIdAt, Traceparent::kTraceIdSize)) &&
           is_nonzero_hex(parent_id(text)) &&
           is_hex(text.substr(Traceparent::kFlagsAt, Traceparent::kFlagsSize));
}

// Returns the flag "sampled", which is the lowest bit of the last hex digit.
bool is_sampled(std::string_view traceparent) {
    const char digit = traceparent[Traceparent::kSize - 1];
    return ((digit <= '9' ? digit - '0' : digit - 'a') & 1) != 0;
}

// Follows OpenTelemetry's consistent sampling: samplers with equal rates agree, because all use the last 56
// bits of the trace id. `share` is from 0 to 1.
bool should_sample(std::uint64_t bits, double share) {
    constexpr std::uint64_t kLast56 = (std::uint64_t{1} << 56) - 1;
    return (bits & kLast56) >= static_cast<std::uint64_t>(std::ldexp(1 - share, 56));
}

// Accepts only printable ids without quotes and separators, which need no escaping in a log or a header.
bool is_request_id(std::string_view id) {
    return !id.empty() && id.size() <= kIdMax && std::all_of(id.begin(), id.end(), [](char byte) {
        return byte > 0x20 && byte < 0x7F && byte != '"' && byte != '\\' && byte != ',' && byte != ';';
    });
}

class RequestId final : public Filter {
    FilterStatus on_request(Context& context) const override {
        http::FieldRef* const id = context.request->find(http::FieldId::kXRequestId);
        if (id != nullptr) drop_all(*context.request, http::FieldId::kXRequestId);
        if (id != nullptr && is_request_id(context.request->value(*id))) {
            id->dropped = false;
            context.request_id = context.request->value(*id);
        } else {
            char* text = context.arena->take(2 * kWordDigits);
            hex64(text, context.random->next());
            hex64(text + kWordDigits, context.random->next());
            context.request_id = {text, 2 * kWordDigits};
            context.edits.added.add("X-Request-Id", context.request_id);
        }

        if (context.tracing == nullptr) return Continue{};
        const std::string_view incoming = context.request->value_of(http::FieldId::kTraceparent);
        if (is_traceparent(incoming)) {
            continue_trace(context, incoming);
        } else {
            begin_trace(context);
        }
        return Continue{};
    }

    static void drop_all(http::RequestHead& request, http::FieldId id) {
        for (http::FieldRef& field : request.all()) {
            if (field.id == id) field.dropped = true;
        }
    }

    // Decides whether to record a span. An untrusted client chooses its own flags and trace ID, so the
    // sidecar ignores both and samples at random. For a proxy in trust_forwarded, the sidecar follows the
    // "sampled" flag. If the sidecar sampled independently of that proxy, some of the proxy's traces would
    // lack the sidecar's spans, and other spans would belong to traces that nobody else records.
    static void continue_trace(Context& context, std::string_view incoming) {
        const bool sampled = context.trusted() || context.from_balancer
                                 ? is_sampled(incoming)
                                 : should_sample(context.random->next(), context.tracing->sample);
        if (sampled) record_span(context, incoming, parent_id(incoming));
    }

    static void begin_trace(Context& context) {
        char* const text = context.arena->take(Traceparent::kSize);
        char* const trace_id = text + Traceparent::kTraceIdAt;
        char* const trace_id_end = trace_id + Traceparent::kTraceIdSize;
        std::memcpy(text, "00-", Traceparent::kTraceIdAt);
        hex64(trace_id, context.random->next());
        hex64(trace_id + kWordDigits, context.random->next() | 1);  // never all zero
        *trace_id_end = '-';
        hex64(text + Traceparent::kParentIdAt, context.random->next() | 1);

        constexpr std::size_t kSampledDigits = 14;  // 56 bits
        std::uint64_t last_bits = 0;
        std::from_chars(trace_id_end - kSampledDigits, trace_id_end, last_bits, /*base=*/16);
        const bool sampled = should_sample(last_bits, context.tracing->sample);
        text[Traceparent::kFlagsAt - 1] = '-';
        std::memcpy(text + Traceparent::kFlagsAt, sampled ? "01" : "00", Traceparent::kFlagsSize);

        // Section 4.3: a tracestate without a valid traceparent is discarded.
        drop_all(*context.request, http::FieldId::kTracestate);
        if (sampled) {
            record_span(context, {text, Traceparent::kSize}, /*parent=*/"0000000000000000");
        } else {
            replace_traceparent(context, {text, Traceparent::kSize});
        }
    }

    // Gives the request a span with the trace id and the flags of `traceparent`.
    static void record_span(Context& context, std::string_view traceparent, std::string_view parent) {
        context.trace = new (context.arena->take(sizeof(TraceIds))) TraceIds;
        char* const text = context.trace->traceparent.data();
        std::memcpy(text, traceparent.data(), Traceparent::kSize);
        std::memcpy(text, "00", Traceparent::kVersionSize);
        std::memcpy(context.trace->caller.data(), parent.data(), Traceparent::kParentIdSize);

        context.trace->request = new_span_id(*context.random);
        context.trace->set_parent(context.trace->request);
        replace_traceparent(context, {text, Traceparent::kSize});
    }

    static void replace_traceparent(Context& context, std::string_view value) {
        drop_all(*context.request, http::FieldId::kTraceparent);
        context.edits.added.add("traceparent", value);
    }

    void on_response(Context& context) const override {
        // Tell the caller the ID under which its request appears in Outrider's logs.
        if (context.response == nullptr || context.response->find(http::FieldId::kXRequestId) == nullptr) {
            if (!context.request_id.empty()) context.response_fields.add("X-Request-Id", context.request_id);
        }
    }
};

}  // namespace

SpanId new_span_id(Random& random) {
    SpanId id;
    hex64(id.data(), random.next() | 1);  // never all zero
    return id;
}

std::unique_ptr<const Filter> make_request_id() {
    return std::make_unique<RequestId>();
}

}  // namespace outrider::filters
