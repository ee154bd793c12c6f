// Tracks which members reach each other's guarded listeners. It decides when a leader steps down because no
// member reaches it, and when a member is unready because it does not reach a leader. Pure.
//
// A member probes each leader. After a whole lease of failures it reports that leader in its status.
// Reporters and their leader then probe each other, to find a member that others reach.
//
// Invariants:
//   * a leader steps down only if all other running members (at least one) report it, and some member reaches
//     the successor
//   * a dead leader, or none, makes no member unready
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

// A probe must end within this time, so that a lease has room for two.
inline Duration probe_timeout(Duration lease) {
    return lease / 2;
}

class Reachability {
  public:
    static constexpr int kBackoffLeasesMax = 32;

    struct Settings {
        std::string self;
        Duration lease{};
        // True if a member knows a leader only while it hears that leader's renewals, as members that vote
        // do. A quorum's key may outlast its leader.
        bool hears_renewals = false;
        bool partitioned = false;
        bool has_statuses = true;  // false with a Lease
    };
    // Describes the elections of a group as this member sees them.
    struct Elections {
        std::vector<std::string> leaders{};  // other members, each once
        bool leads = false;                  // the group or any partition
    };
    enum class Outcome : std::uint8_t {
        kLeads,    // it responded, and admits requests
        kReached,  // it responded
        kRefused,  // it has another secret
        kFailed,
    };
    struct Effects {
        std::vector<std::string> probe{};  // each ends with on_probe()
        // This member must hand over urgently to the named one. With partitions, status().aside is set too.
        std::optional<std::string> step_down_for{};
    };
    // Says why this member cannot serve guarded requests.
    struct Problem {
        enum class Kind : std::uint8_t {
            kUnreachable,  // probes of the leader fail
            kRefused,      // the leader has another secret
            kUnheard,      // the election names another leader, or none
        };
        Kind kind{};
        std::string leader;
        bool unready = true;
    };

    explicit Reachability(Settings settings) : settings_(std::move(settings)) {}

    // Call step() this often.
    Duration step_interval() const { return settings_.lease / 10; }
    Effects step(const Elections& elections, const MemberStatuses& others, Instant now);
    void on_probe(const std::string& member, Outcome outcome, Instant now);
    // Reports that a leader has responded to another request, which saves a probe.
    void on_response(const std::string& leader, Instant now);

    // These three are as of the latest step(). The caller adds its listener to the status.
    const ReachStatus& status() const { return status_; }
    const std::optional<Problem>& problem() const { return problem_; }
    // Names the members that report this one.
    const std::vector<std::string>& reporters() const { return reporters_; }

  private:
    struct Link {
        std::optional<Instant> sent;  // of the probe in flight
        Instant probe_at{};
        std::optional<Outcome> outcome;  // the latest
        std::optional<Instant> failing_since;
        bool lost = false;  // has failed for a whole lease
    };

    std::vector<std::string> targets(const Elections& elections, const MemberStatuses& others, Instant now);
    void compose_status(const Elections& elections, const MemberStatuses& others);
    std::optional<Problem> find_problem(const Elections& elections, const MemberStatuses& others,
                                        Instant now);
    std::string unheard_leader(const Elections& elections, const MemberStatuses& others) const;
    std::optional<std::string> find_successor(const MemberStatuses& others, Instant now);
    bool may_return(const MemberStatuses& others, Instant now) const;
    bool last_outcome_is(const std::string& member, Outcome outcome) const;

    const Settings settings_;
    std::map<std::string, Link> links_;  // the members that this one probes
    ReachStatus status_;
    std::optional<Problem> problem_;
    std::vector<std::string> reporters_;
    std::optional<Instant> unserved_since_;  // no known leader admits requests
    std::optional<Instant> unheard_since_;
    std::optional<Instant> reported_since_;  // by every running member
    Instant stepped_down_at_{};
    Duration backoff_{};  // before the next step down
};

}  // namespace outrider::leadership
