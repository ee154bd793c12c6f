"""Tests /ready on a control-plane node (docs/control-plane.md, "Node readiness")."""
import contextlib

import pytest

from harness import free_port
from harness.clock import DEADLINE
from harness.control.control_plane import ControlNode, text
from harness.control.control_torture import RelayedControlPlane
from harness.sidecar import wait_until

pytestmark = pytest.mark.slow


@pytest.fixture
def control_plane():
    running = RelayedControlPlane(3)
    with contextlib.closing(running.relay):
        try:
            yield running
        finally:
            running.stop(check=False)


def reason(node):
    status, body = node.get("/ready", DEADLINE)
    assert (status == 200) == (body == b"ready\n")
    return body.decode().strip()


def await_ready(*nodes):
    for node in nodes:
        wait_until(lambda n=node: reason(n) == "ready", DEADLINE, f"{node.node_name} being ready", 0.02)


def kill(node):
    node.child.kill()
    node.child.wait(DEADLINE)


@pytest.mark.parametrize("cut", ["outbound", "inbound"])
def test_a_started_node_waits_for_a_voter_that_the_leader_hears(control_plane, cut):
    await_ready(*control_plane.start().nodes)
    started, other = control_plane.followers()
    started.stop_keeping_data()
    names = [started.node_name, other.node_name]
    control_plane.relay.hold(*(names if cut == "outbound" else reversed(names)))
    started.start()

    def waits():
        said = reason(started)
        assert said != "ready"
        return f"waiting for a connection with {other.node_name}, which" in said

    wait_until(waits, DEADLINE, "the reason", 0.02)
    # One direction still works, so one of the two nodes sees an open connection. The started node must stay
    # unready the whole time, until the handshake on that connection has failed.
    wait_until(lambda: waits() and "no response" in started.log(None), DEADLINE, "a failed handshake", 0.02)
    started.put("it", "serves all the same")
    assert reason(other) == "ready"
    control_plane.relay.heal()
    await_ready(started)


def test_a_dead_voter_delays_neither_a_new_cluster_nor_a_learner_nor_a_restart(control_plane):
    first, second, _ = control_plane.nodes
    await_ready(first.start(), second.start())
    port = free_port()
    control_plane.leader([first, second]).call("/cluster/member/add",
                                               {"peerURLs": [f"http://127.0.0.1:{port}"], "isLearner": True})
    learner = ControlNode("core-3", free_port(), port, {**control_plane.peers, "core-3": f"127.0.0.1:{port}"},
                          join=True)
    control_plane.nodes.append(learner)
    await_ready(learner.start())
    second.stop_keeping_data()
    await_ready(second.start())


def test_a_ready_node_has_every_write_from_before_its_start(control_plane):
    late = control_plane.start().followers()[0]
    late.stop_keeping_data()
    for index in range(20):
        control_plane.leader().put(f"k{index:02}", "x" * 500_000)
    control_plane.relay.delay(50)
    await_ready(late.start())
    assert len(late.range("k", range_end=text("l"), serializable=True, keys_only=True)) == 20


def test_only_the_loss_of_the_majority_makes_a_node_unready(control_plane):
    await_ready(*control_plane.start().nodes)
    survivors = control_plane.followers()
    term = int(survivors[0].status()["raftTerm"])
    kill(control_plane.leader())

    def elected():
        assert [reason(node) for node in survivors] == ["ready", "ready"]
        return all(status.get("leader") and int(status["raftTerm"]) > term
                   for status in map(ControlNode.status, survivors))

    wait_until(elected, DEADLINE, "a new leader")
    kill(survivors[1])
    wait_until(lambda: reason(survivors[0]) == "no leader is known", DEADLINE, "the loss of the majority")
    await_ready(survivors[1].start(), survivors[0])
