"""A store reports when it has lost keys, and payments do not hang when a disk stalls or disappears."""
import pathlib
import re
import shutil
import subprocess

import pytest

from harness import clock
from harness.faults import faulty_disk
from harness.idempotency.keyed import (ALL_KINDS, SHARED, StoreKind, assert_replay, key_path, keyed_body,
                                       post, posted, problem_of, sidecar_with, store_page)
from harness.idempotency.postgres import Postgres
from harness.idempotency.postgres_store import SESSIONS, rows_of, sidecar_on
from harness.idempotency.redis_servers import Server, sidecar_for
from harness.monitoring.exposition import severities
from harness.sidecar import wait_until
from harness.traffic.resilience import Gate, echo, endpoints, heads

GUIDE = pathlib.Path(__file__).parents[2] / "docs/key-stores.md"


@pytest.fixture
def shop():
    with endpoints(echo) as (running,):
        yield running


def shows(sidecar, words):
    return words.encode() in sidecar.admin("/overview").body


@pytest.mark.parametrize("kind", ALL_KINDS)
def test_a_store_keeps_its_identity_as_long_as_its_keys(kind, shop):
    pages = []
    with StoreKind(kind) as store:
        for _ in range(2):
            with sidecar_with(store, keyed_body(shop.port)) as sidecar:
                wait_until(lambda: sidecar.json("/overview?brief")["stores"])
                assert "store_unavailable keys" not in severities(sidecar), "a start must wake nobody"
                pages.append(store_page(sidecar))
            clock.advance(1000)
    assert all(page["ok"] for page in pages)
    assert (pages[0]["identity"] == pages[1]["identity"]) == store.durable
    assert pages[1]["identity_age_seconds"] // 1000 == int(store.durable)


@pytest.mark.parametrize("kind", SHARED)
def test_an_emptied_store_goes_on_with_an_alert_for_one_ttl(kind, shop):
    with StoreKind(kind) as store, sidecar_with(store, keyed_body(shop.port)) as sidecar:
        before = store_page(sidecar)["identity"]
        if store.redis:
            store.redis.ask("FLUSHALL")
        else:
            store.postgres.sql("ALTER SCHEMA outrider RENAME TO lost")
            store.postgres.apply_schema()
        wait_until(lambda: shows(sidecar, "may have lost keys"), interval=0.1)
        wait_until(lambda: post(sidecar, "new").status == 200)
        clock.advance(23 * 3600)
        assert before in store_page(sidecar)["risks"][0] and not store_page(sidecar)["ok"]
        clock.advance(3600)
        assert "risks" not in store_page(sidecar)


def test_a_replica_is_a_risk_unless_the_store_waits_for_it_or_accepts_the_loss(shop):
    with Server("appendonly yes") as master, Server(f"replicaof 127.0.0.1 {master.port}"):
        master.wait_for_replicas(1)
        url = {"url": f"redis://{master.address}"}
        stores = {"keys": url, "waits": {**url, "wait_replicas": 1}, "accepts": {**url, "accept_loss": True}}
        with sidecar_for(shop, stores) as sidecar:
            assert [store_page(sidecar, name)["ok"] for name in stores] == [False, True, True]
            assert "wait_replicas = 1" in store_page(sidecar)["problem"]


def test_a_canceled_synchronous_commit_is_a_risk():
    with Postgres(synchronous_standby_names="*", synchronous_commit="local",
                  client_min_messages="error") as server:
        server.sql("ALTER ROLE sidecar SET synchronous_commit = on")

        def is_done_after_a_cancel():
            server.sql(f"SELECT pg_cancel_backend(pid) {SESSIONS} AND wait_event = 'SyncRep'")
            return rows_of(server, "key") == [("done",)]

        with sidecar_on(server.url()) as sidecar, posted(sidecar, "key") as client:
            wait_until(is_done_after_a_cancel)
            assert client.response().status == 200
            assert "synchronous standby" in str(store_page(sidecar)["risks"])


def test_a_log_whose_directory_vanishes_refuses_new_keys(shop):
    with StoreKind("log") as store, sidecar_with(store, keyed_body(shop.port)) as sidecar:
        first = post(sidecar, "old")
        shutil.rmtree(store.directory)
        problem_of(post(sidecar, "new"), 503, "store")
        assert "has disappeared" in store_page(sidecar)["problem"]
        assert_replay(post(sidecar, "old"), first)


