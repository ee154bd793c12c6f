"""Tests batching: concurrent requests are sent in one upstream call, and each client gets its share of the
response.

A "part" is one client's request within such a call.
"""
import contextlib
import functools
import json
import socket

import pytest

from harness import free_port
from harness.sidecar import request_bytes, wait_until
from harness.traffic import batches
from harness.traffic.batches import STORE, in_flight, says, waiting
from harness.traffic.resilience import (GENEROUS_RETRY, Gate, Subject, Turns, cluster_of, endpoints, resets,
                                        silent, wait_until_idle)
from harness.upstream import ScriptedUpstream
from harness.wire import RawClient

pytestmark = pytest.mark.over_http2

JSON = ("Content-Type", "application/json")


@pytest.fixture(scope="module")
def subject():
    one = Subject(inbound={"trust_forwarded": True, "max_body_bytes": "64MiB"})
    with one.sidecar:
        yield one


@pytest.fixture
def serve(subject):
    def with_batch(*ports, keys=False, format="json-array", batch=None, **more):
        if keys:
            more["idempotency"] = {"store": "keys", **(keys if isinstance(keys, dict) else {})}
            batch = {"atomic": True, **(batch or {})}
        # With one call at a time, a test can collect requests behind a gate.
        batch = {"max_in_flight": 1, **(batch or {})}
        # Always include the store, because it cannot be removed at run time.
        return subject.serve(*ports, match={"path": "/orders"},
                             batch={"format": format, "path": "/orders/bulk", **batch},
                             more=STORE, **more)

    yield with_batch
    wait_until_idle(subject.sidecar)
    assert waiting(subject.sidecar) == 0


def order_bytes(body, target="/orders", fields=(), method="POST"):
    if not isinstance(body, bytes):
        body = json.dumps(body).encode()
    return request_bytes(target, fields=[JSON, *fields], method=method, body=body)


def each(work=lambda item: item):
    """Returns a script for a bulk endpoint, which applies `work` to each element."""
    def respond(exchange):
        items = json.loads(exchange.read_body())
        exchange.reply(body=json.dumps([work(item) for item in items]).encode(),
                       fields=[(b"Content-Type", b"application/json")])

    return respond


def calls(app):
    return [json.loads(one.body) for one in app.requests]


behind = functools.partial(batches.behind, first=order_bytes(0))


# ---- what is batched ---------------------------------------------------------------------------------------


def test_a_lone_request_is_sent_at_once_as_a_batch_of_one(serve, subject):
    with endpoints(each()) as (app,):
        sidecar = serve(app.port)
        response = ask_post(sidecar, {"n": 1})
        assert (response.status, json.loads(response.body)) == (200, {"n": 1})
        assert response.one("content-type") == b"application/json"
        (call,) = app.requests
        assert (call.method, call.target, call.body) == (b"POST", b"/orders/bulk", b'[{"n": 1}]')
        assert call.one("content-type") == b"application/json"
        lone = response.one("x-request-id").decode()
        assert wait_until(lambda: [line["flags"] for line in sidecar.access_lines()
                                   if line["request_id"] == lone]) == ["BT"]
        assert subject.counted("outrider_batch_size_bucket", le="1.0") == 1


def ask_post(sidecar, body, **options):
    with RawClient(sidecar.port) as client:
        return client.request(order_bytes(body, **options), b"POST")


def test_requests_during_a_call_form_the_next_batch(serve, subject):
    gate = Gate(each(lambda item: {"was": item}))
    with endpoints(Turns(gate, each(lambda item: {"was": item}))) as (app,):
        sidecar = serve(app.port)
        with behind(sidecar, app, [order_bytes({"n": n}) for n in range(1, 41)]) as (first, clients):
            gate.open()
            assert json.loads(first.response().body) == {"was": 0}
            for number, client in enumerate(clients, 1):
                assert json.loads(client.response().body) == {"was": {"n": number}}
        assert calls(app) == [[0], [{"n": n} for n in range(1, 41)]]
        assert subject.counted("outrider_batch_size_count") == 2
        assert subject.counted("outrider_batch_size_sum") == 41
        shown = next(one for one in sidecar.json("/routes")["routes"] if one["name"] == "all")["batch"]
        assert shown["sizes"]["21-50"] >= 1 and shown["path"] == "/orders/bulk"


def test_calls_are_bounded(serve):
    gate = Gate(each())
    with endpoints(Turns(gate, each())) as (app,):
        sidecar = serve(app.port, batch={"max_items": 10})
        with behind(sidecar, app, [order_bytes(n) for n in range(25)]) as (_, clients):
            gate.open()
            assert [json.loads(client.response().body) for client in clients] == list(range(25))
        assert [len(call) for call in calls(app)] == [1, 10, 10, 5]


