"""Only a member receives a forwarded write, and a client gets a success only from a member."""
import contextlib
import hmac
import json
import os
import uuid

import pytest

from harness import toml_table
from harness.control.coordination import OutriderCluster
from harness.faults.far_link import Eavesdropper
from harness.leadership.backends import MEMBERS, OUTRIDER_NODE, on_backends
from harness.leadership.ledger_group import SECRET, Group, Ledger, append, settle
from harness.protocols.pki import LEDGER, WEB, get_as, tls_section
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.upstream import ScriptedUpstream

TOKEN = [("Authorization", "Bearer a-private-token")]
PASSWORD = hmac.digest(SECRET.encode(), b"outrider member ledger", "sha256").hex()
OTHER_SECRET = SECRET[::-1]
LARGE = os.urandom(1 << 20)


def announced(*secrets):
    return "".join(hmac.digest(one.encode(), b"outrider announcement", "sha256").hex()[:6] for one in secrets)


def received(server):
    return [stream for connection in server.connections if (stream := connection.received)]


@contextlib.contextmanager
def taking_the_address(leader):
    """Kills the leader, and yields a web server that listens on its port."""
    leader.kill()
    with ScriptedUpstream(port=leader.port) as server:
        yield server


@on_backends(MEMBERS.marked("slow"), OUTRIDER_NODE.marked("slow"))
def test_a_server_at_a_dead_leaders_address_gets_only_handshakes(control_plane):
    with Group(control_plane=control_plane, hold="20s") as group:
        leader, follower, _ = settle(group)
        with taking_the_address(leader) as server:
            response = append(follower, b"write", fields=TOKEN)
            assert response.body == b"write", "the write did not reach the next leader"
            assert {stream[:2] for stream in received(server)} == {b"\x16\x03"}


@pytest.mark.slow
def test_a_failed_handshake_with_certificates_waits_for_the_next_leader():
    group = Group(hold="20s")
    for sidecar in group.sidecars:
        sidecar.body += tls_section(LEDGER.directory)
        sidecar.inbound["tls"] = "mutual"
    with group:
        leader, follower, _ = settle(group)
        leader.kill()
        other = Sidecar(tls_section(WEB.directory) + route(respond={"body": "other"}),
                        inbound={"tls": "mutual"})
        other.port = leader.port
        with other:
            response = get_as(WEB, follower, method="POST", body=b"write")
            assert (response.status, response.body) == (200, b"write"), "the write did not wait"
            follower.wait_for_log(f"TLS with 127.0.0.1:{other.port} failed")


@pytest.mark.slow
def test_without_tls_another_servers_success_is_not_passed_on():
    with Group(hold="20s", tls="off") as group:
        leader, follower, _ = settle(group)
        assert append(follower, LARGE).body == LARGE
        with taking_the_address(leader) as server:
            assert append(follower, b"lost").status == 502, "another server's success was passed on"
            assert append(follower, b"waits").body == b"waits"
            assert [one.body for one in server.requests if one.method == b"POST"] == [b"lost"]


@pytest.mark.slow
def test_without_tls_a_read_that_another_server_answers_goes_to_the_next_leader():
    with Group(hold="20s", tls="off") as group:
        leader, follower, _ = settle(group)
        with taking_the_address(leader) as server:
            response = follower.get("/read")
            assert (response.status, response.body) == (200, b"")
            assert [one.target for one in server.requests].count(b"/read") == 1


class Pair:
    """A leader, and followers that reach it through a relay. Each follower has a control-plane prefix of its
    own, under which the test writes the leader's record."""

    def __init__(self, stack):
        self.control_plane = stack.enter_context(OutriderCluster(size=1))
        self.ledger = stack.enter_context(Ledger())
        self.ledger.everywhere = []
        self.leader = stack.enter_context(self.member("ledger-0", "leader/", secret=[OTHER_SECRET, SECRET]))
        wait_until(lambda: self.leader.admin("/leader/ledger").status == 200, what="a leader")

    def member(self, name, prefix, **keys):
        return Sidecar(toml_table("[node]", {"name": name}) + tls_section(LEDGER.directory)
                       + toml_table("[control]",
                                    {"endpoints": [self.control_plane.endpoints], "prefix": prefix})
                       + toml_table("[leadership.ledger]",
                                    {"backend": "control", "secret": SECRET, "hold": "1s", "lease": "1m",
                                     **keys})
                       + route(cluster="app", leader_guard="ledger")
                       + cluster("app", self.ledger.port, health={"path": "/healthz"}))

    @contextlib.contextmanager
    def follower(self, record, to=None, **keys):
        """Yields a follower and its relay. `record` holds further fields of the leader's record."""
        prefix = f"{uuid.uuid4()}/"
        key = prefix + "leadership/ledger/leader"
        with Eavesdropper(to or self.leader.port) as relay:
            fields = {"node": "ledger-0", "address": f"127.0.0.1:{relay.port}", "token": "1", **record}
            rest = '",' + json.dumps(fields)[1:]
            proven = f"outrider record 0 {len(key)} {key}{rest}"
            proof = hmac.digest(SECRET.encode(), proven.encode(), "sha256")
            self.control_plane.put(key, '{"proof":"' + proof.hex() + rest)
            with self.member("ledger-1", prefix, **keys) as sidecar:
                sidecar.status_key = prefix + "leadership/ledger/candidates/ledger-1"
                yield sidecar, relay


