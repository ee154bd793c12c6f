// Defines the member records and the gossip messages. wire.h serializes a Message.
#pragma once

#include <compare>
#include <cstdint>
#include <map>
#include <string>
#include <vector>

#include "base/time.h"

namespace outrider::swim {

inline constexpr std::size_t kLivingMax = 16384;  // further members are ignored
inline constexpr std::size_t kGoneMax = 4096;     // then the oldest is forgotten
inline constexpr std::size_t kMarksMax = 1024;    // further marks are refused
inline constexpr std::size_t kAuthorsMax = 24;    // in one version vector
inline constexpr std::size_t kDatagramBytesMax = 1140;
inline constexpr Duration kAvoidMax = std::chrono::hours(24 * 30);

// Each process draws its id at random, so the order of ids is a hash ring. All zeros mean no member.
struct Id {
    std::uint64_t high = 0, low = 0;
    auto operator<=>(const Id&) const = default;
};

// At the same incarnation, a later state in this list overrules an earlier one.
enum class State : std::uint8_t { kAlive, kDead, kLeft };

struct Member {
    Id id{};
    std::uint64_t incarnation = 0;  // only the member raises it
    State state = State::kAlive;
    std::uint64_t joined = 0;  // Lamport number; 0: not yet
    std::string name{};
    std::string service{};
    std::string address{};   // "ip:port" for gossip
    std::string endpoint{};  // "ip:port" for callers, or empty
    bool ready = false;
    bool operator==(const Member&) const = default;
};

// An operator marks an endpoint as avoided or allowed. Times travel as durations, so no clocks are compared.
struct Mark {
    struct Version {
        std::uint64_t author = 0;
        std::uint64_t count = 0;  // the author's Lamport number
        auto operator<=>(const Version&) const = default;
    };
    std::string endpoint{};
    std::string by{};  // the member's name
    bool avoid = false;
    // The version vector. Its first entry names this mark, and the others name what its author had seen.
    std::vector<Version> versions{};
    Instant until{};       // `avoid` ends
    Instant kept_until{};  // the mark is forgotten
    bool operator==(const Mark&) const = default;
};

enum class ProbeResult : std::uint8_t { kTimedOut, kRefused, kAcked };

// Maps what is checked (a hash of cluster and endpoint) to whether it is healthy.
using HealthResults = std::map<std::uint64_t, bool>;

// Says where a member stands in the rollouts of its service.
struct VersionStatus {
    std::uint64_t serves = 0;
    bool registered = false;  // in the quorum
    std::string commit{};     // opaque; the receiver verifies it
    bool operator==(const VersionStatus&) const = default;
};

struct Message {
    enum class Kind : std::uint8_t {
        kPing,           // number (0: to any receiver)
        kAck,            // number, digest, members
        kPingReq,        // number, the member to ping
        kReport,         // number, finding
        kNews,           // members, marks
        kHealthResults,  // health_results
        kState,          // all members and marks
        kVersion,        // version, number (0: a response)
    };
    Kind kind = Kind::kPing;
    std::uint64_t clock = 0;   // the sender's Lamport number
    std::uint64_t number = 0;  // echoed in the response
    std::uint64_t digest = 0;  // hashes living members and marks
    ProbeResult finding = ProbeResult::kTimedOut;
    std::vector<Member> members{};
    std::vector<Mark> marks{};
    HealthResults health_results{};
    VersionStatus version{};
    bool operator==(const Message&) const = default;
};

}  // namespace outrider::swim
