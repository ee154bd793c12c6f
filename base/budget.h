// Bounds the memory and the upstream sockets that all requests of the process use together, however many
// connections carry those requests.
//
// Each loop has a Budget, and the budgets of all workers count against one Budget::Shared. As usage grows,
// the least important uses are declined first (Budget::Level).
//
// Invariants:
//   * only the loop's thread changes a Budget. Any thread may call bytes() and sockets()
//   * a worker publishes its usage in steps, so an ordinary request writes no shared cache line. The total
//     that a worker sees is therefore wrong by at most 1/64 of the limit
//   * the budget has no callbacks. After a failed reservation, the caller decides which request fails
#pragma once

#include <atomic>
#include <cstddef>
#include <cstdint>
#include <cstdlib>
#include <utility>

#include "base/time.h"

namespace outrider {

class Budget {
  public:
    // Each value is a threshold, in sixteenths of the limit. Its comment says what is allowed up to there.
    enum class Level : std::uint8_t {
        // HTTP/2 streams keep their full receive windows, even while many of them are paused.
        kFullWindows = 4,
        // Bodies are copied for retries, and HTTP/2 windows grow.
        kOptional = 8,
        // Requests that make no progress may stay.
        kStalled = 12,
        // A connection that has a request in flight may start another.
        kNewStream = 13,
        // An open HTTP/2 stream may buffer more bytes.
        kStream = 14,
        // A body may be buffered whole.
        kBody = 16,
    };

    // Holds the limits and the totals of the whole process.
    struct Shared {
        Shared(std::uint64_t memory_bytes, unsigned worker_count)
            : bytes_max(static_cast<std::int64_t>(memory_bytes)), workers(worker_count) {}

        const std::int64_t bytes_max;
        const unsigned workers;

        // Limits client connections and upstream sockets together.
        std::atomic<std::int64_t> sockets_max{INT32_MAX};

        // These are the sums that the workers have published. `sockets` counts only upstream sockets.
        std::atomic<std::int64_t> bytes{0};
        std::atomic<std::int64_t> sockets{0};

        // The latest shortage ends at this time; see record_shortage().
        std::atomic<Instant> shortage_until{Instant::min()};

        std::atomic<std::int64_t> client_connections{0};
    };

    // Until join(), the budget shares nothing, and has a limit of 512 MiB.
    Budget() = default;

    // Makes this budget count against `shared`, which must outlive every Charge. Call this before any use.
    void join(Shared& shared) { shared_ = &shared; }

    // Counts `bytes` as used. Returns false, and counts nothing, if the total would exceed `level`.
    bool reserve(std::size_t bytes, Level level) {
        if (!bytes_fit(static_cast<std::int64_t>(bytes), level)) return false;
        add_bytes(static_cast<std::int64_t>(bytes));
        return true;
    }

    // Gives back bytes that were counted earlier.
    void release(std::size_t bytes) { add_bytes(-static_cast<std::int64_t>(bytes)); }

    // These two count a change that has already happened, even above the limit. `change` may be negative.
    void add_bytes(std::int64_t change) {
        if (bytes_.add(change)) bytes_.publish(shared_->bytes, step_for(shared_->bytes_max));
    }
    void add_sockets(std::int64_t change) {
        if (sockets_.add(change)) sockets_.publish(shared_->sockets, step_for(load(shared_->sockets_max)));
    }

    // Returns whether the memory in use exceeds `level`. Unlike above(), this function ignores the sockets.
    bool memory_above(Level level) const { return !bytes_fit(0, level); }

    // Returns true if the upstream sockets exceed `level`, or if the memory would do so with `more_bytes`.
    bool above(Level level, std::size_t more_bytes = 0) const {
        const std::int64_t sockets_left = load(shared_->sockets_max) - load(shared_->client_connections);
        return !bytes_fit(static_cast<std::int64_t>(more_bytes), level) ||
               sockets_.total(shared_->sockets) > threshold(sockets_left, level);
    }

    // Records that a client was refused for lack of resources. Clients may have good reasons to read slowly,
    // so slow readers are evicted only during a shortage.
    void record_shortage(Instant now) {
        shared_->shortage_until.store(now + kShortageLasts, std::memory_order_relaxed);
    }

    // Returns whether any worker has recorded a shortage within the last kShortageLasts.
    bool in_shortage(Instant now) const {
        return now < shared_->shortage_until.load(std::memory_order_relaxed);
    }

    // Returns the limit of memory for all workers together.
    std::int64_t bytes_max() const { return shared_->bytes_max; }

    // These two return this worker's exact usage.
    std::int64_t bytes() const { return bytes_.own(); }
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
    static std::int64_t threshold(std::int64_t limit, Level level) {
        return limit * static_cast<std::int64_t>(level) / 16;
    }
    std::int64_t step_for(std::int64_t limit) const { return limit / 64 / shared_->workers; }
    bool bytes_fit(std::int64_t more, Level level) const {
        return bytes_.total(shared_->bytes) + more <= threshold(shared_->bytes_max, level);
    }

    Shared unshared_{std::uint64_t{512} << 20, 1};
    Shared* shared_ = &unshared_;
    Meter bytes_;
    Meter sockets_;
};

// Counts the bytes of one object in a Budget, and releases them in its destructor. All calls must pass the
// same budget, which must outlive the charge.
class Charge {
  public:
    Charge() = default;
    Charge(const Charge&) = delete;
    Charge& operator=(const Charge&) = delete;
    ~Charge() { clear(); }

    // Changes the amount to `bytes`. Returns false, and changes nothing, if an increase does not fit `level`.
    bool try_set(Budget& budget, std::size_t bytes, Budget::Level level) {
        if (bytes <= bytes_) {
            budget.release(bytes_ - bytes);
        } else if (!budget.reserve(bytes - bytes_, level)) {
            return false;
        }
        budget_ = &budget;
        bytes_ = bytes;
        return true;
    }

    // Changes the amount to `bytes`, even above the limit.
    void set(Budget& budget, std::size_t bytes) {
        budget.add_bytes(static_cast<std::int64_t>(bytes) - static_cast<std::int64_t>(bytes_));
        budget_ = &budget;
        bytes_ = bytes;
    }

    void clear() {
        if (bytes_ != 0) budget_->release(std::exchange(bytes_, 0));
    }
    std::size_t bytes() const { return bytes_; }

  private:
    Budget* budget_ = nullptr;
    std::size_t bytes_ = 0;
};

}  // namespace outrider
