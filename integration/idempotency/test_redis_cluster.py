"""A store uses all shards of a Redis Cluster. In the nightly tier, the tests also run against Valkey."""
import concurrent.futures
import itertools
import pathlib
import re
import threading

import pytest

from harness import clock, toml_table
from harness.clock import DEADLINE
from harness.idempotency.keyed import (assert_replay, keyed_body, keys_command, listed, look, post,
                                       problem_of, store_page)
from harness.idempotency.redis_servers import (Cluster, Payers, bookings, post_to_store, sidecar_for, slot_of,
                                               tag_of)
from harness.protocols.pki import ROOT
from harness.sidecar import Sidecar, app, route, wait_until
from harness.traffic.resilience import closes, endpoints, heads, status

GUIDE = pathlib.Path(__file__).parents[2] / "docs/redis.md"
KEYS = [f"order-{number}" for number in range(30)]
OTHER_SENDER = [("Authorization", "Bearer new")]


@pytest.fixture
def shop():
    with app() as running:
        yield running
        assert set(bookings(running).values()) <= {1}, "a payment was executed twice"


def store_at(node, login="", **keys):
    return {"keys": {"url": f"redis://{login}{node.address}", "accept_loss": True, **keys}}


def once_available(sidecar, key, store="keys"):
    """Retries after 503, as a client does."""
    responses = []
    wait_until(lambda: responses.append(post_to_store(sidecar, key, store)) or responses[-1].status != 503,
               DEADLINE, f"a payment in the store {store}", 0.05)
    return responses[-1]


def stored_keys(node):
    return len(node.ask("KEYS", "*}k:*"))


def refused_scripts(node):
    stats = node.info("commandstats").get("cmdstat_evalsha", "rejected_calls=0")
    return int(re.search(r"rejected_calls=(\d+)", stats)[1])


@pytest.mark.slow
@pytest.mark.parametrize("denied", ["", "-cluster|slots"])
def test_each_master_holds_its_keys_and_operators_find_them(backend, denied):
    permissions = re.search(">PASSWORD (.*)", GUIDE.read_text())[1]
    with Cluster(3, program=backend, lines=[f"user ada on >pw {permissions} {denied}"]) as nodes, \
            endpoints(closes) as (cutting,), \
            sidecar_for(cutting, store_at(nodes.owner, "ada:pw@")) as sidecar:
        assert {once_available(sidecar, key).status for key in KEYS} == {502}
        owners = [nodes.first_owner(tag_of(key)) for key in KEYS]
        assert all(0 < stored_keys(node) == owners.count(node) for node in nodes.masters)
        problem_of(post_to_store(sidecar, KEYS[0], fields=OTHER_SENDER), 409, "other-credentials")
        ids = {entry["key"]: entry["id"] for entry in listed(sidecar, "--state", "unknown")}
        assert set(ids) == {entry["key"] for entry in listed(sidecar)} == set(KEYS)
        assert all(look(sidecar, key, route="keys")["id"] == ids[key] for key in KEYS)
        assert keys_command(sidecar, "resolve", KEYS[0], ids[KEYS[1]], "--executed").returncode == 0
        problem_of(post_to_store(sidecar, KEYS[1]), 409, "done")
        assert keys_command(sidecar, "resolve", *KEYS[:2], "--executed").stderr.count("is known") == 2
        nodes.first_owner("outrider:v3:unknown").ask("DEL", "outrider:v3:unknown")
        wait_until(lambda: store_page(sidecar).get("unknown") == len(KEYS) - 2, DEADLINE, "the count", 0.1)
        assert store_page(sidecar)["ok"]


@pytest.mark.slow
def test_a_dead_master_fails_only_its_own_keys(backend, shop):
    lines = ["cluster-require-full-coverage no", "appendonly yes", "appendfsync always"]
    with Cluster(3, program=backend, lines=lines) as nodes, sidecar_for(shop, store_at(nodes.owner)) as early:
        first = {key: once_available(early, key) for key in KEYS}
        # This master is the only one listed in the url, and it holds the store's format marker.
        nodes.owner.kill()
        with sidecar_for(shop, store_at(nodes.others[0])) as late:
            wait_until(lambda: late.admin("/ready").status == 200)
            for sidecar, key in itertools.product((early, late), KEYS):
                for sent in key, f"{key}-{sidecar is late}":
                    dead = nodes.first_owner(tag_of(sent)) is nodes.owner
                    assert post_to_store(sidecar, sent).status == (503 if dead else 200), sent
            assert f"{nodes.owner.address} cannot be reached" in store_page(early)["problem"]
        nodes.owner.start()
        for key in KEYS:
            assert_replay(once_available(early, key), first[key])


