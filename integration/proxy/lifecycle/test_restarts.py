"""A restart of the service loses no request, even with a minimal configuration of one listener, one route and
one cluster."""
import concurrent.futures
import signal
import socket
import struct
import threading

import pytest

from harness import clock, free_port, not_applicable
from harness.clock import DEADLINE
from harness.sidecar import Sidecar, cluster, request_bytes, route, wait_until
from harness.traffic.resilience import cluster_of, endpoint_of, wait_until_idle
from harness.traffic.restarts import Application, Requests, kill_and_start, lost
from harness.upstream import ScriptedUpstream

pytestmark = pytest.mark.over_http2


@pytest.mark.parametrize("keep_alive", [True, False], ids=["keep-alive", "close"])
@pytest.mark.parametrize("threads", [True, False], ids=["threads", "one at a time"])
def test_service_is_killed_and_restarts_two_seconds_later(threads, keep_alive):
    if keep_alive and not threads:
        pytest.skip(not_applicable(
            "an application that serves one kept connection at a time is stuck without a proxy, too"))
    with Application(threads, keep_alive) as application:
        with Sidecar(route(cluster="app") + cluster("app", application.port), workers=2) as sidecar:
            requests = kill_and_start(sidecar.port, application)
            assert not lost(requests, application), requests.failed
            wait_until_idle(sidecar)


def test_a_process_that_dies_closes_its_listener_last():
    """The kernel closes a dying process's connections before its listening socket. A client that reconnects
    immediately lands in an accept queue that is never served."""
    dying = socket.create_server(("127.0.0.1", free_port()))
    port = dying.getsockname()[1]

    def die():
        connection, _ = dying.accept()
        connection.recv(4096)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        connection.close()
        clock.sleep(0.003)
        dying.close()

    with Sidecar(route(cluster="app") + cluster("app", port)) as sidecar:
        process = threading.Thread(target=die)
        process.start()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            response = pool.submit(sidecar.get)
            process.join(DEADLINE)
            wait_until(lambda: cluster_of(sidecar)["pending"] == 1)
            with ScriptedUpstream(port=port) as born_again:
                assert response.result(DEADLINE).status == 200
                assert len(born_again.requests) == 1


def test_a_reload_while_the_service_is_away():
    """An endpoint that refused a connection is probed until it is back, even across reloads."""
    with Application() as application:
        with Sidecar(route(cluster="app") + cluster("app", application.port), workers=2) as sidecar:
            events = [(0.2, application.kill), (0.8, sidecar.reload), (1.0, application.start),
                      (1.6, sidecar.reload)]
            requests = Requests(sidecar.port, count=100, rate=50).run(events)
            assert not lost(requests, application), requests.failed
            wait_until_idle(sidecar)


def test_a_reload_names_a_service_before_it_listens():
    """Requests wait for the new address, which is not used until it has passed a health check."""
    old, new = free_port(), free_port()

    def body(port):
        return route(cluster="app") + cluster("app", port, health={"path": "/healthz", "interval": "200ms",
                                                                   "timeout": "100ms"}, limits={"hold": "6s"})
    with Sidecar(body(old), workers=2) as sidecar:
        load = Requests(sidecar.port, count=50, rate=20)

        def start():
            start.application = ScriptedUpstream(port=new)

        load.run([(0.5, lambda: sidecar.reload(body(new))), (2.5, start)])
        start.application.stop()
        assert not load.failed, load.failed


@pytest.mark.slow
def test_rolling_restart_of_three_replicas():
    with Application() as a, Application() as b, Application() as c:
        with Sidecar(route(cluster="app") + cluster("app", a.port, b.port, c.port), workers=2) as sidecar:
            events = []
            for number, one in enumerate((a, b, c)):
                events.append((0.3 + number, lambda one=one: one.kill(signal.SIGTERM)))
                events.append((0.8 + number, one.start))
            requests = Requests(sidecar.port, count=1000, rate=250).run(events)
            assert not lost(requests, a, b, c), requests.failed
            wait_until_idle(sidecar)


def test_a_sidecar_that_starts_before_its_service():
    port = free_port()
    checks = {"health": {"path": "/healthz", "interval": "2s"}}
    for keys in ({}, checks):
        with Sidecar(route(cluster="app") + cluster("app", port, **keys)) as sidecar:
            load = Requests(sidecar.port, count=20, rate=50)

            def start():
                start.application = ScriptedUpstream(port=port)

            load.run([(0.2, start)])
            start.application.stop()
            assert not load.failed, load.failed
            assert load.slowest < 1.0, "the first check that passes counts alone"


def test_the_last_endpoint_is_never_ejected():
    """One of two endpoints resets its connections and is ejected. Then the other one goes down. A doubtful
    endpoint is better than none."""
    def hangs_up(exchange):
        if exchange.request.target == b"/good":
            exchange.read_body()
            exchange.reply(body=b"x")
        else:
            exchange.connection.reset()

    with ScriptedUpstream(hangs_up) as doubtful, ScriptedUpstream() as good:
        body = route(cluster="app") + cluster("app", doubtful.port, good.port, balance="round-robin",
                                              outlier={"consecutive_failures": 3, "ejection": "1m"})
        with Sidecar(body) as sidecar:
            wait_until(lambda: (sidecar.get("/bad"),
                                endpoint_of(sidecar, doubtful.port)["state"] == "ejected")[1],
                       10, "the ejection")
            good.stop()
            assert [sidecar.get("/good").status for _ in range(5)] == [200] * 5
            assert endpoint_of(sidecar, doubtful.port)["state"] == "healthy"


def test_a_request_is_held_for_five_seconds_by_default():
    with Sidecar(route(cluster="app") + cluster("app", free_port())) as sidecar, sidecar.client() as client, \
         clock.stopped():
        client.send(request_bytes())
        clock.advance(4.9)
        assert cluster_of(sidecar)["pending"] == 1
        clock.advance(0.2)
        assert cluster_of(sidecar)["pending"] == 0
        assert client.response().status == 502


def test_without_hold_the_refusal_is_sent_at_once():
    keeps_port_open = route("own", match={"path": "/own"}, respond={"status": 200})
    body = keeps_port_open + route(cluster="app") + cluster("app", free_port(), limits={"hold": "0s"})
    with Sidecar(body) as sidecar:
        response = sidecar.get()
        assert response.status == 502 and b"connection_refused" in response.one("proxy-status")
        assert sidecar.get().status == 503  # the next request still finds an endpoint


def test_a_name_with_two_addresses_of_which_one_refuses():
    """`localhost` is 127.0.0.1 and ::1; the service listens on one of them."""
    with ScriptedUpstream() as application:
        body = route(cluster="app") + cluster("app", f"[::1]:{application.port}", application.port,
                                              limits={"hold": "0s"}, balance="round-robin")
        with Sidecar(body) as sidecar:
            assert [sidecar.get(method="POST", body=b"x").status for _ in range(20)] == [200] * 20
