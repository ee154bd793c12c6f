"""Calls wait for a busy HTTP/2 server, and flow control slows a burst (docs/http2.md)."""
import collections
import contextlib
import threading

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.monitoring.exposition import scrape
from harness.protocols import frames as f
from harness.protocols.grpc_peers import GrpcServer, begin, channel, result
from harness.protocols.http2_upstream import Http2Upstream
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.traffic.resilience import cluster_of
from harness.traffic.resources import memory_limit

NARROW = 4096


@pytest.fixture
def stack():
    with contextlib.ExitStack() as one:
        yield one


def start(stack, *servers, prefix=(), **keys):
    body = route(cluster="app") + cluster("app", *(one.port for one in servers), protocol="http2",
                                          balance="round-robin", **keys)
    return stack.enter_context(Sidecar(body, prefix=prefix, drain={"timeout": "100ms"}))


def busy_server(stack):
    server = stack.enter_context(Http2Upstream(lambda stream: stream.grpc_reply(b"paid")))
    server.settings_allowed.clear()
    return server


def call(stack, port):
    return begin(stack.enter_context(channel(port)), timeout=None)


def test_a_call_waits_for_the_settings_of_the_only_server_as_it_does_directly(stack):
    server = busy_server(stack)
    sidecar = start(stack, server)
    with clock.stopped():
        through = call(stack, sidecar.port)
        wait_until(lambda: server.connections)
        direct = begin(stack.enter_context(channel(server.port)), timeout=DEADLINE, wait_for_ready=True)
        clock.advance(30)
        server.settings_allowed.set()
        assert result(through).messages == result(direct).messages == [b"paid"]


def test_a_call_leaves_a_busy_server_for_another(stack):
    busy, free = busy_server(stack), busy_server(stack)
    free.settings_allowed.set()
    sidecar = start(stack, busy, free, connect_timeout="300ms")
    assert [result(call(stack, sidecar.port)).code for _ in range(2)] == [0, 0]
    assert busy.connections and len(free.streams) == 2


def test_a_call_finds_the_first_of_its_busy_servers_that_recovers(stack):
    servers = [busy_server(stack), busy_server(stack)]
    running = call(stack, start(stack, *servers, connect_timeout="150ms").port)
    wait_until(lambda: sum(len(one.connections) for one in servers) >= 5)
    min(servers, key=lambda one: len(one.connections)).settings_allowed.set()
    assert result(running).code == 0 and sum(len(one.streams) for one in servers) == 1


def test_a_call_stops_waiting_for_a_server_that_fails_its_checks(stack):
    server = busy_server(stack)
    server.script = lambda stream: stream.reply()
    server.settings_allowed.set()
    sidecar = start(stack, server, health={"interval": "5s", "unhealthy_after": 1})
    with clock.stopped():
        server.settings_allowed.clear()
        running = call(stack, sidecar.port)
        wait_until(lambda: cluster_of(sidecar)["endpoints"][0]["in_flight"])
        wait_until(lambda: clock.advance(10) or running.done(), 300)
        assert "SETTINGS" in result(running).details


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("through", ["directly", "outrider"])
def test_a_burst_of_large_calls_succeeds(stack, tmp_path, through):
    """The server reads only 32 calls at a time. If each waiting call had a full flow-control window, their
    buffered bodies would exceed the memory budget."""
    calls, go = 450, threading.Event()

    def script(requests, context):
        go.wait(DEADLINE)
        yield b"%d" % len(next(requests))

    target = stack.enter_context(GrpcServer(script, options=[("grpc.http2.bdp_probe", 0)]))
    if through == "outrider":
        target = start(stack, target, prefix=memory_limit(tmp_path, 43))
    method = stack.enter_context(channel(target.port)).unary_unary("/t.T/M")
    running = [method.future(bytes(200_000), timeout=2 * DEADLINE) for _ in range(calls)]
    if through == "outrider":
        wait_until(lambda: scrape(target).value("outrider_http2_streams") == calls
                   and scrape(target).value("outrider_memory_budget_used_bytes") > 8 << 20, interval=0.1)
    clock.sleep(1)
    go.set()
    assert collections.Counter(one.code().name for one in running) == {"OK": calls}
    assert {one.result() for one in running} == {b"200000"}


@pytest.mark.needs("namespaces")
def test_narrow_windows_stop_no_stream_and_widen_after_the_burst(stack, tmp_path):
    server = stack.enter_context(Http2Upstream())
    sidecar = start(stack, server, prefix=memory_limit(tmp_path, 21))
    client, bystander = (stack.enter_context(f.FrameClient(sidecar.port)) for _ in range(2))
    # Leave this stream with 20,000 bytes that no window update has covered yet. That is too little to trigger
    # an update for a full window, but more than a whole narrowed window. So the stream would stall unless the
    # sidecar sends the update when it narrows the windows.
    early = client.request("/", "POST", end=False)
    client.upload(early, bytes(20_000), end=False)
    wait_until(lambda: server.streams and len(server.streams[0].body) == 20_000)
    server.connections[0].send(f.setting(f.INITIAL_WINDOW_SIZE, 1000))

    held = []
    while client.settings.get(f.INITIAL_WINDOW_SIZE) != NARROW:
        assert len(held) < 90
        held.append(client.request("/no-window", "POST", end=False))
        client.upload(held[-1], bytes(60_000), end=False)
        client.barrier()
    client.streams[early].window -= f.WINDOW - NARROW
    client.upload(early, bytes(100_000))
    assert client.response(early).status == 200

    # Exceed the narrowed window, which must be tolerated. Go's client may still send DATA that it prepared
    # before it acknowledged the SETTINGS.
    hasty = client.request("/", "POST", end=False)
    client.upload(hasty, bytes(60_000))
    assert client.response(hasty).status == 200
    assert bystander.get().status == 200 and f.INITIAL_WINDOW_SIZE not in bystander.settings

    client.send(b"".join(map(f.reset, held)))
    wait_until(lambda: client.barrier() or client.settings[f.INITIAL_WINDOW_SIZE] == f.WINDOW,
               interval=0.1)
    assert scrape(sidecar).sum("outrider_http2_violations_total") == 0


@pytest.mark.needs("namespaces")
def test_a_server_gets_narrow_windows_while_its_responses_wait(stack, tmp_path):
    def script(stream):
        stream.head()
        stream.connection.send(f.data(stream.id, bytes(60_000)))

    server = stack.enter_context(Http2Upstream(script))
    sidecar = start(stack, server, prefix=memory_limit(tmp_path, 170))
    client = stack.enter_context(f.FrameClient(sidecar.port, stream_window=0))
    for _ in range(550):  # these streams take a quarter of the budget
        stream = client.streams[client.request()]
        client.until(lambda: stream.heads)
    wait_until(lambda: server.connections[-1].peer_settings.get(f.INITIAL_WINDOW_SIZE) == NARROW)
    client.send(f.window(1, 60_000))
    wait_until(lambda: server.streams[0].granted > 60_000 - NARROW)
