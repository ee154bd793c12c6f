"""Tests HTTP/2 from clients: messages, windows, drain, reload, and third-party clients.
docs/http2.md lists the guarantees."""
import contextlib
import os
import random
import signal
import socket
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor

import h2.connection
import h2.events
import pytest

from harness import clock, free_port
from harness.clock import DEADLINE
from harness.monitoring.exposition import scrape
from harness.protocols import frames as f, pki
from harness.protocols.frames import FrameClient
from harness.sidecar import Sidecar, ask, cluster, listener, route, wait_until
from harness.traffic.resilience import Gate, echo, line_of, silent, wait_until_idle
from harness.upstream import ScriptedUpstream

LARGE = random.Random(1).randbytes(3_000_000)


def plain(upstream):
    return (route("keyed", cluster="app", match={"path_prefix": "/keyed"}, idempotency={"store": "keys"})
            + route(cluster="app") + cluster("app", upstream.port) + '[store.keys]\nkind = "memory"\n')


@pytest.fixture(scope="module")
def pair():
    with ScriptedUpstream() as upstream, Sidecar(plain(upstream)) as sidecar:
        yield sidecar, upstream


@pytest.fixture
def upstream(pair):
    pair[1].clear(echo)
    return pair[1]


@pytest.fixture
def sidecar(pair, upstream):
    yield pair[0]
    assert not upstream.errors


@pytest.fixture
def client(sidecar):
    with FrameClient(sidecar.port) as one:
        yield one


# ---- messages ----------------------------------------------------------------------------------------------


def test_http2_request_is_translated_to_http1(sidecar, upstream, client):
    more = [("cookie", "a=1"), ("x-one", "1"), ("cookie", "b=2"), ("host", "TEST"), ("te", "trailers"),
            ("x_forwarded_for", "evil")]
    response = client.get("/first?q=1", more=more, scheme="https")
    assert (response.status, response.body,
            response.heads[0][b"content-length"]) == (200, b"/first?q=1", b"10")
    (request,) = upstream.requests
    assert [request.one(name)
            for name in ("host", "cookie", "x-one", "x-forwarded-proto", "te", "x_forwarded_for")] == [
                b"test", b"a=1; b=2", b"1", b"http", None, None]
    assert request.framing == "none" and request.one("via").startswith(b"2 ")
    assert line_of(sidecar, "/first")["protocol"] == "HTTP/2"
    assert client.settings == {f.MAX_CONCURRENT_STREAMS: 1000, f.MAX_HEADER_LIST_SIZE: 32768,
                               f.NO_RFC7540_PRIORITIES: 1}
    assert client.streams[0].window == 1 << 20


def test_a_post_without_a_body_says_its_length(upstream, client):
    assert client.get("/", "POST").status == 200 and upstream.requests[0].one("content-length") == b"0"


def test_the_preface_may_come_byte_by_byte(sidecar):
    with FrameClient(sidecar.port, send_preface=False, acknowledge=False) as client:
        for byte in f.PREFACE + f.frame(f.SETTINGS) + f.headers(1, f.head("/slow")):
            client.send(bytes([byte]))
            clock.sleep(0.002)
        assert client.response(1).body == b"/slow"


@pytest.mark.parametrize("method, status, body, framing",
                         [("GET", 200, b"", "length"), ("GET", 204, b"", "none"),
                          ("GET", 304, b"", "none"), ("HEAD", 200, b"body", "length")])
def test_a_response_without_a_body_is_one_frame(upstream, client, method, status, body, framing):
    upstream.script = lambda exchange: exchange.reply(status, body, framing=framing)
    response = client.get("/", method)
    assert (response.status, response.kinds) == (status, [f.HEADERS])


