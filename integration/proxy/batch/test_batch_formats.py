"""Tests the batch formats in which a batched call looks like a single request: lines, influx and
json-field."""
import contextlib
import gzip
import json
import pathlib
import re
import threading
import zlib

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.monitoring.exposition import scrape
from harness.protocols.http2_upstream import Http2Upstream
from harness.sidecar import Sidecar, cluster, request_bytes, route, wait_until
from harness.traffic.batches import STORE, behind, says, waiting
from harness.traffic.resilience import (Gate, Subject, Turns, endpoint_of, endpoints, flags_of, resets,
                                        wait_until_idle)
from harness.wire import RawClient

LINES = {"format": "lines", "queries": ["db=a", "db=b"]}
INFLUX = {"format": "influx"}
FIELD = {"format": "json-field", "items": "/instances", "results": "/predictions"}
REFERENCE = pathlib.Path(__file__).parents[3] / "docs/batching.md"
GZIP = [("Content-Encoding", "gzip")]
FIELDS = [(b"X-Model", b"7"), (b"Set-Cookie", b"a=b"), (b"ETag", b'"1"'), (b"X-Request-Id", b"of-the-call")]


@pytest.fixture(scope="module")
def subject():
    # Requests must be batched together even if there are several workers.
    one = Subject(workers=3, inbound={"max_body_bytes": "64MiB"})
    with one.sidecar:
        yield one


@pytest.fixture
def serve(subject):
    """Yields a function that configures batching with one call at a time, so that a test can collect requests
    behind a gate."""
    yield lambda app, batch, **more: subject.serve(app.port, batch={"max_in_flight": 1, **batch}, more=STORE,
                                                   **more)
    wait_until_idle(subject.sidecar)
    assert waiting(subject.sidecar) == 0


def write_bytes(body, target="/write?db=a", fields=()):
    return request_bytes(target, method="POST", fields=fields, body=body)


def instances(*items, **rest):
    return write_bytes(json.dumps({"instances": items, **rest}).encode())


def ask(sidecar, data):
    with RawClient(sidecar.port) as client:
        return client.request(data, b"POST")


def accepts(exchange):
    """Sends a 2xx response that the sidecar can split for the request's batch format."""
    (doubles if exchange.read_body().startswith(b"{") else says(204, b"", FIELDS))(exchange)


@contextlib.contextmanager
def proven(serve, batch, script, first=write_bytes(b"m v=0 0"), **more):
    """Yields a sidecar and its service. `first` has already succeeded, so the sidecar batches further
    requests like it."""
    with endpoints(Turns(accepts, script)) as (app,):
        sidecar = serve(app, batch, **more)
        assert ask(sidecar, first).status < 300
        app.requests.clear()
        yield sidecar, app


def share(serve, batch, script, requests, first=write_bytes(b"m v=0 0"), **more):
    """Makes the requests wait behind a first call. Returns their responses, and the later calls."""
    with proven(serve, batch, Turns(gate := Gate(accepts), script), first, **more) as (sidecar, app):
        with behind(sidecar, app, requests, first) as (_, clients):
            gate.open()
            return [client.response(b"POST") for client in clients], app.requests[1:]


def doubles(exchange):
    items = json.loads(exchange.read_body())["instances"]
    if "bad" in items:
        exchange.reply(status=400, body=b"a bad item")
    else:
        reply = {"model": "m", "predictions": [2 * item for item in items], "usage": {"items": len(items)}}
        exchange.reply(body=json.dumps(reply).encode(), fields=FIELDS)


# ---- lines -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("status, framing", [(204, "none"), (200, "chunked"), (202, "length")])
def test_lines_are_joined_and_each_client_gets_the_status_and_the_headers(serve, status, framing):
    def stores(exchange):
        exchange.read_body()
        exchange.reply(status=status, body=b"", fields=FIELDS, framing=framing)

    fields = [("Content-Type", "text/csv"), ("Accept-Encoding", "gzip")]
    requests = [write_bytes(body, fields=fields) for body in (b"a", b"b\r\n", b"c\nd")]
    responses, (call,) = share(serve, LINES, stores, requests, first=write_bytes(b"0", fields=fields))
    assert (call.target, call.body) == (b"/write?db=a", b"a\nb\r\nc\nd\n")
    assert (call.one("content-type"), call.one("accept-encoding")) == (b"text/csv", None)
    for response in responses:
        assert (response.status, response.body, response.one("x-model")) == (status, b"", b"7")
        assert (response.one("set-cookie"), response.one("etag")) == (None, None)
    assert len({response.one("x-request-id") for response in responses}) == 3


