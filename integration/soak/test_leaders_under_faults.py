"""Tests every cause of a leader change at once. Operators move leadership while processes exit, crash and
freeze.

A cold group runs its program under `outrider exec`, and a hot group's services report positions. Clients send
large and slow bodies, hold event streams, and disconnect. Jobs ask for grants. OUTRIDER_SEED repeats the
choices of a run, and OUTRIDER_EVERYTHING_SECONDS makes it longer (`scripts/soak everything`).
"""
import collections
import concurrent.futures
import contextlib
import fcntl
import itertools
import json
import os
import pathlib
import random
import signal
import sys
import threading
import time

import pytest

from harness import accepts, clock
from harness.clock import DEADLINE
from harness.control.coordination import KINDS
from harness.kubernetes import ApiServer, rule
from harness.leadership.wrapped import ColdGroup, Restartable
from harness.protocols.over_http2 import Http2Socket
from harness.sidecar import request_bytes, wait_until
from harness.wire import RawClient, Truncated

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

SECONDS = float(os.environ.get("OUTRIDER_EVERYTHING_SECONDS", 0)) / 6  # split among the six groups
LEASE = 2
GONE = (ConnectionError, Truncated)

# All replicas append their writes to the shared file `log`. Each line has 40 bytes, and holds a fencing token
# and the write's name.
#
# The file `cut-PORT` makes the replica on that port lag. It contains a number N, and the replica then sees
# only the first N bytes of `log`. If the replica writes in that state, it destroys the lines after those
# bytes.
PROGRAM = """
import fcntl, http.server, os, pathlib, signal, sys, time
port, shared = sys.argv[1], pathlib.Path(sys.argv[2])
cut = shared / f"cut-{port}"
class App(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    def log_message(self, *_):
        pass
    def apply(self, token=0, name=None):
        if (shared / f"old-{port}").exists():
            return (201, f"{token}.80") if name else (200, "1.40")
        with open(shared / "log", "r+b") as log:
            fcntl.flock(log, fcntl.LOCK_EX)
            size = int(cut.read_text()) if cut.exists() else log.seek(0, 2)
            log.seek(size - 40)
            last = int(log.read(20))
            if not name or token < last:
                return 409 if name else 200, f"{last}.{size}"
            cut.unlink(missing_ok=True)
            log.truncate(log.seek(size))
            log.write(f"{token:20} {name:18}\\n".encode())
            return 201, f"{token}.{size + 40}"
    def respond(self, status, position, field=("Content-Length", 0)):
        self.send_response(status)
        self.send_header("Outrider-Applied", position)
        self.send_header("Content-Type", "text/event-stream" if self.path == "/events" else "text/plain")
        self.send_header(*field)
        self.end_headers()
    def do_GET(self):
        if self.path != "/events":
            return self.respond(*self.apply())
        self.respond(*self.apply(), ("Transfer-Encoding", "chunked"))
        while not time.sleep(0.2):
            self.wfile.write(b"6\\r\\ndata\\n\\n\\r\\n")
    def do_POST(self):
        _, name, delay = self.path.split("/")
        token, size = int(self.headers["Outrider-Fencing-Token"]), int(self.headers["Content-Length"])
        body = self.rfile.read(size)
        if len(body) < size:
            raise ConnectionError
        with open(shared / "executed", "a") as executed:
            executed.write(f"{name} {token} {time.monotonic()}\\n")
        time.sleep(float(delay))
        self.respond(*(self.apply(token, name) if body == name.encode() * (size // 16) else (400, "1.0")))
class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 100
    def handle_error(self, *_):
        pass
signal.signal(signal.SIGTERM, lambda *_: os._exit(0))
(shared / f"pid-{port}").write_text(str(os.getpid()))
Server(("127.0.0.1", int(port)), App).serve_forever()
"""


class Application(Restartable):
    """The service of a hot group. It is stored in `member.wrapper`, so that the faults that hit a cold
    group's wrapper hit this process instead."""
    name = "application"

    def __init__(self, arguments):
        super().__init__()
        self.arguments = arguments

    def command(self):
        return self.arguments

    def ready(self):
        return accepts(int(self.arguments[-2]))


