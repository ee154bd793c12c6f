// One request to an upstream and its response, whatever the protocol. HTTP/1.1 has two kinds: a connection of its own
// (base/http1/client_connection.h), and a place on one that is shared (base/http1/pipelined_connection.h).
//
// Invariant: the stream ends with on_response_end(), on_failed(), abandon() or cancel(). After it nobody touches the stream, and
// its handler hears nothing more.
#pragma once

#include <cstdint>
#include <span>
#include <string_view>

#include "base/http/head_writer.h"
#include "base/http/message.h"
#include "base/uv/tcp_stream.h"

namespace outrider::http {

enum class ClientError : std::uint8_t {
    kConnectRefused,  // or any other failure to connect
    kLocal,           // no descriptor, port or memory for a connection: it says nothing of the upstream
    kConnectTimeout,
    kTlsProtocol,     // the handshake failed
    kTlsCertificate,  // we refused the upstream's
    kTlsAlert,        // the upstream refused the handshake
    kReset,           // closed or reset before the first byte of the response
    kIncomplete,      // closed or reset within the response
    kProtocol,        // not a response we accept
    kReadTimeout,
    kWriteTimeout,  // what was written did not leave for so long as read_timeout
    kHeadTooLarge,  // for this upstream; nothing was sent
};

struct ClientFailure {
    ClientError error = ClientError::kReset;
    bool request_sent = false;  // some byte of the request may have reached the upstream
    bool reused = false;        // the connection had served a request before
    const char* reason = "";
    // The request shared its connection, which ended or went on without it. Nothing of its response came, and it may be sent once
    // more.
    bool returned = false;
    // HTTP/2: the upstream has not processed the request, so any request may be sent again (RFC 9113 section 8.7).
    bool unprocessed = false;

    // There was no connection, so nothing was sent.
    bool unconnected() const {
        return error == ClientError::kConnectRefused || error == ClientError::kConnectTimeout ||
               error == ClientError::kLocal || of_tls();
    }
    bool of_tls() const {
        return error == ClientError::kTlsProtocol || error == ClientError::kTlsCertificate ||
               error == ClientError::kTlsAlert;
    }
};

// What on_error() means before on_connected(), or with tls_refused().
inline ClientFailure connect_failure(const uv::TcpStream& stream) {
    const tls::Failure failure = stream.tls_failure();
    if (!failure) return {ClientError::kConnectRefused, false, false, "connection refused"};
    const ClientError error = failure.trouble == tls::Trouble::kCertificate ? ClientError::kTlsCertificate
                              : failure.trouble == tls::Trouble::kAlert     ? ClientError::kTlsAlert
                                                                            : ClientError::kTlsProtocol;
    return {error, false, false, failure.reason};
}

// Hears one response.
class ClientHandler {
  public:
    virtual void on_connected() = 0;
    // 1xx included (they are never the last). 101 begins a tunnel if the request asked for an upgrade.
    virtual void on_response_head(ResponseHead& head) = 0;
    virtual void on_response_body(std::span<const std::string_view> slices) = 0;
    virtual void on_response_end(std::span<const Field> trailers) = 0;
    virtual void on_failed(const ClientFailure& failure) = 0;
    // How much the next read of a large response may bring: TcpStream::read_limit_for_sink() of where it goes.
    virtual std::size_t response_room() { return uv::TcpStream::kRead; }
    virtual void on_request_blocked() {}
    virtual void on_request_drained() {}

  protected:
    ~ClientHandler() = default;
};

class ClientStream {
  public:
    // False: on_connected() or on_failed() follows. What is written before waits for the connection.
    virtual bool connected() const = 0;
    // The request shares its connection with others.
    virtual bool shared() const = 0;

    // Sends the head: `target`, `authority` in place of a Host field, and the fields of `head` that are not dropped.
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
    // How much may be read for this request at once.
    virtual std::size_t request_room() const = 0;
    // Bytes of the request that are kept because the upstream does not take them.
    virtual std::size_t queued() const = 0;

    virtual void pause_response() = 0;
    virtual void resume_response() = 0;
    // The handler goes away.
    virtual void abandon() = 0;
    // The same for a request that is not wanted any more, while the upstream may be at work on it.
    virtual void cancel() { abandon(); }

  protected:
    ~ClientStream() = default;
    virtual HeadWriter begin_head(const RequestHead& head, std::string_view target,
                                  std::string_view authority, std::size_t more_bound) = 0;
    virtual void end_head(HeadWriter& out, const RequestHead& head) = 0;
};

}  // namespace outrider::http
