// Resolves the host of a Redis or a Sentinel: a literal address is used as it is, and a name goes to DNS.
#pragma once

#include <functional>
#include <memory>
#include <vector>

#include "base/result.h"
#include "base/uv/loop.h"
#include "base/uv/resolver.h"
#include "config/settings/settings.h"
#include "filters/idempotency/redis/connection.h"

namespace outrider::idempotency {

class RedisFinder {
  public:
    using Found = std::function<void(Result<std::vector<RedisAddress>>)>;  // not empty

    explicit RedisFinder(uv::Loop& loop) : loop_(loop) {}

    // `found` may be called before this returns. It is not called after cancel(), another find(), or the
    // destructor.
    void find(const config::HostPort& host, Found found);
    void cancel() { ++round_; }

  private:
    uv::Loop& loop_;
    std::unique_ptr<uv::Resolver> resolver_;  // created on first use
    std::uint64_t round_ = 0;
};

}  // namespace outrider::idempotency
