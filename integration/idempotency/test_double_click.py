"""Tests a double click in Chromium on a plain HTML form. The Django application has no support for
idempotency keys."""
import pathlib
import subprocess

import pytest

from harness import accepts, free_port
from harness.clock import DEADLINE
from harness.idempotency.keyed import StoreKind, keyed_route, sidecar_with, waiting
from harness.monitoring.browser import MISSING, Browser
from harness.sidecar import cluster, route, wait_until

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.realtime,
    pytest.mark.needs("gunicorn"),
    pytest.mark.skipif(bool(MISSING),
                       reason=f"no {' and no '.join(MISSING)}: apt-get install chromium chromium-driver"),
]


@pytest.fixture
def shop(tmp_path):
    """Yields the port of django_shop.py, which keeps its files in tmp_path."""
    port = free_port()
    (tmp_path / "orders").touch()
    with subprocess.Popen(["gunicorn", "--bind", f"127.0.0.1:{port}", "--threads", "8", "--pythonpath",
                           pathlib.Path(__file__).parent, "django_shop"], cwd=tmp_path,
                          env={"PATH": "/usr/bin:/bin", "PYTHONDONTWRITEBYTECODE": "1"}) as server:
        try:
            wait_until(lambda: accepts(port), DEADLINE)
            yield port
        finally:
            (tmp_path / "gate").touch()
            server.terminate()


def double_click(port, directory, copy_waits=lambda: False):
    """Returns the number of orders, once the visitor sees the confirmation."""
    def orders():
        return len((directory / "orders").read_text().splitlines())

    def shows(text):
        return text in browser.run("return document.documentElement?.innerText ?? ''")

    with Browser(awaits_pages=False) as browser:
        browser.open(f"http://127.0.0.1:{port}/")
        wait_until(lambda: shows("Order"), DEADLINE, "the form")
        browser.picture(directory / "form.png")  # clicks need a painted page
        browser.click(100, 100)
        wait_until(lambda: orders() == 1, DEADLINE, "the first click")
        browser.click(100, 100, count=2)
        wait_until(lambda: orders() == 2 or copy_waits(), DEADLINE, "the second click")
        (directory / "gate").touch()
        wait_until(lambda: shows("Thank you for your order"), DEADLINE, "the confirmation")
    return orders()


def test_without_outrider_a_double_click_makes_two_orders(shop, tmp_path):
    assert double_click(shop, tmp_path) == 2


def test_a_double_click_makes_one_order(shop, tmp_path):
    body = (keyed_route("orders", {"mode": "content", "cookies": ["sessionid"]}, match={"path": "/orders/"})
            + route("all", cluster="app") + cluster("app", shop))
    with StoreKind("log") as store, sidecar_with(store, body) as sidecar:
        assert double_click(sidecar.port, tmp_path, lambda: waiting(sidecar) == 1) == 1
