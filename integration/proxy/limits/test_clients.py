"""Tests clients that disconnect, do not read, or send nothing: which resources they hold, and how they affect
other clients."""
import contextlib
import threading

import pytest

from harness import clock, not_applicable
from harness.clock import DEADLINE
from harness.monitoring.exposition import scrape
from harness.sidecar import (Sidecar, app, ask, cluster, is_closed, is_sanitized, request_bytes, route,
                             wait_until)
from harness.traffic.resilience import Gate, cluster_of, line_of
from harness.wire import ProtocolError, RawClient

ENDLESS = {"timeout": "0s"}


def upstream_connections(sidecar, name="app"):
    return scrape(sidecar).value("outrider_upstream_connections", cluster=name)


# ---- clients that go away ----------------------------------------------------------------------------------


class SlowApplication:
    """Serves 25 requests a second, one after the other, unless the test pauses it. Eight clients then wait
    about 0.3 s each, so only the pause makes them time out."""

    def __init__(self):
        self.turn = threading.Lock()
        self.awake = threading.Event()
        self.awake.set()

    def __call__(self, exchange):
        exchange.read_body()
        with self.turn:
            self.awake.wait(DEADLINE)
            clock.sleep(0.04)  # simulates the work
        exchange.reply()


def impatient(port, stopping, responded):
    """Sends requests with a timeout of one second, and reconnects after each timeout."""
    while not stopping.is_set():
        try:
            with RawClient(port, timeout=1) as client:
                while not stopping.is_set() and ask(client).status == 200:
                    responded.append(clock.now())
        except (ProtocolError, OSError):
            pass


@pytest.mark.slow
def test_a_service_recovers_from_a_pause_under_impatient_clients():
    application = SlowApplication()
    with app(script=application) as upstream:
        body = route(cluster="app") + cluster("app", upstream.port, limits={"max_connections": 1})
        with Sidecar(body) as sidecar:
            stopping, responded = threading.Event(), []
            clients = [threading.Thread(target=impatient, args=(sidecar.port, stopping, responded),
                                        daemon=True) for _ in range(8)]
            for client in clients:
                client.start()
            wait_until(lambda: len(responded) >= 10, 10, "answers before the pause")
            application.awake.clear()
            clock.sleep(3)  # the length of the pause
            application.awake.set()
            began = clock.now()
            clock.sleep(5)  # the measurement period
            late = [at for at in responded if at > began + 2]
            stopping.set()
            for client in clients:
                client.join(DEADLINE)
            assert len(late) >= 38, f"{len(late)} answers in 3 s"
            metrics = scrape(sidecar)
            labels = {"listener": "inbound", "route": "all", "cluster": "app"}
            # A request that the service already has is still served for a second after its client's FIN.
            assert metrics.value("outrider_http_requests_total", code="200",
                                 **labels) <= len(responded) + len(clients)
            assert metrics.value("outrider_http_requests_total", code="0", **labels) > 0


@pytest.mark.slow
def test_a_hanging_endpoint_does_not_starve_a_healthy_one():
    with app(script=lambda exchange: exchange.connection.wait_closed(60)) as hangs, app() as well:
        body = route(cluster="app") + cluster("app", hangs.port, well.port, balance="round-robin",
                                              limits={"max_connections": 2})
        with Sidecar(body) as sidecar:
            responses = 0
            for _ in range(16):
                try:
                    with RawClient(sidecar.port, timeout=0.5) as client:
                        responses += ask(client).status == 200
                except (ProtocolError, OSError):
                    # This client gave up, but its request is still served for one more second.
                    wait_until(lambda: sidecar.json("/server_info")["in_flight"] == 0, 10, "its end")
            assert responses == 8, "every other one"


