"""When a request with a key times out, its attempt continues, and its late response is stored.

The end of such an attempt, a minute later, is tested in test_keys_late_slow.py and in the request
path's simulation.
"""
import json
import signal
import socket

import pytest

from harness import accepts, free_port
from harness.clock import DEADLINE
from harness.idempotency.keyed import (StoreKind, fresh_key, keyed_body, post, post_bytes, posted, problem_of,
                                       sidecar_with, state_of, waiting)
from harness.monitoring.collector import Collector
from harness.protocols.http2_upstream import REFUSED_STREAM, Http2Upstream
from harness.sidecar import Sidecar, cluster, request_bytes, route, wait_until
from harness.traffic.pause import Pause, wait_until_held
from harness.traffic.resilience import (GENEROUS_RETRY, Gate, Subject, Turns, echo, endpoint_of, endpoints,
                                        heads, line_of, ports, resets, silent, status, wait_until_idle)
from harness.wire import RawClient, Truncated

STORE = '[store.keys]\nkind = "memory"\n'
SUCCEEDS = status(201, b"booked")
HASTY = [("Outrider-Deadline-Ms", "200")]
LATE = "outrider_idempotency_late_responses_total"


@pytest.fixture(scope="module")
def subject():
    made = Subject(inbound={"trust_forwarded": True})
    with made.sidecar:
        yield made


@pytest.fixture
def serve(subject):
    def with_keys(*where, idempotency=None, more="", **keys):
        return subject.serve(*where, idempotency={"store": "keys", **(idempotency or {})}, more=STORE + more,
                             **keys)

    yield with_keys
    wait_until_idle(subject.sidecar)


def time_out(sidecar, target="/pay", fields=HASTY, **request):
    """Returns a key whose request has timed out after it was sent. A busy machine may need several tries."""
    def late_key():
        key = fresh_key()
        assert post(sidecar, key, target, fields=fields, **request).status == 504
        # The key of a request that was not sent is released before the 504.
        return state_of(sidecar, key) != "absent" and key

    key = wait_until(late_key, 20, "a request that is sent in time")
    assert state_of(sidecar, key) == "in_flight"
    return key


def assert_stored(sidecar, key, body=b"booked", **request):
    wait_until(lambda: state_of(sidecar, key) == "done", 20, "the late response")
    response = wait_until(lambda: (one := post(sidecar, key, **request)).status != 504 and one)
    assert (response.body, response.one("idempotent-replayed")) == (body, b"true")


# ---- each time limit ---------------------------------------------------------------------------------------

LIMITS = {
    "timeout": ({"timeout": "200ms"}, []),
    "deadline": ({}, HASTY),
    "read_timeout": ({"cluster_keys": {"read_timeout": "100ms"}}, []),
    "deadline, then read_timeout": ({"cluster_keys": {"read_timeout": "210ms"}}, HASTY),
}


@pytest.mark.parametrize("limit", LIMITS)
def test_a_late_response_is_stored(serve, subject, limit):
    keys, fields = LIMITS[limit]
    with endpoints(gate := Gate(SUCCEEDS)) as (app,):
        sidecar = serve(app.port, **keys)
        key = time_out(sidecar, fields=fields)
        assert post(sidecar, key, fields=HASTY).status in (409, 504)
        gate.open()
        assert_stored(sidecar, key)
        assert (heads(app), subject.counted(LATE, route="all")) == (1, 1)


@pytest.mark.parametrize("limit", LIMITS)
def test_a_late_response_over_http2_is_stored(serve, limit):
    keys, fields = LIMITS[limit]
    with Http2Upstream(lambda stream: None) as app:
        sidecar = serve(app.port, **{**keys, "cluster_keys": {**keys.get("cluster_keys", {}),
                                                              "protocol": "http2"}})
        key = time_out(sidecar, fields=fields)
        assert post(sidecar, key, fields=HASTY).status in (409, 504)
        (stream,) = wait_until(lambda: app.streams)
        stream.reply(b"booked")
        assert_stored(sidecar, key)
        assert (stream.reset_with, len(app.streams)) == (None, 1)


