"""Runs three real control-plane nodes on loopback, and tests the API on each node, failures, restarts and
rejected input."""
import json
import os
import pathlib
import re
import select
import signal
import socket
import struct
import subprocess
import tempfile
import threading

import pytest

from harness import clock, free_port, toml_table
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.control.control_plane import ControlNode, ControlPlane, Refused, copied_data, raw, refused, text
from harness.sidecar import run, run_unprivileged, wait_until

pytestmark = pytest.mark.unsanitized


@pytest.fixture(scope="module")
def control_plane_of_module():
    control_plane = ControlPlane().start()
    yield control_plane
    control_plane.stop()


@pytest.fixture
def control_plane(control_plane_of_module):
    yield control_plane_of_module
    for node in control_plane_of_module.nodes:
        assert node.alive(), f"{node.node_name} ended with {node.child.returncode}:\n{node.log()}"


# ---- the key space over every node -------------------------------------------------------------------------

def test_acknowledged_writes_are_readable_at_every_node(control_plane):
    for i, node in enumerate(control_plane.nodes):
        response = node.put(f"each/{i}", f"value {i}")
        assert set(response["header"]) == {"cluster_id", "member_id", "revision", "raft_term"}
        for other in control_plane.nodes:
            assert other.range(f"each/{i}") == {f"each/{i}": f"value {i}"}


def test_a_transaction_decides_once_for_all_nodes(control_plane):
    key = text("lock")
    won = []
    for node in control_plane.nodes:
        response = node.call("/kv/txn", {
            "compare": [{"key": key, "target": "VERSION", "result": "EQUAL", "version": "0"}],
            "success": [{"request_put": {"key": key, "value": text(node.node_name)}}],
            "failure": [{"request_range": {"key": key}}]})
        won.append(response.get("succeeded", False))
        if not won[-1]:
            assert raw(response["responses"][0]["response_range"]["kvs"][0]["value"]) == b"core-0"
    assert won == [True, False, False]


def test_range_deletes_and_old_revisions(control_plane):
    node = control_plane.nodes[1]
    first = int(node.put("old/a", "1")["header"]["revision"])
    node.put("old/a", "2")
    node.put("old/b", "3")
    assert node.range("old/", range_end=text("old0")) == {"old/a": "2", "old/b": "3"}
    assert node.range("old/a", revision=str(first)) == {"old/a": "1"}
    assert node.range("old/a", serializable=True) == {"old/a": "2"}
    response = node.call("/kv/deleterange", {"key": text("old/"), "range_end": text("old0"), "prev_kv": True})
    assert response["deleted"] == "2" and len(response["prev_kvs"]) == 2
    assert node.range("old/", range_end=text("old0")) == {}


def test_compacted_and_future_revisions(control_plane):
    node = control_plane.nodes[2]
    first = int(node.put("gone", "1")["header"]["revision"])
    last = int(node.put("gone", "2")["header"]["revision"])
    node.call("/kv/compaction", {"revision": str(last)})
    for other in control_plane.nodes:
        assert refused(other.range, "gone", revision=str(first)) == (
            400, "etcdserver: mvcc: required revision has been compacted", 11)
        assert refused(other.range, "gone", revision=str(last + 10**6)) == (
            400, "etcdserver: mvcc: required revision is a future revision", 11)
    assert refused(node.call, "/kv/compaction", {"revision": str(first)}) == (
        400, "etcdserver: mvcc: required revision has been compacted", 11)
    with node.stream("/watch",
                     {"create_request": {"key": text("gone"), "start_revision": str(first)}}) as stream:
        assert stream.next()["created"]
        cancelled = stream.next()
        assert cancelled["canceled"] and cancelled["compact_revision"] == str(last)


# ---- leases ------------------------------------------------------------------------------------------------

