"""Ledgers that replicate their writes, and report their positions."""
import threading

from harness import clock
from harness.clock import DEADLINE
from harness.leadership.ledger_group import Group, Ledger, append
from harness.sidecar import wait_until


class Replica(Ledger):
    """A ledger with a copy of the log. It applies each of the leader's writes immediately, unless `cut` is
    set."""

    def __init__(self):
        self.log, self.cut, self.peers = [], False, []
        # A request for `slow_target` reads the position, and then waits for `may_respond`.
        self.slow_target, self.arrived, self.may_respond = None, threading.Event(), threading.Event()
        # The number of upcoming health checks that will report an outdated position, one write behind.
        self.stale_checks = 0
        # A health check waits this many seconds after it has read the position.
        self.check_delay = 0
        super().__init__()

    def append(self, token, body):
        self.log = self.log + [(token, body)]
        for peer in self.peers:
            if not peer.cut:
                peer.log = self.log

    def position(self, rows=None):
        log = self.log[:rows]
        return f"{log[-1][0]}.{len(log)}" if log else None

    def serve(self, exchange):
        body = exchange.read_body()
        if exchange.request.method == b"POST":
            self.append(int(exchange.request.one("outrider-fencing-token")), body)
        position = self.position()
        if exchange.request.target == b"/healthz" and self.stale_checks:
            self.stale_checks -= 1
            position = self.position(rows=-1)
        if exchange.request.target == b"/healthz" and self.check_delay:
            clock.sleep(self.check_delay)
        if exchange.request.target == self.slow_target:
            self.arrived.set()
            self.may_respond.wait(DEADLINE)
        exchange.reply(body=b"", fields=[(b"Outrider-Applied", position.encode())] if position else [])


def replicated(**keys):
    one = Group(kind=Replica, hold="20s", **keys)
    for sidecar in one.sidecars:
        sidecar.ledger.peers = one.ledgers
        sidecar.ledger.log = [(1, b"first")]
        sidecar.body = sidecar.body.replace('"interval" = "200ms"', '"interval" = "60s"')
        sidecar.body = sidecar.body.replace('"timeout" = "200ms"', '"timeout" = "5s"')
    return one


def write_without(leader, *others):
    for other in others:
        other.ledger.cut = True
    assert append(leader, b"").status == 200


def alert(sidecar, text):
    return wait_until(lambda: [one for one in sidecar.json("/overview")["alerts"] if text in one["what"]], 15,
                      f"the alert {text}")[0]


def fall_back(leader, rows):
    """Reverts the leader's service to an older copy of its data, and disconnects it from the other
    replicas."""
    leader.ledger.cut, leader.ledger.peers, leader.ledger.log = True, [], leader.ledger.log[:rows]
