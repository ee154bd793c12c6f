"""Random faults never give a group two writers at a time."""
import os
import random
import signal

import pytest

from harness import SEED, clock
from harness.leadership.backends import ETCD, MEMBERS, OUTRIDER, on_backends
from harness.leadership.ledger_group import LEASE, Group, Writers
from harness.sidecar import wait_until

# `scripts/soak leader` runs more steps.
STEPS = int(os.environ.get("OUTRIDER_LEADER_STEPS", "12"))


@on_backends(MEMBERS.marked("over_http2"), ETCD, OUTRIDER)
@pytest.mark.slow
def test_whatever_happens_there_is_one_writer_at_a_time(control_plane):
    draw = random.Random(SEED)
    with Group(control_plane=control_plane, hold="4s") as group:
        group.leader()

        def kill(sidecar):
            sidecar.kill()
            group.start(sidecar)

        def stop(sidecar):
            group.freeze(sidecar)
            clock.sleep(draw.uniform(0.1, 1.5 * LEASE))  # the length of the pause
            sidecar.signal(signal.SIGCONT)

        def restart(sidecar):
            sidecar.signal(signal.SIGTERM)
            assert sidecar.wait() == 0
            group.start(sidecar)

        def transfer(sidecar):
            sidecar.admin("/leader/ledger/transfer", "POST")

        def sicken(sidecar):
            sidecar.ledger.healthy = False
            group.leader(besides=(sidecar,))
            sidecar.ledger.healthy = True

        def reload(sidecar):
            assert sidecar.reload()[0] == 200

        def kill_in_control_plane(_):
            index = (group.control_plane.leader()
                     if draw.random() < 0.5 else draw.randrange(len(group.control_plane.members)))
            group.control_plane.kill(index)
            clock.sleep(draw.uniform(0, LEASE))  # the length of the outage
            group.control_plane.restart(index)

        events = [kill, stop, restart, transfer, sicken, reload]
        if group.control_plane:
            events += [kill_in_control_plane] * 2

        with Writers(group, each=4) as writers:
            for step in range(STEPS):
                event = draw.choice(events)
                sidecar = group.leader() if draw.random() < 0.7 else draw.choice(group.sidecars)
                print(f"{step}: {event.__name__} {sidecar.member}")
                event(sidecar)
            group.leader()
            count = len(writers.acknowledged())
            wait_until(lambda: len(writers.acknowledged()) > count + 100)
        group.assert_writes_once_in_order(writers.acknowledged())