def test_a_retry_waits_for_the_late_response_even_after_a_reload(serve):
    with endpoints(gate := Gate(SUCCEEDS), echo) as (app, successor):
        key = time_out(serve(app.port))
        sidecar = serve(successor.port, cluster_keys={"name": "other"})
        with posted(sidecar, key) as retry:
            wait_until(lambda: waiting(sidecar) == 1)
            gate.open()
            assert retry.response().body == b"booked"
        assert (heads(app), heads(successor)) == (1, 0)


@pytest.mark.parametrize("keys, seconds", [({}, 360), ({"timeout": "100s"}, 160)])
def test_the_deadline_header_names_the_end_of_the_attempt(serve, keys, seconds):
    with endpoints(echo) as (app,):
        sidecar = serve(app.port, **keys)
        for key in (fresh_key(), None):
            assert post(sidecar, key, fields=[("Outrider-Deadline-Ms", "30000")]).status == 200
        keyed, plain = (int(head.one("outrider-deadline-ms")) / 1000 for head in app.heads)
        assert seconds - 20 < keyed <= seconds and plain <= 30


def test_an_upstream_that_reads_late_gets_the_whole_request(serve):
    gate, body = Gate(), b"x" * (12 << 20)

    def reads_late(exchange):
        assert gate.event.wait(DEADLINE)
        exchange.reply(body=b"%d" % len(exchange.read_body()))

    with endpoints(reads_late) as (app,):
        sidecar = serve(app.port, idempotency={"max_request": "16MiB"},
                        cluster_keys={"read_timeout": "100ms"})
        key = time_out(sidecar, fields=[], body=body)
        gate.open()
        wait_until(lambda: state_of(sidecar, key) == "done", 20)
        assert [len(request.body) for request in app.requests] == [len(body)]


def test_a_keyed_read_is_not_pipelined(serve):
    with endpoints(gate := Gate(SUCCEEDS)) as (app,):
        sidecar = serve(app.port, idempotency={"methods": ["GET"]}, retry={"on": ["reset"]},
                        cluster_keys={"read_timeout": "100ms", "pipelining": {"trust_order": True}})
        key = time_out(sidecar, fields=[], method="GET", body=None)
        gate.open()
        wait_until(lambda: state_of(sidecar, key) == "done")


# ---- how far the request had come --------------------------------------------------------------------------


def test_a_request_that_was_not_sent_is_released_and_never_sent(serve):
    port, key = free_port(), fresh_key()
    sidecar = serve(port, cluster_keys={"limits": {"hold": "1m"}})
    assert post(sidecar, key, fields=HASTY).status == 504
    wait_until(lambda: state_of(sidecar, key) == "absent")
    with Http2Upstream() as app:
        app.settings_allowed.clear()
        serve(app.port, cluster_keys={"protocol": "http2", "connect_timeout": "1m"})
        assert post(sidecar, key, fields=HASTY).status == 504
        wait_until(lambda: state_of(sidecar, key) == "absent")
        app.settings_allowed.set()
        assert (post(sidecar, key).body, len(app.streams)) == (b"ok", 1)


def halves(gate, size):
    def respond(exchange):
        exchange.read_body()
        exchange.send(b"HTTP/1.1 201 Created\r\nContent-Length: %d\r\n\r\n" % (2 * size) + b"a" * size)
        assert gate.event.wait(DEADLINE)
        exchange.send(b"b" * size)

    return respond


def test_a_response_that_has_begun_is_completed(serve):
    with endpoints(halves(gate := Gate(), 3)) as (app,):
        sidecar = serve(app.port, cluster_keys={"read_timeout": "100ms"})
        key = time_out(sidecar, fields=[])
        gate.open()
        assert_stored(sidecar, key, b"aaabbb")


def test_streamed_response_is_cut_off_for_its_client_but_completes_its_key(serve):
    with endpoints(halves(gate := Gate(), 4096)) as (app,):
        sidecar = serve(app.port, idempotency={"max_response": "1KiB"},
                        cluster_keys={"read_timeout": "300ms"})
        try:
            assert post(sidecar, key := fresh_key()).status == 504, "only a busy machine delays the head"
        except (Truncated, ConnectionResetError):
            pass
        gate.open()
        problem_of(post(sidecar, key), 409, "done")


