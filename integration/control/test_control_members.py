"""Tests membership changes, rolling restarts and backups of the control plane, performed as an operator would
while clients write."""
import json
import os
import signal
import socket
import subprocess
import threading

import pytest

from harness import accepts, clock, free_port
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.control.control_plane import ControlNode, ControlPlane, Refused, raw, text
from harness.sidecar import wait_until

pytestmark = [pytest.mark.unsanitized, pytest.mark.slow]

RESTORED = 1_000_000_000  # the revision at which a restored cluster starts


@pytest.fixture
def control_plane():
    started = ControlPlane().start()
    try:
        yield started
    finally:
        started.stop()


def run(*arguments, expect=0):
    done = subprocess.run([PROGRAM, *map(str, arguments)], capture_output=True, text=True,
                          timeout=DEADLINE)
    assert done.returncode == expect, done
    return done


def members(node):
    return {member["name"] if "name" in member else member["peerURLs"][0]: member
            for member in node.call("/cluster/member/list")["members"]}


def newcomer(control_plane, name="core-9", peer=None):
    api, peer = free_port(), peer or free_port()
    peers = {node.node_name: f"127.0.0.1:{node.peer_port}" for node in control_plane.alive()}
    return ControlNode(name, api, peer, {**peers, name: f"127.0.0.1:{peer}"}, join=True)


def applied(node):
    return node.metric("outrider_control_applied_index")


def join(control_plane, node, through, learner=False):
    through.call("/cluster/member/add",
                 {"peerURLs": [f"http://127.0.0.1:{node.peer_port}"], "isLearner": learner})
    node.start()
    control_plane.nodes.append(node)


def move(node, through):
    """Moves the node to a different peer port."""
    identity = members(through)[node.node_name]["ID"]
    node.stop_keeping_data()
    node.peer_port = free_port()
    through.call("/cluster/member/update",
                 {"ID": identity, "peerURLs": [f"http://127.0.0.1:{node.peer_port}"]})
    node.settings["peer_listen"] = f"127.0.0.1:{node.peer_port}"
    node.settings["peers"] = {**node.settings["peers"], node.node_name: node.settings["peer_listen"]}
    node.start()


def caught_up(node, leader):
    wait_until(lambda: applied(node) == applied(leader), DEADLINE, f"{node.node_name} to catch up")


class Writer:
    """Writes numbered values through each running node in turn until it is stopped, and records the
    acknowledged writes."""

    def __init__(self, control_plane):
        self.control_plane = control_plane
        self.acknowledged = []
        self.longest = 0.0
        self.stopped = threading.Event()
        self.thread = threading.Thread(target=self.work)

    def work(self):
        last = clock.now()
        for number in range(10**9):
            if self.stopped.is_set():
                return
            nodes = list(self.control_plane.nodes)
            try:
                nodes[number % len(nodes)].put(f"written/{number}", str(number))
            except (OSError, Refused):
                continue
            now = clock.now()
            self.longest = max(self.longest, now - last)
            last = now
            self.acknowledged.append(number)

    def __enter__(self):
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.stopped.set()
        self.thread.join()

    def assert_no_write_lost(self, node):
        there = node.range("written/", range_end=text("written0"))
        missing = [number for number in self.acknowledged if there.get(f"written/{number}") != str(number)]
        assert not missing, f"acknowledged and not there: {missing[:10]} of {len(missing)}"

    def wait_for_more(self, count=20):
        goal = len(self.acknowledged) + count
        wait_until(lambda: len(self.acknowledged) >= goal, DEADLINE, "more writes")


def test_a_learner_is_added_promoted_and_removed(control_plane):
    through = control_plane.followers()[0]
    through.put("before", "1")
    node = newcomer(control_plane)
    join(control_plane, node, through, learner=True)
    leader = control_plane.leader()
    caught_up(node, leader)
    # The cluster learns the new member's name only when that node connects.
    wait_until(lambda: "core-9" in members(through), DEADLINE, "its name")
    assert members(through)["core-9"]["isLearner"]
    assert node.status()["isLearner"]
    assert node.range("before") == {"before": "1"}
    with pytest.raises(Refused) as twice:
        through.call("/cluster/member/add", {"peerURLs": [f"http://127.0.0.1:{node.peer_port}"]})
    assert twice.value.response["error"] == "etcdserver: Peer URLs already exists"
    identity = members(through)["core-9"]["ID"]
    response = through.call("/cluster/member/promote", {"ID": identity})
    assert len(response["members"]) == 4
    wait_until(lambda: not members(node)["core-9"].get("isLearner"), DEADLINE, "it to vote")
    with pytest.raises(Refused) as again:
        through.call("/cluster/member/promote", {"ID": identity})
    assert again.value.response["error"] == "etcdserver: can only promote a learner member"
    node.put("written by the new one", "2")
    node.stop_keeping_data()
    node.start()  # it now starts from its own data, regardless of `join`
    caught_up(node, control_plane.leader())
    through.call("/cluster/member/remove", {"ID": identity})
    wait_until(lambda: not node.alive(), DEADLINE, "the removed node to end")
    assert node.wait() == 3
    node.wait_for_log("was removed from the cluster")
    assert "core-9" not in members(through)
    control_plane.nodes.remove(node)
    with pytest.raises(Refused) as unknown:
        through.call("/cluster/member/remove", {"ID": identity})
    assert (unknown.value.status, unknown.value.response["error"]) == (404, "etcdserver: member not found")


