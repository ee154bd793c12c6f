"""Tests how an operator chooses the leader: with `transfer` at any member, and with /health/fail."""
import concurrent.futures
import json
import signal

import pytest

from harness.clock import DEADLINE
from harness.leadership.backends import ETCD, MEMBERS, OUTRIDER, on_backends
from harness.leadership.ledger_group import (Group, SlowLedger, Writers, append, ctl, may_lead, settle,
                                             token_of)
from harness.sidecar import wait_until

on_each_backend = on_backends(MEMBERS, ETCD.marked("slow"), OUTRIDER.marked("slow"))


def term(sidecar):
    view = sidecar.json("/leader/ledger")
    return view["state"], view["token"], sidecar.log().count("is handing over leadership")


def logged_term(leader):
    """Like `term`, but first waits until the log has the current term, and therefore all earlier ones."""
    leader.wait_for_log(f"this sidecar is the leader, with token {token_of(leader)}\n")
    return term(leader)


def new_writers(group):
    group.written.clear()  # all writers number their bodies from 1
    return Writers(group, pause=0.02)


@pytest.fixture(scope="module")
def group(control_plane):
    with Group(control_plane=control_plane, lease=3, hold="10s", kind=SlowLedger) as one:
        yield one


@on_each_backend
def test_transfer_target_wins_whichever_member_is_asked(group):
    with new_writers(group) as writers:
        # The last two transfers go back to a member that has just handed over.
        for asked in "leader", "target", "third", "leader", "leader":
            members = dict(zip(("leader", "target", "third"), settle(group)))
            target = members["target"]
            result = ctl(members[asked], "transfer", "ledger", "--to", target.member)
            assert result.returncode == 0, result.stderr
            token = target.json("/leader/ledger")["token"]
            assert result.stdout == (
                f"{target.member} is now the leader of ledger, with fencing token {token}\n")
    assert not writers.refused()
    group.assert_writes_once_in_order(writers.acknowledged())


@on_backends(MEMBERS)
def test_a_follower_asks_for_any_other_leader(group):
    old, asked, _ = settle(group)
    assert asked.json("/leader/ledger/transfer", "POST")["transfer"]
    group.leader(besides=(old,))


@on_each_backend
@pytest.mark.slow
def test_a_transfer_that_cannot_succeed_pauses_nothing(group):
    leader, asked, other = settle(group)
    before = logged_term(leader)

    def refusal(*words):
        result = ctl(asked, "transfer", "ledger", *words)
        assert result.returncode == 1, result.stdout
        return result.stderr

    same = ctl(asked, "transfer", "ledger", "--to", leader.member, "--json")
    assert (same.returncode, json.loads(same.stdout)["token"]) == (0, before[1])
    assert "not in contact with a member named outsider" in refusal("--to", "outsider")
    for query in "to=a%20b", "force=maybe", "force", "too=x":
        assert asked.admin(f"/leader/ledger/transfer?{query}", "POST").status == 400

    asked.ledger.healthy = other.ledger.healthy = False
    wait_until(lambda: may_lead(leader) == {leader.member})
    assert f"{other.member} is not eligible to lead" in refusal("--to", other.member, "--force")
    assert "no other member is eligible to lead" in refusal()
    asked.ledger.healthy = other.ledger.healthy = True
    settle(group)

    group.freeze(other)
    try:
        assert other.member in refusal("--to", other.member)
        wait_until(lambda: other.member not in may_lead(leader), 15, "the end of a silent member's status")
    finally:
        other.signal(signal.SIGCONT)
    settle(group)
    assert term(leader) == before


@on_each_backend
def test_a_failed_member_leads_only_if_all_are_failed(group):
    old, second, third = settle(group)
    with new_writers(group) as writers:
        second.admin("/health/fail", "POST")
        wait_until(lambda: second.member not in may_lead(old))
        old.admin("/health/fail", "POST")
        assert group.leader(besides=(old,)) is third
        wait_until(lambda: third.ledger.writes and third.json("/leader/ledger")["state"] == "leading")
        before = logged_term(third)
        third.admin("/health/fail", "POST")
        wait_until(lambda: not may_lead(old))
        assert append(old, b"all are failed").status == 200
        assert term(third) == before
        second.admin("/health/ok", "POST")
        assert group.leader(besides=(third,)) is second
    for sidecar in old, third:
        sidecar.admin("/health/ok", "POST")
    assert not writers.refused()
    group.assert_writes_once_in_order(writers.acknowledged())


@on_each_backend
@pytest.mark.slow
def test_a_target_that_dies_during_the_handover_leaves_leadership_to_the_others(group):
    old, asked, target = settle(group)
    # A write in flight delays the release of the lease, so the target can be killed after it has confirmed
    # the transfer.
    old.ledger.may_respond.clear()
    old.ledger.arrived.clear()
    with concurrent.futures.ThreadPoolExecutor(2) as thread:
        write = thread.submit(append, old, b"in flight")
        assert old.ledger.arrived.wait(DEADLINE)
        command = thread.submit(asked.admin, f"/leader/ledger/transfer?wait&to={target.member}", "POST")
        wait_until(lambda: old.json("/leader")["groups"][0]["state"] == "releasing")
        target.kill()
        old.ledger.may_respond.set()
        assert write.result().status == 200
        assert append(asked, b"waits for the next leader").status == 200
        assert command.result().status == 409
        assert f"{target.member} did not take over".encode() in command.result().body
    group.start(target)
