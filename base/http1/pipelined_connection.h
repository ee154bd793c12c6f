// The client's end of a pipelined HTTP/1.1 connection: requests are written back to back, and responses
// arrive in the same order.
//
// This class is only the mechanism: bytes, framing, timeouts, and matching responses to handlers. A subclass
// implements the hooks. It decides which requests are pipelined and what happens to them when the connection
// ends (proxy/upstream/pipeline_driver.h, with the rules of proxy/upstream/pipeline.h).
//
// Requests are collected and written once at the end of the loop's turn, so one turn costs one system call.
// Each request is appended whole between push() and request_written(). Requests wait in the buffer while the
// connection is being established, and while sendable() holds them back.
//
// Invariants
//   * responses match requests in order. A response that arrives with no request outstanding is discarded and
//     ends the connection
//   * a handler gets a complete response or on_failed(), and nothing after cancel_request(). It is never
//     called from within push(), cancel_request(), read_disable() or read_enable()
//   * bytes that arrive in the loop turn in which a request was queued are never treated as its response,
//     because the request has not been sent yet
//   * after read_disable(), a handler gets at most kHeldMax more bytes, plus the current
//     read. Then reading stops
// Source: RFC 9112 sections 9.3 to 9.6. Memory: an idle connection holds no buffer above kIdleBufferMax.
#pragma once

#include <cstdint>
#include <deque>
#include <string>
#include <vector>

#include "base/http1/client_connection.h"
#include "base/http1/keep_alive.h"
#include "base/member_timer.h"

namespace outrider::http {

class PipelinedConnection : public uv::TcpStream, private uv::TurnEnd {
  public:
    // The caller chooses each request's id, and never reuses one on a connection.
    using Id = std::uint64_t;

    // After read_disable(), reading goes on for this many bytes, so that a small response does not hold up
    // the responses behind it.
    static constexpr std::size_t kHeldMax = 64 * 1024;

    // At most this much of an abandoned response is discarded to save the connection.
    static constexpr std::size_t kDroppedMax = 1024 * 1024;

    struct Timeouts {
        Duration connect = std::chrono::seconds(1);
        // The upstream may be silent for this long while a request is in flight. 0 means no limit.
        Duration read{};

        // The connection closes after this time without a request. 0 means no limit.
        Duration idle{};

        // If one response takes longer than this, on_pipeline_stalled() is called. 0 means no limit.
        Duration stall{};
    };

    // All arguments must outlive the connection. `limits` apply to responses.
    PipelinedConnection(uv::Loop& loop, const ParserLimits& limits, ParserScratch& scratch);
    ~PipelinedConnection() override = default;

    // Starts to connect; on_opened() or on_gone() follows later. If connecting fails, each request gets
    // the connect error.
    void open(const uv::SocketAddress& to, const Timeouts& timeouts, const tls::Options& tls = {});

    // Appends a request, after open(). The caller writes the whole request at once: to the stream, or
    // to outgoing() followed by request_written(). `head` marks a HEAD request, whose response has no body.
    ClientStream& push(Id id, ClientHandler& handler, bool head);
    std::string& outgoing() { return outgoing_; }
    void request_written();

    // Detaches the handler. A request that was written is still sent, and its response is discarded.
    virtual void cancel_request(Id id);

    // These pause and resume the response that is being read. They do nothing for any other request.
    void read_disable(Id id);
    void read_enable(Id id);

    // Closes the connection. on_pipeline_end() decides what happens to its requests.
    void cancel();

    bool connected() const { return connected_; }

    // Returns true if a new request would be held up: by a full socket, a paused response or a failed write.
    bool congested() const { return blocked() || read_stalled_ || write_failed_; }

    // Returns true if any handler still waits for a response.
    bool has_waiting_requests() const;

  protected:
    enum class EndReason : std::uint8_t {
        kConnectionLost,  // gone without notice
        kUnexpectedData,  // unsolicited bytes
        kCanceled,        // cancel(), a timeout, or idleness
    };

    // These hooks run in event order. They may call only return_request() and fail_request() on this class.
    virtual void on_opened() {}
    virtual void on_request_sending(Id id) = 0;  // first byte reached the kernel
    virtual void on_request_sent(Id id) = 0;     // last byte reached the kernel

    // The handler has detached, and its request has been sent at least in part, or was never written.
    virtual void on_request_abandoned(Id id) = 0;

    // The first request's final response begins. Returning false rejects the response
    // and ends the connection.
    virtual bool accept_response(const ResponseHead& head, bool keep_alive) = 0;

    // The response is complete. Returning false ends the connection.
    virtual bool on_response_complete() = 0;

    // The first request's response has been due for the stall timeout, because of the upstream
    // or a slow client.
    virtual void on_pipeline_stalled() {}

    // The connection is ending. The hook must return or fail every queued request.
    virtual void on_pipeline_end(EndReason why) = 0;

    // The connection is closing, and takes no more requests.
    virtual void on_gone() = 0;

    // Returns how many further requests the next write may carry, given the size of the next two.
    virtual std::size_t sendable(std::size_t /*pair_bytes*/) const { return SIZE_MAX; }

    // Returns true if the upstream may have discarded the first request. Silence or garbage then counts as a
    // lost connection, and not as that request's failure. A stall leaves the connection open.
    virtual bool front_may_be_discarded() const { return false; }

