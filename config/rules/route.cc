// Implements the rules about what a route matches, where it sends requests, and how it changes them.
#include <algorithm>
#include <array>
#include <map>
#include <string>
#include <utility>
#include <vector>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/path_pattern.h"
#include "config/rules/rules.h"

namespace outrider::config {
namespace {

constexpr std::size_t kRangesMax = 256;
constexpr std::size_t kRangeStartMax = 256;  // bytes

void read_match_headers(TableReader& match, MatchSettings& out) {
    match.for_each_key("headers", kHeaderRulesMax, [&](TableReader& headers, const std::string& key) {
        HeaderMatch header;
        headers.parsed(key, header.value, parse_header_value);
        const Result<std::string> name = parse_header_name(key);
        if (!name) {
            headers.error(key, name.error().message);
            return;
        }

        if (std::any_of(out.headers.begin(), out.headers.end(),
                        [&](const HeaderMatch& other) { return iequals(other.name, key); })) {
            headers.error(key, "is listed twice; header names are case-insensitive");
        }
        if (iequals(key, "host")) {
            headers.error(key, "cannot be matched here; use match.host");
        }
        header.name = key;
        out.headers.push_back(std::move(header));
    });
}

void apply_match_rules(TableReader& match, MatchSettings& settings) {
    if (match.has("path") && match.has("path_prefix")) {
        match.error("path_prefix", "path and path_prefix are mutually exclusive; remove one");
    }
    read_match_headers(match, settings);
}

// Checks the `clusters` setting. If the route mistakenly sets `cluster` too, the vector `clusters` begins
// with an extra entry for that setting. The iterator `first` points past the extra entry.
void apply_weight_rules(TableReader& route, std::vector<WeightedCluster>& clusters) {
    const std::span<TableReader> tables = route.children("clusters");
    const auto first = clusters.end() - static_cast<std::ptrdiff_t>(tables.size());
    bool valid = true;
    std::uint64_t total = 0;
    auto cluster = first;
    for (TableReader& table : tables) {
        valid = valid && table.has_valid("name") && !table.has_error("weight");
        total += cluster->weight;
        const auto same = [&](const WeightedCluster& other) { return other.name == cluster->name; };
        if (table.has_valid("name") && std::any_of(first, cluster, same))
            table.error("name", "cluster " + in_quotes(cluster->name) + " is listed twice");
        ++cluster;
    }

    if (!tables.empty() && valid && total == 0)
        route.error("clusters", "at least one weight must be above 0");
    if (route.has_valid("cluster")) clusters.resize(1);
}

// Reads ranges.from into `ranges`, and adds each cluster that it names to `clusters`.
void read_range_starts(TableReader& table, RangesSettings& ranges, std::vector<WeightedCluster>& clusters) {
    std::map<std::string, std::string> from;  // in byte order
    if (auto starts = table.table("from")) {
        if (!starts->has(""))
            starts->error_here(
                "is missing a range that starts at \"\"; without it, the lowest shard keys have no cluster");
        table.for_each_key("from", kRangesMax, [&](TableReader& reader, const std::string& start) {
            reader.parsed(start, from[start], parse_name);
            if (start.size() > kRangeStartMax)
                reader.error(start, "is longer than " + std::to_string(kRangeStartMax) + " bytes");
        });
    }

    for (const auto& entry : from) {
        const std::string& name = entry.second;
        const auto same = std::find_if(clusters.begin(), clusters.end(),
                                       [&](const WeightedCluster& cluster) { return cluster.name == name; });
        ranges.starts.push_back(entry.first);
        ranges.clusters.push_back(static_cast<std::uint32_t>(same - clusters.begin()));
        if (same == clusters.end()) clusters.push_back({name});
    }
}

void check_respond(TableReader& table, const RespondSettings& settings) {
    if (settings.content_type.empty()) table.error("content_type", "must not be empty");
    // These statuses allow no content (RFC 9110 sections 15.3.5, 15.3.6 and 15.4.5).
    const bool bodiless = settings.status == 204 || settings.status == 205 || settings.status == 304;
    if (bodiless && !settings.body.empty()) {
        table.error("body",
                    "a response with status " + std::to_string(settings.status) + " cannot have a body");
    }
}

void check_redirect(TableReader& table, const RedirectSettings& settings) {
    constexpr std::array<int, 5> kStatuses{301, 302, 303, 307, 308};
    if (!contains(kStatuses, settings.status)) {
        table.error("status",
                    std::to_string(settings.status) + " is not a redirect (301, 302, 303, 307 or 308)");
    }
    if (table.has("path") && table.has("prefix")) {
        table.error("prefix", "path and prefix are mutually exclusive; remove one");
    }
    if (!table.has("scheme") && !table.has("host") && !table.has("path") && !table.has("prefix")) {
        table.error_here("would redirect to the same URL; set scheme, host, path or prefix");
    }
}

void apply_target_rules(TableReader& route, RouteSettings& settings) {
    std::vector<std::string> given;
    for (const char* key : {"cluster", "clusters", "ranges", "respond", "redirect"}) {
        if (route.has(key)) given.emplace_back(key);
    }
    if (given.empty()) {
        route.error_here("a route needs one of cluster, clusters, ranges, respond or redirect");
    } else if (given.size() > 1) {
        const std::string all = joined(given, ", ");
        route.error(
            given[1],
            "only one of cluster, clusters, ranges, respond and redirect may be set (found: " + all + ")");
    }

    apply_weight_rules(route, settings.clusters);
    if (!settings.clusters.empty()) settings.ranges.reset();
    if (settings.ranges) read_range_starts(*route.child("ranges"), *settings.ranges, settings.clusters);
    if (TableReader* respond = route.child("respond")) check_respond(*respond, *settings.respond);
    if (TableReader* redirect = route.child("redirect")) check_redirect(*redirect, *settings.redirect);
}

void read_header_rules(TableReader* table, HeaderRules& out) {
    if (table == nullptr) return;
    read_header_lines(*table, "set", /*allow_arrays=*/false, out.set);
    read_header_lines(*table, "add", /*allow_arrays=*/true, out.add);
}

// Rejects a placeholder such as {id} in a path that Outrider sends. `table` is the subtable that holds `key`,
// or null if the route has no such subtable.
void refuse_placeholders(TableReader* table, std::string_view key, std::string_view path) {
    if (table == nullptr || count_ids(path) == 0) return;
    table->error(key,
                 "contains a {name} placeholder, which would be sent literally; only match.path and "
                 "match.path_prefix support placeholders");
}

void check_outgoing_paths(TableReader& route, const RouteSettings& settings) {
    refuse_placeholders(route.child("rewrite"), "prefix", settings.rewrite.prefix.value_or(""));
    if (settings.batch) refuse_placeholders(route.child("batch"), "path", settings.batch->path);
    if (!settings.redirect) return;
    refuse_placeholders(route.child("redirect"), "path", settings.redirect->path);
    refuse_placeholders(route.child("redirect"), "prefix", settings.redirect->prefix.value_or(""));
}

// Reports each table that has no effect in a route without a cluster.
void require_cluster(TableReader& route) {
    constexpr std::pair<std::string_view, std::string_view> kPurposes[] = {
        {"rewrite", "changes requests to a cluster"},
        {"retry", "retries requests to a cluster"},
        {"idempotency", "stores the responses of a cluster"},
        {"batch", "combines requests to a cluster"}};
    if (route.has("cluster") || route.has("clusters") || route.has("ranges")) return;

    for (const auto& [key, purpose] : kPurposes) {
        if (TableReader* table = route.child(key))
            table->error_here(std::string(purpose) + "; this route has no cluster");
    }
    if (route.has("buffer_body"))
        route.error("buffer_body", "buffers request bodies for a cluster; this route has no cluster");
    if (route.has("upgrade_with_body"))
        route.error("upgrade_with_body", "forwards upgrades to a cluster; this route has no cluster");
    if (route.has("observe_duplicates"))
        route.error("observe_duplicates", "counts requests that reach a cluster; this route has no cluster");
}

}  // namespace

void read_header_lines(TableReader& rules, std::string_view key, bool allow_arrays,
                       std::vector<std::pair<std::string, std::string>>& out) {
    std::vector<std::string> names;
    rules.for_each_key(key, kHeaderRulesMax, [&](TableReader& table, const std::string& name) {
        std::vector<std::string> values;
        if (allow_arrays) {
            table.texts(name, kHeaderRulesMax, values);
        } else if (std::string value; table.text(name, value)) {
            values.push_back(std::move(value));
        }

        if (const Result<std::string> allowed = parse_rule_header(name); !allowed) {
            table.error(name, allowed.error().message);
        }
        if (std::any_of(names.begin(), names.end(),
                        [&](const std::string& other) { return iequals(other, name); })) {
            table.error(name, "is listed twice; header names are case-insensitive");
        }
        names.push_back(name);

        for (const std::string& raw : values) {
            Result<std::string> value = parse_header_value(raw);
            if (!value) table.error(name, value.error().message);
            out.emplace_back(name, value ? *value : raw);
        }
    });
}

void apply_rules(TableReader& table, RouteSettings& settings) {
    if (TableReader* match = table.child("match")) apply_match_rules(*match, settings.match);
    apply_target_rules(table, settings);
    if (TableReader* headers = table.child("headers")) {
        read_header_rules(headers->child("request"), settings.request_headers);
        read_header_rules(headers->child("response"), settings.response_headers);
    }
    apply_policy_rules(table, settings);
    check_outgoing_paths(table, settings);
    require_cluster(table);
}

}  // namespace outrider::config
