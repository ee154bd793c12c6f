"""A control plane rejects clients and peers that do not have its secret (docs/control-plane-api.md,
"The secret")."""
import contextlib
import ctypes
import json
import os
import pathlib
import re
import socket
import struct

import pytest

from harness import free_port, toml_table
from harness.clock import DEADLINE
from harness.control.control_plane import CONTROL_SECRET, ControlNode, ControlPlane, text, token_field
from harness.faults.far_link import FarLink
from harness.protocols.pki import LEDGER, tls_section
from harness.sidecar import Sidecar, app, cluster, route, run, wait_until

OTHER = "another secret of at least 32 characters"
ANONYMOUS = "outrider_control_anonymous_requests_total"


@contextlib.contextmanager
def running(control_plane):
    try:
        yield control_plane.start()
    finally:
        control_plane.stop()


@pytest.fixture(scope="module")
def node():
    with running(ControlPlane(1, secret=CONTROL_SECRET)) as control_plane:
        yield control_plane.nodes[0]
        assert CONTROL_SECRET not in control_plane.nodes[0].log(None)


def call_api(node, path, headers=None, **body):
    with contextlib.closing(node.connect(DEADLINE)) as connection:
        connection.request("POST", "/v3" + path, json.dumps(body), headers or {})
        return json.load(connection.getresponse())


def ctl(nodes, secret, *words):
    return run("ctl", "--endpoints", ",".join(f"127.0.0.1:{one.port}" for one in nodes), *words,
               env={**os.environ, "OUTRIDER_CONTROL_SECRET": secret or ""})


def with_secret(secret):
    return {"secret": secret} if secret else {}


def await_peers(control_plane):
    wait_until(lambda: all(one.metric("outrider_control_peers_connected") == len(control_plane.nodes) - 1
                           for one in control_plane.nodes), DEADLINE, "all connections")


@pytest.mark.parametrize("key, address", [("api_listen", "[::]:1"), ("peer_listen", "10.0.0.1:1")])
def test_listening_beyond_loopback_requires_opt_in(tmp_path, key, address):
    def check(command, **settings):
        (tmp_path / "file").write_text(tls_section(LEDGER.directory) + toml_table(
            "[control]", {"data": str(tmp_path / "data"), key: address, **settings}))
        return run(command, "-c", tmp_path / "file")

    for settings in ({}, {"tls": "optional"}, {"allow_anonymous": False}):
        done = check("control", **settings)
        assert done.returncode == 1
        assert all(words in done.stderr for words in (key, "secret =", '"mutual"', "allow_anonymous = true"))
    for settings in ({"secret": OTHER}, {"tls": "mutual"}, {"allow_anonymous": True}):
        assert check("validate", **settings).returncode == 0
    assert check("validate", tls="public").returncode == (key == "api_listen")
    for secret in ("", [], "sesame", [OTHER, "sesame"]):
        done = check("validate", secret=secret)
        assert done.returncode == 1 and "sesame" not in done.stdout + done.stderr


def test_only_version_health_and_members_are_open(node):
    source = (pathlib.Path(__file__).parents[2] / "control/api/requests.cc").read_text()
    paths = set(re.findall(r'\{"/v3(/[\w/]+)"', source)) - {"/cluster/member/list", "/auth/authenticate"}
    assert len(paths) > 30
    for path in paths:
        assert call_api(node, path)["error"] == "etcdserver: user name is empty", path
        assert call_api(node, path, token_field(OTHER))["error"] == "etcdserver: invalid auth token", path
    for token in (",", token_field(CONTROL_SECRET)["Authorization"][:-1]):
        assert call_api(node, "/kv/range", {"Authorization": token})["code"] == 16
    for password in ("", OTHER):
        assert "authentication failed" in call_api(node, "/auth/authenticate", password=password)["error"]
    assert call_api(node, "/auth/authenticate", password="x" * 5000)["code"] == 8
    assert call_api(node, "/cluster/member/list")["members"]
    assert node.get("/version")[0] == node.get("/health")[0] == 200
    assert node.call("/auth/status") == {"enabled": True}


@pytest.mark.parametrize("secret, words", [(None, "secret is missing"), (OTHER, "secret is wrong")])
def test_each_command_says_how_to_give_the_secret(node, tmp_path, secret, words):
    (tmp_path / "next.toml").write_text(route(respond={"body": "new"}))
    rollouts = ("status", "history", "undo", "abort", f"apply {tmp_path}/next.toml")
    for line in ("status", "kv get a", "kv put a b", "watch a", "watch a --revision 1", "lease grant 10",
                 "lease keepalive 1", "member remove core-0", "fleet", f"snapshot save {tmp_path}/backup",
                 *(f"rollout {verb} --service a" for verb in rollouts)):
        done = ctl([node], secret, *line.split())
        said = done.stdout + done.stderr
        assert done.returncode == 1 and words in said and "$OUTRIDER_CONTROL_SECRET" in said, done
        assert not re.search("respon|unknown|--stale|" + OTHER, said), done


