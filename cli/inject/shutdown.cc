#include "cli/inject/shutdown.h"

#include <algorithm>
#include <optional>
#include <sstream>

#include <fmt/format.h>

#include "base/bytes.h"
#include "base/units.h"
#include "cli/inject/wrapping.h"
#include "config/text/document.h"

namespace outrider::cli {
namespace {

std::int64_t whole_seconds(Duration time) {
    return std::chrono::ceil<std::chrono::seconds>(time).count();
}

// Returns N for a hook whose command begins with `sleep N`, with or without a shell.
std::optional<Duration> commanded_sleep(const Json& container) {
    std::string line;
    for (const Json& word : items_of(at(container, "lifecycle", "preStop", "exec", "command")))
        line += text_of(word) + " ";

    const std::size_t end = std::min(line.find_first_of(";&"), line.size());
    const bool in_background = line.substr(end, 1) == "&" && line.substr(end, 2) != "&&";
    if (in_background) return std::nullopt;

    std::istringstream words(line.substr(0, end));
    std::string program;
    std::string argument;
    words >> program >> argument;
    if (program.ends_with("sh") && argument.starts_with('-')) words >> program >> argument;
    if (program != "sleep" && !program.ends_with("/sleep")) return std::nullopt;
    const Result<Duration> time = parse_duration(parse_decimal(argument) ? argument + "s" : argument);
    return time ? std::optional(*time) : std::nullopt;
}

}  // namespace

Duration earlier_drain_delay(const Workload& workload) {
    config::Diagnostics none("");
    const config::Value file = config::parse_document(workload.annotation(kFileAnnotation), none);
    const config::Value* const drain = config::member_named(file, "drain");
    const config::Value* const delay = drain != nullptr ? config::member_named(*drain, "delay") : nullptr;
    const Result<Duration> time = parse_duration(delay != nullptr ? delay->string : "");
    return time ? std::min<Duration>(*time, std::chrono::hours(24)) : config::DrainSettings{}.delay;
}

Duration drain_delay_for(const Workload& workload, const InjectPlan& plan) {
    const Json& container = plan.container();
    const Duration delay_min = config::DrainSettings{}.delay;
    const Duration earlier = earlier_drain_delay(workload);
    const bool lengthened = !workload.earlier_sidecar().is_null() &&
                            pause_of(container) == whole_seconds(earlier + kShutdownMargin);
    if (lengthened || is_wrapped(container)) return std::max(earlier, delay_min);
    if (const auto sleep = commanded_sleep(container)) return std::max(*sleep - kShutdownMargin, delay_min);
    return std::max<Duration>(std::chrono::seconds(pause_of(container)), delay_min);
}

// Gives every container a preStop sleep, not only the service's, because the service may depend on the
// others. The sleep is added to the grace period, so that each container has as much time after SIGTERM as
// before.
void fit_shutdown(const Workload& workload, const InjectPlan& plan, Json& pod) {
    const config::DrainSettings drain = plan.settings ? plan.settings->drain : config::DrainSettings{};
    const std::int64_t pause = whole_seconds(drain.delay + kShutdownMargin);
    if (plan.inbound && whole_seconds(drain_delay_for(workload, plan)) > pause) {
        workload.warn(
            fmt::format("the application container's preStop hook waits for a load balancer, but the sidecar "
                        "closes its port after drain.delay; set drain.delay to \"{}\" in your config file",
                        to_string(drain_delay_for(workload, plan))));
    }

    std::int64_t added = 0;
    for (Json& container : pod["containers"]) {
        if (is_wrapped(container) || !plan.inbound) continue;
        const Json& hook = at(container, "lifecycle", "preStop");
        if (hook.empty() || (hook.contains("sleep") && pause_of(container) < pause)) {
            added = std::max(added, pause - pause_of(container));
            container["lifecycle"]["preStop"]["sleep"]["seconds"] = pause;
        } else if (!hook.contains("sleep") && commanded_sleep(container) < drain.delay + kShutdownMargin) {
            workload.warn(fmt::format(
                "container {} keeps its own preStop hook; that hook must wait {} s before the container "
                "stops, or requests will fail during each rollout. If your load balancer needs more than {} "
                "to deregister a pod, raise drain.delay with --config-file",
                text_of(at(container, "name")), pause, to_string(drain.delay)));
        }
    }

    // With --exec, the requests in flight first get up to drain.timeout to finish, and only then does the
    // program's stop timeout start. The grace period must therefore cover the sum of both timeouts.
    const std::int64_t given = grace_seconds_of(pod);
    const std::int64_t needed =
        whole_seconds(drain.delay + drain.timeout + plan.stop_timeout + kShutdownMargin);
    if (added > 0 || given < needed) pod["terminationGracePeriodSeconds"] = std::max(given + added, needed);
}

}  // namespace outrider::cli
