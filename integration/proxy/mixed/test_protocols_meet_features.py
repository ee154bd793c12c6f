"""Tests TLS, HTTP/2 and gRPC in pairwise combination with other features."""
import json
import signal

import pytest

from harness.idempotency.keyed import StoreKind
from harness.leadership.ledger_group import Group
from harness.protocols.grpc_calls import Hangs, Talk
from harness.protocols.grpc_peers import GrpcServer, begin, call, channel, result
from harness.protocols.http2_upstream import CANCEL, Http2Upstream
from harness.protocols.pki import LEDGER, WEB, TlsSidecar
from harness.sidecar import Sidecar, app, cluster, request_bytes, route, wait_until
from harness.traffic.resilience import wait_until_idle


def grpc_group(**keys):
    group = Group(kind=GrpcServer, **keys)
    for sidecar in group.sidecars:
        sidecar.body = (sidecar.body.partition("[[cluster]]")[0]
                        + cluster("app", sidecar.ledger.port, health={"kind": "grpc", "timeout": "2s"}))
    return group


@pytest.mark.slow
def test_a_forwarded_stream_ends_when_its_frozen_leader_is_replaced():
    with grpc_group(hold="15s") as group:
        leader = group.leader()
        with channel(next(one for one in group.sidecars if one is not leader).port) as through:
            (talk := Talk(through)).say(b"a")
            leader.signal(signal.SIGSTOP)
            got = result(talk.call)
            leader.signal(signal.SIGCONT)
            talk.end()
        assert got.code == 14


@pytest.mark.slow
def test_follower_lets_a_client_retry_a_keyed_call_after_the_leader_dies():
    with StoreKind("redis") as store:
        group = grpc_group(hold="15s")
        for sidecar in group.sidecars:
            sidecar.body = sidecar.body.replace("leader_guard", 'idempotency = { store = "keys", '
                                                'namespace = "g", in_flight = "conflict" }\nleader_guard')
            sidecar.body += store.table()
        with group:
            leader = group.leader()
            follower = next(one for one in group.sidecars if one is not leader)
            assert call(follower, idempotency_key="done").code == 0
            leader.ledger.scripts = [Hangs()]
            with channel(follower.port) as through:
                running = [begin(through, idempotency_key="lost"), begin(through)]
                wait_until(lambda: len(leader.ledger.calls) == 3)
                leader.kill()
                codes = [result(one).code for one in running]
            assert call(follower, idempotency_key="done").head["idempotent-replayed"] == "true"
            assert call(follower, idempotency_key="lost").code in (9, 10)  # unknown, or still in flight
            assert (codes, sum(len(ledger.calls) for ledger in group.ledgers)) == ([14, 14], 3)


@pytest.mark.slow
def test_the_end_of_a_lease_drops_a_body_that_waits_for_its_window():
    group = Group()
    with Http2Upstream() as upstream:
        for sidecar in group.sidecars:
            sidecar.body = (sidecar.body.partition("[[cluster]]")[0]
                            + cluster("app", upstream.port, protocol="http2", health={"kind": "tcp"}))
        with group, (leader := group.leader()).client() as client:
            client.send(request_bytes("/no-window", method="POST", body=bytes(70_000)))
            stream, = wait_until(lambda: upstream.streams)
            for follower in set(group.sidecars) - {leader}:
                follower.kill()
            assert client.response().status == 502
            assert wait_until(lambda: stream.reset_with) == CANCEL and len(stream.body) < 70_000


@pytest.mark.slow
def test_a_transfer_ends_streams():
    with grpc_group() as group:
        leader = group.leader()
        with channel(next(one for one in group.sidecars if one is not leader).port) as through:
            (talk := Talk(through)).say(b"a")
            leader.admin("/leader/ledger/transfer", "POST")
            assert result(talk.call).code == 14
            talk.end()
        assert call(group.leader(besides=[leader])).code == 0


@pytest.mark.parametrize("tls", ["off", "mutual"])
def test_calls_pages_and_tunnels_share_an_http2_cluster_on_a_unix_socket(tmp_path, tls):
    def serve(exchange):
        if not exchange.request.all("upgrade"):
            return exchange.reply(body=b"page")
        sock = exchange.connection.sock
        sock.sendall(b"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
        while data := sock.recv(100):
            sock.sendall(data)

    address = f"unix:{tmp_path}/s"
    secure = {"tls": tls, "server_name": LEDGER.name} if tls != "off" else {}
    with GrpcServer() as server, app(script=serve) as pages, \
         TlsSidecar(route("calls", match={"path_prefix": "/t.T"}, cluster="calls")
                    + route(cluster="pages") + cluster("calls", server.port) + cluster("pages", pages.port),
                    tls=tls, inbound={"listen": address}, workers=2), \
         TlsSidecar(route(cluster="far") + cluster("far", address, protocol="http2",
                                                   health={"path": "/", "timeout": "2s"}, **secure),
                    own=WEB, tls="off") as near, near.client() as client, channel(near.port) as through:
        assert near.get().body == b"page"
        (talk := Talk(through)).say(b"x" * 500_000)
        client.send(request_bytes(fields=[("Connection", "Upgrade"), ("Upgrade", "websocket")]))
        assert client.sock.recv(4096).startswith(b"HTTP/1.1 101")
        renamed = near.body.replace(LEDGER.name, "ledger.internal") if secure else near.body
        assert near.reload(renamed.replace('"http2"', '"http1"'))[0] == 200
        assert near.get().body == b"page"
        talk.say(b"after")
        client.send(b"a")
        assert (client.sock.recv(1), talk.end().code) == (b"a", 0)


@pytest.mark.parametrize("keys", [{"match": {"path": "/t.T/Talk"},
                                   "batch": {"format": "json-array", "path": "/bulk"}},
                                  {"safe": True}, {"fault": {"delay": "10ms"}}],
                         ids=str)
def test_streams_pass_through_routes_meant_for_buffered_requests(keys):
    with GrpcServer() as server, \
         Sidecar(route(cluster="app", **keys)
                 + cluster("app", server.port, pipelining={"trust_order": True})) as sidecar:
        with channel(sidecar.port) as through:
            talk = Talk(through)
            for message in (b"a", b"b" * 300_000):
                talk.say(message)
            assert talk.end().code == 0
        wait_until_idle(sidecar)


def test_batch_is_sent_over_http2():
    with Http2Upstream(lambda stream: stream.reply(stream.body)) as upstream, \
         Sidecar(route(cluster="app", match={"path": "/"}, batch={"format": "json-array", "path": "/bulk"})
                 + cluster("app", upstream.port, protocol="http2")) as sidecar:
        assert json.loads(sidecar.get(method="POST", body=b'{"a":1}',
                                      fields=[("Content-Type", "application/json")]).body) == {"a": 1}
        assert upstream.streams[0].path == "/bulk"
