// Implements the server side of a WebSocket (RFC 6455) on bytes. It carries API streams for clients that
// cannot read a response incrementally. As with etcd's gateway, each stream message is one text message, in
// both directions.
//
// Extensions and subprotocols are not supported. A reassembled message has at most kBodyBytesMax bytes.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

#include "base/result.h"

namespace outrider::api {

enum class WebSocketKind : std::uint8_t { kText = 1, kBinary = 2, kClose = 8, kPing = 9, kPong = 10 };

// The payload of a close frame is a status code (section 7.4.1).
inline constexpr std::string_view kWebSocketNormal{"\x03\xe8", 2};
inline constexpr std::string_view kWebSocketProtocolError{"\x03\xea", 2};

struct WebSocketMessage {
    WebSocketKind kind = WebSocketKind::kText;
    std::string payload;
};

// Computes Sec-WebSocket-Accept from Sec-WebSocket-Key.
std::string websocket_accept(std::string_view key);
// Encodes one unmasked server frame. A control frame (kClose and above) carries at most 125 bytes.
std::string websocket_frame(WebSocketKind kind, std::string_view payload);

// Splits a client's bytes into messages. Input may arrive in pieces of any size.
class WebSocketReader {
  public:
    void add(std::string_view bytes) {
        pending_.erase(0, read_);
        read_ = 0;
        pending_.append(bytes);
    }
    // Returns the next complete message, if any. After an error the connection must be closed.
    Result<std::optional<WebSocketMessage>> next();
    // Counts the buffered bytes that next() has not returned.
    std::size_t pending() const { return pending_.size() - read_ + message_.size(); }

  private:
    std::string pending_;
    std::size_t read_ = 0;  // offset into pending_
    std::string message_;   // fragments so far
    std::optional<WebSocketKind> fragmented_;
};

}  // namespace outrider::api
