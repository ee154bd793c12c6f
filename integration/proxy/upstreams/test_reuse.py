"""Tests which client connections may use an upstream connection (docs/http.md,
"Upstream connection reuse")."""
import contextlib
import http.client
import json
import socket

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.idempotency.keyed import post_on
from harness.leadership.ledger_group import Group, Ledger
from harness.protocols.frames import FrameClient
from harness.protocols.http2_upstream import Http2Upstream
from harness.sidecar import Sidecar, ask, cluster, namespace_or_skip, request_bytes, route, wait_until
from harness.traffic.resilience import Gate, Subject, cluster_of, endpoints, ports, wait_until_idle
from harness.upstream import ScriptedUpstream

STORE = '\n[store.keys]\nkind = "memory"\n'
MODES = {"default": {}, "always": {"reuse": "always"}, "pipelined": {"pipelining": {"trust_order": True}}}


@pytest.fixture(scope="module")
def running():
    one = Subject()
    with one.sidecar:
        yield one


@pytest.fixture
def serve(running):
    yield lambda *arguments, more="", **keys: running.serve(*arguments, more=STORE + more, **keys)
    wait_until_idle(running.sidecar)


def numbered(exchange):
    """Responds with the number of the connection."""
    exchange.read_body()
    exchange.reply(body=b"%d" % exchange.connection.number)


def with_login(exchange):
    """Authenticates connections in two steps, as NTLM does, and responds with the user's name."""
    exchange.read_body()
    connection = exchange.connection
    said = exchange.request.one("authorization") or exchange.request.one("proxy-authorization") or b""
    token = said.partition(b" ")[2]
    if token == b"hello":
        connection.challenged = True
    elif token and getattr(connection, "challenged", False):
        connection.user = token
    user = getattr(connection, "user", None)
    exchange.reply(200 if user else 401, body=user or b"")


def log_in(client, user="alice", scheme="NTLM", field="Authorization"):
    assert ask(client, fields=[(field, f"{scheme} hello")]).status == 401
    assert ask(client, fields=[(field, f"{scheme} {user}")]).body == user.encode()


def open_connections(*apps):
    return [one.number for app in apps for one in app.connections if not one.closed_by_proxy.is_set()]


# ---- one client connection ---------------------------------------------------------------------------------


def test_a_connection_serves_one_client_connection_and_closes_with_it(serve):
    with endpoints(numbered) as (app,):
        sidecar = serve(app.port)
        with sidecar.client() as first:
            with sidecar.client() as second:
                assert [ask(client).body for client in (first, second) * 2] == [b"0", b"1"] * 2
            assert app.wait_for(lambda: open_connections(app) == [0])
        assert app.wait_for(lambda: open_connections(app) == [])


@pytest.mark.parametrize("mode", ["always", "pipelined"])
def test_clients_share_connections_where_the_cluster_says_so(serve, mode):
    with endpoints(numbered) as (app,):
        sidecar = serve(app.port, cluster_keys=MODES[mode])
        assert [sidecar.get(method="POST", body=b"x").body for _ in range(3)] == [b"0"] * 3


@pytest.mark.needs("namespaces")
def test_only_local_clients_share_connections_to_other_hosts():
    namespace = namespace_or_skip(addresses=["192.0.2.1"])
    with contextlib.closing(namespace), namespace.entered():
        with ScriptedUpstream(numbered, host="192.0.2.1") as app:
            with Sidecar(route(cluster="app") + cluster("app", f"192.0.2.1:{app.port}")) as sidecar:
                assert [sidecar.get().body for _ in range(3)] == [b"0"] * 3
                for number in b"1", b"2":
                    client = http.client.HTTPConnection("127.0.0.1", sidecar.port, DEADLINE, ("192.0.2.1", 0))
                    with contextlib.closing(client):
                        for _ in range(2):
                            client.request("GET", "/")
                            assert client.getresponse().read() == number, "remote clients share one"


def test_a_connection_to_a_unix_socket_serves_one_client_connection(serve, tmp_path):
    with socket.create_server(str(tmp_path / "app"), family=socket.AF_UNIX) as listening:
        listening.settimeout(DEADLINE)
        sidecar = serve(f"unix:{tmp_path}/app")
        with sidecar.client() as client:
            client.send(request_bytes())
            upstream = listening.accept()[0]
            upstream.settimeout(DEADLINE)
            upstream.recv(4096)
            upstream.sendall(b"HTTP/1.1 204 No Content\r\n\r\n")
            assert client.response().status == 204
        with upstream:
            assert upstream.recv(1) == b""


