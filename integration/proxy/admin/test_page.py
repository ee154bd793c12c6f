"""Tests the admin UI in a real browser: what it shows, how fast, and that it works without a mouse."""
import contextlib
import datetime
import re
import signal

import pytest

from harness import accepts, clock, toml_table
from harness.clock import DEADLINE
from harness.idempotency.keyed import keyed_body, keyed_route, post
from harness.leadership.changing_group import ChangingGroup
from harness.monitoring.browser import MISSING, Browser
from harness.monitoring.frozen import LedgerProcess, transfer
from harness.monitoring.on_call import EVIL, eject, equipped_sidecar, evil_sidecar, half_healthy
from harness.sidecar import Sidecar, app, cluster, route, run, wait_until
from harness.traffic.resilience import closes, echo

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.realtime,
    pytest.mark.skipif(bool(MISSING),
                       reason=f"no {' and no '.join(MISSING)}: apt-get install chromium chromium-driver"),
]


@pytest.fixture(scope="module")
def browser():
    with Browser() as one:
        yield one


@pytest.fixture
def pair():
    with half_healthy() as sidecar:
        yield sidecar


def test_admin_ui_shows_an_ejected_endpoint(pair, browser):
    browser.open(f"http://127.0.0.1:{pair.admin_port}/")
    assert browser.text("h1") == "All is well"
    eject(pair)
    began = clock.now()
    wait_until(lambda: "1 of 2 endpoints out" in browser.text(), 5, "the alert")
    print(f"the page showed the alert after {clock.now() - began:.2f} s")
    assert "ejected" in browser.text("#clusters") and browser.text("h1") != "All is well"
    assert browser.console_errors() == []


def test_the_time_to_the_first_paint_is_reported(pair, browser, report):
    browser.open(f"http://127.0.0.1:{pair.admin_port}/")
    paint = "return performance.getEntriesByName('first-contentful-paint')[0]?.startTime"
    milliseconds = wait_until(lambda: browser.run(paint), 10, "a paint")
    report.append(f"first paint of the admin UI: {milliseconds:.0f} ms")


def test_replayed_retries_and_unknown_outcome_keys_are_near_the_top(browser):
    with (app(script=lambda call: (closes if call.request.target == b"/cut" else echo)(call)) as shop,
          Sidecar(keyed_body(shop.port) + '[store.keys]\nkind = "memory"\n') as sidecar):
        for key in ["paid"] * 8 + ["cut"]:
            post(sidecar, key, f"/{key}")
        browser.open(f"http://127.0.0.1:{sidecar.admin_port}/")
        wait_until(lambda: 'key "cut"' in browser.text("#now") and "Retries replayed" in browser.text())
        assert browser.text("#keys td:nth-child(4)") == "7"
        assert browser.run("return document.getElementById('keys').getBoundingClientRect().bottom") < 800


def test_rejected_retries_are_counted_with_advice(browser):
    with app() as shop, Sidecar(keyed_body(shop.port) + '[store.keys]\nkind = "memory"\n') as sidecar:
        for body in b"1", b"2", b"3":
            post(sidecar, "order", body=body)
        browser.open(f"http://127.0.0.1:{sidecar.admin_port}/")
        wait_until(lambda: "rejected 2 of its requests with 422" in browser.text("#keys"))
        assert "with 409" not in browser.text("#keys")
        post(sidecar, "order", body=b"1", fields=[("Authorization", "Bearer new")])
        wait_until(lambda: "rejected 1 of its retries with 409" in browser.text("#keys"))
        assert browser.text("#keys").count("in a 200, a 302 or a 500") == 2
        assert browser.console_errors() == []


def test_the_keyboard_alone_opens_a_route(pair, browser):
    eject(pair)
    browser.open(f"http://127.0.0.1:{pair.admin_port}/")
    for _ in range(20):
        if browser.run("return document.activeElement.tagName") == "SUMMARY":
            break
        browser.press("Tab")
    browser.press("Enter")
    assert "the service returned 500" in browser.text("#routes")
    before = pair.json("/overview")["time"]
    wait_until(lambda: browser.run("return data.time") > before, 10, "a newer answer")
    assert "the service returned 500" in browser.text("#routes")  # the details stay open after a refresh
    assert browser.run("return document.activeElement.tagName") == "SUMMARY"


def test_admin_ui_shows_pipelining_and_why_it_is_declined(browser):
    with app(script=lambda exchange: exchange.reply(fields=[(b"Set-Cookie", b"a=b")])) as upstream, \
         Sidecar(route(cluster="app")
                 + cluster("app", upstream.port, pipelining={"trust_order": True})) as one:
        assert one.get().status == one.get().status == 200
        browser.open(f"http://127.0.0.1:{one.admin_port}/")
        wait_until(lambda: "it sets cookies" in browser.text("#more"))
        assert "wait behind others" in browser.text("#more").lower() and "50 %" in browser.text("#more")
        assert browser.console_errors() == []


