// Shows that requests wait in the sidecar while the service is down.
//
// The requests begin after the kill. A payment in flight at the kill would get 502, because no proxy can know
// whether that payment took effect.
#include "cli/demo/examples.h"
#include "cli/demo/scenarios.h"

namespace outrider::cli::tour {
namespace {

http::FetchRequest read_or_payment(std::size_t number) {
    return number % 2 == 0 ? balance_request(number) : payment_request("restart");
}

}  // namespace

void show_restart(Stage& stage) {
    constexpr std::size_t kRequests = 100;
    const Ledger ledger = stage.start_ledger("ledger");
    const Sidecar sidecar =
        stage.start_sidecar({.config = kRestartExample, .variables = {{"APP", loopback(ledger.port)}}});
    stage.wait_until_ready(sidecar);

    ledger.process.kill();
    say("The ledger gets kill -9. Then {} requests arrive, half of them payments.", kRequests);
    const Load direct({.port = ledger.port, .request = read_or_payment, .total = kRequests});
    const Load proxied({.port = sidecar.port, .request = read_or_payment, .total = kRequests});
    const Tally without = stage.finish(direct);
    std::size_t waiting = 0;
    stage.wait_for("all requests to reach the sidecar", [&] {
        waiting = metric(sidecar.admin_port, "outrider_upstream_pending{");
        return waiting + proxied.tally().total() >= kRequests;
    });

    say("{} requests wait in the sidecar. The ledger restarts.", waiting);
    ledger.process.start();
    const Tally with = stage.finish(proxied);

    report("without Outrider", "{} of {} failed", without.failed, without.total());
    report("with Outrider", "{} of {} failed; the longest took {:.1f} s", with.failed, with.total(),
           seconds_of(with.longest));
    check(without.failed > 0, "no request failed without the sidecar");
    check(with.failed == 0, "requests failed instead of waiting");
    check(ledger.executed() == kRequests / 2, "the ledger did not process each payment exactly once");
}

}  // namespace outrider::cli::tour
