// Generates the configurations of sim_proxy. Each has one listener, one route and one cluster.
#pragma once

#include <cstddef>
#include <string>

#include "config/settings/settings.h"

namespace outrider::sim_proxy {

struct Scenario {
    std::string toml;
    config::Settings settings;

    // The checks use these, so that they do not depend on how the product reads its file.
    unsigned workers = 1;
    unsigned endpoints = 1;
    bool loopback = false;
    unsigned attempts = 1;
    bool safe = false;
    bool upstream_deduplicates = false;
    bool stores_keys = false;

    // True if the cluster has limits, so that it may refuse requests without any fault.
    bool limited = false;

    // The endpoints are sidecars of the service "app". If there are several addresses, the first belongs to
    // another service.
    bool names_service = false;

    std::string endpoint_ip(unsigned index) const;
};

constexpr std::size_t kScenarios = 4096;

// Returns the scenario of that number, which is parsed only once.
const Scenario& scenario_of(std::size_t number);

}  // namespace outrider::sim_proxy
