#include "control/store/key_range_set.h"

#include <algorithm>
#include <iterator>

namespace outrider::store {

void KeyRangeSet::add_interval(std::string_view begin, std::string_view end) {
    if (end <= begin) return;
    auto next = intervals_.upper_bound(begin);
    if (next != intervals_.begin() && std::prev(next)->second >= begin) --next;
    for (; next != intervals_.end() && next->first <= end; next = intervals_.erase(next)) {
        begin = std::min(begin, next->first);
        end = std::max(end, next->second);
    }
    intervals_.emplace_hint(next, begin, end);
}

void KeyRangeSet::add_from(std::string_view begin) {
    from_ = std::min(begin, from_.value_or(begin));
}

void KeyRangeSet::add_all(const KeyRangeSet& other) {
    keys_.insert(other.keys_.begin(), other.keys_.end());
    for (const auto& [begin, end] : other.intervals_)
        add_interval(begin, end);
    if (other.from_) add_from(*other.from_);
}

bool KeyRangeSet::contains(std::string_view key) const {
    if (keys_.contains(key) || (from_ && key >= *from_)) return true;
    const auto next = intervals_.upper_bound(key);
    return next != intervals_.begin() && key < std::prev(next)->second;
}

}  // namespace outrider::store
