#include "control/rollout/route_judge.h"

#include <algorithm>

#include <fmt/format.h>

namespace outrider::rollout {
namespace {

constexpr std::array kRouteMargins{0.05, 0.1, 0.5};  // by Level
constexpr double kFarWorse = 0.5;
constexpr double kNearlyAll = 0.9;
constexpr double kWeakChance = 0.2;
constexpr double kStrongChance = 0.05;
constexpr double kCertainChance = 1e-4;
constexpr unsigned kRoundsMin = 3;
constexpr unsigned kWorseWindowsMin = 5;  // unless the route is far worse
constexpr double kSmallSample = 50;
constexpr std::size_t kRoutesKept = 4 * Counts::kRoutesMax;

Tally tally_in(const std::map<RouteId, Tally>& routes, RouteId id) {
    const auto it = routes.find(id);
    return it == routes.end() ? Tally{} : it->second;
}

// What the canaries did before the trial is not the version's doing: a client that always gets 404 may stick
// to one of them. Their past also stands in for others that have too few requests.
Sample baseline_of(Sample elsewhere, const Sample& before) {
    if (before.bad >= 2 && before.share() > elsewhere.share()) return before;
    if (elsewhere.requests < kSmallSample || elsewhere.bad == 0) elsewhere += before;
    return elsewhere;
}

}  // namespace

// Holds what all routes share in one evaluation.
class RouteJudge::Round {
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

    Finding judge_route(RouteId id, Route& route, Level level) {
        const Sample own = sample_of(sum(canaries_, &Counts::routes, id), level);
        if (own.bad == 0) return {};
        const Sample usual = baseline_of(
            median([&](const Counts& other) { return sample_of(tally_in(other.routes, id), level); }),
            sample_of(sum(canaries_, &Counts::routes_before, id), level));
        for (const Tally& window : route.unjudged)
            route.worse[level] += sample_of(window, level).share() - usual.share() >= kRouteMargins[level];
        const double excess = own.share() - usual.share();
        if (own.bad < 2 || excess < kRouteMargins[level] || 2 * route.worse[level] <= route.windows)
            return {};
        // Without a comparison, the question is whether chance sent all these requests to the canaries.
        double chance = usual.requests != 0
                            ? chance_of(own, usual)
                            : chance_of({static_cast<double>(all_.requests), own.bad}, {all_otherwise(), 0});
        chance *= unsteady_routes(level);
        if (usual.requests == 0 || (rerouted_ && (excess < kFarWorse || has_other_requests(id))))
            chance = std::max(chance, chance_as_a_whole(level));
        const Evidence evidence = weigh(chance, own, route.worse[level], excess >= kFarWorse);
        if (evidence == Evidence::kNone) return {};
        return {evidence, fmt::format("{} {} {:.0f} of {:.0f} requests at the canaries{}", name_of(id),
                                      level == kRedirects ? "redirects, perhaps in a loop," : "fails",
                                      own.bad, own.requests,
                                      usual.requests == 0
                                          ? std::string()
                                          : fmt::format(", and {:.1f}% otherwise", 100 * usual.share()))};
    }

    // Every unrouted request fails, so these count as a share of all requests. Scanners send them too. The
    // version is to blame only if it has removed a route whose requests account for them.
    Finding judge_unrouted(const Route& route) const {
        const auto unrouted = [](const Tally& all, const Tally& part) {
            return sample_of({all.requests, part.failures}, kFailures);
        };
        const Sample own = unrouted(all_, sum(canaries_, &Counts::routes, kUnrouted));
        const Sample usual =
            baseline_of(median([&](const Counts& other) {
                            return unrouted(other.all, tally_in(other.routes, kUnrouted));
                        }),
                        unrouted(all_before_, sum(canaries_, &Counts::routes_before, kUnrouted)));
        Sample lost{all_otherwise(), 0};
        for (const RouteId id : canaries_.front()->removed) {
            lost.bad += static_cast<double>(sum(others_, &Counts::routes, id).requests +
                                            sum(canaries_, &Counts::routes_before, id).requests);
        }
        const double excess = own.share() - usual.share();
        if (own.bad < 2 || excess > 4 * lost.share() || 10 * excess < usual.share()) return {};
        return {
            weigh(chance_of(own, usual), {own.bad, own.bad}, route.windows, true),
            fmt::format("{:.0f} requests at the canaries match no route, since the version removes a route "
                        "or changes its match",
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
    double all_otherwise() const {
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

    Evidence weigh(double chance, const Sample& own, unsigned worse_windows, bool far_worse) const {
        if (chance <= kCertainChance && worse_windows >= kRoundsMin) {
            const bool lasts = number_ >= kRoundsMin && (far_worse || worse_windows >= kWorseWindowsMin);
            return lasts ? Evidence::kCertain : Evidence::kStrong;
        }
        if (chance <= kStrongChance && own.bad >= 3 && own.share() >= kNearlyAll) return Evidence::kStrong;
        return chance <= kWeakChance ? Evidence::kWeak : Evidence::kNone;
    }

    // Each route that often fails elsewhere gives chance one more try (Bonferroni's correction).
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
        return unsteady_[level] = std::max(1.0, static_cast<double>(count));
    }

    // Returns whether the route's share of all requests has clearly doubled or halved.
    bool has_other_requests(RouteId id) const {
        const Sample own =
            sample_of({all_.requests, sum(canaries_, &Counts::routes, id).requests}, kFailures);
        const Sample other =
            sample_of({all_elsewhere_.requests, sum(others_, &Counts::routes, id).requests}, kFailures);
        return (own.share() > 2 * other.share() && chance_of(own, other) < kStrongChance) ||
               (other.share() > 2 * own.share() && chance_of(other, own) < kStrongChance);
    }

    double chance_as_a_whole(Level level) const {
        const Sample elsewhere = median([&](const Counts& other) { return sample_of(other.all, level); });
        return chance_of(sample_of(all_, level), baseline_of(elsewhere, sample_of(all_before_, level)));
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

void RouteJudge::add_window(const Counts& earlier, const Counts& later) {
    for (const auto& [id, tally] : later.routes) {
        const Tally window = tally - tally_in(earlier.routes, id);
        if (window.requests == 0 || (routes_.size() >= kRoutesKept && !routes_.contains(id))) continue;
        Route& route = routes_[id];
        ++route.windows;
        if (sample_of(window, kRedirects).bad > 0) route.unjudged.push_back(window);
    }
}

RouteJudge::Finding RouteJudge::evaluate(Reports canaries, Reports others) {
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
            consider(round.judge_unrouted(route));
        } else if (!route.unjudged.empty() || route.worse != decltype(route.worse){}) {
            for (const Level level : kLevels)
                consider(round.judge_route(id, route, level));
        }
        route.unjudged.clear();
    }
    return strongest;
}

}  // namespace outrider::rollout
