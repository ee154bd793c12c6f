"""Measures how long `outrider ctl fleet` takes for 3,000 sidecars, and the load that idle sidecars put on the
control plane."""
import json

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.control.coordination import KINDS, ctl, put
from harness.control.service import POLL_INTERVAL, Service
from harness.sidecar import wait_until
from harness.tiers import CONTROL_PLANES

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

SIDECARS = 3000
ALERT = "Route inbound/payments: 1234 of 5678 requests failed in the last minute"


@pytest.mark.parametrize("alerts", [0, 10])
@pytest.mark.parametrize("kind", CONTROL_PLANES)
def test_3000_sidecars_are_shown(kind, alerts, capsys):
    """The test simulates the sidecars by copying one real sidecar's keys in the control plane."""
    with Service(KINDS[kind](1)) as service:
        service.start(size=1)
        wait_until(lambda: service.keys("seen"), DEADLINE, "its key", POLL_INTERVAL)
        values = {directory: service.keys(directory)["ledger-0"]
                  for directory in ("registry", "reports", "seen")}
        values["reports"]["alerts"] = [{"id": f"failures {number}", "failing": True, "what": ALERT}
                                       for number in range(alerts)]
        for first in range(0, SIDECARS, 40):
            service.control_plane.ok("/v3/kv/txn", {"success": [
                {"request_put": put(f"outrider/{directory}/shop-{number % 30}/pod-{number}",
                                    json.dumps(value))}
                for number in range(first, first + 40) for directory, value in values.items()]})
        for words in [], ["--json"]:
            times = []
            for _ in range(5):
                began = clock.now()
                done = ctl(service.control_plane, "fleet", *words)
                times.append(clock.now() - began)
                assert done.stdout.count("pod-") == SIDECARS, done.stderr
            median = sorted(times)[2]
            with capsys.disabled():
                print(f"\n{kind}, {SIDECARS} sidecars, {alerts} alerts each, {words}: {median:.2f} s")


def test_an_idle_sidecar_calls_the_control_plane_once_in_three_seconds(capsys):
    seconds = 75
    with Service(KINDS["outrider"](1)) as service:
        sidecars = service.start()

        def calls():
            return sum(relay.requests for one in sidecars for relay in one.relays)

        clock.sleep(5)
        before, revision = calls(), service.control_plane.revision()
        clock.sleep(seconds)
        each, writes = (calls() - before) / len(sidecars), service.control_plane.revision() - revision
    with capsys.disabled():
        print(f"\nan idle sidecar in {seconds} s: {each:.1f} calls, {writes} writes")
    # The measurement period may include one extra renewal and one extra check of the watch.
    assert writes == 0 and each <= seconds / 3 + 2
