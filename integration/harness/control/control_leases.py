"""Lease holders for a control plane under faults, and a check that no lease expires early.

After an acknowledged renewal, a lease must live for at least its TTL, counted from when the renewal was sent.
That is because the leader resets its timer only after receiving the renewal. Killing, pausing or replacing
the leader must not shorten the lease, and neither must a jump of the wall clock. If a leader's monotonic
clock runs fast, the lease may be shorter by the clock's error.
control_view.py checks that every lease ends.
"""
import dataclasses
import http.client
import json
import random
import threading

from harness import clock
from harness.control.control_plane import text

PREFIX = "q/lease."
TTL = 2


@dataclasses.dataclass
class Lease:
    key: str
    # This lists (begun, ended) of the grant and of each acknowledged renewal.
    renewals: list = dataclasses.field(default_factory=list)


class Holder:
    """A thread that repeatedly grants a lease, attaches a key, renews it at any node, and abandons it."""

    def __init__(self, nodes, number, seed, stop):
        self.nodes = nodes
        self.number = number
        self.rng = random.Random(f"{seed}:holder {number}")
        self.stop = stop
        self.leases = []
        self.error = None
        self.thread = threading.Thread(target=self._run, daemon=True)

    def _run(self):
        try:
            while not self.stop.is_set():
                self._hold(Lease(f"{PREFIX}{self.number}.{len(self.leases)}"))
        except BaseException as error:  # re-raised by the main thread
            self.error = error

    def _hold(self, lease):
        granted = self._ask(lease, "/lease/grant", {"TTL": str(TTL)})
        if granted is None:
            return
        self.leases.append(lease)
        if self._call("/kv/put",
                      {"key": text(lease.key), "value": text(lease.key), "lease": granted["ID"]}) is None:
            return
        for _ in range(self.rng.randrange(12)):
            if self.stop.wait(self.rng.uniform(0, TTL / 3)):
                return
            self._ask(lease, "/lease/keepalive", {"ID": granted["ID"]})

    def _ask(self, lease, path, body):
        begun = clock.now()
        response = self._call(path, body)
        if response is None or int(response.get("TTL", "0")) <= 0:
            return None
        lease.renewals.append((begun, clock.now()))
        return response

    def _call(self, path, body):
        """Calls a random node and returns the response, or None on failure."""
        node = self.rng.choice(self.nodes)
        connection = http.client.HTTPConnection(node.host, node.port, timeout=2)
        try:
            connection.request("POST", "/v3" + path, json.dumps(body))
            response = connection.getresponse()
            payload = json.loads(response.readline())
            return payload.get("result", payload) if response.status == 200 else None
        except (OSError, http.client.HTTPException, ValueError):
            self.stop.wait(self.rng.uniform(0, 0.1))  # backoff
            return None
        finally:
            connection.close()


def check_leases(leases, watches, fast=0.0):
    """Yields a sentence for each lease that expired early. `watches` is as in control_history.

    A watch reports the deletion of a lease's key only after the lease has expired. So if the deletion is
    reported before the TTL has passed, the lease expired too early. `fast` is the fraction by which a
    leader's clock may run fast.
    """
    of_key = {lease.key: lease for lease in leases}
    for name, events in watches.items():
        for observed, revision, key, value in events:
            if value is not None or key not in of_key:
                continue
            begun = max(begun for begun, _ in of_key[key].renewals)
            if observed < begun + TTL / (1 + fast):
                yield (f"the lease of {key} ended at revision {revision}, observed at {name} "
                       f"{observed - begun:.3f} s after the beginning of a renewal by {TTL} s")
