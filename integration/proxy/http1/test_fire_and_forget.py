"""Clients that send a whole request and close (docs/http.md, "Client disconnects")."""
import json

import pytest

from harness import free_port
from harness.idempotency.keyed import StoreKind
from harness.leadership.ledger_group import Group
from harness.protocols import frames as f
from harness.protocols.http2_upstream import CANCEL, Http2Upstream
from harness.protocols.pki import TlsClient, TlsSidecar
from harness.sidecar import Sidecar, cluster, request_bytes, route, wait_until
from harness.traffic.resilience import (Gate, Subject, cluster_of, echo, endpoints, flags_of, silent,
                                        wait_until_idle)
from harness.upstream import ScriptedUpstream

STORE = '\n[store.keys]\nkind = "memory"\n'
HOLD = {"limits": {"hold": "1m"}}
# After a client closes, the sidecar waits one second for the client, and then one second for the upstream.
# This route responds after both of those grace periods, so a test can use it to wait them out.
LATER = route("later", match={"path": "/later"}, respond={"body": "x"},
              fault={"delay": "2200ms"})
JSON = ("Content-Type", "application/json")


@pytest.fixture(scope="module")
def running():
    one = Subject()
    with one.sidecar:
        yield one


@pytest.fixture
def serve(running):
    yield lambda *arguments, more="", **keys: running.serve(*arguments, more=STORE + more, **keys)
    wait_until(lambda: info(running.sidecar, "in_flight") == 0, 20, "the end of all requests")
    wait_until_idle(running.sidecar)


def info(sidecar, name):
    return sidecar.json("/server_info")[name]


def job(target="/job", body=b"[1]", fields=()):
    return request_bytes(target, method="POST", body=body, fields=fields)


def fire(sidecar, request):
    with sidecar.client() as client:
        client.send(request)


def fire_http2(sidecar, fields=()):
    with f.FrameClient(sidecar.port) as client:
        client.send(f.headers(1, f.head("/job", "POST", fields), end=False) + f.data(1, b"[1]", end=True))


@pytest.mark.parametrize("kind", ["plain", "keyed", "batched"])
def test_every_whole_request_is_delivered(serve, kind):
    settings = {"keyed": {"idempotency": {"store": "keys"}},
                "batched": {"match": {"path": "/job"},
                            "batch": {"format": "json-array", "path": "/bulk", "linger": "50ms"}}}
    with endpoints(echo) as (app,):
        sidecar = serve(app.port, **settings.get(kind, {}))
        for n in range(40):
            key = [("Idempotency-Key", f"job-{n}")] if kind == "keyed" else []
            fire(sidecar, job(fields=[JSON, *key]))
        assert app.wait_for(lambda: sum(len(json.loads(one.body)) for one in app.requests) == 40)


def test_a_client_that_still_reads_gets_the_response(serve):
    with endpoints(echo) as (app,), serve(app.port).client() as client:
        client.send(job())
        client.half_close()
        assert client.response().body == b"[1]"


@pytest.mark.parametrize("how", ["http1", "http2"])
def test_a_request_is_delivered_although_connecting_outlasts_the_client(serve, how):
    with Http2Upstream(lambda stream: None) as app:
        app.settings_allowed.clear()
        sidecar = serve(app.port, cluster_keys={"protocol": "http2", "connect_timeout": "1m"})
        fire(sidecar, job()) if how == "http1" else fire_http2(sidecar)
        wait_until(lambda: app.connections and info(sidecar, "connections") == 0)
        app.settings_allowed.set()
        # No client is waiting for the response, so the request is canceled once it has been delivered.
        wait_until(lambda: app.streams and app.streams[0].reset_with == CANCEL)
        assert app.streams[0].body == b"[1]"


def test_a_reset_stream_is_not_delivered(serve):
    with Http2Upstream() as app:
        app.settings_allowed.clear()
        sidecar = serve(app.port, cluster_keys={"protocol": "http2", "connect_timeout": "1m"})
        with f.FrameClient(sidecar.port) as client:
            stream = client.request("/cancelled", "POST")
            client.barrier()
            client.send(f.reset(stream))
            client.barrier()
            app.settings_allowed.set()
            assert client.get("/next").status == 200
        assert [one.path for one in app.streams] == ["/next"]


