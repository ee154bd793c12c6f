"""Long-running tests of exactly-once routes: all interleavings, a million keys, and two benchmarks."""
import os
import pathlib
import subprocess
import sys

import pytest

from harness import clock, toml_table
from harness.built import PROGRAM
from harness.idempotency.key_schema import assert_one_booking_each
from harness.idempotency.keyed import fresh_key, post
from harness.idempotency.postgres import MISSING, PgBouncer, Postgres
from harness.leadership.ledger_group import Group, Ledger
from harness.sidecar import wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.skipif(bool(MISSING), reason=MISSING)]
BENCH = pathlib.Path(__file__).resolve().parents[2] / "bench"


@pytest.mark.parametrize("reports", [False, True])
@pytest.mark.parametrize("pooled", [False, True], ids=["direct", "pgbouncer"])
@pytest.mark.parametrize("exclusive", [False, True], ids=["same request", "uuid and changed request"])
def test_two_attempts_commit_once_in_every_interleaving(exclusive, pooled, reports):
    with Postgres() as postgres, PgBouncer(postgres) as pgbouncer:
        assert_one_booking_each(pgbouncer if pooled else postgres, reports, exclusive=exclusive)


def test_the_leaders_claim_reaches_its_service_through_any_member():
    class Marking(Ledger):
        def serve(self, exchange):
            if exchange.request.method == b"POST":
                postgres.sql("SELECT outrider.mark(%s)", exchange.request.one("outrider-claim").decode())
            super().serve(exchange)

    with Postgres() as postgres:
        group = Group(kind=Marking)
        for sidecar in group.sidecars:
            setting = 'idempotency = { store = "db", namespace = "ledger", on_unknown = "exactly-once" }\n'
            sidecar.body = (sidecar.body.replace("leader_guard", setting + "leader_guard")
                            + toml_table("[store.db]", {"kind": "postgres", "url": postgres.url()}))
        with group:
            group.leader()
            for sidecar in group.sidecars:
                key, forged = fresh_key(), [("Outrider-Claim", "forged")]
                wait_until(lambda: post(sidecar, key, fields=forged).status == 200, 20, "the payment")
                assert post(sidecar, key).one("idempotent-replayed") == b"true"
        assert len(group.written) == 3


def test_unknown_outcome_keys_are_found_among_a_million(report):
    with Postgres(shared_buffers="256MB") as postgres:
        postgres.sql("""
            INSERT INTO outrider.keys (token, generation, claimed, lease_end, attempt_end, key_window,
                expires, state, cause, id, fingerprint, operation, route, client_key, request_id)
            SELECT n, n, now(), now(), now(), '1 day', now() + '1 day',
                   CASE WHEN n % 2000 = 0 THEN 'unknown' ELSE 'done' END, 'aborted', id, id, id, 'payments',
                   ('key-' || n)::bytea, ''
            FROM generate_series(1, 1000000) n, sha256(int4send(n)) id""")
        began = clock.now()
        assert len(postgres.sql("SELECT id FROM outrider.list('unknown', NULL, NULL, 1000)")) == 500
        assert len(postgres.sql("SELECT id FROM outrider.list(NULL, 'key-7', NULL, 1000)")) == 1
        assert len(postgres.sql("SELECT id FROM outrider.list('done', NULL, NULL, 1000)")) > 990
        assert postgres.sql("SELECT outrider.count_unknown(), outrider.delete_expired(200)") == [(500, 0)]
        seconds = clock.now() - began
        report.append(f"three listings and a count among a million keys: {seconds:.2f} s")


@pytest.mark.parametrize("options", [[], ["--pgbouncer"]], ids=["direct", "pgbouncer"])
def test_retried_payments_are_committed_once_under_kills_and_freezes(options, report):
    result = subprocess.run([BENCH.parent / "scripts/soak", "revocations", *options],
                            env={**os.environ, "OUTRIDER_BIN": str(PROGRAM)},
                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    report.append(result.stdout)
    assert result.returncode == 0, result.stdout
    assert "10000 payments: 0 executed twice, 0 unknown, 0 missing" in result.stdout


@pytest.mark.needs("node", "gunicorn")
@pytest.mark.parametrize("scenario", ["orderly", "kills"])
@pytest.mark.parametrize("server", ["node", "gunicorn"])
def test_every_payment_ends_with_its_response_through_restarts_and_kills(server, scenario, report):
    rows = f"outrider {server} {scenario}"
    result = subprocess.run([sys.executable, BENCH / "exactly-once", "--program", PROGRAM, "--only", rows],
                            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    report.append(result.stdout)
    assert result.returncode == 0, result.stdout
