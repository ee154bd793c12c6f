"""The tests of test_positions.py with outrider's quorum, where each change of a status is a write."""
import pytest

from harness.coordination import OutriderCluster, key
from harness.ledger_group import Group, Writers, settle
from harness.sidecar import wait_until
from test_positions import (  # noqa: F401 pytest runs them with the quorum below
    group,
    test_a_leader_with_old_data_hands_over_to_the_replica_that_has_all,
    test_an_orderly_change_needs_a_member_with_the_last_write,
    test_stale_members_lead_only_by_force,
    test_the_most_advanced_member_follows_a_leader_that_is_gone,
)

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module", autouse=True)
def quorum():
    with OutriderCluster(1) as cluster:
        Group.quorum = cluster
        yield cluster
        Group.quorum = None


def test_writes_to_the_application_cost_the_quorum_no_write(quorum, group):  # noqa: F811
    def revision():
        return quorum.ok("/v3/kv/range", key("any"))["header"]["revision"]

    def quiet():
        before, count = revision(), len(writers.acknowledged())
        wait_until(lambda: len(writers.acknowledged()) > count + 100, 30)
        return revision() == before

    settle(group)
    with Writers(group, pause=0.03) as writers:
        wait_until(quiet, 30, "a hundred writes without a write to the quorum")
