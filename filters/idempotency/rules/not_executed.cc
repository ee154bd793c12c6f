#include "filters/idempotency/rules/not_executed.h"

#include <algorithm>

namespace outrider::idempotency {

bool lists_status(std::span<const std::string> not_executed, int status, bool retry_after) {
    const std::string number = std::to_string(status);
    const std::string whole_class = number.substr(0, 1) + "xx";
    const std::string with_field = number + "+retry-after";
    return std::any_of(not_executed.begin(), not_executed.end(), [&](const std::string& entry) {
        return entry == number || entry == whole_class || (retry_after && entry == with_field);
    });
}

}  // namespace outrider::idempotency