def test_linger_waits_for_others(serve):
    with endpoints(each()) as (app,):
        sidecar = serve(app.port, batch={"linger": "1s", "max_items": 3})
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(RawClient(sidecar.port)) for _ in range(3)]
            for number, client in enumerate(clients):
                client.send(order_bytes(number))
                if number < 2:
                    wait_until(lambda: in_flight(sidecar) == number + 1, 20, "it is in flight")
            assert [json.loads(client.response().body) for client in clients] == [0, 1, 2]
        assert len(app.requests) == 1
        assert json.loads(ask_post(sidecar, 9).body) == 9, "at last it leaves alone"


@pytest.mark.parametrize("field", ["Authorization", "Cookie", "X-Api-Key"])
def test_different_credentials_get_separate_batches(serve, field):
    gate = Gate(each())
    with endpoints(Turns(gate, gate, each())) as (app,):
        sidecar = serve(app.port)
        first, *requests = [order_bytes(n, fields=[(field, f"user={n % 2}"),
                                                   ("X-Request-Id", f"id-{n}")]) for n in range(6)]
        with behind(sidecar, app, requests, first=first, queued=False) as (_, clients):
            wait_until(lambda: waiting(sidecar) >= 4, 20, "four wait")
            gate.open()
            assert [json.loads(client.response().body) for client in clients] == [1, 2, 3, 4, 5]
        by_user = {}
        for one in app.requests:
            by_user.setdefault(one.one(field.lower()), []).append(json.loads(one.body))
        assert by_user == {b"user=0": [[0], [2, 4]], b"user=1": [[1], [3, 5]]}


@pytest.mark.parametrize("request_bytes_", [
    order_bytes(1, target="/orders?x=1"), order_bytes(1, method="PUT"),
    request_bytes("/orders", method="POST", body=b"1", fields=[("Content-Type", "text/plain")]),
    order_bytes(1, fields=[("Idempotency-Key", '"a"')]), request_bytes("/orders")])
def test_an_ineligible_request_bypasses_batching(serve, request_bytes_):
    with endpoints(says(200, b"itself")) as (app,):
        sidecar = serve(app.port)
        with sidecar.client() as client:
            assert client.request(request_bytes_).body == b"itself"
        assert app.heads[0].target.startswith(b"/orders") and app.heads[0].target != b"/orders/bulk"


@pytest.mark.parametrize("body", [b"{", b"1 2", b'{"a":1}]', b"", b"\xff", b"[1],[2]"])
def test_bad_json_is_refused_without_failing_the_batch(serve, body):
    gate = Gate(each())
    with endpoints(Turns(gate, each())) as (app,):
        sidecar = serve(app.port)
        bad = request_bytes("/orders", fields=[JSON], method="POST", body=b" " + body)
        with behind(sidecar, app, [order_bytes(1), order_bytes(2)]) as (_, clients):
            with sidecar.client() as other:
                assert other.request(bad, b"POST").status == 400
            gate.open()
            assert [json.loads(client.response().body) for client in clients] == [1, 2]
        assert calls(app) == [[0], [1, 2]]


def test_oversized_item(serve):
    with endpoints(each()) as (app,):
        sidecar = serve(app.port, batch={"max_bytes": "1KiB"})
        assert ask_post(sidecar, "x" * 2000).status == 413
        with sidecar.client() as client:
            client.send(b"POST /orders HTTP/1.1\r\nHost: test\r\nContent-Type: application/json\r\n"
                        b"Transfer-Encoding: chunked\r\n\r\n"
                        b"800\r\n" + b"1" * 0x800 + b"\r\n")
            assert client.response(b"POST").status == 413
        assert not app.requests


def test_a_chunked_body_that_comes_in_pieces(serve):
    with endpoints(each()) as (app,):
        sidecar = serve(app.port)
        with sidecar.client() as client:
            client.send(b"POST /orders HTTP/1.1\r\n"
                        b"Host: test\r\nContent-Type: application/json\r\nExpect: 100-continue\r\n"
                        b"Transfer-Encoding: chunked\r\n\r\n")
            assert client.wire.response_head().status == 100
            client.send(b"2\r\n[1\r\n")
            client.send(b"3\r\n,2]\r\n0\r\n\r\n")
            assert json.loads(client.response(b"POST").body) == [1, 2]
        assert app.requests[0].body == b"[[1,2]]"
        assert app.requests[0].all("expect") == []


