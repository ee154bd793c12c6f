"""Tests the client of the PostgreSQL store while its server freezes, crashes, fails over or runs out of
disk."""
import concurrent.futures
import contextlib
import os
import shutil
import signal
import socket
import subprocess

import pytest

from harness.clock import DEADLINE
from harness.idempotency.keyed import assert_replay, fresh_key, post, posted, problem_of, store_page
from harness.idempotency.postgres import MISSING, PASSWORD, PgBouncer, Postgres, query, standby_of
from harness.idempotency.postgres_store import (IS_CLAIM, SESSIONS, assert_refuses, assert_works, rows_of,
                                                sidecar_on)
from harness.protocols import pki
from harness.sidecar import namespace_or_skip, wait_until
from harness.traffic.resilience import Gate

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.skipif(bool(MISSING), reason=MISSING)]


@pytest.fixture
def server():
    with Postgres() as one:
        yield one


def url_of(*servers):
    return f"postgres://sidecar:{PASSWORD}@" + ",".join(f"127.0.0.1:{one.port}" for one in servers) + "/shop"


@pytest.mark.parametrize("pooled", [False, True], ids=["direct", "pgbouncer"])
def test_a_frozen_server_refuses_requests_and_keeps_no_claim_of_theirs(server, pooled):
    with contextlib.ExitStack() as stack:
        way = stack.enter_context(PgBouncer(server)) if pooled else server
        sidecar = stack.enter_context(sidecar_on(way.url(), operation_timeout="1s"))
        assert_works(sidecar)
        server.freeze()
        key = fresh_key()
        assert_refuses(sidecar, "did not respond within operation_timeout", key)
        assert sidecar.get("/plain").status == 200
        server.thaw()
        assert_works(sidecar, key)


def test_a_frozen_process_cannot_commit_a_claim_after_its_release(server):
    """Freezes the PostgreSQL process behind the worker's only connection. A later successful payment then
    shows that the worker has replaced that connection."""
    with sidecar_on(server.url(), operation_timeout="1s", store={"max_connections": 2}) as sidecar:
        assert_works(sidecar)
        (pid,), = server.sql(f"SELECT pid {SESSIONS} AND {IS_CLAIM}")
        os.kill(pid, signal.SIGSTOP)
        key = fresh_key()
        problem_of(post(sidecar, key), 503, "store")
        # On the new connection, the sidecar releases `key` before it claims the key of this payment.
        assert_works(sidecar)
        os.kill(pid, signal.SIGCONT)
        wait_until(lambda: not server.sql(f"SELECT 1 {SESSIONS} AND pid = {pid}"), DEADLINE, "its exit")
        assert rows_of(server, key) == []


def test_other_keys_pass_a_frozen_process_but_the_release_of_its_claim_does_not(server):
    with sidecar_on(server.url(), operation_timeout="3s") as sidecar:
        assert_works(sidecar)
        (pid,), = server.sql(f"SELECT pid {SESSIONS} AND {IS_CLAIM}")
        os.kill(pid, signal.SIGSTOP)
        key = fresh_key()
        problem_of(post(sidecar, key), 503, "store")
        assert post(sidecar, fresh_key()).status == 200
        os.kill(pid, signal.SIGCONT)
        assert_works(sidecar, key)


@pytest.mark.parametrize("limit", [2, 4])
def test_a_locked_table_does_not_pile_up_connections(server, limit):
    with sidecar_on(server.url(), operation_timeout="300ms", store={"max_connections": limit}) as sidecar:
        assert_works(sidecar)
        with contextlib.closing(server.connect(autocommit=False)) as locker:
            query(locker, "LOCK outrider.keys")
            for _ in range(20):
                problem_of(post(sidecar, fresh_key()), 503, "store")
            wait_until(lambda: 2 <= len(server.sql(f"SELECT 1 {SESSIONS}")) <= limit, DEADLINE, "the limit")
        assert_works(sidecar)


