"""The batch formats whose call looks like a request: lines, influx and json-field."""
import contextlib
import gzip
import json
import threading

import pytest

from harness.batches import STORE, behind, says, waiting
from harness.clock import DEADLINE
from harness.http2_upstream import Http2Upstream
from harness.resilience import Gate, Subject, Turns, endpoints, flags_of, wait_until_idle
from harness.sidecar import request_bytes, wait_until
from harness.wire import RawClient

LINES = {"format": "lines"}
FIELD = {"format": "json-field", "items": "/instances", "results": "/predictions"}
FIELDS = [(b"X-Model", b"7"), (b"Set-Cookie", b"a=b"), (b"ETag", b'"1"'), (b"X-Request-Id", b"of-the-call")]


@pytest.fixture(scope="module")
def subject():
    # With several workers, the clients of a batch must still meet.
    one = Subject(workers=3, inbound={"max_body_bytes": "64MiB"})
    with one.sidecar:
        yield one


@pytest.fixture
def serve(subject):
    yield lambda app, batch, **more: subject.serve(app.port, batch=batch, more=STORE, **more)
    wait_until_idle(subject.sidecar)
    assert waiting(subject.sidecar) == 0


def post(body, target="/write?db=a", fields=()):
    return request_bytes(target, method="POST", fields=fields, body=body)


def instances(*items, **rest):
    return post(json.dumps({"instances": items, **rest}).encode())


def ask(sidecar, data):
    with RawClient(sidecar.port) as client:
        return client.request(data, b"POST")


def share(serve, batch, script, requests, first=post(b"m v=0 0"), **more):
    """Makes the requests wait behind a first call. Returns their responses, and the later calls."""
    with endpoints(Turns(gate := Gate(says(204, b"")), script)) as (app,):
        sidecar = serve(app, batch, **more)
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
def test_lines_are_joined_and_each_client_gets_the_status_and_the_fields(serve, status, framing):
    def stores(exchange):
        exchange.read_body()
        exchange.reply(status=status, body=b"", fields=FIELDS, framing=framing)

    fields = [("Content-Type", "text/csv"), ("Accept-Encoding", "gzip")]
    requests = [post(body, fields=fields) for body in (b"a", b"b\r\n", b"c\nd")]
    responses, (call,) = share(serve, LINES, stores, requests, first=post(b"0", fields=fields))
    assert (call.target, call.body) == (b"/write?db=a", b"a\nb\r\nc\nd\n")
    assert (call.one("content-type"), call.one("accept-encoding")) == (b"text/csv", None)
    for response in responses:
        assert (response.status, response.body, response.one("x-model")) == (status, b"", b"7")
        assert (response.one("set-cookie"), response.one("etag")) == (None, None)
    assert len({response.one("x-request-id") for response in responses}) == 3


@pytest.mark.parametrize("batch, more, target", [
    ({"path": "/bulk"}, {}, b"/bulk?db=a"),
    ({}, {"match": {"path_prefix": "/write"}, "rewrite": {"prefix": "/v2"}}, b"/v2?db=a")])
def test_a_call_keeps_the_query_with_any_path(serve, batch, more, target):
    _, (call,) = share(serve, {**LINES, **batch}, says(204, b""), [post(b"a"), post(b"b")], **more)
    assert call.target == target


