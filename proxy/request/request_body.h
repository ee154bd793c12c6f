// Passes a request's body from the client, which sends it once, to the attempts, which may send it several
// times. The exchange writes the body, and a Reader (a call or a layer) consumes it.
//
// The "retry buffer" is a copy of the bytes that were sent upstream. It is discarded when it exceeds its
// limit or the memory budget, and no retry is possible afterwards.
//
// An upstream sidecar rejects a request with 421 if it is not the leader, or if it belongs to another
// service. A "go-ahead" is a 102 response with which it accepts the request, and asks for the rest of the
// body. A body that awaits a go-ahead pauses after kBeforeGoAhead bytes. This way, a body of any size can be
// sent elsewhere after a 421, and a small body needs no extra round trip.
//
// Invariant: bytes from the client go to the reader at once, or are buffered while reads from the
// client are disabled.
#pragma once

#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/arena.h"
#include "base/budget.h"
#include "base/http/server_stream.h"
#include "base/uv/tcp_stream.h"
#include "config/settings/route.h"

namespace outrider::proxy {

class RequestBody {
  public:
    // text() is charged to `budget`, which must outlive the body.
    explicit RequestBody(Budget& budget) : budget_(budget) {}

    // Receives the client's body bytes as they arrive.
    class Reader {
      public:
        // The slices stay valid until the current event ends.
        virtual void on_request_body(std::span<const std::string_view> slices) = 0;

        // Reports that the body and its trailers are complete.
        virtual void on_request_end() = 0;

        // Returns how many bytes the next read of a large body may bring.
        virtual std::size_t request_limit() const { return uv::TcpStream::kRead; }

        // Returns the connection to which the reader would write the next bytes unchanged, or null.
        virtual uv::TcpStream* request_splice_sink() { return nullptr; }

      protected:
        ~Reader() = default;
    };

    // Sees the client's body bytes as they arrive, before the reader does.
    class Observer {
      public:
        virtual void observe(std::span<const std::string_view> slices) = 0;

      protected:
        ~Observer() = default;
    };

    // A body has at most one observer, so a later one replaces an earlier one.
    void set_observer(Observer& observer) { state_.observer = &observer; }
    void remove_observer(const Observer& observer) {
        if (state_.observer == &observer) state_.observer = nullptr;
    }

    // Attaches the client's stream, which must live until close().
    void open(http::ServerStream& client) {
        state_.client = &client;
        state_.complete = client.request_complete();
    }
    void close() { state_.client = nullptr; }

    // Returns null once the client's stream has closed.
    const http::ServerStream* client() const { return state_.client; }

    // See http::ServerStream::drain_before_refusal().
    void drain_before_refusal(std::size_t bytes) {
        if (state_.client != nullptr) state_.client->drain_before_refusal(bytes);
    }

    // Passes bytes from the client to the reader, or buffers them while there is no reader.
    void write(std::span<const std::string_view> slices);

    // Completes the body. Copies the trailers into `arena`, except those that the header rules of `route`
    // control. `route` may be null.
    void end(std::span<const http::Field> trailers, Arena& arena, const config::RouteSettings* route);

    // Returns how many bytes the next read from the client may bring.
    std::size_t read_limit() const {
        return state_.reader != nullptr ? state_.reader->request_limit() : uv::TcpStream::kRead;
    }

    // Returns the connection to which the next bytes may be spliced. The result is null while a retry or an
    // observer may need those bytes.
    uv::TcpStream* splice_sink() const {
        const bool is_needed = replayable() || state_.observer != nullptr;
        if (is_needed || state_.discarding || state_.reader == nullptr) return nullptr;
        return state_.reader->request_splice_sink();
    }

    // Sets the receiver of further bytes, or removes it with null. A new reader finds the earlier
    // bytes in text().
    void set_reader(Reader* reader) { state_.reader = reader; }

    // Returns true once the client has sent the whole body.
    bool complete() const { return state_.complete; }

    // Stops reading from the client. Calls do not nest.
    void read_disable() {
        state_.read_disabled = true;
        if (!state_.complete && state_.client != nullptr) state_.client->read_disable_request();
    }

    // Resumes reading, unless the body is paused for a go-ahead. Sends the go-ahead that the client is owed.
    void read_enable() {
        state_.read_disabled = false;
        if (state_.complete || state_.client == nullptr || paused_for_go_ahead()) return;
        if (state_.owes_go_ahead) [[unlikely]]
            send_go_ahead();
        state_.client->read_enable_request();
    }

    bool read_disabled() const { return state_.read_disabled || paused_for_go_ahead(); }
    std::span<const http::Field> trailers() const { return trailers_; }

    // Returns the retry buffer, followed by the bytes that were not sent yet. Any change to the body
    // invalidates the view.
    std::string_view text() const { return text_; }
    std::size_t size() const { return text_.size(); }

    // Returns what text() counts in the budget. A request's fixed cost covers a small body.
    std::size_t memory() const { return charge_.bytes(); }

    // Copies `slices` to the end of text().
    void append(std::span<const std::string_view> slices) {
        for (const std::string_view slice : slices)
            text_.append(slice);
        count_memory();
    }

