"""Applications report positions, so the most advanced member leads. The members vote here;
test_positions_control.py runs the same tests with a quorum.

Reads stay at the leader, and regular health checks are rare. Neither may matter.
"""
import signal
import time

import pytest

from harness.ledger_group import Group, Ledger, Writers, post
from harness.sidecar import wait_until
from test_leadership_use import ctl
from test_transfer import settle

STALENESS = 1.0  # seconds


class Replica(Ledger):
    """Has a copy of the log. It applies each write of the leader at once, unless it is `cut` off."""

    def __init__(self):
        self.log, self.cut, self.peers = [], False, []
        super().__init__()

    def append(self, token, body):
        self.log = self.log + [(token, body)]
        for peer in self.peers:
            if not peer.cut:
                peer.log = self.log

    def position(self):
        log = self.log
        return f"{log[-1][0]}.{len(log)}" if log else None

    def serve(self, exchange):
        body = exchange.read_body()
        if exchange.request.target != b"/healthz":
            self.append(int(exchange.request.one("outrider-fencing-token")), body)
        position = self.position()
        exchange.reply(body=b"", fields=[(b"Outrider-Applied", position.encode())] if position else [])


def replicated(**keys):
    one = Group(kind=Replica, hold="20s", **keys)
    for sidecar in one.sidecars:
        sidecar.ledger.peers = one.ledgers
        sidecar.ledger.log = [(1, b"first")]
        sidecar.body = sidecar.body.replace('interval = "200ms"', 'interval = "60s"')
        sidecar.body = sidecar.body.replace('timeout = "200ms"', 'timeout = "5s"')
    return one


@pytest.fixture
def group():
    with replicated(max_staleness=f"{STALENESS:g}s") as one:
        yield one


def alert(sidecar, text):
    return wait_until(lambda: [one for one in sidecar.json("/overview")["alerts"] if text in one["what"]], 15,
                      f"the alert {text}")[0]


def write_without(leader, *others):
    for other in others:
        other.ledger.cut = True
    assert post(leader, b"").status == 200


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
            time.sleep(1.5)  # what is tested: the followers have polled the last position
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
    time.sleep(2.5 * STALENESS)  # what is tested: the write is older than max_staleness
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
