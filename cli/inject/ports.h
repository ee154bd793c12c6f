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

// Says whether the pod has a port of a database, a broker or the like, and none that may speak HTTP.
bool serves_no_http(const Workload& workload);
// Says whether the manifests show a worker: they have ports or Services, but none for requests to this pod.
bool takes_no_requests(const Workload& workload);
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
// Sets the plan's three ports to their defaults, or to the next free ones.
void choose_sidecar_ports(const Workload& workload, InjectPlan& plan);

}  // namespace outrider::cli
