// Remembers that a listener dropped X-Forwarded-For or X-Forwarded-Proto. The sender is probably a load
// balancer that trust_forwarded should list, so the log says so once, and the page while it goes on.
//
// Any thread may use it. Workers write to it at most once a second.
#pragma once

#include <atomic>
#include <cstdint>
#include <mutex>
#include <optional>
#include <string>
#include <string_view>

#include "base/time.h"

namespace outrider::proxy {

class DroppedForwarding {
  public:
    static constexpr std::string_view kAdvice =
        "If this peer is your load balancer, list its network in the listener's trust_forwarded. Until then "
        "the application sees the balancer's address and scheme, and may redirect to HTTPS for ever.";

    void record(std::string_view listener, std::string_view peer, WallTime now);
    // Returns the latest such peer, if its request came within the last ten minutes.
    std::optional<std::string> recent_peer(WallTime now) const;

  private:
    std::atomic<std::int64_t> last_second_{0};  // Unix time
    mutable std::mutex mutex_;
    std::optional<std::string> peer_;
};

}  // namespace outrider::proxy
