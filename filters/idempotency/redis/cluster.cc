#include "filters/idempotency/redis/cluster.h"

#include <algorithm>
#include <cstdint>

#include "base/bytes.h"
#include "filters/idempotency/redis/scripts.h"

namespace outrider::idempotency {
namespace {

// Redis hashes the text between the first '{' and the next '}', unless that text is empty.
bool has_hash_tag(std::string_view name) {
    const std::size_t open = name.find('{');
    const std::size_t close = name.find('}', open);
    return close != std::string_view::npos && close > open + 1;
}

// A node that does not know how clients reach it sends no host, or "?" for a missing host name.
std::optional<config::HostPort> node_at(std::string_view host, std::uint64_t port,
                                        const config::HostPort& from) {
    if (port == 0 || port > 65535 || host == "?" || host.starts_with("unix:")) return std::nullopt;
    return config::HostPort{host.empty() ? from.host : std::string(host), static_cast<std::uint16_t>(port)};
}

}  // namespace

std::string with_hash_tag(std::string_view prefix) {
    const std::string plain(prefix);
    if (has_hash_tag(plain)) return plain;
    // The tag comes last if possible, so that an ACL for the prefix still matches.
    const std::string tag = "{keys}:";
    return has_hash_tag(plain + tag) ? plain + tag : tag + plain;
}

// "MOVED 3999 10.0.0.1:6381" has no brackets around an IPv6 address.
std::optional<RedisRedirect> read_redirect(const redisReply& reply, const config::HostPort& from,
                                           bool asking) {
    if (reply.type != REDIS_REPLY_ERROR) return std::nullopt;
    const std::string_view error = text_of(reply);
    if (error.starts_with("TRYAGAIN")) return RedisRedirect{from, asking};
    const bool ask = error.starts_with("ASK ");
    if (!ask && !error.starts_with("MOVED ")) return std::nullopt;
    const std::string_view address = error.substr(error.rfind(' ') + 1);
    const std::size_t colon = address.rfind(':');
    if (colon == std::string_view::npos) return std::nullopt;
    const auto server =
        node_at(address.substr(0, colon), parse_decimal(address.substr(colon + 1)).value_or(0), from);
    if (!server) return std::nullopt;
    return RedisRedirect{*server, ask};
}

// Each range is [first slot, last slot, master, replica…], and each node is [host, port, …].
std::vector<config::HostPort> read_cluster_nodes(const redisReply& reply, const config::HostPort& from) {
    const auto size_of = [](const redisReply& array) {
        return array.type == REDIS_REPLY_ARRAY ? array.elements : 0;
    };
    std::vector<config::HostPort> nodes;
    for (std::size_t i = 0; i < size_of(reply); ++i) {
        const redisReply& range = *reply.element[i];
        for (std::size_t j = 2; j < size_of(range) && nodes.size() < kClusterNodesMax; ++j) {
            const redisReply& fields = *range.element[j];
            if (size_of(fields) < 2 || fields.element[1]->type != REDIS_REPLY_INTEGER) continue;
            const auto node = node_at(text_of(*fields.element[0]),
                                      static_cast<std::uint64_t>(fields.element[1]->integer), from);
            if (node && std::find(nodes.begin(), nodes.end(), *node) == nodes.end()) nodes.push_back(*node);
        }
    }
    return nodes;
}

}  // namespace outrider::idempotency