@pytest.fixture(scope="module", name="pair")
def fixture_pair():
    with contextlib.ExitStack() as stack:
        yield Pair(stack)


ANNOUNCED = {"announcement": announced(OTHER_SECRET, SECRET)}


def test_the_leader_announces_its_secrets(pair):
    record = pair.control_plane.get("leader/leadership/ledger/leader")
    assert json.loads(record)["announcement"] == ANNOUNCED["announcement"]


@pytest.mark.parametrize("listener", ["off", "optional"])
def test_writes_and_polls_are_encrypted_and_the_service_sees_the_clients_scheme(pair, listener):
    pair.leader.inbound["tls"] = listener
    assert pair.leader.reload()[0] == 200
    # The follower's first secret is unknown to the leader.
    with pair.follower(ANNOUNCED, secret=["x" * 32, SECRET]) as (follower, relay):
        wait_until(lambda: any(relay.streams), what="a poll")
        for body in b"small", LARGE:
            response = append(follower, body, fields=TOKEN)
            assert (response.status, response.body == body, response.interim) == (200, True, [])
            assert not response.all("outrider-service")
            *_, request = (one for one in pair.ledger.requests if one.body == body)
            assert request.one("x-forwarded-proto") == b"http"
        assert not any(map(relay.saw, ("HTTP/1.1", "a-private-token", PASSWORD))), "the hop is readable"


def test_a_key_is_no_substitute_for_the_tls_that_a_listener_requires(pair):
    pair.leader.inbound["tls"] = "optional"
    assert pair.leader.reload()[0] == 200
    with pair.follower(ANNOUNCED) as (follower, _):
        assert append(follower, b"opens a connection").status == 200
        pair.leader.inbound["tls"] = "public"
        assert pair.leader.reload()[0] == 200
        pair.leader.admin("/clusters")  # the workers respond once they have applied the reload
        try:
            statuses = [append(follower, b"plain text").status for _ in range(2)]
        finally:
            pair.leader.inbound["tls"] = "off"
            assert pair.leader.reload()[0] == 200
            pair.leader.admin("/clusters")
        assert set(statuses) <= {400, 503}, "a write in plain text passed a listener that requires TLS"


@pytest.mark.parametrize("record", [{"node": "ledger-2", **ANNOUNCED}, {"announcement": announced("y" * 32)}],
                         ids=["another member", "no common secret"])
def test_a_member_that_does_not_match_the_record_gets_no_write(pair, record):
    # Without a secret that the record announces, the follower offers its first one.
    secrets = [SECRET] if "node" in record else ["x" * 32, SECRET]
    with pair.follower(record, secret=secrets) as (follower, relay):
        response = append(follower, b"for another member", fields=TOKEN)
        assert response.status == 503, "a key is not bound to its receiver"
        assert b"for another member" not in [body for _, body in pair.ledger.writes]
        assert relay.streams and not relay.saw("HTTP/1.1")


@pytest.mark.parametrize("record, keys", [({"announcement": "off"}, {}), (ANNOUNCED, {"tls": "off"})],
                         ids=["the leader has no TLS", "the follower has no TLS"])
def test_plain_text_is_used_unless_both_members_want_tls(pair, record, keys):
    with pair.follower(record, **keys) as (follower, relay):
        assert append(follower, LARGE, fields=TOKEN).body == LARGE
        assert relay.saw("a-private-token")


def test_a_probe_is_not_satisfied_by_another_server(pair):
    with ScriptedUpstream() as server, \
            pair.follower({"announcement": "off"}, to=server.port, lease="1s") as (follower, _):
        wait_until(lambda: '"unreachable"' in (pair.control_plane.get(follower.status_key) or ""),
                   what="the follower's report")
        assert server.heads
