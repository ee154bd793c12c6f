// Decides what follows from a lookup: the GET with which Outrider asks the service whether a request took
// effect (docs/lookup.md). proxy/idempotency/key_lookup.h carries the decisions out.
//
// This code is pure.
//
// A lookup is only as good as its settings, so it must first be "proven" on ordinary requests: each is absent
// before its POST, and found after its success. One contradiction turns the lookup off.
//
// Invariants
//   * A request is executed again only if it was absent before its first attempt, and in a GET that was sent
//     at least `after` since that attempt ended.
//   * An answer that is not clearly "found" or "absent" neither proves, contradicts nor decides anything.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/time.h"

namespace outrider::filters {

// ---- Questions and answers --------------------------------------------------------------------------------

// The response to a lookup is unclear if it is larger than this.
inline constexpr std::size_t kLookupBodyMax = 1 << 20;

// Returns true if a request's value may fill a placeholder. An empty value or ".." could list the orders of
// everyone, and a service may trim or escape other characters, and then not find what it has stored.
bool is_lookup_value(std::string_view value);

// Holds a route's lookup, with the values of one request filled in.
struct LookupQuestion {
    std::string target;
    std::optional<std::string> list{};
    std::vector<std::pair<std::string, std::string>> match{};  // JSON pointer, text
};

struct LookupAnswer {
    enum class Kind : std::uint8_t {
        kUnclear,
        kDenied,  // 401 or 403
        kAbsent,
        kFound,
    };
    Kind kind = Kind::kUnclear;

    // With kFound, this is the document. Otherwise it completes "the GET ...", and quotes no value.
    std::string text{};
};

LookupAnswer read_answer(const LookupQuestion& question, int status, std::string_view body);

// ---- The proof --------------------------------------------------------------------------------------------

// Describes the response to a successful POST, so that a document can stand in for a lost one.
struct ResponseShape {
    enum class Body : std::uint8_t { kOther, kEmpty, kObject };

    std::uint16_t status = 0;
    Body body = Body::kOther;

    // These are the object's names, sorted, and spelled as in JSON.
    std::vector<std::string> members{};
    friend bool operator==(const ResponseShape&, const ResponseShape&) = default;
};

// `body` is nullopt if it was too large to keep.
ResponseShape shape_of(int status, std::optional<std::string_view> body);

// Returns the body of a response with this shape, or nullopt if `document` lacks a part of it.
std::optional<std::string> body_from(const ResponseShape& shape, std::string_view document);

// Returns how a POST's status, and the answer right after it, contradict the lookup, or an empty string.
std::string contradiction_in(int status, const LookupAnswer& answer);

// This is what the sidecars share about one lookup.
struct Proof {
    static constexpr Duration kOffFor = std::chrono::hours(1);

    // The lookup is proven if it has a shape. A contradiction removes the shape.
    std::optional<ResponseShape> shape{};

    std::int64_t off_until = 0;  // seconds since 1970
    std::string contradiction{};

    bool is_off(WallTime now) const { return now.unix_seconds() < off_until; }
    friend bool operator==(const Proof&, const Proof&) = default;
};

// The later contradiction wins. Otherwise the stored shape does, unless `own_is_newer` or there is none.
Proof merged(const Proof& own, const Proof& stored, bool own_is_newer);

// ---- A blocked retry --------------------------------------------------------------------------------------

enum class Standing : std::uint8_t {
    kUnread,    // the store may know more
    kUnproven,  // or contradicted since the attempt
    kProven,
};

// Describes a retry whose key has an unknown outcome or a stored 5xx.
struct BlockedRetry {
    Standing standing = Standing::kUnread;

    // This same question had the answer "absent" before the first attempt.
    bool was_absent = false;

    // This is the answer to a GET that was sent while the key had its present version.
    std::optional<LookupAnswer::Kind> answer{};

    // That GET was sent this long after the attempt had ended.
    Duration age{};

    std::optional<Duration> after{};

    // If the key has a 5xx, this counts the earlier ones.
    std::uint32_t error_repeats = 0;

    bool time_is_up = false;
};

enum class LookupStep : std::uint8_t {
    kAsUsual,  // as on a route without a lookup
    kAsk,
    kWait,     // and read the key again
    kFinish,   // the key is done
    kExecute,  // the retry
    kGiveUp,   // with 503
};

LookupStep next_lookup_step(const BlockedRetry& retry);

}  // namespace outrider::filters
