"""Tests when a sidecar resends a request with a key, and what it reports if an attempt may have been
executed."""
import json
import random
import socket

import pytest

from harness.idempotency.keyed import fresh_key, post, post_bytes, posted, problem_of, waiting
from harness.leadership.ledger_group import Group, Ledger
from harness.sidecar import Sidecar, cluster, request_bytes, route, wait_until
from harness.traffic.resilience import (GENEROUS_RETRY, Gate, Subject, Turns, endpoints, heads, ports, resets,
                                        status)
from harness.traffic.uploads import MIB
from harness.wire import RawClient

STORE = '[store.keys]\nkind = "memory"\n'
KEYS = {"store": "keys"}
SUCCEEDS = status(201, b"booked")


@pytest.fixture(scope="module")
def subject():
    made = Subject()
    with made.sidecar:
        yield made


@pytest.mark.parametrize("first, code", [(resets, 502), (status(503), 503)])
def test_a_key_alone_allows_no_retry(subject, first, code):
    with endpoints(Turns(first, SUCCEEDS)) as (app,):
        sidecar = subject.serve(app.port, idempotency=KEYS, retry=GENEROUS_RETRY, more=STORE)
        assert (post(sidecar, fresh_key()).status, heads(app)) == (code, 1)


def test_a_slow_payment_is_not_cut_by_per_try_timeout(subject):
    gate = Gate(SUCCEEDS)
    with endpoints(gate, gate) as group:
        sidecar = subject.serve(*ports(group), idempotency=KEYS, more=STORE,
                                retry={**GENEROUS_RETRY, "per_try_timeout": "50ms"})
        with posted(sidecar, fresh_key()) as client:
            wait_until(lambda: gate.waiting == 1)
            # This GET began after the payment, so once it has timed out, any timer of the payment would have
            # fired too.
            assert sidecar.get().status == 504
            gate.open()
            assert client.response().status == 201
        assert sum(head.method == b"POST" for app in group for head in app.heads) == 1


@pytest.mark.parametrize("key, more, attempts", [
    ("k", {}, 2), (None, {}, 1), ("k", {"headers": {"request": {"remove": ["Idempotency-Key"]}}}, 1)])
def test_upstream_deduplicates_needs_no_store_but_a_key_that_is_passed_on(subject, key, more, attempts):
    with endpoints(Turns(resets, SUCCEEDS)) as (app,):
        sidecar = subject.serve(app.port, upstream_deduplicates=True, retry=GENEROUS_RETRY, more=STORE,
                                **more)
        assert (post(sidecar, key).status, heads(app)) == (201 if attempts == 2 else 502, attempts)


@pytest.mark.parametrize("store", [{}, {"idempotency": KEYS}], ids=["no store", "own store"])
@pytest.mark.parametrize("size, breaks, code, attempts", [
    (MIB, 1, 201, 2), (2 * MIB, 1, 502, 1), (10, 2, 502, 2)])
def test_mebibyte_body_is_resent_once_outside_the_budget(subject, store, size, breaks, code, attempts):
    body = random.Random(1).randbytes(size)
    with endpoints(Turns(*[resets] * breaks, SUCCEEDS)) as (app,):
        sidecar = subject.serve(app.port, upstream_deduplicates=True, more=STORE, **store,
                                retry={"budget": {"ratio": 0.0, "min_per_second": 0}})
        assert post(sidecar, fresh_key(), body=body).status == code
        assert [request.body == body for request in app.requests] == [True] * attempts


@pytest.mark.parametrize("code, error, attempts", [
    (502, b"connection_refused", 2), (503, b"destination_unavailable", 2),
    (503, b"connection_limit_reached", 1)])
def test_a_request_leaves_a_dead_replica_but_no_overloaded_one_without_retry(subject, code, error, attempts):
    turns = Turns(status(code, fields=[(b"Proxy-Status", b"next; error=" + error)]), SUCCEEDS)
    with endpoints(turns, turns) as group:
        sidecar = subject.serve(*ports(group), upstream_deduplicates=True, more=STORE)
        assert post(sidecar, fresh_key()).status == (201 if attempts == 2 else code)
        assert sorted(map(heads, group)) == [attempts - 1, 1]


