"""Tests exactly-once routes (on_unknown = "exactly-once") with a real PostgreSQL, in front of scripted
services and the examples in docs/exactly-once.md."""
import contextlib
import json
import re
import subprocess
import sys
import uuid

import psycopg2
import pytest

from harness import Process, accepts, clock, free_port, node_environment, toml_table
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.guide_text import Section
from harness.idempotency.key_schema import Key
from harness.idempotency.keyed import assert_replay, fresh_key, listed, post, posted, problem_of, store_page
from harness.idempotency.postgres import MISSING, SCHEMA, Postgres, query
from harness.idempotency.postgres_store import sidecar_on
from harness.monitoring.exposition import scrape
from harness.protocols.grpc_peers import GrpcServer, call, fails
from harness.sidecar import Sidecar, cluster, request_bytes, route, wait_until
from harness.traffic.resilience import Gate, Turns, closes, status
from harness.upstream import ScriptedUpstream

pytestmark = pytest.mark.skipif(bool(MISSING), reason=MISSING)
EXAMPLES = Section("exactly-once", "Handlers that reject requests without a claim")
EXACTLY_ONCE = {"store": "db", "on_unknown": "exactly-once"}
FORGED = [(name, "forged") for name in ("Outrider-Claim", "outrider_claim", "OUTRIDER.CLAIM")]
PAYMENT = b'{"amount": 5}'
RECEIPT = '{"paid": "5 €"}'


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        server.sql(re.search(r"`(CREATE TABLE payments .*?)`", EXAMPLES.text)[1]
                   + "; GRANT ALL ON payments, payments_id_seq TO app")
        yield server


@pytest.fixture(scope="module")
def serve(postgres):
    """Provides a function that configures the shared sidecar with an exactly-once route to a port."""
    store = toml_table("[store.db]", {"kind": "postgres", "url": postgres.url(), "operation_timeout": "10s"})

    def reload(port, more="", idempotency=EXACTLY_ONCE, **keys):
        postgres.sql("DELETE FROM payments")
        if idempotency:
            keys["idempotency"] = idempotency
        code, result = sidecar.reload(route(cluster="app", **keys) + cluster("app", port) + more + store)
        assert code == 200, result
        return sidecar

    with Sidecar(route(cluster="app", idempotency=EXACTLY_ONCE) + cluster("app", 1) + store,
                 inbound={"trust_forwarded": True}) as sidecar:
        yield reload


class Example(Process):
    """Runs a handler that the documentation links to."""

    name = "example"

    def __init__(self, language, postgres):
        super().__init__()
        self.port = free_port()
        self.text = EXAMPLES.example("handlers/always_mark." + {"python": "py", "js": "js"}[language])
        self.interpreter = [sys.executable, "-c"] if language == "python" else ["node", "-e"]
        self.environment = {"PORT": self.port, "DATABASE_URL": postgres.url("app"),
                            **(node_environment("pg") if language == "js" else {})}

    def command(self):
        return ["env", *(f"{name}={value}" for name, value in self.environment.items()), *self.interpreter,
                self.text]

    def ready(self):
        return accepts(self.port)

    def stop(self):
        self.kill()


def claims_of(message):
    return [value.decode() for name, value in [*message.fields, *message.trailers]
            if re.fullmatch(rb"outrider.claim", name.lower())]


def book(postgres, claim, *response):
    postgres.sql("INSERT INTO payments (amount) VALUES (5); SELECT outrider.mark%s", (claim, *response),
                 user="app")


def books(postgres, then, *response):
    def script(exchange):
        book(postgres, *claims_of(exchange.request), *response)
        then(exchange)

    return script


def bookings(postgres):
    return postgres.sql("SELECT count(*) FROM payments")[0][0]


def unmarked(sidecar):
    return scrape(sidecar).sum("outrider_idempotency_unmarked_total")


def test_the_command_prints_the_schema():
    assert subprocess.run([PROGRAM, "schema", "postgres"], stdout=subprocess.PIPE,
                          check=True).stdout == SCHEMA.read_bytes()


