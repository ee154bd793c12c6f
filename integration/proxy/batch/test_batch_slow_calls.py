"""Tests how a slow call affects the other requests of its route, and how the admin UI reports their wait."""
import contextlib
import json

import pytest

from harness import clock
from harness.sidecar import Sidecar, cluster, request_bytes, route, wait_until
from harness.traffic.batches import behind, waiting
from harness.traffic.resilience import Gate, Turns, echo, endpoints


def item_bytes(item):
    return request_bytes(method="POST", fields=[("Content-Type", "application/json")],
                         body=json.dumps(item).encode())


@contextlib.contextmanager
def batching(*scripts, **batch):
    """Yields a sidecar and its service, with the clock stopped. One fast call has already completed."""
    with endpoints(Turns(echo, *scripts)) as (app,):
        text = route(cluster="app", timeout="20s", batch={"format": "json-array", **batch})
        with Sidecar(text + cluster("app", app.port)) as sidecar, clock.stopped():
            with sidecar.client() as client:
                assert client.request(item_bytes(0), b"POST").status == 200
            yield sidecar, app


def queue_alerts(sidecar):
    return [one["what"] for one in sidecar.json("/overview")["alerts"] if one["id"] == "batch_queue_slow all"]


def test_requests_overtake_a_slow_call():
    with batching(gate := Gate(), echo) as (sidecar, app), \
            behind(sidecar, app, [item_bytes(2), item_bytes(3)], item_bytes(1)) as (slow, others):
        clock.advance(0.09)
        assert waiting(sidecar) == 2
        clock.advance(0.03)
        assert [client.response().body for client in others] == [b"2", b"3"]
        gate.open()
        assert slow.response().body == b"1" and len(app.requests) == 3


def test_requests_overtake_the_retry_of_a_call_that_timed_out():
    with batching(gate := Gate(), gate, echo) as (sidecar, app):
        with behind(sidecar, app, [], item_bytes(1)) as (client, _):
            clock.advance(21)
            assert client.response().status == 504
        clock.advance(1)
        with behind(sidecar, app, [item_bytes(2)], item_bytes(1)) as (_, (other,)):
            clock.advance(0.12)
            assert other.response().body == b"2"
            gate.open()


def test_an_idle_route_remembers_that_its_calls_are_slow():
    with batching(first := Gate(), second := Gate()) as (sidecar, app):
        with behind(sidecar, app, [], item_bytes(1)) as (client, _):
            clock.advance(1)
            first.open()
            client.response()
        clock.advance(1)
        with behind(sidecar, app, [item_bytes(3)], item_bytes(2)):
            clock.advance(3.9)
            assert waiting(sidecar) == 1
            clock.advance(0.2)
            wait_until(lambda: second.waiting == 2)
            second.open()


@pytest.mark.parametrize("setting, value", [("max_items", 1), ("max_bytes", "1KiB"), ("max_in_flight", 1)])
def test_admin_ui_names_the_setting_that_keeps_requests_in_the_queue(setting, value):
    limits = {"max_in_flight": 1, setting: value}
    with batching(first := Gate(), second := Gate(), **limits) as (sidecar, app), \
            behind(sidecar, app, [item_bytes("x" * 600)] * 2, item_bytes(1)), sidecar.client() as last:
        first.open()
        wait_until(lambda: second.waiting == 1)
        last.send(item_bytes(4))
        clock.advance(1.5)
        assert queue_alerts(sidecar) == []
        clock.advance(1)
        (what,) = wait_until(lambda: queue_alerts(sidecar))
        assert "Outrider's batch queue" in what and f"batch.{setting}" in what
        second.open()
        assert last.response().status == 200
        clock.advance(62)
        assert queue_alerts(sidecar) == []


def test_a_timeout_blames_the_queue_only_for_a_request_that_waited_in_it():
    with batching(gate := Gate(), max_in_flight=1) as (sidecar, app), \
            behind(sidecar, app, [], item_bytes(1)) as (sent, _), sidecar.client() as queued:
        clock.advance(2)
        queued.send(item_bytes(2))
        wait_until(lambda: waiting(sidecar) == 1)
        clock.advance(19)
        wait_until(lambda: gate.waiting == 2)
        clock.advance(2)
        responses = [client.response() for client in (sent, queued)]
        assert [(one.status, b"queue" in one.body) for one in responses] == [(504, False), (504, True)]
        gate.open()


def test_a_request_without_a_total_timeout_leaves_the_queue_after_five_minutes():
    """The default route timeout limits the wait in the queue, but not a call that is already in flight."""
    batch = {"format": "json-array", "max_items": 1, "max_in_flight": 1}
    text = route(cluster="app", batch=batch)
    with endpoints(gate := Gate()) as (app,), \
            Sidecar(text + cluster("app", app.port, read_timeout="1h")) as sidecar, \
            clock.stopped(), behind(sidecar, app, [], item_bytes(1)) as (first, _), \
            sidecar.client() as second, sidecar.client() as last:
        clock.advance(10)
        for count, client in enumerate((second, last), 1):
            client.send(item_bytes(1 + count))
            wait_until(lambda: waiting(sidecar) == count)
        # The first call stops blocking the queue after five minutes, and the second call takes its place.
        clock.advance(299)
        wait_until(lambda: gate.waiting == 2)
        assert waiting(sidecar) == 1
        clock.advance(2)
        still_queued = waiting(sidecar)
        gate.open()
        assert not still_queued, "the request is still in the queue"
        response = last.response()
        assert response.status == 504 and b"batch queue" in response.body
        assert [client.response().body for client in (first, second)] == [b"1", b"2"]
        assert [request.body for request in app.requests] == [b"[1]", b"[2]"]


def test_admin_ui_compares_lone_and_shared_calls():
    with batching(lone := Gate(), shared := Gate()) as (sidecar, app), \
            behind(sidecar, app, [item_bytes(2), item_bytes(3), item_bytes(4)], item_bytes(1)) as (_, others):
        clock.advance(0.04)
        lone.open()
        wait_until(lambda: shared.waiting == 1)
        clock.advance(0.3)
        shared.open()
        others[0].response()
        batch = sidecar.json("/overview")["routes"][0]["batch"]
    shown = [round(batch[key]) for key in ("lone_call_ms", "shared_call_ms", "shared_call_size")]
    assert shown == [20, 300, 3]


@pytest.mark.slow
@pytest.mark.parametrize("users, code", [(1, 503), (1025, 200)], ids=["one queue", "a queue each"])
def test_a_full_queue_refuses_a_request_and_one_queue_too_many_sends_it_alone(users, code):
    def send(number):
        client = stack.enter_context(sidecar.client())
        client.send(request_bytes(method="POST", body=b"1", fields=[
            ("Content-Type", "application/json"), ("Authorization", str(number % users))]))
        return client

    with endpoints(Turns(gate := Gate(), echo)) as (app,), contextlib.ExitStack() as stack:
        batch = {"format": "json-array", "max_in_flight": 1, "linger": "0s" if users == 1 else "1s"}
        sidecar = Sidecar(route(cluster="app", batch=batch) + cluster("app", app.port)).start()
        stack.callback(gate.open)
        stack.callback(sidecar.kill)
        stack.enter_context(clock.stopped())
        if users == 1:
            send(0)
            wait_until(lambda: gate.waiting == 1)
        else:
            gate.open()
        for number in range(1024):
            send(number)
        wait_until(lambda: waiting(sidecar) == 1024)
        assert send(1024).response().status == code
