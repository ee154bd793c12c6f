// Runs the elections for the groups of [leadership] that this sidecar belongs to. Runs on the main thread.
//
// The sidecar votes and may lead from start() until the process ends. Each group elects its leader through an
// ElectionBackend. Workers see a group through its LeaderState.
#pragma once

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "base/result.h"
#include "base/uv/loop.h"
#include "config/settings/settings.h"
#include "control/client/client.h"
#include "control/leadership/exec/exec_protocol.h"
#include "control/leadership/handover/transfers.h"
#include "proxy/leadership/partitions.h"
#include "proxy/leadership/reach_watch.h"
#include "proxy/leadership/succession_runner.h"
#include "proxy/leadership/token_files.h"
#include "proxy/snapshot/leader_state.h"

namespace outrider::proxy {

class Leadership {
  public:
    struct Hooks {
        // Reports the sidecars that lead the group or any of its partitions, each one once.
        std::function<void(const std::string& group, const std::vector<config::HostPort>& leaders)>
            leaders_changed;
        // Aborts the group's guarded requests on all workers.
        std::function<void(const std::string& group, AbortScope which)> abort_requests;
        // Says that wants_checks() has changed for a group.
        std::function<void()> checks_changed;
        // Calls LeaderPoll::probe().
        ReachWatch::Probe probe_member;
        // Sends health checks to the group's application; see SuccessionRunner::Probe.
        std::function<std::vector<http::Fetch>(const std::string& group, const ProbeDone& done)>
            probe_application;
    };
    struct View {
        std::string group;  // or a partition
        bool leads = false;
        const char* state = "";
        std::string leader;  // empty: no leader
        std::uint64_t token = 0;
        Duration since{};
        std::optional<Duration> remaining{};  // lease time left, if known
        Duration granted{};                   // time left from reserve()
        Duration lease{};                     // as configured
        bool admits = false;                  // admits new requests
        std::string detail{};                 // in a few words; may be empty
        bool routed = false;                  // a route of this sidecar names the group
        std::string standby_mismatch{};       // see member_status.h
        // These five are only for standby = "cold".
        bool lacks_wrapper = false;
        bool several_wrappers = false;
        bool port_taken = false;
        std::string program_problem{};
        std::string unready_reason{};
        // ElectionBackend describes these two.
        std::string problem{};
        std::string token_doubt{};
        std::optional<leadership::Succession::Gap> gap{};
        std::optional<leadership::Succession::Deadlock> deadlock{};
        std::string loss{};  // see Reads::lost_writes()
    };

    Leadership(uv::Loop& loop, Hooks hooks);
    ~Leadership();

    // Opens the state directory and the sockets. `listeners` says where this process serves the guarded
    // routes of each group. `quorum` is the client of [control], or null without that table; it must live
    // until close().
    Result<void> start(const config::Settings& settings,
                       const std::map<std::string, config::HostPort>& listeners, client::Client* quorum);
    // A reload changes only `hold`, `max_staleness` and drain.timeout.
    void configure(const config::Settings& settings);
    // Returns the group's state, or one for each of its partitions.
    std::vector<std::shared_ptr<LeaderState>> leader_states(const std::string& group) const;

    // Reports whether the application behind the group's routes is healthy.
    void set_healthy(const std::string& group, bool healthy);
    // The caller checks the program of a cold standby while wants_checks() holds, and reports the result.
    bool wants_checks(const std::string& group) const;
    void set_program_healthy(const std::string& group, bool healthy, const std::string& start_failure);
    // Responds to `outrider exec`. Returns nothing unless the group has standby = "cold".
    std::optional<leadership::WrapperOrder> on_wrapper_report(const std::string& group,
                                                              const leadership::WrapperReport& report);
    // Returns true if no other member will lead `partition` for `time`. No release happens before then.
    bool reserve(const std::string& partition, Duration time);
    // Hands over every leadership, then calls `done`. This member keeps voting. The holder of a Lease goes
    // on serving until another member can take over, but for at most `successor_wait`.
    void drain(Duration successor_wait, std::function<void()> done);
    // True if each lead that a drain has not ended yet still has no successor.
    bool awaits_successor() const;
    // Asks the leader of a group without partitions to hand over. Calls `done` once, perhaps at once, unless
    // close() comes first.
    using TransferDone = std::function<void(const leadership::TransferResult&)>;
    void transfer(const std::string& group, const leadership::TransferCommand& command, TransferDone done);
    // Reports /health/fail and /health/ok. A failed member leads only as the last resort.
    void set_failed(bool failed);
    // Says for each running member whether it may lead. Includes this member.
    std::map<std::string, bool> members(const std::string& group) const;
    // Says in a few words what this member waits for. Empty once it has joined the elections of all groups.
    std::string waits_for() const;
    // See ElectionBackend::alone().
    bool alone(const std::string& group) const;
    // Lists the groups in which this member and another one cannot reach each other.
    std::vector<ReachWatch::Finding> reach_findings() const;
    // Returns the key of a record that lacks the group's proof, a leader's if possible. Empty if all are
    // proven.
    std::string unproven_key(const std::string& group) const;
    // Returns true if the group has a route, and unproven records have blocked all its leads for two leases.
    bool blocked(const std::string& group) const;
    std::vector<View> view() const;
    View view(const std::string& group) const;
    struct Change {
        std::string group;
        std::string reason;
        std::uint64_t count = 0;
    };
    std::vector<Change> changes() const;  // since the start
    // The loop must run one more iteration after this call.
    void close();

  private:
    class Group;
    void watch_reach(const config::LeadershipSettings& group, const config::NodeSettings& node,
                     const config::HostPort& listener);
    void check_drained();
    void publish_leaders(const std::string& group);
    std::vector<Group*> all_groups() const;  // one for each election

    uv::Loop& loop_;
    const Hooks hooks_;
    TokenFiles files_;
    std::map<std::string, std::vector<std::unique_ptr<Group>>> groups_;  // one for each partition
    std::map<std::string, std::unique_ptr<Partitions>> partitions_;      // only for partitioned groups
    std::vector<std::unique_ptr<ReachWatch>> reach_watches_;             // for groups with a route
    std::function<void()> drained_;
    bool draining_ = false;
};

}  // namespace outrider::proxy