@pytest.mark.parametrize("damage, loss", [
    (lambda data: b"", "an unknown number"), (lambda data: bytes(len(data)), "an unknown number"),
    (lambda data: data[:100] + b"damage" + data[106:], "at most 1"),
    (lambda data: data[:100] + b"damage" * 100, "an unknown number")],
    ids=["emptied", "zeroed", "hole", "cut"])
def test_damaged_log_bounds_its_loss_only_if_a_later_record_proves_the_bound(shop, damage, loss):
    with StoreKind("log") as store:
        with sidecar_with(store, keyed_body(shop.port)) as sidecar:
            assert {post(sidecar, f"order-{n}").status for n in range(20)} == {200}
            sidecar.kill()
        (segment,) = pathlib.Path(store.directory).glob("*.wal")
        segment.write_bytes(damage(segment.read_bytes()))
        with sidecar_with(store, keyed_body(shop.port)) as sidecar:
            wait_until(lambda: f"{loss} of its records are lost" in sidecar.log(None))
            wait_until(lambda: severities(sidecar).get("store_data_loss_suspected keys") == "critical")


def test_only_the_creation_of_a_log_at_a_relative_path_warns(shop, tmp_path):
    def log_of_start(path):
        with StoreKind("log", path=path) as store, \
                sidecar_with(store, keyed_body(shop.port), prefix=["env", "-C", str(tmp_path)]) as sidecar:
            wait_until(lambda: "1 worker" in sidecar.log(None), what="the last line of the start")
            return sidecar.log(None)

    assert f"an empty store in {tmp_path.resolve()}/keys, from the relative path" in log_of_start("./keys")
    assert "relative path" not in log_of_start("./keys")
    assert "relative path" not in log_of_start(str(tmp_path / "other"))


def test_log_store_can_be_moved_as_documented(shop, tmp_path):
    command = re.search(r"`(cp -a .*?)`", GUIDE.read_text())[1]
    with StoreKind("log", max_memory="1MiB", path=str(tmp_path / "shop-keys")) as store:
        with sidecar_with(store, keyed_body(shop.port)) as sidecar:
            responses = {key: post(sidecar, key, body=key.encode() * 20_000) for key in "abcdefghijkl"}
            identity = store_page(sidecar)["identity"]
            sidecar.stop()
        subprocess.run(command, shell=True, cwd=tmp_path, check=True)
        store.keys["path"] = str(tmp_path / "new-keys")
        with sidecar_with(store, keyed_body(shop.port)) as sidecar:
            for key, first in responses.items():
                assert_replay(post(sidecar, key, body=key.encode() * 20_000), first)
            assert store_page(sidecar)["ok"] and store_page(sidecar)["identity"] == identity


@pytest.mark.slow
def test_a_stalled_disk_refuses_new_keys_and_lets_executed_requests_end(tmp_path):
    gate = Gate()
    with StoreKind("log") as store, endpoints(gate) as (shop,):
        disk = faulty_disk.FaultyDisk(store.directory, tmp_path)
        with sidecar_with(store, keyed_body(shop.port), environment=disk.preloaded()) as sidecar, \
                posted(sidecar, "executed") as executed:
            wait_until(lambda: gate.waiting)
            disk.hang_syncs()
            with posted(sidecar, "late") as late:
                wait_until(disk.delayed)
                gate.open()
                clock.advance(60)
                assert store_page(sidecar)["works"], "the whole process may have been frozen"
                clock.advance(5)
                problem_of(late.response(), 503, "store")
            first = executed.response()
            problem_of(post(sidecar, "new"), 503, "store")
            assert "is not responding within operation_timeout" in store_page(sidecar)["problem"]
            assert sidecar.admin(key_path("late")).status == 503
            assert b'idempotency_store_errors_total{store="keys"} 3' in sidecar.admin("/metrics").body

            disk.heal()
            wait_until(lambda: store_page(sidecar)["ok"] and store_page(sidecar)["in_flight"] == 0)
            assert_replay(post(sidecar, "executed"), first)
            assert (heads(shop), post(sidecar, "late").status, heads(shop)) == (1, 200, 2)
