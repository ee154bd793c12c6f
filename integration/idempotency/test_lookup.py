"""A route's lookup asks the service about a request with an unknown outcome (docs/lookup.md)."""
import concurrent.futures
import contextlib
import json
import pathlib
import re
import signal
import threading

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.idempotency.keyed import (ALL_KINDS, SHARED, StoreKind, fresh_key, listed, look, posted,
                                       problem_of, sidecar_with)
from harness.idempotency.orders import (LOOKUP, Orders, alerts_of, failed_order, keys_of, order, orders_body,
                                        prove, wait_for_lookup)
from harness.sidecar import wait_until

WITHOUT_AFTER = {name: value for name, value in LOOKUP.items() if name != "after"}


@contextlib.contextmanager
def shop_behind(kind="memory", **settings):
    with Orders() as shop, StoreKind(kind, encryption_keys=["e" * 32]) as store, \
            sidecar_with(store, orders_body(shop, **settings)) as sidecar:
        yield shop, sidecar


@contextlib.contextmanager
def two_sidecars(kind):
    with Orders() as shop, StoreKind(kind) as store, sidecar_with(store, orders_body(shop)) as first, \
            sidecar_with(store, orders_body(shop)) as second:
        yield shop, first, second


def assert_found(response, shop, reference):
    (own,) = [one for one in shop.orders if one["reference"] == reference]
    assert (response.status, json.loads(response.body)) == (201, own)
    assert (response.one("outrider-source"), response.one("idempotent-replayed")) == (b"lookup", b"true")


def assert_pending(response):
    problem_of(response, 503, "unknown")
    assert response.one("retry-after") == b"1"


def until_final(sidecar, reference):
    return wait_until(lambda: (response := order(sidecar, reference)).status != 503 and response)


@pytest.mark.parametrize("kind", ALL_KINDS)
def test_retry_gets_a_found_order_and_executes_an_absent_one(kind):
    with shop_behind(kind) as (shop, sidecar):
        prove(sidecar)
        began = clock.now()
        found = [failed_order(sidecar, shop, fault) for fault in ("cut after", "500 after")]
        absent = [failed_order(sidecar, shop, fault) for fault in ("cut", 500)]
        for reference in found * 2:
            assert_found(order(sidecar, reference), shop, reference)
            assert (len(shop.posts(reference)), look(sidecar, reference)["source"]) == (1, "lookup")
        for reference in absent:
            response = order(sidecar, reference)
            assert (response.status, response.one("idempotent-replayed"), shop.count(reference)) == (201,
                                                                                                     None, 1)
            assert clock.now() - began >= 1
        assert listed(sidecar, "--state", "unknown") == []
        metrics = sidecar.admin("/metrics").body.decode()
        assert re.findall(r"^outrider_idempotency_lookups_\w+\{.*\} (\d+)", metrics, re.M) == ["2", "2"]


def test_get_has_the_credentials_but_nothing_that_belongs_to_the_post():
    with shop_behind() as (shop, sidecar):
        only_post = [("X-HTTP-Method-Override", "PUT"), ("If-Match", "*"), ("Range", "bytes=0-1"),
                     ("Accept-Encoding", "gzip"), ("X-Signature", "abc"), ("X-Nonce", "1")]
        assert order(sidecar, "a-1", fields=[("X-Tenant", "7"), *only_post]).status == 201
        wait_for_lookup(sidecar, "proven")
        assert [one.method for one in shop.requests] == [b"GET", b"POST", b"GET"]
        for get in shop.gets("a-1"):
            assert (get.target, get.body) == (b"/orders?reference=a-1", b"")
            assert [get.one(name) for name in ("authorization", "x-tenant", "cache-control")] == [
                b"Bearer ann", b"7", b"no-cache"]
            for name in ("Idempotency-Key", "Content-Type", *dict(only_post)):
                assert get.one(name.lower()) is None, name

        assert order(sidecar, "a-1").status == 409 and order(sidecar, "a-2", key=[]).status == 201
        assert len(shop.requests) == 4, "a duplicate and a request without a key need no GET"


@pytest.mark.parametrize("reference", ["", "..", "a b", "a&admin=1", "ä", "x" * 129, None, ["a"]], ids=repr)
def test_request_with_an_unusable_value_has_no_lookup(reference):
    with shop_behind() as (shop, sidecar):
        prove(sidecar)
        shop.script = lambda exchange: (exchange.read_body(), exchange.connection.close())
        before = len(shop.requests)
        assert order(sidecar, reference, key="k").status == 502
        problem_of(order(sidecar, reference, key="k"), 409, "unknown")
        assert [one.method for one in shop.requests[before:]] == [b"POST"]


