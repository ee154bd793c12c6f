"""This version opens what each release since 0.3 has stored, except the Redis of 0.3, which it refuses.

Each release has an archive beside this file, which never changes afterwards. This command writes a new one:

  PYTHONPATH=integration python3 integration/formats/test_stored_formats.py 0.3

Keys expire, so the writer and the tests move the virtual clock to the same day.
"""
import pathlib
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile

import pytest

from harness import clock, free_port, postgres
from harness.clock import DEADLINE
from harness.keyed import StoreKind, keyed_body, listed, post, problem_of, sidecar_with
from harness.quorum import ControlNode, Quorum, ctl_at, text
from harness.resilience import closes, endpoints, heads, status
from harness.sidecar import Sidecar, wait_until

HERE = pathlib.Path(__file__).parent
RELEASES = ["0.3"]
STORES = ("log", "redis", "postgres")
WRITTEN_AT = 4102444800  # 1 January 2100
RECEIPT = b"receipt \x00\xff" * 100
LEASE = "7"
KEYS = {"in the snapshot": "109", "leased": "x", "in the log": "y"}


def pay(sidecar, key, user="ann", **request):
    return post(sidecar, key, fields=[("Authorization", f"Bearer {user}")], **request)


# ---- the tests


@pytest.fixture(scope="module", autouse=True)
def an_hour_later():
    clock.advance(WRITTEN_AT + 3600 - clock.wall())


@pytest.fixture(params=RELEASES)
def stored(request, tmp_path):
    subprocess.run(["tar", "-xmof", HERE / f"{request.param}.tar.gz", "-C", tmp_path], check=True)
    return tmp_path


def load(store, dump):
    if store.redis:
        subprocess.run(["redis-cli", "-p", str(store.redis.port), "--pipe"], input=dump.read_bytes(),
                       check=True)
    elif store.postgres:
        store.postgres.sql("DROP SCHEMA outrider CASCADE")
        store.postgres.sql(dump.read_text())
        store.postgres.apply_schema()  # as in an upgrade
    else:
        shutil.copytree(dump, store.directory, dirs_exist_ok=True)


@pytest.mark.parametrize("stored", ["0.3"], indirect=True)
def test_a_redis_with_live_keys_of_0_3_is_refused_until_they_are_given_up(stored):
    with StoreKind("redis") as store, endpoints(status(200)) as (app,):
        load(store, stored / "redis")
        entries = store.redis.ask("DBSIZE")
        with Sidecar(keyed_body(app.port) + store.table()) as sidecar:
            sidecar.wait_for_log("the keys live at least until 2100-01-0")
            for key in "done", "cut", "new":
                problem_of(pay(sidecar, key), 503, "store")
            assert (heads(app), store.redis.ask("DBSIZE")) == (0, entries)
            store.redis.ask("DEL", "outrider:v2:generation")
            assert pay(sidecar, "new").status == 200
        assert store.redis.ask("GET", "outrider:generation").startswith(b"-WRONGTYPE"), "0.3 claims no more"


@pytest.mark.parametrize("stored, kind", [(release, kind) for release in RELEASES for kind in STORES
                                          if (release, kind) != ("0.3", "redis")], indirect=["stored"])
def test_stored_keys_still_protect_their_requests(stored, kind):
    with StoreKind(kind) as store, endpoints(status(200)) as (app,):
        load(store, stored / kind)
        with sidecar_with(store, keyed_body(app.port)) as sidecar:
            replay = pay(sidecar, "done")
            assert (replay.status, replay.one("location"), replay.body) == (201, b"/payments/1", RECEIPT)
            assert pay(sidecar, "done", body=b"amount=2").status == 422
            problem_of(pay(sidecar, "done", user="bob"), 409, "other-credentials")
            problem_of(pay(sidecar, "cut"), 409, "unknown")
            assert [entry["key"] for entry in listed(sidecar, "--state", "unknown")] == ["cut"]
            assert (pay(sidecar, "new").status, heads(app)) == (200, 1)


@pytest.mark.parametrize("source", ["data", "backup"])
def test_a_quorum_has_its_stored_keys_and_leases(stored, source):
    peers = {"core-0": (stored / "quorum-address").read_text()}
    node = ControlNode("core-0", free_port(), free_port(), peers)
    if source == "data":
        shutil.copytree(stored / "quorum", node.data)
    else:
        node.restore(stored / "quorum-backup", 1000)
    with node:
        assert node.range("a", range_end=text("z")) == KEYS
        if source == "data":
            assert node.range("in the snapshot", revision=3) == {"in the snapshot": "0"}
        node.call("/lease/revoke", {"ID": LEASE})
        assert node.range("leased") == {}


# ---- the writer


def save(store, dump):
    """Both servers' dumps are plain commands, which their older versions read too."""
    if store.redis:
        store.redis.ask("CONFIG", "SET", "aof-use-rdb-preamble", "no")
        store.redis.ask("BGREWRITEAOF")
        folder = pathlib.Path(store.redis.directory)
        shutil.copy(wait_until(lambda: next(folder.rglob("*.base.aof"), None), DEADLINE, "the dump"), dump)
    elif store.postgres:
        sql = subprocess.check_output([f"{postgres.BIN}/pg_dump", "--column-inserts",
                                       store.postgres.url("postgres")], text=True)
        dump.write_text(re.sub(r"^(\\|SET transaction_timeout).*\n", "", sql, flags=re.M))
    else:
        shutil.copytree(store.directory, dump)


def write_keys(kind, folder):
    scripts = iter([status(201, RECEIPT, [(b"Location", b"/payments/1")]), closes])
    with StoreKind(kind) as store, endpoints(lambda exchange: next(scripts)(exchange)) as (app,):
        with sidecar_with(store, keyed_body(app.port)) as sidecar:
            assert (pay(sidecar, "done").status, pay(sidecar, "cut").status) == (201, 502)
            sidecar.stop()
        save(store, folder / kind)


def write_quorum(folder):
    """A second node makes the first one write its file `peers`, and a change of members."""
    quorum = Quorum(2, snapshot_entries=100).start()
    node, other = quorum.nodes
    node.call("/lease/grant", {"ID": LEASE, "TTL": 86400})
    node.put("leased", "x", lease=LEASE)
    assert ctl_at([node], "member", "remove", other.node_name).returncode == 0
    other.kill()
    session = node.call("/session/open")["session"]
    for number in range(110):
        node.call("/kv/put", {"key": text("in the snapshot"), "value": text(str(number))},
                  session=(session, number + 1))
    node.wait_for_log("saved a snapshot")
    node.put("deleted", "z")
    node.call("/kv/txn", {"success": [{"request_put": {"key": text("in the log"), "value": text("y")}},
                                      {"request_delete_range": {"key": text("deleted")}}]})
    assert ctl_at([node], "snapshot", "save", folder / "quorum-backup").returncode == 0
    node.stop_keeping_data()
    shutil.copytree(node.data, folder / "quorum")
    (folder / "quorum-address").write_text(quorum.peers[node.node_name])
    quorum.stop()


def write(release):
    with tempfile.TemporaryDirectory() as folder, clock.virtual():
        clock.advance(WRITTEN_AT - clock.wall())
        for kind in STORES:
            write_keys(kind, pathlib.Path(folder))
        write_quorum(pathlib.Path(folder))
        with tarfile.open(HERE / f"{release}.tar.gz", "x:gz") as archive:
            archive.add(folder, ".")


if __name__ == "__main__":
    write(sys.argv[1])
