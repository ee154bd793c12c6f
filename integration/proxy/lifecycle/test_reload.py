"""A request keeps the configuration that it began with until it ends, even across a reload."""
import contextlib

import pytest

from harness import accepts, clock, toml_table
from harness.monitoring.exposition import scrape
from harness.sidecar import Sidecar, cluster, listener, request_bytes, route, wait_until
from harness.traffic.resilience import (GENEROUS_RETRY, Gate, Subject, Waiting, cluster_of, echo, endpoints,
                                        status, wait_for_state, wait_until_idle)
from harness.wire import RawClient

pytestmark = pytest.mark.over_http2


@pytest.fixture(scope="module")
def subject():
    one = Subject()
    with one.sidecar:
        yield one


@contextlib.contextmanager
def waiting(sidecar, gate, target="/first", count=1, besides=0):
    """Yields clients whose requests wait at the service. `besides` is the number of requests already waiting
    there."""
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(RawClient(sidecar.port)) for _ in range(count)]
        for client in clients:
            client.send(request_bytes(target))
        wait_until(lambda: gate.waiting >= count + besides)
        yield clients


def is_left_alone(app):
    """Returns whether the health checks have stopped. Closed connections alone do not show that, because no
    connection is open between two checks either."""
    asked = len(app.heads)
    clock.sleep(1)  # four intervals
    return app.settled() and len(app.heads) == asked and all(c.closed_by_proxy.is_set()
                                                             for c in app.connections)


RATE = {"rate_limit": {"rate": 1000}}
POLICIES = {
    "retry": {"retry": {**GENEROUS_RETRY, "attempts": 3}},
    "fault": {"fault": {"percent": 0, "abort": 500}},
    "rate_limit": RATE,
    "nothing": {},
}


@pytest.mark.parametrize("after", POLICIES)
@pytest.mark.parametrize("before", POLICIES)
def test_policies_change_while_a_request_waits(subject, before, after):
    """The waiting request ends according to its original configuration. Later requests on its connection use
    the new one."""
    gate = Gate(status(503))
    with endpoints(gate) as (app,):
        sidecar = subject.serve(app.port, **POLICIES[before])
        with waiting(sidecar, gate) as (client,):
            subject.serve(app.port, **POLICIES[after])
            gate.open()
            assert client.response().status == 503
            assert gate.waiting == (3 if before == "retry" else 1), "attempts as they were configured"
            # The exchange object is reused from a pool, so the next requests must not inherit any of its
            # state.
            subject.serve(app.port)
            for _ in range(3):
                assert client.request(request_bytes("/next")).status == 503
        wait_until_idle(sidecar)


def test_a_request_keeps_the_settings_of_its_cluster(subject):
    """read_timeout is a cluster setting, but a request keeps the value that it began with."""
    gate = Gate()
    with endpoints(gate) as (app,):
        sidecar = subject.serve(app.port, cluster_keys={"read_timeout": "20s"},
                                retry={**GENEROUS_RETRY, "attempts": 2, "per_try_timeout": "300ms"})
        with waiting(sidecar, gate) as (client,):
            subject.serve(app.port, cluster_keys={"read_timeout": "1ms"})
            wait_until(lambda: gate.waiting == 2)  # the second attempt begins after the reload
            gate.open()
            assert client.response().status == 200
        wait_until_idle(sidecar)


class Sick:
    """A script whose health check passes only while `healthy` is set."""

    def __init__(self):
        self.healthy = False

    def __call__(self, exchange):
        if exchange.request.target == b"/healthz" and not self.healthy:
            status(500)(exchange)
        else:
            echo(exchange)


# One late check makes the endpoint unhealthy, so the timeout must cover a busy machine.
QUICK = {"path": "/healthz", "interval": "250ms", "timeout": "250ms", "unhealthy_after": 1,
         "healthy_after": 1}


@pytest.mark.parametrize("after", ["renamed", "removed", "back again"])
def test_requests_that_wait_for_a_cluster_that_is_gone(subject, after):
    """The waiting requests still learn of changes in the removed cluster's endpoints."""
    script = Sick()
    with endpoints(script) as (app,), Waiting(subject.sidecar.port) as waiting:
        keys = {"health": QUICK, "limits": {"hold": "300s"}}
        sidecar = subject.serve(app.port, cluster_keys=keys)
        wait_for_state(sidecar, app.port, "unhealthy")
        clients = [waiting.send(f"/{number}") for number in range(3)]
        wait_until(lambda: cluster_of(sidecar)["pending"] == 3)
        gone = route(respond={"body": "x"})
        assert sidecar.reload(gone if after == "removed"
                              else route(cluster="new") + cluster("new", app.port, **keys))[0] == 200
        if after == "back again":
            assert sidecar.reload(gone)[0] == 200
            subject.serve(app.port, cluster_keys=keys)
        script.healthy = True
        assert [waiting.response(client).status for client in clients] == [200] * 3
        assert sidecar.reload(gone)[0] == 200
        wait_until(lambda: is_left_alone(app), what="the end of the health checks")
        wait_until_idle(sidecar)


@pytest.mark.parametrize("way", ["idle", "within a request"])
def test_a_removed_listener_releases_its_clusters(way):
    """A removed listener's routes are kept only while it still has connections."""
    script = Sick()
    script.healthy = True
    gate = Gate()

    def respond(exchange):
        (gate if exchange.request.target == b"/gate" else script)(exchange)

    def both(sidecar):
        return listener(sidecar.port) + listener(sidecar.status_port, name="other")

    body = route(cluster="app") + cluster("app", 1)
    with endpoints(respond) as (app,):
        other = toml_table("[[route]]", {"name": "other", "listener": "other", "cluster": "second"})
        with Sidecar(body + other + cluster("second", app.port, health=QUICK), workers=2,
                     listeners=both) as sidecar:
            with RawClient(sidecar.status_port) as client:
                assert client.request(request_bytes("/first")).status == 200
                if way != "idle":
                    client.send(request_bytes("/gate"))
                    wait_until(lambda: gate.waiting)
                sidecar.listeners = None
                assert sidecar.reload(body)[0] == 200
                if way != "idle":
                    asked = len(app.heads)
                    wait_until(lambda: len(app.heads) > asked + 2, what="checks while a request is under way")
                    gate.open()
                    assert client.response().status == 200
                client.assert_closed()
            wait_until(lambda: not accepts(sidecar.status_port))
            wait_until(lambda: scrape(sidecar).sum("outrider_http_downstream_connections") == 0)
            wait_until(lambda: is_left_alone(app), what="the end of the health checks")
