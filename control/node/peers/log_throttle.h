// Rate-limits the log lines about one peer. A problem is logged at once, and again after kRepeatAfter if it
// persists. A crash-looping process must not fill its peers' logs. Pure.
#pragma once

#include <cstddef>
#include <map>
#include <string>

#include "base/time.h"

namespace outrider::node {

class LogThrottle {
  public:
    static constexpr Duration kRepeatAfter = std::chrono::seconds(30);
    // Bounds the distinct problems per interval, because a problem's text may come from another process.
    static constexpr std::size_t kProblemsMax = 8;

    // Returns whether to log the problem now, and if so records it as logged.
    bool due(const std::string& problem, Instant now) {
        std::erase_if(logged_at_, [now](const auto& said) { return now - said.second >= kRepeatAfter; });
        return logged_at_.size() < kProblemsMax && logged_at_.emplace(problem, now).second;
    }
    // Forgets all problems, so that the next one is logged at once.
    void clear() { logged_at_.clear(); }

  private:
    std::map<std::string, Instant> logged_at_;
};

}  // namespace outrider::node