def test_ctl_presents_the_secret(node, tmp_path):
    (tmp_path / "secret").write_text(CONTROL_SECRET + "\n")
    assert ctl([node], OTHER, "--secret-file", tmp_path / "secret", "kv", "put", "a", "b").returncode == 0
    assert ctl([node], None, "--secret-file", tmp_path / "missing", "status").returncode == 2
    for line in ("status", "watch a --revision 1 --count 1", f"snapshot save {tmp_path}/backup"):
        assert ctl([node], CONTROL_SECRET, *line.split()).returncode == 0, line


def member(node, upstream, secret, service=None, leads=True):
    return Sidecar(toml_table("[node]", {"name": "a", **({"service": service} if service else {})})
                   + toml_table("[control]", {"endpoints": [f"127.0.0.1:{node.port}"], **with_secret(secret)})
                   + (toml_table("[leadership.g]", {"secret": "s" * 32, "backend": "control"})
                      + route(cluster="app", leader_guard="g") if leads else route(cluster="app"))
                   + cluster("app", upstream.port, health={"timeout": "2s"}))


@pytest.mark.parametrize("of_node, of_others", [("\n", ""), ("", "\n"), ("\n", "\r\n")])
def test_trailing_newline_in_a_secret_is_ignored(tmp_path, of_node, of_others):
    secret = CONTROL_SECRET + of_others
    (tmp_path / "secret").write_text(secret)
    control_plane = ControlPlane(2, secret=secret)
    first = control_plane.nodes[0]
    first.settings["secret"] = CONTROL_SECRET + of_node
    with running(control_plane), app() as upstream, member(first, upstream, secret, "shop",
                                                           leads=False) as sidecar:
        wait_until(lambda: sidecar.json("/rollout")["registered"], DEADLINE, "the registration")
        assert ctl([first], secret, "status").returncode == 0
        assert ctl([first], None, "--secret-file", tmp_path / "secret", "status").returncode == 0
        token = call_api(first, "/auth/authenticate", password=secret)["token"]
        assert call_api(first, "/auth/status", {"Authorization": token})["enabled"]


def test_a_sidecar_leads_and_registers_with_one_secret_of_its_list(node):
    before = node.metric(ANONYMOUS)
    with app() as upstream, member(node, upstream, [OTHER, CONTROL_SECRET], "shop") as sidecar:
        wait_until(lambda: sidecar.admin("/leader/g").status == 200 and sidecar.json("/rollout")["registered"]
                   and node.metric("outrider_control_watchers"), DEADLINE, "the lead")
        assert CONTROL_SECRET not in sidecar.admin("/config").body.decode() + sidecar.log(None)
    assert node.metric(ANONYMOUS) == before


@pytest.mark.parametrize("secret, words, service", [(None, "is missing", "shop"), (OTHER, "is wrong", None)])
@pytest.mark.slow
def test_a_sidecar_says_how_to_give_the_secret_also_after_an_outage(secret, words, service):
    with running(ControlPlane(1, **with_secret(secret))) as control_plane, app() as upstream:
        one = control_plane.nodes[0]
        with member(one, upstream, secret, service, leads=not service) as sidecar:
            one.stop_keeping_data()
            sidecar.wait_for_log("cannot be reached")
            one.settings["secret"] = CONTROL_SECRET
            one.start()
            sidecar.wait_for_log(words + ". Sidecars read the secret from control.secret")
            assert "Set control.secret" in str(sidecar.json("/overview?brief")["alerts"])


@pytest.mark.slow
@pytest.mark.parametrize("joins", [False, True])
def test_a_peer_needs_the_secret(joins):
    control_plane = ControlPlane(2 if joins else 3, secret=CONTROL_SECRET, election_timeout="500ms")
    port = free_port()
    third = control_plane.nodes.pop() if not joins else ControlNode(
        "core-2", free_port(), port, {**control_plane.peers, "core-2": f"127.0.0.1:{port}"}, join=True)
    with running(control_plane):
        if joins:
            assert ctl(control_plane.nodes, CONTROL_SECRET, "member", "add",
                       f"127.0.0.1:{port}").returncode == 0
        control_plane.nodes.append(third)
        third.ready = lambda: True  # a joining node does not listen yet
        third.settings.pop("secret", None)
        for settings in ({}, {"secret": OTHER}, {"allow_anonymous": True}):
            third.settings.update(settings)
            third.start().wait_for_log("give both a common control.secret")
            third.kill()
            third.log_path.unlink()
        for one in control_plane.nodes[:2]:
            assert "core-2 is connected" not in one.log(None)
        del third.ready
        third.settings.update(secret=[OTHER, CONTROL_SECRET], allow_anonymous=False)
        third.start()
        await_peers(control_plane)


