"""One budget limits the memory and the sockets of requests, however few connections carry them
(docs/limits.md, "Memory budget"). Slow clients are evicted first, and then new streams
are refused."""
import contextlib
import os
import signal
import socket
import threading

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.idempotency.keyed import assert_replay, listed, post, post_bytes, problem_of
from harness.monitoring.exposition import scrape
from harness.protocols import frames as f, grpc_peers
from harness.protocols.frames import FrameClient
from harness.protocols.http2_upstream import Http2Upstream
from harness.sidecar import (Sidecar, app, cluster, is_closed, is_readable, is_sanitized, request_bytes,
                             route, wait_until)
from harness.traffic.resilience import Gate, echo
from harness.traffic.resources import MIB, memory_limit, open_files, peak_memory, raise_open_files

GRPC = [("content-type", "application/grpc")]


@pytest.fixture
def stack():
    with contextlib.ExitStack() as one:
        yield one


@pytest.fixture
def start(stack):
    """Returns a function that starts a sidecar. /silent never responds, and requests for /wait are never
    forwarded."""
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
    """Sends all request headers in one write, and returns the streams once the sidecar has started or refused
    them."""
    ids = [client.new_id() for _ in range(count)]
    fields = f.block(f.head(*arguments, **options))
    client.send(b"".join(f.headers(n, fields, end) for n in ids))
    client.barrier()
    client.barrier()
    return [client.streams[n] for n in ids]


def assert_all_is_released(sidecar, clients):
    for client in clients:
        client.sock.close()
    wait_until(lambda: metric(sidecar, "memory_budget_used_bytes") == 0
               and metric(sidecar, "memory_budget_sockets") == 0, 20)


