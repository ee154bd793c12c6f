#include "config/rules/validate.h"

#include <algorithm>
#include <map>
#include <set>
#include <string>
#include <vector>

#include "base/address.h"
#include "config/text/suggest.h"
#include "config/text/syntax.h"

namespace outrider::config {
namespace {

constexpr std::size_t kSuggestedMax = 20;  // names that get a suggestion

// Runs the checks that belong to no single feature.
class Checks {
  public:
    Checks(const Settings& settings, Diagnostics& diagnostics)
        : settings_(settings), diagnostics_(diagnostics) {}

    void report_errors() {
        listeners_ = unique_names("listener", settings_.listeners);
        clusters_ = unique_names("cluster", settings_.clusters);
        for (const StoreSettings& store : settings_.stores)
            stores_.push_back(store.name);
        for (const LeadershipSettings& group : settings_.leadership)
            groups_.push_back(group.name);

        unique_names("route", settings_.routes);
        check_references();
        check_addresses();

        // A sidecar that only elects a leader, such as for a scheduler or a queue consumer, needs no
        // listener.
        if (settings_.listeners.empty() && settings_.leadership.empty() &&
            !diagnostics_.located("listener")) {
            error("listener", "missing; a sidecar needs at least one [[listener]]");
        }
    }

    void report_warnings() {
        warn_about_unused();
        warn_about_limits_below_workers();
        warn_about_long_holds();
    }

  private:
    void error(const std::string& key, const std::string& reason) { diagnostics_.error(key, reason); }
    void warning(const std::string& key, const std::string& reason) { diagnostics_.warning(key, reason); }
    std::string line_of(const std::string& key) const {
        return "line " + std::to_string(diagnostics_.position_of(key).line);
    }

    // Reports duplicates, and returns the sorted names.
    template <typename T>
    std::vector<std::string> unique_names(std::string_view kind, const std::vector<T>& entries) {
        std::map<std::string, std::size_t> first;
        for (std::size_t i = 0; i < entries.size(); ++i) {
            const std::string& name = entries[i].name;
            if (name.empty()) continue;
            const auto [it, inserted] = first.emplace(name, i);
            if (!inserted) {
                error(indexed(kind, i) + ".name", "there is already a " + std::string(kind) + " named " +
                                                      in_quotes(name) + " (" +
                                                      line_of(indexed(kind, it->second)) + ")");
            }
        }

        std::vector<std::string> names;
        names.reserve(first.size());
        for (const auto& [name, index] : first)
            names.push_back(name);
        return names;
    }

    // Reports an error at `key` if `name` is not in the sorted list `known`. An empty name is ignored.
    void check_reference(const std::string& key, std::string_view kind, const std::string& name,
                         const std::vector<std::string>& known) {
        if (name.empty() || std::binary_search(known.begin(), known.end(), name)) return;

        // Limit the number of suggestions. Each suggestion searches up to 10,000 known names, so a file with
        // many wrong names would otherwise block the main loop.
        const bool suggest = suggested_ < kSuggestedMax;
        if (suggest) ++suggested_;
        const std::string suggestion = suggest ? did_you_mean(name, known) : "";

        const bool is_table = kind == "store" || kind == "leadership";
        const std::string header = is_table ? "[" + std::string(kind) + "." + key_text(name) + "]"
                                            : "a [[" + std::string(kind) + "]] with that name";
        error(key, "there is no " + std::string(kind) + " named " + in_quotes(name) +
                       (suggestion.empty() ? "; add " + header : suggestion));
    }

    void check_references() {
        for (std::size_t i = 0; i < settings_.routes.size(); ++i) {
            const RouteSettings& route = settings_.routes[i];
            const std::string path = indexed("route", i);
            check_reference(path + ".listener", "listener", route.listener, listeners_);

            if (route.ranges) {
                for (std::size_t k = 0; k < route.ranges->starts.size(); ++k) {
                    check_reference(path + ".ranges.from." + key_text(route.ranges->starts[k]), "cluster",
                                    route.clusters[route.ranges->clusters[k]].name, clusters_);
                }
            } else {
                const bool single = diagnostics_.located(path + ".cluster");
                for (std::size_t k = 0; k < route.clusters.size(); ++k) {
                    const std::string key =
                        single ? path + ".cluster" : indexed(path + ".clusters", k) + ".name";
                    check_reference(key, "cluster", route.clusters[k].name, clusters_);
                }
            }

            if (route.idempotency) {
                check_reference(path + ".idempotency.store", "store", route.idempotency->store, stores_);
                check_reference(path + ".idempotency.previous_store", "store",
                                route.idempotency->previous_store, stores_);
            }
            check_reference(path + ".leader_guard", "leadership", route.leader_guard, groups_);
        }
    }

    // Normalizes an address, so that [::1] and [0:0::1] compare equal.
    static std::string canonical(const std::string& host) {
        return host == "localhost" ? "127.0.0.1" : canonical_ip(host);
    }

    // Returns whether two addresses cannot both be bound. A listener on [::] may share its port with an IPv4
    // listener, which then gets the IPv4 clients.
    static bool collide(const HostPort& a, const HostPort& b) {
        if (is_unix_socket(a.host)) return a.host == b.host;
        if (a.port == 0 || a.port != b.port) return false;
        const std::string host_a = canonical(a.host);
        const std::string host_b = canonical(b.host);
        if (host_a == host_b) return true;

        const bool ipv6_a = host_a.find(':') != std::string::npos;
        const bool ipv6_b = host_b.find(':') != std::string::npos;
        const std::string wildcard = ipv6_a ? "::" : "0.0.0.0";
        return ipv6_a == ipv6_b && (host_a == wildcard || host_b == wildcard);
    }

