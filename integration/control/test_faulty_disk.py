"""Tests the simulated disk that control_view.py gives to nodes. Its model must match the real files,
and synced data must survive a power loss."""
import errno
import random
import subprocess

import pytest

from harness import free_port
from harness.control.control_plane import Refused
from harness.control.control_torture import Node
from harness.faults.faulty_disk import RECORD, VirtualDisk
from harness.sidecar import wait_until

pytestmark = pytest.mark.realtime

ROOT = "/d"


def records(*operations):
    """Encodes operations of the form (letter, fd, number, first, second). The last two are optional."""
    return b"".join(RECORD.pack(ord(letter), fd, number, len(first), len(second)) + first + second
                    for letter, fd, number, first, second in ((*given, b"", b"")[:5] for given in operations))


def disk_of(*operations):
    disk = VirtualDisk(ROOT)
    assert disk.replay(records(*operations)) == len(records(*operations))
    return disk


def left(disk):
    return {name: bytes(inode.durable) for name, inode in disk.top.durable.items() if not inode.directory}


TOP = ("O", 3, 0, b"/d")
FILE = [("O", 4, 1, b"/d/a"), ("W", 4, 0, b"one")]
SYNC_FILE = [("S", 4, 1), ("E", 4, 1)]
SYNC_TOP = [TOP, ("S", 3, 2), ("E", 3, 2)]


@pytest.mark.parametrize("operations, durable", [
    (FILE, {}),
    (FILE + SYNC_FILE, {}),  # the directory was not synced, so the file is lost
    (FILE + SYNC_TOP, {"a": b""}),
    (FILE + SYNC_FILE + SYNC_TOP, {"a": b"one"}),
    (FILE + SYNC_FILE[:1] + SYNC_TOP, {"a": b""}),  # the sync did not finish
    # This write happened while the sync was in progress.
    (FILE + SYNC_TOP + [("S", 4, 7), ("W", 4, 3, b"two"), ("E", 4, 7)], {"a": b"one"}),
    (FILE + SYNC_FILE + SYNC_TOP + [("T", 4, 1)], {"a": b"one"}),
    (FILE + SYNC_FILE + SYNC_TOP + [("R", -1, 0, b"/d/a", b"/d/b")], {"a": b"one"}),
    (FILE + SYNC_FILE + [("R", -1, 0, b"/d/a", b"/d/b")] + SYNC_TOP, {"b": b"one"}),
    (FILE + SYNC_FILE + SYNC_TOP + [("U", -1, 0, b"/d/a")], {"a": b"one"}),
    (FILE + SYNC_FILE + SYNC_TOP + [("O", 5, 2, b"/d/a"), ("S", 5, 9), ("E", 5, 9)], {"a": b""}),
])
def test_unsynced_writes_are_lost(operations, durable):
    disk = disk_of(*operations)
    disk.lose(random.Random(0), spare=False)
    assert left(disk) == durable


def test_unsynced_writes_may_survive_in_part(rng):
    """Files survive in the order of their creation, and contain only bytes that were written at some point,
    or zeros."""
    found = set()
    for _ in range(300):
        disk = disk_of(*FILE, *SYNC_FILE, *SYNC_TOP, ("W", 4, 0, b"2" * 1500), ("T", 4, 700),
                       ("O", 5, 1, b"/d/b"), ("O", 6, 1, b"/d/c"))
        disk.lose(rng)
        names = left(disk)
        assert sorted(names) in (["a"], ["a", "b"], ["a", "b", "c"])
        assert set(names["a"]) <= set(b"one2\0") and len(names["a"]) <= 1500, names
        found.add((len(names), len(names["a"])))
    assert len(found) >= 6, found


@pytest.mark.parametrize("offset", [600, 1300], ids=["overwrite", "append"])
def test_a_torn_write_leaves_the_synced_bytes_around_it(rng, offset):
    synced, unsynced = b"s" * 1300, b"u" * 300
    end = offset + len(unsynced)
    for _ in range(1000):
        disk = disk_of(*FILE, ("W", 4, 0, synced), *SYNC_FILE, *SYNC_TOP, ("W", 4, offset, unsynced))
        disk.lose(rng)
        file = left(disk)["a"]
        assert (file[:offset], file[end:]) == (synced[:offset], synced[end:])