def test_a_call_omits_the_headers_that_describe_the_transfer_of_a_part(serve):
    # The layer that buffers the body drops only the first Expect header.
    fields = [JSON, ("Transfer-Encoding", "chunked"), ("Trailer", "X-Sum"), *[("Expect", "other")] * 2]
    with endpoints(each()) as (app,), serve(app.port).client() as client:
        request = request_bytes("/orders", fields=fields, method="POST") + b"1\r\n1\r\n0\r\nX-Sum: 1\r\n\r\n"
        assert client.request(request, b"POST").status == 200
        assert (app.requests[0].all("trailer"), app.requests[0].all("expect")) == ([], [])


# ---- formats -----------------------------------------------------------------------------------------------


def test_ndjson(serve):
    gate = Gate(says(200, b'{"r":0}\n'))
    with endpoints(Turns(gate, says(200, b'{"r":1}\n{"r":2}\n'))) as (app,):
        sidecar = serve(app.port, format="ndjson")
        with behind(sidecar, app, [order_bytes(1), order_bytes(2)]) as (_, clients):
            gate.open()
            assert [client.response().body for client in clients] == [b'{"r":1}', b'{"r":2}']
        assert app.requests[1].body == b"1\n2\n"


@pytest.mark.parametrize("format", ["json-array", "ndjson"])
def test_a_204_is_a_success_without_results(serve, format):
    with endpoints(gate := Gate(says(204, b""))) as (app,):
        with behind(serve(app.port, format=format), app,
                    [order_bytes(1), order_bytes(2)]) as (first, clients):
            gate.open()
            assert [client.response().status for client in (first, *clients)] == [204] * 3


def test_clients_get_the_headers_of_the_call_unless_an_envelope_replaces_them(serve):
    body = b'[{"status": 200, "headers": {"x-own": "part"}, "body": 1}]'
    fields = [(b"Access-Control-Allow-Origin", b"*"), (b"X-Own", b"call"), (b"Set-Cookie", b"a=b"),
              (b"ETag", b'"1"'), (b"Content-Type", b"text/plain")]
    with endpoints(says(200, body, fields)) as (app,):
        response = ask_post(serve(app.port, batch={"envelope": True}), 1)
    assert [response.one(name.decode().lower()) for name, _ in fields] == [
        b"*", b"part", b"a=b", None, b"application/json"]


def test_a_response_may_wrap_the_deepest_item_in_further_levels(serve):
    deep = json.loads("[" * 62 + "]" * 62)
    with endpoints(each(lambda item: {"status": 201, "body": {"row": {"field": item}}})) as (app,):
        assert ask_post(serve(app.port, batch={"envelope": True}), deep).status == 201


def test_an_envelope_gives_each_its_own_status(serve):
    parts = [{"status": 201, "headers": {"Location": "/7", "Content-Length": "999"}, "body": {"id": 7}},
             {"status": 409, "body": "no"}, {"status": 204}, "no envelope"]
    gate = Gate(says(200, b'[{"status":200}]'))
    with endpoints(Turns(gate, says(200, json.dumps(parts).encode()))) as (app,):
        sidecar = serve(app.port, batch={"envelope": True})
        with behind(sidecar, app, [order_bytes(n) for n in range(4)]) as (_, clients):
            gate.open()
            made, conflict, nothing, broken = [client.response() for client in clients]
            assert (made.status, made.one("location"), json.loads(made.body)) == (201, b"/7", {"id": 7})
            assert (conflict.status, json.loads(conflict.body)) == (409, "no")
            assert (nothing.status, nothing.body) == (204, b"")
            assert broken.status == 502


def test_json_rpc(serve):
    def rpc(exchange):
        body = json.loads(exchange.read_body())
        if isinstance(body, dict):
            exchange.reply(body=b'"alone"')
            return
        responses = [{"jsonrpc": "2.0", "id": one["id"], "result": one["params"]}
                     for one in body if "id" in one]
        exchange.reply(body=json.dumps(responses[::-1]).encode())

    def request(method, number, **more):
        return {"jsonrpc": "2.0", "method": method, "params": [number], **more}

    gate = Gate(rpc)
    with endpoints(Turns(gate, rpc)) as (app,):
        sidecar = serve(app.port, format="json-rpc")
        requests = [order_bytes(request("add", 1, id="x")), order_bytes(request("add", 2, id="x")),
                    order_bytes(request("log", 3)),
                    order_bytes(request("add", 4, id=9))]
        with behind(sidecar, app, requests, first=order_bytes(request("add", 0, id=1))) as (first, clients):
            gate.open()
            assert json.loads(first.response().body)["result"] == [0]
            one, two, note, four = [client.response() for client in clients]
            assert ([(a["id"], a["result"]) for a in (json.loads(x.body) for x in (one, two, four))]
                    == [("x", [1]), ("x", [2]), (9, [4])])
            assert (note.status, note.body) == (204, b"")
        assert len(calls(app)[1]) == 4
        own = [request("add", 5, id=1), request("add", 6, id=2)]
        assert [a["result"] for a in json.loads(ask_post(sidecar, own).body)] == [[6], [5]]
        assert app.requests[-1].target == b"/orders", "a client's own batch goes by itself"


