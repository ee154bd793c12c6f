// Runs one HTTP/2 connection (RFC 9113) with nghttp2 over a TcpStream. This class contains the code that the
// client and the server share. Each of them derives its connection from Session, and its requests from
// Stream.
//
// Invariants:
//   * nghttp2's callbacks only record events. Streams get them after the whole socket read is parsed
//   * output is collected until the turn's end, and is sent in one system call
//   * nghttp2 is not asked for output while the socket is blocked, so its limit on unsent PING and SETTINGS
//     acks works
//   * the connection's window opens at the end of the turn in which bytes arrive. A stream's window opens
//     only when its bytes are forwarded. So no stream blocks another
//   * reduced windows (InitialWindow) are announced but not enforced here. The memory budget stops a peer
//     that ignores them
//   * after end(), each stream gets on_stream_closed(), then on_ended() comes once. Only then may the
//     subclass call close()
#pragma once

#include <cstdint>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "base/http2/session_memory.h"
#include "base/http2/stream.h"
#include "base/list.h"
#include "base/member_timer.h"
#include "base/uv/tcp_stream.h"

struct nghttp2_session;

namespace outrider::http2 {

// Names the rule or limit that a peer violated.
enum class Violation : std::uint8_t {
    kProtocol,
    kResets,
    kFrameFlood,
    kLargeHead,
    kContinuations,
    kSlowHead,
    kUnreadResponses,
    // These end one stream only.
    kRefusedStream,
    kSlowReader,
    kNoMemory,
};
inline constexpr std::size_t kViolationKinds = 10;

// Returns the static name of a violation, which is its label in metrics and its text in GOAWAY.
const char* violation_name(Violation violation);

class Session : public uv::TcpStream, private uv::TurnEnd {
  public:
    // The public functions are for this session's streams.
    //
    // Queues the stream, so that its events are dispatched and its output is submitted within this turn.
    void mark_pending(Stream& stream);

    // Sends a 1xx head. `lines` comes from a HeadWriter, and is copied.
    void submit_interim(Stream& stream, std::string_view lines);

    // Closes the stream, and sends RST_STREAM if the stream has an id.
    void submit_reset(Stream& stream, ErrorCode code);

    // Lets the peer send `bytes` more on this stream. The window may also grow (ReceiveWindow).
    void open_window(Stream& stream, std::size_t bytes);

    // Updates the budget after the stream's withheld bytes have changed, or the peer's message has ended.
    void count_window(Stream& stream);

    // These count the streams that are paused by Stream::hold_window().
    void on_window_held() { ++held_streams_; }
    void on_window_released() { --held_streams_; }

    // Returns true while the budget cannot afford a full window for each stream.
    bool memory_is_short() { return loop().budget().narrows_windows(); }

    // Returns how many body bytes the peer's windows, for the connection and for the stream, allow now.
    std::size_t send_window(Stream& stream) const;
    bool window_is_open(Stream& stream) const { return send_window(stream) != 0; }

    std::uint32_t open_streams() const { return open_streams_; }
    bool ended() const { return ended_; }

    // Returns the rule that the peer broke, if that has ended the connection.
    std::optional<Violation> violation() const { return violation_; }

  protected:
    enum class Side : std::uint8_t { kClient, kServer };
    Session(uv::Loop& loop, Side side);
    ~Session() override;

    // Call this once the socket is connected. It sends the preface and any earlier
    // output, and starts reading.
    void begin();

    // Tells the client how many streams it may open. A server calls this before begin(), and may call it
    // again later.
    void announce_streams_max(std::uint32_t count);
    std::uint32_t streams_max() const { return streams_max_; }

    // Returns the bytes of all fields that the current socket read has decoded so far.
    std::size_t decoded_bytes() const { return decoded_bytes_; }

    // Adds a stream for one of our requests. The session must not have ended. The object may
    // be a recycled one.
    void attach(Stream& stream);
    List<Stream>& streams() { return streams_; }

    // Sends REFUSED_STREAM for a stream that nghttp2 has ignored, with the next output.
    void refuse_ignored_stream(std::uint32_t id) { refused_ids_.push_back(id); }

    // Ends the session now. Streams are notified before this returns, or after the stream event in progress.
    void end();

    // Sends GOAWAY with `code` and the name of `violation`, and calls end(). Does nothing after the end.
    void end_with(ErrorCode code, std::optional<Violation> violation = {});

    // Begins a server's graceful shutdown with a GOAWAY that refuses no stream yet, followed by a PING (RFC
    // 9113 section 6.8).
    void announce_goaway();

    // Sends GOAWAY with the last id served. The session ends with its last stream.
    void send_goaway();

    // Sends a PING. ping_acked() is false until the peer acknowledges that PING.
    void send_ping();

    // Flushes the output now, instead of at the turn's end. It does nothing within a stream's event.
    void flush();

    // Dispatches the events of each pending stream, and submits its output to nghttp2.
    void dispatch_pending();

