"""Measures planned leader changes with default settings. The load has POSTs with idempotency keys that take 2
s, 1 MB bodies and event streams.

OUTRIDER_CHANGES sets the number of changes. `pytest -s` prints the result.
"""
import collections
import concurrent.futures
import itertools
import os
import signal
import threading

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.idempotency.keyed import Redis, fresh_key
from harness.leadership.backends import MEMBERS, OUTRIDER, on_backends
from harness.leadership.busy_group import BusyGroup, begin, digest
from harness.sidecar import wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

CHANGES = int(os.environ.get("OUTRIDER_CHANGES", "20"))
# One in this many leader changes is a restart of the leader. The others are transfers.
RESTART_EVERY = 5


class Clients:
    """Sends each request once, through the sidecars in turn. Like a load balancer, it skips the sidecar in
    `draining`."""

    def __init__(self, group):
        self.group, self.draining, self.stopping = group, None, threading.Event()
        self.turn = itertools.count()
        self.outcomes, self.acknowledged, self.streams = collections.Counter(), [], []
        self.lock = threading.Lock()

    def run(self, target, method="POST", size=0, keyed=False):
        while not self.stopping.wait(0.1):
            sidecar = self.group.sidecars[next(self.turn) % 3]
            if sidecar is self.draining:
                continue
            body = os.urandom(size)
            fields = [("Idempotency-Key", fresh_key())] if keyed else []
            with begin(sidecar, target, method, body, fields) as client:
                response = client.response()
            with self.lock:
                self.outcomes[response.status] += 1
                if response.status != 200:
                    print(f"{method} {target} at {sidecar.member}: {response.body}",
                          *(line for one in self.group.sidecars for line in one.access_lines()
                            if line["request_id"].encode() == response.one("x-request-id")))
                elif method == "GET":
                    self.streams.append(set(response.body.split()) - {b"data:"})
                else:
                    assert response.body == digest(body)
                    self.acknowledged.append(response.body)


def change_leader(group, clients, restart):
    old = group.roles()[0]
    if restart:
        clients.draining = old
        old.signal(signal.SIGTERM)
        assert old.child.wait(DEADLINE) == 0
        group.start(old)
        clients.draining = None
    else:
        assert old.admin("/leader/ledger/transfer", "POST").status == 200
    return group.leader(besides=(old,))


@on_backends(MEMBERS, OUTRIDER)
def test_planned_handovers_lose_no_request(control_plane, backend):
    with Redis() as redis, BusyGroup(redis, control_plane=control_plane, lease=None, hold=None) as group, \
            concurrent.futures.ThreadPoolExecutor(16) as pool:
        clients = Clients(group)
        group.roles()
        kinds = ([{"target": "/sleep/2", "size": 100, "keyed": True}] * 4
                 + [{"target": "/sleep/2", "size": 1_000_000, "keyed": True},
                    {"target": "/", "size": 1_000_000, "keyed": True}, {"target": "/", "size": 1_000_000},
                    {"target": "/events", "method": "GET"}] * 2)
        running = [pool.submit(clients.run, **kind) for kind in kinds]
        began = clock.now()
        try:
            leader = group.leader()
            for change in range(1, CHANGES + 1):
                wait_until(lambda: leader.ledger.has("/sleep/2") and leader.ledger.has("/events"), 30)
                for ledger in group.ledgers:
                    ledger.clear(ledger.script)
                    for connection in ledger.connections:
                        del connection.wire.received[:], connection.requests[:]
                if change == CHANGES:
                    clients.stopping.set()
                ended = len(clients.streams)
                leader = change_leader(group, clients, restart=change % RESTART_EVERY == 0)
                wait_until(lambda: len(clients.streams) > ended, what="the end of a stream with its lead")
        finally:
            clients.stopping.set()
            for ledger in group.ledgers:
                ledger.streams_end = True
        for one in running:
            one.result()
        unknown = len(set(body for _, body in group.written) - set(clients.acknowledged))
        failed = sum(clients.outcomes.values()) - clients.outcomes[200]
        print(f"\n{backend.name}: {CHANGES} changes in {clock.now() - began:.0f} s, "
              f"{len(clients.acknowledged)} writes, {len(clients.streams)} streams: "
              f"{failed} failed, {unknown} unknown")
        assert (failed, unknown) == (0, 0), clients.outcomes
        assert all(len(tokens) <= 1 for tokens in clients.streams), "a stream has the events of one term"
        group.assert_writes_once_in_order(clients.acknowledged)
