// Never rename a JSON key in this file, even if it uses an old term. The values are stored in the control
// plane, where processes of other releases read them.
#include "control/rollout/keys.h"

#include <algorithm>

#include <nlohmann/json.hpp>

#include "base/bytes.h"
#include "base/contains.h"
#include "base/hex.h"
#include "base/json/accessors.h"
#include "base/json/document.h"
#include "base/sha256.h"
#include "base/utf8.h"

namespace outrider::rollout {
namespace {

using Json = nlohmann::json;

// In a report, this character is appended to an alert's name if AlertId::failing is true.
constexpr char kFailingMark = '!';

constexpr std::size_t kUtf8CharacterBytesMax = 4;

std::string dump(const Json& value) {
    return value.dump(-1, ' ', /*ensure_ascii=*/false, Json::error_handler_t::replace);
}

// Truncates the line to at most `bytes` bytes without splitting a UTF-8 character.
std::string cut_line(const std::string& line, std::size_t bytes = kLineBytesMax) {
    return std::string(utf8_cut_to_bytes(line, bytes));
}

Lines cut_lines(const Lines& lines) {
    Lines out;
    for (std::size_t i = 0; i < std::min(lines.size(), kLinesMax); ++i)
        out.push_back(cut_line(lines[i]));
    return out;
}

std::string as_text(const Json& value, std::size_t bytes = kLineBytesMax) {
    return cut_line(json::text_of(value), bytes);
}

std::uint64_t as_number(const Json& value) {
    return std::min(json::unsigned_of(value).value_or(0), kNumberMax);
}

Lines as_lines(const Json& value, std::size_t count) {
    Lines out;
    for (const Json& line : value) {
        if (out.size() < count) out.push_back(as_text(line));
    }
    return out;
}

VersionId as_id(const Json& object, const char* number) {
    return {as_number(json::at(object, number)), as_text(json::at(object, "sha256"))};
}

Current as_current(const Json& in) {
    const Current out{.id = as_id(in, "version"),
                      .previous = as_number(json::at(in, "previous")),
                      .signature = as_text(json::at(in, "signature")),
                      .local_configs = as_lines(json::at(in, "own_files"), kLocalConfigsMax)};
    return out.id.number == 0 ? Current{} : out;
}

// Clamps the outcome counts, so that their sum never exceeds the number of requests.
Tally as_tally(const Json& requests, const Json& failures, const Json& rejections, const Json& redirects) {
    Tally out{as_number(requests)};
    out.failures = std::min(as_number(failures), out.requests);
    out.rejections = std::min(as_number(rejections), out.requests - out.failures);
    out.redirects = std::min(as_number(redirects), out.requests - out.failures - out.rejections);
    return out;
}

RouteId as_route_id(const Json& value) {
    return static_cast<RouteId>(as_number(value));
}

// A row is the array [id, requests, failures, rejections, redirects]. Trailing zeros are left out, so a row
// takes about 15 bytes.
Json row_of(RouteId id, const Tally& tally) {
    std::vector<std::uint64_t> row{id, tally.requests, tally.failures, tally.rejections, tally.redirects};
    while (row.size() > 2 && row.back() == 0)
        row.pop_back();
    return row;
}

Tally as_row(const Json& row) {
    return as_tally(json::element(row, 1), json::element(row, 2), json::element(row, 3),
                    json::element(row, 4));
}

Json rows_of(const std::map<RouteId, Tally>& routes) {
    Json out = Json::array();
    for (const auto& [id, tally] : routes)
        out.push_back(row_of(id, tally));
    return out;
}

std::map<RouteId, Tally> as_rows(const Json& rows) {
    std::map<RouteId, Tally> out;
    for (const Json& row : rows) {
        if (out.size() < Counts::kRoutesMax) out[as_route_id(json::element(row, 0))] = as_row(row);
    }
    return out;
}

std::map<RouteId, std::string> as_route_names(const Json& rows, std::size_t count) {
    std::map<RouteId, std::string> out;
    for (const Json& row : rows) {
        if (out.size() < count)
            out[as_route_id(json::element(row, 0))] = as_text(json::element(row, 1), kNameBytesMax);
    }
    return out;
}

std::string encode_alert_id(const AlertId& id) {
    return cut_line(id.failing ? id.name + kFailingMark : id.name);
}

AlertId decode_alert_id(std::string text) {
    const bool failing = text.ends_with(kFailingMark);
    if (failing) text.pop_back();
    return {.name = std::move(text), .failing = failing};
}

Json json_of(const Counts& counts) {
    Lines old_alerts;
    for (const AlertId& id : counts.old_alerts)
        old_alerts.push_back(encode_alert_id(id));

    Json out{{"version", counts.version},
             {"canary", counts.canary},
             {"millis", counts.millis},
             {"requests", counts.all.requests},
             {"errors", counts.all.failures},
             {"rejections", counts.all.rejections},
             {"redirects", counts.all.redirects},
             {"failures", counts.failures},
             {"usual_per_minute", counts.usual_per_minute},
             {"old_alerts", cut_lines(old_alerts)},
             {"layout", counts.layout},
             {"routes", rows_of(counts.routes)}};
    for (const auto& [id, what] : counts.new_alerts)
        out["new_alerts"][encode_alert_id(id)] = cut_line(what);
    out["guarded"] = row_of(0, counts.guarded);
    out["served_groups"] = counts.served_groups;
    out["forwarded_groups"] = counts.forwarded_groups;
    if (!counts.canary) return out;
    out["guarded_before"] = row_of(0, counts.guarded_before);
    out["rerouted"] = counts.rerouted;
    out["guarded_routes"] = counts.guarded_routes;
    out["before"] = row_of(0, counts.all_before);
    out["routes_before"] = rows_of(counts.routes_before);
    out["removed"] = counts.removed;
    out["names"] = counts.route_names;
    out["untried"] = counts.untried;
    return out;
}

Counts as_counts(const Json& in) {
    Counts out;
    out.version = as_number(json::at(in, "version"));
    if (out.version == 0) return out;
    out.canary = json::flag_of(json::at(in, "canary")).value_or(false);
    out.millis = as_number(json::at(in, "millis"));
    out.all = as_tally(json::at(in, "requests"), json::at(in, "errors"), json::at(in, "rejections"),
                       json::at(in, "redirects"));
    out.usual_per_minute = as_number(json::at(in, "usual_per_minute"));

    for (const auto& failure : json::at(in, "failures").items()) {
        if (out.failures.size() < kLinesMax)
            out.failures[cut_line(failure.key())] = as_number(failure.value());
    }
    for (const auto& alert : json::at(in, "new_alerts").items()) {
        if (out.new_alerts.size() < kLinesMax)
            out.new_alerts[decode_alert_id(cut_line(alert.key()))] = as_text(alert.value());
    }
    for (const std::string& id : as_lines(json::at(in, "old_alerts"), kLinesMax))
        out.old_alerts.push_back(decode_alert_id(id));

    out.layout = as_number(json::at(in, "layout"));
    out.routes = as_rows(json::at(in, "routes"));
    out.guarded = as_row(json::at(in, "guarded"));
    out.served_groups = as_lines(json::at(in, "served_groups"), kLeadsMax);
    out.forwarded_groups = as_lines(json::at(in, "forwarded_groups"), kLeadsMax);
    if (!out.canary) return out;

    out.rerouted = json::flag_of(json::at(in, "rerouted")).value_or(false);
    out.guarded_before = as_row(json::at(in, "guarded_before"));
    for (const Json& id : json::at(in, "guarded_routes")) {
        if (out.guarded_routes.size() < Counts::kRoutesMax) out.guarded_routes.insert(as_route_id(id));
    }
    out.all_before = as_row(json::at(in, "before"));
    out.routes_before = as_rows(json::at(in, "routes_before"));
    for (const Json& id : json::at(in, "removed")) {
        if (out.removed.size() < Counts::kRoutesMax) out.removed.push_back(as_route_id(id));
    }
    out.route_names = as_route_names(json::at(in, "names"), Counts::kRouteNamesMax);
    out.untried = as_route_names(json::at(in, "untried"), Counts::kRoutesMax);
    return out;
}

// A field with its default value is left out, to keep the report small.
void add_health(Json& out, const Health& health) {
    if (health.application != Health::Application::kUnknown) out["application"] = name_of(health.application);
    for (std::size_t i = 0; i < std::min(health.leads.size(), kLeadsMax); ++i)
        out["leads"].push_back(cut_line(health.leads[i], kNameBytesMax));
    for (std::size_t i = 0; i < std::min(health.alerts.size(), kLinesMax); ++i) {
        const Health::Alert& alert = health.alerts[i];
        out["alerts"].push_back({{"id", cut_line(alert.id, kNameBytesMax)},
                                 {"failing", alert.failing},
                                 {"what", cut_line(alert.what)}});
    }
}

Health as_health(const Json& in) {
    Health out;
    for (const auto known : {Health::Application::kHealthy, Health::Application::kUnhealthy}) {
        if (as_text(json::at(in, "application")) == name_of(known)) out.application = known;
    }
    for (const Json& group : json::at(in, "leads")) {
        if (out.leads.size() < kLeadsMax) out.leads.push_back(as_text(group, kNameBytesMax));
    }
    for (const Json& alert : json::at(in, "alerts")) {
        if (out.alerts.size() == kLinesMax) break;
        out.alerts.push_back({as_text(json::at(alert, "id"), kNameBytesMax),
                              json::flag_of(json::at(alert, "failing")).value_or(false),
                              as_text(json::at(alert, "what"))});
    }
    return out;
}

std::string dump_signed(Json value, const std::string& signature) {
    if (!signature.empty()) value["signature"] = signature;
    return dump(value);
}

void add_unregistered(Json& out, const Unregistered& all) {
    std::vector<std::pair<std::string, std::uint64_t>> sorted(all.begin(), all.end());
    std::ranges::stable_sort(sorted, {}, [](const auto& one) { return one.second; });
    for (std::size_t i = 0; i < std::min(sorted.size(), kUnregisteredMax); ++i)
        out["unregistered"][sorted[i].first] = sorted[i].second;
}

template <typename T>
void take(const store::KeyValue& key, Stored<T>& out) {
    decode(key.value, out.value);
    out.modified = key.mod_revision;
    out.lease = key.lease;
}

}  // namespace

std::string sha256_of(std::string_view text) {
    Sha256 hash;
    hash.add(text);
    return to_hex(hash.finish());
}

std::string_view name_of(Health::Application application) {
    if (application == Health::Application::kUnknown) return "unknown";
    return application == Health::Application::kHealthy ? "healthy" : "unhealthy";
}

bool worse_alert(const Health::Alert& a, const Health::Alert& b) {
    return a.failing != b.failing ? a.failing : a.id < b.id;
}

std::string encode(const Registration& value) {
    return dump({{"process", value.process}, {"address", value.address}, {"ready", value.ready}});
}

void decode(std::string_view text, Registration& out) {
    const Json in = json::parse_document(text);
    out = {as_text(json::at(in, "process")), as_text(json::at(in, "address")),
           json::flag_of(json::at(in, "ready")).value_or(false)};
}

std::string encode(const Report& value) {
    Json out{{"process", value.process},
             {"outrider", value.outrider},
             {"serves", value.serves},
             {"checked", value.checked.number},
             {"why", cut_lines(value.why)}};
    if (!value.checked.sha256.empty()) out["sha256"] = value.checked.sha256;
    if (!value.warnings.empty()) out["warnings"] = cut_lines(value.warnings);
    if (!value.safety_checks.empty()) out["guardrails"] = cut_lines(value.safety_checks);
    if (!value.changed_groups.empty()) out["changed_groups"] = value.changed_groups;
    if (value.draining) out["draining"] = true;
    if (value.no_version) out["no_version"] = true;
    add_health(out, value.health);
    if (!value.local_config.weaker.empty()) out["own_file_weaker"] = value.local_config.weaker;
    if (!value.local_config.stricter.empty()) out["own_file_stricter"] = value.local_config.stricter;
    if (value.counts.version != 0) out["trial"] = json_of(value.counts);
    if (value.requests_per_minute != 0) out["requests_per_minute"] = value.requests_per_minute;
    if (!value.public_keys.empty()) out["public_keys"] = value.public_keys;
    if (value.committed.id.number != 0)
        out["committed"] = {{"version", value.committed.id.number},
                            {"sha256", value.committed.id.sha256},
                            {"signature", value.committed.signature}};
    add_unregistered(out, value.unregistered);
    const FileDigests& digests = value.digests;
    out["digests"] = {
        {"loaded", digests.loaded}, {"deployed", digests.deployed}, {"version", digests.version}};
    return dump(out);
}

void decode(std::string_view text, Report& out) {
    const Json in = json::parse_document(text);
    out.process = as_text(json::at(in, "process"));
    out.outrider = as_text(json::at(in, "outrider"));
    out.serves = as_number(json::at(in, "serves"));
    out.checked = as_id(in, "checked");
    out.why = as_lines(json::at(in, "why"), kLinesMax);
    out.warnings = as_lines(json::at(in, "warnings"), kLinesMax);
    out.safety_checks = as_lines(json::at(in, "guardrails"), kLinesMax);
    out.changed_groups = as_lines(json::at(in, "changed_groups"), kLeadsMax);
    out.draining = json::flag_of(json::at(in, "draining")).value_or(false);
    out.no_version = json::flag_of(json::at(in, "no_version")).value_or(false);
    out.health = as_health(in);
    out.local_config = {as_lines(json::at(in, "own_file_weaker"), kLinesMax),
                        as_lines(json::at(in, "own_file_stricter"), kLinesMax)};
    out.counts = as_counts(json::at(in, "trial"));
    out.requests_per_minute = as_number(json::at(in, "requests_per_minute"));
    out.public_keys = as_lines(json::at(in, "public_keys"), kLinesMax);
    const Json& digests = json::at(in, "digests");
    out.digests = {.loaded = as_text(json::at(digests, "loaded"), kDigestBytes),
                   .deployed = as_text(json::at(digests, "deployed"), kDigestBytes),
                   .version = as_text(json::at(digests, "version"), kDigestBytes)};
    out.committed = as_current(json::at(in, "committed"));
    for (const auto& one : json::at(in, "unregistered").items()) {
        if (out.unregistered.size() < kUnregisteredMax)
            out.unregistered[cut_line(one.key(), kNameBytesMax)] = as_number(one.value());
    }
}

std::string encode(const Next& value) {
    return dump_signed({{"version", value.id.number},
                        {"sha256", value.id.sha256},
                        {"by", value.by},
                        {"file", value.file},
                        {"trial", value.canary_phase},
                        {"allow", value.allow},
                        {"canaries", value.canaries},
                        {"others", value.others}},
                       value.signature);
}

void decode(std::string_view text, Next& out) {
    const Json in = json::parse_document(text);
    out.id = as_id(in, "version");
    out.by = as_text(json::at(in, "by"));
    out.file = as_text(json::at(in, "file"));
    out.canary_phase = json::flag_of(json::at(in, "trial")).value_or(false);
    out.allow = as_lines(json::at(in, "allow"), kLinesMax);
    out.canaries = as_lines(json::at(in, "canaries"), kCanariesMax);
    out.others = as_lines(json::at(in, "others"), kCanariesMax);
    out.signature = as_text(json::at(in, "signature"));
}

std::string encode(const Current& value) {
    Json out{{"version", value.id.number}, {"sha256", value.id.sha256}, {"previous", value.previous}};
    if (!value.local_configs.empty()) out["own_files"] = value.local_configs;
    return dump_signed(std::move(out), value.signature);
}

void decode(std::string_view text, Current& out) {
    out = as_current(json::parse_document(text));
}

std::string encode(const Record& value) {
    return dump_signed(
        {{"by", value.by}, {"at", value.at}, {"text", value.text}, {"result", cut_line(value.result)}},
        value.signature);
}

void decode(std::string_view text, Record& out) {
    const Json in = json::parse_document(text);
    // Truncate the text slightly above kTextBytesMax, so that the caller can still tell that it was too long.
    out = {.by = as_text(json::at(in, "by")),
           .at = as_text(json::at(in, "at")),
           .text = as_text(json::at(in, "text"), kTextBytesMax + kUtf8CharacterBytesMax),
           .result = as_text(json::at(in, "result")),
           .signature = as_text(json::at(in, "signature"))};
}

Unregistered View::unregistered() const {
    Unregistered out;
    for (const auto& [name, sidecar] : sidecars)
        out.insert(sidecar.report->unregistered.begin(), sidecar.report->unregistered.end());
    for (const auto& [name, sidecar] : sidecars) {
        if (sidecar.registration) out.erase(name);
    }
    return out;
}

Lines View::left_behind() const {
    Lines out;
    for (const auto& [name, serves] : unregistered()) {
        if (serves != current->id.number) out.push_back(name);
    }
    return out;
}

View Keys::view_of(const TxnResult& reply) const {
    View out;
    out.revision = reply.revision;
    for (const store::KeyValue& entry : reply.keys) {
        const std::string key_prefix = entry.key.substr(0, entry.key.rfind('/') + 1);
        const std::string name = entry.key.substr(key_prefix.size());
        if (key_prefix == registry()) {
            take(entry, out.sidecars[name].registration);
        } else if (key_prefix == reports()) {
            take(entry, out.sidecars[name].report);
        } else if (entry.key == next()) {
            take(entry, out.next);
        } else if (entry.key == current()) {
            take(entry, out.current);
        } else if (const auto number = parse_decimal(name); number && key_prefix == versions()) {
            take(entry, out.versions[*number]);
        }
    }
    return out;
}

store::KeyRange range_of(const std::string& key) {
    store::KeyRange range{key, key.ends_with('/') ? key : std::string()};
    if (!range.end.empty()) ++range.end.back();
    return range;
}

store::Op get(const std::string& key, bool keys_only) {
    store::RangeRequest request;
    request.range = range_of(key);
    request.keys_only = keys_only;
    return {std::move(request)};
}

store::Op put(const std::string& key, std::string value, store::LeaseId lease) {
    return {store::PutRequest{key, std::move(value), lease}};
}

store::Op drop(const std::string& key) {
    return {store::DeleteRequest{range_of(key)}};
}

store::Compare unchanged(const std::string& key, store::Revision modified) {
    return {range_of(key), store::Compare::Target::kMod, store::Compare::Result::kEqual, modified.value, {}};
}

store::Compare not_newer(const std::string& key, store::Revision revision) {
    return {
        range_of(key), store::Compare::Target::kMod, store::Compare::Result::kLess, revision.value + 1, {}};
}

bool listed(const std::vector<std::string>& names, const std::string& name) {
    return contains(names, name);
}

}  // namespace outrider::rollout