def test_a_dead_node_is_replaced_while_clients_write(control_plane):
    dead = control_plane.followers()[0]
    identity = members(control_plane.leader())[dead.node_name]["ID"]
    with Writer(control_plane) as writer:
        writer.wait_for_more()
        dead.kill()
        control_plane.nodes.remove(dead)
        through = control_plane.followers()[0]
        # Removing this member would leave too few running members for a majority.
        with pytest.raises(Refused) as unsafe:
            through.call("/cluster/member/remove", {"ID": members(through)[through.node_name]["ID"]})
        assert "not enough started members" in unsafe.value.response["error"]
        through.call("/cluster/member/remove", {"ID": identity})
        node = newcomer(control_plane)
        join(control_plane, node, through)
        wait_until(lambda: "core-9" in members(through) and not members(through)["core-9"].get("isLearner"),
                   DEADLINE, "it to vote")
        writer.wait_for_more()
        another = next(other for other in control_plane.nodes if other is not node
                       and other is not control_plane.leader())
        another.kill()  # the majority now depends on the new node
        control_plane.leader()
        writer.wait_for_more()
    for living in control_plane.alive():
        writer.assert_no_write_lost(living)


def test_the_leader_can_be_removed(control_plane):
    leader = control_plane.leader()
    others = control_plane.followers()
    identity = members(leader)[leader.node_name]["ID"]
    others[0].call("/cluster/member/remove", {"ID": identity})
    wait_until(lambda: not leader.alive(), DEADLINE, "the removed node to end")
    assert leader.wait() == 3
    control_plane.nodes.remove(leader)
    control_plane.leader()
    others[1].put("after", "x")
    assert others[0].range("after") == {"after": "x"}


@pytest.mark.parametrize("role", ["leader", "follower"])
def test_node_confirms_its_own_removal(control_plane, role):
    node = control_plane.leader() if role == "leader" else control_plane.followers()[0]
    identity = members(node)[node.node_name]["ID"]
    response = node.call("/cluster/member/remove", {"ID": identity})
    assert len(response["members"]) == 2 and identity not in [member["ID"] for member in response["members"]]
    wait_until(lambda: not node.alive(), DEADLINE, "the removed node to end")
    assert node.wait() == 3
    control_plane.nodes.remove(node)
    assert node.node_name not in members(control_plane.leader())


def test_member_address_can_be_changed(control_plane):
    moved = control_plane.followers()[0]
    through = control_plane.leader()
    move(moved, through)
    through.put("moved", "1")
    caught_up(moved, through)
    assert members(through)[moved.node_name]["peerURLs"] == [f"http://127.0.0.1:{moved.peer_port}"]
    assert moved.range("moved") == {"moved": "1"}


def test_a_node_that_joined_starts_again_though_another_has_moved(control_plane):
    node = newcomer(control_plane)
    join(control_plane, node, control_plane.leader())
    caught_up(node, control_plane.leader())
    moved = next(follower for follower in control_plane.followers() if follower is not node)
    through = control_plane.leader()
    move(moved, through)
    caught_up(moved, control_plane.leader())
    node.stop_keeping_data()
    node.start()  # with its old peer list
    caught_up(node, control_plane.leader())
    node.wait_for_log(f"control.peers: {moved.node_name} is at")


def test_a_rolling_restart_loses_no_write_and_little_time(control_plane):
    with Writer(control_plane) as writer:
        writer.wait_for_more()
        for node in list(control_plane.nodes):
            node.stop_keeping_data()
            node.start()
            control_plane.leader()
            caught_up(node, control_plane.leader(among=[other for other in control_plane.nodes]))
            writer.wait_for_more()
    for node in control_plane.nodes:
        writer.assert_no_write_lost(node)
    assert writer.longest < 30


