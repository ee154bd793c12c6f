// Shows that a payment with an idempotency key is processed once, even across a kill -9 of the sidecar.
#include "cli/demo/examples.h"
#include "cli/demo/scenarios.h"

namespace outrider::cli::tour {

void show_keys(Stage& stage) {
    const Ledger ledger = stage.start_ledger("ledger");
    const Sidecar sidecar =
        stage.start_sidecar({.config = kKeysExample, .variables = {{"APP", loopback(ledger.port)}}});
    stage.wait_until_ready(sidecar);
    const http::FetchRequest payment = keyed_payment_request("order-1");

    for (int i = 0; i < 3; ++i)
        ask(ledger.port, payment);
    const std::size_t executed_without = ledger.executed();

    say("Before the third attempt, the sidecar gets kill -9 and restarts.");
    const HttpResponse first = ask(sidecar.port, payment);
    const HttpResponse second = ask(sidecar.port, payment);
    sidecar.process.kill();
    sidecar.process.start();
    stage.wait_until_ready(sidecar);
    const HttpResponse third = ask(sidecar.port, payment);
    const std::size_t executed_with = ledger.executed() - executed_without;
    const bool replayed = second.body == first.body && third.body == first.body;

    report("without Outrider", "{} processed", executed_without);
    report("with Outrider", "{} processed; the client got {}, {} and {}, with {}", executed_with,
           first.status, second.status, third.status, replayed ? "the same body" : "different bodies");
    check(executed_without == 3, "without Outrider, the ledger did not process every duplicate");
    check(executed_with == 1, "the payment was not processed exactly once");
    check(replayed, "a retry did not get the stored response");
}

}  // namespace outrider::cli::tour
