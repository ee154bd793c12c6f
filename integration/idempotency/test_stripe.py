"""Stripe's official Node package pays through three sidecars with one Redis and default settings.

stripe_payments.js is the client and the balancer. Nothing leaves loopback, and telemetry is off.
"""
import collections
import contextlib
import json
import pathlib
import subprocess
import threading
import urllib.parse

import pytest

from harness import node_environment, toml_table
from harness.idempotency.keyed import URN, Redis, keyed_body, wait_for_store, warm_up_body
from harness.sidecar import Sidecar
from harness.upstream import ScriptedUpstream

PAYMENTS = 1000


class Payments:
    """A service without support for idempotency keys. It commits every request that it does not reject."""

    def __init__(self):
        self.booked, self.refused = collections.Counter(), set()
        self.lock = threading.Lock()

    def __call__(self, exchange):
        (name,) = urllib.parse.parse_qs(exchange.read_body().decode())["description"]
        scenario = name.partition(".")[0]
        with self.lock:
            if scenario == "expired-token" and exchange.request.one("authorization").endswith(b"_old"):
                status = 401
            else:
                status = int(scenario) if scenario.isdigit() and name not in self.refused else 200
            if status == 200:
                self.booked[name] += 1
            else:
                self.refused.add(name)
        body = {"id": "pi_" + name} if status == 200 else {"error": {"message": "not now"}}
        fields = [(b"Content-Type", b"application/json")] + [(b"Retry-After", b"1")] * (status in (429, 503))
        exchange.reply(status, json.dumps(body).encode(), fields)


@pytest.mark.needs("node")
def test_no_payment_is_duplicated_or_lost():
    environment = node_environment("stripe")
    payments = Payments()
    with Redis() as redis, ScriptedUpstream(payments) as app, contextlib.ExitStack() as stack:
        store = toml_table("[store.keys]", {"kind": "redis", "url": redis.url})
        body = warm_up_body() + keyed_body(app.port) + store
        sidecars = [wait_for_store(stack.enter_context(Sidecar(body))) for _ in range(3)]
        script = pathlib.Path(__file__).with_name("stripe_payments.js")
        run = subprocess.run(["node", script, str(PAYMENTS), *(str(sidecar.port) for sidecar in sidecars)],
                             env=environment, capture_output=True, text=True, timeout=300)
        assert run.returncode == 0, run.stderr
    results = [json.loads(line) for line in run.stdout.splitlines()]
    assert len(results) == PAYMENTS
    assert [one for one in results if payments.booked[one["name"]] != 1] == []
    for one in results:
        scenario = one["name"].partition(".")[0]
        assert (one["name"] in payments.refused) == (scenario in ("429", "503", "expired-token")), one
        if scenario == "lost-then-new-token":
            assert "id" not in one and one["errors"][-1] == URN + "other-credentials", one
        else:
            assert one.get("id") == "pi_" + one["name"], one
