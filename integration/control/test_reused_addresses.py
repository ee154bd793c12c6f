"""A request reaches the service that it was meant for, even if another service has taken over an endpoint's
address.

The calling sidecar names the intended service in the header Outrider-Service. A sidecar of another service
sends a "refusal": a 421 with `Outrider-Service: refused` (base/http/service_field.h).

The tests write the registry themselves, so that it lists a wrong address for as long as they need.
"""
import contextlib
import itertools
import json
import os
import re

import pytest

from harness import clock, free_port, toml_table
from harness.control import gossip_group
from harness.control.coordination import OutriderCluster
from harness.monitoring.exposition import scrape
from harness.protocols import grpc_peers
from harness.protocols.pki import LEDGER, WEB, tls_section
from harness.sidecar import Sidecar, app, ask, cluster, request_bytes, route, wait_until
from harness.upstream import ScriptedUpstream
from harness.wire import RawClient, chunked

FIELD = "Outrider-Service"
REFUSAL = [(b"Outrider-Service", b"refused"), (b"Proxy-Status", b"mail-0; error=http_request_denied")]
REASON = "this address belongs to a sidecar of another service"
NO_SIDECAR = "this address belongs to a server that is not a sidecar"
STORE = '[store.keys]\nkind = "memory"\n'
LARGE = os.urandom(3 << 20)
BATCH = {"format": "json-array", "path": "/bulk"}
NUMBERS = itertools.count()


def echo(exchange):
    if exchange.request.one("upgrade"):
        return exchange.send(b"HTTP/1.1 101 Switching\r\nConnection: upgrade\r\nUpgrade: chat\r\n\r\n")
    if exchange.request.one("expect"):
        exchange.send(b"HTTP/1.1 100 Continue\r\n\r\n")
    body = exchange.read_body()
    exchange.reply(body=body, fields=[(b"Content-Type", b"application/json")])


def callee(service, port, more="", inbound=None, **keys):
    """Returns the sidecar of a called service. It trusts forwarded headers, so Outrider-Service would reach
    the service unless the sidecar explicitly removed it."""
    return Sidecar(toml_table("[node]", {"service": service}) + tls_section(LEDGER.directory) + more
                   + route(cluster="app", **keys) + cluster("app", port),
                   inbound={"trust_forwarded": True, "tls": "optional", **(inbound or {})})


class Fleet:
    def __init__(self, stack):
        self.control_plane = stack.enter_context(OutriderCluster(size=1))
        self.ledger_app, self.mail_app = (stack.enter_context(app(script=echo)) for _ in range(2))
        self.ledger = stack.enter_context(callee("ledger", self.ledger_app.port))
        self.mail = stack.enter_context(callee("mail", self.mail_app.port))

    def register(self, prefix, port):
        self.control_plane.put(f"{prefix}registry/ledger/at-{port}",
                               json.dumps({"process": str(port), "address": f"127.0.0.1:{port}",
                                           "ready": True}))

    @contextlib.contextmanager
    def shop(self, *ports, routed=None, more="", itself=False, **keys):
        """Yields a calling sidecar whose registry lists `ports`. By default, these are the ports of the mail
        service and the ledger."""
        prefix = f"test-{next(NUMBERS)}/"
        ports = ports or (self.mail.port, self.ledger.port)
        for port in ports:
            self.register(prefix, port)
        keys = {"balance": "round-robin", "limits": {"hold": "0s"}, **keys}
        with Sidecar(toml_table("[node]", {"service": "shop"}) + tls_section(WEB.directory) + more
                     + toml_table("[control]",
                                  {"endpoints": [self.control_plane.endpoints], "prefix": prefix})
                     + route(**{"cluster": "ledger", **(routed or {})})
                     + cluster("ledger", discover="registry:ledger", **keys)) as shop:
            if itself:
                self.register(prefix, shop.port)
            wait_until(lambda: len(endpoints(shop)) == len(ports) + itself, 30, "the endpoints")
            yield shop


@pytest.fixture(scope="module", name="whole_fleet")
def fixture_whole_fleet():
    with contextlib.ExitStack() as stack:
        yield Fleet(stack)


