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

// A service that always fails a tenth of its requests differs by several points through chance alone. So the difference must also
// exceed two standard deviations.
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

void Judge::take(Witness& witness, const Counts& counts) {
    Counts& before = witness.counts;
    if (counts.canary != before.canary || counts.millis < before.millis) witness = {};
    if (counts.millis != before.millis) {
        const double per_milli = std::max(rise(0, counts.usual_per_minute) / 60'000,
                                          rise(0, before.requests) / std::max(1.0, rise(0, before.millis)));
        witness.window = {rise(before.requests, counts.requests), rise(before.errors, counts.errors),
                          rise(before.rejections, counts.rejections),
                          per_milli * rise(before.millis, counts.millis)};
        witness.fresh = true;
        Side& side = counts.canary ? canaries_ : others_;
        side.all.add(witness.window);
        for (const auto& [what, count] : counts.failures) {
            if (side.failures.size() < kKindsMax) side.failures[what] += rise(before.failures[what], count);
        }
    }
    before = counts;
}

Judge::Verdict Judge::weigh(Instant now, const std::map<std::string, Counts>& reports) {
    if (verdict_ == Verdict::kBad) return verdict_;
    std::erase_if(witnesses_, [&](const auto& known) { return !reports.contains(known.first); });
    bool complete = true;
    bool comparable = false;
    for (const auto& [name, counts] : reports) {
        Witness& witness = witnesses_[name];
        take(witness, counts);
        complete &= witness.fresh;
        comparable |= !counts.canary && counts.millis != 0;
        if (witness.fresh && counts.canary && !round_began_) round_began_ = now;
    }
    if (!round_began_) return verdict_;
    if (complete || now - *round_began_ >= (comparable ? kStragglers : kReportEvery)) {
        round_began_.reset();
        verdict_ = close_round(now);
    }
    return verdict_;
}

// Returns whether the canary looks worse. Ten requests without a failure prove nothing, and neither does one failure. So the
// windows of a quiet canary add up before they count for its streak.
bool Judge::compare(Witness& canary) {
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

Judge::Verdict Judge::close_round(Instant now) {
    Sum tried, elsewhere;
    for (const auto& [name, witness] : witnesses_)
        (witness.counts.canary ? tried : elsewhere).add(witness.window);
    unsigned busy = 0, worse = 0, bad = 0;
    for (auto& [name, witness] : witnesses_) {
        const bool fresh = std::exchange(witness.fresh, false);
        if (!witness.counts.canary || witness.counts.requests == 0) continue;
        if (fresh) {
            witness.open.add(witness.window);
            witness.beside.add(elsewhere);
        }
        ++busy;
        worse += compare(witness) ? 1 : 0;
        bad += witness.streak >= kStreak ? 1 : 0;
    }
    const bool enough = canaries_.all.requests >= kRequestsMin;
    if ((enough && canaries_.all.failing() - others_.all.failing() >= kFarMore) ||
        (tried.requests >= kRequestsMin && tried.failing() - elsewhere.failing() >= kFarMore))
        return condemn("the canaries fail far more than the others");
    if (enough && 2 * bad > busy)
        return condemn(
            fmt::format("{} of {} canaries fail more than the others, three reports in a row", bad, busy));
    const Verdict traffic = weigh_traffic(now, tried, elsewhere);
    if (traffic == Verdict::kBad) return traffic;
    if (!enough) return Verdict::kTooFew;
    return 2 * worse > busy ? Verdict::kSuspect : traffic;
}

// One quiet window is chance. A verdict needs two, and kRequestsMin requests that did not come.
Judge::Verdict Judge::weigh_traffic(Instant now, const Sum& tried, const Sum& elsewhere) {
    const bool others_go_on = elsewhere.requests > 0 && elsewhere.requests >= kStarved * elsewhere.expected;
    if (tried.requests >= kStarved * tried.expected || !others_go_on) {
        starved_since_.reset();
        return Verdict::kGood;
    }
    if (!starved_since_) starved_since_ = now;
    const double windows = 1 + std::round(seconds_of(now - *starved_since_) / seconds_of(kReportEvery));
    if (windows < 2 || windows * tried.expected < kRequestsMin) return Verdict::kSuspect;
    return condemn(
        "the canaries' requests fell below a fifth; perhaps the route of a load balancer's health check is "
        "missing");
}

// Names the failure of which the canaries have the greatest excess. A failure that is common everywhere explains nothing.
Judge::Verdict Judge::condemn(const std::string& finding) {
    reason_ = finding;
    double greatest = 0;
    for (const auto& [what, count] : canaries_.failures) {
        const double excess = canaries_.all.share(count) - others_.all.share(others_.failures[what]);
        if (excess <= greatest) continue;
        greatest = excess;
        reason_ = fmt::format("{} ({})", finding, what);
    }
    return Verdict::kBad;
}

std::string Judge::figures() const {
    const double requests = std::min(canaries_.all.requests, static_cast<double>(kNumberMax));
    return fmt::format("{:.1f}% of {} requests fail; elsewhere {:.1f}%", 100 * canaries_.all.failing(),
                       with_commas(static_cast<std::uint64_t>(requests)), 100 * others_.all.failing());
}

}  // namespace outrider::rollout
