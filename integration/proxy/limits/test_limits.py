"""Tests limits (which requests wait, in what order they are released, and how they are rejected), rate limits
and fault injection."""
import collections
import signal
import socket
import threading

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.monitoring.exposition import scrape
from harness.sidecar import Sidecar, ask, cluster, request_bytes, route, wait_until
from harness.traffic.resilience import (Gate, Subject, Waiting, cluster_of, echo, endpoints, flags_of, heads,
                                        line_of, ports, silent, status, wait_for_state, wait_until_idle)
from harness.wire import RawClient

pytestmark = pytest.mark.over_http2

# One late check makes the endpoint unhealthy, so the timeout must cover a busy machine.
QUICK = {"path": "/healthz", "interval": "250ms", "timeout": "250ms", "unhealthy_after": 1,
         "healthy_after": 1}


@pytest.fixture(scope="module")
def subject():
    one = Subject()
    with one.sidecar:
        yield one


@pytest.fixture
def serve(subject):
    def with_limits(*ports, limits=None, **keys):
        cluster_keys = {"limits": limits or {}, **keys.pop("cluster_keys", {})}
        return subject.serve(*ports, cluster_keys=cluster_keys, **keys)

    yield with_limits
    wait_until_idle(subject.sidecar)


def pending(sidecar):
    return cluster_of(sidecar)["pending"]


def refused(response, error=b"connection_limit_reached", code=503):
    assert response.status == code, response
    assert b"error=" + error in response.one("proxy-status")
    assert int(response.one("retry-after")) >= 1
    assert response.one("content-type") == b"application/problem+json"


# ---- requests and connections ------------------------------------------------------------------------------


def test_max_requests(serve, subject):
    gate = Gate()
    with endpoints(gate) as (a,), Waiting(subject.sidecar.port) as waiting:
        sidecar = serve(a.port, limits={"max_requests": 3, "hold": "300s"})
        held = [waiting.send(f"/in/{number}") for number in range(3)]
        assert a.wait_for(lambda: gate.waiting == 3)
        with sidecar.client() as client:
            for number in range(10):
                refused(ask(client, f"/out/{number}"))
        assert flags_of(sidecar, "/out/0") == {"UO"}
        assert subject.counted("outrider_upstream_overflow_total", limit="requests") == 10
        assert scrape(sidecar).value("outrider_upstream_in_flight", cluster="app") == 3
        gate.open()
        assert [waiting.response(client).body for client in held] == [b"/in/0", b"/in/1", b"/in/2"]
        wait_until(lambda: sidecar.get().status == 200)
        assert len([r for r in a.heads if r.target.startswith(b"/out")]) == 0


def test_max_requests_counts_the_requests_from_before_a_reload(serve, subject):
    gate = Gate()
    with endpoints(gate) as (a,), Waiting(subject.sidecar.port) as waiting:
        serve(a.port)
        held = waiting.send("/in")
        assert a.wait_for(lambda: gate.waiting == 1)
        sidecar = serve(a.port, limits={"max_requests": 1})
        refused(sidecar.get("/out"))
        gate.open()
        assert waiting.response(held).status == 200


def test_max_requests_holds_for_the_process():
    gate = Gate()
    with endpoints(gate) as (a,):
        with Sidecar(route(cluster="app") + cluster("app", a.port, limits={"max_requests": 4}),
                     workers=2) as sidecar:
            with Waiting(sidecar.port) as waiting:
                clients = []
                for number in range(12):  # one at a time, so that each is counted before the next
                    clients.append(waiting.send(f"/{number}"))
                    wait_until(lambda: scrape(sidecar).sum("outrider_upstream_in_flight")
                               == min(number + 1, 4))
                wait_until(lambda: scrape(sidecar).sum("outrider_upstream_overflow_total") == 8)
                gate.open()
                codes = collections.Counter(waiting.response(client).status for client in clients)
                assert codes == {200: 4, 503: 8}
            wait_until_idle(sidecar)


