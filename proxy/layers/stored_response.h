// Delivers a response from memory to a sink, as if it came from an upstream. It serves stored responses and
// the parts of a batch response.
#pragma once

#include <string_view>

#include "base/http/stored_head.h"
#include "proxy/request/request.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

// True when the response has no body, though its head may say a length.
inline bool has_no_body(const Request& request, int status) {
    return request.head().method == http::Method::kHead || status == 204 || status == 304;
}

// Fails a request whose response head has no stored form, for example because it has too many fields.
inline Failed unstorable_head() {
    return {.failure = Failure::kUpstreamProtocol,
            .detail = "The head of the response cannot be stored or shared.",
            .may_have_executed = true};
}

// Delivers a whole response to the sink of `source`.
void deliver_stored(ResponseSource& source, http::StoredHead& stored, std::string_view body, bool bodiless);

}  // namespace outrider::proxy
