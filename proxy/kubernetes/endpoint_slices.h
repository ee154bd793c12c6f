// Merges the EndpointSlices of one Service into the addresses that should get requests. Pure.
//
// Pods: those that are ready and not terminating. If there is none, those that still serve, as kube-proxy
// does. A dual-stack pod is in two slices, and counts once.
//
// Ports: a slice has the Service's names for its ports, with the pods' numbers. It never has the Service's
// own numbers. So a number selects, in this order:
//   1. the port for which some pods have this number. Its name then applies to all slices, because old and
//      new pods may differ in the number;
//   2. the Service's only port, so that "ledger:80" means what it means in a URL;
//   3. the number itself, if the Service has no ports (a headless Service may);
//   4. the port that it selected last, with a problem, because a restarted sidecar would find none.
//
// Invariants:
//   * any JSON value is accepted; members of the wrong type count as absent
//   * at most kSliceEntriesMax slices, ports and endpoints are held together
//   * a result without addresses has a problem
#pragma once

#include <cstdint>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include <nlohmann/json_fwd.hpp>

#include "config/text/values.h"

namespace outrider::kubernetes {

inline constexpr std::size_t kSliceEntriesMax = 65536;

class EndpointSlices {
  public:
    // `prefer_ipv6` chooses the address of a dual-stack pod.
    EndpointSlices(config::ServicePort target, bool prefer_ipv6)
        : target_(std::move(target)), prefer_ipv6_(prefer_ipv6) {}

    // Replaces all slices by those of an EndpointSliceList, and returns the list's resourceVersion. If `list`
    // is no such list, nothing changes and the result is empty.
    std::string replace(const nlohmann::json& list);
    // Takes an event of a watch: ADDED, MODIFIED or DELETED.
    void apply(const std::string& type, const nlohmann::json& object);

    struct Merged {
        std::set<std::string> addresses;  // "ip:port"
        std::string problem;              // says what to do
    };
    Merged merge();

  private:
    struct Port {
        std::string name;
        std::uint16_t number = 0;
        friend auto operator<=>(const Port&, const Port&) = default;
    };
    struct Endpoint {
        std::string ip;
        std::string pod;       // empty: not known
        bool ready = false;    // and not terminating
        bool serving = false;  // or ready
    };
    struct Slice {
        bool ipv6 = false;
        std::vector<Port> ports;  // only TCP
        bool has_ports = false;   // the Service declares ports
        std::vector<Endpoint> endpoints;
        std::size_t entries() const { return 1 + ports.size() + endpoints.size(); }
    };
    struct Choice {
        std::optional<std::string> name;  // unset without a problem: rule 3
        std::string problem;
    };

    static Slice parse(const nlohmann::json& object);
    void remember(const Port& port);
    Choice choose_port();
    std::set<std::string> addresses(const Choice& port, bool Endpoint::* condition) const;

    config::ServicePort target_;
    bool prefer_ipv6_;
    std::map<std::string, Slice> slices_;  // by name
    std::size_t entries_ = 0;
    bool overflowed_ = false;  // since the last list
    std::optional<Port> last_port_;
    std::set<std::string> other_ports_;  // names seen beside last_port_
};

}  // namespace outrider::kubernetes