@pytest.mark.parametrize("batch, more, target", [
    ({"path": "/bulk"}, {"match": {"path": "/write"}}, b"/bulk?db=a"),
    ({}, {"match": {"path_prefix": "/write"}, "rewrite": {"prefix": "/v2"}}, b"/v2?db=a")])
def test_a_call_keeps_the_query_with_any_path(serve, batch, more, target):
    _, (call,) = share(serve, {**LINES, **batch}, says(204, b""),
                       [write_bytes(b"a"), write_bytes(b"b")], **more)
    assert call.target == target


@pytest.mark.parametrize("batch, other, why", [
    (LINES, write_bytes(b"a", target="/write?db=b"), "unproven"),
    (LINES, write_bytes(b"a", fields=[("Content-Type", "text/csv")]), "differs"),
    (LINES, write_bytes(b"a", fields=[("Authorization", "other")]), "differs"),
    (LINES, write_bytes(gzip.compress(b"a"), fields=[*GZIP, ("Authorization", "other")]), "differs"),
    (LINES, write_bytes(gzip.compress(b"a")[:-1], fields=GZIP), "encoding"),
    (LINES, write_bytes(gzip.compress(b"a" * (2 << 20)), fields=GZIP), "encoding"),
    (LINES, write_bytes(b"a", fields=[("Content-Type", "multipart/mixed")]), "request"),
    (LINES, write_bytes(b"a", fields=[("Idempotency-Key", "1")]), "key"),
    (LINES, write_bytes(b"\n"), "body"),
    (LINES, write_bytes(b'1,"open'), "body"),
    (LINES, write_bytes(b"1,'open"), "body"),
    (LINES, write_bytes(b"INSERT INTO t FORMAT TSV\n1"), "body"),
    ({**LINES, "queries": ["db=a"]}, write_bytes(b"a", target="/write?db=a&skip=1"), "query"),
    ({**LINES, "max_items": 2}, write_bytes(b"a\nb\nc"), "too_large"),
    ({**LINES, "max_bytes": "1KiB"}, write_bytes(b"a" * 2000), "too_large"),
    ({**LINES, "max_bytes": "1KiB"}, write_bytes(b"a" * 1024), "too_large"),
    (INFLUX, write_bytes(b"m v=1 1\nm v=2", "/write?precision=s"), "timestamp"),
    (FIELD, instances(1, model="other"), "unproven"),
    (FIELD, write_bytes(b'{"instances": "one text"}'), "unproven"),
    (FIELD, write_bytes(b"{"), "body"),
], ids=lambda value: value if isinstance(value, str) else "")
def test_unbatchable_request_is_sent_at_once_and_unchanged(serve, subject, batch, other, why):
    usual = instances(0) if batch is FIELD else write_bytes(b"m v=0 0")
    with proven(serve, batch, Turns(gate := Gate(), says(200, b"its own", FIELDS)), usual) as (sidecar, app):
        with behind(sidecar, app, [], usual) as (first, _):
            response = ask(sidecar, other)
            gate.open()
            first.response()
        assert (response.status, response.body, response.one("set-cookie")) == (200, b"its own", b"a=b")
        assert app.requests[1].body == other.split(b"\r\n\r\n", 1)[1]
        assert bool(app.requests[1].one("content-encoding")) == (b"gzip" in other)
        assert subject.counted("outrider_batch_requests_total", outcome=why) == 1 + (why == "unproven")
        assert f"| `{why}` |" in REFERENCE.read_text()