@pytest.mark.needs("node")
@pytest.mark.parametrize("language", ["python", "js"])
def test_example_commits_once_when_killed_before_its_mark(postgres, serve, language):
    key = fresh_key()
    with Example(language, postgres) as example:
        sidecar = serve(example.port)
        with contextlib.closing(postgres.connect(autocommit=False)) as blocker:
            query(blocker, "LOCK payments")
            with posted(sidecar, key, body=PAYMENT) as client:
                wait_until(lambda: postgres.sql("SELECT 1 FROM pg_locks WHERE NOT granted"), 20, "the INSERT")
                example.kill()
                blocker.rollback()
                assert client.response(b"POST").status == 502
        example.start()
        first = post(sidecar, key, body=PAYMENT)
        assert first.status == 201
        assert_replay(post(sidecar, key, body=PAYMENT), first)

        problem_of(post(sidecar, body=PAYMENT), 400, "missing")
        for fields, message in (([], "has no Outrider-Claim"), (FORGED[:1], "is not an Outrider-Claim")):
            assert post(sidecar, fresh_key(), body=PAYMENT, fields=fields, port=example.port).status == 500
            wait_until(lambda: message in example.log(), 10, "the mark's message")
        assert postgres.sql("SELECT id FROM payments") == [(json.loads(first.body)["id"],)]
        assert not postgres.sql("SELECT 1 FROM outrider.keys WHERE early AND client_key = %s", key.encode())

        # No sidecar records an outcome for this claim, so a stored response can only come from the mark.
        with contextlib.closing(postgres.connect("sidecar")) as connection:
            lost = Key(connection, "fence")
            fields = [("Outrider-Claim", lost.claim(lease=0).fence)]
            assert post(sidecar, body=PAYMENT, fields=fields, port=example.port).body == lost.own().body


@pytest.mark.parametrize("failure", [status(500), status(429), closes], ids=["500", "429", "cut"])
def test_after_a_failure_the_retry_is_executed_unless_the_mark_was_committed(postgres, serve, failure):
    key = fresh_key()
    with ScriptedUpstream(Turns(failure, books(postgres, failure))) as upstream:
        sidecar = serve(upstream.port)
        assert post(sidecar, key).status >= 429
        with pytest.raises(psycopg2.Error, match="revoked"):
            book(postgres, *claims_of(upstream.heads[0]))
        assert post(sidecar, key).status >= 429
        detail = problem_of(post(sidecar, key), 409, "done")["detail"]
        assert "took effect, but its response was lost" in detail
        assert (len(upstream.heads), bookings(postgres)) == (2, 1)


def test_a_failed_grpc_call_is_no_success_without_a_mark(postgres, serve):
    def succeeds(requests, context):
        book(postgres, dict(context.invocation_metadata())["outrider-claim"])
        yield b"booked"

    key = {"idempotency_key": fresh_key()}
    with GrpcServer(fails(13), succeeds) as server:
        sidecar = serve(server.port)
        results = [call(sidecar, **key) for _ in range(3)]
    assert [result.code for result in results] == [13, 0, 0]
    assert bookings(postgres) == 1


def test_a_success_without_a_mark_raises_an_alert_and_is_not_executed_again(serve):
    key = fresh_key()
    with ScriptedUpstream(status(201)) as upstream:
        sidecar = serve(upstream.port)
        assert unmarked(sidecar) == 0
        assert post(sidecar, key).status == 201
        problem_of(post(sidecar, key), 409, "unknown")
        assert (len(upstream.heads), unmarked(sidecar)) == (1, 1)
    wait_until(lambda: "succeeded without a committed outrider.mark()" in sidecar.log(), 10, "the warning")
    alert = b"Route all: 1 request succeeded without outrider.mark()"
    wait_until(lambda: alert in sidecar.admin("/overview").body, 30, "the alert", interval=0.2)


def test_an_early_mark_raises_an_alert_and_only_a_2xx_makes_its_key_done(postgres, serve):
    def marks(then):
        def script(exchange):
            postgres.sql("SELECT outrider.mark(%s)", *claims_of(exchange.request), user="app")
            then(exchange)

        return script

    succeeded, failed = fresh_key(), fresh_key()
    with ScriptedUpstream(Turns(marks(status(201)), marks(status(503)))) as upstream:
        sidecar = serve(upstream.port)
        first = post(sidecar, succeeded, "/early")
        assert_replay(post(sidecar, succeeded, "/early"), first)
        assert (first.status, post(sidecar, failed, "/early").status) == (201, 503)
        problem_of(post(sidecar, failed, "/early"), 409, "unknown")
        assert len(upstream.heads) == 2
    assert scrape(sidecar).sum("outrider_idempotency_early_marks_total") == 2
    sidecar.wait_for_log("called outrider.mark() too early")
    for alert in (b"Route all: 2 requests called outrider.mark() too early",
                  b"and did not respond with a 2xx", b"The latest was POST /early"):
        wait_until(lambda: alert in sidecar.admin("/overview").body, DEADLINE, "the alert", interval=0.2)


