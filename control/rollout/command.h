// The common part of the commands that change a service's config version: coordinator.h (`rollout apply`) and
// undo.h (`rollout undo`, `rollout abort`). Pure.
//
// A command reads the service's keys, decides on at most one write, and reads again. It never trusts the
// response to a write, so a lost response needs no special handling.
//
// Invariants (tests/sim/sim_rollout.cc):
//   * Each write compares the revisions it was based on, so a late duplicate does no harm.
//   * Outcome::kFailed means that the command's version will never be committed.
//   * No value written to a key can exhaust the version numbers.
#pragma once

#include <set>
#include <utility>

#include "base/random.h"
#include "control/rollout/keys.h"

namespace outrider::rollout {

// Holds the operator's arguments for one command.
struct Plan {
    Keys keys;

    // Names the operator in the history.
    std::string by;

    // The time of the command, in the form of RFC 3339.
    std::string at;

    // Lists the protections (config/safety_checks.h) that the version may weaken.
    Lines allow;

    // The file's name for diagnostics, and its content.
    std::string file;
    std::string text;

    // If false, the commit follows the votes directly (--now).
    bool canary_phase = true;

    // If true, the command ends after the votes, and changes nothing.
    bool dry_run = false;

    // The number of canaries is `canary_count`. If that is 0, it is this share of the sidecars.
    double canary_share = 0.1;
    std::size_t canary_count = 0;  // 0: the share decides

    // The planned length of the canary phase.
    Duration watch = 60s;

    // Names the sidecars that the command neither asks nor waits for.
    std::vector<std::string> without;

    // Unless this is empty, `apply` refuses with this reason even if all sidecars accept.
    std::string objection;

    // If false, the command reads no registrations and no reports. An undo needs that when forged keys have
    // made the response too large.
    bool reads_sidecars = true;

    // Signs the version. If it is empty, nothing is signed.
    std::string private_key;
};

// Maps a sentence to the sidecars that said it, since most of them say the same.
using Remarks = std::map<std::string, std::vector<std::string>>;

class Command {
  public:
    // A command gives up on the control plane, or on a sidecar's vote, after this time without a response.
    static constexpr Duration kSilence = 10s;

    enum class Outcome : std::uint8_t {
        kDone,
        // The version is not committed, and never will be.
        kFailed,
        // The commit was sent, but the command could not learn whether it took effect.
        kUnknown,
        // The version is committed, but every sidecar refuses it or is silent.
        kUnserved,
        // The version is committed, but live sidecars outside Plan::without do not have it.
        kPartial,
    };

    // One line of output for the operator. `step` is its first column, such as "check" or "warning".
    struct Line {
        std::string step;
        std::string text;
        std::optional<Duration> took{};
    };

    Command(const Command&) = delete;
    Command& operator=(const Command&) = delete;
    virtual ~Command() = default;

    // Returns the transaction to send now, if any. The caller must report the end of each transaction with
    // on_response() or on_failure().
    std::optional<store::TxnRequest> poll(Instant now);

    // Returns when to call poll() again. Instant::max() means that a transaction is in flight, or that the
    // command has ended.
    Instant wake_at() const { return in_flight_ || outcome_ ? Instant::max() : poll_at_; }

    void on_response(Instant now, const TxnResult& reply);
    void on_failure(Instant now, const std::string& reason);

    // Withdraws whatever is not committed yet. Call this on Ctrl-C, or when the lease is lost. The caller
    // goes on polling until there is an outcome.
    void abort(Instant now, const std::string& reason);

    // Returns the output since the last call.
    std::vector<Line> take_lines() { return std::exchange(lines_, {}); }

    // Returns nothing while the command runs.
    std::optional<Outcome> outcome() const { return outcome_; }

    // Returns the version that this command proposes. Its number is 0 before the proposal.
    const VersionId& version() const { return next_.id; }

  protected:
    // The caller keeps `lease` alive, and revokes it once there is an outcome.
    Command(Plan plan, store::LeaseId lease, std::uint64_t seed, Instant now);

    // Each read returns `current`, `next` and usually the sidecars' keys. This adds further keys.
    virtual void add_reads(std::vector<store::Op>& reads) = 0;

    // Acts on view_. It is no longer called after finish(), await_commit() or await_rollback().
    virtual void decide() = 0;

