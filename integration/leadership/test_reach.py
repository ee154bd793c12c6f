"""Tests members that cannot reach each other, listeners on other addresses, and processes whose `members`
lists differ."""
import contextlib
import http.client

import pytest

from harness import clock, free_port
from harness.clock import DEADLINE
from harness.leadership.backends import MEMBERS, OUTRIDER_NODE, on_backends
from harness.leadership.ledger_group import Group, append
from harness.leadership.reach import LEASE, blocked, listener_of
from harness.sidecar import Sidecar, wait_until

pytestmark = pytest.mark.slow


@pytest.fixture
def control_plane_in_network(network, backend):
    """Yields a control plane inside the test's namespace. The shared `control_plane` fixture would start
    outside it, where the members cannot reach it."""
    with backend.running() as cluster:
        yield cluster


def unready_because(sidecar, text):
    response = sidecar.admin("/ready")
    return response.status == 503 and text in response.body.decode()


def alerts(sidecar):
    return " ".join(alert["what"] for alert in sidecar.json("/overview")["alerts"])


@pytest.mark.needs("namespaces")
@on_backends(MEMBERS, OUTRIDER_NODE)
def test_an_unreachable_leader_steps_down_only_for_a_member_that_is_reached(control_plane_in_network):
    with Group(control_plane=control_plane_in_network, lease=LEASE, hold="10s") as group:
        old = group.leader()
        bad, good = (sidecar for sidecar in group.sidecars if sidecar is not old)
        address = f"127.0.0.1:{old.port}"
        with blocked(listener_of(old), listener_of(bad)):
            with blocked(listener_of(good)):
                for follower in (bad, good):
                    wait_until(lambda: unready_because(follower, f"{old.member} at {address}"), 20)
                wait_until(lambda: f"reach this sidecar's guarded listener at {address}" in alerts(old))
                clock.sleep(LEASE)
                assert old.ready() and "stepping down" not in old.log()
                good.wait_for_log("Check firewalls")
            assert group.leader(besides=(old,)) is good
            assert append(good, b"after").status == 200
            wait_until(lambda: all(sidecar.ready() for sidecar in group.sidecars), 20)
        assert all(append(sidecar, sidecar.member.encode()).status == 200 for sidecar in group.sidecars)


def led_by(sidecar):
    return sum(view["leads"] for view in sidecar.json("/leader")["groups"])


@pytest.mark.needs("namespaces")
@on_backends(OUTRIDER_NODE)
def test_an_unreachable_member_takes_no_partitions_until_it_is_reached(control_plane_in_network):
    with Group(control_plane=control_plane_in_network, lease=LEASE, hold="10s", partitions=6,
               partition_by="header:X-A") as group:
        wait_until(lambda: all(led_by(sidecar) == 2 for sidecar in group.sidecars), 20, "even shares")
        cut, *others = group.sidecars
        with blocked(listener_of(cut)):
            wait_until(lambda: sum(map(led_by, others)) == 6, 20, "the others to lead all partitions")
            clock.sleep(2 * LEASE)
            assert led_by(cut) == 0
            for key in range(20):
                assert append(others[0], b"%d" % key, fields=[("X-A", str(key))]).status == 200
            wait_until(lambda: all(sidecar.ready() for sidecar in group.sidecars), 20)
        wait_until(lambda: led_by(cut) == 2, 20, "its share")


@pytest.mark.needs("namespaces")
def test_member_that_cannot_hear_an_existing_leader_is_unready(network):
    with Group(lease=LEASE) as group:
        leader = group.leader()
        deaf, other = (sidecar for sidecar in group.sidecars if sidecar is not leader)
        with blocked(f"ipproto udp sport {leader.peer_port} dport {deaf.peer_port}"):
            wait_until(lambda: unready_because(deaf, f"{leader.member} is the leader, but"), 20)
            assert other.ready() and leader.ready()
        wait_until(deaf.ready, 20)
        assert append(deaf, b"again").status == 200
        leader.kill()
        other.kill()
        end = clock.now() + 3 * LEASE
        while clock.now() < end:
            assert deaf.ready()
            clock.sleep(0.05)


@on_backends(MEMBERS, OUTRIDER_NODE)
def test_followers_forward_to_the_address_on_which_the_leader_listens(control_plane):
    group = Group(control_plane=control_plane, lease=LEASE, hold="10s")
    for number, sidecar in enumerate(group.sidecars):
        sidecar.inbound = {"host": f"127.0.0.{number + 2}"}
    with group:
        for sidecar in group.sidecars:
            client = http.client.HTTPConnection(sidecar.inbound["host"], sidecar.port, timeout=DEADLINE)
            with contextlib.closing(client):
                client.request("POST", "/append", sidecar.member)
                assert client.getresponse().status == 200


def test_processes_with_new_names_form_no_second_group():
    with Group(lease=LEASE) as group, contextlib.ExitStack() as stack:
        kept, *replaced = group.sidecars
        body = kept.body
        for old in replaced:
            body = body.replace(old.member, "new-" + old.member)
            body = body.replace(f':{old.peer_port}"', f':{free_port()}"')
        new = []
        for old in replaced:
            sidecar = Sidecar("")
            sidecar.body = (body.replace(f'name = "{kept.member}"', f'name = "new-{old.member}"')
                            .replace(str(kept.directory), str(sidecar.directory)))
            sidecar.ready = lambda sidecar=sidecar: "another member has" in sidecar.log()
            new.append(stack.enter_context(sidecar))
        clock.sleep(2 * LEASE)
        for sidecar in new:
            assert unready_because(sidecar, f"{replaced[0].member}=127.0.0.1:{replaced[0].peer_port}")
            assert sidecar.admin("/leader/ledger").status == 503
        assert append(kept, b"the first group goes on").status == 200
        for sidecar in group.sidecars:
            sidecar.kill()
        wait_until(lambda: any(sidecar.admin("/leader/ledger").status == 200 for sidecar in new), 20)
