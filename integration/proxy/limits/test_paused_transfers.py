"""A client may pause a transfer for five minutes, unless the sidecar needs its resources because a limit was
reached."""
import contextlib
import socket

import pytest

from harness import clock
from harness.protocols.frames import FrameClient
from harness.sidecar import Sidecar, ask, cluster, request_bytes, route, wait_until
from harness.traffic.resilience import echo, endpoint_of
from harness.traffic.resources import open_files
from harness.upstream import ScriptedUpstream
from harness.wire import RawClient

SIZE = 16_000_000  # more than the socket buffers hold
KINDS = ["download", "upload", "tunnel", "http2 window", "http2 socket", "http2 upload"]


def application(exchange):
    with contextlib.suppress(OSError):
        if exchange.request.target == b"/tunnel":
            exchange.send(b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: x\r\nConnection: Upgrade\r\n\r\n"
                          + bytes(SIZE))
        elif exchange.request.target == b"/download":
            exchange.reply(body=bytes(SIZE))
        else:
            echo(exchange)


def begin_and_rest(port, kind):
    if kind.startswith("http2"):
        client = FrameClient(port, receive_buffer=4096, **({"stream_window": 1} if "window" in kind else {}))
        if "upload" in kind:
            client.upload(client.request("/", "PUT", end=False), b"a", end=False)
        else:
            client.request("/download")
        return client
    client = RawClient(port, receive_buffer=4096)
    upgrade = [("Connection", "Upgrade"), ("Upgrade", "x")] if kind == "tunnel" else []
    client.send(request_bytes(method="PUT", body=b"ab")[:-1] if kind == "upload" else
                request_bytes("/" + kind, fields=upgrade))
    return client


def rest(seconds):
    """Advances the clock in steps, because the sidecar notices a client's last progress only at its next
    periodic check."""
    for step in 5, 5, seconds - 10:
        clock.advance(step)


@contextlib.contextmanager
def resting(kinds, workers=1, prefix=(), **limits):
    """Yields the sidecar, and a function that counts the transfers still in flight."""
    with ScriptedUpstream(application) as app, contextlib.ExitStack() as stack:
        sidecar = stack.enter_context(Sidecar(route(cluster="app") + cluster("app", app.port, limits=limits),
                                              workers=workers, prefix=prefix))
        for kind in kinds:
            stack.enter_context(begin_and_rest(sidecar.port, kind))
        wait_until(lambda: len(app.heads) == len(kinds))
        yield sidecar, lambda: endpoint_of(sidecar, app.port)["in_flight"]


def test_client_may_pause_for_five_minutes():
    with resting(KINDS) as (_, transfers):
        rest(280)
        assert transfers() == len(KINDS)
        # The kernel's buffers may accept a few more bytes later, which counts as progress.
        rest(310)
        wait_until(lambda: transfers() == 0)


@pytest.mark.parametrize("limit, workers", [("max_requests", 2), ("max_connections", 1)])
def test_paused_clients_are_evicted_when_a_limit_blocks_a_request(limit, workers):
    with resting(KINDS, workers, **{limit: len(KINDS)}) as (sidecar, transfers):
        rest(40)
        rest(40)
        assert transfers() == len(KINDS)
        with sidecar.client() as client:
            client.send(request_bytes())
            clock.advance(3)
            if limit == "max_requests":
                assert client.response().status == 503
                wait_until(lambda: transfers() == 0)
                client.send(request_bytes())
            assert client.response().status == 200


def test_paused_clients_are_evicted_when_the_budget_runs_out_of_sockets():
    with resting(KINDS, prefix=open_files(400)) as (sidecar, transfers), \
            socket.create_server(("127.0.0.1", 0), backlog=4096) as silent:
        assert sidecar.reload(route("silent", match={"path": "/silent"}, cluster="silent") + sidecar.body
                              + cluster("silent", silent.getsockname()[1]))[0] == 200
        rest(40)
        rest(40)
        assert transfers() == len(KINDS)
        with FrameClient(sidecar.port) as greedy:
            for _ in range(400):
                greedy.request("/silent")
            greedy.barrier()
            clock.advance(3)
            wait_until(lambda: transfers() == 0)


def test_client_that_pauses_before_the_last_bytes_is_not_idle():
    with Sidecar(route(respond={"body": "x" * 3_000_000})) as sidecar, \
            RawClient(sidecar.port, receive_buffer=16384) as client:
        client.send(request_bytes())
        client.wire.response_head()
        rest(200)
        assert sidecar.json("/server_info")["connections"] == 1
        client.wire.exactly(3_000_000)


def test_a_new_connection_may_wait_a_minute_for_its_first_byte():
    with Sidecar(route(respond={})) as sidecar, clock.stopped(), RawClient(sidecar.port) as late, \
            RawClient(sidecar.port) as silent, RawClient(sidecar.port) as slow:
        slow.send(b"GET /")
        clock.advance(11)
        assert slow.response().status == 408
        clock.advance(48)
        assert ask(late).status == 200
        clock.advance(2)
        silent.assert_closed()
