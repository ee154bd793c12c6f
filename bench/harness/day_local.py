"""The part of bench/day for a `log` store with default settings."""

import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time

from harness.keyed import disk_bytes
from harness.measure import notice
from harness.processes import Child, free_port, run_seconds, wait_for_port
from harness.report import table

RESPONSE_BYTES = 1700
DAY, SHORT = f"/{RESPONSE_BYTES}", f"/api/short/{RESPONSE_BYTES}"
STEPS = 50
SAMPLES = 20  # sampled keys per step
ROUNDS = 5
ROUND_KEYS_MAX = 60_000

CONFIG = """
admin.listen = "127.0.0.1:{admin}"
log.access = "off"
listener = [{{name = "in", listen = "127.0.0.1:{port}"}}]
cluster = [{{name = "app", endpoints = ["127.0.0.1:{backend}"]}}]
store.keys = {{kind = "log", path = "{directory}"}}

[[route]]
name = "short"
listener = "in"
match.path_prefix = "/api/short/"
cluster = "app"
timeout = "10s"
idempotency = {{store = "keys", ttl = "10s"}}

[[route]]
name = "day"
listener = "in"
cluster = "app"
idempotency = {{store = "keys"}}
"""


def ask(port, method, path, fields=None):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, path, headers=fields or {})
        response = connection.getresponse()
        return response, response.read()


class Sidecar:
    """A sidecar that stores its keys in `directory`. It is stopped with SIGKILL."""

    def __init__(self, program, directory, backend):
        taken = set()
        self.port, self.admin = free_port(taken), free_port(taken)
        config, log = directory.with_suffix(".toml"), directory.with_suffix(".log")
        config.write_text(CONFIG.format(admin=self.admin, port=self.port, backend=backend,
                                        directory=directory))
        self.child = Child([program, "run", "-c", config], None, log=log)
        if not all(wait_for_port(port, self.child) for port in (self.port, self.admin)):
            sys.exit(f"bench/day: outrider does not start:\n{log.read_text()}")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.child.stop(sign=signal.SIGKILL)

    def pay(self, key):
        return ask(self.port, "POST", DAY, {"Idempotency-Key": key})

    def replays(self, key):
        response, body = self.pay(key)
        return response.getheader("Idempotent-Replayed") == "true" and len(body) == RESPONSE_BYTES

    def peak_mib(self):
        status = pathlib.Path(f"/proc/{self.child.pid}/status").read_text()
        return int(re.search(r"VmHWM:\s*(\d+)", status)[1]) >> 10

    def load(self, build, path, keys):
        return json.loads(subprocess.check_output([
            f"{build}/bench/outrider-bench-load", "--port", str(self.port), "--path", path, "--body", "200",
            "--key", "unique", "--connections", "128", "--requests", str(max(keys, 1)),
            "--pids", str(self.child.pid)]))


def fill(sidecar, options):
    """Returns the number of refused keys, and a sample of keys of every age."""
    refused, sample = 0, []
    for step in range(STEPS):
        for number in range(SAMPLES):
            sample.append(f"sample-{step}-{number}")
            refused += sidecar.pay(sample[-1])[0].status != 200
        for path, keys in (SHORT, options.keys // STEPS // 10), (DAY, options.keys // STEPS):
            result = sidecar.load(options.build, path, keys)
            refused += result["errors"] + result["non_200"]
        notice(f"step {step + 1} of {STEPS}: {result['rps']:,.0f} keys per second, {refused} refused, "
               f"peak RSS {sidecar.peak_mib()} MiB")
    return refused, sample


def drop_from_page_cache(directory):
    for path in directory.iterdir():
        with contextlib.suppress(FileNotFoundError), open(path, "rb") as file:
            os.fsync(file.fileno())
            os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)


def compare(full, options, program, directory, backend):
    """Returns the rows that compare fresh keys in the full store with those in an empty one."""
    keys = min(options.keys, ROUND_KEYS_MAX)
    pairs = []
    for _ in range(ROUNDS):
        with Sidecar(options.baseline or program, directory, backend) as empty:
            pairs.append([sidecar.load(options.build, DAY, keys) for sidecar in (full, empty)])
        shutil.rmtree(directory)
    rows = []
    for name, figure in ("new keys per second", "rps"), ("CPU us per new key", "cpu_us"):
        ratios = [ours[figure] / base[figure] for ours, base in pairs]
        rows.append([name, f"{statistics.median(ours[figure] for ours, _ in pairs):,.0f}"])
        rows.append(["  relative to an empty store",
                     f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"])
    return rows


def measure(options, scratch, backend):
    program, directory = f"{options.build}/cli/outrider", scratch / "full"
    with Sidecar(program, directory, backend) as sidecar:
        refused, sample = fill(sidecar, options)
        lost = sum(not sidecar.replays(key) for key in sample)
        rows = [["keys refused", f"{refused:,}"], ["peak RSS", f"{sidecar.peak_mib()} MiB"],
                ["disk use", f"{disk_bytes(directory) / 1e9:.2f} GB"]]
    drop_from_page_cache(directory)
    start = time.monotonic()
    with Sidecar(program, directory, backend) as sidecar:
        ask(sidecar.admin, "GET", "/live")
        ask(sidecar.port, "GET", DAY)
        rows.append(["restart: time to /live and a response without a key",
                     f"{time.monotonic() - start:.2f} s"])
        sidecar.pay(sample[0])
        rows.append(["restart: time to the first replay",
                     f"{time.monotonic() - start:.2f} s ({run_seconds([sidecar.child.pid]):.2f} s of CPU)"])
        # While the store reads an old key from disk, other requests with an idempotency key have to wait.
        drop_from_page_cache(directory)
        millis = []
        for key in sample[::SAMPLES]:
            start = time.monotonic()
            lost += not sidecar.replays(key)
            millis.append(1000 * (time.monotonic() - start))
        rows.append(["a replay with a cold page cache",
                     f"{statistics.median(millis):.1f} ms (at most {max(millis):.1f})"])
        lost += sum(not sidecar.replays(key) for key in sample)
        rows.append(["retries that were not replayed", f"{lost} of {2 * len(sample) + len(millis):,}"])
        rows += compare(sidecar, options, program, scratch / "empty", backend)
        rows.append(["peak RSS after the restart", f"{sidecar.peak_mib()} MiB"])
    return rows


def run(options):
    port = free_port(set())
    backend = Child([f"{options.build}/bench/outrider-bench-backend", str(port)], None)
    try:
        if not wait_for_port(port, backend):
            sys.exit("bench/day: the backend does not start")
        with tempfile.TemporaryDirectory(prefix="outrider-day-") as scratch:
            rows = measure(options, pathlib.Path(scratch), port)
    finally:
        backend.stop()
    table(f"A log store with {options.keys:,} keys", ["", "measured"], rows)
