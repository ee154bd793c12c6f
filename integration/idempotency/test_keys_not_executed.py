"""Tests not_executed with each kind of store. A response with one of these statuses releases its key."""
import base64
import contextlib

import pytest

from harness.clock import DEADLINE
from harness.idempotency.keyed import (KINDS, KeyedSubject, StoreKind, assert_replay, fresh_key, post, posted,
                                       problem_of, state_of, waiting)
from harness.sidecar import route, wait_until
from harness.traffic.resilience import GENEROUS_RETRY, Gate, Turns, endpoints, heads, resets, status

LATER = [(b"Retry-After", b"0")]
SUCCEEDS = status(201, b"booked")


@pytest.fixture(scope="module", params=KINDS)
def subject(request):
    with StoreKind(request.param) as store:
        made = KeyedSubject(store).start()
        yield made
        made.sidecar.stop()


def test_by_default_the_retry_after_a_refusal_is_executed(subject):
    codes = [307, 308, 401, 403, 404, 405, 421, 425, 429]
    with endpoints(Turns(*map(status, codes), status(503, fields=LATER), SUCCEEDS)) as (app,):
        sidecar, key = subject.serve(app.port), fresh_key()
        for code in [*codes, 503]:
            response = post(sidecar, key)
            assert (response.status, response.body) == (code, b"from the upstream")
            assert state_of(sidecar, key) == "absent"
        first = post(sidecar, key)
        assert first.status == 201
        assert_replay(post(sidecar, key), first)


@pytest.mark.parametrize("listed, code, released", [
    ([], 429, False), (["4xx"], 400, True), (["4xx"], 500, False), (["5xx"], 429, False), ([503], 503, True)])
def test_a_list_in_the_file_replaces_the_default(subject, listed, code, released):
    with endpoints(Turns(status(code), SUCCEEDS)) as (app,):
        sidecar, key = subject.serve(app.port, idempotency={"not_executed": listed}), fresh_key()
        assert [post(sidecar, key).status for _ in range(2)] == [code, 201 if released else code]


def test_a_refusal_above_max_response_releases_its_key_too(subject):
    with endpoints(Turns(status(404, b"x" * 5000), SUCCEEDS)) as (app,):
        sidecar, key = subject.serve(app.port, idempotency={"max_response": "1KiB"}), fresh_key()
        assert [post(sidecar, key).body for _ in range(2)] == [b"x" * 5000, b"booked"]


@pytest.mark.parametrize("idempotency", [{}, {"max_response": "1KiB"}, {"mode": "webhook"}],
                         ids=["buffered", "streamed", "webhook"])
def test_the_head_of_a_refusal_releases_the_key(subject, idempotency):
    gate = Gate()

    def stalls_in_refusal(exchange):
        exchange.read_body()
        exchange.send(b"HTTP/1.1 401 No\r\nContent-Length: 4000\r\n\r\n" + b"a" * 2000)
        assert gate.event.wait(DEADLINE)
        exchange.send(b"b" * 2000)

    with endpoints(Turns(stalls_in_refusal, SUCCEEDS)) as (app,):
        sidecar, key = subject.serve(app.port, idempotency=idempotency), fresh_key()
        with posted(sidecar, key) as refused:
            wait_until(lambda: heads(app) == 1)
            assert post(sidecar, key).body == b"booked"
            gate.open()
            assert refused.response().body == b"a" * 2000 + b"b" * 2000
        assert post(sidecar, key).one("idempotent-replayed")


def test_after_a_release_one_waiting_duplicate_is_executed_and_the_others_go_on_waiting(subject):
    refusal, booking = Gate(status(429)), Gate(SUCCEEDS)
    with endpoints(Turns(refusal, booking)) as (app,), contextlib.ExitStack() as stack:
        sidecar, key = subject.serve(app.port), fresh_key()
        first = stack.enter_context(posted(sidecar, key))
        wait_until(lambda: refusal.waiting == 1)
        copies = [stack.enter_context(posted(sidecar, key)) for _ in range(4)]
        wait_until(lambda: waiting(sidecar) == 4)
        refusal.open()
        assert first.response().status == 429
        wait_until(lambda: booking.waiting == 1 and waiting(sidecar) == 3)
        booking.open()
        assert [copy.response().body for copy in copies] == [b"booked"] * 4
        assert heads(app) == 2


@pytest.mark.parametrize("earlier, state", [(resets, "unknown"), (status(502), "unknown"),
                                            (status(503, fields=LATER), "absent")])
def test_no_status_releases_a_key_after_an_attempt_that_may_have_been_executed(subject, earlier, state):
    with endpoints(Turns(earlier, status(429))) as (app,):
        sidecar, key = subject.serve(app.port, upstream_deduplicates=True, retry=GENEROUS_RETRY), fresh_key()
        assert (post(sidecar, key).status, heads(app), state_of(sidecar, key)) == (429, 2, state)


def test_a_rejection_after_an_attempt_that_may_have_been_executed_binds_all_credentials(subject):
    with endpoints(Turns(resets, status(400))) as (app,):
        sidecar, key = subject.serve(app.port, upstream_deduplicates=True, retry=GENEROUS_RETRY), fresh_key()
        assert post(sidecar, key).status == 400
        problem_of(post(sidecar, key, fields=[("Authorization", "new")]), 409, "other-credentials")


@pytest.mark.parametrize("location", [b"/pay?created=7", b"https://bank.example/hosted/pay"])
def test_302_never_releases_a_key(subject, location):
    with endpoints(status(302, fields=[(b"Location", location)])) as (app,):
        sidecar = subject.serve(app.port, match={"path": "/pay"}, more=route("rest", cluster="app"))
        key = fresh_key()
        first = post(sidecar, key, "/pay/")
        assert_replay(post(sidecar, key, "/pay/"), first)


@pytest.mark.parametrize("code, executions", [(16, 2), (13, 1), (0, 1)])
@pytest.mark.parametrize("place", ["head", "body", "text"])
def test_the_status_of_grpc_web_counts_as_that_of_grpc(subject, place, code, executions):
    trailers = b"grpc-message: no\r\ngrpc-status: %d\r\n" % code
    frames = [b"\0\0\0\0\2ok", b"\x80" + len(trailers).to_bytes(4, "big") + trailers]
    kind = "application/grpc-web-text" if place == "text" else "application/grpc-web+proto"
    body = {"head": b"", "body": b"".join(frames), "text": b"".join(map(base64.b64encode, frames))}[place]
    fields = [(b"Content-Type", kind.encode())] + [(b"grpc-status", b"%d" % code)] * (place == "head")
    with endpoints(status(200, body, fields)) as (app,):
        sidecar, key = subject.serve(app.port), fresh_key()
        assert [post(sidecar, key, fields=[("Content-Type", kind)]).body for _ in range(2)] == [body] * 2
        assert heads(app) == executions
