#include "control/leadership/reach_status.h"

#include <algorithm>

#include <xxhash.h>

namespace outrider::leadership {

void MemberSet::insert(std::string_view member) {
    if (hashes.size() < kSizeMax) hashes.push_back(XXH32(member.data(), member.size(), 0));
}

bool MemberSet::contains(std::string_view member) const {
    return std::count(hashes.begin(), hashes.end(), XXH32(member.data(), member.size(), 0)) != 0;
}

}  // namespace outrider::leadership
