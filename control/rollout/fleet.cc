#include "control/rollout/fleet.h"

#include <algorithm>

#include <fmt/format.h>
#include <nlohmann/json.hpp>

#include "base/alert_table.h"
#include "base/contains.h"
#include "base/printable.h"

namespace outrider::rollout {
namespace {

using Severity = Fleet::Severity;

constexpr const char* kFleetKeyPrefixes[] = {"registry/", "reports/", "seen/", "rollouts/"};

// A sidecar raises these two alerts itself.
constexpr std::string_view kNotReady = AlertKind("sidecar_not_ready").row.id;
constexpr std::string_view kVersionNotServed = AlertKind("config_version_not_served").row.id;

// These two alerts exist only in fleet reports. Their constants' names must end in "FleetAlert", because
// tests/docs/reference.py searches for that suffix.
constexpr const char* kUnhealthyFleetAlert = "service_unhealthy";
constexpr const char* kNotReportingFleetAlert = "sidecar_not_reporting";

// Points to the values of one sidecar's keys.
struct SidecarValues {
    const std::string* registration = nullptr;
    const std::string* report = nullptr;
    const std::string* seen = nullptr;
};

struct ServiceValues {
    Current current;
    bool current_damaged = false;
    std::optional<Next> next;
    std::map<std::string_view, SidecarValues> sidecars;
};

std::string shown_name(std::string_view name) {
    return printable_text(name, kNameBytesMax);
}

bool take_prefix(std::string_view& text, std::string_view prefix) {
    if (!text.starts_with(prefix)) return false;
    text.remove_prefix(prefix.size());
    return true;
}

std::map<std::string_view, ServiceValues> values_by_service(const std::string& prefix,
                                                            const TxnResult& reply) {
    std::map<std::string_view, ServiceValues> out;
    for (const store::KeyValue& entry : reply.keys) {
        std::string_view key = entry.key;
        if (!take_prefix(key, prefix)) continue;
        const std::string_view key_prefix = key.substr(0, key.find('/') + 1);
        key.remove_prefix(key_prefix.size());
        const std::size_t slash = key.find('/');
        if (slash == std::string_view::npos) continue;
        const std::string_view service = key.substr(0, slash);
        const std::string_view name = key.substr(slash + 1);
        // Ignore more deeply nested keys, as rollouts and service discovery do.
        if (name.find('/') != std::string_view::npos) continue;

        if (key_prefix == "registry/") out[service].sidecars[name].registration = &entry.value;
        if (key_prefix == "reports/") out[service].sidecars[name].report = &entry.value;
        if (key_prefix == "seen/") out[service].sidecars[name].seen = &entry.value;
        if (key_prefix == "rollouts/" && name == "current") {
            decode(entry.value, out[service].current);
            out[service].current_damaged = out[service].current.id.number == 0;
        }
        if (key_prefix == "rollouts/" && name == "next") decode(entry.value, out[service].next.emplace());
    }
    return out;
}

// Returns the sidecar's problems. The alerts in a report may be 5 s older than its other fields
// (health_pacer.h), so this function adds or removes alerts to make them agree with those fields.
std::vector<Health::Alert> problems_of(const Fleet::Sidecar& sidecar, const Report& report,
                                       const Current& current) {
    std::vector<Health::Alert> out = report.health.alerts;
    const auto add = [&](std::string_view id, bool failing, std::string what) {
        if (!contains(out, std::string(id), &Health::Alert::id))
            out.push_back({.id = std::string(id), .failing = failing, .what = std::move(what)});
    };
    if (sidecar.ready || sidecar.draining) {
        std::erase_if(out, [](const Health::Alert& alert) { return alert.id == kNotReady; });
    } else {
        add(kNotReady, /*failing=*/false, "This sidecar is not ready");
    }
    if (sidecar.draining) return out;

    if (sidecar.application == Health::Application::kUnhealthy)
        add(kUnhealthyFleetAlert, /*failing=*/true, "The service is unhealthy");
    if (!report.why.empty() && report.checked == current.id) {
        std::erase_if(out, [](const Health::Alert& alert) { return alert.id == kVersionNotServed; });
        add(kVersionNotServed, report.no_version,
            fmt::format("This sidecar rejected the current version {}: {}", current.id.number,
                        report.why.front()));
    } else if (report.no_version) {
        add(kVersionNotServed, /*failing=*/false, "This sidecar is not serving a config version yet");
    } else if (report.serves != current.id.number && !sidecar.canary) {
        add(kVersionNotServed, /*failing=*/false,
            fmt::format("This sidecar serves version {}, but version {} is current", report.serves,
                        current.id.number));
    }
    return out;
}

Fleet::Sidecar sidecar_of(std::string_view name, const SidecarValues& values, const ServiceValues& service,
                          Unregistered& unregistered) {
    Registration registration;
    Report report;
    decode(*values.registration, registration);
    if (values.report != nullptr) decode(*values.report, report);
    unregistered.merge(report.unregistered);

    Fleet::Sidecar out;
    out.name = shown_name(name);
    out.address = shown_name(registration.address);
    out.outrider = shown_name(report.outrider);
    out.version = report.serves;
    out.no_version = report.no_version;
    out.ready = registration.ready;
    out.draining = report.draining;
    out.canary = service.next && report.serves != 0 && report.serves == service.next->id.number;
    out.application = report.health.application;
    for (const std::string& group : report.health.leads)
        out.leads.push_back(shown_name(group));

    out.problems = problems_of(out, report, service.current);
    if (values.report == nullptr)
        out.problems = {{.id = kNotReportingFleetAlert,
                         .failing = false,
                         .what = "This sidecar has not reported its status"}};
    for (Health::Alert& problem : out.problems) {
        problem.id = shown_name(problem.id);
        problem.what = printable_text(problem.what, kLineBytesMax);
        out.severity = std::min(out.severity, problem.failing ? Severity::kFailing : Severity::kWarning);
    }
    std::ranges::sort(out.problems, worse_alert);
    return out;
}

Fleet::Service service_of(std::string_view name, const ServiceValues& values) {
    Fleet::Service out;
    out.name = shown_name(name);
    out.version = values.current.id.number;
    const std::optional<Next>& next = values.next;
    if (values.current_damaged || (next && next->id.number == 0)) {
        out.rollout = values.current_damaged ? kCurrentDamaged : kNextDamaged;
        out.severity = Severity::kWarning;
    } else if (next && !next->id.dry_run()) {
        out.rollout =
            fmt::format("{} is rolling out version {}: {}", shown_name(next->by), next->id.number,
                        next->canaries.empty() ? "the sidecars are validating it" : "in the canary phase");
    }

    Unregistered unregistered;
    // Stays false for a service that was scaled down to zero, which is not expected to have a ready sidecar.
    bool wanted = false;
    for (const auto& [sidecar_name, sidecar] : values.sidecars) {
        if (sidecar.registration != nullptr) {
            const Fleet::Sidecar& added =
                out.sidecars.emplace_back(sidecar_of(sidecar_name, sidecar, values, unregistered));
            out.severity = std::min(out.severity, added.severity);
            out.ready += added.ready ? 1 : 0;
            wanted |= !added.draining;
        } else if (sidecar.seen != nullptr) {
            ++out.vanished_count;
            if (out.vanished_count > Fleet::kVanishedMax) continue;
            Registration last;
            decode(*sidecar.seen, last);
            out.vanished.push_back({shown_name(sidecar_name), shown_name(last.address)});
            out.severity = std::min(out.severity, Severity::kWarning);
            wanted = true;
        }
    }

    for (const auto& [member, serves] : unregistered) {
        const auto known = values.sidecars.find(member);
        const bool registered = known != values.sidecars.end() && known->second.registration != nullptr;
        if (serves == out.version || registered) continue;
        out.left_behind.push_back(shown_name(member));
        out.severity = std::min(out.severity, Severity::kWarning);
    }

    if (wanted && out.ready == 0) out.severity = Severity::kFailing;
    std::ranges::stable_sort(out.sidecars, {}, &Fleet::Sidecar::severity);
    return out;
}

nlohmann::ordered_json sidecar_json(const Fleet::Sidecar& sidecar) {
    nlohmann::ordered_json out;
    out["name"] = sidecar.name;
    out["state"] = name_of(sidecar.severity);
    out["address"] = sidecar.address;
    out["outrider"] = sidecar.outrider;
    out["version"] = sidecar.version;
    out["no_version"] = sidecar.no_version;
    out["ready"] = sidecar.ready;
    out["draining"] = sidecar.draining;
    out["canary"] = sidecar.canary;
    out["application"] = name_of(sidecar.application);
    out["leads"] = sidecar.leads;
    out["alerts"] = nlohmann::ordered_json::array();
    for (const Health::Alert& problem : sidecar.problems)
        out["alerts"].push_back({{"id", problem.id}, {"failing", problem.failing}, {"what", problem.what}});
    return out;
}

}  // namespace

void Fleet::add_silent_voter(std::string_view name) {
    if (silent_voters.size() < kLinesMax) silent_voters.push_back(shown_name(name));
}

std::vector<std::string> fleet_key_prefixes(const std::string& prefix, const std::string& service) {
    std::vector<std::string> out;
    for (const char* const key_prefix : kFleetKeyPrefixes)
        out.push_back(prefix + key_prefix + (service.empty() ? "" : service + "/"));
    return out;
}

Fleet fleet_of(const std::string& prefix, const TxnResult& reply) {
    Fleet out{reply.revision, {}};
    for (const auto& [name, values] : values_by_service(prefix, reply))
        out.services.push_back(service_of(name, values));
    std::ranges::stable_sort(out.services, {}, &Fleet::Service::severity);
    return out;
}

std::string_view name_of(Severity severity) {
    if (severity == Severity::kFailing) return "failing";
    return severity == Severity::kWarning ? "warning" : "healthy";
}

std::string to_json(const Fleet& fleet) {
    using Ordered = nlohmann::ordered_json;
    Ordered out{{"revision", fleet.revision.value},
                {"silent_voters", fleet.silent_voters},
                {"services", Ordered::array()}};
    for (const Fleet::Service& service : fleet.services) {
        Ordered one{{"name", service.name},         {"state", name_of(service.severity)},
                    {"version", service.version},   {"rollout", service.rollout},
                    {"ready", service.ready},       {"vanished_count", service.vanished_count},
                    {"vanished", Ordered::array()}, {"sidecars", Ordered::array()}};
        one["left_behind"] = service.left_behind;
        for (const Fleet::Vanished& gone : service.vanished)
            one["vanished"].push_back({{"name", gone.name}, {"address", gone.address}});
        for (const Fleet::Sidecar& sidecar : service.sidecars)
            one["sidecars"].push_back(sidecar_json(sidecar));
        out["services"].push_back(std::move(one));
    }
    return out.dump();
}

}  // namespace outrider::rollout
