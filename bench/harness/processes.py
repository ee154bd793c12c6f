"""Starts processes on one core, inspects them through /proc, and stops them by process group."""

import contextlib
import ctypes
import os
import random
import resource
import select
import signal
import socket
import subprocess
import time

PR_SET_PDEATHSIG = 1
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")
libc = ctypes.CDLL(None, use_errno=True)


class Child:
    """A program in its own process group, pinned to `core` unless that is None. It dies with the bench."""

    def __init__(self, argv, core, log=None, stdin=None, stdout=None):
        def prepare():
            if core is not None:
                os.sched_setaffinity(0, {core})
            libc.prctl(PR_SET_PDEATHSIG, signal.SIGTERM)
            # Pass on the priority from `nice -n -15 bench/…`. Between sessions, the scheduler considers only
            # the nice value of each session's autogroup (sched(7)).
            if os.nice(0) < 0:
                with contextlib.suppress(OSError), open("/proc/self/autogroup", "w") as group:
                    group.write(str(os.nice(0)))

        with open(log or os.devnull, "wb") as output:
            self.process = subprocess.Popen(
                argv, stdin=stdin or subprocess.DEVNULL, stdout=stdout or output,
                stderr=output, start_new_session=True, preexec_fn=prepare)

    @property
    def pid(self):
        return self.process.pid

    def pids(self):
        """Returns the IDs of the process and its descendants, such as nginx's worker."""
        return descendants(self.pid)

    def running(self):
        return self.process.poll() is None

    def stop(self, timeout=4.0, sign=signal.SIGTERM):
        """Signals the process group, and kills it after `timeout` seconds."""
        for attempt in (sign, signal.SIGKILL):
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(self.pid, attempt)
            try:
                self.process.wait(timeout)
                break
            except subprocess.TimeoutExpired:
                continue
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(self.pid, signal.SIGKILL)  # a worker that outlived its master
        for stream in (self.process.stdin, self.process.stdout):
            if stream:
                with contextlib.suppress(OSError):
                    stream.close()


def descendants(pid):
    found = [pid]
    with contextlib.suppress(OSError):
        for task in os.listdir(f"/proc/{pid}/task"):
            with open(f"/proc/{pid}/task/{task}/children") as children:
                for child in children.read().split():
                    found += descendants(int(child))
    return found


def run_seconds(pids):
    """Returns the exact CPU seconds that the processes have used, from schedstat."""
    total = 0
    for pid in pids:
        with contextlib.suppress(OSError):
            for task in os.listdir(f"/proc/{pid}/task"):
                with open(f"/proc/{pid}/task/{task}/schedstat") as stat:
                    total += int(stat.read().split()[0])
    return total / 1e9


def busy_seconds(cores):
    """Returns the cores' busy seconds, and the seconds that the hypervisor stole."""
    names = {f"cpu{core}" for core in cores}
    busy = steal = 0
    with open("/proc/stat") as stat:
        for line in stat:
            name, *fields = line.split()
            if name in names:
                user, nice, system, _, _, irq, softirq, stolen = map(int, fields[:8])
                busy += user + nice + system + irq + softirq
                steal += stolen
    return busy / TICKS_PER_SECOND, steal / TICKS_PER_SECOND


def memory_kib(pids):
    """Resident and proportional set sizes, summed over the processes."""
    sums = {"Rss:": 0, "Pss:": 0}
    for pid in pids:
        with contextlib.suppress(OSError):
            with open(f"/proc/{pid}/smaps_rollup") as rollup:
                for line in rollup:
                    name, *rest = line.split()
                    if name in sums:
                        sums[name] += int(rest[0])
    return sums["Rss:"], sums["Pss:"]


def free_port(taken):
    """Returns an unused port below the kernel's ephemeral range."""
    with open("/proc/sys/net/ipv4/ip_local_port_range") as span:
        first_ephemeral = int(span.read().split()[0])
    while True:
        port = random.randrange(10000, max(first_ephemeral, 10100))
        if port in taken:
            continue
        with socket.socket() as probe:
            try:
                probe.bind(("127.0.0.1", port))
            except OSError:
                continue
        taken.add(port)
        return port


def wait_for_port(port, child, timeout=15.0):
    """Returns True once the port accepts connections, or False if the child exits or the timeout expires."""
    until = time.monotonic() + timeout
    while time.monotonic() < until and child.running():
        try:
            socket.create_connection(("127.0.0.1", port), 0.5).close()
            return True
        except OSError:
            time.sleep(0.05)
    return False


def read_line(stream, timeout):
    """Returns one line of a pipe, or an empty string on a timeout."""
    ready, _, _ = select.select([stream], [], [], timeout)
    return stream.readline().decode() if ready else ""


def raise_open_files(wanted=65536):
    """Raises and returns the descriptor limit. A proxy needs two for each of 10,000 connections."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with contextlib.suppress(ValueError, OSError):
        resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, wanted), max(hard, wanted)))
        return max(soft, wanted)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return hard
