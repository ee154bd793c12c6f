#include "control/node/environment/identity.h"

#include <algorithm>

#include <fmt/format.h>
#include <xxhash.h>

#include "base/log.h"

namespace outrider::node {
namespace {

constexpr const char* kMovedMemberAdvice =
    ": correct the file, or change the address first (outrider ctl member update)";

std::uint64_t nonzero(std::uint64_t id) {
    return id == 0 ? 1 : id;
}

std::uint64_t digest(std::string_view text, std::uint64_t seed) {
    return nonzero(XXH3_64bits_withSeed(text.data(), text.size(), seed));
}

raft::ConfigurationRef configuration_of(const config::ControlSettings& settings, std::uint64_t cluster_id) {
    raft::Configuration out;
    for (const auto& [name, address] : settings.initial_members())
        out.members.push_back({.id = node_id_of(cluster_id, name),
                               .voter = true,
                               .address = to_string(MemberAddress{name, config::to_string(address)})});
    std::sort(out.members.begin(), out.members.end(),
              [](const raft::Member& a, const raft::Member& b) { return a.id < b.id; });
    return std::make_shared<const raft::Configuration>(std::move(out));
}

// Returns the member with this name, if there is one.
std::optional<MemberAddress> find_member(const raft::Configuration& members, std::string_view name) {
    for (const raft::Member& member : members.members) {
        MemberAddress address = parse_member_address(member.address);
        if (address.name == name) return address;
    }
    return std::nullopt;
}

bool has_address(const raft::Configuration& members, std::string_view peer) {
    return std::any_of(members.members.begin(), members.members.end(), [&](const raft::Member& member) {
        return parse_member_address(member.address).peer == peer;
    });
}

}  // namespace

std::string to_string(const MemberAddress& address) {
    return (address.promote ? "+" : "") + address.name + "=" + address.peer;
}

MemberAddress parse_member_address(std::string_view text) {
    MemberAddress out;
    out.promote = text.starts_with('+');
    if (out.promote) text.remove_prefix(1);
    const std::size_t equals = text.find('=');
    if (equals == std::string_view::npos) {
        out.peer = text;
    } else {
        out.name = text.substr(0, equals);
        out.peer = text.substr(equals + 1);
    }
    return out;
}

std::uint64_t cluster_id_of(const config::ControlSettings& settings, std::uint64_t origin) {
    std::string text = "outrider\n" + settings.cluster + "\n";
    for (const auto& [name, address] : settings.initial_members())
        text += name + "=" + config::to_string(address) + "\n";
    return digest(text, origin);
}

raft::NodeId node_id_of(std::uint64_t cluster_id, std::string_view name) {
    return {digest(name, cluster_id)};
}

raft::NodeId added_node_id(std::uint64_t cluster_id, std::string_view peer, std::uint64_t salt) {
    return {digest(peer, cluster_id ^ nonzero(salt))};
}

Identity bootstrap_identity(const config::ControlSettings& settings, std::uint64_t origin) {
    const std::uint64_t cluster = cluster_id_of(settings, origin);
    return {.cluster_id = cluster,
            .node = node_id_of(cluster, settings.name),
            .name = settings.name,
            .cluster = settings.cluster,
            .founders = configuration_of(settings, cluster)};
}

Result<void> check_identity(const config::ControlSettings& settings, const Identity& identity,
                            const raft::Configuration& known) {
    if (settings.name != identity.name)
        return Error{
            fmt::format("{} holds the data of node {}, but control.name is {}: correct control.name, or use "
                        "another directory in control.data",
                        settings.data, identity.name, settings.name)};
    if (settings.cluster != identity.cluster)
        return Error{
            fmt::format("{} holds the data of the cluster \"{}\", but control.cluster is \"{}\": correct "
                        "control.cluster, or use another directory in control.data",
                        settings.data, identity.cluster, settings.cluster)};

    const raft::ConfigurationRef founders = configuration_of(settings, identity.cluster_id);
    // Always accept settings that list the cluster's initial members (the founders), even if the membership
    // has changed since.
    if (*founders == *identity.founders) return {};

    // The addresses in the config file and in the log need not all match, because either may be outdated. For
    // example, a node that has moved learns its new address only from the leader. The config file is accepted
    // if at least one of its addresses is a member's current or original address.
    bool shares_an_address = false;
    std::string moved_message;
    for (const auto& [name, address] : settings.initial_members()) {
        const std::string peer = config::to_string(address);
        const auto member = find_member(known, name);
        shares_an_address =
            shares_an_address || has_address(known, peer) || has_address(*identity.founders, peer);
        if (member && member->peer != peer)
            moved_message = fmt::format("control.peers: {} is at {}, but this node's data has it at {}", name,
                                        peer, member->peer);
    }

    if (shares_an_address && !moved_message.empty())
        log_warning("{}: correct the file if `outrider ctl member list` differs from it", moved_message);
    if (shares_an_address || known.members.empty()) return {};
    if (!moved_message.empty()) return Error{moved_message + kMovedMemberAdvice};
    return Error{
        fmt::format("{} holds the data of a different cluster, and no member of that cluster is in "
                    "control.peers. Correct control.peers, or use another directory in control.data",
                    settings.data)};
}

}  // namespace outrider::node
