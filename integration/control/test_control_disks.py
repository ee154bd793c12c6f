"""Nodes of the control plane that have lost their data: the other nodes detect this, and do not accept them
as the same members."""
import os
import shutil

import pytest

from harness import free_port
from harness.control.control_plane import ControlNode, ControlPlane
from harness.sidecar import run, wait_until

pytestmark = [pytest.mark.unsanitized, pytest.mark.slow]


@pytest.fixture
def control_plane():
    founded = ControlPlane()
    try:
        yield founded
    finally:
        founded.stop()


def empty(node):
    """Kills the node and wipes its data, as if its disk had been replaced."""
    node.kill()
    shutil.rmtree(node.data)
    node.data.mkdir()


def refused(node, code=3):
    """Starts the node, expects it to exit with `code`, and returns what it logged."""
    before = len(node.log(None))
    try:
        node.start()
    except RuntimeError as early:
        assert f"ended with {code} at its start" in str(early)
    else:
        assert node.wait() == code
        node._forget()
    return node.log(None)[before:]


def identities(node):
    return {member.get("name"): member["ID"] for member in node.call("/cluster/member/list")["members"]}


def voters(node):
    members = node.call("/cluster/member/list")["members"]
    return {member.get("name") for member in members if not member.get("isLearner")}


def restart(node):
    node.stop_keeping_data()
    node.start()


def caught_up(node, through):
    through.put("caught up?", node.node_name)
    wait_until(lambda: node.range("caught up?", serializable=True) == {"caught up?": node.node_name}, 30,
               f"{node.node_name} to catch up")


@pytest.mark.parametrize("peers", ["went on", "were restarted"])
def test_a_wiped_initial_member_cannot_rejoin(control_plane, peers):
    """A wiped member could vote twice in one term, and has lost the entries that it acknowledged."""
    control_plane.start()
    control_plane.nodes[0].put("kept", "1")
    lost = control_plane.followers()[0]
    identity = identities(lost)[lost.node_name]
    others = [node for node in control_plane.nodes if node is not lost]
    if peers == "were restarted":
        for node in others:
            restart(node)
        control_plane.leader()
    empty(lost)
    for _ in range(2):  # a second start is refused too
        said = refused(lost)
        assert ("the node is shutting down: core-" in said
                and f"rejected this node: node {lost.node_name} has a new log" in said)
        assert "remove the member and add it again with an empty" in said
        assert "this node is" not in said  # it never became a candidate or a follower
    control_plane.nodes.remove(lost)
    wait_until(lambda: any(f"node {lost.node_name} has a new log" in node.log(None) for node in others),
               what="a member to log the rejection")
    leader = control_plane.leader()
    leader.put("without it", "2")
    assert all(node.range("kept") == {"kept": "1"} for node in others)

    leader.call("/cluster/member/remove", {"ID": identity})
    known = {node.node_name: f"127.0.0.1:{node.peer_port}" for node in others}
    peer = free_port()
    node = ControlNode("core-9", free_port(), peer, {**known, "core-9": f"127.0.0.1:{peer}"}, join=True)
    leader.call("/cluster/member/add", {"peerURLs": [f"http://127.0.0.1:{peer}"]})
    node.start()
    control_plane.nodes.append(node)
    wait_until(lambda: "core-9" in voters(leader), 30, "it to vote")
    others[0].kill()  # the majority now depends on the new node
    control_plane.leader().put("with the new one", "3")
    assert node.range("kept") == {"kept": "1"}
    shutil.rmtree(lost.directory)


def test_wiped_nodes_of_a_restored_cluster_do_not_form_a_second_cluster(control_plane, tmp_path):
    """A restored cluster takes its ID from the backup. With only their config files, the wiped nodes would
    bootstrap a different cluster and form its majority."""
    control_plane.start()
    control_plane.nodes[0].put("kept", "1")
    file = tmp_path / "backup.snap"
    run("ctl", "--endpoints", f"127.0.0.1:{control_plane.leader().port}", "snapshot", "save", file)
    for node in control_plane.nodes:
        empty(node)
        node.data.rmdir()
        run("ctl", "snapshot", "restore", file, "--config", node.config, "--revision", "1000")
    control_plane.start()
    control_plane.leader().put("restored", "2")
    lost = control_plane.followers()
    for node in lost:
        empty(node)
    for node in lost:
        said = refused(node)
        assert "this node has no data, and the node at 127.0.0.1:" in said
        assert ("belongs to a different cluster" in said
                and f"remove the member, delete {node.data}, and add the member again" in said)
        assert "the leader is" not in said
        control_plane.nodes.remove(node)
        shutil.rmtree(node.directory)
    assert control_plane.nodes[0].range("kept", serializable=True) == {"kept": "1"}


