"""Sends requests through a Service of a whole cluster, and counts their outcomes."""
import collections
import contextlib
import http.client
import itertools
import json
import threading
import time
import uuid

from harness.kubernetes import POLL_INTERVAL, TIMEOUT
from harness.sidecar import wait_until

Result = collections.namedtuple("Result", "step key outcome sent seconds client")
SUCCESSES = ("executed", "replayed")
DIRECTIONS = itertools.cycle([(1, 2), (2, 1)])


def transfer(key):
    """Returns a request for `outrider ledger`. The idempotency key is also sent as the transfer's
    `reference`, which the ledger writes to its journal."""
    source, target = next(DIRECTIONS)
    return "POST", "/transfers", json.dumps({"from": source, "to": target, "amount": 1, "reference": key})


class Load:
    """Four clients, of which two keep their connections. None of them retries.

    Each request is sent `copies` times with one Idempotency-Key. Each result is labeled with the test step
    (see step()) during which its request was sent. Times are on the monotonic clock, which all processes of
    the node share.
    """

    def __init__(self, namespace, service, port, copies=1, request=transfer, timeout=30):
        self.cluster, self.address = namespace.server, namespace.address(service, port)
        self.copies, self.request, self.timeout = copies, request, timeout
        self.results, self.current_step, self.over = [], "start", threading.Event()
        self.clients = [threading.Thread(target=self._send_until_over, args=(n,)) for n in range(4)]

    def __enter__(self):
        # A new thread inherits its parent's network namespace.
        with self.cluster.network():
            wait_until(self._reachable, TIMEOUT, "kube-proxy's rules for the Service", POLL_INTERVAL)
            for client in self.clients:
                client.start()
        return self

    def __exit__(self, *_):
        self.over.set()
        for client in self.clients:
            client.join()

    def _reachable(self):
        with contextlib.suppress(OSError), contextlib.closing(
                http.client.HTTPConnection(*self.address, timeout=1)) as connection:
            connection.connect()
            return True

    def _send_until_over(self, client):
        connection = http.client.HTTPConnection(*self.address, timeout=self.timeout)
        with contextlib.closing(connection):
            while not self.over.is_set():
                key = uuid.uuid4().hex
                request = self.request(key)
                for _ in range(self.copies):
                    step, sent = self.current_step, time.monotonic()
                    outcome = self._send(connection, key, request)
                    self.results.append(Result(step, key, outcome, sent, time.monotonic() - sent, client))
                    if client % 2:
                        connection.close()
                    time.sleep(0.1)

    @staticmethod
    def _send(connection, key, request):
        age = "kept" if connection.sock else "new"
        try:
            connection.request(*request, {"Content-Type": "application/json", "Idempotency-Key": key})
            response = connection.getresponse()
            response.read()
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            return f"{type(error).__name__} on a {age} connection"
        if response.status // 100 != 2:
            return f"{response.status} {response.getheader('Proxy-Status', '').partition(';')[2].strip()}"
        return "replayed" if response.getheader("Idempotent-Replayed") else "executed"

    @contextlib.contextmanager
    def step(self, name):
        """Names the current step. The step lasts until the Service works again, so that its failures are not
        attributed to the next step."""
        self.current_step = name
        yield
        self.await_successes()

    def await_successes(self):
        began = time.monotonic()

        def recovered():
            last = self.results[-40:]
            return (len({one.client for one in last}) == len(self.clients)
                    and all(one.sent > began and one.outcome in SUCCESSES for one in last))
        wait_until(recovered, TIMEOUT, f"successes of all clients in {self.current_step!r}", POLL_INTERVAL)

    def failed(self, *steps):
        """Returns the failed requests of these steps, or of all."""
        return [one for one in self.results
                if one.outcome not in SUCCESSES and (not steps or one.step in steps)]

    def acknowledged(self):
        return {one.key for one in self.results if one.outcome in SUCCESSES}

    def doubled(self):
        """Returns the keys with more than one response that was not a replay."""
        executions = collections.Counter(one.key for one in self.results if one.outcome == "executed")
        return [key for key, count in executions.items() if count > 1]

    def summary(self):
        lines = []
        for step in dict.fromkeys(one.step for one in self.results):
            results, failed = [one for one in self.results if one.step == step], self.failed(step)
            began, slowest = min(one.sent for one in results), max(one.seconds for one in results)
            lines.append(f"  {step}: {len(results)} requests in {results[-1].sent - began:.0f} s, "
                         f"{len(failed)} failed, the slowest took {slowest:.1f} s")
            for outcome in dict.fromkeys(one.outcome for one in failed):
                times = [one.sent - began for one in failed if one.outcome == outcome]
                lines.append(f"    {len(times)} x {outcome}, sent at {min(times):.1f} to {max(times):.1f} s")
        return "\n".join(lines)
