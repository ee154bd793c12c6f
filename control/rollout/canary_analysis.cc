#include "control/rollout/canary_analysis.h"

#include <algorithm>
#include <cmath>
#include <utility>

#include <fmt/format.h>

#include "base/alert_table.h"
#include "base/contains.h"
#include "base/units.h"

namespace outrider::rollout {
namespace {

// These four thresholds are differences between two fractions of requests, so 0.01 is one percentage point.
constexpr double kMoreErrors = 0.01;
constexpr double kMoreRejections = 0.05;
constexpr double kClearlyMore = 0.15;
constexpr double kFarMore = 0.5;

// Canaries count as starved of traffic if they get less than this share of the expected requests.
constexpr double kStarved = 0.2;

// If a canary has few requests, at least this many of them must be bad to extend its streak of worse results
// (see kStreak).
constexpr double kFailuresMin = 3;

// The minimum number of requests for a meaningful baseline.
constexpr double kComparisonMin = 10;

// A canary is bad once it has been worse than the baseline this many times in a row.
constexpr unsigned kStreak = 3;

// A round, which evaluates one new report from each sidecar, waits this long for late reports.
constexpr Duration kLateReportTimeout = 1s;

// The maximum number of distinct failures and alerts that the analysis remembers.
constexpr std::size_t kKindsMax = 1000;

constexpr double kMillisPerMinute = 60'000;

double rise(std::uint64_t from, std::uint64_t to) {
    return to > from ? static_cast<double>(to - from) : 0;
}

// Returns whether the share of bad requests in `own` exceeds that in `other` by `margin`, and also by two
// standard deviations. The second condition rules out chance: if a service always fails a tenth of its
// requests, two samples can easily differ by several percentage points.
bool fails_more(const Sample& own, const Sample& other, double margin) {
    if (own.bad < 2) return false;
    const double variance = other.share() * (1 - other.share());
    const double chance = 2 * std::sqrt(variance / own.requests + variance / std::max(1.0, other.requests));
    return own.share() - other.share() >= std::max(margin, chance);
}

bool fails_far_more(const Tally& own, const Sample& other) {
    return own.requests >= CanaryAnalysis::kRequestsMin &&
           sample_of(own, kRejections).share() - other.share() >= kFarMore;
}

// Detects a redirect loop. After a normal redirect, the client's next request succeeds. In a loop, nearly all
// responses are redirects.
bool only_redirects(const Tally& own, const Sample& other) {
    const double successes = 1 - sample_of(own, kRedirects).share();
    return own.requests >= CanaryAnalysis::kRequestsMin && 2 * own.redirects > own.requests &&
           1 - other.share() >= kStarved && successes < kStarved * (1 - other.share());
}

// Returns whether the sidecar has enough unguarded requests to judge the whole sidecar by them. A request is
// unguarded if its route has no leader_guard. If the sidecar also has guarded traffic, a handful of unguarded
// requests would not be representative. RouteAnalysis still evaluates those few requests.
bool has_unguarded_traffic(const Counts& counts) {
    if (counts.guarded.requests == 0) return counts.all.requests != 0;
    return (counts.all - counts.guarded).requests >= CanaryAnalysis::kRequestsMin;
}

std::string failing_share(const Tally& tally) {
    return fmt::format("{:.1f}% of {}", 100 * sample_of(tally, kRejections).share(),
                       with_commas(tally.requests));
}

}  // namespace

void CanaryAnalysis::add_report(Reporter& reporter, const Counts& counts) {
    Counts& before = reporter.counts;
    if (counts.canary != before.canary || counts.millis < before.millis) reporter = {};
    if (counts.millis == before.millis && counts.millis != 0) return;
    if (counts.millis != 0) {
        const double per_milli = std::max(
            static_cast<double>(counts.usual_per_minute) / kMillisPerMinute,
            static_cast<double>(before.all.requests) / std::max(1.0, static_cast<double>(before.millis)));
        reporter.window = counts.all - before.all;
        reporter.unguarded = reporter.window - (counts.guarded - before.guarded);
        reporter.expected = per_milli * rise(before.millis, counts.millis);
        reporter.fresh = true;

        Side& side = counts.canary ? canaries_ : others_;
        side.all += reporter.window;
        side.unguarded += reporter.unguarded;
        for (const auto& [what, count] : counts.failures) {
            if (side.failures.size() < kKindsMax) side.failures[what] += rise(before.failures[what], count);
        }

        reporter.lasting_alerts.clear();
        for (const auto& [id, what] : counts.new_alerts) {
            if (before.new_alerts.contains(id)) reporter.lasting_alerts.insert(id);
        }
        if (counts.canary) {
            routes_.add_window(before, counts);
            reporter.worst_guarded = reporter.guarded.evaluate(before, counts);
        }
    }
    before = counts;
}

CanaryAnalysis::CanaryResult CanaryAnalysis::evaluate(Instant now,
                                                      const std::map<std::string, Counts>& reports) {
    if (result_ == CanaryResult::kBad) return result_;
    std::erase_if(reporters_, [&](const auto& known) { return !reports.contains(known.first); });

    bool complete = true;
    bool comparable = false;
    for (const auto& [name, counts] : reports) {
        Reporter& reporter = reporters_[name];
        add_report(reporter, counts);
        complete &= reporter.fresh;
        comparable |= !counts.canary && counts.millis != 0;
        if (reporter.fresh && counts.canary && !round_began_) round_began_ = now;
    }

    if (!round_began_) return result_;
    if (complete || now - *round_began_ >= (comparable ? kLateReportTimeout : kReportEvery)) {
        round_began_.reset();
        result_ = close_round(now);
    }
    return result_;
}

CanaryAnalysis::CanaryResult CanaryAnalysis::conclude() {
    if (result_ == CanaryResult::kTooFew) {
        reason_ = fmt::format(
            "the canaries had too few requests: {} of {} after three times the canary duration. "
            "Use a longer --canary-duration or more canaries, or --now for a low-traffic service",
            canaries_.all.requests, kRequestsMin);
        result_ = CanaryResult::kBad;
    }
    if (result_ != CanaryResult::kSuspect) return result_;

    if (worst_route_.evidence >= RouteAnalysis::Evidence::kStrong) {
        result_ = fail_canary_phase(worst_route_.text);
    } else if (suspect_rounds_ > kStreak) {
        result_ = fail_canary_phase(
            "the canaries still look worse than the others after three times the canary duration");
    } else if (suspect_rounds_ == 0) {
        return CanaryResult::kGood;
    }
    return result_;
}

// Returns the baseline for the canaries: the median of the other sidecars, over their last reporting interval
// or over the whole canary phase. If those sidecars have had too few requests, for example because all
// clients stick to the canaries, the canaries' own requests from before the canary phase are added to the
// baseline.
CanaryAnalysis::Samples CanaryAnalysis::baseline(bool last_window) const {
    Samples out;
    for (const Level level : kLevels) {
        std::vector<Sample> others;
        Sample past;
        for (const auto& [name, reporter] : reporters_) {
            const Counts& counts = reporter.counts;
            if (counts.canary) past += sample_of(counts.all_before - counts.guarded_before, level);
            if (!counts.canary)
                others.push_back(
                    sample_of(last_window ? reporter.unguarded : counts.all - counts.guarded, level));
        }
        out[level] = median_of(std::move(others));
        if (others_.unguarded.requests < kRequestsMin) out[level] += past;
    }
    return out;
}

// Returns by how much a canary must exceed the baseline `usual` to count as worse. If the baseline has too
// few requests, the normal rate of rejections such as 404 is unknown, so the margin for rejections is wide.
// If, in addition, most of the other sidecars are unready, the margin for failures is wide too. The service
// is then presumably down, and the new version may be the fix. The version therefore passes unless most of
// its requests fail.
CanaryAnalysis::Margins CanaryAnalysis::margins_for(const Sample& usual) const {
    if (usual.requests >= kComparisonMin) return {.failures = kMoreErrors, .rejections = kMoreRejections};

    unsigned others = 0;
    unsigned unready = 0;
    const AlertId not_ready{.name = std::string(AlertKind("sidecar_not_ready").row.id)};
    for (const auto& [name, reporter] : reporters_) {
        if (reporter.counts.canary) continue;
        ++others;
        if (contains(reporter.counts.old_alerts, not_ready)) ++unready;
    }
    return {.failures = 2 * unready > others ? kFarMore : kMoreErrors, .rejections = kFarMore};
}

// Returns whether the canary looks worse than the baseline, and updates its streak of worse results. Small
// samples, such as ten successes or a single failure, are inconclusive. The reports of a low-traffic canary
// are therefore added up until they are large enough to extend or end the streak.
bool CanaryAnalysis::compare(Reporter& canary, const Margins& margins) {
    const Sample own = sample_of(canary.unanalyzed, kRejections);
    const bool more = fails_more(sample_of(canary.unanalyzed, kFailures),
                                 canary.unanalyzed_baseline[kFailures], margins.failures) ||
                      fails_more(own, canary.unanalyzed_baseline[kRejections], margins.rejections);
    if (own.requests >= kRequestsMin || (more && own.bad >= kFailuresMin)) {
        canary.streak = more ? canary.streak + 1 : 0;
        canary.unanalyzed = {};
        canary.unanalyzed_baseline = {};
    }
    return more || canary.streak > 0;
}

CanaryAnalysis::CanaryResult CanaryAnalysis::close_round(Instant now) {
    RouteAnalysis::Reports canaries, others;
    for (const auto& [name, reporter] : reporters_)
        (reporter.counts.canary ? canaries : others).push_back(&reporter.counts);
    worst_route_ = routes_.evaluate(std::move(canaries), std::move(others));
    for (const auto& [name, reporter] : reporters_) {
        const RouteAnalysis::Finding& guarded = reporter.worst_guarded;
        if (guarded.evidence == RouteAnalysis::Evidence::kCertain) return fail_canary_phase(guarded.text);
        if (guarded.evidence > worst_route_.evidence) worst_route_ = guarded;
    }

    const CanaryResult requests = evaluate_requests();
    if (requests == CanaryResult::kBad) return requests;
    const CanaryResult alerts = evaluate_alerts();
    if (alerts == CanaryResult::kBad) return alerts;
    const CanaryResult traffic = evaluate_traffic(now);
    if (traffic == CanaryResult::kBad) return traffic;
    if (worst_route_.evidence == RouteAnalysis::Evidence::kCertain && requests != CanaryResult::kSuspect)
        return fail_canary_phase(worst_route_.text);

    if (canaries_.all.requests < kRequestsMin) return CanaryResult::kTooFew;
    const bool suspect = std::min({requests, alerts, traffic}) == CanaryResult::kSuspect;
    suspect_rounds_ = suspect ? suspect_rounds_ + 1 : 0;
    return suspect || worst_route_.evidence != RouteAnalysis::Evidence::kNone ? CanaryResult::kSuspect
                                                                              : CanaryResult::kGood;
}

CanaryAnalysis::CanaryResult CanaryAnalysis::evaluate_requests() {
    const Samples lately = baseline(/*last_window=*/true);
    const Samples so_far = baseline(/*last_window=*/false);
    const Margins margins = margins_for(so_far[kFailures]);
    Tally tried;
    unsigned busy = 0, worse = 0, bad = 0, longest = 0;
    for (auto& [name, reporter] : reporters_) {
        const bool fresh = std::exchange(reporter.fresh, false);
        if (!reporter.counts.canary || !has_unguarded_traffic(reporter.counts)) continue;
        tried += reporter.unguarded;
        if (fresh) {
            reporter.unanalyzed += reporter.unguarded;
            for (const Level level : kLevels)
                reporter.unanalyzed_baseline[level] += lately[level];
        }
        ++busy;
        worse += compare(reporter, margins) ? 1 : 0;
        bad += reporter.streak >= kStreak ? 1 : 0;
        longest = std::max(longest, reporter.streak);
    }

    if (fails_far_more(canaries_.unguarded, so_far[kRejections]) ||
        fails_far_more(tried, lately[kRejections]))
        return fail_canary_phase("the canaries fail far more than the others");
    if (only_redirects(canaries_.unguarded, so_far[kRedirects])) {
        reason_ =
            "the canaries redirect nearly all requests, perhaps in a loop; if that is intended, use --now";
        return CanaryResult::kBad;
    }
    // If only one canary has traffic and it is not clearly worse, wait for a fourth bad report. Three bad
    // reports are not enough: even with a healthy version, a single canary sees three error bursts in a row
    // in 1 of 200 canary phases.
    const bool doubtful = busy == 1 && longest == kStreak &&
                          sample_of(tried, kRejections).share() - lately[kRejections].share() < kClearlyMore;
    if (canaries_.all.requests >= kRequestsMin && 2 * bad > busy && !doubtful)
        return fail_canary_phase(
            fmt::format("{} of {} canaries fail more than the others for three reports in a row", bad, busy));
    return 2 * worse > busy ? CanaryResult::kSuspect : CanaryResult::kGood;
}

// Fails the canary phase if only the canaries have a new alert. Alerts reveal problems that requests do not,
// such as a follower that cannot reach its own service. The alert must last for two reports, because the
// other sidecars may notice a shared cause slightly later. If other sidecars already had the alert before the
// canary phase, the canary's alert is ignored only if most of the other sidecars have it.
CanaryAnalysis::CanaryResult CanaryAnalysis::evaluate_alerts() {
    std::map<AlertId, unsigned> old;
    unsigned others = 0;
    for (const auto& [name, reporter] : reporters_) {
        if (reporter.counts.canary) continue;
        ++others;
        for (const AlertId& id : reporter.counts.old_alerts)
            ++old[id];
        for (const auto& [id, what] : reporter.counts.new_alerts) {
            if (common_alerts_.size() < kKindsMax) common_alerts_.insert(id);
        }
    }

    CanaryResult result = CanaryResult::kGood;
    for (const auto& [name, reporter] : reporters_) {
        if (!reporter.counts.canary) continue;
        for (const auto& [id, what] : reporter.counts.new_alerts) {
            // An alert is either a warning or "failing", which is more severe. The canary's warning is also
            // ignored if the other sidecars have the failing alert of the same name.
            const AlertId failing{.name = id.name, .failing = true};
            const bool began_elsewhere = common_alerts_.contains(id) || common_alerts_.contains(failing);
            const unsigned others_with_alert = old[failing] + (id.failing ? 0 : old[id]);
            if (began_elsewhere || 2 * others_with_alert > others) continue;

            result = CanaryResult::kSuspect;
            if (!reporter.lasting_alerts.contains(id)) continue;
            reason_ = fmt::format("only the canaries have an alert ({}: {})", name, what);
            return CanaryResult::kBad;
        }
    }
    return result;
}

// Fails the canary phase if traffic to the canaries has collapsed while the other sidecars still get theirs.
// One report with little traffic may be chance, so the drop must last for two or more reports. The expected
// traffic for those reports must also add up to at least kRequestsMin requests. On the other sidecars, only
// successful requests count. Clients retry failed requests, so a canary whose version fixes a broken service
// may rightly get far less traffic.
CanaryAnalysis::CanaryResult CanaryAnalysis::evaluate_traffic(Instant now) {
    struct Flow {
        double requests = 0, expected = 0;
    } tried, elsewhere;
    for (const auto& [name, reporter] : reporters_) {
        // Skip a canary that may have lost leadership during the canary phase. Its traffic would drop for a
        // reason that is unrelated to the config version.
        const Counts& counts = reporter.counts;
        const bool had_only_guarded = (counts.all_before - counts.guarded_before).requests < kRequestsMin;
        const bool may_have_lost_leadership = had_only_guarded || !counts.forwarded_groups.empty();
        if (counts.canary && !counts.served_groups.empty() && may_have_lost_leadership) continue;
        Flow& flow = reporter.counts.canary ? tried : elsewhere;
        const Sample window = sample_of(reporter.window, kRedirects);
        flow.requests += reporter.counts.canary ? window.requests : window.requests - window.bad;
        flow.expected += reporter.expected;
    }

    const bool others_go_on = elsewhere.requests > 0 && elsewhere.requests >= kStarved * elsewhere.expected;
    if (tried.requests >= kStarved * tried.expected || !others_go_on) {
        starved_since_.reset();
        return CanaryResult::kGood;
    }
    if (!starved_since_) starved_since_ = now;
    const double windows = 1 + std::round(seconds_of(now - *starved_since_) / seconds_of(kReportEvery));
    if (windows < 2 || windows * tried.expected < kRequestsMin) return CanaryResult::kSuspect;
    return fail_canary_phase(
        "traffic to the canaries fell below one fifth; the route for a load balancer's health check may be "
        "missing");
}

// Fails the canary phase. The reason names the kind of failure whose rate on the canaries most exceeds its
// rate elsewhere. The most frequent kind would be misleading if all sidecars have it.
CanaryAnalysis::CanaryResult CanaryAnalysis::fail_canary_phase(const std::string& finding) {
    reason_ = finding;
    double greatest = 0;
    for (const auto& [what, count] : canaries_.failures) {
        const double excess =
            Sample{static_cast<double>(canaries_.all.requests), count}.share() -
            Sample{static_cast<double>(others_.all.requests), others_.failures[what]}.share();
        if (excess <= greatest) continue;
        greatest = excess;
        reason_ = fmt::format("{} ({})", finding, what);
    }
    return CanaryResult::kBad;
}

std::string CanaryAnalysis::summary() const {
    std::string unguarded =
        fmt::format("{} requests fail; elsewhere {:.1f}%", failing_share(canaries_.unguarded),
                    100 * baseline(/*last_window=*/false)[kRejections].share());
    const Tally guarded = canaries_.all - canaries_.unguarded;
    if (guarded.requests == 0) return unguarded;
    Tally past;
    for (const auto& [name, reporter] : reporters_)
        past += reporter.counts.guarded_before;
    return fmt::format("{}{} guarded requests fail; before the canary phase {}",
                       canaries_.unguarded.requests == 0 ? "" : unguarded + ". ", failing_share(guarded),
                       failing_share(past));
}

}  // namespace outrider::rollout
