// Derives the idempotency policy for one request from its route's settings. The route must have
// [route.idempotency].
#pragma once

#include <algorithm>
#include <string_view>

#include "base/contains.h"
#include "config/settings/late_response.h"
#include "config/settings/route.h"
#include "filters/idempotency/rules/key_policy.h"

namespace outrider::proxy {

struct KeyTraits {
    bool from_content = false;  // the request is the key
    bool deduplicated = false;  // see Request::deduplicated
};

inline idempotency::KeyPolicy key_policy_of(const config::RouteSettings& route, std::string_view method,
                                            KeyTraits key) {
    using enum idempotency::KeyPolicy;
    const config::IdempotencySettings& keys = *route.idempotency;
    if (key.from_content) return kContent;
    if (keys.webhook()) return kWebhook;
    // The handler of a method that is not in `methods` might not call outrider.mark(). With kExactlyOnce, a
    // retry would then execute it again.
    if (keys.on_unknown == config::OnUnknown::kExactlyOnce)
        return contains(keys.methods, method) ? kExactlyOnce : kAtMostOnce;
    if (keys.on_unknown == config::OnUnknown::kReject) return kAtMostOnce;
    return key.deduplicated ? kDeduplicated : kReexecute;
}

// Joins the rules of `policy` with the route's times, for the store.
inline idempotency::IdempotencyPolicy claim_terms(const config::RouteSettings& route,
                                                  idempotency::KeyPolicy policy) {
    const config::IdempotencySettings& keys = *route.idempotency;
    const bool from_content = policy == idempotency::KeyPolicy::kContent;
    return {.ttl = from_content ? keys.ttl : keys.key_ttl(),
            .attempt = route.timeout_or_default() + config::kLateResponseTime,
            .lease = rules_of(policy).lease,
            .in_flight = keys.in_flight,
            .wait_timeout = std::min(keys.wait_timeout, route.timeout_or_default()),
            .on_lost_owner = rules_of(policy).on_lost_owner,
            .ttl_from_response = from_content};
}

}  // namespace outrider::proxy
