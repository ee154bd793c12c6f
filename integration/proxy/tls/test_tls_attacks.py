"""A hostile client attacks each limit in docs/tls.md, while the latency of a legitimate
client is measured."""
import contextlib
import ctypes
import re
import select
import signal
import socket
import ssl
import struct
import subprocess
import threading

import pytest

from harness import clock
from harness.protocols.pki import WEB, TlsClient, TlsSidecar, client_context, get_as
from harness.sidecar import ask, is_closed, request_bytes, route, wait_until
from harness.wire import RawClient, Wire

pytestmark = pytest.mark.slow

RESPONSES = route(respond={"body": "ok"})


@pytest.fixture(scope="module")
def served():
    with TlsSidecar(RESPONSES, tls="public", inbound={"header_timeout": "60s"}) as one:
        yield one


@pytest.fixture
def sidecar(served, report, request):
    """Yields the sidecar. During the test, a probe sends requests on an open connection, and all of them must
    succeed."""
    times, stopping = [], threading.Event()

    def probe():
        while not stopping.wait(0.005) or not times:
            began = clock.now()
            assert ask(client).status == 200
            times.append(clock.now() - began)

    with TlsClient(served.port) as client:
        thread = threading.Thread(target=probe)
        thread.start()
        yield served
        alive = thread.is_alive()
        stopping.set()
        thread.join()
    assert alive, "the probe lost a request"
    report.append(f"{request.node.name}: "
                  f"the probe's p99 is {1000 * sorted(times)[len(times) * 99 // 100]:.1f} ms of {len(times)}")


class Bytes:
    """A TLS client that works in memory, so that the test sends and receives its ciphertext."""
    context = client_context()
    context.set_ecdh_curve("prime256v1")  # the system's default group may be more expensive

    def __init__(self):
        self.incoming, self.outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self.tls = self.context.wrap_bio(self.incoming, self.outgoing)
        self.step()
        self.hello = self.outgoing.read()

    def step(self):
        with contextlib.suppress(ssl.SSLWantReadError):
            self.tls.do_handshake()
            return True

    def finish(self, sock, plain=b""):
        """Completes the handshake, and returns the ciphertext of the client's last flight, followed by that
        of `plain`."""
        while not self.step():
            assert self.incoming.write(sock.recv(65536)), "closed in the handshake"
        self.tls.write(plain)
        return self.outgoing.read()

    def rest(self, client):
        self.incoming.write(client.wire.rest())
        return self.tls.read(65536)


def test_unfinished_handshakes_are_bounded_and_lock_no_client_out(sidecar):
    hello, before, closed = Bytes().hello, sidecar.handshakes("overflow"), sidecar.handshakes("closed")
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(RawClient(sidecar.port)) for _ in range(400)]
        for client in clients:
            client.send(hello)
        wait_until(lambda: sidecar.handshakes("overflow") == before + 400 - 256, 30)
        assert get_as(WEB, sidecar).status == 200
    wait_until(lambda: sidecar.handshakes("closed") == closed + 255)


def test_parts_of_hellos_take_no_slot_from_a_distant_client(sidecar):
    hello, before, closed = Bytes().hello, sidecar.handshakes("overflow"), sidecar.handshakes("closed")
    with contextlib.ExitStack() as stack:
        distant = stack.enter_context(RawClient(sidecar.port))
        distant.send((peer := Bytes()).hello)
        last_flight = peer.finish(distant.sock, request_bytes(last=True))
        for number in range(400):
            stack.enter_context(RawClient(sidecar.port)).send(hello[:-1] if number % 2 else hello[:1])
        assert get_as(WEB, sidecar).status == 200
        distant.send(last_flight)
        assert peer.rest(distant).startswith(b"HTTP/1.1 200") and sidecar.handshakes("overflow") == before
    wait_until(lambda: sidecar.handshakes("closed") == closed + 400)


def test_request_does_not_wait_behind_many_handshakes(served):
    """The sidecar is frozen while all input arrives, so one loop iteration sees all of it, with the request
    last."""
    hello = Bytes().hello
    with contextlib.ExitStack() as stack:
        crowd = [stack.enter_context(RawClient(served.port)) for _ in range(200)]
        honest = stack.enter_context(TlsClient(served.port))
        assert ask(honest).status == 200
        # epoll lists sockets in the order in which they became readable.
        arrivals = stack.enter_context(select.epoll())
        for client in [*crowd, honest]:
            arrivals.register(client.sock, select.EPOLLIN)
        served.signal(signal.SIGSTOP)
        for client in crowd:
            client.send(hello)
        honest.send(request_bytes())
        served.signal(signal.SIGCONT)
        wait_until(lambda: all(is_closed(client.sock) for client in [*crowd, honest]))
        assert [fd for fd, _ in arrivals.poll(0)].index(honest.sock.fileno()) < 100


