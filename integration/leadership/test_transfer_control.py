"""Tests the parts of a transfer that exist only with a control plane: the members' status keys, and
partitions."""
import pytest

from harness import clock
from harness.control.coordination import key
from harness.leadership.backends import ETCD, OUTRIDER, on_backends
from harness.leadership.ledger_group import Group, SlowLedger, Writers, led_by, settle, shares
from harness.sidecar import wait_until

pytestmark = [pytest.mark.slow, on_backends(ETCD, OUTRIDER)]


@pytest.fixture(scope="module")
def group(control_plane):
    with Group(control_plane=control_plane, lease=3, hold="10s", kind=SlowLedger) as one:
        yield one


def test_a_deleted_status_is_written_again_and_an_idle_one_is_not(control_plane, group):
    leader = settle(group)[0]
    status = key(f"{group.keys}leadership/ledger/candidates/{leader.member}")
    assert control_plane.ok("/v3/kv/deleterange", status)["deleted"] == "1"

    def quiet():
        before = control_plane.ok("/v3/kv/range", status)
        clock.sleep(1.2)  # long enough for a renewal, which must not write anything
        after = control_plane.ok("/v3/kv/range", status)
        return "kvs" in before and before["header"]["revision"] == after["header"]["revision"]
    wait_until(quiet, 15, "a status, and no further write")


def test_a_failed_member_hands_over_its_partitions_unless_all_are_failed(control_plane):
    with Group(control_plane=control_plane, partitions=6, partition_by="header:X-Account",
               hold="10s") as parted:
        first, second, third = parted.sidecars
        wait_until(lambda: shares(parted.sidecars) == [2, 2, 2], 20, "even shares")
        with Writers(parted, pause=0.02) as writers:
            first.admin("/health/fail", "POST")
            second.admin("/health/fail", "POST")
            wait_until(lambda: len(led_by(third)) == 6, 20, "all partitions at one member")
            third.admin("/health/fail", "POST")
            count = len(writers.responses)
            wait_until(lambda: len(writers.responses) > count + 50)
            assert len(led_by(third)) == 6
            first.admin("/health/ok", "POST")
            wait_until(lambda: len(led_by(first)) == 6, 20, "all partitions at the member that is back")
        assert not writers.refused()
