// Buffers a body that may hold the idempotency key. The later filters and layers can then tell whether the
// request has a key, just as they can when the key is in a header.
//
// If the body cannot be buffered, the route's settings decide whether the request fails, or continues without
// a key.
#pragma once

#include "proxy/request/response.h"

namespace outrider::proxy {

// Waits for the body, and then passes the request to `layer`. This is a FilterLayer::AwaitBody.
ResponseHandle buffer_key_body(Layer& layer, const Ref<Request>& request, ResponseSink& sink);

}  // namespace outrider::proxy
