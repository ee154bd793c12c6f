"""What the admin API and `outrider keys` tell an operator about a key: filters, explanations, and the stored
response."""
import base64
import contextlib
import datetime
import gzip
import json
import urllib.parse

import pytest

from harness import clock, free_port
from harness.idempotency import postgres
from harness.idempotency.keyed import (ALL_KINDS, KeyedSubject, StoreKind, fresh_key, key_path, keyed_body,
                                       keys_command, listed, look, post, post_as, problem_of, store_page)
from harness.idempotency.postgres_store import sidecar_on
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.traffic.resilience import closes, endpoints, heads, status

RECEIPT = b'{"paid": "5 \xe2\x82\xac"}'
PAYS = status(201, RECEIPT, [(b"Set-Cookie", b"session=hunter2"), (b"set-cookie2", b"old=hunter2"),
                             (b"Location", b"/payments/7")])

every_store = pytest.mark.parametrize("subject", ALL_KINDS, indirect=True)
any_store = pytest.mark.parametrize("subject", ["memory"], indirect=True)


@pytest.fixture(scope="module")
def subjects():
    made = {}
    with contextlib.ExitStack() as stack:
        def subject_of(kind):
            if kind not in made:
                store = stack.enter_context(StoreKind(kind, encryption_keys=["e" * 32]))
                made[kind] = KeyedSubject(store).start()
                stack.callback(made[kind].sidecar.stop)
            return made[kind]

        yield subject_of


@pytest.fixture
def subject(request, subjects):
    return subjects(request.param)


def by_path(exchange):
    """Responds with the status that the path names, or closes the connection."""
    name = exchange.request.target[1:]
    (status(int(name)) if name.isdigit() else closes)(exchange)


def action(sidecar, key, name, query="", body=b""):
    return sidecar.admin(key_path(key).replace("?", f"/{name}?") + query, "POST", body=body)


def found(sidecar, key):
    return sidecar.json("/idempotency/keys?key=" + urllib.parse.quote(key, safe=""))


@every_store
def test_a_key_is_found_by_its_request_id_and_says_when_it_was_answered_and_resolved(subject):
    def seconds_after_claim(entry, name):
        times = [datetime.datetime.fromisoformat(entry[one]) for one in (name, "claimed")]
        return (times[0] - times[1]).total_seconds()

    with endpoints(by_path) as (app,):
        sidecar, cut, paid = subject.serve(app.port), fresh_key(), fresh_key()
        ids = {cut: json.loads(post(sidecar, cut, "/" + "p" * 200).body)["request_id"],
               paid: post(sidecar, paid, "/201").one("x-request-id").decode()}
    for key, request_id in ids.items():
        assert [entry["key"] for entry in found(sidecar, request_id)["keys"]] == [key]
    assert look(sidecar, cut)["path_may_be_cut"] and not {"responded", "resolved"} & look(sidecar, cut).keys()
    assert not {"path_may_be_cut", "resolved"} & look(sidecar, paid).keys()
    assert seconds_after_claim(look(sidecar, paid), "responded") >= 0

    subject.store.pass_time(30) if subject.store.shared else clock.advance(30)
    assert action(sidecar, cut, "resolve", "&outcome=executed").status == 200
    assert seconds_after_claim(look(sidecar, cut), "resolved") >= 29


# ---- the stored response -----------------------------------------------------------------------------------


@every_store
def test_a_stored_response_is_read_by_a_logged_post_that_masks_cookies(subject):
    with endpoints(PAYS) as (app,):
        sidecar, key = subject.serve(app.port), fresh_key()
        post(sidecar, key)
        entry = look(sidecar, key)
        assert (entry["source"], entry["happened"]) == ("service", "The service responded with 201.")
        assert "paid" not in json.dumps(entry) and key not in sidecar.log(limit=None)

        response = action(sidecar, key, "response")
        assert b"hunter2" not in response.body, "a cookie left the sidecar"
        shown = json.loads(response.body)
        assert (shown["status"], shown["body"].encode(), shown["body_encoding"]) == (201, RECEIPT, "text")
        assert {(one["name"], one["value"]) for one in shown["headers"]} >= {
            ("Set-Cookie", "***"), ("set-cookie2", "***"), ("Location", "/payments/7")}
        wait_until(lambda: f'an operator read the stored response of key "{key}"' in sidecar.log(limit=None))

        printed = keys_command(sidecar, "show", key, "--response").stdout
        assert "\nHTTP 201\n" in printed and "Set-Cookie: ***\n" in printed
        assert printed.endswith(f"\n\n{RECEIPT.decode()}\n")
        assert json.loads(keys_command(sidecar, "show", key, "--response", "--json").stdout)[0][
            "response"] == shown
        assert post(sidecar, key).one("set-cookie") == b"session=hunter2"