    void check_addresses() {
        std::vector<std::pair<std::string, HostPort>> all;
        all.emplace_back("admin.listen", settings_.admin.listen);
        if (settings_.admin.status_listen) {
            all.emplace_back("admin.status_listen", *settings_.admin.status_listen);
        }
        for (std::size_t i = 0; i < settings_.listeners.size(); ++i) {
            if (settings_.listeners[i].listen.host.empty()) continue;
            all.emplace_back(indexed("listener", i) + ".listen", settings_.listeners[i].listen);
        }

        // Report each conflict at the setting that comes later in the file. admin.listen may be a default, in
        // which case it has no position in the file.
        for (std::size_t i = 0; i < all.size(); ++i) {
            for (std::size_t k = 0; k < i; ++k) {
                if (!collide(all[i].second, all[k].second)) continue;
                const bool swap =
                    diagnostics_.located(all[k].first) &&
                    diagnostics_.position_of(all[i].first) < diagnostics_.position_of(all[k].first);
                const auto& later = swap ? all[k] : all[i];
                const auto& earlier = swap ? all[i] : all[k];
                error(later.first, to_string(later.second) + " is already used by " + earlier.first + " (" +
                                       to_string(earlier.second) +
                                       (diagnostics_.located(earlier.first) ? ", " + line_of(earlier.first)
                                                                            : ", the default") +
                                       ")");
                break;
            }
        }
    }

    void warn_about_unused() {
        std::set<std::string> used_listeners;
        std::set<std::string> used_clusters;
        for (const RouteSettings& route : settings_.routes) {
            used_listeners.insert(route.listener);
            for (const WeightedCluster& cluster : route.clusters)
                used_clusters.insert(cluster.name);
        }

        for (std::size_t i = 0; i < settings_.listeners.size(); ++i) {
            if (used_listeners.contains(settings_.listeners[i].name)) continue;
            warning(indexed("listener", i), "listener " + in_quotes(settings_.listeners[i].name) +
                                                " has no route: every request gets 404");
        }
        for (std::size_t i = 0; i < settings_.clusters.size(); ++i) {
            if (used_clusters.contains(settings_.clusters[i].name)) continue;
            warning(indexed("cluster", i),
                    "cluster " + in_quotes(settings_.clusters[i].name) + " is not used by any route");
        }
    }

    // A cluster's max_connections is divided among the workers, but each worker gets at least one connection.
    // Warns if the total can therefore exceed the limit.
    void warn_about_limits_below_workers() {
        const unsigned workers = settings_.runtime.workers;
        const auto check = [&](const std::string& key, std::uint32_t limit) {
            if (limit == 0 || limit >= workers) return;
            warning(key, std::to_string(limit) + " for " + std::to_string(workers) +
                             " workers (runtime.workers): each worker gets at least one, which makes " +
                             std::to_string(workers) + " in total");
        };
        for (std::size_t i = 0; i < settings_.clusters.size(); ++i) {
            check(indexed("cluster", i) + ".limits.max_connections",
                  settings_.clusters[i].limits.max_connections);
        }
    }

    // A request that waits for an endpoint gets 503 after limits.hold. Warns if the route's timeout is
    // shorter than limits.hold, in which case the request gets 504 first.
    void warn_about_long_holds() {
        for (std::size_t i = 0; i < settings_.clusters.size(); ++i) {
            const ClusterSettings& cluster = settings_.clusters[i];
            if (!diagnostics_.located(indexed("cluster", i) + ".limits.hold")) continue;
            for (const RouteSettings& route : settings_.routes) {
                const auto uses = [&](const WeightedCluster& choice) { return choice.name == cluster.name; };
                if (route.timeout == 0s || route.timeout_or_default() >= cluster.limits.hold ||
                    std::none_of(route.clusters.begin(), route.clusters.end(), uses))
                    continue;
                warning(indexed("cluster", i) + ".limits.hold",
                        "route " + in_quotes(route.name) + " times out first, after " +
                            outrider::to_string(route.timeout_or_default()) +
                            " (timeout), with 504 instead of 503");
                break;
            }
        }
    }

    const Settings& settings_;
    Diagnostics& diagnostics_;
    std::vector<std::string> listeners_;
    std::vector<std::string> clusters_;
    std::vector<std::string> stores_;
    std::vector<std::string> groups_;
    std::size_t suggested_ = 0;
};

}  // namespace

void validate(const Settings& settings, Diagnostics& diagnostics) {
    Checks checks(settings, diagnostics);
    checks.report_errors();
    check_stores(settings, diagnostics);
    check_leadership(settings, diagnostics);
    check_tls(settings, diagnostics);
    check_members(settings, diagnostics);

    // An invalid value keeps its default, so a warning could be about a value that the user never wrote.
    if (diagnostics.has_errors()) return;
    check_route_effects(settings, diagnostics);
    checks.report_warnings();
    warn_about_stores(settings, diagnostics);
    warn_about_leadership(settings, diagnostics);
    warn_about_tls(settings, diagnostics);
}

}  // namespace outrider::config