@pytest.mark.slow
@pytest.mark.parametrize("event", ["reconnect", "new master"])
def test_a_failover_of_one_shard_ends_the_replays_of_content(backend, event):
    """The store as a whole stays up, but the user's shard may have lost that user's later writes."""
    def replayed():
        response = post(sidecar, fields=[("Cookie", "session=ann")])
        assert response.status == 200
        return bool(response.all("idempotent-replayed"))

    content = {"mode": "content", "cookies": ["session"], "ttl": "60s"}
    with Cluster(2, program=backend) as nodes, endpoints(status(200)) as (shop,):
        prefix = {"prefix": "{keys}:"} if event == "new master" else {}
        store = toml_table("[store.keys]", store_at(nodes.owner, operation_timeout="10s", **prefix)["keys"])
        with Sidecar(keyed_body(shop.port, content, match={"path": "/pay"}) + store, workers=1) as sidecar:
            wait_until(replayed, DEADLINE, "a replay", 0.05)
            clock.sleep(0.1)
            if event == "new master":
                nodes.begin_migration(nodes.others[0])
                nodes.end_migration(nodes.others[0])
            else:
                (master,) = [node for node in nodes.masters if stored_keys(node)]
                master.ask("CLIENT", "KILL", "TYPE", "normal")
                wait_until(lambda: master.info("clients")["connected_clients"] != "1", what="a reconnect")
            assert not replayed()
            wait_until(replayed, DEADLINE, "another replay", 0.05)


def test_a_slot_on_two_masters_delays_only_its_own_keys(backend, shop):
    with Cluster(2, tag=tag_of("a"), program=backend, tls=ROOT.issue("localhost")) as nodes:
        source, (target,) = nodes.owner, nodes.others
        # The seed node reports the other nodes by IP address, which the certificate does not list.
        stores = {"keys": {"url": f"rediss://localhost:{target.port}", "ca": str(ROOT.ca),
                           "operation_timeout": "10s"},
                  "hasty": {"url": f"rediss://localhost:1,localhost:{source.port}", "ca": str(ROOT.ca),
                            "server_name": "localhost", "prefix": "{%s}-" % tag_of("a"),
                            "operation_timeout": "300ms"}}
        neighbour = next(key for key in map(str, itertools.count()) if tag_of(key) == tag_of("a"))
        with sidecar_for(shop, stores) as sidecar, concurrent.futures.ThreadPoolExecutor() as pool:
            first = once_available(sidecar, "a")
            assert {once_available(sidecar, key, "hasty").status for key in KEYS} == {200}
            assert not stored_keys(target), "a hash tag in the prefix keeps a store on one shard"

            # During this migration, the entries that a claim reads are split between two masters. The sidecar
            # reports a migration that takes too long.
            nodes.begin_migration(target)
            nodes.migrate(target, [name for name in nodes.keys() if "}o:" not in name])
            refused = [pool.submit(post_to_store, sidecar, key, "hasty", fields)
                       for key, fields in ((KEYS[0], []), (KEYS[0], OTHER_SENDER), ("new", []))]
            for response in refused:
                problem_of(response.result(), 503, "store")
            sidecar.wait_for_log("is migrating a hash slot")

            before = refused_scripts(source)
            waiting = [pool.submit(post_to_store, sidecar, key, fields=fields)
                       for key, fields in (("a", []), ("a", OTHER_SENDER), (neighbour, []))]
            wait_until(lambda: refused_scripts(source) > before + 6, what="repeated scripts")
            assert {post_to_store(sidecar, key).status for key in "bcdefg"} == {200}
            assert not any(response.done() for response in waiting)
            nodes.end_migration(target)
            assert_replay(waiting[0].result(), first)
            problem_of(waiting[1].result(), 409, "other-credentials")
            assert waiting[2].result().status == 200
            assert once_available(sidecar, KEYS[0], "hasty").one("idempotent-replayed") == b"true"
            assert {entry["key"] for entry in listed(sidecar)} == {*"abcdefg", neighbour, *KEYS}


