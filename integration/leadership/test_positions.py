"""Services report positions, so the most advanced member leads.

A position is the last write that a replica has applied. In these tests, reads stay at the leader and regular
health checks are rare, so the sidecars cannot rely on either to learn the positions.
"""
import signal

import pytest

from harness import clock
from harness.leadership.backends import MEMBERS, OUTRIDER_NODE, on_backends
from harness.leadership.ledger_group import Writers, append, ctl, settle
from harness.leadership.replicas import alert, fall_back, replicated, write_without
from harness.sidecar import wait_until

pytestmark = [pytest.mark.slow, on_backends(MEMBERS, OUTRIDER_NODE)]

STALENESS = 1.0  # seconds


@pytest.fixture
def group(control_plane):
    with replicated(control_plane=control_plane, max_staleness=f"{STALENESS:g}s") as one:
        yield one


def test_planned_handover_needs_a_member_with_the_last_write(group):
    stale = settle(group)[2]
    stale.ledger.cut = True
    with Writers(group, pause=0.02) as writers:
        wait_until(writers.acknowledged)
        for _ in range(3):
            result = ctl(settle(group)[1], "transfer", "ledger")
            assert result.returncode == 0, result.stderr
            assert group.leader() is not stale

        leader = settle(group)[0]
        token = leader.json("/leader/ledger")["token"]
        result = ctl(stale, "transfer", "ledger", "--to", stale.member)
        assert result.returncode == 1
        assert f"{stale.member} did not report the last position {token}." in result.stderr
        assert append(stale, b"the same term goes on").status == 200
        assert leader.ledger.log[-1][0] == token
    assert not writers.refused()
    assert set(writers.acknowledged()) <= {body for _, body in leader.ledger.log}

    # Simulate a write that the sidecar aborted, and whose response it therefore never saw.
    good, = set(group.sidecars) - {leader, stale}
    good.ledger.cut = True
    leader.ledger.append(token, b"aborted")
    result = ctl(leader, "transfer", "ledger")
    assert result.returncode == 1 and leader.ledger.position() in result.stderr

    # A drain also waits for a successor to catch up.
    leader.signal(signal.SIGTERM)
    good.ledger.log = leader.ledger.log
    assert group.leader(besides=(leader,)) is good
    assert leader.wait() == 0
    assert "writes may be lost" not in good.log()


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM], ids=["crash", "drain"])
def test_the_most_advanced_member_follows_a_leader_that_is_gone(control_plane, how):
    with replicated(control_plane=control_plane, max_staleness="20s"
                    if how == signal.SIGKILL else "2s") as group:
        leader, worse, better = settle(group)
        write_without(leader, worse)
        write_without(leader, better)
        if how == signal.SIGKILL:
            clock.sleep(1.5)  # let the followers poll the last position
        leader.signal(how)
        leader.wait()
        assert group.leader(besides=(leader,)) is better
        gap = alert(better, "writes may be lost")["what"]
        assert better.ledger.position() in gap and leader.ledger.position() in gap
        worse.ledger.log = better.ledger.log  # catching up makes the final drain shorter


def test_stale_members_lead_only_by_force(group):
    leader, worse, better = settle(group)
    write_without(leader, worse)
    write_without(leader, better)
    clock.sleep(2.5 * STALENESS)  # make the write older than max_staleness
    leader.kill()
    command = f"transfer ledger --to {better.member} --force"
    assert command in alert(worse, "all members are more than max_staleness behind")["action"]

    # A restarted sidecar has forgotten the last position, and learns it from the other sidecar.
    better.kill()
    group.start(better)
    wait_until(lambda: better.admin("/ready").status == 200)
    assert command in alert(better, "all members are more than max_staleness behind")["action"]
    for sidecar in worse, better:
        sidecar.wait_for_log("there is no leader, because")
    assert not any("this sidecar is the leader" in sidecar.log().rpartition("there is no leader, because")[2]
                   for sidecar in (worse, better))

    result = ctl(worse, *command.split())
    assert result.returncode == 0, result.stderr
    gap = alert(better, "writes may be lost")["what"]
    assert better.ledger.position() in gap and leader.ledger.position() in gap
    assert append(worse, b"").status == 200


def test_a_leader_with_old_data_hands_over_to_the_replica_that_has_all(group):
    first, stale, second = settle(group)
    for _ in range(4):
        write_without(first, stale)
    last = first.ledger.position()
    fall_back(first, 2)
    assert stale.get("/read").one("outrider-applied").decode() == last
    assert group.leader() is second
    assert f"{first.ledger.position()} after position {last}" in alert(first, "lost writes")["what"]

    # Now the new leader loses writes. Its next write carries the new term's token, so that write's position
    # is higher than those of all the lost writes. The sidecar must still detect the loss.
    first.ledger.log = second.ledger.log
    fall_back(second, 2)
    assert append(stale, b"on old data").status == 502
    assert append(second, b"next").status == 200
    assert (len(first.ledger.log), len(second.ledger.log)) == (6, 3)
    assert "writes may be lost" not in first.log(None)
