"""Tests the admin UI's page of idempotency keys in a real browser."""
import contextlib
import json
import os
import subprocess

import pytest

from harness import clock, toml_table
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.faults.far_link import FarLink
from harness.idempotency.keyed import (StoreKind, keyed_body, keyed_route, look, post, post_as, sidecar_with,
                                       state_of)
from harness.idempotency.redis_servers import Cluster, post_to_store, sidecar_for
from harness.monitoring.browser import MISSING, Browser
from harness.monitoring.on_call import EVIL
from harness.protocols.grpc_peers import GrpcServer, call, fails
from harness.sidecar import Sidecar, app, cluster, route, wait_until
from harness.traffic.resilience import Turns, closes, status

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.realtime,
    pytest.mark.skipif(bool(MISSING),
                       reason=f"no {' and no '.join(MISSING)}: apt-get install chromium chromium-driver"),
]

RECEIPT = '{"id":12345678901234567890,"note":"' + EVIL + '"}'
ROWS = "return [...document.querySelectorAll('.entries a')].map(link => link.textContent)"


def pays(exchange):
    target = exchange.request.target
    fields = [(b"Set-Cookie", b"session=hunter2"), (b"Content-Type", b"text/html")]
    (closes if target == b"/cut" else status(500) if target == b"/fails" else
     status(201, RECEIPT.encode(), fields))(exchange)


@pytest.fixture(scope="module")
def browser():
    with Browser() as one:
        yield one


@pytest.fixture
def shop():
    # Without encryption_keys, an operator cannot read a success that sets a cookie.
    store = toml_table("[store.keys]", {"kind": "memory", "encryption_keys": ["e" * 32]})
    with app(script=pays) as service, Sidecar(
            '[node]\nname = "rebound.test"\n' + keyed_route("refunds", match={"path": "/fails"})
            + keyed_body(service.port) + store) as sidecar:
        sidecar.url = f"http://localhost:{sidecar.admin_port}"
        yield sidecar


def lists(browser, *keys):
    wait_until(lambda: browser.run(ROWS) == list(keys), DEADLINE, f"the rows {keys}", 0.05)


def search(browser, shop, text):
    browser.open(shop.url + "/idempotency")
    browser.fill("#key", text)
    browser.click_on("#search button")


def block_a_retry(shop, key):
    assert [post(shop, key, "/fails").status for _ in range(2)] == [500, 500]


def test_keys_to_review_are_listed_newest_first_and_filtered(shop, browser):
    post(shop, "first", "/cut")
    clock.sleep(0.01)
    block_a_retry(shop, "second")
    clock.sleep(0.01)
    post(shop, "third", "/cut")
    post(shop, "paid")
    browser.open(shop.url + "/")
    browser.shows("#now", "Review these keys")
    browser.click_on("#now a.button")
    lists(browser, "third", "second", "first")
    assert browser.text("h1") == "3 keys need review" and "Outcome unknown" in browser.text(".entries")

    browser.click_on("#route [value=all]")
    lists(browser, "third", "first")
    browser.click_on("#route [value='']")
    browser.click_on("#status [value='5xx']")
    lists(browser, "second")
    browser.open(shop.url + "/idempotency/keys?state=done&status=201&since=15m")
    lists(browser, "paid")
    browser.open(shop.url + "/idempotency?since=0")
    browser.shows("#list", "No keys on this tab match")
    assert browser.console_errors() == []


@pytest.mark.parametrize("key", ["..", "a/b?c&d=e#f%2F+", "__proto__", EVIL.replace(" ", "/")])
def test_a_search_finds_a_key_whatever_its_characters_and_its_id(shop, browser, key):
    assert post(shop, key).status == 201
    for text in key, f' "{key}" ', look(shop, key)["id"]:
        search(browser, shop, text)
        browser.shows("#happened", "The service responded with 201")
        assert browser.text("h1") == key and browser.run("return document.images.length") == 0
    assert browser.console_errors() == []


def test_a_recorded_value_is_found_and_shown_as_text(shop, browser):
    assert shop.reload(shop.body.replace('"keys" }', '"keys", record = ["header:X-User"] }'))[0] == 200
    post(shop, "first", "/cut", fields=[("X-User", EVIL)])
    post(shop, "second", "/cut")
    browser.open(shop.url + "/idempotency")
    browser.shows(".entries", "header:X-User " + EVIL)
    search(browser, shop, EVIL)
    browser.shows("#details", EVIL)
    assert browser.text("h1") == "first" and browser.run("return document.images.length") == 0
    search(browser, shop, "second")
    browser.shows("#details", "idempotency.record")
    assert browser.console_errors() == []


