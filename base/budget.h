// The memory budget: tracks the memory and upstream sockets used by all connections and requests in the
// process. docs/limits.md explains the rules.
//
// Each loop has a Budget, and the budgets of all workers count against one Budget::Shared. Code that holds
// memory accounts for it with a Charge, which never fails. The limit is checked only when new work is
// admitted.
//
// Invariants:
//   * only the loop's thread changes a Budget. Any thread may call bytes() and sockets()
//   * a worker publishes its usage in steps, so an ordinary request writes no shared cache line. The total
//     that a worker sees is therefore wrong by at most 1/64 of the limit
//   * the budget has no callbacks. Requests are evicted between events (proxy/server/evictor.h)
#pragma once

#include <algorithm>
#include <atomic>
#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <utility>

#include "base/time.h"

namespace outrider {

class Budget {
  public:
    // Each value is a threshold of memory, in eighths of the limit. Its comment says what happens above it.
    enum class Level : std::uint8_t {
        // The items of batches get no more than their shares.
        kHalfFull = 4,
        // The costliest requests that wait for their clients are ended.
        kEviction = 6,
        // Only HTTP/2 connections with few requests get parallel ones, and no body is kept for a resend.
        kNearlyFull = 7,
        // All new requests are refused.
        kFull = 8,
    };

    // Holds the limits and the totals of the whole process.
    struct Shared {
        Shared(std::uint64_t memory_bytes, unsigned worker_count)
            : bytes_max(static_cast<std::int64_t>(memory_bytes)), workers(worker_count) {}

        // The limit falls while the local stores grow.
        std::atomic<std::int64_t> bytes_max;
        const unsigned workers;

        // Limits client connections and upstream sockets together.
        std::atomic<std::int64_t> sockets_max{INT32_MAX};

        // These are the sums that the workers have published. `sockets` counts only upstream sockets.
        std::atomic<std::int64_t> bytes{0};
        std::atomic<std::int64_t> fixed_bytes{0};
        std::atomic<std::int64_t> retry_bytes{0};
        std::atomic<std::int64_t> unread_bytes{0};
        std::atomic<std::int64_t> lent_bytes{0};
        std::atomic<std::int64_t> sockets{0};

        // Approximates the highest value of `bytes` since the owner last lowered this one.
        std::atomic<std::int64_t> peak_bytes{0};

        // The latest shortage ends at this time; see record_shortage().
        std::atomic<Instant> shortage_until{Instant::min()};

        std::atomic<std::int64_t> client_connections{0};
    };

    // Until join(), the budget shares nothing, and has a limit of 512 MiB.
    Budget() = default;

    // Makes this budget count against `shared`, which must outlive every Charge. Call this before any use.
    void join(Shared& shared) { shared_ = &shared; }

    // These two count a change that has already happened, even above the limit. `change` may be negative.
    void add_bytes(std::int64_t change) {
        if (bytes_.add(change)) [[unlikely]]
            publish_bytes();
    }
    void add_sockets(std::int64_t change) {
        if (sockets_.add(change)) sockets_.publish(shared_->sockets, step_for(load(shared_->sockets_max)));
    }

    // Returns true if the memory in use, with `more_bytes`, exceeds `level`.
    bool above(Level level, std::size_t more_bytes = 0) const {
        const std::int64_t total = bytes_.total(shared_->bytes) + static_cast<std::int64_t>(more_bytes);
        return 8 * total > bytes_max() * static_cast<std::int64_t>(level);
    }

    // Counts input that waits in the kernel for a busy worker. That input is usually gone by the turn's end,
    // so above() ignores it. Only a busy HTTP/2 connection is refused new requests for it.
    void add_unread_bytes(std::int64_t change) {
        if (unread_bytes_.add(change)) unread_bytes_.publish(shared_->unread_bytes, step_for(bytes_max()));
    }

    // Returns what the memory in use and the unread input leave of the limit. The result may be negative.
    std::int64_t free_bytes() const {
        return bytes_max() - bytes_.total(shared_->bytes) - unread_bytes_.total(shared_->unread_bytes);
    }

    // Returns true if requests must end before `more_bytes` fit. Unread input may use the memory above
    // kEviction.
    bool needs_eviction(std::size_t more_bytes = 0) const {
        return above(Level::kEviction, more_bytes) || free_bytes() < static_cast<std::int64_t>(more_bytes);
    }

    // Counts bytes that an open connection or stream needs even while it is idle.
    void add_fixed_bytes(std::int64_t change) {
        add_bytes(change);
        if (fixed_bytes_.add(change)) [[unlikely]]
            fixed_bytes_.publish(shared_->fixed_bytes, step_for(bytes_max()));
    }

    // Returns true if buffers, with `more_bytes`, exceed a third of the memory below kEviction that is not
    // taken by fixed bytes. HTTP/2 windows then stop growing, and become narrow where many streams are
    // paused.
    bool narrows_windows(std::size_t more_bytes = 0) const {
        const std::int64_t fixed = fixed_bytes_.total(shared_->fixed_bytes);
        const std::int64_t buffered = bytes_.total(shared_->bytes) - fixed;
        const std::int64_t room = bytes_max() * static_cast<std::int64_t>(Level::kEviction) / 8 - fixed;
        return 3 * (buffered + static_cast<std::int64_t>(more_bytes)) > room;
    }

    // Returns true if upstream sockets have taken three quarters of the descriptors that clients leave.
    bool sockets_scarce() const { return sockets_above(/*sixteenths=*/12); }

    // Returns true if any connection with a request in flight may start another. HTTP/2 also has a reserve.
    bool admits_parallel_request(std::size_t more_bytes = 0) const {
        return !above(Level::kNearlyFull, more_bytes) && !sockets_above(/*sixteenths=*/13);
    }