def test_max_connections_makes_requests_wait_in_order(serve, subject):
    gate = Gate()
    with endpoints(gate) as (a,), Waiting(subject.sidecar.port) as waiting:
        sidecar = serve(a.port, limits={"max_connections": 2}, cluster_keys={"reuse": "always"})
        clients = []
        for number in range(10):
            clients.append(waiting.send(f"/{number}"))
            wait_until(lambda: len(a.heads) + pending(sidecar) == number + 1)
        assert (len(a.heads), pending(sidecar), len(a.connections)) == (2, 8, 2)
        assert scrape(sidecar).value("outrider_upstream_pending", cluster="app") == 8
        assert subject.counted("outrider_upstream_held_total", cluster="app") == 8
        gate.open()
        assert [waiting.response(client).body for client in clients] == [b"/%d" % n for n in range(10)]
        order = [int(request.target[1:]) for request in a.heads]
        assert all(number <= place + 1 for place, number in enumerate(order)), \
               f"two at a time, in order: {order}"
        assert len(a.connections) == 2, "never more"
        wait_until(lambda: pending(sidecar) == 0)


def test_one_connection_serves_in_order(serve, subject):
    """This holds even if the upstream closes the connection after each response."""
    gate = Gate(lambda exchange: exchange.reply(body=exchange.request.target, framing="close"))
    with endpoints(gate) as (a,), Waiting(subject.sidecar.port) as waiting:
        sidecar = serve(a.port, limits={"max_connections": 1})
        clients = []
        for number in range(8):
            clients.append(waiting.send(f"/{number}"))
            wait_until(lambda: len(a.heads) + pending(sidecar) == number + 1)
        gate.open()
        assert [waiting.response(client).body for client in clients] == [b"/%d" % n for n in range(8)]
        assert [request.target for request in a.heads] == [b"/%d" % n for n in range(8)]


def test_an_idle_connection_to_another_endpoint_is_evicted(serve):
    """The limit applies to all endpoints together, so an idle connection to one is closed to make room for
    another."""
    with endpoints(echo, echo, echo) as group:
        sidecar = serve(*ports(group), limits={"max_connections": 1})
        with sidecar.client() as client:
            for number in range(12):
                assert ask(client, f"/{number}").body == b"/%d" % number
        assert all(len(one.heads) >= 2 for one in group)
        assert scrape(sidecar).value("outrider_upstream_connections", cluster="app") <= 1


def test_max_pending(serve, subject):
    gate = Gate()
    with endpoints(gate) as (a,), Waiting(subject.sidecar.port) as waiting:
        sidecar = serve(a.port, limits={"max_connections": 1, "max_pending": 3})
        clients = []
        for number in range(4):
            clients.append(waiting.send(f"/{number}"))
            wait_until(lambda: len(a.heads) + pending(sidecar) == number + 1)
        refused(sidecar.get("/overflow"))
        assert flags_of(sidecar, "/overflow") == {"UO"}
        assert line_of(sidecar, "/overflow")["attempts"] == 0
        assert subject.counted("outrider_upstream_overflow_total", limit="pending") == 1
        gate.open()
        assert [waiting.response(client).body for client in clients] == [b"/%d" % n for n in range(4)]


def test_a_client_disconnects_while_queued(serve, subject):
    gate = Gate()
    with endpoints(gate) as (a,), Waiting(subject.sidecar.port) as waiting:
        sidecar = serve(a.port, limits={"max_connections": 1})
        clients = []
        for number in range(5):
            clients.append(waiting.send(f"/{number}"))
            wait_until(lambda: len(a.heads) + pending(sidecar) == number + 1)
        clients[1].reset()
        clients[3].reset()
        wait_until(lambda: pending(sidecar) == 2)
        gate.open()
        assert [clients[n].response().body for n in (0, 2, 4)] == [b"/0", b"/2", b"/4"]
        assert [request.target for request in a.heads] == [b"/0", b"/2", b"/4"]


