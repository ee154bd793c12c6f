"""Tests reads = "followers" with services that catch up only when a request has a fencing token. Such
followers lag, but their reads must still be correct."""
import types

import pytest

from harness import clock
from harness.leadership.backends import OUTRIDER_NODE, on_backends
from harness.leadership.ledger_group import Group, Ledger, append
from harness.sidecar import Sidecar, cluster, route, wait_until

pytestmark = [pytest.mark.slow, on_backends(OUTRIDER_NODE)]


class Lazy(Ledger):
    """Each response's body is the service's position."""
    applied = b"1.1"

    def serve(self, exchange):
        exchange.read_body()
        target, storage = exchange.request.target, self.storage
        for token in exchange.request.all("outrider-fencing-token"):
            if target == b"/append":
                self.everywhere.append((int(token), len(self.everywhere)))
                storage.last = b"%s.%d" % (token, len(self.everywhere) + 1)
            self.applied = storage.last
        applied = self.applied
        exchange.reply(body=applied, fields=[(b"Outrider-Applied", applied)])


@pytest.fixture
def group(control_plane):
    one = Group(control_plane=control_plane, kind=Lazy, lease=4, hold="10s", reads="followers",
                max_staleness="1s")
    one.storage = types.SimpleNamespace(last=b"1.1")
    for sidecar in one.sidecars:
        sidecar.ledger.storage = one.storage
    with one:
        yield one


def test_a_session_passes_an_outrider_in_front(group):
    leader = group.leader()
    follower = next(sidecar for sidecar in group.sidecars if sidecar is not leader)
    with Sidecar(route("front", cluster="group") + cluster("group", follower.port)) as front:
        wait_until(lambda: front.get("/").status == 200)
        session = append(front, b"").one("outrider-session")
        assert front.get("/", fields=[("Outrider-Session", session.decode())]).body == session


def test_after_a_crash_followers_do_not_believe_a_leader_that_is_behind(group):
    old = group.leader()
    written = append(old, b"").body
    old.kill()
    new = group.leader(besides=(old,))
    clock.sleep(2)  # let max_staleness pass without a request
    follower, = set(group.sidecars) - {old, new}
    assert follower.get("/").body == written