@pytest.mark.parametrize("pooled", [False, True], ids=["direct", "pgbouncer"])
def test_an_absent_synchronous_standby_is_named_and_piles_up_no_processes(pooled):
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(Postgres(synchronous_standby_names="*", synchronous_commit="local"))
        server.sql("ALTER ROLE sidecar SET synchronous_commit = on")
        way = stack.enter_context(PgBouncer(server)) if pooled else server
        sidecar = stack.enter_context(sidecar_on(way.url(), operation_timeout="1s"))
        hung = f"SELECT 1 {SESSIONS} AND wait_event = 'SyncRep'"
        wait_until(lambda: post(sidecar, fresh_key()).status == 503 and server.sql(hung), DEADLINE,
                   "a commit")
        for _ in range(5):
            assert_refuses(sidecar, "is waiting for a synchronous standby")
        assert len(server.sql(hung)) == 1
        assert not sidecar.app.heads, "only the primary has the claim"
        with standby_of(server):
            assert_works(sidecar)


def test_a_full_queue_is_named_and_loses_no_outcome(server):
    """One response is in the blocked batch, eight fill the queue, and the last one does not fit."""
    gate = Gate(lambda exchange: exchange.reply(body=os.urandom(8 << 20)))
    keys = [fresh_key() for _ in range(10)]
    with sidecar_on(server.url(), gate, {"max_response": "9MiB"}, store={"max_connections": 2}) as sidecar, \
            contextlib.ExitStack() as stack:
        clients = [stack.enter_context(posted(sidecar, key)) for key in keys]
        wait_until(lambda: gate.waiting == len(keys), DEADLINE, "the requests")
        with contextlib.closing(server.connect(autocommit=False)) as locker:
            query(locker, "LOCK outrider.keys")
            gate.open()
            wait_until(lambda: "too many statements are waiting" in sidecar.log(None), DEADLINE,
                       "a full queue", 0.05)
        assert {client.response().status for client in clients} == {200}
        done = "SELECT count(*) FROM outrider.keys WHERE status = 200"
        wait_until(lambda: server.sql(done) == [(len(keys),)], DEADLINE, "the outcomes", 0.05)


def test_a_response_from_during_a_crash_is_stored_after_the_restart():
    gate = Gate()
    # Without fsync, the server may have lost the service's writes, and the outcome would be unknown.
    with Postgres(fsync="on") as server, sidecar_on(server.url(), gate) as sidecar, \
            concurrent.futures.ThreadPoolExecutor() as pool:
        key = fresh_key()
        pending = pool.submit(post, sidecar, key)
        wait_until(lambda: gate.waiting, DEADLINE, "the request")
        server.kill()
        assert_refuses(sidecar, "PostgreSQL")
        gate.open()
        server.start()
        assert pending.result().status == 200
        assert_works(sidecar)
        assert_replay(post(sidecar, key), pending.result())


@pytest.mark.parametrize("parameters", ["", "?target_session_attrs=any"])
def test_a_standby_is_named_and_used_once_it_is_promoted(server, parameters):
    with standby_of(server) as standby, sidecar_on(standby.url() + parameters) as sidecar:
        assert_refuses(sidecar, "put the primary in the store's url")
        standby.sql("SELECT pg_promote()")
        assert_works(sidecar)


@pytest.mark.parametrize("fault", ["kill", "freeze"])
def test_with_several_hosts_the_store_follows_a_failover(server, fault):
    with standby_of(server) as standby, standby_of(server) as other, \
            sidecar_on(url_of(other, server, standby), operation_timeout="1s") as sidecar:
        key = fresh_key()
        assert_works(sidecar, key)
        wait_until(lambda: rows_of(standby, key) == [("done",)], DEADLINE, "replication")
        getattr(server, fault)()
        standby.sql("SELECT pg_promote()")
        wait_until(lambda: post(sidecar, key).one("idempotent-replayed"), DEADLINE, "a replay", 0.1)
        assert len(sidecar.app.heads) == 1
        server.kill()
        assert_works(sidecar)


