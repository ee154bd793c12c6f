"""Idle client connections stay open longer than a load balancer's idle timeout, but are closed to make room
for active requests."""
import contextlib
import re

import pytest

from harness import clock
from harness.monitoring.exposition import scrape
from harness.protocols.frames import FrameClient
from harness.protocols.pki import TlsSidecar
from harness.sidecar import Sidecar, app, ask, cluster, is_closed, request_bytes, route, wait_until
from harness.traffic.resilience import Gate
from harness.traffic.resources import memory_limit, open_files

HELLO = route("hello", match={"path_prefix": "/hello"}, respond={"body": "hello"})


@pytest.fixture
def stack():
    with contextlib.ExitStack() as one:
        yield one


def start(stack, script=None, **options):
    upstream = stack.enter_context(app(script=script))
    upstream._listener.listen(4096)
    body = HELLO + route(cluster="app", timeout="1h") + cluster("app", upstream.port, connect_timeout="1h")
    return stack.enter_context(Sidecar(body, **options))


def idle_clients(stack, sidecar, count, target="/hello"):
    clients = []
    for _ in range(count):
        clients.append(stack.enter_context(sidecar.client()))
        assert ask(clients[-1], target).status == 200
    return clients


def begin_upload(client, length):
    client.send(request_bytes(method="POST", fields=[("Content-Length", length)]))


def wait_for_requests(sidecar, count):
    wait_until(lambda: sidecar.json("/server_info")["in_flight"] == count, what=f"{count} requests in flight")


def idle_evictions(sidecar):
    """Maps each reason to the number of idle connections that were closed for it. Omits zeros."""
    metrics = scrape(sidecar)
    counts = {reason: metrics.value("outrider_idle_connections_evicted_total", reason=reason)
              for reason in ("connections", "descriptors", "memory")}
    return {reason: count for reason, count in counts.items() if count}


def assert_logged_once(sidecar, cause):
    line = "closing idle client connections before their idle_timeout because " + cause
    sidecar.wait_for_log(line)
    assert sidecar.log(None).count(line) == 1


def test_an_idle_connection_stays_open_for_620_seconds_by_default(stack):
    sidecar = start(stack)
    with clock.stopped():
        client, = idle_clients(stack, sidecar, 1)
        clock.advance(619)
        assert ask(client, "/hello").status == 200
        clock.advance(621)
        client.assert_closed()
    assert not idle_evictions(sidecar)


@pytest.mark.parametrize("workers", [1, 2])
def test_idle_connections_do_not_enable_the_minimum_rate(stack, workers):
    sidecar = start(stack, workers=workers, runtime={"max_connections": 20})
    idle = idle_clients(stack, sidecar, 19)
    with sidecar.client() as client, clock.stopped():
        begin_upload(client, 1200)
        for _ in range(12):
            client.send(b"x" * 100)
            clock.advance(1)
        assert client.response().status == 200
    assert not any(is_closed(one.sock) for one in idle)


@pytest.mark.parametrize("workers, uploads", [pytest.param(1, 1100, marks=pytest.mark.slow), (4, 11)])
def test_idle_connections_close_before_any_stalled_upload(stack, workers, uploads):
    """Outrider must find the idle connection even if it is on another worker, or if there are more
    connections than the 1,024 that Outrider samples."""
    sidecar = start(stack, workers=workers, runtime={"max_connections": uploads + 1},
                    inbound={"body_idle_timeout": "1h"})
    with clock.stopped():
        stalled = [stack.enter_context(sidecar.client()) for _ in range(uploads)]
        for client in stalled:
            begin_upload(client, 1)
        wait_for_requests(sidecar, uploads)
        idle, = idle_clients(stack, sidecar, 1)

        # After 3 s, the uploads count as stalled. Stay below 5 s, when their rate is first checked and they
        # could be closed for being too slow.
        clock.advance(3.1)
        for _ in range(6):
            newer, = idle_clients(stack, sidecar, 1)
            idle.assert_closed()
            idle = newer
            clock.advance(0.2)
        assert scrape(sidecar).value("outrider_stalled_requests_evicted_total") == 0
        assert idle_evictions(sidecar) == {"connections": 6}
        assert_logged_once(sidecar, "the connection limit was reached")
        for client in stalled:
            client.send(b"x")
        assert {client.response().status for client in stalled} == {200}


@pytest.mark.slow
@pytest.mark.parametrize("workers", [1, 2])
@pytest.mark.parametrize("connections", ["new", "open"])
def test_idle_connections_give_their_file_descriptors_to_a_burst(stack, workers, connections):
    sidecar = start(stack, gate := Gate(), workers=workers, prefix=open_files(1024))
    with clock.stopped():
        gate.open()
        idle_clients(stack, sidecar, 450, "/")
        clock.advance(1)
        recent = idle_clients(stack, sidecar, 250, "/")
        gate.event.clear()
        clock.advance(2)
        burst = recent if connections == "open" else []
        for client in burst:
            client.send(request_bytes())
        while len(burst) < 250:
            burst.append(stack.enter_context(sidecar.client()))
            burst[-1].send(request_bytes())
        wait_until(lambda: gate.waiting == 700 + 250, what="the whole burst at the service")
        gate.open()
        assert {client.response().status for client in burst} == {200}
    assert scrape(sidecar).value("outrider_connections_shed_total") == 0

    # 250 busy and about 90 idle upstream connections leave descriptors for about 430 clients.
    assert sidecar.json("/server_info")["connections"] > 400


