// The state that all threads of one Redis store share. Any thread may use it.
#pragma once

#include <atomic>
#include <map>
#include <memory>
#include <mutex>
#include <string>
#include <utility>

#include "filters/idempotency/stores/redis/error.h"
#include "filters/idempotency/stores/redis/master.h"
#include "filters/idempotency/stores/shared/counts.h"
#include "filters/idempotency/stores/shared/identity_watch.h"

namespace outrider::idempotency {

// Says what the store's marker has shown (redis/format.h). Only kCurrent allows claims. kRefused means that
// there is no marker, and that the server's settings forbid writing one.
enum class RedisFormat : std::uint8_t { kUnread, kCurrent, kOther, kRefused };

class RedisShared : public SharedCounts {
  public:
    explicit RedisShared(const config::StoreSettings& configured)
        : settings(configured), master(configured), error_log(configured.name) {}

    // Returns the error log that all links to one node of a cluster share. Each node has its own log, so that
    // a healthy node does not hide the failure of another.
    std::shared_ptr<RedisErrorLog> error_log_of(const config::HostPort& node) {
        const std::lock_guard lock(mutex_);
        std::erase_if(node_logs_, [](const auto& entry) { return entry.second.expired(); });
        std::weak_ptr<RedisErrorLog>& known = node_logs_[to_string(node)];
        std::shared_ptr<RedisErrorLog> log = known.lock();
        if (log == nullptr) log = std::make_shared<RedisErrorLog>(settings.name);
        known = log;
        return log;
    }

    // Returns the sentence that explains RedisFormat::kRefused.
    std::string refusal() const {
        const std::lock_guard lock(mutex_);
        return refusal_;
    }

    // Replaces that sentence, and returns true if it has changed.
    bool set_refusal(const std::string& sentence) {
        const std::lock_guard lock(mutex_);
        return std::exchange(refusal_, sentence) != sentence;
    }

    const config::StoreSettings settings;
    RedisMaster master;

    // The links to what the url names share this log.
    RedisErrorLog error_log;

    std::atomic<RedisFormat> format = RedisFormat::kUnread;
    IdentityWatch identity{settings.name};

  private:
    mutable std::mutex mutex_;
    std::string refusal_;
    std::map<std::string, std::weak_ptr<RedisErrorLog>> node_logs_;
};

}  // namespace outrider::idempotency
