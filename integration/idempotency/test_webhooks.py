"""Tests `key`, `mode = "webhook"` and multipart bodies. Tests that depend on the store run with each kind of
store."""
import concurrent.futures
import contextlib
import gzip
import json

import pytest

from harness.idempotency.keyed import (KINDS, KeyedSubject, StoreKind, assert_replay, fresh_key, keyed_body,
                                       keys_command, listed, post, post_bytes, posted, problem_of,
                                       sidecar_with, waiting)
from harness.leadership.ledger_group import Group
from harness.protocols.grpc_peers import call
from harness.sidecar import wait_until
from harness.traffic.resilience import GENEROUS_RETRY, Gate, Turns, echo, endpoints, heads, resets, status
from harness.traffic.resources import MIB, memory_limit, peak_memory
from harness.wire import RawClient

IN_BODY = {"key": ["json:/id"]}
WEBHOOK = {**IN_BODY, "mode": "webhook"}
SUCCEEDS = status(202, b"a secret", [(b"Set-Cookie", b"session=secret")])


def subject_with(kind):
    with StoreKind(kind) as store:
        made = KeyedSubject(store).start()
        yield made
        made.sidecar.stop()


@pytest.fixture(scope="module", params=KINDS)
def each_store(request):
    yield from subject_with(request.param)


@pytest.fixture
def subject():
    """Each test gets its own sidecar, because an alert would otherwise carry over to the next test."""
    yield from subject_with("memory")


def event(key, **more):
    return json.dumps({"id": key, **more}).encode()


def assert_status_replayed(response, code=202):
    assert (response.status, response.body, response.one("idempotent-replayed")) == (code, b"", b"true")
    assert not response.all("set-cookie")


def alerts(sidecar):
    return [one for one in sidecar.json("/overview")["alerts"] if "`key`" in one["action"]]


# ---- the mode ----------------------------------------------------------------------------------------------


def test_a_delivery_that_an_operator_has_resolved_gets_200(subject):
    with endpoints(resets) as (app,):
        sidecar = subject.serve(app.port, idempotency=WEBHOOK)
        assert post(sidecar, body=event("cut")).status == 502
        (unknown,) = listed(sidecar, "--state", "unknown")
        assert keys_command(sidecar, "resolve", unknown["id"], "--executed").returncode == 0
        assert_status_replayed(post(sidecar, body=event("cut")), 200)
        assert heads(app) == 1


def test_a_grpc_call_is_no_delivery(subject):
    with endpoints(echo) as (app,):
        sidecar = subject.serve(app.port, idempotency={"key": ["header:webhook-id"], "mode": "webhook"})
        failure = call(sidecar, webhook_id="1")
        assert "cannot be a webhook delivery" in str(failure) and heads(app) == 0


def test_only_a_2xx_keeps_the_key_and_a_replay_has_only_the_status(each_store):
    codes = [302, 400, 401, 409, 500, 503, 504]
    with endpoints(Turns(*map(status, codes), SUCCEEDS)) as (app,):
        sidecar, key = each_store.serve(app.port, idempotency=WEBHOOK), fresh_key()

        def deliver(n):
            return post(sidecar, body=event(key, attempt=n),
                        fields=[("Authorization", f"signature {n}"), ("Content-Type", f"text/v{n}")])

        assert [deliver(code).status for code in codes] == codes
        assert deliver(1).body == b"a secret"
        assert_status_replayed(deliver(2))
        assert heads(app) == len(codes) + 1


def test_a_genuine_delivery_that_waits_behind_a_forgery_is_executed(each_store):
    refusal = Gate(status(400))
    with endpoints(Turns(refusal, SUCCEEDS)) as (app,), contextlib.ExitStack() as stack:
        sidecar, key = each_store.serve(app.port, idempotency=WEBHOOK), fresh_key()
        forgery = stack.enter_context(posted(sidecar, body=event(key)))
        wait_until(lambda: refusal.waiting == 1)
        genuine = [stack.enter_context(posted(sidecar, body=event(key, attempt=n))) for n in range(3)]
        wait_until(lambda: waiting(sidecar) == 3)
        refusal.open()
        assert forgery.response().status == 400
        responses = [one.response() for one in genuine]
        assert [one.status for one in responses] == [202] * 3
        assert sorted(one.body for one in responses) == [b"", b"", b"a secret"]
        assert heads(app) == 2