def test_trailers_pass_both_ways(upstream, client):
    upstream.script = lambda exchange: exchange.reply(body=exchange.read_body(),
                                                      framing="chunked", trailers=[(b"X-Sum", b"2")],
                                                      fields=[(b"Keep-Alive", b"5")])
    stream = client.request("/", "POST", end=False)
    client.send(f.data(stream, b"body")
                + f.headers(stream, [("x-sum", "1"), ("outrider_caller", "evil"), ("authorization", "x")]))
    response = client.response(stream)
    assert (response.body, response.heads[1]) == (b"body", {b"x-sum": b"2"})
    assert not {b"keep-alive", b"transfer-encoding"} & set(response.heads[0])
    assert upstream.requests[0].trailers == [(b"x-sum", b"1")]


@pytest.mark.parametrize("body", [b"body", b""])
def test_announced_trailers_pass_although_the_request_has_a_length(upstream, client, body):
    upstream.script = lambda exchange: exchange.reply(body=exchange.read_body())
    fields = [("content-length", str(len(body))), ("trailer", "x-sum")]
    stream = client.request("/", "POST", fields, end=False)
    client.send(f.data(stream, body) + f.headers(stream, [("x-sum", "1")]))
    assert client.response(stream).body == body
    request = upstream.requests[0]
    assert request.trailers == [(b"x-sum", b"1")], "the trailers were lost"
    assert (request.one("trailer"), request.one("content-length")) == (b"x-sum", None)


