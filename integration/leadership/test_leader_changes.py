"""On each backend, one service gets all writes, and a leader that fails is replaced."""
import signal

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.leadership.backends import ETCD, MEMBERS, OUTRIDER, on_backends
from harness.leadership.ledger_group import LEASE, Group, Writers, append
from harness.sidecar import wait_until
from harness.wire import RawClient

on_each_backend = on_backends(MEMBERS.marked("over_http2"), ETCD.marked("slow"), OUTRIDER.marked("slow"))


@pytest.fixture(scope="module")
def group(control_plane):
    with Group(control_plane=control_plane) as one:
        one.leader()
        yield one


@on_each_backend
def test_every_member_takes_writes_and_one_service_gets_them(group):
    leader = group.leader()
    before = len(leader.ledger.writes)
    for number, sidecar in enumerate(group.sidecars):
        response = append(sidecar, b"%d" % number, fields=[("Outrider-Fencing-Token", "99")])
        assert append(sidecar, b"forged", fields=[("Outrider-Member", "forged")]).status == 421
        assert (response.status, response.body) == (200, b"%d" % number)
    new = leader.ledger.writes[before:]
    assert [body for _, body in new] == [b"0", b"1", b"2"]
    assert len({token for token, _ in new}) == 1 and new[0][0] > 1_700_000_000_000
    for head in leader.ledger.heads[-3:]:
        if head.target == b"/append":
            assert head.one("x-forwarded-for") == b"127.0.0.1"
            assert not head.all("outrider-member")


@on_each_backend
def test_planned_handover_loses_no_request(group):
    with Writers(group) as writers:
        for _ in range(3):
            # Wait for a member that can take over. A member backs off for a second after a transfer, or after
            # an earlier test has made it unhealthy.
            wait_until(lambda: any(sidecar.json("/leader/ledger")["state"] == "following"
                                   for sidecar in group.sidecars))
            old = group.leader()
            assert old.admin("/leader/ledger/transfer", "POST").status == 200
            new = group.leader(besides=(old,))
            count = len(new.ledger.writes)
            # Wait for a few writes. Otherwise, the gaps of consecutive leader changes would merge into one.
            wait_until(lambda: len(new.ledger.writes) > count + 3)
    assert not writers.refused(), "requests failed during a handover"
    assert writers.longest_gap() < 1.5
    group.assert_writes_once_in_order(writers.acknowledged())


@on_each_backend
def test_an_unhealthy_service_does_not_lead(group):
    old = group.leader()
    old.ledger.healthy = False
    new = group.leader(besides=(old,))
    assert append(old, b"through the old one").status == 200
    assert new.ledger.writes[-1][1] == b"through the old one"
    old.ledger.healthy = True


@on_each_backend
def test_a_dead_leader_is_replaced(control_plane):
    with Group(control_plane=control_plane) as group:
        old = group.leader()
        old.kill()
        began = clock.now()
        others = [sidecar for sidecar in group.sidecars if sidecar is not old]
        new = group.leader(besides=(old,))
        assert clock.now() - began < LEASE + 1.5
        assert all(append(sidecar, b"after").status == 200 for sidecar in others)
        tokens = [token for token, _ in new.ledger.writes]
        assert tokens == sorted(tokens)


@on_each_backend
@pytest.mark.slow
def test_a_response_of_the_former_leader_is_read_to_its_end(control_plane):
    """The client reads slowly. The leader finishes sending and hands over while most of the response is still
    in transit."""
    size = 130_000  # fits into the buffers between the two sidecars, but not into those toward the client
    with Group(control_plane=control_plane) as group:
        old = group.leader()
        old.ledger.large = b"x" * size
        other = next(sidecar for sidecar in group.sidecars if sidecar is not old)
        with RawClient(other.port, timeout=DEADLINE, receive_buffer=16384) as client:
            client.send(b"POST /large HTTP/1.1\r\nHost: test\r\nContent-Length: 0\r\n\r\n")
            wait_until(lambda: any(line["path"] == "/large" for line in old.access_lines()),
                       what="the leader's end of it")
            assert old.admin("/leader/ledger/transfer", "POST").status == 200
            group.leader(besides=(old,))
            wait_until(lambda: append(other, b"after").status == 200)
            assert len(client.response(b"POST").body) == size


@on_each_backend
@pytest.mark.slow
def test_a_frozen_leader_admits_no_request_after_it_resumes(control_plane):
    with Group(control_plane=control_plane) as group:
        old = group.leader()
        with Writers(group, each=8) as writers:
            wait_until(lambda: len(writers.responses) > 200)
            group.freeze(old)
            new = group.leader(besides=(old,))
            wait_until(lambda: len(new.ledger.writes) > 100)
            old.signal(signal.SIGCONT)
            wait_until(lambda: "leader" in old.json("/leader/ledger"))
            count = len(writers.responses)
            wait_until(lambda: len(writers.responses) > count + 200)
        group.assert_writes_once_in_order(writers.acknowledged())
        assert {status for _, status, _ in writers.refused()} <= {502, 503}


@on_backends(MEMBERS.marked("over_http2"), ETCD.marked("nightly"), OUTRIDER.marked("nightly", "realtime"))
def test_when_the_service_dies_its_requests_find_the_next_leader(control_plane):
    with Group(control_plane=control_plane, hold="20s") as group:
        old = group.leader()
        old.ledger.stop()
        began = clock.now()
        for sidecar in group.sidecars:
            assert append(sidecar, sidecar.member.encode()).status == 200
        assert clock.now() - began < 8, \
               "requests that wait for the dead application go on at once"
        group.assert_writes_once_in_order()
