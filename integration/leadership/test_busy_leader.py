"""A leader whose health checks fail lets its payments finish before it hands over."""
import contextlib
import signal
import sys

import pytest

from harness import clock, toml_table
from harness.clock import DEADLINE
from harness.idempotency.keyed import Redis, fresh_key, problem_of
from harness.leadership.backends import MEMBERS, OUTRIDER_NODE, on_backends
from harness.leadership.busy_group import BusyGroup, begin, digest
from harness.leadership.ledger_group import DEFAULT_CHECK, append, may_lead, settle
from harness.leadership.wrapped import ColdGroup
from harness.sidecar import route, wait_until

pytestmark = pytest.mark.slow

# A duration in seconds that exceeds both an urgent handover and the groups' `hold`.
LONG = 4

# The program has one thread, and a POST lasts until the file `go` exists.
ONE_THREAD = """
import http.server, os, sys, time
class App(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.wfile.write(b"HTTP/1.0 200 OK\\r\\nContent-Length: 0\\r\\n\\r\\n")
    def do_POST(self):
        open(sys.argv[2] + "/busy", "w").close()
        while not os.path.exists(sys.argv[2] + "/go"):
            time.sleep(0.05)
        self.do_GET()
http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), App).serve_forever()
"""


def key():
    return [("Idempotency-Key", fresh_key())]


def await_handover(leader, group="ledger"):
    wait_until(lambda: f"{group}: this sidecar is handing over" in leader.log(None), DEADLINE,
               "the hand-over")


def hang(member):
    member.ledger.hangs = True


def say_503(member):
    member.ledger.healthy = False


however_checks_fail = pytest.mark.parametrize("fail", [hang, say_503])


@contextlib.contextmanager
def hanging_leader(fields, drain_timeout="5m", idempotency=None, fail=hang, **keys):
    """Yields a leader that is handing over, a follower, and a client whose request is hanging at that
    leader."""
    with Redis() as redis:
        group = BusyGroup(redis, drain_timeout=drain_timeout)
        guarded = {"cluster": "app", "leader_guard": "ledger"}
        for sidecar in group.sidecars:
            sidecar.body = sidecar.body.replace(
                route("ledger", **guarded, idempotency={"store": "keys"}),
                route("ledger", **guarded, timeout="5m", **keys,
                      idempotency={"store": "keys", **(idempotency or {})}))
        with group:
            leader, follower, _ = group.roles()
            with begin(follower, "/gated", body=b"payment", fields=fields) as client:
                wait_until(lambda: leader.ledger.writes)
                fail(leader)
                await_handover(leader)
                yield leader, follower, client


@pytest.mark.parametrize("on_unknown, fail", [("reject", hang), ("reexecute", hang), ("reject", say_503)])
def test_a_payment_finishes_and_later_ones_wait_for_the_next_leader(on_unknown, fail):
    fields = key()
    with (hanging_leader(fields, idempotency={"on_unknown": on_unknown}, fail=fail)
          as (leader, follower, first),
          begin(follower, "/", body=b"later", fields=key()) as later):
        clock.sleep(LONG)
        assert leader.json("/leader/ledger")["state"] == "releasing" and not leader.ledger.has("/")
        leader.ledger.gate.set()
        assert (first.response().body, later.response().body) == (digest(b"payment"), digest(b"later"))
        retry = follower.get("/gated", method="POST", body=b"payment", fields=fields)
        assert retry.one("idempotent-replayed") == b"true"


@pytest.mark.parametrize("keyed, settings", [
    pytest.param(False, {}, id="no key"),
    pytest.param(False, {"fail": say_503}, id="no key and 503"),
    pytest.param(True, {"idempotency": {"on_unknown": "reexecute"}, "upstream_deduplicates": True},
                 id="a retry is safe"),
    pytest.param(True, {"drain_timeout": "3s"}, id="drain.timeout"),
])
def test_handover_stops_waiting_for_a_frozen_service(keyed, settings):
    with hanging_leader(key() if keyed else [], **settings) as (leader, follower, client):
        wait_until(lambda: leader.json("/leader/ledger")["state"] == "ineligible", DEADLINE / 2,
                   "the release")
        assert follower.get("/", method="POST", body=b"later").status == 200


@however_checks_fail
def test_long_polls_do_not_prolong_the_handover(fail):
    with BusyGroup(drain_timeout="5m") as group, contextlib.ExitStack() as stack:
        leader, follower, _ = group.roles()
        polls = [f"/sleep/{n / 2}" for n in range(1, 21)]
        for poll in polls:
            stack.enter_context(begin(follower, poll, "GET"))
        wait_until(lambda: all(map(leader.ledger.has, polls)))
        fail(leader)
        wait_until(lambda: any(one.ledger.has(polls[-1]) for one in group.sidecars if one is not leader),
                   what="the last poll at the next leader")


