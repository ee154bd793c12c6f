"""Tests real nodes with wrong clocks (faulty_clock.py). The wall clock must not affect any
decision, and the monotonic clock affects only how long things take.

To test this under load, run `python3 -m soak.control_view --faults clock`.
"""
import os
import subprocess
import sys

import pytest

from harness import clock, free_port
from harness.control.control_plane import ControlPlane, text
from harness.control.control_torture import Node
from harness.faults.faulty_clock import FaultyClock
from harness.idempotency.keyed import StoreKind, assert_replay, fresh_key, keyed_body, post, sidecar_with
from harness.sidecar import wait_until
from harness.traffic.resilience import Turns, echo, endpoints, resets

pytestmark = [pytest.mark.unsanitized, pytest.mark.realtime]

DAY = 86_400


def read_with(faulty, code):
    """Runs Python code under the faulty clock, and returns the number that it prints."""
    environment = {**os.environ, **faulty.preloaded()}
    return float(subprocess.run([sys.executable, "-c", code], env=environment, capture_output=True, text=True,
                                check=True).stdout)


def test_the_faulty_clock_library_skews_time(tmp_path):
    faulty = FaultyClock(tmp_path)
    faulty.set_wall(-DAY)
    assert abs(read_with(faulty, "import time; print(time.time())") - clock.wall() + DAY) < 60
    took = (
        "import time; a, b = time.monotonic(), time.clock_gettime(time.CLOCK_MONOTONIC_RAW); "
        "time.sleep(0.2); print((time.monotonic() - a) / (time.clock_gettime(time.CLOCK_MONOTONIC_RAW) - b))")
    for rate in 1.0, -0.5:
        faulty.set_rate(rate)
        assert abs(read_with(faulty, took) - 1 - rate) < 0.1
        assert read_with(faulty, "import time; a = [time.monotonic_ns() for _ in range(100_000)]; "
                         "print(float(a == sorted(a)))") == 1


@pytest.fixture
def control_plane():
    cluster = ControlPlane(3, kind=Node, heartbeat="100ms", election_timeout="1s")
    for node in cluster.nodes:
        node.give_faulty_clock()
    cluster.start()
    yield cluster
    cluster.stop()


def jump(nodes, seconds):
    for node in nodes:
        node.clock.set_wall(seconds)
        reads = node.clock.wall_reads()
        wait_until(lambda n=node, r=reads: n.clock.wall_reads() > r + 1, 30, "it to see the time")


def ask_ttl(node, lease):
    return int(node.call("/lease/timetolive", {"ID": lease})["TTL"])


def test_a_wall_clock_that_jumps_changes_nothing(control_plane):
    leader, (one, other) = control_plane.leader(), control_plane.followers()
    term = leader.metric("outrider_control_term")
    long = one.call("/lease/grant", {"TTL": "1000"})["ID"]
    for number, (nodes, seconds) in enumerate([([leader, one], DAY), (control_plane.nodes, -2 * DAY)]):
        begun = clock.now()
        short = other.call("/lease/grant", {"TTL": "1"})["ID"]
        one.put("guarded", "x", lease=short)
        jump(nodes, seconds)
        one.put(f"k{number}", "x")
        assert other.range(f"k{number}") == {f"k{number}": "x"}
        assert ask_ttl(other, long) > 900
        wait_until(lambda: other.range("guarded") == {}, 1 + 10, "the lease to end")
        assert clock.now() - begun >= 1
    assert leader.metric("outrider_control_term") == term and leader.metric("outrider_control_leader") == 1


def test_a_wall_clock_that_is_hours_ahead_ends_no_session(control_plane):
    one, other = control_plane.followers()
    session = one.call("/session/open")["session"]
    put = {"key": text("once"), "value": text("x")}
    first = one.call("/kv/put", put, session=(session, 1))
    for number, (nodes,
                 seconds) in enumerate([([other], 2 * 3600), ([control_plane.leader()], DAY),
                                        (control_plane.nodes, -DAY)]):
        jump(nodes, seconds)
        for node in control_plane.nodes:
            node.put(f"passed on/{number}", "x")
            assert node.call("/kv/put", put,
                             session=(session, 1))["header"]["revision"] == first["header"]["revision"]
    assert one.call("/kv/range", {"key": text("once")})["kvs"][0]["version"] == "1"
    other.call("/kv/put", put, session=(session, 2))
    assert one.call("/kv/range", {"key": text("once")})["kvs"][0]["version"] == "2"


def test_clock_correction_does_not_let_a_key_execute_twice(tmp_path):
    """The wall clock is two days behind when the store is opened. A record stamped with that time would count
    as expired after a restart."""
    faulty = FaultyClock(tmp_path)
    faulty.set_wall(-2 * DAY)
    environment = faulty.preloaded()
    with StoreKind("log") as store, endpoints(echo) as (app,), \
            sidecar_with(store, keyed_body(app.port), environment=environment) as sidecar:
        early, late = fresh_key(), fresh_key()
        firsts = {early: post(sidecar, early)}
        faulty.set_wall(0)
        firsts[late] = post(sidecar, late)
        sidecar.kill()
        sidecar.start()
        for key, first in firsts.items():
            assert_replay(post(sidecar, key), first)
        assert len(app.heads) == 2


def test_at_attempt_end_a_cut_webhook_frees_its_key_and_an_accepted_one_keeps_it(tmp_path):
    faulty = FaultyClock(tmp_path)
    environment = faulty.preloaded()
    with StoreKind("log") as store, endpoints(Turns(resets, echo)) as (app,), \
            sidecar_with(store, keyed_body(app.port, {"mode": "webhook"}, timeout="10m"),
                         environment=environment) as sidecar:
        assert [post(sidecar, key).status for key in ("cut", "accepted")] == [502, 200]
        for seconds, cut in (500, 503), (661, 200):
            sidecar.kill()
            faulty.set_wall(seconds)
            sidecar.start()
            assert post(sidecar, "cut").status == cut
            assert post(sidecar, "accepted").one("idempotent-replayed")
        assert len(app.heads) == 3


def test_a_lease_lasts_as_long_as_the_leader_counts():
    """Checks that the faulty clock affects the node's timers: a fast clock shortens a lease."""
    node = Node("core-0", free_port(), free_port(), {})
    node.give_faulty_clock()
    node.clock.set_rate(2.0)
    node.start()
    try:
        wait_until(lambda: node.metric("outrider_control_leader") == 1, 30, "a leader")
        begun = clock.now()
        node.call("/lease/grant", {"TTL": "3", "ID": "7"})
        node.call("/kv/put", {"key": text("a"), "value": "", "lease": "7"})
        wait_until(lambda: node.range("a") == {}, 30, "the lease to end")
        assert 1 <= clock.now() - begun < 3
    finally:
        node.kill()