def test_request_id_headers_do_not_split_batches(serve):
    rows = re.findall(r"(?m)^\| (?:tracing libraries|balancers) .*", REFERENCE.read_text())
    names = re.findall(r"`(.*?)`", (rows[0] + rows[1]).replace("*", "Id"))
    requests = [write_bytes(b"a", f"/write?id={n}&db=%61", [(name, n) for name in names]) for n in "012"]
    responses, (call,) = share(serve, {**LINES, "ignore_query": ["id"], "queries": ["db=a"]},
                               says(204, b"", [(b"Sentry-Trace", b"1")]), requests[1:], requests[0])
    assert (call.target, responses[1].one("sentry-trace")) == (b"/write?db=%61", None)


def test_compressed_bodies_are_joined_with_plain_ones(serve):
    requests = [write_bytes(gzip.compress(b"a"), fields=GZIP), write_bytes(b"b"),
                write_bytes(zlib.compress(b"c"), fields=[("Content-Encoding", "deflate")])]
    _, (call,) = share(serve, LINES, accepts, requests)
    assert (call.body, call.one("content-encoding")) == (b"a\nb\nc\n", None)


def test_each_request_gets_its_own_timestamp_and_keeps_it_on_resend(serve):
    _, (call, *halves) = share(serve, {**INFLUX, "atomic": True}, Turns(says(400), accepts),
                               [write_bytes(b"m v=1\nn v=2\nm v=3 3"),
                                write_bytes(gzip.compress(b"m v=4"), fields=GZIP)])
    one, same, given, other = (int(line.split()[2]) for line in call.body.splitlines())
    assert 10 ** 18 < one == same < other and given == 3
    assert b"".join(half.body + b"\n" for half in halves) == call.body
    assert halves[1].one("content-encoding") is None


def test_batching_is_skipped_and_explained_if_the_servers_2xx_has_a_body(subject):
    gates = Gate(says(200, b"own")), Gate(says(200, b"own"))
    with endpoints(Turns(gates[0], gates[0], accepts, gates[1])) as (app,):
        sidecar = subject.serve(app.port, batch=LINES, more=STORE, route_name="bulk")
        for gate in gates:
            with behind(sidecar, app, [write_bytes(b"b")], write_bytes(b"a"),
                        queued=False) as (first, (second,)):
                wait_until(lambda: gate.waiting == 2)
                gate.open()
                assert first.response().body == second.response().body == b"own"
            assert ask(sidecar, write_bytes(b"c")).status < 300
    shown = sidecar.json("/routes")["routes"][0]["batch"]
    assert (shown["shared"], shown["alone"]) == (0, 6) and "cannot split" in shown["alone_reason"]


def test_waiting_requests_leave_alone_after_a_2xx_that_cannot_be_split(serve):
    one, later = Gate(says(200, b"own")), Gate(says(200, b"own"))
    with proven(serve, LINES, Turns(one, later)) as (sidecar, app):
        with behind(sidecar, app, [write_bytes(b"b"), write_bytes(b"c")], write_bytes(b"a")) as (_, clients):
            one.open()
            wait_until(lambda: later.waiting == 2)
            later.open()
            assert [client.response().body for client in clients] == [b"own"] * 2


def test_a_safe_route_sends_each_request_alone_after_a_shared_2xx_that_cannot_be_split(serve):
    responses, calls = share(serve, LINES, says(200, b"own"),
                             [write_bytes(b"a"), write_bytes(b"b"), write_bytes(b"c")], safe=True)
    assert [one.body for one in responses] == [b"own"] * 3
    assert sorted(one.body for one in calls[1:]) == [b"a", b"b", b"c"]


@pytest.mark.parametrize("safe, counts, comes_back", [
    (True, [0], True), (True, [2, 2], True), (True, [0, 2], False), (False, [0], False)])
def test_batching_comes_back_on_a_safe_route_unless_miscounts_could_cancel_out(serve, safe, counts,
                                                                               comes_back):
    odd = [says(200, json.dumps({"predictions": [0] * count}).encode()) for count in counts]
    gate = Gate(doubles)
    with proven(serve, FIELD, Turns(*odd, doubles, gate), instances(0), safe=safe) as (sidecar, app):
        for _ in odd:
            assert ask(sidecar, instances(0)).status == 200
            clock.advance(2.1)
        assert ask(sidecar, instances(0)).status == 200
        app.requests.clear()
        with behind(sidecar, app, [instances(1), instances(2)], instances(0), comes_back) as (_, clients):
            gate.open()
            assert [json.loads(client.response().body)["predictions"] for client in clients] == [[2], [4]]
        assert len(app.requests) == (2 if comes_back else 3)


