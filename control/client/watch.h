// Watches a range of keys across disconnects, endpoint failures and compactions. WatchCursor makes the
// decisions, and watch_cursor.h states the guarantees. Watch is the I/O shell: it streams events on a
// connection of its own, and reads keys through the client.
//
// The server of a silent stream may be stopped or partitioned. So after check_interval without a message, the
// watch sends a linearizable read to the same endpoint, and fails over if that read fails. It also fails over
// if the endpoint does not confirm a new stream within 2 s.
//
// Behind a balancer, that read may reach another node than the stream, and then says nothing about the
// stream. So the watch opens a new stream in that case. The stream also asks its node to end it when the node
// has lost its leader.
//
// Invariants
//   * on_update() comes from the loop, never from within the constructor or after the destructor.
//   * on_update() and on_error() may destroy the watch. The client outlives the watch.
//   * Updates come only from the control plane that the client follows (cluster_choice.h).
//   * A message above message_bytes_max ends the stream and is reported to on_error().
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "base/http2/fetch.h"
#include "base/member_timer.h"
#include "control/client/client.h"
#include "control/client/stream_reader.h"
#include "control/client/watch_cursor.h"

namespace outrider::client {

struct WatchOptions {
    WatchCursor::Options cursor;
    Duration check_interval = std::chrono::seconds(10);
    Duration check_timeout = std::chrono::seconds(5);  // also applies to range reads

    // The default fits etcd's largest event (1.5 MiB) and its previous value in base64. The server splits
    // larger responses into fragments.
    std::size_t message_bytes_max = std::size_t{8} << 20;
};

class Watch final {
  public:
    // The update is valid only during the call.
    using OnUpdate = std::function<void(const WatchUpdate&)>;

    // Reports an interruption. The watch resumes by itself.
    using OnError = std::function<void(const std::string& reason)>;

    // Starts the watch from the loop, soon after the construction. The watch runs until it is destroyed.
    Watch(Client& client, WatchOptions options, OnUpdate on_update, OnError on_error = {});

    ~Watch();

    // True while a stream is open that the server has confirmed.
    bool streaming() const { return created_; }

    // Returns the index of the stream's endpoint. The index is valid only while streaming().
    std::size_t endpoint() const { return endpoint_; }

    bool ever_streamed() const { return ever_created_; }

    // Counts the streams that were opened.
    std::uint64_t streams() const { return streams_; }

    // Returns true if the failure last passed to OnError is that the control plane refused the secret.
    bool secret_refused() const { return secret_refused_; }

  private:
    // Sends the request that the cursor wants next.
    void step();

    void read();
    void on_read(const Reply<v3::RangeResponse>& reply);
    void open_stream();
    void await_endpoint();
    void connect(const Result<uv::SocketAddress>& address);
    http::FetchStep on_stream_bytes(StreamReader& reader, std::string_view bytes);
    void on_stream_end(const http::FetchResult& result, const uv::SocketAddress& address);
    void on_stream_line(std::string_view line);
    void on_stream_closed(const std::string& reason, bool secret_refused = false);
    void check_liveness();
    void on_checked(const Reply<v3::RangeResponse>& reply);
    void drop_stream();

    // Ends the failed attempt and schedules the next one. The error callback may destroy this object.
    void retry_later(const std::string& reason, bool secret_refused = false);
    void reset_backoff();
    void on_create_deadline();

    Client& client_;
    const WatchOptions options_;

    // The callback is shared, because it may destroy the watch while it runs.
    const std::shared_ptr<const OnUpdate> on_update_;
    const OnError on_error_;
    WatchCursor cursor_;
    Backoff backoff_;

    // A weak pointer to this value tells a function whether a callback has destroyed the watch.
    std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);

    std::size_t endpoint_ = 0;
    KeyCursor key_;
    http::Fetch stream_;
    std::uint64_t stream_member_ = 0;  // the node that confirmed it
    CallId call_ = 0;                  // read in flight; 0: none
    bool created_ = false;             // the server confirmed the stream
    bool ever_created_ = false;
    bool secret_refused_ = false;
    bool first_try_ = true;  // no failure since last success
    std::uint64_t streams_ = 0;

    MemberTimer<&Watch::step> backoff_timer_{*this};
    MemberTimer<&Watch::on_create_deadline> create_deadline_{*this};
    MemberTimer<&Watch::check_liveness> silence_timer_{*this};
};

}  // namespace outrider::client