def test_a_response_larger_than_the_sockets_buffers_is_stored_and_replayed(server):
    with sidecar_on(server.url(), idempotency={"max_request": "8MiB", "max_response": "8MiB"}) as sidecar:
        key, body = fresh_key(), os.urandom(6 << 20)
        first = post(sidecar, key, body=body)
        assert first.body == body
        assert_replay(post(sidecar, key, body=body), first)


def test_tls_verifies_the_server_and_carries_large_responses():
    server = Postgres(ssl="on")
    for setting, file in ("ssl_cert_file", pki.LEDGER.certificate), ("ssl_key_file", pki.LEDGER.key):
        copy = server.settings[setting] = shutil.copy(file, server.directory)
        os.chmod(copy, 0o600)
        os.chown(copy, server.directory.stat().st_uid, -1)
    with server:
        url = f"{server.url()}?sslmode=verify-full&sslrootcert="
        with sidecar_on(url + str(pki.UNTRUSTED.ca)) as sidecar:
            assert_refuses(sidecar, "certificate verify failed")
        with sidecar_on(url + str(pki.ROOT.ca), idempotency={"max_response": "1MiB"}) as sidecar:
            for size in *range(1000, 70_000, 3000), 900_000:
                key, body = fresh_key(), os.urandom(size)
                first = post(sidecar, key, body=body)
                assert_replay(post(sidecar, key, body=body), first)
            encrypted = server.sql(f"SELECT ssl FROM pg_stat_ssl WHERE pid IN (SELECT pid {SESSIONS})")
            assert set(encrypted) == {(True,)}


def test_a_full_disk_refuses_new_keys_and_still_replays():
    with contextlib.closing(namespace_or_skip()) as namespace:
        server = Postgres()
        enter = ["nsenter", "-t", str(namespace.child.pid), "-m"]
        disk = server.directory / "small"
        disk.mkdir()
        options = f"size=256k,uid={server.directory.stat().st_uid}"
        subprocess.run([*enter, "mount", "-t", "tmpfs", "-o", options, "small", str(disk)], check=True)
        server.unprivileged = [*enter, *server.unprivileged]
        with server, sidecar_on(server.url()) as sidecar:
            server.sql(f"CREATE TABLESPACE small LOCATION '{disk}'")
            server.sql("ALTER TABLE outrider.keys SET TABLESPACE small")
            first = post(sidecar, "first")
            subprocess.run([*enter, "dd", "if=/dev/zero", f"of={disk}/filler"], stderr=subprocess.DEVNULL)
            keys = []

            def refused():
                keys.append(fresh_key())
                return post(sidecar, keys[-1]).status == 503

            wait_until(refused, DEADLINE, "a full disk")
            assert_replay(post(sidecar, "first"), first)
            assert "has a full disk" in store_page(sidecar)["problem"]
            wait_until(lambda: "has a full disk" in sidecar.log(None), DEADLINE, "the log line")
            subprocess.run([*enter, "rm", f"{disk}/filler"], check=True)
            assert_works(sidecar, keys.pop())
            assert {post(sidecar, key).one("idempotent-replayed") for key in keys} == {b"true"}
            assert len(sidecar.app.heads) == len(keys) + 2


def test_a_lookup_that_hangs_delays_neither_other_requests_nor_the_exit(tmp_path):
    (tmp_path / "resolv.conf").write_text("nameserver 127.0.0.1\noptions timeout:30 attempts:5\n")
    namespace = namespace_or_skip(files={"/etc/resolv.conf": tmp_path / "resolv.conf"})
    with contextlib.closing(namespace), namespace.entered(), socket.socket(type=socket.SOCK_DGRAM) as silent:
        silent.bind(("127.0.0.1", 53))
        with sidecar_on("postgres://db.test/shop", prefix=namespace.prefix) as sidecar:
            assert_refuses(sidecar, "no connection within connect_timeout")
            assert sidecar.get("/plain").status == 200
