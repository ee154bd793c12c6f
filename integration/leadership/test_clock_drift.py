"""A leader whose clock runs fast or slow never overlaps with its successor."""
import signal

import pytest

from harness.faults.faulty_clock import FaultyClock
from harness.leadership.backends import ETCD, MEMBERS, OUTRIDER, on_backends
from harness.leadership.ledger_group import Group, Writers
from harness.sidecar import wait_until

pytestmark = pytest.mark.realtime

DAY = 86_400


@on_backends(MEMBERS.marked("unsanitized"), ETCD.marked("nightly"), OUTRIDER.marked("nightly"))
@pytest.mark.parametrize("error", [0.05, -0.05])
def test_a_leader_with_clock_drift_keeps_writes_in_order(control_plane, tmp_path, error):
    faulty = FaultyClock(tmp_path)
    faulty.set_rate(error)
    faulty.set_wall(-DAY)
    with Group(control_plane=control_plane) as group, Writers(group, each=2) as writers:
        wrong = group.sidecars[0]
        wrong.kill()
        wrong.environment = faulty.preloaded()
        group.start(wrong)
        for _ in range(3):
            while group.leader() is not wrong:
                group.leader().admin("/leader/ledger/transfer", "POST")
            group.freeze(wrong)
            group.leader(besides=(wrong,))
            wrong.signal(signal.SIGCONT)
        count = len(writers.acknowledged())
        wait_until(lambda: len(writers.acknowledged()) > count + 100)
    group.assert_writes_once_in_order(writers.acknowledged())
