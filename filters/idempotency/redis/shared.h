// The state that all threads of one Redis store share. Any thread may use it.
#pragma once

#include <atomic>
#include <map>
#include <memory>
#include <mutex>
#include <string>

#include "filters/idempotency/redis/error.h"
#include "filters/idempotency/redis/master.h"
#include "filters/idempotency/shared/counts.h"

namespace outrider::idempotency {

class RedisShared : public SharedCounts {
  public:
    explicit RedisShared(const config::StoreSettings& of) : settings(of), master(of), error_log(of.name) {}

    // Each node of a cluster has its own log, so that a healthy node does not hide the failure of another.
    std::shared_ptr<RedisErrorLog> error_log_of(const config::HostPort& node) {
        const std::lock_guard lock(mutex_);
        std::erase_if(node_logs_, [](const auto& entry) { return entry.second.expired(); });
        std::weak_ptr<RedisErrorLog>& known = node_logs_[to_string(node)];
        std::shared_ptr<RedisErrorLog> log = known.lock();
        if (log == nullptr) log = std::make_shared<RedisErrorLog>(settings.name);
        known = log;
        return log;
    }

    const config::StoreSettings settings;
    RedisMaster master;
    RedisErrorLog error_log;              // of the entry links
    std::atomic<bool> converted = false;  // see redis/format.h
    std::atomic<bool> has_read_marker = false;

  private:
    std::mutex mutex_;
    std::map<std::string, std::weak_ptr<RedisErrorLog>> node_logs_;
};

}  // namespace outrider::idempotency