def test_the_streams_of_an_http2_client_use_only_its_own_connections(serve):
    gate = Gate(numbered)
    with endpoints(gate) as (app,):
        sidecar = serve(app.port)
        with FrameClient(sidecar.port) as client:
            streams = [client.request() for _ in range(3)]
            wait_until(lambda: gate.waiting == 3)
            gate.open()
            own = {bytes(client.response(stream).body) for stream in streams}
            assert sidecar.get().body not in own
            assert bytes(client.get().body) in own
        assert app.wait_for(lambda: open_connections(app) == [])


def test_a_reload_keeps_own_connections_and_hands_out_no_shared_one(serve):
    with endpoints(numbered) as (app,):
        sidecar = serve(app.port, cluster_keys={"reuse": "always"})
        with sidecar.client() as client:
            assert ask(client).body == b"0"
            serve(app.port)
            assert ask(client).body == b"1"
            serve(app.port, timeout="1m")
            assert ask(client).body == b"1"
            serve(app.port, cluster_keys={"reuse": "always"})
            assert sidecar.get().body == b"0"


def test_at_the_limit_the_longest_idle_connection_is_evicted(serve):
    with endpoints(numbered) as (app,):
        sidecar = serve(app.port, cluster_keys={"limits": {"max_connections": 2}})
        with sidecar.client() as first, sidecar.client() as second, sidecar.client() as third:
            assert [ask(client).body for client in (first, second, third, second)] == [b"0", b"1", b"2", b"1"]
            assert app.wait_for(lambda: open_connections(app) == [1, 2])


def test_a_waiting_request_does_not_inherit_the_connection_that_becomes_free(serve):
    gate = Gate(numbered)
    with endpoints(gate) as (app,):
        sidecar = serve(app.port, cluster_keys={"limits": {"max_connections": 1}})
        with sidecar.client() as first, sidecar.client() as second:
            first.send(request_bytes())
            wait_until(lambda: gate.waiting == 1)
            second.send(request_bytes())
            wait_until(lambda: cluster_of(sidecar)["pending"] == 1)
            gate.open()
            assert [first.response().body, second.response().body] == [b"0", b"1"]


def let_connections_age(sidecar):
    """Waits until the sidecar's connections are too old for requests with idempotency keys. The age limit is
    one second."""
    assert sidecar.get("/later").status == 200


LATER = route("later", match={"path": "/later"}, respond={"body": "x"},
              fault={"delay": "1100ms"})


@pytest.mark.parametrize("mode", ["default", "always"])
def test_a_connection_that_is_too_old_for_a_key_is_closed(serve, mode):
    with endpoints(numbered) as (app,):
        sidecar = serve(app.port, match={"path": "/"}, idempotency={"store": "keys"}, more=LATER,
                        cluster_keys=MODES[mode])
        with sidecar.client() as client:
            assert ask(client).body == b"0"
            let_connections_age(sidecar)
            assert post_on(client, f"old-{mode}").body == b"1"
            assert app.wait_for(lambda: open_connections(app) == [1])


def test_the_connection_of_a_request_that_outlives_its_client_closes_after_the_response(serve):
    gate = Gate(numbered)
    with endpoints(gate) as (app,):
        sidecar = serve(app.port, idempotency={"store": "keys"})
        with sidecar.client() as client:
            client.send(request_bytes(method="POST", body=b"1", fields=[("Idempotency-Key", "orphan")]))
            wait_until(lambda: gate.waiting == 1)
            client.reset()
        wait_until(lambda: sidecar.json("/server_info")["connections"] == 0)
        gate.open()
        assert app.wait_for(lambda: open_connections(app) == [])
        with sidecar.client() as client:
            assert post_on(client, "orphan").one("idempotent-replayed") == b"true"


# ---- NTLM and Negotiate ------------------------------------------------------------------------------------


@pytest.mark.parametrize("mode", MODES)
@pytest.mark.parametrize("field, scheme", [("Authorization", "NTLM"), ("authorization", "negotiate"),
                                           ("Proxy-Authorization", "NTLM")])
