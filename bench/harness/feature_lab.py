"""What a row of bench/features is, and the processes and files that it uses."""

import contextlib
import dataclasses
import os
import pathlib
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence

from harness.peers import BENCH, Peer
from harness.processes import Child, free_port, run_seconds

KEY_OPTIONS = {"P-256": ["ec", "-pkeyopt", "ec_paramgen_curve:P-256"], "RSA": ["rsa:2048"]}
# The sizes of the bodies that the HTTP/2 service has.
PAGE_SIZES = (100, 1024, 102400)
TAKEN: set[int] = set()


class Failed(Exception):
    """A figure could not be measured."""


@dataclasses.dataclass(frozen=True)
class Running:
    child: Child
    port: int
    admin: int = 0

    def cpu_us(self, work: Callable[[], int]) -> float:
        """Returns this program's CPU time for each of the operations that `work` counts."""
        before = run_seconds(self.child.pids())
        count = work()
        return float(run_seconds(self.child.pids()) - before) * 1e6 / count

    def run_on(self, cores: set[int]) -> None:
        for pid in self.child.pids():
            for thread in os.listdir(f"/proc/{pid}/task"):
                os.sched_setaffinity(int(thread), cores)


@dataclasses.dataclass(frozen=True)
class Lab:
    """The surroundings of one row. Its processes and files end with `stack`."""

    stack: contextlib.ExitStack
    run: pathlib.Path
    build: pathlib.Path
    program: pathlib.Path  # the outrider under test
    seconds: float
    load_core: int
    proxy_core: int
    services: dict[str, int] = dataclasses.field(default_factory=dict)

    def port(self) -> int:
        return int(free_port(TAKEN))

    def file(self, text: str | bytes, suffix: str = "") -> pathlib.Path:
        path = self.run / f"{time.monotonic_ns()}{suffix}"
        path.write_bytes(text.encode() if isinstance(text, str) else text)
        return path

    def start(self, argv: Sequence[object], port: int, core: int | None, admin: int = 0) -> Running:
        peer = Peer(str(port), port, "features", [str(word) for word in argv], str(self.run / f"{port}.log"))
        child = None if peer.missing() else peer.start(core, timeout=60)
        if not child:
            raise Failed(peer.missing() or pathlib.Path(peer.log).read_text()[-500:])
        self.stack.callback(child.stop, timeout=0.05)
        return Running(child, port, admin)

    def service(self, kind: str) -> int:
        """Returns the port of one of the services in `commands`, which starts on first use."""
        if kind not in self.services:
            for size in PAGE_SIZES:
                (self.run / str(size)).write_bytes(grpc_message(size))
            nghttpd: list[object] = ["nghttpd", "--no-tls", "-a", "127.0.0.1", "-d", self.run]
            commands: dict[str, list[object]] = {
                "http1": [self.build / "bench/outrider-bench-backend"], "http2": nghttpd,
                "grpc": [*nghttpd, "--trailer", "grpc-status: 0"],
                "bulk": [sys.executable, "-B", pathlib.Path(BENCH, "peers/bulk.py")],
                "events": ["node", pathlib.Path(BENCH, "peers/streams.js"), "http1"],
                "grpc streams": ["node", pathlib.Path(BENCH, "peers/streams.js"), "grpc"]}
            port = self.port()
            self.services[kind] = self.start([*commands[kind], port], port, self.load_core).port
        return self.services[kind]

    def certificate(self, kind: str) -> pathlib.Path:
        """Returns a file with a self-signed certificate and its key."""
        path = self.run / f"{kind}.pem"
        if not path.exists():
            path.write_text(output_of("openssl", "req", "-x509", "-nodes", "-subj", "/CN=bench",
                                      "-keyout", "-", "-newkey", *KEY_OPTIONS[kind]))
        return path

    def command(self, *argv: object) -> tuple[float, float]:
        """Runs a command to its end. Returns its CPU milliseconds and its peak memory in MiB."""
        # A child of this process would inherit its peak memory, so `time` starts the command.
        peak, log = self.run / "peak", self.run / "command.log"
        child = Child(["time", "-f", "%M", "-o", peak, *map(str, argv)], self.proxy_core, log=log,
                      stdout=subprocess.DEVNULL)
        _, status, used = os.wait4(child.pid, 0)
        child.process.returncode = status
        if status != 0:
            raise Failed(log.read_text()[-500:])
        return (used.ru_utime + used.ru_stime) * 1e3, int(peak.read_text()) / 1024


# Takes one measurement. Less is better.
Probe = Callable[[], float]
# Starts what a probe needs.
Maker = Callable[[Lab], Probe]


@dataclasses.dataclass(frozen=True)
class Row:
    """Compares `ours` with the best of its rivals. A baseline uses the same binary, and a peer does not."""

    name: str
    ours: Maker
    peers: Mapping[str, Maker] = dataclasses.field(default_factory=dict)
    baselines: Mapping[str, Maker] = dataclasses.field(default_factory=dict)
    unit: str = "µs"


def grpc_message(size: int) -> bytes:
    """Returns `size` bytes that are also one gRPC message."""
    return b"\0" + (size - 5).to_bytes(4, "big") + b"x" * (size - 5)


def output_of(*argv: object) -> str:
    done = subprocess.run([str(word) for word in argv], capture_output=True, text=True, timeout=300)
    if done.returncode != 0:
        raise Failed(f"{argv[0]}: {done.stderr[-500:]}")
    return done.stdout