@pytest.mark.parametrize("size", [2_000, 50_000])
def test_a_body_that_the_upstream_reads_late_arrives_whole(serve, size):
    with Http2Upstream(settings={f.INITIAL_WINDOW_SIZE: 0}) as app:
        sidecar = serve(app.port, match={"path": "/late"}, cluster_keys={"protocol": "http2"}, more=LATER)
        fire(sidecar, job("/late", bytes(size)))
        wait_until(lambda: app.streams)
        assert sidecar.get("/later").status == 200
        app.connections[0].send(f.window(app.streams[0].id, size))
        wait_until(lambda: len(app.streams[0].body) == size)


def test_requests_over_tls_are_delivered_without_close_notify():
    with endpoints(echo) as (app,), TlsSidecar(route(cluster="app") + cluster("app", app.port)) as sidecar:
        for _ in range(10):
            with TlsClient(sidecar.port) as client:
                client.send(job())
        assert app.wait_for(lambda: len(app.requests) == 10)


def test_the_upstream_connection_closes_when_no_response_comes(serve):
    with endpoints(silent) as (app,):
        sidecar = serve(app.port)
        fire(sidecar, job("/silent"))
        assert app.wait_for(lambda: app.requests and app.connections[0].closed_by_proxy.is_set())
        assert flags_of(sidecar, "/silent") == {"DC"}


@pytest.mark.parametrize("how", ["http1", "http2"])
def test_of_requests_that_wait_for_an_endpoint_only_those_with_a_key_go_on(serve, how):
    port = free_port()
    sidecar = serve(port, cluster_keys=HOLD, idempotency={"store": "keys"})
    for fields in ([], [("idempotency-key", f"waits-{how}")]):
        fire(sidecar, job(f"/waits-{how}", fields=fields)) if how == "http1" else fire_http2(sidecar, fields)
        wait_until(lambda: cluster_of(sidecar)["endpoints"][0]["requests"] != 0)
    wait_until(lambda: (info(sidecar, "connections"), info(sidecar, "in_flight")) == (0, 1))
    with ScriptedUpstream(echo, port) as app:
        wait_until(lambda: info(sidecar, "in_flight") == 0, 20)
        assert [one.one("idempotency-key") for one in app.requests] == [f"waits-{how}".encode()]


def test_a_request_that_waits_for_a_connection_is_dropped(serve):
    gate = Gate()
    with endpoints(gate) as (app,):
        sidecar = serve(app.port, cluster_keys={"limits": {"max_connections": 1}})
        with sidecar.client() as first:
            first.send(job("/first"))
            wait_until(lambda: gate.waiting == 1)
            fire(sidecar, job("/second"))
            assert flags_of(sidecar, "/second") == {"DC"}
            gate.open()
            assert first.response().status == 200
        assert [one.target for one in app.requests] == [b"/first"]


def keyed_group(store):
    group = Group(hold="1m")
    guard = 'leader_guard = "ledger"\n'
    for sidecar in group.sidecars:
        sidecar.body = sidecar.body.replace(
            guard, guard + 'idempotency = { store = "keys", namespace = "ledger" }\n')
        sidecar.body += store.table()
    return group


def test_keyed_request_follows_a_new_leader_after_its_client_disconnects():
    with StoreKind("redis") as store, keyed_group(store) as group:
        old = group.leader()
        old.ledger.stop()
        fire_http2(old, [("idempotency-key", "late")])
        wait_until(lambda: len(group.written) == 1, 20)
        wait_until(lambda: info(old, "in_flight") == 0)


@pytest.mark.slow
def test_a_request_with_a_key_waits_for_a_leader_without_its_client():
    with StoreKind("redis") as store:
        group = keyed_group(store)
        for sidecar in group.sidecars:
            sidecar.ledger.healthy = False
        with group:
            first = group.sidecars[0]
            fire(first, job(fields=[("Idempotency-Key", "early")]))
            wait_until(lambda: (info(first, "connections"), info(first, "in_flight")) == (0, 1))
            group.ledgers[1].healthy = True
            wait_until(lambda: [body for _, body in group.written] == [b"[1]"], 20)


def test_the_process_ends_while_a_request_without_a_client_is_undelivered():
    with Http2Upstream() as app:
        app.settings_allowed.clear()
        body = route(cluster="app") + cluster("app", app.port, protocol="http2", connect_timeout="1m")
        with Sidecar(body, drain={"timeout": "100ms"}) as sidecar:
            fire_http2(sidecar)
            wait_until(lambda: (info(sidecar, "connections"), info(sidecar, "in_flight")) == (0, 1))
