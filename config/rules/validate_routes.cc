// Finds the routes that cannot do their job, because they never get the requests that they are meant for, or
// send requests to the wrong handler.
#include <algorithm>
#include <string>
#include <vector>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/path_pattern.h"
#include "base/url_path.h"
#include "config/rules/shadowed_routes.h"
#include "config/rules/validate.h"

namespace outrider::config {
namespace {

bool denies_requests(const RouteSettings& route) {
    return route.respond && route.respond->status >= 400;
}

bool is_guard(const RouteSettings& route) {
    return !route.callers.empty() || !route.leader_guard.empty() || route.rate_limit || route.idempotency ||
           denies_requests(route);
}

// Returns whether `other` forwards a request that `guard` would reject, whatever the rate of requests.
bool admits_more(const RouteSettings& other, const RouteSettings& guard) {
    if (other.clusters.empty()) return false;
    if (denies_requests(guard)) return true;
    const auto is_new = [&](const std::string& caller) { return !contains(guard.callers, caller); };
    return !guard.callers.empty() && (other.callers.empty() || std::ranges::any_of(other.callers, is_new));
}

// Returns whether `other` forwards requests without one of the protections of `guard`.
bool drops_guard(const RouteSettings& other, const RouteSettings& guard) {
    if (other.clusters.empty()) return false;
    return admits_more(other, guard) ||
           (!guard.leader_guard.empty() && guard.leader_guard != other.leader_guard) ||
           (guard.rate_limit && guard.rate_limit != other.rate_limit) ||
           (guard.idempotency && guard.idempotency != other.idempotency);
}

// Converts the placeholder syntax of other routers to Outrider's. Those routers use `*`, `:id`, `<int:id>` or
// `{id:int}`, or allow `{id}.json`.
std::string with_placeholders_as_ids(std::string_view path) {
    std::string out;
    for (std::string_view rest = path.substr(1); !rest.empty();) {
        std::string segment(take_until(rest, '/'));
        if (segment.starts_with(':')) segment = "{" + segment.substr(1) + "}";
        const bool foreign = segment.find_first_of("*<{}") != std::string::npos && !is_id_segment(segment);
        out.append("/").append(foreign ? "{id}" : segment);
    }
    if (path.ends_with('/')) out += '/';
    return out;
}

// Checks the routes of one listener.
class RouteChecks {
  public:
    // `work` counts the comparisons of routes for all listeners.
    RouteChecks(const Settings& settings, const ListenerSettings& listener, Diagnostics& diagnostics,
                std::size_t& work)
        : settings_(settings), listener_(listener), diagnostics_(diagnostics), work_(work) {
        for (const RouteSettings& route : settings.routes) {
            if (route.listener == listener.name) routes_.push_back(&route);
        }
    }

    void run() {
        for (std::size_t i = 0; i < routes_.size(); ++i) {
            const RouteSettings& route = *routes_[i];
            check_path(route, ".match.path", route.match.path);
            check_path(route, ".match.path_prefix", route.match.path_prefix);
            check_bulk_path(route);
            check_head(i);
            check_shadowing(i);
        }
    }

  private:
    std::string key_of(const RouteSettings& route) const {
        return indexed("route", static_cast<std::size_t>(&route - settings_.routes.data()));
    }

    void report(bool does_harm, const std::string& key, const std::string& reason) {
        if (does_harm) {
            diagnostics_.hazard(key, reason);
        } else {
            diagnostics_.warning(key, reason);
        }
    }

    // Reports a match.path or match.path_prefix that does not match the requests that it appears to name.
    void check_path(const RouteSettings& route, const char* setting, const std::string& path) {
        if (path.empty()) return;
        const std::string key = key_of(route) + setting;
        if (const std::string meant = with_placeholders_as_ids(path); meant != path) {
            std::string advice = "to match any one segment, write \"" + printable(meant) + "\"";
            if (path.ends_with("/*") || path.ends_with("/**")) {
                const std::string prefix = meant.substr(0, std::max<std::size_t>(meant.rfind('/'), 1));
                advice += "; to match every path below it, write path_prefix = \"" + printable(prefix) + "\"";
            }
            report(is_guard(route), key,
                   in_quotes(path) + " has a placeholder that only matches literally; " + advice);
            return;
        }

        if (listener_.passes_every_path()) return;
        if (!listener_.normalize_path.has_value() &&
            percent_decoded(path).value_or(path).find(';') != std::string::npos) {
            diagnostics_.warning(key, in_quotes(path) +
                                          " matches no request: some services ignore ';parameters', so such "
                                          "requests get 400; set normalize_path = true on the listener");
            return;
        }

        const Result<std::string> sent = normal_path(path);
        if (!sent) {
            diagnostics_.warning(key, in_quotes(path) +
                                          " matches no request: such paths are rejected with 400 (see "
                                          "normalize_path on the listener)");
        } else if (*sent != path) {
            report(is_guard(route), key,
                   in_quotes(path) +
                       " matches no request: paths are normalized before matching, and this one becomes " +
                       in_quotes(*sent));
        }
    }

