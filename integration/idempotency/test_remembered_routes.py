"""A store remembers how its keys are identified, so routes that would lose those keys do not start."""
import contextlib
import pathlib

import pytest

from harness import clock, toml_table
from harness.idempotency.keyed import SHARED, StoreKind, assert_replay, post, problem_of
from harness.idempotency.redis_servers import Cluster
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.traffic.resilience import echo, endpoints, heads

# Never change this file. It has format 1, and a route whose keys live until the year 2200.
SAMPLE = pathlib.Path(__file__).parents[1] / "formats/routes-1.note"
DURABLE = ("log", *SHARED)
BY_TENANT = {"scope": ["credentials", "header:X-Tenant"]}
BY_REGION = {"scope": ["credentials", "header:X-Region"]}


def keyed(path="/pay", match=None, **keys):
    return route(path.strip("/"), cluster="app", match={"path": path, **(match or {})},
                 idempotency={"store": "keys", "namespace": None, "ttl": "1h", **keys})


class Shop:
    """Starts sidecars that have one store."""

    def __init__(self, store_table, app):
        self.store_table, self.app = store_table, app

    def body(self, routes, service="shop"):
        node = toml_table("[node]", {"service": service}) if service else ""
        return routes + cluster("app", self.app.port) + node + self.store_table

    @contextlib.contextmanager
    def serving(self, routes, kind=Sidecar, allow_keys=False, **body):
        with kind(self.body(routes, **body), allow_keys=allow_keys) as sidecar:
            wait_until(lambda: sidecar.admin("/ready").status == 200 or "Restore the" in sidecar.log(None))
            assert sidecar.admin("/ready").status == 200, "the routes were refused"
            yield sidecar

    def pay(self, routes, key="k", target="/pay", **options):
        with self.serving(routes, **options) as sidecar:
            response = post(sidecar, key, target)
            assert response.status == 200
            return response

    @contextlib.contextmanager
    def refused(self, routes, reason, **body):
        with Sidecar(self.body(routes, **body)) as sidecar:
            page = sidecar.admin("/ready")
            assert page.status == 503, "the routes were accepted"
            assert reason.encode() in page.body and b"--allow keys" in page.body
            yield sidecar

    def assert_refused(self, routes, reason, **body):
        with self.refused(routes, reason, **body):
            pass


@contextlib.contextmanager
def shop_with(kind):
    with StoreKind(kind) as store, endpoints(echo) as (app,):
        shop = Shop(store.table(), app)
        shop.store = store
        yield shop


def check_a_new_scope(shop):
    first = shop.pay(keyed())
    with shop.refused(keyed(**BY_TENANT, on_store_error="forward"), "its scope changes") as sidecar:
        problem_of(post(sidecar, "k"), 503, "store")
        assert post(sidecar).status == 200
        clock.advance(600)
        assert sidecar.admin("/ready").status == 503
    assert_replay(shop.pay(keyed()), first)
    assert heads(shop.app) == 2

    second = shop.pay(keyed(**BY_TENANT), allow_keys=True)
    assert_replay(shop.pay(keyed()), first)
    assert_replay(shop.pay(keyed(**BY_TENANT)), second)
    assert_replay(shop.pay(keyed(**BY_TENANT) + keyed("/refund")), second)
    shop.assert_refused(keyed(**BY_REGION), "its scope changes")


@pytest.mark.parametrize("kind", DURABLE)
def test_a_start_that_would_lose_live_keys_is_refused_until_that_is_allowed(kind):
    with shop_with(kind) as shop:
        check_a_new_scope(shop)


@pytest.mark.slow
def test_a_redis_cluster_remembers_the_routes():
    with Cluster(3) as nodes, endpoints(echo) as (app,):
        store = {"url": f"redis://{nodes.owner.address}", "accept_loss": True, "operation_timeout": "5s"}
        check_a_new_scope(Shop(toml_table("[store.keys]", store), app))


def test_a_start_has_the_rules_of_a_reload():
    with shop_with("log") as shop:
        shop.pay(keyed())
        other_store = keyed(store="more") + keyed("/refund") + toml_table("[store.more]", {"kind": "memory"})
        for routes, reason in [(keyed(namespace="other"), "its namespace changes"),
                               (keyed(header="X-Key"), "its key changes"),
                               (keyed(cookies=["session"]), "its cookies change"),
                               (keyed(ignore_headers=["X-Hop"]), "its ignore_headers change"),
                               (keyed(methods=["POST", "PATCH"]), "PUT or DELETE"),
                               (keyed(ttl="30m"), "its TTL is shorter"),
                               (keyed(on_unknown="reexecute"), "reexecute"),
                               (other_store, "its store changes")]:
            shop.assert_refused(routes, reason)


def test_changes_that_keep_the_keys_start():
    with shop_with("log") as shop:
        first = shop.pay(keyed())
        assert_replay(shop.pay(keyed(max_request="2MiB", ttl="2h", require=True)), first)
        shop.store_table = shop.store.table("renamed")
        assert_replay(shop.pay(keyed(store="renamed", ttl="2h") + route("rest", cluster="app")), first)


def test_a_renamed_listener_is_still_checked():
    class Renamed(Sidecar):
        def text(self):
            return super().text().replace('"inbound"', '"public"')

    with shop_with("log") as shop:
        shop.pay(keyed(), kind=Renamed)
        shop.assert_refused(keyed(**BY_TENANT), "its scope changes")


