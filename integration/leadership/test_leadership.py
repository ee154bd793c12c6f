"""Leadership among members that vote. test_leader_changes.py has the scenarios that run on each backend."""
import contextlib
import shutil
import signal
import subprocess

import pytest

from harness import accepts, clock, free_port, toml_table
from harness.clock import DEADLINE
from harness.leadership.ledger_group import SECRET, Group, Writers, append
from harness.sidecar import Sidecar, ask, cluster, namespace_or_skip, request_bytes, route, wait_until
from harness.wire import RawClient

pytestmark = pytest.mark.over_http2


@pytest.fixture(scope="module")
def group():
    with Group() as one:
        one.leader()
        yield one


def test_a_follower_passes_on_the_path_the_id_and_the_port(group):
    leader = group.leader()
    for sidecar in group.sidecars:
        assert sidecar.get("/a%2fb//c", host="shop:81", method="POST", body=sidecar.member.encode(),
                           fields=[("X-Request-Id", "mine"), ("Outrider-Passed", "https")]).status == 200
    assert [[head.one(name) for name in ("x-request-id", "x-forwarded-port", "outrider-passed")]
            for head in leader.ledger.heads if head.target == b"/a%2fb//c"] == [[b"mine", b"81", None]] * 3


@pytest.mark.parametrize("fields", [{"x-forwarded-for": "192.0.2.1, 192.0.2.2", "x-forwarded-user": "ann"},
                                    {"x-forwarded-proto": "https"}])
def test_a_local_proxys_headers_pass_a_follower_as_they_came(group, fields):
    leader = group.leader()
    for sidecar in group.sidecars:
        assert append(sidecar, f"{sidecar.member} {fields}".encode(),
                      fields=list(fields.items())).status == 200
        head = [one for one in leader.ledger.heads if one.target == b"/append"][-1]
        assert {name.decode().lower(): value.decode() for name, value in head.fields
                if name.lower().startswith((b"x-forwarded", b"outrider-passed"))} == fields


def test_a_leader_that_drains_listens_until_the_others_have_heard_of_it():
    with Group() as group:
        old = group.leader()
        began = clock.now()
        old.signal(signal.SIGTERM)
        wait_until(lambda: not accepts(old.port))
        assert clock.now() - began > 0.49, "also with drain.delay = 0s"
        old.wait()
        old.stop()


@pytest.mark.parametrize("line, other, said", [
    ('lease = "2s"', 'lease = "3s"', "another member has"),
    (SECRET, SECRET[::-1], "cannot decrypt"),
], ids=["lease", "secret"])
def test_member_with_a_mismatched_setting_is_not_ready(line, other, said):
    with Group() as group:
        odd = next(sidecar for sidecar in group.sidecars if sidecar is not group.leader())
        odd.kill()
        odd.body = odd.body.replace(line, other)
        odd.ready = lambda: said in odd.log()
        group.start(odd)
        wait_until(lambda: said.encode() in odd.admin("/ready").body)
        assert odd.admin("/ready").status == 503
        wait_until(lambda: any(said in sidecar.log() for sidecar in group.sidecars if sidecar is not odd))
        assert group.leader().admin("/ready").status == 200


@pytest.mark.slow
@pytest.mark.http1_only("HTTP/2 has no Upgrade")
def test_a_tunnel_to_a_frozen_leader_is_closed():
    with Group() as group:
        old = group.leader()
        with RawClient(next(sidecar for sidecar in group.sidecars if sidecar is not old).port,
                       timeout=DEADLINE) as client:
            assert ask(client, fields=[("Upgrade", "echo"), ("Connection", "Upgrade")]).status == 101
            old.signal(signal.SIGSTOP)
            client.assert_closed()
        old.signal(signal.SIGCONT)


