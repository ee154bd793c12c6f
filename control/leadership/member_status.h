// Defines the status that each member of a group publishes beside the election. Each backend carries it in
// its own way (proxy/leadership/election_backend.h).
//
// A status only influences which member leads, and when. It may be late or lost, so the safety of the lease
// never depends on it. Only a member's latest status counts.
#pragma once

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>

#include "control/leadership/position.h"
#include "control/leadership/reach_status.h"

namespace outrider::leadership {

// Asks the leader to hand over.
struct TransferRequest {
    Token leader = 0;      // applies only to the leader with this token; 0: there was none
    std::string to;        // a member's name; empty: any member
    bool force = false;    // `to` leads even if it lacks acknowledged writes
    std::uint64_t id = 0;  // random
    friend bool operator==(const TransferRequest&, const TransferRequest&) = default;
};

// Holds the leader's reply to a TransferRequest; see transfers.h.
struct TransferReply {
    enum class Stage : std::uint8_t { kOffered, kAccepted, kRefused };
    TransferRequest request{};
    Stage stage = Stage::kOffered;
    std::string refusal{};
    friend bool operator==(const TransferReply&, const TransferReply&) = default;
};
inline constexpr std::size_t kRefusalBytesMax = 240;

// Holds what a member knows of the latest leader's writes.
struct LeaderPosition {
    Token leader = 0;  // 0: it knows none
    Position last{};
    // A member below this position does not stand. It is the leader's position of max_staleness before the
    // member last heard that leader.
    Position required{};
    friend bool operator==(const LeaderPosition&, const LeaderPosition&) = default;
};

// Holds what a member says about positions in a change of leader; see succession.h.
struct Standing {
    // The member's application has just reported this position. {} means no write yet.
    std::optional<Position> position{};
    // True if this member will campaign soon, so that members with a lower position may wait for it.
    bool willing = false;
    // True if this member is the leader in `heard`, and admits no more writes. It asks for the others'
    // positions.
    bool paused = false;
    LeaderPosition heard{};
    friend bool operator==(const Standing&, const Standing&) = default;
};

struct MemberStatus {
    // True if this member would campaign: it is healthy, has joined the election, does not drain,
    // and is not failed by an operator.
    bool may_lead = false;

    Token leads = 0;  // its token, while it leads

    std::optional<TransferRequest> transfer;
    std::optional<TransferReply> reply;
    std::uint64_t confirms = 0;  // the id of an offered transfer

    // True if the group has positions, so that a member without any does not campaign before the comparison.
    bool knows_positions = false;
    // Has a value only during a change of leader, in a group with positions.
    std::optional<Standing> standing;

    ReachStatus reach{};

    std::optional<bool> cold{};  // its `standby`; no value: not known
    bool start_stalls = false;   // see ColdStandby

    friend bool operator==(const MemberStatus&, const MemberStatus&) = default;
};

// The latest status of each other member that is known to run, by node name.
using MemberStatuses = std::map<std::string, MemberStatus, std::less<>>;

// Returns true if one of the members serves a route that the group guards.
bool any_has_route(const MemberStatuses& members);

// Says which members are hot standbys and which are cold ones. Empty if all agree.
std::string standby_mismatch(const std::string& self, bool cold, const MemberStatuses& others);

// Every status whose fields are in bounds fits. Members that vote are few and have short names, so their
// statuses also fit in a datagram.
inline constexpr std::size_t kStatusBytesMax = 1536;
inline constexpr std::size_t kNodeNameBytesMax = 253;

// Both backends use this encoding (control/proto/leadership.proto).
std::string encode(const MemberStatus& status);
// Returns nothing if the bytes are malformed or a field is out of bounds.
std::optional<MemberStatus> decode_status(std::string_view bytes);

}  // namespace outrider::leadership