@pytest.mark.needs("curl")
@pytest.mark.parametrize("idempotency", [None, {"store": "db"}, EXACTLY_ONCE],
                         ids=["plain", "reject", "exactly-once"])
def test_no_upstream_gets_a_clients_claim(postgres, serve, idempotency):
    is_exactly_once = idempotency is EXACTLY_ONCE
    with ScriptedUpstream(books(postgres, status(201)) if is_exactly_once else status(201)) as upstream:
        sidecar = serve(upstream.port, "", idempotency)
        with sidecar.client() as client:
            for fields in (FORGED, [("Connection", "Outrider-Claim")]):
                head = request_bytes(method="POST", fields=[*fields, ("Idempotency-Key", fresh_key()),
                                                            ("Transfer-Encoding", "chunked")])
                body = b"1\r\nx\r\n0\r\nOutrider-Claim: forged\r\nOutrider_Claim: forged\r\n\r\n"
                assert client.request(head + body).status == 201
        options = [f"-H{name}: {value}" for name, value in [*FORGED, ("Idempotency-Key", fresh_key())]]
        subprocess.run(["curl", "-fsS", "--noproxy", "*", "--http2-prior-knowledge", "-d", "x", *options,
                        f"http://127.0.0.1:{sidecar.port}/"], check=True, stdout=subprocess.DEVNULL)
        assert [len(claims_of(request)) for request in upstream.requests] == [int(is_exactly_once)] * 3


def test_a_batch_carries_no_claim(serve):
    with ScriptedUpstream(status(200, b"[1]")) as upstream:
        sidecar = serve(upstream.port, idempotency=None, match={"path": "/pay"},
                        batch={"format": "json-array", "path": "/bulk"})
        fields = [("Content-Type", "application/json"), *FORGED]
        assert post(sidecar, body=PAYMENT, fields=fields).status == 200
        assert [(request.target, claims_of(request)) for request in upstream.requests] == [(b"/bulk", [])]


