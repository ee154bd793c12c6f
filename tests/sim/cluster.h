// Simulates a cluster of production nodes (process.h) on virtual time, in one thread. One seed decides every
// choice, so the same seed gives the same run, event by event.
//
//   network   each message is lost, delayed (so also reordered), duplicated, or stopped by a partition, which
//             may be one-way; a connection closes when its process dies, which the other end notices, or
//             spontaneously, losing its messages in flight
//   disks     a sync takes time and may fail, which stops its node; a crash loses unsynced data, except for
//             a prefix that may end in the middle of a write
//   clocks    each node's clock runs at its own rate
//   nodes     crash, restart, pause, join and leave; the events of a paused node wait
//   clients   belong to the Application
//
// The invariants of consensus and of the Application are checked after every step of a node. Once the faults
// have ended, all unfinished work must complete. In some runs the leader's disk then hangs permanently, and
// another node must take over.
#pragma once

#include <cstdint>
#include <functional>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/random.h"
#include "tests/control/raft/invariants.h"
#include "tests/sim/application.h"
#include "tests/sim/process.h"
#include "tests/sim/profile.h"
#include "tests/sim/summary.h"

namespace outrider::sim {

class Cluster {
  public:
    // `application` must outlive the cluster. With `trace`, each event is printed.
    Cluster(std::uint64_t seed, Profile profile, Application& application, bool trace);

    ~Cluster();
    Cluster(const Cluster&) = delete;
    Cluster& operator=(const Cluster&) = delete;

    // Runs the seed to its end, or to its first violation.
    Summary run();

    // ---- for the Application ----

    Instant now() const { return now_; }
    Random& random() { return random_; }
    const Profile& profile() const { return profile_; }

    // Returns true in the first phase of a run, which lasts for Profile::duration.
    bool injects_faults() const { return injects_faults_; }

    bool tracing() const { return trace_; }
    std::uint32_t nodes_max() const { return static_cast<std::uint32_t>(nodes_.size() - 1); }
    Duration between(Duration low, Duration high);

    bool up(std::uint32_t node) const { return nodes_[node].process != nullptr; }
    bool paused(std::uint32_t node) const { return nodes_[node].paused_until > now_; }
    bool responsive(std::uint32_t node) const { return up(node) && !paused(node); }
    Instant paused_until(std::uint32_t node) const { return nodes_[node].paused_until; }

    // Increases with every crash, which invalidates everything in flight for the node.
    std::uint32_t epoch(std::uint32_t node) const { return nodes_[node].epoch; }

    // Returns a random node that is up, or node 1 if all are down.
    std::uint32_t some_node();

    node::Node& running(std::uint32_t id) const { return nodes_[id].process->node(); }
    const raft::Core& core(std::uint32_t id) const { return running(id).core(); }

    // Runs `event` as one turn of a node that is up. Do not call this from within another turn.
    void run(std::uint32_t node, const std::function<void(node::Node&)>& event);

    // Proposes a command that no client is waiting for.
    void propose(std::uint32_t node, store::Command command);

    // These two convert from true time to the node's own clock, and back.
    Instant local(std::uint32_t node) const { return local(nodes_[node], now_); }
    Instant global(std::uint32_t node, Instant at) const { return global(nodes_[node], at); }

    // Calls Application::timer() at the true time `at`.
    void wake_at(Instant at, Application::Timer timer);

    // ---- for the Process ----

    const raft::ConfigurationRef& founders() const { return founders_; }
    void send(std::uint32_t from, std::uint32_t to, node::proto::Frame frame);

    // Checks the effects of one step of Raft. Call this before they are carried out.
    void stepped(std::uint32_t node, const raft::Effects& effects);

    // Schedules the end of a snapshot's write. Process::saved() follows, unless the node crashes first.
    void save_later(std::uint32_t node, std::uint64_t save);

    // Prints a line of the trace.
    void note(std::uint32_t node, const std::string& what);

  private:
    enum class Kind : std::uint8_t {
        kDeliver,
        kWake,
        kSynced,
        kSaved,
        kApplication,
        kFault,
        kRestart,
        kClosed,
        kConnected
    };

    // A message in flight.
    struct Packet {
        std::uint32_t from = 0;

        // This becomes 0 if the message is lost with its connection.
        std::uint32_t to = 0;

        node::proto::Frame frame;
    };

    struct Event {
        Instant at;

        // Orders the events of one instant.
        std::uint64_t order = 0;

        // Depending on `kind`, this is a message's slot, a write, a peer, or Application::Timer::what.
        std::uint64_t what = 0;

        // The node, or Application::Timer::who.
        std::uint32_t who = 0;

        // The node's epoch, or Application::Timer::kind.
        std::uint32_t epoch = 0;

        Kind kind = Kind::kFault;
    };
    struct Node {
        std::unique_ptr<raft::Disk> disk;  // null: no such node yet
        std::unique_ptr<Process> process;  // null: down

        // True once the node was removed from the cluster. It never starts again.
        bool removed = false;

        // Increases with every crash, which invalidates everything in flight for the node.
        std::uint32_t epoch = 0;
        std::uint64_t starts = 0;
        double rate = 1;
        Duration offset{};
        Instant paused_until{};

        // Messages from peers wait until this time. After a pause, a node may read its
        // clients' sockets first.
        Instant peers_wait_until{};

        // The disk's syncs do not finish before this time.
        Instant stalled_until{};

        // The time of the next kWake event.
        std::optional<Instant> armed;

        bool syncing = false;
    };

    // These functions are in cluster.cc.
    void push(Instant at, Kind kind, std::uint32_t who, std::uint64_t what, std::uint32_t epoch = 0);
    bool next(Event& event);
    void handle(const Event& event);
    Instant local(const Node& node, Instant at) const;
    Instant global(const Node& node, Instant at) const;
    void start(std::uint32_t node);
    void crash(std::uint32_t node);
    void settle(std::uint32_t node);
    void deliver(const Event& event);
    void notify_closed(std::uint32_t node, std::uint32_t peer);
    void connection(const Event& event);
    bool waits(const Event& event, Instant until);
    void synced(const Event& event);
    void heal_all();
    void check();

    // Returns when a message that is sent now arrives, or nothing if it is lost.
    std::optional<Instant> arrival(std::uint64_t from, std::uint32_t to);

    // These functions are in faults.cc.
    void inject_fault();
    void partition();
    void one_way();
    void pause();
    void stall();
    void hang_leaders_disk();
    void reset();
    void reset_link(std::uint32_t a, std::uint32_t b);
    void transfer();
    void burst();
    void change_membership();
    std::vector<std::uint32_t> running() const;
    std::optional<std::uint32_t> some_leader();
    std::uint32_t victim();

    const Profile profile_;
    Application& application_;
    const bool trace_;
    Random random_;
    Instant now_{};
    std::vector<Event> events_;  // a heap
    std::uint64_t order_ = 0;
    std::vector<Packet> packets_;  // by slot
    std::vector<std::uint64_t> free_slots_;

    // The index is the node's id, so entry 0 is unused.
    std::vector<Node> nodes_;

    std::vector<std::vector<bool>> blocked_;  // from, to
    raft::ConfigurationRef founders_;
    bool injects_faults_ = true;
    raft::Invariants invariants_;
    Summary summary_;
};

}  // namespace outrider::sim
