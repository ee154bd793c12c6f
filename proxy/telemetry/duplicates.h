// Implements `observe_duplicates`: it counts the requests that reach the service more than once, and records
// why. proxy/reports/duplicates_report.cc shows the result. Only digests, counts and names are kept. The
// digests are XXH3 with a secret seed, and serve only for statistics.
//
// A *duplicate* has the same idempotency key or the same content as an earlier
// request. An *unblocked duplicate* ("repeats" in the admin API) is one that reached the service.
// Content-based deduplication (mode = "content") blocks duplicates that have no key, if it can tell which
// user sent them.
//
// A duplicate may arrive at any worker, so all workers share three tables, with one lock for every few
// buckets:
//   * kDigestsMax digests of keys and of whole requests (1 MiB). A new one evicts the oldest of its bucket.
//   * kSimilarMax requests by their content alone (512 KiB). A new one evicts the request in its slot.
//   * kPathsMax paths. A new path evicts the one of its bucket that has the fewest duplicates.
// A fourth table needs no lock. It holds a digest of the last write of each of a few thousand senders.
#pragma once

#include <array>
#include <atomic>
#include <bitset>
#include <cstddef>
#include <cstdint>
#include <map>
#include <mutex>
#include <optional>
#include <set>
#include <span>
#include <string>
#include <string_view>
#include <vector>

#include "base/time.h"

namespace outrider::proxy {

// Hashes `text` with the digest `earlier` as its seed, so that the result covers both.
std::uint64_t chained_hash(std::uint64_t earlier, std::string_view text);

// Says why content-based deduplication lets a duplicate pass, or would let it pass.
enum class PassReason : std::uint8_t {
    kNone,
    // The request has no cookie or credential that identifies its sender.
    kNoEndUser,
    // The body is larger than max_request.
    kTooLarge,
    // A header differs from the first request's.
    kFieldDiffers,
    // The store of keys did not work.
    kStoreFailed,
    // The first response changed the cookie that identifies the sender.
    kCookieChanged,
    // The first request got an error response.
    kFirstFailed,
    // The sender made another write between the two requests.
    kOtherWrite,
    kCount
};

struct ObservedField {
    std::string_view name;
    std::uint64_t digest = 0;  // of name and value
};

// Describes a write that has ended. The views need to be valid only during DuplicateObserver::record().
struct ObservedRequest {
    std::string_view route;
    std::string_view method;
    std::string_view path;
    bool grpc = false;
    bool content_mode = false;
    bool stopped = false;  // see filters::is_stopped_duplicate()

    // Both digests are unset unless the service got the request. `content` covers the sender, the target and
    // the body, but not `fields`.
    std::optional<std::uint64_t> key{};
    std::optional<std::uint64_t> content{};

    // The header that carried `key`, if the route did not use that key. Otherwise empty.
    std::string_view unused_key_header{};

    // This digest identifies the sender. It is valid only if `content` is set.
    std::uint64_t sender = 0;

    std::span<const ObservedField> fields{};

    // If this request turns out to be a duplicate, content-based deduplication lets it pass for this reason.
    PassReason reason = PassReason::kNone;

    std::string_view cookies{};    // the Cookie header
    std::string_view body_ends{};  // see BodyHash::ends()
    bool succeeded = false;
    bool failed = false;  // by the service's response

    // The service's response says that the request had no effect, as a 401 or a 404 does. The client is
    // expected to send it again, so it is not remembered, and a later request is not its duplicate.
    bool declined = false;

    Instant began{};
    Instant ended{};

    // A request without a key counts as a duplicate if it begins at most this long after an identical request
    // has ended.
    Duration ttl = std::chrono::seconds(10);
};

// Holds the counts for one route, method and folded path (folded_path.h).
struct PathDuplicates {
    // `differing_fields` and `cookies` each hold at most this many names.
    static constexpr std::size_t kNamesMax = 64;

    std::string route;
    std::string method;
    std::string path;  // folded
    bool grpc = false;
    bool content_mode = false;
    bool many_operations = false;  // GraphQL or JSON-RPC

    // This is true if the last segment of a duplicate's path was folded but may be a word, as in
    // /account/2fa.
    bool id_may_be_word = false;

    std::uint64_t id = 0;  // hashes route, method and path
    std::uint64_t requests = 0;

    // Counts the duplicates that Outrider blocked.
    std::uint64_t stopped = 0;

    // Counts the requests with the same content but a new key. They do not count in `duplicates`, because a
    // new key declares a new request.
    std::uint64_t under_new_key = 0;