def test_authenticated_connection_serves_only_its_own_client(serve, mode, field, scheme):
    with endpoints(with_login, with_login) as apps:
        sidecar = serve(*ports(apps), cluster_keys=MODES[mode])
        with sidecar.client() as alice:
            assert ask(alice).status == 401
            log_in(alice, scheme=scheme, field=field)
            for _ in range(10):
                assert (sidecar.get().status, ask(alice).body) == (401, b"alice")
        (tied,) = [one for app in apps for one in app.connections if hasattr(one, "user")]
        assert tied.closed_by_proxy.wait(DEADLINE)


def test_a_login_stays_with_one_of_several_weighted_clusters():
    with endpoints(with_login, with_login) as (a, b):
        split = route(clusters=[{"name": "a", "weight": 1}, {"name": "b", "weight": 1}])
        body = split + cluster("a", a.port) + cluster("b", b.port)
        with Sidecar(body) as sidecar, sidecar.client() as alice:
            log_in(alice)
            assert {ask(alice).body for _ in range(20)} == {b"alice"}


def test_pinned_requests_are_not_batched(serve):
    with endpoints(with_login) as (app,):
        sidecar = serve(app.port, match={"path": "/"}, batch={"format": "json-array", "path": "/bulk"})
        with sidecar.client() as alice:
            log_in(alice)
            response = ask(alice, "/", method="POST", body=json.dumps({}).encode(),
                           fields=[("Content-Type", "application/json")])
        assert (response.body, app.requests[-1].target) == (b"alice", b"/")


def test_the_pinned_connection_is_the_credential_of_a_key_at_any_age(serve):
    with endpoints(with_login) as (app,):
        sidecar = serve(app.port, match={"path": "/"}, idempotency={"store": "keys"}, more=LATER)
        with sidecar.client() as alice, sidecar.client() as bob, sidecar.client() as untrusted:
            log_in(alice)
            log_in(bob, "bob")
            let_connections_age(sidecar)
            assert post_on(alice, "tied").body == b"alice"
            assert post_on(alice, "tied").one("idempotent-replayed") == b"true"
            assert b"alice" not in post_on(bob, "tied").body + post_on(untrusted, "tied").body


@pytest.mark.parametrize("protocol", ["http1", "http2"])
def test_pinning_passes_through_two_sidecars(serve, protocol):
    with endpoints(with_login) as (app,):
        inner = serve(app.port)
        body = route(cluster="inner") + cluster("inner", inner.port, protocol=protocol, reuse="always")
        with Sidecar(body) as outer:
            with outer.client() as alice:
                assert outer.get().status == 401
                log_in(alice)
                for _ in range(3):
                    assert (outer.get().status, ask(alice).body) == (401, b"alice")
            (tied,) = [one for one in app.connections if hasattr(one, "user")]
            assert tied.closed_by_proxy.wait(DEADLINE)


@pytest.mark.parametrize("method, body", [("POST", b"1"), ("GET", None)])
def test_pipelined_requests_of_a_pinned_client_all_use_its_login(serve, method, body):
    with endpoints(with_login) as (app,), serve(app.port).client() as alice:
        log_in(alice)
        alice.send(request_bytes(method=method, body=body) * 5)
        assert [alice.response().body for _ in range(5)] == [b"alice"] * 5
        assert len(app.connections) == 1


def test_a_response_to_a_pinned_request_is_not_retried(serve):
    def script(exchange):
        exchange.reply(503, body=b"busy") if exchange.request.target == b"/busy" else with_login(exchange)

    with endpoints(script) as (app,), serve(app.port, retry={"on": ["503"]}).client() as alice:
        log_in(alice)
        assert [ask(alice, "/busy").body, ask(alice).body] == [b"busy", b"alice"]
        assert len(app.connections) == 1


