// Collects the process's metrics.
#include <algorithm>

#include "base/metrics/process_metrics.h"
#include "proxy/gossip/gossip.h"
#include "proxy/rollout/rollouts.h"
#include "proxy/server/server.h"

namespace outrider::proxy {

void Server::register_metrics() {
    metrics_->collect(process_metrics());
    metrics_->collect([this](Samples& samples) { certificates_.collect(samples); });
    metrics_->collect([this](Samples& samples) {
        samples.gauge("config_generation", "Generation (reload count) of the configuration in use.",
                      static_cast<double>(snapshot_->generation));
        samples.counter("config_rejected_total", "Configurations rejected during a reload.",
                        static_cast<double>(configuration_.rejected_configurations()));
        samples.counter("connections_shed_total",
                        "Connections closed without being served because no file descriptor was free.",
                        static_cast<double>(uv::Acceptor::shed_total()));
        samples.gauge("build_info", "Always 1; the labels say which build is running.", 1,
                      {{"version", OUTRIDER_VERSION}});
        samples.gauge("ready", "1 while /ready returns 200.", not_ready_reason().empty() ? 1 : 0);
        if (rollouts_) {
            samples.gauge(
                "rollout_version",
                "The config version that this sidecar serves; 0 means its local config file or none.",
                static_cast<double>(rollouts_->participant().serving().id.number),
                {{"service", rollouts_->service()}});
            samples.gauge("control_connected",
                          "1 while this sidecar has a lease and the control plane responds.",
                          rollouts_->connected() ? 1 : 0);
        }
        if (access_log_) {
            samples.counter("access_log_dropped_total", "Access-log lines that could not be written.",
                            static_cast<double>(access_log_->dropped_lines()));
        }
        if (snapshot_->settings.trace) {
            samples.counter("trace_spans_sent_total", "Spans that the collector accepted.",
                            static_cast<double>(traces_->sent()));
            samples.counter("trace_spans_dropped_total",
                            "Spans that the collector did not accept, or not in time.",
                            static_cast<double>(traces_->dropped()));
        }
        for (const Leadership::View& group : leadership_->view())
            samples.gauge("leader_fencing_token",
                          "The fencing token that this sidecar holds as the leader, or 0.",
                          group.leads ? static_cast<double>(group.token) : 0, {{"group", group.group}});
        for (const Leadership::Change& change : leadership_->changes())
            samples.counter("leadership_changes_total",
                            "Times that this sidecar became the leader (led) or stopped being the leader "
                            "(released, lost).",
                            static_cast<double>(change.count),
                            {{"group", change.group}, {"reason", change.reason}});
        if (gossip_) gossip_->collect(samples);
        workers_.collect_budget(samples);
        collect_health(samples);
    });
}

void Server::collect_health(Samples& samples) const {
    for (const auto& [key, outcomes] : snapshot_->outcomes->routes()) {
        samples.counter(
            "http_failures_total",
            "Requests that failed: 5xx, truncated responses, and refusals by a setting.",
            static_cast<double>(outcomes->read().failures()),
            {{"listener", key.first}, {"route", key.second == OutcomeTable::kNoRoute ? "" : key.second}});
    }

    for (const ClusterEntry& entry : snapshot_->clusters) {
        const std::string& cluster = entry.settings->name;
        const std::vector<EndpointStatus> statuses = entry.health->statuses();
        const auto usable =
            std::count_if(statuses.begin(), statuses.end(), [](const auto& v) { return v.usable || v.cold; });
        const bool in_panic =
            proxy::panic(static_cast<std::size_t>(usable), statuses.size(), entry.settings->panic_percent);
        samples.gauge("cluster_panic",
                      "1 while so few endpoints are usable that health is ignored (panic_percent).",
                      in_panic ? 1 : 0, {{"cluster", cluster}});
        for (const EndpointStatus& status : statuses) {
            // A cold standby's endpoint is down by design. Reporting 0 would fire an alert on every follower.
            if (status.cold) continue;
            samples.gauge("endpoint_healthy", "1 while the endpoint is neither unhealthy nor ejected.",
                          status.usable ? 1 : 0, {{"cluster", cluster}, {"endpoint", status.id}});
        }
        if (entry.settings->health) {
            const CheckReport report = health_->report(cluster);
            samples.counter("health_checks_total", "Active health checks, by result.",
                            static_cast<double>(report.passed), {{"cluster", cluster}, {"result", "passed"}});
            samples.counter("health_checks_total", "Active health checks, by result.",
                            static_cast<double>(report.failed), {{"cluster", cluster}, {"result", "failed"}});
        }
        if (entry.settings->outlier) {
            samples.counter("outlier_ejections_total", "Endpoints ejected after consecutive failures.",
                            static_cast<double>(entry.health->ejections()), {{"cluster", cluster}});
            samples.counter("outlier_ejections_refused_total",
                            "Ejections skipped because too many endpoints were already ejected.",
                            static_cast<double>(entry.health->ejections_refused()), {{"cluster", cluster}});
        }
    }
}

}  // namespace outrider::proxy
