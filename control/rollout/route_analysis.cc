#include "control/rollout/route_analysis.h"

#include <algorithm>

#include <fmt/format.h>

namespace outrider::rollout {
namespace {

// A route is worse if its share of bad requests exceeds the usual share by this much. The index is a Level.
constexpr std::array kRouteMargins{0.05, 0.1, 0.5};
// The margins for guarded routes. CanaryAnalysis leaves guarded routes out when it evaluates a whole sidecar.
// Its strict margin for failures, one percentage point, is therefore applied to those routes here.
constexpr std::array kGuardedMargins{0.01, 0.1, 0.5};
// The margins for a guarded route with too little history. The margin for rejections is wide, because their
// normal rate is unknown.
constexpr std::array kMarginsWithoutPast{0.05, 0.5, 0.5};
constexpr double kPastMin = 10;  // requests
constexpr double kFarWorse = 0.5;
constexpr double kNearlyAll = 0.9;

// Each grade of Evidence needs a p-value at or below its bound.
constexpr double kWeakPValue = 0.2;
constexpr double kStrongPValue = 0.05;
constexpr double kCertainPValue = 1e-4;

constexpr unsigned kRoundsMin = 3;
// Evidence::kCertain requires a route to be worse in this many windows, unless it is far worse. A window is
// the interval between two reports of one canary.
constexpr unsigned kWorseWindowsMin = 5;

constexpr double kSmallSample = 50;
constexpr std::size_t kRoutesKept = 4 * Counts::kRoutesMax;

Tally tally_in(const std::map<RouteId, Tally>& routes, RouteId id) {
    const auto it = routes.find(id);
    return it == routes.end() ? Tally{} : it->second;
}

// Returns the baseline for the canaries, from the other sidecars (`elsewhere`) and the canaries' own history
// (`before`). If the history is worse, it is the baseline, because the new version did not cause those
// failures. For example, a client that always gets 404 may stick to a canary. If the history is not worse,
// the other sidecars are the baseline. The history is added to that baseline if the other sidecars have few
// requests, or no bad ones.
Sample baseline_of(Sample elsewhere, const Sample& before) {
    if (before.bad >= 2 && before.share() > elsewhere.share()) return before;
    if (elsewhere.requests < kSmallSample || elsewhere.bad == 0) elsewhere += before;
    return elsewhere;
}

RouteAnalysis::Evidence evidence_of(double p_value, const Sample& own, unsigned worse_windows,
                                    bool far_worse) {
    using Evidence = RouteAnalysis::Evidence;
    if (p_value <= kCertainPValue && worse_windows >= kRoundsMin)
        return far_worse || worse_windows >= kWorseWindowsMin ? Evidence::kCertain : Evidence::kStrong;
    if (p_value <= kStrongPValue && own.bad >= 3 && own.share() >= kNearlyAll) return Evidence::kStrong;
    return p_value <= kWeakPValue ? Evidence::kWeak : Evidence::kNone;
}

// Compares one guarded route of a canary with that route's history, at one Level.
class PastComparison {
  public:
    PastComparison(const Counts& counts, RouteId id, Level level)
        : counts_(counts),
          id_(id),
          level_(level),
          own_(sample_of(tally_in(counts.routes, id), level)),
          past_(sample_of(tally_in(counts.routes_before, id), level)) {
        // If the version changes a route's match rule, the route gets requests that used to go to other
        // routes, so compare it with the history of all guarded routes.
        if (past_.requests == 0 && counts.rerouted) past_ = sample_of(counts.guarded_before, level);
    }

    bool is_worse(const Sample& sample) const {
        const auto& margins = past_.requests < kPastMin ? kMarginsWithoutPast : kGuardedMargins;
        return sample.share() - past_.share() >= margins[level_];
    }

