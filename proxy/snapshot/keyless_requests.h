// Remembers that the application accepted a request in which the route's `key` selected nothing. The setting
// is then probably wrong, and protects nothing. The log says so once, and the page for an hour, because
// webhooks may be rare. A reload starts afresh.
//
// Any thread may use it.
#pragma once

#include <mutex>
#include <optional>
#include <string>
#include <string_view>

#include "base/time.h"

namespace outrider::proxy {

class KeylessRequests {
  public:
    static constexpr std::string_view kAdvice =
        "A repeat of such a request is executed again. Compare the route's `key` with what the sender sends, "
        "and check that the application refuses unsigned requests (docs/recipes/webhooks.md).";

    void record(std::string_view route, std::string_view reason, WallTime now);
    // Returns why the latest such request had no key, if it came within the last hour.
    std::optional<std::string> recent_reason(WallTime now) const;

  private:
    mutable std::mutex mutex_;
    std::optional<std::string> reason_;
    WallTime last_{};
};

}  // namespace outrider::proxy