def test_the_overview_shows_a_trial(shop, browser):
    assert shop.reload(shop.body.replace('"keys" }', '"keys", enforce = false }'))[0] == 200
    assert [post(shop, "reused", body=body).status for body in (b"1", b"2")] == [201, 201]
    browser.open(shop.url + "/")
    browser.shows("#keys", "would have got 422, because another request had its key. Without that, 1")
    assert "is on trial" in browser.text("#now") and browser.console_errors() == []


def test_a_search_shows_both_callers_or_why_a_key_is_absent(shop, browser):
    for user in "ann", "bob":
        post_as(shop, "order", user, body=user.encode())
    search(browser, shop, "order")
    lists(browser, "order", "order")
    browser.click_on(".entries a")
    browser.shows("#details", "1 other request used the same key")

    search(browser, shop, "missing")
    for reason in "It has expired", "It was never seen", "Its status is not stored":
        browser.shows("#reasons", reason)
    assert browser.console_errors() == []


def test_a_response_is_shown_on_request_as_text_through_a_port_forward(shop, browser):
    post(shop, "order")
    with FarLink(shop.admin_port, 0, 1e9) as forward:
        browser.open(f"http://localhost:{forward.port}/idempotency/keys/order")
        browser.shows("#details", "Your service")
        assert "stored response of" not in shop.log() and "12345" not in browser.text("#response")
        browser.click_on("#show-response")
        browser.shows("#response", '"id": 12345678901234567890')
    assert EVIL in browser.text("#response") and "Set-Cookie: ***" in browser.text("#response")
    assert browser.run("return document.images.length") == 0 and browser.console_errors() == []


def test_one_key_is_resolved_with_a_response_after_a_confirmation(shop, browser):
    post(shop, "order", "/cut")
    search(browser, shop, "order")
    browser.shows("#retry", "409 unknown")
    assert browser.run("return document.getElementById('not-executed').disabled")
    assert "may still execute the request until" in browser.text("#resolve")

    browser.click_on("#executed")
    browser.shows("dialog", "A retry gets 409 done")
    browser.press("Enter")
    wait_until(lambda: not browser.run("return document.querySelector('dialog')"))
    assert state_of(shop, "order") == "unknown"

    browser.click_on("#executed")
    browser.click_on("[name=respond]")
    browser.fill("[name=status]", "201")
    browser.fill("[name=body]", '{"paid": 5')
    browser.click_on("#confirm")
    browser.shows("dialog", "must be valid JSON")
    browser.fill("[name=body]", '{"paid": 5}')
    browser.shows("dialog", "A retry gets your 201 response")
    browser.click_on("#confirm")
    browser.shows("#details", "An operator")
    retry = post(shop, "order", "/cut")
    assert (retry.status, retry.body) == (201, b'{"paid": 5}') and browser.console_errors() == []


def test_a_selection_is_released_except_keys_that_are_too_early_or_have_changed(shop, browser):
    for key in "a", "b", "changed":
        block_a_retry(shop, key)
    post(shop, "early", "/cut")
    browser.open(shop.url + "/idempotency")
    browser.shows("h1", "4 keys")
    browser.shows("#list", "4 keys")
    browser.click_on("#all")
    browser.click_on("#not-executed")
    browser.shows("dialog", "Resolve 3 keys as not executed?")
    assert "executed twice" in browser.text("dialog") and "Left unchanged" in browser.text("dialog")

    assert shop.admin("/idempotency/keys/changed/resolve?outcome=executed&status=201", "POST").status == 200
    browser.click_on("#confirm")
    lists(browser, "early")
    assert "Resolved 2 keys" in browser.text("#notices") and "has changed" in browser.text("#notices")
    assert [state_of(shop, key, route="") for key in ("a", "b", "changed")] == ["absent", "absent", "done"]


def test_releasing_a_completed_key_needs_a_second_consent(shop, browser):
    post(shop, "order")
    search(browser, shop, "order")
    browser.shows("#resolve", "Release")
    browser.click_on("#not-executed")
    browser.shows("dialog", "already done")
    assert browser.run("return document.getElementById('confirm').disabled")
    browser.click_on("[name=force]")
    browser.click_on("#confirm")
    browser.shows("h1", "The key is released")
    assert state_of(shop, "order") == "absent"


