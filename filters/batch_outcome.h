// Says whether a request on a route with [route.batch] shared an upstream call with other requests, or why it
// was sent alone.
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <cstdint>
#include <iterator>
#include <string_view>

namespace outrider::filters {

// kBatchOutcomes explains each value.
enum class BatchOutcome : std::uint8_t {
    kShared,
    kLone,
    kDiffers,
    kUnproven,
    kUnsplittable,
    kSession,
    kRequest,
    kQuery,
    kKey,
    kEncoding,
    kBody,
    kTimestamp,
    kTooLarge,
    kFull
};

struct BatchOutcomeText {
    // Names the outcome in metrics.
    std::string_view label;

    // Tells an operator why the request was sent alone.
    std::string_view reason;
};

// The rows are in the order of the enum.
inline constexpr BatchOutcomeText kBatchOutcomes[] = {
    {"shared", ""},
    {"lone", "no other request was waiting"},
    {"differs",
     "concurrent requests differed in the client's address, a header, the path, the query or the rest of the "
     "body; if the service does not use the address, set headers.request.remove = [\"X-Forwarded-For\", "
     "\"X-Real-IP\", \"Forwarded\"] on the route"},
    {"unproven",
     "no request with this path, query and rest of the body had received a 2xx yet; if a parameter differs "
     "in "
     "each request, see batch.ignore_query"},
    {"unsplittable", "the server has sent a 2xx for this path and query that batch.format cannot split"},
    {"session",
     "the server gives cookies or tokens to anonymous clients, and a shared call cannot tell whose they are; "
     "see batch.envelope"},
    {"request", "the method, the content type or connection-based authentication does not allow batching"},
    {"query", "batch.queries does not list the query, or batch.format does not allow a query"},
    {"key",
     "the request has an idempotency key, and either the service needs that key or the route is neither safe "
     "nor atomic"},
    {"encoding", "the body has a digest or a range, or is not gzip or deflate within batch.max_bytes"},
    {"body", "the body does not match batch.format"},
    {"timestamp", "a point has no timestamp, and the precision is too coarse to give each request its own"},
    {"too_large", "the request exceeds batch.max_items or batch.max_bytes, or has over 8 KiB of headers"},
    {"full", "too many requests or bytes were already waiting"}};
static_assert(std::size(kBatchOutcomes) == static_cast<std::size_t>(BatchOutcome::kFull) + 1);

}  // namespace outrider::filters