    void check_bulk_path(const RouteSettings& route) {
        if (!route.batch || route.batch->path.empty() || !route.match.path.empty()) return;
        diagnostics_.hazard(key_of(route) + ".batch.path",
                            "would receive the POST requests for every path that this route matches; set "
                            "match.path to the path whose requests are to be batched");
    }

    // Reports a route that restricts GET but not HEAD, because most services run the GET handler for HEAD too
    // (RFC 9110 section 9.3.2).
    void check_head(std::size_t index) {
        const RouteSettings& route = *routes_[index];
        const std::vector<std::string>& methods = route.match.methods;
        const bool refuses = !route.callers.empty() || route.rate_limit || denies_requests(route);
        if (!refuses || !contains(methods, "GET") || contains(methods, "HEAD")) return;
        report(head_gets_through(index), key_of(route) + ".match.methods",
               "a HEAD request bypasses this route's guard, and most services treat HEAD as GET; add "
               "\"HEAD\"");
    }

    // Returns whether a later route forwards a HEAD request that this route would reject as a GET. A route
    // that is only for HEAD does so on purpose.
    bool head_gets_through(std::size_t index) {
        MatchSettings head = routes_[index]->match;
        head.methods = {"HEAD"};
        for (std::size_t k = 0; k < routes_.size() && work_ <= kShadowWorkMax; ++k) {
            const RouteSettings& other = *routes_[k];
            if (k > index && other.match.methods != head.methods && admits_more(other, *routes_[index]) &&
                overlap(other.match, head, work_))
                return true;
            if (shadows(other.match, head, work_)) return false;
        }
        return false;
    }

    // The check gives up after kShadowWorkMax comparisons, which takes thousands of routes that the index
    // cannot tell apart.
    void check_shadowing(std::size_t index) {
        const RouteSettings& route = *routes_[index];
        if (gave_up_) return;
        if (index != 0 && work_ > kShadowWorkMax) {
            gave_up_ = true;
            diagnostics_.warning(
                key_of(route), "too many routes to check whether this one and the later ones can ever match");
            return;
        }

        const std::optional<std::size_t> first = earlier_.first_shadowing(route.match, work_);
        earlier_.add(route.match);
        if (!first) return;
        const RouteSettings& before = *routes_[*first];
        const bool does_harm = drops_guard(before, route) && !is_detour(before, index);
        report(does_harm, key_of(route),
               "route " + in_quotes(route.name) + " never matches: route " + in_quotes(before.name) +
                   " (line " + std::to_string(diagnostics_.position_of(key_of(before)).line) +
                   ") comes first and matches all its requests" +
                   (does_harm ? ", so they bypass its guard; move it above that route" : ""));
    }

    // Returns whether `route` diverts all requests of a route from `first` on to other clusters, as a route
    // to a maintenance server does. It then hides the routes below it on purpose.
    bool is_detour(const RouteSettings& route, std::size_t first) {
        const auto is_shared = [&](const WeightedCluster& cluster) {
            return contains(route.clusters, cluster.name, &WeightedCluster::name);
        };
        for (std::size_t k = first; k < routes_.size(); ++k) {
            const RouteSettings& usual = *routes_[k];
            if (shadows(usual.match, route.match, work_) && !usual.clusters.empty())
                return shadows(route.match, usual.match, work_) &&
                       std::ranges::none_of(usual.clusters, is_shared);
        }
        return false;
    }

    const Settings& settings_;
    const ListenerSettings& listener_;
    Diagnostics& diagnostics_;
    std::size_t& work_;
    std::vector<const RouteSettings*> routes_;
    ShadowSearch earlier_;
    bool gave_up_ = false;
};

}  // namespace

void check_route_effects(const Settings& settings, Diagnostics& diagnostics) {
    std::size_t work = 0;
    for (const ListenerSettings& listener : settings.listeners)
        RouteChecks(settings, listener, diagnostics, work).run();
}

}  // namespace outrider::config
