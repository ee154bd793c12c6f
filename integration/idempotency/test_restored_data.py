"""Follows docs/unknown-outcomes.md, "Restore your service's data from a backup"."""
import contextlib
import os
import subprocess

import pytest

from harness import clock, toml_table
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.guide_text import Section
from harness.idempotency.keyed import (ALL_KINDS, StoreKind, assert_replay, keyed_body, look, post,
                                       sidecar_with)
from harness.idempotency.postgres import BIN, MISSING, Postgres, query
from harness.idempotency.postgres_store import sidecar_on
from harness.traffic.resilience import echo, endpoints

pytestmark = pytest.mark.needs("jq")
LIST, _, RELEASE = Section("unknown-outcomes", "Restore your service's data from a backup").commands
SHOP = toml_table("[node]", {"service": "shop"})
POLICIES = {
    "at-most-once": {},
    "webhook": {"idempotency": {"mode": "webhook"}},
    "unique-index": {"idempotency": {"on_unknown": "reexecute"}, "upstream_deduplicates": True},
}


def release_since(sidecar, backup_time, directory, shared=True):
    """Runs the page's commands against this sidecar."""
    wrapper = directory / "outrider"
    wrapper.write_text(f'#!/bin/sh\nexec "{PROGRAM}" "$@" --admin 127.0.0.1:{sidecar.admin_port}\n')
    wrapper.chmod(0o755)
    for command in LIST if shared else LIST.replace("--service shop", ""), RELEASE:
        subprocess.run(["bash", "-o", "pipefail", "-c", command], cwd=directory, check=True, timeout=DEADLINE,
                       env={"PATH": f"{directory}:{os.environ['PATH']}", "BACKUP_TIME": backup_time})


@pytest.mark.parametrize("kind, policy", [*((kind, "at-most-once") for kind in ALL_KINDS),
                                          ("log", "webhook"), ("log", "unique-index")])
def test_only_the_undone_requests_are_executed_again(kind, policy, tmp_path):
    with StoreKind(kind) as store, endpoints(echo) as (shop,):
        body = keyed_body(shop.port, **POLICIES[policy]) + (SHOP if store.shared else "")
        with sidecar_with(store, body) as sidecar:
            def replayed():
                return [key for key in ("kept", "undone") if post(sidecar, key).one("idempotent-replayed")]

            post(sidecar, "kept")
            clock.advance(2)
            post(sidecar, "undone")
            assert replayed() == ["kept", "undone"]

            release_since(sidecar, look(sidecar, "undone")["claimed"], tmp_path, store.shared)
            assert replayed() == ["kept"]
            assert len(shop.heads) == 3


@pytest.mark.skipif(bool(MISSING), reason=MISSING)
@pytest.mark.parametrize("with_keys", [True, False])
def test_an_exactly_once_route_follows_a_restore_only_if_it_includes_the_keys(with_keys, tmp_path):
    def pay(exchange):
        exchange.read_body()
        with contextlib.closing(server.connect(autocommit=False)) as db, db:
            query(db, "INSERT INTO payments VALUES (%s)", exchange.request.one("idempotency-key").decode())
            query(db, "SELECT outrider.mark(%s)", exchange.request.one("outrider-claim").decode())
        exchange.reply(status=201, body=b"paid")

    def payments():
        return [key for (key,) in server.sql("SELECT key FROM payments ORDER BY key")]

    with Postgres() as server, \
            sidecar_on(server.url(), pay, {"on_unknown": "exactly-once"}, routes=SHOP) as sidecar:
        server.sql("CREATE TABLE payments (key text)")
        url = server.url("postgres")
        kept = post(sidecar, "kept")
        dump = subprocess.check_output([f"{BIN}/pg_dump", "--format=custom", url,
                                        *([] if with_keys else ["--table=payments"])])
        clock.advance(2)
        undone = post(sidecar, "undone")
        subprocess.run([f"{BIN}/pg_restore", "--clean", "--single-transaction", "--dbname", url], input=dump,
                       check=True)

        if not with_keys:
            assert_replay(post(sidecar, "undone"), undone)
            assert payments() == ["kept"]
            release_since(sidecar, look(sidecar, "undone")["claimed"], tmp_path)
        assert_replay(post(sidecar, "kept"), kept)
        assert post(sidecar, "undone").status == 201
        assert payments() == ["kept", "undone"]
