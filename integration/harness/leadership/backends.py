"""The backends that elect a group's leader, as parameters of the fixture `backend`.

A test takes the fixture `control_plane` (leadership/conftest.py), and passes it to its group:

    @on_backends(MEMBERS, OUTRIDER.marked("slow"))
    def test_a_leader_is_elected(control_plane):
        with Group(control_plane=control_plane) as group:
            group.leader()
"""
import contextlib
import dataclasses

import pytest

from harness.control.coordination import EtcdCluster, OutriderCluster


@dataclasses.dataclass(frozen=True)
class Backend:
    name: str
    cluster: type | None = None
    nodes: int = 3

    def running(self):
        """Returns a context manager that starts a new control plane and yields it. For the backend MEMBERS,
        which needs no control plane, it yields None."""
        return self.cluster(self.nodes) if self.cluster else contextlib.nullcontext()

    def marked(self, *names):
        """Returns a parameter that gives a test these marks on this backend only."""
        marks = [getattr(pytest.mark, name) for name in names]
        if self.cluster is EtcdCluster:
            marks.append(pytest.mark.needs("etcd"))
        return pytest.param(self, id=self.name, marks=marks)


MEMBERS = Backend("members")
ETCD = Backend("etcd", EtcdCluster)
OUTRIDER = Backend("outrider", OutriderCluster)
ETCD_NODE = Backend("etcd", EtcdCluster, nodes=1)
OUTRIDER_NODE = Backend("outrider", OutriderCluster, nodes=1)


def on_backends(*backends):
    """Returns a mark that runs a test once on each backend."""
    parameters = [one.marked() if isinstance(one, Backend) else one for one in backends]
    return pytest.mark.parametrize("backend", parameters, indirect=True)