@pytest.mark.parametrize("size", [960, 200_000])
def test_a_json_rpc_request_above_max_bytes_is_sent_unchanged(serve, size):
    body = json.dumps({"jsonrpc": "2.0", "method": "m", "id": 7, "params": ["a" * size]}).encode()
    with endpoints(says(200, b"own")) as (app,):
        sidecar = serve(app.port, format="json-rpc", batch={"max_bytes": "1KiB"})
        assert ask_post(sidecar, body).body == b"own"
        assert [(call.target, call.body) for call in app.requests] == [(b"/orders", body)]


def test_json_rpc_responses_that_match_no_request(serve):
    """Two clients use the same ID. A response that is missing, duplicated or unmatched must affect only its
    own client."""
    def rpc(responses):
        def script(exchange):
            ids = [one["id"] for one in json.loads(exchange.read_body())]
            exchange.reply(body=json.dumps([{"jsonrpc": "2.0", "id": number(ids), "result": result}
                                            for number, result in responses]).encode())
        return script

    request = order_bytes({"jsonrpc": "2.0", "method": "m", "id": 1})
    one, two = (lambda ids: ids[0]), (lambda ids: ids[1])
    rows = [([(two, "b"), (one, "a")], ["a", "b"]),               # out of order
            ([(two, "b")], [502, "b"]),                           # one is missing
            ([(one, "a"), (one, "c"), (two, "b")], [502, "b"]),   # one is there twice
            ([(one, "a"), (two, "b"), (lambda ids: 10 ** 6, "c")], ["a", "b"])]
    for responses, expected in rows:
        gate = Gate(rpc([(one, "first")]))
        with endpoints(Turns(gate, rpc(responses))) as (app,):
            sidecar = serve(app.port, format="json-rpc")
            with behind(sidecar, app, [request, request], first=request) as (first, clients):
                gate.open()
                assert json.loads(first.response().body)["result"] == "first"
                got = [client.response() for client in clients]
                assert [json.loads(a.body)["result"] if a.status == 200 else a.status
                        for a in got] == expected, responses
                assert all(json.loads(a.body)["id"] == 1 for a in got if a.status == 200)


# ---- failures ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("response",
                         [says(200, b"not json"), says(200, b"[1]"), says(200, b"[1,2,3]"), says(200, b"{}")])
def test_an_unsplittable_response_fails_the_batch(serve, response):
    gate = Gate(each())
    with endpoints(Turns(gate, response)) as (app,):
        sidecar = serve(app.port)
        with behind(sidecar, app, [order_bytes(1), order_bytes(2)]) as (_, clients):
            gate.open()
            assert [client.response().status for client in clients] == [502, 502]
        assert len(app.requests) == 2, "it is not repeated"


def test_response_above_the_size_limit(serve):
    with endpoints(says(200, b"[" + b" " * (9 << 20) + b"1]")) as (app,):
        assert ask_post(serve(app.port), 1).status == 502
        assert len(app.requests) == 1


def test_a_reset_reaches_every_client(serve):
    gate = Gate(each())
    with endpoints(Turns(gate, resets)) as (app,):
        sidecar = serve(app.port)
        with behind(sidecar, app, [order_bytes(n) for n in range(5)]) as (_, clients):
            gate.open()
            assert {client.response().status for client in clients} == {502}
        assert len(app.requests) == 2


@pytest.mark.parametrize("status", [404, 500])
def test_a_refused_batch_without_keys_is_not_retried(serve, status):
    gate = Gate(each())
    with endpoints(Turns(gate, says(status, b'{"why":1}',
                                    [(b"Content-Type", b"application/problem+json")]))) as (app,):
        sidecar = serve(app.port)
        with behind(sidecar, app, [order_bytes(1), order_bytes(2)]) as (_, clients):
            gate.open()
            for client in clients:
                response = client.response()
                assert (response.status,
                        response.one("content-type")) == (status, b"application/problem+json")
                assert b"why" not in response.body and json.loads(response.body)["status"] == status
        assert len(app.requests) == 2
        alone = ask_post(sidecar, 3)
        assert (alone.status, alone.body) == (status, b'{"why":1}')