def test_a_body_that_waits(serve, subject):
    """The sidecar stops reading from the client while the request waits, and later forwards the complete
    body."""
    gate = Gate()
    body = bytes(range(256)) * 8000
    with endpoints(gate) as (a,), Waiting(subject.sidecar.port) as waiting:
        sidecar = serve(a.port, limits={"max_connections": 1})
        first = waiting.send("/first")
        assert a.wait_for(lambda: gate.waiting == 1)
        with sidecar.client() as client:
            client.send_in_background(request_bytes("/body", method="POST", body=body))
            wait_until(lambda: pending(sidecar) == 1)
            gate.open()
            assert client.response().body == body
            assert client.sent()
        assert first.response().status == 200


def test_the_route_timeout_holds_while_waiting(serve, subject):
    gate = Gate()
    with endpoints(gate) as (a,), Waiting(subject.sidecar.port) as waiting:
        sidecar = serve(a.port, limits={"max_connections": 1}, timeout="150ms")
        first = waiting.send("/first")
        assert a.wait_for(lambda: gate.waiting == 1)
        assert sidecar.get("/timed-out").status == 504
        assert first.response().status == 504
        gate.open()
    assert "UT" in flags_of(sidecar, "/timed-out")


def test_endpoints_are_removed_while_a_request_waits_for_a_connection(serve, subject):
    """The request waits for a connection, and then no endpoint is left. Without `hold`, it gets 503 instead
    of waiting for the route's timeout."""
    gate = Gate()
    health = {"now": status(200)}

    def script(exchange):
        if exchange.request.target == b"/healthz":
            health["now"](exchange)
        else:
            gate(exchange)

    with endpoints(script) as (a,), Waiting(subject.sidecar.port) as waiting:
        sidecar = serve(a.port, limits={"max_connections": 1, "hold": "0s"}, cluster_keys={"health": QUICK})
        first = waiting.send("/first")
        assert a.wait_for(lambda: gate.waiting == 1)
        second = waiting.send("/second")
        wait_until(lambda: pending(sidecar) == 1)
        health["now"] = status(500)
        wait_for_state(sidecar, a.port, "unhealthy")
        gate.open()
        assert first.response().status == 200, "what is under way goes on"
        second.wire.timeout = 3
        refused(second.response(), b"destination_unavailable")


# ---- hold --------------------------------------------------------------------------------------------------


class Ward:
    """A script whose health check passes only while `healthy` is set."""

    def __init__(self, well=True):
        self.healthy = well

    def __call__(self, exchange):
        if exchange.request.target == b"/healthz":
            status(200 if self.healthy else 500)(exchange)
        else:
            echo(exchange)


@pytest.fixture
def ward(subject):
    with endpoints(Ward(False)) as (a,):
        a.ward = a.script
        yield a


DEFAULT_HOLD = 5  # seconds


def hold(serve, *ports, time="10s", **limits):
    sidecar = serve(*ports, limits={"hold": time, **limits}, cluster_keys={"health": QUICK})
    for port in ports:
        wait_for_state(sidecar, port, "unhealthy")
    return sidecar


def test_held_requests_go_on_in_order(serve, subject, ward):
    with Waiting(subject.sidecar.port) as waiting:
        sidecar = hold(serve, ward.port, max_connections=1)
        clients = []
        for number in range(10):
            clients.append(waiting.send(f"/{number}"))
            wait_until(lambda: pending(sidecar) == number + 1)
        assert not [r for r in ward.heads if r.target != b"/healthz"]
        assert subject.counted("outrider_upstream_held_total") == 10
        ward.ward.healthy = True
        assert [waiting.response(client).body for client in clients] == [b"/%d" % n for n in range(10)]
        order = [r.target for r in ward.heads if r.target != b"/healthz"]
        assert order == [b"/%d" % n for n in range(10)], "one connection shows it"
        assert subject.counted("outrider_upstream_held_total") == 10


