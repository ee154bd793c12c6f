#include "control/rollout/judge.h"

#include <algorithm>
#include <cmath>
#include <utility>

#include <fmt/format.h>

namespace outrider::rollout {
namespace {

constexpr double kMoreErrors = 0.01;
constexpr double kMoreRejections = 0.05;
constexpr double kFarMore = 0.5;
constexpr double kStarved = 0.2;
constexpr double kFailuresMin = 3;
constexpr unsigned kStreak = 3;
constexpr Duration kStragglers = 1s;  // a round awaits late reports
constexpr std::size_t kKindsMax = 1000;

double rise(std::uint64_t from, std::uint64_t to) {
    return to > from ? static_cast<double>(to - from) : 0;
}

// A service that always fails a tenth of its requests differs by several points through chance alone. So the
// difference must also exceed two standard deviations.
bool fails_more(double share, double elsewhere, double requests, double margin) {
    const double chance = 2 * std::sqrt(std::max(0.0, elsewhere * (1 - elsewhere)) / requests);
    return share - elsewhere >= std::max(margin, chance);
}

}  // namespace

std::string with_commas(std::uint64_t number) {
    return number < 1000 ? std::to_string(number)
                         : fmt::format("{},{:03}", with_commas(number / 1000), number % 1000);
}

void Judge::Sum::add(const Sum& other) {
    requests += other.requests;
    errors += other.errors;
    rejections += other.rejections;
    expected += other.expected;
}

void Judge::take(Reporter& reporter, const Counts& counts) {
    Counts& before = reporter.counts;
    if (counts.canary != before.canary || counts.millis < before.millis) reporter = {};
    if (counts.millis != before.millis) {
        const double per_milli = std::max(rise(0, counts.usual_per_minute) / 60'000,
                                          rise(0, before.requests) / std::max(1.0, rise(0, before.millis)));
        reporter.window = {rise(before.requests, counts.requests), rise(before.errors, counts.errors),
                           rise(before.rejections, counts.rejections),
                           per_milli * rise(before.millis, counts.millis)};
        reporter.fresh = true;
        Side& side = counts.canary ? canaries_ : others_;
        side.all.add(reporter.window);
        for (const auto& [what, count] : counts.failures) {
            if (side.failures.size() < kKindsMax) side.failures[what] += rise(before.failures[what], count);
        }
    }
    before = counts;
}

Judge::CanaryResult Judge::evaluate(Instant now, const std::map<std::string, Counts>& reports) {
    if (result_ == CanaryResult::kBad) return result_;
    std::erase_if(reporters_, [&](const auto& known) { return !reports.contains(known.first); });
    bool complete = true;
    bool comparable = false;
    for (const auto& [name, counts] : reports) {
        Reporter& reporter = reporters_[name];
        take(reporter, counts);
        complete &= reporter.fresh;
        comparable |= !counts.canary && counts.millis != 0;
        if (reporter.fresh && counts.canary && !round_began_) round_began_ = now;
    }
    if (!round_began_) return result_;
    if (complete || now - *round_began_ >= (comparable ? kStragglers : kReportEvery)) {
        round_began_.reset();
        result_ = close_round(now);
    }
    return result_;
}

// Returns whether the canary looks worse. Ten requests without a failure prove nothing, and neither does one
// failure. So the windows of a quiet canary add up before they count for its streak.
bool Judge::compare(Reporter& canary) {
    const Sum &own = canary.open, &other = canary.beside;
    const bool more =
        own.requests > 0 &&
        (fails_more(own.share(own.errors), other.share(other.errors), own.requests, kMoreErrors) ||
         fails_more(own.share(own.rejections), other.share(other.rejections), own.requests, kMoreRejections));
    if (own.requests >= kRequestsMin || (more && own.errors + own.rejections >= kFailuresMin)) {
        canary.streak = more ? canary.streak + 1 : 0;
        canary.open = canary.beside = {};
    }
    return more || canary.streak > 0;
}

Judge::CanaryResult Judge::close_round(Instant now) {
    Sum tried, elsewhere;
    for (const auto& [name, reporter] : reporters_)
        (reporter.counts.canary ? tried : elsewhere).add(reporter.window);
    unsigned busy = 0, worse = 0, bad = 0;
    for (auto& [name, reporter] : reporters_) {
        const bool fresh = std::exchange(reporter.fresh, false);
        if (!reporter.counts.canary || reporter.counts.requests == 0) continue;
        if (fresh) {
            reporter.open.add(reporter.window);
            reporter.beside.add(elsewhere);
        }
        ++busy;
        worse += compare(reporter) ? 1 : 0;
        bad += reporter.streak >= kStreak ? 1 : 0;
    }
    const bool enough = canaries_.all.requests >= kRequestsMin;
    if ((enough && canaries_.all.failing() - others_.all.failing() >= kFarMore) ||
        (tried.requests >= kRequestsMin && tried.failing() - elsewhere.failing() >= kFarMore))
        return fail_trial("the canaries fail far more than the others");
    if (enough && 2 * bad > busy)
        return fail_trial(
            fmt::format("{} of {} canaries fail more than the others, three reports in a row", bad, busy));
    const CanaryResult traffic = evaluate_traffic(now, tried, elsewhere);
    if (traffic == CanaryResult::kBad) return traffic;
    if (!enough) return CanaryResult::kTooFew;
    return 2 * worse > busy ? CanaryResult::kSuspect : traffic;
}

// One quiet window may be chance. A bad result needs two, and kRequestsMin missing requests.
Judge::CanaryResult Judge::evaluate_traffic(Instant now, const Sum& tried, const Sum& elsewhere) {
    const bool others_go_on = elsewhere.requests > 0 && elsewhere.requests >= kStarved * elsewhere.expected;
    if (tried.requests >= kStarved * tried.expected || !others_go_on) {
        starved_since_.reset();
        return CanaryResult::kGood;
    }
    if (!starved_since_) starved_since_ = now;
    const double windows = 1 + std::round(seconds_of(now - *starved_since_) / seconds_of(kReportEvery));
    if (windows < 2 || windows * tried.expected < kRequestsMin) return CanaryResult::kSuspect;
    return fail_trial(
        "the canaries' requests fell below a fifth; perhaps the route of a load balancer's health check is "
        "missing");
}

// Names the failure of which the canaries have the greatest excess. A failure that is common everywhere
// explains nothing.
Judge::CanaryResult Judge::fail_trial(const std::string& finding) {
    reason_ = finding;
    double greatest = 0;
    for (const auto& [what, count] : canaries_.failures) {
        const double excess = canaries_.all.share(count) - others_.all.share(others_.failures[what]);
        if (excess <= greatest) continue;
        greatest = excess;
        reason_ = fmt::format("{} ({})", finding, what);
    }
    return CanaryResult::kBad;
}

std::string Judge::summary() const {
    const double requests = std::min(canaries_.all.requests, static_cast<double>(kNumberMax));
    return fmt::format("{:.1f}% of {} requests fail; elsewhere {:.1f}%", 100 * canaries_.all.failing(),
                       with_commas(static_cast<std::uint64_t>(requests)), 100 * others_.all.failing());
}

}  // namespace outrider::rollout