def test_a_response_after_the_end_of_the_lease_is_neither_delivered_nor_stored():
    fields = key()
    with hanging_leader(fields) as (leader, follower, client):
        leader.signal(signal.SIGSTOP)
        wait_until(lambda: follower.json("/leader/ledger").get("leader", leader.member) != leader.member,
                   DEADLINE, "the next leader")
        leader.ledger.gate.set()
        leader.signal(signal.SIGCONT)
        assert client.response().status == 502
        problem_of(follower.get("/gated", method="POST", body=b"payment", fields=fields), 409, "unknown")


@however_checks_fail
def test_writes_without_keys_are_awaited_while_they_keep_finishing(fail):
    with BusyGroup() as group, contextlib.ExitStack() as stack:
        leader, follower, _ = group.roles()
        clients = [stack.enter_context(begin(follower, f"/sleep/{n / 4}")) for n in range(1, 21)]
        wait_until(lambda: len(leader.ledger.writes) == len(clients))
        fail(leader)
        await_handover(leader)
        assert {client.response().status for client in clients} == {200}


@contextlib.contextmanager
def stalled_group(control_plane=None, fail=hang):
    """Yields the members, with the leader first, and the client of a write in flight. `fail` has been applied
    to every member's service."""
    with BusyGroup(control_plane=control_plane, drain_timeout="2s", health=DEFAULT_CHECK) as group:
        leader, *others = settle(group)
        with begin(others[0], "/gated", body=b"payment") as client:
            wait_until(lambda: leader.ledger.writes)
            for other in others:
                fail(other)
            wait_until(lambda: may_lead(leader) == {leader.member})
            fail(leader)
            await_handover(leader)
            yield (leader, *others), client


@on_backends(MEMBERS, OUTRIDER_NODE)
@however_checks_fail
def test_no_write_is_aborted_while_no_member_may_lead(control_plane, fail):
    with stalled_group(control_plane, fail) as (members, client):
        clock.sleep(LONG)
        assert members[0].json("/leader/ledger")["state"] == "releasing"
        for member in members:
            member.ledger.gate.set()
        assert client.response().body == digest(b"payment")


def test_long_poll_does_not_hold_writes_while_no_member_may_lead():
    with BusyGroup(drain_timeout="5m") as group:
        leader, *others = settle(group)
        with begin(others[0], "/gated", "GET"):
            wait_until(lambda: leader.ledger.has("/gated"))
            for other in others:
                say_503(other)
            wait_until(lambda: may_lead(leader) == {leader.member})
            say_503(leader)
            wait_until(lambda: leader.json("/leader/ledger")["state"] == "ineligible", DEADLINE / 2,
                       "the release")
            assert append(others[0], b"refused").status == 503


@pytest.mark.parametrize("who", [0, 1], ids=["the leader", "a follower"])
def test_a_write_that_hangs_is_given_up_once_a_member_has_recovered(who):
    with stalled_group() as (members, client):
        members[who].ledger.hangs = False
        assert client.response().status == 502
        assert append(members[who], b"later").status == 200


def test_a_drain_ends_although_no_member_may_lead():
    with stalled_group() as (members, client):
        members[0].signal(signal.SIGTERM)
        assert client.response().status == 502
        assert members[0].wait(DEADLINE) == 0


def test_exec_stops_a_busy_program_only_after_its_payment():
    with Redis() as redis:
        group = ColdGroup(lambda port, shared: [sys.executable, "-c", ONE_THREAD, port, shared],
                          options=["--stop-timeout", "1m"])
        for member in group.members:
            member.body = member.body.replace(
                route(cluster="app", leader_guard="app"),
                route(cluster="app", leader_guard="app", timeout="5m", idempotency={"store": "keys"}))
            member.body += toml_table("[store.keys]", {"url": redis.url})
        with group:
            leader = group.leader()
            with begin(leader, "/", fields=key()) as client:
                await_handover(leader, "app")
                clock.sleep(LONG)
                (group.shared / "go").touch()
                assert client.response().status == 200
            group.leader(besides=[leader])


@pytest.mark.parametrize("stopped", ["wrapper", "sidecar"])
def test_long_stop_timeout_does_not_shorten_the_drain(stopped):
    program = ONE_THREAD.replace("HTTPServer", "ThreadingHTTPServer")
    with ColdGroup(lambda port, shared: [sys.executable, "-c", program, port, shared],
                   options=["--stop-timeout", "1m"]) as group:
        leader = group.leader()
        process = leader.wrapper if stopped == "wrapper" else leader
        with begin(leader, "/") as client:
            wait_until((group.shared / "busy").exists)
            process.signal(signal.SIGTERM)
            await_handover(leader, "app")
            clock.sleep(LONG)
            (group.shared / "go").touch()
            assert client.response().status == 200
        assert process.wait() == 0
        process.kill()
        group.leader(besides=[leader])