    // Bodies that are kept only for a resend share an eighth of the limit, so that they displace no request.
    // Returns false, and counts nothing, if an increase does not fit. These bytes also need a Charge.
    bool add_retry_bytes(std::int64_t change) {
        if (change > 0 && (retry_bytes_.total(shared_->retry_bytes) + change > bytes_max() / 8 ||
                           above(Level::kNearlyFull)))
            return false;
        if (retry_bytes_.add(change)) retry_bytes_.publish(shared_->retry_bytes, step_for(bytes_max()));
        return true;
    }

    // Large socket buffers (base/uv/buffer_loans.h) share an eighth of the limit. None is lent while memory
    // is short.
    bool may_lend(std::size_t bytes) const {
        return load(shared_->lent_bytes) + static_cast<std::int64_t>(bytes) <= bytes_max() / 8 &&
               !narrows_windows(bytes);
    }
    void add_lent_bytes(std::int64_t change) {
        shared_->lent_bytes.fetch_add(change, std::memory_order_relaxed);
    }

    // Records that a client was refused for lack of resources. Clients may have good reasons to read slowly,
    // so their minimum rate applies only during a shortage.
    void record_shortage(Instant now) {
        shared_->shortage_until.store(now + kShortageLasts, std::memory_order_relaxed);
    }

    // Returns whether any worker has recorded a shortage within the last kShortageLasts.
    bool in_shortage(Instant now) const {
        return now < shared_->shortage_until.load(std::memory_order_relaxed);
    }

    // Returns the limit of memory for all workers together.
    std::int64_t bytes_max() const { return load(shared_->bytes_max); }

    // Returns one worker's equal part of that limit.
    std::size_t worker_share() const { return static_cast<std::size_t>(bytes_max()) / shared_->workers; }

    // These three return this worker's exact usage.
    std::int64_t bytes() const { return bytes_.own(); }
    std::int64_t unread_bytes() const { return unread_bytes_.own(); }
    std::int64_t sockets() const { return sockets_.own(); }

    // A shortage outlasts the interval of the minimum-rate checks, so each slow client is checked once in it.
    static constexpr Duration kShortageLasts = std::chrono::seconds(6);

  private:
    // Counts one resource for one worker, and remembers how much of that count the shared total includes.
    class Meter {
      public:
        // Returns true if the unpublished change exceeds the step. The caller must then call publish().
        bool add(std::int64_t change) {
            own_.store(own() + change, std::memory_order_relaxed);
            return std::abs(own() - published_) > step_;
        }

        void publish(std::atomic<std::int64_t>& all, std::int64_t next_step) {
            const std::int64_t current = own();
            all.fetch_add(current - published_, std::memory_order_relaxed);
            published_ = current;
            step_ = next_step;
        }
        std::int64_t own() const { return load(own_); }
        std::int64_t total(const std::atomic<std::int64_t>& all) const {
            return load(all) - published_ + own();
        }

      private:
        std::atomic<std::int64_t> own_{0};
        std::int64_t published_ = 0;
        std::int64_t step_ = 0;
    };

    static std::int64_t load(const std::atomic<std::int64_t>& value) {
        return value.load(std::memory_order_relaxed);
    }
    std::int64_t step_for(std::int64_t limit) const {
        constexpr std::int64_t kStepMax = 128 * 1024;
        return std::min(limit / 64 / shared_->workers, kStepMax);
    }
    [[gnu::noinline]] void publish_bytes() {
        bytes_.publish(shared_->bytes, step_for(bytes_max()));
        const std::int64_t total = load(shared_->bytes);
        if (total > load(shared_->peak_bytes)) shared_->peak_bytes.store(total, std::memory_order_relaxed);
    }
    bool sockets_above(std::int64_t sixteenths) const {
        const std::int64_t left = load(shared_->sockets_max) - load(shared_->client_connections);
        return sockets_.total(shared_->sockets) > left * sixteenths / 16;
    }

    Shared unshared_{std::uint64_t{512} << 20, 1};
    Shared* shared_ = &unshared_;
    Meter bytes_;
    Meter fixed_bytes_;
    Meter retry_bytes_;
    Meter unread_bytes_;
    Meter sockets_;
};

// Counts the bytes of one object in a Budget, and releases them in its destructor. All calls must pass the
// same budget, which must outlive the charge.
template <void (Budget::*Add)(std::int64_t)>
class BasicCharge {
  public:
    BasicCharge() = default;
    BasicCharge(const BasicCharge&) = delete;
    BasicCharge& operator=(const BasicCharge&) = delete;
    ~BasicCharge() { clear(); }

    // Changes the amount to `bytes`, even above the limit.
    void set(Budget& budget, std::size_t bytes) {
        (budget.*Add)(static_cast<std::int64_t>(bytes) - static_cast<std::int64_t>(bytes_));
        budget_ = &budget;
        bytes_ = bytes;
    }

    void clear() {
        if (bytes_ != 0) (budget_->*Add)(-static_cast<std::int64_t>(std::exchange(bytes_, 0)));
    }
    std::size_t bytes() const { return bytes_; }

  private:
    Budget* budget_ = nullptr;
    std::size_t bytes_ = 0;
};

using Charge = BasicCharge<&Budget::add_bytes>;
using FixedCharge = BasicCharge<&Budget::add_fixed_bytes>;
using LoanCharge = BasicCharge<&Budget::add_lent_bytes>;
using UnreadCharge = BasicCharge<&Budget::add_unread_bytes>;

}  // namespace outrider
