// One client request and its response, independent of the protocol. base/http1/ and base/http2/ implement it.
//
// A connection creates a ServerStream for each request. The connection's owner supplies the RequestHandler.
//
// Invariants:
//   * a handler gets on_request() or on_bad_request() first, on_aborted() at most once, and on_closed()
//     always and last
//   * finish(), respond() and abort() may destroy the stream and its handler. The caller
//     must use neither afterwards
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string_view>

#include "base/http/head_writer.h"
#include "base/http/message.h"
#include "base/ref.h"
#include "base/uv/tcp_stream.h"

namespace outrider::http {

// The memory budget charges this much for each stream. It covers a usual head, and the objects that
// proxy one request.
inline constexpr std::size_t kStreamBytes = 8 * 1024;

// Returns what a stream costs above kStreamBytes, if its head and trailers have `field_bytes`.
inline std::size_t large_head_bytes(std::size_t field_bytes) {
    constexpr std::size_t kUsualHeadMax = 4096;
    return field_bytes > kUsualHeadMax ? field_bytes - kUsualHeadMax : 0;
}

// This is the reason of the 503 for a request that is evicted before its response.
inline constexpr const char* kEvictedReason =
    "the proxy ran low on memory while the request was still arriving";

// Says why a response can no longer be delivered.
enum class AbortReason : std::uint8_t {
    kClientGone,  // the client closed its connection
    kCanceled,    // HTTP/2: the stream was reset
    // The client sent its request body too slowly.
    kBodyTimeout,
    // The client read its response too slowly.
    kReadTimeout,
    // The server is closing the connection for a reason of its own.
    kShutdown,
};

// Selects the timeouts that are disabled for a request.
struct DisabledTimeouts {
    bool request_idle = true;  // body_idle_timeout
    bool request_rate = true;  // body_rate_min

    // In HTTP/2 the client may keep the response's window closed for longer than body_idle_timeout.
    bool response_idle = false;
};

// Receives the events of one request.
class RequestHandler {
  public:
    // The request begins. ServerStream::request() has its head.
    virtual void on_request() = 0;

    // Delivers the next bytes of the body, without framing, or the next bytes of a tunnel.
    virtual void on_request_body(std::span<const std::string_view> slices) = 0;

    // Follows the body; `trailers` is valid during the call. A request without a body gets no such call,
    // because request_complete() is true from the start.
    virtual void on_request_end(std::span<const Field> trailers) = 0;

    // The request was invalid (request() is then empty), or its body was. The handler responds with `status`.
    virtual void on_bad_request(int status, const char* reason) = 0;

    // The response can no longer be delivered. The handler releases its resources, and on_closed() follows.
    virtual void on_aborted(AbortReason reason) = 0;

    // The stream ends with this call, and the handler deletes itself or goes back to its pool.
    virtual void on_closed() = 0;

    // Returns how many bytes of a large request body the connection may read at once. Return
    // read_limit_for_sink() of the stream to which the bytes go.
    virtual std::size_t request_capacity() { return uv::TcpStream::kRead; }

    // Returns the connection to which the next body bytes may be spliced, or null. For such bytes, the
    // handler gets on_request_spliced() instead of on_request_body().
    virtual uv::TcpStream* request_splice_sink() { return nullptr; }
    virtual void on_request_spliced() {}

    // Response bytes are queued. The handler should write no more until on_response_drained().
    virtual void on_response_blocked() {}
    virtual void on_response_drained() {}

    // The client has sent its FIN. It may still read, so the stream goes on. This call may be repeated.
    virtual void on_client_ended() {}

    // Returns when the request's body last made progress. Returns nullopt if the request must not be
    // evicted under overload.
    virtual std::optional<Instant> stalled_since() const { return std::nullopt; }

    // Describes the handler's part of a request, for the choice of requests to evict.
    struct Holding {
        std::size_t bytes = 0;                  // of bodies and copied fields
        std::size_t unread_response_bytes = 0;  // in the upstream's socket
        bool waits_for_memory = false;          // and has paused the body
        std::string_view route{};
    };
    virtual Holding holding() const { return {}; }

    // Returns true while this request counts against a limit that keeps other requests out. Its client may
    // then pause only briefly (ServerLimits::pause_max).
    virtual bool blocks_other_requests() const { return false; }

  protected:
    ~RequestHandler() = default;
};

// The connection owns the stream. The handler may use it until on_closed().
class ServerStream {
  public:
    ServerStream(const ServerStream&) = delete;
    ServerStream& operator=(const ServerStream&) = delete;

    // --- the request ---------------------------------------------------------------------------------------
    RequestHead& request() { return request_; }
    const RequestHead& request() const { return request_; }

    // Returns true once the whole request has arrived.
    bool request_complete() const { return request_complete_; }

    // Returns the body bytes received so far, including HTTP/1.1's chunk framing.
    std::uint64_t request_bytes() const { return request_bytes_; }

    Instant began() const { return began_; }

    // These three ask the stream's handler.
    RequestHandler::Holding holding() const {
        return handler_ != nullptr ? handler_->holding() : RequestHandler::Holding{};
    }
    std::optional<Instant> stalled_since() const {
        return handler_ != nullptr ? handler_->stalled_since() : std::nullopt;
    }

    bool blocks_other_requests() const { return handler_ != nullptr && handler_->blocks_other_requests(); }
    virtual std::string_view peer_ip() const = 0;

