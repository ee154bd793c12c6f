// The ids of a request that is traced, as the hex digits of W3C Trace Context.
#pragma once

#include <algorithm>
#include <array>
#include <string_view>

#include "base/random.h"

namespace outrider::filters {

using SpanId = std::array<char, 16>;
SpanId new_span_id(Random& random);

struct TraceIds {
    std::array<char, 55> traceparent;  // as the upstream gets it
    SpanId request;                    // this request's span
    SpanId caller;                     // parent span; zeros at root

    std::string_view trace() const { return {traceparent.data() + 3, 32}; }
    // Makes the attempt's span the parent of the upstream's spans.
    void set_parent(const SpanId& attempt) {
        std::copy(attempt.begin(), attempt.end(), traceparent.begin() + 36);
    }
};

}  // namespace outrider::filters
