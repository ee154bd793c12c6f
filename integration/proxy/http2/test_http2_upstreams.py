"""Tests protocol = "http2" against nginx, and against a server that violates the protocol."""
import os
import shutil

import pytest

from harness import Process, accepts, clock, free_port
from harness.idempotency.keyed import fresh_key
from harness.protocols.frames import FrameClient, reset
from harness.protocols.http2_upstream import (CANCEL, INTERNAL_ERROR, MAX_CONCURRENT_STREAMS, NO_ERROR,
                                              REFUSED_STREAM, Http2Upstream, Stream, frames)
from harness.sidecar import Load, Sidecar, cluster, request_bytes, route, wait_until
from harness.traffic.resilience import (GENEROUS_RETRY, Gate, Subject, Turns, Waiting, cluster_of,
                                        endpoint_of, wait_for_state, wait_until_idle)
from harness.upstream import ScriptedUpstream
from harness.wire import Truncated, chunked


@pytest.fixture(scope="module")
def subject():
    made = Subject()
    with made.sidecar:
        yield made


@pytest.fixture
def serve(subject):
    yield lambda *upstreams, keys=None, **more: subject.serve(
        *(one.port for one in upstreams), cluster_keys={"protocol": "http2", **(keys or {})}, **more)
    wait_until_idle(subject.sidecar)


def silent(stream):
    pass


def refuses(stream):
    stream.reset(REFUSED_STREAM)


def goes_away(stream):
    stream.connection.goaway(max(0, stream.id - 2))


def goes_away_and_closes(stream):
    goes_away(stream)
    stream.connection.close()


def post_unkeyed(sidecar, target="/", body=b"payment", **keys):
    return sidecar.get(target, method="POST", body=body, **keys)


def test_heads_bodies_and_trailers_pass_both_ways(serve):
    def script(stream):
        stream.head(103, [("link", "</a>")])
        stream.head(201, [("x-answer", "1")])
        stream.data(b"made")
        stream.headers([("x-sum", "2")], end=True)

    body = os.urandom(300_000)
    with Http2Upstream(script) as upstream, serve(upstream).client() as client:
        response = client.request(
            b"PUT /a?b HTTP/1.1\r\nHost: shop\r\nX-Up: Per\r\nConnection: keep-alive\r\nTE: gzip\r\n"
            b"Transfer-Encoding: chunked\r\n\r\n" + chunked(body, trailers=[(b"X-Check", b"3")]))
        assert (response.status, response.body, response.trailers,
                response.interim[0].status) == (201, b"made", [(b"x-sum", b"2")], 103)
        (seen,) = upstream.streams
        assert seen.fields.items() >= {":method": "PUT", ":scheme": "http", ":authority": "shop",
                                       ":path": "/a?b", "x-up": "Per"}.items()
        assert not {"host", "connection", "te", "transfer-encoding"} & set(seen.fields)
        assert (seen.body, seen.trailers) == (body, {"x-check": "3"})


@pytest.mark.parametrize("allowed, requests, shares",
                         [(1000, 130, [100, 30]), (4, 10, [4, 4, 2]), (1, 8, [1] * 8)])
def test_a_burst_fills_as_few_connections_as_the_limits_allow(serve, allowed, requests, shares):
    with Http2Upstream(silent, {MAX_CONCURRENT_STREAMS: allowed}) as upstream:
        upstream.settings_allowed.clear()
        sidecar = serve(upstream, keys={"connect_timeout": "20s", "reuse": "always"})
        with Waiting(sidecar.port) as waiting:
            clients = [waiting.send(f"/{number}", "POST") for number in range(requests)]
            wait_until(lambda: endpoint_of(sidecar, upstream.port)["in_flight"] == requests)
            upstream.settings_allowed.set()
            wait_until(lambda: len(upstream.streams) == requests)
            for stream in reversed(upstream.streams):
                stream.reply(stream.path.encode())
            assert [waiting.response(client).body
                    for client in clients] == [b"/%d" % number for number in range(requests)]
        assert [len(one.streams) for one in upstream.connections] == shares
        assert not any(one.pings for one in upstream.connections)


