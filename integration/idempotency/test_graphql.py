"""Runs the code and commands of docs/tokens-and-graphql.md with a real Apollo Server."""
import contextlib
import hashlib
import json
import pathlib
import shutil
import subprocess

import pytest

from harness import Process, accepts, free_port, node_environment
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.idempotency.keyed import assert_replay, fresh_key, post, problem_of
from harness.guide_text import Section
from harness.sidecar import ConfigText, Sidecar, run, wait_until

pytestmark = pytest.mark.needs("node", "curl")

SETUP = Section("tokens-and-graphql", "Configure Apollo Server")
ORDER = 'mutation { order(item: "book") { id } }'


class GuideProcess(Process):
    def ready(self):
        return accepts(self.port)

    def stop(self):
        self.kill()
        shutil.rmtree(self.directory, ignore_errors=True)


class Apollo(GuideProcess):
    name = "apollo"

    def __init__(self, edits):
        self.environment = node_environment("@apollo/server")
        super().__init__()
        self.port = free_port()
        source = ConfigText(SETUP.example("graphql/server.js"))
        for old, new in {"4000": str(self.port), **edits}.items():
            source = source.replace(old, new)
        (self.directory / "server.js").write_text(source)
        shutil.copy(pathlib.Path(__file__).with_name("graphql_shop.js"), self.directory / "shop.js")

    def command(self):
        return SETUP.says("node server.js").split()

    def extra_environment(self):
        return self.environment


class GuideSidecar(Sidecar):
    """Runs the guide's `outrider run` on free ports."""

    def __init__(self, apollo):
        super().__init__("")
        (command,) = SETUP.commands
        self.line = ConfigText(command).replace("outrider", '"$0"').replace("4000", str(apollo.port))

    def command(self):
        ports = f"--listen 127.0.0.1:{self.port} --admin 127.0.0.1:{self.admin_port}"
        return ["sh", "-c", f"exec {self.line} {ports}", PROGRAM]

    stop = GuideProcess.stop


@contextlib.contextmanager
def shop_with(edits):
    with Apollo(edits) as apollo, GuideSidecar(apollo) as sidecar:
        yield sidecar


@pytest.fixture(scope="module")
def shop():
    with shop_with({}) as sidecar:
        yield sidecar


def send(sidecar, key, request, token="valid"):
    body = {"query": request} if isinstance(request, str) else request
    return post(sidecar, key, "/graphql", json.dumps(body).encode(),
                fields=[("Authorization", f"Bearer {token}"), ("Content-Type", "application/json")])


def orders(sidecar, key=None):
    return json.loads(send(sidecar, key, "{ orders }").body)["data"]["orders"]


@contextlib.contextmanager
def places_orders(sidecar, count):
    before = orders(sidecar)
    yield
    assert orders(sidecar) - before == count


def new_persisted_query():
    """Returns a request with only the hash of a mutation that the server does not know, and one with both."""
    query = ORDER.replace("book", fresh_key())
    digest = hashlib.sha256(query.encode()).hexdigest()
    hash_only = {"extensions": {"persistedQuery": {"version": 1, "sha256Hash": digest}}}
    return hash_only, {**hash_only, "query": query}


def order_and_discount(arguments=""):
    (query,) = Section("tokens-and-graphql", "Never set 401 or 403 in a resolver").blocks
    return ConfigText(query).replace("applyStaffDiscount", "applyStaffDiscount" + arguments)


def top(sidecar):
    return " ".join(run("top", "--admin", f"127.0.0.1:{sidecar.admin_port}").stdout.split())


def test_the_check_prints_what_the_guide_shows(shop):
    section = Section("tokens-and-graphql", "Check the setup")
    *loop, later = section.commands
    assert later == "outrider top"
    script = ConfigText("\n".join(loop)).replace("localhost:8080", f"127.0.0.1:{shop.port}")
    with places_orders(shop, 1):
        printed = subprocess.check_output(["sh", "-c", script], text=True, timeout=DEADLINE)
    (shown,) = section.blocks
    assert [line.strip() for line in printed.splitlines()] == shown.splitlines()


