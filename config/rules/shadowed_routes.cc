#include "config/rules/shadowed_routes.h"

#include <algorithm>
#include <string>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/path_pattern.h"

namespace outrider::config {
namespace {

bool host_covers(std::string_view earlier, std::string_view later) {
    if (earlier.empty() || earlier == later) return true;
    // "*.example.com" covers a.example.com and *.a.example.com: both end in ".example.com".
    return earlier.starts_with("*.") && later.size() >= earlier.size() && later.ends_with(earlier.substr(1));
}

const std::string& path_or_prefix(const MatchSettings& match) {
    return match.path.empty() ? match.path_prefix : match.path;
}

bool path_covers(const MatchSettings& earlier, const MatchSettings& later) {
    if (!earlier.path.empty() && later.path.empty()) return false;
    return earlier.path_prefix == "/" ||
           path_matches(earlier.path, earlier.path_prefix, path_or_prefix(later));
}

// Returns the path condition of `match`, with each placeholder replaced by the segment at the same position
// in the path of `other`. For example, if `match` has "/a/{x}" and `other` has "/a/b", the result has "/a/b".
MatchSettings path_within(const MatchSettings& match, const MatchSettings& other) {
    MatchSettings out;
    out.path = with_ids_from(match.path, path_or_prefix(other));
    out.path_prefix = with_ids_from(match.path_prefix, path_or_prefix(other));
    return out;
}

// Returns a match whose path condition selects the paths that both `a` and `b` match, or nullopt if they have
// no path in common.
std::optional<MatchSettings> path_overlap(const MatchSettings& a, const MatchSettings& b, std::size_t& work) {
    if (path_covers(a, b)) return b;
    if (path_covers(b, a)) return a;
    if (count_ids(path_or_prefix(a)) + count_ids(path_or_prefix(b)) == 0) return std::nullopt;

    // "/a/{x}" and "/{y}/b" share "/a/b", although neither covers the other.
    constexpr std::size_t kWorkOfCopies = 10;
    work += kWorkOfCopies;
    MatchSettings narrow_a = path_within(a, b);
    if (path_covers(b, narrow_a)) return narrow_a;
    MatchSettings narrow_b = path_within(b, a);
    if (path_covers(a, narrow_b)) return narrow_b;
    return std::nullopt;
}

bool methods_cover(const MatchSettings& earlier, const MatchSettings& later, std::size_t& work) {
    if (earlier.methods.empty()) return true;
    if (later.methods.empty()) return false;
    work += earlier.methods.size() * later.methods.size();
    return std::all_of(later.methods.begin(), later.methods.end(),
                       [&](const std::string& method) { return contains(earlier.methods, method); });
}

// Returns whether `later` requires every header that `earlier` requires, with the same value.
bool headers_cover(const MatchSettings& earlier, const MatchSettings& later, std::size_t& work) {
    work += earlier.headers.size() * later.headers.size();
    return std::all_of(earlier.headers.begin(), earlier.headers.end(), [&](const HeaderMatch& wanted) {
        return std::any_of(later.headers.begin(), later.headers.end(), [&](const HeaderMatch& other) {
            return other.value == wanted.value && iequals(other.name, wanted.name);
        });
    });
}

}  // namespace

bool shadows(const MatchSettings& earlier, const MatchSettings& later, std::size_t& work) {
    ++work;
    return path_covers(earlier, later) && host_covers(earlier.host, later.host) &&
           methods_cover(earlier, later, work) && headers_cover(earlier, later, work);
}

bool shadows(const MatchSettings& earlier, const MatchSettings& later) {
    std::size_t work = 0;
    return shadows(earlier, later, work);
}

void ShadowSearch::add(const MatchSettings& match) {
    index_.add(static_cast<std::uint32_t>(matches_.size()), match.host, path_or_prefix(match), match.headers);
    matches_.push_back(&match);
}

std::optional<std::size_t> ShadowSearch::first_shadowing(const MatchSettings& later,
                                                         std::size_t& work) const {
    const auto for_each_header = [&](const auto& visit) {
        for (const HeaderMatch& header : later.headers)
            visit(header.name, header.value);
    };
    const std::uint32_t found =
        index_.first(later.host, path_or_prefix(later), for_each_header,
                     [&](std::uint32_t earlier) { return shadows(*matches_[earlier], later, work); });
    return found != RouteIndex::kNone ? std::optional<std::size_t>(found) : std::nullopt;
}

std::optional<MatchSettings> overlap(const MatchSettings& a, const MatchSettings& b, std::size_t& work) {
    work += 1 + a.headers.size() * b.headers.size() + a.methods.size() * b.methods.size();
    if (!host_covers(a.host, b.host) && !host_covers(b.host, a.host)) return std::nullopt;
    for (const HeaderMatch& one : a.headers) {
        for (const HeaderMatch& other : b.headers) {
            if (one.value != other.value && iequals(one.name, other.name)) return std::nullopt;
        }
    }
    const std::optional<MatchSettings> path = path_overlap(a, b, work);
    if (!path) return std::nullopt;

    // If two host patterns overlap, one covers the other. So the narrower pattern is their overlap.
    MatchSettings out{.host = host_covers(a.host, b.host) ? b.host : a.host,
                      .path = path->path,
                      .path_prefix = path->path_prefix,
                      .methods = a.methods.empty() ? b.methods : a.methods,
                      .headers = a.headers};
    out.headers.insert(out.headers.end(), b.headers.begin(), b.headers.end());

    if (b.methods.empty()) return out;
    std::erase_if(out.methods, [&](const std::string& method) { return !contains(b.methods, method); });
    if (out.methods.empty()) return std::nullopt;
    return out;
}

}  // namespace outrider::config
