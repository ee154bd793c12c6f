#include "config/old_spellings.h"

#include <algorithm>

namespace outrider::config {
namespace {

Member* editable_member(Value& table, std::string_view key) {
    const auto found = std::ranges::find(table.members, key, &Member::key);
    return found == table.members.end() ? nullptr : &*found;
}

bool expands_to(const Member* member, std::string_view word, const EnvLookup& env) {
    return member != nullptr && expand_environment(member->value.string, env).text == word;
}

void migrate_route(Value& route, const std::string& path, const EnvLookup& env,
                   std::vector<OldSpelling>& out) {
    Member* const keys = editable_member(route, "idempotency");
    if (keys == nullptr) return;
    if (Member* const window = editable_member(keys->value, "window")) {
        out.push_back({window->at, path + ".idempotency.window", "write `ttl` instead"});
        window->key = "ttl";
    }
    if (Member* const policy = editable_member(keys->value, "on_unknown"); expands_to(policy, "fence", env)) {
        out.push_back({policy->value.at, path + ".idempotency.on_unknown", "write \"exactly-once\" instead"});
        policy->value.string = "exactly-once";
    }
}

void migrate_cluster(Value& cluster, const std::string& path, const EnvLookup& env,
                     std::vector<OldSpelling>& out) {
    Member* const health = editable_member(cluster, "health");
    Member* const prober = health == nullptr ? nullptr : editable_member(health->value, "prober");
    if (expands_to(prober, "emergent-leader", env)) {
        out.push_back({prober->value.at, path + ".health.prober", "write \"shared\" instead"});
        prober->value.string = "shared";
    }

    Member* const channel = editable_member(cluster, "channel");
    if (channel == nullptr) return;
    // [cluster.pipelining] turns pipelining on by being present, which is unsafe with servers that mix up
    // pipelined responses. So a channel without that mode is dropped instead of renamed.
    if (expands_to(editable_member(channel->value, "mode"), "pipelined", env)) {
        out.push_back({channel->at, path + ".channel", "write [cluster.pipelining] instead, without `mode`"});
        channel->key = "pipelining";
        std::erase_if(channel->value.members, [](const Member& member) { return member.key == "mode"; });
    } else {
        out.push_back({channel->at, path + ".channel", "delete it"});
        std::erase_if(cluster.members, [](const Member& member) { return member.key == "channel"; });
    }
}

}  // namespace

std::vector<OldSpelling> migrate_old_spellings(Value& version, const EnvLookup& env) {
    std::vector<OldSpelling> out;
    for (Member& section : version.members) {
        std::vector<Value>& entries = section.value.elements;
        for (std::size_t i = 0; i < entries.size(); ++i) {
            if (section.key == "route") migrate_route(entries[i], indexed("route", i), env, out);
            if (section.key == "cluster") migrate_cluster(entries[i], indexed("cluster", i), env, out);
        }
    }
    return out;
}

}  // namespace outrider::config
