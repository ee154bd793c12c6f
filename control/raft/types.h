// Defines Raft's basic values: terms, indexes, nodes, log entries, configurations and snapshots. "Thesis"
// means Ongaro's (see core.h).
#pragma once

#include <compare>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

namespace outrider::raft {

// Numbers the elections. Each term has at most one leader. The term is 0 before the first election.
struct Term {
    std::uint64_t value = 0;
    friend constexpr auto operator<=>(const Term&, const Term&) = default;
};

// The position of an entry in the log. The first entry has index 1, so 0 means no entry.
struct LogIndex {
    std::uint64_t value = 0;
    friend constexpr auto operator<=>(const LogIndex&, const LogIndex&) = default;
    friend constexpr LogIndex operator+(LogIndex index, std::uint64_t n) { return {index.value + n}; }
    friend constexpr LogIndex operator-(LogIndex index, std::uint64_t n) { return {index.value - n}; }
};

// Identifies a node permanently; 0 is none. A node that lost its disk has forgotten its votes, so it rejoins
// under a new id.
struct NodeId {
    std::uint64_t value = 0;
    friend constexpr auto operator<=>(const NodeId&, const NodeId&) = default;
};

inline constexpr NodeId kNoNode{};

struct Member {
    NodeId id{};
    bool voter = false;     // false: a non-voting learner
    std::string address{};  // opaque to consensus
    friend bool operator==(const Member&, const Member&) = default;
};

// Bounds the members of one configuration.
inline constexpr std::size_t kMembersMax = 32;

// The members of a cluster. They are sorted by id, have distinct ids, and number at most kMembersMax.
struct Configuration {
    std::vector<Member> members;

    // Returns the member with this id, or null.
    const Member* find(NodeId id) const;

    // Returns false for a learner, and for a node that is not a member.
    bool voter(NodeId id) const;

    // Returns the number of voters.
    std::size_t voters() const;

    friend bool operator==(const Configuration&, const Configuration&) = default;
};

using ConfigurationRef = std::shared_ptr<const Configuration>;  // never null

enum class EntryType : std::uint8_t {
    // A leader's first entry, which commits the entries of earlier terms (thesis 6.4 step 1).
    kNoop = 0,
    kCommand = 1,  // for the state machine
    // A new list of members, which takes effect as soon as it is appended (thesis 4.1).
    kConfiguration = 2,
};

// A command for the state machine. Raft interprets none of its fields. The node that proposed the command
// uses `client` and `sequence` to find the request that waits for the result.
struct Command {
    std::uint64_t client = 0;
    std::uint64_t sequence = 0;
    std::shared_ptr<const std::string> data{};  // never null
};

struct Entry {
    Term term{};
    LogIndex index{};
    EntryType type = EntryType::kNoop;

    // `command.data` is null unless the type is kCommand.
    Command command{};

    // `configuration` is null unless the type is kConfiguration.
    std::shared_ptr<const Configuration> configuration{};

    // Returns the estimated encoded size, which counts against the byte limits in Options.
    std::uint64_t bytes() const;
};

// The state that must survive a crash beside the log (thesis figure 3.1).
struct HardState {
    Term term{};
    NodeId vote{};  // in this term
    friend bool operator==(const HardState&, const HardState&) = default;
};

// Describes a snapshot, which replaces every entry up to `index`. Index 0 is the empty state of a new node.
// That state's configuration lists the cluster's initial members, and is empty on a node that joins later.
struct SnapshotMeta {
    LogIndex index{};
    Term term{};
    std::shared_ptr<const Configuration> configuration{};
};

}  // namespace outrider::raft