def test_backup_does_not_overwrite_files_by_default(tmp_path):
    """Renaming the backup into place would replace a device, a pipe or a link with a regular file."""
    control_plane = ControlPlane(1)
    try:
        control_plane.start()
        control_plane.nodes[0].put("k", "v")
        endpoint = f"127.0.0.1:{control_plane.nodes[0].port}"

        def save(*words, reason=None):
            done = run("ctl", "--endpoints", endpoint, "snapshot", "save", *words,
                       expect=0 if reason is None else 1)
            if reason is not None:
                assert done.stderr == f"outrider ctl: snapshot save: {reason}\n"

        file = tmp_path / "a.snap"
        save(file)
        first = file.read_bytes()
        save(file, reason=f"{file} already exists; use --force to replace it")
        file.write_bytes(b"an older one")
        save(file, "--force")
        assert file.read_bytes() == first
        link = tmp_path / "link"
        link.symlink_to(file)
        save(link, reason=f"{link} already exists; use --force to replace it")
        file.write_bytes(b"an older one")
        save(link, "--force")
        assert link.is_symlink() and file.read_bytes() == first
        lost = tmp_path / "lost"
        lost.symlink_to(tmp_path / "nothing")
        save(lost, "--force", reason=f"{lost} is a symbolic link to a file that does not exist")
        pipe = tmp_path / "pipe"
        os.mkfifo(pipe)
        for special in (pipe, tmp_path, "/dev/full"):
            save(special, "--force", reason=f"{special} exists and is not a regular file")
        save("-", reason="cannot write a backup to standard output; specify a file name")
        # This failure is local, so the error must not blame the endpoint.
        save("/nonexistent/x.snap",
             reason="cannot create /nonexistent/x.snap.part: No such file or directory")
        odd = tmp_path / 'a "quoted" name'
        assert json.loads(run("ctl", "--endpoints", endpoint, "snapshot", "save", odd,
                              "--json").stdout)["file"] == str(odd)
        assert json.loads(run("ctl", "snapshot", "status", odd, "--json").stdout)["file"] == str(odd)
        run("ctl", "snapshot", "restore", odd, "--data", pipe, "--name", "n", "--revision", 9, expect=1)
    finally:
        control_plane.stop()
    unusable = f"127.0.0.1:{free_port()}"
    refused = run("ctl", "--endpoints", f"{unusable},{endpoint}", "snapshot", "save", tmp_path / "b.snap",
                  expect=1).stderr
    assert unusable in refused and endpoint in refused
    assert sorted(path.name
                  for path in tmp_path.iterdir()) == ['a "quoted" name', "a.snap", "link", "lost", "pipe"]


def test_a_backup_becomes_a_new_cluster(control_plane, tmp_path):
    for i in range(200):
        control_plane.nodes[i % 3].put(f"b/{i:03}", "v" * 2000 + str(i))
    lease = control_plane.nodes[0].call("/lease/grant", {"TTL": "1000"})["ID"]
    control_plane.nodes[0].put("b/leased", "x", lease=lease)
    expected = control_plane.nodes[0].range("b/", range_end=text("b0"))
    revision = int(control_plane.nodes[0].put("last", "1")["header"]["revision"])
    file = tmp_path / "backup.snap"
    source = control_plane.followers()[0]
    saved = json.loads(run("ctl", "--endpoints", f"127.0.0.1:{source.port}", "--json", "snapshot", "save",
                           file).stdout)
    assert saved["revision"] == revision and saved["keys"] == 202 and saved["leases"] == 1
    control_plane.nodes[0].put("too late", "x")
    assert json.loads(run("ctl", "--json", "snapshot", "status", file).stdout) == saved

    damaged = tmp_path / "damaged.snap"
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 1
    damaged.write_bytes(content)
    assert "damaged" in run("ctl", "snapshot", "status", damaged, expect=1).stderr
    damaged.write_bytes(file.read_bytes()[:-100])
    assert "damaged or incomplete" in run("ctl", "snapshot", "status", damaged, expect=1).stderr

    restored = ControlPlane()
    try:
        for node in restored.nodes:
            node.command()  # writes the node's config file
            run("ctl", "snapshot", "restore", file, "--config", node.config, "--revision", RESTORED)
        assert "already exists" in run("ctl", "snapshot", "restore", file, "--revision", RESTORED, "--config",
                                       restored.nodes[0].config, expect=1).stderr
        restored.start()
        for node in restored.nodes:
            assert node.range("b/", range_end=text("b0")) == expected
            assert node.range("too late") == {}
            assert int(node.call("/lease/timetolive", {"ID": lease})["TTL"]) > 900
        old, new = (cluster.nodes[0].status()["header"]["cluster_id"]
                    for cluster in (control_plane, restored))
        assert old != new
        response = restored.nodes[1].put("b/new", "y")
        assert int(response["header"]["revision"]) == RESTORED + 1
        # A client that has seen the write "too late" watches from a revision that the backup does not have.
        # Its watch must be canceled, or it would wait for revisions that come much later, or never.
        with restored.nodes[2].stream("/watch", {
                "create_request": {"key": text("b/new"), "start_revision": str(revision + 2)}}) as stream:
            assert stream.next()["created"]
            observed = stream.next()
            assert observed["canceled"] and observed["compact_revision"] == str(RESTORED)
        restored.nodes[0].kill()
        restored.leader()
        restored.nodes[0].start()
        wait_until(lambda: restored.nodes[0].range("b/new", serializable=True) == {"b/new": "y"}, DEADLINE,
                   "it to follow")
    finally:
        restored.stop()


