"""One of the configured endpoints leads to a foreign control plane, which accepts the same clients. Sidecars
and `ctl` must ignore that endpoint."""
import contextlib
import itertools
import json
import socket

import pytest

from harness import free_port
from harness.control.coordination import ALL, EtcdCluster, OutriderCluster, ctl, key
from harness.control.control_plane import ControlPlane, ctl_at, proposed_revision
from harness.faults.far_link import BreakableLink
from harness.leadership.ledger_group import Group, append, settle
from harness.sidecar import wait_until

ALERT = "control_plane_ids_differ"


class Address(BreakableLink):
    """A relay whose target can be switched to another node."""

    def pass_to(self, port):
        self.to = port
        for connection in list(self.connections):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


class Endpoints:
    """Three addresses that lead to the node on `port`."""

    def __init__(self, stack, port):
        self.addresses = [stack.enter_context(Address(port)) for _ in range(3)]
        self.endpoints = ",".join(f"127.0.0.1:{address.port}" for address in self.addresses)


@pytest.fixture
def stack():
    with contextlib.ExitStack() as one:
        yield one


@pytest.fixture(params=[pytest.param(OutriderCluster, id="outrider"),
                        pytest.param(EtcdCluster, id="etcd", marks=pytest.mark.needs("etcd"))])
def planes(request, stack):
    """Returns the right control plane and the foreign one."""
    return stack.enter_context(request.param(1)), stack.enter_context(request.param(1))


def mixed(ours, foreign):
    return f"{foreign.endpoints},{ours.endpoints},localhost:{ours.ports[0]}"


def cluster_id(cluster):
    return int(cluster.ok("/v3/maintenance/status", {})["header"]["cluster_id"])


def alert_of(sidecar):
    return next((alert for alert in sidecar.json("/overview")["alerts"] if alert["id"] == ALERT), None)


def test_ctl_writes_only_to_the_control_plane_of_most_endpoints(planes):
    ours, foreign = planes
    # Each run picks its first endpoint at random.
    for number in range(15):
        done = ctl(ours, "kv", "put", f"key-{number}", "value", endpoints=mixed(ours, foreign))
        assert done.returncode == 0, done.stderr
    assert foreign.keys(key(ALL, ALL)) == []
    assert len(ours.keys(key(ALL, ALL))) == 15


def test_ctl_writes_nothing_after_a_tie(planes):
    ours, foreign = planes
    done = ctl(ours, "--timeout", "1s", "kv", "put", "a", "1",
               endpoints=f"{foreign.endpoints},{ours.endpoints}")
    assert done.returncode == 1 and "different control planes" in done.stderr
    assert ours.get("a") is None and foreign.get("a") is None


def test_ctl_watch_from_a_revision_prints_only_the_right_events(planes):
    ours, foreign = planes
    revision = ours.put("a", "right")
    foreign.put("a", "wrong")
    for _ in range(8):
        done = ctl(ours, "watch", "a", "--revision", revision, "--count", 1, endpoints=mixed(ours, foreign))
        assert "right" in done.stdout, done


def test_ctl_status_lists_the_cluster_ids_and_fails(planes):
    ours, foreign = planes
    done = ctl(ours, "status", endpoints=mixed(ours, foreign))
    assert done.returncode == 1
    assert f"cluster ID {cluster_id(foreign):#018x}: {foreign.endpoints}\n" in done.stderr
    assert f"cluster ID {cluster_id(ours):#018x}: {ours.endpoints}, localhost" in done.stderr


def test_member_add_succeeds_if_the_nodes_come_up_after_the_first_survey(stack):
    ours = stack.enter_context(OutriderCluster(1))
    control = Endpoints(stack, ours.ports[0])
    for address in control.addresses:
        # Only the first connection to each address, which carries the status call, gets no response.
        address.swallows = itertools.chain([True], itertools.repeat(False)).__next__
    done = ctl(ours, "member", "add", "--learner", "127.0.0.1:1", endpoints=control.endpoints)
    assert done.returncode == 0, done.stderr


def test_snapshot_save_discards_the_backup_of_a_foreign_node(stack, tmp_path):
    ours, foreign = (stack.enter_context(OutriderCluster(1)) for _ in range(2))
    done = ctl(ours, "--json", "snapshot", "save", tmp_path / "backup", endpoints=mixed(ours, foreign))
    assert int(json.loads(done.stdout)["cluster_id"]) == cluster_id(ours)

    done = ctl(ours, "snapshot", "save", "--stale", tmp_path / "stale",
               endpoints=f"{foreign.endpoints},{ours.endpoints}")
    assert done.returncode == 1 and "different control planes" in done.stderr


@pytest.mark.slow
def test_group_never_uses_a_foreign_node_and_reports_it(planes, stack):
    ours, foreign = planes
    control = Endpoints(stack, ours.ports[0])
    with Group(control_plane=control, hold="30s") as group:
        settle(group)
        control.addresses[0].pass_to(foreign.ports[0])
        for sidecar in group.sidecars:
            details = wait_until(lambda: alert_of(sidecar), what="the alert")["details"]
            assert details[0].endswith(f"{cluster_id(foreign):#018x}, and is not used")

        # Restart each sidecar twice, because a new sidecar picks its first endpoint at random. Read only
        # /metrics, because the alert must appear even if nobody opens the admin UI.
        before = foreign.revision()
        for number, sidecar in enumerate(group.sidecars * 2):
            sidecar.kill()
            group.start(sidecar)
            wait_until(lambda: ALERT.encode() in sidecar.admin("/metrics").body, what="the alert's metric")
            settle(group)
            assert append(sidecar, b"%d" % number).status == 200
        assert foreign.revision() == before, "a sidecar wrote to the foreign control plane"
        group.assert_writes_once_in_order()

        control.addresses[0].pass_to(ours.ports[0])
        wait_until(lambda: not any(map(alert_of, group.sidecars)), what="the end of the alert")


@pytest.mark.slow
@pytest.mark.parametrize("machines", [1, 3])
def test_sidecars_follow_a_restore(stack, tmp_path, machines):
    control_plane = ControlPlane(1).start()
    stack.callback(control_plane.stop)
    (node,) = control_plane.nodes
    control = Endpoints(stack, node.port)
    with Group(control_plane=control) as group:
        settle(group)
        backup = tmp_path / "backup"
        assert ctl_at([node], "snapshot", "save", backup).returncode == 0
        node.restore(backup, proposed_revision(backup))
        for address in control.addresses[machines:]:
            address.pass_to(free_port())
        node.start()

        for sidecar in group.sidecars:
            wait_until(lambda: "cluster ID changed" in sidecar.log(None), what="the new cluster ID")
        wait_until(lambda: append(group.leader(), b"restored").status == 200, what="a write")
