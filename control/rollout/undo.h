// Carries out one `rollout undo` or `rollout abort`. Pure.
//
// An undo rolls back to a config text that was in use before, so it needs no votes: one transaction makes
// that text current under a new version number and ends any rollout. The transaction does not depend on any
// key that a sidecar may write.
//
// Invariants (tests/sim/sim_rollout.cc):
//   * With a working control plane, sidecars and their reports cannot prevent an undo from committing, unless
//     the sidecars do not accept its signing key.
//   * An undo signs only a text whose earlier commit has a valid signature.
//   * An undo commits at most once, and only a text that was in use. It weakens only the protections
//     in Plan::allow.
//   * `abort` never changes the current version. Nor does an undo without `to` that follows a rolled-back
//     canary phase.
#pragma once

#include <functional>

#include "control/rollout/command.h"

namespace outrider::rollout {

class Undo final : public Command {
  public:
    // Describes a protection that the undo would weaken.
    struct Loss {
        std::string safety_check;  // a word of --allow
        std::string text;
    };

    // Holds the operator's arguments beyond those in Plan.
    struct Request {
        // True for `rollout abort`, which only ends the rollout in progress.
        bool abort = false;

        // The version whose text to restore. Without a value, it is the previous version.
        std::optional<std::uint64_t> to{};

        // Returns the protections that the step from one stored text to another weakens.
        std::function<std::vector<Loss>(const std::string& before, const std::string& after)> compare{};

        // The command line options that a suggested command must repeat.
        std::string options{};

        // An earlier public key, whose signature on the restored text is also accepted.
        std::string signed_by{};
    };

    // The caller keeps `lease` alive until there is an outcome.
    Undo(Plan plan, Request request, store::LeaseId lease, std::uint64_t seed, Instant now)
        : Command(std::move(plan), lease, seed, now), request_(std::move(request)) {}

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
    bool signing_key_is_accepted(std::uint64_t from);
    std::optional<std::vector<Loss>> losses(std::uint64_t from);
    std::vector<Loss> losses_to_local_configs(std::uint64_t from, const std::string& text) const;
    std::optional<std::vector<Loss>> ask_sidecars();
    bool allowed(const std::vector<Loss>& lost);
    void commit();
    bool refuse(std::string text);

    Request request_;

    // The number of the record that the next read fetches. Texts may be large, so a read fetches only one.
    std::optional<std::uint64_t> record_to_read_;

    std::map<std::uint64_t, Stored<Record>> records_;

    // The version of another command's rollout that this command has tried to end.
    std::optional<VersionId> ended_;

    // Current::previous, as this command first saw it.
    std::optional<std::uint64_t> previous_;

    // The id of the dry run in ask_sidecars().
    VersionId dry_run_;

    // The commit that was sent, and the revision of `current` that it requires.
    store::TxnRequest commit_;
    store::Revision current_before_;
};

}  // namespace outrider::rollout
