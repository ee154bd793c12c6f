// Chooses among HTTP/2 connections. Pure: the caller passes each candidate to consider() once.
//
// A request takes the candidate with the fewest streams. If all are full, the caller opens another or the
// request waits. So a client has as few connections as its load needs, and each write carries many requests.
#pragma once

#include <cstdint>
#include <utility>

namespace outrider::policy {

// While another connection may open, a lost connection fails at most this many requests.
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
    bool exhausted() const { return resets >= kHttp2ResetsMax || allowed == 0; }
    bool has_room() const { return !exhausted() && streams < allowed; }
};

template <typename Connection>
class Http2Choice {
  public:
    struct Situation {
        // A connection that ended has handed the request back. Connections opened together reach a server's
        // request limit together, so the others may be about to end as well.
        bool fresh = false;
        // No further connection may open. Streams may last for hours, so only the peer's limit applies.
        bool at_limit = false;
    };
    explicit Http2Choice(Situation situation) : situation_(situation) {}

    void consider(Connection& connection, const Http2Load& load) {
        if (!load.has_room() || (!situation_.at_limit && load.streams >= kHttp2StreamsMax)) return;
        const std::pair cost(situation_.fresh && !load.opening, load.streams);
        if (best_ != nullptr && cost >= cost_) return;
        best_ = &connection;
        cost_ = cost;
    }

    // Returns null if all connections are full.
    Connection* best() const { return best_; }
    // A new connection should take the place of best(), if limits allow one.
    bool replace() const { return cost_.first; }

  private:
    Situation situation_;
    Connection* best_ = nullptr;
    std::pair<bool, std::uint32_t> cost_{};  // may end soon; streams
};

}  // namespace outrider::policy
