// Probes an endpoint's port where a cluster's own check is missing or proves too little.
#pragma once

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>

#include "base/http2/fetch.h"
#include "base/time.h"
#include "base/uv/tcp_stream.h"

namespace outrider::proxy {

// Says whether a socket listens at an address of this machine, or nothing if that stays unknown. The listener
// gets no connection to accept. The call blocks for a few milliseconds if the accept queue is full.
std::optional<bool> is_listening(const uv::SocketAddress& address);

// Finds out whether a restarted application accepts and reads its connections.
//
// A connection alone proves too little: a port forwarder accepts and closes, and gunicorn listens before a
// worker has loaded the application. An invented request could have effects. So the probe connects, sends
// nothing for policy::kProbeTime, and then sends FIN. It passes if the application closes only then.
class HalfCloseProbe {
  public:
    HalfCloseProbe() = default;
    HalfCloseProbe(const HalfCloseProbe&) = delete;
    HalfCloseProbe& operator=(const HalfCloseProbe&) = delete;
    ~HalfCloseProbe() { close(); }

    // Does nothing while the last connection is open.
    void start(const uv::SocketAddress& address, Instant connect_deadline);
    // Advances the probe without blocking. Returns true when the probe passes.
    bool poll(Instant now);

  private:
    enum class Stage : std::uint8_t { kConnecting, kSilent, kFinSent };
    void close();

    int fd_ = -1;
    Stage stage_ = Stage::kConnecting;
    Instant deadline_{};  // of the stage
    // Doubles whenever it expires, so that a slow server gets enough time in the end.
    Duration close_timeout_ = std::chrono::seconds(1);
    bool was_reset_ = false;
    bool ipv6_ = false;  // for localhost
};

// Finds out whether a port speaks HTTP without TLS. It sends a GET, by HTTP/1.1 and HTTP/2 in turn, until one
// gets a response with any status.
class ProtocolProbe {
  public:
    // Sends the next request, if one is due.
    void poll(uv::Loop& loop, const uv::SocketAddress& address, const std::string& path);
    bool passed() const { return passed_; }
    // Says how HTTP/1.1 has failed, once HTTP/2 has failed too. Empty while the port is closed.
    std::string failure() const { return failures_ >= 2 ? failure_ : ""; }

  private:
    http::Fetch fetch_;
    Instant next_at_{};
    unsigned failures_ = 0;
    std::string failure_;
    bool passed_ = false;
};

}  // namespace outrider::proxy
