// One request to an upstream and its response, independent of the protocol. HTTP/1.1 uses either a dedicated
// connection (base/http1/client_connection.h) or a pipelined one (base/http1/pipelined_connection.h).
//
// Invariant: the stream ends with on_response_end(), on_failed(), abandon() or cancel(). After that the
// stream must not be used, and its handler gets no more callbacks.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>

#include "base/http/head_writer.h"
#include "base/http/message.h"
#include "base/uv/tcp_stream.h"

namespace outrider::http {

// Says why a request got no complete response.
enum class ClientError : std::uint8_t {
    kConnectRefused,  // or any other connect error
    // This process has no descriptor, port or memory left. The upstream is not at fault.
    kLocal,
    kConnectTimeout,
    kTlsProtocol,     // the handshake failed
    kTlsCertificate,  // we rejected its certificate
    kTlsAlert,        // the upstream refused the handshake
    kReset,           // closed before any response byte
    kIncomplete,      // closed within the response
    kProtocol,        // an invalid response
    kReadTimeout,
    kWriteTimeout,  // writes stalled for read_timeout
    kHeadTooLarge,  // nothing was sent
};

// Describes a failed request, with the facts that decide whether a retry is safe.
struct ClientFailure {
    ClientError error = ClientError::kReset;

    // The upstream may have received a part of the request, or all of it.
    bool request_sent = false;

    // An earlier request has used the connection, so a close may be an ordinary end of keep-alive.
    bool reused = false;

    // This static text explains the failure in logs and error responses.
    const char* reason = "";

    // The request was pipelined, and its connection ended or continued without it. No byte of its response
    // arrived, so the request may be sent once more.
    bool returned = false;

    // An HTTP/2 upstream has not processed the request, so any request may be retried (RFC 9113 section 8.7).
    bool unprocessed = false;

    // The upstream accepted a new connection, and closed it before any byte of a response.
    bool closed_new_connection = false;

    // After half_close(), the upstream has read all bytes, and has closed in an orderly way without a
    // response.
    bool closed_after_half_close = false;

    // We closed the connection, because the upstream did not acknowledge a PING or our packets.
    bool frozen = false;

    // An HTTP/2 upstream has reset only this stream, with this error, and may have processed the request.
    std::optional<std::uint32_t> stream_error{};

    // Returns true if no connection was established. Nothing was sent then.
    bool is_connect_error() const {
        return error == ClientError::kConnectRefused || error == ClientError::kConnectTimeout ||
               error == ClientError::kLocal || is_tls_error();
    }

    bool is_tls_error() const {
        return error == ClientError::kTlsProtocol || error == ClientError::kTlsCertificate ||
               error == ClientError::kTlsAlert;
    }
};

// This is the reason of a failure that uv::TcpStream::kPeerVanished has caused.
inline constexpr const char* kVanishedReason = "the upstream host has not acknowledged any packet for 20 s";

// Returns the failure of a connection that was never usable. Call this in a TcpStream::on_error() that comes
// before on_connected(), or while tls_refused() is true.
inline ClientFailure connect_failure(const uv::TcpStream& stream) {
    const tls::Failure failure = stream.tls_failure();
    if (!failure) return {.error = ClientError::kConnectRefused, .reason = "connection refused"};

    ClientError error = ClientError::kTlsProtocol;
    if (failure.kind == tls::FailureKind::kCertificate) error = ClientError::kTlsCertificate;
    if (failure.kind == tls::FailureKind::kAlert) error = ClientError::kTlsAlert;
    return {.error = error,
            .reason = failure.reason,
            .closed_new_connection = failure.kind == tls::FailureKind::kClosed};
}

// Receives the events of one response. A handler copies any head or trailers that it needs after a call.
class ClientHandler {
  public:
    // The stream has become connected(). A stream that was connected from the start gets no such call.
    virtual void on_connected() = 0;

    // An HTTP/2 server has accepted the connection, but has sent no SETTINGS for another connect timeout. If
    // this returns false, the stream fails as unprocessed. This call must not end any stream.
    virtual bool waits_for_busy_server() { return false; }

    // Delivers each 1xx head, and then the final head. If the request asked for an upgrade, a 101 is the last
    // head, and starts a tunnel.
    virtual void on_response_head(ResponseHead& head) = 0;

    // Delivers the next body bytes, without framing. The bytes stay valid until the current event ends.
    virtual void on_response_body(std::span<const std::string_view> slices) = 0;

    // The response is complete, but the upstream may still read the rest of the request. Return true to go on
    // sending. on_response_end() then follows without trailers, when the request has left or the upstream has
    // closed, reset or stalled for read_timeout. This call must not end the stream.
    virtual bool on_early_response_end(std::span<const Field> /*trailers*/) { return false; }

