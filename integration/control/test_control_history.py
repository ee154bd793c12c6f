"""Tests a long revision history on real nodes: reading it, limiting its size, and operations that scan all of
it."""
import concurrent.futures
import json

import pytest

from harness.clock import DEADLINE
from harness.control.control_plane import ControlPlane, raw, text
from harness.sidecar import run, wait_until

pytestmark = [pytest.mark.unsanitized, pytest.mark.slow]

KEYS = 1000
AT_ONCE = 100  # puts per transaction; etcd's limit is 128
VALUE = "v" * 500


def fill(node, rounds, keys=KEYS):
    """Puts every key once per round, and returns the revision of each transaction."""
    revisions = []
    for turn in range(rounds):
        for first in range(0, keys, AT_ONCE):
            puts = [{"requestPut": {"key": text(f"h/{i:05}"), "value": text(f"{VALUE}{turn}")}}
                    for i in range(first, first + AT_ONCE)]
            revisions.append(int(node.call("/kv/txn", {"success": puts})["header"]["revision"]))
    return revisions


@pytest.fixture
def control_plane():
    control_plane = ControlPlane().start()
    yield control_plane
    control_plane.stop()


def test_all_of_a_history_that_fits_can_be_read(control_plane):
    leader = control_plane.leader()
    revisions = fill(leader, 20)
    with leader.stream("/watch",
                       {"create_request": {"key": text("h/00500"), "start_revision": "1"}}) as stream:
        values = [raw(event["kv"]["value"]).decode() for event in stream.events(20)]
    assert values == [f"{VALUE}{turn}" for turn in range(20)]
    old = control_plane.followers()[0].range("h/", range_end=text("h0"), revision=str(revisions[99]))
    assert old == {f"h/{i:05}": f"{VALUE}9" for i in range(KEYS)}


def test_history_takes_at_most_64_mib_of_memory(control_plane):
    """Writes three times that much within the hour for which history is kept. The store is large enough for
    all of it."""
    leader = control_plane.leader()
    large = "v" * (1 << 20)
    revisions = [int(leader.put("large", f"{large}{turn}")["header"]["revision"]) for turn in range(200)]
    for node in control_plane.nodes:
        wait_until(lambda node=node: node.metric("outrider_control_revision") == revisions[-1], DEADLINE,
                   "all of it")
        wait_until(lambda node=node: node.metric("outrider_control_history_bytes") <= 64 << 20, DEADLINE,
                   "the compaction")
    assert leader.range("large", revision=str(revisions[-20])) == {"large": f"{large}180"}


def test_hashes_backups_and_writes_beside_a_large_compaction(control_plane, tmp_path):
    leader = control_plane.leader()
    last = fill(leader, 30)[-1]  # three times as much as is garbage-collected at once
    full = leader.metric("outrider_control_store_bytes")
    leader.call("/kv/compaction", {"revision": str(last)})
    file = tmp_path / "beside.snap"
    with concurrent.futures.ThreadPoolExecutor() as pool:
        hashes = [pool.submit(node.call, "/maintenance/hash") for node in control_plane.nodes
                  for _ in range(3)]
        saved = pool.submit(run, "ctl", "--endpoints", f"127.0.0.1:{leader.port}", "--json", "snapshot",
                            "save", file)
        for i in range(50):
            leader.put("beside", str(i))
        assert all(int(done.result()["hash"]) > 0 for done in hashes)
    assert json.loads(saved.result().stdout)["keys"] in (KEYS, KEYS + 1)
    leader.call("/kv/deleterange", {"key": text("beside")})
    revision = int(leader.put("last", "1")["header"]["revision"])

    def agreed():
        found = [node.call("/maintenance/hash") for node in control_plane.nodes]
        return {(each["header"]["revision"], each["hash"])
                for each in found if each["header"]["revision"] == str(revision)}

    wait_until(lambda: len(agreed()) == 1, DEADLINE, "one hash")
    for node in control_plane.nodes:
        wait_until(lambda: node.metric("outrider_control_store_bytes") < full / 20, DEADLINE,
                   "what was compacted to be gone")
        assert node.range("h/00000", serializable=True) == {"h/00000": VALUE + "29"}
