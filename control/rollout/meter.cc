#include "control/rollout/meter.h"

#include <algorithm>
#include <set>

#include "base/alert_table.h"
#include "base/route_name.h"
#include "control/rollout/sample.h"

namespace outrider::rollout {
namespace {

constexpr std::size_t kRecentSamples = 10;
constexpr Duration kPastEvery = 60s;
// For this long after being a canary, a sidecar does not record new alerts as preexisting. The alerts of a
// bad version linger after the rollback, and would otherwise be excused in the next rollout.
constexpr Duration kRecovery = 10s;
constexpr Duration kAlertMemory = 10min;

// Drops the number from the id of an alert about an unnamed route. The number changes when a version inserts
// another route before that route, but the alert is still the same.
std::string without_route_number(const std::string& id) {
    const std::string stem = id.substr(0, id.find_last_not_of("0123456789") + 1);
    return stem.ends_with(std::string(" ") + kUnnamedRoutePrefix) ? stem : id;
}

AlertId id_in_counts(const Health::Alert& alert) {
    return {.name = without_route_number(alert.id), .failing = alert.failing};
}

const RouteTotals& totals_in(const Totals& totals, const std::string& key) {
    static const RouteTotals none;
    const auto it = totals.routes.find(key);
    return it == totals.routes.end() ? none : it->second;
}

Tally growth(const RouteTotals& from, const RouteTotals& to) {
    return Tally{to.requests, to.failures, to.rejections, to.redirects} -
           Tally{from.requests, from.failures, from.rejections, from.redirects};
}

void add_causes(std::map<std::string, std::uint64_t>& out, const std::map<std::string, std::uint64_t>& from,
                const std::map<std::string, std::uint64_t>& to) {
    for (const auto& [cause, total] : to) {
        const auto had = from.find(cause);
        const std::uint64_t before = had == from.end() ? 0 : had->second;
        if (total > before) out[cause] += total - before;
    }
}

// Returns each route's requests between two readings of the totals. The routes are looked up in the layout of
// `from`, which was in effect when the requests arrived. A sidecar that is not a canary leaves out the
// requests that it forwarded to a leader. That leader may be a canary, so the outcome of those requests may
// reflect the new version.
std::map<RouteId, Tally> growth_by_route(const Totals& from, const Totals& to, bool canary) {
    std::map<RouteId, Tally> out;
    if (!from.layout) return out;
    for (const auto& [key, totals] : to.routes) {
        const auto route = from.layout->routes.find(key);
        if (route == from.layout->routes.end() || (route->second.forwards && !canary)) continue;
        Tally tally = growth(totals_in(from, key), totals);
        if (route->second.meant_to_redirect) tally.redirects = 0;
        if (tally.requests != 0) out[route->second.id] += tally;
    }
    return out;
}

// Returns null unless the route has a leader_guard.
const RouteLayout::Route* guarded_route(const Totals& totals, const std::string& key) {
    if (!totals.layout) return nullptr;
    const auto it = totals.layout->routes.find(key);
    return it == totals.layout->routes.end() || it->second.group.empty() ? nullptr : &it->second;
}

std::set<RouteId> ids_of(const Totals& totals) {
    std::set<RouteId> out;
    if (!totals.layout) return out;
    for (const auto& [key, route] : totals.layout->routes)
        out.insert(route.id);
    return out;
}

// Keeps the `count` entries with the greatest weight.
template <typename Map, typename Weigh>
void keep_greatest(Map& map, std::size_t count, const Weigh& weigh) {
    if (map.size() <= count) return;
    std::vector<std::pair<double, typename Map::key_type>> order;
    for (const auto& [key, value] : map)
        order.emplace_back(weigh(key, value), key);
    std::ranges::sort(order, std::greater{});
    for (std::size_t i = count; i < order.size(); ++i)
        map.erase(order[i].second);
}

}  // namespace

Meter::Role Meter::role_of(const std::string& name, const Next& next, bool canary, const VersionId& voted) {
    const std::vector<std::string>& side = canary ? next.canaries : next.others;
    const auto place = static_cast<std::size_t>(std::ranges::find(side, name) - side.begin());
    const bool takes_part = canary || place < side.size();
    return {.voted = voted.number,
            .canary_phase = takes_part ? next.id.number : 0,
            .canary = canary,
            .lists_routes = place < kListersMax};
}

void Meter::observe(Instant now, const Totals& totals, const Alerts& alerts, const Role& role) {
    if (recent_.empty() || now - recent_.back().first >= 1s) recent_.emplace_back(now, totals.requests);
    if (recent_.size() > kRecentSamples) recent_.pop_front();
    if (voted_ != role.voted) {
        voted_ = role.voted;
        per_minute_at_vote_ = per_minute(now, totals);
    }

    if (role.canary_phase != counts_.version || role.canary != counts_.canary) restart(now, totals, role);
    if (role.canary) {
        recovered_at_ = now + kRecovery;
    } else if (role.canary_phase == 0 || totals.layout != past_[1].layout) {
        remember_totals(now, totals);
    }
    if (role.canary_phase == 0) remember_alerts(now, alerts);

    if (now < due_) return;
    due_ = now + kReportEvery;
    counts_.millis = static_cast<std::uint64_t>(millis_of(now - began_));
    count_outcomes(totals);
    list_alerts(alerts);
    if (totals.layout && (role.lists_routes || counts_.layout != 0)) list_routes(totals);
}

std::uint64_t Meter::per_minute(Instant now, const Totals& totals) const {
    const auto millis = static_cast<std::uint64_t>(millis_of(now - recent_.front().first));
    const std::uint64_t requests = totals.requests - std::min(totals.requests, recent_.front().second);
    return requests * 60'000 / std::max<std::uint64_t>(millis, 1000);
}

void Meter::restart(Instant now, const Totals& totals, const Role& role) {
    // A canary is compared with its own earlier requests, its history. If this sidecar becomes a canary in
    // the middle of a canary phase, its history ends at the start of that phase. Later requests are left out,
    // because the sidecar may have forwarded them to a leader that already ran the new version.
    const Totals past_end = role.canary_phase == counts_.version ? base_ : totals;
    // When a canary phase ends, discard the history of a sidecar that forwarded requests to a leader.
    // Otherwise the failures that it relayed from a bad version would count as normal in the next rollout.
    if (role.canary_phase == 0 && !counts_.forwarded_groups.empty()) past_.fill(totals);

    counts_ = {};
    counts_.version = role.canary_phase;
    counts_.canary = role.canary;
    counts_.usual_per_minute = per_minute(now, totals);
    base_ = role.canary_phase == 0 ? Totals{} : totals;
    began_ = now;
    due_ = role.canary_phase == 0 ? Instant::max() : now + kFirstReport;
    routes_before_.clear();
    removed_.clear();
    if (!role.canary) return;

    count_past(past_end);
    std::ranges::set_difference(ids_of(past_[0]), ids_of(totals), std::back_inserter(removed_));
    if (removed_.size() > Counts::kRoutesMax) removed_.resize(Counts::kRoutesMax);
}

void Meter::count_past(const Totals& end) {
    for (const auto& [key, route] : end.routes) {
        const Tally tally = growth(totals_in(past_[0], key), route);
        counts_.all_before += tally;
        if (guarded_route(past_[0], key) != nullptr) counts_.guarded_before += tally;
    }
    routes_before_ = growth_by_route(past_[0], end, /*canary=*/true);
}

void Meter::remember_totals(Instant now, const Totals& totals) {
    const bool switched = totals.layout != past_[1].layout;
    if (switched || now >= past_due_) {
        past_[0] = switched ? totals : std::move(past_[1]);
        past_[1] = totals;
        past_due_ = now + kPastEvery;
    }
}

void Meter::remember_alerts(Instant now, const Alerts& alerts) {
    const auto remember = [&](const AlertId& id, bool warning) {
        if (now < recovered_at_ && !is_usual(id)) return;
        PastAlert& past = past_alerts_.try_emplace(id, PastAlert{now}).first->second;
        past.flickers |= warning && past.seen < alerts_remembered_at_;
        past.seen = now;
    };
    for (const Health::Alert& alert : alerts) {
        // Remember a failing alert as a warning too, so that is_usual() also returns true for a warning with
        // the same name.
        const AlertId id = id_in_counts(alert);
        remember({.name = id.name, .failing = false}, /*warning=*/!alert.failing);
        if (alert.failing) remember(id, /*warning=*/false);
    }
    alerts_remembered_at_ = now;
    std::erase_if(past_alerts_, [&](const auto& past) { return now - past.second.seen > kAlertMemory; });
}

// Returns whether the alert was present when the canary phase began, or is a warning that comes and goes.
// Such a warning, for example about a flaky endpoint, may appear on a canary first by pure chance.
bool Meter::is_usual(const AlertId& id) const {
    const auto past = past_alerts_.find(id);
    return past != past_alerts_.end() &&
           (past->second.flickers || past->second.seen >= alerts_remembered_at_);
}

void Meter::count_outcomes(const Totals& totals) {
    counts_.all = {};
    counts_.guarded = {};
    counts_.failures.clear();
    for (const auto& [key, route] : totals.routes) {
        const RouteTotals& base = totals_in(base_, key);
        const Tally tally = growth(base, route);
        counts_.all += tally;
        add_causes(counts_.failures, base.failure_causes, route.failure_causes);
        add_causes(counts_.failures, base.rejection_causes, route.rejection_causes);

        const RouteLayout::Route* const guarded = guarded_route(totals, key);
        if (guarded == nullptr || tally.requests == 0) continue;
        counts_.guarded += tally;
        Lines& groups = guarded->forwards ? counts_.forwarded_groups : counts_.served_groups;
        if (!listed(groups, guarded->group)) groups.push_back(guarded->group);
    }
    keep_greatest(counts_.failures, kLinesMax,
                  [](const std::string&, std::uint64_t count) { return static_cast<double>(count); });
}

void Meter::list_routes(const Totals& totals) {
    counts_.layout = totals.layout->hash;
    counts_.routes = growth_by_route(base_, totals, counts_.canary);
    const auto badness = [](const Tally& tally) {
        const Sample sample = sample_of(tally, kRedirects);
        return sample.bad * sample.share();
    };
    keep_greatest(counts_.routes, Counts::kRoutesMax,
                  [&](RouteId, const Tally& tally) { return badness(tally); });
    if (!counts_.canary) return;

    list_untried(totals);
    counts_.removed = removed_;
    counts_.rerouted = past_[0].layout && past_[0].layout->hash != counts_.layout;
    counts_.routes_before.clear();
    counts_.route_names.clear();
    counts_.guarded_routes.clear();
    for (const auto& [key, route] : totals.layout->routes) {
        const auto now = counts_.routes.find(route.id);
        if (now == counts_.routes.end()) continue;
        if (!route.group.empty()) counts_.guarded_routes.insert(route.id);
        if (badness(now->second) == 0) continue;
        counts_.route_names.try_emplace(route.id,
                                        route.name.empty() ? key.substr(key.find('/') + 1) : route.name);
        if (const auto before = routes_before_.find(route.id); before != routes_before_.end())
            counts_.routes_before.insert(*before);
    }

    for (const RouteId id : removed_) {
        const auto before = routes_before_.find(id);
        if (before != routes_before_.end() && counts_.routes_before.size() < Counts::kRoutesMax)
            counts_.routes_before.insert(*before);
    }

    // Keep the names of only the worst routes. Give a route less weight the more often it failed before the
    // canary phase. Otherwise a route that has always failed could displace one that the new version broke.
    keep_greatest(counts_.route_names, Counts::kRouteNamesMax, [&](RouteId id, const std::string&) {
        const auto before = routes_before_.find(id);
        const double usual =
            before == routes_before_.end() ? 0 : sample_of(before->second, kRedirects).share();
        return badness(counts_.routes.at(id)) * (1 - usual);
    });
}

// Lists the changed routes that have had no requests. Routes that forward to a leader are skipped, because
// their requests are served with the leader's config version.
void Meter::list_untried(const Totals& totals) {
    counts_.untried.clear();
    for (const auto& [key, route] : totals.layout->routes) {
        if (route.forwards || !totals.layout->changed.contains(route.id)) continue;
        const bool tried = totals_in(totals, key).requests > totals_in(base_, key).requests;
        if (!tried && counts_.untried.size() < Counts::kRoutesMax) counts_.untried[route.id] = route.name;
    }
}

void Meter::list_alerts(const Alerts& alerts) {
    counts_.new_alerts.clear();
    counts_.old_alerts.clear();
    for (const Health::Alert& alert : alerts) {
        if (alert_row_of(alert.id).canary_phase != AlertRow::InCanaryPhase::kEndsIt) continue;
        const AlertId id = id_in_counts(alert);
        if (!is_usual(id)) {
            if (counts_.new_alerts.size() < kLinesMax) counts_.new_alerts.try_emplace(id, alert.what);
        } else if (counts_.old_alerts.size() < kLinesMax) {
            counts_.old_alerts.push_back(id);
        }
    }
}

}  // namespace outrider::rollout