def test_a_cut_delivery_holds_its_key_until_attempt_end(each_store):
    with endpoints(Turns(resets, SUCCEEDS)) as (app,):
        sidecar, key = each_store.serve(app.port, idempotency=WEBHOOK, timeout="100s"), fresh_key()
        assert post(sidecar, body=event(key)).status == 502
        again = post(sidecar, body=event(key))
        problem_of(again, 503, "in-flight")
        assert 100 < int(again.one("retry-after")) <= 161
        assert heads(app) == 1


def test_delivery_that_waits_too_long_is_told_to_retry(subject):
    slow = Gate(SUCCEEDS)
    with endpoints(slow) as (app,):
        sidecar, key = subject.serve(app.port, idempotency={**WEBHOOK, "wait_timeout": "1ms"}), fresh_key()
        with posted(sidecar, body=event(key)) as first:
            wait_until(lambda: slow.waiting == 1)
            problem_of(post(sidecar, body=event(key)), 503, "in-flight")
            slow.open()
            assert first.response().status == 202


def test_a_refusal_that_is_cut_short_frees_the_key(subject):
    def cuts_refusal(exchange):
        exchange.read_body()
        exchange.send(b"HTTP/1.1 401 No\r\nContent-Length: 100\r\n\r\nbad sig")
        exchange.connection.half_close()

    with endpoints(Turns(cuts_refusal, SUCCEEDS)) as (app,):
        sidecar, key = subject.serve(app.port, idempotency=WEBHOOK), fresh_key()
        assert [post(sidecar, body=event(key)).status for _ in range(2)] == [502, 202]


def test_a_forger_who_does_not_read_a_large_refusal_holds_no_key(subject):
    page = b"x" * (8 << 20)  # more than the socket buffers hold
    with endpoints(Turns(status(401, page), SUCCEEDS)) as (app,):
        sidecar, key = subject.serve(app.port, idempotency=WEBHOOK), fresh_key()
        with posted(sidecar, body=event(key)) as forger:
            wait_until(lambda: heads(app) == 1)
            assert post(sidecar, body=event(key)).body == b"a secret"
            assert len(forger.response().body) == len(page)


@pytest.mark.parametrize("key_at", ["json:/id", "header:Idempotency-Key"])
def test_an_unfinished_forgery_holds_no_key(subject, key_at):
    with endpoints(SUCCEEDS) as (app,):
        sidecar, key = subject.serve(app.port, idempotency={**WEBHOOK, "key": [key_at]}), fresh_key()
        with RawClient(sidecar.port) as forger:
            forger.send(post_bytes(key, body=event(key) + b" ", fields=[("Expect", "100-continue")])[:-1])
            assert forger.wire.line().startswith(b"HTTP/1.1 100")
            assert post(sidecar, key, body=event(key)).body == b"a secret"


def test_which_parts_of_a_delivery_form_its_key(subject):
    with endpoints(SUCCEEDS) as (app,):
        scope = ["credentials", "header:X-Shop"]
        sidecar, key = subject.serve(app.port, idempotency={**WEBHOOK, "scope": scope}), fresh_key()
        others = [{}, {"host": "other"}, {"target": "/b"}, {"target": "/a?shop=2"}, {"method": "PATCH"},
                  {"fields": [("X-Shop", "2")]}]

        def deliver(**change):
            return sidecar.get(**{"target": "/a", "method": "POST", "body": event(key), **change})

        assert [deliver(**other).body for other in others] == [b"a secret"] * len(others)
        for same in *others, {"host": "TEST:443"}, {"fields": [("Cookie", "a=b")]}:
            assert_status_replayed(deliver(**same))


