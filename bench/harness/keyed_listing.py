"""Lists keys with an unknown outcome in a large store with `outrider keys`, and measures the effect on
concurrent requests."""

import concurrent.futures
import http.client
import json
import socket
import subprocess
import threading
import time

from harness import measure
from harness.processes import free_port

UNKNOWN = 500
SECONDS = 5  # length of each fixed-rate run
PAUSE = 0.5  # seconds before each command
FRESH = ("--path", "/0", "--body", "16", "--key", "unique", "--connections", "64")


class Cutter:
    """A service that reads a request and closes the connection, so that its key's outcome becomes unknown."""

    def __init__(self):
        self.server = socket.create_server(("127.0.0.1", 0))
        self.port = free_port(set())  # for the sidecar's listener
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        while True:
            with self.server.accept()[0] as connection:
                connection.recv(65536)

    def tables(self):
        """Returns a listener, a route and a cluster that lead to this service."""
        return (f'\n[[listener]]\nname = "cut"\nlisten = "127.0.0.1:{self.port}"\n'
                '\n[[route]]\nname = "cut"\nlistener = "cut"\ncluster = "cut"\n'
                'idempotency = { store = "bench", namespace = "cut" }\n'
                f'\n[[cluster]]\nname = "cut"\nendpoints = ["127.0.0.1:{self.server.getsockname()[1]}"]\n')

    def cut(self, key):
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=10)
        try:
            connection.request("POST", "/", headers={"Idempotency-Key": key})
            connection.getresponse().read()
        finally:
            connection.close()


def run_keys(peer, words):
    """Runs `outrider keys`, and returns its duration in seconds and the entries that it lists. It runs at the
    lowest priority, so that it does not take CPU time from the measured processes."""
    begin = time.monotonic()
    output = subprocess.run(["nice", "-n", "19", peer.argv[0], "keys", *words, "--json", "--admin",
                             f"127.0.0.1:{peer.admin}"], stdout=subprocess.PIPE, check=True).stdout
    return time.monotonic() - begin, json.loads(output)


def under_load(bench, peer, child, rate, words, expected):
    """Repeats a command, if there is one, while fresh keys arrive at a fixed rate."""
    seconds, missing = [], set()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        load = pool.submit(bench.load, peer.port, child.pids(), *FRESH, "--rate", str(rate),
                           "--seconds", str(SECONDS))
        while words and not concurrent.futures.wait([load], PAUSE).done:
            took, entries = run_keys(peer, words)
            seconds.append(took)
            missing |= expected - {entry["key"] for entry in entries}
    return {**load.result(), "command_seconds": max(seconds, default=None), "missing": len(missing)}


def figures(bench, peer, child, cutter, keys, rate):
    """Fills the store, and yields the name and the figures of each run."""
    filled = bench.load(peer.port, child.pids(), *FRESH, "--requests", str(keys - UNKNOWN))
    if filled is None:
        measure.notice(f"note: {peer.name}: the store was not filled; see {peer.log} (--keep)")
        return
    unknown = [f"cut-{time.time_ns()}-{number}" for number in range(UNKNOWN)]
    for key in unknown:
        cutter.cut(key)
    stored = filled["requests"] - filled["non_200"] + UNKNOWN
    for name, words, expected in (("no command", (), ()),
                                  ("list --state unknown", ("list", "--state", "unknown"), unknown),
                                  ("show KEY", ("show", unknown[0]), unknown[:1])):
        yield name, {"keys": stored, **under_load(bench, peer, child, rate, words, set(expected))}
