"""Closes the connections to the control plane while the calls of an election are in flight."""
import types

import pytest

from harness.control.control_plane import ControlPlane
from harness.faults.far_link import LosingLink
from harness.leadership.ledger_group import Group
from harness.sidecar import Sidecar, wait_until

pytestmark = pytest.mark.slow


class FilteringLink(LosingLink):
    """Loses every request to a path that begins with `path`."""

    path = None

    def _loses(self, message):
        return self.path is not None and f"POST {self.path}".encode() in message


@pytest.fixture
def link():
    control_plane = ControlPlane(1).start()
    with FilteringLink(control_plane.nodes[0].port) as one:
        one.control_plane = types.SimpleNamespace(endpoints=f"127.0.0.1:{one.port}")
        yield one
    control_plane.stop()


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
