// Defines what gossip spreads: the members' records, the operators' marks, and the messages that carry them.
// swim.h explains the protocol, and wire.h serializes a Message.
#pragma once

#include <compare>
#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "base/time.h"

namespace outrider::swim {

inline constexpr std::size_t kLivingMax = 16384;  // further members are ignored
// Bounds the remembered members that have died or left. A further one evicts the oldest.
inline constexpr std::size_t kGoneMax = 4096;
inline constexpr std::size_t kMarksMax = 1024;  // further marks are refused
inline constexpr std::size_t kAuthorsMax = 24;  // in one version vector

// Bounds an encoded message that travels by UDP, before its encryption.
inline constexpr std::size_t kDatagramBytesMax = 1140;

// Bounds how long one mark avoids an endpoint.
inline constexpr Duration kAvoidMax = std::chrono::hours(24 * 30);

// Identifies a member. Each process draws its id at random. The members, sorted by id, form the ring (ring.h)
// in which each member pings its neighbour. All zeros mean no member.
struct Id {
    std::uint64_t high = 0;
    std::uint64_t low = 0;
    auto operator<=>(const Id&) const = default;
};

// At the same incarnation, a later state in this list overrules an earlier one.
enum class State : std::uint8_t { kAlive, kDead, kLeft };

// Describes one sidecar process. A restarted sidecar is a new member with a new id.
struct Member {
    Id id{};

    // Numbers the versions of this record. Only the member itself raises the number.
    std::uint64_t incarnation = 0;

    State state = State::kAlive;

    // Holds the Lamport time at which the member first met another member, or 0 before then.
    std::uint64_t joined = 0;

    std::string name{};
    std::string service{};
    std::string address{};   // "ip:port" for gossip
    std::string endpoint{};  // "ip:port" for callers, or empty
    bool ready = false;      // `endpoint` takes requests
    bool operator==(const Member&) const = default;
};

// An operator marks an endpoint as avoided or allowed. A mark's instants use the local clock. encode() sends
// the time that remains until each instant, so the members' clocks need not agree.
struct EndpointMark {
    struct Version {
        std::uint64_t author = 0;
        std::uint64_t count = 0;  // the author's Lamport number
        auto operator<=>(const Version&) const = default;
    };
    std::string endpoint{};
    std::string by{};  // the author's member name
    bool avoid = false;

    // Holds the version vector. Its first entry identifies this mark, and the other entries identify the
    // marks that its author had seen.
    std::vector<Version> versions{};

    // The endpoint is avoided until `until`, and the mark is remembered until `kept_until`.
    Instant until{};
    Instant kept_until{};
    bool operator==(const EndpointMark&) const = default;
};

// Says how a probe of a member ended. A member that gets no ack asks other members, its helpers, to probe
// too. If their reports differ, the later value in this list counts.
enum class ProbeResult : std::uint8_t { kTimedOut, kRefused, kAcked };

// Maps the subject of a health check, which is a hash of cluster and endpoint, to true if that
// endpoint is healthy.
using HealthResults = std::map<std::uint64_t, bool>;

// Says which rolled-out configuration a member serves.
struct VersionStatus {
    std::uint64_t serves = 0;  // the version's number
    // True if the member has registered itself in the control plane.
    bool registered = false;

    // Holds the member's record of a committed version, or is empty. Gossip does not interpret the text; its
    // receiver verifies it.
    std::string commit{};

    bool operator==(const VersionStatus&) const = default;
};

struct Message {
    // The comment beside each kind lists the members of Message that the kind uses.
    enum class Kind : std::uint8_t {
        kPing,           // number
        kAck,            // number, digest, members
        kPingReq,        // number, the member to ping
        kReport,         // number, finding
        kNews,           // members, marks
        kHealthResults,  // health_results
        kState,          // all members and marks
        kVersion,        // version, number
    };

    Kind kind = Kind::kPing;
    std::uint64_t clock = 0;  // the sender's Lamport number
    // In kPing and kPingReq, this identifies the sender's inquiry (swim.h), and kAck and kReport echo the
    // value. A kPing with 0 belongs to no inquiry: its sender looks for unknown members. In kVersion, 1 marks
    // a request and 0 marks a response.
    std::uint64_t number = 0;
    std::uint64_t digest = 0;  // hashes living members and marks
    ProbeResult finding = ProbeResult::kTimedOut;
    std::vector<Member> members{};
    std::vector<EndpointMark> marks{};
    HealthResults health_results{};
    VersionStatus version{};
    bool operator==(const Message&) const = default;
};

}  // namespace outrider::swim
