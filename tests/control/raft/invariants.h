// Checks Raft's invariants after every step of any node (Ongaro's thesis, figure 3.2, and the rules behind
// it). The checker sees all nodes at once. The cost of a check grows only with the size of the change.
//
//   * Election safety: a term has at most one leader.
//   * A node votes at most once per term. After a restart, it remembers its vote and every term in which it
//     has sent a message.
//   * Terms never decrease, and a pre-vote does not increase any term.
//   * Log matching: entries with the same index and term are equal, and their predecessors have equal terms.
//   * Leader completeness: a new leader has every entry that was committed in an earlier term.
//   * State machine safety: all nodes apply the same committed entry at each index, in order.
//   * A leader commits only entries that a majority of the current voters have on disk, and only up to an
//     entry of its own term (3.6.2).
//   * A leader appends a configuration only after it has committed an entry in its own term.
//   * Installing a snapshot discards the whole log.
#pragma once

#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <unordered_map>
#include <vector>

#include "control/raft/core.h"
#include "tests/control/raft/disk.h"

namespace outrider::raft {

class Invariants {
  public:
    // Returns the disk of a node, or null for an unknown id.
    using DiskOf = std::function<const Disk*(NodeId)>;
    explicit Invariants(DiskOf disk_of) : disk_of_(std::move(disk_of)) {}

    void started(const Core& core);
    void stepped(const Core& core, const Effects& effects);

    // Call this when a message is actually sent.
    void sent(const Message& message);

    // Returns the first violated invariant as a sentence, if any.
    const std::optional<std::string>& violation() const { return violation_; }

    LogIndex committed() const { return {committed_.size()}; }
    std::uint64_t leaders() const { return leaders_.size(); }

  private:
    // The checker's record of one node.
    struct Known {
        Term term;
        LogIndex commit;
        LogIndex applied;

        // The highest term in the messages that the node has sent.
        Term spoken;

        // The votes that the node has sent, by term.
        std::unordered_map<std::uint64_t, NodeId> granted;
    };

    // The checker's record of one entry.
    struct Seen {
        Term term;
        Term previous;
        std::uint64_t fingerprint = 0;
    };

    void broken(const Core& core, const std::string& what);
    void check_term(const Core& core, Known& known);
    void check_leader(const Core& core);
    void check_append(const Core& core, const Entry& entry);
    void check_commit(const Core& core, Known& known);
    void check_apply(const Core& core, Known& known, const Effects& effects);
    void check_majority(const Core& core, LogIndex index, Term term);

    DiskOf disk_of_;
    std::optional<std::string> violation_;
    std::unordered_map<std::uint64_t, Known> nodes_;
    std::unordered_map<std::uint64_t, NodeId> leaders_;  // by term
    std::vector<std::vector<Seen>> entries_;             // by index
    std::vector<Term> committed_;                        // by index - 1

    // The term of the leader that committed each entry, by index - 1. These terms never decrease.
    std::vector<Term> committed_in_;
};

}  // namespace outrider::raft
