#include "cli/inject/ports.h"

#include <algorithm>
#include <vector>

#include <fmt/format.h>

#include "cli/inject/wrapping.h"
#include "config/text/syntax.h"

namespace outrider::cli {
namespace {

constexpr std::uint16_t kFallbackPort = 3000;
// MySQL, PostgreSQL, AMQP, Redis, PgBouncer, Kafka, NATS, MQTT, SQL Server, Cassandra, memcached, MongoDB,
// ZooKeeper, SSH, SMTP, DNS, LDAP.
constexpr std::uint16_t kPortsWithoutHttp[] = {3306, 5432, 5672,  6379,  26379, 6432, 9092, 4222, 1883,
                                               1433, 9042, 11211, 27017, 2181,  22,   25,   53,   389};

bool is_tcp(const Json& port) {
    const std::string protocol = text_of(at(port, "protocol"));
    return protocol.empty() || protocol == "TCP";
}

std::uint16_t as_port(const Json& value) {
    const std::int64_t number = number_of(value);
    return number <= 65535 ? static_cast<std::uint16_t>(number) : 0;
}

struct DeclaredPort {
    std::uint16_t number;
    std::string name;
    std::size_t container;
};

std::vector<DeclaredPort> declared_ports(const Json& containers) {
    std::vector<DeclaredPort> all;
    for (std::size_t i = 0; i < items_of(containers).size(); ++i) {
        for (const Json& port : items_of(at(containers[i], "ports"))) {
            const std::uint16_t number = as_port(at(port, "containerPort"));
            if (number != 0 && is_tcp(port)) all.push_back({number, text_of(at(port, "name")), i});
        }
    }
    return all;
}

bool has_word(const std::string& name, std::initializer_list<const char*> words) {
    return std::any_of(words.begin(), words.end(), [&](const char* word) {
        return ("-" + name + "-").find(fmt::format("-{}-", word)) != std::string::npos;
    });
}

bool is_for_operators(const std::string& name) {
    return has_word(name, {"metrics", "prometheus", "prom", "exporter", "debug", "pprof", "jmx"});
}

bool says_http(const std::string& name) {
    return has_word(name, {"http", "http2", "h2c", "grpc", "web", "api"});
}

bool is_without_http(const DeclaredPort& port) {
    if (says_http(port.name) || is_for_operators(port.name)) return false;
    return std::ranges::count(kPortsWithoutHttp, port.number) > 0 ||
           has_word(port.name, {"mysql", "postgres", "postgresql", "redis", "mongodb", "amqp", "kafka",
                                "mqtt", "ssh", "smtp", "dns", "ldap", "fastcgi", "fpm"});
}

// Returns the ports of the pod's Services, apart from those that lead to the earlier sidecar.
std::vector<const Json*> service_ports(const Workload& workload) {
    const Json& sidecar_ports = at(workload.earlier_sidecar(), "ports");
    std::vector<const Json*> all;
    for (const Manifest* service : workload.services()) {
        for (const Json& port : items_of(at(*service->given, "spec", "ports"))) {
            const auto is_target = [&](const Json& own) {
                return at(own, "containerPort") == target_of(port);
            };
            if (std::ranges::none_of(items_of(sidecar_ports), is_target)) all.push_back(&port);
        }
    }
    return all;
}

bool leads_to_sidecar(const Json* service_port) {
    return target_of(*service_port) == "outrider";
}

// Returns the names and application protocols that the manifests give the application's port.
std::vector<std::string> descriptions_of_port(const Workload& workload, const InjectPlan& plan) {
    std::vector<std::string> all{port_name(plan.application_port(), plan.containers),
                                 text_of(at(earlier_port(workload), "name"))};
    for (const Json* port : service_ports(workload)) {
        const std::uint16_t target = port_number(target_of(*port), plan.containers);
        if ((target != 0 && target == plan.application_port()) || target_of(*port) == plan.port_name ||
            leads_to_sidecar(port)) {
            // Istio's users name the protocol in the name of the Service's port.
            const std::string protocol = text_of(at(*port, "appProtocol"));
            all.push_back(protocol.empty() ? text_of(at(*port, "name")) : protocol);
        }
    }
    return all;
}

// Returns the ports on which the application may listen, the likeliest first.
std::vector<DeclaredPort> declared_candidates(const Workload& workload, const Json& containers) {
    std::vector<DeclaredPort> all = declared_ports(containers);
    std::set<std::uint16_t> targets;
    std::set<std::uint16_t> http;
    for (const Json* port : service_ports(workload)) {
        const std::uint16_t target = port_number(target_of(*port), containers);
        targets.insert(target);
        if (says_http(text_of(at(*port, "name")))) http.insert(target);
    }
    // The other ports of a database or broker mostly serve its peers, so they count only by their name.
    std::set<std::size_t> databases;
    for (const DeclaredPort& port : all) {
        if (says_http(port.name)) http.insert(port.number);
        if (is_without_http(port)) databases.insert(port.container);
    }
    std::erase_if(all, [&](const DeclaredPort& port) {
        return is_without_http(port) || is_for_operators(port.name) ||
               (databases.contains(port.container) && !http.contains(port.number));
    });
    const auto rank = [&](const DeclaredPort& port) {
        return std::tuple(has_word(port.name, {"https", "tls"}) || port.number == 443 || port.number == 8443,
                          !targets.contains(port.number),
                          has_word(port.name, {"admin", "health", "healthz", "management", "status"}),
                          !has_word(port.name, {"http", "web", "api"}), !http.contains(port.number));
    };
    std::ranges::stable_sort(all, {}, rank);
    return all;
}

// A container need not declare its port. Returns 0 if neither a Service nor a probe names one.
std::uint16_t undeclared_port(const Workload& workload, const Json& containers) {
    std::vector<std::uint16_t> all;
    for (const Json* port : service_ports(workload)) {
        if (!is_for_operators(text_of(at(*port, "name")))) all.push_back(as_port(target_of(*port)));
    }
    for (const Json& container : containers)
        all.push_back(as_port(at(network_action(at(container, "readinessProbe")), "port")));
    for (const DeclaredPort& port : declared_ports(containers))
        std::erase(all, port.number);
    std::erase_if(all, [](std::uint16_t port) { return port == 0 || is_without_http({port, "", 0}); });
    return all.empty() ? 0 : all.front();
}

// Unlike 127.0.0.1, this name also reaches an application that listens on IPv6 alone.
config::HostPort on_loopback(std::uint16_t port) {
    return {"localhost", port};
}

std::optional<config::HostPort> earlier_upstream(const Workload& workload, const InjectPlan& plan) {
    const Json& variable = named(at(workload.earlier_sidecar(), "env"), "UPSTREAM");
    if (const auto address = config::parse_endpoint(text_of(at(variable, "value")))) return *address;
    // Without the annotation, the files of earlier versions use their default.
    if (plan.own_file && !variable.is_null()) return config::HostPort{"127.0.0.1", kFallbackPort};
    return std::nullopt;
}

}  // namespace

std::uint16_t port_number(const Json& port, const Json& containers) {
    if (!port.is_string()) return as_port(port);
    for (const DeclaredPort& declared : declared_ports(containers)) {
        if (!declared.name.empty() && port == declared.name) return declared.number;
    }
    return 0;
}

std::string port_name(std::uint16_t number, const Json& containers) {
    for (const DeclaredPort& declared : declared_ports(containers)) {
        if (declared.number == number && !declared.name.empty()) return declared.name;
    }
    return "";
}

const Json& target_of(const Json& service_port) {
    static const Json null;
    if (!is_tcp(service_port)) return null;
    const Json& target = at(service_port, "targetPort");
    return target.is_null() || target == 0 || target == "" ? at(service_port, "port") : target;
}

const Json& network_action(const Json& probe) {
    for (const char* key : {"httpGet", "grpc"}) {
        if (at(probe, key).is_object()) return at(probe, key);
    }
    return at(probe, "tcpSocket");
}

bool serves_no_http(const Workload& workload) {
    const Json& containers = at(workload.pod(), "containers");
    if (!declared_candidates(workload, containers).empty() || undeclared_port(workload, containers) != 0)
        return false;
    const auto is_target_without_http = [](const Json* port) {
        return is_without_http({as_port(target_of(*port)), "", 0});
    };
    return std::ranges::any_of(declared_ports(containers), is_without_http) ||
           std::ranges::any_of(service_ports(workload), is_target_without_http);
}

bool takes_no_requests(const Workload& workload) {
    const Json& containers = at(workload.pod(), "containers");
    if (!declared_candidates(workload, containers).empty() || undeclared_port(workload, containers) != 0 ||
        std::ranges::any_of(service_ports(workload), leads_to_sidecar))
        return false;
    // An input without any port or Service does not show whether the pod takes requests.
    return !workload.beside("Service").empty() ||
           std::ranges::any_of(containers, [](const Json& one) { return !at(one, "ports").empty(); });
}

bool speaks_h2c(const Workload& workload, const InjectPlan& plan) {
    return std::ranges::any_of(descriptions_of_port(workload, plan), [](const std::string& text) {
        return text == "kubernetes.io/h2c" || has_word(text, {"h2c", "http2"});
    });
}

bool speaks_tls(const Workload& workload, const InjectPlan& plan) {
    const std::uint16_t port = plan.application_port();
    if (port == 0) return false;
    for (const char* key : kProbeKeys) {
        const Json& get = at(plan.container(), key, "httpGet");
        if (port_number(at(get, "port"), plan.containers) == port) return at(get, "scheme") == "HTTPS";
    }
    if (!workload.annotation(kUpstreamAnnotation).empty()) return false;
    const auto says_tls = [](const std::string& text) { return has_word(text, {"https", "tls"}); };
    const std::vector<std::string> descriptions = descriptions_of_port(workload, plan);
    // A load balancer that ends TLS sends the Service's ports `http` and `https` to one plain port.
    return port == 443 || port == 8443 ||
           (std::ranges::any_of(descriptions, says_tls) && std::ranges::count(descriptions, "http") == 0);
}

const Json& earlier_port(const Workload& workload) {
    const Json& ports = at(workload.earlier_sidecar(), "ports");
    const Json& usual = named(ports, "outrider");
    if (!usual.is_null()) return usual;
    for (const Json& port : items_of(ports)) {
        if (port.is_object() && at(port, "name") != kStatusPortName) return port;
    }
    return usual;
}

std::optional<config::HostPort> find_upstream(const Workload& workload, const InjectPlan& plan) {
    if (const std::string text = workload.annotation(kUpstreamAnnotation); !text.empty()) {
        const Result<config::HostPort> address = config::parse_endpoint(text);
        if (!address) throw InjectRefusal{fmt::format("{}: {}", kUpstreamAnnotation, address.error())};
        return *address;
    }
    const std::vector<DeclaredPort> candidates = declared_candidates(workload, plan.containers);
    // The first injection changes the Services and names from which it chose, so its choice stays.
    if (const auto earlier = earlier_upstream(workload, plan)) {
        const bool declared =
            std::ranges::count(declared_ports(plan.containers), earlier->port, &DeclaredPort::number) > 0;
        const bool from_file = plan.own_file && *earlier != on_loopback(earlier->port);
        if (declared || candidates.empty() || from_file) return earlier;
    }
    const std::string advice =
        fmt::format("set the pod annotation {}: \"localhost:PORT\"", kUpstreamAnnotation);
    if (candidates.size() > 1) {
        workload.note(fmt::format("the sidecar serves the application's port {}; for another one, {}",
                                  candidates.front().number, advice));
    }
    if (!candidates.empty()) return on_loopback(candidates.front().number);
    if (const std::uint16_t port = undeclared_port(workload, plan.containers)) return on_loopback(port);

    if (plan.cold() && !plan.own_file && std::ranges::none_of(service_ports(workload), leads_to_sidecar)) {
        workload.warn(
            "no container declares a port, so the sidecar takes no requests; if the program has a port, add "
            "it to the container's `ports`");
        return std::nullopt;
    }
    if (!workload.is_job() && !plan.own_file) {
        workload.warn(
            fmt::format("no container declares a port, so the pod is ready only if the application listens "
                        "on {}; add the port to the container's `ports`, or {}. If the pod takes no "
                        "requests, give it the label `outrider: none`",
                        kFallbackPort, advice));
    }
    return on_loopback(kFallbackPort);
}

std::size_t find_application(const Workload& workload, const InjectPlan& plan) {
    const Json& containers = plan.containers;
    for (std::size_t i = 0; i < containers.size(); ++i) {
        if (is_wrapped(containers[i])) return i;
    }
    for (const DeclaredPort& port : declared_ports(containers)) {
        if (port.number == plan.application_port()) return port.container;
    }
    const std::string main = workload.annotation("kubectl.kubernetes.io/default-container");
    for (std::size_t i = 0; i < containers.size(); ++i) {
        const std::uint16_t probed = as_port(at(network_action(at(containers[i], "readinessProbe")), "port"));
        if (main.empty() ? probed != 0 && probed == plan.application_port()
                         : at(containers[i], "name") == main)
            return i;
    }
    return 0;
}

std::set<std::uint16_t> ports_in_use(const Workload& workload, const InjectPlan& plan) {
    Json containers = plan.containers;
    for (const Json& container : items_of(at(workload.pod(), "initContainers"))) {
        if (at(container, "name") != "outrider") containers.push_back(container);
    }
    std::set<std::uint16_t> used{plan.application_port()};
    for (const DeclaredPort& port : declared_ports(containers))
        used.insert(port.number);
    for (const Json& container : containers) {
        for (const char* key : kProbeKeys)
            used.insert(as_port(at(network_action(at(container, key)), "port")));
    }
    // A user's own file may listen on a port that only a Service mentions.
    if (!plan.own_file) {
        for (const Json* port : service_ports(workload))
            used.insert(as_port(target_of(*port)));
    }
    used.erase(0);
    return used;
}

void choose_sidecar_ports(const Workload& workload, InjectPlan& plan) {
    std::set<std::uint16_t> used = ports_in_use(workload, plan);
    const auto take = [&used](std::uint16_t port) {
        for (; port == 0 || !used.insert(port).second; ++port) {
            if (used.size() >= 65535) throw InjectRefusal{"the pod uses all ports"};
        }
        return port;
    };
    const auto earlier_or = [](const Json& port, std::uint16_t otherwise) {
        const std::uint16_t number = as_port(at(port, "containerPort"));
        return number != 0 ? number : otherwise;
    };
    plan.port = take(earlier_or(earlier_port(workload), 8080));
    plan.status_port =
        take(earlier_or(named(at(workload.earlier_sidecar(), "ports"), kStatusPortName), 9902));
    plan.admin_port = take(9901);
}

}  // namespace outrider::cli
