"""Measures Redis's CPU time for a new key, and compares it with the floor, which is the minimum that a
careful hand-written library would have to send."""

import os
import socket

from harness.processes import run_seconds
from harness.report import median, number, spread, table

STORED_BYTES = 1024 + 100  # a response's body and headers
LIFE_MILLIS = b"70000"


def encoded(*words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


def send_floor(port, keys, clients):
    """Claims with SET NX and stores with SET. The commands of all clients share each write."""
    with socket.create_connection(("127.0.0.1", port)) as connection, connection.makefile("rb") as replies:
        for _ in range(keys // clients):
            names = [b"floor:" + os.urandom(32).hex().encode() for _ in range(clients)]
            for size, options in (32, [b"NX"]), (STORED_BYTES, []):
                connection.sendall(b"".join(
                    encoded(b"SET", name, os.urandom(size), *options, b"PX", LIFE_MILLIS) for name in names))
                if replies.read(5 * clients) != b"+OK\r\n" * clients:
                    raise RuntimeError("Redis refused a command of the floor")
    return keys // clients * clients


def cpu_per_key(redis, send):
    """Empties the database and calls `send`, which returns a number of keys. Returns Redis's CPU microseconds
    per key."""
    redis.command("FLUSHALL")
    before = run_seconds([redis.child.pid])
    keys = send()
    return (run_seconds([redis.child.pid]) - before) * 1e6 / keys


def measure(bench, peer, child, load, keys, clients):
    """Returns the figures of one round."""
    def send_requests():
        return bench.load(peer.port, child.pids(), *load, "--connections", str(clients),
                          "--requests", str(keys))["requests"]

    own = cpu_per_key(peer.redis, send_requests)
    floor = cpu_per_key(peer.redis, lambda: send_floor(peer.redis.port, keys, clients))
    return {"cpu_us": own, "floor_us": floor, "ratio": own / floor}


def report(records):
    """Prints the table, and returns its rows for the summary."""
    rows = [record for record in records if record["part"] == "redis cpu"]
    if not rows:
        return []
    value = median(rows, "ratio")
    table("Redis's CPU for a fresh key, median of n rounds (floor: a pipelined SET NX and SET)",
          ["", "n", "us/key", "floor us/key", "ratio", "min–max"],
          [["redis", str(len(rows)), number(median(rows, "cpu_us"), 1), number(median(rows, "floor_us"), 1),
            number(value, 1), spread(rows, "ratio")]])
    return [("redis, fresh keys: Redis's CPU / floor", f"{value:.1f}")]