def test_readers_of_a_silent_stream_that_leave_free_their_upstream_connections():
    def stream(exchange):
        exchange.send(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n"
                      b"Transfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n")
        exchange.connection.wait_closed(30)

    with app(script=stream) as upstream:
        with Sidecar(route(cluster="app", **ENDLESS)
                     + cluster("app", upstream.port, read_timeout="0s")) as sidecar:
            readers = [sidecar.client() for _ in range(20)]
            for number, reader in enumerate(readers):
                reader.send(request_bytes(f"/stream/{number}"))
                assert reader.wire.response_head().status == 200
            assert upstream_connections(sidecar) == 20
            for reader in readers:
                reader.close()
            wait_until(lambda: upstream_connections(sidecar) == 0, 5, "their end")
            line = line_of(sidecar, "/stream/0")
            assert (line["status"], line["flags"]) == (200, "DC")
            metrics = scrape(sidecar)
            assert metrics.value("outrider_http_requests_total", code="0", listener="inbound", route="all",
                                 cluster="app") == 20


@pytest.mark.parametrize("half_close", [False, True])
def test_a_client_that_leaves_while_its_body_is_not_read_gives_up_its_place(half_close):
    gate = Gate()
    with app(script=gate) as upstream:
        body = route(cluster="app") + cluster("app", upstream.port, limits={"max_connections": 1})
        with Sidecar(body, inbound={"half_close": half_close}) as sidecar, sidecar.client() as first:
            first.send(request_bytes("/first"))
            wait_until(lambda: gate.waiting == 1, 5, "the first request")
            with sidecar.client() as client:
                client.send(b"POST /second HTTP/1.1\r\nHost: test\r\nContent-Length: 1000000\r\n\r\n"
                            + b"x" * 100_000)
                wait_until(lambda: cluster_of(sidecar)["pending"] == 1, 5, "the second request")
            if not half_close:
                wait_until(lambda: cluster_of(sidecar)["pending"] == 0, 5, "the second request's end")
                assert line_of(sidecar, "/second")["flags"] == "DC"
            gate.open()
            assert first.response().status == 200
            wait_until(lambda: cluster_of(sidecar)["pending"] == 0, 5, "an empty list")


def test_a_half_closed_client_gets_a_late_response_only_where_the_listener_says_so():
    gate = Gate()
    with app(script=gate) as upstream:
        for half_close in (False, True):
            body = route(cluster="app") + cluster("app", upstream.port)
            with Sidecar(body, inbound={"half_close": half_close}) as sidecar, sidecar.client() as client:
                seen = gate.waiting
                client.send(request_bytes("/half"))
                wait_until(lambda: gate.waiting == seen + 1, 5, "the request")
                client.half_close()
                if half_close:
                    gate.open()
                    assert client.response().status == 200
                else:
                    client.assert_closed()
                    wait_until(lambda: upstream_connections(sidecar) == 0, 5, "the request's end")


# ---- clients that do not read ------------------------------------------------------------------------------


def test_pipelined_requests_of_clients_that_do_not_read_start_one_at_a_time():
    big = b"b" * 3_000_000
    with app(script=lambda exchange: exchange.reply(body=big)) as upstream, contextlib.ExitStack() as stack:
        upstream._listener.listen(1024)
        body = route("rest", cluster="app") + cluster("app", upstream.port)
        sidecar = stack.enter_context(Sidecar(body, workers=2))
        attackers = []
        for _ in range(200):
            attackers.append(stack.enter_context(RawClient(sidecar.port, receive_buffer=4096)))
            attackers[-1].send(request_bytes("/big") * 16)
        wait_until(lambda: upstream_connections(sidecar) >= 200, 20, "the first request of each")
        clock.sleep(1)  # any further requests would have started by now
        assert upstream_connections(sidecar) == 200
        for client in attackers:
            client.reset()
        wait_until(lambda: upstream_connections(sidecar) == 0, 10, "their end")


def test_a_burst_leaves_few_idle_upstream_connections():
    gate = Gate()
    with app(script=gate) as upstream:
        upstream._listener.listen(1024)
        body = route(cluster="app") + cluster("app", upstream.port, reuse="always")
        with Sidecar(body) as sidecar, contextlib.ExitStack() as stack:
            clients = [stack.enter_context(sidecar.client()) for _ in range(200)]
            for client in clients:
                client.send(request_bytes())
            wait_until(lambda: gate.waiting == 200, 20, "all requests")
            gate.open()
            for client in clients:
                assert client.response().status == 200
            assert upstream_connections(sidecar) > 64
            clock.advance(5)
            wait_until(lambda: upstream_connections(sidecar) == 64, 5, "the end of the others")


