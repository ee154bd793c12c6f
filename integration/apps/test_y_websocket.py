"""Follows docs/leader-recipes.md: real Yjs clients converge through three unchanged servers, while
servers die, freeze, return and stop."""
import contextlib
import json
import pathlib
import signal
import subprocess

import pytest

from apps.guides import configuration
from harness import Process, accepts, clock, free_port, node_environment
from harness.control.control_plane import ControlPlane
from harness.sidecar import Sidecar, wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

ROOMS = 12
PATIENCE = 90


class Server(Process):
    name = "y-websocket"

    def __init__(self):
        super().__init__()
        self.port = free_port()

    def command(self):
        modules = node_environment("@y/websocket-server", "nightly")["NODE_PATH"]
        return ["env", "HOST=127.0.0.1", f"PORT={self.port}", "node", f"{modules}/.bin/y-websocket"]

    def ready(self):
        return accepts(self.port)


class Member(Sidecar):
    def __init__(self, number, server, control_plane):
        super().__init__("", listeners="", environment={"POD_IP": "127.0.0.1", "ROOMS_SECRET": "s" * 32})
        self.host_name, self.server, self.control_plane = f"rooms-{number}", server, control_plane

    def text(self):
        self.body = configuration("leader-recipes", "y-websocket", {
            "[node]": f'[node]\nname = "{self.host_name}"',
            "0.0.0.0:8080": f"127.0.0.1:{self.port}", "127.0.0.1:1234": f"127.0.0.1:{self.server.port}",
            **{f"core-{i}:2379": f"127.0.0.1:{node.port}"
               for i, node in enumerate(self.control_plane.nodes)}})
        return super().text()


class Clients:
    def __init__(self, stack, ports):
        script = pathlib.Path(__file__).with_name("yjs_clients.js")
        self.child = stack.enter_context(subprocess.Popen(
            ["node", script, str(ROOMS), *map(str, ports)], env=node_environment("y-websocket", "nightly"),
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))

    def tell(self, command):
        print(command, file=self.child.stdin, flush=True)
        return json.loads(self.child.stdout.readline())

    def converged(self):
        return sum(room["converged"] for room in self.tell("report"))

    def type_a_while(self):
        words = self.tell("report")[0]["words"]
        wait_until(lambda: self.tell("report")[0]["words"] >= words + 15, PATIENCE, "more words", 0.1)

    @contextlib.contextmanager
    def typing(self, what):
        """Types during the block, and requires that all rooms converge. Yields a list that afterward contains
        the rooms that were disconnected."""
        before, cut = self.tell("type"), []
        self.type_a_while()
        began = clock.now()
        yield cut
        self.type_a_while()
        self.tell("rest")
        wait_until(lambda: self.converged() == ROOMS, PATIENCE, f"equal texts after {what}", 0.1)
        cut += [i for i, room in enumerate(self.tell("report")) if room["cuts"] > before[i]["cuts"]]
        seconds = clock.now() - began
        print(f"{what}: {len(cut)} of {ROOMS} rooms reconnected; all converged after {seconds:.1f} s")


@pytest.fixture
def stack():
    with contextlib.ExitStack() as started:
        yield started


def start(stack, process):
    stack.callback(process.kill)
    return process.start()


def wait_for_shares(members):
    """Waits until these members lead all partitions, and the partitions are evenly distributed."""
    def settled():
        shares = [sum(view["leads"] for view in member.json("/leader")["groups"]) for member in members]
        return sum(shares) == 16 and max(shares) == -(-16 // len(members))
    wait_until(settled, PATIENCE, "even shares", 0.1)


def test_without_outrider_clients_at_different_servers_do_not_converge(stack):
    clients = Clients(stack, [start(stack, Server()).port for _ in range(2)])
    wait_until(lambda: clients.converged() == ROOMS, PATIENCE, "connected clients", 0.1)
    clients.tell("type")
    clients.type_a_while()
    clients.tell("rest")
    clock.sleep(1)
    assert clients.converged() == 0


def test_rooms_converge_while_members_die_freeze_return_and_stop(stack):
    control_plane = ControlPlane()
    stack.callback(control_plane.stop, check=False)
    control_plane.start()
    members = [start(stack, Member(number, start(stack, Server()), control_plane)) for number in range(3)]
    first, second, third = members
    wait_for_shares(members)
    clients = Clients(stack, [member.port for member in members])
    with clients.typing("no fault") as cut:
        pass
    assert not cut

    # The sidecar keeps running, so only this server's rooms are disconnected.
    with clients.typing("a server dies") as cut:
        first.server.kill()
        wait_for_shares([second, third])
    assert 0 < len(cut) < ROOMS
    with clients.typing("the server returns") as cut:
        first.server.start()
        wait_for_shares(members)
    assert cut

    with clients.typing("a member dies"):
        second.kill()
        second.server.kill()
        wait_for_shares([first, third])
    with clients.typing("the member returns"):
        second.server.start()
        second.start()
        wait_for_shares(members)

    # When its sidecar resumes, the old server still has the rooms. No client may stay connected to it.
    with clients.typing("a sidecar freezes for longer than its lease"):
        third.signal(signal.SIGSTOP)
        wait_for_shares([first, second])
        third.signal(signal.SIGCONT)
        wait_for_shares(members)

    with clients.typing("a member stops"):
        first.stop()
        wait_for_shares([second, third])
