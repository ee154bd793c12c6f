"""Tests reads = "followers" with three sidecars and three `outrider ledger` processes that share a
journal."""
import contextlib
import json
import os
import random
import re
import signal
import tempfile
import threading

import pytest

from harness import SEED, clock
from harness.leadership.backends import ETCD, MEMBERS, OUTRIDER, on_backends
from harness.leadership.ledger_group import LEASE, Group
from harness.leadership.replicas import Replica
from harness.leadership.shared_ledger import SharedLedger, by_itself, followers
from harness.sidecar import wait_until
from harness.wire import ProtocolError, Truncated

STALENESS = 1.0  # seconds


@contextlib.contextmanager
def reading_group(**keys):
    """Yields a group in which followers serve reads."""
    with tempfile.NamedTemporaryFile(prefix="journal-") as journal:
        with Group(kind=lambda: SharedLedger(journal.name), reads="followers",
                   max_staleness=f"{STALENESS:g}s", **keys) as group:
            group.leader()
            yield group


def write(sidecar, session=None):
    """Makes a transfer. Returns its number, or None if it failed, and the latest session."""
    response = sidecar.get("/transfers", method="POST", body=b'{"from":1,"to":2,"amount":1}',
                           fields=[("Content-Type", "application/json"), *fields_of(session)])
    return (json.loads(response.body)["id"],
            session_of(response)) if response.status == 201 else (None, session)


def fields_of(session):
    return [("Outrider-Session", session)] if session else []


def session_of(response):
    values = response.all("outrider-session")
    assert len(values) <= 1 and not response.all("outrider-applied")
    return values[0].decode() if values else None


def read(sidecar, session=None):
    """Returns the number of transfers that the response reflects, or None on failure, and the response. All
    transfers are between accounts 1 and 2."""
    response = sidecar.get("/accounts/1", fields=fields_of(session))
    return (json.loads(response.body)["transfers"] if response.status == 200 else None), response


def serves_itself(sidecar):
    before = by_itself(sidecar)
    read(sidecar)
    return by_itself(sidecar) > before


@pytest.fixture(scope="module")
def group():
    with reading_group() as one:
        yield one


@pytest.mark.over_http2
def test_a_follower_serves_reads_itself(group):
    follower = followers(group)[0]
    number, session = write(follower)
    assert re.fullmatch(r"\d+\.%d" % number, session)
    wait_until(lambda: serves_itself(follower), what="a read by the follower")
    seen, response = read(follower, session)
    assert seen == number and session_of(response) == session
    # A follower's service receives neither a fencing token nor the members' password.
    before = by_itself(follower)
    echo = follower.get("/echo", fields=[("Outrider-Fencing-Token", "99")])
    assert by_itself(follower) == before + 1
    names = [name.lower()
             for name, _ in json.loads(echo.body)["headers"] if name.lower().startswith("outrider-")]
    assert names == []
    assert not any("/leader/" in line["path"] for sidecar in group.sidecars
                   for line in sidecar.access_lines())


@pytest.fixture(scope="module")
def recording_group():
    """Yields a group whose services accept every method, record each request, and never lag."""
    one = Group(kind=Replica, reads="followers", max_staleness="1m")
    for ledger in one.ledgers:
        ledger.peers, ledger.log = one.ledgers, [(1, b"first")]
    with one:
        yield one


@pytest.mark.parametrize("method", ["POST", "PUT", "PATCH", "DELETE", "OPTIONS", "PURGE"])
def test_a_follower_forwards_every_method_except_get_and_head(recording_group, method):
    leader, follower = recording_group.leader(), followers(recording_group)[0]

    def receivers(method, target):
        # The request has no body, because a body alone would send it to the leader.
        assert follower.get(target, method=method).status == 200
        return [sidecar for sidecar in recording_group.sidecars
                if any(head.target == target.encode() for head in sidecar.ledger.heads)]

    for safe in "GET", "HEAD":
        wait_until(lambda: follower in receivers(safe, f"/{safe}-before-{method}"), what="a follower read")
    assert receivers(method, f"/{method}") == [leader], f"a follower executed a {method}"


@pytest.mark.over_http2
def test_a_client_that_sends_its_session_sees_its_writes_also_at_a_frozen_follower(group):
    follower, other = followers(group)
    write(other)
    wait_until(lambda: serves_itself(follower))
    follower.ledger.control(frozen=True)
    try:
        number, session = write(other)
        written = clock.now()
        assert read(follower, session)[0] == number
        old = 0
        while clock.now() < written + STALENESS + 0.2:
            began = clock.now()
            seen = read(follower)[0]
            old += seen < number
            assert seen == number or began < written + STALENESS, "older than max_staleness"
        assert old > 0, "it was read before"
        assert not serves_itself(follower)
    finally:
        follower.ledger.control(frozen=False)
    wait_until(lambda: serves_itself(follower), what="a read by the follower")


@pytest.mark.parametrize("session", ["9007199254740991.1", "1.2.3", "another thing", ""])
@pytest.mark.over_http2
def test_a_read_with_an_invalid_session_goes_to_the_leader(group, session):
    follower = followers(group)[0]
    number, _ = write(follower)
    wait_until(lambda: serves_itself(follower))
    before = by_itself(follower)
    response = follower.get("/accounts/1", fields=[("Outrider-Session", session)])
    assert json.loads(response.body)["transfers"] == number
    assert by_itself(follower) == before


