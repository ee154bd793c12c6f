"""Measures how long writes pause after kill -9 of the leader's sidecar, and after an outage of the control
plane.

OUTRIDER_KILLS sets the number of kills, 100 by default. `pytest -s` shows the figures.
"""
import concurrent.futures
import math
import os
import random
import statistics

import pytest

from harness import clock
from harness.control.coordination import key
from harness.leadership.backends import ETCD_NODE, OUTRIDER_NODE, on_backends
from harness.leadership.ledger_group import Group, append, token_of
from harness.sidecar import wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

KILLS = int(os.environ.get("OUTRIDER_KILLS", "100"))


def first_write(sidecar, number):
    """Returns the time at which this sidecar first acknowledged a write. A failed write is followed by a new
    one."""
    attempts = (f"{sidecar.member} {number} {attempt}".encode() for attempt in range(10_000))
    wait_until(lambda: append(sidecar, next(attempts)).status == 200, 30, "a write")
    return clock.now()


def kill_leader(group, number):
    """Returns the seconds from the kill until both other sidecars have acknowledged a write."""
    old = group.leader()
    wait_until(lambda: all(token_of(sidecar) == token_of(old) for sidecar in group.sidecars))
    clock.sleep(random.uniform(0, 1 / 3))  # any moment between two renewals
    old = group.leader()
    killed = clock.now()
    old.kill()
    with concurrent.futures.ThreadPoolExecutor() as pool:
        took = max(pool.map(lambda one: first_write(one, number), set(group.sidecars) - {old})) - killed
    group.start(old)
    wait_until(lambda: old.admin("/ready").status == 200, what="the restarted member's vote")
    return took


def test_writes_resume_in_order_after_each_kill_of_the_leader():
    with Group(lease=1, hold="3s") as group:
        took = sorted(kill_leader(group, number) for number in range(KILLS))
        group.assert_writes_once_in_order()
    p99 = took[math.ceil(0.99 * KILLS) - 1]
    print(f"\n{KILLS} kills: writes resumed after a median of {statistics.median(took):.3f} s, "
          f"p99 {p99:.3f} s, max {took[-1]:.3f} s")


@on_backends(ETCD_NODE, OUTRIDER_NODE)
def test_a_control_plane_that_is_back_does_not_wait_for_the_former_lease(control_plane, backend):
    """The restarted control plane resets the old lease to its full 8 s, so the lease's owner has to revoke
    it. The test keeps renewing that lease, so that it cannot end by expiring."""
    def is_revoked():
        return "TTL" not in control_plane.ok("/v3/lease/keepalive", {"ID": record["lease"]})["result"]

    with Group(control_plane=control_plane, lease=8, hold="20s") as group:
        old = group.leader()
        (record,) = control_plane.ok("/v3/kv/range", key(group.keys + "leadership/ledger/leader"))["kvs"]
        control_plane.kill(0)
        wait_until(lambda: old.admin("/leader/ledger").status == 503, 15, "the end of the lease")
        clock.sleep(9)  # let the first revocation time out
        control_plane.restart(0)
        back = clock.now()
        wait_until(is_revoked, 30, "the revocation", 0.05)
        took = max(first_write(sidecar, 0) for sidecar in group.sidecars) - back
        print(f"\n{backend.name}: writes resumed {took:.3f} s after the control plane was back")