@any_store
def test_only_an_operator_gets_a_stored_response(subject):
    with endpoints(PAYS) as (app,):
        sidecar, key = subject.serve(app.port), fresh_key()
        post(sidecar, key)
    path = f"/idempotency/keys/{key}/response"
    assert sidecar.admin(path).status == 405
    assert sidecar.get(path, "localhost", method="POST", body=b"", port=sidecar.admin_port).status == 403
    for field in ("Origin", "http://evil.example"), ("Via", "1.1 proxy"), ("X-Forwarded-For", "192.0.2.1"):
        assert sidecar.admin(path, "POST", [field]).status == 403, field
    assert sidecar.admin(path, "POST", [("Origin", "http://localhost")]).status == 200


@any_store
@pytest.mark.parametrize("body, fields, shown, encoding", [
    (gzip.compress(RECEIPT), [(b"Content-Encoding", b"gzip")], RECEIPT, "text"),
    (b"\0\xff", [], base64.b64encode(b"\0\xff"), "base64"),
    (b"\x1b[2J", [], base64.b64encode(b"\x1b[2J"), "base64"),
    (b"", [], b"", "text")], ids=["gzip", "binary", "control", "empty"])
def test_a_body_is_shown_as_text_or_in_base64(subject, body, fields, shown, encoding):
    with endpoints(status(200, body, fields)) as (app,):
        sidecar, key = subject.serve(app.port), fresh_key()
        post(sidecar, key)
    response = json.loads(action(sidecar, key, "response").body)
    assert (response["body"].encode(), response["body_encoding"]) == (shown, encoding)


@every_store
def test_reading_a_stored_error_does_not_count_as_a_retry(subject):
    with endpoints(by_path) as (app,):
        sidecar, key = subject.serve(app.port), fresh_key()
        post(sidecar, key, "/500")
        assert action(sidecar, key, "response").status == 200
        assert "cause" not in look(sidecar, key)


@every_store
def test_an_operator_is_named_as_the_source_and_no_client_sees_the_note(subject):
    with endpoints(by_path) as (app,):
        sidecar, bare, answered = subject.serve(app.port), fresh_key(), fresh_key()
        for key in bare, answered:
            post(sidecar, key, "/cut")
        assert action(sidecar, bare, "resolve", "&outcome=executed").status == 200
        assert action(sidecar, answered, "resolve", "&outcome=executed&status=201", RECEIPT).status == 200
        assert [look(sidecar, key)["source"] for key in (bare, answered)] == ["operator"] * 2
        assert json.loads(action(sidecar, answered, "response").body)["headers"] == [
            {"name": "Content-Type", "value": "application/json"}]
        assert post(sidecar, answered, "/cut").all("idempotent-replayed") == [b"true"]

        done = keys_command(sidecar, "show", bare, "--response")
        assert done.returncode == 1 and "no stored response" in done.stderr and bare in done.stdout


@pytest.mark.skipif(bool(postgres.MISSING), reason=postgres.MISSING)
@pytest.mark.parametrize("change", ["DROP FUNCTION outrider.response",
                                    "REVOKE ALL ON FUNCTION outrider.response FROM sidecar"])
def test_a_schema_without_the_function_for_responses_still_serves_keys(change):
    with postgres.Postgres() as server, sidecar_on(server.url(), status(201)) as sidecar:
        server.sql(change)
        wait_until(lambda: post(sidecar, "order").status == 201)
        assert "outrider schema postgres" in look(sidecar, "order")["response_problem"]
        assert action(sidecar, "order", "response").status == 503
        assert store_page(sidecar)["works"] and "PostgreSQL at" not in sidecar.log(None)
        server.apply_schema()
        assert action(sidecar, "order", "response").status == 200


# ---- explanations ------------------------------------------------------------------------------------------


@any_store
@pytest.mark.parametrize("settings, target, says, retry_status", [
    ({}, "/201", "gets the stored 201 response", 201),
    ({}, "/cut", "gets 409 `unknown`", 409),
    ({"max_response": "1B"}, "/201", "gets 409 `done`", 409),
    ({"on_unknown": "reexecute", "in_flight": "conflict"}, "/cut", "waits or gets 409 until 2", 409),
    ({"mode": "webhook"}, "/cut", "is rejected until 2", 503)])
def test_a_retry_gets_what_the_entry_says(subject, settings, target, says, retry_status):
    with endpoints(by_path) as (app,):
        sidecar, key = subject.serve(app.port, idempotency=settings), fresh_key()
        post(sidecar, key, target)
        assert says in look(sidecar, key)["retry"] and says in keys_command(sidecar, "show", key).stdout
        assert (post(sidecar, key, target).status, heads(app)) == (retry_status, 1)


@any_store
@pytest.mark.parametrize("target, retries", [("/cut", 0), ("/201", 0), ("/500", 0), ("/500", 1)])
@pytest.mark.parametrize("outcome", ["executed", "not-executed"])
def test_an_entry_allows_exactly_the_resolutions_that_work(subject, target, retries, outcome):
    with endpoints(by_path) as (app,):
        sidecar, key = subject.serve(app.port), fresh_key()
        for _ in range(1 + retries):
            post(sidecar, key, target)
    terms = look(sidecar, key)["resolutions"][outcome]
    query = "&outcome=" + outcome
    if terms.get("force"):
        assert action(sidecar, key, "resolve", query).status == 409
        query += "&force"
    assert action(sidecar, key, "resolve", query).status == (200 if terms["allowed"] else 409)


