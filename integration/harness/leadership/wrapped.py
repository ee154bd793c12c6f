"""`outrider exec` for tests: one wrapper, and a group of three cold standbys."""
import contextlib
import json
import pathlib
import shutil
import signal
import tempfile
import uuid

from harness import Process, clock, free_port, toml_table
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.wire import ProtocolError, Truncated

SECRET = "a secret for tests, with more than 32 characters"


def is_alive(pid):
    try:
        return pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in "ZX"
    except OSError:
        return False


class Restartable(Process):
    def terminate(self):
        """Like `stop`, but the directory stays."""
        expected = self.expected_exit_code()
        self.signal(signal.SIGTERM)
        assert self.wait(DEADLINE) == expected, self.log()
        self.kill()


class Wrapper(Restartable):
    """One `outrider exec` process. Its directory is the program's working directory."""

    name = "wrapper"

    def __init__(self, admin, program, *options, prefix=(), group="app"):
        super().__init__()
        self.prefix, self.outrider = list(prefix), PROGRAM
        self.arguments = ["exec", "--group", group, "--admin", admin, *options, "--", *map(str, program)]

    def command(self):
        return [*self.prefix, self.outrider, *self.arguments]

    def start(self):
        self.log_before = len(self.log(None))
        return super().start()

    def ready(self):
        return "outrider exec: " in self.log(None)[self.log_before:]

    def expected_exit_code(self):
        """Returns 137 if the running wrapper has had to kill its program, and otherwise 0."""
        return 137 if self.alive() and " was killed because " in self.log(None)[self.log_before:] else 0

    def words(self, file):
        """Returns the words that the program has written to this file."""
        path = self.directory / file
        return path.read_text().split() if path.exists() else []


class Member(Sidecar, Restartable):
    def ready(self):
        """Returns whether the admin API responds. Waiting for /ready would hang, because members start one
        after another, and a member cannot become ready alone."""
        with contextlib.suppress(OSError, ProtocolError, Truncated):
            return self.admin("/leader").status == 200


class ColdGroup:
    """Three sidecars, each with its `wrapper`. The programs share the directory `shared`.

    `program(port, shared)` returns a command. With `health` = None the group has no route. If `control_plane`
    is a cluster from coordination.py, it keeps the leases. If `kubernetes` is the environment of a service
    account, a Kubernetes Lease is used.

    Each program's processes hold a file lock. If a program starts while another one holds the lock, the two
    have overlapped, and the test fails.
    """
    LOCKED = 'exec 9>>"$0/lock"; flock -n 9 || echo "$OUTRIDER_FENCING_TOKEN" >>"$0/overlaps"; ' \
             'echo "$OUTRIDER_FENCING_TOKEN" >>"$0/tokens"; "$@"; exit'

    def __init__(self, program, health="/healthz", control_plane=None, lease="2s", options=(),
                 kubernetes=None,
                 size=3):
        self.shared = pathlib.Path(tempfile.mkdtemp(prefix="shared-"))
        addresses = {f"app-{number}": f"127.0.0.1:{free_port()}" for number in range(size)}
        agreement = {"secret": SECRET,
                     **({"backend": "control"} if control_plane else {"members": addresses})}
        if kubernetes:
            agreement = {"backend": "kubernetes"}
        control = control_plane and toml_table("[control]", {"endpoints": control_plane.endpoints.split(","),
                                                             "prefix": f"{uuid.uuid4()}/"})
        self.members = []
        for name in addresses:
            member, port = Member("", drain={"timeout": "30s"}, environment=kubernetes), free_port()
            member.body = (toml_table("[node]", {"name": name, "state": str(member.directory / "state")})
                           + (control or "")
                           + toml_table("[leadership.app]", {"lease": lease, "standby": "cold", **agreement}))
            if health:
                member.body += (route(cluster="app", leader_guard="app")
                                + cluster("app", port, health={"path": health}))
            else:
                member.listeners = ""
            command = ["sh", "-c", self.LOCKED, self.shared, *program(port, self.shared)]
            member.wrapper = Wrapper(f"127.0.0.1:{member.admin_port}", command, *options)
            self.members.append(member)

    def __enter__(self):
        with contextlib.ExitStack() as stack:
            for member in self.members:
                stack.callback(member.start().kill)
                stack.callback(member.wrapper.start().kill)
            stack.pop_all()
        return self

    def __exit__(self, *failure):
        with contextlib.ExitStack() as stack:
            for process in [*self.members, *(member.wrapper for member in self.members)]:
                if failure[1]:
                    failure[1].add_note(f"--- {process.directory}\n{process.log(2000)}")
                stack.callback(shutil.rmtree, process.directory, ignore_errors=True)
                stack.callback(process.stop if process.alive() and not failure[1] else process.kill)
        overlaps, tokens = self.numbers("overlaps"), self.numbers("tokens")
        shutil.rmtree(self.shared, ignore_errors=True)
        if failure[1]:
            # The test has already failed, and another assertion would hide the reason.
            failure[1].add_note(f"tokens: {tokens}; overlapping programs: {overlaps}")
            return
        assert not overlaps, f"these tokens' programs started while another was alive: {overlaps}"
        assert tokens == sorted(set(tokens))

    def numbers(self, file):
        path = self.shared / file
        return [int(word) for word in path.read_text().split()] if path.exists() else []

    def leader(self, besides=(), timeout=30):
        """Waits until a member's program serves, and returns that member."""
        def leading():
            for member in self.members:
                with contextlib.suppress(OSError, ProtocolError, Truncated):
                    if member not in besides and (response := member.admin("/leader/app")).status == 200:
                        return json.loads(response.body)["token"] in self.numbers("tokens") and member
        return wait_until(leading, timeout, "a leader", interval=0.05)

    def transfer(self, leader):
        """Requests a transfer. Retries while no other member may lead, as after a restart."""
        def accepted():
            return leader.admin("/leader/app/transfer", "POST").status == 200 or clock.sleep(0.2)
        wait_until(accepted, 30, "a transfer")
