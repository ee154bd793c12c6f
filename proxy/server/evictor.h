// Evicts one worker's most expensive requests while the memory budget is nearly used up. base/http/eviction.h
// says what a request costs.
//
// An attacker's requests may be on a different worker from the one that notices the shortage. Each evictor
// therefore publishes its highest cost, and leaves the eviction to another worker whose requests cost much
// more.
#pragma once

#include <atomic>
#include <cstdint>
#include <functional>
#include <optional>
#include <vector>

#include "base/http/eviction.h"
#include "base/uv/loop.h"
#include "proxy/server/idle_evictions.h"
#include "proxy/telemetry/eviction_counts.h"

namespace outrider::proxy {

// The timer pauses the search after one that has not freed enough.
class Evictor final : private Timer {
  public:
    using Candidates = std::vector<http::EvictionCandidate>;

    // `list` returns the candidates of all client connections of `loop`, which must not run after this
    // object's end. `idle_evictions` must outlive this object.
    Evictor(uv::Loop& loop, IdleEvictions& idle_evictions, std::function<Candidates()> list);

    // Call this for each other worker's evictor, before any of the loops runs.
    void add_peer(Evictor& peer) { peers_.push_back(&peer); }

    // Returns how many requests were ended so far. Any thread may call this.
    std::uint64_t evicted() const { return evicted_.load(std::memory_order_relaxed); }

    EvictionCounts recent() { return recent_.counts(loop_.now()); }

  private:
    void on_timeout(Instant) override {}  // the turn's end calls make_room()
    void make_room();
    Candidates rank();
    std::optional<double> highest_cost_of_peers();
    void evict(const http::EvictionCandidate& candidate);

    uv::Loop& loop_;
    IdleEvictions& idle_evictions_;
    const std::function<Candidates()> list_;
    std::vector<Evictor*> peers_;
    std::int64_t bytes_at_pause_ = 0;
    std::size_t evicted_since_trim_ = 0;  // bytes
    RecentEvictions recent_;

    // Other threads use these.
    std::atomic<double> highest_cost_{0};
    std::atomic<Instant> ranked_at_{Instant::min()};
    std::atomic<bool> asked_to_rank_{false};
    std::atomic<std::uint64_t> evicted_{0};
};

}  // namespace outrider::proxy
