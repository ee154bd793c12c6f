"""Tests the virtual clock, on which all first-tier tests rely
(integration/virtual_clock/clock.h)."""
import os
import subprocess

import pytest

from harness import clock
from harness.sidecar import Sidecar, cluster, request_bytes, route, wait_until
from harness.traffic.resilience import Gate, endpoints


@pytest.fixture
def waiting():
    """Yields a client whose request waits at the gate, and times out after a second."""
    with endpoints(gate := Gate()) as (app,), \
         Sidecar(route(cluster="app", timeout="1s") + cluster("app", app.port)) as sidecar, \
         sidecar.client() as client:
        client.send(request_bytes())
        wait_until(lambda: gate.waiting)
        yield client, gate
        gate.open()


def test_time_passes_while_all_processes_wait(waiting):
    assert waiting[0].response().status == 504


def test_a_stopped_clock_moves_only_when_the_test_says_so(waiting):
    with clock.stopped():
        before = clock.now()
        clock.advance(1.5)
        assert waiting[0].response().status == 504
        assert clock.now() - before == pytest.approx(1.5, abs=0.001)


@pytest.mark.needs("pgrep")
def test_a_stall_does_not_count(waiting):
    client, gate = waiting
    stall = f"p=$(pgrep -P {os.getpid()} 'outrider|timekeeper'); kill -STOP $p && sleep 2 && kill -CONT $p"
    subprocess.run(stall, shell=True, check=True)
    clock.settle()
    gate.open()
    assert client.response().status == 200