def test_a_safe_call_is_repeated_after_a_reset_as_its_requests_would_be(serve):
    responses, calls = share(serve, LINES, Turns(resets, accepts),
                             [write_bytes(b"a"), write_bytes(b"b")], safe=True)
    assert ([one.status for one in responses], calls[-1].body) == ([204, 204], b"a\nb\n")


@pytest.mark.parametrize("body", [b"fits", b'"declined'])
def test_the_default_timeout_does_not_cut_a_request_that_has_left(serve, body):
    script = Turns(gate := Gate(accepts), accepts)
    with proven(serve, LINES, script, cluster_keys={"read_timeout": "1h"}) as (sidecar, app):
        with behind(sidecar, app, [], write_bytes(body)) as (first, _):
            clock.advance(301)
            assert ask(sidecar, write_bytes(b"next")).status == 204
            gate.open()
            assert first.response().status == 204


@pytest.mark.parametrize("balance", ["round-robin", "least-request"])
def test_each_endpoint_gets_a_call_and_frozen_ones_get_no_second(subject, balance):
    frozen, busy = Gate(accepts), Gate(accepts)
    with endpoints(*[script := Turns(accepts, frozen, frozen, busy)] * 3) as apps:
        sidecar = subject.serve(*(app.port for app in apps), batch=LINES, more=STORE,
                                cluster_keys={"balance": balance})
        ask(sidecar, write_bytes(b"proof"))
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(RawClient(sidecar.port)) for _ in range(5)]
            for number, client in enumerate(clients, 1):
                client.send(write_bytes(b"a"))
                expected = (min(number, 3), max(number - 3, 0))
                wait_until(lambda: (script.count() - 1, waiting(sidecar)) == expected)
            busy.open()
            assert [client.response().status for client in clients[2:]] == [204] * 3
            assert [ask(sidecar, write_bytes(b"a")).status for _ in range(6)] == [204] * 6
            frozen.open()
            assert [client.response().status for client in clients[:2]] == [204] * 2
        assert sorted(sum(one.body != b"proof" for one in app.requests) for app in apps) == [1, 1, 8]


def test_a_call_at_an_ejected_endpoint_does_not_use_up_another_endpoints_turn(subject):
    def script(exchange):
        if exchange.request.target == b"/failing?db=a":
            return says(500)(exchange)
        (frozen if exchange.read_body() == b"stuck" else accepts)(exchange)

    frozen = Gate(accepts)
    with endpoints(script, script) as apps, RawClient(subject.sidecar.port) as stuck:
        sidecar = subject.serve(*(app.port for app in apps), batch=LINES, more=STORE,
                                cluster_keys={"outlier": {"consecutive_failures": 1, "ejection": "1h"}})
        ask(sidecar, write_bytes(b"proof"))
        stuck.send(write_bytes(b"stuck"))
        wait_until(lambda: frozen.waiting)
        # Round-robin sends the second of these requests to the endpoint of the frozen call.
        assert [ask(sidecar, write_bytes(b"a", target)).status
                for target in ("/other?db=a", "/failing?db=a")] == [204, 500]
        assert [b"stuck", b"a"] in [[one.body for one in app.requests] for app in apps]
        assert ask(sidecar, write_bytes(b"b")).status == 204
        frozen.open()
        assert stuck.response().status == 204