def keyed(body, key):
    return order_bytes(body, fields=[("Idempotency-Key", f'"{key}"')])


@pytest.mark.parametrize("code", [402, 413, 422])
def test_a_refused_atomic_call_is_halved_and_each_key_stores_its_own_response(serve, code):
    def spoilt(exchange):
        items = json.loads(exchange.read_body())
        bad = "bad" in items
        exchange.reply(status=code if bad else 200, body=b"bad" if bad else json.dumps(items).encode())

    gate = Gate(each())
    with endpoints(Turns(gate, spoilt)) as (app,):
        sidecar = serve(app.port, keys={"namespace": f"split-{code}"})
        requests = [keyed(1, "split-1"), keyed("bad", "split-2"), order_bytes(3), keyed(4, "split-4")]
        with behind(sidecar, app, requests) as (_, clients):
            gate.open()
            responses = [client.response() for client in clients]
            assert [(a.status, a.body) for a in responses] == [(200, b"1"), (code, b"bad"), (200, b"3"),
                                                               (200, b"4")]
        assert calls(app) == [[0], [1, "bad", 3, 4], [1, "bad"], [1], ["bad"], [3, 4]]
        assert ask_post(sidecar, "bad",
                        fields=[("Idempotency-Key", '"split-2"')]).one("idempotent-replayed") == b"true"


@pytest.mark.parametrize("route", [{"batch": {"atomic": False}}, {"upstream_deduplicates": True}])
def test_a_key_goes_alone_unless_its_call_could_be_halved_and_its_upstream_needs_no_key(serve, route):
    with endpoints(says(403)) as (app,):
        sidecar = serve(app.port, keys=True, **route)
        assert ask_post(sidecar, 1, fields=[("Idempotency-Key", "alone")]).status == 403
        (request,) = app.requests
        assert (request.target, request.body, request.one("idempotency-key")) == (b"/orders", b"1", b"alone")


@pytest.mark.parametrize("format, body", [("json-array", b"[7]"), ("ndjson", b"7")])
def test_a_safe_call_that_cannot_be_split_is_halved(serve, format, body):
    with endpoints(Turns(gate := Gate(says(200, b"")), says(200, body))) as (app,):
        sidecar = serve(app.port, format=format, safe=True)
        with behind(sidecar, app, [order_bytes(1), order_bytes(2)]) as (lone, clients):
            gate.open()
            assert lone.response().status == 502
            assert [client.response().body for client in clients] == [b"7", b"7"]
        assert len(app.requests) == 4


def test_each_element_gets_the_status_of_the_call_and_only_a_lone_request_gets_cookies(serve):
    def creates(exchange):
        exchange.reply(201, exchange.read_body(), [(b"Set-Cookie", b"a=1"), (b"Set-Cookie", b"b=2")])

    with endpoints(Turns(gate := Gate(says(201, b"[0]")), creates)) as (app,):
        sidecar = serve(app.port)
        with behind(sidecar, app, [order_bytes(1), order_bytes(2)]) as (_, clients):
            gate.open()
            responses = [client.response() for client in clients] + [ask_post(sidecar, 3)]
        assert [(one.status, one.all("set-cookie")) for one in responses] == [
            (201, []), (201, []), (201, [b"a=1", b"b=2"])]


@pytest.mark.slow
def test_no_endpoint(serve, subject):
    with endpoints(each()) as (app,):
        port = app.port
    sidecar = serve(port)
    assert ask_post(sidecar, 1).status == 502


def test_the_routes_timeout(serve):
    with endpoints(silent) as (app,):
        sidecar = serve(app.port, timeout="300ms")
        assert ask_post(sidecar, 1).status == 504


def test_each_caller_keeps_its_own_deadline(serve):
    gate = Gate(each())
    with endpoints(gate) as (app,):
        sidecar = serve(app.port)
        hasty = order_bytes(1, fields=[("Outrider-Deadline-Ms", "1000")])
        with behind(sidecar, app, [order_bytes(2), hasty]) as (first, clients):
            assert clients[1].response().status == 504
            gate.open()
            assert json.loads(clients[0].response().body) == 2
        assert calls(app) == [[0], [2]], "who has given up is taken out"


# ---- keys --------------------------------------------------------------------------------------------------


