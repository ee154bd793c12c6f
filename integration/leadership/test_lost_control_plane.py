"""Closes or stalls the connections to the control plane while the calls of an election are in flight."""
import contextlib
import types

import pytest

from harness.control.control_plane import ControlPlane, text
from harness.faults.far_link import LosingLink, StallingLink
from harness.leadership.ledger_group import LEASE, Group, may_lead, settle, token_of
from harness.sidecar import Sidecar, wait_until

pytestmark = pytest.mark.slow


class FilteringLink(LosingLink):
    """Loses every request to a path that begins with `path`."""

    path = None

    def _loses(self, message):
        return self.path is not None and f"POST {self.path}".encode() in message


@pytest.fixture
def node():
    control_plane = ControlPlane(1).start()
    yield control_plane.nodes[0]
    control_plane.stop()


@contextlib.contextmanager
def link_to(node, kind):
    with kind(node.port) as one:
        one.control_plane = types.SimpleNamespace(endpoints=f"127.0.0.1:{one.port}")
        yield one


@pytest.fixture
def link(node):
    with link_to(node, FilteringLink) as one:
        yield one


@pytest.mark.parametrize("path", ["/v3/lease/keepalive", "/v3/kv/range"], ids=["renewal", "read"])
def test_a_call_without_a_response_is_reported(link, path):
    with Group(control_plane=link.control_plane) as group:
        leader = group.leader()
        link.path = path
        wait_until(lambda: "ledger: the control plane is not responding" in leader.log(None), 15, "a warning")
        wait_until(lambda: leader.admin("/leader/ledger").status != 200, 15, "the end of the term")
        link.path = None
        group.leader()


def test_a_member_waits_until_it_has_compared_its_partitions(link):
    link.path = "/v3/kv/txn"
    group = Group(control_plane=link.control_plane, partitions=2, partition_by="header:X-Account")
    for sidecar in group.sidecars:
        sidecar.ready = lambda: True  # it stays unready while it waits
    with group:
        wait_until(lambda: "ledger: waiting for the control plane" in group.sidecars[0].log(None), 15,
                   "an error")
        link.path = None
        wait_until(lambda: all(Sidecar.ready(one) for one in group.sidecars), 15, "readiness")


def test_a_renewal_without_a_response_does_not_extend_the_term(node):
    """The leader cannot know whether its renewals arrive. The test keeps the lease alive, so that the leader
    still finds its key, and only the missing responses can end its term."""
    with link_to(node, StallingLink) as link, Group(control_plane=link.control_plane) as group:
        def stall_renewals():
            token = token_of(leader := group.leader())
            found = node.call("/kv/range", {"key": text(f"{group.keys}leadership/ledger/leader")})
            for record in found.get("kvs", []):
                link.stall("POST /v3/lease/keepalive", record["lease"])
                return leader, token, record["lease"]

        leader, token, lease = wait_until(stall_renewals, 15, "the leader's key")

        def term_has_ended():
            node.call("/lease/keepalive", {"ID": lease})
            return token_of(leader) != token

        wait_until(term_has_ended, 15, "the end of the term")
        assert link.stalled


def test_a_campaign_without_a_response_is_not_won(link):
    link.path = "/v3/kv/txn"
    with Group(control_plane=link.control_plane) as group:
        def logged(words):
            return any(words in sidecar.log(None) for sidecar in group.sidecars)

        wait_until(lambda: logged("ledger: the control plane is not responding") or logged("is the leader"),
                   15, "the end of a campaign")
        assert not logged("is the leader"), "a member leads without the key"
        link.path = None
        group.leader()


def test_a_status_is_written_again_after_its_write_timed_out(node):
    with link_to(node, StallingLink) as link, Group(control_plane=link.control_plane) as group:
        leader, follower, _ = settle(group)
        link.stall("POST /v3/kv/put", text(f"{group.keys}leadership/ledger/candidates/{follower.member}"))
        follower.admin("/health/fail", "POST")
        # The client retries by itself until the call times out, which takes one lease.
        wait_until(lambda: link.stalled and link.stalled[-1] > link.stalled[0] + LEASE, 15, "a second write")
        link.heal()
        wait_until(lambda: follower.member not in may_lead(leader), 15, "the new status")