@every_store
def test_a_key_that_changed_since_it_was_shown_is_not_released(subject):
    with endpoints(PAYS) as (app,):
        sidecar, key = subject.serve(app.port), fresh_key()
        post(sidecar, key)
        release = "&outcome=not-executed&force&if_match=" + look(sidecar, key)["etag"]
        assert action(sidecar, key, "resolve", release).status == 200
        assert post(sidecar, key).status == 201
        assert action(sidecar, key, "resolve", release).status == 409, "a paid key was released"
        assert look(sidecar, key)["status"] == 201


@any_store
def test_an_absent_key_has_its_possible_reasons(subject):
    with endpoints(by_path) as (app,):
        sidecar, key = subject.serve(app.port, idempotency={"ttl": "3h"}), fresh_key()
        assert post(sidecar, key, "/429").status == 429
    reasons = {one["title"]: one["text"] for one in found(sidecar, key)["reasons"]}
    assert "(3h)" in reasons["It has expired"] and "429" in reasons["Its status is not stored"]
    assert "only the keys of this replica" in reasons["It was never seen"]
    del reasons["It is a request ID"]  # only the search accepts one
    done = keys_command(sidecar, "show", key)
    assert done.returncode == 1 and all(text in done.stderr for text in reasons.values())


# ---- searches and filters ----------------------------------------------------------------------------------


@every_store
def test_a_search_finds_any_key_and_each_of_its_callers(subject):
    with endpoints(PAYS) as (app,):
        sidecar = subject.serve(app.port, idempotency={"key": ["json:/id"]})
        for key in "..", "a/b?c&d=e#f%2F+g h", "größe":
            for user in "ann", "bob":
                post_as(sidecar, None, user, body=json.dumps({"id": key, "by": user}).encode())
            first, second = found(sidecar, key)["keys"]
            assert first["key"] == second["key"] == key and first["id"] != second["id"]
            assert [one["id"] for one in found(sidecar, first["id"])["keys"]] == [first["id"]]


@every_store
def test_the_sidecar_filters_by_route_status_and_time_and_finds_the_newest(subject):
    name = fresh_key("route")
    with endpoints(by_path) as (app,):
        sidecar = subject.serve(app.port, route_name=name)
        post(sidecar, "old", "/500")
        clock.sleep(2.1)
        for key, target in ("paid", "/201"), ("failed", "/502"), ("lost", "/cut"):
            post(sidecar, key, target)
            clock.sleep(0.02)

    def newest(query):
        return [one["key"] for one in sidecar.json(f"/idempotency/keys?route={name}&{query}")["keys"]]

    assert newest("newest=9") == ["lost", "failed", "paid", "old"]
    assert newest("newest=2") == ["lost", "failed"]
    assert newest("newest=9&status=5xx") == ["failed", "old"] and newest("status=201") == ["paid"]
    assert newest("newest=9&since=1h&state=unknown") == ["lost"]

    # A database has its own clock, which can be ahead of the sidecar's on a busy machine.
    wait_until(lambda: newest("since=0") == [], clock.DEADLINE, "no key of age 0")

    since = datetime.datetime.fromisoformat(look(sidecar, "old", route=name)["claimed"])
    since += datetime.timedelta(seconds=2)
    for zone in datetime.timedelta(0), datetime.timedelta(hours=5, minutes=30), datetime.timedelta(hours=-8):
        text = since.astimezone(datetime.timezone(zone)).isoformat(timespec="milliseconds")
        assert {one["key"] for one in listed(sidecar, "--route", name, "--since", text)} == {
            "paid", "failed", "lost"}
    assert len(listed(sidecar, "--route", name, "--since", "1h")) == 4


@any_store
def test_an_invalid_filter_lists_nothing(subject):
    sidecar = subject.serve(free_port())
    for query in ("since=yesterday", "since=2030-02-31T00:00:00Z", "since=2030-01-31T09:00:00", "since=-1h",
                  "status=5", "path=pay", "route=%zz", "newest=0", "newest=1001", "key=", "key=a&state=done"):
        assert sidecar.admin("/idempotency/keys?" + query).status == 400, query
    for since in "", "soon":
        assert keys_command(sidecar, "list", "--since", since).returncode == 2


# ---- the overview's counts ---------------------------------------------------------------------------------


def test_only_requests_that_the_service_answered_count_as_executed():
    with endpoints(by_path) as (app,), Sidecar(
            route("dead", match={"path": "/dead"}, cluster="dead", idempotency={"store": "keys"})
            + cluster("dead", discover="dns:localhost:1", limits={"hold": "0s"})
            + keyed_body(app.port) + '[store.keys]\nkind = "memory"\n') as sidecar:
        assert post(sidecar, "a", "/dead").status in (502, 503)
        for key, target in ("b", "/201"), ("b", "/201"), ("c", "/429"), ("d", "/cut"):
            post(sidecar, key, target)
        problem_of(post(sidecar, "d", "/cut"), 409, "unknown")
        assert [one["keys"]["executed"] for one in sidecar.json("/routes")["routes"]] == [0, 1]
