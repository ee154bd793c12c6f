// Decides what happens to the requests of a batch when the upstream rejects the batched call.
//
// This code is pure: it reads no clock and touches no socket.
#pragma once

#include <cstdint>
#include <string_view>

namespace outrider::filters {

// Says what could happen if the items of a refused call were sent again. The route's settings `safe` and
// batch.atomic decide.
enum class SecondTry : std::uint8_t {
    kMayDouble,  // items may be stored twice
    kAtomic,     // nothing is stored twice
    kSafe,       // the route has no effects
};

enum class AfterRefusal : std::uint8_t {
    // Every client gets the status of the call, which does not blame a single item. No idempotency key
    // stores that status (key_disposition.h).
    kShareStatus,

    // Each half of the call is sent again, to isolate the bad item.
    kSendHalves,

    // Every client gets 502, because some items may have been stored.
    kUnknown,
};

// Returns what to do after a call of several requests has got a status other than 2xx. `body` is that
// response's body, in which some errors of ClickHouse are recognised.
//
// A 5xx may follow a commit, so only a safe route sends the halves after an unexplained 500. No route does so
// after a status such as 401, 429 or 503, where more calls would only add load.
AfterRefusal after_refusal(int status, std::string_view body, SecondTry second_try);

}  // namespace outrider::filters