def test_leases_are_the_same_at_every_node(control_plane):
    lease = control_plane.nodes[0].call("/lease/grant", {"TTL": "60", "ID": "4711"})
    assert (lease["ID"], lease["TTL"]) == ("4711", "60")
    control_plane.nodes[1].put("leased", "x", lease="4711")
    for node in control_plane.nodes:
        observed = node.call("/lease/timetolive", {"ID": "4711", "keys": True})
        assert (50 <= int(observed["TTL"]) <= 60 and observed["grantedTTL"] == "60"
                and observed["keys"] == [text("leased")])
        assert {"ID": "4711"} in node.call("/kv/lease/leases")["leases"]
        with node.stream("/lease/keepalive", {"ID": "4711"}) as stream:
            assert stream.next()["TTL"] == "60"
            stream.send({"ID": "99999"})
            unknown = stream.next()
            assert unknown["ID"] == "99999" and "TTL" not in unknown
            stream.end_input()
            assert stream.next() is None
    assert refused(control_plane.nodes[2].call, "/lease/grant", {"TTL": "60", "ID": "4711"}) == (
        412, "etcdserver: lease already exists", 9)
    control_plane.nodes[2].call("/lease/revoke", {"ID": "4711"})
    assert control_plane.nodes[0].range("leased") == {}
    assert refused(control_plane.nodes[1].call, "/kv/lease/revoke", {"ID": "4711"}) == (
        404, "etcdserver: requested lease not found", 5)
    assert refused(control_plane.nodes[1].put, "leased", "x", lease="4711") == (
        404, "etcdserver: requested lease not found", 5)
    assert control_plane.nodes[1].call("/lease/timetolive", {"ID": "4711"})["TTL"] == "-1"


def test_an_expired_lease_deletes_its_keys(control_plane):
    node = control_plane.followers()[0]
    lease = node.call("/lease/grant", {"TTL": "2"})["ID"]
    node.put("mortal", "x", lease=lease)
    with node.stream("/watch", {"create_request": {"key": text("mortal")}}) as stream:
        assert stream.next()["created"]
        assert stream.events(1)[0]["type"] == "DELETE"
    assert node.range("mortal") == {}


# ---- watches -----------------------------------------------------------------------------------------------

def test_a_watch_sees_every_change_once_and_in_order(control_plane):
    streams = [node.stream("/watch", {"create_request": {"key": text("w/"), "range_end": text("w0")}})
               for node in control_plane.nodes]
    created = [int(stream.next()["header"]["revision"]) for stream in streams]
    for i in range(30):
        control_plane.nodes[i % 3].put(f"w/{i % 5}", str(i))
    for stream in streams:
        events = stream.events(30)
        assert [raw(event["kv"]["value"]) for event in events] == [b"%d" % i for i in range(30)]
        stream.close()
    with control_plane.nodes[1].stream("/watch",
                                       {"create_request": {"key": text("w/"), "range_end": text("w0"),
                                                           "start_revision": str(min(created) + 1)}},
                                       ) as again:
        again.next()
        assert [raw(event["kv"]["value"]) for event in again.events(30)] == [b"%d" % i for i in range(30)]


def test_watches_of_one_stream_are_created_and_canceled(control_plane):
    with control_plane.nodes[0].stream("/watch", {"create_request": {"key": text("p")}}) as stream:
        assert stream.next().get("watch_id") is None  # an omitted ID means 0
        stream.send({"create_request": {"key": text("q"), "watch_id": "7", "prev_kv": True}})
        assert stream.next()["watch_id"] == "7"
        stream.send({"create_request": {"key": text("q"), "watch_id": "7"}})
        assert stream.next()["cancel_reason"] == "mvcc: duplicate watch ID provided on the WatchStream"
        stream.send({"create_request": {"key": text("z"), "range_end": text("a")}})
        assert stream.next()["cancel_reason"] == "mvcc: watcher range is empty"
        control_plane.nodes[1].put("q", "1")
        assert stream.next()["watch_id"] == "7"
        stream.send({"progress_request": {}})
        observed = stream.next()
        assert observed["watch_id"] == "-1" and int(observed["header"]["revision"]) > 1
        stream.send({"cancel_request": {"watch_id": "7"}})
        assert stream.next()["canceled"]
        control_plane.nodes[1].put("q", "2")
        control_plane.nodes[1].put("p", "3")
        assert raw(stream.events(1)[0]["kv"]["key"]) == b"p"


