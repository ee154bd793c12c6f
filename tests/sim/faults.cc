// Injects the faults of a Cluster, and the actions of its operators.
#include <algorithm>
#include <array>

#include "tests/base/draw.h"
#include "tests/sim/cluster.h"

namespace outrider::sim {
using namespace std::chrono_literals;

void Cluster::inject_fault() {
    push(now_ + between(1ms, 2 * profile_.fault_interval), Kind::kFault, 0, 0);

    enum Fault {
        kPartition,
        kOneWay,
        kHeal,
        kCrash,
        kCrashAll,
        kPause,
        kTransfer,
        kMembership,
        kBurst,
        kStall,
        kReset
    };
    const Fault fault = draw_case<Fault>(random_, {{kPartition, profile_.partition},
                                                   {kOneWay, profile_.one_way},
                                                   {kHeal, profile_.heal},
                                                   {kCrash, profile_.crash},
                                                   {kCrashAll, profile_.crash_all},
                                                   {kPause, profile_.pause},
                                                   {kTransfer, profile_.transfer},
                                                   {kMembership, profile_.membership},
                                                   {kBurst, profile_.burst},
                                                   {kStall, profile_.stall},
                                                   {kReset, profile_.reset}});
    switch (fault) {
        case kPartition:
            partition();
            return;
        case kOneWay:
            one_way();
            return;
        case kHeal:
            for (auto& from : blocked_) {
                std::fill(from.begin(), from.end(), false);
            }
            if (trace_) note(0, "the network heals");
            return;
        case kCrash:
            crash(victim());
            return;
        case kCrashAll:
            for (const std::uint32_t id : running()) {
                crash(id);
            }
            return;
        case kPause:
            pause();
            return;
        case kTransfer:
            transfer();
            return;
        case kMembership:
            change_membership();
            return;
        case kBurst:
            burst();
            return;
        case kStall:
            stall();
            return;
        case kReset:
            reset();
            return;
    }
}

std::vector<std::uint32_t> Cluster::running() const {
    std::vector<std::uint32_t> out;
    for (std::uint32_t id = 1; id < nodes_.size(); ++id) {
        if (nodes_[id].process != nullptr) out.push_back(id);
    }
    return out;
}

std::uint32_t Cluster::some_node() {
    // After the faults, choose only current members, as operators would remove old addresses from their
    // clients.
    const auto now_leading = injects_faults_ ? std::nullopt : some_leader();
    if (now_leading) {
        const auto& members = core(*now_leading).log().configuration()->members;
        const auto id = static_cast<std::uint32_t>(members[random_.below(members.size())].id.value);
        if (up(id)) return id;
    }
    const auto running_now = running();
    return running_now.empty() ? 1 : running_now[random_.below(running_now.size())];
}

// Returns one of the nodes that consider themselves the leader.
std::optional<std::uint32_t> Cluster::some_leader() {
    std::vector<std::uint32_t> leaders;
    for (const std::uint32_t id : running()) {
        if (core(id).role() == raft::Role::kLeader) leaders.push_back(id);
    }
    if (leaders.empty()) return std::nullopt;
    return leaders[random_.below(leaders.size())];
}

// Returns a leader half of the time, because a leader's faults matter most.
std::uint32_t Cluster::victim() {
    const auto leader = some_leader();
    return leader && random_.below(2) == 0 ? *leader : some_node();
}

// Isolates one node, or splits the nodes into two random groups.
void Cluster::partition() {
    std::array<bool, 64> side{};
    if (random_.below(2) == 0) {
        side[victim()] = true;
    } else {
        for (std::size_t id = 1; id < nodes_.size(); ++id) {
            side[id] = random_.below(2) == 0;
        }
    }
    std::string shown;
    for (std::size_t from = 1; from < nodes_.size(); ++from) {
        if (nodes_[from].disk != nullptr && side[from]) shown += " " + std::to_string(from);
        for (std::size_t to = 1; to < nodes_.size(); ++to) {
            blocked_[from][to] = side[from] != side[to];
        }
    }
    if (trace_) note(0, "partition:" + shown + " | the others");
}

// The victim loses all inbound traffic, all outbound traffic, or one link in one or both directions.
void Cluster::one_way() {
    const std::uint32_t id = victim();
    enum Loss { kInbound, kOutbound, kOneLinkOutbound, kOneLink };
    const Loss loss = draw_case<Loss>(random_, {{kInbound}, {kOutbound}, {kOneLinkOutbound}, {kOneLink}});
    const std::uint32_t only = some_node();
    if (loss == kOneLinkOutbound || loss == kOneLink) {
        blocked_[id][only] = true;
        if (loss == kOneLink) blocked_[only][id] = true;
        if (trace_) note(id, "loses a link");
        return;
    }
    for (std::size_t other = 1; other < nodes_.size(); ++other) {
        if (loss == kInbound) blocked_[other][id] = true;
        if (loss == kOutbound) blocked_[id][other] = true;
    }
    if (trace_) note(id, loss == kInbound ? "receives nothing" : "sends nothing");
}

void Cluster::pause() {
    const std::uint32_t id = profile_.pause_leaders ? some_leader().value_or(1) : victim();
    if (profile_.pause_leaders && paused(id)) return;
    nodes_[id].paused_until = now_ + between(std::max<Duration>(1ms, profile_.pause_min), profile_.pause_max);
    nodes_[id].peers_wait_until =
        nodes_[id].paused_until + (random_.below(2) == 0 ? Duration{} : between(0ms, 2ms));
    if (trace_) note(id, "pauses");
}

// Stalls a disk, as if other programs had filled its queue. Nodes on shared storage stall together, so their
// leader stays in place and accumulates entries that it cannot apply.
void Cluster::stall() {
    const Instant until = now_ + between(100ms, 5s);
    for (const std::uint32_t id : random_.below(3) == 0 ? running() : std::vector{victim()}) {
        nodes_[id].stalled_until = until;
        if (trace_) note(id, "its disk stalls");
    }
}

// Hangs the leader's disk, and runs until another node has applied an entry as the leader. The takeover must
// not depend on any other fault.
void Cluster::hang_leaders_disk() {
    const auto sick = some_leader();
    if (!sick) return;
    const raft::Term term = core(*sick).term();

    // With two voters, both disks are needed. A pending removal may reduce the cluster to two voters later.
    const auto is_needed = [&] { return up(*sick) && core(*sick).log().configuration()->voters() < 3; };
    if (is_needed()) return;

    // The slowest disks of a profile need several election timeouts for each sync.
    const Instant deadline = now_ + 30s + 100 * profile_.options.election_timeout;
    nodes_[*sick].stalled_until = deadline + 1h;
    if (trace_) note(*sick, "its disk hangs");
    propose(*sick, application_.noop_command());

    const auto has_taken_over = [&](std::uint32_t id) {
        return core(id).role() == raft::Role::kLeader && core(id).log().term(core(id).applied_index()) > term;
    };
    Event event;
    while (!summary_.violation && std::ranges::none_of(running(), has_taken_over) && next(event)) {
        now_ = event.at;
        handle(event);
        check();
        if (is_needed()) return;
        if (now_ > deadline) summary_.violation = "no node took over from a leader whose disk hangs";
    }
}

// The victim loses one or all of its connections, although no node has crashed.
void Cluster::reset() {
    const std::uint32_t id = victim();
    const std::uint32_t only = random_.below(2) == 0 ? some_node() : 0;
    for (const std::uint32_t other : running()) {
        if (other != id && (only == 0 || other == only)) reset_link(id, other);
    }
}

void Cluster::reset_link(std::uint32_t a, std::uint32_t b) {
    if (trace_) note(a, "its connection to " + std::to_string(b) + " is reset");
    for (const Event& event : events_) {
        if (event.kind != Kind::kDeliver) continue;
        Packet& packet = packets_[event.what];
        const bool on_it = (packet.from == a && packet.to == b) || (packet.from == b && packet.to == a);
        if (on_it) packet.to = 0;
    }
    notify_closed(a, b);
    notify_closed(b, a);
}

void Cluster::transfer() {
    const auto leader = some_leader();
    if (!leader || nodes_[*leader].paused_until > now_) return;
    if (trace_) note(*leader, "is told to hand over");
    run(*leader, [](node::Node& node) { node.handover([] {}); });
}

// Proposes no-op commands without a client. They lengthen the leader's log even if it cannot reach a
// majority, but only by as much as slow disks can absorb after healing.
void Cluster::burst() {
    const auto leader = some_leader();
    if (!leader || nodes_[*leader].paused_until > now_) return;
    if (core(*leader).log().last_index() > core(*leader).commit_index() + 50) return;
    for (std::uint64_t left = 1 + random_.below(40); left > 0 && up(*leader); --left)
        propose(*leader, application_.noop_command());
}

void Cluster::change_membership() {
    using Change = raft::ChangeMembership::Kind;
    const auto leader = some_leader();
    if (!leader || nodes_[*leader].paused_until > now_) return;
    const raft::ConfigurationRef members = core(*leader).log().configuration();
    raft::ChangeMembership change;
    const auto learner = std::find_if(members->members.begin(), members->members.end(),
                                      [](const raft::Member& member) { return !member.voter; });
    const auto fresh =
        std::find_if(nodes_.begin() + 1, nodes_.end(), [](const Node& one) { return !one.disk; });
    if (learner != members->members.end() && random_.below(4) != 0) {
        change = {Change::kPromote, learner->id, ""};
    } else if (members->members.size() < profile_.members_max && fresh != nodes_.end()) {
        const auto id = static_cast<std::uint32_t>(fresh - nodes_.begin());
        fresh->disk = std::make_unique<raft::Disk>(std::make_shared<const raft::Configuration>());
        start(id);
        // "+" requests automatic promotion, which half of the learners get.
        change = {Change::kAddLearner, {id}, random_.below(2) == 0 ? "+" : ""};
    } else {
        change = {Change::kRemove, members->members[random_.below(members->members.size())].id, ""};
    }
    ++summary_.changes;
    nodes_[*leader].process->change_members(std::move(change));
    settle(*leader);
}

}  // namespace outrider::sim
