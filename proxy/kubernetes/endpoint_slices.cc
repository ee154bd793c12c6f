#include "proxy/kubernetes/endpoint_slices.h"

#include <algorithm>
#include <string_view>

#include <fmt/format.h>
#include <nlohmann/json.hpp>

#include "base/address.h"
#include "base/contains.h"
#include "base/json/accessors.h"
#include "base/printable.h"
#include "config/text/syntax.h"

namespace outrider::kubernetes {

namespace {

// The maximum length of a Kubernetes name.
constexpr std::size_t kSliceTextBytesMax = 253;
constexpr std::size_t kPortsShownMax = 8;

std::string slice_text(const nlohmann::json& value) {
    return printable_text(json::text_of(value), kSliceTextBytesMax);
}

bool slice_condition(const nlohmann::json& endpoint, const char* name, bool if_absent) {
    return json::flag_of(json::at(endpoint, "conditions", name)).value_or(if_absent);
}

}  // namespace

EndpointSlices::Slice EndpointSlices::parse(const nlohmann::json& object) {
    Slice slice;
    slice.ipv6 = slice_text(json::at(object, "addressType")) == "IPv6";
    // Record whether the Service has ports. The slice's port list can be empty even if it does, because a
    // slice omits the ports that its pods do not have. Only a headless Service can have no ports. So assume
    // that the Service has ports if it is not headless and Kubernetes manages its slices.
    const nlohmann::json& labels = json::at(object, "metadata", "labels");
    slice.has_ports = !labels.contains("service.kubernetes.io/headless") &&
                      slice_text(json::at(labels, "endpointslice.kubernetes.io/managed-by")) ==
                          "endpointslice-controller.k8s.io";

    for (const nlohmann::json& port : json::items_of(json::at(object, "ports"))) {
        const nlohmann::json& number = json::at(port, "port");
        if (!number.is_number_integer() || number < 1 || number > 65535) continue;
        slice.has_ports = true;
        if (const std::string protocol = slice_text(json::at(port, "protocol"));
            protocol.empty() || protocol == "TCP") {
            slice.ports.push_back({slice_text(json::at(port, "name")), number.get<std::uint16_t>()});
        }
    }

    for (const nlohmann::json& endpoint : json::items_of(json::at(object, "endpoints"))) {
        // Only the first address is used, because the API does not define a meaning for the others.
        const auto& addresses = json::items_of(json::at(endpoint, "addresses"));
        std::string ip = addresses.empty() ? "" : slice_text(addresses.front());
        if (!is_ip_literal(ip)) continue;
        const nlohmann::json& pod = json::at(endpoint, "targetRef");
        const bool ready = slice_condition(endpoint, "ready", /*if_absent=*/true);
        // With publishNotReadyAddresses, even a terminating pod is `ready`.
        slice.endpoints.push_back(
            {.ip = std::move(ip),
             .pod = slice_text(json::at(pod, "name")) + slice_text(json::at(pod, "uid")),
             .ready = ready && !slice_condition(endpoint, "terminating", /*if_absent=*/false),
             .serving = ready || slice_condition(endpoint, "serving", /*if_absent=*/false)});
    }
    return slice;
}

std::string EndpointSlices::replace(const nlohmann::json& list) {
    std::string version = slice_text(json::at(list, "metadata", "resourceVersion"));
    const nlohmann::json& items = json::at(list, "items");
    if (version.empty() || !(items.is_array() || items.is_null())) return {};

    slices_.clear();
    entries_ = 0;
    overflowed_ = false;
    for (const nlohmann::json& item : json::items_of(items))
        apply("ADDED", item);
    return version;
}

void EndpointSlices::apply(const std::string& type, const nlohmann::json& object) {
    std::string name = slice_text(json::at(object, "metadata", "name"));
    if (name.empty()) return;
    if (const auto known = slices_.find(name); known != slices_.end()) {
        entries_ -= known->second.entries();
        slices_.erase(known);
    }
    if (type == "DELETED") return;

    Slice slice = parse(object);
    if (entries_ + slice.entries() > kSliceEntriesMax) {
        overflowed_ = true;
        return;
    }
    entries_ += slice.entries();
    slices_.emplace(std::move(name), std::move(slice));
}

void EndpointSlices::remember(const Port& port) {
    last_port_ = port;
    other_ports_.clear();
    for (const auto& [name, slice] : slices_) {
        if (!contains(slice.ports, port)) continue;
        for (const Port& other : slice.ports)
            other_ports_.insert(other.name);
    }
    other_ports_.erase(port.name);
}

// Applies the four rules at the top of endpoint_slices.h.
EndpointSlices::Choice EndpointSlices::choose_port() {
    std::set<Port> ports;
    bool has_ports = false;
    for (const auto& [name, slice] : slices_) {
        ports.insert(slice.ports.begin(), slice.ports.end());
        has_ports |= slice.has_ports;
    }

    const auto select = [&](const auto& fits) {
        const auto port = std::find_if(ports.begin(), ports.end(), fits);
        if (port != ports.end()) remember(*port);
        return port != ports.end();
    };
    const auto has_last_name = [&](const Port& port) { return last_port_ && port.name == last_port_->name; };
    const auto has_last_number = [&](const Port& port) {
        return last_port_ && port.number == last_port_->number;
    };
    const auto is_wanted = [&](const Port& port) {
        return target_.port_name.empty() ? port.number == target_.port_number
                                         : port.name == target_.port_name;
    };

    if (select([&](const Port& port) { return is_wanted(port) && has_last_name(port); }) || select(is_wanted))
        return {last_port_->name, {}};
    const bool numbered = target_.port_name.empty();
    if (numbered && !has_ports) return {};
    // A slice omits a port that its pods do not have. If the wanted port disappears that way, another port of
    // the Service may seem to be the only one. `other_ports_` prevents a switch to such a port.
    const auto is_only = [&](const Port& port) {
        return ports.begin()->name == ports.rbegin()->name && !other_ports_.contains(port.name);
    };
    if (numbered && select(is_only)) return {last_port_->name, {}};

    std::string known;
    std::size_t shown = 0;
    for (const Port& port : ports) {
        if (shown == kPortsShownMax) break;
        ++shown;
        known += fmt::format("{}{} ({})", known.empty() ? "" : ", ",
                             port.name.empty() ? "no name" : port.name, port.number);
    }

    const std::string wanted = numbered ? std::to_string(target_.port_number) : "named " + target_.port_name;
    if (ports.empty())
        return {{}, "no pod has a TCP port " + wanted + "; check the Service's ports and their targetPort"};
    const std::string problem = fmt::format(
        "no pod has a TCP port {}; in `discover`, use one of the Service's ports: {}", wanted, known);
    // Look for the previously selected port by its name, and then by its number. The name can change: when a
    // Service with one unnamed port gets a second port, Kubernetes requires names for both.
    if (numbered && (select(has_last_name) || select(has_last_number)))
        return {last_port_->name, problem + ". The former port stays in use until this sidecar restarts"};
    return {{}, problem};
}

std::set<std::string> EndpointSlices::addresses(const Choice& port, bool Endpoint::* condition) const {
    std::set<std::string> out;
    // A dual-stack pod appears in two slices, which are updated at different times. Only the slice of the
    // preferred address family counts.
    std::set<std::string_view> preferred_pods;
    for (const bool preferred : {true, false}) {
        for (const auto& [name, slice] : slices_) {
            if ((slice.ipv6 == prefer_ipv6_) != preferred) continue;
            const auto named = std::find_if(slice.ports.begin(), slice.ports.end(),
                                            [&](const Port& one) { return one.name == port.name; });
            if (port.name && named == slice.ports.end()) continue;
            const std::uint16_t number = port.name ? named->number : target_.port_number;
            for (const Endpoint& endpoint : slice.endpoints) {
                if (preferred && !endpoint.pod.empty()) preferred_pods.insert(endpoint.pod);
                if (endpoint.*condition && (preferred || !preferred_pods.contains(endpoint.pod)))
                    out.insert(config::to_string(config::HostPort{endpoint.ip, number}));
            }
        }
    }
    return out;
}

EndpointSlices::Merged EndpointSlices::merge() {
    Merged out;
    if (slices_.empty()) {
        out.problem = "no EndpointSlice exists; check the Service's name, namespace and selector";
    } else if (std::all_of(slices_.begin(), slices_.end(),
                           [](const auto& slice) { return slice.second.endpoints.empty(); })) {
        out.problem = "no pod with an IP address belongs to the Service; check its selector, and the pods";
    } else {
        const Choice port = choose_port();
        out.problem = port.problem;
        if (port.name || port.problem.empty()) {
            out.addresses = addresses(port, &Endpoint::ready);
            if (out.addresses.empty()) out.addresses = addresses(port, &Endpoint::serving);
        }
        if (out.addresses.empty() && out.problem.empty())
            out.problem = "no pod with this port is ready; check the pods' readiness probes";
    }
    if (overflowed_) {
        out.problem = fmt::format(
            "the EndpointSlices have more than {} entries, so some are ignored; split the "
            "Service",
            kSliceEntriesMax);
    }
    return out;
}

}  // namespace outrider::kubernetes
