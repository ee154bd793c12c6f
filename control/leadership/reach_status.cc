#include "control/leadership/reach_status.h"

#include <xxhash.h>

#include "base/contains.h"

namespace outrider::leadership {

void MemberSet::insert(std::string_view member) {
    if (hashes.size() < kSizeMax) hashes.push_back(XXH32(member.data(), member.size(), 0));
}

bool MemberSet::contains(std::string_view member) const {
    return outrider::contains(hashes, XXH32(member.data(), member.size(), 0));
}

}  // namespace outrider::leadership
