// Buffers a request's body.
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
    explicit RequestBody(Budget& budget) : budget_(budget) {}

    // Receives the client's body bytes as they arrive.
    class Reader {
      public:
        // The slices stay valid until the current event ends.
        virtual void on_request_body(std::span<const std::string_view> slices) = 0;
        virtual void on_request_end() = 0;
        // Returns the size limit for the next read of a large body.
        virtual std::size_t request_limit() const { return uv::TcpStream::kRead; }

      protected:
        ~Reader() = default;
    };

    // The client's side.
    void open(http::ServerStream& client) {
        state_.client = &client;
        state_.complete = client.request_complete();
    }
    void close() { state_.client = nullptr; }
    // Returns null once the client's stream has closed.
    const http::ServerStream* client() const { return state_.client; }
    void write(std::span<const std::string_view> slices);
    void end(std::span<const http::Field> trailers, Arena& arena, const config::RouteSettings* route);
    std::size_t read_limit() const {
        return state_.reader != nullptr ? state_.reader->request_limit() : uv::TcpStream::kRead;
    }

    // The reader's side. Without a reader, the body buffers incoming bytes and pauses the client.
    void set_reader(Reader* reader) { state_.reader = reader; }
    bool complete() const { return state_.complete; }
    void read_disable() {
        state_.read_disabled = true;
        if (!state_.complete && state_.client != nullptr) state_.client->read_disable_request();
    }
    void read_enable() {
        state_.read_disabled = false;
        if (state_.complete || state_.client == nullptr || paused_for_go_ahead()) return;
        if (state_.owes_go_ahead) [[unlikely]]
            send_go_ahead();
        state_.client->read_enable_request();
    }
    bool read_disabled() const { return state_.read_disabled || paused_for_go_ahead(); }
    std::span<const http::Field> trailers() const { return trailers_; }

    // Returns the unsent bytes, and the sent bytes that are kept for a retry.
    std::string_view text() const { return text_; }
    std::size_t size() const { return text_.size(); }
    // Appends to text().
    void append(std::span<const std::string_view> slices) {
        for (const std::string_view slice : slices)
            text_.append(slice);
    }
    // Replaces the client's body with the complete body of a batch.
    void replace(std::string text) {
        text_ = std::move(text);
        state_.complete = true;
    }

    // Keeps a copy of a sent body of up to `bytes`, for a retry.
    void set_retry_buffer_limit(std::size_t bytes) { state_.retry_bytes_max = bytes; }
    bool has_retry_buffer() const { return state_.retry_bytes_max != 0; }
    // text() has been sent.
    void on_text_sent() {
        if (!reserve_retry_buffer(text_.size())) discard_retry_buffer();
    }
    // `slices` have been sent.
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
    // Frees the copy of the sent bytes, because no retry follows.
    void release_retry_buffer() {
        state_.retry_bytes_max = 0;
        state_.awaits_go_ahead = false;
        if (!state_.complete) return;
        std::string().swap(text_);
        retry_charge_.clear();
    }
    // True if some bytes were sent and not kept, so that no retry can send this body.
    bool replayable() const { return !state_.sent_bytes_discarded; }

    // A member that forwards a body stops after kBeforeGoAhead bytes, and keeps them. It goes on when the
    // leader says 102 (Processing). So a body of any size survives a 421, and a small one costs no round
    // trip.
    static constexpr std::size_t kBeforeGoAhead = 64 * 1024;
    static constexpr int kGoAheadStatus = 102;
    // The member that forwards calls these two, and so does a caller that names a service.
    void await_go_ahead() { state_.awaits_go_ahead = true; }
    void on_go_ahead();
    bool awaits_go_ahead() const { return state_.awaits_go_ahead; }
    // The leader calls this. The first read_enable() then sends the go-ahead, because a reader wants the
    // body.
    void owe_go_ahead(const http::RequestHead& head) {
        state_.owes_go_ahead = head.framing != http::Framing::kLength || head.content_length > kBeforeGoAhead;
    }
    void send_go_ahead();

    // Discards all further bytes from the client.
    void start_discarding() { state_.discarding = true; }
    // Reverts drop() when another call takes over the unsent request.
    void stop_discarding() { state_.discarding = false; }
    bool discarding() const { return state_.discarding; }
    // After a 101 the client's bytes come like a body, until it closes its direction.
    void begin_tunnel() {
        state_.complete = false;
        state_.owes_go_ahead = false;
    }

    void clear();

  private:
    bool paused_for_go_ahead() const {
        return state_.awaits_go_ahead && !state_.complete && text_.size() > kBeforeGoAhead;
    }
    bool reserve_retry_buffer(std::size_t bytes);
    void discard_retry_buffer() {
        retry_charge_.clear();
        state_.retry_bytes_max = 0;
        state_.sent_bytes_discarded = true;
        state_.awaits_go_ahead = false;
        std::string().swap(text_);
    }

    // clear() resets all of this by one assignment.
    struct State {
        http::ServerStream* client = nullptr;
        Reader* reader = nullptr;
        std::size_t retry_bytes_max = 0;
        bool complete = false;
        bool read_disabled = false;
        bool sent_bytes_discarded = false;
        bool discarding = false;
        bool awaits_go_ahead = false;
        bool owes_go_ahead = false;
    };

    Budget& budget_;
    Charge retry_charge_;
    State state_;
    std::vector<http::Field> trailers_;
    std::string text_;
};

}  // namespace outrider::proxy