    RouteAnalysis::Finding finding(unsigned worse_windows) const {
        if (own_.bad < 2 || !is_worse(own_)) return {};
        const bool far_worse = own_.share() - past_.share() >= kFarWorse;
        const double p_value = p_value_against_past();
        // In a clear-cut case, do not wait for more reports, because a failing leader affects all of the
        // group's writes.
        const bool plain = far_worse && own_.requests >= kSmallSample && p_value <= kCertainPValue;
        return {.evidence = plain ? RouteAnalysis::Evidence::kCertain
                                  : evidence_of(p_value, own_, worse_windows, far_worse),
                .text = text()};
    }

  private:
    double p_value_against_past() const {
        // A short history could never give a significant result, so it is scaled up to the number of requests
        // in the canary phase.
        const Sample usual = past_.requests < std::min(kPastMin, own_.requests)
                                 ? Sample{.requests = own_.requests, .bad = own_.requests * past_.share()}
                                 : past_;
        const double p_value = fisher_p_value(own_, usual);
        const Sample all_before = sample_of(counts_.all_before, level_);
        if (!counts_.rerouted || all_before.bad == 0) return p_value;
        // The version changes which requests go to which route. This route may look worse only because its
        // good requests now go elsewhere, or because it inherited the bad requests of a removed route. So
        // also require that the route's bad requests make up a larger share of all the sidecar's requests
        // than before.
        const Sample own_of_all{.requests = static_cast<double>(counts_.all.requests), .bad = own_.bad};
        double bad_before = past_.bad;
        for (const RouteId removed : counts_.removed)
            bad_before += sample_of(tally_in(counts_.routes_before, removed), level_).bad;
        const Sample past_of_all{.requests = all_before.requests,
                                 .bad = std::min(bad_before, all_before.bad)};
        return std::max(p_value, fisher_p_value(own_of_all, past_of_all));
    }

    std::string text() const {
        const auto name = counts_.route_names.find(id_);
        std::string out = fmt::format(
            "{} {} {:.0f} of {:.0f} requests at a canary",
            name == counts_.route_names.end() ? "a guarded route" : "the guarded route " + name->second,
            level_ == kRedirects ? "redirects, perhaps in a loop," : "fails", own_.bad, own_.requests);
        if (past_.requests != 0)
            out += fmt::format(", and {:.1f}% before the canary phase", 100 * past_.share());
        return out;
    }

    const Counts& counts_;
    const RouteId id_;
    const Level level_;
    const Sample own_;
    Sample past_;
};

}  // namespace

// Holds what all routes share in one evaluation.
class RouteAnalysis::Round {
  public:
    Round(Reports canaries, Reports others, unsigned number)
        : canaries_(std::move(canaries)), others_(std::move(others)), number_(number) {
        for (const Counts* const canary : canaries_) {
            all_ += canary->all;
            all_before_ += canary->all_before;
        }
        for (const Counts* const other : others_) {
            all_elsewhere_ += other->all;
            rerouted_ |= other->layout != canaries_.front()->layout;
        }
    }

    Finding analyze_route(RouteId id, Route& route, Level level) {
        const Sample own = sample_of(sum(canaries_, &Counts::routes, id), level);
        if (own.bad == 0) return {};
        const Sample usual = baseline_of(
            median([&](const Counts& other) { return sample_of(tally_in(other.routes, id), level); }),
            sample_of(sum(canaries_, &Counts::routes_before, id), level));
        for (const Tally& window : route.unanalyzed)
            route.worse[level] += sample_of(window, level).share() - usual.share() >= kRouteMargins[level];

        const double excess = own.share() - usual.share();
        if (own.bad < 2 || excess < kRouteMargins[level] || 2 * route.worse[level] <= route.windows)
            return {};

        // Without a baseline, test how likely it is that all these bad requests went to the canaries by
        // chance.
        double p_value = usual.requests != 0 ? fisher_p_value(own, usual)
                                             : fisher_p_value({static_cast<double>(all_.requests), own.bad},
                                                              {old_version_requests(), 0});
        p_value *= unsteady_routes(level);
        if (usual.requests == 0 || (rerouted_ && (excess < kFarWorse || traffic_has_shifted(id))))
            p_value = std::max(p_value, p_value_of_all_routes(level));

        const Evidence evidence = weigh(p_value, own, route.worse[level], excess >= kFarWorse);
        if (evidence == Evidence::kNone) return {};
        return {evidence, fmt::format("{} {} {:.0f} of {:.0f} requests at the canaries{}", name_of(id),
                                      level == kRedirects ? "redirects, perhaps in a loop," : "fails",
                                      own.bad, own.requests,
                                      usual.requests == 0
                                          ? std::string()
                                          : fmt::format(", and {:.1f}% otherwise", 100 * usual.share()))};
    }