    // Gives text() a capacity of exactly `bytes`, or for its current size if that is larger.
    void set_capacity(std::size_t bytes);

    // Replaces the client's body with the complete body of a batch.
    void replace(std::string text) {
        text_ = std::move(text);
        state_.complete = true;
        count_memory();
    }

    // Lets the retry buffer hold up to `bytes`. SIZE_MAX is for a body that a layer has buffered whole.
    void set_retry_buffer_limit(std::size_t bytes) { state_.retry_bytes_max = bytes; }
    bool has_retry_buffer() const { return state_.retry_bytes_max != 0; }

    // Returns false if a retry buffer of `bytes` exceeds its limit or the budget.
    bool reserve_retry_buffer(std::size_t bytes);

    // Moves text() out to be sent upstream. No retry is possible afterwards.
    std::string take_text() {
        std::string text = std::move(text_);
        discard_retry_buffer();
        return text;
    }

    // Reports that text() was sent upstream. The text stays as the retry buffer if it fits.
    void on_text_sent() {
        if (!reserve_retry_buffer(text_.size())) discard_retry_buffer();
    }

    // Reports that `slices` were sent upstream. They join the retry buffer if they fit.
    void on_slices_sent(std::span<const std::string_view> slices) {
        std::size_t total = text_.size();
        for (const std::string_view slice : slices)
            total += slice.size();
        if (reserve_retry_buffer(total)) {
            append(slices);
        } else {
            discard_retry_buffer();
        }
        if (paused_for_go_ahead() && state_.client != nullptr) state_.client->read_disable_request();
    }

    // Reports that no retry will follow. A complete body frees its buffer now, and an incomplete one with
    // its next bytes.
    void release_retry_buffer() {
        state_.retry_bytes_max = 0;
        state_.awaits_go_ahead = false;
        if (state_.complete) free_text();
    }

    // Returns false once sent bytes did not fit the retry buffer, so that no retry can send the body.
    bool replayable() const { return !state_.sent_bytes_discarded; }

    // The top of this file explains the go-ahead.
    static constexpr std::size_t kBeforeGoAhead = 64 * 1024;
    static constexpr int kGoAheadStatus = 102;

    // Makes the body keep its sent bytes, and pause after kBeforeGoAhead of them, until on_go_ahead().
    void await_go_ahead() { state_.awaits_go_ahead = true; }

    // Resumes the body, and applies the ordinary limit to its retry buffer.
    void on_go_ahead();
    bool awaits_go_ahead() const { return state_.awaits_go_ahead; }

    // The leader calls this for a forwarded request. If the body may exceed kBeforeGoAhead, the next
    // read_enable() sends the go-ahead.
    void owe_go_ahead(const http::RequestHead& head) {
        state_.owes_go_ahead = head.framing != http::Framing::kLength || head.content_length > kBeforeGoAhead;
    }

    // Sends the go-ahead now, unless the response has begun. The client's stream must be open.
    void send_go_ahead();

    // Marks all further bytes from the client as unwanted. A reader must check discarding() itself.
    void start_discarding() { state_.discarding = true; }

    // Keeps further bytes again, so that another call can take the request over.
    void stop_discarding() { state_.discarding = false; }
    bool discarding() const { return state_.discarding; }

    // Reopens the body after a 101. The client's tunnel data then arrives as body bytes.
    void begin_tunnel() {
        state_.complete = false;
        state_.owes_go_ahead = false;
    }

    // Resets the body for the next request.
    void clear();

  private:
    bool paused_for_go_ahead() const {
        return state_.awaits_go_ahead && !state_.complete && text_.size() > kBeforeGoAhead;
    }

    // A request's fixed cost covers a buffer of this size, so a pooled request keeps that much memory.
    static constexpr std::size_t kUncountedMax = 4096;

    void count_memory() {
        if (text_.capacity() > kUncountedMax) charge_.set(budget_, text_.capacity());
    }

    void free_text() {
        text_.clear();
        if (charge_.bytes() == 0) return;
        std::string().swap(text_);
        charge_.clear();
        budget_.add_retry_bytes(-std::exchange(retry_bytes_, 0));
    }

    void discard_retry_buffer() {
        state_.retry_bytes_max = 0;
        state_.sent_bytes_discarded = true;
        state_.awaits_go_ahead = false;
        free_text();
    }

    // clear() resets all of this by one assignment.
    struct State {
        http::ServerStream* client = nullptr;
        Reader* reader = nullptr;
        Observer* observer = nullptr;
        std::size_t retry_bytes_max = 0;
        bool complete = false;
        bool read_disabled = false;
        bool sent_bytes_discarded = false;
        bool discarding = false;
        bool awaits_go_ahead = false;
        bool owes_go_ahead = false;
    };

    Budget& budget_;
    Charge charge_;
    std::int64_t retry_bytes_ = 0;  // see Budget::add_retry_bytes()
    State state_;
    std::vector<http::Field> trailers_;
    std::string text_;
};

}  // namespace outrider::proxy
