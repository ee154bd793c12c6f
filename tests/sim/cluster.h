// A whole cluster of production nodes (process.h) on virtual time, in one thread, every choice drawn from one
// seed: the same seed is the same run, event by event.
//
//   network   each message is lost, delayed (so also reordered), duplicated, or stopped by a partition, which
//             may be one-way; a connection closes when its process dies, which the other end notices, or
//             spontaneously, losing its messages in flight
//   disks     a sync takes time and may fail, which stops its node; a crash loses unsynced data, except for
//             a prefix that may end in the middle of a write
//   clocks    each node's runs at its own rate
//   nodes     crash, restart, pause (everything for them waits), join, leave
//   clients   are the Application's, as is what is replicated
//
// After every step of a node the invariants of consensus are checked, and those of the application. When the
// harm is over, everything that was begun must end.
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
    Cluster(std::uint64_t seed, Profile profile, Application& application, bool trace);
    ~Cluster();
    Cluster(const Cluster&) = delete;
    Cluster& operator=(const Cluster&) = delete;
    Summary run();

    // ---- for the Application ----

    Instant now() const { return now_; }
    Random& random() { return random_; }
    const Profile& profile() const { return profile_; }
    bool harming() const { return harming_; }
    bool tracing() const { return trace_; }
    std::uint32_t nodes_max() const { return static_cast<std::uint32_t>(nodes_.size() - 1); }
    Duration between(Duration low, Duration high);

    bool up(std::uint32_t node) const { return nodes_[node].process != nullptr; }
    bool paused(std::uint32_t node) const { return nodes_[node].paused_until > now_; }
    bool responsive(std::uint32_t node) const { return up(node) && !paused(node); }
    Instant paused_until(std::uint32_t node) const { return nodes_[node].paused_until; }
    // Increases with every crash, which voids everything in flight for the node.
    std::uint32_t epoch(std::uint32_t node) const { return nodes_[node].epoch; }
    // Any that is up; the first when none is.
    std::uint32_t some_node();
    node::Node& running(std::uint32_t id) const { return nodes_[id].process->node(); }
    const raft::Core& core(std::uint32_t id) const { return running(id).core(); }
    // Something comes to a node that is up, in a turn of its own. Not from within another turn.
    void run(std::uint32_t node, const std::function<void(node::Node&)>& event);
    // Proposes a command for which no client waits.
    void propose(std::uint32_t node, store::Command command);

    // On the node's own clock, and back.
    Instant local(std::uint32_t node) const { return local(nodes_[node], now_); }
    Instant global(std::uint32_t node, Instant at) const { return global(nodes_[node], at); }

    void wake_at(Instant at, Application::Timer timer);
    // ---- for the Process ----

    const raft::ConfigurationRef& founders() const { return founders_; }
    void send(std::uint32_t from, std::uint32_t to, node::proto::Frame frame);
    // Before anything of them is carried out.
    void stepped(std::uint32_t node, const raft::Effects& effects);
    // Process::saved() follows, unless the node crashes first.
    void save_later(std::uint32_t node, std::uint64_t save);

    void note(std::uint32_t node, const std::string& what);

  private:
    enum class Kind : std::uint8_t {
        kDeliver,
        kWake,
        kSynced,
        kSaved,
        kApplication,
        kHarm,
        kRestart,
        kClosed,
        kConnected
    };
    struct Parcel {  // a message in flight
        std::uint32_t from = 0;
        std::uint32_t to = 0;  // 0: it was lost with its connection
        node::proto::Frame frame;
    };
    struct Event {
        Instant at;
        std::uint64_t order = 0;  // among those of one instant
        std::uint64_t what =
            0;  // a message's slot, a write, the other end of a connection, or the application's
        std::uint32_t who = 0;    // a node's index, or the application's
        std::uint32_t epoch = 0;  // of the node, or the kind of the application's timer
        Kind kind = Kind::kHarm;
    };
    struct Node {
        std::unique_ptr<raft::Disk> disk;  // null: no such node yet
        std::unique_ptr<Process> process;  // null: down
        bool removed = false;              // from the cluster: it does not start again
        // Increases with every crash, which voids everything in flight for the node.
        std::uint32_t epoch = 0;
        std::uint64_t starts = 0;
        double rate = 1;
        Duration offset{};
        Instant paused_until{};
        Instant hears_from{};          // peers, after a pause: clients' sockets may be read before theirs
        Instant stalled_until{};       // its disk: no sync ends before
        std::optional<Instant> armed;  // to wake
        bool syncing = false;
    };

    // simulation.cc
    void push(Instant at, Kind kind, std::uint32_t who, std::uint64_t what, std::uint32_t epoch = 0);
    bool next(Event& event);
    void handle(const Event& event);
    Instant local(const Node& node, Instant at) const;
    Instant global(const Node& node, Instant at) const;
    void start(std::uint32_t node);
    void crash(std::uint32_t node);
    void settle(std::uint32_t node);
    void deliver(const Event& event);
    void tell_closed(std::uint32_t node, std::uint32_t peer);
    void connection(const Event& event);
    bool waits(const Event& event, Instant until);
    void synced(const Event& event);
    void heal_all();
    void check();
    // When a message that leaves now arrives; nothing when it does not.
    std::optional<Instant> arrival(std::uint64_t from, std::uint32_t to);

    // harm.cc
    void harm();
    void partition();
    void one_way();
    void pause();
    void stall();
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
    std::vector<Parcel> parcels_;  // by slot
    std::vector<std::uint64_t> free_slots_;
    std::vector<Node> nodes_;                 // by id; 0 is none
    std::vector<std::vector<bool>> blocked_;  // from, to
    raft::ConfigurationRef founders_;
    bool harming_ = true;
    raft::Invariants invariants_;
    Summary summary_;
};

}  // namespace outrider::sim
