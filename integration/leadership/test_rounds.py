"""Elections with the shortest lease, and with slow disks. tests/sim/progress.h checks the time bounds."""
import pytest

from harness import clock, faulty_disk
from harness.ledger_group import Group, post
from harness.rounds import backend, token
from harness.sidecar import wait_until
from harness.tiers import QUORUMS

pytestmark = [pytest.mark.unsanitized, pytest.mark.realtime]


@pytest.mark.parametrize("name", ["members", *QUORUMS])
def test_with_a_lease_of_one_second_a_dead_leader_is_replaced(name):
    with backend(name), Group(lease=1, hold="20s") as group:
        old = group.leader()
        old.kill()
        for sidecar in set(group.sidecars) - {old}:
            assert post(sidecar, sidecar.member.encode()).status == 200
        group.check()


def test_members_with_slow_disks_elect_a_leader():
    group = Group(lease=4, hold="20s")
    disks = [faulty_disk.FaultyDisk(one.directory / "state", one.directory) for one in group.sidecars]
    for sidecar, disk in zip(group.sidecars, disks):
        variables = {"LD_PRELOAD": clock.preload(faulty_disk.library()), **disk.environment()}
        sidecar.prefix = ["env", *(f"{key}={value}" for key, value in variables.items())]
    with group:
        old = group.leader()
        first = token(old)
        for disk in disks:
            disk.delay_syncs(0.4)
        assert old.admin("/leader/ledger/transfer", "POST").status == 200
        wait_until(lambda: all(token(one) > first for one in group.sidecars) and group.leader(), 30)
        for sidecar in group.sidecars:
            assert post(sidecar, sidecar.member.encode()).status == 200
        assert sum(disk.delayed() > 0 for disk in disks) >= 2
        group.check()
