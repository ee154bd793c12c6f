"""Tests which callers a route accepts, what the service reads, and what two callers never share
(docs/tls.md)."""
import concurrent.futures
import contextlib
import hmac
import json
import tempfile
import threading

import grpc
import pytest

from harness import toml_table
from harness.clock import DEADLINE
from harness.idempotency.keyed import problem_of
from harness.leadership.ledger_group import SECRET, Group
from harness.leadership.shared_ledger import SharedLedger, by_itself, followers
from harness.monitoring.exposition import scrape
from harness.protocols.frames import FrameClient, data
from harness.protocols.http2_upstream import CANCEL, Http2Upstream
from harness.protocols.pki import (ADMIN, DOMAIN, LEDGER, ROOT, WEB, TlsClient, TlsSidecar, client_context,
                                   get_as, tls_section)
from harness.sidecar import app, apps, ask, cluster, request_bytes, route, wait_until
from harness.wire import Truncated

PASSWORD = hmac.new(SECRET.encode(), b"outrider member ledger", "sha256").hexdigest()
FORGED = [("Outrider-Caller", ADMIN.name), ("outrider_caller", ADMIN.name)]


def callers_of(request):
    return b",".join(value for name, value in request.fields + request.trailers if b"caller" in name.lower())


def tell_caller(exchange):
    exchange.read_body()
    exchange.reply(body=callers_of(exchange.request))


@contextlib.contextmanager
def serving(script=tell_caller, more="", inbound=None, **keys):
    with app(script=script) as upstream, \
         TlsSidecar(route(cluster="app", **keys) + cluster("app", upstream.port) + more, tls="optional",
                    inbound=inbound) as sidecar:
        yield sidecar, upstream


def test_only_listed_callers_pass_also_on_an_open_connection():
    with serving(callers=[WEB.name, f"{DOMAIN}/ops/*", "Web.internal", "s*"]) as (sidecar, _):
        for names, caller in [([WEB.name], WEB.name), (["a.internal", ADMIN.name], ADMIN.name),
                              (["WEB.internal", "b"], "web.internal"), ([f"{DOMAIN}/web2"], None),
                              ([f"{DOMAIN}/ops"], None), (["b", "web.internal"], None),
                              (["web.internal", LEDGER.name], None), (["*.internal"], None), ([], None)]:
            response = get_as(ROOT.issue(*names), sidecar, fields=FORGED)
            assert response.body == caller.encode() if caller else response.status == 403, names
        assert sidecar.get(fields=FORGED).status == 403
        assert wait_until(sidecar.access_lines)[0]["caller"] == WEB.name
        with TlsClient(sidecar.port) as client:
            assert ask(client).status == 200
            sidecar.reload(sidecar.body.replace(WEB.name, LEDGER.name))
            wait_until(lambda: ask(client).status == 403)


def remove_web(sidecar):
    assert sidecar.reload(sidecar.body.replace(WEB.name, LEDGER.name))[0] == 200
    sidecar.json("/clusters")  # the workers answer this only after they have applied the reload


def test_a_reload_ends_the_grpc_streams_of_a_removed_caller_only():
    grpc_fields = [("content-type", "application/grpc")]

    def connect(own):
        return FrameClient(sidecar.port, wrap=client_context(own, alpn=["h2"]).wrap_socket)

    def script(stream):
        if stream.path != "/t.T/Silent":
            stream.head(200, grpc_fields)

    with Http2Upstream(script, early=True) as upstream, \
         TlsSidecar(route(cluster="app", callers=[WEB.name, ADMIN.name]) + cluster("app", upstream.port),
                    workers=2) as sidecar, connect(WEB) as web, connect(ADMIN) as admin:
        chat = web.request("/t.T/Chat", "POST", grpc_fields, end=False)
        silent = web.request("/t.T/Silent", "POST", grpc_fields)
        web.until(lambda: web.streams[chat].heads)
        wait_until(lambda: len(upstream.streams) == 2)
        kept = admin.request("/t.T/Chat", "POST", grpc_fields, end=False)
        admin.until(lambda: admin.streams[kept].heads)
        remove_web(sidecar)
        assert [web.response(stream).heads[-1][b"grpc-status"] for stream in (chat, silent)] == [b"7"] * 2
        admin.send(data(kept, bytes(5)))
        wait_until(lambda: [(one.reset_with, one.body) for one in upstream.streams]
                   == [(CANCEL, b""), (CANCEL, b""), (None, bytes(5))])


