#include "filters/idempotency/stores/redis/info.h"

#include <algorithm>

#include <fmt/format.h>
#include <fmt/ranges.h>

#include "base/bytes.h"

namespace outrider::idempotency {
namespace {

// Returns the advice to change `settings`, each of which is "NAME VALUE".
//
// CONFIG SET alone is undone by the next restart. But it must come first: a Redis that is restarted with
// `appendonly yes`, and has no append-only file yet, ignores its snapshot and starts empty.
std::string permanent_redis_fix(const std::vector<std::string_view>& settings) {
    return fmt::format(
        "on each Redis server, run `CONFIG SET {}` and `CONFIG REWRITE`, and add `--{}` to its command line "
        "if it has no config file or gets these settings as options",
        fmt::join(settings, "`, `CONFIG SET "), fmt::join(settings, " --"));
}

constexpr std::string_view kRedisNoEviction = "maxmemory-policy noeviction";
constexpr std::string_view kRedisAppendOnly = "appendonly yes";
constexpr std::string_view kRedisSyncAlways = "appendfsync always";

}  // namespace

RedisInfo read_redis_info(std::string_view text) {
    // A heading precedes the first field, so each field follows a line break.
    const auto field = [text](const std::string& name) -> std::string_view {
        const std::string label = "\n" + name + ":";
        const std::size_t at = text.find(label);
        if (at == std::string_view::npos) return {};
        const std::string_view rest = text.substr(at + label.size());
        const auto end = std::find_if(rest.begin(), rest.end(), [](char c) { return c <= ' ' || c > '~'; });
        constexpr std::size_t kValueMax = 64;
        return rest.substr(0, std::min(kValueMax, static_cast<std::size_t>(end - rest.begin())));
    };

    RedisInfo info;
    const std::string_view version = field("redis_version");
    info.major_version = parse_decimal(version.substr(0, version.find('.')));
    info.outside_cluster = field("cluster_enabled") == "0";
    info.replica = field("role") == "slave" || field("role") == "replica";
    info.has_online_replica = text.find(",state=online") != std::string_view::npos;
    if (const auto enabled = parse_decimal(field("aof_enabled"))) info.append_only = *enabled != 0;
    info.eviction_policy = field("maxmemory_policy");
    info.memory_bytes = parse_decimal(field("used_memory")).value_or(0);
    info.memory_bytes_max = parse_decimal(field("maxmemory")).value_or(0);
    return info;
}

std::vector<std::string> redis_risks(const RedisInfo& info, const config::StoreSettings& settings) {
    std::vector<std::string> risks;
    if (settings.accept_loss) return risks;
    const auto add = [&](const std::string& risk) {
        risks.push_back(risk + ", or set accept_loss = true for this store");
    };

    if (info.evicts_keys()) {
        add("Redis may evict keys (maxmemory-policy is " + info.eviction_policy +
            "), and a request whose key was evicted is executed again: " +
            permanent_redis_fix({kRedisNoEviction}));
    }
    if (info.has_no_append_only_file()) {
        add("Redis has no append-only file, so retries of recent requests are executed again after it "
            "restarts: " +
            permanent_redis_fix({kRedisAppendOnly, kRedisSyncAlways}));
    }
    if (info.has_online_replica && settings.wait_replicas == 0) {
        add("Redis has a replica that may be missing the newest keys, so their requests are executed again "
            "after a failover: run two replicas and set wait_replicas = 1");
    }
    if (info.eviction_policy.empty() || !info.append_only.has_value()) {
        add("Redis does not report its eviction policy or append-only setting: allow this user to run INFO");
    }
    return risks;
}

std::string redis_setup_refusal(const RedisInfo& info) {
    std::vector<std::string> reasons;
    std::vector<std::string_view> settings;
    if (info.evicts_keys()) {
        reasons.push_back("may evict keys (maxmemory-policy is " + info.eviction_policy + ")");
        settings.push_back(kRedisNoEviction);
    }
    if (info.has_no_append_only_file()) {
        reasons.emplace_back("has no append-only file");
        settings.push_back(kRedisAppendOnly);
        settings.push_back(kRedisSyncAlways);
    }
    if (reasons.empty()) return {};

    return fmt::format(
        "Redis {}, so Outrider refuses to set up a key store on it: {}. To accept that a retry is executed "
        "again after Redis loses its key, set accept_loss = true for this store, or pass --accept-loss",
        fmt::join(reasons, " and "), permanent_redis_fix(settings));
}

}  // namespace outrider::idempotency