def test_hold_ends(serve, subject, ward):
    sidecar = hold(serve, ward.port, time="200ms")
    with sidecar.client() as client:
        began = clock.now()
        response = ask(client, "/expires")
        took = clock.now() - began
        refused(response, b"destination_unavailable")
        assert 0.19 <= took < DEFAULT_HOLD, "the configured hold ended it, not the default"
        ward.ward.healthy = True
        wait_for_state(sidecar, ward.port, "healthy")
    assert sidecar.get("/after").body == b"/after"
    assert flags_of(sidecar, "/expires") == {"UH"}


def test_hold_ends_while_a_body_waits(serve, ward):
    """The client gets the 503 although it is still sending, and no resources leak."""
    sidecar = hold(serve, ward.port, time="150ms")
    with sidecar.client() as client:
        client.send_in_background(request_bytes("/body", method="PUT", body=b"x" * 3_000_000))
        assert client.response().status == 503
        assert client.sent()


def test_a_client_leaves_while_it_is_held(serve, subject, ward):
    with Waiting(subject.sidecar.port) as waiting:
        sidecar = hold(serve, ward.port)
        clients = [waiting.send(f"/{number}") for number in range(6)]
        wait_until(lambda: pending(sidecar) == 6)
        for number in (0, 3, 5):
            clients[number].reset()
        wait_until(lambda: pending(sidecar) == 3)
        ward.ward.healthy = True
        assert [clients[n].response().body for n in (1, 2, 4)] == [b"/1", b"/2", b"/4"]
        assert sorted(r.target for r in ward.heads if r.target != b"/healthz") == [b"/1", b"/2", b"/4"]


def test_hold_overflows(serve, subject, ward):
    with Waiting(subject.sidecar.port) as waiting:
        sidecar = hold(serve, ward.port, max_pending=2)
        clients = [waiting.send(f"/{number}") for number in range(2)]
        wait_until(lambda: pending(sidecar) == 2)
        refused(sidecar.get("/over"))
        ward.ward.healthy = True
        assert all(waiting.response(client).status == 200 for client in clients)


def pipelining_client(sidecar, requests):
    """Returns a client that may have this many concurrent requests, because it has read as many responses."""
    client = RawClient(sidecar.port)
    for _ in range(requests):
        assert ask(client).status == 200
    return client


def test_pipelined_requests_are_held(serve, ward):
    with pipelining_client(serve(ward.port), 5) as client:
        sidecar = hold(serve, ward.port)
        client.send(b"".join(request_bytes(f"/{number}") for number in range(5)))
        wait_until(lambda: pending(sidecar) == 5)
        ward.ward.healthy = True
        assert [client.response().body for _ in range(5)] == [b"/%d" % n for n in range(5)]


def test_a_client_with_many_held_requests_leaves(serve, ward):
    client = pipelining_client(serve(ward.port), 8)
    sidecar = hold(serve, ward.port)
    client.send(b"".join(request_bytes(f"/{number}") for number in range(8)))
    wait_until(lambda: pending(sidecar) == 8)
    client.reset()
    wait_until(lambda: pending(sidecar) == 0)
    ward.ward.healthy = True
    assert wait_for_state(sidecar, ward.port, "healthy")
    assert sidecar.get().status == 200


def test_reload_that_adds_an_endpoint_releases_held_requests(serve, subject, ward):
    with endpoints(echo) as (other,), Waiting(subject.sidecar.port) as waiting:
        sidecar = hold(serve, ward.port)
        clients = [waiting.send(f"/{number}") for number in range(4)]
        wait_until(lambda: pending(sidecar) == 4)
        body = route(cluster="app") + cluster("app", other.port, limits={"hold": "10s"})
        sidecar.body = body
        sidecar.write()
        sidecar.signal(signal.SIGHUP)
        assert [waiting.response(client).body for client in clients] == [b"/%d" % n for n in range(4)]
        assert len(other.heads) == 4