    // Calls flush() at the end of this turn of the loop.
    void send_later() { loop().add_turn_end(*this); }

    bool settings_received() const { return settings_received_; }
    bool ping_acked() const { return ping_acked_; }

    // Returns the peer's SETTINGS_MAX_CONCURRENT_STREAMS.
    std::uint32_t peer_streams_max() const;

    // Returns the peer's SETTINGS_MAX_HEADER_LIST_SIZE.
    std::uint32_t peer_head_bytes_max() const;

    // Returns false after a GOAWAY, when the stream ids are used up, and after end().
    bool takes_requests() const;

    // Returns how many HEADERS, and DATA with payload, both sides have sent since the last call.
    std::uint32_t take_useful_frames() { return std::exchange(useful_frames_, 0); }

    // Returns the limits for the heads and trailers that the peer sends.
    virtual const http::ParserLimits& head_limits() const = 0;

    // A socket read is parsed, and its events have not been dispatched yet.
    virtual void on_parsed() {}

    // All events of a read or a turn's end have been dispatched, and the session continues.
    virtual void on_events_dispatched() {}

    // All possible output has been sent. No stream gets on_stream_closed() during this call.
    virtual void on_flushed() {}

    // The session has ended, and all streams are closed. The subclass closes the socket, now or later.
    virtual void on_ended() = 0;

    // The peer has sent GOAWAY without an error, which it may do twice. This runs inside nghttp2, so it must
    // not use this session.
    virtual void on_graceful_goaway() {}

    // The next two are for servers. They run inside nghttp2, so they may only record state.
    // Returns the object for a client's new stream. Null refuses the stream.
    virtual Stream* accept_stream() { return nullptr; }

    // The peer has reset a stream, or has broken a rule on it. The argument is null for a refused stream.
    // Returning false ends the connection.
    virtual bool tolerates_reset(Stream*) { return true; }

    void on_read(std::string_view data) override;
    void on_eof() override { end(); }
    void on_error(int) override { end(); }
    void on_drained() override { send_later(); }

  private:
    struct Callbacks;
    struct Delete {
        void operator()(nghttp2_session* session) const;
    };

    void on_turn_end() override { flush(); }
    void submit(Stream& stream);
    void grow_window(Stream& stream, std::uint32_t wanted);
    void adjust_initial_window();
    void refill_narrow_window(Stream& stream);
    void send();
    void write_request_head(std::string_view frame);
    void release_memory_if_quiet();

    // Detaches the stream from nghttp2, which may keep the id for longer. on_stream_closed() follows later.
    void mark_closed(Stream& stream, ErrorCode code);

    // These two are defined in session_callbacks.cc.
    nghttp2_session* new_session();
    void submit_head(Stream& stream);

    const Side side_;
    SessionMemory memory_;
    const std::unique_ptr<nghttp2_session, Delete> session_;
    List<Stream> streams_;
    std::vector<Stream*> pending_streams_;
    std::vector<http::Field> trailers_;
    std::vector<std::uint32_t> refused_ids_;

    // Holds, by stream id, the fields that complete a queued request's HEADERS frame (literal_fields.h). They
    // are not kept in the stream, so that a frame is complete even if its stream has closed.
    std::map<std::int32_t, std::string> literals_;

    // Points to the stream whose header block nghttp2 is decoding, or is null.
    Stream* decoding_ = nullptr;

    // Counts the body bytes written since the loop's output was last flushed.
    std::size_t unflushed_ = 0;

    // Counts the received body bytes for which the connection's window has not been opened again.
    std::size_t data_since_flush_ = 0;

    std::size_t decoded_bytes_ = 0;
    std::uint32_t streams_max_ = 0;
    std::uint32_t open_streams_ = 0;
    std::uint32_t held_streams_ = 0;  // open, under back-pressure
    std::uint32_t settings_sent_ = 0;
    std::uint32_t settings_acked_ = 0;
    InitialWindow initial_window_;
    std::uint32_t useful_frames_ = 0;

    // Counts the frames of the current read that were invalid, and its DATA frames that have not completed.
    std::uint32_t suspect_frames_ = 0;

    Instant begun_at_{};

    // This is the time from our first SETTINGS to their acknowledgment. The measurement needs no PING, and
    // includes any TCP relay on the way.
    Duration round_trip_{};

    // The last stream that closed with a grown window needed this size. The next growth starts from there.
    std::uint32_t last_window_needed_ = 0;

    // Runs from a flush until the connection has been quiet for one whole interval.
    MemberTimer<&Session::release_memory_if_quiet> quiet_timer_{*this};
    bool flushed_lately_ = false;

    std::optional<Violation> violation_;
    bool begun_ = false;
    bool dispatching_ = false;
    bool ended_ = false;
    bool end_notified_ = false;
    bool settings_received_ = false;
    bool ping_acked_ = false;
};

}  // namespace outrider::http2
