// One HTTP/2 connection (RFC 9113), for both ends: nghttp2 over a TcpStream. An end derives from it, and from Stream.
//
// Invariants:
//   * nghttp2's callbacks only note events. Streams hear them when the whole socket read is parsed
//   * output is collected until the turn's end, and leaves in one system call
//   * nghttp2 is not asked for output while the socket refuses it. So its bound on unread responses to PING and SETTINGS holds
//   * the connection's window opens when bytes arrive, a stream's when they are passed on. So no stream stops another
//   * after end(), each stream hears on_stream_closed(), and then on_ended() comes once. Only then may the end call close()
#pragma once

#include <cstdint>
#include <memory>
#include <optional>
#include <string_view>
#include <vector>

#include "base/http2/stream.h"
#include "base/list.h"
#include "base/uv/tcp_stream.h"

struct nghttp2_session;

namespace outrider::http2 {

// What a peer did wrong.
enum class Trouble : std::uint8_t {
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
inline constexpr std::size_t kTroubles = 10;
// The label in metrics, and the text in GOAWAY.
const char* trouble_name(Trouble trouble);

class Session : public uv::TcpStream, private uv::TurnEnd {
  public:
    // These are for Stream.
    void note(Stream& stream);
    void submit_interim(Stream& stream, std::string_view lines);
    void submit_reset(Stream& stream, ErrorCode code);
    void open_window(Stream& stream, std::size_t bytes);
    // The peer's windows allow the stream to send.
    bool window_is_open(Stream& stream) const;

    // Streams that are not closed.
    std::uint32_t open_streams() const { return open_streams_; }
    bool ended() const { return ended_; }
    // Why the connection has ended, if the peer broke a rule.
    std::optional<Trouble> trouble() const { return trouble_; }

  protected:
    enum class Side : std::uint8_t { kClient, kServer };
    Session(uv::Loop& loop, Side side);
    ~Session() override;

    // Call it when the socket is connected. It sends the preface and begins to read. What streams sent before has waited.
    void begin();
    // Adds a stream for a request of ours, to a session that has not ended. The object may have been used before.
    void attach(Stream& stream);
    List<Stream>& streams() { return streams_; }
    // Ends the session now. Within a stream's event the streams hear of it after that event, otherwise before this returns.
    void end();
    // Sends GOAWAY, and ends the session now.
    void end_with(ErrorCode code, std::optional<Trouble> trouble = {});
    // Sends GOAWAY with the highest id, and a PING (RFC 9113 section 6.8). Only a server does.
    void announce_goaway();
    // Sends GOAWAY with the last id served. The session ends with its last stream.
    void send_goaway();
    // Sends now what would leave at the turn's end. Within a stream's event it does nothing.
    void flush();
    void send_later() { loop().add_turn_end(*this); }

    bool settings_came() const { return settings_came_; }
    bool ping_answered() const { return ping_answered_; }
    // The peer's SETTINGS_MAX_CONCURRENT_STREAMS.
    std::uint32_t peer_streams_max() const;
    // The peer's SETTINGS_MAX_HEADER_LIST_SIZE.
    std::uint32_t peer_head_bytes_max() const;
    // False after a GOAWAY, when the ids are used up, and after the end.
    bool takes_requests() const;
    // Returns how many HEADERS, and DATA with payload, both sides have sent since the last call.
    std::uint32_t take_useful_frames() { return std::exchange(useful_frames_, 0); }

    virtual const http::ParserLimits& head_limits() const = 0;
    // A socket read is parsed, and no stream has heard of it yet.
    virtual void on_parsed() {}
    // The streams have heard all events of a read or of a turn's end, and the session goes on.
    virtual void on_settled() {}
    // All output has left that can. No stream hears of its close during this call.
    virtual void on_flushed() {}
    virtual void on_ended() = 0;
    // The next two are a server's. They run within nghttp2, so they only note.
    // Returns the object for a client's new stream. Null refuses the stream.
    virtual Stream* accept_stream() { return nullptr; }
    // The peer reset a stream, or broke a rule on it. Null: the stream was refused. False ends the connection.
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
    void settle();
    void submit(Stream& stream);
    void send();
    void mark_closed(Stream& stream, ErrorCode code);
    // session_callbacks.cc has these two.
    nghttp2_session* new_session();
    void submit_head(Stream& stream);

    const Side side_;
    const std::unique_ptr<nghttp2_session, Delete> session_;
    List<Stream> streams_;
    std::vector<Stream*> noted_;
    std::vector<http::Field> trailers_;
    Stream* decoding_ = nullptr;  // its HEADERS frame is being read
    std::size_t unflushed_ = 0;   // bytes
    std::uint32_t open_streams_ = 0;
    std::uint32_t useful_frames_ = 0;
    std::uint32_t doubtful_frames_ = 0;  // of this read: invalid or unfinished
    std::optional<Trouble> trouble_;
    bool begun_ = false;
    bool settling_ = false;
    bool ended_ = false;
    bool end_told_ = false;
    bool settings_came_ = false;
    bool ping_answered_ = false;
};

}  // namespace outrider::http2
