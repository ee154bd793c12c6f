"""A [leadership] group for tests and measurements: three sidecars, a ledger behind each, and clients that
write."""
import concurrent.futures
import contextlib
import itertools
import signal
import threading
import uuid

from harness import clock, free_port, toml_table
from harness.clock import DEADLINE
from harness.sidecar import Sidecar, ask, cluster, route, run, wait_until
from harness.upstream import ScriptedUpstream
from harness.wire import ProtocolError, RawClient, Truncated

LEASE = 2.0
WORKERS = 2
NAMES = ("ledger-0", "ledger-1", "ledger-2")
SECRET = "a secret for tests, with more than 32 characters"
QUICK_CHECK = {"path": "/healthz", "interval": "200ms", "timeout": "200ms", "healthy_after": 1,
               "unhealthy_after": 5}
DEFAULT_CHECK = {"path": "/healthz"}


class Ledger(ScriptedUpstream):
    """Records each write as (token, body). `writes` has this ledger's writes, and `everywhere` has those of
    all ledgers."""

    def __init__(self):
        self.writes = []
        self.partitions = []  # (partition, token) of each write, in a group that has partitions
        self.healthy = True
        # If set, each response reports this as the highest fencing token that the service has seen.
        self.knows = None
        # If set, this replaces the echoed body.
        self.large = None
        super().__init__(self.serve)

    def serve(self, exchange):
        body = exchange.read_body()
        if exchange.request.target == b"/healthz":
            exchange.reply(200 if self.healthy else 503, body=b"")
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
        exchange.reply(body=self.large or body,
                       fields=[(b"Outrider-Fencing-Token", b"%d" % self.knows)] if self.knows else [])


class Group:
    """Runs three sidecars, each with a service of the class `kind`.

    If `control_plane` is a cluster from coordination.py, it keeps the leases. If `kubernetes` is the
    environment of a service account, a Kubernetes Lease is used. Otherwise, the members vote.
    `leadership` holds further settings of [leadership.ledger].
    """

    def __init__(self, lease=LEASE, hold="2s", prefix=(), kind=Ledger, control_plane=None, health=QUICK_CHECK,
                 kubernetes=None, **leadership):
        self.control_plane = control_plane
        # None selects a setting's default.
        times = {name: value for name, value in (("lease", lease and f"{lease:g}s"), ("hold", hold)) if value}
        self.ledgers = [kind() for _ in NAMES]
        self.written, self.partitions = [], []
        self.freezes = 0
        # Earlier groups may have used the same control plane, so each group has its own prefix.
        self.keys = f"{uuid.uuid4()}/"
        for ledger in self.ledgers:
            ledger.everywhere = self.written
            ledger.all_partitions = self.partitions
        members = {name: f"127.0.0.1:{free_port()}" for name in NAMES}
        self.sidecars = []
        for name, ledger in zip(NAMES, self.ledgers):
            sidecar = Sidecar("", workers=WORKERS, prefix=prefix, environment=kubernetes)
            sidecar.member, sidecar.peer_port = name, members[name].partition(":")[2]
            sidecar.ledger = ledger
            agreement = {"backend": "control"} if self.control_plane else {"members": members}
            if kubernetes:
                agreement = {"backend": "kubernetes"}
            sidecar.body = (
                toml_table("[node]", {"name": name, "state": str(sidecar.directory / "state")})
                + (toml_table("[control]", {"endpoints": self.control_plane.endpoints.split(","),
                                            "prefix": self.keys}) if self.control_plane else "")
                + toml_table("[leadership.ledger]", {"secret": SECRET, **times, **leadership, **agreement})
                + route("ledger", cluster="app", leader_guard="ledger")
                + cluster("app", ledger.port, health=health))
            self.sidecars.append(sidecar)

    def __enter__(self):
        # A child dies with the thread that started it, so these threads must outlive the sidecars.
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
        """Waits for a leader and returns its sidecar."""
        def leading():
            for sidecar in self.sidecars:
                with contextlib.suppress(OSError, ProtocolError, Truncated):
                    if sidecar not in besides and sidecar.admin("/leader/ledger").status == 200:
                        return sidecar
        return wait_until(leading, 15, "a leader")

    def start(self, sidecar):
        self.starters.submit(sidecar.start).result()

    def freeze(self, sidecar):
        """Sends SIGSTOP. After each freeze, each worker may send one write with an outdated fencing token;
        see assert_writes_once_in_order()."""
        self.freezes += 1
        sidecar.signal(signal.SIGSTOP)

    def assert_writes_once_in_order(self, acknowledged=()):
        """Asserts that each acknowledged write ran once, and that tokens never decrease across all ledgers.

        There is one exception to the order, and it is why fencing tokens exist. A worker that was frozen
        between checking its lease and sending a write still sends that write when it resumes. The write has
        the old token, and is never acknowledged.
        """
        highest = itertools.accumulate((token for token, _ in self.written), max)
        late = [body for (token, body), known in zip(self.written, highest) if token < known]
        assert len(late) <= self.freezes * WORKERS and not set(late) & set(acknowledged), late
        bodies = [body for _, body in self.written]
        assert len(bodies) == len(set(bodies)), "a write was executed twice"
        assert set(acknowledged) <= set(bodies)