@pytest.mark.realtime
def test_a_joining_node_survives_its_own_handshake_followed_by_garbage():
    with socket.create_server(("127.0.0.1", 0)) as untrusted:
        untrusted.settimeout(DEADLINE)
        port = free_port()
        peers = {"core-0": f"127.0.0.1:{untrusted.getsockname()[1]}", "core-1": f"127.0.0.1:{port}"}
        joiner = ControlNode("core-1", free_port(), port, peers, join=True, secret=CONTROL_SECRET)
        joiner.ready = lambda: True  # a joining node does not listen yet
        joiner.start()
        try:
            with untrusted.accept()[0] as call, contextlib.suppress(ConnectionError):
                call.sendall(call.recv(1 << 16) + b"\xff")
                call.recv(1 << 16)
                call.sendall(b"\xff" * 8)
            next_call, _ = untrusted.accept()
            next_call.close()
        finally:
            joiner.kill()


@pytest.mark.slow
def test_rolling_restarts_enable_and_rotate_the_control_plane_secret():
    def restart(clients_secret, **settings):
        for one in control_plane.nodes:
            one.stop_keeping_data()
            one.settings.update(settings)
            one.start()
            await_peers(control_plane)
            assert ctl([one], clients_secret, "kv", "put", "a", "b").returncode == 0
            # A client finds a node that already knows the new secret.
            assert ctl(control_plane.nodes, settings["secret"][-1], "kv", "get", "a").returncode == 0

    def codes():
        return {call_api(one, "/kv/range", token, key=text("a"), serializable=True).get("code")
                for one in control_plane.nodes}

    with running(ControlPlane(3, election_timeout="500ms")) as control_plane:
        first = control_plane.nodes[0]
        restart(None, secret=[CONTROL_SECRET], allow_anonymous=True)
        assert first.metric(ANONYMOUS) > 0
        assert "not enabled" in call_api(first, "/auth/authenticate", password="of another etcd")["error"]
        token = {"Authorization": call_api(first, "/auth/authenticate", password=CONTROL_SECRET)["token"]}
        restart(CONTROL_SECRET, secret=[CONTROL_SECRET], allow_anonymous=False)
        restart(CONTROL_SECRET, secret=[CONTROL_SECRET, OTHER])
        assert codes() == {None}
        restart(OTHER, secret=[OTHER])
        assert codes() == {16}


def peer_frame(payload):
    checksum = ctypes.CDLL("libxxhash.so.0").XXH3_64bits(payload, ctypes.c_size_t(len(payload)))
    return struct.pack("<Ii", len(payload), checksum) + payload


@contextlib.contextmanager
def node_whose_peer_is_at(port, own_port, **settings):
    peers = {"core-0": f"127.0.0.1:{own_port}", "core-1": f"127.0.0.1:{port}"}
    with ControlNode("core-0", free_port(), own_port, peers, secret=CONTROL_SECRET, **settings) as one:
        yield one


@pytest.mark.parametrize("allow_anonymous", [False, True])
def test_a_plain_text_server_at_a_peer_address_gets_no_frame_and_cannot_stop_a_node(allow_anonymous):
    lost_log = peer_frame(b"\x12\x02\x10\x01")
    with socket.create_server(("127.0.0.1", 0)) as server, \
         node_whose_peer_is_at(server.getsockname()[1], free_port(), allow_anonymous=allow_anonymous) as one:
        server.settimeout(DEADLINE)
        for _ in range(2):
            with server.accept()[0] as call:
                call.settimeout(DEADLINE)
                assert call.recv(1 << 16).startswith(b"\x16\x03"), "the node dialed in plain text"
                call.sendall(lost_log)
        assert one.alive()


def test_a_node_rejects_its_own_reflected_handshake():
    own_port = free_port()
    with FarLink(own_port, round_trip=0, rate=float("inf")) as mirror, \
         node_whose_peer_is_at(mirror.port, own_port) as one:
        one.wait_for_log("has the same id as core-0")
        assert one.metric("outrider_control_peers_connected") == 0