@pytest.mark.needs("namespaces")
def test_a_leader_that_hears_no_peer_is_replaced():
    """The other members still receive the leader's messages."""
    namespace = namespace_or_skip()
    with namespace.entered(), Group(prefix=namespace.prefix) as group:
        old = group.leader()
        with Writers(group, each=2) as writers:
            cut = (f"ip rule add pref 2 lookup local; ip rule del pref 0; "
                   f"ip rule add pref 1 ipproto udp dport {old.peer_port} blackhole")
            subprocess.run([*namespace.prefix, "sh", "-ec", cut], check=True)
            new = group.leader(besides=(old,))
            wait_until(lambda: len(new.ledger.writes) > 100)
            assert old.admin("/leader/ledger").status == 503
        group.assert_writes_once_in_order(writers.acknowledged())
    namespace.close()


@pytest.mark.slow
def test_a_group_that_lost_its_state_learns_the_token_from_its_service():
    ahead = int(clock.wall() + 86400) * 1000  # a token from a clock that was a day ahead

    def heals(group):
        wait_until(lambda: append(group.leader(), b"").status == 200 and group.written[-1][0] > ahead, 30,
                   "a higher token")

    with Group() as group:
        for ledger in group.ledgers:
            ledger.knows = ahead
        heals(group)
        for sidecar in group.sidecars:
            sidecar.kill()
            shutil.rmtree(sidecar.directory / "state")
        list(group.starters.map(lambda sidecar: sidecar.start(), group.sidecars))
        assert group.leader().json("/leader/ledger")["token"] < ahead
        heals(group)


@pytest.mark.slow
def test_without_a_majority_there_is_no_leader():
    with Group(hold="1s") as group:
        leader = group.leader()
        for sidecar in group.sidecars:
            if sidecar is not leader:
                sidecar.kill()
        wait_until(lambda: leader.admin("/leader/ledger").status == 503)
        response = append(leader, b"nobody takes it")
        assert response.status == 503
        assert response.one("retry-after") == b"1"
        assert b"The request was not executed" in response.body
        assert wait_until(leader.access_lines)[-1]["flags"] == "NL"
        group.assert_writes_once_in_order()


def test_the_guarded_routes_cluster_bounds_the_requests_that_wait_for_a_leader():
    members = {name: f"127.0.0.1:{free_port()}" for name in "abc"}
    sidecar = Sidecar("")
    sidecar.ready = lambda: "serves with" in sidecar.log()  # no majority, so /ready stays 503

    def body(max_pending):
        return (toml_table("[node]", {"name": "a", "state": str(sidecar.directory / "state")})
                + toml_table("[leadership.g]", {"secret": SECRET, "hold": "5m", "members": members})
                + route(cluster="app", leader_guard="g")
                + cluster("app", free_port(), health={"path": "/healthz"},
                          limits={"max_pending": max_pending}))

    def fill(clients, count, total):
        for _ in range(count):
            clients.enter_context(RawClient(sidecar.port)).send(request_bytes(method="POST", body=b"waits"))
        line = f'upstream_pending{{cluster="g@leader"}} {total}\n'.encode()
        wait_until(lambda: line in sidecar.admin("/metrics").body, what=f"{total} waiting requests")
        assert append(sidecar, b"one too many").status == 503

    sidecar.body = body(3)
    with sidecar, contextlib.ExitStack() as clients:
        fill(clients, 3, total=3)
        sidecar.reload(body(5))
        fill(clients, 2, total=5)


def test_debug_log_names_the_route_and_leader_of_a_request(group):
    leader = group.leader()
    follower = next(sidecar for sidecar in group.sidecars if sidecar is not leader)
    for sidecar in leader, follower:
        assert sidecar.admin("/logging?level=debug", "POST").status == 200
    request = "request " + append(follower, b"logged").one("x-request-id").decode()
    wait_until(lambda: f"{request}: route ledger matches" in follower.log())
    wait_until(lambda: f"{request}: ledger: this sidecar is a follower, and forwards" in follower.log())
    wait_until(lambda: f"{request}: ledger: this sidecar is the leader" in leader.log())