@pytest.mark.parametrize("before", ["it was removed", "it was added again"])
def test_initial_member_can_be_replaced_with_the_same_name_and_address(control_plane, before):
    """A replacement pod keeps its name and address. The new node starts with `join = true` before the
    operator is ready for it: `before` names the membership change that is still missing."""
    control_plane.start()
    control_plane.nodes[0].put("kept", "1")
    lost = control_plane.followers()[0]
    others = [node for node in control_plane.nodes if node is not lost]
    identity = identities(lost)[lost.node_name]
    empty(lost)
    lost.settings["join"] = True
    through = control_plane.leader(among=others)

    def start(until):
        seen = len(lost.log(None))
        lost.ready = lambda: until in lost.log(None)[seen:]
        lost.start()
        del lost.ready
    if before == "it was removed":
        start("already had data")
    through.call("/cluster/member/remove", {"ID": identity})
    if before == "it was added again":
        start("yet: add it")
    through.call("/cluster/member/add", {"peerURLs": [f"http://127.0.0.1:{lost.peer_port}"]})
    wait_until(lambda: lost.node_name in voters(through), 30, "it to vote")
    assert identities(through)[lost.node_name] != identity
    others[0].kill()  # the majority now depends on the new node
    control_plane.leader().put("with the new one", "2")
    assert lost.range("kept") == {"kept": "1"}
    restart(lost)  # `join` no longer has any effect
    others[0].start()
    caught_up(lost, control_plane.leader())


def test_initial_member_that_starts_late_is_accepted(control_plane):
    late, *early = reversed(control_plane.nodes)
    for node in early:
        node.start()
    control_plane.leader(among=early).put("early", "1")
    for node in early:  # after a restart, they must still know that they never met the late node
        restart(node)
    control_plane.leader(among=early)
    late.start()
    caught_up(late, control_plane.leader())
    early[0].kill()
    assert late.range("early") == {"early": "1"}
    restart(late)
    control_plane.leader().put("with it", "2")


def test_a_wiped_initial_member_elects_no_leader_with_one_that_never_met_it(control_plane):
    """Together, those two would form a majority that is missing a write that the cluster has acknowledged."""
    first, lost, late = control_plane.nodes
    first.start()
    lost.start()
    control_plane.leader(among=[first, lost]).put("kept", "1")
    empty(lost)
    late.start()
    assert "has a new log" in refused(lost)
    control_plane.nodes.remove(lost)
    assert late.range("kept") == {"kept": "1"}
    assert control_plane.leader().range("kept") == {"kept": "1"}
    shutil.rmtree(lost.directory)


def test_a_disk_may_move_to_another_directory(control_plane):
    """A copy counts as the same log, because it contains everything that the node acknowledged."""
    control_plane.start()
    moved = control_plane.followers()[0]
    moved.stop_keeping_data()
    elsewhere = moved.directory / "elsewhere"
    shutil.copytree(moved.data, elsewhere)
    shutil.rmtree(moved.data)
    moved.settings["data"] = str(elsewhere)
    moved.start()
    caught_up(moved, control_plane.leader())


def test_partly_wiped_data_directory_is_refused_before_any_message_is_sent(control_plane):
    control_plane.start()
    lost = control_plane.followers()[0]
    wait_until(lambda: (lost.data / "peers").exists(), 30, "the others to be remembered")
    lost.kill()
    shutil.rmtree(lost.data / "wal")
    said = refused(lost, code=1)
    assert ("wal is missing, but" in said
            and "peers exists: writes that this node acknowledged are lost" in said)
    assert sorted(os.listdir(lost.data / "wal")) != []


def test_a_wiped_learner_cannot_rejoin(control_plane):
    """Otherwise, entries that it acknowledged and then lost would count once it is promoted."""
    control_plane.start()
    through = control_plane.leader()
    peer = free_port()
    peers = {**control_plane.peers, "core-9": f"127.0.0.1:{peer}"}
    node = ControlNode("core-9", free_port(), peer, peers, join=True)
    through.call("/cluster/member/add", {"peerURLs": [f"http://127.0.0.1:{peer}"], "isLearner": True})
    node.start()
    control_plane.nodes.append(node)
    caught_up(node, through)
    identity = identities(through)["core-9"]
    empty(node)
    node.ready = lambda: "already had data" in node.log(None)
    node.start()
    del node.ready
    wait_until(lambda: any("already had data" in one.log(None) for one in control_plane.nodes), 30,
               "a member to say why")
    through.call("/cluster/member/remove", {"ID": identity})
    through.call("/cluster/member/add", {"peerURLs": [f"http://127.0.0.1:{peer}"], "isLearner": True})
    wait_until(node.ready, 30, "it to serve")
    caught_up(node, through)
    assert identities(through)["core-9"] != identity
