// Makes one worker's large request bodies take turns when they must be buffered completely. Otherwise, during
// a burst, partially read bodies would fill the memory budget and then wait for each other.
//
// A body reserves its length before it is read, and keeps the reservation until it is sent upstream.
// Together, the reservations may use 1/4 of the worker's share of the budget, but a single reservation always
// fits. While they are stuck behind a slow body, they may fill 5/8 of the budget. A reservation only grants
// permission to read; RequestBody does the memory accounting.
//
// Waiting can deadlock with a proxy in front. HAProxy stops reading a client's whole HTTP/2 connection while
// one of its streams is paused, so the bodies that have a reservation never finish. Once a peer shows this,
// its bodies are refused instead of waiting.
#pragma once

#include <cstddef>
#include <map>
#include <string>
#include <string_view>

#include "base/list.h"
#include "base/uv/loop.h"

namespace outrider::proxy {

// All callbacks come from the timer.
class BodyQueue final : private Timer {
  public:
    // A body of up to this size needs no reservation.
    static constexpr std::size_t kSmallMax = 64 * 1024;

    static constexpr Duration kWaitMax = std::chrono::seconds(30);

    // While other bodies wait, a client keeps its reservation only if it sends this much in this time.
    static constexpr std::size_t kProgressBytes = 64 * 1024;
    static constexpr Duration kProgressTime = std::chrono::seconds(10);

    // The request owns this, and must pass it to resize() with 0 before its end.
    struct Reservation {
        std::size_t bytes = 0;
    };

    // A reader calls leave_list() once its body is complete or unwanted.
    class Reader : public Linked {
      public:
        virtual void on_reserved() = 0;

        // kWaitMax or kProgressTime has passed, or waiting would block other bodies. The reader has left the
        // queue, and has no reservation.
        virtual void on_expired() = 0;

        // Returns the peer's address if the body arrives over HTTP/2, and otherwise "".
        virtual std::string_view multiplexing_peer() const = 0;

      protected:
        explicit Reader(Reservation& reservation) : reservation_(reservation) {}
        virtual ~Reader() = default;

      private:
        friend class BodyQueue;
        Reservation& reservation_;
        std::size_t wanted_ = 0;
        Instant since_{};

        // The grant, or the arrival of the last whole kProgressBytes, happened at this time.
        Instant progress_at_{};
        std::size_t bytes_since_progress_ = 0;
        Instant received_at_{};  // or granted
    };

    explicit BodyQueue(uv::Loop& loop) : loop_(loop) {}

    // Returns true if the reader has its reservation now. Otherwise a callback follows, in order of arrival.
    bool reserve_or_wait(Reader& reader, std::size_t bytes);

    // Returns true if `reservation` could grow to `bytes` without getting ahead of a waiting body.
    bool has_room(const Reservation& reservation, std::size_t bytes) const {
        return waiting_.empty() && fits(reservation, bytes);
    }

    // Like has_room(), but for only half of the limit on reservations and half of the budget, and without the
    // exception for a single reservation.
    bool has_ample_room(const Reservation& reservation, std::size_t bytes) const {
        const Budget& budget = loop_.budget();
        return waiting_.empty() && reserved_ - reservation.bytes + bytes <= budget.worker_share() / 8 &&
               !budget.above(Budget::Level::kHalfFull, bytes);
    }

    // Reports that `bytes` of the reader's body have arrived.
    void on_received(Reader& reader, std::size_t bytes);

    // Changes a reservation, even if it then does not fit.
    void resize(Reservation& reservation, std::size_t bytes);

  private:
    bool fits(const Reservation& reservation, std::size_t bytes) const;
    Reader* find_too_slow(Instant now);
    bool peer_has_stalled_body(const Reader& waiter, Instant now);
    bool blocks_its_peer(const Reader& waiter) const;
    void find_blocked_peers(Instant now);
    void refuse_blocking_waiters(Instant now);
    void grant(Reader& reader);
    void expire(Reader& reader);
    void on_timeout(Instant now) override;

    uv::Loop& loop_;
    List<Reader> waiting_;
    List<Reader> reading_;
    std::size_t reserved_ = 0;

    // The bodies of these peers must not wait until the given time.
    std::map<std::string, Instant, std::less<>> blocked_peers_;
};

}  // namespace outrider::proxy