def test_partial_record_is_dropped():
    text = records(*FILE)
    assert VirtualDisk(ROOT).replay(text[:-1]) == len(records(FILE[0]))


def test_next_process_syncs_the_unsynced_writes_of_a_killed_process(tmp_path):
    """A process is killed after an unlink, a rename and a write, but before it has recorded them. The next
    process continues with the same files and syncs them."""
    known = FILE + SYNC_FILE + SYNC_TOP + [("O", 5, 1, b"/d/b.tmp"), ("W", 5, 0, b"two"), ("S", 5, 3),
                                           ("E", 5, 3)] + SYNC_TOP
    for synced, durable in (False, {"a": b"one", "b.tmp": b"two"}), (True, {"b": b"two", "c": b"three"}):
        disk = disk_of(*known)
        disk.process_ended()
        for old in tmp_path.iterdir():
            old.unlink()
        (tmp_path / "b").write_bytes(b"two")
        (tmp_path / "c").write_bytes(b"three")
        disk.catch_up(tmp_path)
        if synced:
            disk.replay(records(("O", 7, 0, b"/d/c"), ("S", 7, 1), ("E", 7, 1),
                                *[(op, 3, *rest) for op, _, *rest in SYNC_TOP]))
        disk.lose(random.Random(0), spare=False)
        assert left(disk) == durable


def test_disk_model_follows_external_changes_to_a_file(rng):
    for _ in range(50):
        disk = disk_of(*FILE, ("W", 4, 900, rng.randbytes(700)), *SYNC_FILE, *SYNC_TOP,
                       ("W", 4, 0, rng.randbytes(rng.randrange(2000))))
        real = bytearray(disk.top.now["a"].bytes_now())
        for at in rng.sample(range(1600), 3):
            real[at:at + 1] = b"?"
        del real[rng.choice([700, 5000]):]
        real += bytes(rng.choice([0, 40]))
        disk.top.now["a"].follow(bytes(real))
        assert disk.top.now["a"].bytes_now() == real
        disk.sync_all()
        assert left(disk) == {"a": real}


# ---- under a real node -------------------------------------------------------------------------------------

@pytest.fixture
def node():
    one = Node("core-0", free_port(), free_port(), {}, segment_bytes="1MiB", snapshot_entries=100)
    one.put_on_faulty_disk()
    lead(one)
    yield one
    one.kill()


def lead(node):
    node.start()
    wait_until(lambda: node.metric("outrider_control_leader") == 1, 30, "a leader")


def test_the_disk_model_matches_the_real_files(node, tmp_path):
    for i in range(250):  # several segments and snapshots
        node.put(f"k{i % 7}", "x" * 20_000 + str(i))
    node.stop_keeping_data()
    node.disk.absorb()
    node.disk.virtual.sync_all()
    node.disk.virtual.write_to(tmp_path)
    done = subprocess.run(["diff", "-r", str(tmp_path), str(node.data)], capture_output=True, text=True)
    assert done.returncode == 0, done.stdout
    assert len(list(node.data.glob("wal/*.wal"))) > 1 and list(node.data.glob("*.snap"))


@pytest.mark.parametrize("how", ["error", "full"])
def test_a_node_acknowledges_no_failed_write(node, how):
    node.put("before", "kept")
    if how == "error":
        node.disk.fail_syncs(errno.EIO)
    else:
        node.disk.room(10)
    with pytest.raises((OSError, Refused)):
        node.put("after", "x")
    assert node.wait() == 1
    node._forget()
    reason = "Input/output error" if how == "error" else "No space left on device"
    node.wait_for_log("the node is shutting down: ")
    node.wait_for_log(reason)
    assert node.disk.failures() >= 1
    with pytest.raises(RuntimeError, match=reason):
        node.start()
    node.disk.power_loss(random.Random(0), spare=False)
    node.disk.heal()
    lead(node)
    assert node.range("before") == {"before": "kept"}
    assert node.range("after") == {}
