"""Tests one attack for each limit in docs/http2.md, and the legitimate traffic that
most resembles it.

Meanwhile, a probe sends requests to the same worker on its own connection. It must get every
response, and its p99 latency is reported.
"""
import contextlib
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import clock, not_applicable
from harness.monitoring.exposition import scrape
from harness.protocols import frames as f
from harness.protocols.frames import ENHANCE_YOUR_CALM, FrameClient
from harness.sidecar import Sidecar, cluster, is_sanitized, route, wait_until
from harness.traffic.resilience import Gate, echo, wait_until_idle
from harness.traffic.resources import memory_limit
from harness.upstream import ScriptedUpstream

pytestmark = pytest.mark.slow

PING = f.frame(f.PING, 0, bytes(8))


class Scenario:
    def __init__(self, sidecar, upstream):
        self.sidecar, self.upstream = sidecar, upstream
        self.clients = contextlib.ExitStack()
        self.before = scrape(sidecar)

    def client(self, **options):
        return self.clients.enter_context(FrameClient(self.sidecar.port, **options))

    def limit(self, **keys):
        self.sidecar.inbound = {"max_streams": 100, **keys}
        assert self.sidecar.reload()[0] == 200
        self.sidecar.json("/clusters")  # the worker answers this only after it has applied the reload

    def counted(self, name, **labels):
        return scrape(self.sidecar).sum(name, **labels) - self.before.sum(name, **labels)

    def saw(self, kind):
        return wait_until(lambda: self.counted("outrider_http2_violations_total", kind=kind), 20, kind)


@contextlib.contextmanager
def running_pair(**options):
    with ScriptedUpstream() as upstream:
        body = (route("own", match={"path": "/own"}, respond={"body": "ok"})
                + route("wait", match={"path": "/wait"}, cluster="app", timeout="2m", fault={"delay": "1m"})
                + route("keyed", match={"path": "/keyed"}, cluster="app", idempotency={"store": "keys"})
                + route(cluster="app") + cluster("app", upstream.port) + '[store.keys]\nkind = "memory"\n')
        with Sidecar(body, runtime={"max_connections": 200}, **options) as sidecar:
            yield sidecar, upstream


@pytest.fixture(scope="module")
def pair():
    with running_pair() as running:
        yield running


@pytest.fixture
def limited_pair(tmp_path):
    """Yields a pair whose sidecar has a memory budget of 126 MiB."""
    with running_pair(prefix=memory_limit(tmp_path, 168)) as running:
        yield running


