// The interface between a simulated Cluster (cluster.h) and its workload: the clients of the nodes, and the
// checks of their results. KeySpace (key_space.h) implements it.
#pragma once

#include <cstdint>
#include <optional>
#include <string>

#include "control/raft/types.h"
#include "control/store/types.h"

namespace outrider::sim {

class Cluster;

class Application {
  public:
    // The Application passes this to Cluster::wake_at(), and gets it back unchanged in timer().
    struct Timer {
        std::uint16_t kind = 0;
        std::uint32_t who = 0;
        std::uint64_t what = 0;
    };

    virtual ~Application() = default;

    // Runs once, before any node is up.
    virtual void begin(Cluster& cluster) = 0;

    virtual void started(std::uint32_t node) = 0;

    // Runs just before the crashed node is destroyed.
    virtual void crashed(std::uint32_t node) = 0;

    virtual void timer(const Timer& timer) = 0;

    // Runs before a node applies `entry`. An entry is reported once for each node, and the first reports come
    // in the order of the log.
    virtual void committed(const raft::Entry& entry) = 0;

    // Runs after each iteration of a node's loop.
    virtual void settled(std::uint32_t node) = 0;

    // Returns a no-op command, which the cluster uses to lengthen a log.
    virtual store::Command noop_command() const = 0;

    // Called when all faults have ended. The Application must not start new work afterward.
    virtual void healed() = 0;

    // Returns whether all work has finished. The simulation ends once this is true after healed().
    virtual bool idle() const = 0;

    // Describes the unfinished work, for the failure message if the Application never becomes idle.
    virtual std::string waiting_for() const = 0;

    // Returns the first violated invariant as a sentence, if any.
    virtual const std::optional<std::string>& violation() const = 0;

    // Counts the completed requests.
    virtual std::uint64_t operations() const = 0;
};

}  // namespace outrider::sim