def test_a_delivery_may_have_16_mib_and_its_response_any_size(subject):
    with endpoints(status(200, b"x" * 300_000)) as (app,):
        sidecar, key = subject.serve(app.port, idempotency=WEBHOOK), fresh_key()
        # Under a sanitizer, this takes a second of CPU time, which can take much longer on a busy machine.
        with RawClient(sidecar.port, timeout=120) as client:
            assert len(client.request(post_bytes(body=event(key).rjust(16 << 20))).body) == 300_000
        assert_status_replayed(post(sidecar, body=event(key)), 200)
        subject.serve(app.port, idempotency={**WEBHOOK, "require": True})
        with RawClient(sidecar.port) as client:
            client.send(b"POST /pay HTTP/1.1\r\nHost: test\r\nContent-Length: %d\r\n\r\n" % ((16 << 20) + 1))
            problem_of(client.response(), 413, "too-large")


# ---- requests without a usable key -------------------------------------------------------------------------


@pytest.mark.parametrize("body, fields, reason", [
    (b'{"data":{"id":"a"}}', [], "json:/id is missing"),
    (b'{"id":"a"', [], "the body is not JSON"),
    pytest.param(event("x" * 256), [], "json:/id is longer than 255 bytes", id="long"),
    (event("a\tb"), [], "json:/id contains a control character"),
    (gzip.compress(b'{"id":"a"}', mtime=0), [("Content-Encoding", "gzip")], "the body is compressed")])
def test_a_delivery_without_the_key_is_forwarded_and_counted_unless_required(subject, body, fields, reason):
    with endpoints(Turns(status(401), echo)) as (app,):
        sidecar = subject.serve(app.port, idempotency=WEBHOOK)
        assert post(sidecar, body=body, fields=fields).status == 401
        subject.wait_for_outcomes(keyless=1)
        assert alerts(sidecar) == [], "an untrusted client raises no alert"
        assert [post(sidecar, body=body, fields=fields).body for _ in range(2)] == [body, body]
        subject.wait_for_outcomes(keyless=3)
        (alert,) = wait_until(lambda: alerts(sidecar))
        assert reason in alert["details"][0]
        wait_until(lambda: reason in sidecar.log())

        subject.serve(app.port, idempotency={**WEBHOOK, "require": True})
        assert reason in problem_of(post(sidecar, body=body, fields=fields), 400, "missing")["detail"]
        assert heads(app) == 3


def test_a_route_that_refuses_every_delivery_raises_an_alert(subject):
    with endpoints(SUCCEEDS) as (app,):
        sidecar = subject.serve(app.port, route_name="strict", idempotency={**WEBHOOK, "require": True})
        for _ in range(3):
            problem_of(post(sidecar, body=b"{}"), 400, "missing")
        wait_until(lambda: alerts(sidecar))
        post(sidecar, body=event(fresh_key()))
        wait_until(lambda: not alerts(sidecar))


def test_an_id_that_occurs_twice_is_refused_and_takes_no_key(subject):
    with endpoints(SUCCEEDS) as (app,):
        sidecar = subject.serve(app.port, idempotency=WEBHOOK)
        problem = problem_of(post(sidecar, body=rb'{"id":"one","\u0069d":"two"}'), 400, "malformed")
        assert "json:/id occurs more than once" in problem["detail"]
        assert [post(sidecar, body=event(key)).body for key in ("one", "two")] == [b"a secret"] * 2


# ---- a key in the body, in the default mode ----------------------------------------------------------------


def test_key_in_the_body_follows_the_rules_of_a_key_header(subject):
    with endpoints(SUCCEEDS) as (app,):
        sidecar, key = subject.serve(app.port, idempotency=IN_BODY), fresh_key()
        first = post(sidecar, body=event(key))
        assert_replay(post(sidecar, body=event(key)), first)
        problem_of(post(sidecar, body=event(key, amount=2)), 422, "reused")
        problem_of(post(sidecar, body=event(key), fields=[("Cookie", "a=b")]), 409, "other-credentials")
        assert post(sidecar, body=b"{}").status == 202
        subject.wait_for_outcomes(first=1, replayed=1, mismatch=1, other_credentials=1, keyless=1)
        assert alerts(sidecar) == [], "a caller may leave its key out"


@pytest.mark.parametrize("has_key", [True, False])
def test_a_post_is_retried_exactly_if_its_body_has_a_key(subject, has_key):
    with endpoints(Turns(resets, SUCCEEDS)) as (app,):
        sidecar = subject.serve(app.port, idempotency=IN_BODY, upstream_deduplicates=True,
                                retry=GENEROUS_RETRY)
        response = post(sidecar, "no key of this route", body=event(fresh_key() if has_key else None))
        assert (response.status, heads(app)) == ((202, 2) if has_key else (502, 1))


