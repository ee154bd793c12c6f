"""Tests of late responses (test_keys_late.py) that wait for attempt_end or for a leader's lease."""
import signal

import pytest

from harness import clock
from harness.idempotency.keyed import (StoreKind, fresh_key, keyed_body, post, problem_of, sidecar_with,
                                       state_of)
from harness.leadership.ledger_group import Group, Ledger
from harness.sidecar import wait_until
from harness.traffic.resilience import Gate, endpoints, heads, status, wait_until_idle

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]


def test_an_attempt_without_a_response_ends_and_its_key_becomes_unknown():
    closed = []

    def hangs(exchange):
        exchange.read_body()
        exchange.connection.wait_closed(120)
        closed.append(clock.now())

    with StoreKind("redis") as store, endpoints(hangs) as (app,), \
            sidecar_with(store, keyed_body(app.port, timeout="2s")) as sidecar:
        key, began = fresh_key(), clock.now()
        assert post(sidecar, key).status == 504
        wait_until(lambda: state_of(sidecar, key) != "in_flight", 90, "attempt_end", interval=0.5)
        assert clock.now() - began >= 61.9
        assert wait_until(lambda: closed)[0] - began >= 61.9
        problem_of(post(sidecar, key), 409, "unknown")
        assert heads(app) == 1
        wait_until_idle(sidecar)


def test_a_leader_hands_over_after_the_late_response_to_a_forwarded_request():
    gate = Gate(status(201, b"booked"))

    class SlowLedger(Ledger):
        def serve(self, exchange):
            (gate if exchange.request.target == b"/pay" else super().serve)(exchange)

    with StoreKind("redis") as store:
        group = Group(lease=6.0, hold="15s", kind=SlowLedger)
        for sidecar in group.sidecars:
            sidecar.inbound = {"trust_forwarded": True}
            keyed = 'idempotency = { store = "keys", namespace = "ledger" }\n'
            sidecar.body = sidecar.body.replace("leader_guard", keyed + "leader_guard") + store.table()
        with group:
            leader, key = group.leader(), fresh_key()
            follower = next(one for one in group.sidecars if one is not leader)
            wait_until(lambda: post(follower, fresh_key(), "/warm").status == 200, 20)
            assert post(follower, key, fields=[("Outrider-Deadline-Ms", "1000")]).status == 504
            wait_until(lambda: gate.waiting == 1)
            leader.signal(signal.SIGTERM)
            wait_until(lambda: not leader.ready())
            gate.open()
            assert (post(follower, key).body, gate.waiting) == (b"booked", 1)
