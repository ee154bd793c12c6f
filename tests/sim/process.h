// One node of a simulated cluster: the production node (control/node/node.h), on a loop, peers and a disk of
// the simulated world.
//
// Everything that happens to it is a turn of its loop: the event, then what follows from it at the turn's
// end. Time passes between turns only.
#pragma once

#include <cstdint>
#include <deque>
#include <functional>
#include <memory>
#include <optional>
#include <utility>
#include <vector>

#include "control/node/node.h"
#include "tests/control/raft/disk.h"

namespace outrider::sim {

class Cluster;

class Process final : private node::NodeLoop {
  public:
    // Goes on with what the disk holds.
    Process(Cluster& cluster, std::uint32_t id, raft::Disk& disk, std::uint64_t seed);
    ~Process() override;

    node::Node& node() const { return *node_; }
    // It was removed from the cluster, and has ended for good.
    bool ended() const { return ended_; }

    // The turns.
    void start();
    void run(const std::function<void(node::Node&)>& event);
    void take(std::uint32_t from, node::proto::Frame& frame);
    void lose(std::uint32_t peer);
    // Or has tried to in vain.
    void meet(std::uint32_t peer, bool reached);
    void synced(raft::WriteId last);
    void saved(std::uint64_t save);
    void wake();
    // When to call wake(), on the node's clock.
    std::optional<Instant> next_wakeup();

    // Proposes a command for which no client waits.
    void propose(store::Command command);
    void change_members(raft::ChangeMembership change);

  private:
    class Peers;
    class Storage;
    class FireAndForget;

    Instant now() override;
    Instant read_clock() override { return now(); }
    void schedule(Timer& timer, Duration after) override { timers_.schedule(timer, now() + after); }
    void cancel(Timer& timer) override { timers_.cancel(timer); }
    void post(std::function<void()> task) override { tasks_.push_back(std::move(task)); }
    void end_turn_with(node::TurnHandler& handler) override { turn_end_ = &handler; }

    template <typename Event>
    void turn(Event&& event);

    Cluster& cluster_;
    const std::uint32_t id_;
    TimerWheel timers_;
    std::vector<std::function<void()>> tasks_;
    node::TurnHandler* turn_end_ = nullptr;
    Peers* peers_ = nullptr;      // the node's
    Storage* storage_ = nullptr;  // the node's
    std::deque<FireAndForget> fire_and_forget_;
    bool ended_ = false;
    std::unique_ptr<node::Node> node_;
};

}  // namespace outrider::sim
