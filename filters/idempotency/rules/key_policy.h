// Says what each policy does with an idempotency key. proxy/idempotency/request_policy.h derives a request's
// policy from the settings. docs/idempotency.md shows this table to users.
#pragma once

#include <chrono>
#include <cstdint>

#include "filters/idempotency/rules/rules.h"

namespace outrider::idempotency {

enum class KeyPolicy : std::uint8_t {
    kAtMostOnce,
    kReexecute,
    kDeduplicated,
    kExactlyOnce,
    kWebhook,
    kContent
};

struct PolicyRules {
    enum OnServerError : std::uint8_t { kReplay, kLeaveUnknown, kAskMark, kFreeKey };
    enum OnWait : std::uint8_t { kUnclaim, kKeepClaim };

    OnLostOwner on_lost_owner;
    OnServerError on_server_error;

    // The lease is short for policies that allow two attempts to overlap. The lease of a killed sidecar then
    // expires within a retry's default wait_timeout, so the retry does not get a 409, which makes most
    // clients give up. schema.sql contains the same value.
    std::chrono::seconds lease;

    // This applies to an owner that is still waiting to be sent; see claim_state.h.
    OnWait on_wait;
};

constexpr PolicyRules rules_of(KeyPolicy policy) {
    using namespace std::chrono_literals;
    using enum PolicyRules::OnServerError;
    using enum PolicyRules::OnWait;
    // clang-format off
    switch (policy) {
        //                                     a lost owner                a 5xx          lease a wait
        case KeyPolicy::kAtMostOnce:   return {OnLostOwner::kReject,       kReplay,       20s,  kUnclaim};
        case KeyPolicy::kReexecute:    return {OnLostOwner::kReexecute,    kReplay,       20s,  kUnclaim};
        case KeyPolicy::kDeduplicated: return {OnLostOwner::kDeduplicated, kLeaveUnknown, 5s,   kKeepClaim};
        case KeyPolicy::kExactlyOnce:  return {OnLostOwner::kExactlyOnce,  kAskMark,      5s,   kKeepClaim};
        case KeyPolicy::kWebhook:      return {OnLostOwner::kRelease,      kFreeKey,      20s,  kUnclaim};
        case KeyPolicy::kContent:      return {OnLostOwner::kRelease,      kFreeKey,      20s,  kKeepClaim};
    }
    // clang-format on
    return {};
}

}  // namespace outrider::idempotency