@pytest.fixture(name="fleet")
def fixture_fleet(whole_fleet):
    whole_fleet.ledger_app.clear(echo)
    yield whole_fleet
    assert not whole_fleet.mail_app.heads
    for head in whole_fleet.ledger_app.heads:
        assert not head.all(FIELD) and not head.all("outrider-go-ahead")


def endpoints(shop):
    found, = (one for one in shop.json("/clusters")["clusters"] if one["name"] == "ledger")
    return {int(one["endpoint"].rpartition(":")[2]): one for one in found["endpoints"]}


def refusals(shop):
    return scrape(shop).sum("outrider_upstream_attempts_total", outcome="misdirected")


def json_bytes(body, *fields):
    return request_bytes(method="POST", body=body, fields=[("Content-Type", "application/json"), *fields])


def streamed(body):
    return request_bytes(method="POST", fields=[("Transfer-Encoding", "chunked")]) + chunked(body)


def send(shop, request):
    with RawClient(shop.port) as client:
        client.send_in_background(request)
        return client.response()


HTTP2 = {"protocol": "http2"}
TLS = {"tls": "mutual", "server_name": "ledger.internal"}
WAYS = {
    "post": (b"x", json_bytes, {}),
    "large": (LARGE, json_bytes, {}),
    "streamed": (LARGE, streamed, {}),
    "buffered": (LARGE[:500_000], json_bytes, {"routed": {"buffer_body": "1MiB"}}),
    "http2": (LARGE, streamed, HTTP2),
    "tls": (LARGE, json_bytes, TLS),
    "key": (LARGE[:200_000], lambda body: json_bytes(body, ("Idempotency-Key", f"key-{next(NUMBERS)}")),
            {"routed": {"idempotency": {"store": "keys"}}, "more": STORE}),
    "batch": (b"1", json_bytes, {"routed": {"match": {"path": "/"}, "batch": BATCH}}),
    "pipelined": (b"", lambda _: request_bytes(), {"pipelining": {"trust_order": True}}),
    "panic": (b"x", json_bytes, {"panic_percent": 100}),
    "header_rule": (b"x", json_bytes, {"routed": {"headers": {"request": {"set": {FIELD: "mail"}}}}}),
    "own_name": (b"x", lambda body: json_bytes(body, (FIELD, "shop")), {}),
}


@pytest.mark.parametrize("way", WAYS)
def test_a_refused_request_goes_elsewhere_and_the_endpoint_stays_out(fleet, way):
    body, request, keys = WAYS[way]
    with fleet.shop(**keys) as shop:
        for _ in range(4):
            response = send(shop, request(body))
            assert (response.status, response.body == body, response.interim) == (200, True, [])
        assert refusals(shop) == 1
        assert endpoints(shop)[fleet.mail.port]["reason"] == REASON
        assert len(fleet.ledger_app.heads) == 4


def test_a_client_that_expects_100_continue_gets_only_the_one_of_the_ledger(fleet):
    with fleet.shop() as shop:
        for _ in range(2):
            with RawClient(shop.port) as client:
                client.send(json_bytes(LARGE, ("Expect", "100-continue"))[:-len(LARGE)])
                assert client.wire.response_head().status == 100
                client.send(LARGE)
                response = client.response()
                assert (response.body == LARGE, response.interim) == (True, [])
        assert refusals(shop) == 1


def test_an_upgrade_goes_elsewhere(fleet):
    with fleet.shop() as shop:
        for _ in range(2):
            with RawClient(shop.port) as client:
                client.send(request_bytes(fields=[("Connection", "upgrade"), ("Upgrade", "chat")]))
                assert client.wire.response_head().status == 101
        assert refusals(shop) == 1


@pytest.mark.parametrize("size", [10, 1 << 20])
def test_a_grpc_call_goes_elsewhere(fleet, size):
    with grpc_peers.GrpcServer() as server, callee("ledger", server.port) as ledger, \
            fleet.shop(fleet.mail.port, ledger.port) as shop:
        for _ in range(2):
            assert grpc_peers.call(shop, LARGE[:size])[:2] == (0, [LARGE[:size]])
        assert refusals(shop) == 1
        assert [FIELD.lower() in seen.metadata for seen in server.calls] == [False, False]