def test_watches_per_stream_are_limited(control_plane):
    with control_plane.nodes[0].stream("/watch", {"create_request": {"key": text("many")}}) as stream:
        assert stream.next()["created"]
        for _ in range(99):
            for _ in range(101):
                stream.send({"create_request": {"key": text("many")}})
            assert all(stream.next()["created"] for _ in range(101))
        stream.send({"create_request": {"key": text("many")}})
        assert stream.next()["cancel_reason"] == "too many watches on this stream: open another"
        for _ in range(50):
            stream.send({"progress_request": {}})
        assert stream.next()["watch_id"] == "-1"


def filled(node, name, count=24):
    """Writes half a megabyte per revision, so that a watch needs a while to catch up. Returns the first and
    the last revision."""
    revisions = [int(node.put(name, f"{i:06}" + "y" * 500_000)["header"]["revision"]) for i in range(count)]
    return revisions[0], revisions[-1]


def test_a_watch_that_is_behind_tells_its_progress_when_it_has_caught_up(control_plane):
    node = control_plane.nodes[0]
    first, last = filled(node, "behind")
    with node.stream("/watch",
                     {"create_request": {"key": text("behind"), "start_revision": str(first)}}) as stream:
        stream.send({"progress_request": {}})
        assert stream.next()["created"]
        assert len(stream.events(24)) == 24
        observed = stream.next()
        assert observed["watch_id"] == "-1" and int(observed["header"]["revision"]) >= last
    node.call("/kv/deleterange", {"key": text("behind")})


def test_canceled_watch_sends_no_progress_notification(control_plane):
    node = control_plane.nodes[0]
    first, _ = filled(node, "cancelled")
    with node.stream("/watch", {"create_request": {"key": text("idle")}}) as stream:
        stream.send({"create_request": {"key": text("cancelled"), "watch_id": "7",
                                        "start_revision": str(first)}})
        stream.send({"progress_request": {}})
        stream.send({"cancel_request": {"watch_id": "7"}})
        while not (message := stream.next()).get("canceled"):
            assert message.get("created") or message.get("events"), message
        assert stream.next()["watch_id"] == "-1"
    node.call("/kv/deleterange", {"key": text("cancelled")})


