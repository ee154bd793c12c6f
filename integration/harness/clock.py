"""The clock that a test shares with its sidecars, control-plane nodes and stores.

Under pytest, the clock is virtual: it slows down or stops while the test's processes wait for a CPU core or a
disk (integration/virtual_clock/clock.h). In `realtime` and `nightly` tests, and in scripts, it is the real
clock. All times are in seconds.
"""
import contextlib
import itertools
import mmap
import os
import pathlib
import shutil
import subprocess
import tempfile
import time
import unittest.mock

from harness.built import BUILD

# A wait that takes this long counts as a hang. A passing test never waits this long.
DEADLINE = 60
SLICE, SLEEP_MAX = 0.02, 0.2  # as in clock.h
LIMIT, LOST, IDLE_SLICES, SKIPPED, STOPPED = range(5)  # the fields of Clock in clock.h
PROGRAMS = BUILD / "integration/virtual_clock"
_shared = None
_calls = itertools.count(step=10)  # nanoseconds


@contextlib.contextmanager
def virtual():
    """Gives this process, and the children that it starts meanwhile, a new virtual clock."""
    global _shared
    with tempfile.TemporaryDirectory(prefix="clock-") as directory:
        # Copy the library to a public temporary directory. Some children run as another user, and LD_PRELOAD
        # cannot name a path with spaces.
        library = shutil.copy(PROGRAMS / "libvirtual_clock.so", directory)
        path = pathlib.Path(directory, "clock")
        path.write_bytes(bytes(5 * 8))
        for each in directory, library, path:
            os.chmod(each, 0o755)
        with open(path, "r+b") as file:
            _shared = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        _shared[LIMIT] = time.monotonic_ns()
        timekeeper = subprocess.Popen([PROGRAMS / "timekeeper", path], process_group=0)
        try:
            with unittest.mock.patch.dict(os.environ, LD_PRELOAD=library, VIRTUAL_CLOCK=str(path)):
                yield
        finally:
            _shared = None
            timekeeper.kill()
            timekeeper.wait()


def is_virtual():
    return _shared is not None


def preload(*libraries):
    """Returns a value for LD_PRELOAD that adds these libraries and keeps the virtual clock's library."""
    return ":".join(filter(None, [*libraries, os.environ.get("LD_PRELOAD")]))


def now():
    """Returns the current time. Tests use it to order events, so it increases with each call, even while the
    clock is stopped."""
    if (shared := _shared) is None:
        return time.monotonic()
    limit, lost = shared[LIMIT], shared[LOST]
    return (min(time.monotonic_ns() - lost, limit) + shared[SKIPPED] + next(_calls)) / 1e9


def wall():
    """Returns the Unix time as the children see it."""
    return now() + time.time() - time.monotonic()


def sleep(seconds):
    """Waits until the clock has moved this far. For more than a second, prefer `advance`."""
    end = now() + seconds
    time.sleep(min(seconds, SLEEP_MAX))
    while (left := end - now()) > 0:
        time.sleep(min(max(left, SLICE / 4), SLEEP_MAX))


def settle():
    """Waits until all processes are idle."""
    goal = _shared[IDLE_SLICES] + 2
    while _shared[IDLE_SLICES] < goal:
        time.sleep(1.3 * SLICE)  # avoids polling in lockstep with the timekeeper


def advance(seconds):
    """Moves the clock forward at once, and lets the timers that are due run."""
    settle()
    _shared[SKIPPED] += round(seconds * 1e9)
    time.sleep(SLEEP_MAX)
    settle()


@contextlib.contextmanager
def stopped(settled=True):
    """Stops the clock during the block, so that only `advance` moves it. A test can then check the state just
    before and just after a timeout.

    With `settled=False` the block begins without waiting until all processes are idle. Use this if the test
    only needs to keep a timer from expiring. Waiting until all processes are idle can take a minute if there
    are many of them and the machine is busy.
    """
    _shared[STOPPED] = 1
    try:
        if settled:
            settle()
        yield
    finally:
        _shared[STOPPED] = 0
