"""No payment is executed twice while the master of a Redis store changes."""
import pathlib
import re

import pytest

from harness.idempotency.redis_servers import Cluster, Payers, cluster_failovers, sentinel_failovers

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]
GUIDE = pathlib.Path(__file__).parents[2] / "docs/redis.md"


def assert_each_executed_once(figures, report):
    report.append(str(figures))
    assert (figures["doubled"], figures["missing"]) == (0, 0), figures


def test_a_planned_sentinel_failover_causes_no_duplicate_execution(backend, report):
    assert_each_executed_once(sentinel_failovers(1, program=backend), report)


def test_documented_setting_survives_the_death_of_a_master(backend, report):
    wanted = int(re.search(r"Run two replicas, and set `wait_replicas = (\d)`", GUIDE.read_text())[1])
    assert_each_executed_once(sentinel_failovers(1, wanted, program=backend, kill=True), report)


def test_planned_shard_failovers_cause_no_duplicate_execution(backend, report):
    assert_each_executed_once(cluster_failovers(2, program=backend), report)


def test_the_new_master_is_found_while_the_only_seed_is_dead(backend, report):
    assert_each_executed_once(cluster_failovers(1, wait_replicas=1, program=backend, kill=True), report)


def test_slot_migrations_cause_no_duplicate_execution(backend, report):
    with Cluster(2, program=backend) as nodes, \
            Payers({"url": f"redis://{nodes.owner.address}", "prefix": "{keys}:"}) as payers:
        for _ in range(4):
            payers.wait_for_payments()
            (target,) = nodes.others
            nodes.begin_migration(target)
            keys = nodes.keys()
            for first in range(0, len(keys), 10):
                nodes.migrate(target, keys[first:first + 10])
            nodes.end_migration(target)
        payers.wait_for_payments()
        assert_each_executed_once(payers.settle(), report)
