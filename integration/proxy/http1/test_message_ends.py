"""Tests upstreams that misjudge where a message ends. Their extra bytes must never become the response to
another request."""
import socket
import threading

import pytest

from harness.clock import DEADLINE
from harness.sidecar import Sidecar, cluster, request_bytes, route
from harness.wire import RawClient

POISON = b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\npoison"


class Upstream:
    """Each connection is served by `serve(sock, heads)`, which records the request headers that it has
    read."""

    def __init__(self, serve):
        self.serve = serve
        self.heads = []  # one list for each connection
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                sock, _ = self.listener.accept()
            except OSError:
                return
            self.heads.append([])
            threading.Thread(target=self.run, args=(sock, self.heads[-1]), daemon=True).start()

    def run(self, sock, heads):
        with sock:
            sock.settimeout(DEADLINE)
            try:
                self.serve(sock, heads)
            except OSError:
                pass

    def __enter__(self):
        return self

    def __exit__(self, *_):
        # Otherwise, the thread could keep accepting on the next socket that gets this descriptor.
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()


def test_response_that_closes_the_connection_fails_no_post():
    """The response has no Connection: close, but the FIN arrives in the same packet. The connection must not
    be reused."""
    def serve(sock, heads):
        data = b""
        while b"hello" not in data:
            more = sock.recv(65536)
            if not more:
                return
            data += more
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        sock.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok")
        sock.shutdown(socket.SHUT_WR)
        sock.recv(1)

    with Upstream(serve) as upstream, \
         Sidecar(route(cluster="app") + cluster("app", upstream.port), workers=2) as sidecar:
        statuses = []

        def client():
            with sidecar.client() as one:
                for _ in range(50):
                    statuses.append(one.request(
                        b"POST /pay HTTP/1.1\r\nHost: test\r\nContent-Length: 5\r\n\r\nhello").status)

        clients = [threading.Thread(target=client) for _ in range(8)]
        for one in clients:
            one.start()
        for one in clients:
            one.join(DEADLINE)
        assert statuses == [200] * 400


def heads_of(sock, heads):
    """This server ignores bodies: it treats anything that ends with an empty line as request headers."""
    data = b""
    while True:
        while b"\r\n\r\n" not in data:
            more = sock.recv(65536)
            if not more:
                return
            data += more
        head, _, data = data.partition(b"\r\n\r\n")
        heads.append(head)
        yield head.split(b" ")[:2]


def response(target):
    return b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(target), target)


@pytest.mark.parametrize("method, head", [
    ("HEAD", b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(POISON)),
    ("HEAD", b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"),
    ("GET", b"HTTP/1.1 304 Not Modified\r\nContent-Length: %d\r\n\r\n" % len(POISON)),
    ("GET", b"HTTP/1.1 204 No Content\r\nContent-Length: %d\r\n\r\n" % len(POISON)),
])
def test_late_body_on_a_bodiless_response(method, head):
    """The body arrives so late that a reused connection would already carry its next request."""
    def serve(sock, heads):
        for number, (_, target) in enumerate(heads_of(sock, heads)):
            if number == 1 and b" /first " in heads[0]:
                sock.sendall(POISON)  # the body of the first response
            sock.sendall(head if target == b"/first" else response(target))

    with Upstream(serve) as upstream, \
         Sidecar(route(cluster="app") + cluster("app", upstream.port)) as sidecar:
        with RawClient(sidecar.port) as client:
            assert client.request(request_bytes("/first", method=method)).status == int(head[9:12])
            for number in range(3):
                assert client.request(request_bytes(f"/{number}")).body == b"/%d" % number
        assert len(upstream.heads[0]) == 1, "the connection is not used again"
        assert len(upstream.heads) == 2, "others are"


@pytest.mark.parametrize("method", ["GET", "HEAD", "DELETE", "OPTIONS"])
def test_an_upstream_that_knows_no_body_of_this_method(method):
    """The upstream mistakes the body for the next request. Its response to that must not reach any client."""
    def serve(sock, heads):
        for _, target in heads_of(sock, heads):
            sock.sendall(response(target) if heads[-1][:4] != b"HEAD" else b"HTTP/1.1 200 OK\r\n\r\n")

    smuggled = b"GET /smuggled HTTP/1.1\r\nHost: test\r\n\r\n"
    with Upstream(serve) as upstream:
        with Sidecar(route(cluster="app") + cluster("app", upstream.port)) as sidecar, \
             RawClient(sidecar.port) as client:
            client.request(request_bytes("/first", method=method, body=smuggled))
            for number in range(3):
                assert client.request(request_bytes(f"/{number}")).body == b"/%d" % number
        first = next(heads for heads in upstream.heads if b" /first " in heads[0])
        assert b"connection: close" in first[0].lower(), "one that heeds it executes nothing of the body"
        assert not [head for head in first[1:] if b" /smuggled " not in head], \
               "the connection is not used again"
