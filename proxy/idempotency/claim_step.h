// Decides what happens to a request after the key store has responded to the claim of its idempotency key.
// IdempotencyLayer carries out the decision. The function reads no clock and does no I/O.
//
//   the key is                  kAtMostOnce and kExactlyOnce   kWebhook           kContent
//   granted                     forward                        forward            forward
//   done, with a response       replay                         replay             replay
//   done, without one           409                            replay a 2xx       409
//   in flight                   409, retry                     503, retry         409, retry
//   unknown                     409                            503, retry         409, retry
//   not available (the store)   as on_store_error says         the same           forward unprotected
//
// kReexecute and kDeduplicated are like kAtMostOnce, except that the store grants a key with an unknown
// outcome.
//
// Invariant: an error response tells the client not to retry only if no response can be stored anymore.
#pragma once

#include <cstdint>
#include <variant>

#include "config/settings/idempotency.h"
#include "filters/filter.h"
#include "filters/idempotency/rules/key_disposition.h"
#include "filters/idempotency/rules/rules.h"
#include "proxy/request/response.h"

namespace outrider::proxy {

using idempotency::KeyPolicy;

// The request is not executed, and its client gets an error.
struct RefuseKey {
    filters::KeyOutcome outcome{};
    Failed failed;
};

// The store has failed, and the request is executed without a claim.
struct ForwardUnprotected {};

using ClaimStep = std::variant<idempotency::Forward, idempotency::Replay, RefuseKey, ForwardUnprotected>;

// `result` must not be Wait.
ClaimStep step_after_claim(const idempotency::ClaimResult& result, KeyPolicy policy,
                           config::OnStoreError on_store_error, Instant now);

}  // namespace outrider::proxy
