"""A progress notification applies to all watches on its stream, so no event at or below its revision may
follow it."""
import json

import pytest

from harness.control.control_plane import ControlPlane, text

VALUE = "x" * 500_000


@pytest.fixture(scope="module")
def node():
    control_plane = ControlPlane(count=1).start()
    yield control_plane.nodes[0]
    control_plane.stop()


def fill(node, key, count):
    """Returns the revisions of `count` large puts."""
    return [int(node.put(key, VALUE)["header"]["revision"]) for _ in range(count)]


def create(key, start=0):
    return {"create_request": {"key": text(key), "start_revision": str(start)}}


def send_together(stream, *messages):
    data = "".join(json.dumps(message) for message in messages).encode()
    stream.socket.sendall(b"%x\r\n%s\r\n" % (len(data), data))


def read_to_notice(stream):
    """Returns the revision of the next progress notification, and the revisions of the events before it."""
    seen = []
    while (message := stream.next()).get("watch_id") != "-1":
        seen += [int(event["kv"]["mod_revision"]) for event in message.get("events", ())]
    return int(message["header"]["revision"]), seen


def test_a_notice_waits_for_a_watch_that_fell_behind_after_the_request(node):
    # The backlog is larger than the socket's buffers, so the notification waits until the client reads.
    backlog = fill(node, "old", 24)
    with node.stream("/watch") as stream:
        send_together(stream, create("new"), {"progress_request": {}}, create("old", backlog[0]))
        assert stream.next()["created"]
        later = fill(node, "new", 30)
        notice, seen = read_to_notice(stream)
    assert (notice, sorted(seen)) == (later[-1], backlog + later)


def test_a_notice_waits_for_a_watch_that_was_created_after_the_request(node):
    backlog = fill(node, "history", 6)
    with node.stream("/watch") as stream:
        send_together(stream, create("idle"), {"progress_request": {}}, create("history", backlog[0]))
        assert read_to_notice(stream) == (backlog[-1], backlog)


def test_a_node_that_lags_reports_no_progress_below_the_start_of_a_watch(node):
    """Otherwise, etcd's clients would resume from that revision, and receive events twice."""
    revision = int(node.put("lagging", "")["header"]["revision"])
    with node.stream("/watch") as stream:
        send_together(stream, create("idle", revision + 3), {"progress_request": {}}, create("other"))
        assert stream.next()["created"] and stream.next()["created"]
        node.put("lagging", "")
        node.put("lagging", "")
        notice = stream.next()
        assert (notice["watch_id"], notice["header"]["revision"]) == ("-1", str(revision + 2))