def test_the_caller_itself_and_a_sidecar_without_a_service_refuse_too(fleet):
    with callee("", fleet.mail_app.port) as nameless, \
            fleet.shop(nameless.port, fleet.ledger.port, itself=True) as shop:
        assert [send(shop, json_bytes(b"x")).status for _ in range(4)] == [200] * 4
        assert refusals(shop) == 2 and len(fleet.ledger_app.heads) == 4


@pytest.mark.parametrize("mode, keys, reason",
                         [("mutual", {}, "requires TLS"), ("mutual", HTTP2, "not valid HTTP"),
                          ("off", TLS, "TLS handshake failed")])
def test_another_service_with_other_tls_is_left_too(fleet, mode, keys, reason):
    with callee("mail", fleet.mail_app.port, inbound={"tls": mode}) as mail, \
            fleet.shop(mail.port, fleet.ledger.port, **keys) as shop:
        assert [send(shop, json_bytes(LARGE)).status for _ in range(4)] == [200] * 4
        assert len(fleet.ledger_app.heads) == 4
        wait_until(lambda: re.search(f":{mail.port} is unhealthy: .*{reason}", shop.log()), what="the reason")


def test_a_refusal_claims_no_key_gives_no_direct_response_and_is_no_failure(fleet):
    direct = route("direct", match={"path": "/direct"}, respond={"body": "mail"})
    with app() as upstream, \
            callee("mail", upstream.port, STORE + direct, idempotency={"store": "keys"}) as mail:
        key = ("Idempotency-Key", "one")
        for target in ("/", "/direct"):
            response = mail.get(target, method="POST", body=b"x", fields=[key, (FIELD, "ledger")])
            assert (response.status, response.one(FIELD), response.one("via")) == (421, b"refused", None)
        assert not upstream.heads
        assert mail.get(method="POST", body=b"other", fields=[key, (FIELD, "mail")]).status == 200
        wait_until(lambda: "for a service other than" in mail.log(), what="the warning")
        assert scrape(mail).sum("outrider_http_failures_total") == 0


@pytest.mark.parametrize("health", [{}, {"health": {"kind": "tcp", "interval": "500ms"}}])
def test_an_endpoint_returns_only_with_the_right_service(fleet, health):
    with callee("mail", fleet.mail_app.port) as mail, fleet.shop(mail.port, **health) as shop:
        wait_until(lambda: endpoints(shop)[mail.port]["state"] == "healthy", what="the first check")
        response = send(shop, json_bytes(b"x"))
        assert response.status == 503 and response.one("retry-after") and b"node.address" in response.body
        assert not response.all(FIELD)
        clock.sleep(1)
        assert send(shop, json_bytes(b"x")).status == 503 and refusals(shop) == 1
        assert REASON in shop.admin("/overview").body.decode()
        # Probes do not count as requests to either service.
        assert scrape(mail).sum("outrider_http_requests_total") == 0
        assert mail.reload(fleet.ledger.body)[0] == 200
        wait_until(lambda: endpoints(shop)[mail.port]["state"] == "healthy", 30, "the return")
        assert send(shop, json_bytes(b"x")).status == 200
        assert len(fleet.ledger_app.heads) == 1


def test_a_health_check_finds_another_service_whatever_status_it_expects(fleet):
    with fleet.shop(health={"path": "/", "expect_status": ["2xx", "4xx"]}) as shop:
        wait_until(lambda: endpoints(shop)[fleet.mail.port].get("reason") == REASON, what="the check")
        wait_until(lambda: endpoints(shop)[fleet.ledger.port]["state"] == "healthy", what="the other check")
        assert [send(shop, json_bytes(b"x")).status for _ in range(2)] == [200, 200] and refusals(shop) == 0


@pytest.mark.slow
def test_gossip_names_the_service():
    with gossip_group.running() as start:
        ledger = start(gossip_group.Member("ledger-0"))
        shop = start(gossip_group.Member("shop-0", [ledger], service="shop"))
        gossip_group.agree([ledger, shop])
        assert shop.reached() == ["ledger-0"]
        ledger.child.kill()
        ledger.child.wait()
        mail = callee("mail", 9)
        mail.port = ledger.port
        with mail:
            wait_until(lambda: shop.get(host="call").status == 503 and REASON in shop.log(), 30, "a refusal")


