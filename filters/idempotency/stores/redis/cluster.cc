#include "filters/idempotency/stores/redis/cluster.h"

#include <algorithm>
#include <cstdint>

#include "base/bytes.h"
#include "base/contains.h"
#include "filters/idempotency/stores/redis/scripts.h"

namespace outrider::idempotency {
namespace {

// Redis hashes the text between the first '{' and the next '}', unless that text is empty.
std::string_view hashed_part(std::string_view name) {
    const std::size_t open = name.find('{');
    const std::size_t close = name.find('}', open);
    if (close == std::string_view::npos || close == open + 1) return name;
    return name.substr(open + 1, close - open - 1);
}

// Returns a node's address, or nullopt if the address is unusable. A node that does not know how clients
// reach it reports an empty host, in which case the host of `from`, the server that replied, is used. Redis
// reports "?" for a node whose host name is missing.
std::optional<config::HostPort> node_at(std::string_view host, std::uint64_t port,
                                        const config::HostPort& from) {
    if (port == 0 || port > UINT16_MAX || host == "?" || host.starts_with("unix:")) return std::nullopt;
    return config::HostPort{host.empty() ? from.host : std::string(host), static_cast<std::uint16_t>(port)};
}

// A node is [host, port, id, …].
std::optional<config::HostPort> read_cluster_node(const redisReply& reply, const config::HostPort& from) {
    const auto fields = elements_of(reply);
    if (fields.size() < 2) return std::nullopt;
    return node_at(text_of(*fields[0]), static_cast<std::uint64_t>(integer_of(*fields[1]).value_or(0)), from);
}

}  // namespace

// The checksum is CRC-16/XMODEM.
std::uint16_t hash_slot(std::string_view name) {
    constexpr unsigned kPolynomial = 0x1021;
    unsigned crc = 0;
    for (const char c : hashed_part(name)) {
        crc ^= unsigned{static_cast<unsigned char>(c)} << 8;
        for (int bit = 0; bit < 8; ++bit)
            crc = (crc << 1) ^ ((crc & 0x8000) != 0 ? kPolynomial : 0);
    }
    return static_cast<std::uint16_t>(crc % kRedisSlots);
}

bool has_hash_tag(std::string_view name) {
    return hashed_part(name).size() != name.size();
}

std::string with_hash_tag(std::string_view prefix) {
    const std::string plain(prefix);
    if (has_hash_tag(plain)) return plain;
    // Put the tag last if possible, so that an ACL rule for names that begin with the prefix still matches.
    const std::string tag = "{keys}:";
    return has_hash_tag(plain + tag) ? plain + tag : tag + plain;
}

// Parses a redirect such as "MOVED 3999 10.0.0.1:6381". Redis does not put brackets around an IPv6 address,
// and may leave the host empty, so split_host_port() does not fit.
std::optional<RedisRedirect> read_redirect(const redisReply& reply, const config::HostPort& from) {
    if (reply.type != REDIS_REPLY_ERROR) return std::nullopt;
    const std::string_view error = text_of(reply);
    const bool ask = error.starts_with("ASK ");
    if (!ask && !error.starts_with("MOVED ")) return std::nullopt;

    const std::string_view address = error.substr(error.rfind(' ') + 1);
    const std::size_t colon = address.rfind(':');
    if (colon == std::string_view::npos) return std::nullopt;
    const auto server =
        node_at(address.substr(0, colon), parse_decimal(address.substr(colon + 1)).value_or(0), from);
    if (!server) return std::nullopt;
    return RedisRedirect{.server = *server, .asking = ask};
}

// Each range is [first slot, last slot, master, replica…].
RedisSlots read_cluster_slots(const redisReply& reply, const config::HostPort& from) {
    constexpr auto kSlots = static_cast<std::int64_t>(kRedisSlots);
    RedisSlots table;
    std::int64_t covered = 0;
    for (const redisReply* range : elements_of(reply)) {
        const auto fields = elements_of(*range);
        if (fields.size() < 3) continue;
        const std::int64_t first = integer_of(*fields[0]).value_or(-1);
        const std::int64_t last = integer_of(*fields[1]).value_or(-1);
        const auto master = read_cluster_node(*fields[2], from);
        if (!master || first < 0 || last < first || last >= kSlots) continue;

        covered += last - first + 1;
        if (covered > kSlots) break;
        table.ranges.push_back({.first = static_cast<std::uint16_t>(first),
                                .last = static_cast<std::uint16_t>(last),
                                .master = *master});

        for (const redisReply* field : fields.subspan(2)) {
            const auto node = read_cluster_node(*field, from);
            const bool is_new = node && !contains(table.nodes, *node);
            if (is_new && table.nodes.size() < kClusterNodesMax) table.nodes.push_back(*node);
            if (const auto parts = elements_of(*field); parts.size() > 2)
                table.ids.emplace(text_of(*parts[2]));
        }
    }
    return table;
}

bool RedisMembership::admits(const std::set<std::string>& ids, Instant now) {
    const auto is_known = [this](const std::string& id) { return known_.contains(id); };
    if (!known_.empty() && std::ranges::none_of(ids, is_known)) {
        if (!only_unknown_nodes_since_) only_unknown_nodes_since_ = now;
        if (now - *only_unknown_nodes_since_ < kRebuiltAfter) return false;
    }
    only_unknown_nodes_since_.reset();
    known_ = ids;
    return true;
}

}  // namespace outrider::idempotency
