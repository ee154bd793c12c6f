// Tells from a response's status whether its request can have taken effect. Pure.
#pragma once

#include <span>
#include <string>

namespace outrider::idempotency {

// True if a route's not_executed has this status of HTTP: as "429", as "4xx", or as "503+retry-after" for a
// response that has the field Retry-After.
bool lists_status(std::span<const std::string> not_executed, int status, bool retry_after);

// True for a status that blames the request. A 408 may come after an effect, because frameworks send it
// when a handler is slow. A 409 may say that the operation exists already.
inline bool is_rejection(int status) {
    return status / 100 == 4 && status != 408 && status != 409;
}

}  // namespace outrider::idempotency
