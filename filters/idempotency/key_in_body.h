// Recognizes a body that may hold an idempotency key in its JSON, but that Outrider does not parse because it
// is compressed or too large. Such a request is refused, because its sender may believe that it is protected.
#pragma once

#include <string_view>

#include "base/http/message.h"
#include "base/json/body_values.h"

namespace outrider::filters {

EncodedBody encoded_body(const http::RequestHead& head, std::string_view bytes);

// Returns true if may_be_json() depends on the body's first bytes. That is so for the types that clients such
// as curl and fetch() send by default, whatever the body is.
bool has_vague_type(const EncodedBody& body);

// `body.bytes` may be only the start of the body.
bool may_be_json(const EncodedBody& body);

}  // namespace outrider::filters
