// Detects a leader that holds its lease, but to which the other members cannot forward requests. Pure.
//
// Each member probes the guarded listener of each leader: the listener that serves the group's routes. After
// a whole lease of failures, the member names that leader in its status, and so becomes a reporter. Reporters
// and their leader then probe each other, to find a successor that other members can reach. From the results
// this class decides when a leader steps down, and when a member is unready.
//
// Invariants:
//   * a leader steps down only if all other running members (at least one) report it, and some member reaches
//     the successor
//   * a dead or absent leader never makes a member unready
//   * a leader that steps down again waits twice as long as before, up to kBackoffLeasesMax leases
//   * at least one member of the group stays ready
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <utility>
#include <vector>

#include "base/time.h"
#include "control/leadership/member_status.h"

namespace outrider::leadership {

// Returns the timeout of a probe. Two probes fit into one lease.
inline Duration probe_timeout(Duration lease) {
    return lease / 2;
}

class Reachability {
  public:
    static constexpr int kBackoffLeasesMax = 32;

    struct Settings {
        std::string self;
        Duration lease{};

        // True for backend = "members", where a member knows a leader only while that leader's renewals
        // arrive. In the other backends, a leader's record may outlast the leader.
        bool hears_renewals = false;

        bool partitioned = false;
        bool has_statuses = true;  // false with a Kubernetes Lease
    };

    // Describes the elections of a group as this member sees them.
    struct Elections {
        // Names the other members that lead the group or a partition, each once.
        std::vector<std::string> leaders{};

        // True if this member leads the group or any partition.
        bool leads = false;
    };

    // Says how the probed member responded.
    enum class Outcome : std::uint8_t {
        kLeads,    // it admits requests
        kReached,  // it admits no requests
        kRefused,  // it has another secret
        kFailed,   // no valid response
    };

    struct Effects {
        // The caller probes each of these members, and passes each result to on_probe().
        std::vector<std::string> probe{};

        // This member must hand over urgently to the named one. With partitions,
        // status().ineligible is set too.
        std::optional<std::string> step_down_for{};
    };

    // Says why this member cannot serve guarded requests.
    struct Problem {
        enum class Kind : std::uint8_t {
            kUnreachable,  // probes of the leader fail
            kRefused,      // the leader has another secret
            // The leader admits requests, but this member's election names another leader or none.
            kUnheard,
        };
        Kind kind{};
        std::string leader;
        // If false, the problem only raises an alert, and the member stays ready.
        bool unready = true;
    };

    explicit Reachability(Settings settings) : settings_(std::move(settings)) {}

    // Call step() this often.
    Duration step_interval() const { return settings_.lease / 10; }

    // Updates the findings from the elections and the other members' statuses, and returns what the caller
    // must do.
    Effects step(const Elections& elections, const MemberStatuses& others, Instant now);

    // Takes the result of a probe that step() asked for. Other results are ignored.
    void on_probe(const std::string& member, Outcome outcome, Instant now);

    // Reports that a leader has responded to another request, which saves a probe.
    void on_response(const std::string& leader, Instant now);

    // Returns what this member publishes after the latest step(). The caller fills in the host and port of
    // its listener.
    const ReachStatus& status() const { return status_; }

    // Returns the problem that the latest step() found, if any.
    const std::optional<Problem>& problem() const { return problem_; }

    // Names the members that report this leader as unreachable.
    const std::vector<std::string>& reporters() const { return reporters_; }

  private:
    // Tracks the probes of one member.
    struct Link {
        std::optional<Instant> sent;  // of the probe in flight
        Instant probe_at{};
        std::optional<Outcome> outcome;  // the latest
        std::optional<Instant> failing_since;
        bool lost = false;  // failing for a whole lease
    };

    std::vector<std::string> probe_targets(const Elections& elections, const MemberStatuses& others,
                                           Instant now);
    void compose_status(const Elections& elections, const MemberStatuses& others);
    std::optional<Problem> find_problem(const Elections& elections, const MemberStatuses& others,
                                        Instant now);
    std::string unheard_leader(const Elections& elections, const MemberStatuses& others) const;
    std::optional<std::string> find_successor(const MemberStatuses& others, Instant now);
    bool may_return(const MemberStatuses& others, Instant now) const;
    bool last_outcome_is(const std::string& member, Outcome outcome) const;

    const Settings settings_;
    std::map<std::string, Link> links_;  // by probed member
    ReachStatus status_;
    std::optional<Problem> problem_;
    std::vector<std::string> reporters_;
    std::optional<Instant> unserved_since_;  // no known leader admits requests
    std::optional<Instant> unheard_since_;   // see Problem::Kind::kUnheard
    // Since this time, all other running members have reported this leader as unreachable.
    std::optional<Instant> reported_since_;
    Instant stepped_down_at_{};
    // This member waits this much longer before it steps down again.
    Duration backoff_{};
};

}  // namespace outrider::leadership