def paths(upstream):
    return sorted(sorted(stream.path for stream in one.streams.values()) for one in upstream.connections)


def test_a_connection_carries_one_client_at_a_time_and_returns_to_the_pool(serve):
    with Http2Upstream(silent) as upstream:
        sidecar = serve(upstream)
        for count, names in ((6, "ab"), (12, "cd")):
            with FrameClient(sidecar.port) as one, FrameClient(sidecar.port) as other:
                sent = [(client, client.request("/" + name)) for client, name in zip((one, other), names)
                        for _ in range(3)]
                wait_until(lambda: len(upstream.streams) == count)
                for stream in upstream.streams[-6:]:
                    stream.reply()
                assert [client.response(stream).status for client, stream in sent] == [200] * 6
        assert [[len(set(seen[:3])), len(set(seen[3:]))] for seen in paths(upstream)] == [[1, 1]] * 2


def test_an_upload_that_uses_up_the_window_of_its_connection_stops_no_other_client(serve):
    with Http2Upstream() as upstream, FrameClient((sidecar := serve(upstream)).port) as client:
        client.upload(client.request("/unread", "POST", end=False), bytes(65535), end=False)
        wait_until(lambda: upstream.streams and len(upstream.streams[0].body) == 65535)
        assert post_unkeyed(sidecar).status == 200


def test_a_connection_with_a_canceled_and_unanswered_request_stays_with_its_client(serve):
    def cancel_one(client):
        stream = client.request("/silent")
        wait_until(lambda: upstream.streams[-1:] and upstream.streams[-1].path == "/silent")
        client.send(reset(stream))
        wait_until(lambda: upstream.streams[-1].reset_with == CANCEL)

    with Http2Upstream(lambda stream: stream.path == "/silent" or stream.reply()) as upstream:
        sidecar = serve(upstream)
        with FrameClient(sidecar.port) as client:
            cancel_one(client)
            assert (sidecar.get("/other").status, client.get("/same").status) == (200, 200)
            assert paths(upstream) == [["/other"], ["/same", "/silent"]]
            cancel_one(client)
        wait_until(lambda: upstream.streams[-1].connection.closed)


def test_at_max_connections_clients_share_and_a_connection_takes_more_than_100_streams(serve):
    with Http2Upstream(silent) as upstream:
        sidecar = serve(upstream, keys={"limits": {"max_connections": 2}})
        with FrameClient(sidecar.port) as a, FrameClient(sidecar.port) as b, FrameClient(sidecar.port) as c:
            for client in (a, b, c):
                for _ in range(70):
                    client.request()
            wait_until(lambda: len(upstream.streams) == 210)
            assert len(upstream.connections) == 2


def test_long_streams_of_a_few_clients_leave_a_slot_for_http1(subject):
    grpc = [("content-type", "application/grpc")]
    with Http2Upstream(silent) as upstream:
        sidecar = subject.serve(upstream.port, cluster_keys={"limits": {"max_connections": 2}})
        with FrameClient(sidecar.port) as a, FrameClient(sidecar.port) as b, sidecar.client() as plain:
            calls = [(client, client.request("/t.T/M", "POST", grpc)) for client in (a, b)]
            wait_until(lambda: len(upstream.streams) == 2)
            plain.send(request_bytes())
            wait_until(lambda: len(upstream.connections) == 3)
            for stream in upstream.streams:
                stream.grpc_reply(b"")
            assert [client.response(call).heads[-1][b"grpc-status"] for client, call in calls] == [b"0"] * 2
    wait_until_idle(sidecar)


def test_at_max_connections_requests_take_any_free_stream_and_then_wait(serve, subject):
    with Http2Upstream(silent, {MAX_CONCURRENT_STREAMS: 2}) as one, \
         Http2Upstream(silent, {MAX_CONCURRENT_STREAMS: 2}) as other:
        sidecar = serve(one, other, keys={"limits": {"max_connections": 1}})
        with Waiting(sidecar.port) as waiting:
            clients = [waiting.send("/") for _ in range(3)]
            wait_until(lambda: subject.counted("outrider_upstream_pending") == 1
                       and len(one.streams + other.streams) == 2)
            assert len(one.connections + other.connections) == 1
            one.script = other.script = Stream.reply
            for stream in one.streams + other.streams:
                stream.reply()
            assert [waiting.response(client).status for client in clients] == [200] * 3


