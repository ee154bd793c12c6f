// The values that consensus is about: terms, indexes, nodes, log entries, configurations, snapshots.
#pragma once

#include <compare>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <vector>

namespace outrider::raft {

// A generation of leadership: at most one leader each. 0: before the first election.
struct Term {
    std::uint64_t value = 0;
    friend constexpr auto operator<=>(const Term&, const Term&) = default;
};

// The position of an entry in the log, from 1 on. 0: before the first.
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

// The members of a cluster. Sorted by id, no id twice, at most kMembersMax.
struct Configuration {
    std::vector<Member> members;

    const Member* find(NodeId id) const;
    bool voter(NodeId id) const;
    std::size_t voters() const;
    friend bool operator==(const Configuration&, const Configuration&) = default;
};
using ConfigurationRef = std::shared_ptr<const Configuration>;  // never null

enum class EntryType : std::uint8_t {
    // A leader's first entry, which commits the entries of earlier terms (thesis 6.4 step 1).
    kNoop = 0,
    kCommand = 1,        // for the state machine
    kConfiguration = 2,  // takes effect when appended (thesis 4.1)
};

// A client's command, opaque to consensus. The state machine uses `client` and `sequence` to deduplicate
// retries (thesis 6.3).
struct Command {
    std::uint64_t client = 0;
    std::uint64_t sequence = 0;
    std::shared_ptr<const std::string> data{};  // never null
};

struct Entry {
    Term term{};
    LogIndex index{};
    EntryType type = EntryType::kNoop;
    Command command{};                                     // kCommand; else null data
    std::shared_ptr<const Configuration> configuration{};  // kConfiguration; else null

    // The entry's size for the limits in bytes: its data, or an estimate, and 64 for the frame.
    std::uint64_t bytes() const;
};

// The state that must survive a crash beside the log (thesis figure 3.1).
struct HardState {
    Term term{};
    NodeId vote{};  // in this term
    friend bool operator==(const HardState&, const HardState&) = default;
};

// Describes a snapshot, which replaces every entry up to `index`. Index 0 is the empty state at bootstrap.
// Its configuration lists the founders, and is empty on a node that joins later.
struct SnapshotMeta {
    LogIndex index{};
    Term term{};
    std::shared_ptr<const Configuration> configuration{};
};

}  // namespace outrider::raft