def test_max_in_flight_holds_for_an_endpoint_whose_checks_time_out():
    def script(exchange):
        if exchange.request.target == b"/health" and busy.is_set():
            return exchange.connection.wait_closed(DEADLINE)
        (gate if exchange.read_body() == b"slow" else accepts)(exchange)

    def is_unhealthy_after_a_check():
        assert ask(sidecar, write_bytes(b"proof")).status == 204
        clock.advance(1.1)
        return endpoint_of(sidecar, app.port)["state"] == "unhealthy"

    gate, busy = Gate(accepts), threading.Event()
    health = {"path": "/health", "interval": "1s", "timeout": "1s", "unhealthy_after": 1}
    with endpoints(script) as (app,), Sidecar(route(cluster="app", batch=LINES) + cluster(
            "app", app.port, health=health)) as sidecar, clock.stopped():
        busy.set()
        assert any(is_unhealthy_after_a_check() for _ in range(5))
        with RawClient(sidecar.port) as first, RawClient(sidecar.port) as second:
            for count, client in enumerate((first, second), 1):
                client.send(write_bytes(b"slow"))
                wait_until(lambda: gate.waiting and gate.waiting + waiting(sidecar) == count)
            assert waiting(sidecar) == 1
            gate.open()
            assert [client.response(b"POST").status for client in (first, second)] == [204, 204]


def test_content_mode_ignores_every_trace_header_that_a_batch_ignores(subject):
    rows = re.findall(r"^\| (?:tracing libraries|balancers).*", REFERENCE.read_text(), re.MULTILINE)
    assert len(rows) == 2
    with endpoints(accepts) as (app,):
        sidecar = subject.serve(app.port, more=STORE, match={"path": "/write"},
                                idempotency={"store": "keys", "mode": "content", "cookies": ["s"]})
        app.defer_accepts()
        with clock.stopped():
            for name in re.findall(r"`(.+?)`", "".join(rows)):
                ask(sidecar, write_bytes(b"a",
                                         fields=[("Cookie", "s=alice"), (name.replace("*", "Id"), "1")]))
                assert len(app.requests) == 1, name


def test_a_chunked_body_above_max_bytes_goes_alone(serve):
    with endpoints(says(204, b"")) as (app,):
        head = b"POST /write?db=a HTTP/1.1\r\nHost: test\r\nTransfer-Encoding: chunked\r\n\r\n"
        body = (b"400\r\n" + b"row\n" * 256 + b"\r\n") * 300 + b"0\r\n\r\n"
        assert ask(serve(app, {**LINES, "max_bytes": "1KiB"}), head + body).status == 204
        assert app.requests[0].body == b"row\n" * 256 * 300


@pytest.mark.parametrize("status", [200, 400])
def test_single_item_call_returns_the_response_unchanged(serve, status):
    body, fields = bytes(range(256)) * (36 << 10), [*FIELDS, (b"Content-Encoding", b"gzip")]
    with endpoints(says(status, body, fields)) as (app,):
        sidecar = serve(app, {"format": "lines"})
        response = ask(sidecar, write_bytes(b"row 1", f"/alone{status}", [("Accept-Encoding", "gzip")]))
        assert (response.status, response.body == body) == (status, True)
        assert all(response.one(name.decode().lower()) == value for name, value in fields)
        assert (app.requests[0].body, app.requests[0].one("accept-encoding")) == (b"row 1", b"gzip")
        assert flags_of(sidecar, f"/alone{status}") == {"BT"}