def test_the_timeout_limits_the_wait_for_the_body(subject):
    with endpoints(SUCCEEDS) as (app,):
        sidecar = subject.serve(app.port, idempotency=IN_BODY, timeout="50ms")
        with RawClient(sidecar.port) as client:
            client.send(post_bytes(body=event("slow"))[:-1])
            assert client.response().status == 504
        assert heads(app) == 0


@pytest.mark.needs("namespaces")
def test_a_body_whose_values_would_exceed_the_budget_is_not_parsed(tmp_path):
    with StoreKind("memory") as store, endpoints(SUCCEEDS) as (app,), \
            sidecar_with(store, keyed_body(app.port, WEBHOOK), prefix=memory_limit(tmp_path, 170)) as sidecar:
        problem_of(post(sidecar, body=b"[" + b"1," * (5 << 20) + b"1]"), 503, "busy")
        assert post(sidecar, body=event("small")).status == 202


@pytest.mark.needs("namespaces")
@pytest.mark.unsanitized
def test_workers_that_parse_large_bodies_at_once_stay_within_the_memory_limit(tmp_path):
    def deliver(client, request):
        return client.request(request[-1:], b"POST").status

    requests = [post_bytes(body=b'{"id":%d,"rows":[%s1]}' % (number, b"10," * 3_700_000))
                for number in range(3)]
    with StoreKind("memory") as store, endpoints(SUCCEEDS) as (app,), contextlib.ExitStack() as stack:
        body = keyed_body(app.port, {**WEBHOOK, "max_request": "16MiB"})
        sidecar = stack.enter_context(sidecar_with(store, body, workers=3,
                                                   inbound={"body_idle_timeout": "10m"},
                                                   prefix=memory_limit(tmp_path, 256)))
        clients = [stack.enter_context(sidecar.client()) for _ in requests]
        slow = post_bytes(body=event("slow", note="x" * 30_000))
        bystanders = [stack.enter_context(sidecar.client()) for _ in range(3)]
        for bystander in bystanders:
            bystander.send(slow[:-1])
        for _ in range(2):
            for client, request in zip(clients, requests):
                client.send(request[:-1])
            with concurrent.futures.ThreadPoolExecutor(3) as pool:
                statuses = set(pool.map(deliver, clients, requests))
            assert 202 in statuses and statuses <= {202, 503}
        assert {deliver(bystander, slow) for bystander in bystanders} == {202}
        assert peak_memory(sidecar) < 256 * MIB


def test_the_leader_reads_the_key_from_a_body_that_a_follower_forwards():
    group = Group(hold="20s")
    with StoreKind("redis") as store:
        for sidecar in group.sidecars:
            keyed = ("[route.idempotency]\nstore = 'keys'\nnamespace = 'ledger'\nkey = ['json:/id']\n"
                     "mode = 'webhook'\n[[cluster]]")
            sidecar.body = sidecar.body.replace("[[cluster]]", keyed) + store.table()
        with group:
            group.leader()
            responses = [post(one, body=event("a", attempt=n)) for n, one in enumerate(group.sidecars)]
            assert [one.one("idempotent-replayed") for one in responses] == [None, b"true", b"true"]
            assert len(group.written) == 1


# ---- multipart ---------------------------------------------------------------------------------------------


@pytest.mark.parametrize("idempotency", [{}, {"mode": "webhook"}])
def test_a_retry_may_have_another_multipart_boundary(subject, idempotency):
    def upload(boundary, content):
        body = f'--{boundary}\r\nContent-Type: text/plain\r\n\r\n{content}\r\n--{boundary}--\r\n'
        return post(sidecar, key, body=body.encode(),
                    fields=[("Content-Type", f"multipart/form-data; boundary={boundary}")])

    with endpoints(SUCCEEDS) as (app,):
        sidecar, key = subject.serve(app.port, idempotency=idempotency), fresh_key()
        assert upload("one", "a").status == 202
        assert upload("another", "a").one("idempotent-replayed")
        assert upload("one", "b").status == (202 if idempotency else 422)
        assert heads(app) == 1
