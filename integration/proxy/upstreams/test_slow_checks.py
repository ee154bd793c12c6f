"""Health checks can overlap (docs/load-balancing.md), and a check whose settings change
runs immediately."""
import contextlib

import pytest

from harness import clock, free_port
from harness.monitoring.exposition import scrape
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.traffic.resilience import Gate, Turns, echo, endpoint_of, silent, status, wait_for_state
from harness.upstream import ScriptedUpstream

# A check is due after a random time of at most its interval. The timer wheel and libuv each round that time
# up to a millisecond, so a step of exactly one interval sometimes starts no check.
ROUNDING = 0.002
INTERVAL = 2 + ROUNDING


class Checked:
    """Holds a sidecar and its endpoint. A test sets `page`, the script for checks."""

    def __init__(self, health):
        self.page = status(200)
        self.app = ScriptedUpstream(self.serve)
        self.sidecar = Sidecar(route(cluster="app") + cluster(
            "app", self.app.port, health={"path": "/healthz", **health}, limits={"hold": "0s"}))

    def serve(self, exchange):
        (self.page if exchange.request.target.startswith(b"/health") else echo)(exchange)

    def change(self, setting):
        body = self.sidecar.body.replace('"/healthz"', f'"/healthz", {setting}')
        assert self.sidecar.reload(body)[0] == 200

    def state(self):
        return endpoint_of(self.sidecar, self.app.port)["state"]

    def failed(self):
        return scrape(self.sidecar).value("outrider_health_checks_total", cluster="app", result="failed")


@contextlib.contextmanager
def checked(**health):
    """Stops the clock. With default settings, each step of INTERVAL then starts one check."""
    one = Checked(health)
    with one.app, one.sidecar, clock.stopped():
        yield one


def steps(*seconds):
    for step in seconds:
        clock.advance(step)


def test_a_frozen_endpoint_is_out_half_a_second_after_its_third_check_began():
    with checked() as one:
        assert one.sidecar.get().status == 200
        one.page = silent
        steps(INTERVAL, INTERVAL, INTERVAL, 0.4)
        assert (one.state(), one.failed()) == ("healthy", 0)
        steps(0.2)
        assert (one.state(), one.failed()) == ("unhealthy", 3)
        assert one.sidecar.get().status == 503, "a response before the freeze does not make it busy"


def test_an_endpoint_that_serves_while_its_checks_wait_is_busy():
    with checked() as one:
        one.page = silent
        for _ in range(10):
            steps(INTERVAL)
            assert one.sidecar.get().status == 200
        assert one.state() == "unhealthy" and one.sidecar.admin("/ready").status == 503


def test_a_response_cancels_an_earlier_check_that_hangs():
    with checked() as one:
        one.page = Turns(silent, status(200))
        steps(INTERVAL, INTERVAL, INTERVAL, INTERVAL)
        assert (one.page.count(), one.state(), one.failed()) == (4, "healthy", 0)


def test_with_a_timeout_up_to_the_interval_each_check_gets_its_whole_time():
    with checked(timeout="2s") as one:
        one.page = Turns(silent)
        steps(INTERVAL, 1.99)
        assert one.page.count() == 1
        steps(0.02)
        assert (one.state(), one.failed()) == ("healthy", 1)


def test_at_most_unhealthy_after_checks_overlap():
    with checked(timeout="1h", unhealthy_after=2) as one:
        one.page = Turns(silent)
        steps(INTERVAL, INTERVAL, INTERVAL, INTERVAL)
        assert one.page.count() == 2


def test_the_rapid_checks_of_an_endpoint_that_has_not_passed_do_not_pile_up():
    with checked() as one:
        one.page = Turns(status(503), silent)
        assert one.sidecar.reload(one.sidecar.body.replace("/healthz", "/health"))[0] == 200
        steps(*[0.15] * 8)
        assert (one.state(), one.page.count()) == ("unhealthy", 2)


@pytest.mark.parametrize("in_flight", [False, True])
def test_a_changed_check_runs_at_once_and_its_first_result_decides(in_flight):
    with checked(interval="1m") as one:
        if in_flight:
            one.page = silent
            steps(60 + ROUNDING)
        one.page = Gate(status(404))
        assert one.sidecar.reload(one.sidecar.body.replace("/healthz", "/health-typo"))[0] == 200
        steps(0.11)
        wait_until(lambda: one.page.waiting)
        assert one.state() == "healthy"
        one.page.open()
        wait_for_state(one.sidecar, one.app.port, "unhealthy")


@pytest.mark.parametrize("setting", ["port = CLOSED", 'host = "other"', 'headers = { X-Check = "1" }',
                                     'expect_status = ["204"]', 'expect_body = "ready"'])
def test_changing_any_health_check_request_setting_counts_as_a_change(setting):
    with checked(interval="1m") as one:
        one.page = status(404)
        one.change(setting.replace("CLOSED", str(free_port())))
        wait_until(lambda: steps(0.5) or one.state() == "unhealthy", 30, "a check before the interval ends")


@pytest.mark.parametrize("setting", ["unhealthy_after = 5", 'interval = "3s"', 'timeout = "10s"'])
def test_a_check_with_other_times_still_tolerates_one_failure(setting):
    with checked() as one:
        one.page = status(503)
        one.change(setting)
        steps(INTERVAL)
        wait_until(one.failed)
        assert one.state() == "healthy"


def test_a_raised_timeout_spares_the_checks_in_flight():
    with checked() as one:
        one.page = silent
        steps(INTERVAL, INTERVAL, INTERVAL)
        one.change('timeout = "10s"')
        steps(INTERVAL)
        assert (one.failed(), one.state()) == (0, "healthy")