def test_a_backup_whose_client_hangs_up_or_is_slow(control_plane):
    node = control_plane.nodes[0]
    for i in range(40):
        node.put(f"big/{i}", "z" * 500_000)
    for _ in range(3):
        stream = node.stream("/maintenance/snapshot")
        stream.end_input()
        stream.next()
        stream.close()
    stream = node.stream("/maintenance/snapshot")
    stream.end_input()
    first = stream.next()
    for i in range(20):
        node.put("meanwhile", str(i))
    size = len(raw(first["blob"]))
    remaining = int(first["remaining_bytes"])
    while True:
        piece = stream.next()
        if piece is None:
            break
        size += len(raw(piece["blob"]))
        last = int(piece.get("remaining_bytes", 0))
    stream.close()
    assert last == 0 and size - len(raw(first["blob"])) == remaining


def test_a_truncated_backup_is_detected(control_plane):
    node = control_plane.followers()[0]
    for i in range(40):
        node.put(f"big/{i}", "z" * 500_000)
    with node.stream("/maintenance/snapshot") as stream:
        stream.end_input()
        stream.next()  # read only one message, so that most are unsent when the node exits
        node.signal(signal.SIGTERM)
        wait_until(lambda: not accepts(node.port), DEADLINE, "the node to refuse new connections")
        rest = b""
        try:
            while piece := stream.socket.recv(1 << 20):
                rest = (rest + piece)[-100:]
        except ConnectionResetError:
            pass
    assert not rest.endswith(b"0\r\n\r\n")
    node.wait()
    node._forget()
    node.start()


def test_joining_waits_until_the_member_is_added(control_plane):
    node = newcomer(control_plane)
    node.ready = lambda: "yet: add it" in node.log(None)
    node.start()
    del node.ready
    control_plane.nodes[0].call("/cluster/member/add", {"peerURLs": [f"127.0.0.1:{node.peer_port}"]})
    wait_until(node.ready, DEADLINE, "it to serve")
    control_plane.nodes.append(node)
    caught_up(node, control_plane.leader(among=control_plane.nodes[:3]))
    wait_until(lambda: not members(control_plane.nodes[0]).get("core-9",
                                                               {"isLearner": True}).get("isLearner"),
               DEADLINE, "it to vote")


def test_a_wiped_voter_cannot_rejoin(control_plane):
    """A wiped voter could vote twice in one term, and has lost the entries that it acknowledged."""
    lost = control_plane.followers()[0]
    identity = members(control_plane.leader())[lost.node_name]["ID"]
    lost.kill()
    control_plane.nodes.remove(lost)
    node = newcomer(control_plane, peer=lost.peer_port)
    node.ready = lambda: "already had data" in node.log(None)
    node.start()
    del node.ready
    reason = "the member with this address is a voter"
    wait_until(lambda: any(reason in one.log(None) for one in control_plane.nodes),
               DEADLINE, "a member to say why")
    through = control_plane.leader()
    through.call("/cluster/member/remove", {"ID": identity})
    through.call("/cluster/member/add", {"peerURLs": [f"127.0.0.1:{node.peer_port}"]})
    wait_until(node.ready, DEADLINE, "it to serve")
    control_plane.nodes.append(node)
    wait_until(lambda: "core-9" in members(through), DEADLINE, "its name")
    assert members(through)["core-9"]["ID"] != identity


def test_a_join_failure_is_logged_once():
    """The node retries twice a second, but logs the failure only once."""
    listeners = {name: socket.create_server(("127.0.0.1", 0)) for name in ("core-0", "core-1")}
    peers = {name: f"127.0.0.1:{listener.getsockname()[1]}" for name, listener in listeners.items()}
    peer = free_port()
    node = ControlNode("x", free_port(), peer, {**peers, "x": f"127.0.0.1:{peer}"}, join=True)
    with subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *node.command()], stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True) as child:
        try:
            for listener in [*listeners.values()] * 3:  # three rounds, and the beginning of a fourth
                listener.settimeout(DEADLINE)
                with listener.accept()[0] as question:
                    question.recv(1 << 16)  # closing with unread data would send a reset
            listeners["core-0"].accept()
        finally:
            child.kill()
        said = child.communicate()[0]
    for name, listener in listeners.items():
        assert said.count(f"joining: {name}: ") == 1, said
        listener.close()
