// The facts that are stored with a key or a response, besides the state that every key has (rules.h). Stores
// keep them as opaque bytes, in the protobuf messages of proto/facts.proto, so a new fact needs no new
// storage format.
#pragma once

#include <cstddef>
#include <cstdint>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "base/time.h"
#include "filters/idempotency/rules/digest.h"

namespace outrider::idempotency {

// Names something that only one key may hold at a time; see slots.h.
using Slot = std::uint64_t;

// Says whether an operator must look at a key with a stored 5xx. These values are stored.
enum class Review : std::uint8_t {
    kNone,
    kOnRetry,  // see Completion::grpc_server_error
    kNeeded,   // a retry was blocked
    kDone,     // resolved as executed
};

// Few keys have any of these facts, so the others do not pay for their memory.
struct RareFacts {
    // While keys move to another store, each has an "original" in the new store, and a "copy" in the previous
    // one (stores/move/two_store_client.h). Each has the other's id here. A copy also says whether the
    // service marks its original, as on an exactly-once route.
    std::optional<Digest> copy{};
    std::optional<Digest> original{};
    bool original_is_marked = false;

    // This is the upload_head_digest() (key.h) of a request whose fingerprint covers only the body's start.
    std::optional<Digest> upload_head{};

    // This is the digest of the cookies that the key's id leaves out, on a route that compares them, or 0.
    std::uint64_t cookies = 0;

    // This is the target_digest() (redirects.h) of the Location of a stored 301, or 0.
    std::uint64_t moved_to = 0;

    // This is the digest of the lookup that found the request absent before its first attempt, or 0
    // (filters/idempotency/lookup_rules.h). The next three facts exist only on a route with a lookup.
    std::uint64_t lookup = 0;

    // The attempt ended this long after its claim, without a response or with a 5xx. It is 0 if the owner
    // has not said so.
    Duration ended_after{};

    // This many earlier attempts have got a 5xx.
    std::uint32_t error_repeats = 0;

    // The lookup has found the request, and this claim only records that.
    bool found = false;

    // Only a route with enforce = false has written the key.
    bool trial = false;

    // These are the values that the route's `record` names (stores/recorded_values.h). Only a key with an
    // unknown outcome or a 5xx has them.
    std::string recorded{};

    // An operator resolved the key as executed this long after its claim. It is 0 if none has.
    std::chrono::milliseconds resolved_after{};

    // These are the encoded facts that a later release has added.
    std::string unknown{};

    friend bool operator==(const RareFacts&, const RareFacts&) = default;
};

struct KeyFacts {
    // The encoded facts of a key have at most this size.
    static constexpr std::size_t kBytesMax = 2048;

    // These two are digests of the request's headers (filters/idempotency/header_digests.h). 0 equals every
    // other digest. `sender` covers the headers that may identify the caller, although they are not among its
    // credentials. `headers` covers all that a client can correct after a rejection.
    std::uint64_t sender = 0;
    std::uint32_t headers = 0;

    // Both digests follow this version of the table of headers (filters/field_kinds.h).
    std::uint8_t field_table = 0;

    Review review = Review::kNone;

    // The request is a gRPC or gRPC-Web call.
    bool grpc = false;

    // The stored redirect leads to what the request has created; see redirects.h.
    bool redirects_to_result = false;

    // This is a Bloom filter of the headers that `sender` covers. It tells an operator which one differs.
    std::uint64_t sender_fields = 0;

    // This is 0 unless the key is exclusive (slots.h).
    Slot wide_slot = 0;

    // The response was recorded this long after the claim. It is 0 without one, and in an earlier release's
    // key.
    std::chrono::milliseconds responded_after{};

    // Null stands for RareFacts{}.
    std::shared_ptr<const RareFacts> rare_facts{};

    const RareFacts& rare() const;
    void set_rare(RareFacts facts);

    // Returns the memory that the facts allocate.
    std::size_t bytes() const;

    friend bool operator==(const KeyFacts& a, const KeyFacts& b);
};

// Identifies the whole body of an upload; upload_digest.h computes it.
struct UploadDigest {
    static constexpr std::uint64_t kWhole = UINT64_MAX;

    Digest digest;

    // A service can respond before an upload ends. The digest then covers only this much of the content.
    std::uint64_t content_bytes = kWhole;

    friend bool operator==(const UploadDigest&, const UploadDigest&) = default;
};

// Names the only client that may get a response; see filters/idempotency/content_copies.h.
struct Recipient {
    Digest address;

    // The client disconnected before it got the response.
    bool left = false;

    friend bool operator==(const Recipient&, const Recipient&) = default;
};

// These facts say who may get a response. They are encrypted with it (stores/response_codec.h).
struct ResponseFacts {
    std::optional<UploadDigest> upload{};
    std::optional<Recipient> recipient{};

    // This is the guest_digest() (filters/idempotency/guests.h) of the only client that may get the response.
    std::optional<Digest> guest{};

    friend bool operator==(const ResponseFacts&, const ResponseFacts&) = default;
};

// Holds pairs of a name, such as "json:/reference", and a value.
using RecordedValues = std::vector<std::pair<std::string, std::string>>;

std::string encode_facts(const RecordedValues& values);
std::string encode_facts(const KeyFacts& facts);
std::string encode_facts(const ResponseFacts& facts);

// These return nullopt for malformed bytes.
std::optional<RecordedValues> decode_recorded_values(std::string_view bytes);
std::optional<KeyFacts> decode_key_facts(std::string_view bytes);
std::optional<ResponseFacts> decode_response_facts(std::string_view bytes);

}  // namespace outrider::idempotency
