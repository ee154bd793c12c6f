"""Uploads that are refused or acknowledged early, and slow uploads (docs/http.md, "Slow
uploads")."""
import concurrent.futures
import contextlib
import socket
import subprocess
import threading

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.monitoring.exposition import scrape
from harness.protocols import frames as f
from harness.protocols.frames import FrameClient
from harness.protocols.http2_upstream import NO_ERROR, Http2Upstream
from harness.protocols.pki import TlsClient
from harness.sidecar import Sidecar, cluster, request_bytes, route, wait_until
from harness.traffic.resilience import Subject, Turns, echo, endpoints, line_of, silent, status
from harness.traffic.uploads import MIB, head_of, refusing_sidecar
from harness.wire import RawClient, chunked, unsent_bytes


@pytest.fixture(scope="module")
def subject():
    one = Subject()
    with one.sidecar:
        yield one


# ---- early responses ---------------------------------------------------------------------------------------


def status_after_upload(client, size, pieces=30):
    """Sends a whole upload before reading, and returns the status or the send error. The upload takes longer
    than the sidecar would linger for a silent client."""
    with client:
        client.send(head_of(size * pieces))
        for _ in range(pieces):
            client.send(bytes(size))
            clock.sleep(0.1)
        return client.send_error or client.response().status


def status_after_http2_upload(port, size, pieces=30):
    with FrameClient(port) as client:
        stream = client.request("/", "POST", [("content-length", str(size * pieces))], end=False)
        one, connection = client.response(stream), client.streams[0]
        for left in reversed(range(pieces * size // 10000)):
            client.until(lambda: one.reset is not None or min(one.window, connection.window) >= 10000)
            one.window -= 10000
            connection.window -= 10000
            client.send(f.data(stream, bytes(10000), end=left == 0))
            clock.sleep(1000 / size)
        client.barrier()
        return one.status if one.reset is None else f"reset {one.reset}"


@pytest.mark.slow
def test_an_early_refusal_reaches_a_client_that_is_still_sending():
    with refusing_sidecar() as (app, sidecar), concurrent.futures.ThreadPoolExecutor(6) as pool:
        results = {"direct": pool.submit(status_after_upload, RawClient(app.port), 50000),
                   "plain": pool.submit(status_after_upload, RawClient(sidecar.port), 50000),
                   "TLS": pool.submit(status_after_upload, TlsClient(sidecar.port), 50000),
                   "HTTP/2": pool.submit(status_after_http2_upload, sidecar.port, 50000),
                   "own": pool.submit(status_after_upload, RawClient(sidecar.port), 150000),
                   "own, HTTP/2": pool.submit(status_after_http2_upload, sidecar.port, 150000)}
        assert {name: one.result() for name, one in results.items()} == {
            "direct": 403, "plain": 403, "TLS": 403, "HTTP/2": 403, "own": 413, "own, HTTP/2": 413}


@pytest.mark.needs("curl")
@pytest.mark.parametrize("size, expected", [(MIB // 2, "403"), (5 * MIB, "413")])
def test_curl_shows_an_early_refusal_over_http2(size, expected):
    with refusing_sidecar("public") as (_, sidecar):
        for _ in range(3):
            done = subprocess.run(["curl", "-skm20", "--noproxy", "*", "-o", "/dev/null", "-w",
                                   "%{http_version} %{http_code}", "--data-binary", "@-",
                                   f"https://127.0.0.1:{sidecar.port}/"], input=bytes(size),
                                  capture_output=True)
            assert (done.returncode, done.stdout.decode()) == (0, "2 " + expected)


@pytest.mark.parametrize("field", [("expect", "100-continue"), ("content-type", "application/grpc")])
def test_a_stream_without_an_upload_to_finish_is_reset_with_its_response(subject, field):
    sidecar = subject.sidecar
    assert sidecar.reload(route(respond={"status": 403}))[0] == 200
    with FrameClient(sidecar.port) as client:
        response = client.response(client.request("/", "POST", [field], end=False))
        responded = clock.now()
        client.until(lambda: response.reset is not None)
        assert (response.ended, response.reset) == (True, f.NO_ERROR)
        assert clock.now() - responded < 1.5  # Any other upload gets at least 2 s to finish.


def resets_after_responding(size):
    def script(exchange):
        exchange.reply(413, bytes(size))
        wait_until(lambda: unsent_bytes(exchange.connection.sock) == 0)
        exchange.connection.reset()

    return script


def test_a_response_is_delivered_although_the_upstream_resets_during_the_upload(subject):
    with endpoints(resets_after_responding(10)) as (app,), subject.serve(app.port).client() as client:
        client.send(head_of(32 * MIB) + bytes(32 * MIB))
        assert (client.send_error, client.response().status) == (None, 413)


def test_a_paused_response_is_delivered_although_the_upstream_resets_during_the_upload(subject):
    with endpoints(resets_after_responding(100000)) as (app,), \
         FrameClient(subject.serve(app.port).port, stream_window=1) as client:
        stream = client.request("/", "POST", end=False)
        wait_until(lambda: app.connections and app.connections[0].sock.fileno() < 0)
        client.upload(stream, bytes(MIB))
        client.send(f.window(stream, MIB))
        response = client.response(stream)
        assert (response.status, response.ended, len(response.body)) == (413, True, 100000)


def test_a_reset_during_the_upload_does_not_complete_a_response_without_a_length(subject):
    def script(exchange):
        exchange.connection.sock.sendall(b"HTTP/1.1 200 OK\r\n\r\n" + bytes(100000))
        wait_until(lambda: unsent_bytes(exchange.connection.sock) == 0)
        exchange.connection.reset()

    with endpoints(script) as (app,), FrameClient(subject.serve(app.port).port, stream_window=1) as client:
        stream = client.request("/", "POST", end=False)
        wait_until(lambda: app.connections and app.connections[0].sock.fileno() < 0)
        client.upload(stream, bytes(MIB))
        client.send(f.window(stream, MIB))
        assert not client.response(stream).ended


def test_an_upload_that_stalls_in_its_first_chunk_line_times_out_despite_expect():
    fields = [("Expect", "100-continue"), ("Transfer-Encoding", "chunked")]
    with endpoints(silent) as (app,), \
         Sidecar(route(cluster="app") + cluster("app", app.port),
                 inbound={"body_idle_timeout": "200ms"}) as sidecar, sidecar.client() as client:
        client.send(request_bytes("/", method="PUT", fields=fields) + b"5")
        assert client.response().status == 408


# ---- early acknowledgements --------------------------------------------------------------------------------

OVER_HTTP2 = {"protocol": "http2"}


def acknowledges(code=202, framing="length", gate=None, **keys):
    """Responds first and reads afterwards, like Node's `res.end(); req.pipe(file)`."""
    def script(exchange):
        exchange.reply(code, b"" if code == 204 else b"ok", framing=framing, **keys)
        assert gate is None or gate.wait(DEADLINE)
        exchange.read_body()

    return script


@contextlib.contextmanager
def acknowledging(subject, upstream):
    """Yields the sidecar, and a function that returns the bodies that arrived completely."""
    if upstream == "http2":
        with Http2Upstream(lambda s: s.ended_by is None and s.reply(status=202), early=True) as app:
            yield (subject.serve(app.port, cluster_keys=OVER_HTTP2),
                   lambda: [one.body for one in app.streams if one.ended_by is not None])
    else:
        with endpoints(acknowledges(204 if upstream == "none" else 202, upstream)) as (app,):
            yield subject.serve(app.port), lambda: [one.body for one in app.requests]


def assert_succeeded(subject, path):
    line = line_of(subject.sidecar, path, 20)
    assert (line["status"] // 100, line["flags"]) == (2, "")
    assert subject.counted("outrider_upstream_attempts_total", outcome="success") == 1


@pytest.mark.parametrize("upstream", ["length", "chunked", "none", "http2"])
@pytest.mark.parametrize("framing", ["length", "chunked"])
def test_an_upload_goes_on_after_its_whole_response(subject, rng, upstream, framing):
    body, path = rng.randbytes(MIB), f"/on/{upstream}/{framing}"
    head, rest = (head_of(MIB, path), body) if framing == "length" else (
        request_bytes(path, method="POST", fields=[("Transfer-Encoding", "chunked")]), chunked(body))
    with acknowledging(subject, upstream) as (sidecar, bodies), sidecar.client() as client:
        client.send(head + rest[:100])
        assert not client.response().closes, "curl and Node would stop sending"
        client.send(rest[100:])
        client.close()
        assert wait_until(bodies, 20) == [body]
        assert_succeeded(subject, path)


@pytest.mark.parametrize("upstream, waits", [("length", False), ("none", False), ("http2", False),
                                             ("chunked", True)])
def test_an_http2_upload_goes_on_after_its_response(subject, rng, upstream, waits):
    body, path = rng.randbytes(300000), f"/on2/{upstream}"
    with acknowledging(subject, upstream) as (sidecar, bodies), FrameClient(sidecar.port) as client:
        stream = client.request(path, "POST", end=False)
        one, connection = client.streams[stream], client.streams[0]
        client.until(lambda: one.ended if waits else one.heads)
        for at in range(0, len(body), 10000):
            client.until(lambda: min(one.window, connection.window) >= 10000)
            one.window -= 10000
            connection.window -= 10000
            client.send(f.data(stream, body[at:at + 10000], end=at + 10000 == len(body)))
        assert client.response(stream).ended
        assert wait_until(bodies, 20) == [body]
        assert_succeeded(subject, path)


@pytest.mark.needs("curl")
@pytest.mark.parametrize("version", ["--http1.1", "--http2-prior-knowledge"])
@pytest.mark.parametrize("upstream", ["length", "chunked", "none"])
def test_curl_completes_an_acknowledged_upload(subject, version, upstream):
    with acknowledging(subject, upstream) as (sidecar, bodies):
        done = subprocess.run(["curl", "-sm20", "--noproxy", "*", version, "-HExpect:", "--data-binary", "@-",
                               f"http://127.0.0.1:{sidecar.port}/"], input=bytes(8 * MIB),
                              capture_output=True)
        assert (done.returncode, done.stdout) == (0, b"" if upstream == "none" else b"ok")
        assert [len(body) for body in wait_until(bodies, 20)] == [8 * MIB]


def test_an_acknowledged_upload_outlives_its_client(subject):
    gate = threading.Event()
    with endpoints(acknowledges(gate=gate)) as (app,):
        sidecar = subject.serve(app.port, buffer_body="16MiB")
        with sidecar.client() as client:
            assert client.request(head_of(16 * MIB, "/outlives") + bytes(16 * MIB)).status == 202
            client.reset()
        wait_until(lambda: scrape(sidecar).sum("outrider_http_downstream_connections") == 0, 20)
        gate.set()
        assert len(wait_until(lambda: app.requests, 20)[0].body) == 16 * MIB
        assert_succeeded(subject, "/outlives")


def test_a_client_that_stops_at_its_whole_response_has_not_failed(subject):
    with endpoints(acknowledges(framing="chunked", trailers=[(b"Sum", b"1")])) as (app,):
        with subject.serve(app.port).client() as client:
            assert client.request(head_of(10, "/stops") + b"x").trailers == [(b"Sum", b"1")]
        assert_succeeded(subject, "/stops")
        wait_until(lambda: app.truncated)


def test_a_client_that_awaits_continue_is_told_that_the_connection_closes(subject):
    with endpoints(acknowledges()) as (app,), subject.serve(app.port).client() as client:
        assert client.request(head_of(10, fields=[("Expect", "100-continue")])).closes
        client.assert_closed()


@pytest.mark.parametrize("then", ["close", "reset", "stall"])
def test_an_upload_ends_when_the_upstream_takes_no_more(subject, then):
    responded, over = threading.Event(), threading.Event()

    def script(exchange):
        exchange.reply(202)
        responded.wait(DEADLINE)
        over.wait(DEADLINE) if then == "stall" else getattr(exchange.connection, then)()

    keys = {"read_timeout": "1s"} if then == "stall" else {}
    with endpoints(script) as (app,), subject.serve(app.port, cluster_keys=keys).client() as client:
        assert client.request(head_of(32 * MIB, f"/{then}")).status == 202
        responded.set()
        client.send(bytes(32 * MIB))
        assert_succeeded(subject, f"/{then}")
        over.set()


@pytest.mark.parametrize("then", ["reset", "stall"])
def test_an_upload_ends_when_an_http2_upstream_takes_no_more(subject, then):
    path, keys = ("/unread", {"read_timeout": "1s"}) if then == "stall" else ("/reset2", {})
    with Http2Upstream(lambda stream: stream.reply(status=202), early=True) as app, \
         subject.serve(app.port, cluster_keys={**OVER_HTTP2, **keys}).client() as client:
        assert client.request(head_of(MIB, path)).status == 202
        if then == "reset":
            app.streams[0].reset(NO_ERROR)
        client.send(bytes(MIB - 1))
        client.assert_closed()
        assert_succeeded(subject, path)


@pytest.mark.parametrize("then", ["read_body", "close"])
def test_the_rest_of_an_acknowledged_upload_is_never_a_request(subject, then):
    def script(exchange):
        exchange.reply(202)
        exchange.connection.close() if then == "close" else exchange.read_body()

    rest = request_bytes("/smuggled")
    with endpoints(Turns(script, echo)) as (app,), subject.serve(app.port).client() as client:
        assert client.request(head_of(len(rest), "/first")).status == 202
        assert client.request(rest + request_bytes("/next"), b"GET").body == b"/next"
        assert [[head.target for head in one.requests] for one in app.connections] == [
            [b"/first"], [b"/next"]]


# ---- buffer_body -------------------------------------------------------------------------------------------


def arrived(sidecar, app):
    """Sends a barrier request, and returns the targets that reached the service before it."""
    assert sidecar.get("/barrier").status == 200
    return [head.target for head in app.heads if head.target != b"/barrier"]


@pytest.mark.parametrize("fields, body", [
    ([("Content-Length", "10")], b"0123456789"),
    ([("Transfer-Encoding", "chunked")], chunked(b"0123456789", trailers=[(b"Sum", b"45")]))],
    ids=["length", "chunked"])
def test_buffered_request_is_forwarded_when_its_body_is_complete(subject, fields, body):
    with endpoints(echo) as (app,):
        sidecar = subject.serve(app.port, buffer_body="1MiB")
        with sidecar.client() as client:
            client.send(request_bytes("/slow", method="POST", fields=[*fields, ("Expect", "100-continue")]))
            assert client.wire.response_head().status == 100
            client.send(body[:-1])
            assert arrived(sidecar, app) == []
            client.send(body[-1:])
            response = client.response()
        assert (response.body, response.interim) == (b"0123456789", [])
        assert app.requests[-1].one("expect") is None
        assert app.requests[-1].trailers == ([(b"Sum", b"45")] if b"Sum" in body else [])


def test_the_rest_of_a_larger_body_streams(subject, rng):
    body = rng.randbytes(MIB)
    with endpoints(echo) as (app,):
        sidecar = subject.serve(app.port, buffer_body="100KiB")
        with FrameClient(sidecar.port) as client:
            stream = client.request("/large", "POST", [("content-length", str(MIB))], end=False)
            client.upload(stream, body[:100 * 1024], end=False)
            client.barrier()
            assert arrived(sidecar, app) == []
            client.upload(stream, body[100 * 1024:101 * 1024], end=False)
            wait_until(lambda: arrived(sidecar, app) == [b"/large"])
            client.upload(stream, body[101 * 1024:])
            assert client.response(stream).body == body


def test_a_buffered_body_counts_in_the_budget_until_the_service_has_read_it(subject):
    size = 16 * MIB  # more than the socket buffers hold
    may_read = threading.Event()

    def reads_late(exchange):
        may_read.wait(DEADLINE)
        silent(exchange)

    def counted():
        return scrape(sidecar).value("outrider_memory_budget_used_bytes")

    with endpoints(reads_late) as (app,):
        sidecar = subject.serve(app.port, buffer_body="16MiB")
        with sidecar.client() as client:
            client.send(head_of(size) + bytes(size))
            wait_until(lambda: app.heads)
            while_unread = counted()
            may_read.set()
            assert while_unread > size - MIB
            wait_until(lambda: counted() < MIB, what="the body's release")


def test_an_abandoned_or_late_upload_never_reaches_the_service(subject):
    with endpoints(echo) as (app,):
        sidecar = subject.serve(app.port, buffer_body="1MiB", timeout="1s")
        with sidecar.client() as gone, sidecar.client() as late:
            gone.send(head_of(10) + b"x")
            gone.sock.shutdown(socket.SHUT_WR)
            late.send(head_of(10) + b"x")
            assert late.response().status == 504
        assert app.heads == []


def test_a_buffered_body_is_retried(subject):
    with endpoints(Turns(status(503), echo)) as (app,):
        sidecar = subject.serve(app.port, buffer_body="1MiB", retry={})
        assert sidecar.get(method="PUT", body=b"again").body == b"again"


def test_grpc_calls_and_upgrades_are_not_buffered(subject):
    with Http2Upstream(early=True) as app:
        sidecar = subject.serve(app.port, buffer_body="1MiB")
        with FrameClient(sidecar.port) as client:
            client.request("/a.B/C", "POST", [("content-type", "application/grpc")], end=False)
            wait_until(lambda: app.streams)
    with endpoints(echo) as (app,), \
         subject.serve(app.port, buffer_body="1MiB", upgrade_with_body=True).client() as client:
        client.send(head_of(10, fields=[("Connection", "Upgrade"), ("Upgrade", "other")]))
        wait_until(lambda: app.heads)


@pytest.mark.slow
def test_bodies_stream_when_memory_is_full():
    """Together, these bodies exceed the memory limit for buffering. No client may be rejected for that."""
    piece = bytes(MIB)
    with endpoints(lambda exchange: exchange.reply(body=b"%d" % len(exchange.read_body()))) as (app,):
        with Sidecar(route(cluster="app", buffer_body="64MiB") + cluster("app", app.port)) as sidecar, \
             contextlib.ExitStack() as stack:
            clients = [stack.enter_context(sidecar.client()) for _ in range(5)]
            for client in clients:
                client.send(request_bytes(method="POST", fields=[("Transfer-Encoding", "chunked")]))
            sent = 0
            while not app.heads:
                assert (sent := sent + 1) < 64, "memory is not bounded"
                for client in clients:
                    client.send(b"%x\r\n%s\r\n" % (MIB, piece))
            for client in clients:
                assert client.request(b"0\r\n\r\n", b"POST").body == b"%d" % (sent * MIB)
