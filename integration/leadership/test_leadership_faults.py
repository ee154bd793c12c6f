"""The faults that other files try only with members that vote, here with the leases of Debian's etcd-server
and of outrider's quorum."""
import contextlib
import select
import socket
import socketserver
import threading

import pytest

from harness.ledger_group import Group, Writers
from harness.sidecar import wait_until

# pytest runs the imported tests again, with the imported `quorum` fixture.
from test_clocks import test_a_leader_with_clock_drift  # noqa: F401
from test_leadership import test_when_the_application_dies_its_requests_find_the_next_leader  # noqa: F401
from test_leadership_control import quorum  # noqa: F401
from test_reads import test_whatever_happens_a_session_never_goes_back  # noqa: F401

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]


@contextlib.contextmanager
def relay(port, deaf):
    """Yields a port that leads to `port`. While `deaf` is set, requests arrive and responses vanish."""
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


def test_a_leader_that_does_not_hear_the_quorum_is_replaced(quorum):  # noqa: F811
    """The quorum hears that leader's renewals all the while."""
    group = Group()
    with contextlib.ExitStack() as stack:
        for sidecar in group.sidecars:
            sidecar.deaf = threading.Event()
            for port in quorum.ports:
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
        group.check(writers.acknowledged())


def test_writes_go_on_when_the_quorums_leader_is_killed(quorum):  # noqa: F811
    with Group(hold="10s") as group, Writers(group, each=2) as writers:
        for _ in range(2):
            index = quorum.leader()
            quorum.kill(index)
            quorum.leader()
            write_more(writers)
            quorum.restart(index)
    group.check(writers.acknowledged())
