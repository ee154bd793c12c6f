// Decides who may lead next, in a group whose applications report positions (Outrider-Applied). Pure.
//
// In a hand-over the leader publishes its last position, and releases when another member has that position.
// Without a leader, the members publish their positions for a tenth of the lease, and the most advanced ones
// campaign. A member that lacks a write older than max_staleness never campaigns. Raft's election restriction
// (section 5.4.1 of the paper) does the same with logs.
//
// Members publish positions only at these two times, because a status is a write to the quorum. Each position
// comes from an extra health check, so no decision waits for health.interval.
//
// Invariants:
//   * without any position in the group, a member always stands and never waits, checks or publishes
//   * a transfer without force releases only after another member has reported every acknowledged write
//   * the lease never depends on this class: it only delays campaigns and releases
#pragma once

#include <cstddef>
#include <deque>
#include <optional>
#include <string>
#include <utility>

#include "base/time.h"
#include "control/leadership/hand_over.h"
#include "control/leadership/member_status.h"

namespace outrider::leadership {

class Succession {
  public:
    struct Settings {
        std::string self{};
        Duration lease{};
        Duration max_staleness{};
        std::size_t voters = 0;  // 0: a quorum decides
    };
    struct Input {
        const MemberStatuses& others;
        bool has_statuses = true;  // false: the backend carries none
        Token leader = 0;          // 0: this member knows none
        Instant leader_until = Instant::max();
        bool leads = false;
        bool willing = false;  // see Standing::willing
        // True while an operator forces this member to lead.
        bool forced = false;
        std::optional<HandOver> hand_over{};
        // True if a hand-over has no request in flight. One step with this value is enough.
        bool quiesced = false;
        // Has a value if a transfer is the hand-over's only reason, so the leader may refuse it.
        std::optional<TransferRequest> transfer{};
        ReportedPositions reported{};
    };
    // The leader began without writes that another member knew.
    struct Gap {
        Position position{};
        Position known{};
    };
    // No member stands, because each one that may lead is too far behind.
    struct Deadlock {
        std::string most_advanced{};
        Position position{};
        Position known{};
    };
    struct Decision {
        bool stands = true;     // this member may campaign
        bool releases = false;  // the hand-over may end
        std::string refusal{};  // not empty: cancel the transfer
        // The caller sends the application a health check, and passes the result to on_checked().
        bool checks = false;
        // These two belong in this member's status.
        bool knows_positions = false;
        std::optional<Standing> standing{};
        // This member has just won. The caller restarts ReportedPositions::highest from this position.
        std::optional<Position> term_begins_at{};
        std::optional<Gap> gap{};
        std::optional<Deadlock> deadlock{};
        Instant wake_at = Instant::max();
    };

    explicit Succession(Settings settings) : settings_(std::move(settings)) {}
    void set_max_staleness(Duration max_staleness) { settings_.max_staleness = max_staleness; }

    // Call it after each change of the input, after on_checked(), and at `wake_at`.
    Decision step(const Input& input, Instant now);
    // Takes the last position of the previous step's leader, from a poll; {} if the leader has none.
    void on_leader_position(Position last, Instant now);
    // Takes the result of a health check: nothing if the application did not respond, and {} if its response
    // had no position.
    void on_checked(std::optional<Position> position, Instant now);

  private:
    // The local application is asked for its position during an inquiry.
    struct Inquiry {
        Instant since{};
        Instant check_at{};
        bool checked = false;
    };
    struct Sample {
        Instant at{};
        Position last{};
    };

    void lead(const Input& input, Instant now, Decision& out);
    void hand_over(const Input& input, Instant now, Decision& out);
    void follow(const Input& input, Instant now, Decision& out);
    void campaign(const Input& input, Instant now, Decision& out);
    void begin_term(const Input& input, Instant now, Decision& out);
    void inquire(Instant now, Decision& out);
    void end_inquiry();
    void hear(const LeaderPosition& news);
    void replace_leader(Token leader, Position last);
    bool knows_positions() const;
    bool group_has_positions(const Input& input) const;
    bool hears_majority(const Input& input) const;
    std::string refusal(const Input& input, Duration waited) const;

    Settings settings_;
    Token leader_ = 0;  // as of the last step
    ReportedPositions reported_;
    LeaderPosition heard_;
    std::deque<Sample> samples_;  // younger than max_staleness

    std::optional<Inquiry> inquiry_;
    std::optional<Position> position_;
    std::optional<Instant> first_checked_at_;
    std::optional<Instant> checking_since_;  // a check is in flight

    std::optional<Instant> vacant_since_;
    Token term_ = 0;       // the latest of this member
    bool paused_ = false;  // see Standing::paused
    Gap gap_;
    Instant gap_until_{};
};

}  // namespace outrider::leadership
