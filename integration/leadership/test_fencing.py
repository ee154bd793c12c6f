"""Tests the fencing statements of docs/fencing.md on a real PostgreSQL, and changing the
secret in a rolling update."""
import concurrent.futures
import contextlib
import json
import pathlib
import re
import signal

import pytest

from harness.clock import DEADLINE
from harness.idempotency import postgres
from harness.leadership.backends import MEMBERS, OUTRIDER_NODE, on_backends
from harness.leadership.ledger_group import SECRET, Group, Writers, append
from harness.sidecar import wait_until

pytestmark = pytest.mark.slow

PAGE = pathlib.Path(__file__).parents[2] / "docs/fencing.md"


@pytest.mark.realtime
@pytest.mark.skipif(bool(postgres.MISSING), reason=postgres.MISSING)
def test_one_leaders_transactions_run_in_parallel_and_an_older_leader_is_refused():
    announce, check = re.findall(r"```sql\n(.*?)```", PAGE.read_text(), re.S)

    def leads(connection, token):
        server.sql(announce.replace("$1", str(token)))
        return bool(postgres.query(connection, check.replace("$1", str(token))))

    with postgres.Postgres(schema=False) as server, contextlib.ExitStack() as stack:
        server.sql("CREATE TABLE leader AS SELECT 7::bigint AS token")
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor())
        newer, first, second = (stack.enter_context(contextlib.closing(server.connect(autocommit=False)))
                                for _ in range(3))

        def blocked(connection, token):
            result = pool.submit(leads, connection, token)
            wait_until(lambda: server.sql("SELECT 1 FROM pg_locks WHERE NOT granted"), what="a lock wait")
            return result

        postgres.query(second, "SET LOCAL lock_timeout = '1s'")
        assert leads(first, 7) and leads(second, 7)
        takeover = blocked(newer, 8)
        # The second transaction stays open, as if its machine had vanished.
        first.commit()
        assert takeover.result(DEADLINE)
        postgres.query(first, "SET LOCAL lock_timeout = '1s'")
        assert not leads(first, 7) and leads(first, 8)


@on_backends(MEMBERS, OUTRIDER_NODE)
def test_the_secret_changes_in_two_rolling_updates(control_plane):
    secrets = [json.dumps(value) for value in (SECRET, [SECRET[::-1], SECRET], SECRET[::-1])]
    with Group(control_plane=control_plane, hold="20s") as group:
        with Writers(group, pause=0.02) as writers:
            for old, new in zip(secrets, secrets[1:]):
                for sidecar in group.sidecars:
                    sidecar.signal(signal.SIGTERM)
                    assert sidecar.wait() == 0
                    assert "cannot decrypt" not in sidecar.log() and "Outrider-Member" not in sidecar.log()
                    sidecar.body = sidecar.body.replace(old, new)
                    group.start(sidecar)
                    assert [append(one, f"{new} {sidecar.member} {one.member}".encode()).status
                            for one in group.sidecars] == [200] * 3
        group.assert_writes_once_in_order(writers.acknowledged())
