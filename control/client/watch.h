// Watches a range across disconnects, endpoint failures and compactions. watch_cursor.h makes the decisions
// and states the guarantees. This I/O shell streams on its own connection, and reads through the client.
//
// The server of a silent stream may be stopped or partitioned. So after check_interval without a message, the
// watch sends a linearizable read to the same endpoint, and fails over if that read fails. It also fails over
// if the endpoint does not confirm a new stream within 2 s.
//
// Invariants
//   * on_update() comes from the loop, never from within the constructor or after the destructor.
//   * on_update() and on_error() may destroy the watch. The client outlives the watch.
//   * A message above message_bytes_max ends the stream and is reported to on_error().
#pragma once

#include <functional>
#include <memory>
#include <string>

#include "base/http2/fetch.h"
#include "control/client/client.h"
#include "control/client/stream_reader.h"
#include "control/client/watch_cursor.h"

namespace outrider::client {

struct WatchOptions {
    WatchCursor::Options cursor;
    Duration check_interval = std::chrono::seconds(10);
    Duration check_timeout = std::chrono::seconds(5);  // also applies to range reads
    // Fits one of etcd's 1.5 MiB events and its previous value in base64. Larger responses come in fragments.
    std::size_t message_bytes_max = std::size_t{8} << 20;
};

class Watch final : private Timer {
  public:
    using OnUpdate = std::function<void(const WatchUpdate&)>;
    // Reports an interruption. The watch resumes by itself.
    using OnError = std::function<void(const std::string& reason)>;

    Watch(Client& client, WatchOptions options, OnUpdate on_update, OnError on_error = {});
    ~Watch() override;

    bool streaming() const { return created_; }
    std::size_t endpoint() const { return endpoint_; }  // while streaming()
    bool ever_streamed() const { return ever_created_; }
    // Counts the streams that were opened.
    std::uint64_t streams() const { return streams_; }

    // Returns true if the failure last passed to OnError is that the quorum refused the secret.
    bool secret_refused() const { return secret_refused_; }

  private:
    enum class Phase : std::uint8_t { kBackoff, kReading, kResolving, kStreaming };

    void step();
    void read();
    void on_read(const Reply<v3::RangeResponse>& reply);
    void open_stream();
    void connect(const Result<uv::SocketAddress>& address);
    http::FetchStep on_stream_bytes(StreamReader& reader, std::string_view bytes);
    void on_stream_end(const http::FetchResult& result);
    void on_stream_line(std::string_view line);
    void on_stream_closed(const std::string& reason, bool secret_refused = false);
    void check();
    void on_checked(const Reply<v3::RangeResponse>& reply);
    void drop_stream();
    // Ends the failed attempt and schedules the next one. May destroy this.
    void retry_later(const std::string& reason, bool secret_refused = false);
    void reset_backoff();
    void on_timeout(Instant now) override;

    Client& client_;
    const WatchOptions options_;
    // The callback is shared, because it may destroy the watch while it runs.
    const std::shared_ptr<const OnUpdate> on_update_;
    const OnError on_error_;
    WatchCursor cursor_;
    Backoff backoff_;
    std::shared_ptr<bool> alive_ = std::make_shared<bool>(true);
    Phase phase_ = Phase::kBackoff;
    std::size_t endpoint_ = 0;
    http::Fetch stream_;
    CallId call_ = 0;
    bool created_ = false;
    bool ever_created_ = false;
    bool secret_refused_ = false;
    bool first_try_ = true;  // no failure since last success
    std::uint64_t streams_ = 0;
};

}  // namespace outrider::client