def test_earlier_order_with_the_same_reference_is_never_taken_for_this_one():
    with shop_behind() as (shop, sidecar):
        prove(sidecar)
        assert order(sidecar, "cart-1").status == 201
        shop.faults["cart-1"] = ["cut"]
        assert order(sidecar, "cart-1", key="again", user="bob").status == 502
        problem_of(order(sidecar, "cart-1", key="again", user="bob"), 409, "unknown")


def test_404_means_absent_unless_a_proxy_has_sent_it():
    document = {"path": LOOKUP["path"], "match": LOOKUP["match"], "after": "1s"}
    with shop_behind(lookup=document, wait_timeout="2500ms") as (shop, sidecar):
        shop.listing = lambda wanted: (200, shop.matches(wanted)[1]["results"][0]) if shop.count(wanted) \
            else (404, {})
        prove(sidecar)
        reference = failed_order(sidecar, shop, "cut")
        error = [(b"Proxy-Status", b"gateway; error=destination_not_found")]
        shop.script = lambda exchange: exchange.reply(404, b"", error) \
            if exchange.request.method == b"GET" else shop.respond(exchange)
        response = order(sidecar, reference)
        assert len(shop.posts(reference)) == 1, "a proxy's 404 was believed"
        assert_pending(response)
        shop.script = shop.respond
        assert (until_final(sidecar, reference).status, shop.count(reference)) == (201, 1)


def test_changed_request_or_caller_gets_no_lookup():
    with shop_behind() as (shop, sidecar):
        prove(sidecar)
        reference = failed_order(sidecar, shop, "cut after")
        problem_of(order(sidecar, reference, amount=5), 422, "reused")
        problem_of(order(sidecar, reference, user="bob"), 409, "other-credentials")
        assert len(shop.gets(reference)) == 1


@pytest.mark.parametrize("kind", ["memory", "redis"])
def test_server_error_that_is_too_large_to_store_is_looked_up(kind):
    with shop_behind(kind, max_response="1KiB") as (shop, sidecar):
        prove(sidecar)
        shop.script = lambda exchange: (exchange.read_body(), exchange.reply(500, b"x" * 2000)) \
            if exchange.request.method == b"POST" else shop.respond(exchange)
        assert order(sidecar, "a-1").status == 500
        shop.orders.append({"id": 77, "reference": "a-1"})
        assert_found(order(sidecar, "a-1"), shop, "a-1")


def test_route_that_fails_open_does_not_execute_a_found_order_again():
    with Orders() as shop, StoreKind("redis") as store, \
            sidecar_with(store, orders_body(shop, on_store_error="forward")) as sidecar:
        prove(sidecar)
        reference = failed_order(sidecar, shop, "cut after")
        shop.listing = lambda wanted: (store.redis.kill(), shop.matches(wanted))[1]
        problem_of(order(sidecar, reference), 503, "store")
        assert shop.count(reference) == 1


@pytest.mark.slow
def test_retry_that_took_its_key_over_is_not_sent_once_its_lease_may_have_ended():
    with shop_behind(limits={"hold": "30s"}) as (shop, sidecar), \
            concurrent.futures.ThreadPoolExecutor(1) as pool:
        prove(sidecar)
        reference = failed_order(sidecar, shop, "cut")
        clock.advance(1.1)
        shop.script = shop.finds_nothing_and_stops
        retry = pool.submit(order, sidecar, reference)
        wait_until(lambda: look(sidecar, reference)["state"] == "in_flight")
        clock.advance(3)
        shop.stop()
        with Orders(shop.port) as restarted:
            assert (retry.result().status, restarted.count(reference)) == (504, 0)
            assert (order(sidecar, reference).status, restarted.count(reference)) == (201, 1)


def test_lookup_without_a_proof_changes_nothing():
    with shop_behind() as (shop, sidecar):
        problem_of(order(sidecar, failed_order(sidecar, shop, "cut after")), 409, "unknown")


def test_document_that_lacks_a_member_of_the_response_only_makes_the_key_done():
    with shop_behind() as (shop, sidecar):
        prove(sidecar)
        reference = failed_order(sidecar, shop, "cut after")
        shop.listing = lambda wanted: (200, {"results": [{"reference": wanted, "state": "paid"}]})
        for _ in range(2):
            problem_of(order(sidecar, reference), 409, "done")