def test_a_reload_that_takes_the_cluster_away(serve, subject, ward):
    """The requests belong to the old configuration, so they end when its `hold` expires."""
    with Waiting(subject.sidecar.port) as waiting:
        sidecar = hold(serve, ward.port, time="400ms")
        clients = [waiting.send(f"/{number}") for number in range(4)]
        wait_until(lambda: pending(sidecar) == 4)
        assert sidecar.reload(route(respond={"body": "gone"}))[0] == 200
        assert sidecar.get().body == b"gone"
        assert [waiting.response(client).status for client in clients] == [503] * 4


def test_reload_that_removes_health_checks_releases_held_requests(serve, subject, ward):
    with Waiting(subject.sidecar.port) as waiting:
        sidecar = hold(serve, ward.port)
        clients = [waiting.send(f"/{number}") for number in range(4)]
        wait_until(lambda: pending(sidecar) == 4)
        assert sidecar.reload(route(cluster="app") + cluster("app", ward.port))[0] == 200
        assert [waiting.response(client).status for client in clients] == [200] * 4


def test_held_over_two_workers(ward):
    body = route(cluster="app") + cluster("app", ward.port, health=QUICK,
                                          limits={"hold": "10s", "max_pending": 30})
    with Sidecar(body, workers=2) as sidecar, Waiting(sidecar.port) as waiting:
        wait_for_state(sidecar, ward.port, "unhealthy")
        clients = []
        for number in range(30):
            clients.append(waiting.send(f"/{number}"))
            wait_until(lambda: pending(sidecar) == number + 1)
        refused(sidecar.get("/over"))
        ward.ward.healthy = True
        assert [waiting.response(client).body for client in clients] == [b"/%d" % n for n in range(30)]
        wait_until_idle(sidecar)


@pytest.mark.parametrize("returns", [True, False])
def test_sigterm_while_requests_are_held(ward, returns):
    body = route(cluster="app") + cluster("app", ward.port, health=QUICK,
                                          limits={"hold": "10s" if returns else "600ms"})
    with Sidecar(body, workers=2, drain={"timeout": "5s"}) as sidecar, Waiting(sidecar.port) as waiting:
        wait_for_state(sidecar, ward.port, "unhealthy")
        clients = [waiting.send(f"/{number}") for number in range(6)]
        wait_until(lambda: pending(sidecar) == 6)
        sidecar.signal(signal.SIGTERM)
        ward.ward.healthy = returns
        assert [waiting.response(client).status for client in clients] == [200 if returns else 503] * 6
        assert sidecar.wait(DEADLINE) == 0


def test_drain_timeout_takes_precedence_over_hold(ward):
    body = route(cluster="app") + cluster("app", ward.port, health=QUICK, limits={"hold": "300s"})
    with Sidecar(body, workers=2, drain={"timeout": "300ms"}) as sidecar, Waiting(sidecar.port) as waiting:
        wait_for_state(sidecar, ward.port, "unhealthy")
        for number in range(6):
            waiting.send(f"/{number}")
        wait_until(lambda: pending(sidecar) == 6)
        sidecar.signal(signal.SIGTERM)
        assert sidecar.wait() == 0


# ---- rate limits -------------------------------------------------------------------------------------------


def allowed(sidecar, count, **options):
    """Sends `count` requests, and returns how many pass. Asserts that the others get a proper 429."""
    passed = 0
    with sidecar.client() as client:
        for number in range(count):
            response = ask(client, f"/{number}", **options)
            if response.status == 200:
                passed += 1
            else:
                refused(response, b"http_request_denied", 429)
    return passed


def limited(name, rate_limit, *more):
    return route(name, respond={"body": "x"}, rate_limit=rate_limit) + "".join(more)


def test_rate_limit(subject):
    with endpoints(echo) as (a,):
        sidecar = subject.serve(a.port, route_name="limited", rate_limit={"rate": 0.5, "burst": 5})
        with sidecar.client() as client:
            responses = [ask(client, f"/rate/{number}") for number in range(12)]
        assert [response.status for response in responses] == [200] * 5 + [429] * 7
        refusal = responses[-1]
        refused(refusal, b"http_request_denied", 429)
        assert refusal.one("ratelimit-policy") == b'"default";q=5;w=10'
        assert refusal.one("ratelimit").startswith(b'"default";r=0;t=')
        assert 1 <= int(refusal.one("retry-after")) <= 2
        assert flags_of(sidecar, "/rate/11") == {"RL"}
        assert subject.counted("outrider_rate_limited_total", route="limited") == 7
        assert heads(a) == 5, "the upstream hears nothing of the rest"
        wait_until_idle(sidecar)