def append(sidecar, body, **keys):
    return sidecar.get("/append", method="POST", body=body, **keys)


class Writers:
    """Clients that write through every sidecar without retries. `responses` lists (time, status, body)."""

    def __init__(self, group, each=1, pause=0):
        self.pause = pause  # seconds after each write
        self.responses, self.stopping = [], threading.Event()
        self.threads = [threading.Thread(target=self.write, args=(sidecar, number))
                        for sidecar in group.sidecars for number in range(each)]

    def write(self, sidecar, writer):
        number = 0
        while not self.stopping.is_set():
            try:
                with RawClient(sidecar.port) as client:
                    while not self.stopping.is_set():
                        number += 1
                        body = f"{sidecar.member} {writer} {number}".encode()
                        response = ask(client, "/append", method="POST", body=body)
                        self.responses.append((clock.now(), response.status, body))
                        self.stopping.wait(self.pause)
            except (OSError, ProtocolError, Truncated):  # the sidecar was down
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
        return [body for _, status, body in self.responses if status == 200]

    def refused(self):
        return [response for response in self.responses if response[1] != 200]

    def longest_gap(self):
        times = sorted(at for at, status, _ in self.responses if status == 200)
        return max(later - earlier for earlier, later in zip(times, times[1:]))


def ctl(sidecar, *words):
    return run("ctl", "leadership", *words, "--admin", f"127.0.0.1:{sidecar.admin_port}")


class SlowLedger(Ledger):
    """Responds to a write only while `may_respond` is set."""

    def __init__(self):
        self.arrived, self.may_respond = threading.Event(), threading.Event()
        self.may_respond.set()
        super().__init__()

    def serve(self, exchange):
        if exchange.request.target != b"/healthz":
            self.arrived.set()
            self.may_respond.wait(DEADLINE)
        super().serve(exchange)


def may_lead(sidecar):
    """Returns the names of the members that may lead, as this sidecar knows them."""
    members = sidecar.json("/leader")["groups"][0]["members"]
    return {member["name"] for member in members if member["may_lead"]}


def settle(group):
    """Waits until all members know each other and the leader. Returns the leader, and then the others."""
    names = {sidecar.member for sidecar in group.sidecars}

    def settled():
        leader = group.leader()
        return all(may_lead(sidecar) == names
                   and sidecar.json("/leader")["groups"][0].get("leader") == leader.member
                   for sidecar in group.sidecars) and leader
    leader = wait_until(settled, 20, "a whole group")
    return leader, *(sidecar for sidecar in group.sidecars if sidecar is not leader)


def led_by(sidecar):
    return {view["group"] for view in sidecar.json("/leader")["groups"] if view["leads"]}


def shares(sidecars):
    return sorted(len(led_by(sidecar)) for sidecar in sidecars)


def token_of(sidecar):
    return int(sidecar.json("/leader/ledger").get("token", 0))
