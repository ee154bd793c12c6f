// Decides what the clients of a shared call learn from its response's status and fields. Pure.
#pragma once

#include <cstdint>
#include <string_view>

namespace outrider::policy {

// Says what a second try of a refused call's items can do.
enum class SecondTry : std::uint8_t {
    kMayDouble,  // the server may write partly
    kAtomic,     // nothing is stored twice
    kSafe,       // the route has no effects
};

enum class AfterRefusal : std::uint8_t {
    kShareStatus,  // the status concerns every request
    kSendHalves,   // find the bad item
    kUnknown,      // 502: perhaps stored in part
};

// Takes the response to a call of several requests, whose status is not 2xx.
//
// A 5xx may follow a commit, so only a safe route tries again after a 500. No route tries again after a
// status that blames credentials or load: more calls would only add to that load.
AfterRefusal after_refusal(int status, std::string_view body, SecondTry second_try);

}  // namespace outrider::policy
