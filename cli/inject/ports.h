// Finds the port on which the application listens, and ports for the sidecar that the pod does not use.
#pragma once

#include <cstdint>
#include <set>
#include <string>

#include "cli/inject/plan.h"

namespace outrider::cli {

// Returns the number for which a probe's or Service's port stands in these containers, or 0.
std::uint16_t port_number(const Json& port, const Json& containers);
// Returns the name under which a container declares this TCP port, or "".
std::string port_name(std::uint16_t number, const Json& containers);
// Returns a Service port's targetPort, or its default. Returns null unless the protocol is TCP.
const Json& target_of(const Json& service_port);
// Returns the action of a probe that has a port (httpGet, tcpSocket, grpc), or null.
const Json& network_action(const Json& probe);

// Returns the container's entry for this TCP port. Adds it first, if the container lacks it.
Json& declared_port(Json& container, std::uint16_t number);
// Returns the name for an application's port that has none.
std::string unused_port_name(const Workload& workload, const InjectPlan& plan);
// Returns a probe's httpGet or grpc action for this port, or null.
const Json& http_probe_of(std::uint16_t number, const Json& containers);
// Says whether a Service's target is the application's port, or the sidecar's port in front of it.
bool takes_requests(const Workload& workload, const InjectPlan& plan, const Json& target);

bool has_port_for_requests(const Workload& workload);
// Says whether the manifests declare a port as another protocol, such as a database's or a broker's.
bool has_port_without_http(const Workload& workload);
// Says whether the Service or the port's name asks for HTTP/2 without TLS.
bool speaks_h2c(const Workload& workload, const InjectPlan& plan);
bool speaks_tls(const Workload& workload, const InjectPlan& plan);

// Returns the port of the earlier sidecar that takes requests, or null.
const Json& earlier_port(const Workload& workload);
// Returns where the application listens. Warns where the manifests leave a doubt.
std::optional<config::HostPort> find_upstream(const Workload& workload, const InjectPlan& plan);
// Returns the index of the container that listens at `plan.upstream`, or else of the pod's main container.
std::size_t find_application(const Workload& workload, const InjectPlan& plan);

// Returns each port that a manifest mentions for the pod, apart from the sidecar's.
std::set<std::uint16_t> ports_in_use(const Workload& workload, const InjectPlan& plan);
// Returns `port` or the next one that is not in `used`, and adds it.
std::uint16_t take_port(std::set<std::uint16_t>& used, std::uint16_t port);
// Sets the plan's ports to their defaults, or to the next free ones.
void choose_sidecar_ports(const Workload& workload, InjectPlan& plan);

}  // namespace outrider::cli