    // Evaluates the requests that match no route. All of them fail, so their share of all requests is
    // compared instead of a failure rate. Vulnerability scanners also send such requests, so the version is
    // blamed only if it removed routes whose traffic can account for the increase.
    Finding analyze_unrouted(const Route& route) const {
        const auto unrouted = [](const Tally& all, const Tally& part) {
            return sample_of({all.requests, part.failures}, kFailures);
        };
        const Sample own = unrouted(all_, sum(canaries_, &Counts::routes, kUnrouted));
        const Sample usual =
            baseline_of(median([&](const Counts& other) {
                            return unrouted(other.all, tally_in(other.routes, kUnrouted));
                        }),
                        unrouted(all_before_, sum(canaries_, &Counts::routes_before, kUnrouted)));

        Sample lost{old_version_requests(), 0};
        for (const RouteId id : canaries_.front()->removed) {
            lost.bad += static_cast<double>(sum(others_, &Counts::routes, id).requests +
                                            sum(canaries_, &Counts::routes_before, id).requests);
        }
        const double excess = own.share() - usual.share();
        const bool exceeds_removed_routes = excess > 4 * lost.share();
        const bool negligible = 10 * excess < usual.share();
        if (own.bad < 2 || exceeds_removed_routes || negligible) return {};
        return {weigh(fisher_p_value(own, usual), {.requests = own.bad, .bad = own.bad}, route.windows,
                      /*far_worse=*/true),
                fmt::format("{:.0f} requests at the canaries match no route, because the version removes a "
                            "route or changes its match",
                            own.bad)};
    }

  private:
    static Tally sum(const Reports& reports, std::map<RouteId, Tally> Counts::* list, RouteId id) {
        Tally out;
        for (const Counts* const report : reports)
            out += tally_in(report->*list, id);
        return out;
    }

    // Counts the requests that the old version has served.
    double old_version_requests() const {
        return static_cast<double>(all_elsewhere_.requests + all_before_.requests);
    }

    template <typename Pick>
    Sample median(const Pick& pick) const {
        std::vector<Sample> samples;
        samples.reserve(others_.size());
        for (const Counts* const other : others_)
            samples.push_back(pick(*other));
        return median_of(std::move(samples));
    }

    Evidence weigh(double p_value, const Sample& own, unsigned worse_windows, bool far_worse) const {
        const Evidence evidence = evidence_of(p_value, own, worse_windows, far_worse);
        return number_ >= kRoundsMin ? evidence : std::min(evidence, Evidence::kStrong);
    }

    // Counts the routes that often fail on the other sidecars, and returns at least 1. Each of them could
    // look bad by chance, so a p-value is multiplied by this count (Bonferroni's correction).
    double unsteady_routes(Level level) {
        if (unsteady_[level] != 0) return unsteady_[level];
        std::map<RouteId, Sample> routes;
        for (const Counts* const other : others_) {
            for (const auto& [id, tally] : other->routes)
                routes[id] += sample_of(tally, level);
        }
        const auto count = std::ranges::count_if(routes, [](const auto& route) {
            return route.second.bad >= 2 && route.second.share() >= kRouteMargins[kFailures];
        });
        unsteady_[level] = std::max(1.0, static_cast<double>(count));
        return unsteady_[level];
    }

