"""Another service can write to the control plane, but does not have the group's secret. Members must ignore
the records that it forges."""
import json

import pytest

from harness.control.coordination import key, plain
from harness.leadership.backends import ETCD, OUTRIDER, on_backends
from harness.leadership.ledger_group import Group, append, may_lead, settle, shares
from harness.sidecar import app, wait_until

pytestmark = [pytest.mark.slow, on_backends(ETCD, OUTRIDER)]


@pytest.fixture(scope="module")
def group(control_plane):
    with Group(control_plane=control_plane, lease=3, hold="1s") as one:
        yield one


def read(group, name):
    """Returns a key's value and its lease."""
    (entry,) = group.control_plane.ok("/v3/kv/range", key(name))["kvs"]
    return plain(entry["value"]), entry["lease"]


def alerts_about(sidecar, name):
    return name in json.dumps(sidecar.json("/overview")["alerts"])


def await_alerts(group, name):
    wait_until(lambda: all(alerts_about(one, name) for one in group.sidecars), what="each member's alert")


def delete(group, name):
    assert group.control_plane.ok("/v3/kv/deleterange", key(name))["deleted"] == "1"
    wait_until(lambda: not any(alerts_about(one, name) for one in group.sidecars), what="no alert")


def assert_blocks_until_deleted(group, name):
    await_alerts(group, name)
    assert [append(one, b"payment").status for one in group.sidecars] == [503] * 3
    delete(group, name)
    assert append(settle(group)[1], b"payment").status == 200


def test_a_forged_leader_gets_no_request_and_blocks_leadership(group):
    name = f"{group.keys}leadership/ledger/leader"
    settle(group)
    with app() as neighbour:
        group.control_plane.put(name,
                                json.dumps({"node": "ledger-9", "address": f"127.0.0.1:{neighbour.port}",
                                            "token": str(2 ** 50)}))
        assert_blocks_until_deleted(group, name)
        assert not neighbour.heads
    assert group.written[-1][0] < 2 ** 50


def test_a_leader_does_not_renew_a_record_that_was_changed_under_its_lease(group):
    name = f"{group.keys}leadership/ledger/leader"
    leader = settle(group)[0]
    record, lease = read(group, name)
    with app() as neighbour:
        forged = record.replace(f":{leader.port}", f":{neighbour.port}")
        group.control_plane.put(name, forged, lease=lease)
        wait_until(lambda: group.control_plane.get(name) not in (forged, None), what="the next leader")
        assert append(settle(group)[1], b"payment").status == 200
        assert not neighbour.heads


def test_a_former_record_is_not_believed_even_under_its_former_lease(group):
    name = f"{group.keys}leadership/ledger/leader"
    former = settle(group)[0]
    record, lease = read(group, name)
    assert former.admin("/leader/ledger/transfer", "POST").status == 200
    wait_until(lambda: settle(group)[0] is not former)
    group.control_plane.ok("/v3/lease/grant", {"ID": lease, "TTL": 600})
    group.control_plane.put(name, record, lease=lease)
    assert_blocks_until_deleted(group, name)


def test_a_member_restores_its_own_status(group):
    name = f"{group.keys}leadership/ledger/candidates/{settle(group)[1].member}"
    group.control_plane.put(name, "{}")
    wait_until(lambda: group.control_plane.get(name) != "{}")
    settle(group)


def test_a_copied_status_makes_no_member(group):
    leader = settle(group)[0]
    keys = f"{group.keys}leadership/ledger/candidates/"
    record, lease = read(group, keys + "ledger-0")
    group.control_plane.put(keys + "ledger-9", record, lease=lease)
    await_alerts(group, keys + "ledger-9")
    assert "ledger-9" not in may_lead(leader) and append(leader, b"payment").status == 200
    delete(group, keys + "ledger-9")


def test_partitions_believe_neither_a_forged_candidate_nor_the_record_of_another_partition(control_plane):
    with Group(control_plane=control_plane, partitions=3, partition_by="header:X-Account", lease=3) as parted:
        keys = f"{parted.keys}leadership/ledger/"
        wait_until(lambda: shares(parted.sidecars) == [1, 1, 1], 20, "even shares")
        parted.control_plane.put(keys + "candidates/ledger-9", '{"may_lead":true}')
        await_alerts(parted, keys + "candidates/ledger-9")
        record, lease = read(parted, keys + "0/leader")
        parted.control_plane.put(keys + "1/leader", record, lease=lease)
        await_alerts(parted, keys + "1/leader")
        assert shares(parted.sidecars) == [0, 1, 1]
        delete(parted, keys + "1/leader")
        wait_until(lambda: shares(parted.sidecars) == [1, 1, 1], 20, "even shares")
