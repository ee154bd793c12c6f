// [control], [gossip] and [leadership.NAME]
#include <algorithm>
#include <string>

#include "config/sections.h"
#include "config/syntax.h"

namespace outrider::config {
namespace {

constexpr std::size_t kGroupsMax = 16;
constexpr std::size_t kMembersMax = 5;
constexpr std::size_t kQuorumEndpointsMax = 64;
constexpr std::size_t kQuorumPrefixMax = 200;
constexpr std::uint32_t kPartitionsMax = 1024;
constexpr std::size_t kJoinMax = 64;
constexpr std::size_t kGossipKeysMax = 4;
constexpr std::size_t kSecretMin = 32;
constexpr std::size_t kSecretMax = 256;

Result<std::string> parse_secret(std::string_view text) {
    if (text.size() >= kSecretMin && text.size() <= kSecretMax) return std::string(text);
    return Error{"must have " + std::to_string(kSecretMin) + " to " + std::to_string(kSecretMax) +
                 " characters, and has " + std::to_string(text.size()) +
                 "; `head -c 32 /dev/urandom | base64` makes one"};
}

Result<std::string> parse_quorum_prefix(std::string_view text) {
    if (!text.empty() && text.size() <= kQuorumPrefixMax) return std::string(text);
    return Error{"must have 1 to " + std::to_string(kQuorumPrefixMax) + " characters"};
}

void read_members(TableReader& table, std::vector<LeadershipSettings::Member>& out) {
    table.for_each_key("members", kMembersMax, [&](TableReader& members, const std::string& node) {
        if (const Result<std::string> valid = parse_name(node); !valid) members.error(node, valid.error());
        LeadershipSettings::Member member{node, {}};
        members.parsed(node, member.address, parse_host_port);
        out.push_back(std::move(member));
    });
    if (out.size() != 3 && out.size() != 5)
        table.error("members", "a group has three or five members, not " + std::to_string(out.size()) +
                                   "; with backend = \"control\" it may have any number");
    std::sort(out.begin(), out.end(), [](const auto& a, const auto& b) { return a.name < b.name; });
}

void read_partitions(TableReader& table, LeadershipSettings& out) {
    table.integer<std::uint32_t>("partitions", out.partitions, {2, kPartitionsMax});
    table.parsed("partition_by", out.partition_by, parse_ranges_key);
    if (table.has("partitions") == table.has("partition_by")) return;
    table.error(table.has("partitions") ? "partitions" : "partition_by",
                "partitions = 64 and partition_by = \"header:X-Account\" belong together");
}

LeadershipSettings read_group(TableReader& table, const std::string& name) {
    LeadershipSettings out;
    out.name = name;
    if (table.require_key("secret", "secret = \"${LEDGER_SECRET}\""))
        table.parsed("secret", out.secret, parse_secret);
    table.duration("lease", out.lease, {2s, 60s});
    table.duration("hold", out.hold, {1s, 5min});
    table.choice<Reads>("reads", kReads, out.reads);
    table.duration("max_staleness", out.max_staleness, {100ms, 5min});
    table.choice<LeadershipBackend>("backend", kLeadershipBackends, out.backend);
    if (out.backend == LeadershipBackend::kControl) {
        if (table.has("members"))
            table.error("members",
                        "is not used with backend = \"control\": every sidecar with this file is a member");
        read_partitions(table, out);
    } else if (table.require_key("members", "members = { ledger-0 = \"ledger-0.ledger:7946\", … }")) {
        read_members(table, out.members);
    }
    table.finish();
    return out;
}

}  // namespace

void read_quorum(TableReader& root, std::optional<QuorumSettings>& out) {
    auto table = root.table("control");
    if (!table) return;
    out.emplace();
    if (table->require_key("endpoints", "endpoints = [\"core-0:2379\", \"core-1:2379\", \"core-2:2379\"]"))
        table->list("endpoints", out->endpoints, parse_host_port, {1, kQuorumEndpointsMax});
    table->parsed("prefix", out->prefix, parse_quorum_prefix);
    read_client_tls(*table, out->tls, out->server_name);
    table->finish();
}

void read_gossip(TableReader& root, std::optional<GossipSettings>& out) {
    auto table = root.table("gossip");
    if (!table) return;
    out.emplace();
    table->parsed("listen", out->listen, parse_listen);
    table->list("join", out->join, parse_host_port, {0, kJoinMax});
    if (table->require_key("keys", "keys = [\"${OUTRIDER_KEY}\"]"))
        table->list("keys", out->keys, parse_secret, {1, kGossipKeysMax});
    table->finish();
}

void read_leadership(TableReader& root, std::vector<LeadershipSettings>& out) {
    root.for_each_key("leadership", kGroupsMax, [&](TableReader& groups, const std::string& name) {
        if (const Result<std::string> valid = parse_name(name); !valid) groups.error(name, valid.error());
        if (auto table = groups.table(name)) out.push_back(read_group(*table, name));
    });
    std::sort(out.begin(), out.end(), [](const auto& a, const auto& b) { return a.name < b.name; });
}

}  // namespace outrider::config