@pytest.mark.slow
def test_idle_connections_close_once_upstreams_use_two_thirds_of_the_free_descriptors(stack):
    sidecar = start(stack, gate := Gate(), prefix=open_files(400))
    stack.callback(gate.open)
    with clock.stopped():
        idle_clients(stack, sidecar, 100)
        clock.advance(2)
        balancer = stack.enter_context(FrameClient(sidecar.port))
        for count in range(1, 200):
            balancer.request("/")
            wait_until(lambda: gate.waiting == count)
            if idle_evictions(sidecar):
                break

    # The sidecar allows four clients for every five descriptors that it does not keep for itself.
    descriptors = int(re.search(r"allows (\d+) client", sidecar.log(None))[1]) * 5 / 4
    assert gate.waiting == pytest.approx((descriptors - 101) * 2 / 3, abs=2)


@pytest.mark.slow
def test_early_closes_are_logged_once_a_minute(stack):
    sidecar = start(stack, runtime={"max_connections": 1})
    with clock.stopped():
        idle_clients(stack, sidecar, 1)
        for seconds, lines in (1, 1), (59, 1), (1.1, 2):
            clock.advance(seconds)
            idle_clients(stack, sidecar, 1)
            clock.settle()
            wait_until(lambda: sidecar.log(None).count("closing idle client connections") == lines)


def test_idle_connections_do_not_cause_refused_http2_streams(stack):
    sidecar = start(stack, gate := Gate(), prefix=open_files(400))
    with clock.stopped():
        idle_clients(stack, sidecar, 230)
        clock.advance(2)
        balancer = stack.enter_context(FrameClient(sidecar.port))
        streams = [balancer.request("/") for _ in range(90)]
        wait_until(lambda: gate.waiting == 90, what="all streams at the service")
        gate.open()
        assert {balancer.response(stream).status for stream in streams} == {200}
        assert idle_evictions(sidecar).keys() == {"descriptors"}
        assert_logged_once(sidecar, "file descriptors are running out")


def test_idle_http2_connections_give_way_too(stack):
    sidecar = start(stack, gate := Gate(), prefix=open_files(400))
    with clock.stopped():
        for _ in range(230):
            assert stack.enter_context(FrameClient(sidecar.port)).get("/hello").status == 200
        clock.advance(2)
        burst = [stack.enter_context(sidecar.client()) for _ in range(100)]
        for client in burst:
            client.send(request_bytes())
        wait_until(lambda: gate.waiting == 100, what="the whole burst at the service")
        gate.open()
        assert {client.response().status for client in burst} == {200}


def fill_budget(stack, tmp_path, http2, idle_seconds):
    """Opens 80 connections, leaves them idle, and adds slow clients until the sidecar evicts something.

    The idle connections take 2.2 MiB of the allowance of 3 MiB. Returns the sidecar and the number of
    evicted requests.
    """
    sidecar = stack.enter_context(TlsSidecar(HELLO, tls="optional", prefix=memory_limit(tmp_path, 8),
                                             drain={"timeout": "100ms"}))
    stack.enter_context(clock.stopped())
    if http2:
        for _ in range(80):
            assert stack.enter_context(FrameClient(sidecar.port)).get("/hello").status == 200
    else:
        idle_clients(stack, sidecar, 80)
    clock.advance(idle_seconds)

    for _ in range(100):
        stack.enter_context(sidecar.client()).send(b"GET / HTTP/1.1\r\nCookie: " + b"a" * 31_000)
        clock.settle()
        evicted_requests = scrape(sidecar).value("outrider_stalled_requests_evicted_total")
        if evicted_requests or idle_evictions(sidecar):
            return sidecar, evicted_requests
    pytest.fail("the budget never filled")


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("http2", [False, True], ids=["http1", "http2"])
def test_long_idle_connections_give_their_memory_to_requests(stack, tmp_path, http2):
    sidecar, evicted_requests = fill_budget(stack, tmp_path, http2, idle_seconds=6)
    assert evicted_requests == 0, "a request was evicted before the idle connections"
    assert idle_evictions(sidecar).keys() == {"memory"}
    assert_logged_once(sidecar, "the memory budget is nearly full")


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("http2", [False, True], ids=["http1", "http2"])
def test_recently_used_connections_survive_a_memory_shortage(stack, tmp_path, http2):
    """A load balancer may be sending its next request on such a connection."""
    sidecar, _ = fill_budget(stack, tmp_path, http2, idle_seconds=4)
    assert not idle_evictions(sidecar), "a recently used connection was closed"