@pytest.mark.parametrize("batch, other", [
    (LINES, post(b"a", target="/write?db=b")),
    (LINES, post(b"a", fields=[("Content-Type", "text/csv")])),
    (LINES, post(b"a", fields=[("Authorization", "other")])),
    (LINES, post(gzip.compress(b"a"), fields=[("Content-Encoding", "gzip")])),
    (LINES, post(b"")),
    (LINES, post(b'1,"open')),
    ({**LINES, "max_items": 2}, post(b"a\nb\nc")),
    ({**LINES, "max_bytes": "1KiB"}, post(b"a" * 2000)),
    ({**LINES, "max_bytes": "1KiB"}, post(b"a" * 1024)),
    ({"format": "influx"}, post(b"m v=1 1\nm v=2")),
    (FIELD, instances(1, model="other")),
    (FIELD, post(b'{"instances": "one text"}')),
    (FIELD, post(b"{")),
], ids=lambda value: value["format"] if isinstance(value, dict) else "")
def test_a_request_that_cannot_share_does_not_wait_and_is_not_changed(serve, batch, other):
    with endpoints(Turns(gate := Gate(), says(200, b"its own", FIELDS))) as (app,):
        sidecar = serve(app, batch)
        with behind(sidecar, app, [], instances(0) if batch is FIELD else post(b"m v=0 0")) as (first, _):
            response = ask(sidecar, other)
            gate.open()
            first.response()
        assert (response.status, response.body, response.one("set-cookie")) == (200, b"its own", b"a=b")
        assert app.requests[1].body == other.split(b"\r\n\r\n", 1)[1]


def test_a_chunked_body_above_max_bytes_goes_alone(serve):
    with endpoints(says(204, b"")) as (app,):
        head = b"POST /write HTTP/1.1\r\nHost: test\r\nTransfer-Encoding: chunked\r\n\r\n"
        body = (b"400\r\n" + b"row\n" * 256 + b"\r\n") * 300 + b"0\r\n\r\n"
        assert ask(serve(app, {**LINES, "max_bytes": "1KiB"}), head + body).status == 204
        assert app.requests[0].body == b"row\n" * 256 * 300


@pytest.mark.parametrize("status", [200, 400])
def test_a_call_of_one_gets_the_response_unchanged(serve, status):
    body, fields = bytes(range(256)) * (36 << 10), [*FIELDS, (b"Content-Encoding", b"gzip")]
    with endpoints(says(status, body, fields)) as (app,):
        sidecar = serve(app, LINES)
        response = ask(sidecar, post(b"SELECT 1", f"/alone{status}", [("Accept-Encoding", "gzip")]))
        assert (response.status, response.body == body) == (status, True)
        assert all(response.one(name.decode().lower()) == value for name, value in fields)
        assert (app.requests[0].body, app.requests[0].one("accept-encoding")) == (b"SELECT 1", b"gzip")
        assert flags_of(sidecar, f"/alone{status}") == {"BT"}


def test_a_client_that_does_not_read_its_response_does_not_hold_up_the_queue(serve):
    def endless(exchange):
        exchange.read_body()
        exchange.send(b"HTTP/1.1 200 OK\r\nContent-Length: 1000000000000\r\n\r\n")
        with contextlib.suppress(OSError):
            while True:
                exchange.send(b"x" * 65536)

    with endpoints(Turns(endless, says(204, b""))) as (app,):
        sidecar = serve(app, LINES)
        with behind(sidecar, app, [], post(b"a")) as (first, _):
            assert ask(sidecar, post(b"b")).status == 204
            first.reset()


def test_a_body_for_a_call_of_several_gives_502_and_an_alert(serve, subject):
    responses, calls = share(serve, LINES, says(200, b"private"), [post(b"a"), post(b"b")], safe=True)
    assert [(one.status, b"private" in one.body) for one in responses] == [(502, False)] * 2
    assert len(calls) == 1
    wait_until(lambda: any("the response to a batch" in alert["what"]
                           for alert in subject.sidecar.json("/overview?brief")["alerts"]), 20, "the alert")


def test_max_in_flight_says_how_many_calls_run_at_once(serve):
    with endpoints(gate := Gate(says(204, b""))) as (app,), contextlib.ExitStack() as stack:
        sidecar = serve(app, {**LINES, "max_in_flight": 3})
        clients = [stack.enter_context(RawClient(sidecar.port)) for _ in range(6)]
        for number, client in enumerate(clients, 1):
            client.send(post(b"%d" % number))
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
        {"model": "m", "predictions": own} for own in ([2], [4, float("inf")], [2 * 10 ** 30])]
    assert [(one.one("x-model"), one.one("etag")) for one in responses] == [(b"7", None)] * 3