@pytest.mark.slow
@pytest.mark.parametrize("moved", [False, True])
def test_a_response_is_stored_during_a_move_by_the_master_that_has_its_key(backend, moved):
    respond = threading.Event()
    with Cluster(2, tag=tag_of("a"), program=backend) as nodes, \
            endpoints(lambda exchange: respond.wait(DEADLINE) and status(201)(exchange)) as (slow,), \
            sidecar_for(slow, store_at(nodes.owner), workers=1) as sidecar, \
            concurrent.futures.ThreadPoolExecutor() as pool:
        (target,) = nodes.others
        first = pool.submit(once_available, sidecar, "a")
        wait_until(lambda: heads(slow))
        nodes.begin_migration(target)
        if moved:
            nodes.migrate(target, nodes.keys())
        target.ask("SCRIPT", "FLUSH")
        respond.set()
        assert first.result().status == 201
        assert not any(node.ask("KEYS", "*open") for node in nodes.masters)
        nodes.end_migration(target)
        assert_replay(post_to_store(sidecar, "a"), first.result())


@pytest.mark.slow
def test_no_request_fails_while_a_fourth_master_takes_slots(backend, report):
    tags = [f"{number:03x}" for number in range(16)]
    with Cluster(3, empty=1, program=backend) as nodes, \
            Payers(store_at(nodes.owner, operation_timeout="10s")["keys"], pause=0.01, tags=tags) as payers:
        (fourth,) = nodes.empty
        for tag in tags:
            payers.wait_for_payments(20)
            nodes.slot, nodes.owner = slot_of(tag), nodes.first_owner(tag)
            nodes.begin_migration(fourth)
            for name in nodes.keys():
                nodes.migrate(fourth, [name])
            nodes.end_migration(fourth)
        payers.wait_for_payments(20)
        figures = payers.settle()
        report.append(str(figures))
        assert not any(figures[what] for what in ("refused at first", "doubled", "without response")), figures
        assert stored_keys(fourth) == figures["payments"]


@pytest.mark.slow
def test_another_cluster_at_a_masters_address_is_used_only_when_ours_is_gone(backend, shop):
    lines = ["cluster-require-full-coverage no"]
    with Cluster(2, program=backend, lines=lines) as ours, Cluster(1, program=backend) as theirs, \
            sidecar_for(shop, store_at(ours.owner)) as sidecar:
        assert {once_available(sidecar, key).status for key in KEYS} == {200}
        (moved,), untrusted = ours.others, theirs.owner
        moved.kill()
        untrusted.ask("CONFIG", "SET", "port", moved.port, "cluster-announce-port", moved.port)
        untrusted.port = moved.port
        sidecar.wait_for_log("does not know any node of this store's cluster")
        # Sleep instead of calling advance(), because the store's real node must keep responding throughout a
        # period longer than kRebuiltAfter.
        clock.sleep(8)
        assert {post_to_store(sidecar, key).status for key in KEYS} == {200, 503}
        assert untrusted.ask("DBSIZE") == 0

        ours.owner.kill()
        assert once_available(sidecar, "rebuilt").status == 200
        wait_until(lambda: "emptied or replaced" in str(store_page(sidecar).get("risks")))


@pytest.mark.slow
def test_content_mode_keeps_a_user_in_one_slot(backend):
    permissions = re.search(">PASSWORD (.*)", GUIDE.read_text())[1]
    with Cluster(3, program=backend, lines=[f"user ada on >pw {permissions}"]) as nodes, \
            endpoints(status(201)) as (orders,):
        content = {"mode": "content", "cookies": ["s"], "ttl": "1h"}
        body = (keyed_body(orders.port, content, match={"path": "/pay"}) + route("rest", cluster="app")
                + f'[store.keys]\nurl = "redis://ada:pw@{nodes.owner.address}"\naccept_loss = true\n'
                + 'connect_timeout = "5s"\noperation_timeout = "5s"\n')
        with Sidecar(body, workers=1) as sidecar:
            wait_until(lambda: all(post(sidecar, key).status == 201 for key in KEYS), DEADLINE, "all masters")
            for name in KEYS:
                responses = [post(sidecar, target=target, fields=[("Cookie", f"s={name}")])
                             for target in ("/pay", "/pay", "/other", "/pay")]
                assert [one.one("idempotent-replayed") for one in responses] == [None, b"true", None, None]
            assert all(node.ask("KEYS", "*}p:*") for node in nodes.masters)
