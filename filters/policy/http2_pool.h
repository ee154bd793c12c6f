// Chooses among an endpoint's HTTP/2 connections. Pure: the caller passes each connection to consider() once.
//
// A request takes the connection with the fewest streams. If all are full, the caller opens another or the
// request waits. So an endpoint has as few connections as its load needs, and each write carries many
// requests.
#pragma once

#include <algorithm>
#include <cstdint>

namespace outrider::policy {

// A lost connection fails at most this many requests, whatever the peer allows.
inline constexpr std::uint32_t kHttp2StreamsMax = 100;
// Servers treat many resets as an attack (CVE-2023-44487). Another outrider closes a connection at 500
// (http2::EarlyResets), and Node at 1,000. The streams that are open at our limit may be reset too.
inline constexpr std::uint32_t kHttp2ResetsMax = 500 - kHttp2StreamsMax;

struct Http2Load {
    std::uint32_t streams = 0;
    std::uint32_t allowed = kHttp2StreamsMax;  // by the peer
    std::uint32_t resets = 0;                  // that we have sent
    bool opening = false;                      // the peer's SETTINGS are awaited

    // The connection takes no more requests, and should close after its last stream.
    bool spent() const { return resets >= kHttp2ResetsMax || allowed == 0; }
    bool has_room() const { return !spent() && streams < std::min(allowed, kHttp2StreamsMax); }
};

template <typename Connection>
class Http2Choice {
  public:
    // `fresh` means that the request was handed back by a connection that ended. Connections opened together
    // reach a server's request limit together, so the others may be about to end as well.
    explicit Http2Choice(bool fresh) : fresh_(fresh) {}

    void consider(Connection& connection, const Http2Load& load) {
        if (!load.has_room()) return;
        const std::uint32_t cost = load.streams + (fresh_ && !load.opening ? kHttp2StreamsMax : 0);
        if (best_ != nullptr && cost >= cost_) return;
        best_ = &connection;
        cost_ = cost;
    }

    // Returns null if all connections are full.
    Connection* best() const { return best_; }
    // A new connection should take the place of best(), if limits allow one.
    bool replace() const { return cost_ >= kHttp2StreamsMax; }

  private:
    const bool fresh_;
    Connection* best_ = nullptr;
    std::uint32_t cost_ = 0;
};

}  // namespace outrider::policy
