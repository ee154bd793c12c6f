#include "control/swim/marks.h"

#include <algorithm>
#include <set>

#include "base/random.h"

namespace outrider::swim {
namespace {

// A mark is remembered this long after it has ended.
constexpr Duration kKeptLonger = std::chrono::hours(1);

// Returns true if the member that created the mark `later` already knew the mark `earlier`, or if both are
// the same mark.
bool has_seen(const EndpointMark& later, const EndpointMark& earlier) {
    const EndpointMark::Version version = earlier.versions.front();
    return later.endpoint == earlier.endpoint &&
           std::any_of(later.versions.begin(), later.versions.end(), [&](const EndpointMark::Version& seen) {
               return seen.author == version.author && seen.count >= version.count;
           });
}

}  // namespace

EndpointMark Marks::successor(EndpointMark mark) const {
    mark.kept_until = mark.until + kKeptLonger;

    std::vector<EndpointMark::Version> seen;     // the marks being replaced
    std::vector<EndpointMark::Version> history;  // what their authors had seen
    for (const EndpointMark& old : marks_) {
        if (old.endpoint != mark.endpoint) continue;
        mark.kept_until = std::max(mark.kept_until, old.kept_until);
        seen.push_back(old.versions.front());
        history.insert(history.end(), old.versions.begin() + 1, old.versions.end());
    }

    // Put the most recent versions first. If the version vector fills up, the oldest ones are then left out.
    std::stable_sort(history.begin(), history.end(),
                     [](const auto& a, const auto& b) { return a.count > b.count; });
    seen.insert(seen.end(), history.begin(), history.end());
    for (const EndpointMark::Version& version : seen) {
        const bool has_author =
            std::any_of(mark.versions.begin(), mark.versions.end(),
                        [&](const auto& other) { return other.author == version.author; });
        if (!has_author && mark.versions.size() < kAuthorsMax) mark.versions.push_back(version);
    }
    return mark;
}

bool Marks::take(const EndpointMark& mark, Instant now) {
    if (mark.kept_until <= now) return false;
    if (std::any_of(marks_.begin(), marks_.end(),
                    [&](const EndpointMark& known) { return has_seen(known, mark); }))
        return false;

    std::erase_if(marks_, [&](const EndpointMark& known) { return has_seen(mark, known); });
    if (marks_.size() == kMarksMax) return false;
    marks_.push_back(mark);
    return true;
}

void Marks::forget_old(Instant now) {
    std::erase_if(marks_, [&](const EndpointMark& mark) { return mark.kept_until <= now; });
}

std::vector<std::string> Marks::avoided(Instant now) const {
    std::set<std::pair<std::uint64_t, std::string_view>> by_age;
    for (const EndpointMark& mark : marks_) {
        if (mark.avoid && now < mark.until) by_age.emplace(mark.versions.front().count, mark.endpoint);
    }
    std::vector<std::string> out;
    for (const auto& [count, endpoint] : by_age)
        out.emplace_back(endpoint);
    return out;
}

std::uint64_t Marks::digest() const {
    std::uint64_t out = 0;
    for (const EndpointMark& mark : marks_)
        out ^= mix64(mark.versions.front().author + mark.versions.front().count);
    return out;
}

}  // namespace outrider::swim
