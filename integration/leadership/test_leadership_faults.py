"""A group keeps writing while its control plane has faults, on Debian's etcd-server and on outrider's."""
import contextlib
import select
import socket
import socketserver
import threading

import pytest

from harness.leadership.backends import ETCD, OUTRIDER, on_backends
from harness.leadership.ledger_group import Group, Writers
from harness.sidecar import wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, on_backends(ETCD, OUTRIDER)]


@contextlib.contextmanager
def relay(port, deaf):
    """Yields a port that relays to `port`. While `deaf` is set, requests get through but responses are
    dropped."""
    class Passing(socketserver.BaseRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port)) as far:
                while data := (source := select.select([self.request, far], [], [])[0][0]).recv(65536):
                    if source is not far:
                        far.sendall(data)
                    elif not deaf.is_set():
                        self.request.sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Passing) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield server.server_address[1]
        server.shutdown()


def write_more(writers, count=1000):
    goal = len(writers.acknowledged()) + count
    wait_until(lambda: len(writers.acknowledged()) >= goal, 60, "more writes")


def test_a_leader_that_does_not_hear_the_control_plane_is_replaced(control_plane):
    """The control plane still receives that leader's renewals."""
    group = Group(control_plane=control_plane)
    with contextlib.ExitStack() as stack:
        for sidecar in group.sidecars:
            sidecar.deaf = threading.Event()
            for port in control_plane.ports:
                sidecar.body = sidecar.body.replace(f':{port}"',
                                                    f':{stack.enter_context(relay(port, sidecar.deaf))}"')
        with group, Writers(group, each=2) as writers:
            write_more(writers)
            old = group.leader()
            old.deaf.set()
            group.leader(besides=(old,))
            assert old.admin("/leader/ledger").status == 503
            write_more(writers)
            old.deaf.clear()
            wait_until(lambda: "leader" in old.json("/leader/ledger"), 30)
        group.assert_writes_once_in_order(writers.acknowledged())


def test_writes_go_on_when_the_control_plane_leader_is_killed(control_plane):
    with Group(control_plane=control_plane, hold="10s") as group, Writers(group, each=2) as writers:
        for _ in range(2):
            index = control_plane.leader()
            control_plane.kill(index)
            control_plane.leader()
            write_more(writers)
            control_plane.restart(index)
    group.assert_writes_once_in_order(writers.acknowledged())
