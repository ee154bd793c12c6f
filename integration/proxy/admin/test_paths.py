"""An on-call engineer can find a hanging path, the requests in flight, and a customer's duplicates."""
import contextlib
import threading

import pytest

from harness import clock, free_port
from harness.clock import DEADLINE
from harness.idempotency.keyed import post_bytes
from harness.monitoring.exposition import scrape, severities
from harness.monitoring.frozen import LedgerProcess, transfer
from harness.sidecar import Sidecar, app, cluster, request_bytes, route, run, wait_until
from harness.traffic.resilience import Gate

STORE = '[store.keys]\nkind = "memory"\n'
KEYS = {"store": "keys"}
CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n"


@pytest.fixture
def keep():
    with contextlib.ExitStack() as stack:
        yield stack.enter_context


def shop(exchange):
    target = exchange.request.target
    if target.endswith((b"/ok", b"/refund")):
        exchange.read_body()
        return exchange.reply(500 if target.endswith(b"/refund") else 200)
    if target == b"/events":
        exchange.send(CHUNKED + b"Content-Type: text/event-stream\r\n\r\n")
    if target == b"/socket":
        exchange.send(b"HTTP/1.1 101 Switching\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
    if target == b"/download":
        exchange.send(CHUNKED + b"\r\n")
    exchange.connection.wait_closed(DEADLINE)


@pytest.fixture
def upstream(keep):
    return keep(app(script=shop))


@pytest.fixture
def send(keep):
    """Returns a function that sends each request on its own connection, and waits until the sidecar has
    received them all."""
    def send_all(sidecar, requests):
        expected = sidecar.json("/requests")["count"] + len(requests)
        clients = [keep(sidecar.client()) for _ in requests]
        for client, request in zip(clients, requests):
            client.send(request)
        wait_until(lambda: sidecar.json("/requests")["count"] == expected)
        return clients
    return send_all


def serving(upstream, **options):
    return Sidecar(route(cluster="app", idempotency=KEYS, observe_duplicates=True)
                   + cluster("app", upstream.port) + STORE, workers=2, **options)


def warnings(sidecar):
    return [one["what"] for one in sidecar.json("/overview?brief")["alerts"] if "in time" in one["what"]]


def top(sidecar):
    return run("top", "--admin", f"127.0.0.1:{sidecar.admin_port}").stdout


@pytest.mark.parametrize("keyed", [False, True], ids=["plain", "keyed"])
def test_a_path_that_hangs_warns_before_and_after_its_clients_give_up(keep, upstream, send, keyed):
    sidecar = keep(serving(upstream))
    expected = ["POST /export/{id}: 10 requests got no response in time during the last minute"]
    clients = send(sidecar, [post_bytes(f"k{n}" if keyed else None, f"/export/{n}") for n in range(10)])
    clock.advance(5.1)
    assert warnings(sidecar) == expected
    assert "OLDEST OF 10 IN FLIGHT" in top(sidecar)
    for client in clients:
        client.reset()
    wait_until(lambda: not any(one["has_client"] for one in sidecar.json("/requests")["requests"]))
    assert warnings(sidecar) == expected
    assert severities(sidecar)["requests_overdue"] == "critical"
    clock.advance(60)
    assert warnings(sidecar) == []
    assert "requests_overdue" not in severities(sidecar)


@pytest.mark.parametrize("key", [None, "k"], ids=["plain", "keyed"])
def test_a_quiet_service_that_hangs_is_critical_until_a_request_succeeds(keep, upstream, send, key):
    sidecar = keep(serving(upstream))
    (client,) = send(sidecar, [post_bytes(key, "/pay")])
    clock.advance(5.1)
    assert warnings(sidecar) == []

    client.reset()
    assert wait_until(lambda: severities(sidecar).get("requests_overdue")) == "critical"
    assert "POST /pay: 1 request got no response in time" in top(sidecar)

    assert sidecar.get("/ok").status == 200
    wait_until(lambda: not warnings(sidecar))


@pytest.mark.parametrize("key", [None, "k"], ids=["plain", "keyed"])
def test_a_service_that_freezes_is_critical_although_clients_wait_only_3_s(keep, upstream, send, key):
    def overview():
        return sidecar.json("/overview?brief")

    sidecar = keep(serving(upstream))
    for _ in range(20):
        assert sidecar.get("/ok").status == 200
    wait_until(lambda: clock.advance(5) or overview()["minute"]["requests"] == 20)

    clients = send(sidecar, [post_bytes(key and f"{key}{n}", "/pay") for n in range(3)])
    clock.advance(3)
    for client in clients:
        client.reset()
    wait_until(lambda: not any(one["has_client"] for one in sidecar.json("/requests")["requests"]))
    assert overview()["headline"]["text"] == "Requests are failing"
    assert (overview()["minute"]["requests"], overview()["minute"]["abandoned"]) == (23, 3)
    assert "`connection` or `response head`" in overview()["alerts"][0]["action"]
    assert "the latest clients all gave up" in top(sidecar)

    assert sidecar.get("/ok").status == 200
    wait_until(lambda: overview()["headline"]["text"] != "Requests are failing")


def alert_ids(sidecar):
    return [one["id"] for one in sidecar.json("/overview?brief")["alerts"]]


def after_a_step(sidecar):
    clock.advance(1)
    return alert_ids(sidecar)


@pytest.mark.slow
@pytest.mark.parametrize("key", [None, "k"], ids=["plain", "keyed"])
def test_a_frozen_service_warns_until_it_responds_although_no_client_gives_up(keep, send, key):
    ledger = keep(LedgerProcess())
    sidecar = keep(serving(ledger))
    ledger.freeze()
    (client,) = send(sidecar, [transfer(key)])
    with clock.stopped():
        assert [after_a_step(sidecar) for _ in range(15)][-1] == ["endpoint_not_responding app"]
    assert sidecar.json("/overview?brief")["headline"]["text"] == "Cluster app: the service is not responding"

    clock.advance(400)
    assert client.response().status == 504
    for _ in range(2):
        clock.advance(70)
        alert_ids(sidecar)
    assert alert_ids(sidecar) == ["endpoint_not_responding app"]
    ledger.thaw()
    wait_until(lambda: alert_ids(sidecar) == [])


@pytest.mark.slow
def test_one_frozen_endpoint_of_two_is_not_called_the_service(keep, send):
    frozen, working = keep(LedgerProcess()), keep(LedgerProcess())
    sidecar = keep(Sidecar(route(cluster="app") + cluster("app", frozen.port, working.port)))
    frozen.freeze()
    for client in [keep(sidecar.client()) for _ in range(6)]:
        client.send(request_bytes("/accounts/1"))
    with clock.stopped():
        wait_until(lambda: "endpoint_not_responding app" in after_a_step(sidecar))
    assert "Cluster app: 1 of 2 endpoints is not responding" in str(sidecar.json("/overview?brief"))
    frozen.thaw()


@pytest.mark.slow
def test_a_slow_request_raises_no_alert_and_the_probe_is_no_request(keep, upstream, send):
    sidecar = keep(serving(upstream))
    send(sidecar, [request_bytes("/report")])
    with clock.stopped():
        wait_until(lambda: after_a_step(sidecar) == [] and len(upstream.connections) == 2)
        assert upstream.connections[1].closed_by_proxy.wait(DEADLINE)
        assert [after_a_step(sidecar) for _ in range(15)] == 15 * [[]]
    assert (len(upstream.connections), len(upstream.heads)) == (2, 1)


def test_overdue_requests_stop_alerting_once_the_route_has_recovered(keep, upstream, send):
    sidecar = keep(serving(upstream))
    clients = send(sidecar, 10 * [request_bytes("/export")])
    clock.advance(5.1)
    for client in clients:
        client.reset()
    wait_until(lambda: sidecar.json("/requests")["count"] == 0)
    assert "requests_overdue" in alert_ids(sidecar)
    assert [sidecar.get("/ok").status for _ in range(5)] == 5 * [200]
    assert [after_a_step(sidecar) for _ in range(7)][-1] == []


@pytest.mark.parametrize("target, fields, seconds", [
    ("/events", [], 1), ("/socket", [("Connection", "Upgrade"), ("Upgrade", "websocket")], 1),
    ("/download", [("Accept", "text/event-stream")], 9)])
def test_only_the_latency_of_tunnels_and_event_streams_ends_at_the_head(keep, send, target, fields, seconds):
    def slow_shop(exchange):
        may_respond.wait(DEADLINE)
        shop(exchange)

    may_respond = threading.Event()
    upstream = keep(app(script=slow_shop))
    sidecar = keep(serving(upstream))
    with clock.stopped():
        (client,) = send(sidecar, [request_bytes(target, fields=fields)])
        assert upstream.wait_for(lambda: upstream.heads)
        clock.advance(1)
        may_respond.set()
        assert client.wire.fill()
        clock.advance(8)
        client.reset()
        wait_until(lambda: scrape(sidecar).sum("outrider_http_request_duration_seconds_count"))
        assert round(scrape(sidecar).sum("outrider_http_request_duration_seconds_sum")) == seconds
        clock.advance(6)
        p99_us = wait_until(lambda: sidecar.json("/overview?brief")["minute"]["p99_us"])
        assert seconds / 2 <= p99_us / 1e6 <= seconds * 2


def test_streams_downloads_uploads_and_fast_cancels_never_warn(keep, upstream, send):
    sidecar = keep(serving(upstream))
    with clock.stopped():
        send(sidecar, 10 * [request_bytes("/events"), request_bytes("/download"),
                            request_bytes("/silent", fields=[("Accept", "text/event-stream")]),
                            post_bytes(target="/upload")[:-1]])
        for client in send(sidecar, 10 * [request_bytes("/search")]):
            client.reset()
        clock.advance(8)
        assert warnings(sidecar) == []


def test_long_polls_warn_only_until_the_first_response(keep, send):
    gate = Gate()
    upstream = keep(app(script=gate))
    sidecar = keep(serving(upstream))
    polls = send(sidecar, 10 * [request_bytes("/poll")])
    clock.advance(30)
    assert warnings(sidecar)
    gate.open()
    assert all(poll.response().status == 200 for poll in polls)
    upstream.script = shop
    send(sidecar, 10 * [request_bytes("/poll")])
    clock.advance(30)
    assert warnings(sidecar) == []
    clock.advance(90)
    assert warnings(sidecar)


def test_each_request_in_flight_says_what_it_waits_for(keep, upstream, send):
    def at(name, to="app", **keys):
        return route(name, match={"path": "/" + name}, cluster=to, **keys)

    sidecar = keep(Sidecar(
        at("narrow", "narrow") + at("down", "down") + at("delayed", fault={"delay": "1m"})
        + at("item", batch={"format": "json-array", "path": "/bulk", "max_in_flight": 1})
        + route(cluster="app", idempotency={**KEYS, "wait_timeout": "1m"}) + cluster("app", upstream.port)
        + cluster("narrow", upstream.port, limits={"max_connections": 1})
        + cluster("down", free_port(), limits={"hold": "1m"}) + STORE))
    item = request_bytes("/item", method="POST", body=b"1", fields=[("Content-Type", "application/json")])
    for request, waits_for in [
            (request_bytes("/orders/7?card=4111"), "response head"),
            (request_bytes("/download"), "response body"), (request_bytes("/events"), "end of stream"),
            (post_bytes()[:-1], "request body"), (request_bytes("/delayed"), "injected delay"),
            (post_bytes(body=b"x", fields=[("Expect", "100-continue")])[:-1], "response head"),
            (post_bytes("k"), "response head"), (post_bytes("k"), "idempotency key"),
            (request_bytes("/narrow"), "response head"), (request_bytes("/narrow"), "capacity"),
            (request_bytes("/down"), "endpoint"), (item, "response head"), (item, "batch")]:
        clock.sleep(0.002)  # gives each request its own age
        send(sidecar, [request])
        wait_until(lambda: sidecar.json("/requests")["requests"][-1]["waits_for"] == waits_for,
                   what=waits_for)
    oldest = sidecar.json("/requests")["requests"][0]
    assert (oldest["method"], oldest["path"]) == ("GET", "/orders/7")
    assert oldest["endpoint"] == f"127.0.0.1:{upstream.port}"
    wait_until(lambda: oldest["request_id"].encode() in [one.one("x-request-id") for one in upstream.heads])


def test_the_list_has_the_oldest_hundred(keep, upstream, send):
    sidecar = keep(serving(upstream))
    send(sidecar, 100 * [request_bytes("/old")])
    clock.advance(1)
    send(sidecar, 5 * [request_bytes("/young")])
    assert [one["path"] for one in sidecar.json("/requests")["requests"]] == 100 * ["/old"]
    assert len(sidecar.json("/overview?brief")["in_flight"]["requests"]) == 5


def test_each_route_and_method_has_its_own_counts_for_a_path(keep, upstream):
    routes = route(name="shop", cluster="app", match={"host": "shop"}) + route(name="other", cluster="app")
    sidecar = keep(Sidecar(routes + cluster("app", upstream.port), workers=1))
    rows = [("other", "GET"), ("shop", "DELETE"), ("shop", "GET")]
    for host, method in rows:
        assert sidecar.get("/ok", host=host, method=method).status == 200
    wait_until(lambda: sidecar.json("/requests")["count"] == 0)
    assert sorted((one["route"], one["method"]) for one in sidecar.json("/overview")["paths"]) == rows


def test_paths_are_shown_to_the_operator_but_not_on_the_status_port(keep, upstream):
    status_port = free_port()
    sidecar = keep(serving(upstream, admin={"status_listen": f"127.0.0.1:{status_port}"}))
    for target in ("/items/1/ok", "/items/2/ok", "/orders/3/refund"):
        sidecar.get(target)
    wait_until(lambda: sidecar.json("/requests")["count"] == 0)
    paths = [(one["path"], one["requests"], one["failures"]) for one in sidecar.json("/overview")["paths"]]
    assert paths == [("/orders/{id}/refund", 1, 1), ("/items/{id}/ok", 2, 0)]
    assert "GET /orders/{id}/refund" in top(sidecar)
    assert sidecar.admin("/requests", port=status_port).status == 404
    for page in ("/", "/overview", "/metrics", "/ready"):
        assert b"refund" not in sidecar.admin(page, port=status_port).body


@pytest.mark.parametrize("trusted, client, peer", [
    (False, "127.0.0.1", None), (["127.0.0.1"], "203.0.113.7", "127.0.0.1"),
    (True, "203.0.113.7", "127.0.0.1")], ids=["nobody", "a balancer", "any peer"])
def test_access_log_traces_a_customer_who_paid_twice(keep, upstream, trusted, client, peer):
    sidecar = keep(serving(upstream, inbound={"trust_forwarded": trusted}))
    with sidecar.client() as connection:
        for key in (None, None, "order-1", "order-1"):
            connection.request(post_bytes(key, "/pay/ok", fields=[("X-Forwarded-For", "fake, 203.0.113.7")]))
    wait_until(lambda: len(sidecar.access_lines()) == 4)
    lines = sidecar.access_lines()
    key_id = sidecar.json("/idempotency/keys/order-1")["id"]
    assert {(line["host"], line["client"], line.get("peer")) for line in lines} == {("test", client, peer)}
    assert [(line.get("key_id"), line.get("duplicate")) for line in lines] == [
        (None, None), (None, "forwarded"), (key_id, None), (key_id, "stopped")]
