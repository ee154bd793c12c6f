// Decides which handshake of a loop takes its next step. Pure: the caller brings the time and does the work.
//
// A handshake costs as much as 25 requests, and an unfinished one holds about 50 KiB. So a turn gives handshakes a budget of time,
// and a server has places for only so many.
//
// Invariants:
//   * a turn takes at least one step, and begins none after kTurnBudget
//   * at most kPlaces handshakes of clients have begun and not ended; newcomers wait in their order, behind those that have begun
//   * a place is taken away only for a newcomer, from the oldest handshake, and after its grace
// The grace lets a burst of honest clients finish. Each eviction shortens it, so that a flood cannot keep newcomers waiting.
#pragma once

#include <algorithm>
#include <cstdint>
#include <optional>

#include "base/list.h"
#include "base/time.h"

namespace outrider::tls {

template <typename Handshake>
class Admission {
  public:
    static constexpr std::size_t kPlaces = 256;
    static constexpr Duration kTurnBudget = std::chrono::milliseconds(2);
    static constexpr Duration kGraceMax = std::chrono::seconds(1);
    static constexpr Duration kGraceMin = std::chrono::milliseconds(100);
    static constexpr Duration kGraceStep = std::chrono::milliseconds(4);

    // Each handshake owns one. It calls leave() before the ticket is destroyed.
    struct Ticket {
        struct Link final : Linked {
            explicit Link(Ticket& of) : ticket(of) {}
            Ticket& ticket;
        };
        Ticket(Handshake& of, bool is_server) : handshake(of), needs_place(is_server) {}
        Handshake& handshake;
        const bool needs_place;
        Instant placed_at{};
        Link line{*this};
        Link place{*this};
    };

    // True: the handshake takes its step now. Otherwise it waits until next() names it.
    bool enter(Ticket& ticket, std::uint64_t turn, Instant now) {
        const bool newcomer = ticket.needs_place && !ticket.place.in_list();
        const bool behind = !begun_.empty() || (newcomer && (!newcomers_.empty() || taken_ == kPlaces));
        if (behind || !has_time(turn)) {
            (newcomer ? newcomers_ : begun_).push_back(ticket.line);
            return false;
        }
        if (newcomer) seat(ticket, now);
        return true;
    }
    void spent(Duration time) { spent_ += time; }
    void leave(Ticket& ticket, bool established) {
        ticket.line.leave_list();
        if (!ticket.place.in_list()) return;
        ticket.place.leave_list();
        --taken_;
        if (established) grace_ = std::min(kGraceMax, grace_ + kGraceStep);
    }

    struct Next {
        Handshake* handshake = nullptr;  // null: nothing more in this turn
        bool evicted = false;            // otherwise it takes its step
    };
    Next next(std::uint64_t turn, Instant now) {
        const std::optional<Instant> at = due();
        if (!at || *at > now || !has_time(turn)) return {};
        if (begun_.empty() && taken_ == kPlaces) {
            Ticket& oldest = places_.front()->ticket;
            leave(oldest, false);
            grace_ = std::max(kGraceMin, grace_ - kGraceStep);
            return {&oldest.handshake, true};
        }
        Ticket& first = (begun_.empty() ? newcomers_ : begun_).front()->ticket;
        if (begun_.empty()) seat(first, now);
        first.line.leave_list();
        return {&first.handshake, false};
    }
    // When next() has something to say, given a new turn. No value: nobody waits.
    std::optional<Instant> due() {
        if (begun_.empty() && newcomers_.empty()) return {};
        return begun_.empty() && taken_ == kPlaces ? places_.front()->ticket.placed_at + grace_
                                                   : Instant::min();
    }

  private:
    bool has_time(std::uint64_t turn) {
        if (turn != turn_) spent_ = {};
        turn_ = turn;
        return spent_ < kTurnBudget;
    }
    void seat(Ticket& ticket, Instant now) {
        ticket.placed_at = now;
        places_.push_back(ticket.place);
        ++taken_;
    }

    List<typename Ticket::Link> begun_;
    List<typename Ticket::Link> newcomers_;
    List<typename Ticket::Link> places_;  // oldest first
    std::size_t taken_ = 0;
    Duration grace_ = kGraceMax;
    Duration spent_{};
    std::uint64_t turn_ = 0;
};

}  // namespace outrider::tls
