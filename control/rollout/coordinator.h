// Coordinates one `rollout apply` or `rollout undo`: propose, check, try, commit. This is a two-phase commit
// (Gray, 1978). The decision is a key in the quorum and the proposal is attached to a lease, so a dead
// coordinator blocks nothing. Pure.
//
// The coordinator reads the service's keys, decides on at most one write, and reads again. It never trusts
// the response to a write, so a lost response needs no special handling.
//
// Invariants (tests/sim/sim_rollout.cc):
//   * A trial begins, and a commit takes effect, only if each registered sidecar voted yes. Sidecars in
//     Plan::without, and those that drain without voting, are exempt.
//   * Each write compares the revisions it was based on, so a late duplicate does no harm.
//   * Outcome::kDone means that the proposal was committed. kFailed means that it never will be.
#pragma once

#include <set>
#include <utility>

#include "base/random.h"
#include "control/rollout/judge.h"

namespace outrider::rollout {

struct Plan {
    Keys keys;
    std::string by;
    std::string at;  // RFC 3339
    bool undo = false;
    std::optional<std::uint64_t> to;  // undo; nothing: the previous version
    std::string file;                 // apply
    std::string text;                 // apply
    bool trial = true;
    double canary_share = 0.1;
    std::size_t canary_count = 0;  // 0: the share decides
    Duration watch = 60s;
    std::vector<std::string> without;
    Lines allow;  // safeties that may be weakened
};

class Coordinator {
  public:
    static constexpr Duration kSilence = 10s;

    enum class Outcome : std::uint8_t { kDone, kFailed, kUnknown };
    // One line for the operator.
    struct Line {
        std::string step;
        std::string text;
        std::optional<Duration> took;
    };

    // The shell holds `lease`, and revokes it once there is an outcome.
    Coordinator(Plan plan, store::LeaseId lease, std::uint64_t seed, Instant now);

    // Returns the transaction to send now, if any. One call of on_response() or on_failure() must follow
    // each.
    std::optional<store::TxnRequest> poll(Instant now);
    Instant wake_at() const { return in_flight_ || outcome_ ? Instant::max() : ask_at_; }
    void on_response(Instant now, const TxnResult& reply);
    void on_failure(Instant now, const std::string& reason);
    // Rolls back unless the rollout is committed. Ctrl-C and a lost lease call this.
    void abort(Instant now, const std::string& reason);

    std::vector<Line> take_lines() { return std::exchange(lines_, {}); }
    std::optional<Outcome> outcome() const { return outcome_; }
    const VersionId& version() const { return next_.id; }

  private:
    enum class Stage : std::uint8_t {
        kLook,     // nothing is proposed yet
        kPropose,  // the proposal is sent
        kCheck,
        kTry,
        kCommit,
        kWithdraw,  // takes the proposal back
        kSpread,    // sidecars follow the commit
        kReturn,    // canaries go back
    };
    struct Canary {
        std::string process;
        Instant heard;
        std::uint64_t millis = 0;  // of its newest Counts
        bool served = false;
    };

    void enter(Stage stage);
    void say(std::string step, std::string text, bool timed = false);
    void finish(Outcome outcome, std::string step, std::string text);
    void stop(std::string step, const std::string& reason);
    void stop_waiting(const std::string& reason);
    void decide();
    bool owns_next() const { return view_.next && view_.next->id == next_.id && view_.next.lease == lease_; }
    store::Op record(std::string_view result) const;
    store::TxnRequest if_votes_hold() const;

    void look();
    bool prepare_undo();
    void propose();
    void confirm_proposal();
    void lead();
    void commit();
    void withdraw();
    void await_sidecars();

    // coordinator_trial.cc
    bool count_votes();
    void end_check();
    std::vector<std::string> eligible();
    bool watch_canaries();
    void draw();
    void try_version(bool agreed);

    Plan plan_;
    const store::LeaseId lease_;
    Random random_;
    Stage stage_ = Stage::kLook;
    View view_;
    Next next_;
    std::optional<store::TxnRequest> write_;  // sent before the next read
    std::optional<std::uint64_t> wanted_text_;
    std::optional<Next> foreign_;  // the rollout that `undo` ends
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
    Line result_;  // why the proposal is withdrawn
    std::vector<Line> lines_;
    std::optional<Outcome> outcome_;
    Instant now_, stage_began_, last_response_at_, ask_at_{};
    unsigned failed_writes_ = 0;
    bool in_flight_ = false;
    bool writing_ = false;
    bool read_record_ = false;  // view_ has the proposal's record
    bool commit_sent_ = false;
    std::set<Judge::CanaryResult> said_waiting_;
};

// Returns "a, b, c", or "a, b, c, d, e and 25 more".
std::string some_names(const std::vector<std::string>& names);

}  // namespace outrider::rollout