def test_idle_connections_of_other_clients_do_not_evict_a_login():
    few_files = ["sh", "-c", 'ulimit -n 300 && exec "$@"', "sh"]
    with endpoints(with_login) as (app,), contextlib.ExitStack() as stack:
        body = route(cluster="app") + cluster("app", app.port)
        sidecar = stack.enter_context(Sidecar(body, prefix=few_files))
        alice = stack.enter_context(sidecar.client())
        log_in(alice)
        for _ in range(100):
            assert ask(stack.enter_context(sidecar.client())).status == 401
        assert app.wait_for(lambda: 1 not in open_connections(app))
        assert ask(alice).body == b"alice"
        # If authenticated connections alone reach the limit, an unauthenticated client's connection closes as
        # soon as it is idle.
        for _ in range(50):
            log_in(stack.enter_context(sidecar.client()), "bob")
        assert ask(alice).status == ask(stack.enter_context(sidecar.client())).status == 401


ONE_HTTP2_CONNECTION = {"protocol": "http2", "limits": {"max_connections": 1}}
NTLM = ("Authorization", "NTLM x")


def test_a_pinned_http2_connection_counts_until_it_is_gone(serve):
    with Http2Upstream(lambda stream: None) as app:
        sidecar = serve(app.port, cluster_keys=ONE_HTTP2_CONNECTION, idempotency={"store": "keys"})
        for n in range(3):
            with sidecar.client() as client:
                key = ("Idempotency-Key", f"counts-{n}")
                client.send(request_bytes(method="POST", body=b"1", fields=[NTLM, key]))
                wait_until(lambda: app.streams and len(app.streams) + cluster_of(sidecar)["pending"] == n + 1)
                client.reset()
            wait_until(lambda: sidecar.json("/server_info")["connections"] == 0)
        assert (len(app.connections), cluster_of(sidecar)["pending"]) == (1, 2)
        for n in range(3):
            wait_until(lambda: len(app.streams) == n + 1 and app.streams[n].ended_by is not None)
            app.streams[n].reply()


def test_hanging_pinned_requests_do_not_block_the_shared_http2_connection(serve):
    with Http2Upstream(lambda stream: None if stream.path == "/hang" else stream.reply()) as app:
        sidecar = serve(app.port, cluster_keys=ONE_HTTP2_CONNECTION)
        with sidecar.client() as first, sidecar.client() as second:
            first.send(request_bytes("/hang", fields=[NTLM]))
            wait_until(lambda: app.streams)
            second.send(request_bytes(fields=[NTLM]))
            wait_until(lambda: cluster_of(sidecar)["pending"] == 1)
            assert [sidecar.get().status for _ in range(3)] == [200] * 3
            assert len(app.connections) == 2
            app.streams[0].reply()
            assert [first.response().status, second.response().status] == [200, 200]


class LedgerWithLogin(Ledger):
    def serve(self, exchange):
        script = {b"/": with_login, b"/number": numbered}.get(exchange.request.target, super().serve)
        script(exchange)


def test_requests_that_a_follower_forwards_share_no_connection_to_the_service():
    with Group(kind=LedgerWithLogin) as group:
        leader = group.leader()
        follower = next(one for one in group.sidecars if one is not leader)
        wait_until(lambda: follower.get("/number").status == 200)
        assert len({follower.get("/number").body for _ in range(6)}) == 6
        with follower.client() as alice:
            log_in(alice)
            for _ in range(4):
                assert (follower.get().status, ask(alice).body) == (401, b"alice")


@pytest.mark.parametrize("method, size, fields, connections", [
    ("POST", 1, [], 2), ("PUT", 200_000, [], 2), ("PUT", 1, [], 1),
    ("POST", 1, [("Authorization", "NTLM TlRMTVNTUAABAAAA")], 1)])
def test_only_a_request_that_can_be_resent_takes_a_long_idle_connection(serve, method, size, fields,
                                                                        connections):
    with ScriptedUpstream() as app, serve(app.port).client() as client, contextlib.ExitStack() as stack:
        if not fields:  # a request with a login waits for a timer, so it needs a running clock
            stack.enter_context(clock.stopped())
        for idle, expected in (0, 1), (0.9, 1), (1.1, connections):
            clock.advance(idle)
            assert ask(client, fields=fields, method=method, body=b"x" * size).status == 200
            assert len(app.connections) == expected


def test_an_offered_upgrade_to_tls_costs_no_connection(serve):
    with ScriptedUpstream() as app, serve(app.port).client() as client:
        for _ in range(3):
            assert ask(client, fields=[("Upgrade", "TLS/1.2"), ("Connection", "Upgrade")]).status == 200
        assert len(app.connections) == 1 and app.heads[-1].one("upgrade") is None
