"""Loses each message between a sidecar and its shared store in turn, and checks what the clients see.

The tests do not know the store's commands, so they also cover any command that an operation gains later.
"""
import contextlib

import pytest

from harness.faults.far_link import LosingLink
from harness.idempotency.keyed import (SHARED, StoreKind, assert_replay, fresh_key, key_path, keyed_body,
                                       look, post, posted, problem_of, state_of, store_page, waiting)
from harness.idempotency.redis_servers import bookings
from harness.sidecar import Sidecar, route, wait_until
from harness.traffic.resilience import Gate, closes, echo, endpoints

TIMEOUT = 2
# This is longer than any reconnect, and shorter than a lease. A claim that only expires does not pass.
RECOVERY = 8
# A closed connection, and a silence that ends the command and its connection.
SILENCES = [pytest.param(0, id="closed"),
            pytest.param(2 * TIMEOUT + 0.1, id="silent", marks=pytest.mark.slow)]


@pytest.fixture(scope="module", params=SHARED)
def store(request):
    with StoreKind(request.param) as one:
        yield one


@contextlib.contextmanager
def behind_link(store, script=echo, silence=0, last_error=b"", idempotency=None, **settings):
    """Yields a sidecar, its link to the store, and its service."""
    port = (store.redis or store.postgres).port
    with LosingLink(port, silence, last_error) as link, endpoints(script) as (app,):
        table = store.table(operation_timeout=f"{TIMEOUT}s", **settings)
        table = table.replace(f":{port}/", f":{link.port}/")
        body = keyed_body(app.port, idempotency, match={"path": "/pay"})
        with Sidecar(body + route("rest", cluster="app") + table, allow_keys=True) as sidecar:
            wait_until(lambda: sidecar.admin("/ready").status == 200 and store_page(sidecar)["works"])
            yield sidecar, link, app


def final_response(sidecar, key, **request):
    def attempt():
        response = post(sidecar, key, **request)
        print(response.status, response.body[:60])
        return response.status not in (409, 503) and response
    return wait_until(attempt, RECOVERY, "a final response")


def assert_each_payment_is_executed_once(sidecar, link, app):
    def pay():
        key = fresh_key()
        return key, post(sidecar, key)

    for key, first in link.each_loss(pay):
        if first.status != 200:
            problem_of(first, 503, "store")
            assert bookings(app)[key] == 0
            first = final_response(sidecar, key)
        assert_replay(final_response(sidecar, key), first)
        assert bookings(app)[key] == 1


@pytest.mark.parametrize("silence", SILENCES)
def test_a_payment_is_executed_once_whichever_message_is_lost(store, silence):
    with behind_link(store, silence=silence, idempotency={"in_flight": "conflict"}) as (sidecar, link, app):
        assert_each_payment_is_executed_once(sidecar, link, app)


@pytest.mark.slow
@pytest.mark.parametrize("store", ["postgres"], indirect=True)
def test_a_payment_is_executed_once_whenever_postgres_ends_the_session(store):
    """A fatal error does not prove a rollback, because the server or a pooler may send it after a commit."""
    fields = b"SFATAL\0VFATAL\0C57P01\0Mterminating connection due to administrator command\0\0"
    error = b"E" + (4 + len(fields)).to_bytes(4, "big") + fields
    with behind_link(store, last_error=error, idempotency={"in_flight": "conflict"}) as (sidecar, link, app):
        assert_each_payment_is_executed_once(sidecar, link, app)
        sidecar.wait_for_log("failed with SQLSTATE 57P01")


def test_a_write_ends_the_replays_of_its_user_whichever_message_is_lost(store):
    """Only another replica shows this, because a sidecar stops its own replays when it loses a connection."""
    content = {"mode": "content", "cookies": ["session"], "ttl": "100s"}
    with behind_link(store, idempotency=content) as (sidecar, link, _), \
            behind_link(store, idempotency=content) as (other, _, _):
        user = {"fields": [("Cookie", f"session={fresh_key()}")]}

        def is_executed():
            response = post(other, **user)
            return response.status == 200 and not response.all("idempotent-replayed")

        wait_until(is_executed, RECOVERY, "the first execution")
        for _ in link.each_loss(lambda: post(sidecar, target="/cancel", **user)):
            wait_until(is_executed, RECOVERY, "the end of the replays")


def test_a_duplicate_keeps_waiting_after_a_lost_poll(store):
    gate, key = Gate(), fresh_key()
    with behind_link(store, gate) as (owner, _, _), behind_link(store) as (sidecar, link, _), \
            posted(owner, key) as first:
        wait_until(lambda: gate.waiting)
        with posted(sidecar, key) as duplicate:
            wait_until(lambda: waiting(sidecar))
            link.lose(lambda message: key.encode() in message)
            wait_until(lambda: link.lost, what="a poll")
            gate.open()
            response = first.response()
            wait_until(lambda: not waiting(sidecar), RECOVERY, "the end of the wait")
            assert_replay(duplicate.response(), response)


@pytest.mark.slow
@pytest.mark.parametrize("path", ["/idempotency/keys/{key}?route=all", "/idempotency/keys/{id}",
                                  "/idempotency/keys?state=unknown"], ids=["key", "id", "list"])
def test_a_query_never_misses_a_key_because_of_a_lost_message(store, path):
    with behind_link(store, closes) as (sidecar, link, _):
        key = fresh_key()
        post(sidecar, key)
        wait_until(lambda: state_of(sidecar, key) == "unknown")
        path = path.format(key=key, id=look(sidecar, key)["id"])
        for response in link.each_loss(lambda: sidecar.admin(path)):
            assert response.status == 503 or (response.status == 200 and key.encode() in response.body), \
                f"the key is missing: {response.body}"
            wait_until(lambda: sidecar.admin(path).status == 200, RECOVERY, "a working query")


@pytest.mark.slow
def test_a_resolution_is_confirmed_only_if_it_is_stored(store):
    with behind_link(store) as (sidecar, link, _):
        key = fresh_key()
        final_response(sidecar, key)
        path = f"/idempotency/keys/{look(sidecar, key)['id']}/resolve?outcome=not-executed&force=true"
        for response in link.each_loss(lambda: sidecar.admin(path, "POST")):
            assert response.status in (200, 503), response
            wait_until(lambda: sidecar.admin(key_path(key)).status != 503, RECOVERY, "a working query")
            assert response.status == 503 or state_of(sidecar, key) == "absent", "the resolution is lost"
            final_response(sidecar, key)


@pytest.mark.parametrize("silence", [pytest.param(0, id="closed"),
                                     pytest.param(TIMEOUT + 0.1, id="silent", marks=pytest.mark.slow)])
def test_a_claim_that_no_replica_has_confirmed_is_not_forwarded(silence):
    with StoreKind("redis") as store, \
            behind_link(store, silence=silence, wait_replicas=1) as (sidecar, link, app):
        def lose_wait():
            link.lose(lambda message: b"\r\nWAIT\r\n" in message)
            response = post(sidecar, fresh_key())
            assert not app.heads, "an unconfirmed claim was forwarded"
            problem_of(response, 503, "store")
            return link.lost

        assert lose_wait()
        if not silence:
            wait_until(lose_wait, RECOVERY, "a WAIT on the next connection")
