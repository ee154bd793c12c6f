// The access log's response flags, named as in Envoy where Envoy has them. They give the reasons for an
// exchange's outcome, and an exchange may carry several. docs/logs-and-traces.md explains each to users.
#pragma once

#include <array>
#include <bit>
#include <cstddef>
#include <cstdint>
#include <string_view>

namespace outrider::filters {

enum class Flag : std::uint8_t {
    kNoHealthyUpstream,      // UH
    kConnectFailed,          // UF
    kUpstreamOverflow,       // UO: too many requests
    kUpstreamTimeout,        // UT
    kUpstreamClosed,         // UC: response incomplete
    kUpstreamReset,          // UR
    kRetriesExhausted,       // URX
    kRateLimited,            // RL
    kNoRoute,                // NR
    kClientClosed,           // DC
    kClientProtocolError,    // DPE
    kUpstreamProtocolError,  // UPE
    kOverload,               // OM: memory or connections
    kFaultInjected,          // FI: an abort
    kDelayInjected,          // DI
    kReplayed,               // IR
    kKeyConflict,            // IC: in flight or unknown
    kKeyMismatch,            // IM: key of another request
    kNoLeader,               // NL
    kBatched,                // BT
    kStoreError,             // IS: failed or full
    kLeaderLost,             // LL: while in flight
};

// The access log writes these letters. They are in the order of the enumeration.
inline constexpr std::array<std::string_view, 22> kFlagNames{
    "UH",  "UF", "UO", "UT", "UC", "UR", "URX", "RL", "NR", "DC", "DPE",
    "UPE", "OM", "FI", "DI", "IR", "IC", "IM",  "NL", "BT", "IS", "LL"};
static_assert(static_cast<std::size_t>(Flag::kLeaderLost) + 1 == kFlagNames.size());

// Returns the letters by which the access log shows the flag.
inline constexpr std::string_view flag_name(Flag flag) {
    return kFlagNames[static_cast<std::size_t>(flag)];
}

// A set of flags.
class Flags {
  public:
    constexpr Flags() = default;
    constexpr Flags(Flag flag) : bits_(bit(flag)) {}  // NOLINT: a flag is a set of one

    constexpr void set(Flag flag) { bits_ |= bit(flag); }
    constexpr bool has(Flag flag) const { return (bits_ & bit(flag)) != 0; }
    constexpr bool empty() const { return bits_ == 0; }
    friend constexpr Flags operator|(Flags a, Flags b) {
        a.bits_ |= b.bits_;
        return a;
    }
    constexpr Flags& operator|=(Flags other) { return *this = *this | other; }
    friend constexpr bool operator==(Flags, Flags) = default;

    // Calls `visit` with each flag of the set, in the order of the enum.
    template <typename F>
    constexpr void for_each(F&& visit) const {
        for (std::uint32_t rest = bits_; rest != 0; rest &= rest - 1) {
            visit(static_cast<Flag>(std::countr_zero(rest)));
        }
    }

  private:
    static constexpr std::uint32_t bit(Flag flag) { return std::uint32_t{1} << static_cast<unsigned>(flag); }
    std::uint32_t bits_ = 0;
};

constexpr Flags operator|(Flag a, Flag b) {
    return Flags(a) | Flags(b);
}

}  // namespace outrider::filters