@pytest.mark.parametrize("script", [refuses, goes_away, goes_away_and_closes])
def test_an_unprocessed_post_is_sent_once_more_outside_the_budget(serve, subject, script):
    with Http2Upstream(Turns(script, Stream.reply, script)) as upstream:
        sidecar = serve(upstream, retry={"attempts": 1})
        assert post_unkeyed(sidecar).status == 200
        assert [[stream.body for stream in one.streams.values()]
                for one in upstream.connections] == [[b"payment"]] * 2
        assert (post_unkeyed(sidecar).status, len(upstream.streams)) == (502, 4)
        assert subject.counted("outrider_upstream_attempts_total", outcome="refused") == 3
        assert subject.counted("outrider_retries_total") == 0


def test_a_refused_body_that_was_not_kept_is_not_sent_in_part(serve):
    with Http2Upstream(Turns(refuses, Stream.reply)) as upstream:
        assert (post_unkeyed(serve(upstream), body=b"x" * 100_000).status, len(upstream.streams)) == (502, 1)


@pytest.mark.parametrize("first, status",
                         [(refuses, 200), (lambda stream: stream.reset(INTERNAL_ERROR), 409),
                          (lambda stream: stream.reset(CANCEL), 409)],
                         ids=["REFUSED_STREAM", "INTERNAL_ERROR", "CANCEL"])
def test_a_key_is_free_again_only_if_no_attempt_was_processed(serve, first, status):
    with Http2Upstream(Turns(first, refuses, refuses, Stream.reply)) as upstream:
        sidecar = serve(upstream, idempotency={"store": "keys"}, upstream_deduplicates=True,
                        retry={"attempts": 2, **GENEROUS_RETRY}, more='[store.keys]\nkind = "memory"\n')
        fields = [("Idempotency-Key", fresh_key())]
        assert (post_unkeyed(sidecar, fields=fields).status, len(upstream.streams)) == (502, 3)
        assert post_unkeyed(sidecar, fields=fields).status == status


BREAKS = {
    "reset": lambda s: s.reset(INTERNAL_ERROR),
    "reset without error": lambda s: s.reset(NO_ERROR),
    "cancel": lambda s: s.reset(CANCEL),
    "close": lambda s: s.connection.close(),
    "GOAWAY that includes it": lambda s: (s.connection.goaway(s.id), s.connection.close()),
    "no status": lambda s: s.headers([("a", "b")], end=True),
    "status 101": lambda s: s.head(101),
    "line end in a value": lambda s: s.head(200, [("a", "b\r\nc: d")], end=True),
    "field of a connection": lambda s: s.head(200, [("transfer-encoding", "chunked")], end=True),
    "length without body": lambda s: s.head(200, [("content-length", "5")], end=True),
    "data before head": lambda s: s.data(b"x", end=True),
    "endless 1xx": lambda s: [s.head(103) for _ in range(40)],
    "header bomb": lambda s: s.head(200, [("a", "b" * 3000)] * 2000),
    "push": lambda s: s.connection.send(frames.PushPromiseFrame(s.id, 2, b"\x82", flags=["END_HEADERS"])),
    "garbage": lambda s: s.connection.send(b"\xff" * 100),
}


@pytest.mark.parametrize("name", BREAKS)
def test_a_post_that_may_have_been_processed_is_never_sent_again(serve, name):
    with Http2Upstream(Turns(Stream.reply, BREAKS[name], Stream.reply)) as upstream:
        sidecar = serve(upstream, retry=GENEROUS_RETRY)
        statuses = [post_unkeyed(sidecar).status for _ in range(3)]
        assert len(upstream.streams) == 3, "each POST must be sent once"
        assert statuses == [200, 502, 200]