def test_a_client_that_does_not_read_its_response_does_not_hold_up_the_queue(serve):
    def endless(exchange):
        exchange.read_body()
        exchange.send(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000000000\r\n\r\n")
        with contextlib.suppress(OSError):
            while True:
                exchange.send(b"x" * 65536)

    with proven(serve, LINES, Turns(endless, accepts)) as (sidecar, app):
        with behind(sidecar, app, [], write_bytes(b"a")) as (first, _):
            assert ask(sidecar, write_bytes(b"b")).status == 204
            first.reset()


def test_a_body_for_a_call_of_several_gives_502_and_an_alert(serve, subject):
    responses, calls = share(serve, LINES, says(200, b"private"), [write_bytes(b"a"), write_bytes(b"b")])
    assert [(one.status, b"private" in one.body) for one in responses] == [(502, False)] * 2
    assert len(calls) == 1
    wait_until(lambda: any("the response to a batch" in alert["what"]
                           for alert in subject.sidecar.json("/overview?brief")["alerts"]), 20, "the alert")


def test_max_in_flight_says_how_many_calls_run_at_once(serve):
    batch, gate = {**LINES, "max_in_flight": 3}, Gate(accepts)
    with proven(serve, batch, gate) as (sidecar, app), contextlib.ExitStack() as stack:
        clients = [stack.enter_context(RawClient(sidecar.port)) for _ in range(6)]
        for number, client in enumerate(clients, 1):
            client.send(write_bytes(b"%d" % number))
            expected = (min(number, 3), max(number - 3, 0))
            wait_until(lambda: (len(app.requests), waiting(sidecar)) == expected, 20)
        gate.open()
        assert [client.response().status for client in clients] == [204] * 6
        assert [one.body for one in app.requests] == [b"1", b"2", b"3", b"4\n5\n6\n"]


# ---- json-field --------------------------------------------------------------------------------------------


def test_each_client_gets_its_own_results_in_the_servers_shape(serve):
    requests = [instances(1), instances(2, float("1e308")), instances(10 ** 30)]
    responses, (call,) = share(serve, FIELD, doubles, requests, first=instances(0))
    assert json.loads(call.body) == {"instances": [1, 2, 1e308, 10 ** 30]}
    assert [json.loads(one.body) for one in responses] == [
        {"model": "m", "predictions": own, "usage": {"items": used}}
        for own, used in (([2], 0), ([4, float("inf")], 1), ([2 * 10 ** 30], 3))]
    assert {one.one("outrider-usage") for one in responses} == {b"estimate"}
    assert [(one.one("x-model"), one.one("etag")) for one in responses] == [(b"7", None)] * 3


def test_the_empty_pointer_splits_a_response_that_is_a_plain_array(serve):
    def stores(exchange):
        exchange.reply(201, json.dumps(json.loads(exchange.read_body())["instances"]).encode())

    with endpoints(Turns(stores, gate := Gate(stores))) as (app,):
        sidecar = serve(app, {**FIELD, "results": ""})
        ask(sidecar, instances(0))
        with behind(sidecar, app, [instances(1), instances(2, 3)], instances(0)) as (_, clients):
            gate.open()
            responses = [client.response() for client in clients]
        assert [(one.status, one.body) for one in responses] == [(201, b"[1]"), (201, b"[2,3]")]
        assert len(app.requests) == 3


@pytest.mark.parametrize("codings, passed_on", [("gzip, deflate", b"gzip, deflate"), ("gzip, br", None)])
def test_renumber_matches_compressed_results_that_are_out_of_order(serve, codings, passed_on):
    def embeds(exchange):
        texts = json.loads(exchange.read_body())["instances"]
        results = [{"index": index, "of": text} for index, text in enumerate(texts)]
        exchange.reply(body=gzip.compress(json.dumps({"predictions": results[::-1]}).encode()),
                       fields=[(b"Content-Encoding", b"gzip")])

    with endpoints(Turns(embeds, gate := Gate(embeds))) as (app,):
        sidecar = serve(app, {**FIELD, "renumber": "index"})
        ask(sidecar, write_bytes(b'{"instances": [""]}', fields=[("Accept-Encoding", codings)]))
        assert app.requests[0].one("accept-encoding") == passed_on
        requests = [write_bytes(b'{"instances": "a"}'), instances("b", "c")]
        with behind(sidecar, app, requests, instances("first")) as (_, clients):
            gate.open()
            responses = [client.response() for client in clients]
    assert [json.loads(one.body)["predictions"] for one in responses] == [
        [{"index": 0, "of": "a"}], [{"index": 0, "of": "b"}, {"index": 1, "of": "c"}]]


@pytest.mark.parametrize("atomic", [False, True], ids=["plain", "atomic"])
def test_a_wrong_number_of_results_reaches_no_client(serve, atomic):
    """The items have taken effect, so even an atomic call must not be sent again."""
    responses, calls = share(serve, {**FIELD, "atomic": atomic}, says(200, b'{"predictions":[1,2]}'),
                             [instances(1), instances(2, 3)], first=instances(0))
    assert ([one.status for one in responses], len(calls)) == ([502, 502], 1)


def test_a_safe_route_halves_a_call_whose_response_is_too_large(serve):
    def large(exchange):
        items = json.loads(exchange.read_body())["instances"]
        with contextlib.suppress(OSError):
            exchange.reply(body=json.dumps({"predictions": [item * (5 << 20) for item in items]}).encode())

    responses, calls = share(serve, FIELD, large, [instances("a"), instances("b")], instances("0"), safe=True)
    assert [set(json.loads(one.body)["predictions"][0]) for one in responses] == [{"a"}, {"b"}]
    assert len(calls) == 3


# ---- HTTP/2 ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("protocol", ["http1", "http2"])
@pytest.mark.parametrize("batch", [LINES, FIELD], ids=["lines", "json-field"])
def test_clients_of_both_protocols_share_a_call_to_an_upstream_of_either(serve, batch, protocol):
    calls, released = [], threading.Event()

    def result_of(body):
        calls.append(body)
        assert released.wait(DEADLINE)
        if batch is LINES:
            return b""
        return json.dumps({"predictions": [2 * item for item in json.loads(body)["instances"]]}).encode()

    with contextlib.ExitStack() as stack:
        if protocol == "http2":
            app = stack.enter_context(Http2Upstream(lambda stream: stream.reply(result_of(stream.body))))
        else:
            (app,) = stack.enter_context(endpoints(lambda one: one.reply(body=result_of(one.read_body()))))
        sidecar = serve(app, batch, cluster_keys={"protocol": protocol})
        released.set()
        ask(sidecar, write_bytes(b"proof") if batch is LINES else instances(0))
        released.clear()
        calls.clear()
        clients = [stack.enter_context(RawClient(sidecar.port, timeout=DEADLINE, http2=number % 2 == 1))
                   for number in range(4)]
        for number, client in enumerate(clients):
            client.send(write_bytes(b"%d" % number) if batch is LINES else instances(number))
            wait_until(lambda: (len(calls), waiting(sidecar)) == (1, number), 20)
        released.set()
        responses = [client.response(b"POST") for client in clients]
    assert [one.status for one in responses] == [200] * 4
    if batch is LINES:
        assert calls == [b"0", b"1\n2\n3\n"]
    else:
        assert [json.loads(call)["instances"] for call in calls] == [[0], [1, 2, 3]]
        assert [json.loads(one.body)["predictions"] for one in responses] == [[0], [2], [4], [6]]


# ---- a bad item --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("batch, more", [({"atomic": True}, {}), ({}, {"safe": True})],
                         ids=["atomic", "safe"])