def test_each_item_is_recorded_under_its_own_key(serve, subject):
    count = iter(range(100, 200))
    gate = Gate(each(lambda item: next(count)))
    with endpoints(Turns(gate, each(lambda item: next(count)))) as (app,):
        sidecar = serve(app.port, keys=True)
        with behind(sidecar, app, [keyed(n, f"own-{n}") for n in range(3)],
                    first=keyed("first", "own-first")) as (first, clients):
            gate.open()
            responses = [first.response().body] + [client.response().body for client in clients]
        assert responses == [b"100", b"101", b"102", b"103"]
        for body, key, was in [("first", "own-first", b"100"), (0, "own-0", b"101"), (2, "own-2", b"103")]:
            again = ask_post(sidecar, body, fields=[("Idempotency-Key", f'"{key}"')])
            assert (again.body, again.one("idempotent-replayed")) == (was, b"true")
        assert len(app.requests) == 2
        assert all(one.all("idempotency-key") == [] for one in app.requests)


def test_a_call_that_breaks_off_leaves_the_outcome_unknown(serve):
    gate = Gate(each())
    with endpoints(Turns(gate, resets, each())) as (app,):
        sidecar = serve(app.port, keys=True)
        with behind(sidecar, app, [keyed(1, "cut-1"), keyed(2, "cut-2")]) as (_, clients):
            gate.open()
            assert [client.response().status for client in clients] == [502, 502]
        for number in (1, 2):
            assert ask_post(sidecar, number, fields=[("Idempotency-Key", f'"cut-{number}"')]).status == 409
        assert len(app.requests) == 2


def test_a_call_that_takes_too_long_keeps_its_keys_in_flight(serve):
    with endpoints(gate := Gate(each())) as (app,):
        sidecar = serve(app.port, keys={"in_flight": "conflict"}, timeout="300ms")
        # The batched call and its requests time out in the same event loop iteration, in any order. Repeat
        # the case to cover different orders.
        for number in range(4):
            key = [("Idempotency-Key", f'"slow-{number}"')]
            assert [ask_post(sidecar, number, fields=key).status for _ in range(2)] == [504, 409]
        gate.open()
        for number in range(4):
            key = [("Idempotency-Key", f'"slow-{number}"')]
            wait_until(lambda: ask_post(sidecar, number, fields=key).body == b"%d" % number)
        assert len(app.requests) == 4


def test_the_keys_of_a_refused_atomic_call_are_free_when_its_halves_never_leave(serve):
    """The service rejects a call, so the sidecar splits it in half. The service is gone before the halves can
    be sent."""
    def refuses_and_ends(exchange):
        exchange.read_body()
        app._listener.shutdown(socket.SHUT_RDWR)
        app._listener.close()
        exchange.reply(status=422, fields=[(b"Connection", b"close")])
        exchange.connection.close()

    gate = Gate(each())
    with endpoints(Turns(gate, refuses_and_ends)) as (app,):
        sidecar = serve(app.port, keys=True, batch={"atomic": True},
                        cluster_keys={"limits": {"hold": "300ms"}})
        with behind(sidecar, app, [keyed(1, "refused-1"), keyed(2, "refused-2")]) as (_, clients):
            gate.open()
            # The second half may find the endpoint marked as unhealthy.
            assert {client.response().status for client in clients} <= {502, 503}
    with endpoints(each()) as (app,):
        serve(app.port, keys=True)
        for number in (1, 2):
            again = ask_post(sidecar, number, fields=[("Idempotency-Key", f'"refused-{number}"')])
            assert again.body == b"%d" % number


def test_item_is_recorded_after_its_keyed_client_disconnects(serve):
    gate, second = Gate(each()), Gate(each(lambda item: item * 2))
    with endpoints(Turns(gate, second)) as (app,):
        sidecar = serve(app.port, keys=True)
        with behind(sidecar, app, [keyed(n, f"gone-{n}") for n in range(1, 4)]) as (_, clients):
            clients[0].reset()
            gate.open()
            assert app.wait_for(lambda: len(app.requests) == 2)
            clients[2].reset()
            wait_until(lambda: sidecar.json("/server_info")["connections"] == 2, 20, "their end")
            second.open()
            assert clients[1].response().body == b"4"
        for number in (1, 3):
            again = ask_post(sidecar, number, fields=[("Idempotency-Key", f'"gone-{number}"')])
            assert (again.body, again.one("idempotent-replayed")) == (b"%d" % (2 * number), b"true")
        assert calls(app) == [[0], [1, 2, 3]]


