// One HTTP/2 stream, for client and server: input that awaits dispatch, and output that awaits sending.
//
// A subclass adds http::ServerStream or http::ClientStream.
//
// Invariants:
//   * events are dispatched after a whole socket read is parsed, at the turn's end, or within Session::end().
//     The stream's own functions never call back
//   * on_stream_closed() comes once and last, also after reset(). The object must live until then
//   * a stream buffers no received body. While its window is held, the peer can send at most one window
//     more. What a window has above kStreamWindow counts in the loop's budget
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

// RFC 9113 section 7. A peer may send any other number, too.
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
    // Only the session and this class use this part; subclasses do not.
    struct Wire {
        struct State {
            Session* session = nullptr;
            std::int32_t id = 0;  // 0: not submitted yet
            ErrorCode code = ErrorCode::kNoError;
            std::size_t body_begin = 0;  // of the unsent rest
            std::size_t withheld = 0;
            std::uint64_t payload_sent = 0;
            ReceiveWindow window;
            bool pending = false;  // queued for dispatch
            bool closed = false;
            bool muted = false;  // only its close is dispatched
            bool head_received = false, head_dispatched = false;
            bool end_received = false, end_dispatched = false;
            bool head_ready = false, head_submitted = false, head_sent = false;
            bool end_ready = false, end_sent = false, aborting = false;
            bool deferred = false;  // nghttp2 awaits more body
            bool blocked = false;
            bool window_held = false;
            bool grpc = false;   // a gRPC call
            RequestRules rules;  // only a server's
        } is;
        std::vector<FieldBlock> interim_in;
        FieldBlock head_in, trailers_in;
        std::vector<std::string_view> body_in;  // in the loop's read buffer
        std::string head_out, body_out, trailers_out;
        Charge window_charge;

        std::size_t unsent() const { return body_out.size() - is.body_begin; }
        void drop_input();
    };
    Wire& wire() { return wire_; }
    // Dispatches the recorded events. `trailers` is scratch space.
    void dispatch_events(std::vector<http::Field>& trailers);
    void dispatch_close();

  protected:
    Stream() = default;
    ~Stream() = default;

    // Delivers a request's head, or each head of a response. `more` is false if no body or trailers follow.
    virtual void on_stream_head(FieldBlock& head, bool more) = 0;
    // The slices stay valid until the current event ends.
    virtual void on_stream_body(std::span<const std::string_view> slices, std::size_t bytes) = 0;
    // The peer's message is whole. It also follows a head without `more`.
    virtual void on_stream_end(std::span<const http::Field> trailers) = 0;
    // send_blocked() was true, and all of the body has left now.
    virtual void on_stream_drained() = 0;
    // The object may now be deleted or pooled. `code` is kRefusedStream above a GOAWAY's last id, and kCancel
    // when the connection has ended.
    virtual void on_stream_closed(ErrorCode code) = 0;

    // Returns room for `bound` bytes of lines. Pseudo-fields come first: field(":status", "200"). Names may
    // have any case. Connection-specific fields, except "te", are omitted when the head is sent.
    http::HeadWriter begin_fields(std::size_t bound);
    // Counts as RFC 9113 section 6.5.2 does.
    bool fields_exceed(const http::HeadWriter& fields, std::size_t bytes_max) const;
    // A `bodiless` head waits for send_end(), so that both share one frame. Other heads wait for the turn's
    // end.
    void send_head(const http::HeadWriter& fields, bool bodiless);
    // Sends the fields as a 1xx response.
    void send_interim(const http::HeadWriter& fields);
    // Copies the slices, and returns their size.
    std::size_t send_body(std::span<const std::string_view> slices);
    void send_end(std::span<const http::Field> trailers);
    // Sends what was given so far, and then RST_STREAM(INTERNAL_ERROR).
    void send_abort();
    // Nothing more is sent, and only on_stream_closed() follows. An unsent head is never sent.
    void reset(ErrorCode code);

    // The producer should pause until on_stream_drained(). Only send_body() makes it true.
    bool send_blocked() const { return wire_.is.blocked; }
    std::size_t unsent_bytes() const { return wire_.unsent(); }
    // Frees the sent part of the body once it is the larger part. Returns the body bytes that stay in memory.
    std::size_t shrink_output();
    std::uint64_t payload_sent() const { return wire_.is.payload_sent; }
    // The head was given to the socket.
    bool head_sent() const { return wire_.is.head_sent; }
    bool end_sent() const { return wire_.is.end_sent; }
    std::int32_t id() const { return wire_.is.id; }
    bool stream_closed() const { return wire_.is.closed; }

    // Applies back-pressure: the current and later body bytes do not reopen the window.
    void hold_window();
    void release_window();
    bool window_held() const { return wire_.is.window_held; }
    std::size_t withheld_bytes() const { return wire_.is.withheld; }
    // The budget already counts this many of a server's withheld bytes.
    std::size_t window_growth() const { return wire_.is.window.growth(); }

  private:
    Wire wire_;
};

}  // namespace outrider::http2