def test_a_client_that_does_not_read_gets_backpressure(control_plane):
    """Without backpressure, the client's unread responses would accumulate in the node's memory."""
    node = control_plane.nodes[1]
    message = b"17\r\n" + b'{"progress_request":{}}' + b"\r\n"
    with node.stream("/watch") as stream:
        stream.socket.settimeout(2)
        sent, bound = 0, 64 << 20
        batch = message * 2000
        while sent < bound:
            try:
                sent += stream.socket.send(batch[sent % len(message):])
            except TimeoutError:
                break
        assert sent < bound, "everything was read"
        stream.socket.settimeout(DEADLINE)
        cut = sent % len(message)
        rest = threading.Thread(target=stream.socket.sendall, args=(message[cut:] if cut else b"",))
        rest.start()
        for _ in range(-(-sent // len(message))):
            assert stream.next()["watch_id"] == "-1"
        rest.join()


def test_watcher_disconnects_do_no_harm(control_plane):
    node = control_plane.nodes[0]
    for linger in (True, False):
        streams = [node.stream("/watch", {"create_request": {"key": text("hang")}}) for _ in range(20)]
        for stream in streams:
            stream.next()
        big = "x" * 100_000
        stop = threading.Event()

        def write(value=big, stopped=stop):
            while not stopped.is_set():
                control_plane.nodes[1].put("hang", value)

        writer = threading.Thread(target=write)
        writer.start()
        for stream in streams:  # close them while the writer is active
            if linger:  # close with a reset
                stream.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            stream.close()
        stop.set()
        writer.join()
    wait_until(lambda: node.metric("outrider_control_watchers") == 0, DEADLINE, "no watchers")


def test_a_watcher_that_does_not_read_gets_everything_when_it_reads_again(control_plane):
    node = control_plane.nodes[2]
    with node.stream("/watch", {"create_request": {"key": text("slow")}}) as stream:
        assert stream.next()["created"]
        filled(node, "slow", 24)
        values = [raw(event["kv"]["value"])[:6] for event in stream.events(24)]
        assert values == [b"%06d" % i for i in range(24)]
    control_plane.nodes[0].call("/kv/deleterange", {"key": text("slow")})


# ---- bad input ---------------------------------------------------------------------------------------------

def test_oversized_requests_are_refused(control_plane):
    node = control_plane.nodes[0]
    assert refused(node.put, "big", "x" * (1600 << 10)) == (400, "etcdserver: request is too large", 3)
    assert refused(node.put, "big", "x" * (6 << 20)) == (400, "etcdserver: request is too large", 3)
    ops = [{"request_put": {"key": text(f"op{i}"), "value": ""}} for i in range(129)]
    assert refused(node.call, "/kv/txn", {"success": ops}) == (
        400, "etcdserver: too many operations in txn request", 3)
    node.put("big", "x" * (1 << 20))
    assert len(control_plane.nodes[1].range("big")["big"]) == 1 << 20


@pytest.mark.parametrize("path,body,status", [
    ("/v3/kv/put", b"{", 400), ("/v3/kv/put", b"[]", 400), ("/v3/kv/put", b'{"key":7}', 400),
    ("/v3/kv/put", b"{}", 400),
    ("/v3/nowhere", b"{}", 404), ("/v3/watch", b"}", 400), ("/v3/watch", b"[" * 1000, 400),
    ("/v3/lease/keepalive", b'{"ID":"x"}', 400), ("/v3/kv/txn", b"[" * 100_000, 400)])
def test_malformed_requests_are_refused(control_plane, path, body, status):
    node = control_plane.nodes[0]
    with socket.create_connection(("127.0.0.1", node.port), DEADLINE) as connection:
        connection.sendall(b"POST %s HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s"
                           % (path.encode(), len(body), body))
        assert int(connection.makefile("rb").readline().split()[1]) == status


@pytest.mark.slow
def test_unknown_clients_on_the_peer_port_do_no_harm(control_plane):
    node = control_plane.nodes[0]
    for data in (b"GET / HTTP/1.1\r\n\r\n", b"\0" * 100, os.urandom(5000), struct.pack("<II", 1 << 30, 0),
                 struct.pack("<II", 1 << 20, 0),  # a valid frame length, but too long for the first frame
                 struct.pack("<II", 4, 0) + b"abcd"):
        with socket.create_connection(("127.0.0.1", node.peer_port), DEADLINE) as connection:
            connection.sendall(data)
            connection.settimeout(DEADLINE)
            try:
                while connection.recv(4096):
                    pass
            except ConnectionResetError:
                pass
    # This client trickles bytes, and never completes the handshake.
    with socket.create_connection(("127.0.0.1", node.peer_port), DEADLINE) as slow:
        slow.sendall(struct.pack("<II", 60_000, 0))
        slow.settimeout(0.05)

        def ended():
            try:
                slow.send(b"x")
                return slow.recv(1) == b""
            except TimeoutError:
                return False
            except OSError:
                return True
        wait_until(ended, DEADLINE, "the end of one who never says who it is")
    idle = [socket.create_connection(("127.0.0.1", node.peer_port), DEADLINE) for _ in range(100)]
    node.put("still", "here")
    for connection in idle:
        connection.close()
    node.wait_for_log("not an outrider node")
    observed = [line for line in node.log(None).splitlines() if "not an outrider node" in line]
    # The warning is logged at most once every 30 s.
    assert (len(observed) == 1 and " warning control.peer_listen: closed the connection from 127.0.0.1:"
            in observed[0]), observed


def test_health_version_and_metrics_endpoints(control_plane):
    node = control_plane.nodes[1]
    # A new node knows its leader before it has caught up.
    wait_until(lambda: node.get("/ready")[0] == 200, DEADLINE, "readiness")
    assert node.get("/health") == (200, b'{"health":"true"}')
    assert json.loads(node.get("/version")[1])["etcdcluster"] == "3.5.0"
    for name in ("control_commit_index", "control_term", "control_apply_seconds_count",
                 "wal_sync_seconds_count"):
        assert node.metric("outrider_" + name) > 0, name
    members = node.call("/cluster/member/list")["members"]
    assert sorted(member["name"] for member in members) == ["core-0", "core-1", "core-2"]
    assert all(member["clientURLs"] and member["peerURLs"] for member in members)


# ---- failures ----------------------------------------------------------------------------------------------

@pytest.mark.slow
def test_a_killed_leader_is_replaced_and_comes_back(control_plane):
    leader = control_plane.leader()
    others = control_plane.followers()
    leader.put("before", "kept")
    leader.kill()
    new = control_plane.leader(among=others)
    assert new is not leader
    for node in others:
        node.put(f"meanwhile/{node.node_name}", "x")
        assert node.range("before") == {"before": "kept"}
    leader.start()
    wait_until(lambda: leader.metric("outrider_control_has_leader") == 1, DEADLINE,
               "the old leader to follow")
    for node in others:
        assert leader.range(f"meanwhile/{node.node_name}") == {f"meanwhile/{node.node_name}": "x"}


@pytest.mark.slow
def test_a_frozen_leader_serves_no_stale_read_after_it_resumes(control_plane):
    leader = control_plane.leader()
    others = control_plane.followers()
    leader.put("paused", "old")
    lease = leader.call("/lease/grant", {"TTL": "2"})["ID"]
    leader.pause()
    try:
        control_plane.leader(among=others)
        others[0].put("paused", "new")
        wait_until(lambda: others[0].call("/lease/timetolive", {"ID": lease}).get("TTL") == "-1", DEADLINE,
                   "the lease to expire")
        # These requests wait in the paused leader's socket. On resuming, it reads them before it knows how
        # long it was paused.
        early = [leader.stream("/lease/keepalive", {"ID": lease}) for _ in range(3)]
        reads = []
        threads = [threading.Thread(target=lambda: reads.append(leader.range("paused"))) for _ in range(3)]
        for thread in threads:
            thread.start()
    finally:
        leader.resume()
    for thread in threads:
        thread.join()
    assert reads == [{"paused": "new"}] * 3
    for stream in early:
        assert "TTL" not in stream.next()
        stream.close()


@pytest.mark.slow
def test_without_a_majority_no_write_is_acknowledged(control_plane):
    leader = control_plane.leader()
    leader.put("before", "x")
    others = control_plane.followers()
    for node in others:
        node.pause()
    try:
        status, error, _ = refused(leader.put, "alone", "x")
        assert status == 503 and error in ("etcdserver: request timed out", "etcdserver: no leader",
                                           "etcdserver: leader changed")
        assert leader.get("/health")[0] == 503
        assert leader.range("before", serializable=True) == {"before": "x"}
        assert len(leader.call("/cluster/member/list")["members"]) == 3
        assert refused(leader.call, "/cluster/member/list", {"linearizable": True})[0] == 503
    finally:
        for node in others:
            node.resume()
    control_plane.leader()
    control_plane.nodes[0].put("alone", "y")
    assert control_plane.nodes[1].range("alone") == {"alone": "y"}
    assert len(control_plane.nodes[1].call("/cluster/member/list", {"linearizable": True})["members"]) == 3


@pytest.mark.slow
def test_all_killed_at_once_lose_nothing_that_was_acknowledged():
    control_plane = ControlPlane(snapshot_entries=200).start()
    try:
        for i in range(300):
            control_plane.nodes[i % 3].put(f"k/{i % 50}", str(i))
        expected = control_plane.nodes[0].range("k/", range_end=text("k0"))
        for node in control_plane.nodes:
            node.kill()
        for node in control_plane.nodes:
            node.start()
        control_plane.leader()
        for node in control_plane.nodes:
            assert node.range("k/", range_end=text("k0")) == expected
    finally:
        control_plane.stop()


@pytest.mark.slow
def test_a_node_that_missed_a_snapshot_is_sent_it():
    control_plane = ControlPlane(snapshot_entries=100).start()
    try:
        behind = control_plane.followers()[0]
        behind.kill()
        others = control_plane.alive()
        for i in range(400):
            others[0].put("many", "z" * 20_000 + str(i))
        behind.start()
        wait_until(lambda: behind.metric("outrider_control_applied_index") == others[0].metric(
                     "outrider_control_applied_index"), DEADLINE, "the node to catch up")
        assert behind.range("many", serializable=True)["many"].endswith("399")
        behind.wait_for_log("installed the leader's snapshot of entry")
        names = os.listdir(behind.data)
        assert any(name.startswith("snapshot-") and name.endswith(".snap") for name in names), names
        behind.kill()
        behind.start()
        wait_until(lambda: behind.range("many", serializable=True).get("many", "").endswith("399"), DEADLINE,
                   "it to have it after a restart")
    finally:
        control_plane.stop()


# ---- what a node refuses to start with ---------------------------------------------------------------------

def refusal(node):
    node.command()
    done = subprocess.run([PROGRAM, "control", "-c", str(node.config)],
                          capture_output=True, text=True, timeout=DEADLINE)
    assert done.returncode == 1, done
    return done.stderr


@pytest.mark.slow
def test_a_foreign_data_directory_is_refused():
    control_plane = ControlPlane().start()
    untrusted = ControlPlane(1)
    try:
        control_plane.nodes[0].put("x", "y")
        first = control_plane.nodes[0]
        assert "is in use by process" in refusal(ControlNode(
            "core-0", free_port(), free_port(), control_plane.peers, data=str(first.data)))
        for node in control_plane.nodes:
            node.stop_keeping_data()

        def copy(**settings):
            return refusal(ControlNode(settings.pop("name", "core-0"), free_port(), free_port(),
                                       settings.pop("peers", control_plane.peers),
                                       data=str(copied_data(first)),
                                       **settings))

        assert "holds the data of node core-0" in copy(name="core-1")
        assert "holds the data of the cluster" in copy(cluster="other")
        assert "core-0 is at" in copy(peers={"core-0": "127.0.0.1:1", "x": "127.0.0.1:2"})

        damaged = copied_data(first)
        segment = sorted((damaged / "wal").glob("*.wal"))[0]
        content = bytearray(segment.read_bytes())
        content[120] ^= 0xff
        segment.write_bytes(content)
        observed = refusal(ControlNode("core-0", free_port(), free_port(), control_plane.peers,
                                       data=str(damaged)))
        assert segment.name in observed and "offset" in observed

        for node in control_plane.nodes:
            node.start()
        control_plane.leader()
        assert control_plane.nodes[2].range("x") == {"x": "y"}
    finally:
        control_plane.stop()
        untrusted.stop()


def test_a_refused_start_bootstraps_no_cluster():
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        for api, peer, key in ((port, free_port(), "control.api_listen"),
                               (free_port(), port, "control.peer_listen")):
            node = ControlNode("x", api, peer, {"x": f"127.0.0.1:{peer}"})
            observed = refusal(node)
            assert f"{key}: cannot listen on 127.0.0.1:{port}: address already in use" in observed
            peer = free_port()  # a different address means a different cluster
            again = ControlNode("x", free_port(), peer, {"x": f"127.0.0.1:{peer}"}, data=str(node.data))
            again.start()
            again.put("a", "b")
            again.stop()


def test_nodes_with_different_lists_refuse_each_other_and_say_why():
    ports = [free_port() for _ in range(4)]
    a = ControlNode("a", free_port(), ports[0], {"a": f"127.0.0.1:{ports[0]}", "b": f"127.0.0.1:{ports[1]}"})
    b = ControlNode("b", free_port(), ports[1], {"a": f"127.0.0.1:{ports[0]}", "b": f"127.0.0.1:{ports[1]}",
                                                 "c": f"127.0.0.1:{ports[2]}"})
    with a, b:
        wait_until(lambda: "belongs to a different cluster" in a.log(None) + b.log(None), DEADLINE,
                   "a refusal in the log")
        assert a.get("/health")[0] == 503


def test_configuration_errors_are_reported(tmp_path):
    file = tmp_path / "control.toml"
    file.write_text('[control]\ndata = "/tmp/x"\npears = {}\nheartbeat = "400ms"\n')
    done = subprocess.run([PROGRAM, "validate", "-c", str(file)], capture_output=True,
                          text=True)
    assert done.returncode == 1
    assert "control.pears: unknown key (did you mean 'peers'" in done.stdout or "unknown key" in done.stdout
    assert "heartbeat must be at most half of election_timeout" in done.stdout


def test_missing_parents_of_the_data_directory_are_created():
    peer = free_port()
    node = ControlNode("x", free_port(), peer, {"x": f"127.0.0.1:{peer}"})
    node.settings["data"] = str(node.data / "deeper" / "data")
    node.start()
    node.put("a", "b")
    node.stop()


def test_unwritable_data_directory_is_reported_with_the_reason():
    with tempfile.TemporaryDirectory() as above:
        os.chmod(above, 0o755)  # owned by root, or not writable
        peer = free_port()
        config = pathlib.Path(above) / "control.toml"
        config.write_text(toml_table(
            "[control]", {"name": "x", "data": f"{above}/deeper/data", "peers": {"x": f"127.0.0.1:{peer}"},
                          "peer_listen": f"127.0.0.1:{peer}", "api_listen": f"127.0.0.1:{free_port()}"}))
        os.chmod(above, 0o555)
        done = run_unprivileged("control", "-c", config)
        os.chmod(above, 0o755)
    assert done.returncode == 1
    assert (f"control.data: cannot create the directory {above}/deeper/data: Permission denied. Give the user"
            in done.stderr)


def test_full_store_reports_its_limit_and_recovers_as_advised():
    node = ControlNode("x", free_port(), free_port(), {}, max_store="1MiB")
    node.start()
    try:
        with pytest.raises(Refused) as caught:
            for i in range(100):
                last = node.put(f"k{i}", "x" * 50_000)["header"]["revision"]
        assert caught.value.status == 429
        assert caught.value.response == {"error": "etcdserver: mvcc: database space exceeded", "code": 8,
                                         "message": "etcdserver: mvcc: database space exceeded: "
                                         "control.max_store is 1MiB. Delete keys to free space"}
        # A full store cannot open a session, so ctl deletes without one.
        assert run("ctl", "--endpoints", f"127.0.0.1:{node.port}", "kv", "del", "k0").stdout == "1 deleted\n"
        deleted = node.call("/kv/deleterange",
                            {"key": text("k"), "range_end": text("l")})["header"]["revision"]
        assert int(deleted) == int(last) + 2
        wait_until(lambda: node.metric("outrider_control_store_bytes") < 1 << 19, DEADLINE,
                   "the deletion to be compacted")
        node.put("k", "there is room again")
    finally:
        node.stop()


@pytest.mark.slow
def test_history_does_not_fill_the_store():
    """Writes five times max_store to one key. The oldest revisions are compacted, and the newest can still be
    read and watched."""
    control_plane = ControlPlane(max_store="1MiB").start()
    try:
        node = control_plane.followers()[0]
        revisions = [int(node.put("k", f"{i:05}" * 2000)["header"]["revision"]) for i in range(500)]
        assert refused(node.range, "k", revision=str(revisions[0]))[0] == 400
        recent = revisions[-5]
        assert node.range("k", revision=str(recent)) == {"k": "00495" * 2000}
        with node.stream("/watch",
                         {"create_request": {"key": text("k"), "start_revision": str(recent)}}) as stream:
            assert [event["kv"]["mod_revision"]
                    for event in stream.events(5)] == [str(each) for each in revisions[-5:]]
        for each in control_plane.nodes:
            assert 0 < each.metric("outrider_control_history_bytes") < 1 << 20
    finally:
        control_plane.stop()


@pytest.mark.slow
def test_history_is_kept_for_its_time_and_no_longer():
    control_plane = ControlPlane(history="2s").start()
    try:
        begun = clock.now()
        first = control_plane.nodes[0].put("k", "1")["header"]["revision"]
        control_plane.nodes[0].put("k", "2")
        while (read := clock.now()) - begun < 10:
            try:
                assert control_plane.nodes[0].range("k", revision=first) == {"k": "1"}
            except Refused as refusal:
                assert refusal.response["error"] == "etcdserver: mvcc: required revision has been compacted"
                break
            clock.sleep(0.05)  # polling interval; the loop is bounded
        assert 2 <= read - begun < 10
        for node in control_plane.nodes:
            assert node.range("k") == {"k": "2"}
            wait_until(lambda node=node: node.metric("outrider_control_compacted_revision") == int(first) + 1,
                       DEADLINE, "the compaction")
    finally:
        control_plane.stop()


def test_single_node_forms_a_cluster():
    control_plane = ControlPlane(1).start()
    try:
        node = control_plane.nodes[0]
        node.put("alone", "1")
        node.stop_keeping_data()
        node.start()
        wait_until(lambda: node.metric("outrider_control_leader") == 1, DEADLINE, "a leader")
        assert node.range("alone") == {"alone": "1"}
        assert node.status()["raftTerm"] != "1"
    finally:
        control_plane.stop()


def test_a_graceful_stop_hands_the_leadership_over(control_plane):
    leader = control_plane.leader()
    leader.signal(signal.SIGTERM)
    begun = clock.now()
    assert leader.wait() == 0
    leader._forget()
    leader.wait_for_log("handing over leadership to")
    assert clock.now() - begun < 30
    control_plane.nodes[0].start() if leader is control_plane.nodes[0] else leader.start()
    control_plane.leader()


def test_incoming_requests_share_one_memory_limit(control_plane):
    """Many clients begin large requests and never finish them."""
    node = control_plane.nodes[0]
    head = b"POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 1500000\r\n\r\n"
    held = []
    try:
        for _ in range(200):  # 200 × 1.4 MB = 280 MB, which exceeds the limit of 256 MiB
            client = socket.create_connection(("127.0.0.1", node.port), timeout=DEADLINE)
            held.append(client)
            client.sendall(head + b"x" * 1_400_000)
        response_head = select.select(held, [], [], DEADLINE)[0][0].recv(4096).decode()
        assert response_head.startswith("HTTP/1.1 429 ") and "etcdserver: too many requests" in response_head
        node.put("k", "v")  # small requests still fit
        responded = select.select(held, [], [], 0)[0]
        assert 1 <= len(responded) <= 200 - 190, len(responded)
    finally:
        for client in held:
            client.close()
    assert node.range("k") == {"k": "v"}


def test_the_metrics_of_a_node_are_those_of_the_documentation(control_plane):
    """The table in docs/metrics.md lists exactly the metrics that a node exports."""
    document = (pathlib.Path(__file__).parents[2] / "docs/metrics.md").read_text()
    section = re.search(r"^## Control-plane nodes$(.*?)(^## |\Z)", document, re.M | re.S)[1]
    observed = dict(re.findall(r"^\| `(outrider_\w+)` \| (\w+) \|", section, re.M))
    shown = dict(re.findall(r"^# TYPE (outrider_control_\w+) (\w+)$",
                            control_plane.nodes[0].get("/metrics")[1].decode(), re.M))
    assert shown and observed == shown
