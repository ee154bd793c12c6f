"""A request with a key is written only to a connection that the service has accepted."""
import contextlib
import select
import socket

import pytest

from harness import clock, free_port, not_applicable
from harness.clock import DEADLINE
from harness.idempotency.keyed import KeyedSubject, StoreKind, fresh_key, posted, state_of
from harness.sidecar import wait_until
from harness.traffic.resilience import cluster_of, wait_until_idle

PATIENT = {"limits": {"hold": "50s"}}


@pytest.fixture(scope="module")
def running():
    made = KeyedSubject(StoreKind("memory"), workers=1).start()
    yield made
    made.sidecar.stop()


@pytest.fixture
def subject(running):
    yield running
    wait_until_idle(running.sidecar)


class Listener:
    """A listening socket that accepts connections only when the test asks it to."""

    def __init__(self, kind="ipv4", directory=None):
        port = free_port()
        self.family, self.address, self.endpoint = {
            "ipv4": (socket.AF_INET, ("127.0.0.1", port), f"127.0.0.1:{port}"),
            "ipv6": (socket.AF_INET6, ("::1", port), f"[::1]:{port}"),
            "mapped": (socket.AF_INET6, ("::ffff:127.0.0.1", port), f"127.0.0.1:{port}"),
            "unix": (socket.AF_UNIX, f"{directory}/app", f"unix:{directory}/app")}[kind]

    def __enter__(self):
        is_ipv6 = self.family == socket.AF_INET6
        try:
            self.sock = socket.create_server(self.address, family=self.family, dualstack_ipv6=is_ipv6)
        except (OSError, ValueError):
            if not is_ipv6:
                raise
            pytest.skip(not_applicable("this machine has no IPv6"))
        self.sock.settimeout(DEADLINE)
        return self

    def __exit__(self, *_):
        self.sock.close()

    def wait_for_queue(self, sidecar, size=1):
        wait_until(lambda: cluster_of(sidecar)["endpoints"][0]["in_flight"] == size)
        assert select.select([self.sock], [], [], DEADLINE)[0]
        clock.sleep(0.05)

    def book(self):
        """Serves one payment, and skips the connections of probes."""
        while True:
            with self.sock.accept()[0] as connection, contextlib.suppress(ConnectionError):
                connection.settimeout(DEADLINE)
                if connection.recv(4096):
                    connection.sendall(b"HTTP/1.0 201 Created\r\nContent-Length: 0\r\n\r\n")
                    return


@pytest.mark.parametrize("kind", ["ipv4", "ipv6", "mapped", "unix"])
def test_queued_payments_go_to_the_restarted_service(subject, kind, tmp_path_factory):
    directory = tmp_path_factory.mktemp("s")
    with contextlib.ExitStack() as stack:
        with Listener(kind, directory) as app:
            sidecar = subject.serve(app.endpoint, cluster_keys=PATIENT)
            clients = [stack.enter_context(posted(sidecar, fresh_key())) for _ in range(8)]
            app.wait_for_queue(sidecar, 8)
        wait_until(lambda: cluster_of(sidecar)["pending"] == 8)
        (directory / "app").unlink(missing_ok=True)
        with app:
            for _ in clients:
                app.book()
            assert [client.response().status for client in clients] == [201] * 8


def test_the_wait_is_no_connect_timeout(subject):
    with Listener() as app:
        sidecar = subject.serve(app.endpoint)
        with posted(sidecar, fresh_key()) as client:
            app.wait_for_queue(sidecar)
            with clock.stopped():
                clock.advance(20)
            app.book()
            assert client.response().status == 201
        assert subject.counted("outrider_upstream_attempts_total") == 1


@pytest.mark.parametrize("limit", [
    {"timeout": "1s"}, {"cluster_keys": {"read_timeout": "200ms"}},
    {"upstream_deduplicates": True, "retry": {"attempts": 2, "per_try_timeout": "200ms"}}])
def test_a_payment_that_is_never_accepted_times_out_and_frees_its_key(subject, limit):
    with Listener() as app:
        sidecar, key = subject.serve(app.endpoint, **limit), fresh_key()
        with posted(sidecar, key) as client:
            assert client.response().status == 504
        assert state_of(sidecar, key) == "absent"
        assert subject.counted("outrider_upstream_attempts_total", outcome="connect_timeout") == 0


def test_a_server_that_defers_its_accepts_gets_the_payment_at_once(subject):
    with Listener() as app:
        app.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, 10 * DEADLINE)
        with posted(subject.serve(app.endpoint), fresh_key()) as client:
            app.book()
            assert client.response().status == 201


def test_a_response_before_the_request_is_not_stored(subject):
    with Listener() as app:
        sidecar, key = subject.serve(app.endpoint), fresh_key()
        with posted(sidecar, key) as client:
            app.wait_for_queue(sidecar)
            with clock.stopped(), app.sock.accept()[0] as connection:
                connection.sendall(b"HTTP/1.1 500 Busy\r\nContent-Length: 2\r\n\r\nno")
                clock.settle()
            assert client.response().status == 502
        assert state_of(sidecar, key) == "absent"
