"""Checks that each kind of process has synced what it acknowledges.

The unit tests cut the power of a simulated file system. These tests run the real program on the real one, so
they also cover the system calls, and the code that does not take a simulated file system.
"""
import os

import pytest

from harness import clock
from harness.control.control_plane import ControlNode, ControlPlane, proposed_revision
from harness.faults.faulty_disk import FaultyDisk
from harness.idempotency.keyed import StoreKind, keyed_body, post, sidecar_with
from harness.leadership.ledger_group import Group, token_of
from harness.sidecar import run
from harness.traffic.resilience import echo, endpoints

pytestmark = pytest.mark.unsanitized

VOTE = "leadership.ledger"


def on_disk(disk):
    """Returns the command prefix that runs a program on this disk."""
    return ["env", *(f"{name}={value}" for name, value in disk.preloaded().items())]


def assert_synced(disk):
    # A lock file means nothing after a power loss.
    unsynced = {path for path in disk.unsynced() if not path.endswith("lock")}
    assert not unsynced, f"not synced: {sorted(unsynced)}"


@pytest.fixture
def disk(tmp_path):
    (tmp_path / "disk").mkdir()
    return FaultyDisk(tmp_path / "disk", tmp_path)


def run_on(disk, *words):
    done = run(*words, env={**os.environ, **disk.preloaded()})
    assert done.returncode == 0, done


class NodeOnFaultyDisk(ControlNode):
    def command(self):
        self.disk = FaultyDisk(self.data, self.directory)
        return [*on_disk(self.disk), *super().command()]


def test_a_log_store_syncs_its_new_directories_and_its_keys(disk):
    with StoreKind("log", path=str(disk.root / "lib/outrider/keys")) as store, endpoints(echo) as (app,), \
            sidecar_with(store, keyed_body(app.port), environment=disk.preloaded()) as sidecar:
        assert post(sidecar, "paid").status == 200
        assert_synced(disk)


def test_a_node_syncs_its_writes_and_ctl_syncs_its_backups(disk):
    control_plane = ControlPlane(1, kind=NodeOnFaultyDisk).start()
    node, = control_plane.nodes
    try:
        node.put("k", "saved")
        assert_synced(node.disk)

        run_on(disk, "ctl", "--endpoints", control_plane.endpoints, "snapshot", "save", disk.root / "online")
        assert_synced(disk)
        node.kill()
        run_on(disk, "ctl", "snapshot", "save", disk.root / "offline", "--data", node.data)
        assert_synced(disk)

        config = node.directory / "restored.toml"
        config.write_text(node.config.read_text().replace(str(node.data), str(disk.root / "restored")))
        backup = disk.root / "offline"
        run_on(disk, "ctl", "snapshot", "restore", backup, "-c", config, "--revision",
               proposed_revision(backup))
        assert_synced(disk)
    finally:
        control_plane.stop()


def test_a_new_signing_key_is_synced(disk):
    run_on(disk, "ctl", "rollout", "keygen", disk.root / "rollout.key")
    assert (disk.root / "rollout.key").exists()
    assert_synced(disk)


def test_new_secrets_and_their_directory_are_synced(disk):
    run_on(disk, "secrets", "shop", "--dir", disk.root / "secrets")
    assert (disk.root / "secrets/control.secret").exists()
    assert_synced(disk)


def test_an_overwritten_vote_is_synced():
    group = Group(lease=1)
    for sidecar in group.sidecars:
        sidecar.disk = FaultyDisk(sidecar.directory / "state", sidecar.directory)
        sidecar.prefix = on_disk(sidecar.disk)
        # An earlier process wrote this vote, and died before it synced the file or its name.
        sidecar.disk.root.mkdir()
        (sidecar.disk.root / VOTE).write_text(f"{int((clock.wall() - 60) * 1e6)}\n")
        sidecar.disk.before_start()

    with group:
        token = token_of(group.leader())
        voters = [one for one in group.sidecars if int((one.disk.root / VOTE).read_text()) >= token]
        assert sum(VOTE not in one.disk.unsynced() for one in voters) >= 2, "no majority has synced its vote"


def test_a_canary_syncs_its_config_version_and_the_end_of_its_canary_phase(service):
    for name in "ledger-0", "ledger-1":
        sidecar = service.new(name)
        sidecar.disk = FaultyDisk(sidecar.state, sidecar.directory)
        sidecar.prefix = [*sidecar.prefix, *on_disk(sidecar.disk)]
        service.sidecars.append(sidecar.start())
    service.registered()
    _, canary = service.start_canary("one")
    assert (canary.state / "trying").exists()
    canary.end()
    assert not (canary.state / "trying").exists()
    assert_synced(canary.disk)
