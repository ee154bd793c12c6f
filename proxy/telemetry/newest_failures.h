// Keeps the newest failed requests of a route, as one worker saw them. The admin overview shows them with
// their reasons; the access log has all failures.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

#include "base/ref.h"
#include "base/time.h"
#include "filters/flags.h"

namespace outrider::proxy {

struct FailedRequest {
    WallTime time;
    std::string method;
    // The path excludes the query, which may hold secrets.
    std::string path;
    int status = 0;
    filters::Flags flags;
    std::string endpoint;  // last attempt's; may be empty
    std::string request_id;
    std::uint32_t attempts = 0;
    Duration duration{};
};

// The entries are unordered. Only the worker's thread uses this object.
class NewestFailures final : public RefCounted {
  public:
    static constexpr std::size_t kMax = 10;
    static constexpr std::size_t kTextMax = 200;  // path or request id bytes

    void add(FailedRequest failed) {
        if (kept_.size() < kMax) {
            kept_.push_back(std::move(failed));
        } else {
            kept_[oldest_] = std::move(failed);
            oldest_ = (oldest_ + 1) % kMax;
        }
    }
    const std::vector<FailedRequest>& kept() const { return kept_; }

  private:
    std::vector<FailedRequest> kept_;
    std::size_t oldest_ = 0;
};

}  // namespace outrider::proxy
