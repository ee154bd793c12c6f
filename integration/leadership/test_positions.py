"""Applications report positions, so the most advanced member leads. The members vote here;
test_positions_control.py runs the same tests with a quorum.

Reads stay at the leader, and regular health checks are rare. Neither may matter.
"""
import signal

import pytest

from harness import clock
from harness.ledger_group import Writers, ctl, post, settle
from harness.replicas import replicated, write_without
from harness.sidecar import wait_until

pytestmark = pytest.mark.slow

STALENESS = 1.0  # seconds


@pytest.fixture
def group():
    with replicated(max_staleness=f"{STALENESS:g}s") as one:
        yield one


def alert(sidecar, text):
    return wait_until(lambda: [one for one in sidecar.json("/overview")["alerts"] if text in one["what"]], 15,
                      f"the alert {text}")[0]


def test_an_orderly_change_needs_a_member_with_the_last_write(group):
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
        assert post(stale, b"the same term goes on").status == 200
        assert leader.ledger.log[-1][0] == token
    assert not writers.refused()
    assert set(writers.acknowledged()) <= {body for _, body in leader.ledger.log}

    # The sidecar sees no response to a write that it has aborted.
    good, = set(group.sidecars) - {leader, stale}
    good.ledger.cut = True
    leader.ledger.append(token, b"aborted")
    result = ctl(leader, "transfer", "ledger")
    assert result.returncode == 1 and leader.ledger.position() in result.stderr

    # A drain waits, too.
    leader.signal(signal.SIGTERM)
    good.ledger.log = leader.ledger.log
    assert group.leader(besides=(leader,)) is good
    assert leader.wait() == 0
    assert "writes may be lost" not in good.log()


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGTERM], ids=["crash", "drain"])
def test_the_most_advanced_member_follows_a_leader_that_is_gone(how):
    with replicated(max_staleness="20s" if how == signal.SIGKILL else "2s") as group:
        leader, worse, better = settle(group)
        write_without(leader, worse)
        write_without(leader, better)
        if how == signal.SIGKILL:
            clock.sleep(1.5)  # what is tested: the followers have polled the last position
        leader.signal(how)
        leader.wait()
        assert group.leader(besides=(leader,)) is better
        gap = alert(better, "writes may be lost")["what"]
        assert better.ledger.position() in gap and leader.ledger.position() in gap
        worse.ledger.log = better.ledger.log  # shortens the last drain


def test_stale_members_lead_only_by_force(group):
    leader, worse, better = settle(group)
    write_without(leader, worse)
    write_without(leader, better)
    clock.sleep(2.5 * STALENESS)  # what is tested: the write is older than max_staleness
    leader.kill()
    command = f"transfer ledger --to {better.member} --force"
    assert command in alert(worse, "all are more than max_staleness behind")["action"]

    # A sidecar that has forgotten learns from the other one.
    better.kill()
    group.start(better)
    wait_until(lambda: better.admin("/ready").status == 200)
    assert command in alert(better, "all are more than max_staleness behind")["action"]
    assert not any("this sidecar leads" in sidecar.log().rpartition("no member leads, because")[2]
                   for sidecar in (worse, better))

    result = ctl(worse, *command.split())
    assert result.returncode == 0, result.stderr
    gap = alert(better, "writes may be lost")["what"]
    assert better.ledger.position() in gap and leader.ledger.position() in gap
    assert post(worse, b"").status == 200
