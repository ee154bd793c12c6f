#include "proxy/rollout/health.h"

#include <algorithm>
#include <map>

#include <fmt/format.h>

#include "base/contains.h"

namespace outrider::proxy {
namespace {

rollout::Health::Application application_state(const std::vector<Readiness::Dependency>& clusters) {
    using Dependency = Readiness::Dependency;
    using enum rollout::Health::Application;
    if (contains(clusters, Dependency::State::kDown, &Dependency::state)) return kUnhealthy;
    const auto up = std::ranges::count(clusters, Dependency::State::kUp, &Dependency::state);
    return up != 0 && up == std::ssize(clusters) ? kHealthy : kUnknown;
}

rollout::Lines groups_led(const std::vector<Leadership::View>& groups) {
    rollout::Lines out;
    std::map<std::string, std::size_t> partitions;
    for (const Leadership::View& view : groups) {
        if (!view.leads) continue;
        out.push_back(view.group);
        ++partitions[view.group.substr(0, view.group.find('/'))];
    }
    if (out.size() <= rollout::kLeadsMax) return out;
    out.clear();
    for (const auto& [group, count] : partitions)
        out.push_back(count == 1 ? group : fmt::format("{} ({} partitions)", group, count));
    return out;
}

}  // namespace

rollout::Health health_of(const std::vector<Readiness::Dependency>& application,
                          const std::vector<Leadership::View>& groups, const std::vector<Alert>& alerts) {
    rollout::Health out{application_state(application), groups_led(groups), {}};
    for (const Alert& alert : alerts) {
        if (alert.id.row.canary_phase != AlertRow::InCanaryPhase::kUnreported)
            out.alerts.push_back({alert.id.text, alert.failing(), alert.what});
    }
    return out;
}

}  // namespace outrider::proxy