@pytest.mark.slow
@pytest.mark.parametrize("status, results", [
    (200, [{"reference": "OWN", "state": "pending"}]), (200, [{"reference": "OWN0", "state": "paid"}]),
    (200, [{"reference": "OWN", "state": "paid"}] * 2), (200, None), (404, []), (302, []), (500, []),
    (401, [])], ids=repr)
def test_unclear_answer_leaves_the_outcome_unknown(status, results):
    with shop_behind(wait_timeout="2500ms") as (shop, sidecar):
        prove(sidecar)
        reference = failed_order(sidecar, shop, "cut")
        shop.listing = lambda _: (status,
                                  {"results": json.loads(json.dumps(results).replace("OWN", reference))})
        with concurrent.futures.ThreadPoolExecutor(5) as pool:
            for response in pool.map(lambda _: order(sidecar, reference), range(5)):
                assert_pending(response)
        assert len(shop.posts(reference)) == 1
        assert len(shop.gets(reference)) - 1 in ({1} if status == 401 else {2, 3, 4}), "one GET a second"
        assert [one["key"] for one in listed(sidecar, "--state", "unknown")] == [reference]


@pytest.mark.slow
def test_nothing_is_executed_again_without_after():
    with shop_behind(lookup=WITHOUT_AFTER, wait_timeout="2s") as (shop, sidecar):
        prove(sidecar)
        reference = failed_order(sidecar, shop, "cut")
        assert_pending(order(sidecar, reference))
        shop.orders.append({"id": 77, "reference": reference})
        assert_found(order(sidecar, reference), shop, reference)
        assert len(shop.posts(reference)) == 1


@pytest.mark.slow
def test_server_error_is_repeated_only_three_times():
    with shop_behind() as (shop, sidecar):
        prove(sidecar)
        reference = failed_order(sidecar, shop, *[500] * 4)
        replayed = [order(sidecar, reference).one("idempotent-replayed") for _ in range(5)]
        assert (replayed, len(shop.posts(reference))) == ([None] * 3 + [b"true"] * 2, 4)


@pytest.mark.slow
def test_absence_counts_from_when_its_get_was_sent():
    """The service reads its table at once, commits the lost order, and responds only after `after`."""
    with shop_behind(lookup={**LOOKUP, "after": "2s"}) as (shop, sidecar):
        prove(sidecar)
        reference = failed_order(sidecar, shop, "cut")

        def stale(wanted):
            shop.listing, answer = shop.matches, shop.matches(wanted)
            shop.orders.append({"id": 77, "reference": wanted})
            clock.advance(2.5)
            return answer

        shop.listing = stale
        assert_found(order(sidecar, reference), shop, reference)


@pytest.mark.slow
def test_first_get_and_its_post_share_one_hold():
    with shop_behind(limits={"hold": "2s"}) as (shop, sidecar):
        prove(sidecar)
        shop.stop()
        began = clock.now()
        assert order(sidecar, "a-1").status == 503
        assert clock.now() - began < 3.5 and look(sidecar, "a-1")["state"] == "absent"


def test_unanswered_gets_survive_their_clients_a_reload_and_a_shutdown():
    with shop_behind() as (shop, sidecar):
        prove(sidecar)
        blocked = failed_order(sidecar, shop, "cut")

        def hangs_after_the_first_get(wanted):
            if wanted != "checked" or shop.count(wanted):
                shop.release.wait(DEADLINE)
            return shop.matches(wanted)

        shop.listing = hangs_after_the_first_get
        assert order(sidecar, "checked", user="carl").status == 201
        fields = [("Content-Type", "application/json"), ("Authorization", "Bearer ann")]
        for reference, gets in ("new", 1), (blocked, 2):
            with posted(sidecar, reference, "/orders", json.dumps({"reference": reference}).encode(),
                        fields=fields):
                wait_until(lambda: len(shop.gets(reference)) == gets)
        assert sidecar.reload(sidecar.body.replace('"1s"', '"2s"'), allow="")[0] == 200
        sidecar.signal(signal.SIGINT)
        assert sidecar.wait() == 0 and len(shop.posts(blocked)) == 1


def never_lists(shop, sidecar):
    shop.listing = lambda _: (200, {"results": []})
    assert order(sidecar, fresh_key(), user="carl").status == 201


def keeps_rejected_orders(shop, sidecar):
    shop.faults["declined"] = ["402 after"]
    assert order(sidecar, "declined", user="carl").status == 402


def is_slower_than_after(shop, sidecar):
    shop.script = lambda exchange: (exchange.request.method == b"POST" and clock.advance(1.2),
                                    shop.respond(exchange))
    assert order(sidecar, fresh_key()).status == 201
    shop.script = shop.respond


