// Shows that batching merges payments into fewer upstream calls, and that pipelining lets reads share
// connections. Two sidecars get the same load, and only one of them has these features.
#include <algorithm>

#include "cli/demo/examples.h"
#include "cli/demo/scenarios.h"

namespace outrider::cli::tour {
namespace {

constexpr std::size_t kCrowdClients = 50;
constexpr std::size_t kCrowdRequests = 500;
// The ledger serves up to 16 pipelined requests per connection at once, so these clients need only a few
// connections.
constexpr std::size_t kReadClients = 32;
constexpr std::size_t kReadRequests = 1000;
// After this many reads, the sidecar compares pipelined with pooled connections (proxy::PipelineSpeed).
constexpr std::size_t kFirstReads = 64;

LoadPlan crowd(const Sidecar& sidecar, std::function<http::FetchRequest(std::size_t)> request) {
    return {.port = sidecar.port,
            .request = std::move(request),
            .total = kCrowdRequests,
            .interval = 100ms,
            .per_interval = kCrowdClients,
            .in_flight_max = kCrowdClients};
}

std::size_t calls_for_payments(Stage& stage, const Sidecar& sidecar, const Ledger& ledger) {
    const std::size_t executed_before = ledger.executed();
    const Load payments(crowd(sidecar, [](std::size_t) { return payment_request("batch"); }));
    check(stage.finish(payments).failed == 0, "payments failed");
    check(ledger.executed() - executed_before == kCrowdRequests,
          "the ledger did not process each payment exactly once");
    return metric(sidecar.admin_port, R"(outrider_upstream_attempts_total{cluster="writes")");
}

std::size_t connections_for_reads(Stage& stage, const Sidecar& sidecar, std::size_t count) {
    const Load reads({.port = sidecar.port,
                      .request = balance_request,
                      .total = count,
                      .interval = 100ms,
                      .per_interval = kReadClients,
                      .in_flight_max = kReadClients});
    std::size_t most = 0;
    stage.wait_for("the last read", [&] {
        const bool finished = reads.finished();
        most = std::max(most, metric(sidecar.admin_port, R"(outrider_upstream_connections{cluster="reads")"));
        return finished;
    });
    check(reads.tally().failed == 0, "reads failed");
    return most;
}

bool is_far_fewer(std::size_t count, std::size_t than) {
    return 3 * count <= than;
}

}  // namespace

void show_batch(Stage& stage) {
    const Ledger ledger = stage.start_ledger("ledger", {"--latency", "50ms"});
    const Variables address{{"APP", loopback(ledger.port)}};
    const std::string plain_config =
        without_table(without_table(kBatchExample, "[route.batch]"), "[cluster.pipelining]");
    const Sidecar plain =
        stage.start_sidecar({.name = "plain", .config = plain_config, .variables = address});
    const Sidecar sharing = stage.start_sidecar({.config = kBatchExample, .variables = address});
    stage.wait_until_ready(plain);
    stage.wait_until_ready(sharing);

    say("{} clients send {} payments. Each payment is processed and gets its own response.", kCrowdClients,
        kCrowdRequests);
    const std::size_t calls_without = calls_for_payments(stage, plain, ledger);
    report("without batching", "{} calls to the ledger", calls_without);
    const std::size_t calls_with = calls_for_payments(stage, sharing, ledger);
    report("with batching", "{} calls to the ledger", calls_with);
    check(is_far_fewer(calls_with, calls_without), "batching saved too few calls");

    say("{} clients send {} reads.", kReadClients, kReadRequests);
    const std::size_t connections_without = connections_for_reads(stage, plain, kReadRequests);
    report("without pipelining", "{} connections to the ledger", connections_without);
    const std::size_t at_first = connections_for_reads(stage, sharing, kFirstReads);
    const std::size_t later = connections_for_reads(stage, sharing, kReadRequests - kFirstReads);
    report("with pipelining", "{} connections to the ledger at first, and at most {}", at_first,
           std::max(at_first, later));
    say("{} of {} reads were pipelined. Outrider also tries pooled connections, and uses whichever is "
        "faster.",
        metric(sharing.admin_port, R"(outrider_pipeline_requests_total{cluster="reads")"), kReadRequests);
    check(is_far_fewer(at_first, connections_without), "pipelining saved too few connections");
}

}  // namespace outrider::cli::tour
