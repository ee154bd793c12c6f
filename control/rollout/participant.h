// Decides which version a sidecar serves, and how it votes. This is the participant in the two-phase commit
// of coordinator.h. Pure.
//
// Inputs only change the state. After each of them, and at wake_at(), the shell calls poll() until it returns
// nothing.
//
// Invariants (tests/sim/sim_rollout.cc):
//   * A yes is reported only after the text is durable.
//   * `next` is served only while it names this sidecar, the lease holds, and a read within the last kLease
//     showed it. A canary that rolled back does not rejoin the trial.
//   * `trying` is durable before a new text is served. Rolling back a trial does not wait for the disk.
//   * A version that is in `trying` at the start is not served again.
//   * The number of the committed version that a process serves never falls.
#pragma once

#include <memory>
#include <variant>

#include "control/rollout/meter.h"
#include "control/rollout/presence.h"

namespace outrider::rollout {

struct Version {
    VersionId id;
    std::shared_ptr<const std::string> text;  // null: the sidecar's own file
    friend bool operator==(const Version& a, const Version& b) { return a.id == b.id; }
};

// Survives a restart.
struct Saved {
    Version served;    // the newest committed one
    Version before;    // replaces `served` after a crash
    Version accepted;  // got the newest yes
    VersionId trying;
    std::vector<VersionId> crashed;  // the newest is last
    friend bool operator==(const Saved&, const Saved&) = default;
};

class Participant {
  public:
    static constexpr Duration kStartTimeout = 2s;
    static constexpr Duration kProbation = 60s;

    struct Settings {
        Keys keys;
        std::string name;
        std::string process;
        std::string outrider;  // the program's version
    };
    // Describes the sidecar at this moment.
    struct Condition {
        std::string address;
        bool ready = false;
        bool draining = false;
        Totals totals;
    };

    // Each effect names the input that must follow it, at once or later.
    struct SendTxn {  // presence().on_response(), on_failure()
        store::TxnRequest txn;
    };
    struct Fetch {  // on_text()
        VersionId id;
    };
    struct Check {  // on_checked()
        std::uint64_t round = 0;
        Version version;
        std::string file;
        bool trial = false;    // two versions run together
        bool look_up = false;  // resolve new DNS names first
        // Only a proposal is asked whether it weakens a safety. A committed version has passed that question.
        bool proposed = false;
        Lines allow{};  // safeties that it may weaken
    };
    struct Save {  // on_saved()
        Saved saved;
    };
    struct Serve {  // on_served(), at once
        Version version;
    };
    using Effect = std::variant<SendTxn, Fetch, Check, Save, Serve>;

    Participant(Settings settings, Saved found, Instant now);

    std::optional<Effect> poll(Instant now, const Condition& condition);
    Instant wake_at(Instant now) const;

    Presence& presence() { return presence_; }
    const Presence& presence() const { return presence_; }
    // `text` has no value if the request failed, and is empty if the quorum does not have the version.
    void on_text(Instant now, const VersionId& id, std::optional<std::string> text);
    void on_checked(std::uint64_t round, Lines why, Lines warnings);
    // An empty `error` or `why` means success.
    void on_saved(const std::string& error);
    void on_served(Instant now, const Version& version, Lines why);
    // The sidecar's own file has changed, so all checks are void.
    void on_reloaded();
    // Starts a graceful shutdown, after which only SendTxn effects follow. Returns the final state to save.
    const Saved& leave();

    // False until the first Serve.
    bool started() const { return started_; }
    const Version& serving() const { return serving_; }
    bool canary() const { return serving_ != home_; }
    // A reload would void a vote.
    bool voting() const { return presence_.view().next && presence_.leased(); }
    // A switch may come soon.
    bool busy() const;
    // Empty, or why this sidecar must get no traffic.
    std::string not_ready() const;
    Report report() const;
    // Null unless this sidecar has the text.
    std::shared_ptr<const std::string> text_of(const std::string& sha256) const;

  private:
    // A version that is being fetched and checked.
    struct Candidate {
        enum class Stage : std::uint8_t { kNew, kFetching, kFetched, kChecking, kChecked };
        Stage stage = Stage::kNew;
        Version version;
        Instant fetch_at{};
        std::uint64_t round = 0;
        Lines why, warnings;
        bool proposed = false;  // it is `next`
        bool good() const { return stage == Stage::kChecked && why.empty(); }
        void refuse(std::string reason);
    };

    void list_candidates(Instant now);
    std::optional<Effect> examine(Instant now, Candidate& candidate);
    const Candidate* current() const;
    const Candidate* next() const;
    std::optional<Version> wanted(Instant now);
    bool may_try(Instant now);
    std::optional<Serve> follow(Instant now);
    void settle(const Version& version);
    void vote();
    bool crashed(const VersionId& id) const;

    const Settings settings_;
    Presence presence_;
    Meter meter_;
    std::map<VersionId, Candidate> candidates_;
    Candidate vote_;  // the vote in the report
    Saved saved_;     // desired state on disk
    Saved disk_;
    std::optional<Saved> saving_;
    Version serving_;
    Version home_;    // served outside of trials
    VersionId quit_;  // a trial not to rejoin
    std::string unfit_;
    Instant start_by_;
    Instant proven_at_{};
    std::uint64_t round_ = 0;
    bool informed_ = false;
    bool started_ = false;
    bool overdue_ = false;  // the start waits no longer
    bool draining_ = false;
    bool leaving_ = false;
};

}  // namespace outrider::rollout