@pytest.mark.over_http2
def test_a_follower_without_its_service_forwards_reads(group):
    follower = followers(group)[0]
    number, _ = write(follower)
    wait_until(lambda: serves_itself(follower))
    follower.ledger.control(healthy=False)
    try:
        wait_until(lambda: not serves_itself(follower))
        began = clock.now()
        assert read(follower)[0] == number
        assert clock.now() - began < 1, "nothing waits for the application"
    finally:
        follower.ledger.control(healthy=True)


@pytest.mark.over_http2
def test_the_next_leader_first_has_the_former_ones_last_write(group):
    def change():
        """Transfers leadership, and returns the seconds until the next write succeeds."""
        old = group.leader()
        number, _ = write(old)
        began = clock.now()
        assert old.admin("/leader/ledger/transfer", "POST").status == 200
        assert write(old)[0] == number + 1
        return clock.now() - began

    assert min(change() for _ in range(3)) < 0.9
    followers_now = followers(group)
    for follower in followers_now:
        follower.ledger.control(frozen=True)
    try:
        old = group.leader()
        number, _ = write(old)
        refusal = old.admin("/leader/ledger/transfer?wait", "POST")
        assert refusal.status == 409 and b"no member reported the last position" in refusal.body
        assert group.leader() is old and write(old)[0] == number + 1
    finally:
        for follower in followers_now:
            follower.ledger.control(frozen=False)


@pytest.mark.slow
@pytest.mark.over_http2
def test_without_a_leader_a_follower_is_read_for_max_staleness_only():
    with reading_group(hold="1s") as group:
        follower, other = followers(group)
        number, _ = write(follower)
        wait_until(lambda: serves_itself(follower))
        for sidecar in (group.leader(), other):
            sidecar.kill()
        killed = clock.now()
        assert read(follower)[0] == number
        last = killed
        while clock.now() < killed + STALENESS + 1:
            began = clock.now()
            if read(follower)[0] is None:
                break
            last = began
        assert last < killed + STALENESS
        seen, response = read(follower)
        assert seen is None and response.status == 503


class SessionReader:
    """Writes and reads through any sidecar, and sends the latest session with each request. `wrong` lists the
    responses that were older than their session."""

    def __init__(self, group, seed):
        self.group, self.draw = group, random.Random(seed)
        self.writes, self.reads, self.wrong = 0, 0, []
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.run)

    def run(self):
        known, session = 0, None
        while not self.stopping.is_set():
            sidecar = self.draw.choice(self.group.sidecars)
            try:
                if self.draw.random() < 0.2:
                    number, session = write(sidecar, session)
                    self.writes += number is not None
                    known = max(known, number or 0)
                    continue
                seen, response = read(sidecar, session)
            except (OSError, ProtocolError, Truncated):  # this sidecar is down, or was a moment ago
                self.stopping.wait(0.02)
                continue
            if seen is None:
                continue
            self.reads += 1
            if seen < known:
                self.wrong.append(f"{sidecar.member}: {seen} of {known}, session {session}, "
                                  f"answered {session_of(response)}")
            known, session = max(known, seen), session_of(response)


# `scripts/soak leader` runs more steps.
STEPS = int(os.environ.get("OUTRIDER_LEADER_STEPS", "12"))


@on_backends(MEMBERS.marked("over_http2"), ETCD.marked("nightly"), OUTRIDER.marked("nightly", "realtime"))
@pytest.mark.slow
def test_whatever_happens_a_session_never_goes_back(control_plane):
    draw = random.Random(SEED)
    with reading_group(control_plane=control_plane, hold="4s") as group:
        def kill(sidecar):
            sidecar.kill()
            group.start(sidecar)

        def stop(sidecar):
            sidecar.signal(signal.SIGSTOP)
            clock.sleep(draw.uniform(0.1, 1.5 * LEASE))  # the length of the pause
            sidecar.signal(signal.SIGCONT)

        def transfer(sidecar):
            sidecar.admin("/leader/ledger/transfer", "POST")

        def kill_application(sidecar):
            sidecar.ledger.stop()
            clock.sleep(draw.uniform(0, 0.5))  # the length of the outage
            sidecar.ledger.start()

        def freeze(sidecar):
            sidecar.ledger.control(frozen=True)
            clock.sleep(draw.uniform(0.1, 1.5 * STALENESS))  # the length of the freeze
            sidecar.ledger.control(frozen=False)

        readers = [SessionReader(group, SEED * 100 + number) for number in range(6)]
        for reader in readers:
            reader.thread.start()
        try:
            for step in range(STEPS):
                event = draw.choice((kill, stop, transfer, freeze, kill_application))
                sidecar = group.leader() if draw.random() < 0.7 else draw.choice(group.sidecars)
                print(f"{step}: {event.__name__} {sidecar.member}")
                event(sidecar)
            group.leader()
            count = sum(reader.writes for reader in readers)
            wait_until(lambda: sum(reader.writes for reader in readers) > count + 50)
            # A restart resets a sidecar's counter, and a follower needs the new leader's position before it
            # responds. So the readers go on until followers have served reads after the last fault.
            count = sum(map(by_itself, group.sidecars))
            wait_until(lambda: sum(map(by_itself, group.sidecars)) > count + 20, what="reads by followers")
        finally:
            for reader in readers:
                reader.stopping.set()
            for reader in readers:
                reader.thread.join()
        assert not [wrong for reader in readers for wrong in reader.wrong]
        print(sum(reader.reads for reader in readers), "reads,",
              [by_itself(sidecar) for sidecar in group.sidecars], "by followers")
