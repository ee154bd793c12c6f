"""One budget bounds the memory and the sockets of requests, however few connections carry them
(docs/explanations/limits.md, "The budget"). Stalled uploads end first, then new streams are refused."""
import contextlib
import os
import socket
import threading

import pytest

from harness import frames as f, grpc_peers
from harness.clock import DEADLINE
from harness.exposition import scrape
from harness.frames import FrameClient
from harness.http2_upstream import Http2Upstream
from harness.resilience import echo
from harness.resources import MIB, memory_limit, open_files, peak_memory
from harness.sidecar import Sidecar, app, cluster, is_closed, is_sanitized, request_bytes, route, wait_until

GRPC = [("content-type", "application/grpc")]


@pytest.fixture
def stack():
    with contextlib.ExitStack() as one:
        yield one


@pytest.fixture
def start(stack):
    """Returns a function that starts a sidecar. /silent never responds, and /wait never leaves."""
    silent = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=4096))
    upstream = stack.enter_context(app(script=echo))
    body = (route("silent", match={"path": "/silent"}, cluster="silent", upstream_deduplicates=True)
            + route("wait", match={"path": "/wait"}, cluster="app", timeout="5m", fault={"delay": "1m"})
            + route("keyed", match={"path": "/keyed"}, cluster="app", idempotency={"store": "keys"})
            + route(cluster="app") + cluster("app", upstream.port)
            + cluster("silent", silent.getsockname()[1]) + '[store.keys]\nkind = "memory"\n')
    return lambda **options: stack.enter_context(Sidecar(body, drain={"timeout": "100ms"}, **options))


def metric(sidecar, name):
    return scrape(sidecar).value("outrider_" + name)


def open_streams(client, count, *arguments, end=True, **options):
    """Sends all heads in one write, and returns the streams once the sidecar has started or refused them."""
    ids = [client.new_id() for _ in range(count)]
    fields = f.block(f.head(*arguments, **options))
    client.send(b"".join(f.headers(n, fields, end) for n in ids))
    client.fence()
    client.fence()
    return [client.streams[n] for n in ids]


def assert_all_is_released(sidecar, clients):
    for client in clients:
        client.sock.close()
    wait_until(lambda: metric(sidecar, "budget_bytes") == metric(sidecar, "budget_sockets") == 0, 20)


