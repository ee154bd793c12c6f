#include "tests/sim/proxy/scenario.h"

#include <algorithm>
#include <cstdio>
#include <map>
#include <optional>
#include <utility>

#include "base/check.h"
#include "config/load.h"
#include "tests/sim/proxy/world.h"

namespace outrider::sim_proxy {
namespace {

// Each statement draws at most one random number, because compilers evaluate arguments in different orders.
template <typename T>
std::string setting(std::string_view key, T value) {
    return fmt::format("{} = {}\n", key, value);
}

std::string text_setting(std::string_view key, std::string_view value) {
    return fmt::format("{} = \"{}\"\n", key, value);
}

std::string retry_toml(Scenario& scenario, Dice& dice) {
    scenario.attempts = dice.one_of({2U, 3U, 4U});
    std::string out = "[route.retry]\n" + setting("attempts", scenario.attempts);
    if (dice.chance(0.6)) out += text_setting("per_try_timeout", dice.one_of({"100ms", "300ms"}));
    if (dice.chance(0.4))
        out += setting("on", dice.one_of({R"(["reset"])", R"(["5xx", "timeout", "reset"])"}));
    if (dice.chance(0.5)) out += "backoff = { base = \"1ms\", max = \"5ms\" }\n";
    if (dice.chance(0.7)) out += "budget = { ratio = 1.0, min_per_second = 100 }\n";
    if (dice.chance(0.2)) out += text_setting("max_body", "1KiB");
    return out;
}

std::string route_toml(Scenario& scenario, Dice& dice) {
    std::string out = "[[route]]\nname = \"all\"\nlistener = \"in\"\ncluster = \"app\"\n";
    out += text_setting("timeout", dice.one_of({"500ms", "3s"}));
    scenario.safe = dice.chance(0.1);
    scenario.upstream_deduplicates = dice.chance(0.2);
    out += setting("safe", scenario.safe) + setting("upstream_deduplicates", scenario.upstream_deduplicates);
    if (dice.chance(0.65)) out += retry_toml(scenario, dice);
    scenario.stores_keys = dice.chance(0.35);
    if (scenario.stores_keys) {
        out += "[route.idempotency]\nstore = \"keys\"\n";
        out += "ignore_headers = [\"x-number\"]\n";  // each attempt has its own number
        out += text_setting("in_flight", dice.one_of({"wait", "conflict"}));
        if (dice.chance(0.2))
            out += text_setting("max_response", "1KiB") + text_setting("max_request", "1KiB");
        out += "[store.keys]\nkind = \"memory\"\nmax_memory = \"4MiB\"\n";
    }
    return out;
}

std::string cluster_toml(Scenario& scenario, Dice& dice) {
    scenario.endpoints = dice.one_of({1U, 1U, 2U, 3U});
    scenario.loopback = dice.chance(0.3);
    std::string out = "[[cluster]]\nname = \"app\"\nconnect_timeout = \"50ms\"\nendpoints = [";
    for (unsigned i = 0; i < scenario.endpoints; ++i)
        out += fmt::format("\"{}:80\", ", scenario.endpoint_ip(i));
    out += "]\n" + text_setting("balance", dice.one_of({"round-robin", "least-request"}));
    out += text_setting("read_timeout", dice.one_of({"200ms", "10s"}));
    out += text_setting("idle_timeout", dice.one_of({"10ms", "55s", "55s"}));
    if (dice.chance(0.3)) {
        out += "[cluster.pipelining]\ntrust_order = true\n" + setting("connections", dice.one_of({1, 2}));
        out += setting("depth", dice.one_of({2, 64}));
        out += text_setting("stall_timeout", dice.one_of({"20ms", "1s"}));
    }
    if (dice.chance(0.2)) out += "[cluster.outlier]\nconsecutive_failures = 2\nejection = \"100ms\"\n";
    out += "[cluster.limits]\n" + text_setting("hold", dice.one_of({"0s", "300ms", "5s"}));
    scenario.limited = dice.chance(0.3);
    if (scenario.limited) {
        out += setting("max_connections", dice.one_of({0, 2, 4}));
        out += setting("max_pending", dice.one_of({1, 1024}));
        out += setting("max_requests", dice.one_of({0, 0, 2}));
    }
    return out;
}

Scenario make_scenario(std::size_t number) {
    Dice dice(number);
    Scenario out;
    out.names_service = number % 4 == 3;
    out.workers = dice.one_of({1U, 1U, 1U, 2U});
    out.toml = "[runtime]\n" + setting("workers", out.workers);
    out.toml += "[[listener]]\nname = \"in\"\nlisten = \"192.0.2.2:8080\"\n";
    out.toml += setting("half_close", dice.chance(0.2));
    out.toml += route_toml(out, dice);
    out.toml += cluster_toml(out, dice);
    const auto no_environment = [](const std::string&) { return std::optional<std::string>(); };
    config::LoadResult loaded = config::parse(out.toml, "scenario.toml", no_environment, "sim");
    if (!loaded.settings) {
        for (const config::Diagnostic& diagnostic : loaded.diagnostics)
            std::fprintf(stderr, "%s\n", config::to_string(diagnostic).c_str());
    }
    require(loaded.settings.has_value(), "each scenario is a valid configuration");
    out.settings = std::move(*loaded.settings);
    return out;
}

}  // namespace

std::string Scenario::endpoint_ip(unsigned index) const {
    return fmt::format("{}.0.0.{}", loopback ? 127 : 10, index + 1);
}

const Scenario& scenario_of(std::size_t number) {
    static std::map<std::size_t, Scenario> parsed;
    auto it = parsed.find(number);
    if (it == parsed.end()) it = parsed.emplace(number, make_scenario(number)).first;
    return it->second;
}

}  // namespace outrider::sim_proxy