    // The response is complete, or the tunnel has ended.
    virtual void on_response_end(std::span<const Field> trailers) = 0;

    // The stream has ended without a complete response.
    virtual void on_failed(const ClientFailure& failure) = 0;

    // read_timeout has expired. If this returns false, the stream fails with `failure`. Otherwise the stream
    // stays open without a read timeout, until the handler ends it. Pipelined streams always fail.
    virtual bool on_stalled(const ClientFailure& /*failure*/) { return false; }

    // Returns how many bytes of a large response the connection may read at once. Return
    // read_limit_for_sink() of the stream to which the bytes go.
    virtual std::size_t response_capacity() { return uv::TcpStream::kRead; }

    // Returns the connection to which the next body bytes may be spliced, or null. The handler gets no
    // on_response_body() for such bytes.
    virtual uv::TcpStream* response_splice_sink() { return nullptr; }

    // Request bytes are queued. The handler should write no more until on_request_drained().
    virtual void on_request_blocked() {}
    virtual void on_request_drained() {}

  protected:
    ~ClientHandler() = default;
};

// Sends one request: start_request(), then any number of write_body(), then finish(). The connection
// owns the stream.
class ClientStream {
  public:
    // Returns false while the connection is being established. Writes are then buffered, and on_connected()
    // or on_failed() follows.
    virtual bool connected() const = 0;

    // Returns true while a pipelined request waits behind an earlier one. That delay says nothing about
    // the endpoint's health.
    virtual bool behind_another() const { return false; }

    // Returns true if the server is known to have responded to an earlier request on this connection.
    virtual bool reused() const { return false; }

    // Returns true if nothing that is written now can be read: a server on this host has not accepted the new
    // connection, or has already ended it. In the second case on_failed() follows. This makes system calls.
    // The handshakes of TLS and HTTP/2 prove an accept, so they give false.
    virtual bool awaits_accept() { return false; }

    // Sends the method of `head` and its fields that are not dropped, with `target` as the path and
    // `authority` as Host. The callback `more(HeadWriter&)` may add up to `more_bound` bytes of fields.
    template <typename F>
    void start_request(const RequestHead& head, std::string_view target, std::string_view authority,
                       std::size_t more_bound, F&& more) {
        HeadWriter out = begin_head(head, target, authority, more_bound);
        more(out);
        end_head(out, head);
    }

    // Sends body bytes with the framing of the head, or without framing in a tunnel. `stable` guarantees that
    // the bytes stay valid until the current event ends, which may save a copy.
    virtual void write_body(std::span<const std::string_view> slices, bool stable) = 0;

    // Works like write_body(), for a large, non-empty body that the caller gives up. This may save a copy.
    virtual void write_owned_body(std::string body) {
        const std::string_view slice = body;
        write_body({&slice, 1}, /*stable=*/false);
    }

    // Returns the connection into which body bytes may be spliced in place of write_body(), or null.
    virtual uv::TcpStream* splice_sink() { return nullptr; }

    // Ends the request, or our direction of a tunnel. HTTP/1.1 sends trailers only after a chunked body.
    virtual void finish(std::span<const Field> trailers) = 0;

    // Ends an incomplete request as a client does that stops sending, and goes on reading the response.
    // Returns false, and does nothing, on a connection that other requests share.
    virtual bool half_close() { return false; }

    // The bytes written in this turn of the loop are sent before `deadline`, or the
    // whole connection fails (uv::TcpStream::send_before).
    virtual void send_before(Instant deadline) = 0;

    // Returns how many bytes the caller should read at once from the source of the request body.
    virtual std::size_t request_capacity() const = 0;

    // Returns the request bytes that are buffered because the upstream does not accept them.
    virtual std::size_t queued() const = 0;

    // Returns how many response bytes wait for a busy loop, if uv::TcpStream::unread_memory() counts them.
    // The result is 0 on a shared connection, where ending one stream would not free those bytes.
    virtual std::size_t unread_response_bytes() const { return 0; }

    // These pause and resume the response. Bytes that are already on their way may still be delivered.
    virtual void read_disable_response() = 0;
    virtual void read_enable_response() = 0;

    // Ends the stream at once. The handler gets no more callbacks.
    virtual void abandon() = 0;

    // Works like abandon(), for a request that is no longer wanted. A pool may keep the connection occupied
    // while the upstream still processes that request.
    virtual void cancel() { abandon(); }

  protected:
    ~ClientStream() = default;

    // start_request() calls these two before and after the caller's fields.
    virtual HeadWriter begin_head(const RequestHead& head, std::string_view target,
                                  std::string_view authority, std::size_t more_bound) = 0;
    virtual void end_head(HeadWriter& out, const RequestHead& head) = 0;
};

}  // namespace outrider::http