    // Handles abort(). The control plane may still be reachable, so a subclass can withdraw its proposal
    // first.
    virtual void interrupt(const std::string& reason) { cancel(reason); }

    // Ends the command at once, without another transaction.
    virtual void cancel(const std::string& reason);

    virtual Duration poll_interval() const { return 30ms; }

    // Adds a line of output. A `timed` line shows how long the present stage has taken.
    void say(std::string step, std::string text, bool timed = false);

    // Ends the command with a last line of output.
    void finish(Outcome outcome, std::string step, std::string text);

    // Waits until the sidecars serve the committed version, and then ends the command.
    // An undo passes `gap_max`: once one sidecar serves the version, the next registered one must follow
    // within that time. That is too short to tell dead sidecars from slow ones, so registered sidecars then
    // cause no kPartial.
    void await_commit(std::optional<Duration> gap_max = {});

    // Waits briefly until no canary serves the version `tried`. Then it ends the command with `outcome`, and
    // with `result` as the last line.
    void await_rollback(std::uint64_t tried, Outcome outcome, Line result);

    // Returns the number for a new version. view_ must have the keys of all versions.
    std::uint64_t free_number() const;

    // Adds deletions of the records beyond kVersionsKept. view_ must have the keys of all versions.
    void drop_old_versions(std::vector<store::Op>& writes) const;

    // Returns an id for Plan::text with a random number from the range of dry runs.
    VersionId draw_dry_run();

    // Returns the write that stores Plan::text and `result` in the history. For a dry run that has ended, the
    // write deletes the record.
    store::Op record(const VersionId& id, std::string_view result, const std::string& signature = {}) const;

    // Returns the write that signs `next` and stores it under this command's lease.
    store::Op put_next(Next next) const;

    // Returns the writes that make next_ the current version.
    std::vector<store::Op> commit_writes() const;

    Plan plan_;
    const std::string public_key_;  // of Plan::private_key
    const store::LeaseId lease_;
    Random random_;

    // The result of the last read, without the sidecars that are not registered.
    View view_;

    // This command's proposal.
    Next next_;

    // poll() sends this write before the next read.
    std::optional<store::TxnRequest> write_;

    Instant now_, stage_began_;
    bool commit_sent_ = false;

  private:
    // The state of the wait that await_commit() or await_rollback() has begun.
    struct FinalWait {
        std::uint64_t number = 0;

        // The command ends with these two after a rollback, or if the wait is cut short.
        Outcome outcome = Outcome::kDone;
        Line result;

        bool committed = false;
        std::optional<Duration> gap_max{};

        // How many sidecars serve the version, and when that number last rose.
        std::size_t serving = 0;
        Instant progress_at{};

        // Names the sidecars that did not have the version when they were last seen registered.
        std::set<std::string> awaited{};
    };

    // Says where the sidecars stand after a commit. The lists leave out Plan::without.
    struct Adoption {
        std::size_t serving = 0;
        Lines pending;  // registered, and may follow
        Lines refusing;
        Lines unregistered;  // alive in gossip

        // True if any sidecar refuses the version, even one in Plan::without.
        bool refused = false;

        Remarks remarks;
    };

    Adoption adoption() const;
    void end_commit(Adoption adoption);
    void watch_commit();
    void watch_rollback();
    void end_wait() { finish(final_wait_->outcome, final_wait_->result.step, final_wait_->result.text); }

    std::optional<FinalWait> final_wait_;
    std::vector<Line> lines_;
    std::optional<Outcome> outcome_;
    Instant last_response_at_, poll_at_{};
    unsigned failed_writes_ = 0;
    bool in_flight_ = false;
    bool writing_ = false;
};

// Returns "a, b, c", or "a, b, c, d, e and 25 more".
std::string some_names(const std::vector<std::string>& names);

// Returns one line "NAMES: SENTENCE" for each remark, up to 20 lines.
Lines remark_lines(const Remarks& remarks);

// Returns the warning about View::left_behind().
std::string left_behind_line(const Lines& names, std::uint64_t current);

// Returns whether the sidecar's present process has voted on `id`, with yes or no.
bool has_voted(const View::Sidecar& sidecar, const VersionId& id);

}  // namespace outrider::rollout
