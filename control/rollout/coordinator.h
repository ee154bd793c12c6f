// Coordinates one `rollout apply`: propose, check, try, commit. This is a two-phase commit (Gray, 1978). The
// decision is a key in the quorum and the proposal is attached to a lease, so a dead coordinator blocks
// nothing. Pure.
//
// Invariants (tests/sim/sim_rollout.cc), beside those of command.h:
//   * A trial begins, and a commit takes effect, only if each registered sidecar voted yes. Sidecars in
//     Plan::without, and those that drain without voting, are exempt.
//   * Outcome::kDone means that the proposal was committed, or that all sidecars accept a dry run.
//   * If the version changes guarded routes that have requests, a canary leads their group when the trial
//   passes.
//   * A dry run ends after the check, and writes only keys that vanish with its lease.
#pragma once

#include <set>

#include "control/rollout/command.h"
#include "control/rollout/judge.h"

namespace outrider::rollout {

class Coordinator final : public Command {
  public:
    Coordinator(Plan plan, store::LeaseId lease, std::uint64_t seed, Instant now)
        : Command(std::move(plan), lease, seed, now) {}

  private:
    enum class Stage : std::uint8_t {
        kLook,     // nothing is proposed yet
        kPropose,  // the proposal is sent
        kCheck,
        kTry,
        kCommit,
        kWithdraw,  // takes the proposal back
    };
    struct Canary {
        std::string process;
        Instant heard;
        std::uint64_t millis = 0;  // of its newest Counts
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
    void stop(std::string step, const std::string& reason);
    bool owns_next() const { return view_.next && view_.next->id == next_.id && view_.next.lease == lease_; }
    store::TxnRequest if_votes_hold() const;

    bool behind_dry_run() const;
    void look();
    void propose();
    void confirm_proposal();
    void lead();
    bool renumber();
    void commit();
    void withdraw();

    // coordinator_trial.cc
    bool count_votes();
    void end_check();
    bool has_busy_canary() const;
    std::vector<std::string> eligible();
    bool watch_canaries();
    void draw();
    void add_canary(const std::string& name);
    void try_version(bool agreed);

    // coordinator_leaders.cc
    struct GroupTrial {
        bool requested = false;  // at any sidecar
        bool led = false;        // by a canary
        bool tried = false;      // that canary has served requests
        std::string recruit;     // a leader that should join
    };
    std::set<std::string> changed_groups() const;
    GroupTrial trial_of(const std::string& group) const;
    bool add_leaders();
    bool leaders_have_tried(bool overdue);

    Stage stage_ = Stage::kLook;
    store::TxnRequest proposal_;
    // The proposal is valid only while `current` has this revision.
    store::Revision current_before_;
    store::Revision proposed_at_;
    std::map<std::string, Instant> awaited_;  // votes, and since when
    std::vector<std::string> accepting_;
    std::map<std::string, Canary> canaries_;
    std::set<std::string> drawn_;
    std::size_t canaries_wanted_ = 0;
    Judge judge_;
    Line result_;               // why the proposal is withdrawn
    bool read_record_ = false;  // view_ has the proposal's record
    bool renumbered_ = false;
    bool said_no_leader_ = false;
    std::set<Judge::CanaryResult> said_waiting_;
};

}  // namespace outrider::rollout