def test_from_elsewhere_the_page_shows_a_command_that_works(shop, browser):
    post(shop, "order", "/cut")
    browser.open(f"http://rebound.test:{shop.admin_port}/idempotency/keys/order")
    browser.shows("#resolve", "took effect")
    assert browser.run("""return fetch('/idempotency/keys/order/resolve?outcome=executed',
        {method: 'POST', headers: {'Outrider-Admin': '1'}}).then(response => response.status)""") == 403

    browser.click_on("#executed")
    browser.click_on("[name=respond]")
    browser.fill("[name=body]", json.dumps({"note": "it's $HOME"}))
    assert not browser.run("return document.getElementById('confirm')")
    subprocess.run(browser.text(".command"), shell=True, check=True, timeout=DEADLINE,
                   env={"PATH": f"{os.path.dirname(PROGRAM)}:{os.environ['PATH']}"})
    assert json.loads(post(shop, "order", "/cut").body) == {"note": "it's $HOME"}
    browser.shows("#response", "--response")


def test_another_site_can_neither_frame_a_page_nor_resolve_a_key(shop, browser):
    post(shop, "order", "/cut")
    with app(script=status(200, b"<!doctype html>", [(b"Content-Type", b"text/html")])) as site:
        browser.open(f"http://localhost:{site.port}/")
        browser.run("""
            const url = arguments[0] + '/idempotency/keys/order/resolve?outcome=executed';
            const tries = [{mode: 'no-cors'}, {headers: {'Outrider-Admin': '1'}}];
            return Promise.allSettled(tries.map(one => fetch(url, {method: 'POST', ...one}))).then(() => 0)
            """, shop.url)
        assert state_of(shop, "order") == "unknown"
        browser.console_errors()
        for path in "/idempotency", "/routes", "/metrics":
            browser.run("document.body.append(Object.assign(document.createElement('iframe'), "
                        "{src: arguments[0]}))", shop.url + path)
            wait_until(lambda: any("frame-ancestors" in line for line in browser.console_errors()))


def test_every_page_is_dark_on_request_and_fits_a_phone():
    name = "a-route-with-a-long-name-that-has-" + "w" * 25
    with contextlib.ExitStack() as stack:
        service = stack.enter_context(app(script=pays))
        sidecar = stack.enter_context(Sidecar(
            route(name, cluster=name, idempotency={"store": "keys"}, retry={"attempts": 2})
            + cluster(name, service.port) + '[store.keys]\nkind = "memory"\n'))
        phone = stack.enter_context(Browser(360, 740, dark=True))
        post(sidecar, "W" * 255, "/cut")
        post(sidecar, "paid", "/" + "p" * 200)
        for path, part in {"/": "#routes", "/idempotency?state=": ".entries",
                           "/idempotency?key=no": "#reasons",
                           "/idempotency/keys/paid": "#retry", "/idempotency?key=" + "W" * 255: "#retry",
                           **dict.fromkeys(["/requests", "/routes", "/clusters", "/listeners", "/server_info",
                                            "/config", "/help", "/leader", "/members", "/certificates",
                                            "/rollout"], ".card")}.items():
            phone.open(f"http://localhost:{sidecar.admin_port}{path}")
            wait_until(lambda: phone.run("return !!document.querySelector(arguments[0])", part), what=path)
            assert phone.run("return document.documentElement.scrollWidth") <= 360, path
            assert phone.run("return getComputedStyle(document.body).backgroundColor") == "rgb(18, 20, 22)"
            assert phone.run("return [...document.querySelectorAll('summary > *')]"
                             ".every(cell => cell.scrollWidth <= cell.clientWidth)"), path


def open_keys(browser, sidecar, rest=""):
    browser.open(f"http://localhost:{sidecar.admin_port}/idempotency{rest}")


def resolve(browser, outcome):
    browser.click_on("#" + outcome)
    browser.shows("#confirm", "Resolve as")
    browser.click_on("#confirm")
    browser.shows("#notices", "Resolved")


def test_after_a_release_the_list_shows_which_callers_entry_it_was(shop, browser):
    post_as(shop, "order-1", "ann")
    failed = post_as(shop, "order-1", "bob", target="/fails").one("x-request-id").decode()
    post_as(shop, "order-1", "bob", target="/fails")
    search(browser, shop, "order-1")
    lists(browser, "order-1", "order-1")
    browser.click_on(".entries li:has(.pill.bad) input")
    resolve(browser, "not-executed")
    assert failed in browser.text("#notices") and failed in browser.text(".released")
    assert "Released" in browser.text(".released")
    assert "201 · done" in browser.text(".entries li:not(.released)")
    assert not browser.run("return document.getElementById('not-executed')")
    assert browser.console_errors() == []


