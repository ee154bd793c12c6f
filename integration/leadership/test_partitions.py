"""Tests network partitions between three real nodes, including one-way partitions, using the relays
of peer_relay.py.

To test this under load, run `python3 -m soak.control_view --faults partition`.
"""
import pytest

from harness import clock
from harness.control.control_plane import Refused
from harness.control.control_torture import RelayedControlPlane
from harness.sidecar import wait_until

pytestmark = pytest.mark.realtime


@pytest.fixture(scope="module")
def cluster():
    control_plane = RelayedControlPlane(election_timeout="300ms").start()
    yield control_plane
    control_plane.stop()
    control_plane.relay.close()


@pytest.fixture
def control_plane(cluster):
    yield cluster
    cluster.relay.heal()
    cluster.leader()


def cut(control_plane, *pairs):
    for sender, receiver in pairs:
        control_plane.relay.hold(sender.node_name, receiver.node_name)


def led_by_another(leader, others):
    def another():
        return next((node for node in others if node.metric("outrider_control_leader") == 1), None)
    return wait_until(another, 30, f"another leader than {leader.node_name}")


def try_put(node, key, value, timeout=1):
    """Returns whether the put was acknowledged. If it was not, its outcome is unknown."""
    try:
        node.call("/kv/put", {"key": key, "value": value}, timeout=timeout)
        return True
    except (OSError, Refused):
        return False


@pytest.mark.parametrize("how", ["deaf", "mute", "alone"])
def test_a_leader_that_is_cut_off_is_replaced(control_plane, how):
    leader = control_plane.leader()
    others = control_plane.followers()
    into, out = [(other, leader) for other in others], [(leader, other) for other in others]
    leader.put("side", "old")
    cut(control_plane, *{"deaf": into, "mute": out, "alone": into + out}[how])
    led_by_another(leader, others)
    others[0].put("side", f"new {how}")
    assert others[1].range("side") == {"side": f"new {how}"}
    # The old leader must not serve a stale linearizable read. The read either fails or, if the node can hear
    # the new leader, returns the new value.
    try:
        response = leader.call("/kv/range", {"key": "c2lkZQ=="}, timeout=1)
        assert response["kvs"][0]["value"] != "b2xk"
    except (OSError, Refused):
        pass
    # A leader without a majority steps down, and stops accepting writes.
    wait_until(lambda: leader.metric("outrider_control_leader") == 0, 30, "it to lead no more")
    control_plane.relay.heal()
    wait_until(lambda: leader.range("side", serializable=True) == {"side": f"new {how}"}, 30, "it to follow")
    leader.put("side", "together")
    assert others[1].range("side") == {"side": "together"}


@pytest.mark.parametrize("both", [False, True])
def test_a_leader_that_one_follower_does_not_hear_goes_on(control_plane, both):
    """The other two nodes form a majority. The follower that is cut off must not disrupt them, however often
    it asks for votes."""
    leader = control_plane.leader()
    cut_off, other = control_plane.followers()
    cut(control_plane, (leader, cut_off), *([(cut_off, leader)] if both else []))
    wait_until(lambda: cut_off.metric("outrider_control_has_leader") == 0, 30, "it to miss its leader")
    for i in range(20):
        assert try_put(other, "Zm9ydGg=", "eA==", timeout=30), i
    control_plane.relay.heal()
    wait_until(lambda: all(node.metric("outrider_control_has_leader") == 1 for node in control_plane.nodes),
               30,
               "all to follow one")
    cut_off.put("forth", "y")
    assert other.range("forth") == {"forth": "y"}


def test_when_all_nodes_are_isolated_no_write_is_acknowledged(control_plane):
    cut(control_plane, *[(a, b) for a in control_plane.nodes for b in control_plane.nodes if a is not b])
    wait_until(lambda: all(node.metric("outrider_control_leader") == 0 for node in control_plane.nodes), 30,
               "no leader")
    terms = [node.metric("outrider_control_term") for node in control_plane.nodes]
    # These attempts take ten election timeouts, so the nodes have time to start elections.
    assert not any(try_put(node, "YWxvbmU=", "eA==") for node in control_plane.nodes)
    # Pre-vote keeps isolated candidates from raising their terms. A node that won a pre-vote just before the
    # partition may raise its term once.
    for node, term in zip(control_plane.nodes, terms):
        assert node.metric("outrider_control_term") <= term + 1
    control_plane.relay.heal()
    control_plane.leader()
    control_plane.nodes[0].put("alone", "y")
    assert control_plane.nodes[2].range("alone") == {"alone": "y"}


def test_a_follower_reads_though_every_response_takes_longer_than_an_election_timeout(control_plane):
    """The election timeout is 300 ms. A read crosses the network four times: the follower's request, the
    leader's round trip, and the response. Heartbeats still arrive at the usual rate."""
    follower = control_plane.followers()[0]
    control_plane.leader().put("far", "away")
    control_plane.relay.delay(110)
    before = clock.now()
    assert follower.range("far") == {"far": "away"}
    assert clock.now() - before > 0.4