def test_rate_limit_tokens_refill(subject):
    sidecar = subject.sidecar
    assert sidecar.reload(limited("back", {"rate": 20, "burst": 2}))[0] == 200
    assert allowed(sidecar, 3) == 2
    wait_until(lambda: sidecar.get().status == 200, 2)


def test_one_bucket_for_each_value_of_a_header(subject):
    sidecar = subject.sidecar
    assert sidecar.reload(limited("keyed", {"rate": 0.01, "burst": 3, "key": "header:X-User"}))[0] == 200
    assert allowed(sidecar, 5, fields=[("X-User", "ann")]) == 3
    assert allowed(sidecar, 5, fields=[("X-User", "bob")]) == 3
    assert allowed(sidecar, 5, fields=[("x-user", "ann")]) == 0
    assert allowed(sidecar, 5) == 3, "those without share one"
    assert allowed(sidecar, 5, fields=[("X-User", "")]) == 0, "and so do those with an empty one"


def test_one_bucket_for_each_address(subject):
    sidecar = subject.sidecar
    assert sidecar.reload(limited("source", {"rate": 0.01, "burst": 3, "key": "source"}))[0] == 200
    assert allowed(sidecar, 5, fields=[("X-Forwarded-For", "10.0.0.1")]) == 3
    with socket.socket() as sock:
        sock.bind(("127.0.0.2", 0))
        sock.connect(("127.0.0.1", sidecar.port))
        sock.sendall(request_bytes("/", last=True))
        assert sock.recv(100).startswith(b"HTTP/1.1 200")


def test_keys_above_max_keys_share_a_bucket(subject):
    sidecar = subject.sidecar
    assert sidecar.reload(limited("few", {"rate": 0.01, "burst": 2, "key": "header:X-User", "max_keys": 4}))[
        0] == 200
    passed = 0
    with sidecar.client() as client:
        for number in range(200):
            passed += ask(client, fields=[("X-User", f"made-up-{number}")]).status == 200
    assert passed <= 4 * 2 + 2


def test_the_rate_holds_for_the_process():
    with Sidecar(limited("shared", {"rate": 0.01, "burst": 20}), workers=2) as sidecar:
        codes = collections.Counter(sidecar.get(f"/{number}").status for number in range(60))  # on any worker
        assert codes == {200: 20, 429: 40}
        # An unrelated reload keeps the token buckets, but changing the limit resets them.
        assert sidecar.reload(limited("shared", {"rate": 0.01, "burst": 20},
                                      route("x", respond={"body": "y"})))[0] == 200
        assert {sidecar.get().status for _ in range(10)} == {429}
        assert sidecar.reload(limited("shared", {"rate": 0.01, "burst": 21}))[0] == 200
        assert sidecar.get().status == 200