@pytest.mark.parametrize("end", [refuses, goes_away, BREAKS["close"], BREAKS["reset without error"]])
def test_a_truncated_response_reaches_the_client_as_truncated(serve, end):
    with Http2Upstream(lambda s: (s.head(), s.data(b"half"), end(s))) as upstream:
        with pytest.raises(Truncated):
            post_unkeyed(serve(upstream))
        assert len(upstream.streams) == 1


def test_a_204_that_never_ends_reaches_an_http2_client_as_a_reset(serve):
    with Http2Upstream(lambda s: (s.head(204), BREAKS["close"](s))) as upstream, \
         serve(upstream).client(http2=True) as client:
        with pytest.raises(Truncated):
            client.request(request_bytes(method="POST", body=b"x"))
        assert len(upstream.streams) == 1


def test_a_reset_behind_an_early_response_is_no_failure(serve, subject):
    with Http2Upstream(lambda s: (s.reply(b"too large", 413), s.reset(NO_ERROR)), early=True) as upstream, \
         serve(upstream).client() as client:
        assert client.request(request_bytes(method="POST", body=b"x" * 1000)[:-500]).body == b"too large"
        assert subject.counted("outrider_upstream_attempts_total", outcome="success") == 1


def test_a_request_ends_on_a_connection_that_goaway_or_a_reload_retired(serve):
    with Http2Upstream(silent) as upstream, Http2Upstream() as other, \
         Waiting(serve(upstream).port) as waiting:
        first = waiting.send("/")
        wait_until(lambda: upstream.streams)[0].connection.goaway(1)
        second = waiting.send("/")
        wait_until(lambda: len(upstream.connections) == 2 and upstream.connections[1].streams)
        assert serve(other).get().status == 200
        for one in upstream.connections:
            one.streams[1].reply()
        assert [waiting.response(client).status for client in (first, second)] == [200, 200]
        wait_until(lambda: all(one.closed for one in upstream.connections))


def test_many_resets_neither_end_a_long_request_at_the_next_sidecar_nor_block_the_cluster(serve):
    with Http2Upstream(silent) as upstream, \
         Sidecar(route(cluster="app") + cluster("app", upstream.port, protocol="http2")) as far:
        with Waiting(serve(far, keys={"limits": {"max_connections": 1}}).port) as waiting:
            lasting = waiting.send("/", "POST")
            wait_until(lambda: upstream.streams)
            for count in range(51, 552, 50):
                clients = [waiting.send("/") for _ in range(50)]
                wait_until(lambda: len(upstream.streams) == count)
                for client in clients:
                    client.reset()
            upstream.streams[0].reply()
            assert waiting.response(lasting).status == 200
        wait_until(lambda: upstream.connections[0].closed)


def test_time_limits(serve):
    with Http2Upstream(silent) as upstream:
        sidecar = serve(upstream,
                        keys={"read_timeout": "300ms", "idle_timeout": "100ms", "connect_timeout": "1s"})
        assert b"connection_read_timeout" in sidecar.get().one("proxy-status")
        stalled = post_unkeyed(sidecar, "/no-window", b"x" * 80_000)
        assert b"connection_write_timeout" in stalled.one("proxy-status")
        upstream.script = Stream.reply
        sidecar.get()
        wait_until(lambda: all(one.closed for one in upstream.connections))
        upstream.settings_allowed.clear()
        assert b"SETTINGS" in sidecar.get().body


def test_a_client_that_does_not_read_stops_only_its_own_stream(serve):
    with Http2Upstream(Turns(Stream.head, Stream.reply)) as upstream:
        sidecar = serve(upstream, keys={"reuse": "always"})
        with sidecar.client(receive_buffer=65536) as client:
            client.send(request_bytes())
            client.wire.fill()
            stream, sent, last = upstream.streams[0], 0, clock.now()
            while clock.now() - last < 0.3:
                if sent + 16384 > 65535 + stream.granted:
                    clock.sleep(0.001)
                    continue
                stream.data(b"x" * 16384)
                sent, last = sent + 16384, clock.now()
                assert sent < 32 << 20, "the window opens although nobody reads"
            assert (sidecar.get().status, len(upstream.connections)) == (200, 1)
            stream.data(b"", end=True)
            assert len(client.response().body) == sent