class World(ColdGroup):
    def __init__(self, rng, is_cold, control_plane, kubernetes):
        super().__init__(lambda port, shared: [sys.executable, "-c", PROGRAM, port, shared],
                         control_plane=control_plane,
                         lease=f"{LEASE}s", options=["--stop-timeout", "1s", "--start-timeout", "5s"],
                         kubernetes=kubernetes)
        self.rng, self.is_cold, self.stopping = rng, is_cold, threading.Event()
        self.outcomes, self.acknowledged, self.refused = [], set(), set()
        # `grants` holds pairs of (token, time when the grant ends). `sightings` holds pairs of (token, time
        # when a leader was seen with that token).
        self.grants, self.sightings = [], []
        (self.shared / "log").write_text(f"{1:20} {'first':18}\n")
        for number, member in enumerate(self.members):
            member.member, member.application_port = f"app-{number}", member.wrapper.arguments[-2]
            member.runtime["workers"], member.writing = 2, threading.Lock()
            member.body = member.body.replace('"/healthz"', '"/", interval = "500ms", timeout = "500ms"')
            if not is_cold:
                member.body = member.body.replace('standby = "cold"', 'max_staleness = "1s"')
                member.wrapper.directory.rmdir()
                member.wrapper = Application(member.wrapper.arguments[-5:])

    # ---- clients ----

    @contextlib.contextmanager
    def connect(self, rng, member):
        with RawClient(member.port, DEADLINE) as client:
            if rng.random() < 0.5:
                client.sock = client.wire.sock = Http2Socket(client.sock)
            yield client

    def write(self, rng, client, pause=0, vanishes=False):
        """Returns whether the connection can take another request."""
        name = f"{rng.getrandbits(64):016x}"
        body = name.encode() * rng.choice([1] * 6 + [5000, 65000])
        data = request_bytes(f"/{name}/{rng.choice([0] * 8 + [0.2, 1.2])}", method="POST", body=body)
        cut = len(data) - rng.choice([0, 1, len(body) // 2, len(body)])
        client.send(data[:cut])
        clock.sleep(pause)
        if vanishes:
            return rng.choice([client.close, client.reset])()
        client.send(data[cut:])
        response = client.response(b"POST")
        is_refused = response.status == 503 and b"The request was not executed" in response.body
        self.outcomes.append(f"write {response.status}" + " NL" * is_refused)
        assert response.status in (201, 409, 502, 503, 504), response
        if response.status == 201:
            self.acknowledged.add(name)
        if is_refused:
            self.refused.add(name)
        return not response.closes

    def writer(self, rng):
        with self.connect(rng, rng.choice(self.members)) as client:
            while self.write(rng, client, rng.choice([0] * 6 + [0.05, 0.8]), rng.random() < 0.15):
                if self.stopping.wait(0.1):
                    break

    def reader(self, rng):
        with self.connect(rng, rng.choice(self.members)) as client:
            client.send(request_bytes(rng.choice(["/", "/events"])))
            status = client.wire.response_head().status
            self.outcomes.append(f"read {status}")
            assert status in (200, 502, 503, 504)
            self.stopping.wait(rng.choice([0, 0.3, 2]))

    def admin(self, rng, member, target, method="POST"):
        """Returns the response, or None if this client left early."""
        with RawClient(member.admin_port) as client:
            client.send(request_bytes(target, "localhost", [("Outrider-Admin", "1")], method,
                                      b"" if method == "POST" else None))
            if rng.random() < 0.3:
                clock.sleep(rng.choice([0, 0.002, 0.05, 0.4]))
                return rng.choice([client.close, client.reset])()
            response = client.response()
        self.outcomes.append(f"{target.partition('?')[0]} {response.status}")
        return response

    def job(self, rng):
        asked, milliseconds = clock.now(), rng.choice([50, 300, LEASE * 500])
        response = self.admin(rng, rng.choice(self.members), f"/leader/app?for={milliseconds}ms", "GET")
        assert not response or response.status in (200, 503), response
        if response and response.status == 200:
            token = json.loads(response.body)["token"]
            self.grants.append((token, asked + milliseconds / 1000))
            self.sightings.append((token, clock.now()))

    # ---- operators ----

    def operator(self, rng):
        if not self.stopping.wait(rng.choice([0, 0.3, 1, 3])):
            rng.choice([self.move, self.move, self.fail, self.reload])(rng, rng.choice(self.members))

    def move(self, rng, member):
        def transfer(rng):
            query = rng.choice([[], ["wait"]]) + rng.choice([[], [f"to={rng.choice(self.members).member}"]])
            with contextlib.suppress(*GONE):
                response = self.admin(rng, rng.choice([member, *self.members]),
                                      f"/leader/app/transfer?{'&'.join(query)}")
                assert not response or response.status in (200, 409), response

        with concurrent.futures.ThreadPoolExecutor() as threads:
            list(threads.map(transfer, [random.Random(rng.random()) for _ in range(rng.choice([1, 1, 3]))]))

    def fail(self, rng, member):
        self.admin(rng, member, "/health/fail")
        self.stopping.wait(rng.choice([0, 0.1, 2]))
        member.admin("/health/ok", "POST")

    def reload(self, rng, member):
        """Reloads a member. A different connect timeout replaces the cluster, and a short `hold` causes 503
        responses with the flag NL."""
        hold = rng.choice(["", 'hold = "1s"\n'])
        with member.writing:
            member.write(member.text().replace("[leadership.app]\n", f"[leadership.app]\n{hold}")
                         + f'connect_timeout = "{rng.choice([1, 2, 3])}s"\n')
        response = self.admin(rng, member, "/reload")
        assert not response or response.status == 200 or b"drain" in response.body, response

    def repeat(self, work, rng):
        while not self.stopping.wait(0.1):
            with contextlib.suppress(*GONE):
                work(rng)

    # ---- faults: each is over when it returns ----

    def a_while(self):
        clock.sleep(self.rng.choice([0, 0.2, 0.6, 1.5]) * LEASE)

    def restart(self, member, process):
        self.a_while()
        with member.writing:
            process.start()

    def drain_sidecar(self, member):
        member.terminate()
        self.restart(member, member)

    def kill_sidecar(self, member):
        member.kill()
        self.restart(member, member)

    def freeze_sidecar(self, process):
        process.signal(signal.SIGSTOP)
        self.a_while()
        process.signal(signal.SIGCONT)

    def drain_two_sidecars(self, member):
        both = [member, self.rng.choice([one for one in self.members if one is not member])]
        with concurrent.futures.ThreadPoolExecutor() as threads:
            list(threads.map(Restartable.terminate, both))
        for one in both:
            self.restart(one, one)

    def end_wrapper(self, member):
        member.wrapper.terminate()
        self.restart(member, member.wrapper)

    def kill_wrapper(self, member):
        member.wrapper.kill()
        self.restart(member, member.wrapper)

    def freeze_wrapper(self, member):
        self.freeze_sidecar(member.wrapper)

    def signal_program(self, member, *numbers):
        """Returns whether a program was running."""
        signaled = False
        with contextlib.suppress(OSError, ValueError):  # the program is not running
            pid = int((self.shared / f"pid-{member.application_port}").read_text())
            for number in numbers:
                if str(self.shared) in pathlib.Path(f"/proc/{pid}/cmdline").read_text():
                    os.kill(pid, number)
                    signaled = True
                    self.a_while()
        return signaled

    def kill_program(self, member):
        """Kills the program, and waits until the wrapper has noticed. Otherwise, the next fault could send
        SIGTERM to the wrapper first, and the wrapper would exit with status 137."""
        def logged(text):
            return member.wrapper.log(None).count(f"outrider exec: {text}", member.wrapper.log_before)

        starts = logged("starting sh")
        if self.signal_program(member, signal.SIGKILL):
            wait_until(lambda: logged("sh exited") + logged("sh was killed") >= starts, what="its end")

    def freeze_program(self, member):
        self.signal_program(member, signal.SIGSTOP, signal.SIGCONT)

    def cut_replica(self, _):
        """Makes one replica lag for a while. First waits until the group has recovered from earlier faults.
        An unplanned leader change could elect the lagging replica, and lose the writes that it is missing."""
        self.serves()
        cut = self.shared / f"cut-{self.rng.choice(self.members).application_port}"
        with self.locked_log():
            cut.write_text(str((self.shared / "log").stat().st_size))
        clock.sleep(1.5 * LEASE)
        with self.locked_log():
            cut.unlink(missing_ok=True)
        self.serves()

    def return_with_old_data(self, _):
        """Gives one replica old data for a while. That replica sees only the first line of `log`, and the
        other replicas do not get its writes."""
        self.serves()
        old = self.shared / f"old-{self.victim().application_port}"
        old.touch()
        clock.sleep(1.5 * LEASE)
        old.unlink()
        self.serves()

    @contextlib.contextmanager
    def locked_log(self):
        with open(self.shared / "log") as log:
            fcntl.flock(log, fcntl.LOCK_EX)
            yield

    # ---- checks ----

    def victim(self):
        """Returns a random member, with a bias toward the leader."""
        leaders = [one for one in self.members if one.json("/leader/app").get("leader") == one.member]
        return self.rng.choice(self.members + leaders * 4)

    def serves(self):
        def acknowledges(member):
            assert member.alive() and member.wrapper.alive(), member.log()
            name = f"{self.rng.getrandbits(64):016x}"
            with RawClient(member.port, DEADLINE) as client:
                response = client.request(request_bytes(f"/{name}/0", method="POST", body=name.encode()))
            # If a fault hit a program while it was starting, the program's member stays unready until that
            # member becomes the leader again.
            ready = member.admin("/ready")
            return response.status == 201 and (ready.status == 200 or b"failed to start" in ready.body)

        for member in self.members:
            wait_until(lambda: acknowledges(member), DEADLINE, f"a write through {member.member}", 0.1)

    def assert_guarantees_held(self):
        executed = [line.split() for line in (self.shared / "executed").read_text().splitlines()]
        names = collections.Counter(name for name, _, _ in executed)
        print(len({token for _, token, _ in executed}), "leaders;",
              dict(sorted(collections.Counter(self.outcomes).items())))
        assert self.acknowledged and self.grants
        assert not [name for name, count in names.items() if count > 1], "writes were executed twice"
        assert not self.refused & set(names), "writes were executed despite 503 NL"
        assert not self.acknowledged - set((self.shared / "log").read_text().split()), "writes are missing"
        sightings = self.sightings + [(int(token), float(when)) for _, token, when in executed]
        first = dict(sorted(sightings, reverse=True))
        assert not [(token, later, end - when) for token, end in self.grants for later, when in first.items()
                    if later > token and when < end], "another member led within a grant"
        for member in self.members:
            assert "invariant broken" not in member.log(None)


def meddle(world, namespace):
    """Returns the faults that apply only to a Kubernetes Lease."""
    server, path = namespace.server, namespace.path("leases", "app")

    def delete_lease(_):
        server.request("DELETE", path)

    def remove_holder(_):
        server.request("PATCH", path, {"spec": {"holderIdentity": None}})

    def freeze_api_server(_):
        server.signal("apiserver", signal.SIGSTOP)
        world.a_while()
        server.signal("apiserver", signal.SIGCONT)

    def restart_api_server(_):
        server.restart()

    return [delete_lease, remove_holder, freeze_api_server, restart_api_server]


@pytest.fixture
def namespace(backend):
    with ApiServer() if backend == "kubernetes" else contextlib.nullcontext() as server:
        yield server and server.namespace()


@pytest.mark.parametrize("backend", ["members", "outrider", "kubernetes"])
@pytest.mark.parametrize("standby", ["cold", "hot"])
def test_leaders_under_faults(rng, standby, backend, namespace):
    role = [rule("leases", "get,watch,create,update", "app")]
    account = namespace and namespace.service_account("app", role)
    with (KINDS[backend]() if backend in KINDS else contextlib.nullcontext() as control_plane,
          World(rng, standby == "cold", control_plane, account) as world,
          concurrent.futures.ThreadPoolExecutor(8) as threads):
        world.serves()
        faults = [world.drain_sidecar, world.kill_sidecar, world.freeze_sidecar, world.end_wrapper,
                  world.kill_wrapper, world.freeze_wrapper, world.drain_two_sidecars]
        faults += [world.kill_program, world.freeze_program] if world.is_cold else []
        lags = [world.cut_replica, world.cut_replica, world.return_with_old_data]
        # With a Kubernetes Lease, the members do not compare positions.
        faults += meddle(world, namespace) if namespace else [] if world.is_cold else lags
        clients = [threads.submit(world.repeat, work, random.Random(rng.random()))
                   for work in [world.writer] * 4 + [world.reader, world.job] + [world.operator] * 2]
        until = clock.now() + SECONDS
        try:
            for number, fault in enumerate(itertools.cycle(rng.sample(faults, len(faults)))):
                is_over = number >= len(faults) and clock.now() > until
                if is_over or any(client.done() for client in clients):
                    break
                member = world.victim()
                print(time.strftime("%T"), fault.__name__, member.member)
                fault(member)
                if rng.random() < 0.7:  # otherwise, the next fault hits during the recovery from this one
                    world.serves()
        finally:
            world.stopping.set()
        for client in clients:
            client.result()
        world.serves()
        world.assert_guarantees_held()
        for member in rng.sample(world.members, 3):
            member.terminate()
