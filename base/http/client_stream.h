// One request to an upstream and its response, independent of the protocol. HTTP/1.1 uses either a dedicated
// connection (base/http1/client_connection.h) or a pipelined one (base/http1/pipelined_connection.h).
//
// Invariant: the stream ends with on_response_end(), on_failed(), abandon() or cancel(). After that the
// stream must not be used, and its handler gets no more callbacks.
#pragma once

#include <cstdint>
#include <span>
#include <string_view>

#include "base/http/head_writer.h"
#include "base/http/message.h"
#include "base/uv/tcp_stream.h"

namespace outrider::http {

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

struct ClientFailure {
    ClientError error = ClientError::kReset;
    bool request_sent = false;  // the upstream may have bytes
    bool reused = false;        // the connection was used before
    const char* reason = "";
    // The request was pipelined, and its connection ended or continued without it. No byte of its response
    // arrived, so the request may be sent once more.
    bool returned = false;
    // An HTTP/2 upstream has not processed the request, so any request may be retried (RFC 9113 section 8.7).
    bool unprocessed = false;
    // The upstream accepted a new connection, and closed it before any byte of a response.
    bool closed_new_connection = false;
    // We closed the connection, because the upstream did not acknowledge a PING or our packets.
    bool frozen = false;

    // There was no connection, so nothing was sent.
    bool is_connect_error() const {
        return error == ClientError::kConnectRefused || error == ClientError::kConnectTimeout ||
               error == ClientError::kLocal || is_tls_error();
    }
    bool is_tls_error() const {
        return error == ClientError::kTlsProtocol || error == ClientError::kTlsCertificate ||
               error == ClientError::kTlsAlert;
    }
};

inline constexpr const char* kVanishedReason =
    "the upstream's machine has not acknowledged any packet for 20 s";

// Interprets an on_error() that comes before on_connected(), or with tls_refused().
inline ClientFailure connect_failure(const uv::TcpStream& stream) {
    const tls::Failure failure = stream.tls_failure();
    if (!failure) return {ClientError::kConnectRefused, false, false, "connection refused"};
    const ClientError error = failure.kind == tls::FailureKind::kCertificate ? ClientError::kTlsCertificate
                              : failure.kind == tls::FailureKind::kAlert     ? ClientError::kTlsAlert
                                                                             : ClientError::kTlsProtocol;
    return {.error = error,
            .reason = failure.reason,
            .closed_new_connection = failure.kind == tls::FailureKind::kClosed};
}

// Receives the events of one response.
class ClientHandler {
  public:
    virtual void on_connected() = 0;
    // An HTTP/2 server has accepted the connection, but has sent no SETTINGS for another connect timeout. If
    // this returns false, the stream fails as unprocessed. This call must not end any stream.
    virtual bool waits_for_busy_server() { return false; }
    // 1xx responses arrive too, and are never final. A 101 starts a tunnel if the request asked for an
    // upgrade.
    virtual void on_response_head(ResponseHead& head) = 0;
    virtual void on_response_body(std::span<const std::string_view> slices) = 0;
    // The response is complete, but the upstream may still read the rest of the request. Return true to go on
    // sending. on_response_end() then follows without trailers, when the request has left or the upstream has
    // closed, reset or stalled for read_timeout. This call must not end the stream.
    virtual bool on_early_response_end(std::span<const Field>) { return false; }
    virtual void on_response_end(std::span<const Field> trailers) = 0;
    virtual void on_failed(const ClientFailure& failure) = 0;
    // read_timeout has expired. If this returns false, the stream fails with `failure`. Otherwise the stream
    // stays open without a read timeout, until the handler ends it. Pipelined streams always fail.
    virtual bool on_stalled(const ClientFailure& /*failure*/) { return false; }
    // Limits the next read of a large response: return read_limit_for_sink() of the destination stream.
    virtual std::size_t response_capacity() { return uv::TcpStream::kRead; }
    virtual void on_request_blocked() {}
    virtual void on_request_drained() {}

  protected:
    ~ClientHandler() = default;
};

class ClientStream {
  public:
    // While this is false, writes are buffered, and on_connected() or on_failed() follows.
    virtual bool connected() const = 0;
    // True while a pipelined request waits behind an earlier one. Its delay says nothing about the endpoint.
    virtual bool behind_another() const { return false; }
    // True if the server is known to have responded to an earlier request on this connection.
    virtual bool reused() const { return false; }

    // Sends the head: `target`, `authority` instead of Host, and the fields of `head` that are not dropped.
    // `more(HeadWriter&)` adds at most `more_bound` bytes of fields.
    template <typename F>
    void start_request(const RequestHead& head, std::string_view target, std::string_view authority,
                       std::size_t more_bound, F&& more) {
        HeadWriter out = begin_head(head, target, authority, more_bound);
        more(out);
        end_head(out, head);
    }
    // `stable`: the slices stay valid until the current event ends. In a tunnel they pass as they are.
    virtual void write_body(std::span<const std::string_view> slices, bool stable) = 0;
    virtual void finish(std::span<const Field> trailers) = 0;
    // The bytes written in this turn of the loop are sent before `deadline`, or the whole connection fails
    // (uv::TcpStream::send_before).
    virtual void send_before(Instant deadline) = 0;
    // Returns how many bytes the caller may read for this request at once.
    virtual std::size_t request_capacity() const = 0;
    // Returns the request bytes that are buffered because the upstream does not accept them.
    virtual std::size_t queued() const = 0;

    virtual void read_disable_response() = 0;
    virtual void read_enable_response() = 0;
    // Detaches the handler.
    virtual void abandon() = 0;
    // Detaches the handler from a request that is no longer wanted. The upstream may still be processing it.
    virtual void cancel() { abandon(); }

  protected:
    ~ClientStream() = default;
    virtual HeadWriter begin_head(const RequestHead& head, std::string_view target,
                                  std::string_view authority, std::size_t more_bound) = 0;
    virtual void end_head(HeadWriter& out, const RequestHead& head) = 0;
};

}  // namespace outrider::http