    // Returns the client's connection, which knows the client's TLS identity.
    virtual const uv::TcpStream& transport() const = 0;

    // Moves the head to an owner that outlives this stream. request() is empty afterwards.
    void release_head(RequestHead& head, HeadStorage& storage) {
        head = std::exchange(request_, {});
        std::swap(storage, storage_);
    }

    // While the caller holds the result, the request counts against its connection's stream limit, even after
    // the stream has ended. The result is null in HTTP/1.1, and after a finished response.
    virtual Ref<RefCounted> hold_stream_slot() { return {}; }

    // These pause and resume the request body. The rest of the current read or of the HTTP/2 window may still
    // be delivered, and so may the body's end.
    virtual void read_disable_request() = 0;
    virtual void read_enable_request() = 0;

    // Disables the idle timeout and the minimum rate, for a body that is a stream of sporadic messages.
    // HTTP/1.1 disables both or neither.
    virtual void disable_body_timeouts(DisabledTimeouts disabled) = 0;
    void disable_body_timeouts() { disable_body_timeouts({}); }

    // Sends "100 Continue" to a client that waits for it before it sends the body.
    void send_continue() {
        if (!request_.expects_continue) return;
        ResponseHead interim;
        interim.status = 100;
        send_informational(interim);
    }

    // --- the response --------------------------------------------------------------------------------------
    // Sends a 1xx response, unless the client's HTTP version has none.
    virtual void send_informational(const ResponseHead& head) = 0;

    // Sends the final head, once. `body` is kNone for no body, kLength for `length` bytes, or any other value
    // for an unknown length. The callback `fields(HeadWriter&)` writes up to `fields_bound` bytes of fields.
    // The stream adds the framing fields.
    template <typename F>
    void start_response(int status, std::string_view reason, Framing body, std::uint64_t length,
                        std::size_t fields_bound, F&& fields) {
        HeadWriter head = begin_head(status, reason, body, fields_bound);
        fields(head);
        end_head(head, body, length);
    }

    // Sends body bytes, unless the method or the status allows no body. `stable` guarantees that the bytes
    // stay valid until the current event ends, which may save a copy.
    virtual void write_body(std::span<const std::string_view> slices, bool stable) = 0;

    // Returns the connection into which body bytes may be spliced in place of write_body(), or null.
    virtual uv::TcpStream* splice_sink() { return nullptr; }

    // Ends the response, once. HTTP/1.1 sends trailers only after a chunked body.
    virtual void finish(std::span<const Field> trailers) = 0;
    void finish() { finish({}); }

    // Lets the client go on with its upload during the response. Call this before start_response(). The head
    // then omits "Connection: close", which would make clients stop sending. Returns false if the request is
    // complete, or if the client awaits 100 Continue.
    virtual bool keep_receiving() = 0;

    // If a whole response is written at once while the client still sends its body, the response first waits
    // for up to `bytes` more of that body, which are discarded. 0 turns this off. Only HTTP/2 needs it:
    // HAProxy 2.6 loses some early responses, and stalls other streams of their connection.
    virtual void drain_before_refusal(std::size_t /*bytes*/) {}

    // Sends the response's end, while the request's body still reaches the handler. This never calls back.
    // finish() without trailers must follow, unless the client ends the stream first with on_aborted().
    virtual void end_early(std::span<const Field> trailers) = 0;

    // Sends a complete response. `fields_bound` and `fields` are as for start_response().
    template <typename F>
    void respond(int status, std::string_view body, std::size_t fields_bound, F&& fields) {
        start_response(status, reason_phrase(status), Framing::kLength, body.size(), fields_bound, fields);
        write_body({&body, 1}, /*stable=*/false);
        finish();
    }

    // Ends a response that cannot be completed, so that the client can detect the truncation.
    virtual void abort() = 0;

    // Closes the connection gracefully after this response, so that the client's next request needs
    // a new one.
    virtual void close_after() = 0;

    // Call this after the 101 head, and only for a request that asked for an upgrade. Bytes then pass both
    // ways as unframed bodies. finish() ends our direction, and on_request_end() the client's. Bytes that the
    // client has already sent may be delivered during this call.
    virtual void start_tunnel() = 0;

    bool response_started() const { return response_started_; }
    bool response_finished() const { return response_finished_; }

    // Returns true while the handler should write no more, because response bytes are queued.
    virtual bool blocked() const = 0;

    // Returns how many bytes the caller should read at once from the source of the response body.
    virtual std::size_t response_capacity() const = 0;

    // Returns the body bytes written so far, including HTTP/1.1's chunk framing.
    std::uint64_t response_bytes() const { return response_bytes_; }

    // Returns 0 before start_response().
    int response_status() const { return status_; }

  protected:
    ServerStream() = default;
    ~ServerStream() = default;

    // start_response() calls these two before and after the caller's fields.
    virtual HeadWriter begin_head(int status, std::string_view reason, Framing body,
                                  std::size_t fields_bound) = 0;
    virtual void end_head(HeadWriter& head, Framing body, std::uint64_t length) = 0;

    RequestHandler* handler_ = nullptr;
    RequestHead request_;
    HeadStorage storage_;
    Instant began_{};
    std::uint64_t response_bytes_ = 0;
    std::uint64_t request_bytes_ = 0;
    int status_ = 0;
    bool request_complete_ = false;
    bool response_started_ = false;
    bool response_finished_ = false;
};

}  // namespace outrider::http
