"""Tests the sidecar's side of a cold standby against scripted wrappers. Also tests groups without a
route, and `?for=`.

test_exec_group.py runs the same with `outrider exec` and real programs.
"""
import concurrent.futures
import contextlib
import functools
import http.client
import itertools
import json
import re
import signal
import threading

import pytest

from harness import clock, free_port, toml_table
from harness.control.gossip_group import KEY
from harness.leadership.backends import MEMBERS, OUTRIDER, on_backends
from harness.leadership.ledger_group import LEASE, Group
from harness.sidecar import ask, namespace_or_skip, run, wait_until
from harness.wire import ProtocolError, RawClient, Truncated

pytestmark = pytest.mark.slow

WRAPPER_IDS = itertools.count(1)


class ScriptedWrapper:
    """Reports a program that starts at once, and that ends when the test sets `running` to False."""

    def __init__(self, sidecar, start_timeout=60):
        self.sidecar, self.order = sidecar, {}
        self.state = {"wrapper": next(WRAPPER_IDS), "token": 0, "running": False, "leaving": False,
                      "start_timeout_ms": start_timeout * 1000, "stop_timeout_ms": 1000}
        self.lease_end = 0
        self.ended = threading.Event()
        self.thread = threading.Thread(target=self.report, daemon=True)
        self.thread.start()

    def report(self):
        while not self.ended.wait(0.05):
            with contextlib.suppress(OSError, ProtocolError, Truncated):
                asked = clock.now()
                report = json.dumps(self.state).encode()
                order = json.loads(self.sidecar.admin("/leader/ledger/exec", "POST", body=report).body)
                self.lease_end = max(self.lease_end, asked + order["lease_left_ms"] / 1000)
                if order["action"] == "run" and order["token"] != self.state["token"]:
                    self.state.update(token=order["token"], running=True)
                self.order = order

    def wait_for_stop(self):
        wait_until(lambda: self.order["action"] == "stop", what="the order to stop")

    def vanish(self):
        self.ended.set()
        self.thread.join()


def remove_route(sidecar):
    sidecar.listeners, sidecar.body = "", sidecar.body.partition("[[route]]")[0]


class ColdLedgers(Group):
    """The ledgers always listen, but fail their health checks while no program runs. The ledgers of the
    sidecars in `strays` pass their checks even then.

    Regular checks run only once an hour, to show that a program's start does not wait for the next check.
    """

    def __init__(self, routed=True, standby="cold", control_plane=None):
        super().__init__(standby=standby, control_plane=control_plane)
        self.wrappers, self.strays = [], []
        for sidecar in self.sidecars:
            sidecar.ledger.script = functools.partial(self.serve, sidecar)
            sidecar.body = sidecar.body.replace('"200ms"', '"1h"', 1).replace('"200ms"', '"5s"')
            sidecar.body = sidecar.body.replace('"healthy_after" = 1', '"healthy_after" = 5')
            sidecar.body = re.sub(r"(?m)^hold = .*\n", "", sidecar.body)
            if not routed:
                remove_route(sidecar)

    def serve(self, sidecar, exchange):
        runs = any(one.sidecar is sidecar and one.state["running"] for one in self.wrappers)
        if runs or sidecar in self.strays or exchange.request.target != b"/healthz":
            sidecar.ledger.serve(exchange)
        else:
            exchange.read_body()
            exchange.reply(502)

    def __exit__(self, *failure):
        for wrapper in self.wrappers:
            wrapper.vanish()
        super().__exit__(*failure)

    def wrap(self, sidecar, **keys):
        self.wrappers.append(ScriptedWrapper(sidecar, **keys))
        return self.wrappers[-1]

    def start_program(self, sidecar, **keys):
        wrapper = self.wrap(sidecar, **keys)
        wait_until(lambda: wrapper.state["running"], 15, "the order to run")
        return wrapper


def patient_post(sidecar, body):
    with RawClient(sidecar.port) as client:
        return ask(client, "/append", method="POST", body=body)


def view(sidecar):
    return sidecar.json("/leader/ledger")


def alerts(sidecar):
    """Returns the sidecar's alerts, except those of a follower without a wrapper, which depend on how long a
    test takes."""
    found = [alert["what"] for alert in sidecar.json("/overview")["alerts"]]
    return [what for what in found
            if "cannot take over" not in what and "not ready: ledger: no wrapper" not in what]


