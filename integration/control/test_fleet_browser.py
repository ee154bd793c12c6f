"""The control plane's admin UI in a real browser, and its figures with 3,000 sidecars."""
import concurrent.futures
import signal

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.control.control_plane import ControlPlane, text
from harness.monitoring.browser import MISSING, Browser
from harness.monitoring.on_call import EVIL, register
from harness.sidecar import wait_until

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.realtime,
    pytest.mark.skipif(bool(MISSING),
                       reason=f"no {' and no '.join(MISSING)}: apt-get install chromium chromium-driver"),
]

ALERT = "Route inbound/payments: 1234 of 5678 requests failed in the last minute"
SERVICES = "return [...document.querySelectorAll('.card > * > summary')].map(s => s.firstChild.textContent)"


@pytest.fixture(scope="module")
def browser():
    with Browser() as one:
        yield one


@pytest.fixture
def node():
    control_plane = ControlPlane(1)
    try:
        one, = control_plane.start().nodes
        wait_until(lambda: one.get("/ready")[0] == 200, DEADLINE, "the node")
        one.url = f"http://localhost:{one.port}/"
        yield one
    finally:
        control_plane.stop()


def says(browser, headline):
    wait_until(lambda: browser.text("h1") == headline, DEADLINE, headline, 0.1)


def test_admin_ui_follows_the_fleet_and_keeps_what_is_open(node, browser):
    register(node, "books", ["books-0"], leads=["accounts"])
    register(node, "shop", ["shop-0", "shop-1"])
    browser.open(node.url)
    assert browser.text("h1") == "All is well" and "books-0" not in browser.text()
    browser.press("Tab", "Enter")
    assert "accounts" in browser.text()
    register(node, "shop", ["shop-0"], alerts=[{"id": "a", "failing": True, "what": ALERT}])
    node.call("/kv/deleterange", {"key": text("outrider/registry/shop/shop-1")})
    says(browser, "1 service is failing")
    wait_until(lambda: "without draining: shop-1" in browser.text(), DEADLINE, "who vanished", 0.1)
    assert browser.run(SERVICES) == ["shop", "books"] and ALERT in browser.text(".sidecars")
    assert "accounts" in browser.text() and browser.run("return document.activeElement.tagName") == "SUMMARY"
    assert browser.run("return document.title").startswith("1 service is failing")
    assert browser.console_errors() == []


def test_a_service_that_starts_failing_moves_up_and_keeps_the_focus(node, browser):
    for service in "books", "shop":
        register(node, service, [service + "-0"])
    browser.open(node.url)
    browser.press("Tab", "Tab")
    register(node, "shop", ["shop-0"], alerts=[{"id": "a", "failing": True, "what": ALERT}])
    says(browser, "1 service is failing")
    assert browser.run(SERVICES) == ["shop", "books"] and ALERT in browser.text(".sidecars")
    assert browser.run("return document.activeElement.firstChild.textContent") == "shop"


def test_admin_ui_says_when_the_node_does_not_respond(node, browser):
    register(node, "shop", ["shop-0"])
    browser.open(node.url)
    node.signal(signal.SIGSTOP)
    try:
        says(browser, "The control-plane node is not responding")
    finally:
        node.signal(signal.SIGCONT)
    says(browser, "All is well")


def test_reports_run_no_script_and_do_not_widen_admin_ui(node):
    evil = EVIL.replace("/", "") + "W" * 5000
    register(node, evil, [evil], outrider=evil, leads=[evil],
             alerts=[{"id": evil, "what": "</main>" + EVIL + evil}])
    for width in 1200, 390:
        with Browser(width) as browser:
            browser.open(node.url)
            before = browser.text(".totals")
            wait_until(lambda: browser.text(".totals") != before, DEADLINE, "a refresh", 0.1)
            assert EVIL in browser.text() and browser.run("return document.images.length") == 0
            assert browser.run("return document.documentElement.scrollWidth") <= width
            assert browser.console_errors() == []


def test_admin_ui_works_without_scripts(node):
    register(node, "shop", ["shop-0"], ready=False)
    with Browser(scripts=False) as browser:
        browser.open(node.url)
        assert browser.text("h1") == "1 service is failing" and "not ready" in browser.text(".sidecars")


def test_dns_rebinding_is_refused(node, browser):
    browser.open(f"http://rebound.test:{node.port}/")
    assert browser.text().startswith("open this page as localhost")


def timed(call, *arguments):
    began = clock.now()
    call(*arguments)
    return clock.now() - began


@pytest.mark.parametrize("services, alerts", [(1, 0), (30, 10), (3000, 1)])
def test_3000_sidecars_load_and_delay_no_write(node, browser, services, alerts, capsys):
    wrong = [{"id": f"failures {number}", "failing": True, "what": ALERT} for number in range(alerts)]
    for service in range(services):
        register(node, f"shop-{service}", [f"pod-{service}-{number}" for number in range(3000 // services)],
                 alerts=wrong)
    response = sorted(timed(node.get, "/") for _ in range(5))[2]
    load = sorted(timed(browser.open, node.url) for _ in range(3))[1]
    assert "3,000 of 3,000 sidecars ready" in browser.text(".totals")
    refresh = browser.run("const t = performance.now(); return poll().then(() => performance.now() - t)")
    browser.open("about:blank")
    with concurrent.futures.ThreadPoolExecutor(4) as pool:
        pages = [pool.submit(node.get, "/", DEADLINE) for _ in range(40)]
        writes = []
        while not all(page.done() for page in pages):
            writes.append(timed(node.put, "key", "value"))
    assert {page.result()[0] for page in pages} == {200}
    usual = sorted(writes)[len(writes) * 9 // 10]
    with capsys.disabled():
        print(f"\n{services} services, {alerts} alerts each: {len(pages[0].result()[1]) // 1000} kB in "
              f"{response:.2f} s, loaded in {load:.2f} s, refreshed in {refresh / 1000:.2f} s; {len(writes)} "
              f"writes meanwhile, p90 {usual * 1000:.0f} ms, slowest {max(writes) * 1000:.0f} ms")
    # If pages were rendered on the node's event loop, only about one write would complete per page.
    assert len(writes) > 2 * len(pages)