def welcome(exchange):
    """Responds like a web server that has a proxy of its own."""
    if exchange.request.one("upgrade"):
        return echo(exchange)
    exchange.read_body()
    exchange.reply(body=b"welcome", fields=[(b"Via", b"1.1 cache")])


def only_probes(server):
    return all(head.method == b"OPTIONS" and head.target == b"*" for head in server.heads)


@pytest.mark.parametrize("way", ["post", "large", "key", "batch", "pipelined"])
def test_a_server_without_a_sidecar_gets_no_request(fleet, way):
    body, request, keys = WAYS[way]
    with app(script=welcome) as server, fleet.shop(server.port, fleet.ledger.port, **keys) as shop:
        assert [send(shop, request(body)).body == body for _ in range(4)] == [True] * 4
        assert server.heads and only_probes(server) and refusals(shop) == 1


@pytest.mark.parametrize("request_", [json_bytes(b"x"), json_bytes(LARGE)], ids=["small", "large"])
def test_the_success_of_a_server_without_a_sidecar_is_not_passed_on(fleet, request_):
    """The server takes the address between the caller's probe and its request."""
    def takes_over(exchange):
        if len(server.heads) > 1:
            return welcome(exchange)
        return exchange.reply(body=b"", fields=[(FIELD.encode(), b"confirmed")])

    with app(script=takes_over) as server, fleet.shop(server.port, fleet.ledger.port) as shop:
        statuses = [send(shop, request_).status for _ in range(4)]
        assert sorted(statuses) == [200, 200, 200, 502], "another server's success was passed on"
        assert len(fleet.ledger_app.heads) == 3
        # The server passes the health check that would bring a sidecar back, but stays out.
        wait_until(lambda: sum(head.method == b"OPTIONS" for head in server.heads) >= 3, what="three checks")
        assert endpoints(shop)[server.port]["reason"] == NO_SIDECAR
        assert [send(shop, request_).status for _ in range(2)] == [200, 200]


def test_a_read_that_a_server_without_a_sidecar_answers_goes_elsewhere(fleet):
    with app(script=welcome) as server, fleet.shop(server.port, fleet.ledger.port) as shop:
        assert [shop.get().status for _ in range(2)] == [200, 200]
        assert len(fleet.ledger_app.heads) == 2 and refusals(shop) == 1


def test_no_tunnel_opens_to_a_server_without_a_sidecar(fleet):
    with app(script=welcome) as server, fleet.shop(server.port) as shop:
        upgrade = request_bytes(fields=[("Connection", "upgrade"), ("Upgrade", "chat")])
        assert send(shop, upgrade).status == 503 and only_probes(server)


def test_a_sidecar_confirms_its_own_responses_whatever_its_header_rules_say(fleet):
    rules = {"response": {"remove": ["Via", "Proxy-Status", FIELD]}}
    direct = route("direct", match={"path": "/direct"}, respond={"body": "ledger"}, headers=rules)
    with callee("ledger", fleet.ledger_app.port, direct, headers=rules) as ledger, \
            fleet.shop(ledger.port) as shop:
        for target in "/", "/direct":
            response = shop.get(target, method="POST", body=b"x")
            assert response.status == 200 and not response.all(FIELD)
            assert not ledger.get(target).all(FIELD)


@pytest.mark.slow
def test_saved_endpoints_must_confirm_too(fleet, tmp_path):
    def shop(control_plane):
        return Sidecar(toml_table("[node]", {"service": "shop", "state": str(tmp_path)})
                       + toml_table("[control]", {"endpoints": [control_plane], "prefix": prefix})
                       + route(cluster="ledger") + cluster("ledger", discover="registry:ledger"))

    prefix = f"test-{next(NUMBERS)}/"
    with app(script=welcome) as server:
        fleet.register(prefix, server.port)
        saved = tmp_path / "endpoints.ledger"
        with shop(fleet.control_plane.endpoints):
            wait_until(lambda: saved.exists() and str(server.port) in saved.read_text(), what="the list")
        with shop(f"127.0.0.1:{free_port()}") as restarted:
            restarted.wait_for_log("using the endpoints from node.state")
            assert send(restarted, json_bytes(b"x")).status == 503
        assert server.heads and only_probes(server)


