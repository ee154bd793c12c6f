"""A group of [leadership] for tests and measurements: three sidecars, a ledger behind each, and clients that write."""
import concurrent.futures
import contextlib
import pathlib
import platform
import signal
import threading
import time
import uuid

from harness.sidecar import Sidecar, ask, cluster, free_port, route, toml_table, wait_until
from harness.upstream import ScriptedUpstream
from harness.wire import ProtocolError, RawClient, Truncated

LEASE = 2.0
NAMES = ("ledger-0", "ledger-1", "ledger-2")
SECRET = "a secret for tests, with more than 32 characters"


class Ledger(ScriptedUpstream):
    """Appends what it is sent. `writes`: (token, body) in the order of their arrival; `everywhere`: those of all ledgers."""

    def __init__(self):
        self.writes = []
        self.partitions = []  # (partition, token) of each write, in a group that has partitions
        self.well = True
        self.knows = None  # the highest token, which each response then tells
        self.large = None  # the body of each response, instead of the request's
        super().__init__(self.serve)

    def serve(self, exchange):
        body = exchange.read_body()
        if exchange.request.target == b"/healthz":
            exchange.reply(200 if self.well else 503, body=b"")
            return
        if exchange.request.all("upgrade"):
            exchange.send(b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: echo\r\nConnection: Upgrade\r\n\r\n")
            exchange.connection.wait_closed(30)
            return
        token = int(exchange.request.one("outrider-fencing-token"))
        if partition := exchange.request.all("outrider-partition"):
            self.partitions.append((int(partition[0]), token))
            self.all_partitions.append((int(partition[0]), token))
        write = (token, body)
        self.writes.append(write)
        self.everywhere.append(write)
        exchange.reply(body=self.large or body, fields=[(b"Outrider-Fencing-Token", b"%d" % self.knows)] if self.knows else [])


class Group:
    """`kind`: of the applications. `leadership`: further keys of [leadership.ledger]."""
    quorum = None  # the cluster of coordination.py that keeps the leases; None: the members vote

    def __init__(self, lease=LEASE, hold="2s", prefix=(), kind=Ledger, **leadership):
        self.ledgers = [kind() for _ in NAMES]
        self.written, self.partitions = [], []
        self.keys = f"{uuid.uuid4()}/"  # the prefix in a quorum that earlier groups have used
        for ledger in self.ledgers:
            ledger.everywhere = self.written
            ledger.all_partitions = self.partitions
        members = {name: f"127.0.0.1:{free_port()}" for name in NAMES}
        self.sidecars = []
        for name, ledger in zip(NAMES, self.ledgers):
            sidecar = Sidecar("", workers=2, prefix=prefix)
            sidecar.member, sidecar.heard_at = name, members[name].partition(":")[2]
            sidecar.ledger = ledger
            agreement = {"backend": "control"} if self.quorum else {"members": members}
            sidecar.body = (
                toml_table("[node]", {"name": name, "state": str(sidecar.directory / "state")})
                + (toml_table("[control]", {"endpoints": self.quorum.endpoints.split(","), "prefix": self.keys}) if self.quorum else "")
                + toml_table("[leadership.ledger]", {"secret": SECRET, "lease": f"{lease:g}s", "hold": hold, **leadership, **agreement})
                + route("ledger", cluster="app", leader_guard="ledger")
                + cluster("app", ledger.port, health={"path": "/healthz", "interval": "200ms", "timeout": "200ms", "healthy_after": 1,
                                                     "unhealthy_after": 5}))
            self.sidecars.append(sidecar)

    def __enter__(self):
        # A process ends with the thread that started it: these stay until the end.
        self.starters = concurrent.futures.ThreadPoolExecutor(len(NAMES))
        list(self.starters.map(Sidecar.start, self.sidecars))
        return self

    def __exit__(self, *failure):
        with contextlib.ExitStack() as stack:
            stack.callback(self.starters.shutdown)
            for ledger in self.ledgers:
                stack.callback(ledger.stop)
            for sidecar in self.sidecars:
                if failure[1]:
                    failure[1].add_note(f"--- {sidecar.member}\n{sidecar.log(2000)}")
                if sidecar.alive():
                    stack.callback(sidecar.__exit__, *failure)

    def leader(self, besides=()):
        """The sidecar that leads."""
        def leading():
            for sidecar in self.sidecars:
                with contextlib.suppress(OSError, ProtocolError, Truncated):
                    if sidecar not in besides and sidecar.admin("/leader/ledger").status == 200:
                        return sidecar
        return wait_until(leading, 15, "a leader")

    def start(self, sidecar):
        self.starters.submit(sidecar.start).result()

    def check(self, acknowledged=()):
        """Tokens never fall, whatever application got them, and what was acknowledged is there, once."""
        tokens = [token for token, _ in self.written]
        assert tokens == sorted(tokens)
        bodies = [body for _, body in self.written]
        assert len(bodies) == len(set(bodies)), "a write was executed twice"
        assert set(acknowledged) <= set(bodies)


# epoll, poll and futex, by their numbers.
WAITING_CALLS = {"x86_64": {"232", "281", "7", "202"}, "aarch64": {"22", "73", "98"}}.get(platform.machine(), set())


def freeze(sidecar):
    """Sends SIGSTOP and waits for its effect. Returns the folders of the sidecar's threads."""
    sidecar.signal(signal.SIGSTOP)
    threads = list(pathlib.Path(f"/proc/{sidecar.child.pid}/task").iterdir())
    wait_until(lambda: all(") T " in (thread / "stat").read_text() for thread in threads))
    return threads


def freeze_between_events(sidecar):
    """A thread that stops between its look at the clock and its write sends that write when it wakes. No process can prevent this
    (docs/leadership.md), and `bench/failover --how stop` counts it. Anywhere else a stop must let no write through."""
    with contextlib.suppress(OSError):  # the kernel does not tell
        for _ in range(100):
            if all((thread / "syscall").read_text().split()[0] in WAITING_CALLS for thread in freeze(sidecar)):
                return
            sidecar.signal(signal.SIGCONT)
            time.sleep(0.002)
    sidecar.signal(signal.SIGSTOP)


def post(sidecar, body, **keys):
    return sidecar.get("/append", method="POST", body=body, **keys)


class Writers:
    """Clients that write through every sidecar, each write once. `answers`: (time, status, body)."""

    def __init__(self, group, each=1, pause=0):
        self.pause = pause  # seconds after each write
        self.answers, self.stopping = [], threading.Event()
        self.threads = [threading.Thread(target=self.write, args=(sidecar, number))
                        for sidecar in group.sidecars for number in range(each)]

    def write(self, sidecar, writer):
        number = 0
        while not self.stopping.is_set():
            try:
                with RawClient(sidecar.port, patience=30) as client:
                    while not self.stopping.is_set():
                        number += 1
                        body = f"{sidecar.member} {writer} {number}".encode()
                        answer = ask(client, "/append", method="POST", body=body)
                        self.answers.append((time.monotonic(), answer.status, body))
                        self.stopping.wait(self.pause)
            except (OSError, ProtocolError, Truncated):  # its sidecar is gone, or was
                self.stopping.wait(0.05)

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join()

    def acknowledged(self):
        return [body for _, status, body in self.answers if status == 200]

    def refused(self):
        return [answer for answer in self.answers if answer[1] != 200]

    def longest_gap(self):
        times = sorted(time for time, status, _ in self.answers if status == 200)
        return max(later - earlier for earlier, later in zip(times, times[1:]))