def test_renumber_matches_results_that_are_out_of_order(serve):
    def embeds(exchange):
        texts = json.loads(exchange.read_body())["instances"]
        results = [{"index": index, "of": text} for index, text in enumerate(texts)]
        exchange.reply(body=json.dumps({"predictions": results[::-1]}).encode())

    responses, _ = share(serve, {**FIELD, "renumber": "index"}, embeds, [instances("a"), instances("b", "c")],
                         first=instances("first"))
    assert [json.loads(one.body)["predictions"] for one in responses] == [
        [{"index": 0, "of": "a"}], [{"index": 0, "of": "b"}, {"index": 1, "of": "c"}]]


def test_a_wrong_number_of_results_reaches_no_client(serve):
    responses, calls = share(serve, FIELD, says(200, b'{"predictions":[1,2]}'),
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
        clients = [stack.enter_context(RawClient(sidecar.port, timeout=DEADLINE, http2=number % 2 == 1))
                   for number in range(4)]
        for number, client in enumerate(clients):
            client.send(post(b"%d" % number) if batch is LINES else instances(number))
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
    responses, calls = share(serve, {**LINES, "atomic": True}, script, [post(b"a"), post(b"b")])
    assert len(calls) == 1
    for one in responses:
        assert (one.status, one.one("www-authenticate")) == (status, b"Basic")
        assert b"private" not in one.body and one.one("content-encoding") is None


@pytest.mark.parametrize("status", [400, 413, 422])
def test_elsewhere_a_refused_call_gives_502_and_leaves_keys_unknown(serve, subject, status):
    keyed = post(b"a", fields=[("Idempotency-Key", f'"partly-{status}"')])
    responses, calls = share(serve, LINES, says(status, b"private"), [keyed, post(b"b")],
                             idempotency={"store": "keys"}, upstream_deduplicates=True)
    assert len(calls) == 1
    for one in responses:
        assert (one.status, b"private" in one.body) == (502, False)
        assert f"responded {status} to a batch" in json.loads(one.body)["detail"]
    key = subject.sidecar.json(f"/idempotency/keys/partly-{status}?route=all&host=test")
    assert key["state"] == "unknown"


@pytest.mark.parametrize("name", ["lines", "influx"])
def test_atomic_is_advised_with_its_condition_and_never_for_influx(serve, subject, name):
    responses, _ = share(serve, {"format": name}, says(400), [post(b"m v=1 1"), post(b"m v=2 2")])
    for one in responses:
        assert one.status == 502
        assert (b"atomic" in one.body) == (b"Only if the server stores all" in one.body) == (name == "lines")
    assert "atomic" not in str(subject.sidecar.json("/overview?brief")["alerts"])


@pytest.mark.parametrize("key, field", [(["json:/id"], "Idempotency-Key"),
                                        (["header:X-Tenant", "json:/id"], "X-Tenant")])
def test_a_key_field_that_the_application_may_need_goes_alone(serve, key, field):
    with endpoints(Turns(gate := Gate(says(204, b"")), says(204, b""))) as (app,):
        sidecar = serve(app, LINES, idempotency={"store": "keys", "key": key})
        first, second = (post(b'{"id":"%s-%s"}' % (field.encode(), name.encode()),
                              fields=[("Content-Type", "application/json"), (field, name)]) for name in "ab")
        with behind(sidecar, app, [], first) as (held, _):
            assert ask(sidecar, second).status == 204
            gate.open()
            assert held.response(b"POST").status == 204
        assert [one.one(field.lower()) for one in app.requests] == [b"a", b"b"]


def test_a_key_stores_the_response_to_a_call_of_one(serve):
    with endpoints(says(201, b"made")) as (app,):
        sidecar = serve(app, LINES, idempotency={"store": "keys"})
        responses = [ask(sidecar, post(b"a", fields=[("Idempotency-Key", '"lone"')])) for _ in range(2)]
        assert [(one.status, one.body, one.one("idempotent-replayed")) for one in responses] == [
            (201, b"made", None), (201, b"made", b"true")]
        assert len(app.requests) == 1
