"""Writers that retry each write at any node until it is acknowledged.

The writes are unconditional puts, so each execution increments the key's version. A version that is higher
than the number of writes therefore reveals a duplicate.
"""
import contextlib
import http.client
import itertools
import random
import threading

from harness.clock import DEADLINE
from harness.control.control_plane import Refused, text
from harness.sidecar import wait_until

SHARED = "count/shared"
# These statuses mean that the write failed or may have failed, so it is retried.
AGAIN = (503,)


class Writer:
    """A thread with its own session. Each write updates the writer's key and the shared key."""

    def __init__(self, nodes, number, stop, sessions=True):
        self.nodes = nodes
        self.key = f"count/{number}"
        self.rng = random.Random(number)
        self.stop = stop
        self.session = None
        self.sessions = sessions
        self.done = 0
        self.repeats = 0
        self.revisions = []
        self.error = None
        self.thread = threading.Thread(target=self._run, daemon=True)

    def _run(self):
        try:
            if self.sessions:
                self.session = self._retry(lambda node: node.call("/session/open", timeout=5))["session"]
            for sequence in itertools.count(1):
                if self.stop.is_set():
                    return
                response = self._retry(lambda node, n=sequence: self._write(node, n))
                self.revisions.append(int(response["header"]["revision"]))
                self.done += 1
        except BaseException as error:  # re-raised by the main thread
            self.error = error

    def _write(self, node, sequence):
        puts = [{"request_put": {"key": text(key), "value": text(str(sequence))}}
                for key in (self.key, SHARED)]
        # The timeout is often too short on purpose, so that many retried writes have already taken effect.
        timeout = self.rng.choice([0.004, 0.05, 2.0])
        return node.call("/kv/txn", {"success": puts}, timeout=timeout,
                         session=(self.session, sequence) if self.session else None)

    def _retry(self, ask):
        while True:
            try:
                return ask(self.rng.choice(self.nodes))
            except Refused as refusal:
                if refusal.status not in AGAIN:
                    raise
            except (OSError, http.client.HTTPException):
                pass
            self.repeats += 1


def versions(node, writers):
    """Returns the versions of the writers' keys and of the shared key, read linearizably."""
    def read():
        with contextlib.suppress(OSError, Refused):
            return [int(node.call("/kv/range", {"key": text(key)})["kvs"][0]["version"])
                    for key in [w.key for w in writers] + [SHARED]]
    return wait_until(read, 30, f"{node.node_name} to be read")


@contextlib.contextmanager
def writing(nodes, count, sessions=True):
    """Yields writers that run until the block ends."""
    stop = threading.Event()
    writers = [Writer(nodes, number, stop, sessions) for number in range(count)]
    for writer in writers:
        writer.thread.start()
    try:
        yield writers
    finally:
        stop.set()
        for writer in writers:
            writer.thread.join(DEADLINE)
    for writer in writers:
        assert not writer.thread.is_alive(), f"{writer.key} was never acknowledged"
        if writer.error:
            raise writer.error
