// Reads the reply to INFO, and says with which settings a Redis may lose keys. Pure.
//
// Rented servers forbid CONFIG, but allow INFO. Some leave fields out, so each field is optional.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

#include "config/settings/settings.h"

namespace outrider::idempotency {

struct RedisInfo {
    std::optional<std::uint64_t> major_version;
    bool replica = false;
    bool outside_cluster = false;
    std::optional<bool> append_only;
    std::string eviction_policy;  // empty if not reported
    std::uint64_t memory_bytes = 0;
    std::uint64_t memory_bytes_max = 0;  // 0: no known limit
};

// The text of an error reply has no fields.
RedisInfo read_redis_info(std::string_view text);

// Returns one sentence for each risk, or none with accept_loss.
std::vector<std::string> redis_risks(const RedisInfo& info, const config::StoreSettings& settings);

}  // namespace outrider::idempotency
