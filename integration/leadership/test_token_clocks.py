"""Tests fencing tokens under wrong wall clocks and after a loss of state
(control/leadership/hybrid_clock.h)."""
import re
import shutil

import pytest

from harness import clock
from harness.control.coordination import OutriderCluster
from harness.faults.faulty_clock import FaultyClock
from harness.leadership.ledger_group import Group, append
from harness.sidecar import Sidecar, wait_until

pytestmark = pytest.mark.slow

HOUR = 3600


def group_with_clock(seconds, control_plane=None):
    """Returns a group whose first member's wall clock is this far ahead. Only that member is healthy."""
    group = Group(control_plane=control_plane)
    wrong = group.sidecars[0]
    wrong.clock = FaultyClock(wrong.directory)
    wrong.clock.set_wall(seconds)
    variables = wrong.clock.preloaded()
    wrong.prefix = ["env", *(f"{name}={value}" for name, value in variables.items())]
    for ledger in group.ledgers[1:]:
        ledger.healthy = False
    return group


def token_of_write(group, sidecar):
    wait_until(lambda: append(sidecar, str(clock.now()).encode()).status == 200, 30, "a write")
    return group.written[-1][0]


def replace_pods(group, started):
    """Kills all sidecars and deletes their state. Starts only those in `started` again."""
    for sidecar in group.sidecars:
        sidecar.kill()
        shutil.rmtree(sidecar.directory / "state", ignore_errors=True)
    # Make all services unhealthy during the start, so that no leader is elected until all sidecars are up,
    # however slowly they start.
    group.ledgers[0].healthy = False
    list(group.starters.map(Sidecar.start, started))
    group.ledgers[0].healthy = True


def alerts(sidecar):
    return [alert for alert in sidecar.json("/overview")["alerts"] if "clocks" in alert["what"]]


def test_tokens_rise_after_a_fast_clock_has_led_and_all_state_is_lost():
    with group_with_clock(HOUR) as group:
        fast = group.sidecars[0]
        first = token_of_write(group, fast)
        assert first < (clock.wall() + 60) * 1000
        wait_until(lambda: not alerts(fast))
        fast.clock.set_wall(0)
        replace_pods(group, group.sidecars)
        assert token_of_write(group, fast) > first


def test_tokens_rise_when_a_slow_clock_leads_after_all_state_is_lost():
    with group_with_clock(0) as group:
        slow = group.sidecars[0]
        first = token_of_write(group, slow)
        slow.clock.set_wall(-HOUR)
        replace_pods(group, group.sidecars)
        assert token_of_write(group, slow) > first


def test_two_clocks_that_differ_elect_a_leader_and_raise_an_alert_until_the_third_proves_the_token():
    with group_with_clock(HOUR) as group:
        fast, second, third = group.sidecars
        first = token_of_write(group, fast)
        replace_pods(group, [fast, second])
        assert first < token_of_write(group, fast) < (clock.wall() + 60) * 1000
        (alert,) = wait_until(lambda: alerts(fast))
        (detail,) = alert["details"]
        assert abs(float(re.search(r"ledger-1 (\S+) s", detail)[1]) + HOUR) < 60
        assert "ledger-2 did not reply" in detail
        fast.wait_for_log(detail)
        group.start(third)
        wait_until(lambda: not alerts(fast))


def test_a_token_that_fell_is_replaced_when_the_clocks_agree_again():
    with group_with_clock(0) as group:
        slow, second, _ = group.sidecars
        first = token_of_write(group, slow)
        slow.clock.set_wall(-HOUR)
        replace_pods(group, [slow, second])
        assert token_of_write(group, slow) < first
        wait_until(lambda: alerts(slow))
        slow.clock.set_wall(0)
        wait_until(lambda: token_of_write(group, slow) > first)
        wait_until(lambda: not alerts(slow))


def test_tokens_fall_only_if_both_control_plane_and_sidecars_forget_a_fast_clock():
    """docs/leader-election.md documents this limitation."""
    with OutriderCluster(1) as control_plane, group_with_clock(HOUR, control_plane) as group:
        fast, second, _ = group.sidecars

        def lose_quorum():
            control_plane.kill(0)
            shutil.rmtree(control_plane.members[0].directory / "data")
            control_plane.restart(0)

        first = token_of_write(group, fast)
        assert first > (clock.wall() + HOUR - 60) * 1000
        assert token_of_write(group, second) >= first
        fast.kill()
        lose_quorum()
        second.ledger.healthy = True
        assert token_of_write(group, second) > first

        replace_pods(group, [])
        lose_quorum()
        group.start(second)
        assert token_of_write(group, second) < first