@pytest.mark.parametrize("head_is_late", [False, True])
def test_a_refusal_that_stalls_has_no_late_attempt(serve, head_is_late):
    def stalls_in_refusal(exchange):
        exchange.read_body()
        exchange.send(b"HTTP/1.1 429 No\r\nContent-Length: 100\r\n\r\n")
        exchange.connection.wait_closed(30)

    with endpoints(gate := Gate(stalls_in_refusal)) as (app,):
        if not head_is_late:
            gate.open()
        sidecar, key = serve(app.port, cluster_keys={"read_timeout": "200ms"}), fresh_key()
        assert post(sidecar, key).status == 504
        gate.open()
        wait_until(lambda: state_of(sidecar, key) == "absent")
        wait_until_idle(sidecar)


def test_the_attempt_of_a_client_that_left_outlasts_the_timeout(serve):
    with endpoints(gate := Gate(SUCCEEDS)) as (app,):
        sidecar, key = serve(app.port, timeout="1s"), fresh_key()
        with posted(sidecar, key, "/left") as client:
            wait_until(lambda: gate.waiting == 1)
            client.reset()
        # The access log line is written at the timeout.
        wait_until(lambda: any(line["path"] == "/left" for line in sidecar.access_lines()), 20)
        gate.open()
        assert_stored(sidecar, key, target="/left")


@pytest.mark.parametrize("script, state", [
    (resets, "unknown"), (status(503), "done"), (status(503, fields=[(b"Retry-After", b"0")]), "absent")])
def test_no_retry_follows_a_late_attempt(serve, script, state):
    with endpoints(Turns(gate := Gate(script), SUCCEEDS)) as (app,):
        sidecar = serve(app.port, upstream_deduplicates=True, retry={**GENEROUS_RETRY, "attempts": 3})
        key = time_out(sidecar)
        gate.open()
        wait_until(lambda: state_of(sidecar, key) == state)
        assert heads(app) == 1


def test_a_late_refusal_of_the_stream_releases_the_key(serve):
    with Http2Upstream(lambda stream: None) as app:
        sidecar = serve(app.port, cluster_keys={"protocol": "http2"})
        key = time_out(sidecar)
        wait_until(lambda: app.streams)[0].reset(REFUSED_STREAM)
        wait_until(lambda: state_of(sidecar, key) == "absent")
        assert len(app.streams) == 1


@pytest.mark.parametrize("keys", [
    {"retry": {**GENEROUS_RETRY, "attempts": 2, "per_try_timeout": "300ms"}},
    {"retry": {**GENEROUS_RETRY, "attempts": 2}, "cluster_keys": {"read_timeout": "300ms"}}],
    ids=["per_try_timeout", "read_timeout"])
def test_the_second_attempt_may_be_the_late_one(serve, keys):
    with endpoints(Turns(silent, gate := Gate(SUCCEEDS))) as (app,):
        sidecar = serve(app.port, upstream_deduplicates=True, **keys)
        key = time_out(sidecar, fields=[])
        gate.open()
        assert_stored(sidecar, key)
        assert heads(app) == 2


def test_a_callers_sidecar_does_not_store_the_timeout_of_the_services_sidecar(serve):
    keyed = route(cluster="app", idempotency={"store": "keys"}) + STORE
    with (endpoints(gate := Gate(SUCCEEDS)) as (app,),
          Sidecar(keyed + cluster("app", app.port, read_timeout="100ms")) as service):
        caller, key = serve(service.port, upstream_deduplicates=True), fresh_key()
        assert post(caller, key).status == 504
        gate.open()
        assert (post(caller, key).body, heads(app)) == (b"booked", 1)


def test_a_proxys_timeout_releases_no_key_that_the_upstream_did_not_get(serve):
    timeout = status(504, fields=[(b"Proxy-Status", b"next; error=http_response_timeout")])
    with endpoints(Turns(timeout, SUCCEEDS)) as (app,):
        sidecar = serve(app.port, upstream_deduplicates=True,
                        headers={"request": {"remove": ["Idempotency-Key"]}})
        key = fresh_key()
        assert ([post(sidecar, key).status for _ in range(2)], heads(app)) == ([504, 504], 1)


# ---- batches -----------------------------------------------------------------------------------------------

PAY = {"path": "/pay"}
BATCH = {"format": "json-array", "path": "/bulk", "atomic": True, "max_in_flight": 1}
JSON = [("Content-Type", "application/json")]