    std::uint64_t duplicates = 0;
    std::uint64_t duplicates_with_key = 0;

    // Counts the retries whose idempotency key the route did not use. A retry that follows an error response
    // is left out, because it is expected to reach the service again.
    std::uint64_t unprotected_retries = 0;

    // The header of the most recent duplicate whose idempotency key the route did not use, or empty.
    std::string unused_key_header{};

    // Counts the unblocked duplicates that succeeded although an earlier identical request had succeeded too.
    std::uint64_t both_succeeded = 0;

    // Counts the requests that followed three equal and successful ones in a row.
    std::uint64_t in_series = 0;

    std::array<std::uint64_t, static_cast<std::size_t>(PassReason::kCount)> keyless_duplicates{};

    // Counts how often each header differed between duplicates. The names are in lower case.
    std::map<std::string, std::uint64_t> differing_fields{};

    // Holds the names of the cookies that the unblocked duplicates carried.
    std::set<std::string> cookies{};

    // Returns how many duplicates without a key have passed for `reason`.
    std::uint64_t passed(PassReason reason) const {
        return keyless_duplicates[static_cast<std::size_t>(reason)];
    }

    std::uint64_t all_duplicates() const { return duplicates + stopped + under_new_key; }

    // Returns true if equal requests are normal at this path, as in polling.
    bool is_polled() const;
};

// All functions are thread-safe.
class DuplicateObserver {
  public:
    static constexpr std::size_t kDigestsMax = 65536;
    static constexpr std::size_t kSimilarMax = 8192;
    static constexpr std::size_t kPathsMax = 256;

    explicit DuplicateObserver(std::uint64_t seed) : seed_(seed) {}

    // Counts the request, and returns whether it is an unblocked duplicate.
    bool record(const ObservedRequest& request);

    // Returns all paths, the one with the most unblocked duplicates first.
    std::vector<PathDuplicates> paths() const;

  private:
    // Remembers the last request with one digest.
    struct Seen {
        std::uint64_t digest : 60 = 0;
        std::uint64_t succeeded : 1 = 0;
        std::uint64_t failed : 1 = 0;
        std::uint64_t series : 2 = 0;  // earlier successes in a row
        Instant ended = Instant::min();
    };

    struct alignas(64) Bucket {
        std::array<Seen, 4> seen;
    };

    // This is a Bloom filter of a request's headers. With 20 headers, it misses about one differing header in
    // 200.
    class FieldSet {
      public:
        void add(const ObservedField& field);
        bool has(const ObservedField& field) const;
        friend bool operator==(const FieldSet&, const FieldSet&) = default;

      private:
        std::bitset<256> bits_;
    };

    // Remembers the last request with one content, so that a duplicate with other headers or another key is
    // recognized.
    struct alignas(64) Similar {
        std::uint64_t content = 0;
        std::uint64_t whole = 0;  // covers the key or headers
        Instant ended = Instant::min();
        FieldSet fields{};
        bool has_key = false;
        bool succeeded = false;
    };

    struct alignas(64) Lock {
        std::mutex mutex;
    };

    // Describes the earlier requests that have the same digest as a new request.
    struct EqualRequests {
        bool in_ttl = false;
        bool succeeded = false;

        // This is true if the last equal request had ended before the new request began.
        bool ended = false;

        bool failed = false;

        // Counts the successes in a row that the new request follows.
        unsigned series = 0;
    };

    // These two record the request in their table unless it was declined, and return what that table knew
    // about earlier matching requests.
    EqualRequests find_equal(const ObservedRequest& request);
    std::optional<Similar> find_similar(const ObservedRequest& request);

    // Records the request as its sender's last write. Returns true if the previous write is known
    // and was different.
    bool follows_other_write(const ObservedRequest& request);

    // Finds or creates the path's row. The caller must hold the lock of the bucket for `id`.
    PathDuplicates& row_of(std::uint64_t id, const ObservedRequest& request, std::string_view folded_path);

    const std::uint64_t seed_;
    std::vector<Bucket> buckets_ = std::vector<Bucket>(kDigestsMax / 4);
    std::vector<Similar> similar_ = std::vector<Similar>(kSimilarMax);

    // Each entry has the upper half of a sender's digest, and the lower half of a request's.
    std::array<std::atomic<std::uint64_t>, 4096> last_writes_{};

    std::array<std::array<PathDuplicates, 8>, kPathsMax / 8> paths_;
    mutable std::array<Lock, kPathsMax / 8> locks_;
};

}  // namespace outrider::proxy
