"""A request that is waiting to be sent holds no claim, so a crash or a drain cannot leave its key with an
unknown outcome."""
import contextlib
import signal
import socket

import pytest

from harness import clock, free_port
from harness.idempotency.keyed import (SHARED, StoreKind, assert_replay, fresh_key, keyed_route, post,
                                       post_bytes, posted, problem_of, sidecar_with, state_of, waiting)
from harness.monitoring.exposition import scrape
from harness.sidecar import cluster, wait_until
from harness.traffic.resilience import Gate, Turns, echo, endpoints, status

JSON = [("Content-Type", "application/json")]
ONE_CONNECTION = {"max_connections": 1}
BATCH = {"batch": {"format": "json-array", "atomic": True, "max_in_flight": 1}}
on_redis = pytest.mark.parametrize("store", ["redis"], indirect=True)
in_each_queue = pytest.mark.parametrize("feature", [{}, BATCH], ids=["plain", "batch"])


@pytest.fixture(scope="module", params=["log", *SHARED])
def store(request):
    with StoreKind(request.param) as made:
        yield made


@pytest.fixture
def stack():
    with contextlib.ExitStack() as made:
        yield made


class Queue:
    """A sidecar with limits that make the payments from send() wait in its queue."""

    def __init__(self, stack, store, port, limits=ONE_CONNECTION, **route):
        self.stack, self.clients = stack, []
        self.sidecar = stack.enter_context(sidecar_with(
            store, keyed_route(**route) + cluster("app", port, limits={"hold": "50s", **limits}),
            drain={"timeout": "200ms"}))

    def store_operations(self):
        return scrape(self.sidecar).sum("outrider_idempotency_store_seconds_count")

    def send(self, key, then="absent"):
        """Returns when the store has granted the claim, and the key has reached the state `then`."""
        before = self.store_operations()
        body = f'"{key}"'.encode()
        self.clients.append(self.stack.enter_context(posted(self.sidecar, key, body=body, fields=JSON)))
        wait_until(lambda: self.store_operations() >= before + (2 if then == "absent" else 1))
        wait_until(lambda: state_of(self.sidecar, key) == then)
        return key

    def responses(self):
        return [client.response() for client in self.clients]


def behind_a_gate(stack, store, script=echo, **route):
    """Returns a Queue whose first payment occupies the service until `gate` opens."""
    gate = Gate()
    (app,) = stack.enter_context(endpoints(Turns(gate, script)))
    stack.callback(gate.open)
    queue = Queue(stack, store, app.port, **route)
    queue.app, queue.gate, queue.first = app, gate, queue.send(fresh_key(), then="in_flight")
    wait_until(lambda: gate.waiting)
    return queue


@in_each_queue
def test_waiting_payments_keep_their_order_and_are_sent_only_with_their_claims(stack, store, feature):
    queue = behind_a_gate(stack, store, second := Gate(), **feature)
    keys = [queue.send(fresh_key()) for _ in range(3)]
    queue.gate.open()
    wait_until(lambda: second.waiting)
    clock.sleep(0.1)
    assert state_of(queue.sidecar, keys[0]) == "in_flight"
    second.open()
    assert [one.body.decode().strip('"') for one in queue.responses()[1:]] == keys
    assert b"".join(one.body for one in queue.app.requests[1:]).decode().split('"')[1::2] == keys
    assert {state_of(queue.sidecar, key) for key in keys} == {"done"}


@on_redis
def test_the_two_payments_that_are_next_in_line_keep_their_claims_for_a_second(stack, store):
    queue = behind_a_gate(stack, store, second := Gate())
    stack.callback(second.open)
    _, *keys = [queue.send(fresh_key()) for _ in range(4)]

    def states():
        return [state_of(queue.sidecar, key) for key in keys]

    with clock.stopped():
        queue.gate.open()
        for _ in range(3):
            clock.advance(0.3)
        assert states() == ["in_flight", "in_flight", "absent"]
        clock.advance(1)
        wait_until(lambda: states() == ["absent"] * 3)


@pytest.mark.parametrize("application", ["down", "does not accept", "asks for a later retry"])
def test_a_kill_strands_no_waiting_payment(stack, store, application):
    port, route = free_port(), {}
    if application == "does not accept":
        stack.enter_context(socket.create_server(("127.0.0.1", port)))
    elif application != "down":
        port = stack.enter_context(endpoints(status(429, fields=[(b"Retry-After", b"20")])))[0].port
        route = {"safe": True, "retry": {"on": ["429"], "backoff": {"base": "20s", "max": "30s"}}}
    queue = Queue(stack, store, port, limits={}, **route)
    keys = [queue.send(fresh_key()) for _ in range(2)]
    assert queue.sidecar.json("/server_info")["in_flight"] == 2
    queue.sidecar.kill()
    queue.sidecar.start()
    assert {state_of(queue.sidecar, key) for key in keys} == {"absent"}


