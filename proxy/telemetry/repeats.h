// Finds the requests that reach the application more than once, for `observe_duplicates`. It keeps digests
// and counts, but no request. The digests are XXH3 with a secret seed; they only feed statistics.
//
// A repeat may land on any worker, so all workers share two tables, with a lock for each few buckets:
//   * kDigestsMax digests (1 MiB). A new digest evicts the oldest of its bucket.
//   * kPathsMax paths. A new path evicts the one of its bucket that has the fewest repeats.
#pragma once

#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <mutex>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/time.h"

struct XXH3_state_s;

namespace outrider::proxy {

// Returns a digest of `text` and of all that `earlier` stands for.
std::uint64_t chained_hash(std::uint64_t earlier, std::string_view text);

// Says whether a field identifies the caller, and whether it also varies between one caller's requests.
enum class Credential : std::uint8_t { kNone, kStable, kVarying };
// Each thread remembers the answers, which are costly. `seed` is the process's secret seed.
Credential credential_in(std::string_view field_name, std::uint64_t seed);

// Hashes a body as it passes, however it is cut. Only the first start() allocates.
class BodyHash {
  public:
    void start(std::uint64_t seed);
    void add(std::span<const std::string_view> slices);
    std::uint64_t value() const;

  private:
    std::shared_ptr<XXH3_state_s> state_;
};

// Describes a POST or PATCH that has ended.
struct ObservedRequest {
    std::string_view route;
    std::string_view method;
    std::string_view path;
    bool grpc = false;
    bool has_key = false;
    // Covers the key, or else the content. It is unset if the request cannot be a copy of another.
    std::optional<std::uint64_t> digest{};
    bool succeeded = false;
    Instant began{};
    Instant ended{};
};

struct PathRepeats {
    std::string route;
    std::string method;
    std::string path;  // folded
    bool grpc = false;
    std::uint64_t id = 0;  // hashes the three texts
    std::uint64_t requests = 0;
    std::uint64_t repeats = 0;
    std::uint64_t repeats_with_key = 0;
    std::uint64_t both_succeeded = 0;
};

class RepeatObserver {
  public:
    // A request without a key is a repeat if it begins at most this long after its copy has ended.
    static constexpr Duration kWindow = std::chrono::seconds(10);
    static constexpr std::size_t kDigestsMax = 65536;
    static constexpr std::size_t kPathsMax = 256;

    explicit RepeatObserver(std::uint64_t seed) : seed_(seed) {}

    // Counts the request, and returns whether it is a repeat.
    bool record(const ObservedRequest& request);
    // Returns the paths that have repeats, the one with the most first.
    std::vector<PathRepeats> repeated_paths() const;

  private:
    struct Seen {
        std::uint64_t digest : 63 = 0;
        std::uint64_t succeeded : 1 = 0;
        Instant ended = Instant::min();
    };
    struct alignas(64) Bucket {
        std::array<Seen, 4> seen;
    };
    struct alignas(64) Lock {
        std::mutex mutex;
    };

    // Remembers the request. If it is a repeat, the result says whether an earlier copy has succeeded.
    std::optional<bool> find_copy(const ObservedRequest& request);

    const std::uint64_t seed_;
    std::vector<Bucket> buckets_ = std::vector<Bucket>(kDigestsMax / 4);
    std::array<std::array<PathRepeats, 8>, kPathsMax / 8> paths_;
    mutable std::array<Lock, kPathsMax / 8> locks_;
};

}  // namespace outrider::proxy
