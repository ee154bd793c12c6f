"""A node whose disk is far behind the others does not become the leader, and is not ready."""
import pytest

from harness.clock import DEADLINE
from harness.control.control_plane import ControlNode, ControlPlane
from harness.faults.faulty_disk import FaultyDisk
from harness.leadership.ledger_group import Group, append, settle
from harness.sidecar import wait_until

pytestmark = [pytest.mark.unsanitized, pytest.mark.slow]


class NodeOnFaultyDisk(ControlNode):
    def __init__(self, *arguments, **settings):
        super().__init__(*arguments, **settings)
        self.disk = FaultyDisk(self.data, self.directory)

    def command(self):
        return ["env", *(f"{name}={value}" for name, value in self.disk.preloaded().items()),
                *super().command()]


def await_readiness(node, status):
    wait_until(lambda: node.get("/ready")[0] == status, DEADLINE, f"{status} from /ready", 0.05)


@pytest.fixture
def control_plane():
    nodes = ControlPlane(kind=NodeOnFaultyDisk, election_timeout="1s")
    try:
        for node in nodes.start().nodes:
            await_readiness(node, 200)
        yield nodes
    finally:
        for node in nodes.nodes:
            node.disk.heal()
        nodes.stop()


@pytest.mark.parametrize("leads", [True, False])
def test_node_with_a_hung_disk_steps_down_until_it_catches_up(control_plane, leads):
    sick = control_plane.leader() if leads else control_plane.followers()[0]
    others = [node for node in control_plane.nodes if node is not sick]
    sick.disk.hang_syncs()
    others[0].put("a", "1")
    await_readiness(sick, 503)
    assert b"disk is far behind" in sick.get("/ready")[1]
    sick.wait_for_log("unready and is handing over" if leads else "unready; check the disk")
    control_plane.leader(among=others).put("a", "2")
    sick.disk.heal()
    await_readiness(sick, 200)
    assert sick.range("a") == {"a": "2"}


@pytest.mark.nightly
def test_a_group_gets_a_successor_while_the_disk_of_the_control_plane_leader_hangs(control_plane):
    with Group(control_plane=control_plane, hold="20s") as group:
        leader, *_ = settle(group)
        sick = control_plane.leader()
        sick.disk.hang_syncs()
        leader.kill()
        sick.wait_for_log("unready and is handing over")
        successor = group.leader(besides=[leader])
        assert append(successor, b"payment").status == 200
        sick.disk.heal()


def test_similarly_slow_disks_cause_no_election(control_plane):
    leader = control_plane.leader()
    term = leader.status()["raftTerm"]
    for node in control_plane.nodes:
        node.disk.delay_syncs(2.2 if node is leader else 1)
    for number in range(3):
        leader.put("a", str(number))
    assert leader.status()["raftTerm"] == term
    assert not any("far behind" in node.log(None) for node in control_plane.nodes)
