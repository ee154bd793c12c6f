#include "proxy/layers/stored_response.h"

namespace outrider::proxy {

void deliver_stored(ResponseSource& source, http::StoredHead& stored, std::string_view body, bool bodiless) {
    http::ResponseHead& head = stored.head();
    for (http::FieldRef& field : head.all())
        field.dropped |= field.id == http::FieldId::kContentLength && !bodiless;
    head.framing = bodiless ? http::Framing::kNone : http::Framing::kLength;
    if (!stored.trailers().empty()) {
        head.framing = http::Framing::kChunked;
    } else if (body.empty() && head.find("grpc-status") != nullptr) {
        head.framing = http::Framing::kNone;  // Trailers-Only
    }

    head.content_length = body.size();
    source.sink().on_head(head);
    source.sink().on_body({&body, 1}, SliceLifetime::kReturn);
    source.take_sink().on_end(stored.trailers());
}

}  // namespace outrider::proxy
