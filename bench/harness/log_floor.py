"""Measures the floor for the `log` store, which is the minimum that a careful hand-written library would have
to do for a new key.

The library hashes the request, and appends a claim and a response. Half of the clients wait for their claims
and half for their responses, and all share one write and one fdatasync. It keeps no table.
"""

import hashlib
import os
import time

from harness.report import median

CLAIM = 32 + 32 + 8      # key, fingerprint, expiry
RESPONSE = 32 + 2 + 128  # key, status, headers
BODY = 1024


def measure(directory, core, connections, seconds):
    """Returns the keys per second and the CPU time per key, measured on the sidecar's core."""
    keys = connections // 2
    requests, batch = b"x" * (BODY * keys), b"x" * ((CLAIM + RESPONSE + BODY) * keys)
    path = os.path.join(directory, "floor")
    cores = os.sched_getaffinity(0)
    fd = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_APPEND, 0o600)
    try:
        os.sched_setaffinity(0, {core})
        done, begin, cpu = 0, time.monotonic(), time.thread_time()
        while time.monotonic() < begin + seconds:
            hashlib.sha256(requests).digest()  # one call, so that Python's own time does not count
            os.write(fd, batch)
            os.fdatasync(fd)
            done += keys
        return {"rps": done / (time.monotonic() - begin), "cpu_us": (time.thread_time() - cpu) * 1e6 / done}
    finally:
        os.sched_setaffinity(0, cores)
        os.close(fd)
        os.unlink(path)


def text(records, plain):
    """Describes the best throughput that the floor allows, as a fraction of the throughput without keys.
    Either the CPU or the disk sets the limit."""
    floor = [record for record in records if record["part"] == "log floor"]
    if not floor:
        return ""
    cpu, rps = median(floor, "cpu_us"), median(plain, "rps")
    share = min(rps, 1e6 / (median(plain, "cpu_us") + cpu), median(floor, "rps")) / rps
    return f"; floor {share:.2f}, with {cpu:.1f} us of CPU per key"