def test_a_stream_that_is_closed_before_its_mark_is_executed_again(serve):
    def streams(exchange):
        exchange.read_body()
        exchange.send(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n\r\n" + b"x" * 2000)
        exchange.connection.wait_closed(DEADLINE)

    with ScriptedUpstream(Turns(streams, status(400))) as app:
        sidecar, key = serve(app.port, idempotency={**EXACTLY_ONCE, "max_response": "1KiB"}), fresh_key()
        with posted(sidecar, key) as client:
            client.wire.response_head()
            client.reset()
        assert app.connections[0].closed_by_proxy.wait(DEADLINE)
        assert post(sidecar, key).status == 400


@pytest.mark.parametrize("marked", [False, True])
def test_only_a_marked_redirect_binds_other_credentials(postgres, serve, marked):
    redirects = books(postgres, status(302)) if marked else status(302)
    with ScriptedUpstream(Turns(redirects, books(postgres, status(201)))) as app:
        sidecar, key = serve(app.port), fresh_key()
        first = post(sidecar, key)
        assert_replay(post(sidecar, key), first)
        assert post(sidecar, key, fields=[("Cookie", "session=ann")]).status == (409 if marked else 201)
        assert bookings(postgres) == 1


# ---- a mark with a response --------------------------------------------------------------------------------


def retry_after(serve, script, **options):
    with ScriptedUpstream(script) as app:
        sidecar, key = serve(app.port), fresh_key()
        post(sidecar, key, **options)
        retry = post(sidecar, key, **options)
        assert len(app.heads) == 1
        return retry


@pytest.mark.parametrize("own", [closes, status(500), status(400), status(429), status(201, b"x" * 300_000)],
                         ids=["cut", "500", "400", "429", "too large"])
def test_marked_response_replaces_a_lost_response_or_an_error(postgres, serve, own):
    retry = retry_after(serve, books(postgres, own, 201, RECEIPT))
    assert (retry.status, retry.body.decode()) == (201, RECEIPT)
    assert (retry.one("content-type"), retry.one("idempotent-replayed")) == (b"application/json", b"true")


@pytest.mark.parametrize("own, response, source", [
    (closes, (201, RECEIPT), "mark"), (closes, (), "mark"), (status(201), (201, RECEIPT), "service")])
def test_an_entry_says_whether_a_mark_completed_it(postgres, serve, own, response, source):
    with ScriptedUpstream(books(postgres, own, *response)) as app:
        sidecar, key = serve(app.port), fresh_key()
        post(sidecar, key)
    assert sidecar.json(f"/idempotency/db/{key}")["source"] == source


def slow_error(exchange):
    exchange.read_body()
    exchange.send(b"HTTP/1.1 500 Error\r\nTransfer-Encoding: chunked\r\n\r\n")
    clock.sleep(0.2)
    exchange.send(b"0\r\n\r\n")


@pytest.mark.parametrize("own", [closes, status(500), slow_error, status(404), status(409)],
                         ids=["cut", "500", "slow", "404", "409"])
def test_the_first_client_gets_the_response_of_the_mark_instead_of_an_error(postgres, serve, own):
    body = bytes(range(256))
    with ScriptedUpstream(books(postgres, own, 201, body)) as app:
        first = post(serve(app.port), fresh_key())
    assert (first.status, first.body) == (201, body)


@pytest.mark.parametrize("marked, own", [(201, 201), (201, 200), (201, 303), (402, 402)])
def test_any_other_response_of_the_service_replaces_that_of_its_mark(postgres, serve, marked, own):
    retry = retry_after(serve, books(postgres, status(own, b"own"), marked, RECEIPT),
                        fields=[("Origin", "https://shop.example")])
    assert (retry.status, retry.body, retry.one("access-control-allow-origin")) == (own, b"own", None)


def test_a_mark_has_headers_and_bad_ones_reach_no_client(postgres, serve):
    fields = {"Location": "/payments/7", "content-TYPE": "image/png", "X-Count": 7, "X-Line": "bad\n",
              "X-Split": "a\r\nX-Bad: 1", "bad name": "a", "": "bad", ":status": "bad", "X-List": [["bad"]],
              "X-Bad": None, "Content-Length": "1", "Transfer-Encoding": "bad", "Connection": "bad",
              "Outrider-Service": "bad", "X-Long": "bad" * 3000, "Set-Cookie": ["a=1", "bad\n", "b=2"]}
    retry = retry_after(serve, books(postgres, closes, 201, b"\0\xff", json.dumps(fields)),
                        fields=[("Origin", "https://shop.example"), ("X-Request-Id", "1")])
    assert (retry.status, retry.body, retry.all("content-type")) == (201, b"\0\xff", [b"image/png"])
    assert (retry.one("location"), retry.one("x-count")) == (b"/payments/7", b"7")
    assert retry.all("set-cookie") == [b"a=1", b"b=2"]
    assert retry.one("access-control-allow-origin") == b"https://shop.example"
    assert not [name for name, value in retry.fields if b"bad" in (name + value).lower() and name != b"Via"]


@pytest.mark.parametrize("code, size, replayed", [(201, 256 << 10, 201), (201, (256 << 10) + 1, 409),
                                                  (204, 1, 204), (101, 1, 409), (None, 1, 409)])
def test_stored_response_cannot_make_the_mark_fail(postgres, serve, code, size, replayed):
    assert retry_after(serve, books(postgres, closes, code, "x" * size, "[]")).status == replayed
    assert bookings(postgres) == 1


def test_an_early_mark_stores_no_response(postgres):
    with contextlib.closing(postgres.connect("sidecar")) as connection:
        key = Key(connection, "fence")
        postgres.sql("SELECT outrider.mark(%s, 201, %s)", key.claim(lease=0).fence, RECEIPT,
                     user="app")
        assert (key.view().state, key.view().replayable) == ("unknown", False)


def test_the_mark_of_a_grpc_call_stores_no_response(postgres, serve):
    def books_and_fails(requests, context):
        book(postgres, dict(context.invocation_metadata())["outrider-claim"], 200, RECEIPT)
        fails(13)(requests, context)

    with GrpcServer(books_and_fails) as server:
        sidecar, key = serve(server.port), fresh_key()
        assert [call(sidecar, idempotency_key=key).code for _ in range(2)] == [13, 9]
    assert postgres.sql("SELECT body FROM outrider.keys WHERE client_key = %s", key.encode()) == [(None,)]


# ---- the end of the handler's transaction ------------------------------------------------------------------


def exactly_once_sidecar(postgres, script):
    return sidecar_on(postgres.url(), script, {"on_unknown": "exactly-once"})


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
def test_a_2xx_waits_for_its_open_mark_and_a_rollback_makes_it_unknown(postgres, end):
    def responds_first(exchange):
        with contextlib.closing(postgres.connect("app")) as db:
            query(db, "BEGIN; INSERT INTO payments DEFAULT VALUES; SELECT outrider.mark(%s, 201, '')",
                  *claims_of(exchange.request))
            status(201)(exchange)
            clock.sleep(0.1)
            query(db, end)

    with exactly_once_sidecar(postgres, responds_first) as sidecar:
        key = fresh_key()
        first, retry = post(sidecar, key), post(sidecar, key)
        assert len(sidecar.app.heads) == 1
    if end == "COMMIT":
        assert_replay(retry, first)
    else:
        assert "rolled back" in problem_of(first, 409, "unknown")["detail"]
        problem_of(retry, 409, "unknown")


def test_the_lease_of_an_exactly_once_claim_is_five_seconds(postgres, serve):
    with ScriptedUpstream(status(400)) as app:
        post(serve(app.port), key := fresh_key())
    assert postgres.sql("SELECT (lease_end - claimed)::text FROM outrider.keys WHERE client_key = %s",
                        key.encode()) == [("00:00:05",)]


def changed_request(number):
    """Returns the arguments for post() of a request with its own token and body."""
    return {"fields": [("Authorization", f"Bearer {number}")], "body": b'{"sent": %d}' % number}


@pytest.mark.parametrize("path", ["/pay", "/" + "x" * 200], ids=["short", "long"])
def test_a_changed_retry_with_a_uuid_is_committed_once(postgres, serve, path):
    key, gate = str(uuid.uuid4()), Gate(books(postgres, status(201)))
    with ScriptedUpstream(gate) as upstream:
        sidecar = serve(upstream.port)
        with posted(sidecar, key, path, **changed_request(1)) as first:
            wait_until(lambda: gate.waiting == 1)
            with posted(sidecar, key, path + "?again", **changed_request(2)) as retry:
                wait_until(lambda: store_page(sidecar, "db")["waiting"] == 1 or len(upstream.heads) > 1)
                gate.open()
                assert first.response().status == 201
                problem_of(retry.response(), 409, "other-credentials")
        assert bookings(postgres) == 1
        assert [entry["path"] for entry in listed(sidecar) if entry["key"] == key] == [path[:128]]
        assert post(sidecar, key, path + "/other", **changed_request(3)).status == 201


def test_a_changed_retry_is_recognized_in_another_spelling_of_its_path(postgres, serve):
    key = str(uuid.uuid4())
    with ScriptedUpstream(books(postgres, status(201))) as upstream:
        sidecar = serve(upstream.port, route("rest", cluster="app"), match={"path": "/pay"})
        assert post(sidecar, key, "/Pay/", **changed_request(1)).status == 201
        problem_of(post(sidecar, key, "/pay", **changed_request(2)), 409, "other-credentials")


def test_callers_may_share_a_uuid_with_a_suffix_or_in_another_scope(postgres, serve):
    key, statuses = str(uuid.uuid4()), []
    with ScriptedUpstream(books(postgres, status(201))) as upstream:
        sidecar = serve(upstream.port,
                        idempotency={**EXACTLY_ONCE, "scope": ["credentials", "header:X-Shop"]})
        for number, (suffix, shop) in enumerate([("", "a"), ("-1", "a"), ("-1", "a"), ("", "b"), ("", "b")]):
            request = changed_request(number)
            request["fields"].append(("X-Shop", shop))
            statuses.append(post(sidecar, key + suffix, **request).status)
    assert statuses == [201, 201, 201, 201, 409]