@pytest.mark.parametrize("workers", [1, 2])
def test_without_a_limit_the_budget_is_1_gib(start, workers):
    assert metric(start(workers=workers), "memory_budget_max_bytes") == 1024 * MIB


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("head, size", [(["PUT"], 60_000), (["POST", [("idempotency-key", "k")]], 100_000)])
def test_retry_copies_of_unfinished_uploads_stay_within_the_budget(start, stack, tmp_path, head, size):
    sidecar = start(prefix=memory_limit(tmp_path, 32))
    before, clients = peak_memory(sidecar), [stack.enter_context(FrameClient(sidecar.port)) for _ in range(4)]
    for client in clients:
        for _ in range(6_000_000 // size):
            client.upload(client.request("/silent", *head, end=False), bytes(size), end=False)
        client.barrier()
    assert metric(sidecar, "memory_budget_max_bytes") == 24 * MIB
    assert 3 * MIB < metric(sidecar, "memory_budget_used_bytes") <= 18 * MIB
    assert is_sanitized() or peak_memory(sidecar) - before < 10 * MIB, "the bodies are 23 MiB"
    assert_all_is_released(sidecar, clients)


@pytest.mark.needs("namespaces")
def test_streams_that_wait_for_their_upstream_stay_and_new_ones_are_refused(start, stack, tmp_path):
    sidecar = start(prefix=memory_limit(tmp_path, 5))
    greedy, single = (stack.enter_context(FrameClient(sidecar.port)) for _ in range(2))
    streams = open_streams(greedy, 500, "/wait")
    assert {stream.reset for stream in streams} == {None, f.REFUSED_STREAM}
    assert 400 < metric(sidecar, "http2_streams") < 420, "8 KiB each, in 7/8 of 3.75 MiB"
    assert single.get().status == sidecar.get().status == 200
    assert single.get("/keyed", "POST", [("idempotency-key", "keys-still-have-room")]).status == 200
    assert not any(stream.heads for stream in streams)
    assert_all_is_released(sidecar, [greedy, single])


@pytest.mark.needs("namespaces")
def test_light_connections_have_a_reserve_beside_a_flood_but_cannot_fill_the_budget(start, stack, tmp_path):
    sidecar = start(prefix=memory_limit(tmp_path, 5))
    clients = greedy, customer, *others = [stack.enter_context(FrameClient(sidecar.port)) for _ in range(6)]
    for client in clients:
        client.barrier()
    assert open_streams(greedy, 500, "/wait")[-1].reset == f.REFUSED_STREAM
    assert {stream.reset for stream in open_streams(customer, 10, "/wait")} == {None}
    assert open_streams(greedy, 1, "/wait")[0].reset == f.REFUSED_STREAM
    for client in others:
        assert open_streams(client, 25, "/wait")[-1].reset == f.REFUSED_STREAM
    assert sidecar.get().status == 200
    assert_all_is_released(sidecar, clients)


@pytest.mark.needs("namespaces")
def test_a_full_budget_refuses_new_requests_and_stores_or_replays_only_small_responses(stack, tmp_path):
    arrived, waiting, gate = [], [], threading.Event()

    def script(exchange):
        arrived.append(exchange.read_body())
        if exchange.request.target == b"/held":
            gate.wait(DEADLINE)
        exchange.reply(body=bytes(int(exchange.request.body)))

    def fill(until, cookie_bytes):
        """Adds requests that cannot be evicted."""
        for _ in range(300):
            waiting.append(stack.enter_context(sidecar.client()))
            waiting[-1].send(request_bytes("/wait", fields=[("Cookie", "a" * cookie_bytes)]))
            wait_until(lambda: is_readable(waiting[-1].sock)
                       or sidecar.json("/server_info")["in_flight"] == len(waiting) + len(held))
            if until():
                return
        pytest.fail("the budget never filled")

    def send(size, target="/pay"):
        """Asks for a response of this size, under a key of its own."""
        return post(sidecar, f"{target}-{size}", target, b"%d" % size)

    upstream = stack.enter_context(app(script=script))
    stack.callback(gate.set)
    body = (route("wait", match={"path": "/wait"}, cluster="app", timeout="10m", fault={"delay": "5m"})
            + route(cluster="app", idempotency={"store": "keys"})
            + cluster("app", upstream.port) + '[store.keys]\nkind = "memory"\n')
    sidecar = stack.enter_context(Sidecar(body, prefix=memory_limit(tmp_path, 8), drain={"timeout": "100ms"}))
    small, _ = send(7_000), send(9_000)
    held = {size: stack.enter_context(sidecar.client()) for size in (60_000, 70_000)}
    for size, client in held.items():
        client.send(post_bytes(f"/held-{size}", "/held", b"%d" % size))
    wait_until(lambda: len(arrived) == 4)

    fill(lambda: metric(sidecar, "memory_budget_used_bytes") > 0.9 * 6 * MIB, 30_000)
    assert_replay(send(7_000), small)
    refusal = send(9_000)
    assert refusal.status == 409 and refusal.one("retry-after") and b"enough memory" in refusal.body

    fill(lambda: is_readable(waiting[-1].sock), 1)
    assert send(1).status == 503
    gate.set()
    assert [len(client.response().body) for client in held.values()] == list(held)
    for client in waiting:
        client.close()
    wait_until(lambda: metric(sidecar, "memory_budget_used_bytes") < MIB)
    assert send(9_000).one("idempotent-replayed") and send(60_000, "/held").one("idempotent-replayed")
    problem_of(send(70_000, "/held"), 409, "done")
    first = send(1)
    assert first.status == 200 and not first.one("idempotent-replayed")


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("seconds, closed", [(0.9, False), (1.1, True)])
def test_an_http2_connection_with_requests_is_evicted_only_if_it_is_stuck_for_a_second(start, stack, tmp_path,
                                                                                       seconds, closed):
    sidecar = start(prefix=memory_limit(tmp_path, 5), inbound={"header_timeout": "10m"})
    with clock.stopped():
        stuck = stack.enter_context(FrameClient(sidecar.port))
        open_streams(stuck, 1, "/wait")
        block = f.block(f.head("/", "GET", [(f"x-{n}", "a" * 1000) for n in range(15)]))
        stuck.send(f.frame(f.HEADERS, stuck.new_id(), block))
        clock.settle()
        clock.advance(seconds)
        for _ in range(25):
            for _ in range(10):
                stack.enter_context(sidecar.client()).send(b"GET / HTTP/1.1\r\nCookie: " + b"a" * 10_000)
            clock.settle()
        assert metric(sidecar, "stalled_requests_evicted_total") > 0
        assert is_closed(stuck.sock) == closed


@pytest.mark.needs("namespaces")
def test_requests_that_outlive_their_streams_count_against_the_reserve(stack, tmp_path):
    gate = Gate()
    upstream = stack.enter_context(app(script=gate))
    stack.callback(gate.open)
    body = (route("wait", match={"path": "/wait"}, cluster="app", timeout="5m", fault={"delay": "1m"})
            + route(cluster="app", idempotency={"store": "keys"})
            + cluster("app", upstream.port) + '[store.keys]\nkind = "memory"\n')
    with Sidecar(body, prefix=memory_limit(tmp_path, 5)) as sidecar, \
         FrameClient(sidecar.port) as greedy, FrameClient(sidecar.port) as canceling:
        ids = [canceling.new_id() for _ in range(40)]
        for n in ids:
            canceling.send(f.headers(n, f.head("/", "POST", [("idempotency-key", f"canceled-payment-{n}")])))
        wait_until(lambda: gate.waiting == len(ids))
        canceling.send(b"".join(map(f.reset, ids)))
        assert open_streams(canceling, 1, "/wait")[0].reset is None

        assert open_streams(greedy, 500, "/wait")[-1].reset == f.REFUSED_STREAM
        assert open_streams(canceling, 10, "/wait")[-1].reset == f.REFUSED_STREAM
        gate.open()


@pytest.mark.needs("namespaces")
def test_a_flood_of_silent_calls_ends_and_an_upload_at_the_other_worker_stays(start, stack, tmp_path):
    sidecar = start(prefix=memory_limit(tmp_path, 5), workers=2)
    steady, greedy = (stack.enter_context(FrameClient(sidecar.port)) for _ in range(2))
    upload = steady.request("/", "POST", end=False)
    stalled = open_streams(greedy, 400, "/wait", "POST", GRPC, end=False)
    wait_until(lambda: metric(sidecar, "memory_budget_used_bytes") <= 3 * MIB)
    greedy.barrier()
    codes = [stream.heads[0][b"grpc-status"] for stream in stalled if stream.heads]
    assert set(codes) == {b"14"} and len(codes) < 100, "only as many end as must"
    steady.upload(upload, b"!")
    assert steady.response(upload).status == 200
    sidecar.wait_for_log("memory is running out")
    assert "requests from 127.0.0.1 on route wait" in str(sidecar.json("/overview")["alerts"])


PAGE = bytes(200_000)


def shop(exchange):
    if exchange.request.target == b"/socket":
        exchange.send(b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
        return
    if exchange.request.target == b"/events":
        exchange.send(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n")
        return
    exchange.read_body()
    with contextlib.suppress(OSError):
        exchange.reply(body=PAGE if exchange.request.target == b"/page" else b"receipt")


@pytest.fixture
def limited(stack, tmp_path):
    """Returns a sidecar with idempotency keys on all paths. Its budget is 6 MiB, so it can reserve memory for
    only one 1 MiB body."""
    upstream = stack.enter_context(app(script=shop))
    body = (route("all", cluster="app", timeout="10m", idempotency={"store": "keys"})
            + cluster("app", upstream.port) + '[store.keys]\nkind = "memory"\n')
    return stack.enter_context(Sidecar(body, prefix=memory_limit(tmp_path, 8), drain={"timeout": "100ms"},
                                       inbound={"header_timeout": "10m"}))


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("data", [
    b"GET / HTTP/1.1\r\nCookie: " + b"a" * 31_000, post_bytes("a", body=bytes(60_000))[:-1],
    post_bytes("a", "/page"), request_bytes("/page"),
    post_bytes("a", fields=[("Cookie", "a" * 31_000)])[:-1],
    request_bytes("/events") + post_bytes(body=bytes(60_000)),
    request_bytes("/events") + b"GET / HTTP/1.1\r\nCookie: " + b"a" * 31_000,
    request_bytes() + request_bytes("/events") + request_bytes("/page")],
    ids=["head", "body", "replay", "download", "cookie", "next-body", "next-head", "next-page"])
def test_slow_connections_end_and_those_that_buffer_nothing_stay(limited, stack, data):
    tunnel, idle, payer = (stack.enter_context(limited.client()) for _ in range(3))
    tunnel.send(request_bytes("/socket", fields=[("Connection", "Upgrade"), ("Upgrade", "websocket")]))
    assert tunnel.wire.response_head().status == 101
    payment = post_bytes("payment")
    payer.send(payment[:-1])
    for _ in range(200):
        slow = stack.enter_context(socket.socket())
        slow.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 2048)
        slow.connect(("127.0.0.1", limited.port))
        slow.sendall(data)
        assert idle.request(request_bytes()).status == 200
    wait_until(lambda: metric(limited, "stalled_requests_evicted_total")
               and metric(limited, "memory_budget_used_bytes") <= 4.5 * MIB)
    first = payer.request(payment[-1:], b"POST")
    assert first.status == 200 and not is_closed(tunnel.sock)
    assert_replay(post(limited, "payment"), first)


@pytest.mark.needs("namespaces")
def test_unread_replays_end_but_their_connection_still_carries_payments(limited, stack):
    front = stack.enter_context(FrameClient(limited.port, stream_window=1000))
    streams = open_streams(front, 100, "/page", "POST", [("idempotency-key", "a")])
    front.until(lambda: all(stream.heads or stream.over for stream in streams))
    assert metric(limited, "memory_budget_used_bytes") <= 4.5 * MIB, "the replays are 19 MiB"
    open_streams(front, 10, "/page")
    front.until(lambda: f.CANCEL in {stream.reset for stream in streams})
    assert front.get("/pay", "POST", [("idempotency-key", "b")]).status == 200
    assert_all_is_released(limited, [front])


def begin_large_bodies(sidecar, stack, count):
    """Returns clients that have sent only their request headers. The first one holds the memory
    reservation."""
    clients = [stack.enter_context(sidecar.client()) for _ in range(count)]
    for number, client in enumerate(clients):
        client.send(post_bytes(f"large-{number}", body=None, fields=[("Content-Length", MIB)]))
        wait_until(lambda: len(sidecar.json("/requests")["requests"]) == number + 1)
    return clients


@pytest.mark.needs("namespaces")
def test_large_bodies_take_turns_without_a_claim_and_small_ones_pass(limited, stack):
    with clock.stopped():
        first, gone, last = begin_large_bodies(limited, stack, 3)
        waits = sorted(one["waits_for"] for one in limited.json("/requests")["requests"])
        assert waits == ["memory", "memory", "request body"] and not listed(limited)
    assert post(limited, "small").status == 200
    gone.close()
    for client in first, last:
        assert client.request(bytes(MIB), b"POST").status == 200
    assert_all_is_released(limited, [first, last])


@pytest.mark.needs("namespaces")
def test_silent_body_gets_ten_seconds_under_contention_and_waits_end_at_thirty(limited, stack):
    with clock.stopped():
        clients = begin_large_bodies(limited, stack, 12)
        clock.advance(9.5)
        assert not is_closed(clients[0].sock)
        waits = [one["waits_for"] for one in limited.json("/requests")["requests"]]
        assert waits.count("request body") == 3, "behind a slow body, reservations take 5/8 of the budget"
        clock.advance(1)
        assert clients[0].response().status == 503
        clock.advance(19)
        assert not is_closed(clients[-1].sock)
        clock.advance(1)
        refusal = clients[-1].response()
        assert problem_of(refusal, 503, "busy") and refusal.one("retry-after")


@pytest.mark.needs("namespaces")
def test_bodies_that_block_the_others_of_their_http2_peer_are_refused_and_can_be_retried(limited, stack):
    def begin(number):
        return front.request("/pay", "POST",
                             [("idempotency-key", f"k{number}"), ("content-length", str(MIB))],
                             end=False)

    front = stack.enter_context(FrameClient(limited.port))
    with clock.stopped():
        streams = [begin(number) for number in range(6)]
        front.barrier()
        other = stack.enter_context(limited.client())
        other.send(post_bytes("other", body=None, fields=[("Content-Length", MIB)]))
        wait_until(lambda: limited.json("/requests")["count"] == 7)
        clock.advance(0.9)
        front.barrier()
        assert not any(front.streams[one].over for one in streams), "waiting is harmless while nothing stalls"
        clock.advance(0.5)
        front.upload(streams[-1], bytes(MIB - 1), end=False)
        front.barrier()
        assert not front.streams[streams[-1]].heads, "HAProxy can lose an early response"
        front.upload(streams[-1], b"x")
        refused = front.response(streams[-1])
        assert refused.status == 503 and b"retry-after" in refused.heads[0]
        again = begin(6)
        front.barrier()
        clock.advance(0.01)
        clock.advance(2.1)
        assert front.response(again).status == 503
        assert not is_closed(other.sock) and not listed(limited)
    for one in streams[:-1]:
        front.upload(one, bytes(MIB))
    assert front.response(streams[0]).status == other.request(bytes(MIB), b"POST").status == 200
    retry = begin(5)
    front.upload(retry, bytes(MIB))
    assert front.response(retry).status == 200


@pytest.mark.needs("namespaces")
def test_body_is_kept_under_contention_if_64_kib_arrive_in_ten_seconds(limited, stack):
    step = 64 * 1024
    with clock.stopped():
        steady, dripping, *_ = begin_large_bodies(limited, stack, 12)
        clock.advance(2)
        dripping.send(bytes(step - 1))
        for _ in range(2):
            steady.send(bytes(step))
            clock.advance(9)
        assert dripping.response().status == 503
        steady.send(bytes(MIB - 2 * step))
    assert steady.response().status == 200


@pytest.mark.needs("namespaces")
def test_a_request_keeps_its_response_when_the_input_behind_it_is_evicted(start, stack, tmp_path):
    sidecar = start(prefix=memory_limit(tmp_path, 5))
    with clock.stopped():
        clients = [stack.enter_context(sidecar.client()) for _ in range(60)]
        for client in clients:
            client.send(request_bytes("/wait") + post_bytes(body=bytes(60_000)))
            assert sidecar.get().status == 200
        clock.advance(61)
    assert {(client.response().status, client.response().status) for client in clients} == {
        (200, 200), (200, 503)}


@pytest.mark.needs("namespaces")
def test_a_stalled_batch_refuses_further_writers_and_leaves_capacity_for_other_routes(stack, tmp_path):
    gate, rows = threading.Event(), []

    def database(exchange):
        body = exchange.read_body()
        if len(body) > 100:
            gate.wait(DEADLINE)
            rows.extend(int(row) for row in body.splitlines())
        exchange.reply(body=b"")

    routes = [route(name, match={"path": "/" + name}, cluster="app", timeout="10m", batch={"format": "lines"})
              for name in ("stalled", "healthy")]
    body = "".join(routes) + cluster("app", stack.enter_context(app(script=database)).port)
    sidecar = stack.enter_context(Sidecar(body, prefix=memory_limit(tmp_path, 8)))
    assert sidecar.get("/stalled", method="POST", body=b"row\n").status == 200
    writers = [stack.enter_context(sidecar.client()) for _ in range(120)]
    for number, writer in enumerate(writers):
        writer.send(request_bytes("/stalled", method="POST", body=b"%-60000d\n" % number))
        assert sidecar.get("/healthy", method="POST", body=b"row\n").status == 200
    assert 2 * MIB < metric(sidecar, "memory_budget_used_bytes") < 4 * MIB
    gate.set()
    statuses = [writer.response().status for writer in writers]
    assert set(statuses) == {200, 503}
    assert sorted(rows) == [number for number, status in enumerate(statuses) if status == 200]
    assert_all_is_released(sidecar, writers)


@pytest.mark.needs("namespaces")
def test_idle_connections_and_held_requests_together_leave_capacity_for_a_payment(start, stack, tmp_path):
    """Held requests may take half of the budget, for example behind a stalled batch. If idle connections
    could fill the other half, no memory would be left for a payment."""
    sidecar = start(prefix=memory_limit(tmp_path, 8))
    front_proxy = stack.enter_context(FrameClient(sidecar.port))
    held = []
    while metric(sidecar, "memory_budget_used_bytes") < 3.1 * MIB:
        held += open_streams(front_proxy, 10, "/wait")
    for _ in range(150):
        stack.enter_context(FrameClient(sidecar.port)).barrier()
    assert post(sidecar, target="/keyed").status == 200
    held += open_streams(front_proxy, 1, "/wait")
    assert not any(stream.reset for stream in held)


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("target", ["/", "/events"])
def test_idle_connections_and_silent_streams_let_the_windows_of_others_grow(limited, stack, target):
    while metric(limited, "memory_budget_used_bytes") < 1.6 * MIB:
        for idle in [stack.enter_context(limited.client()) for _ in range(20)]:
            idle.send(request_bytes(target))
            assert idle.wire.response_head().status == 200
    # Acknowledge SETTINGS late, so that the client seems distant.
    client = stack.enter_context(FrameClient(limited.port, acknowledge=False))
    clock.advance(1)
    client.send(f.frame(f.SETTINGS, flags=f.ACK))
    stream = client.request("/", "POST", end=False)
    client.upload(stream, bytes(60_000), end=False)
    wait_until(lambda: client.barrier() or client.streams[stream].window > 3 * f.WINDOW, 5)


@pytest.mark.needs("namespaces")
def test_a_filling_store_shrinks_the_budget_and_its_alert_names_the_path(limited):
    for key in range(25):
        assert post(limited, str(key), "/page").status == 200
    wait_until(lambda: metric(limited, "memory_budget_max_bytes") < 2.5 * MIB)
    wait_until(lambda: clock.advance(1) or "POST /page on route all stored about 5013 KB"
               in str(limited.json("/overview")["alerts"]))


@pytest.mark.realtime
def test_a_response_counts_in_a_turn_with_thousands_of_events(start, stack):
    """With that many events, libuv polls several times in one loop iteration. A response may then arrive in
    the same iteration as its request."""
    raise_open_files()
    sidecar = start(inbound={"header_timeout": "10m"})
    payer, *crowd = (stack.enter_context(sidecar.client()) for _ in range(3000))
    assert crowd[-1].request(request_bytes()).status == payer.request(request_bytes()).status == 200
    sidecar.signal(signal.SIGSTOP)
    payer.send(post_bytes())
    for client in crowd:
        client.send(b"GET / HTTP/1.1\r\nCookie: " + b"a" * 10_000)
    sidecar.signal(signal.SIGCONT)
    assert payer.response().status == 200


def test_streams_cannot_exhaust_file_descriptors(start, stack):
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
    """Returns a client that has pipelined `count` requests. It first reads `count` responses, which the
    sidecar requires for that depth."""
    client = stack.enter_context(sidecar.client())
    for _ in range(count):
        assert client.request(request_bytes()).status == 200
    client.send(request_bytes(target) * count)
    return client


def test_pipelined_requests_cannot_exhaust_file_descriptors_and_none_fails(stack):
    gate = threading.Event()

    def script(exchange):
        if exchange.request.target == b"/held":
            gate.wait(DEADLINE)
        exchange.reply()

    upstream = stack.enter_context(app(script=script))
    sidecar = stack.enter_context(Sidecar(route(cluster="app") + cluster("app", upstream.port),
                                          prefix=open_files(160), inbound={"max_pipelined": 256}))
    greedy = pipeline(sidecar, stack, 170, "/held")
    wait_until(lambda: metric(sidecar, "memory_budget_sockets") > 30)
    assert sidecar.get().status == 200
    gate.set()
    assert {greedy.response().status for _ in range(170)} == {200}
    assert_all_is_released(sidecar, [greedy])


def test_pipelined_requests_count_as_memory(start, stack):
    sidecar = start()
    client = pipeline(sidecar, stack, 9, "/wait")
    wait_until(lambda: metric(sidecar, "memory_budget_used_bytes") // 8192 == 9, what="8 KiB for each")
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


@pytest.mark.slow
def test_an_upload_is_stalled_after_three_seconds(start, stack):
    def status_of_a_new_client():
        with sidecar.client() as client:
            return client.request(request_bytes()).status

    sidecar = start(runtime={"max_connections": 1})
    with clock.stopped():
        stalled = stack.enter_context(sidecar.client())
        stalled.send(request_bytes("/silent", method="POST", fields=[("Content-Length", 1)]))
        wait_until(lambda: metric(sidecar, "memory_budget_sockets") == 1)
        clock.advance(2.9)
        assert status_of_a_new_client() == 503
        clock.advance(0.2)
        assert status_of_a_new_client() == 200


def test_an_upload_that_waits_for_a_slow_service_is_not_stalled(start, stack):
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
    wait_until(lambda: metric(sidecar, "memory_budget_sockets") == 2)

    def admitted():
        fill()
        with sidecar.client() as client:
            return client.request(request_bytes()).status == 200

    # If the held upload could be evicted, it would go first, because it is older.
    wait_until(admitted, 20)
    assert not is_closed(held)
    stalled.assert_closed()


def wait_for_sockets(sidecar, count):
    wait_until(lambda: scrape(sidecar).sum("outrider_memory_budget_sockets") == count,
               what=f"{count} held sockets")


def test_an_idle_pipelined_connection_is_not_held(stack):
    arrived = []
    upstream = stack.enter_context(app(script=arrived.append))
    sidecar = stack.enter_context(
        Sidecar(route(cluster="app") + cluster("app", upstream.port, pipelining={"trust_order": True})))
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
