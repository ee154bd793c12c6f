// Carries out one `rollout undo` or `rollout abort`. Pure.
//
// An undo restores a text that was in use, so it needs no votes: one transaction makes the text current under
// a new number and ends any rollout. That transaction compares no key that a sidecar may write.
//
// Invariants (tests/sim/sim_rollout.cc):
//   * With a working quorum, no sidecar and no report can keep an undo from its commit. Only a key that
//     sidecars do not accept can (key_fits()).
//   * An undo signs only a text whose earlier commit has a valid signature.
//   * An undo commits once at most, only a text that was in use, and weakens only the guardrails in
//     Plan::allow.
//   * `abort` never changes the current version. Nor does an undo without `to` that follows an undone trial.
#pragma once

#include <functional>

#include "control/rollout/command.h"

namespace outrider::rollout {

class Undo final : public Command {
  public:
    struct Loss {
        std::string guardrail;  // a word of --allow
        std::string text;
    };
    struct Wish {
        bool abort = false;
        std::optional<std::uint64_t> to{};  // nothing: the previous version
        // Returns the guardrails that the step from one stored text to another weakens.
        std::function<std::vector<Loss>(const std::string& before, const std::string& after)> compare{};
        std::string options{};    // repeated in a printed command
        std::string signed_by{};  // an earlier public key
    };

    Undo(Plan plan, Wish wish, store::LeaseId lease, std::uint64_t seed, Instant now)
        : Command(std::move(plan), lease, seed, now), wish_(std::move(wish)) {}

  private:
    void add_reads(std::vector<store::Op>& reads) override;
    void decide() override;

    // A step returns false or nothing if it has ended the command, or needs a write or another read first.
    const Record* record_of(std::uint64_t number);
    bool commit_has_failed();
    bool no_rollout_to_end();
    std::optional<std::uint64_t> last_in_use();
    bool choose_previous(std::uint64_t from);
    bool take_text();
    bool key_fits(std::uint64_t from);
    std::optional<std::vector<Loss>> losses(std::uint64_t from);
    std::vector<Loss> losses_to_own_files(std::uint64_t from, const std::string& text) const;
    std::optional<std::vector<Loss>> ask_sidecars();
    bool allowed(const std::vector<Loss>& lost);
    void commit();
    bool refuse(std::string text);

    Wish wish_;
    // Texts may be large, so each read fetches one record at most.
    std::optional<std::uint64_t> wanted_;
    std::map<std::uint64_t, Stored<Record>> records_;
    std::optional<VersionId> ended_;  // another command's rollout
    std::optional<std::uint64_t> previous_;
    VersionId question_;  // the dry run of ask_sidecars()
    store::TxnRequest commit_;
    store::Revision current_before_;
};

}  // namespace outrider::rollout
