// Coordinates one `rollout apply`: propose a config version, validate it, run the canary phase, and commit.
// This is a two-phase commit (Gray, 1978). The decision is a key in the control plane and the proposal is
// attached to a lease, so a dead coordinator blocks nothing. Pure.
//
// Invariants (tests/sim/sim_rollout.cc), in addition to those of command.h:
//   * A canary phase begins, and a commit takes effect, only if each registered sidecar voted yes. Sidecars
//     in Plan::without, and those that drain without voting, are exempt.
//   * Outcome::kDone means that the proposal was committed, or that all sidecars accept a dry run.
//   * If the version changes guarded routes that receive requests, a canary is the leader of their group when
//     the canary phase passes.
//   * A dry run ends after the check, and writes only keys that vanish with its lease.
#pragma once

#include <set>

#include "control/rollout/canary_analysis.h"
#include "control/rollout/command.h"

namespace outrider::rollout {

class Coordinator final : public Command {
  public:
    // The caller keeps `lease` alive until there is an outcome. `seed` decides the draw of the canaries.
    Coordinator(Plan plan, store::LeaseId lease, std::uint64_t seed, Instant now)
        : Command(std::move(plan), lease, seed, now) {}

  private:
    enum class Stage : std::uint8_t {
        kPrepare,  // nothing is proposed yet
        kPropose,  // the proposal is sent
        kCheck,    // the sidecars vote
        kTry,      // the canaries serve the version
        kCommit,
        kWithdraw,  // takes the proposal back
    };
    struct Canary {
        std::string process;

        // The time of the canary's newest report in this canary phase.
        Instant reported_at;

        // Counts::millis of that report.
        std::uint64_t millis = 0;

        // True once the canary has served the version.
        bool served = false;
    };

    void add_reads(std::vector<store::Op>& reads) override;
    void decide() override;
    void interrupt(const std::string& reason) override;
    void cancel(const std::string& reason) override;
    Duration poll_interval() const override {
        return stage_ == Stage::kTry ? 200ms : Command::poll_interval();
    }

    void enter(Stage stage);

    // Begins to withdraw the proposal. The command later ends with the line `step` and `reason`.
    void stop(std::string step, const std::string& reason, Outcome outcome = Outcome::kFailed);

    bool owns_next() const { return view_.next && view_.next->id == next_.id && view_.next.lease == lease_; }
    store::TxnRequest if_votes_hold() const;

    bool waits_for_dry_run() const;
    void prepare();
    void propose();
    void confirm_proposal();
    void advance();
    bool renumber();
    void commit();
    void withdraw();

    // These functions are in coordinator_canary_phase.cc.
    bool count_votes();
    void end_check();
    bool has_busy_canary() const;
    std::vector<std::string> rank_candidates();
    bool watch_canaries();
    void draw_canaries();
    void add_canary(const std::string& name);
    void warn_of_untried_routes(const std::map<std::string, Counts>& reports);
    void try_version(bool agreed);

    // Says how far the guarded routes of one leadership group have been tried.
    struct GroupCanary {
        // True if any sidecar has had requests for these routes.
        bool requested = false;

        // True if a canary leads the group.
        bool led = false;

        // True if a leading canary has served such requests.
        bool tried = false;

        // Names a leader that should become a canary, or is empty.
        std::string recruit;
    };

    // These functions are in coordinator_leaders.cc.
    std::set<std::string> changed_groups() const;
    GroupCanary canary_phase_of(const std::string& group) const;
    bool add_leaders();
    bool leaders_have_tried(bool overdue);

    Stage stage_ = Stage::kPrepare;
    store::TxnRequest proposal_;

    // The proposal is valid only while `current` has this revision.
    store::Revision current_before_;

    // The revision at which this command wrote the proposal's record.
    store::Revision proposed_at_;

    // Maps each sidecar whose vote is missing to the start of the wait.
    std::map<std::string, Instant> awaited_;

    // Names the sidecars that have voted yes, and do not drain.
    std::vector<std::string> accepting_;

    std::map<std::string, Canary> canaries_;

    // Names each sidecar that is or was a canary in this rollout.
    std::set<std::string> drawn_;

    std::size_t canaries_wanted_ = 0;
    CanaryAnalysis analysis_;

    // The command ends with this line and this outcome once the proposal is withdrawn.
    Line result_;
    Outcome outcome_after_withdrawal_ = Outcome::kFailed;

    // True if the last read included the proposal's record.
    bool read_record_ = false;

    bool renumbered_ = false;

    // These two keep a line of output from being repeated.
    bool said_no_leader_ = false;
    std::set<CanaryAnalysis::CanaryResult> said_waiting_;
};

}  // namespace outrider::rollout
