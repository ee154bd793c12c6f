"""Health checks and responses report positions. These positions reveal lost writes, and add no load to a
control plane."""
import concurrent.futures

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.control.coordination import key
from harness.leadership.backends import OUTRIDER_NODE, on_backends
from harness.leadership.ledger_group import Writers, append, ctl, settle
from harness.leadership.replicas import alert, fall_back, replicated, write_without
from harness.sidecar import wait_until

pytestmark = pytest.mark.slow

STALENESS = 1.0  # seconds


@pytest.fixture
def group(control_plane):
    with replicated(control_plane=control_plane, max_staleness=f"{STALENESS:g}s") as one:
        yield one


def check_often(sidecar):
    assert sidecar.reload(sidecar.body.replace('"60s"', '"1s"').replace('"5s"', '"1s"'))[0] == 200


@pytest.mark.parametrize("rows", [0, 1])
def test_a_check_finds_old_data_and_without_a_good_replica_only_force_helps(group, rows):
    leader, *others = settle(group)
    check_often(leader)
    write_without(leader, *others)
    clock.sleep(2.5 * STALENESS)  # make the write older than max_staleness
    fall_back(leader, rows)
    alert(leader, "lost writes")
    alert(leader, "all members are more than max_staleness behind")
    assert ctl(leader, "transfer", "ledger", "--to", leader.member, "--force").returncode == 0
    assert append(others[0], b"").status == 200 and len(leader.ledger.log) == rows + 1


def test_a_check_with_an_older_position_costs_a_member_only_one_term(group):
    leader = settle(group)[0]
    check_often(leader)
    write_without(leader)
    # Make two checks report an old position. One is not enough, because the first may have been sent before
    # the write, in which case its old position is legitimate.
    leader.ledger.stale_checks = 2
    alert(leader, "lost writes")
    group.leader(besides=(leader,))
    wait_until(lambda: ctl(leader, "transfer", "ledger", "--to", leader.member).returncode == 0)
    write_without(leader)
    token = leader.ledger.log[-1][0]

    leader.ledger.stale_checks = 3
    wait_until(lambda: leader.ledger.stale_checks == 0)
    write_without(leader)
    assert leader.ledger.log[-1][0] == token
    alert(leader, "lost writes")

    fall_back(leader, 1)
    assert append(leader, b"on old data").status == 502
    group.leader(besides=(leader,))


def test_a_response_that_later_writes_overtake_is_no_loss(group):
    leader = settle(group)[0]
    ledger, token = leader.ledger, leader.json("/leader/ledger")["token"]
    check_often(leader)
    with concurrent.futures.ThreadPoolExecutor() as pool:
        for target in b"/healthz", b"/read":
            ledger.may_respond.clear()
            ledger.slow_target = target
            ledger.arrived.clear()
            read = pool.submit(leader.get, "/read")
            assert ledger.arrived.wait(DEADLINE)
            write_without(leader)
            ledger.may_respond.set()
            assert read.result().status == 200
    write_without(leader)
    assert ledger.log[-1][0] == token


@on_backends(OUTRIDER_NODE)
def test_writes_to_the_service_cost_the_control_plane_no_write(control_plane, group):
    def revision():
        return control_plane.ok("/v3/kv/range", key("any"))["header"]["revision"]

    def quiet():
        before, count = revision(), len(writers.acknowledged())
        wait_until(lambda: len(writers.acknowledged()) > count + 100, 30)
        return revision() == before

    settle(group)
    with Writers(group, pause=0.03) as writers:
        wait_until(quiet, 30, "a hundred writes without a write to the control plane")