def test_both_bodies_flow_at_once_behind_a_100_continue(upstream, client):
    def converse(exchange):
        exchange.send(b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n")
        for _ in range(3):
            exchange.send(exchange.connection.wire.exactly(1))
        exchange.request.complete = True

    upstream.script = converse
    stream = client.request("/", "POST", [("content-length", "3"), ("expect", "100-continue")], end=False)
    client.until(lambda: len(client.streams[stream].heads) == 2)
    for byte in (b"a", b"b", b"c"):
        client.send(f.data(stream, byte, end=byte == b"c"))
        client.until(lambda: client.streams[stream].body.endswith(byte))
    assert client.response(stream).ended


def test_an_early_response_is_whole_before_the_reset(sidecar, upstream):
    upstream.script = lambda exchange: exchange.reply(413, LARGE[:20000])
    with FrameClient(sidecar.port, stream_window=1000) as client:
        response = client.streams[client.request("/", "POST", end=False)]
        client.until(lambda: len(response.body) == 1000)
        client.send(f.window(1, 19000))
        client.until(lambda: response.reset is not None)
        assert (response.ended, response.body, response.reset) == (True, LARGE[:20000], f.NO_ERROR)


def test_a_cut_response_is_reset_and_the_connection_goes_on(upstream, client):
    def cuts(exchange):
        exchange.send(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\npart\r\n")
        exchange.connection.close()

    upstream.script = cuts
    response = client.get()
    assert (response.body, response.ended, response.reset) == (b"part", False, f.INTERNAL_ERROR)
    upstream.script = echo
    assert client.get().status == 200


@pytest.mark.parametrize("name, frames", [("reset", f.reset(1)), ("short", f.data(1, b"ab", end=True)),
                                          ("long", f.data(1, b"abcdef"))])
def test_a_reset_or_a_wrong_length_cancels_the_attempt(sidecar, upstream, client, name, frames):
    upstream.script = silent
    client.request("/" + name, "POST", [("content-length", "5")], end=False)
    assert upstream.wait_for(lambda: upstream.heads)
    wait_until(lambda: scrape(sidecar).sum("outrider_http2_streams") == 1)
    client.send(frames)
    assert upstream.wait_for(lambda: upstream.truncated) and not upstream.requests
    assert line_of(sidecar, "/" + name)["flags"] == "DC"


def test_a_slow_upstream_stops_only_its_own_stream(upstream, client):
    go_on = threading.Event()
    upstream.script = lambda exchange: (exchange.request.target != b"/stuck"
                                        or go_on.wait(DEADLINE)) and echo(exchange)
    stuck, sent = client.request("/stuck", "POST", end=False), 0
    while room := client.streams[stuck].window:
        client.upload(stuck, bytes(room), end=False)
        sent += room
        assert sent < 64 << 20, "the window never closes"
        client.barrier()
        client.barrier()
    other = client.request("/", "POST", end=False)
    client.upload(other, LARGE)
    assert client.response(other).body == LARGE
    go_on.set()
    client.upload(stuck, b"!")
    assert client.response(stuck).body == bytes(sent) + b"!"


# ---- smuggling ---------------------------------------------------------------------------------------------

HIDDEN = "GET /smuggled HTTP/1.1\r\nHost: test\r\n\r\n"
RESET = None
SMUGGLING = {
    "line-end-in-value": (f.head(more=[("a", "b\r\n\r\n" + HIDDEN + "x")]), RESET),
    "line-end-in-name": (f.head(more=[("a: b\r\ntransfer-encoding", "chunked")]), RESET),
    "line-end-in-cookie": (f.head(more=[("cookie", "a\r\nb: c")]), RESET),
    "line-end-in-path": (f.head("/ HTTP/1.1\r\nHost: test\r\n\r\nGET /smuggled"), RESET),
    "line-end-in-authority": (f.head(authority="test\r\nx: y"), RESET),
    "line-in-method": (f.head(method="GET /smuggled HTTP/1.1\r\nx:"), RESET),
    "space-in-path": (f.head("/a b"), RESET),
    "url-in-scheme": (f.head(scheme="http://evil/?"), RESET),
    "transfer-encoding": (f.head(more=[("transfer-encoding", "chunked")]), RESET),
    "two-lengths": (f.head(more=[("content-length", "0"), ("content-length", "5")]), RESET),
    "signed-length": (f.head(more=[("content-length", "+0")]), RESET),
    "length-without-body": (f.head(more=[("content-length", "5")]), RESET),
    "two-hosts": (f.head(authority=None, more=[("host", "a"), ("host", "b")]), RESET),
    "other-host": (f.head(more=[("host", "evil")]), 400),
    "url-as-path": (f.head("http://evil/", scheme="x"), 400),
    "path-without-slash": (f.head("evil", scheme="x"), 400),
    "fragment": (f.head("/a#b"), 400),
    "byte-above-ascii-in-path": (f.head("/\xff"), 400),
    "userinfo": (f.head(authority="user@test"), 400),
    "path-as-authority": (f.head(authority="a/b"), 400),
    "space-in-authority": (f.head(authority="a b"), RESET),
    "list-as-authority": (f.head(authority="a,b"), 400),
    "long-target": (f.head("/" + "a" * 9000), 414),
    "unknown-method": (f.head(method="get"), 501),
    "connect": (f.head(None, "CONNECT", authority="evil:25", scheme=None), 501),
}


@pytest.mark.parametrize("name", SMUGGLING)
def test_request_smuggling_never_reaches_the_upstream(upstream, client, name):
    fields, status = SMUGGLING[name]
    client.send(f.headers(client.new_id(), fields))
    response = client.response(1)
    assert (response.status, response.reset) == (status, None if status else f.PROTOCOL_ERROR)
    assert client.get("/barrier").body == b"/barrier"
    assert [request.target for request in upstream.heads] == [b"/barrier"]


@pytest.mark.parametrize("length, bodies",
                         [([("content-length", "0")], []), ([], [b"0\r\n\r\n" + HIDDEN.encode()])])
def test_a_request_in_a_body_stays_a_body(upstream, client, length, bodies):
    client.send(f.headers(client.new_id(), f.head(more=length), end=False)
                + f.data(1, b"0\r\n\r\n" + HIDDEN.encode(), end=True))
    client.response(1)
    assert client.get("/barrier").body == b"/barrier"
    assert [request.body for request in upstream.heads] == bodies + [b""]


# ---- drain and reload --------------------------------------------------------------------------------------


@pytest.mark.parametrize("acknowledges_ping", [True, False])
def test_drain_sends_two_goaways_and_loses_no_request(upstream, acknowledges_ping):
    gate = upstream.script = Gate()
    with Sidecar(plain(upstream), drain={"timeout": "30s"}) as sidecar:
        with FrameClient(sidecar.port, acknowledge=False) as client:
            client.request("/before")
            client.barrier()
            sidecar.signal(signal.SIGTERM)
            client.until(lambda: client.streams[0].kinds[-2:] == [f.GOAWAY, f.PING])
            client.request("/on-its-way")
            if acknowledges_ping:
                client.send(f.frame(f.PING, 0, bytes(8), f.ACK))
            client.until(lambda: len(client.goaways) == 2)
            assert client.goaways == [(f.HIGHEST, f.NO_ERROR), (3, f.NO_ERROR)]
            client.request("/late")
            client.barrier()
            gate.open()
            client.end()
            assert [client.streams[n].body
                    for n in (1, 3, 5)] == [b"/before", b"/on-its-way", b""] and len(upstream.heads) == 2
        assert sidecar.wait() == 0
        sidecar.wait_for_log("drained")


def test_an_open_connection_follows_a_reload(upstream):
    gate = upstream.script = Gate()
    with Sidecar(plain(upstream)) as sidecar, FrameClient(sidecar.port) as client:
        old = client.request("/old")
        client.barrier()
        sidecar.inbound = {"max_headers": 10}
        assert sidecar.reload(route(respond={"body": "new"}))[0] == 200
        wait_until(lambda: client.get(more=[("a", "b")] * 11).status == 431)
        assert client.get().body == b"new" and not client.goaways
        sidecar.listeners = listener(free_port(), name="other")
        assert sidecar.reload(route(listener="other", respond={"body": "x"}))[0] == 200
        client.until(lambda: len(client.goaways) == 2)
        gate.open()
        assert client.response(old).body == b"/old" and client.end() == f.NO_ERROR


def test_a_reload_announces_max_streams_to_an_open_connection(upstream):
    with Sidecar(plain(upstream)) as sidecar, FrameClient(sidecar.port) as client:
        sidecar.inbound = {"max_streams": 7}
        assert sidecar.reload()[0] == 200
        wait_until(lambda: client.get().status == 200 and client.settings[f.MAX_CONCURRENT_STREAMS] == 7)


def test_a_reload_that_disables_http2_drains_its_connections_and_refuses_the_preface(upstream):
    gate = upstream.script = Gate()
    with Sidecar(plain(upstream)) as sidecar, FrameClient(sidecar.port) as client:
        old = client.request("/old")
        sidecar.inbound = {"http2": False}
        assert sidecar.reload()[0] == 200
        wait_until(lambda: client.barrier() or client.goaways)
        gate.open()
        assert client.response(old).body == b"/old" and client.end() == f.NO_ERROR
        with sidecar.client() as other:
            assert other.request(f.PREFACE).status == 505
        assert sidecar.get().status == 200


# ---- TLS ---------------------------------------------------------------------------------------------------


def secure(sidecar, own=pki.WEB, alpn=("http/1.1", "h2"), **options):
    return FrameClient(sidecar.port, wrap=pki.client_context(own, alpn=alpn).wrap_socket, **options)


def test_alpn_decides_and_each_stream_has_the_caller(upstream):
    with pki.TlsSidecar(route(cluster="app", callers=[pki.WEB.name])
                        + cluster("app", upstream.port)) as sidecar:
        with secure(sidecar) as client:
            assert client.sock.selected_alpn_protocol() == "h2"
            client.upload(client.request("/", "POST", [("outrider-caller", "evil"),
                                                       ("outrider_caller", "evil")], end=False), LARGE)
            assert client.response(1).body == LARGE
        assert [upstream.heads[0].one(name)
                for name in ("outrider-caller", "outrider_caller", "x-forwarded-proto")] == [
                    pki.WEB.name.encode(), None, b"https"]
        with secure(sidecar, pki.ADMIN, alpn=None) as client:
            assert client.get().status == 403
        with secure(sidecar, send_preface=False, acknowledge=False) as client:
            client.send(HIDDEN.encode())
            assert client.end() == f.PROTOCOL_ERROR
        with pki.TlsClient(sidecar.port, alpn=["http/1.1"]) as client:
            assert client.request(f.PREFACE).status == 505


def test_without_http2_alpn_chooses_http1(upstream):
    with pki.TlsSidecar(plain(upstream), inbound={"http2": False}) as sidecar:
        for version in "http/1.1", "http/1.0":
            with pki.TlsClient(sidecar.port, alpn=["h2", version]) as client:
                assert client.sock.selected_alpn_protocol() == version and ask(client).status == 200


def test_a_connection_is_drained_when_its_listener_comes_to_require_a_certificate(upstream):
    with pki.TlsSidecar(plain(upstream), tls="public") as sidecar, secure(sidecar) as client:
        assert client.get().status == 200
        sidecar.inbound = {"tls": "mutual"}
        assert sidecar.reload()[0] == 200
        wait_until(lambda: client.goaways or client.get().status == 400)
        assert client.end() == f.NO_ERROR


def test_a_connection_is_drained_when_the_certificate_of_its_client_expires(upstream):
    gate = upstream.script = Gate()
    with pki.TlsSidecar(plain(upstream)) as sidecar, \
         secure(sidecar, pki.ROOT.issue(pki.WEB.name, lasts=4)) as client:
        client.request("/under-way")
        client.until(lambda: len(client.goaways) == 2)
        gate.open()
        assert client.response(1).body == b"/under-way" and client.end() == f.NO_ERROR


# ---- third-party clients -----------------------------------------------------------------------------------


def output_of(*command, **options):
    return subprocess.run(command, capture_output=True, check=True, timeout=DEADLINE, **options).stdout


@pytest.mark.needs("curl")
def test_curl(sidecar):
    curl = ("curl", "-sS", "--noproxy", "*", "-w", "%{http_version}", f"http://127.0.0.1:{sidecar.port}/")
    assert output_of(*curl, "--http2-prior-knowledge", "--data-binary", "@-", input=LARGE) == LARGE + b"2"
    assert output_of(*curl, "--http2") == b"/1.1", "Upgrade: h2c is ignored"


@pytest.mark.needs("nghttp")
def test_nghttp_with_small_windows_and_padding(sidecar):
    body = LARGE[:300_000]
    assert output_of("nghttp", "-w", "10", "-b", "200", "--continuation", "-d", "-",
                     f"http://127.0.0.1:{sidecar.port}/", input=body) == body


@pytest.mark.needs("h2load")
def test_h2load(sidecar):
    assert b"status codes: 1000 2xx" in output_of("h2load", "-n", "1000", "-c", "1", "-m", "100",
                                                  f"http://127.0.0.1:{sidecar.port}/")


def test_python_h2(sidecar, upstream):
    upstream.script = lambda exchange: exchange.reply(body=LARGE[:200_000], framing="close",
                                                      fields=[(b"X-Upper", b"Case")])
    connection, bodies, ended = h2.connection.H2Connection(), {n: b"" for n in range(1, 20, 2)}, 0
    connection.initiate_connection()
    for stream in bodies:
        connection.send_headers(stream, f.head(), end_stream=True)
    with socket.create_connection(("127.0.0.1", sidecar.port), DEADLINE) as sock:
        while ended < len(bodies):
            sock.sendall(connection.data_to_send())
            received = sock.recv(1 << 16)
            assert received
            for event in connection.receive_data(received):
                ended += isinstance(event, h2.events.StreamEnded)
                if isinstance(event, h2.events.DataReceived):
                    bodies[event.stream_id] += event.data
                    connection.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
    assert set(bodies.values()) == {LARGE[:200_000]}


# ---- everything at once ------------------------------------------------------------------------------------


def body_for(target):
    return target * int(target.split(b"/")[3])


def mixed_upstream(exchange):
    """Responds as the target says. The target has the form /route/manner/size/name."""
    target = exchange.request.target
    manner = target.split(b"/")[2].decode()
    if manner != "early" and exchange.read_body() not in (b"", body_for(target)):
        exchange.upstream.errors.append(f"another body for {target}")
    if manner == "cut":
        exchange.send(b"HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n" + body_for(target))
        return exchange.connection.close()
    clock.sleep(0.02 * (manner == "late"))
    exchange.reply(body=body_for(target), framing=manner if manner in ("chunked", "close") else "length")


def mixed_connection(port, rng):
    """Sends random requests on one connection, and returns the number of complete responses."""
    with FrameClient(port, stream_window=rng.choice([0, 100, f.WINDOW, 1 << 24])) as client:
        wanted = {}
        for _ in range(rng.randint(1, 20)):
            kind = rng.choice(["plain", "plain", "keyed", "shared"])
            manner = rng.choice(["length", "chunked", "close", "late", "cut", "early"])
            name = "same" if kind == "shared" else rng.getrandbits(60)
            target = f"/{kind}/{manner}/{rng.choice([0, 1, 30, 1000, 5000])}/{name}".encode()
            body = body_for(target) if kind != "shared" and rng.random() < 0.5 else b""
            more = ([("idempotency-key", f"key-{name}")] * (kind == "keyed")
                    + [("content-length", str(len(body)))] * rng.randint(0, 1))
            stream = client.request(target, "GET" if kind == "shared" else "POST", more, end=not body)
            wanted[stream] = target
            if manner == "early":
                # Open the window for the response, because this upstream reads the request body only after it
                # has written its whole response.
                client.send(f.window(stream, 1 << 24))
            gives_up = rng.random() < 0.15
            client.upload(stream, body[:len(body) // 2] if gives_up else body, end=not gives_up)
            if gives_up or rng.random() < 0.1:
                victim = stream if gives_up else rng.choice(list(wanted))
                client.send(f.reset(victim))
                del wanted[victim]
        if rng.random() < 0.3:
            client.send(rng.choice([b"", f.frame(f.DATA), f.frame(f.GOAWAY, 0, bytes(8)),
                                    f.frame(f.HEADERS, client.new_id())]))
            return 0
        client.send(b"".join(f.window(stream, 1 << 24) for stream in wanted))
        for stream, target in wanted.items():
            response = client.response(stream)
            if b"/cut/" in target:
                assert response.status == 502 or (response.reset == f.INTERNAL_ERROR
                                                  and body_for(target).startswith(response.body)), target
            else:
                assert ((response.status, response.ended) == (200, True) and response.body
                        == body_for(target)), f"{target} {response.heads} {response.body[:400]}"
        return len(wanted)


@pytest.mark.slow
def test_a_random_mix_gives_each_stream_its_own_response(rng):
    """Set OUTRIDER_MIX_SECONDS for a longer run."""
    end = clock.now() + float(os.environ.get("OUTRIDER_MIX_SECONDS", 3))

    def run(own):
        whole = 0
        while clock.now() < end or not whole:
            whole += mixed_connection(sidecar.port, own)

    with ScriptedUpstream(mixed_upstream) as upstream, contextlib.ExitStack() as last:
        roomy = plain(upstream) + 'max_memory = "4GiB"\n'  # a long run would fill the default store
        with Sidecar(roomy, workers=2, drain={"timeout": "200ms"}) as sidecar, ThreadPoolExecutor() as pool:
            clients = [pool.submit(run, random.Random(rng.random())) for _ in range(3)]
            while not all(one.done() for one in clients):
                sidecar.inbound = {"max_headers": rng.randint(50, 100)}
                assert sidecar.reload()[0] == 200
                clock.sleep(0.2)
                assert not upstream.errors
                upstream.clear(mixed_upstream)
            for one in clients:
                one.result()
            wait_until_idle(sidecar)
            assert scrape(sidecar).sum("outrider_http2_streams") == 0
            # The process must end cleanly with streams in every state.
            stalled = last.enter_context(FrameClient(sidecar.port, stream_window=10))
            for target in ("/plain/length/1/x", "/plain/length/50000/x"):
                stalled.request(target)
                stalled.request(target, "POST", end=False)
            stalled.barrier()
