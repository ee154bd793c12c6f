"""Runs `outrider check` against real sidecars on a real PostgreSQL. A script stands in for kubectl."""
import json
import os
import subprocess

import pytest

from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.idempotency.keyed import post, store_page
from harness.idempotency.postgres import BIN, MISSING, PgBouncer, Postgres, standby_of
from harness.idempotency.postgres_store import assert_works, sidecar_on
from harness.sidecar import run, wait_until

pytestmark = [pytest.mark.realtime, pytest.mark.skipif(bool(MISSING), reason=MISSING)]

# A pod's name is the port of its admin endpoint.
KUBECTL = f"""#!/bin/sh
if [ "$1" = exec ]; then exec "{PROGRAM}" top --json --admin "127.0.0.1:$2"; fi
cat "$(dirname "$0")/$(basename "$2")"
"""


@pytest.fixture
def findings(tmp_path):
    def check(*sidecars):
        spec, labels = {"containers": [{"name": "outrider"}]}, {"app": "shop"}
        pods = [{"metadata": {"name": str(one.admin_port), "labels": labels}, "spec": spec,
                 "status": {"conditions": [{"type": "Ready", "status": "True"}]}} for one in sidecars]
        shop = {"kind": "Deployment", "metadata": {"name": "shop"},
                "spec": {"selector": {"matchLabels": labels}, "template": {"spec": spec}}}
        for name, content in {"shop": shop, "pods": {"items": pods}, "services": {"items": []}}.items():
            (tmp_path / name).write_text(json.dumps(content))
        done = run("check", "deployment/shop", "--json", timeout=DEADLINE + 20,
                   env={**os.environ, "PATH": f"{tmp_path}:{os.environ['PATH']}"})
        found = json.loads(done.stdout)["findings"]
        assert done.returncode == int(bool(found))
        return {one["check"]: one["what"] for one in found}

    (tmp_path / "kubectl").write_text(KUBECTL)
    (tmp_path / "kubectl").chmod(0o755)
    return check


def test_missing_marks_are_a_finding_and_risks_are_not(findings):
    with Postgres(fsync="off") as server, \
            sidecar_on(server.url(), idempotency={"on_unknown": "exactly-once"}) as sidecar:
        assert findings(sidecar) == {}
        post(sidecar, "forgotten")
        wait_until(lambda: b"exactly_once_mark_missing all" in sidecar.admin("/overview").body, interval=0.1)
        assert "without outrider.mark()" in findings(sidecar)["alert"]


def test_a_restored_dump_is_another_store(findings):
    with Postgres() as origin, Postgres(schema=False) as other:
        origin.sql("CREATE DATABASE restored")
        dump = subprocess.check_output([f"{BIN}/pg_dump", origin.url("postgres")])
        for url in origin.url("postgres", database="restored"), other.url("postgres"):
            subprocess.run([f"{BIN}/psql", "-q", "-v", "ON_ERROR_STOP=1", url], input=dump, check=True)
        with sidecar_on(origin.url()) as first, sidecar_on(origin.url(database="restored")) as beside, \
                sidecar_on(other.url()) as elsewhere:
            finding = findings(first, beside, elsewhere)["store"]
            assert "different copies" in finding and finding.count("server started") == 3


@pytest.mark.needs("pgbouncer")
def test_a_pooler_and_a_restart_leave_one_database(findings):
    with Postgres() as server, PgBouncer(server) as pooler, sidecar_on(pooler.url()) as earlier:
        assert findings(earlier) == {}
        server.kill()
        server.start()
        with sidecar_on(server.url()) as later:
            assert findings(earlier, later) == {}


def test_a_failover_leaves_one_database(findings):
    with Postgres() as primary, standby_of(primary) as standby, \
            sidecar_on(primary.url().replace("/shop", f",127.0.0.1:{standby.port}/shop")) as earlier:
        assert_works(earlier)
        started = store_page(earlier)["server_started"]
        primary.kill()
        standby.sql("SELECT pg_promote()")
        with sidecar_on(standby.url()) as later:
            assert findings(earlier, later) == {}
            assert store_page(earlier)["server_started"] != started