def test_a_key_that_timed_out_while_queued_is_released_unexecuted(serve):
    gate = Gate(each())
    with endpoints(Turns(gate, each())) as (app,):
        sidecar = serve(app.port, keys=True)
        hasty = order_bytes(1, fields=[("Idempotency-Key", '"hasty-1"'), ("Outrider-Deadline-Ms", "1000")])
        with behind(sidecar, app, [keyed(2, "hasty-2"), hasty]) as (_, clients):
            assert clients[1].response().status == 504
            gate.open()
            assert clients[0].response().body == b"2"
        again = ask_post(sidecar, 1, fields=[("Idempotency-Key", '"hasty-1"')])
        assert (again.status, again.body, again.one("idempotent-replayed")) == (200, b"1", None)
        assert calls(app) == [[0], [2], [1]]


def test_a_key_that_timed_out_during_its_call_is_not_resent(serve):
    gate, second = Gate(each()), Gate(says(503))
    with endpoints(Turns(gate, second, each())) as (app,):
        sidecar = serve(app.port, keys=True, safe=True, retry={"attempts": 3, **GENEROUS_RETRY})
        hasty = order_bytes(1, fields=[("Idempotency-Key", '"late-1"'), ("Outrider-Deadline-Ms", "2000")])
        with behind(sidecar, app, [hasty, keyed(2, "late-2")]) as (first, clients):
            gate.open()
            first.response()
            assert app.wait_for(lambda: len(app.requests) == 2)
            assert clients[0].response().status == 504
            second.open()
            # The call is not retried, because the retry would include the request that has given up.
            assert clients[1].response().status == 503
        assert calls(app) == [[0], [1, 2]]


# ---- clients that disconnect -------------------------------------------------------------------------------


def test_a_queued_part_is_sent_although_its_client_has_left(serve):
    gate = Gate(each())
    with endpoints(Turns(gate, each())) as (app,):
        sidecar = serve(app.port)
        with behind(sidecar, app, [order_bytes(1), order_bytes(2), order_bytes(3)]) as (_, clients):
            clients[1].reset()
            wait_until(lambda: sidecar.json("/server_info")["connections"] == 3, 20, "its end")
            gate.open()
            assert [json.loads(clients[n].response().body) for n in (0, 2)] == [1, 3]
        assert calls(app) == [[0], [1, 2, 3]]


@pytest.mark.parametrize("who", [0, 1], ids=["in the call", "in the queue"])
def test_a_part_that_waits_for_an_endpoint_is_dropped_with_its_client(serve, who):
    port = free_port()
    sidecar = serve(port, cluster_keys={"limits": {"hold": "1m"}})
    with RawClient(sidecar.port) as first, RawClient(sidecar.port) as second:
        clients = [first, second]
        first.send(order_bytes(0))
        wait_until(lambda: cluster_of(sidecar)["pending"] == 1, 20, "the call's waiting")
        second.send(order_bytes(1))
        wait_until(lambda: waiting(sidecar) == 1, 20, "the second part's waiting")
        clients[who].close()
        wait_until(lambda: in_flight(sidecar) == 1, 20, "its end")
        with ScriptedUpstream(each(), port) as app:
            assert json.loads(clients[1 - who].response().body) == 1 - who
            assert calls(app) == [[1 - who]]


@pytest.mark.parametrize("who", [0, 1, 2], ids=["first part", "middle part", "last part"])
def test_a_disconnect_during_the_call_cancels_only_that_part(serve, who):
    """This holds even if the client that disconnects is the one whose request carries the call."""
    gate, second = Gate(each()), Gate(each())
    with endpoints(Turns(gate, second)) as (app,):
        sidecar = serve(app.port)
        with behind(sidecar, app, [order_bytes(0), order_bytes(1), order_bytes(2)]) as (first, clients):
            gate.open()
            first.response()
            assert app.wait_for(lambda: len(app.requests) == 2)
            clients[who].reset()
            wait_until(lambda: sidecar.json("/server_info")["connections"] == 3, 20, "its end")
            second.open()
            for number, client in enumerate(clients):
                if number != who:
                    assert json.loads(client.response().body) == number
        assert not any(one.closed_by_proxy.is_set() for one in app.connections)


def test_a_call_without_clients_is_canceled(serve):
    gate = Gate(each())
    with endpoints(Turns(gate, silent, each())) as (app,):
        sidecar = serve(app.port)
        with behind(sidecar, app, [order_bytes(1), order_bytes(2)]) as (first, clients):
            gate.open()
            first.response()
            assert app.wait_for(lambda: len(app.requests) == 2)
            for client in clients:
                client.reset()
            assert app.wait_for(lambda: any(one.closed_by_proxy.is_set() for one in app.connections))
        assert json.loads(ask_post(sidecar, 5).body) == 5, "the queue goes on"