def test_a_list_that_was_open_past_attempt_end_offers_the_release(shop, browser):
    assert shop.reload(shop.body.replace('name = "all"', 'name = "all"\ntimeout = "1s"'))[0] == 200
    post(shop, "order", "/cut")
    open_keys(browser, shop)
    lists(browser, "order")
    assert not browser.run("return found.entries[0].resolutions['not-executed'].allowed")
    wait_until(lambda: look(shop, "order")["resolutions"]["not-executed"]["allowed"], 120, interval=0.5)
    browser.click_on("#all")
    resolve(browser, "not-executed")
    assert state_of(shop, "order") == "absent"


def test_without_the_sidecar_the_list_gives_no_verdict(shop, browser):
    open_keys(browser, shop)
    browser.shows("h1", "No keys need review")
    browser.shows("#stores", "working")
    shop.kill()
    browser.click_on("#refresh")
    browser.shows("#notices", "The sidecar is not responding")
    assert browser.text("h1") == "Idempotency keys" and "Nothing to review" not in browser.text()
    wait_until(lambda: not browser.run("return document.querySelector('main .good')"))
    shop.start()
    browser.click_on("#refresh")
    browser.shows("h1", "No keys need review")


def test_a_later_attempts_response_is_never_shown_with_an_earlier_attempt(browser):
    with app(script=Turns(status(500), status(201, b"paid"))) as service, \
            Sidecar(keyed_body(service.port) + '[store.keys]\nkind = "memory"\n') as sidecar:
        block_a_retry(sidecar, "order")
        open_keys(browser, sidecar, "?key=order")
        browser.shows("#retry", "the stored 500")
        assert sidecar.admin("/idempotency/keys/order/resolve?outcome=not-executed", "POST").status == 200
        assert post(sidecar, "order", "/fails").status == 201
        browser.click_on("#show-response")
        browser.shows("#notices", "The key has changed")
        assert "the stored 201" in browser.text("#retry") and "Status 500" not in browser.text()
        browser.click_on("#show-response")
        browser.shows("#response-body", "paid")
        assert browser.run("return document.activeElement.id") == "response"


def test_the_request_id_of_a_502_finds_its_key_and_its_timeline(shop, browser):
    search(browser, shop, json.loads(post(shop, "order", "/cut").body)["request_id"])
    browser.shows("h1", "order")
    resolve(browser, "executed")
    assert "An operator resolved it as executed" in browser.text(".timeline")

    post(shop, "long", "/" + "p" * 200)
    search(browser, shop, "long")
    browser.shows(".timeline", "Outrider recorded the response")
    assert "ppp…" in browser.text(".timeline") and "first 128 bytes" in browser.text("#details")


def test_a_filter_leads_to_its_matches_or_says_that_it_is_mistyped(shop, browser):
    post(shop, "unretried", "/fails")
    open_keys(browser, shop, "?status=500")
    browser.shows("#list a", "among all keys")
    browser.click_on("#list a")
    lists(browser, "unretried")
    for query, text in ("?status=50", "expected a status"), ("?state=&stauts=500", '"stauts"'):
        open_keys(browser, shop, query)
        browser.shows("#notices", text)
        assert "The filter is not valid" in browser.text("#notices")
        assert "could not be read" not in browser.text()
        assert browser.run(ROWS) == [] and browser.text("h1") == "Idempotency keys"


def test_the_focus_stays_visible_while_rows_are_selected_and_resolved(shop):
    for number in range(14):
        post(shop, f"order-{number}", "/cut")
    visible = """const box = document.activeElement.getBoundingClientRect();
        return document.activeElement.closest('li')
            .contains(document.elementFromPoint(box.x + 5, box.bottom - 2))"""
    for size in (1200, 600), (390, 700):
        with Browser(*size) as browser:
            open_keys(browser, shop)
            browser.shows("#list", "14 keys")
            browser.run("document.getElementById('all').focus()")
            for _ in range(14):
                browser.press("Tab", "Space")
                assert browser.run(visible)
                browser.press("Tab")
                assert browser.run(visible)
            if size[0] == 390:
                browser.press("Tab", "Enter")
                browser.shows("dialog", "Resolve 14 keys")
                browser.press("Tab", "Enter")
                browser.shows(":focus", "Resolved 14 keys")