def test_silent_partial_and_slow_hellos_end_with_header_timeout():
    hello = Bytes().hello
    with TlsSidecar(RESPONSES, inbound={"header_timeout": "300ms"}) as own, \
            RawClient(own.port) as silent, RawClient(own.port) as half, RawClient(own.port) as slow:
        half.send(hello[:100])
        for byte in hello[:-1]:
            slow.send(bytes([byte]))
            if select.select([slow.sock], [], [], 0.05)[0]:
                break
        else:
            pytest.fail("each byte gave the handshake more time")
        for client in (silent, half, slow):
            client.assert_closed()
        wait_until(lambda: own.handshakes("timeout") == 3)


@pytest.mark.parametrize("cut", [False, True])
def test_a_request_may_come_with_the_handshake_in_any_pieces(sidecar, rng, cut):
    with RawClient(sidecar.port, rng=rng if cut else None) as client:
        client.send((peer := Bytes()).hello)
        client.send(peer.finish(client.sock,
                                request_bytes(fields=[("X-Long", "x" * 20000)] * cut, last=True)))
        assert peer.rest(client).startswith(b"HTTP/1.1 200")


def test_a_tampered_record_ends_the_connection(sidecar):
    with RawClient(sidecar.port) as client:
        client.send((peer := Bytes()).hello)
        sent = bytearray(peer.finish(client.sock, request_bytes()))
        sent[-20] ^= 1
        client.send(sent)
        with pytest.raises(ssl.SSLError, match="BAD_RECORD_MAC"):
            peer.rest(client)


def test_damaged_hellos(sidecar, rng):
    hello = Bytes().hello
    for _ in range(200):
        damaged = bytearray(hello)
        for _ in range(rng.randint(1, 4)):
            damaged[rng.randrange(1, min(250, len(hello)))] = rng.randrange(256)
        with RawClient(sidecar.port) as client:
            client.send(damaged)
            client.half_close()
            assert b"HTTP/" not in client.wire.rest()
    assert sidecar.log(None).count("TLS with") < 30


@pytest.mark.parametrize("sent", [request_bytes(), request_bytes(method="POST", body=b"x" * 100_000),
                                  b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"], ids=["GET", "POST", "HTTP/2"])
def test_plain_text_gets_a_400_that_says_so(sidecar, sent):
    before = sidecar.handshakes("plain_text")
    with RawClient(sidecar.port) as client:
        response = client.request(sent)
        assert response.status == 400 and b"this port speaks TLS" in response.body
        client.assert_closed()
    wait_until(lambda: sidecar.handshakes("plain_text") == before + 1)


@contextlib.contextmanager
def libssl(port, version):
    """Yields a function call(name, arguments…) that calls libssl on a connected SSL object, and its socket.
    Python's ssl module can neither renegotiate nor update keys."""
    set_max_version = 124
    library = ctypes.CDLL("libssl.so.3")

    def make(function, *arguments):
        function.restype = ctypes.c_void_p
        return ctypes.c_void_p(function(*arguments))

    def call(name, *arguments):
        return getattr(library, "SSL_" + name)(connection, *arguments)

    connection = make(library.SSL_new, make(library.SSL_CTX_new, make(library.TLS_client_method)))
    with socket.create_connection(("127.0.0.1", port)) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", 10, 0))
        call("ctrl", set_max_version, ctypes.c_long(version), None)
        call("set_fd", sock.fileno())
        assert call("connect") == 1
        yield call, sock
    library.ERR_clear_error()


def test_the_33rd_key_update_closes(sidecar):
    with libssl(sidecar.port, ssl.TLSVersion.TLSv1_3) as (call, _):
        responded = []
        for _ in range(33):
            assert call("key_update", 1) == 1
            call("write", request_bytes(), len(request_bytes()))
            responded.append(call("read", ctypes.create_string_buffer(4096), 4096) > 0)
        assert responded == [True] * 32 + [False]
        wait_until(lambda: sidecar.handshakes("key_updates") == 1)


def test_renegotiation_closes(sidecar):
    with libssl(sidecar.port, ssl.TLSVersion.TLSv1_2) as (call, sock):
        assert call("renegotiate") == 1 and call("do_handshake") != 1
        Wire(sock).rest()
        wait_until(lambda: sidecar.handshakes("renegotiation") == 1)


@pytest.mark.needs("sslscan")
def test_sslscan_finds_only_modern_ciphers(sidecar):
    found = subprocess.run(["sslscan", "--no-colour", f"127.0.0.1:{sidecar.port}"], capture_output=True,
                           text=True, timeout=120).stdout
    assert re.findall(r"^(\S+) +enabled", found, re.M) == ["TLSv1.2", "TLSv1.3"], found
    ciphers = re.findall(r"^(?:Preferred|Accepted) +\S+ +\d+ bits +(\S+)", found, re.M)
    assert len(ciphers) == 6 and all(re.match(r"(TLS_|ECDHE-).*(GCM|POLY1305)", cipher)
                                     for cipher in ciphers), found
    assert "ffdhe" not in found
