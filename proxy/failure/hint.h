// Says for each error that outrider generates whose fault it is, and which settings cure it.
//
// Invariant (tests/proxy/failure/outcome_test.cc): every named setting exists, and every error that counts as
// a failed request has advice.
#pragma once

#include <string_view>

#include "proxy/failure/problem.h"

namespace outrider::proxy {

struct Cure {
    std::string_view cause;  // completes "503 by outrider: "
    // Holds keys of the configuration, such as "route.rate_limit.rate", separated by ", ". It is empty only
    // if no setting has a part in the error.
    std::string_view settings{};
    std::string_view advice{};  // for the operator
    // True if the client caused the error, or if the error is a normal step that the client handles.
    bool excused = false;
};

Cure cure_for(Failure failure);

}  // namespace outrider::proxy
