"""Elections with the shortest lease, and with slow disks. tests/sim/progress.h checks the time bounds."""
import pytest

from harness.faults import faulty_disk
from harness.leadership.backends import ETCD_NODE, MEMBERS, OUTRIDER_NODE, on_backends
from harness.leadership.ledger_group import Group, append, token_of
from harness.sidecar import wait_until

pytestmark = [pytest.mark.unsanitized, pytest.mark.realtime]


@on_backends(MEMBERS, ETCD_NODE, OUTRIDER_NODE)
def test_with_a_lease_of_one_second_a_dead_leader_is_replaced(control_plane):
    with Group(control_plane=control_plane, lease=1, hold="20s") as group:
        old = group.leader()
        old.kill()
        for sidecar in set(group.sidecars) - {old}:
            assert append(sidecar, sidecar.member.encode()).status == 200
        group.assert_writes_once_in_order()


@pytest.fixture
def slow_disks():
    """Yields a group whose disks became slow after its first election. Each sidecar has its `disk`."""
    group = Group(lease=4, hold="20s")
    for sidecar in group.sidecars:
        sidecar.disk = faulty_disk.FaultyDisk(sidecar.directory / "state", sidecar.directory)
        # Pass the variables through `env`. Each sidecar needs its own values, and the sidecars start in
        # parallel, so they cannot inherit them from this process.
        sidecar.prefix = ["env", *(f"{key}={value}" for key, value in sidecar.disk.preloaded().items())]
    with group:
        group.leader()
        for sidecar in group.sidecars:
            sidecar.disk.delay_syncs(0.4)
        yield group


def test_members_with_slow_disks_elect_a_leader(slow_disks):
    group = slow_disks
    old = group.leader()
    first = token_of(old)
    assert old.admin("/leader/ledger/transfer", "POST").status == 200
    wait_until(lambda: all(token_of(one) > first for one in group.sidecars) and group.leader(), 30)
    for sidecar in group.sidecars:
        assert append(sidecar, sidecar.member.encode()).status == 200
    assert sum(sidecar.disk.delayed() > 0 for sidecar in group.sidecars) >= 2
    group.assert_writes_once_in_order()