@pytest.mark.parametrize("kind", SHARED)
def test_other_deployments_and_services_start(kind):
    with shop_with(kind) as shop:
        shop.pay(keyed())
        shop.pay(keyed("/jobs", **BY_TENANT), "job", "/jobs")
        shop.pay(keyed(**BY_TENANT), service="bank")
        shop.pay(keyed(namespace="mail", **BY_TENANT), service=None)
        shop.assert_refused(keyed(namespace="mail"), "its scope changes", service=None)
        shop.assert_refused(keyed(**BY_TENANT), "its scope changes")


def test_routes_may_change_while_the_store_is_empty():
    with shop_with("log") as shop:
        with shop.serving(keyed()):
            pass
        shop.pay(keyed(**BY_TENANT))
        shop.assert_refused(keyed(), "its scope changes")


def test_routes_are_remembered_while_they_are_in_use_and_until_their_keys_expire():
    with shop_with("log") as shop:
        with shop.serving(keyed() + keyed("/refund", ttl="3h")) as sidecar:
            note = shop.store.directory / "routes.note"
            assert post(sidecar, "early").status == 200
            before = note.read_text()
            clock.advance(4 * 3600)
            wait_until(lambda: note.read_text() != before)
            assert post(sidecar, "k").status == 200
        shop.assert_refused(keyed(**BY_TENANT), "its scope changes")

        clock.advance(2 * 3600)
        shop.pay(keyed("/jobs", ttl="24h"), "job", "/jobs")
        with shop.refused(keyed(**BY_TENANT), "its scope changes") as sidecar:
            clock.advance(3600 + 15 * 60)
            wait_until(lambda: sidecar.admin("/ready").status == 200)
            assert post(sidecar, "k").status == 200


def test_a_reload_is_remembered():
    with shop_with("log") as shop:
        with shop.serving(keyed()) as sidecar:
            assert post(sidecar, "k").status == 200
            assert sidecar.reload(shop.body(keyed(**BY_TENANT)), allow="keys")[0] == 200
            wait_until(lambda: "X-Tenant" in (shop.store.directory / "routes.note").read_text())
        shop.pay(keyed(**BY_TENANT))


@pytest.mark.parametrize("routes, allow", [(keyed(), ""), (keyed(**BY_TENANT), "keys")],
                         ids=["back", "allowed"])
def test_a_reload_ends_a_refusal(routes, allow):
    with shop_with("log") as shop:
        shop.pay(keyed())
        with shop.refused(keyed(**BY_TENANT), "its scope changes") as sidecar:
            assert sidecar.reload(shop.body(keyed(**BY_REGION)), allow="")[0] == 200
            problem_of(post(sidecar, "k"), 503, "store")
            assert sidecar.reload(shop.body(routes), allow=allow)[0] == 200
            wait_until(lambda: sidecar.admin("/ready").status == 200)
            assert bool(post(sidecar, "k").all("idempotent-replayed")) == (not allow)


def test_a_store_that_is_down_at_the_start_is_checked_when_it_works():
    with shop_with("redis") as shop:
        shop.pay(keyed())
        shop.store.redis.kill()
        with Sidecar(shop.body(keyed(**BY_TENANT))) as sidecar:
            assert post(sidecar).status == 200
            shop.store.redis.start()
            wait_until(lambda: post(sidecar, "k").status != 503
                       or b"its scope changes" in sidecar.admin("/ready").body, interval=0.001)
            problem_of(post(sidecar, "k"), 503, "store")
            assert heads(shop.app) == 2, "the retry was executed before the check"


@pytest.mark.slow
def test_a_note_that_stays_unreadable_does_not_block_the_keys():
    with shop_with("redis") as shop:
        first = shop.pay(keyed())
        # GET fails on a list.
        to_list = ("local note = redis.call('KEYS', '*note:*')[1] "
                   "redis.call('DEL', note) return redis.call('RPUSH', note, '')")
        assert shop.store.redis.ask("EVAL", to_list, "0") == b":1"
        with Sidecar(shop.body(keyed())) as sidecar:
            wait_until(lambda: post(sidecar, "k").status != 503, what="the end of the check")
            assert_replay(post(sidecar, "k"), first)
            for _ in range(3):
                clock.advance(4)
            sidecar.wait_for_log("cannot read the note on its routes")


def test_the_note_has_no_header_values_and_a_limited_number_of_layouts():
    with shop_with("log") as shop, shop.serving(keyed(match={"headers": {"X-Token": "hunter2"}})) as sidecar:
        note = shop.store.directory / "routes.note"
        wait_until(lambda: note.exists() and "X-Token" in note.read_text())
        assert "hunter2" not in note.read_text()
        for number in range(33):
            assert sidecar.reload(shop.body(keyed(f"/p{number}")))[0] == 200
            wait_until(lambda: f'"/p{number}"' in note.read_text())
        assert note.read_text().count("keys_until") == 32


def test_a_note_of_format_1_is_read_and_another_format_is_left_alone():
    with shop_with("log") as shop:
        first, note = shop.pay(keyed(**BY_REGION)), shop.store.directory / "routes.note"
        note.write_text(SAMPLE.read_text())
        shop.assert_refused(keyed(), "route 'orders' loses its stored idempotency keys")
        assert_replay(shop.pay(keyed(**BY_REGION)), first)

        for text, words, is_kept in [(SAMPLE.read_text().replace('"format":1', '"format":2'), "format", True),
                                     (SAMPLE.read_text()[:90], "is damaged", False),
                                     ("[" * 100_000, "is damaged", False)]:
            note.write_text(text)
            shop.assert_refused(keyed(**BY_REGION), words)
            assert_replay(shop.pay(keyed(**BY_REGION), allow_keys=True), first)
            assert (note.read_text() == text) == is_kept
