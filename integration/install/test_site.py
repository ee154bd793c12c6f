"""The documentation site in a real browser: its search finds the right pages, and its links work."""
import functools
import http.server
import pathlib
import re
import shutil
import subprocess
import threading
import urllib.parse

import pytest

from harness.monitoring.browser import MISSING, Browser
from harness.sidecar import wait_until

ROOT = pathlib.Path(__file__).resolve().parents[2]

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.realtime,
    pytest.mark.skipif(bool(MISSING) or not shutil.which("mkdocs"),
                       reason="apt-get install chromium chromium-driver mkdocs-material"),
]

# Each search must find this page among its first three results.
SEARCHES = {
    "quick start": "project/overview",
    "TTL": "key-stores",
    "retention": "retention",
    "GDPR": "retention",
    "409": "clients",
    "timeout": "timeouts",
    "circuit breaker": "timeouts",
    "GraphQL": "tokens-and-graphql",
    "fail open": "key-stores",
    "leader election": "leader-election",
    "singleton": "singletons",
    "mTLS": "tls",
    "Stripe": "clients",
    "graceful shutdown": "restarts",
    "zero downtime": "restarts",
    "high availability": "production",
    "guarantees": "guarantees",
    "limitations": "guarantees",
    "troubleshooting": "troubleshooting",
    "glossary": "glossary",
    "FAQ": "troubleshooting",
    "connection refused": "troubleshooting",
    "max body size": "troubleshooting",
    "real client IP": "troubleshooting",
    "server-sent events": "troubleshooting",
    "backpressure": "troubleshooting",
    "DoS": "troubleshooting",
    "502 bad gateway": "troubleshooting",
    "idempotency key reused": "troubleshooting",
}
RESULTS = "return [...document.querySelectorAll('.md-search-result__item > a:first-child')].map(a => a.href)"


class QuietHandler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    directory = tmp_path_factory.mktemp("site")
    subprocess.run(["mkdocs", "build", "--quiet", "--site-dir", directory], cwd=ROOT, check=True, timeout=300)
    return directory


@pytest.fixture(scope="module")
def url(site):
    handler = functools.partial(QuietHandler, directory=site)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


@pytest.fixture(scope="module")
def browser():
    with Browser(width=1400) as one:
        yield one


def search(browser, url, words):
    """Returns the pages that the site's search lists, best first."""
    # The theme runs the query in `q` once its index has loaded. It can drop a query that is typed earlier.
    browser.open(f"{url}?q={urllib.parse.quote(words)}")
    links = wait_until(lambda: browser.run(RESULTS), what=f"a result for {words}", interval=0.1)
    return [re.sub(r"\.html.*", "", link.removeprefix(url)) for link in links]


@pytest.mark.parametrize("words", SEARCHES)
def test_search_finds_the_right_page(browser, url, words):
    assert SEARCHES[words] in search(browser, url, words)[:3]


def test_every_relative_link_leads_to_a_file_of_the_site(site):
    links = {(page, urllib.parse.unquote(target)) for page in site.rglob("*.html")
             for target in re.findall(r'<a [^>]*href="(?![a-z]+:|/)([^"#?]+)', page.read_text())}
    assert any("source/" in target for _, target in links)
    assert not [(page, target) for page, target in links if not (page.parent / target).exists()]
