// Serves a stream's path over `Upgrade: websocket`, as etcd's gateway does. Browsers and node.js watch this
// way.
#include <algorithm>

#include "base/bytes.h"
#include "control/api/websocket.h"
#include "control/node/api/api_call.h"

namespace outrider::node {

// Returns false if the request is not a WebSocket upgrade of a stream.
bool ApiCall::begin_websocket() {
    const http::RequestHead& head = client_.request();
    // value_of() would not find Upgrade, because hop-by-hop fields count as dropped.
    const auto fields = head.all();
    const bool asked = std::any_of(fields.begin(), fields.end(), [&](const http::FieldRef& field) {
        return field.id == http::FieldId::kUpgrade && iequals(head.value(field), "websocket");
    });
    if (!head.upgrade || !asked) return false;
    const auto found = api::find_call("POST", head.path());
    const auto* call = std::get_if<api::Call>(&found);
    if (call == nullptr || !api::is_stream(*call)) return false;
    // A browser lets any page open a WebSocket to any host. A page of another origin must not read the keys.
    if (const std::string_view origin = head.value_of("Origin"); !origin.empty()) {
        const std::size_t scheme = origin.find("://");
        if (scheme == std::string_view::npos || !iequals(origin.substr(scheme + 3), head.authority())) {
            send(api::refuse(api::Code::kPermissionDenied,
                             "a web page of another origin may not open a watch"));
            return true;
        }
    }
    const std::string_view key = head.value_of("Sec-WebSocket-Key");
    if (key.empty() || head.value_of("Sec-WebSocket-Version") != "13") {
        send(api::refuse(api::Code::kInvalidArgument,
                         "a WebSocket of version 13 needs Sec-WebSocket-Key and Sec-WebSocket-Version"));
        return true;
    }
    call_ = *call;
    stream_ = true;
    server_.add_stream(*this);
    socket_.emplace();
    const std::string accept = api::websocket_accept(key);
    client_.start_response(101, http::reason_phrase(101), http::Framing::kNone, 0, accept.size() + 160,
                           [&](http::HeadWriter& out) {
                               out.field("Upgrade", "websocket");
                               out.field("Sec-WebSocket-Accept", accept);
                               out.field("Date", server_.date());
                           });
    client_.start_tunnel();
    return true;
}

void ApiCall::read_websocket(std::span<const std::string_view> slices) {
    for (const std::string_view slice : slices)
        socket_->add(slice);
    while (true) {
        auto next = socket_->next();
        if (!next) {
            close_websocket(api::kWebSocketProtocolError);
            return;
        }
        if (!*next) break;
        const api::WebSocketMessage& message = **next;
        if (message.kind == api::WebSocketKind::kClose) {
            close_websocket(api::kWebSocketNormal);
            return;
        }
        if (message.kind == api::WebSocketKind::kPing)
            write_frame(api::WebSocketKind::kPong, message.payload);
        else if (message.kind != api::WebSocketKind::kPong)
            messages_.add(message.payload);
    }
    if (reserve(messages_.pending() + socket_->pending())) next_message();
}

void ApiCall::write_frame(api::WebSocketKind kind, std::string_view payload) {
    const std::string frame = api::websocket_frame(kind, payload);
    const std::string_view bytes = frame;
    client_.write_body({&bytes, 1}, false);
}

void ApiCall::close_websocket(std::string_view code) {
    write_frame(api::WebSocketKind::kClose, code);
    socket_.reset();
    end_stream();
}

}  // namespace outrider::node