def test_admin_ui_shows_why_requests_shared_no_call(browser):
    with app() as upstream, \
         Sidecar(route(cluster="app", batch={"format": "lines"}) + cluster("app", upstream.port)) as one:
        assert one.get(method="POST", body=b'"open').status == 200
        browser.open(f"http://127.0.0.1:{one.admin_port}/")
        wait_until(lambda: "the body does not match batch.format" in browser.text("#more"))
        assert browser.text("#more th:nth-child(4)").lower() == "batched"
        assert "mean batched call" in browser.text("#more").lower()
        assert browser.console_errors() == []


def test_admin_ui_shows_duplicates_with_their_config_snippets(browser):
    with app() as upstream, \
            Sidecar(route(cluster="app", observe_duplicates=True) + cluster("app", upstream.port)) as sidecar:
        browser.open(f"http://127.0.0.1:{sidecar.admin_port}/")
        for _ in range(2):
            sidecar.get("/orders", method="POST", body=b"one", fields=[("Cookie", "session=ada")])
        wait_until(lambda: "POST /orders: 1 of 2 requests were duplicates" in browser.text(),
                   what="the repeat")
        assert 'mode = "content"' in browser.text("#duplicates pre")
        assert "only this replica" in browser.text("#duplicates") and browser.text("h1") == "All is well"
        assert browser.console_errors() == []


def test_heading_reports_duplicates_and_a_dead_service(browser):
    with app() as upstream, Sidecar(route(cluster="app") + cluster("app", upstream.port)) as sidecar:
        browser.open(f"http://127.0.0.1:{sidecar.admin_port}/")
        for _ in range(2):
            post(sidecar, "order")
        wait_until(lambda: browser.text("h1").startswith("1 duplicate with an idempotency key"))
        upstream.stop()
        wait_until(lambda: browser.text("h1").startswith("No requests can be served"))
        assert "down" in browser.text("#clusters") and browser.console_errors() == []


def test_admin_ui_says_when_the_sidecar_does_not_respond(pair, browser):
    browser.open(f"http://127.0.0.1:{pair.admin_port}/")
    pair.child.send_signal(signal.SIGSTOP)
    try:
        wait_until(lambda: browser.text("h1") == "The sidecar is not responding", 15, "the sentence")
    finally:
        pair.child.send_signal(signal.SIGCONT)
    wait_until(lambda: browser.text("h1") == "All is well", 15, "the recovery")


def test_the_chart_fills_its_width_in_the_first_minute(pair, browser):
    browser.open(f"http://127.0.0.1:{pair.admin_port}/")

    def filled():
        pair.get("/x")
        return browser.run("""
            const width = selector => document.querySelector(selector)?.getBoundingClientRect().width;
            return width('#chart .all') / width('#chart') > 0.75""")
    wait_until(filled, 45, "bars across the chart", 0.2)
    assert browser.console_errors() == []


def test_admin_ui_shows_leaders_members_the_version_and_certificates(browser):
    with equipped_sidecar() as sidecar:
        browser.open(f"http://127.0.0.1:{sidecar.admin_port}/")
        wait_until(lambda: "Certificates" in browser.text(), 10, "the whole page")
        assert "serves version 1" in browser.text("header")
        assert "outrider " + run("--version").stdout.strip() in browser.text("header")
        assert "ledger-0 (this sidecar)\nfor" in browser.text("#leader")
        assert "leads 4" in browser.text("#leader")
        assert f"127.0.0.1:{sidecar.port}" in browser.text("#members")
        assert "expires in 3 days" in browser.text("#certificates .warn")
        assert browser.console_errors() == []


def test_routes_may_have_any_name_and_the_chart_outlives_a_rename(browser):
    def routes(*names):
        return "".join(route(name, match={"path": "/" + name}, respond={"body": "x"}) for name in names)

    def offers(name):
        return browser.run("return !!document.getElementById('option ' + arguments[0])", name)

    def has_bars():
        sidecar.get("/constructor")
        return browser.run("return document.querySelector('#chart .all')?.getAttribute('d')")

    with Sidecar(routes("old")) as sidecar:
        browser.open(f"http://127.0.0.1:{sidecar.admin_port}/")
        wait_until(lambda: offers("old"))
        browser.click_on("#route [value=old]")
        sidecar.reload(routes("constructor", "__proto__"))
        wait_until(lambda: offers("__proto__") and has_bars(), interval=0.2)
        browser.click_on("#route [value=constructor]")
        wait_until(has_bars, interval=0.2)
        assert browser.text(".live") == "live" and browser.console_errors() == []


