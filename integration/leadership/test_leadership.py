"""Leadership without a control plane: three sidecars, one application each, and one writer at a time."""
import contextlib
import os
import random
import shutil
import signal
import subprocess

import pytest

from harness import SEED, accepts, clock, free_port, toml_table
from harness.clock import DEADLINE
from harness.ledger_group import LEASE, SECRET, Group, Writers, post
from harness.sidecar import Sidecar, ask, cluster, namespace_or_skip, request_bytes, route, wait_until
from harness.wire import RawClient

pytestmark = pytest.mark.over_http2


@pytest.fixture(scope="module")
def group():
    with Group() as one:
        one.leader()
        yield one


def test_every_member_takes_writes_and_one_application_gets_them(group):
    leader = group.leader()
    before = len(leader.ledger.writes)
    for number, sidecar in enumerate(group.sidecars):
        response = post(sidecar, b"%d" % number, fields=[("Outrider-Fencing-Token", "99")])
        assert post(sidecar, b"forged", fields=[("Outrider-Member", "forged")]).status == 421
        assert (response.status, response.body) == (200, b"%d" % number)
    new = leader.ledger.writes[before:]
    assert [body for _, body in new] == [b"0", b"1", b"2"]
    assert len({token for token, _ in new}) == 1 and new[0][0] > 1_700_000_000_000
    for head in leader.ledger.heads[-3:]:
        if head.target == b"/append":
            assert head.one("x-forwarded-for") == b"127.0.0.1"
            assert not head.all("outrider-member")


def test_a_follower_passes_on_the_path_the_id_and_the_port(group):
    leader = group.leader()
    for sidecar in group.sidecars:
        assert sidecar.get("/a%2fb//c", host="shop:81", method="POST", body=sidecar.member.encode(),
                           fields=[("X-Request-Id", "mine"), ("Outrider-Passed", "https")]).status == 200
    assert [[head.one(name) for name in ("x-request-id", "x-forwarded-port", "outrider-passed")]
            for head in leader.ledger.heads if head.target == b"/a%2fb//c"] == [[b"mine", b"81", None]] * 3


@pytest.mark.parametrize("fields", [{"x-forwarded-for": "192.0.2.1, 192.0.2.2", "x-forwarded-user": "ann"},
                                    {"x-forwarded-proto": "https"}])
def test_a_local_proxys_fields_pass_a_follower_as_they_came(group, fields):
    leader = group.leader()
    for sidecar in group.sidecars:
        assert post(sidecar, f"{sidecar.member} {fields}".encode(), fields=list(fields.items())).status == 200
        head = [one for one in leader.ledger.heads if one.target == b"/append"][-1]
        assert {name.decode().lower(): value.decode() for name, value in head.fields
                if name.lower().startswith((b"x-forwarded", b"outrider-passed"))} == fields


def test_an_orderly_change_loses_no_request(group):
    with Writers(group) as writers:
        for _ in range(3):
            # A member stands aside for a second after its transfer, and so does one that an earlier test made
            # sick.
            wait_until(lambda: any(sidecar.json("/leader/ledger")["state"] == "following"
                                   for sidecar in group.sidecars))
            old = group.leader()
            assert old.admin("/leader/ledger/transfer", "POST").status == 200
            new = group.leader(besides=(old,))
            count = len(new.ledger.writes)
            # Else the pauses of several changes would count as one.
            wait_until(lambda: len(new.ledger.writes) > count + 3)
    assert not writers.refused()
    assert writers.longest_gap() < 1.5
    group.check(writers.acknowledged())


def test_an_unhealthy_application_does_not_lead(group):
    old = group.leader()
    old.ledger.healthy = False
    new = group.leader(besides=(old,))
    assert post(old, b"through the old one").status == 200
    assert new.ledger.writes[-1][1] == b"through the old one"
    old.ledger.healthy = True


def test_a_leader_that_drains_listens_until_the_others_have_heard_of_it():
    with Group() as group:
        old = group.leader()
        began = clock.now()
        old.signal(signal.SIGTERM)
        wait_until(lambda: not accepts(old.port))
        assert clock.now() - began > 0.49, "also with drain.delay = 0s"
        old.wait()
        old.stop()


def test_a_dead_leader_is_replaced():
    with Group() as group:
        old = group.leader()
        old.kill()
        began = clock.now()
        others = [sidecar for sidecar in group.sidecars if sidecar is not old]
        new = group.leader(besides=(old,))
        assert clock.now() - began < LEASE + 1.5
        assert all(post(sidecar, b"after").status == 200 for sidecar in others)
        tokens = [token for token, _ in new.ledger.writes]
        assert tokens == sorted(tokens)


def test_when_the_application_dies_its_requests_find_the_next_leader():
    with Group(hold="20s") as group:
        old = group.leader()
        old.ledger.stop()
        began = clock.now()
        for sidecar in group.sidecars:
            assert post(sidecar, sidecar.member.encode()).status == 200
        assert clock.now() - began < 8, \
               "requests that wait for the dead application go on at once"
        group.check()