@pytest.mark.parametrize("workers", [1, 2])
def test_without_a_limit_each_worker_adds_128_mib(start, workers):
    assert metric(start(workers=workers), "budget_max_bytes") == workers * 128 * MIB


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("head, size", [(["PUT"], 60_000), (["POST", [("idempotency-key", "k")]], 100_000)])
def test_retry_copies_of_unfinished_uploads_stay_within_the_budget(start, stack, tmp_path, head, size):
    sidecar = start(prefix=memory_limit(tmp_path, 32))
    before, clients = peak_memory(sidecar), [stack.enter_context(FrameClient(sidecar.port)) for _ in range(4)]
    for client in clients:
        for _ in range(6_000_000 // size):
            client.upload(client.request("/silent", *head, end=False), bytes(size), end=False)
        client.fence()
    assert metric(sidecar, "budget_max_bytes") == 8 * MIB
    assert 4 * MIB < metric(sidecar, "budget_bytes") <= 8 * MIB
    assert is_sanitized() or peak_memory(sidecar) - before < 10 * MIB, "the bodies are 23 MiB"
    assert_all_is_released(sidecar, clients)


@pytest.mark.needs("namespaces")
def test_streams_that_wait_for_their_upstream_stay_and_new_ones_are_refused(start, stack, tmp_path):
    sidecar = start(prefix=memory_limit(tmp_path, 16))
    greedy, single = (stack.enter_context(FrameClient(sidecar.port)) for _ in range(2))
    streams = open_streams(greedy, 500, "/wait")
    assert {stream.reset for stream in streams} == {None, f.REFUSED_STREAM}
    assert 400 < metric(sidecar, "http2_streams") < 420, "8 KiB each, in 13/16 of 4 MiB"
    assert single.get().status == sidecar.get().status == 200
    assert single.get("/keyed", "POST", [("idempotency-key", "keys-still-have-room")]).status == 200
    assert not any(stream.heads for stream in streams)
    assert_all_is_released(sidecar, [greedy, single])


@pytest.mark.needs("namespaces")
def test_stalled_calls_end_when_memory_is_short_and_a_steady_upload_stays(start, stack, tmp_path):
    sidecar = start(prefix=memory_limit(tmp_path, 16), workers=2, inbound={"min_body_rate": "0"})
    steady, *others = (stack.enter_context(FrameClient(sidecar.port)) for _ in range(3))
    upload = steady.request("/", "POST", end=False)
    stalled = [open_streams(client, 250, "/wait", "POST", GRPC, end=False) for client in others]
    wait_until(lambda: steady.upload(upload, b"x", end=False)
               or metric(sidecar, "budget_bytes") <= 3 * MIB + 64 * 1024
               and metric(sidecar, "stalled_requests_evicted_total"), 30, interval=0.1)
    for client in others:
        client.fence()
    codes = [stream.heads[0][b"grpc-status"] for stream in stalled[0] + stalled[1] if stream.heads]
    assert set(codes) == {b"14"} and len(codes) < 100, "only as many end as must"
    steady.upload(upload, b"!")
    assert steady.response(upload).status == 200
    sidecar.wait_for_log("bodies have stalled")


def test_streams_cannot_take_all_files(start, stack):
    sidecar = start(prefix=open_files(400))
    greedy, honest = (stack.enter_context(FrameClient(sidecar.port)) for _ in range(2))
    streams = open_streams(greedy, 500, "/silent", "POST", end=False)
    assert {stream.reset for stream in streams} == {None, f.REFUSED_STREAM}
    assert len(os.listdir(f"/proc/{sidecar.child.pid}/fd")) < 300
    assert honest.get().status == sidecar.get().status == 200
    greedy.until(lambda: streams[0].over)
    assert streams[0].status == 503 and not streams[150].over
    honest.request("/wait")
    wait_until(lambda: honest.get().status == 200, what="room for a second stream")
    assert_all_is_released(sidecar, [greedy, honest])


def pipeline(sidecar, stack, count, target):
    """Returns a client that has earned the right to pipeline `count` requests, and has sent them."""
    client = stack.enter_context(sidecar.client())
    for _ in range(count):
        assert client.request(request_bytes()).status == 200
    client.send(request_bytes(target) * count)
    return client


def test_pipelined_requests_cannot_take_all_files_and_none_fails(stack):
    gate = threading.Event()

    def script(exchange):
        if exchange.request.target == b"/held":
            gate.wait(DEADLINE)
        exchange.reply()

    upstream = stack.enter_context(app(script=script))
    sidecar = stack.enter_context(Sidecar(route(cluster="app") + cluster("app", upstream.port),
                                          prefix=open_files(160), inbound={"max_pipelined": 256}))
    greedy = pipeline(sidecar, stack, 170, "/held")
    wait_until(lambda: metric(sidecar, "budget_sockets") > 30)
    assert sidecar.get().status == 200
    gate.set()
    assert {greedy.response().status for _ in range(170)} == {200}
    assert_all_is_released(sidecar, [greedy])


def test_pipelined_requests_count_as_memory(start, stack):
    sidecar = start()
    client = pipeline(sidecar, stack, 9, "/wait")
    wait_until(lambda: metric(sidecar, "budget_bytes") // 8192 == 8, what="8 KiB for each but the first")
    assert_all_is_released(sidecar, [client])


def test_at_max_connections_stalled_calls_are_evicted_and_waiting_requests_stay(start, stack):
    sidecar = start(runtime={"max_connections": 4})
    waiting, old = (stack.enter_context(sidecar.client()) for _ in range(2))
    mixed, multiplexed = (stack.enter_context(FrameClient(sidecar.port)) for _ in range(2))
    waiting.send(request_bytes("/wait"))
    old.send(request_bytes("/wait", method="POST", fields=GRPC, body=b"12")[:-2])
    mixed.request("/wait")
    for client in mixed, multiplexed:
        open_streams(client, 5, "/wait", "POST", GRPC, end=False)

    def admitted():
        client = stack.enter_context(sidecar.client())
        if client.request(request_bytes()).status == 200:
            client.send(request_bytes("/wait"))
            return True
        client.close()

    for _ in range(2):
        wait_until(admitted, 20, interval=0.2)
    old.assert_closed()
    multiplexed.end()
    assert metric(sidecar, "stalled_requests_evicted_total") == 6
    assert mixed.get().status == 200 and not is_closed(waiting.sock)


def test_an_upload_that_waits_for_a_slow_application_is_not_stalled(start, stack):
    sidecar = start(runtime={"max_connections": 2}, inbound={"min_body_rate": "0"})
    held = stack.enter_context(socket.create_connection(("127.0.0.1", sidecar.port), timeout=0.5))
    held.sendall(request_bytes("/silent", method="POST", fields=[("Content-Length", 1 << 40)]))

    def fill():
        with pytest.raises(TimeoutError):
            while True:
                held.send(bytes(MIB))

    fill()
    stalled = stack.enter_context(sidecar.client())
    stalled.send(request_bytes("/silent", method="POST", fields=[("Content-Length", 1)]))
    wait_until(lambda: metric(sidecar, "budget_sockets") == 2)

    def admitted():
        fill()
        with sidecar.client() as client:
            return client.request(request_bytes()).status == 200

    # The older upload would be the first to end.
    wait_until(admitted, 20)
    assert not is_closed(held)
    stalled.assert_closed()


def wait_for_sockets(sidecar, count):
    wait_until(lambda: scrape(sidecar).sum("outrider_budget_sockets") == count, what=f"{count} held sockets")


def test_an_idle_pipelined_connection_is_not_held(stack):
    arrived = []
    upstream = stack.enter_context(app(script=arrived.append))
    sidecar = stack.enter_context(
        Sidecar(route(cluster="app") + cluster("app", upstream.port, channel={"mode": "pipelined"})))
    client = stack.enter_context(sidecar.client())
    for count in (1, 2):
        client.send(request_bytes())
        wait_until(lambda: len(arrived) == count)
        wait_for_sockets(sidecar, 1)
        arrived[-1].reply()
        assert client.response().status == 200
        wait_for_sockets(sidecar, 0)


def test_a_shared_connection_is_not_held_after_a_canceled_call(stack):
    upstream = stack.enter_context(Http2Upstream(lambda _: None))
    sidecar = stack.enter_context(
        Sidecar(route(cluster="app") + cluster("app", upstream.port, reuse="always")))
    through = stack.enter_context(grpc_peers.channel(sidecar.port))
    for count in (1, 2):
        running = grpc_peers.begin(through)
        wait_until(lambda: len(upstream.streams) == count)
        wait_for_sockets(sidecar, 1)
        running.cancel()
        wait_for_sockets(sidecar, 0)
    assert len(upstream.connections) == 1
