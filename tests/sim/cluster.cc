#include "tests/sim/cluster.h"

#include <algorithm>
#include <cstdio>
#include <utility>

#include "base/check.h"
#include "tests/base/draw.h"
#include "tests/control/raft/describe.h"

namespace outrider::sim {
using namespace std::chrono_literals;
namespace {

// The maximum number of nodes in a run, including those that have left.
constexpr std::uint32_t kNodesMax = 12;
constexpr Duration kStart = 1s;
// After the faults, elections and the clients' retries get this much time.
constexpr Duration kProgressTimeout = 30s;
// This is a hundred times what a seed needs. Only a message storm reaches it.
constexpr std::uint64_t kEventsMax = 1'000'000;

bool later(Instant a, std::uint64_t a_order, Instant b, std::uint64_t b_order) {
    return a != b ? a > b : a_order > b_order;
}
raft::Message message_of(std::uint32_t from, std::uint32_t to, const node::proto::Frame& frame) {
    node::proto::RaftMessage copy = frame.raft();
    auto message = node::from_proto(copy, {from}, {to});
    require(message.ok(), "a message of a node can be read");
    return std::move(*message);
}

std::string shown(std::uint32_t from, std::uint32_t to, const node::proto::Frame& frame) {
    return frame.has_raft() ? describe(message_of(from, to, frame)) : frame.ShortDebugString();
}

constexpr auto kLater = [](const auto& a, const auto& b) { return later(a.at, a.order, b.at, b.order); };

}  // namespace

Cluster::Cluster(std::uint64_t seed, Profile profile, Application& application, bool trace)
    : profile_(std::move(profile)),
      application_(application),
      trace_(trace),
      random_(mix64(seed + 1)),
      now_(kStart),
      nodes_(kNodesMax + 1),
      blocked_(kNodesMax + 1, std::vector<bool>(kNodesMax + 1)),
      invariants_([this](raft::NodeId id) -> const raft::Disk* {
          return id.value < nodes_.size() ? nodes_[id.value].disk.get() : nullptr;
      }) {
    raft::Configuration founders;
    for (std::uint64_t id = 1; id <= profile_.founders; ++id) {
        founders.members.push_back({.id = {id}, .voter = true, .address = ""});
    }
    founders_ = std::make_shared<const raft::Configuration>(std::move(founders));
    for (Node& node : nodes_) {
        const double error = profile_.clock_rate_error;
        // Extreme rates find more bugs than the rates between them.
        enum Rate { kSlowest, kFastest, kExact, kAny };
        const Rate rate = draw_case<Rate>(random_, {{kSlowest}, {kFastest}, {kExact}, {kAny}});
        if (rate == kSlowest) node.rate = 1 - error;
        if (rate == kFastest) node.rate = 1 + error;
        if (rate == kAny) node.rate = 1 + error * (2 * random_.unit() - 1);
        node.offset = between(0s, 1000s);
    }
    application_.begin(*this);
    for (std::uint32_t id = 1; id <= profile_.founders; ++id) {
        nodes_[id].disk = std::make_unique<raft::Disk>(founders_);
        start(id);
    }
    push(now_ + profile_.fault_interval, Kind::kFault, 0, 0);
}

Cluster::~Cluster() = default;

Summary Cluster::run() {
    const Instant healed = now_ + profile_.duration;
    Event event;
    while (!summary_.violation && next(event)) {
        now_ = event.at;
        if (injects_faults_ && now_ >= healed) heal_all();
        ++summary_.events;
        const std::uint64_t what = static_cast<std::uint64_t>(event.kind) * 64 + event.who;
        summary_.digest =
            mix64(summary_.digest * 31 + static_cast<std::uint64_t>(now_.time_since_epoch().count()) + what);
        handle(event);
        check();
        if (!injects_faults_ && application_.idle()) break;
        if (summary_.events > kEventsMax && !summary_.violation) {
            summary_.violation = "a storm of messages: " + std::to_string(kEventsMax) + " events";
        }
        if (now_ > healed + kProgressTimeout && !summary_.violation) {
            summary_.violation = "no progress: " + std::to_string(kProgressTimeout / 1s) +
                                 " s after everything healed " + application_.waiting_for();
        }
    }
    if (!summary_.violation && profile_.stall != 0 && random_.below(4) == 0) hang_leaders_disk();
    summary_.ended = now_;
    summary_.leaders = invariants_.leaders();
    summary_.commits = invariants_.committed().value;
    summary_.operations = application_.operations();
    return summary_;
}

void Cluster::check() {
    if (summary_.violation) return;
    if (invariants_.violation()) {
        summary_.violation = *invariants_.violation();
    } else if (application_.violation()) {
        summary_.violation = *application_.violation();
    }
}

void Cluster::push(Instant at, Kind kind, std::uint32_t who, std::uint64_t what, std::uint32_t epoch) {
    events_.push_back({at, ++order_, what, who, epoch, kind});
    std::push_heap(events_.begin(), events_.end(), kLater);
}

bool Cluster::next(Event& event) {
    if (events_.empty()) return false;
    std::pop_heap(events_.begin(), events_.end(), kLater);
    event = events_.back();
    events_.pop_back();
    return true;
}

void Cluster::handle(const Event& event) {
    switch (event.kind) {
        case Kind::kDeliver:
            deliver(event);
            return;
        case Kind::kWake: {
            Node& node = nodes_[event.who];
            // After a pause, the wakeup may come later than the messages that have waited.
            if (waits(event, node.paused_until)) return;
            if (node.armed && *node.armed <= now_) node.armed.reset();
            node.process->wake();
            settle(event.who);
            return;
        }
        case Kind::kSynced:
            synced(event);
            return;
        case Kind::kSaved:
            if (waits(event, nodes_[event.who].paused_until)) return;
            nodes_[event.who].process->saved(event.what);
            settle(event.who);
            return;
        case Kind::kApplication:
            application_.timer({static_cast<std::uint16_t>(event.epoch), event.who, event.what});
            return;
        case Kind::kFault:
            if (injects_faults_) inject_fault();
            return;
        case Kind::kRestart:
            if (nodes_[event.who].process == nullptr) start(event.who);
            return;
        case Kind::kClosed:
        case Kind::kConnected:
            connection(event);
            return;
    }
}

Duration Cluster::between(Duration low, Duration high) {
    return low + Duration(static_cast<std::int64_t>(
                     random_.below(static_cast<std::uint64_t>((high - low).count()) + 1)));
}

Instant Cluster::local(const Node& node, Instant at) const {
    const auto elapsed = static_cast<double>(at.time_since_epoch().count());
    return Instant(node.offset + Duration(static_cast<std::int64_t>(elapsed * node.rate)));
}

// Returns the first true instant at which the node's clock shows at least `at`.
Instant Cluster::global(const Node& node, Instant at) const {
    const auto elapsed = static_cast<double>((at.time_since_epoch() - node.offset).count());
    Instant guess(Duration(static_cast<std::int64_t>(elapsed / node.rate)));
    while (local(node, guess) < at) {
        guess += Duration(1);
    }
    return guess;
}

void Cluster::start(std::uint32_t id) {
    Node& node = nodes_[id];
    if (node.removed) return;
    node.syncing = false;
    node.armed.reset();
    node.paused_until = {};
    node.peers_wait_until = {};
    node.process = std::make_unique<Process>(*this, id, *node.disk, random_.next());
    ++node.starts;
    invariants_.started(core(id));
    if (trace_) note(id, "starts in term " + std::to_string(core(id).term().value));
    application_.started(id);
    node.process->start();
    settle(id);
    for (std::uint32_t other = 1; other < nodes_.size(); ++other) {
        if (other == id || nodes_[other].disk == nullptr) continue;
        push(now_ + between(profile_.delay_min, profile_.delay_max), Kind::kConnected, id, other, node.epoch);
        if (up(other))
            push(now_ + between(profile_.delay_min, profile_.delay_max), Kind::kConnected, other, id,
                 nodes_[other].epoch);
    }
}

void Cluster::crash(std::uint32_t id) {
    Node& node = nodes_[id];
    if (node.process == nullptr) return;
    if (trace_) note(id, "crashes");
    ++summary_.crashes;
    application_.crashed(id);
    node.process.reset();
    node.disk->crash(random_);
    ++node.epoch;
    // The kernel closes the connections of a dead process, unless the whole machine has died.
    if (random_.below(4) != 0) {
        for (const std::uint32_t other : running()) {
            notify_closed(other, id);
        }
    }
    const Duration t = profile_.options.election_timeout;
    push(now_ + between(1ms, random_.below(3) == 0 ? 5 * t : t / 2), Kind::kRestart, id, 0);
}

void Cluster::run(std::uint32_t id, const std::function<void(node::Node&)>& event) {
    nodes_[id].process->run(event);
    settle(id);
}

void Cluster::propose(std::uint32_t id, store::Command command) {
    nodes_[id].process->propose(std::move(command));
    settle(id);
}

// Runs after each turn of a node. It begins a sync if writes are pending, and schedules the next wakeup.
void Cluster::settle(std::uint32_t id) {
    Node& node = nodes_[id];
    if (node.process->ended()) {
        if (trace_) note(id, "ends: it was removed");
        node.removed = true;
        crash(id);
        return;
    }
    if (node.disk->pending() && !node.syncing) {
        node.syncing = true;
        push(std::max(now_, node.stalled_until) + between(profile_.sync_min, profile_.sync_max),
             Kind::kSynced, id, node.disk->last_written().value, node.epoch);
    }
    application_.settled(id);
    const auto deadline = node.process->next_wakeup();
    if (!deadline) return;
    const Instant at = std::max(now_, global(node, *deadline));
    if (node.armed && *node.armed <= at) return;
    node.armed = at;
    push(at, Kind::kWake, id, 0, node.epoch);
}

// Returns true if the event has no target, or is deferred.
bool Cluster::waits(const Event& event, Instant until) {
    const Node& node = nodes_[event.who];
    if (node.process == nullptr || node.epoch != event.epoch) return true;
    if (until <= now_) return false;
    const Duration late = event.kind == Kind::kWake ? between(0ms, 2ms) : Duration(0);
    push(until + late, event.kind, event.who, event.what, event.epoch);
    return true;
}

void Cluster::deliver(const Event& event) {
    Node& node = nodes_[event.who];
    if (node.process != nullptr && node.peers_wait_until > now_) {
        push(node.peers_wait_until, event.kind, event.who, event.what);
        return;
    }
    Packet packet = std::move(packets_[event.what]);
    free_slots_.push_back(event.what);
    if (node.process == nullptr || packet.to == 0) return;
    if (trace_) note(event.who, "gets " + shown(packet.from, packet.to, packet.frame));
    node.process->on_frame(packet.from, packet.frame);
    settle(event.who);
}

// Reports that the node's connection to the peer was closed, by the peer or by the network. It is reopened
// immediately.
void Cluster::notify_closed(std::uint32_t node, std::uint32_t peer) {
    if (const auto at = arrival(peer, node)) push(*at, Kind::kClosed, node, peer, nodes_[node].epoch);
}

void Cluster::connection(const Event& event) {
    Node& node = nodes_[event.who];
    if (waits(event, node.peers_wait_until)) return;
    const auto peer = static_cast<std::uint32_t>(event.what);
    if (event.kind == Kind::kConnected) {
        const bool reached = up(peer) && !blocked_[peer][event.who] && !blocked_[event.who][peer];
        node.process->on_connect_result(peer, reached);
        if (!reached && !nodes_[peer].removed)
            push(now_ + between(10ms, 200ms), event.kind, event.who, peer, event.epoch);
    } else {
        if (trace_) note(event.who, "loses its connection to " + std::to_string(peer));
        if (core(event.who).leader().value == peer) ++summary_.lost_leaders;
        node.process->on_peer_lost(peer);
    }
    settle(event.who);
}

void Cluster::synced(const Event& event) {
    Node& node = nodes_[event.who];
    if (waits(event, node.paused_until)) return;
    node.syncing = false;
    if (injects_faults_ && profile_.sync_error > 0 && random_.unit() < profile_.sync_error) {
        if (trace_) note(event.who, "cannot sync");
        crash(event.who);
        return;
    }
    node.process->synced({event.what});
    settle(event.who);
}

void Cluster::save_later(std::uint32_t id, std::uint64_t save) {
    push(std::max(now_, nodes_[id].stalled_until) + between(profile_.sync_min, 5 * profile_.sync_max),
         Kind::kSaved, id, save, nodes_[id].epoch);
}

void Cluster::heal_all() {
    injects_faults_ = false;
    for (auto& from : blocked_) {
        std::fill(from.begin(), from.end(), false);
    }
    for (std::uint32_t id = 1; id < nodes_.size(); ++id) {
        nodes_[id].paused_until = {};
        nodes_[id].peers_wait_until = {};
        nodes_[id].stalled_until = {};
        if (nodes_[id].disk != nullptr && nodes_[id].process == nullptr) start(id);
    }
    application_.healed();
}

void Cluster::wake_at(Instant at, Application::Timer timer) {
    push(std::max(at, now_), Kind::kApplication, timer.who, timer.what, timer.kind);
}

std::optional<Instant> Cluster::arrival(std::uint64_t from, std::uint32_t to) {
    if (to >= nodes_.size() || nodes_[to].disk == nullptr || blocked_[from][to]) return std::nullopt;
    if (injects_faults_ && profile_.loss > 0 && random_.unit() < profile_.loss) return std::nullopt;
    Duration delay = between(profile_.delay_min, profile_.delay_max);
    if (injects_faults_ && profile_.late > 0 && random_.unit() < profile_.late) {
        delay += between(0ms, 2 * profile_.options.election_timeout);
    }
    return now_ + delay;
}

void Cluster::note(std::uint32_t node, const std::string& what) {
    std::printf("%12.6f  %u  %s\n", seconds_of(now_.time_since_epoch() - kStart), node, what.c_str());
}

void Cluster::send(std::uint32_t from, std::uint32_t to, node::proto::Frame frame) {
    if (frame.has_raft()) invariants_.sent(message_of(from, to, frame));
    ++summary_.messages;
    // Only Raft frames are duplicated, because Raft tolerates that. The other frames rely on TCP, which never
    // delivers duplicates.
    const bool twice =
        frame.has_raft() && injects_faults_ && profile_.duplicate > 0 && random_.unit() < profile_.duplicate;
    for (int copy = 0; copy < (twice ? 2 : 1); ++copy) {
        const auto at = arrival(from, to);
        if (!at) continue;
        std::uint64_t slot = packets_.size();
        if (free_slots_.empty()) {
            packets_.emplace_back();
        } else {
            slot = free_slots_.back();
            free_slots_.pop_back();
        }
        packets_[slot] = {from, to, frame};
        push(*at, Kind::kDeliver, to, slot);
    }
}

void Cluster::stepped(std::uint32_t id, const raft::Effects& effects) {
    ++summary_.steps;
    invariants_.stepped(core(id), effects);
    for (const raft::Entry& entry : effects.apply)
        application_.committed(entry);
    if (effects.install) ++summary_.installs;
    if (!trace_) return;
    if (effects.install) note(id, "installs the snapshot of " + std::to_string(effects.install->index.value));
    if (effects.truncate_after) note(id, "truncates after " + std::to_string(effects.truncate_after->value));
    if (effects.role) {
        note(id, std::string("is ") + to_string(effects.role->role) + " in term " +
                     std::to_string(effects.role->term.value));
    }
    if (effects.configuration) note(id, "members {" + describe(**effects.configuration) + "}");
    for (const raft::Entry& entry : effects.append) {
        note(id, "appends " + std::to_string(entry.index.value) + "/" + std::to_string(entry.term.value));
    }
    for (const raft::Entry& entry : effects.apply) {
        note(id, "applies " + std::to_string(entry.index.value) + "/" + std::to_string(entry.term.value));
    }
}

}  // namespace outrider::sim