def wait_for_alert(sidecar, text):
    wait_until(lambda: text in sidecar.admin("/overview").body.decode(), 30, f"the alert '{text}'")


def test_requests_wait_for_the_program_and_the_release_waits_for_its_end():
    with ColdLedgers() as group, concurrent.futures.ThreadPoolExecutor() as pool:
        first, second, third = group.sidecars
        wait_until(lambda: any("no wrapper is connected" in alert for alert in alerts(first)))
        listed = run("ctl", "leadership", "list", "--admin", f"127.0.0.1:{first.admin_port}").stdout
        assert "ineligible: no wrapper is connected" in listed

        first.ledger.healthy = False
        old = group.start_program(first)
        writes = [pool.submit(patient_post, sidecar, sidecar.member.encode()) for sidecar in group.sidecars]
        wait_until(lambda: "is not healthy yet" in first.log())
        wait_until(lambda: "to become healthy (GET /healthz: status 503" in view(first)["detail"])
        assert view(first)["state"] == "starting"
        clock.sleep(LEASE + 2.3)  # the default `hold` must include the start timeout
        assert first.admin("/leader/ledger").status == 503 and not group.written
        first.ledger.healthy = True
        assert [write.result().status for write in writes] == [200] * 3
        assert {token for token, _ in group.written} == {old.state["token"]}

        new = group.wrap(second)
        wait_until(lambda: second.admin("/ready").status == 200)
        assert b"no wrapper is connected" in third.admin("/ready").body
        for follower in second, third:
            assert not follower.ledger.heads
            wait_until(lambda follower=follower: not alerts(follower))
            assert b'outrider_endpoint_healthy{cluster="app"' not in follower.admin("/metrics").body

        # A pod gets SIGTERM in both containers at once.
        old.state["leaving"] = True
        first.signal(signal.SIGTERM)
        old.wait_for_stop()
        held = pool.submit(patient_post, third, b"during the stop")
        clock.sleep(LEASE * 1.25)  # the lease must be renewed meanwhile
        assert first.alive() and old.lease_end > clock.now() and not new.state["running"]
        old.state["running"] = False
        assert held.result().status == 200
        assert second.ledger.writes == [(new.state["token"], b"during the stop")]
        assert first.wait() == 0
        assert not any("unhealthy" in sidecar.log(None) for sidecar in group.sidecars)
        first.stop()


def test_a_stray_copy_a_failing_start_and_misplaced_wrappers_raise_alerts():
    with ColdLedgers() as group:
        first, second, third = group.sidecars
        group.strays.append(first)
        second.ledger.healthy = False
        idle = [group.wrap(first), group.wrap(first)]
        wait_for_alert(first, "is responding on the program's port")
        group.start_program(second)
        assert [wrapper.state["token"] for wrapper in idle] == [0, 0]
        wait_for_alert(second, "failing its health check (GET /healthz: status 503")
        wait_for_alert(third, f"is running on {second.member}, but is failing its health check")
        wait_for_alert(first, "several wrappers")
        wait_for_alert(third, "cannot take over")
        group.strays.clear()
        wait_until(lambda: view(first)["detail"] == "a wrapper is on standby")


@on_backends(MEMBERS, OUTRIDER)
def test_every_member_names_a_member_that_is_not_cold(control_plane):
    group = ColdLedgers(control_plane=control_plane, routed=False)
    hot = group.sidecars[0]
    hot.body = hot.body.replace('"cold"', '"hot"')
    text = f'standby is "hot" at {hot.member}, but'
    with group:
        for sidecar in group.sidecars:
            wait_until(lambda sidecar=sidecar: any(text in alert for alert in alerts(sidecar)), 30)
            wait_until(lambda sidecar=sidecar: text in sidecar.log(None))