    // Returns whether the route's share of all requests has clearly doubled or halved.
    bool traffic_has_shifted(RouteId id) const {
        const Sample own =
            sample_of({all_.requests, sum(canaries_, &Counts::routes, id).requests}, kFailures);
        const Sample other =
            sample_of({all_elsewhere_.requests, sum(others_, &Counts::routes, id).requests}, kFailures);
        return (own.share() > 2 * other.share() && fisher_p_value(own, other) < kStrongPValue) ||
               (other.share() > 2 * own.share() && fisher_p_value(other, own) < kStrongPValue);
    }

    double p_value_of_all_routes(Level level) const {
        const Sample elsewhere = median([&](const Counts& other) { return sample_of(other.all, level); });
        return fisher_p_value(sample_of(all_, level), baseline_of(elsewhere, sample_of(all_before_, level)));
    }

    std::string name_of(RouteId id) const {
        for (const Counts* const canary : canaries_) {
            if (const auto it = canary->route_names.find(id); it != canary->route_names.end())
                return "the route " + it->second;
        }
        return "a route";
    }

    const Reports canaries_, others_;
    const unsigned number_;
    Tally all_, all_before_, all_elsewhere_;
    bool rerouted_ = false;  // the versions match requests differently
    std::array<double, kLevels.size()> unsteady_{};
};

void RouteAnalysis::add_window(const Counts& earlier, const Counts& later) {
    for (const auto& [id, tally] : later.routes) {
        if (later.guarded_routes.contains(id)) continue;
        const Tally window = tally - tally_in(earlier.routes, id);
        if (window.requests == 0 || (routes_.size() >= kRoutesKept && !routes_.contains(id))) continue;
        Route& route = routes_[id];
        ++route.windows;
        if (sample_of(window, kRedirects).bad > 0) route.unanalyzed.push_back(window);
    }
}

RouteAnalysis::Finding RouteAnalysis::evaluate(Reports canaries, Reports others) {
    const auto lists_no_routes = [](const Counts* report) { return report->layout == 0; };
    std::erase_if(canaries, lists_no_routes);
    std::erase_if(others, lists_no_routes);
    if (canaries.empty()) return {};
    Round round(std::move(canaries), std::move(others), ++rounds_);
    Finding strongest;
    const auto consider = [&](Finding finding) {
        if (finding.evidence > strongest.evidence) strongest = std::move(finding);
    };
    for (auto& [id, route] : routes_) {
        if (id == kUnrouted) {
            consider(round.analyze_unrouted(route));
        } else if (!route.unanalyzed.empty() || route.worse != decltype(route.worse){}) {
            for (const Level level : kLevels)
                consider(round.analyze_route(id, route, level));
        }
        route.unanalyzed.clear();
    }
    return strongest;
}

RouteAnalysis::Finding GuardedRouteAnalysis::evaluate(const Counts& earlier, const Counts& later) {
    RouteAnalysis::Finding strongest;
    for (const RouteId id : later.guarded_routes) {
        if (windows_.size() >= kRoutesKept && !windows_.contains(id)) continue;
        Windows& windows = windows_[id];
        const Tally window = tally_in(later.routes, id) - tally_in(earlier.routes, id);
        if (window.requests != 0) ++windows.all;
        for (const Level level : kLevels) {
            const PastComparison comparison(later, id, level);
            const bool worse_now = comparison.is_worse(sample_of(window, level));
            if (worse_now) ++windows.worse[level];
            RouteAnalysis::Finding finding = comparison.finding(windows.worse[level]);
            // If at most half of the windows are bad, this may be a short burst, or the canary may have only
            // just become the leader. The evidence therefore stays weak until more reports arrive.
            if (2 * windows.worse[level] <= windows.all) {
                if (!worse_now) continue;
                finding.evidence = std::min(finding.evidence, RouteAnalysis::Evidence::kWeak);
            }
            if (finding.evidence > strongest.evidence) strongest = std::move(finding);
        }
    }
    return strongest;
}

}  // namespace outrider::rollout
