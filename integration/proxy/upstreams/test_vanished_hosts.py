"""A request to a machine that has vanished eventually fails, but a slow server is never cut off
(docs/load-balancing.md, "Default failure handling").

The kernel's timers are real, so all scenarios share one wait.
"""
import contextlib
import socket
import subprocess

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.protocols import frames as f
from harness.sidecar import Sidecar, cluster, is_closed, namespace_or_skip, request_bytes, route
from harness.wire import Truncated

pytestmark = [pytest.mark.needs("namespaces"), pytest.mark.realtime]

GONE, SLOW = "10.9.0.2", "10.9.1.2"
KINDS = {"pooled": {}, "pipelined": {"pipelining": {"trust_order": True}}, "http2": {"protocol": "http2"}}
OK = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok"
# This is more than a server's receive buffer holds.
LARGE = bytes(50_000) + b"the end"


def ip(namespace, *lines):
    subprocess.run([*namespace.prefix, "ip", "-batch", "-"], input="\n".join(lines), text=True, check=True)


def read_until(sock, text):
    received = b""
    while text not in received:
        more = sock.recv(1 << 16)
        assert more, "the connection has ended"
        received += more


class Scenario:
    """The sidecar and the clients are on one machine. The test acts as the servers on another machine."""

    def __init__(self, stack):
        self.stack = stack
        near, self.far = (stack.enter_context(contextlib.closing(namespace_or_skip())) for _ in range(2))
        ip(near, f"link add name near type veth peer name far netns {self.far.child.pid}",
           "address add 10.9.0.1/24 dev near", "address add 10.9.1.1/24 dev near", "link set near up")
        ip(self.far, f"address add {GONE}/24 dev far", f"address add {SLOW}/24 dev far", "link set far up")
        with self.far.entered():
            self.listener = stack.enter_context(socket.create_server(("0.0.0.0", 80)))
        self.listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        self.listener.settimeout(DEADLINE)
        stack.enter_context(near.entered())
        body = ""
        for host, connect_timeout in (GONE, "15s"), (SLOW, "1m"):
            for kind, keys in KINDS.items():
                name = f"{kind}-{host}".replace(".", "-")
                body += route(name, match={"path": f"/{host}/{kind}"}, cluster=name)
                body += cluster(name, f"{host}:80", connect_timeout=connect_timeout, limits={"hold": "0s"},
                                **keys)
        self.sidecar = stack.enter_context(Sidecar(body, prefix=near.prefix, drain={"timeout": "100ms"}))

    def accept(self):
        server = self.stack.enter_context(self.listener.accept()[0])
        server.settimeout(DEADLINE)
        return server

    def begin(self, host, kind, body=b"payment"):
        """Sends a request, and returns its client and the server's socket."""
        client = self.stack.enter_context(self.sidecar.client())
        client.send(request_bytes(f"/{host}/{kind}", method="POST" if body else "GET", body=body))
        server = self.accept()
        if kind == "http2":
            server.sendall(f.frame(f.SETTINGS))
        return client, server

    def begin_directly(self, host, body):
        client = self.stack.enter_context(socket.create_connection((host, 80), DEADLINE))
        client.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 17)
        client.sendall(request_bytes(method="POST", body=body))
        return client, self.accept()


@pytest.fixture
def scenario():
    with contextlib.ExitStack() as stack:
        yield Scenario(stack)


def test_requests_to_a_vanished_machine_end_and_those_to_a_slow_server_do_not(scenario):
    unread, unread_server = scenario.begin(SLOW, "pooled", LARGE)
    unread_http2, unread_http2_server = scenario.begin(SLOW, "http2", LARGE)
    unread_directly, unread_directly_server = scenario.begin_directly(SLOW, LARGE)
    late, late_server = scenario.begin(SLOW, "pooled", b"the end")

    waiting = []
    for kind in "pooled", "http2":
        client, server = scenario.begin(GONE, kind)
        read_until(server, b"payment")
        waiting.append(client)
    pipelined, server = scenario.begin(GONE, "pipelined", None)
    read_until(server, b"\r\n\r\n")
    download, server = scenario.begin(GONE, "pooled")
    read_until(server, b"payment")
    server.sendall(OK[:-1])
    download.wire.fill()
    direct, _ = scenario.begin_directly(GONE, b"payment")
    reusing, server = scenario.begin(GONE, "pooled")
    read_until(server, b"payment")
    waiting.append(scenario.begin(GONE, "pooled", LARGE)[0])
    server.sendall(OK)
    assert reusing.response().status == 200

    ip(scenario.far, f"address del {GONE}/24 dev far")
    reusing.send(request_bytes(f"/{GONE}/pooled", method="POST", body=b"payment"))
    for client in *waiting, reusing:
        response = client.response()
        assert response.status == 502 and b"has not acknowledged any packet" in response.body
    with pytest.raises(Truncated):
        download.response()
    assert pipelined.response().status in (502, 503, 504), "a GET is resent, and finds no connection"
    assert not is_closed(direct), "without outrider, a client waits for its own timeout"
    orphans = subprocess.check_output(["ss", "-Htn", "state", "fin-wait-1", "dst", GONE])
    assert not orphans, "the kernel would deliver a failed request if the machine came back"

    # Give the sidecar time to sample the TCP counters once more. It must not mistake the slow server for a
    # vanished one.
    clock.sleep(4)
    for server in unread_server, late_server, unread_directly_server:
        read_until(server, b"the end")
        server.sendall(OK)
    read_until(unread_http2_server, b"the end")
    unread_http2_server.sendall(f.headers(1, [(":status", "200")]))
    assert [client.response().status for client in (unread, late, unread_http2)] == [200] * 3
    read_until(unread_directly, OK)