def test_gossip_announces_cold_followers_as_ready_and_reloads_keep_the_program():
    group = ColdLedgers()
    addresses = [f"127.0.0.1:{free_port()}" for _ in group.sidecars]
    for sidecar, address in zip(group.sidecars, addresses):
        sidecar.body = sidecar.body.replace("[node]", '[node]\nservice = "ledger"\naddress = "127.0.0.1"')
        sidecar.body += toml_table("[gossip]", {"listen": address, "join": addresses[:1], "keys": [KEY]})
    with group:
        leader, follower, _ = group.sidecars
        wrapper = group.start_program(leader)
        group.leader()
        for sidecar in group.sidecars[1:]:
            group.wrap(sidecar)
        wait_until(lambda: [one["ready"] for one in leader.json("/members")["members"]] == [True] * 3, 30)
        for old, new in ('"1h"', '"30m"'), ('"app"', '"renamed"'):
            for sidecar in leader, follower:
                assert sidecar.reload(sidecar.body.replace(old, new))[0] == 200
            assert patient_post(follower, new.encode()).status == 200
            assert wrapper.order["action"] == "run" and follower.admin("/ready").status == 200
        assert {token for token, _ in group.written} == {wrapper.state["token"]} and not follower.ledger.heads


def test_requests_do_not_wait_for_ever_for_a_program_that_never_ends():
    group = ColdLedgers()
    for sidecar in group.sidecars:
        sidecar.drain_keys["timeout"] = "1s"
        sidecar.body = sidecar.body.replace("[leadership.ledger]\n", '[leadership.ledger]\nhold = "1s"\n')
    with group, concurrent.futures.ThreadPoolExecutor() as pool:
        wrapper = group.start_program(group.sidecars[0])
        group.leader()
        wrapper.state["leaving"] = True
        wrapper.wait_for_stop()
        writes = [pool.submit(patient_post, sidecar, b"never") for sidecar in group.sidecars]
        assert [write.result().status for write in writes] == [503] * 3
        assert view(group.sidecars[0])["state"] == "releasing" and not group.written
        wrapper.state["running"] = False


def test_failing_program_makes_its_member_step_down_and_raises_an_alert():
    with ColdLedgers() as group:
        member = group.sidecars[0]
        member.ledger.healthy = False
        wrapper = group.start_program(member, start_timeout=1)
        wrapper.wait_for_stop()
        wrapper.state["running"] = False
        wait_until(lambda: "1s after the program failed: it was not healthy within 1s" in member.log())

        member.ledger.healthy = True
        group.leader()
        member.ledger.stop()
        with member.client() as client:
            client.send(b"POST /append HTTP/1.1\r\nHost: test\r\nContent-Length: 0\r\n\r\n")
            wait_until(lambda: "stopping the program, because it became unhealthy" in member.log())
            wrapper.state.update(running=False, leaving=True)
            wait_until(lambda: "backing off for 2s" in member.log())
            assert any("the program failed 2 times in a row" in alert for alert in alerts(member))
            group.start_program(group.sidecars[1])
            assert client.response(b"POST").status == 200


@on_backends(MEMBERS, OUTRIDER)
def test_without_a_route_no_program_starts_before_the_lease_of_a_vanished_wrapper_has_expired(control_plane):
    with ColdLedgers(control_plane=control_plane, routed=False) as group:
        member = group.sidecars[0]
        old = group.start_program(member)
        assert group.leader() is member
        for sidecar in group.sidecars:
            wait_until(lambda: view(sidecar).get("leader") == member.member and not alerts(sidecar))
            sidecar.wait_for_log("is the leader, with token")
            assert "warn" not in sidecar.log(None).lower() and "error" not in sidecar.log(None).lower()
        others = [group.wrap(sidecar) for sidecar in group.sidecars]
        old.vanish()
        (new,) = wait_until(lambda: [one for one in others if one.state["running"]], 15)
        assert clock.now() > old.lease_end and new.state["token"] > old.state["token"]

        # A restarted sidecar does not know the running program, so it tells the wrapper to stop it.
        for other in set(others) - {new}:
            other.vanish()
        new.sidecar.kill()
        group.start(new.sidecar)
        new.wait_for_stop()
        wait_until(lambda: "of an earlier leadership term" in view(new.sidecar)["detail"])
        new.state["running"] = False
        assert group.leader() is new.sidecar


@on_backends(MEMBERS, OUTRIDER)
def test_a_member_without_a_route_does_not_lead_members_that_have_one(control_plane):
    group = Group(control_plane=control_plane, hold=None)
    voter, *routed = group.sidecars
    remove_route(voter)
    for sidecar in routed:
        sidecar.ledger.healthy = False
    with group:
        wait_until(lambda: view(voter)["state"] == "ineligible"
                   and "has none" in view(voter).get("detail", ""))
        clock.sleep(LEASE / 2)  # the voter must not become the leader, although there is none
        assert not view(voter)["leads"]
        routed[0].ledger.healthy = True
        assert group.leader() is routed[0]
        assert patient_post(routed[1], b"forwarded").status == 200
        assert routed[0].admin("/leader/ledger/transfer", "POST").status == 409