@pytest.mark.slow
def test_endpoints_from_gossip_must_confirm_too():
    with gossip_group.running() as start:
        ledger = start(gossip_group.Member("ledger-0"))
        shop = start(gossip_group.Member("shop-0", [ledger], service="shop"))
        gossip_group.agree([ledger, shop])
        assert shop.reached() == ["ledger-0"]
        ledger.child.kill()
        ledger.child.wait()
        with ScriptedUpstream(welcome, port=ledger.port) as server:
            assert shop.get(host="call", method="POST", body=b"x").status == 503
            assert server.heads and only_probes(server)


def forge(exchange):
    body = exchange.read_body()
    if body == b"[1]":
        return exchange.reply(body=json.dumps([{"status": 421, "headers": {FIELD: "refused"}}]).encode())
    exchange.send(b"HTTP/1.1 103 Early Hints\r\nOutrider-Service: refused\r\n\r\n")
    exchange.reply(421, fields=REFUSAL, framing="chunked", trailers=REFUSAL[:1])


FORGERIES = {
    "plain": {},
    "stored": {"idempotency": {"store": "keys", "not_executed": ["429"]}},
    "batch": {"match": {"path": "/"}, "batch": {**BATCH, "envelope": True}},
}


@pytest.mark.parametrize("way", FORGERIES)
def test_a_service_cannot_forge_the_refusal(fleet, way):
    """A caller recognizes a forged refusal by its Via header, but the ledger's route removes Via. So the
    ledger's sidecar must remove the forged Outrider-Service header itself."""
    fleet.ledger_app.clear(forge)
    rules = {"remove": ["Via"], "set": {FIELD: "refused"}} if way == "plain" else {"remove": ["Via"]}
    key = [("Idempotency-Key", "one")] if way == "stored" else []
    request = json_bytes(b"1", *key)
    with callee("ledger", fleet.ledger_app.port, STORE if key else "", headers={"response": rules},
                **FORGERIES[way]) as ledger, fleet.shop(ledger.port, limits={"hold": "5s"}) as shop:
        for sidecar in (shop, shop, ledger):
            response = send(sidecar, request)
            assert response.status == 421 and not response.all(FIELD) and not response.trailers
            assert not any(interim.all(FIELD) for interim in response.interim)
        assert len(fleet.ledger_app.heads) == (1 if key else 3) and refusals(shop) == 0


def test_a_refusal_does_not_travel_back_along_a_chain(fleet):
    with fleet.shop(fleet.mail.port) as shop:
        response = shop.get(method="POST", body=b"x", fields=[(FIELD, "shop")])
        assert response.status == 503 and response.all(FIELD) == [b"confirmed"]
    # Requests to a cluster with fixed endpoints name no service, so a 421 from its server is an ordinary
    # response.
    with app(script=forge) as server, callee("ledger", server.port) as ledger:
        assert ledger.get(method="POST", body=b"x").status == 421 and len(server.heads) == 1


def test_another_proxy_gets_a_large_body_and_passes_on_no_refusal(fleet):
    """A sidecar pauses a large body until it gets a "go-ahead", which is a 102 response from the receiving
    sidecar. Another proxy never sends one, but must still get the body. That proxy adds Via to its service's
    421, which shows that the 421 is not a refusal."""
    def proxy(exchange):
        if exchange.request.target == b"*":
            return exchange.reply(fields=[(b"Outrider-Service", b"confirmed")])
        posts.append(exchange.request)
        exchange.reply(421, exchange.read_body(), [*REFUSAL, (b"Via", b"1.1 ledger-0")])

    posts = []
    with app(script=proxy) as server, fleet.shop(server.port, limits={"hold": "5s"}) as shop, \
            RawClient(shop.port) as client:
        for _ in range(2):
            response = ask(client, method="POST", body=LARGE)
            assert (response.status, response.body == LARGE, response.all(FIELD)) == (421, True, [])
        assert [head.all(FIELD) for head in posts] == [[b"ledger"]] * 2
        # Only the first request on a connection asks for the go-ahead.
        assert [bool(head.all("outrider-go-ahead")) for head in posts] == [True, False]