def test_corrected_retries_are_executed_once_and_are_not_reported_as_duplicates():
    with shop_with({}) as sidecar:
        key, (hash_only, with_text) = fresh_key(), new_persisted_query()
        assert send(sidecar, key, hash_only, "expired").status == 401
        unknown = send(sidecar, key, hash_only)
        assert unknown.status == 404 and b"PERSISTED_QUERY_NOT_FOUND" in unknown.body
        first = send(sidecar, key, with_text)
        assert json.loads(first.body) == {"data": {"order": {"id": 1}}}
        assert_replay(send(sidecar, key, with_text), first)
        wait_until(lambda: sidecar.json("/overview")["duplicates"]["requests"] == 4)
        assert sidecar.json("/overview")["duplicates"]["repeats"] == 0
        assert orders(sidecar) == 1


def test_errors_in_a_200_block_the_retry_and_top_names_the_cause():
    with shop_with({"if (user) return": "return", "[unknownQueryIs404]": "[]"}) as sidecar:
        assert send(sidecar, "token", ORDER, "expired").status == 200
        problem_of(send(sidecar, "token", ORDER), 409, "other-credentials")
        hash_only, with_text = new_persisted_query()
        assert send(sidecar, "query", hash_only).status == 200
        problem_of(send(sidecar, "query", with_text), 422, "reused")
        assert orders(sidecar) == 0
        wait_until(lambda: top(sidecar).count("in a 200, a 302 or a 500") == 2)


def test_an_invalid_token_without_a_status_gets_a_500_that_blocks_the_retry():
    with shop_with({", " + SETUP.says("http: { status: 401 }"): ""}) as sidecar:
        assert send(sidecar, "token", ORDER, "expired").status == 500
        problem_of(send(sidecar, "token", ORDER), 409, "other-credentials")


@pytest.mark.parametrize("arguments",
                         ["", '(code: "UNAUTHENTICATED")', '(code: "PERSISTED_QUERY_NOT_FOUND")'])
def test_a_resolvers_error_is_replayed_and_the_order_before_it_is_placed_once(shop, arguments):
    key, query = fresh_key(), order_and_discount(arguments)
    with places_orders(shop, 1):
        first = send(shop, key, query)
        assert first.status == 200 and json.loads(first.body)["data"] is None
        assert_replay(send(shop, key, query), first)
        problem_of(send(shop, key, query, "valid-refreshed"), 409, "other-credentials")


@pytest.mark.parametrize("status", [401, 403])
def test_a_status_from_a_resolver_places_the_order_twice(shop, status):
    key, query = fresh_key(), order_and_discount(f"(status: {status})")
    with places_orders(shop, 2):
        assert [send(shop, key, query).status for _ in range(2)] == [status, status]


def test_a_batch_is_rejected_by_default_and_places_an_order_twice_if_allowed(shop):
    hash_only, with_text = new_persisted_query()
    with places_orders(shop, 0):
        assert send(shop, fresh_key(), [{"query": ORDER}, hash_only]).status == 400
    with shop_with({"plugins:": "allowBatchedHttpRequests: true, plugins:"}) as sidecar:
        assert send(sidecar, "batch", [{"query": ORDER}, hash_only]).status == 404
        assert send(sidecar, "batch", [{"query": ORDER}, with_text]).status == 200
        assert orders(sidecar) == 3  # the client wanted two


def test_a_retry_that_drops_the_text_of_a_persisted_query_gets_422(shop):
    key, (hash_only, with_text) = fresh_key(), new_persisted_query()
    with places_orders(shop, 1):
        assert send(shop, key, with_text).status == 200
        problem_of(send(shop, key, hash_only), 422, "reused")


def test_a_query_that_reuses_a_key_gets_old_data(shop):
    key = fresh_key()
    before = orders(shop, key)
    send(shop, fresh_key(), ORDER)
    assert (orders(shop, key), orders(shop)) == (before, before + 1)
