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
    const std::size_t booked_without = ledger.booked();

    say("Before the third attempt, the sidecar gets kill -9 and restarts.");
    const HttpResponse first = ask(sidecar.port, payment);
    const HttpResponse second = ask(sidecar.port, payment);
    sidecar.process.kill();
    sidecar.process.start();
    stage.wait_until_ready(sidecar);
    const HttpResponse third = ask(sidecar.port, payment);
    const std::size_t booked_with = ledger.booked() - booked_without;
    const bool replayed = second.body == first.body && third.body == first.body;

    report("without Outrider", "{} processed", booked_without);
    report("with Outrider", "{} processed; the client got {}, {} and {}, with {}", booked_with, first.status,
           second.status, third.status, replayed ? "the same body" : "different bodies");
    check(booked_without == 3, "without Outrider, the ledger did not process every duplicate");
    check(booked_with == 1, "the payment was not processed exactly once");
    check(replayed, "a retry did not get the stored response");
}

}  // namespace outrider::cli::tour