@on_backends(OUTRIDER)
def test_a_member_without_a_route_hands_its_partitions_to_a_member_that_has_one(control_plane):
    group = Group(control_plane=control_plane, partitions=8, partition_by="header:X-Key")
    voter, routed, _ = group.sidecars
    group.sidecars = [voter]
    remove_route(voter)

    def leads_all(sidecar):
        return all(one["state"] == "leading" for one in sidecar.json("/leader")["groups"])
    with group:
        wait_until(lambda: leads_all(voter), 30)
        with routed:
            wait_until(lambda: leads_all(routed), 30)


@pytest.mark.needs("namespaces")
def test_another_machine_can_neither_be_a_wrapper_nor_keep_leadership():
    namespace = namespace_or_skip(addresses=["198.51.100.7"])
    with contextlib.closing(namespace), namespace.entered():
        group = Group(prefix=namespace.prefix, standby="cold")
        member = group.sidecars[0]
        member.admin_keys = {"listen": f"0.0.0.0:{member.admin_port}"}
        report = json.dumps({"wrapper": 1, "token": 0, "running": False, "leaving": False,
                             "start_timeout_ms": 1000, "stop_timeout_ms": 1000})

        def status(host, method, path, body=None):
            with contextlib.closing(http.client.HTTPConnection(host, member.admin_port, 10)) as connection:
                connection.request(method, path, body, {"Outrider-Admin": "1"})
                return connection.getresponse().status
        with group:
            assert status("198.51.100.7", "POST", "/leader/ledger/exec", report) == 403
            assert status("198.51.100.7", "GET", "/leader/ledger?for=1s") == 403
            assert status("198.51.100.7", "GET", "/leader/ledger") == 503
            assert status("127.0.0.1", "POST", "/leader/ledger/exec", report) == 200


def test_dns_rebinding_cannot_keep_leadership_through_the_status_port():
    group = Group()
    for member in group.sidecars:
        member.admin_keys = {"status_listen": f"127.0.0.1:{member.status_port}"}
    with group:
        leader = group.leader()

        def status(host, query):
            fields = [("Outrider-Admin", "1")]
            return leader.get(f"/leader/ledger{query}", host, fields, port=leader.status_port).status
        assert status("evil.example", "?for=100ms") == 403, "a foreign host name may keep leadership"
        wait_until(lambda: status("localhost", "?for=100ms") == 200, what="a reservation from localhost")
        wait_until(lambda: status("evil.example", "") == 200, what="a probe with any host name")


def test_the_time_that_a_job_was_granted_delays_a_drain():
    with ColdLedgers(routed=False, standby="hot") as group:
        old = group.leader()
        assert view(old)["lease_left_seconds"] == 0
        follower = next(sidecar for sidecar in group.sidecars if sidecar is not old)
        assert follower.admin("/leader/ledger?for=1s").status == 503
        for time_text in "1001ms", "0s", "", "soon", "-1s":
            assert old.admin(f"/leader/ledger?for={time_text}").status == 400
        assert old.get("/leader/ledger?for=1s", "localhost", port=old.admin_port).status == 403
        assert old.admin("/leader/ledger?fro=1s").status == 400
        for field in ("Via", "1.1 proxy"), ("Origin", "http://example.com"):
            assert old.admin("/leader/ledger?for=1s", fields=[field]).status == 403
            assert old.admin("/leader/ledger/exec", "POST", fields=[field]).status == 403
        assert old.admin("/leader/ledger/exec", "POST", body=b"{").status == 400

        def granted():
            asked = clock.now()
            response = old.admin("/leader/ledger?for=1s")
            return response.status == 200 and json.loads(response.body)["lease_left_seconds"] == 1 and asked
        asked = wait_until(granted)
        assert old.admin("/drain", "POST").status < 300
        assert [old.admin(f"/leader/ledger{query}").status for query in ("", "?for=1s")] == [503, 503]
        group.leader(besides=(old,))
        assert clock.now() - asked > 1
        old.wait()
        old.stop()