# ---- clients that say nothing ------------------------------------------------------------------------------


@pytest.mark.parametrize("workers", [1, 2])
def test_the_longest_idle_connection_is_evicted_for_a_new_one(workers):
    with app() as upstream, contextlib.ExitStack() as stack:
        body = route(cluster="app") + cluster("app", upstream.port)
        sidecar = stack.enter_context(Sidecar(body, workers=workers, runtime={"max_connections": 20}))
        idle = [stack.enter_context(sidecar.client()) for _ in range(20)]
        for client in idle:
            assert ask(client).status == 200
        clock.sleep(0.2)  # let the connections age, because one that was just served is not closed
        for number in range(10):
            with sidecar.client() as client:
                assert ask(client, f"/new/{number}").status == 200
        gone = [bool(is_closed(client.sock)) for client in idle]
        assert 0 < sum(gone) <= 10
        if workers == 1:
            assert gone == sorted(gone, reverse=True), "the oldest ones went"


def test_memory_is_released_after_a_burst():
    """By default, the allocator would keep the freed memory."""
    if is_sanitized():
        pytest.skip(not_applicable("resident memory says nothing under a sanitizer"))
    with Sidecar(route(respond={"body": "b" * 500_000}), inbound={"min_read_rate": "0"}) as big, \
         contextlib.ExitStack() as stack:
        sidecar = stack.enter_context(Sidecar(route(cluster="app") + cluster("app", big.port), workers=2))
        memory = lambda: scrape(sidecar).value("process_resident_memory_bytes")  # noqa: E731
        before = memory()
        # Each connection holds the part of its last read that the kernel did not accept, which is 34 KB or
        # more on average.
        clients = [stack.enter_context(RawClient(sidecar.port, receive_buffer=4096)) for _ in range(800)]
        for client in clients:
            client.send(request_bytes())
        wait_until(lambda: memory() - before > 20e6, 20, "memory for answers that nobody reads")
        most = memory()
        with clock.stopped():
            for client in clients:
                client.close()
            wait_until(lambda: scrape(sidecar).value("outrider_memory_budget_used_bytes") < 1e6)
            clock.advance(10.01)
            wait_until(lambda: memory() - before < (most - before) / 2, what="its return within ten seconds")


# ---- slow clients ------------------------------------------------------------------------------------------


@pytest.mark.parametrize("scarce", [False, True])
def test_a_slow_upload_is_cut_only_while_connections_are_scarce(scarce):
    with app() as upstream:
        body = route(cluster="app") + cluster("app", upstream.port)
        with Sidecar(body, runtime={"max_connections": 1 if scarce else 1000}) as sidecar, \
             sidecar.client() as client:
            client.send(b"POST / HTTP/1.1\r\nHost: test\r\nContent-Length: 1200\r\n\r\n")
            with clock.stopped():
                for _ in range(12):
                    client.send(b"x" * 100)
                    clock.advance(1)  # a phone with a bad network: 100 bytes a second
            assert client.response().status == (408 if scarce else 200)


# ---- tunnels -----------------------------------------------------------------------------------------------


def test_a_tunnel_ends_when_its_client_is_gone_though_the_server_keeps_its_half():
    def switch(exchange):
        exchange.send(b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: echo\r\nConnection: Upgrade\r\n\r\n")
        exchange.connection.wait_closed(30)  # the client closes its direction, and this one stays open
        clock.sleep(5)  # longer than the test waits

    with app(script=switch) as upstream:
        with Sidecar(route(cluster="app") + cluster("app", upstream.port)) as sidecar, \
             sidecar.client() as client:
            assert ask(client, fields=[("Upgrade", "echo"), ("Connection", "Upgrade")]).status == 101
            client.half_close()
            wait_until(lambda: upstream.connections[0].closed_by_proxy.is_set(), 5,
                       "the end of the client's direction")
            assert upstream_connections(sidecar) == 1, "the server may go on"
            client.reset()
            wait_until(lambda: upstream_connections(sidecar) == 0, 4, "the tunnel's end")
