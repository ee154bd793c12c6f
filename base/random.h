// A small pseudo-random generator for load balancing, jitter and sampling.
//
// The algorithm is xoshiro256** 1.0 by David Blackman and Sebastiano Vigna (public domain, prng.di.unimi.it).
// As its authors advise, splitmix64 expands the seed into the state, so even 0 is a good seed.
//
// One seed gives the same sequence on every machine and build, so a failed simulation can be replayed.
// Production code gets its seeds from uv::random_seed().
//
// The output is predictable, so never use it for a secret or a token. A generator is not thread-safe: give
// each worker its own.
#pragma once

#include <array>
#include <bit>
#include <cstdint>

#include "base/time.h"

namespace outrider {

// Spreads every bit of `x` over the whole word, as splitmix64 does. The function is a bijection, and maps
// 0 to 0.
inline constexpr std::uint64_t mix64(std::uint64_t x) {
    x = (x ^ (x >> 30)) * 0xbf58476d1ce4e5b9ULL;
    x = (x ^ (x >> 27)) * 0x94d049bb133111ebULL;
    return x ^ (x >> 31);
}

// Returns the upper 64 bits of a * b. That maps a uniformly random `a` to [0, b), with a bias of at most b /
// 2^64. See Lemire, "Fast random integer generation in an interval"; the rejection step is left out.
inline constexpr std::uint64_t scale64(std::uint64_t a, std::uint64_t b) {
    __extension__ using Wide = unsigned __int128;
    return static_cast<std::uint64_t>((static_cast<Wide>(a) * b) >> 64);
}

class Random {
  public:
    explicit constexpr Random(std::uint64_t seed) {
        for (std::uint64_t& word : state_) {
            seed += 0x9e3779b97f4a7c15ULL;
            word = mix64(seed);
        }
    }

    // Returns 64 random bits.
    constexpr std::uint64_t next() {
        const std::uint64_t result = std::rotl(state_[1] * 5, 7) * 9;
        const std::uint64_t shifted = state_[1] << 17;
        state_[2] ^= state_[0];
        state_[3] ^= state_[1];
        state_[1] ^= state_[2];
        state_[0] ^= state_[3];
        state_[2] ^= shifted;
        state_[3] = std::rotl(state_[3], 45);
        return result;
    }

    // Returns a uniformly distributed number in [0, bound), or 0 if `bound` is 0.
    constexpr std::uint64_t below(std::uint64_t bound) { return scale64(next(), bound); }

    // Returns a uniformly distributed number in [0, 1), with 53 random bits.
    constexpr double unit() { return static_cast<double>(next() >> 11) * 0x1.0p-53; }

  private:
    std::array<std::uint64_t, 4> state_{};
};

// Returns a uniformly distributed duration in [low, high].
inline Duration uniform(Duration low, Duration high, Random& random) {
    const auto spread = static_cast<std::uint64_t>((high - low).count());
    return low + Duration(static_cast<Duration::rep>(random.below(spread + 1)));
}

}  // namespace outrider