@pytest.mark.parametrize("line, other, said", [
    ('lease = "2s"', 'lease = "3s"', "another member has"),
    (SECRET, SECRET[::-1], "cannot decrypt"),
], ids=["lease", "secret"])
def test_a_member_with_another_value_is_not_ready(line, other, said):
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
def test_a_response_of_the_former_leader_is_read_to_its_end():
    """Its client is slow: the leader is done with it, and hands over, while most of it is on the way."""
    size = 600_000  # fits into the buffers between the two sidecars
    with Group() as group:
        old = group.leader()
        old.ledger.large = b"x" * size
        other = next(sidecar for sidecar in group.sidecars if sidecar is not old)
        with RawClient(other.port, timeout=DEADLINE, receive_buffer=16384) as client:
            client.send(b"POST /large HTTP/1.1\r\nHost: test\r\nContent-Length: 0\r\n\r\n")
            wait_until(lambda: any(line["path"] == "/large" for line in old.access_lines()),
                       what="the leader's end of it")
            assert old.admin("/leader/ledger/transfer", "POST").status == 200
            group.leader(besides=(old,))
            wait_until(lambda: post(other, b"after").status == 200)
            assert len(client.response(b"POST").body) == size


@pytest.mark.slow
def test_a_frozen_leader_admits_no_request_after_it_resumes():
    with Group() as group:
        old = group.leader()
        with Writers(group, each=8) as writers:
            wait_until(lambda: len(writers.responses) > 200)
            group.freeze(old)
            new = group.leader(besides=(old,))
            wait_until(lambda: len(new.ledger.writes) > 100)
            old.signal(signal.SIGCONT)
            wait_until(lambda: "leader" in old.json("/leader/ledger"))
            count = len(writers.responses)
            wait_until(lambda: len(writers.responses) > count + 200)
        group.check(writers.acknowledged())
        assert {status for _, status, _ in writers.refused()} <= {502, 503}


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
    """The others hear it all the while."""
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
        group.check(writers.acknowledged())
    namespace.close()


@pytest.mark.slow
def test_a_group_that_lost_its_state_learns_the_token_from_its_application():
    ahead = int(clock.wall() + 86400) * 1000  # a token from a clock that was a day ahead

    def heals(group):
        wait_until(lambda: post(group.leader(), b"").status == 200 and group.written[-1][0] > ahead, 30,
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
        response = post(leader, b"nobody takes it")
        assert response.status == 503
        assert response.one("retry-after") == b"1"
        assert b"Nothing was done" in response.body
        assert wait_until(leader.access_lines)[-1]["flags"] == "NL"
        group.check()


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
        assert post(sidecar, b"one too many").status == 503

    sidecar.body = body(3)
    with sidecar, contextlib.ExitStack() as clients:
        fill(clients, 3, total=3)
        sidecar.reload(body(5))
        fill(clients, 2, total=5)


def test_the_debug_log_names_the_route_and_the_lead_of_a_request(group):
    leader = group.leader()
    follower = next(sidecar for sidecar in group.sidecars if sidecar is not leader)
    for sidecar in leader, follower:
        assert sidecar.admin("/logging?level=debug", "POST").status == 200
    request = "request " + post(follower, b"logged").one("x-request-id").decode()
    wait_until(lambda: f"{request}: route ledger matches" in follower.log())
    wait_until(lambda: f"{request}: ledger: this sidecar follows, and forwards" in follower.log())
    wait_until(lambda: f"{request}: ledger: this sidecar leads" in leader.log())


# `scripts/soak leader` takes more steps.
STEPS = int(os.environ.get("OUTRIDER_LEADER_STEPS", "12"))


@pytest.mark.slow
def test_whatever_happens_there_is_one_writer_at_a_time():
    draw = random.Random(SEED)
    with Group(hold="4s") as group:
        group.leader()

        def kill(sidecar):
            sidecar.kill()
            group.start(sidecar)

        def stop(sidecar):
            group.freeze(sidecar)
            clock.sleep(draw.uniform(0.1, 1.5 * LEASE))  # what is tested: a pause of this length
            sidecar.signal(signal.SIGCONT)

        def restart(sidecar):
            sidecar.signal(signal.SIGTERM)
            assert sidecar.wait() == 0
            group.start(sidecar)

        def transfer(sidecar):
            sidecar.admin("/leader/ledger/transfer", "POST")

        def sicken(sidecar):
            sidecar.ledger.healthy = False
            group.leader(besides=(sidecar,))
            sidecar.ledger.healthy = True

        def reload(sidecar):
            assert sidecar.reload()[0] == 200

        def kill_in_quorum(_):
            index = (group.quorum.leader()
                     if draw.random() < 0.5 else draw.randrange(len(group.quorum.members)))
            group.quorum.kill(index)
            clock.sleep(draw.uniform(0, LEASE))  # what is tested: it is away for so long
            group.quorum.restart(index)

        events = [kill, stop, restart, transfer, sicken, reload]
        if group.quorum:
            events += [kill_in_quorum] * 2

        with Writers(group, each=4) as writers:
            for step in range(STEPS):
                event = draw.choice(events)
                sidecar = group.leader() if draw.random() < 0.7 else draw.choice(group.sidecars)
                print(f"{step}: {event.__name__} {sidecar.member}")
                event(sidecar)
            group.leader()
            count = len(writers.acknowledged())
            wait_until(lambda: len(writers.acknowledged()) > count + 100)
        group.check(writers.acknowledged())
