#include "base/uv/name_search.h"

#include <algorithm>
#include <utility>

#include "base/bytes.h"

namespace outrider::uv {
namespace {

constexpr std::size_t kDottedNameMax = 254;  // with a trailing dot
constexpr std::size_t kLabelMax = 63;
constexpr std::uint64_t kNdotsMax = 15;

// Addresses whose query has failed are reported with at most this TTL, so that the caller asks again soon.
constexpr Duration kStaleTtl = std::chrono::seconds(5);

// Splits a line of resolv.conf, up to its comment.
std::vector<std::string> words_of_line(std::string_view line) {
    constexpr std::string_view kSeparators = " \t\r";
    line = line.substr(0, line.find_first_of("#;"));
    std::vector<std::string> words;
    for (std::size_t at = line.find_first_not_of(kSeparators); at != std::string_view::npos;) {
        const std::size_t end = std::min(line.find_first_of(kSeparators, at), line.size());
        words.emplace_back(line.substr(at, end - at));
        at = line.find_first_not_of(kSeparators, end);
    }
    return words;
}

}  // namespace

const char* to_string(ResolveFailure failure) {
    switch (failure) {
        case ResolveFailure::kNotFound:
            return "not found";
        case ResolveFailure::kTimeout:
            return "timeout";
        case ResolveFailure::kServerFailure:
            return "server failure";
        case ResolveFailure::kMalformed:
            return "malformed response";
    }
    return "unknown";
}

SearchList read_search_list(std::string_view resolv_conf, SearchList defaults) {
    constexpr std::string_view kNdots = "ndots:";
    SearchList list = std::move(defaults);
    while (!resolv_conf.empty()) {
        const std::vector<std::string> words = words_of_line(take_until(resolv_conf, '\n'));
        if (words.size() < 2) continue;
        if (words[0] == "domain") list.domains = {words[1]};
        if (words[0] == "search") list.domains.assign(words.begin() + 1, words.end());
        if (words[0] != "options") continue;
        for (const std::string_view option : words) {
            if (!option.starts_with(kNdots)) continue;
            if (const auto ndots = parse_decimal(option.substr(kNdots.size())))
                list.ndots = std::min(*ndots, kNdotsMax);
        }
    }
    return list;
}

bool is_valid_dns_name(std::string_view name) {
    if (name.empty() || name.size() > kDottedNameMax || name.find('\0') != std::string::npos) return false;
    while (!name.empty()) {
        const std::string_view label = take_until(name, '.');
        if (label.empty() || label.size() > kLabelMax) return false;
    }
    return true;
}

ResolvedAddresses usable_addresses(const FamilyAnswers& answers, RouteCheck has_route) {
    const bool has_both = !answers[0].ips.empty() && !answers[1].ips.empty();
    const std::array routed{has_both && std::ranges::any_of(answers[0].ips, has_route),
                            has_both && std::ranges::any_of(answers[1].ips, has_route)};

    ResolvedAddresses out{.ips = {}, .ttl = Duration::max()};
    for (std::size_t family = 0; family < answers.size(); ++family) {
        const FamilyAnswer& answer = answers[family];
        if (answer.ips.empty() || (!routed[family] && routed[1 - family])) continue;
        out.ips.insert(out.ips.end(), answer.ips.begin(), answer.ips.end());
        out.ttl = std::min(out.ttl, answer.failed() ? kStaleTtl : answer.ttl);
        if (answer.failed()) out.stale_because = answer.error->message;
    }
    return out;
}

NameSearch::NameSearch(const std::string& name, const SearchList& list, RouteCheck has_route)
    : has_route_(has_route) {
    if (name.ends_with('.')) {
        candidates_ = {name};
        return;
    }

    // The check also drops the root domain, ".", which adds nothing to the name.
    for (const std::string& domain : list.domains) {
        std::string full = name + "." + domain + (domain.ends_with('.') ? "" : ".");
        if (is_valid_dns_name(full)) candidates_.push_back(std::move(full));
    }
    const bool goes_first = static_cast<std::size_t>(std::ranges::count(name, '.')) >= list.ndots;
    candidates_.insert(goes_first ? candidates_.begin() : candidates_.end(), name + ".");
}

std::optional<Resolution> NameSearch::on_answers(FamilyAnswers answers, KnownName& known) {
    const bool is_source = candidate() == known.source;
    if (is_source && std::ranges::all_of(answers, &FamilyAnswer::failed)) return *answers[0].error;

    // NXDOMAIN for one family does not override the other's known records, because some servers wrongly send
    // it for a name that only has the other type (RFC 4074 section 4.2).
    for (std::size_t family = 0; family < answers.size(); ++family) {
        if (is_source && answers[family].failed()) answers[family].ips = known.ips[family];
    }
    if (!answers[0].ips.empty() || !answers[1].ips.empty()) {
        known = {.source = candidate(), .ips = {answers[0].ips, answers[1].ips}};
        ResolvedAddresses out = usable_addresses(answers, has_route_);
        out.source = candidate();
        return out;
    }

    const auto failed = std::ranges::find_if(answers, &FamilyAnswer::failed);
    const ResolveError& absence = *answers[answers[0].failed() ? 1 : 0].error;
    if (is_source) {
        known.ips = {};
        source_gone_ = absence;
    } else if (failed != answers.end() && std::ranges::none_of(answers, &FamilyAnswer::no_such_name)) {
        if (failed->error->failure == ResolveFailure::kTimeout) return source_gone_.value_or(*failed->error);
        if (!skipped_) skipped_ = failed->error;
        const std::string& last = candidates_.back();
        const bool may_be_public_namesake =
            last.size() < candidate().size() && last != known.source && std::ranges::count(last, '.') > 1;
        if (next_ == 0 && may_be_public_namesake) candidates_.pop_back();
    }

    ++next_;
    if (next_ < candidates_.size()) return std::nullopt;
    return source_gone_.value_or(skipped_.value_or(absence));
}

}  // namespace outrider::uv