@pytest.mark.parametrize("method", ["POST", "PUT"])
def test_a_body_that_is_cut_on_its_way_is_resent_whole(subject, method):
    body = random.Random(1).randbytes(300_000)
    request = post_bytes(fresh_key(), body=body, method=method)

    def resets_midway(exchange):
        exchange.connection.wire.wait_for(body[100_000:100_020])
        exchange.connection.reset()

    with endpoints(Turns(resets_midway, SUCCEEDS)) as (app,):
        sidecar = subject.serve(app.port, upstream_deduplicates=True, more=STORE)
        with RawClient(sidecar.port) as client:
            client.send(request[:200_000])
            wait_until(lambda: heads(app) == 2)
            assert client.request(request[200_000:], b"POST").status == 201
        assert app.requests[-1].body == body


def test_a_callers_sidecar_repeats_a_post_against_the_services_sidecar(subject):
    """The service's sidecar trusts the caller's deadline, so that deadline must outlast the first attempt."""
    gate = Gate(SUCCEEDS)
    keyed = route(cluster="app", idempotency=KEYS) + STORE
    with (endpoints(gate) as (app,),
          Sidecar(keyed + cluster("app", app.port), inbound={"trust_forwarded": True}) as service):
        caller = subject.serve(service.port, upstream_deduplicates=True, more=STORE,
                               retry={**GENEROUS_RETRY, "attempts": 10, "per_try_timeout": "500ms"})
        with posted(caller, fresh_key()) as client:
            wait_until(lambda: gate.waiting == 1 and waiting(service) >= 1)
            gate.open()
            response = client.response()
        assert (response.status, response.body, heads(app)) == (201, b"booked", 1)


def test_a_caller_with_a_store_does_not_keep_the_services_request_to_retry(subject):
    gate, key = Gate(SUCCEEDS), fresh_key()
    keyed = route(cluster="app", idempotency={**KEYS, "in_flight": "conflict"}) + STORE
    with endpoints(gate) as (app,), Sidecar(keyed + cluster("app", app.port)) as service:
        caller = subject.serve(service.port, idempotency=KEYS, upstream_deduplicates=True, more=STORE,
                               retry={**GENEROUS_RETRY, "per_try_timeout": "1s"})
        problem_of(post(caller, key), 409, "in-flight")
        gate.open()
        response = wait_until(lambda: (one := post(caller, key)).status != 409 and one)
        assert (response.status, response.body, heads(app)) == (201, b"booked", 1)


def assert_may_have_executed(response):
    assert (response.status, response.one("retry-after")) == (502, None)
    assert "may have taken effect" in json.loads(response.body)["detail"]


def test_a_retry_that_finds_no_endpoint_does_not_hide_the_first_attempt(subject):
    def dies(exchange):
        app._listener.shutdown(socket.SHUT_RDWR)
        app._listener.close()
        resets(exchange)

    with endpoints(dies) as (app,):
        sidecar = subject.serve(app.port, retry=GENEROUS_RETRY, cluster_keys={"limits": {"hold": "1ms"}},
                                more=STORE)
        assert_may_have_executed(sidecar.get(method="DELETE"))


@pytest.mark.parametrize("code", [503, 429])
def test_the_refusal_of_the_next_sidecar_does_not_hide_the_first_attempt(subject, code):
    refuses = status(code, fields=[(b"Retry-After", b"0"),
                                   (b"Proxy-Status", b"next; error=destination_unavailable")])
    with endpoints(Turns(resets, refuses)) as (app,):
        sidecar = subject.serve(app.port, retry=GENEROUS_RETRY, more=STORE)
        assert_may_have_executed(sidecar.get(method="DELETE"))
        assert sidecar.get(method="DELETE").status == code, "the next sidecar has refused every attempt"


@pytest.mark.slow
def test_a_restarted_leader_does_not_make_a_follower_say_that_nothing_was_done():
    gate = Gate(lambda exchange: None)

    class Slow(Ledger):
        def serve(self, exchange):
            first_delete = exchange.request.method == b"DELETE" and gate.waiting == 0
            (gate if first_delete else super().serve)(exchange)

    with Group(lease=3, hold="1500ms", kind=Slow) as group:
        leader = group.leader()
        follower = next(one for one in group.sidecars if one is not leader)
        wait_until(lambda: follower.get().status == 200)
        with RawClient(follower.port) as client:
            client.send(request_bytes(method="DELETE"))
            wait_until(lambda: gate.waiting == 1)
            leader.kill()
            gate.open()
            group.start(leader)
            # On a slow machine, the next leader may be elected in time to get the DELETE, which then
            # succeeds.
            assert client.response().status in (200, 502)
