// The common part of the commands that change a service's version: coordinator.h (`rollout apply`) and undo.h
// (`rollout undo`, `rollout abort`). Pure.
//
// A command reads the service's keys, decides on at most one write, and reads again. It never trusts the
// response to a write, so a lost response needs no special handling.
//
// Invariants (tests/sim/sim_rollout.cc):
//   * Each write compares the revisions it was based on, so a late duplicate does no harm.
//   * Outcome::kFailed means that the command's version will never be committed.
//   * No key can use up the version numbers.
#pragma once

#include <set>
#include <utility>

#include "base/random.h"
#include "control/rollout/keys.h"

namespace outrider::rollout {

struct Plan {
    Keys keys;
    std::string by;
    std::string at;  // RFC 3339
    Lines allow;     // guardrails that may be weakened
    std::string file;
    std::string text;
    bool trial = true;
    bool dry_run = false;
    double canary_share = 0.1;
    std::size_t canary_count = 0;  // 0: the share decides
    Duration watch = 60s;
    std::vector<std::string> without;
    // `apply` refuses with this reason even if all sidecars accept.
    std::string objection;
    // An undo goes on without the sidecars' keys if false ones have made those too large to read.
    bool reads_sidecars = true;
    std::string private_key;  // empty: nothing is signed
};

// Maps a sentence to the sidecars that said it, since most of them say the same.
using Remarks = std::map<std::string, std::vector<std::string>>;

class Command {
  public:
    static constexpr Duration kSilence = 10s;

    // kUnserved: the version is committed, but every sidecar refuses it or is silent.
    // kPartial: the version is committed, but live sidecars outside Plan::without lack it.
    enum class Outcome : std::uint8_t { kDone, kFailed, kUnknown, kUnserved, kPartial };
    // One line for the operator.
    struct Line {
        std::string step;
        std::string text;
        std::optional<Duration> took{};
    };

    Command(const Command&) = delete;
    Command& operator=(const Command&) = delete;
    virtual ~Command() = default;

    // Returns the transaction to send now, if any. One call of on_response() or on_failure() must follow
    // each.
    std::optional<store::TxnRequest> poll(Instant now);
    Instant wake_at() const { return in_flight_ || outcome_ ? Instant::max() : ask_at_; }
    void on_response(Instant now, const TxnResult& reply);
    void on_failure(Instant now, const std::string& reason);
    // Takes back what is not committed. Ctrl-C and a lost lease call this.
    void abort(Instant now, const std::string& reason);

    std::vector<Line> take_lines() { return std::exchange(lines_, {}); }
    std::optional<Outcome> outcome() const { return outcome_; }
    const VersionId& version() const { return next_.id; }

  protected:
    // The shell holds `lease`, and revokes it once there is an outcome.
    Command(Plan plan, store::LeaseId lease, std::uint64_t seed, Instant now);

    // Each read returns `current`, `next` and usually the sidecars' keys. This adds further keys.
    virtual void add_reads(std::vector<store::Op>& reads) = 0;
    // Acts on view_. It is no longer called after finish(), await_commit() or await_return().
    virtual void decide() = 0;
    virtual void interrupt(const std::string& reason) { cancel(reason); }
    // Ends the command without another word from the quorum.
    virtual void cancel(const std::string& reason);
    virtual Duration poll_interval() const { return 30ms; }

    void say(std::string step, std::string text, bool timed = false);
    void finish(Outcome outcome, std::string step, std::string text);
    // The decision stands. These two wait a moment for the sidecars, so that a script finds them changed.
    // An undo gives `gap_max`: once a sidecar serves the version, each further registered one must follow
    // within that time. That is too short to tell the dead from the living, so registered sidecars then cause
    // no kPartial.
    void await_commit(std::optional<Duration> gap_max = {});
    void await_return(std::uint64_t tried, Outcome outcome, Line result);

    // These two need a view with the keys of all versions.
    std::uint64_t free_number() const;
    void drop_old_versions(std::vector<store::Op>& writes) const;

    VersionId draw_dry_run();
    store::Op record(const VersionId& id, std::string_view result, const std::string& signature = {}) const;
    store::Op put_next(Next next) const;
    // Returns the writes that make next_ the current version.
    std::vector<store::Op> commit_writes() const;

    Plan plan_;
    const std::string public_key_;  // of Plan::private_key
    const store::LeaseId lease_;
    Random random_;
    View view_;  // without unregistered sidecars
    Next next_;
    std::optional<store::TxnRequest> write_;  // sent before the next read
    Instant now_, stage_began_;
    bool commit_sent_ = false;

  private:
    struct Ending {
        std::uint64_t number = 0;
        Outcome outcome = Outcome::kDone;
        Line result;  // if the wait is cut short
        bool committed = false;
        std::optional<Duration> gap_max{};
        std::size_t serving = 0;
        Instant progress_at{};
        std::set<std::string> awaited{};  // registered without the version
    };
    // Says where the sidecars stand after a commit. The lists leave out Plan::without.
    struct Spread {
        std::size_t serving = 0;
        Lines pending;  // registered, and may follow
        Lines refusing;
        Lines unregistered;    // alive in gossip
        bool refused = false;  // also by Plan::without
        Remarks remarks;
    };

    Spread spread() const;
    void end_commit(Spread spread);
    void watch_commit();
    void watch_return();
    void end_wait() { finish(ending_->outcome, ending_->result.step, ending_->result.text); }

    std::optional<Ending> ending_;
    std::vector<Line> lines_;
    std::optional<Outcome> outcome_;
    Instant last_response_at_, ask_at_{};
    unsigned failed_writes_ = 0;
    bool in_flight_ = false;
    bool writing_ = false;
};

// Returns "a, b, c", or "a, b, c, d, e and 25 more".
std::string some_names(const std::vector<std::string>& names);

Lines remark_lines(const Remarks& remarks);

// Returns the warning about View::left_behind().
std::string left_behind_line(const Lines& names, std::uint64_t current);

bool has_voted(const View::Sidecar& sidecar, const VersionId& id);

}  // namespace outrider::rollout
