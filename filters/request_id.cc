// Handles X-Request-Id and W3C Trace Context (www.w3.org/TR/trace-context, level 1). Every exchange has an
// id: the client's, if it is well-formed. The trace fields change only when this sidecar begins a trace or
// records a span, so the application's spans never get a parent that no collector receives.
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

constexpr std::size_t kIdMax = 128;  // longer incoming ids are replaced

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

bool is_hex(std::string_view s) {
    return std::all_of(s.begin(), s.end(),
                       [](char c) { return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'f'); });
}

// version 00: 00-<32 hex>-<16 hex>-<2 hex>, ids not all zero; later versions may be longer (section 3.2).
bool is_traceparent(std::string_view s) {
    if (s.size() < 55 || s[2] != '-' || s[35] != '-' || s[52] != '-') return false;
    if (!is_hex(s.substr(0, 2)) || s.substr(0, 2) == "ff") return false;
    if (s.size() > 55 && (s.substr(0, 2) == "00" || s[55] != '-')) return false;
    const std::string_view trace = s.substr(3, 32);
    const std::string_view parent = s.substr(36, 16);
    return is_hex(trace) && is_hex(parent) && is_hex(s.substr(53, 2)) &&
           trace.find_first_not_of('0') != std::string_view::npos &&
           parent.find_first_not_of('0') != std::string_view::npos;
}

// The lowest bit of the flags' last digit.
bool is_sampled(char digit) {
    return ((digit <= '9' ? digit - '0' : digit - 'a') & 1) != 0;
}

// OpenTelemetry's consistent sampling: samplers with equal rates agree, since all use the last 56 bits of the
// trace id.
bool should_sample(std::uint64_t bits, double share) {
    constexpr std::uint64_t kLast56 = (std::uint64_t{1} << 56) - 1;
    return (bits & kLast56) >= static_cast<std::uint64_t>(std::ldexp(1 - share, 56));
}

// Printable and without quotes, so that an id can be pasted anywhere.
bool is_request_id(std::string_view s) {
    return !s.empty() && s.size() <= kIdMax && std::all_of(s.begin(), s.end(), [](char c) {
        return c > 0x20 && c < 0x7F && c != '"' && c != '\\' && c != ',' && c != ';';
    });
}

class RequestId final : public Filter {
    FilterStatus on_request(Context& c) const override {
        http::FieldRef* const id = c.request->find(http::FieldId::kXRequestId);
        if (id != nullptr) drop_all(*c.request, http::FieldId::kXRequestId);
        if (id != nullptr && is_request_id(c.request->value(*id))) {
            id->dropped = false;
            c.request_id = c.request->value(*id);
        } else {
            char* text = c.arena->take(32);
            hex64(text, c.random->next());
            hex64(text + 16, c.random->next());
            c.request_id = {text, 32};
            c.edits.added.add("X-Request-Id", c.request_id);
        }
        if (c.tracing == nullptr) return Continue{};
        const std::string_view incoming = c.request->value_of(http::FieldId::kTraceparent);
        if (is_traceparent(incoming)) {
            continue_trace(c, incoming);
        } else {
            begin_trace(c);
        }
        return Continue{};
    }

    static void drop_all(http::RequestHead& request, http::FieldId id) {
        for (http::FieldRef& f : request.all()) {
            if (f.id == id) f.dropped = true;
        }
    }

    // An untrusted client chooses its flags and its trace id, so neither may decide what is recorded.
    static void continue_trace(Context& c, std::string_view incoming) {
        if (c.trusted() ? is_sampled(incoming[54]) : should_sample(c.random->next(), c.tracing->sample))
            record_span(c, incoming, incoming.substr(36, 16));
    }

    static void begin_trace(Context& c) {
        char* const text = c.arena->take(55);
        std::memcpy(text, "00-", 3);
        hex64(text + 3, c.random->next());
        hex64(text + 19, c.random->next() | 1);  // never all zero
        text[35] = '-';
        hex64(text + 36, c.random->next() | 1);
        std::uint64_t last_bits = 0;
        std::from_chars(text + 21, text + 35, last_bits, 16);
        const bool sampled = should_sample(last_bits, c.tracing->sample);
        std::memcpy(text + 52, sampled ? "-01" : "-00", 3);
        // Section 4.3: a tracestate without a valid traceparent is discarded.
        drop_all(*c.request, http::FieldId::kTracestate);
        if (sampled) return record_span(c, {text, 55}, "0000000000000000");
        replace_traceparent(c, {text, 55});
    }

    // Gives the request a span with the trace id and the flags of `traceparent`.
    static void record_span(Context& c, std::string_view traceparent, std::string_view parent) {
        c.trace = new (c.arena->take(sizeof(TraceIds))) TraceIds;
        char* const text = c.trace->traceparent.data();
        std::memcpy(text, "00", 2);
        std::memcpy(text + 2, traceparent.data() + 2, 53);
        std::memcpy(c.trace->caller.data(), parent.data(), 16);
        c.trace->request = new_span_id(*c.random);
        c.trace->set_parent(c.trace->request);
        replace_traceparent(c, {text, 55});
    }

    static void replace_traceparent(Context& c, std::string_view value) {
        drop_all(*c.request, http::FieldId::kTraceparent);
        c.edits.added.add("traceparent", value);
    }

    void on_response(Context& c) const override {
        // The caller learns the id under which our logs know its request.
        if (c.response == nullptr || c.response->find(http::FieldId::kXRequestId) == nullptr) {
            if (!c.request_id.empty()) c.response_fields.add("X-Request-Id", c.request_id);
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