@pytest.fixture
def scenario(report, request):
    pair = request.getfixturevalue(getattr(request, "param", "pair"))
    one, done, times = Scenario(*pair), threading.Event(), []
    one.upstream.clear(echo)
    one.limit()

    def probe():
        with FrameClient(one.sidecar.port) as client:
            while not done.wait(0.002) or not times:
                began = clock.now()
                assert client.get("/own").body == b"ok"
                times.append(clock.now() - began)

    with ThreadPoolExecutor() as pool, one.clients:
        probing = pool.submit(probe)
        yield one
        done.set()
        probing.result()
    p99 = sorted(times)[len(times) * 99 // 100]
    report.append(f"{request.node.name}: p99 of {len(times)} probes {p99 * 1000:.1f} ms")
    wait_until_idle(one.sidecar)


def again_and_again(seconds=0.3):
    """Yields repeatedly for `seconds`, because an attacker whose connection is closed opens another."""
    end = clock.now() + seconds
    yield
    while clock.now() < end:
        yield


def endless(exchange):
    exchange.send(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000000\r\n\r\n")
    for _ in range(1000):
        exchange.send(bytes(1 << 16))
    exchange.upstream.errors.append("64 MB were taken for a client that does not read")


# ---- streams -----------------------------------------------------------------------------------------------


def test_the_stream_above_max_streams_is_refused(scenario):
    client = scenario.client(acknowledge=False)
    streams = [client.request("/wait") for _ in range(101)]
    assert client.response(streams[-1]).reset == f.REFUSED_STREAM and scenario.saw("refused_stream") == 1
    client.send(f.reset(1))
    assert client.get().status == 200


def test_a_reset_stream_counts_until_its_attempt_is_gone(scenario):
    gate = scenario.upstream.script = Gate()
    client = scenario.client()
    client.request("/keyed", "POST", [("idempotency-key", "goes-on-without-its-client")])
    wait_until(lambda: gate.waiting)
    client.send(f.reset(1) + b"".join(f.headers(client.new_id(), f.head("/wait")) for _ in range(99)))
    client.barrier()
    assert client.get("/own").reset == f.REFUSED_STREAM
    gate.open()
    wait_until(lambda: client.get("/own").status == 200)


RESETS = {"rapid reset": f.reset,
          "window overflow": lambda n: f.window(n, f.HIGHEST), "wrong length": lambda n: f.data(n, b"xx"),
          "second head": lambda n: f.headers(n, [("a", "b")], end=False)}


def reset_requests(client, count, how=f.reset):
    fields = f.block(f.head("/", "POST", [("content-length", "1")]))
    return b"".join(f.headers(n, fields, end=False) + how(n) for n in [client.new_id() for _ in range(count)])


@pytest.mark.parametrize("how", RESETS)
def test_a_rapid_reset_attack_drains_and_closes_the_connection(scenario, how):
    for _ in again_and_again():
        with scenario.client(acknowledge=False) as client:
            client.request("/wait")
            for _ in range(10):
                assert not client.goaways
                client.send(reset_requests(client, 50, RESETS[how]))
                client.barrier()
            client.until(lambda: client.goaways)
            assert client.goaways[0] == (f.HIGHEST, f.NO_ERROR) and not client.streams[1].over
            # Keep each write small enough for one read. If a read ended between a request's headers and its
            # reset, the request would start, and the test expects that none does.
            for _ in range(40):
                pongs = client.pongs
                client.send(reset_requests(client, 100, RESETS[how]) + PING)
                client.until(lambda: client.pongs > pongs or client.closed)
            assert client.closed
            assert client.end() == ENHANCE_YOUR_CALM
    assert scenario.saw("resets") and scenario.counted("outrider_upstream_attempts_total") == 0


def test_a_client_may_cancel_four_of_ten_requests(scenario):
    client = scenario.client()
    for _ in range(30):
        client.send(reset_requests(client, 40)
                    + b"".join(f.headers(client.new_id(), f.head("/own")) for _ in range(60)))
        assert client.response(client.next_id - 2).status == 200


# ---- frames ------------------------------------------------------------------------------------------------

FLOODS = {"PING": PING, "SETTINGS": f.frame(f.SETTINGS), "WINDOW_UPDATE": f.window(1, 1),
          "empty DATA": f.data(1, b""), "padding": f.frame(f.DATA, 1, b"\0", f.PADDED),
          "unknown": f.frame(99), "PRIORITY": f.frame(f.PRIORITY, 1, bytes(5))}


@pytest.mark.parametrize("kind", FLOODS)
def test_a_flood_of_frames_drains_and_then_ends_the_connection(scenario, kind):
    for _ in again_and_again():
        with scenario.client(stream_window=0) as client:
            client.request("/wait", "POST", end=False)
            client.send(FLOODS[kind] * 900)
            assert client.get("/own", "HEAD").status == 200
            client.send(FLOODS[kind] * 900)
            client.until(lambda: client.goaways)
            assert client.goaways[0] == (f.HIGHEST, f.NO_ERROR) and not client.streams[1].over
            client.send(FLOODS[kind] * 1800)
            assert client.end() == ENHANCE_YOUR_CALM
    assert scenario.saw("frame_flood")


def test_pings_beside_requests_are_no_flood(scenario):
    client = scenario.client()
    for _ in range(200):
        client.send(PING * 20)
        assert client.get("/own").status == 200


def test_responses_to_pings_that_are_not_read_end_the_connection(scenario):
    scenario.upstream.script = endless
    client = scenario.client(receive_buffer=4096)
    client.request()
    client.request("/wait", "POST", end=False)
    # The DATA frames keep the PINGs below the flood limit.
    wait_until(lambda: not client.send((f.data(3, b"x") + PING * 5) * 20), 20, "the close")
    assert scenario.saw("unread_responses")


# ---- headers -----------------------------------------------------------------------------------------------


def bomb(times, path="/"):
    """Returns an HPACK bomb. One header of 4,000 bytes enters the dynamic table, and each further byte
    repeats it."""
    return f.block(f.head(path)) + b"\x40" + f.literal("a") + f.literal("b" * 4000) + b"\xbe" * (times - 1)


@pytest.mark.parametrize("fits, large, hopeless", [(bomb(8), bomb(9), bomb(10000)),
                                                   [f.head(more=[("a", "")] * n) for n in (99, 100, 400)]],
                         ids=["bytes", "fields"])
def test_a_large_head_gets_431_and_a_bomb_ends_the_connection(scenario, fits, large, hopeless):
    for _ in again_and_again():
        with scenario.client() as client:
            client.send(f.headers(1, large) + f.headers(3, fits))
            assert [client.response(n).status for n in (1, 3)] == [431, 200]
            client.send(f.headers(5, hopeless))
            assert client.end() == ENHANCE_YOUR_CALM
    assert scenario.saw("large_head")


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("scenario", ["limited_pair"], indirect=True)
def test_large_heads_count_as_waiting_bytes(scenario):
    repeated = f.block(f.head("/wait")) + b"\xbe" * 8
    for _ in range(40):
        client = scenario.client()
        client.send(f.headers(1, bomb(8, "/wait"))
                    + b"".join(f.headers(n, repeated) for n in range(3, 200, 2)))
        client.barrier()
    assert client.response(199).reset == f.REFUSED_STREAM and scenario.saw("refused_stream")


def test_large_trailers_and_a_large_body_end_their_stream(scenario):
    scenario.limit(max_body_bytes="1KiB")
    client = scenario.client()
    client.send(f.headers(client.request("/", "POST", end=False), [("a", "b")] * 101))
    client.upload(client.request("/", "POST", end=False), bytes(1025))
    assert (client.response(1).reset,
            client.response(3).status) == (ENHANCE_YOUR_CALM, 413) and not scenario.upstream.requests


def test_a_head_has_at_most_8_continuations(scenario):
    def continued(stream, count):
        return (f.frame(f.HEADERS, stream, f.block(f.head("/own")), f.END_STREAM)
                + f.frame(f.CONTINUATION, stream) * (count - 1)
                + f.frame(f.CONTINUATION, stream, b"", f.END_HEADERS))

    for _ in again_and_again():
        with scenario.client() as client:
            client.send(continued(1, 8))
            assert client.response(1).status == 200
            client.send(continued(3, 9))
            assert client.end() == ENHANCE_YOUR_CALM
    assert scenario.saw("continuations")


def test_a_head_and_the_preface_have_header_timeout(scenario):
    scenario.limit(header_timeout="1s")
    idle, unfinished, half, mute = (scenario.client(), scenario.client(), scenario.client(),
                                    scenario.client(send_preface=False, acknowledge=False))
    unfinished.send(f.frame(f.HEADERS, 1, f.block(f.head())))
    half.send(f.headers(1, f.head())[:-1])
    mute.send(f.PREFACE)
    assert [client.end()
            for client in (unfinished, half, mute)] == [ENHANCE_YOUR_CALM] * 3 and scenario.saw("slow_head")
    assert idle.get().status == 200


def test_pings_do_not_keep_an_idle_connection_but_a_stream_does(scenario):
    scenario.limit(idle_timeout="1s")
    busy, idle = scenario.client(), scenario.client()
    busy.request("/wait")
    wait_until(lambda: idle.send(PING) and idle.read() or idle.goaways)
    assert idle.end() == f.NO_ERROR and busy.get().status == 200 and not busy.goaways


# ---- windows -----------------------------------------------------------------------------------------------


def test_a_window_that_never_opens_and_a_silent_body_end_their_streams(scenario):
    scenario.limit(body_idle_timeout="500ms")
    scenario.upstream.script = endless
    client = scenario.client(stream_window=0)
    small, large = client.request("/own"), client.request()
    wait_until(lambda: client.barrier() or (client.streams[small].over and client.streams[large].over))
    assert [client.streams[n].reset
            for n in (small, large)] == [f.CANCEL] * 2 and scenario.saw("slow_reader") == 2
    scenario.upstream.script = echo
    assert scenario.client().get("/", "POST", end=False).status == 408 and not scenario.upstream.errors


def test_a_client_that_does_not_read_its_socket_is_closed(scenario):
    scenario.limit(body_idle_timeout="500ms")
    scenario.upstream.script = endless
    client = scenario.client(receive_buffer=4096)
    client.request()
    assert scenario.saw("slow_reader") and client.end() is None and not scenario.upstream.errors


@pytest.mark.skipif(is_sanitized(), reason=not_applicable("a sanitizer keeps freed memory"))
def test_a_response_that_waits_for_its_last_byte_keeps_neither_body_nor_head():
    with Sidecar(route(respond={"body": "x" * 60000})) as sidecar, contextlib.ExitStack() as clients:
        before = scrape(sidecar).sum("process_resident_memory_bytes")
        for _ in range(15):
            client = clients.enter_context(FrameClient(sidecar.port, stream_window=59999))
            for stream in range(1, 200, 2):
                client.send(f.headers(stream, bomb(8)))
                client.until(lambda: len(client.streams[stream].body) == 59999)
        assert 0 < scrape(sidecar).sum("process_resident_memory_bytes") - before < 25e6, \
            "bodies are 90 MB, heads 48 MB"


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("scenario", ["limited_pair"], indirect=True)
def test_waiting_bytes_are_bounded_and_then_slow_windows_are_reset(scenario):
    scenario.upstream.script = lambda exchange: exchange.reply(body=bytes(20000))
    clients = [scenario.client() for _ in range(18)]
    for client in clients:
        for _ in range(100):
            # After its first byte, an upload is waiting for outrider instead of its client, so it is never
            # evicted as stalled.
            client.upload(client.request("/wait", "POST", end=False), b"x", end=False)
        client.barrier()
    for client in clients:
        for stream in range(1, 200, 2):
            client.upload(stream, bytes(f.WINDOW - 1), end=False)
        client.barrier()
    assert {one.status for client in clients for one in client.streams.values() if one.heads} == {503}
    assert clients[-1].settings[f.INITIAL_WINDOW_SIZE] == 4096, "these clients ignore their narrow windows"
    assert scenario.saw("no_memory")
    assert scrape(scenario.sidecar).value("outrider_memory_budget_used_bytes") <= 112 << 20
    slow = scenario.client(stream_window=1)
    slow.request()
    wait_until(lambda: slow.send(f.window(1, 1)) and slow.barrier() or slow.streams[1].over, 20)
    assert slow.streams[1].reset == f.CANCEL and len(slow.streams[1].body) > 1
    assert scenario.client().get("/keyed", "POST",
                                 [("idempotency-key", "keys-still-have-room")]).status == 200
    scenario.clients.close()
    wait_until(lambda: scrape(scenario.sidecar).sum("outrider_http2_streams") <= 1)
    client = scenario.client()
    for _ in range(10):
        client.upload(client.request("/wait", "POST", end=False), bytes(f.WINDOW), end=False)
    assert client.get("/own").status == 200 and not client.streams[19].heads, "the memory was not given back"