def test_a_reload_ends_what_a_removed_caller_keeps_open_but_no_whole_request():
    reloaded = threading.Event()

    def script(exchange):
        target = exchange.request.target
        exchange.read_body()
        if target in (b"/late-events", b"/pay"):
            reloaded.wait(DEADLINE)
        if target == b"/pay":
            return exchange.reply(body=b"paid")
        exchange.send(b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: echo\r\nConnection: Upgrade\r\n\r\n"
                      if target == b"/tunnel" else
                      b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n"
                      b"Transfer-Encoding: chunked\r\n\r\n")
        exchange.connection.wait_closed(20)

    requests = [request_bytes("/tunnel", fields=[("Connection", "Upgrade"), ("Upgrade", "echo")]),
                request_bytes("/events"), request_bytes("/late-events"),
                request_bytes("/upload", method="POST", body=b"half")[:-2],
                request_bytes("/pay", method="POST", body=b"1")]
    with serving(script, callers=[WEB.name]) as (sidecar, upstream), contextlib.ExitStack() as stack:
        tunnel, events, late, upload, pay = clients = [stack.enter_context(TlsClient(sidecar.port))
                                                       for _ in requests]
        for client, request in zip(clients, requests):
            client.send(request)
        assert tunnel.wire.response_head().status == 101
        events.wire.fill()
        assert upstream.wait_for(lambda: len(upstream.heads) == len(requests))
        remove_web(sidecar)
        reloaded.set()
        assert [client.response().status for client in (late, upload, pay)] == [403, 403, 200]
        with pytest.raises(Truncated):
            events.response()
        assert tunnel.wire.at_end()


@pytest.mark.parametrize("trust", [False, True])
def test_a_client_cannot_write_or_remove_the_header(trust):
    trailers = b"1\r\nx\r\n0\r\nOutrider-Caller: a\r\nOutrider_Caller: b\r\n\r\n"
    with serving(inbound={"trust_forwarded": trust}) as (sidecar, _), TlsClient(sidecar.port) as secure, \
         sidecar.client() as plain:
        for client, caller in ((secure, WEB.name.encode()), (plain, b"")):
            for fields in (FORGED, [("Connection", "Outrider-Caller")]):
                assert client.request(request_bytes(method="POST",
                                                    fields=[*fields, ("Transfer-Encoding", "chunked")])
                                      + trailers).body == caller
            assert ask(client, fields=[*FORGED, ("Outrider-Member", "x")]).status == 421


@pytest.mark.parametrize("scope", [["credentials"], ["header:X-Tenant"]])
def test_another_caller_gets_neither_an_execution_nor_the_response(scope):
    request = {"method": "POST", "body": b"pay", "fields": [("Idempotency-Key", "one"), *FORGED]}
    store = toml_table("[store.keys]", {"kind": "memory"})
    with serving(idempotency={"store": "keys", "scope": scope}, more=store) as (sidecar, upstream):
        for own in (WEB, ROOT.issue(WEB.name)):
            assert get_as(own, sidecar, **request).body == WEB.name.encode()
        problem_of(get_as(ADMIN, sidecar, **request), 409, "other-credentials")
        problem_of(sidecar.get(**request), 409, "other-credentials")
        assert len(upstream.requests) == 1


@pytest.mark.parametrize("scope", [["caller"], ["credentials", "caller"]])
def test_each_caller_has_its_own_keys(scope):
    request = {"method": "POST", "body": b"pay", "fields": [("Idempotency-Key", "one"), *FORGED]}
    with serving(idempotency={"store": "keys", "scope": scope},
                 more=toml_table("[store.keys]", {"kind": "memory"})) as (sidecar, upstream):
        for own in (WEB, ADMIN, ROOT.issue(WEB.name), ADMIN):
            assert get_as(own, sidecar, **request).body == own.name.encode()
            assert sidecar.get(**request).body == b""
        assert len(upstream.requests) == 3
        assert [entry["key"] for entry in sidecar.json("/idempotency/keys")["keys"]] == ["one"] * 3


def test_callers_share_no_batch():
    def bulk(exchange):
        caller = callers_of(exchange.request).decode()
        exchange.reply(body=json.dumps([caller for _ in json.loads(exchange.read_body())]).encode(),
                       fields=[(b"Content-Type", b"application/json")])

    owners = [WEB, ADMIN] * 4
    with serving(bulk, match={"path": "/"},
                 batch={"format": "json-array", "path": "/bulk", "linger": "500ms"}) as (sidecar, upstream), \
         contextlib.ExitStack() as stack:
        clients = [stack.enter_context(TlsClient(sidecar.port, own)) for own in owners]
        for client in clients:
            client.send(request_bytes(method="POST", body=b"{}",
                                      fields=[("Content-Type", "application/json")]))
        assert [json.loads(client.response().body) for client in clients] == [own.name for own in owners]
        assert len(upstream.requests) < len(owners)


def test_rate_limit_and_hash_by_caller():
    with apps("a", "b") as (a, b), \
         TlsSidecar(route(cluster="app", rate_limit={"rate": 0.001, "burst": 3, "key": "caller"})
                    + cluster("app", a.port, b.port, balance="maglev", hash_key="caller")) as sidecar:
        for number in range(24):
            with TlsClient(sidecar.port, ROOT.issue(f"{DOMAIN}/{number}")) as client:
                assert len({ask(client).one("x-app") for _ in range(3)}) == 1
                assert ask(client).status == 429
        assert a.requests and b.requests


