// Holds the shared state of one sim_proxy seed: virtual time, randomness, the trace and the first violation.
//
// Invariants:
//   * events run in time order, and events with equal times run in the order of their after() calls
//   * at most one World exists, because the replaced system calls (system.cc) must find it
//   * everything that an event refers to lives until the last call of step()
#pragma once

#include <cstddef>
#include <cstdint>
#include <functional>
#include <initializer_list>
#include <map>
#include <optional>
#include <string>
#include <string_view>
#include <utility>

#include <fmt/format.h>

#include "base/random.h"
#include "base/time.h"

namespace outrider::sim_proxy {

// Draws the random choices of a simulation.
class Dice : public Random {
  public:
    using Random::Random;
    bool chance(double probability) { return unit() < probability; }
    Duration between(Duration low, Duration high) { return uniform(low, high, *this); }
    template <typename T>
    T one_of(std::initializer_list<T> values) {
        return values.begin()[below(values.size())];
    }
};

class World {
  public:
    World(std::uint64_t seed, bool tracing);
    ~World();
    World(const World&) = delete;
    World& operator=(const World&) = delete;
    static World* current();  // null between seeds

    Instant now() const { return now_; }
    Dice& dice() { return dice_; }
    void after(Duration delay, std::function<void()> event) {
        events_.emplace(now_ + delay, std::move(event));
    }

    // Runs the next event. Returns false if none is due by `limit`.
    bool step(Instant limit);

    // Adds the bytes and the time to the digest, by which --twice compares two runs.
    void observe(std::string_view bytes);
    std::uint64_t digest() const { return digest_; }

    bool tracing() const { return tracing_; }
    template <typename... Args>
    void trace(fmt::format_string<Args...> format, Args&&... args) const {
        if (tracing_) print(fmt::format(format, std::forward<Args>(args)...));
    }

    // Records a violated invariant. Only the first one is kept.
    void violate(std::string sentence);
    const std::optional<std::string>& violation() const { return violation_; }

  private:
    void print(const std::string& line) const;

    Dice dice_;
    const bool tracing_;
    Instant now_{std::chrono::seconds(1)};
    std::multimap<Instant, std::function<void()>> events_;
    std::uint64_t digest_ = 0;
    std::optional<std::string> violation_;
};

}  // namespace outrider::sim_proxy
