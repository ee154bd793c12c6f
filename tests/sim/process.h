// Runs one production node (control/node/node.h) with a simulated loop, network and disk, for cluster.h.
//
// Each input is one *turn* of the loop: the event itself, and then the work that the node defers to the
// turn's end. Time passes only between turns.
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
    // Restores the node from `disk`, which must outlive the process.
    Process(Cluster& cluster, std::uint32_t id, raft::Disk& disk, std::uint64_t seed);

    ~Process() override;

    node::Node& node() const { return *node_; }

    // Returns true once the node has stopped because it was removed from the cluster.
    bool ended() const { return ended_; }

    // Each of these functions runs one turn.
    void start();
    void run(const std::function<void(node::Node&)>& event);
    void on_frame(std::uint32_t from, node::proto::Frame& frame);
    void on_peer_lost(std::uint32_t peer);
    void on_connect_result(std::uint32_t peer, bool reached);
    void synced(raft::WriteId last);
    void saved(std::uint64_t save);
    void wake();

    // Returns when to call wake(), on the node's clock, or nothing if no timer is set.
    std::optional<Instant> next_wakeup();

    // Proposes a command that no client is waiting for.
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
    Peers* peers_ = nullptr;      // owned by node_
    Storage* storage_ = nullptr;  // owned by node_
    std::deque<FireAndForget> fire_and_forget_;
    bool ended_ = false;
    std::unique_ptr<node::Node> node_;
};

}  // namespace outrider::sim
