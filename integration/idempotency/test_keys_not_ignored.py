"""An idempotency key also protects a PUT or DELETE, and a request that reaches a catch-all route."""
import pytest

from harness import toml_table
from harness.idempotency.keyed import Redis, assert_replay, fresh_key, post, post_as, problem_of, store_page
from harness.leadership.ledger_group import Group, settle
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.traffic.resilience import GENEROUS_RETRY, Subject, Turns, echo, endpoints, heads, resets, status

STORE = '[store.keys]\nkind = "memory"\n'
KEYS = {"store": "keys"}
UPDATES = ["PUT", "DELETE"]


@pytest.fixture(scope="module")
def subject():
    made = Subject()
    with made.sidecar:
        yield made


# ---- PUT and DELETE ----------------------------------------------------------------------------------------


@pytest.mark.parametrize("method", UPDATES)
def test_an_update_is_replayed_but_needs_no_key(subject, method):
    with endpoints(echo) as (app,):
        sidecar = subject.serve(app.port, idempotency={**KEYS, "require": True}, more=STORE)
        first = post(sidecar, key := fresh_key(), method=method)
        assert_replay(post(sidecar, key, method=method), first)
        assert (post(sidecar, None, method=method).status, heads(app)) == (200, 2)


def test_a_list_of_methods_replaces_the_default(subject):
    with endpoints(echo) as (app,):
        keys = {**KEYS, "require": True, "methods": ["POST", "PUT"]}
        sidecar = subject.serve(app.port, idempotency=keys, more=STORE)
        problem_of(post(sidecar, None, method="PUT"), 400, "missing")
        key = fresh_key()
        assert [post(sidecar, key, method="DELETE").status for _ in range(2)] == [200, 200]
        assert heads(app) == 2


@pytest.mark.parametrize("method", UPDATES)
@pytest.mark.parametrize("failure, code, retry", [
    (resets, 502, {}), (resets, 502, {"retry": GENEROUS_RETRY}),
    (status(503), 503, {"retry": GENEROUS_RETRY})])
def test_the_sidecar_resends_an_update_only_without_a_key(subject, method, failure, code, retry):
    with endpoints(Turns(failure, failure, echo)) as (app,):
        sidecar = subject.serve(app.port, idempotency=KEYS, more=STORE, **retry)
        assert (post(sidecar, fresh_key(), method=method).status, heads(app)) == (code, 1)
        assert (post(sidecar, None, method=method).status, heads(app)) == (200, 3)


def test_an_update_with_a_key_is_resent_to_an_upstream_that_deduplicates(subject):
    with endpoints(Turns(resets, echo)) as (app,):
        sidecar = subject.serve(app.port, idempotency=KEYS, upstream_deduplicates=True, more=STORE)
        assert (post(sidecar, fresh_key(), method="PUT").status, heads(app)) == (200, 2)


def test_an_update_with_a_key_ends_content_based_deduplication_of_earlier_posts(subject):
    with endpoints(echo) as (app,):
        keys = {**KEYS, "mode": "content", "scope": ["header:Authorization"], "ttl": "1h"}
        sidecar = subject.serve(app.port, match={"path": "/pay"}, idempotency=keys, more=STORE)
        added = post_as(sidecar, None)
        assert_replay(post_as(sidecar, None), added)
        removed = post_as(sidecar, key := fresh_key(), method="DELETE")
        assert_replay(post_as(sidecar, key, method="DELETE"), removed)
        assert (post_as(sidecar, None).all("idempotent-replayed"), heads(app)) == ([], 3)


# ---- catch-all routes --------------------------------------------------------------------------------------


def shop(app, keys=None, **rest):
    return (route("pay", match={"path": "/pay"}, cluster="app", idempotency={**KEYS, **(keys or {})})
            + route("rest", cluster="app", **rest) + cluster("app", app.port) + STORE)


def test_a_catch_all_route_honors_keys_and_requires_none():
    with endpoints(echo) as (app,), Sidecar(shop(app, {"require": True})) as sidecar:
        for target in "/pay.json", "/de/pay":
            first = post(sidecar, key := fresh_key(), target)
            assert_replay(post(sidecar, key, target), first)
        problem_of(post(sidecar, key, "/pay"), 422, "reused")
        assert (post(sidecar, None, "/login").status, heads(app)) == (200, 3)


def test_a_catch_all_route_separates_callers_whom_the_other_scope_does_not():
    with endpoints(echo) as (app,), Sidecar(shop(app, {"scope": ["header:X-User"]})) as sidecar:
        assert post_as(sidecar, "first", "ann", target="/profile").status == 200
        problem_of(post_as(sidecar, "first", "bob", target="/profile"), 409, "other-credentials")

        # Nothing says that X-User can be trusted outside of the route that names it.
        ann, bob = [post(sidecar, "second", "/profile", fields=[("X-User", "ann"), ("Authorization", token)])
                    for token in ("Bearer ann", "Bearer bob")]
        assert ann.status == 200
        problem_of(bob, 409, "other-credentials")


def test_opting_out_is_a_loss_of_keys():
    with endpoints(echo) as (app,), Sidecar(shop(app)) as sidecar:
        post(sidecar, key := fresh_key(), "/en/pay")
        assert sidecar.reload(allow="")[0] == 200
        code, result = sidecar.reload(shop(app, idempotency=False), allow="")
        assert code == 422 and "route 'rest' no longer uses idempotency keys" in result["messages"][0]
        assert sidecar.reload(allow="keys")[0] == 200
        assert (post(sidecar, key, "/en/pay").all("idempotent-replayed"), heads(app)) == ([], 2)


def test_a_batching_catch_all_route_sends_a_key_once():
    with endpoints(echo) as (app,), Sidecar(shop(app, batch={"format": "lines"})) as sidecar:
        first = post(sidecar, key := fresh_key(), "/rows", b"row\n")
        assert_replay(post(sidecar, key, "/rows", b"row\n"), first)
        assert heads(app) == 1


def test_a_guarded_catch_all_route_replays_through_every_member():
    group, guarded = Group(), {"cluster": "app", "leader_guard": "ledger"}
    with Redis() as redis:
        for sidecar in group.sidecars:
            keyed = route("pay", match={"path": "/pay"}, idempotency=KEYS, **guarded)
            sidecar.body = keyed + sidecar.body + toml_table("[store.keys]", {"url": redis.url})
        with group:
            leader, *followers = settle(group)
            wait_until(lambda: store_page(leader)["ok"])
            leader.ledger.script = echo
            first = post(followers[0], key := fresh_key(), "/pay.json", method="PUT")
            assert first.status == 200
            for sidecar in group.sidecars:
                assert_replay(post(sidecar, key, "/pay.json", method="PUT"), first)
