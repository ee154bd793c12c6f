// One budget for what requests hold: memory and upstream sockets. It bounds them whatever the number of
// connections that carry the requests. Pure: time is an argument.
//
// All workers draw on one Budget::Shared, each through the Budget of its own loop. As the budget fills, the
// least important use gives way first (Budget::Level).
//
// Invariants:
//   * only its own thread changes a Budget. Any thread may read bytes() and sockets()
//   * a worker publishes its use in steps, so an ordinary request writes no shared cache line. All workers
//     together misjudge the total by at most a 64th of the limit
//   * the budget never calls back. The caller of a failed reservation decides what ends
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
    // Each value is a mark, in sixteenths of the limit. Above its mark a use is declined.
    enum class Level : std::uint8_t {
        kFullWindows = 4,  // read-ahead for waiting streams
        kOptional = 8,     // retry copies, enlarged windows
        kStalled = 12,     // requests without progress
        kNewStream = 13,   // further HTTP/2 streams
        kStream = 14,      // bytes of open streams
        kBody = 16,        // bodies that are buffered whole
    };

    struct Shared {
        Shared(std::uint64_t memory_bytes, unsigned worker_count)
            : bytes_max(static_cast<std::int64_t>(memory_bytes)), workers(worker_count) {}

        const std::int64_t bytes_max;
        const unsigned workers;
        // Upstream sockets may take what the client connections leave of this number.
        std::atomic<std::int64_t> sockets_max{INT32_MAX};
        std::atomic<std::int64_t> bytes{0};
        std::atomic<std::int64_t> sockets{0};
        std::atomic<Instant> short_until{Instant::min()};
        std::atomic<std::int64_t> client_connections{0};
    };

    // Until join(), the budget is this thread's alone, and has 512 MiB.
    Budget() = default;
    // Call this before the first use. `shared` must outlive every charge.
    void join(Shared& shared) { shared_ = &shared; }

    // Returns false, and counts nothing, if the bytes would take the total above `level`.
    bool reserve(std::size_t bytes, Level level) {
        if (!bytes_fit(static_cast<std::int64_t>(bytes), level)) return false;
        add_bytes(static_cast<std::int64_t>(bytes));
        return true;
    }
    void release(std::size_t bytes) { add_bytes(-static_cast<std::int64_t>(bytes)); }
    // These two count a change that has already happened, even above the limit.
    void add_bytes(std::int64_t change) {
        if (bytes_.add(change)) bytes_.publish(shared_->bytes, step_for(shared_->bytes_max));
    }
    void add_sockets(std::int64_t change) {
        if (sockets_.add(change)) sockets_.publish(shared_->sockets, step_for(load(shared_->sockets_max)));
    }

    bool memory_above(Level level) const { return !bytes_fit(0, level); }
    // Returns true if the sockets, or the memory with `more_bytes`, are above `level`.
    bool above(Level level, std::size_t more_bytes = 0) const {
        const std::int64_t sockets_left = load(shared_->sockets_max) - load(shared_->client_connections);
        return !bytes_fit(static_cast<std::int64_t>(more_bytes), level) ||
               sockets_.total(shared_->sockets) > mark(sockets_left, level);
    }

    // Records that a client was refused for lack of resources. A consumer may stop reading for a long time,
    // so it is evicted only during such a shortage.
    void record_shortage(Instant now) {
        shared_->short_until.store(now + kShortageLasts, std::memory_order_relaxed);
    }
    bool in_shortage(Instant now) const { return now < shared_->short_until.load(std::memory_order_relaxed); }

    // These return this worker's exact part.
    std::int64_t bytes() const { return bytes_.own(); }
    std::int64_t sockets() const { return sockets_.own(); }

    // A shortage outlasts one window of the minimum rates, so that each slow client is judged once.
    static constexpr Duration kShortageLasts = std::chrono::seconds(6);

  private:
    class Meter {
      public:
        // Returns true when the change is due to be published.
        bool add(std::int64_t change) {
            own_.store(own() + change, std::memory_order_relaxed);
            return std::abs(own() - published_) > step_;
        }
        void publish(std::atomic<std::int64_t>& all, std::int64_t next_step) {
            all.fetch_add(own() - std::exchange(published_, own()), std::memory_order_relaxed);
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
    static std::int64_t mark(std::int64_t limit, Level level) {
        return limit * static_cast<std::int64_t>(level) / 16;
    }
    std::int64_t step_for(std::int64_t limit) const { return limit / 64 / shared_->workers; }
    bool bytes_fit(std::int64_t more, Level level) const {
        return bytes_.total(shared_->bytes) + more <= mark(shared_->bytes_max, level);
    }

    Shared alone_{std::uint64_t{512} << 20, 1};
    Shared* shared_ = &alone_;
    Meter bytes_;
    Meter sockets_;
};

// The bytes that one object holds in a Budget. They are released with the object.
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
    // Changes the amount, even above the limit.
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
