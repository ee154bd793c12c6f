// One HTTP/2 stream, for client and server: input that awaits dispatch, and output that awaits sending.
//
// A subclass adds http::ServerStream or http::ClientStream.
//
// Invariants:
//   * events are dispatched after a whole socket read is parsed, at the turn's end, or within Session::end().
//     The stream's own functions never call back
//   * on_stream_closed() comes once and last, also after reset(). The object must live until then
//   * a stream buffers no received body. While window updates are withheld, the peer can send at most one
//     more window of data. The part of a window above kStreamWindow counts against the loop's memory budget
#pragma once

#include <cstdint>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/budget.h"
#include "base/http/head_writer.h"
#include "base/http2/field_block.h"
#include "base/http2/receive_window.h"
#include "base/http2/request_rules.h"
#include "base/list.h"

namespace outrider::http2 {

class Session;

// These are the codes of RST_STREAM and GOAWAY that we use (RFC 9113 section 7). A peer may send others.
enum class ErrorCode : std::uint32_t {
    kNoError = 0,
    kProtocol = 1,
    kInternal = 2,
    kStreamClosed = 5,
    kRefusedStream = 7,
    kCancel = 8,
    kEnhanceYourCalm = 11,
};

inline constexpr std::uint32_t kConnectionWindow = 1 << 20;

// The session keeps its streams in a List.
class Stream : public Linked {
  public:
    // Holds the protocol state and the buffers, which the session reads and writes.
    struct Wire {
        // Session::attach() resets this part for each request. The buffers keep their memory.
        struct State {
            Session* session = nullptr;
            std::int32_t id = 0;  // 0: not submitted yet
            ErrorCode code = ErrorCode::kNoError;

            // The unsent part of body_out begins at this offset.
            std::size_t body_begin = 0;

            // Counts the received body bytes for which the window has not been reopened.
            std::size_t withheld = 0;

            std::uint64_t payload_sent = 0;
            ReceiveWindow window;
            bool pending = false;  // queued for dispatch
            bool closed = false;
            // The subclass gets no more input, but only on_stream_closed().
            bool muted = false;

            // Input is first received from nghttp2, and then dispatched to the subclass.
            bool head_received = false;
            bool head_dispatched = false;
            bool end_received = false;
            bool end_dispatched = false;

            // Output is made ready by the subclass, submitted to nghttp2, and then sent to the socket.
            enum class Output : std::uint8_t { kNone, kReady, kSubmitted, kSent };
            Output head = Output::kNone;
            bool end_ready = false;
            bool end_sent = false;

            bool output_held = false;  // ready output is not submitted
            bool aborting = false;     // see send_abort()
            bool deferred = false;     // nghttp2 awaits more body
            bool blocked = false;
            bool window_held = false;
            bool grpc = false;  // a gRPC call
            // A server checks the request with these rules. A client does not use them.
            RequestRules rules;
        };

        State state;
        std::vector<FieldBlock> interim_in;
        FieldBlock head_in, trailers_in;
        std::vector<std::string_view> body_in;  // in the loop's read buffer
        std::string head_out, body_out, trailers_out;
        Charge window_charge;

        std::size_t unsent() const { return body_out.size() - state.body_begin; }
        void drop_input();
    };

    Wire& wire() { return wire_; }

    // The session calls this to deliver the recorded events to the subclass. `trailers` is scratch space.
    void dispatch_events(std::vector<http::Field>& trailers);

    // Empties the buffers, and calls on_stream_closed().
    void dispatch_close();

  protected:
    Stream() = default;
    ~Stream() = default;

    // Delivers a request's head, or each head of a response. `more` is false if no body or trailers follow.
    virtual void on_stream_head(FieldBlock& head, bool more) = 0;

    // Delivers `bytes` bytes of the body, which stay valid until the current event ends.
    virtual void on_stream_body(std::span<const std::string_view> slices, std::size_t bytes) = 0;

    // The peer's message is complete. This call also follows a head without `more`.
    virtual void on_stream_end(std::span<const http::Field> trailers) = 0;

    // send_blocked() was true, and all of the body has left now.
    virtual void on_stream_drained() = 0;

    // The object may now be deleted or pooled. `code` is kRefusedStream above a GOAWAY's last id, and kCancel
    // when the connection has ended.
    virtual void on_stream_closed(ErrorCode code) = 0;

    // Returns a writer for `bound` bytes of lines. Pseudo-headers come first: field(":status", "200"). Names
    // may have any case. Connection-specific fields, except "te", are omitted when the head is sent.
    http::HeadWriter begin_fields(std::size_t bound);

    // Returns true if the fields are larger than `bytes_max`, counted as in RFC 9113 section 6.5.2.
    bool fields_exceed(const http::HeadWriter& fields, std::size_t bytes_max) const;

    // Sends the fields from begin_fields() at the end of the turn. A `bodiless` head waits for send_end(), so
    // that head and end share one frame.
    void send_head(const http::HeadWriter& fields, bool bodiless);

    // Sends the fields as a 1xx response.
    void send_interim(const http::HeadWriter& fields);

    // Copies the slices into the output. Returns their size in bytes, or 0 if the stream is closed.
    std::size_t send_body(std::span<const std::string_view> slices);

    // Ends our message after the buffered body. The trailers are copied.
    void send_end(std::span<const http::Field> trailers);

    // Sends what was given so far, and then RST_STREAM(INTERNAL_ERROR).
    void send_abort();

    // Closes the stream with `code`, and discards all unsent output, even the head.
    // Only on_stream_closed() follows.
    void reset(ErrorCode code);

    // Returns true while the producer should pause. on_stream_drained() ends the pause.
    bool send_blocked() const { return wire_.state.blocked; }

    std::size_t unsent_bytes() const { return wire_.unsent(); }

    // Frees the sent part of the body once it is the larger part. Returns the body bytes that stay in memory.
    std::size_t shrink_output();

    // These say what has been written to the socket: how many body bytes, the final head, and END_STREAM.
    std::uint64_t payload_sent() const { return wire_.state.payload_sent; }
    bool head_sent() const { return wire_.state.head == Wire::State::Output::kSent; }
    bool end_sent() const { return wire_.state.end_sent; }
    std::int32_t id() const { return wire_.state.id; }
    bool stream_closed() const { return wire_.state.closed; }

    // Applies back-pressure. The current and later body bytes are withheld: they reopen the window
    // only at release_window().
    void hold_window();
    void release_window();
    bool window_held() const { return wire_.state.window_held; }
    std::size_t withheld_bytes() const { return wire_.state.withheld; }

  private:
    Wire wire_;
};

}  // namespace outrider::http2