def test_an_upstream_without_any_stream_gets_a_bounded_number_of_connections(serve):
    with Http2Upstream(settings={MAX_CONCURRENT_STREAMS: 0}) as upstream:
        assert (serve(upstream).get().status, len(upstream.connections), upstream.streams) == (502, 5, [])


def test_health_checks_speak_http2(serve):
    with Http2Upstream() as upstream:
        sidecar = serve(upstream, keys={"health": {"path": "/up", "interval": "200ms", "timeout": "200ms",
                                                   "unhealthy_after": 1}})
        assert wait_until(lambda: upstream.streams)[0].path == "/up"
        upstream.script = lambda stream: stream.reply(status=500)
        wait_for_state(sidecar, upstream.port, "unhealthy")
        upstream.script = Stream.reply
        wait_for_state(sidecar, upstream.port, "healthy")


class Nginx(Process):
    """Echoes the target over HTTP/2 on `port`, and over HTTP/1.1 on `old_port`. It ends each
    connection after 50 requests."""
    name = "nginx"

    def __init__(self, action="return 200 $request_uri"):
        super().__init__()
        self.action = action

    def command(self):
        self.port, self.old_port = free_port(), free_port()
        directories = "".join(f"{kind}_temp_path {kind};"
                              for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        (self.directory / "conf").write_text(f"""daemon off; master_process off; pid pid;
            error_log stderr; events {{}}
            http {{ access_log off; {directories} keepalive_requests 50;
                    server {{ listen 127.0.0.1:{self.port} http2; listen 127.0.0.1:{self.old_port};
                             location / {{ {self.action}; }} }} }}""")
        return [shutil.which("nginx", path=os.environ["PATH"] + ":/usr/sbin"), "-e", "stderr", "-c", "conf",
                "-p", str(self.directory)]

    def ready(self):
        return accepts(self.old_port)


@pytest.mark.needs("nginx")
def test_nginx_ends_connections_under_load_and_no_request_is_lost(serve):
    with Nginx() as nginx:
        sidecar = serve(nginx)
        with Load(sidecar.port, check=lambda response, target, _: response.body == target.encode()) as load:
            load.wait_for_responses(1000, 60)
        load.assert_no_failures()
        assert sidecar.get("/four", method="HEAD").one("content-length") == b"5"


@pytest.mark.needs("nginx")
def test_cookie_that_makes_nginx_close_the_connection_affects_no_other_clients_key(serve):
    with ScriptedUpstream(gate := Gate()) as behind, \
         Nginx(f"proxy_pass http://127.0.0.1:{behind.port}") as nginx:
        sidecar = serve(nginx, idempotency={"store": "keys"}, more='[store.keys]\nkind = "memory"\n')
        with sidecar.client() as client:
            client.send(request_bytes(method="POST", body=b"pay", fields=[("Idempotency-Key", fresh_key())]))
            wait_until(lambda: gate.waiting)
            assert sidecar.get(fields=[("Cookie", "a=" + "X" * 9000)]).status == 502
            gate.open()
            assert client.response().body == b"pay"


@pytest.mark.needs("nginx")
def test_a_client_cannot_eject_an_endpoint_with_a_protocol_that_it_does_not_speak(subject):
    grpc, upgrade = ([("Content-Type", "application/grpc")],
                     [("Connection", "Upgrade"), ("Upgrade", "websocket")])
    with Nginx() as nginx, Nginx() as other:
        keys = {"outlier": {"consecutive_failures": 1, "max_ejected_percent": 100}}
        sidecar = subject.serve(nginx.old_port, other.old_port, cluster_keys=keys)
        response = post_unkeyed(sidecar, fields=grpc)
        assert (response.one("grpc-status"),
                response.one("grpc-message")) == (b"14", b"the upstream does not speak HTTP/2")
        assert {one["state"] for one in cluster_of(sidecar)["endpoints"]} == {"healthy"}
        subject.serve(nginx.port, other.port, cluster_keys={"protocol": "http2", **keys})
        sidecar.get(fields=upgrade)
        assert {one["state"] for one in cluster_of(sidecar)["endpoints"]} == {"healthy"}