def test_a_bad_item_fails_only_its_client_where_a_second_try_is_harmless(serve, batch, more):
    requests = [instances(item) for item in (1, 2, "bad", 4, 5)]
    responses, calls = share(serve, {**FIELD, **batch}, doubles, requests, first=instances(0), **more)
    assert [json.loads(one.body)["predictions"] if one.status == 200 else (one.status, one.body)
            for one in responses] == [[2], [4], (400, b"a bad item"), [8], [10]]
    assert [json.loads(one.body)["instances"] for one in calls] == [
        [1, 2, "bad", 4, 5], [1, 2], ["bad", 4, 5], ["bad"], [4, 5]]


@pytest.mark.parametrize("status", [401, 429, 500, 503])
def test_atomic_sends_nothing_again_after_a_status_that_blames_no_item(serve, status):
    script = says(status, b"private", [(b"WWW-Authenticate", b"Basic"), (b"Content-Encoding", b"br")])
    responses, calls = share(serve, {**LINES, "atomic": True}, script, [write_bytes(b"a"), write_bytes(b"b")])
    assert len(calls) == 1
    for one in responses:
        assert (one.status, one.one("www-authenticate")) == (status, b"Basic")
        assert b"private" not in one.body and one.one("content-encoding") is None


@pytest.mark.parametrize("status", [400, 413, 422])
def test_rejected_call_gives_502_where_resending_is_unsafe(serve, status):
    responses, calls = share(serve, LINES, says(status, b"private"), [write_bytes(b"a"), write_bytes(b"b")])
    assert len(calls) == 1
    for one in responses:
        assert (one.status, b"private" in one.body) == (502, False)
        assert f"responded with {status} to a batch" in json.loads(one.body)["detail"]