def test_a_shared_store_has_a_filter_by_service_and_its_confirmation_names_the_services(browser):
    def named(name):
        return toml_table("[node]", {"service": name}) + keyed_body(service.port, {"namespace": name})

    with StoreKind("redis") as store, app(script=pays) as service, \
            sidecar_with(store, named("shop")) as shop, sidecar_with(store, named("billing")) as billing:
        post(shop, "order", "/cut"), post(billing, "invoice-1", "/cut"), post(billing, "invoice-2", "/cut")
        open_keys(browser, shop)
        browser.shows("#list", "3 keys")
        browser.click_on("#all")
        browser.click_on("#executed")
        browser.shows("#services", "This affects 2 services")
        assert "billing (2 keys)" in browser.text("#services") and "shop (1 key)" in browser.text("#services")
        browser.click_on("[name=respond]")
        browser.shows("#consequences", "your 200 response with an empty body")
        browser.click_on("#cancel")
        browser.click_on("#service [value=shop]")
        lists(browser, "order")


def review(browser, sidecar, key, retry_gets):
    """Finds the only key that needs review, and resolves it as executed."""
    open_keys(browser, sidecar)
    lists(browser, key)
    browser.click_on(".entries a")
    browser.shows("#resolve", "took effect")
    resolve(browser, "executed")
    assert retry_gets in browser.text("#retry") and "An operator resolved it" in browser.text(".timeline")
    assert browser.console_errors() == []


def test_a_key_of_an_exactly_once_route_is_reviewed(browser):
    with StoreKind("postgres") as store, app(script=pays) as service, \
            sidecar_with(store, keyed_body(service.port, {"on_unknown": "exactly-once"})) as sidecar:
        post(sidecar, "unmarked")
        open_keys(browser, sidecar)
        browser.shows("#list", "did not call outrider.mark()")
        review(browser, sidecar, "unmarked", "409 done")
        assert post(sidecar, "unmarked").status == 409


def test_a_webhooks_key_is_reviewed(shop, browser):
    webhook = '"keys", mode = "webhook", key = ["json:/id"] }'
    assert shop.reload(shop.body.replace('"keys" }', webhook))[0] == 200
    post(shop, None, "/cut", b'{"id": "evt_1"}')
    review(browser, shop, "evt_1", "an empty 2xx response")
    retry = post(shop, None, "/cut", b'{"id": "evt_1"}')
    assert (retry.status, retry.body) == (200, b"")


def test_a_failed_grpc_call_is_not_shown_as_a_200(browser):
    with GrpcServer(fails(13)) as server, \
            Sidecar(keyed_body(server.port) + '[store.keys]\nkind = "memory"\n') as sidecar:
        assert [call(sidecar, idempotency_key="order").code for _ in range(2)] == [13, 13]
        open_keys(browser, sidecar, "?key=order")
        browser.shows("#happened", "The gRPC call failed")
        assert browser.text(".pill") == "gRPC · needs review"
        browser.click_on("#show-response")
        browser.shows("#response", "grpc-status: 13")
        review(browser, sidecar, "order", "the stored gRPC response")
        assert not browser.run("return document.querySelector('.pill.good')")


def test_an_encrypted_store_shows_its_response(browser):
    with StoreKind("log", encryption_keys=["e" * 32]) as store, app(script=pays) as service, \
            sidecar_with(store, keyed_body(service.port)) as sidecar:
        post(sidecar, "paid"), post(sidecar, "cut", "/cut")
        review(browser, sidecar, "cut", "409 done")
        open_keys(browser, sidecar, "?key=paid")
        browser.shows("#response", "Show response")
        browser.click_on("#show-response")
        browser.shows("#response", "12345678901234567890")


def test_the_keys_of_all_masters_of_a_redis_cluster_are_listed_and_resolved(browser):
    with Cluster(3) as nodes, app(script=closes) as service, \
            sidecar_for(service, {"keys": {"url": f"redis://{nodes.owner.address}",
                                           "accept_loss": True}}) as sidecar:
        for number in range(12):
            wait_until(lambda: post_to_store(sidecar, f"order-{number}").status == 502)
        open_keys(browser, sidecar)
        browser.shows("#list", "12 keys")
        browser.click_on("#all")
        resolve(browser, "executed")
        browser.shows("h1", "No keys need review")
        assert b"idempotency:done" in post_to_store(sidecar, "order-7").body
