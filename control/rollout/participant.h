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
//   * Saved::current never falls, and no process begins to serve an older version. It is suspended instead.
//     Only a process that has served the quorum's version keeps it when it cannot serve a later one.
//   * `current` and `trying` are durable before a version is served. Rolling back a trial does not wait for
//     the disk.
//   * After kCrashesMax crashes in a row, each within kProbation of its start, a version rests for kRetry.
//   * A new sidecar that the quorum refuses never begins to serve its own file.
//   * With public keys, each version from the quorum or from gossip needs a signature. Without keys, gossip
//     brings no version (tests/sim/sim_versions.cc).
#pragma once

#include <memory>
#include <variant>

#include "control/rollout/meter.h"
#include "control/rollout/presence.h"
#include "control/rollout/signatures.h"

namespace outrider::rollout {

struct Version {
    VersionId id;
    // Null for the sidecar's own file. In Saved it is also null while the text is missing.
    std::shared_ptr<const std::string> text;
    // A suspended sidecar serves this: it responds 503 to every request.
    static Version none() { return {{0, "none"}, nullptr}; }
    friend bool operator==(const Version& a, const Version& b) { return a.id == b.id && !a.text == !b.text; }
};

// Survives a restart.
struct Saved {
    Version current;                // the newest known commit
    Version accepted;               // got a yes; outcome unknown
    VersionId trying;               // a crash counts against it
    unsigned crashes = 0;           // of `trying`, in a row
    bool never_rolled_out = false;  // the quorum has named version 0
    std::string signature{};        // of `current`, once verified
    friend bool operator==(const Saved&, const Saved&) = default;
};

class Participant {
  public:
    // A start waits this long for the quorum before it serves the stored version.
    static constexpr Duration kStartTimeout = 2s;
    // It waits this long without a stored version, or if its last vote may have led to a commit.
    static constexpr Duration kLongStartTimeout = 30s;
    static constexpr Duration kProbation = 60s;
    static constexpr unsigned kCrashesMax = 3;
    // A sidecar that does not serve the current version tries it again after this time.
    static constexpr Duration kRetry = 60s;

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
        // Only a proposal is asked whether it weakens a guardrail. A committed version has passed that
        // question.
        bool proposed = false;
        Lines allow{};  // guardrails that it may weaken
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
    void on_checked(std::uint64_t round, Lines why, Lines warnings, Lines guardrails = {},
                    Lines changed_groups = {});
    // An empty `error` or `why` means success.
    void on_saved(const std::string& error);
    void on_served(Instant now, const Version& version, Lines why);
    // The sidecar's own file has changed, so all checks are void.
    void on_reloaded();
    // The quorum has refused this sidecar's secret or certificate.
    void on_denied() { denied_ = true; }
    // Call this before the first poll(), and after each reload.
    void trust(Lines public_keys);
    // Takes the offer() of the gossip member at `from`. If this returns a SHA-256, ask that member for the
    // text. One call of on_offered_text() must follow, with "" after a failure.
    std::optional<std::string> on_offer(const std::string& from, std::string_view offered);
    void on_offered_text(const std::string& from, std::string text);
    void on_unregistered(Unregistered sidecars) { unregistered_ = std::move(sidecars); }
    // The report carries this comparison with the version that is served.
    void on_own_file(OwnFile differs) { own_file_ = std::move(differs); }
    // Call this about once a second, and after each switch.
    void on_digests(Instant now, FileDigests digests);
    // Starts a graceful shutdown, after which only SendTxn effects follow. Returns the final state to save.
    const Saved& leave();

    // False until the first Serve.
    bool started() const { return started_; }
    const Version& serving() const { return serving_; }
    const OwnFile& own_file() const { return own_file_; }
    // True if the own file has changed without effect (own_files.h).
    bool file_overridden() const;
    bool suspended() const { return serving_ == Version::none(); }
    // Returns the newest version that is known to be committed, whether or not it is served.
    const Version& committed() const { return saved_.current; }
    // Empty, or why this sidecar does not serve committed().
    Lines refusal() const;
    bool has_keys() const { return !public_keys_.empty(); }
    // True if the quorum's current version lacks the signature that this sidecar needs.
    bool distrusts_quorum() const { return unusable_ == kNotSigned; }
    // Returns committed() for other members, or "" unless it is signed and its text is at hand.
    std::string offer() const;
    // True while committed() rests after its crashes.
    bool resting() const { return resting_ && crashed_ == saved_.current.id; }
    // Empty, or why the version that this sidecar has chosen without the quorum may be out of date.
    std::string doubt() const;
    // Empty, or why the last Save failed.
    const std::string& disk_error() const { return disk_error_; }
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
        Lines why, warnings, guardrails, changed_groups;
        bool proposed = false;  // it is `next`
        bool good() const { return stage == Stage::kChecked && why.empty(); }
        void refuse(std::string reason);
    };

    void learn(Instant now);
    void verify_view();
    Current own_commit() const { return {saved_.current.id, 0, saved_.signature}; }
    bool is_news(const Current& commit) const;
    void adopt(const Current& commit);
    bool has_text(const VersionId& id) const { return text_of(id.sha256) || id.sha256 == sha256_of(""); }
    void list_candidates();
    std::optional<Effect> examine(Instant now, Candidate& candidate);
    const Candidate* current() const;
    const Candidate* next() const;
    std::optional<Version> wanted(Instant now) const;
    void mark(Instant now, const Candidate* trial);
    bool may_try(Instant now);
    std::optional<Serve> follow(Instant now);
    void vote();
    bool in_doubt() const { return saved_.accepted.id.number > saved_.current.id.number; }
    bool locked_out() const;
    bool all_saved() const { return !saving_ && disk_ == saved_; }

    const Settings settings_;
    Presence presence_;
    Lines public_keys_;
    std::uint64_t verified_ = 0;  // a count of views
    std::string_view unusable_;   // the objection to `current`
    bool next_signed_ = false;
    std::map<std::string, Current> offers_;  // awaiting texts, by address
    Unregistered unregistered_;
    Meter meter_;
    OwnFile own_file_;
    FileDigests digests_;
    FileDigests reported_digests_;
    Instant deployed_at_{};
    std::map<VersionId, Candidate> candidates_;
    Candidate vote_;  // the vote in the report
    Saved saved_;     // desired state on disk
    Saved disk_;
    std::optional<Saved> saving_;
    Version serving_;
    Version home_;    // served outside of trials
    VersionId quit_;  // a trial not to rejoin
    VersionId crashed_;
    unsigned crashes_ = 0;  // of crashed_, in a row
    std::string disk_error_;
    Instant start_by_;
    const Instant long_start_by_;
    Instant proven_at_;
    Instant retry_at_;
    std::uint64_t round_ = 0;
    bool informed_ = false;
    bool denied_ = false;
    bool offered_ = false;  // gossip has confirmed a commit
    bool started_ = false;
    bool confirmed_ = false;  // it has served the quorum's version
    bool resting_ = false;
    bool overdue_ = false;  // readiness needs no registration
    bool draining_ = false;
    bool leaving_ = false;
};

}  // namespace outrider::rollout