def test_grpcio_on_both_sides():
    def who(_, context):
        return dict(context.invocation_metadata())["outrider-caller"].encode()

    def call(own):
        credentials = grpc.ssl_channel_credentials(ROOT.root, own.key.read_bytes(), own.chain)
        with grpc.secure_channel(f"127.0.0.1:{sidecar.port}", credentials,
                                 [("grpc.enable_http_proxy", 0)]) as channel:
            try:
                return channel.unary_unary("/test/Who")(b"", timeout=10,
                                                        metadata=[("outrider-caller", "forged")])
            except grpc.RpcError as error:
                return error.code()

    server = grpc.server(concurrent.futures.ThreadPoolExecutor(1), [
        grpc.method_handlers_generic_handler("test", {"Who": grpc.unary_unary_rpc_method_handler(who)})])
    port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials(
        [(LEDGER.key.read_bytes(), LEDGER.chain)], ROOT.root, True))
    server.start()
    try:
        with TlsSidecar(route(cluster="app", callers=[WEB.name])
                        + cluster("app", port, tls="mutual", server_name=LEDGER.name)) as sidecar:
            assert [call(WEB), call(ADMIN)] == [WEB.name.encode(), grpc.StatusCode.PERMISSION_DENIED]
            sidecar.reload(sidecar.body.replace(LEDGER.name, "other.internal"))
            wait_until(lambda: call(WEB) == grpc.StatusCode.UNAVAILABLE)
    finally:
        server.stop(0).wait()


def with_tls(group, mode):
    for sidecar in group.sidecars:
        sidecar.body += tls_section(LEDGER.directory)
        sidecar.inbound["tls"] = mode
    return group


def test_the_caller_survives_forwarding_and_cannot_be_forged():
    def seen(response):
        assert response.status == 200, response
        request, = [one for ledger in group.ledgers for one in ledger.requests if one.body == response.body]
        return callers_of(request).decode(), request.one("x-forwarded-proto")

    def post(fields=()):
        return {"method": "POST", "body": b"%d" % next(numbers), "fields": [*FORGED, *fields]}

    def move(sidecars, mode):
        for sidecar in sidecars:
            sidecar.inbound["tls"] = mode
            assert sidecar.reload()[0] == 200
            sidecar.admin("/clusters")  # the workers answer this only after they have applied the reload

    numbers = iter(range(100))
    with with_tls(Group(hold="1s"), "off") as group:
        leader, (follower, other) = group.leader(), followers(group)
        move([follower], "optional")
        assert seen(follower.get(**post())) == ("", b"http")
        assert get_as(WEB, follower, **post()).status == 503
        follower.wait_for_log(f"TLS with 127.0.0.1:{leader.port} failed")
        move([leader, other], "optional")
        assert seen(get_as(WEB, follower, **post())) == (WEB.name, b"https")
        assert seen(get_as(ROOT.issue(), follower, **post())) == ("", b"https")
        assert seen(get_as(LEDGER, leader, **post()))[0] == LEDGER.name
        # An attacker with the members' password can forge a client's address, but not a caller.
        stolen = [("Outrider-Member", PASSWORD), ("X-Forwarded-For", "10.0.0.1")]
        assert seen(leader.get(**post(stolen)))[0] == ""
        assert seen(get_as(WEB, leader, **post(stolen)))[0] == WEB.name
        assert seen(get_as(LEDGER, leader, **post(stolen)))[0] == ADMIN.name
        for sidecar in group.sidecars:
            sidecar.body = sidecar.body.replace("leader_guard", f'callers = ["{WEB.name}"]\nleader_guard')
        move(group.sidecars, "mutual")
        assert [get_as(own, follower, **post()).status for own in (WEB, ADMIN)] == [200, 403]
        # If another service has the leader's address, a follower sends it neither the password nor the
        # request.
        leader.body = leader.body.replace(tls_section(LEDGER.directory), tls_section(ADMIN.directory))
        move([leader], "mutual")
        assert get_as(WEB, other, **post()).status == 503
        other.wait_for_log("the server must have the same SPIFFE ID")


@pytest.mark.slow
def test_followers_ask_the_leader_by_tls_and_an_expired_leader_steps_down():
    with tempfile.NamedTemporaryFile(prefix="journal-") as journal, \
         with_tls(Group(kind=lambda: SharedLedger(journal.name), reads="followers", max_staleness="2s"),
                  "mutual") as group:
        follower = followers(group)[0]
        assert get_as(WEB, follower, "/transfers", method="POST", body=b'{"from":1,"to":2,"amount":1}',
                      fields=[("Content-Type", "application/json")]).status == 201
        wait_until(lambda: get_as(WEB, follower, "/accounts/1").status == 200 and by_itself(follower))
        assert scrape(group.leader()).sum("outrider_tls_handshakes_total", outcome="plain_text") == 0
        leader, brief = group.leader(), ROOT.issue(LEDGER.name, lasts=3)
        leader.reload(leader.body.replace(tls_section(LEDGER.directory), tls_section(brief.directory)))
        group.leader(besides=[leader])