@pytest.mark.parametrize("rest, is_batched", [({"scores": [0.5]}, False), ({"a": [1, {"b": ["x"]}]}, False),
                                              ({"classes": ["cat", "dog"]}, True)])
def test_a_second_array_of_results_keeps_a_target_from_being_batched(serve, subject, rest, is_batched):
    body = json.dumps({"around": [{"predictions": [["inside"]]}], **rest}).encode()
    with endpoints(says(200, body)) as (app,):
        sidecar = serve(app, {**FIELD, "results": "/around/0/predictions"})
        assert [ask(sidecar, instances(1)).body for _ in range(2)] == [body, body]
        assert subject.counted("outrider_batch_requests_total", outcome="unsplittable") == (not is_batched)


@pytest.mark.parametrize("change, is_same_target", [
    ({}, True), ({"target": "/write?id=2"}, True), ({"target": "/other"}, False), ({"host": "other"}, False),
    ({"fields": [("X-Shard", "z")]}, False), ({"body": b'{"instances": "a"}'}, False),
], ids=["nothing", "ignored_query", "path", "host", "cluster", "single_string"])
def test_a_response_that_cannot_be_split_pauses_batching_only_for_its_target(change, is_same_target):
    first = {"target": "/write?id=1", "method": "POST", "fields": [("X-Shard", "a")],
             "body": b'{"instances": ["a"]}'}
    routes = route(batch={**FIELD, "ignore_query": ["id"]},
                   ranges={"key": "header:X-Shard", "from": {"": "low", "m": "high"}})
    with endpoints(says(200, b"own")) as (app,), \
            Sidecar(routes + cluster("low", app.port) + cluster("high", app.port)) as sidecar:
        assert sidecar.get(**first).body == sidecar.get(**{**first, **change}).body == b"own"
        assert scrape(sidecar).sum("outrider_batch_requests_total", outcome="unsplittable") == is_same_target


@pytest.mark.parametrize("batch", [LINES, INFLUX], ids=["lines", "influx"])
def test_atomic_is_advised_with_its_condition(serve, subject, batch):
    responses, _ = share(serve, batch, says(400),
                         [write_bytes(b"m v=1 1"), write_bytes(b"m v=2 2")])
    for one in responses:
        assert one.status == 502
        assert b"atomic" in one.body and b"only if the server stores each call atomically" in one.body
    assert "atomic" not in str(subject.sidecar.json("/overview?brief")["alerts"])


@pytest.mark.parametrize("key, field", [(["json:/id"], "Idempotency-Key"),
                                        (["header:X-Tenant", "json:/id"], "X-Tenant")])
def test_a_key_header_that_the_service_may_need_goes_alone(serve, key, field):
    with endpoints(Turns(gate := Gate(says(204, b"")), says(204, b""))) as (app,):
        sidecar = serve(app, {**LINES, "atomic": True}, idempotency={"store": "keys", "key": key})
        first, second = (write_bytes(b'{"id":"%s-%s"}' % (field.encode(), name.encode()),
                                     fields=[("Content-Type", "application/json"), (field, name)])
                         for name in "ab")
        with behind(sidecar, app, [], first) as (held, _):
            assert ask(sidecar, second).status == 204
            gate.open()
            assert held.response(b"POST").status == 204
        assert [one.one(field.lower()) for one in app.requests] == [b"a", b"b"]


def test_key_stores_the_response_to_a_single_item_call(serve):
    with endpoints(says(201, b"made")) as (app,):
        sidecar = serve(app, {**LINES, "atomic": True}, idempotency={"store": "keys"})
        responses = [ask(sidecar, write_bytes(b"a", fields=[("Idempotency-Key", '"lone"')]))
                     for _ in range(2)]
        assert [(one.status, one.body, one.one("idempotent-replayed")) for one in responses] == [
            (201, b"made", None), (201, b"made", b"true")]
        assert len(app.requests) == 1
