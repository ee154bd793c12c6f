"""Runs a group on one kind of backend."""
import contextlib

from harness.coordination import KINDS
from harness.ledger_group import Group


@contextlib.contextmanager
def backend(name):
    """Runs a quorum of one node for the groups that are made meanwhile, unless the members vote."""
    if name == "members":
        yield None
        return
    with KINDS[name](size=1) as quorum:
        Group.quorum = quorum
        try:
            yield quorum
        finally:
            Group.quorum = None


def token(sidecar):
    return int(sidecar.json("/leader/ledger").get("token", 0))
