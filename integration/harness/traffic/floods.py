"""Floods of small requests without credentials, for the tests and for bench/floods.

A flood runs in a process of its own, so that it does not slow down the thread that probes the server.
"""
import contextlib
import os
import pathlib
import select
import signal
import socket
import struct
import subprocess
import sys

import hpack

from harness import free_port
from harness.clock import DEADLINE
from harness.protocols import frames as f
from harness.sidecar import cluster, request_bytes, route
from harness.wire import ProtocolError, RawClient

CONNECTIONS = 200
# A flood ends by itself, even if its parent was killed.
SECONDS_MAX = 300


def idempotent_routes(count):
    """Returns routes that make /metrics large, with their store and their cluster."""
    routes = (route(f"keyed-{n}", match={"path_prefix": f"/keyed/{n}/"}, cluster="keyed",
                    idempotency={"store": "keys"}) for n in range(count))
    return "".join(routes) + cluster("keyed", free_port()) + '[store.keys]\nkind = "memory"\n'


def pipelined(path, method="GET"):
    return request_bytes(path, "localhost", method=method) * 2000


def multiplexed(path, method="GET"):
    """Returns the whole input of an HTTP/2 connection. With HPACK, each further request takes 13 bytes."""
    encoder, head = hpack.Encoder(), f.head(path, method, authority="localhost")
    first, further = encoder.encode(head), encoder.encode(head)
    return (f.PREFACE + f.frame(f.SETTINGS) + f.frame(f.SETTINGS, flags=f.ACK)
            + f.window(0, f.HIGHEST - f.WINDOW) + f.headers(1, first)
            + b"".join(f.headers(stream, further) for stream in range(3, 200_000, 2)))


@contextlib.contextmanager
def flood(port, payload, reconnects=False):
    """While the block runs, 200 connections send the payload and discard the responses.

    An HTTP/1.1 payload is repeated. With `reconnects`, it is sent once, and the connection is replaced when
    the response begins. A connection that the server closes is always replaced.
    """
    integration = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
    command = [sys.executable, "-B", "-m", __name__, str(port), str(int(reconnects))]
    with subprocess.Popen(command, cwd=integration, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        try:
            child.stdin.write(payload)
            child.stdin.close()
            assert child.stdout.readline(), "the flood did not start"
            yield
            assert child.poll() is None, "the flood ended early"
        finally:
            child.kill()


def cpu_ms_by_thread(server):
    return {task.name: int((task / "schedstat").read_text().split()[0]) / 1e6
            for task in pathlib.Path(f"/proc/{server.child.pid}/task").iterdir()}


def probe(server, port, path, timeout=DEADLINE):
    """Sends a request on a new connection. Returns how long the request waited, and whether it succeeded.

    The wait is measured in milliseconds of CPU time used by the server's busiest thread. Unlike elapsed time,
    that measure hardly depends on other work on the machine.
    """
    before, status = cpu_ms_by_thread(server), None
    with contextlib.suppress(OSError, ProtocolError, AssertionError):
        with RawClient(port, timeout) as client:
            status = client.request(request_bytes(path, "localhost")).status
    return max(ms - before.get(task, ms) for task, ms in cpu_ms_by_thread(server).items()), status == 200


class Flooder:
    def __init__(self, port, payload, reconnects):
        self.port, self.payload, self.reconnects = port, memoryview(payload), reconnects
        self.repeats = not reconnects and not payload.startswith(f.PREFACE)
        self.poll = select.epoll()
        self.sockets, self.sent = {}, {}  # by descriptor

    def connect(self):
        sock = socket.socket()
        # A reset leaves no port in TIME_WAIT.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, 1 << 16)
        sock.setblocking(False)
        sock.connect_ex(("127.0.0.1", self.port))
        self.sockets[sock.fileno()], self.sent[sock.fileno()] = sock, 0
        self.poll.register(sock, select.EPOLLIN | select.EPOLLOUT)

    def send(self, fd):
        self.sent[fd] += self.sockets[fd].send(self.payload[self.sent[fd]:])
        if self.sent[fd] < len(self.payload):
            return
        self.sent[fd] = 0
        if not self.repeats:
            self.poll.modify(fd, select.EPOLLIN)

    def run(self):
        discarded = bytearray(1 << 18)
        while True:
            for fd, events in self.poll.poll():
                try:
                    if events & select.EPOLLOUT:
                        self.send(fd)
                    if events == select.EPOLLOUT:
                        continue
                    is_over = not self.sockets[fd].recv_into(discarded) or self.reconnects
                except BlockingIOError:
                    continue
                except OSError:
                    is_over = True
                if is_over:
                    self.sockets.pop(fd).close()
                    self.connect()


if __name__ == "__main__":
    signal.alarm(SECONDS_MAX)
    flooder = Flooder(int(sys.argv[1]), sys.stdin.buffer.read(), reconnects=sys.argv[2] == "1")
    for _ in range(CONNECTIONS):
        flooder.connect()
    print("connected", flush=True)
    flooder.run()