@pytest.mark.slow
def test_an_atomic_call_without_clients_frees_its_queue_and_is_still_halved(serve):
    gate, refusal = Gate(each()), Gate(says(422))
    with endpoints(Turns(gate, refusal, each())) as (app,):
        sidecar = serve(app.port, batch={"atomic": True})
        with behind(sidecar, app, [order_bytes(1), order_bytes(2)]):
            gate.open()
            wait_until(lambda: refusal.waiting == 1)
        assert json.loads(ask_post(sidecar, 5).body) == 5, "the queue goes on"
        refusal.open()
        wait_until(lambda: sorted(calls(app)[3:]) == [[1], [2]], 10, "the halves")


def test_a_retry_of_a_safe_call_whose_parts_all_have_keys(serve, subject):
    gate = Gate(each())
    with endpoints(Turns(gate, says(503), each())) as (app,):
        sidecar = serve(app.port, keys=True, safe=True, retry={"attempts": 3, **GENEROUS_RETRY})
        with behind(sidecar, app, [keyed(1, "retry-1"), keyed(2, "retry-2")]) as (_, clients):
            gate.open()
            assert [client.response().body for client in clients] == [b"1", b"2"]
        assert calls(app) == [[0], [1, 2], [1, 2]]


@pytest.mark.parametrize("code", [302, 408, 500, 503])
def test_a_shared_error_is_neither_retried_nor_stored(serve, code):
    gate = Gate(each())
    with endpoints(Turns(gate, says(code), each())) as (app,):
        sidecar = serve(app.port, keys=True, retry={"attempts": 3, **GENEROUS_RETRY})
        key = f"once-{code}"
        with behind(sidecar, app, [keyed(1, f"{key}-1"), keyed(2, f"{key}-2")]) as (_, clients):
            gate.open()
            assert [client.response().status for client in clients] == [code, code]
        assert b"idempotency:unknown" in ask_post(sidecar, 1, fields=[("Idempotency-Key", f"{key}-1")]).body
        assert calls(app) == [[0], [1, 2]]


@pytest.mark.parametrize("code", [429, 503])
def test_a_call_that_was_not_executed_releases_its_keys(serve, code):
    gate, busy = Gate(each()), says(code, fields=[(b"Retry-After", b"7")])
    with endpoints(Turns(gate, busy)) as (app,):
        sidecar = serve(app.port, keys=True)
        with behind(sidecar, app, [keyed(1, f"busy-{code}-1"), keyed(2, f"busy-{code}-2")]) as (_, clients):
            gate.open()
            responses = [client.response() for client in clients]
        assert [(response.status, response.one("retry-after"))
                for response in responses] == [(code, b"7")] * 2
        before = len(app.requests)
        assert ask_post(sidecar, 1, fields=[("Idempotency-Key", f'"busy-{code}-1"')]).status == code
        assert len(app.requests) == before + 1


# ---- the process -------------------------------------------------------------------------------------------


def test_queued_parts_survive_a_reload(serve, subject):
    gate = Gate(each())
    with endpoints(Turns(gate, each())) as (app,):
        sidecar = serve(app.port)
        with behind(sidecar, app, [order_bytes(1), order_bytes(2)]) as (first, clients):
            serve(app.port, batch={"max_items": 7})
            late = RawClient(sidecar.port)
            with late:
                late.send(order_bytes(3))  # with the new settings, no call is in flight yet
                assert json.loads(late.response().body) == 3
            gate.open()
            assert [json.loads(client.response().body) for client in (first, *clients)] == [0, 1, 2]


def test_shutdown_during_a_batch():
    own = Subject(drain={"timeout": "100ms"})
    gate = Gate(each())
    with endpoints(Turns(gate, silent)) as (app,), own.sidecar:
        sidecar = own.serve(app.port, match={"path": "/orders"},
                            batch={"format": "json-array", "path": "/orders/bulk"})
        with behind(sidecar, app, [order_bytes(1), order_bytes(2), order_bytes(3)]) as (first, clients):
            gate.open()
            first.response()
            assert app.wait_for(lambda: len(app.requests) == 2)
            clients[2].reset()  # this client's request carries the call
            wait_until(lambda: sidecar.json("/server_info")["connections"] == 3, 20, "its end")
            first.send(order_bytes(4))
            wait_until(lambda: in_flight(sidecar) == 4, 20, "one waits")
            sidecar.stop()
        gate.open()