@on_redis
def test_a_payment_that_was_sent_keeps_its_claim_during_a_backoff(stack, store):
    (app,) = stack.enter_context(endpoints(status(500, fields=[(b"Retry-After", b"25")])))
    retry = {"on": ["5xx"], "backoff": {"base": "25s", "max": "30s"}}
    queue = Queue(stack, store, app.port, limits={}, safe=True, retry=retry)
    stack.enter_context(posted(queue.sidecar, key := fresh_key()))
    wait_until(lambda: app.requests)
    # If the sidecar wrongly treated the request as unsent, it would release the claim during this sleep.
    clock.sleep(1.5)
    stack.enter_context(posted(queue.sidecar, key))
    wait_until(lambda: waiting(queue.sidecar) or len(app.requests) > 1)
    assert len(app.requests) == 1, "the duplicate was sent"


@on_redis
def test_a_waiting_batch_goes_on_after_another_replica_has_served_its_last_item(stack, store):
    queue = behind_a_gate(stack, store, **BATCH)
    own, overtaken = queue.send(fresh_key()), queue.send(fresh_key())
    other = Queue(stack, store, queue.app.port, **BATCH)
    served = post(other.sidecar, overtaken, body=f'"{overtaken}"'.encode(), fields=JSON)
    queue.gate.open()
    _, first, last = queue.responses()
    assert (first.status, first.body) == (200, f'"{own}"'.encode())
    assert_replay(last, served)


@pytest.mark.parametrize("route", [{}, BATCH], ids=["plain", "batch"])
def test_duplicates_that_wait_together_are_executed_once(stack, store, route):
    queue = behind_a_gate(stack, store, second := Gate(), **route)
    key = fresh_key()
    for _ in range(3):
        queue.send(key)
    queue.gate.open()
    wait_until(lambda: waiting(queue.sidecar) == 2)
    second.open()
    original, *replays = sorted(queue.responses()[1:], key=lambda one: one.all("idempotent-replayed"))
    for replay in replays:
        assert_replay(replay, original)
    assert b"".join(one.body for one in queue.app.requests).count(key.encode()) == 1


@on_redis
def test_a_displaced_duplicate_is_sent_whole_if_the_other_one_is_refused(stack, store):
    queue = behind_a_gate(stack, store, Turns(refusal := Gate(status(429)), echo), **BATCH)
    key = queue.send(queue.send(fresh_key()))
    queue.gate.open()
    wait_until(lambda: waiting(queue.sidecar) == 1)
    refusal.open()
    assert [(one.status, key.encode() in one.body) for one in queue.responses()[1:]] == [(429, False),
                                                                                         (200, True)]


@on_redis
@pytest.mark.parametrize("leave", ["close", "reset"])
def test_abandoned_retries_of_one_payment_do_not_fill_the_queue(stack, store, leave):
    queue, key = behind_a_gate(stack, store, limits={**ONE_CONNECTION, "max_pending": 4}), fresh_key()
    for _ in range(6):
        queue.send(key)
        getattr(queue.clients.pop(), leave)()
    other = queue.send(fresh_key())
    queue.gate.open()
    assert queue.responses()[1].status == 200
    assert [one.body.decode().strip('"') for one in queue.app.requests[1:]] == [key, other]


@in_each_queue
def test_a_failed_second_claim_sends_nothing(stack, feature):
    store = stack.enter_context(StoreKind("redis", operation_timeout="300ms"))
    queue = behind_a_gate(stack, store, **feature)
    queue.send(fresh_key())
    store.redis.kill()
    queue.gate.open()
    problem_of(queue.responses()[1], 503, "store")
    assert len(queue.app.heads) == 1


@on_redis
def test_a_request_that_does_not_wait_costs_no_further_write_and_a_replay_needs_no_service(stack, store):
    with endpoints(echo) as (app,):
        queue, key = Queue(stack, store, app.port), fresh_key()
        before = queue.store_operations()
        with clock.stopped(settled=False), queue.sidecar.client() as client:
            # A request without a key opens the upstream connection first, so the payment does not have to
            # wait for the service to accept one.
            client.request(post_bytes(), b"POST")
            first = client.request(post_bytes(key), b"POST")
        assert queue.store_operations() == before + 2
    assert_replay(post(queue.sidecar, key), first)


@pytest.mark.parametrize("route", [{}, BATCH], ids=["plain", "batch"])
def test_a_route_that_forwards_on_errors_keeps_its_claims_until_a_drain_times_out(stack, store, route):
    queue = behind_a_gate(stack, store, idempotency={"on_store_error": "forward"}, **route)
    keys = [queue.send(fresh_key(), then="in_flight") for _ in range(3)]
    clock.sleep(0.1)
    assert {state_of(queue.sidecar, key) for key in keys} == {"in_flight"}
    queue.sidecar.signal(signal.SIGTERM)
    assert queue.sidecar.wait() == 0
    queue.sidecar.start()
    assert {state_of(queue.sidecar, key) for key in keys} == {"absent"}
    assert state_of(queue.sidecar, queue.first) in ("in_flight", "unknown") and len(queue.app.heads) == 1
