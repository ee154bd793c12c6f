"""Each member has a PostgreSQL of its own, and one replica is cut off. No transfer may lose a row.

OUTRIDER_TRANSFERS sets the number of transfers. As an operator would, the test attaches each former primary
to the new one.
"""
import contextlib
import os

import psycopg2
import pytest

from harness.idempotency.postgres import MISSING, Postgres, standby_of
from harness.leadership.backends import MEMBERS, OUTRIDER_NODE, on_backends
from harness.leadership.ledger_group import Group, Ledger, Writers, append, ctl, settle
from harness.sidecar import wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.skipif(bool(MISSING), reason=MISSING)]
TRANSFERS = int(os.environ.get("OUTRIDER_TRANSFERS", "20"))


class Notes(Ledger):
    """Follows the three rules of docs/leader-election.md. `store` is its PostgreSQL."""
    store = None

    def append(self, token, body):
        # Before a promotion, the replica applies everything that it has received.
        self.store.sql("SELECT pg_advisory_xact_lock(1);"
                       "SELECT CASE WHEN pg_is_in_recovery() THEN pg_promote() END")
        # The lock makes rows commit in the order of their numbers.
        return self.store.sql("LOCK notes IN EXCLUSIVE MODE; INSERT INTO notes SELECT max(n) + 1, %s, %s "
                              "FROM notes HAVING max(token) <= %s RETURNING n", token, body, token)

    def serve(self, exchange):
        body = exchange.read_body()
        try:
            done = exchange.request.target == b"/healthz" or self.append(
                int(exchange.request.one("outrider-fencing-token")), body)
            position, = self.store.sql("SELECT token, n FROM notes ORDER BY n DESC LIMIT 1")
        except psycopg2.OperationalError:
            exchange.reply(503, body=b"")
            return
        exchange.reply(200 if done else 409, body=b"", fields=[(b"Outrider-Applied", b"%d.%d" % position)])


def bodies(store):
    return {body for body, in store.sql("SELECT body FROM notes")}


@on_backends(MEMBERS, OUTRIDER_NODE)
def test_transfers_lose_no_acknowledged_row(control_plane, backend):
    with contextlib.ExitStack() as stack:
        group = Group(control_plane=control_plane, kind=Notes, lease=5, hold="20s")
        primary = stack.enter_context(Postgres(schema=False))
        primary.sql("CREATE TABLE notes (n bigint PRIMARY KEY, token bigint, body bytea);"
                    "INSERT INTO notes VALUES (1, 1, '')")
        for sidecar in group.sidecars:
            sidecar.ledger.store = primary  # until the first leader is known
            sidecar.body = sidecar.body.replace('"200ms"', '"1s"')  # the check's interval and timeout
        stack.enter_context(group)
        leader, successor, stale = settle(group)
        for sidecar in successor, stale:
            sidecar.ledger.store = stack.enter_context(standby_of(primary))
        stale.ledger.store.sql("ALTER SYSTEM SET primary_conninfo = ''")
        stale.ledger.store.sql("SELECT pg_reload_conf()")
        wait_until(lambda: not stale.ledger.store.sql("SELECT 1 FROM pg_stat_wal_receiver"))

        with Writers(group, pause=0.02) as writers:
            for number in range(TRANSFERS):
                count = len(writers.acknowledged())
                wait_until(lambda: len(writers.acknowledged()) > count + 10, 30, "writes")
                assert settle(group)[0] is leader
                result = ctl(group.sidecars[number % 3], "transfer", "ledger")
                assert result.returncode == 0, result.stderr
                assert group.leader() is successor
                assert append(successor, b"promotes %d" % number).status == 200
                leader, successor = successor, leader
                former = successor.ledger.store
                successor.ledger.store = stack.enter_context(standby_of(leader.ledger.store))
                former.stop()
        lost = set(writers.acknowledged()) - bodies(leader.ledger.store)
        print(f"{backend.name}: {TRANSFERS} transfers, {len(writers.acknowledged())} rows acknowledged, "
              f"{len(lost)} lost, {len(writers.refused())} writes failed; "
              f"the cut-off replica has {len(bodies(stale.ledger.store)) - 1}")
        assert not lost and not writers.refused()