    // Returns true if garbage in place of a response's head may be the excess of the previous response. It
    // then counts as a lost connection, and not as the first request's failure.
    virtual bool may_follow_excess_bytes() const { return false; }

    // These remove a request from the pipeline. Its handler gets on_failed() at the end of the event. With
    // return_request(), the failure says that the request may be resent (ClientFailure::returned).
    void return_request(Id id);
    void fail_request(Id id);

  private:
    static constexpr std::size_t kIdleBufferMax = 64 * 1024;

    // Represents one request in the pipeline.
    class PipelinedRequest final : public Http1ClientStream {
      public:
        PipelinedRequest(PipelinedConnection& owner, Id request_id, ClientHandler& request_handler,
                         bool is_head)
            : connection(owner), id(request_id), handler(&request_handler), head(is_head) {}

        bool connected() const override { return true; }
        bool behind_another() const override { return connection.queue_.front().id != id; }
        void send_before(Instant deadline) override { connection.send_before(deadline); }
        std::size_t request_capacity() const override { return kRead; }
        std::size_t queued() const override { return 0; }
        void read_disable_response() override { connection.read_disable(id); }
        void read_enable_response() override { connection.read_enable(id); }
        void abandon() override { connection.cancel_request(id); }

        PipelinedConnection& connection;
        const Id id;
        ClientHandler* handler;  // null once detached

        // The request ends at this offset of the connection's output. The offset
        // is 0 until request_written().
        std::uint64_t end = 0;

        const bool head;

      private:
        char* reserve(std::size_t size) override;
        void commit(std::size_t size) override;
        void write(std::string_view data, bool) override { connection.outgoing_.append(data); }
        void request_finished() override { connection.request_written(); }
    };

    struct PendingFailure {
        Id id = 0;
        ClientHandler* handler = nullptr;
        ClientFailure failure;
    };

    void on_connected() override;
    void on_read(std::string_view data) override;
    void on_eof() override;
    void on_error(int os_error) override;
    void on_write_error(int os_error) override;
    void on_drained() override;
    void on_turn_end() override;

    void read_responses(std::string_view data);

    // Returns false if the caller must stop reading.
    bool on_head();

    // Does the work of on_head() for a 1xx response.
    bool on_informational(ResponseHead& head);
    void on_body();

    // The first request's response is complete. Returns false if the caller must stop reading.
    bool on_end();

    void report_sent_requests();
    void restart_read_or_idle_timer();
    void restart_read_timer();
    void cancel_silence_timers();
    void restart_stall_timer();
    void on_connect_failed();
    void on_idle_timeout();
    void on_read_timeout();
    void on_write_error_timeout();
    void on_stall_timeout();
    void fail_to_connect(const ClientFailure& failure);
    void fail_front(ClientError error, const char* reason);
    void on_connection_lost(const char* reason);

    // Lets on_pipeline_end() decide about the queued requests, and then calls drop().
    void finish(EndReason why);

    // Stops the timers, calls on_gone() and closes the socket. No handler is told.
    void drop();
    void remove_request(Id id, const ClientFailure& failure);
    void deliver_failures();

    Http1Parser parser_;
    Timeouts timeouts_;
    KeepAliveLimits announced_;

    // Ends the attempt to connect: after the timeout, or at once if connect() has failed.
    MemberTimer<&PipelinedConnection::on_connect_failed> connect_timer_{*this};

    // These three end the connection when the upstream is silent for too long: without any request, with
    // requests in flight, and after a failed write.
    MemberTimer<&PipelinedConnection::on_idle_timeout> idle_timer_{*this};
    MemberTimer<&PipelinedConnection::on_read_timeout> read_timer_{*this};
    MemberTimer<&PipelinedConnection::on_write_error_timeout> write_error_timer_{*this};

    // Enforces Timeouts::stall.
    MemberTimer<&PipelinedConnection::on_stall_timeout> stall_timer_{*this};

    // The entries outlive the connection's end, until all handlers have been notified.
    std::deque<PipelinedRequest> queue_;
    std::size_t begun_count_ = 0;  // requests at least partly sent
    std::size_t sent_count_ = 0;   // requests completely sent
    std::string outgoing_;
    std::size_t reserved_at_ = 0;  // offset in outgoing_

    // Counts the bytes that have moved from outgoing_ to the TcpStream.
    std::uint64_t written_ = 0;

    std::vector<PendingFailure> pending_failures_;  // delivered after the event

    // return_request() and fail_request() give this text as the reason of the failure.
    const char* end_message_ = "";

    std::size_t held_bytes_ = 0;       // bytes delivered after read_disable()
    std::size_t discarded_bytes_ = 0;  // bytes of an abandoned response
    std::size_t informational_bytes_ = 0;
    int open_error_ = 0;  // immediate error from connect()
    std::uint8_t informational_count_ = 0;
    bool connected_ = false;
    bool gone_ = false;
    bool responding_ = false;  // reading a final response

    // The handler of the current response has called read_disable().
    bool read_disabled_ = false;

    // Reading has stopped, because more than kHeldMax bytes followed read_disable().
    bool read_stalled_ = false;
    bool write_failed_ = false;  // write failed; still reading
    bool delivering_end_ = false;
    bool delivering_failures_ = false;
};

}  // namespace outrider::http
