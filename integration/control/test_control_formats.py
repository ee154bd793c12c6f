"""A node rejects data files in a format that this version cannot read, and leaves them untouched."""
import pytest

from harness.control.control_plane import ControlPlane
from harness.sidecar import run, wait_until

FORMAT_OFFSET = 8  # its offset in a segment, a snapshot and a backup


def raise_format(file):
    data = bytearray(file.read_bytes())
    data[FORMAT_OFFSET] += 1
    file.write_bytes(data)


def contents(directory):
    return {file: file.read_bytes() for file in directory.rglob("*")
            if file.is_file() and file.name != "lock"}


@pytest.fixture
def node():
    control_plane = ControlPlane(count=1, snapshot_entries=100).start()
    yield control_plane.leader()
    control_plane.stop(check=False)


@pytest.mark.parametrize("files, advice", [("wal/*.wal", "Start the version of Outrider that wrote"),
                                           ("*.snap", "use the newer one")], ids=["log", "snapshot"])
def test_a_node_refuses_data_of_another_format(node, files, advice):
    for number in range(120):
        node.put("key", str(number))
    wait_until(lambda: list(node.data.glob("*.snap")), what="a snapshot")
    node.put("key", "last")
    node.stop_keeping_data()
    for file in node.data.glob(files):
        raise_format(file)
    before = contents(node.data)
    done = run("control", "-c", node.config)
    assert done.returncode != 0 and advice in done.stdout + done.stderr, done
    assert contents(node.data) == before


def test_a_backup_of_another_format_is_not_restored(node, tmp_path):
    backup = tmp_path / "backup"
    assert run("ctl", "snapshot", "save", backup, "--endpoints", f"{node.host}:{node.port}").returncode == 0
    node.stop_keeping_data()
    node.data.rename(node.data.with_name("old"))
    raise_format(backup)
    before = backup.read_bytes()
    done = run("ctl", "snapshot", "restore", backup, "--config", node.config, "--revision", "1000")
    assert done.returncode != 0 and "use the newer one" in done.stdout + done.stderr, done
    assert backup.read_bytes() == before and not node.data.exists()