def test_a_failure_names_its_status_once_and_an_alert_uses_local_time(browser):
    with app(script=closes) as shop, \
            Sidecar(keyed_body(shop.port) + '[store.keys]\nkind = "memory"\n') as sidecar:
        post(sidecar, "order-2030-01-01T00:00:00Z")
        browser.open(f"http://127.0.0.1:{sidecar.admin_port}/")
        wait_until(lambda: "claimed" in browser.text("#now"), interval=0.2)
        assert re.findall(r"\S*\dZ", browser.text("#now")) == ['"order-2030-01-01T00:00:00Z']
        browser.click_on("#routes summary")
        assert browser.text(".failures td:nth-child(3)").startswith("502 from Outrider")


def test_the_total_of_duplicates_includes_the_blocked_ones(browser):
    with app() as shop, Sidecar(keyed_body(shop.port, observe_duplicates=True)
                                + '[store.keys]\nkind = "memory"\n') as sidecar:
        for _ in range(2):
            post(sidecar, "rent")
        browser.open(f"http://127.0.0.1:{sidecar.admin_port}/")
        wait_until(lambda: "1 of 2 requests were duplicates" in browser.text())
        assert "Duplicates blocked: 1. Duplicates forwarded: 0." in browser.text("#duplicates")


def test_names_from_outside_run_no_script(browser):
    with evil_sidecar() as sidecar:
        browser.open(f"http://127.0.0.1:{sidecar.admin_port}/")
        assert EVIL in browser.text("#now")
        assert browser.run("return document.querySelectorAll('img').length") == 0
        assert browser.console_errors() == []


def test_an_alert_shows_its_commands_as_code_and_never_as_html(pair, browser):
    pair.reload(f'"a`b`c `{EVIL}`" = 1\n' + pair.body)
    browser.open(f"http://127.0.0.1:{pair.admin_port}/")
    assert browser.text(".alerts p code") == "outrider reload"
    assert "`" not in browser.text(".alerts p")
    assert browser.text(".alerts ul code") == EVIL
    assert "a`b`c" in browser.text(".alerts")


def test_admin_ui_shows_a_request_that_hangs(browser):
    with app(script=lambda exchange: exchange.connection.wait_closed(DEADLINE)) as upstream, \
            Sidecar(route(cluster="app") + cluster("app", upstream.port)) as sidecar, \
            sidecar.client() as client:
        client.send(b"GET /export/7 HTTP/1.1\r\nHost: test\r\n\r\n")
        browser.open(f"http://127.0.0.1:{sidecar.admin_port}/")
        wait_until(lambda: "GET /export/{id} · 1 overdue" in browser.text(), interval=0.5)
        assert "response head" in browser.text("#requests")
        client.reset()
        wait_until(lambda: "Failed or abandoned\n100 %" in browser.text("#hour"), interval=0.5)


def test_a_frozen_service_is_reported_and_its_restart_ends_the_alerts(browser):
    with contextlib.ExitStack() as stack:
        ledger = stack.enter_context(LedgerProcess())
        body = keyed_route() + cluster("app", ledger.port, limits={"hold": "2s"})
        sidecar = stack.enter_context(Sidecar(body + '[store.keys]\nkind = "memory"\n'))
        browser.open(f"http://127.0.0.1:{sidecar.admin_port}/")
        ledger.freeze()
        clients = [stack.enter_context(sidecar.client()) for _ in range(5)]
        for number, client in enumerate(clients):
            client.send(transfer(f"frozen-{number}"))
        browser.shows("h1", "the service is not responding")
        assert "connection" in browser.text("#requests")

        for client in clients[1:]:
            client.reset()
        browser.shows("#hour", "Requests, last minute\n4\nFailed or abandoned\n100 %")
        assert "connection or response head" in browser.text(".alerts")

        ledger.kill()
        assert clients[0].response().status >= 500
        browser.shows(".alerts", "failed in the last minute")
        ledger.start()
        wait_until(lambda: accepts(sidecar.port))
        with sidecar.client() as client:
            assert [client.request(transfer(f"good-{number}")).status for number in range(5)] == 5 * [201]
        browser.shows("h1", "All is well")
        assert "Requests, last minute\n10" in browser.text("#hour"), "the failures are still in the minute"


def test_the_counts_of_a_store_say_since_when_they_count(browser):
    with app() as shop, Sidecar(keyed_body(shop.port, {"namespace": "shop"})
                                + '[store.keys]\nkind = "memory"\n') as sidecar:
        post(sidecar, "order")
        assert sidecar.reload(sidecar.body.replace('"all"', '"renamed"'))[0] == 200
        browser.open(f"http://127.0.0.1:{sidecar.admin_port}/")
        browser.shows("#counted-since",
                      "since it started. A route that was added or renamed counts from that reload.")
        assert "Executed*" in browser.text("#keys thead")


