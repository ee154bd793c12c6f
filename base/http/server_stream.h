// One request of a client and its response, whatever the protocol. base/http1/ and base/http2/ implement it.
//
// A connection makes a ServerStream for each request. Its owner names the RequestHandler that answers.
//
// Invariants:
//   * a handler hears on_request() or on_bad_request() first, on_aborted() at most once, and on_over() always and last
//   * finish(), respond() and cut() may end the stream and its handler before they return. Their caller touches neither afterwards
#pragma once

#include <cstdint>
#include <span>
#include <string_view>

#include "base/http/head_writer.h"
#include "base/http/message.h"
#include "base/ref.h"
#include "base/uv/tcp_stream.h"

namespace outrider::http {

// Why a response cannot be delivered any more.
enum class AbortReason : std::uint8_t {
    kClientGone,  // the client closed its connection
    kCanceled,    // HTTP/2: the stream was reset
    kBodyTimeout,
    kReadTimeout,
    kShutdown,
};

// Which bounds do not hold for a request.
struct BodyRest {
    bool silent = true;  // body_idle_timeout
    bool slow = true;    // body_rate_min
    // In HTTP/2 the client may keep the response's window closed for longer than body_idle_timeout.
    bool unread = false;
};

// Hears one request.
class RequestHandler {
  public:
    virtual void on_request() = 0;
    virtual void on_request_body(std::span<const std::string_view> slices) = 0;
    // After the body; trailers are valid during the call. Not called for a request without body (request_complete() says so).
    virtual void on_request_end(std::span<const Field> trailers) = 0;
    // The bytes were no valid request (request() is empty then), or its body broke off. Answer with `status`.
    virtual void on_bad_request(int status, const char* reason) = 0;
    // The handler lets go of everything; on_over() follows.
    virtual void on_aborted(AbortReason reason) = 0;
    // The stream ends with this call, and the handler deletes itself or goes back to its pool.
    virtual void on_over() = 0;
    // How much the next read of a large request body may bring: TcpStream::read_limit_for_sink() of where it goes.
    virtual std::size_t request_room() { return uv::TcpStream::kRead; }
    virtual void on_response_blocked() {}
    virtual void on_response_drained() {}
    // The client has sent its FIN. It may still read, so the stream goes on. This call may be repeated.
    virtual void on_client_ended() {}

  protected:
    ~RequestHandler() = default;
};

class ServerStream {
  public:
    ServerStream(const ServerStream&) = delete;
    ServerStream& operator=(const ServerStream&) = delete;

    // --- the request -------------------------------------------------------------------------------------------
    RequestHead& request() { return request_; }
    const RequestHead& request() const { return request_; }
    bool request_complete() const { return request_complete_; }
    std::uint64_t request_bytes() const { return request_bytes_; }  // of the body, framing included
    Instant began() const { return began_; }
    virtual std::string_view peer_ip() const = 0;
    // The connection, which knows the caller.
    virtual const uv::TcpStream& transport() const = 0;
    // Moves the head to somebody who outlives this stream. request() is empty afterwards.
    void hand_over(RequestHead& head, HeadStorage& storage) {
        head = std::exchange(request_, {});
        std::swap(storage, storage_);
    }
    // For work that outlives this stream: while the result is held, the request counts against its connection's limit on streams.
    virtual Ref<RefCounted> keep_place() { return {}; }
    // Back-pressure towards the client's body. Up to 64 KiB and the body's end may still come.
    virtual void pause_request() = 0;
    virtual void resume_request() = 0;
    // The body is a stream of messages that may come when they like: no deadline and no rate is held against it.
    // HTTP/1.1 lifts both or neither.
    virtual void let_body_rest(BodyRest rest) = 0;
    void let_body_rest() { let_body_rest({}); }
    // Sends "100 Continue" to a client that waits for it before it sends the body.
    void ask_for_body() {
        if (!request_.expects_continue) return;
        ResponseHead go_on;
        go_on.status = 100;
        send_informational(go_on);
    }

    // --- the response ------------------------------------------------------------------------------------------
    // A 1xx response. Clients that do not know them get none.
    virtual void send_informational(const ResponseHead& head) = 0;
    // Sends the head. `body`: kNone, kLength with its `length`, or any other one when its length is not known. `fields(HeadWriter&)`
    // writes at most `fields_bound` bytes.
    template <typename F>
    void start_response(int status, std::string_view reason, Framing body, std::uint64_t length,
                        std::size_t fields_bound, F&& fields) {
        HeadWriter head = begin_head(status, reason, body, fields_bound);
        fields(head);
        end_head(head, body, length);
    }
    // `stable`: the slices stay valid until the current event ends.
    virtual void write_body(std::span<const std::string_view> slices, bool stable) = 0;
    virtual void finish(std::span<const Field> trailers) = 0;
    void finish() { finish({}); }
    // A whole response.
    template <typename F>
    void respond(int status, std::string_view body, std::size_t fields_bound, F&& fields) {
        start_response(status, reason_phrase(status), Framing::kLength, body.size(), fields_bound, fields);
        write_body({&body, 1}, false);
        finish();
    }
    // The response cannot be completed: the client must see that it is cut.
    virtual void cut() = 0;
    // The client's next request takes another connection.
    virtual void close_after() = 0;
    // After a 101: bytes pass both ways as bodies without framing; finish() ends our direction, on_request_end() theirs.
    // What the client sent already is handed on from within.
    virtual void start_tunnel() = 0;

    bool response_started() const { return response_started_; }
    bool response_finished() const { return response_finished_; }
    virtual bool blocked() const = 0;
    // How much may be read for this response at once.
    virtual std::size_t response_room() const = 0;
    std::uint64_t response_bytes() const { return response_bytes_; }  // of the body, framing included
    int response_status() const { return status_; }

  protected:
    ServerStream() = default;
    ~ServerStream() = default;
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
