// Shows that health checks take a hanging replica out of rotation, and bring it back. Two sidecars are in
// front of the same three ledgers, and only one of them has health checks.
#include "cli/demo/examples.h"
#include "cli/demo/scenarios.h"

namespace outrider::cli::tour {
namespace {

bool is_in_use(const Ledger& ledger, const Sidecar& sidecar) {
    const std::string series =
        fmt::format(R"(outrider_endpoint_healthy{{cluster="ledger",endpoint="{}"}})", loopback(ledger.port));
    return metric(sidecar.admin_port, series) == 1;
}

}  // namespace

void show_health(Stage& stage) {
    constexpr std::size_t kRequests = 90;
    std::vector<Ledger> ledgers;
    Variables addresses;
    for (int i = 0; i < 3; ++i) {
        ledgers.push_back(stage.start_ledger(fmt::format("ledger-{}", i)));
        addresses[fmt::format("APP_{}", i)] = loopback(ledgers.back().port);
    }
    const Sidecar checking = stage.start_sidecar({.config = kHealthExample, .variables = addresses});
    const Sidecar plain = stage.start_sidecar({.name = "plain",
                                               .config = without_table(kHealthExample, "[cluster.health]"),
                                               .variables = addresses});
    stage.wait_until_ready(checking);
    stage.wait_until_ready(plain);
    for (const Ledger& ledger : ledgers)
        stage.wait_for("the first health checks", [&] { return is_in_use(ledger, checking); });

    const Ledger& victim = ledgers.back();
    victim.process.freeze();
    const Instant frozen_at = uv::read_clock();
    stage.wait_for("health checks to remove the replica", [&] { return !is_in_use(victim, checking); });
    say("{} gets SIGSTOP. Health checks remove it after {:.1f} s. Then {} reads arrive.",
        victim.process.name(), seconds_since(frozen_at), kRequests);
    const Load unchecked({.port = plain.port, .request = balance_request, .total = kRequests});
    const Load checked({.port = checking.port, .request = balance_request, .total = kRequests});
    const Tally without = stage.finish(unchecked);
    const Tally with = stage.finish(checked);
    report("without health checks", "{} of {} failed", without.failed, without.total());
    report("with health checks", "{} of {} failed", with.failed, with.total());
    check(without.failed > 0, "no request failed without health checks");
    check(with.failed == 0, "requests failed despite health checks");

    victim.process.thaw();
    const Instant thawed_at = uv::read_clock();
    stage.wait_for("health checks to bring the replica back", [&] { return is_in_use(victim, checking); });
    say("{} resumes. Health checks bring it back after {:.1f} s.", victim.process.name(),
        seconds_since(thawed_at));
    const auto payment = [](std::size_t) { return payment_request("health"); };
    stage.finish(Load({.port = checking.port, .request = payment, .total = kRequests}));
    report("the next payments", "the replicas processed {}, {} and {}", ledgers[0].executed(),
           ledgers[1].executed(), victim.executed());
    check(victim.executed() > 0, "the recovered replica got no requests");
}

}  // namespace outrider::cli::tour