def doubles(exchange):
    exchange.reply(body=json.dumps([2 * item for item in json.loads(exchange.read_body())]).encode())


def test_a_late_batch_is_stored_and_does_not_hold_up_its_queue(serve):
    with endpoints(Turns(gate := Gate(doubles), doubles)) as (app,):
        sidecar = serve(app.port, match=PAY, batch=BATCH)
        key = time_out(sidecar, fields=HASTY + JSON, body=b"1")
        assert post(sidecar, fresh_key(), body=b"2", fields=JSON).body == b"4"
        gate.open()
        wait_until(lambda: state_of(sidecar, key) == "done")
        assert post(sidecar, key, body=b"1", fields=JSON).body == b"2"


@pytest.mark.parametrize("script, state", [(doubles, "done"), (status(422), "absent"),
                                           (status(500), "unknown")])
def test_a_silent_batch_goes_on_for_its_parts_with_keys(serve, script, state):
    """If the batched call is rejected, another request in it may be to blame, so the rejection is not stored
    for any key."""
    with endpoints(gate := Gate(script)) as (app,):
        sidecar = serve(app.port, match=PAY, batch={**BATCH, "linger": "1s", "max_items": 2},
                        cluster_keys={"read_timeout": "100ms"})
        key = fresh_key()
        with posted(sidecar, key, body=b"1", fields=JSON) as keyed, \
                posted(sidecar, None, body=b"2", fields=JSON) as plain:
            assert (keyed.response().status, plain.response().status) == (504, 504)
        gate.open()
        wait_until(lambda: state_of(sidecar, key) == state)
        assert heads(app) == 1


def test_a_scheduled_retry_of_a_batch_completes_the_key_of_a_part_that_timed_out(serve):
    with endpoints(Turns(status(502, fields=[(b"Retry-After", b"2")]), doubles)) as (app,):
        sidecar = serve(app.port, match=PAY, batch={**BATCH, "linger": "1s", "max_items": 2}, safe=True,
                        retry={**GENEROUS_RETRY, "backoff": {"base": "1ms", "max": "2s"}})
        key, hasty = fresh_key(), [("Outrider-Deadline-Ms", "1500")]
        with posted(sidecar, fresh_key(), body=b"2", fields=JSON) as patient:
            assert post(sidecar, key, body=b"1", fields=JSON + hasty).status == 504
            assert patient.response().body == b"4"
        assert (post(sidecar, key, body=b"1", fields=JSON).body, heads(app)) == (b"2", 2)


# ---- limits and health -------------------------------------------------------------------------------------


def test_a_late_attempt_is_preempted_at_max_requests(serve):
    with endpoints(Turns(silent, echo)) as (app,):
        sidecar = serve(app.port, cluster_keys={"limits": {"max_requests": 1}})
        key = time_out(sidecar)
        wait_until(lambda: heads(app) == 1)
        assert sidecar.get().status == 200
        problem_of(post(sidecar, key), 409, "unknown")


