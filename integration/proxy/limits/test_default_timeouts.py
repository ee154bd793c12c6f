"""The default timeouts end silent and waiting connections, but never a transfer that makes progress.

The sidecar's clock runs 100 times too fast, so its five minutes take 3 s. Its sleeps are not shortened: a
timer fires only when traffic wakes the worker.
"""
import concurrent.futures

import pytest

from harness import clock
from harness.faults import faulty_clock
from harness.protocols.frames import FrameClient
from harness.protocols.http2_upstream import Http2Upstream
from harness.sidecar import Sidecar, cluster, request_bytes, route, wait_until
from harness.traffic.resilience import echo, silent
from harness.upstream import ScriptedUpstream

pytestmark = [pytest.mark.unsanitized, pytest.mark.slow]

SPEED = 100
PIECES = 80  # takes 400 s on the sidecar's clock
SIP = 200000  # bytes per piece; together, more than the socket buffers hold
PATIENT = {"header_timeout": "24h", "idle_timeout": "24h", "body_idle_timeout": "24h"}


def slowly():
    for _ in range(PIECES):
        yield b"x"
        clock.sleep(5 / SPEED)


def application(exchange):
    kind = exchange.request.target.rsplit(b"/", 1)[1]
    if kind == b"events":
        exchange.read_body()
        exchange.send(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % PIECES)
        for piece in slowly():
            exchange.send(piece)
    elif kind == b"accepted":
        exchange.send(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % PIECES)
        exchange.send(exchange.read_body())
    elif kind == b"sips":
        for _ in slowly():
            exchange.connection.wire.exactly(SIP)
        exchange.reply(body=b"x" * PIECES, framing="close")
    elif kind == b"poll":
        clock.sleep(90 / SPEED)
        exchange.reply(body=b"x" * PIECES)
    else:
        (silent if kind == b"silent" else echo)(exchange)


def accepts_over_http2(stream):
    stream.head(200)
    stream.connection.server.early = False
    stream.connection.server.script = lambda ended: ended.data(ended.body, end=True)


@pytest.fixture(scope="module")
def upstream():
    with ScriptedUpstream(application) as one:
        yield one


@pytest.fixture(scope="module")
def sidecar(upstream, tmp_path_factory):
    def on(name, to="app", **keys):
        return route(name, match={"path_prefix": "/" + name}, cluster=to, **keys)

    faulty = faulty_clock.FaultyClock(tmp_path_factory.mktemp("clock"))
    faulty.set_rate(SPEED - 1)
    with Http2Upstream(accepts_over_http2, early=True) as http2, Sidecar(
            on("plain") + on("total", timeout="5m") + on("keyed", idempotency={"store": "keys"})
            + on("buffered", buffer_body="32MiB")
            + on("retried", retry={"per_try_timeout": "4m"}) + on("http2", "http2") + on("queued", "narrow")
            + route("wake", respond={"body": "x"}) + cluster("app", upstream.port, connect_timeout="24h")
            + cluster("http2", http2.port, connect_timeout="24h", protocol="http2")
            + cluster("narrow", upstream.port, connect_timeout="24h", read_timeout="0s",
                      limits={"max_connections": 1}) + '[store.keys]\nkind = "memory"\n',
            inbound=PATIENT, drain={"timeout": "1h"},
            environment=faulty.preloaded()) as one:
        yield one
    faulty.close()


def at_once(sidecar, jobs):
    """Runs the jobs side by side, and keeps the worker awake. Returns their results by name."""
    with concurrent.futures.ThreadPoolExecutor(len(jobs)) as pool:
        running = {name: pool.submit(*job) for name, job in jobs.items()}
        while concurrent.futures.wait(running.values(), 0.1).not_done:
            sidecar.get("/wake")
        return {name: one.result() for name, one in running.items()}


def is_whole(sidecar, target, method="GET", fields=()):
    with FrameClient(sidecar.port) as client:
        response = client.get(target, method, more=fields)
        return response.ended and response.body == b"x" * PIECES


def uploads(sidecar, target):
    with sidecar.client() as client:
        client.send(request_bytes(target, method="POST", fields=[("Content-Length", str(PIECES))]))
        for piece in slowly():
            client.send(piece)
        return client.response().body == b"x" * PIECES


def is_read_slowly(sidecar):
    return sidecar.get("/buffered/sips", method="POST", body=bytes(SIP * PIECES)).status == 200


def test_a_transfer_that_makes_progress_has_no_time_limit(sidecar, upstream):
    results = at_once(sidecar, {
        "event stream": (is_whole, sidecar, "/plain/events"),
        "streamed result": (is_whole, sidecar, "/plain/events", "POST"),
        "long poll": (is_whole, sidecar, "/plain/poll"),
        "with per_try_timeout": (is_whole, sidecar, "/retried/events"),
        "without a key": (is_whole, sidecar, "/keyed/events", "POST"),
        "upload": (uploads, sidecar, "/plain/echo"),
        "buffered upload": (uploads, sidecar, "/buffered/echo"),
        "buffered body that is read slowly": (is_read_slowly, sidecar),
        "upload after the response head": (uploads, sidecar, "/plain/accepted"),
        "the same to HTTP/2": (uploads, sidecar, "/http2/accepted")})
    assert [name for name, whole in results.items() if not whole] == []
    assert not any(head.all("outrider-deadline-ms") for head in upstream.heads), "the next hop would cut it"


def test_silence_waiting_and_total_limits_still_end_a_request(sidecar, upstream):
    def error(target, **request):
        return sidecar.get(target, **request).one("proxy-status").split(b"error=")[1].split(b";")[0]

    def awaits_continue():
        return error("/plain/silent", method="PUT",
                     fields=[("Expect", "100-continue"), ("Content-Length", "1")])

    with sidecar.client() as occupant:
        occupant.send(request_bytes("/queued/silent"))
        wait_until(lambda: any(head.target == b"/queued/silent" for head in upstream.heads))
        assert at_once(sidecar, {
            "silence": (error, "/plain/silent"),
            "no connection": (error, "/queued/echo"),
            "no 100 Continue": (awaits_continue,),
            "timeout in the file": (is_whole, sidecar, "/total/events"),
            "key": (is_whole, sidecar, "/keyed/events", "POST", [("idempotency-key", "a")]),
        }) == {"silence": b"connection_read_timeout", "no connection": b"http_response_timeout",
               "no 100 Continue": b"http_response_timeout", "timeout in the file": False, "key": False}