@pytest.mark.parametrize("kind, contradict, words", [
    ("redis", never_lists, "a POST got 201, but the GET right after it returned an empty list"),
    ("postgres", keeps_rejected_orders, "rejected with 402"),
    pytest.param("redis", is_slower_than_after, "longer than `after`", marks=pytest.mark.slow)])
def test_contradiction_turns_the_lookup_off_on_all_sidecars(kind, contradict, words):
    with two_sidecars(kind) as (shop, first, second):
        prove(second)
        reference = failed_order(second, shop, "cut")
        contradict(shop, first)
        wait_for_lookup(first, "off")
        (alert,) = alerts_of(first, "lookup_contradicted")
        assert words in alert["details"][0]

        problem_of(until_final(second, reference), 409, "unknown")
        assert keys_of(second)["lookup"]["state"] == "off"
        assert order(second, "later").status == 201 and not shop.gets("later")

        shop.listing = shop.matches
        assert second.reload(second.body.replace('"after" = "1s"', '"after" = "9s"'), allow="")[0] == 200
        prove(second)


def test_client_without_credentials_neither_delays_the_proof_nor_raises_an_alert():
    with shop_behind() as (shop, sidecar):
        shop.script = lambda exchange: (exchange.read_body(), exchange.reply(401))
        assert {order(sidecar, fresh_key(), user=fresh_key()).status for _ in range(6)} == {401}
        assert alerts_of(sidecar, "lookup_unusable") == []
        shop.script = shop.respond
        prove(sidecar)


def test_signed_requests_get_one_get_and_an_alert():
    with shop_behind() as (shop, sidecar):
        shop.defer_accepts()
        shop.listing = lambda _: (401, {})
        with clock.stopped():
            assert {order(sidecar, fresh_key(), user=fresh_key()).status for _ in range(5)} == {201}
        assert len(shop.gets("reference")) == 1
        assert "got 401" in alerts_of(sidecar, "lookup_unusable")[0]["details"][0]


def test_lookup_that_never_gets_a_clear_answer_raises_an_alert():
    with shop_behind(lookup={**LOOKUP, "list": "/items"}) as (shop, sidecar):
        assert {order(sidecar, fresh_key()).status for _ in range(5)} == {201}
        (alert,) = alerts_of(sidecar, "lookup_unusable")
        assert "no array at `list`" in alert["details"][0]


@pytest.mark.slow
@pytest.mark.parametrize("kind", SHARED)
def test_two_sidecars_that_both_see_an_absent_order_execute_it_once(kind):
    with two_sidecars(kind) as (shop, first, second):
        prove(first)
        for _ in range(3):
            shop.listing = shop.matches
            reference = failed_order(first, shop, "cut")
            clock.advance(1.1)
            both_asking = threading.Barrier(2)
            shop.listing = lambda wanted: (shop.matches(wanted), shop.count(wanted)
                                           or both_asking.wait(20))[0]
            with concurrent.futures.ThreadPoolExecutor(2) as pool:
                responses = list(pool.map(lambda sidecar: order(sidecar, reference), (first, second)))
            assert len({(one.status, one.body) for one in responses}) == 1 and responses[0].status == 201
            assert shop.count(reference) == 1


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["log", *SHARED])
def test_orders_of_a_killed_sidecar_finish(kind):
    with shop_behind(kind) as (shop, sidecar), concurrent.futures.ThreadPoolExecutor(2) as pool:
        prove(sidecar)
        shop.faults.update(booked=["hang after"], unbooked=["hang"])
        for reference in "booked", "unbooked":
            pool.submit(order, sidecar, reference)
        wait_until(lambda: shop.posts("booked") and shop.posts("unbooked") and look(sidecar, "booked"))
        clock.settle()  # the proof's note is written in the background
        sidecar.kill()
        sidecar.start()
        assert_found(until_final(sidecar, "booked"), shop, "booked")
        assert (until_final(sidecar, "unbooked").status, shop.count("unbooked")) == (201, 1)


def test_stored_proof_of_format_1_is_read():
    sample = pathlib.Path(__file__).parents[1] / "formats/lookup-1"
    with Orders() as shop, StoreKind("log") as store:
        (note,) = sample.iterdir()
        (store.directory / note.name).write_bytes(note.read_bytes())
        with sidecar_with(store, orders_body(shop)) as sidecar:
            reference = failed_order(sidecar, shop, "cut after")
            assert_found(order(sidecar, reference), shop, reference)