def test_a_rejected_reload_says_how_many_errors_it_leaves_out(pair, browser):
    pair.reload("".join(f"typo{number} = 1\n" for number in range(14)) + pair.body)
    browser.open(f"http://127.0.0.1:{pair.admin_port}/")
    assert browser.text(".alerts ul li:last-child") == "and 4 more"


def test_a_settled_change_of_members_is_at_the_top(browser):
    with ChangingGroup() as group:
        lists = {"members": group.listing(1, 2, 4), "previous_members": group.listing(1, 2, 3)}
        hosts = list(group.hosts.values())
        group.start_all([group.add("ledger-4", lists)])
        for host in hosts:
            host.edit(lists)
            assert host.shell("outrider reload -c ledger.toml").returncode == 0
        browser.open(f"http://127.0.0.1:{hosts[0].admin_port}/")
        browser.shows("#now", "Group ledger: the change of members has settled")


def test_the_only_endpoint_of_a_cluster_shows_no_latency_of_zero(browser):
    def slow(exchange):
        clock.sleep(0.3)
        exchange.reply()

    with app(script=slow) as upstream, Sidecar(route(cluster="app") + cluster("app",
                                                                              upstream.port)) as sidecar:
        assert [sidecar.get("/").status for _ in range(3)] == [200] * 3
        for path in "/", "/clusters":
            browser.open(f"http://127.0.0.1:{sidecar.admin_port}{path}")
            browser.shows("main", f"127.0.0.1:{upstream.port}")
            assert not re.search(r"(?<![\d.])0 ms", browser.text("main")), path


def test_linked_pages_format_their_values_in_the_browsers_time_zone():
    body = route(cluster="down", rate_limit={"rate": 1000000, "burst": 2500})
    with app(script=lambda exchange: exchange.connection.wait_closed(DEADLINE)) as upstream, \
            Sidecar(body + cluster("down", upstream.port)) as sidecar, sidecar.client() as client, \
            Browser() as browser:
        def shown(path):
            browser.open(f"http://127.0.0.1:{sidecar.admin_port}{path}")
            assert "times in UTC+05:30" in browser.text("header") and browser.console_errors() == []
            assert not re.search(r"\dZ|e\+0|\D (ms|seconds)\b", browser.text("main")), path
            return browser.text("main")

        browser.command("Emulation.setTimezoneOverride", timezoneId="Asia/Kolkata")
        client.send(b"GET /export HTTP/1.1\r\nHost: test\r\n\r\n")
        wait_until(lambda: re.search(r"\n[\d.]+ s GET", shown("/requests")), interval=0.3)
        utc = datetime.datetime.fromisoformat(browser.run("return document.querySelector('time').dateTime"))
        assert browser.text("time") == f"{utc + datetime.timedelta(hours=5.5):%F %T}"
        assert "Rate\n1,000,000\nBurst\n2,500" in shown("/routes")
        assert "0 ms" not in shown("/clusters")
        assert not browser.run("return document.querySelector('main .bad')")
        assert f"Listens on\n127.0.0.1:{sidecar.port}" in shown("/server_info")
        shown("/"), shown("/idempotency"), shown("/help")
        browser.click_on("main a[href='/listeners']")
        browser.shows("h1", "Listeners")


def test_batches_pipelines_and_long_names_fit_a_phone():
    name = "w" * 63
    body = (toml_table("[node]", {"name": name, "service": name})
            + route(name, cluster=name, match={"path": "/item"}, batch={"format": "lines"})
            + route("k" * 63, cluster=name, idempotency={"store": name, "enforce": False})
            + f'[store.{name}]\nkind = "memory"\n')
    with app() as upstream, \
            Sidecar(body + cluster(name, upstream.port, pipelining={"trust_order": True})) as sidecar, \
            Browser(390, 800) as phone:
        post(sidecar, None, "/item", b'"open'), post(sidecar, "order"), sidecar.get()
        for path, part, text in [("/", "#more", "does not match"), ("/idempotency?state=", "#list", "order"),
                                 ("/idempotency?key=order", "#details", name), ("/routes", "main", name),
                                 ("/clusters", "main", name), ("/server_info", "main", name)]:
            phone.open(f"http://127.0.0.1:{sidecar.admin_port}{path}")
            phone.shows(part, text)
            assert phone.run("return document.documentElement.scrollWidth") <= 390, path
            assert phone.run("return [...document.querySelectorAll('.card')]"
                             ".every(one => one.scrollWidth <= one.clientWidth)"), path