def test_the_rate_under_load():
    with Sidecar(limited("load", {"rate": 50, "burst": 10}), workers=2) as sidecar:
        passed = []

        def client():
            while clock.now() - began < 0.8:
                passed.append(sidecar.get().status)

        began = clock.now()
        threads = [threading.Thread(target=client) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        took = clock.now() - began
        count = collections.Counter(passed)
        assert 0.7 * (10 + 50 * 0.8) <= count[200] <= 10 + 50 * took + 1, count


def test_a_refused_request_with_a_body(subject):
    with endpoints(echo) as (a,):
        sidecar = subject.serve(a.port, route_name="body", rate_limit={"rate": 0.01, "burst": 1})
        assert sidecar.get().status == 200
        with sidecar.client() as client:
            client.send_in_background(request_bytes("/", method="POST", body=b"x" * 3_000_000))
            assert client.response().status == 429
            assert client.sent()
        wait_until_idle(sidecar)


# ---- faults ------------------------------------------------------------------------------------------------


def test_fault_delay(subject):
    with endpoints(echo) as (a,):
        sidecar = subject.serve(a.port, fault={"delay": "150ms"})
        began = clock.now()
        with sidecar.client() as client:
            assert ask(client, "/delayed", method="PUT", body=b"x" * 500_000).body == b"x" * 500_000
            assert 0.14 <= clock.now() - began
        assert flags_of(sidecar, "/delayed") == {"DI"}
        assert subject.counted("outrider_faults_injected_total", kind="delay") == 1
        wait_until_idle(sidecar)


def test_fault_abort(subject):
    with endpoints(echo) as (a,):
        sidecar = subject.serve(a.port, fault={"abort": 418})
        with sidecar.client() as client:
            for number in range(5):
                response = ask(client, f"/aborted/{number}")
                assert response.status == 418
                assert b"error=http_request_denied" in response.one("proxy-status")
        assert flags_of(sidecar, "/aborted/0") == {"FI"}
        assert heads(a) == 0
        assert subject.counted("outrider_faults_injected_total", kind="abort") == 5
        wait_until_idle(sidecar)


def test_fault_delay_then_abort(subject):
    with endpoints(echo) as (a,):
        sidecar = subject.serve(a.port, fault={"delay": "100ms", "abort": 503})
        began = clock.now()
        assert sidecar.get("/both-faults").status == 503
        assert 0.09 <= clock.now() - began
        assert flags_of(sidecar, "/both-faults") == {"DI", "FI"}
        with sidecar.client() as client:  # a body that comes during the delay
            client.send_in_background(request_bytes("/", method="POST", body=b"x" * 3_000_000))
            assert client.response().status == 503
            assert client.sent()
        assert heads(a) == 0
        wait_until_idle(sidecar)


@pytest.mark.parametrize("percent, least, most", [(0, 0, 0), (100, 400, 400), (25, 60, 145), (0.5, 0, 12)])
def test_fault_percent(subject, percent, least, most):
    with endpoints(echo) as (a,):
        sidecar = subject.serve(a.port, fault={"abort": 503, "percent": percent})
        with sidecar.client() as client:
            hit = sum(ask(client, f"/{number}").status == 503 for number in range(400))
        assert least <= hit <= most  # 100 +- 5 standard deviations


def test_a_client_that_leaves_during_a_delay(subject):
    with endpoints(echo) as (a,):
        sidecar = subject.serve(a.port, fault={"delay": "30s"})
        client = RawClient(sidecar.port)
        client.send(request_bytes("/leaves-delay"))
        wait_until(lambda: subject.counted("outrider_faults_injected_total", kind="delay") == 1)
        client.reset()
        assert flags_of(sidecar, "/leaves-delay") == {"DC", "DI"}
        wait_until_idle(sidecar)
        assert heads(a) == 0


def test_a_delay_longer_than_the_route_timeout(subject):
    """An injected delay counts toward the route's timeout."""
    with endpoints(silent) as (a,):
        sidecar = subject.serve(a.port, fault={"delay": "150ms"}, timeout="50ms")
        assert sidecar.get("/too-long").status == 504
        assert flags_of(sidecar, "/too-long") == {"DI", "UT"}
        wait_until_idle(sidecar)


def test_drain_during_a_delay():
    with endpoints(echo) as (a,):
        with Sidecar(route(cluster="app", fault={"delay": "300ms"}) + cluster("app", a.port)) as sidecar, \
             sidecar.client() as client:
            client.send(request_bytes("/"))
            wait_until(lambda: scrape(sidecar).sum("outrider_faults_injected_total") == 1)
            sidecar.signal(signal.SIGTERM)
            assert client.response().status == 200
            client.close()
            assert sidecar.wait(DEADLINE) == 0