def test_late_attempts_take_at_most_three_quarters_of_the_budget():
    few_files = ["sh", "-c", 'ulimit -n 80 && exec "$@"', "sh"]
    with socket.create_server(("127.0.0.1", 0), backlog=256) as hung, endpoints(echo) as (app,):
        # The sidecar normally sends a request with a key only after the service has accepted the connection.
        # This service never accepts, so set TCP_DEFER_ACCEPT, which makes the sidecar send at once.
        hung.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 60)
        body = (route("pay", match={"path": "/pay"}, cluster="hung", idempotency={"store": "keys"}) + STORE
                + cluster("hung", hung.getsockname()[1], read_timeout="1ms")
                + route(cluster="app") + cluster("app", app.port))
        with Sidecar(body, workers=1, prefix=few_files, drain={"timeout": "100ms"}) as sidecar:
            keys = [fresh_key() for _ in range(80 * 3 // 4)]
            assert {post(sidecar, key).status for key in keys} == {504}
            states = [state_of(sidecar, key, route="pay") for key in (keys[0], keys[-1])]
            assert states == ["in_flight", "unknown"]
            assert sidecar.get().status == 200


def test_a_late_attempt_gives_its_connection_to_another_endpoint(serve):
    with endpoints(turns := Turns(silent, echo), turns) as group:
        sidecar = serve(*ports(group), cluster_keys={"limits": {"max_connections": 1}})
        key = time_out(sidecar)
        wait_until(lambda: turns.count() == 1)
        assert sidecar.get().status == 200
        problem_of(post(sidecar, key), 409, "unknown")


def test_a_late_attempt_keeps_its_connection_while_its_endpoint_is_busy(serve):
    with endpoints(Turns(gate := Gate(SUCCEEDS), echo)) as (app,):
        sidecar = serve(app.port, cluster_keys={"limits": {"max_connections": 1}})
        key = time_out(sidecar)
        with RawClient(sidecar.port) as client:
            client.send(request_bytes())
            wait_until_held(sidecar, 1)
            gate.open()
            assert client.response().status == 200
        assert_stored(sidecar, key)


def test_a_late_attempt_gives_its_connection_up_after_read_timeout(serve):
    with endpoints(Turns(silent, echo)) as (app,):
        sidecar = serve(app.port, cluster_keys={"limits": {"max_connections": 1}, "read_timeout": "500ms"})
        key = time_out(sidecar)
        sidecar.get()
        problem_of(post(sidecar, key), 409, "unknown")
        wait_until(lambda: heads(app) == 2)


def test_late_responses_do_not_keep_a_slow_endpoint_from_being_ejected(serve):
    with endpoints(gate := Gate(SUCCEEDS), gate) as group:
        sidecar = serve(*ports(group),
                        cluster_keys={"read_timeout": "50ms", "outlier": {"consecutive_failures": 2}})
        for ejected in (0, 0, 1):
            gate.event.clear()
            key = time_out(sidecar, fields=[])
            gate.open()
            assert_stored(sidecar, key)
            assert [endpoint_of(sidecar, app.port)["state"] for app in group].count("ejected") == ejected


# ---- what operators see and do -----------------------------------------------------------------------------


def test_the_clients_status_is_counted_logged_and_traced_once_and_at_once(serve, subject):
    with endpoints(Turns(gate := Gate(SUCCEEDS), echo)) as (app,), Collector() as collector:
        trace = f'[trace]\nendpoint = "127.0.0.1:{collector.port}"\nsample = 1.0\n'
        sidecar, key = serve(app.port, cluster_keys={"read_timeout": "300ms"}, more=trace), fresh_key()
        with RawClient(sidecar.port) as client:
            assert client.request(post_bytes(key, "/logged")).status == 504
            line = line_of(sidecar, "/logged", 20)
            assert (line["status"], line["flags"], line["idempotency"]) == (504, "UT", "first")
            assert subject.counted("outrider_http_requests_total", route="all") == 1
            client.request(request_bytes("/next"))
        gate.open()
        wait_until(lambda: state_of(sidecar, key) == "done")
        request, (attempt,) = wait_until(lambda: (spans := collector.of("/logged"))[1] and spans, 20)
        assert (request["http.response.status_code"], attempt["http.response.status_code"]) == (504, 201)
        assert line_of(sidecar, "/logged") == line
        assert subject.counted("outrider_http_requests_total", route="all") == 2


def test_a_pause_waits_for_a_late_response(serve):
    with endpoints(Turns(gate := Gate(SUCCEEDS), echo)) as (app,):
        sidecar = serve(app.port)
        key = time_out(sidecar)
        with Pause(sidecar) as pause:
            assert not pause.command_started(0.5)
            gate.open()
            assert pause.command_started()
            pause.finish()
        assert_stored(sidecar, key)


@pytest.mark.parametrize("responds", [True, False])
def test_a_drain_waits_for_a_late_response_within_its_timeout(responds):
    drain = {"timeout": "60s" if responds else "100ms"}
    with StoreKind("log") as store, endpoints(gate := Gate(SUCCEEDS)) as (app,), \
            sidecar_with(store, keyed_body(app.port, timeout="200ms"), drain=drain) as sidecar:
        key = time_out(sidecar)
        sidecar.signal(signal.SIGTERM)
        wait_until(lambda: not accepts(sidecar.port), 10, "the listener's end")
        if responds:
            gate.open()
        assert sidecar.wait() == 0, sidecar.log()
        gate.open()
        sidecar.kill()
        sidecar.start()
        assert state_of(sidecar, key) == ("done" if responds else "unknown")
