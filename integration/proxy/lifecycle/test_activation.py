"""Socket activation and Type=notify. The test holds the sockets, as systemd does."""
import contextlib
import fcntl
import os
import signal
import socket
import subprocess
import threading

import pytest

from harness import clock, free_port, toml_table
from harness.clock import DEADLINE
from harness.idempotency.keyed import Redis
from harness.sidecar import Load, Sidecar, app, cluster, listener, request_bytes, route, wait_until
from harness.wire import RawClient, Wire

pytestmark = pytest.mark.over_http2

# Both are so long that a test times out if the drain waits for either of them.
NEVER = {"delay": "10m", "timeout": "10m"}


class Activated(Sidecar):
    """Each start passes `sockets` as the descriptors 3, 4 and so on."""

    def __init__(self, body, *sockets, **options):
        super().__init__(body, **{"drain": NEVER, **options})
        self.sockets = sockets
        if sockets[0].family != socket.AF_UNIX:
            self.port = sockets[0].getsockname()[1]

    @contextlib.contextmanager
    def passing(self):
        self.pass_fds = [fcntl.fcntl(one, fcntl.F_DUPFD_CLOEXEC, 100) for one in self.sockets]
        moves = " ".join(f"{3 + index}<&{fd}-" for index, fd in enumerate(self.pass_fds))
        self.prefix = ["bash", "-c", f'LISTEN_PID=$$ LISTEN_FDS={len(self.sockets)} exec "$@" {moves}', "-"]
        try:
            yield
        finally:
            for fd in self.pass_fds:
                os.close(fd)

    def start(self):
        with self.passing():
            return super().start()

    def wait_for_exit(self):
        assert self.wait() == 0
        self._forget()

    def failed_start(self):
        self.write()
        with self.passing():
            return subprocess.run(self.command(), pass_fds=self.pass_fds, capture_output=True, text=True,
                                  timeout=DEADLINE)


def held_port():
    return socket.create_server(("127.0.0.1", free_port()), backlog=4096)


def held_dual_stack_port():
    return socket.create_server(("::", free_port()), family=socket.AF_INET6, dualstack_ipv6=True)


def to(upstream):
    return route(cluster="app") + cluster("app", upstream.port)


def test_an_inherited_port_stays_open_without_hold():
    body = route(cluster="app") + cluster("app", free_port(), limits={"hold": "0s"})
    with held_port() as held, Activated(body, held) as sidecar:
        assert sidecar.admin("/ready").status == 503
        assert sidecar.get().status == 503


def test_restarts_under_load_refuse_no_connection_and_fail_no_request():
    def echo_slowly(exchange):
        body = exchange.read_body()
        clock.sleep(0.02)  # keeps requests in flight
        exchange.reply(body=body or exchange.request.target)

    with app(script=echo_slowly) as upstream, held_port() as held, \
            Activated(to(upstream), held, workers=3) as sidecar:
        with Load(sidecar.port, clients=4) as lasting, \
                Load(sidecar.port, clients=4, requests_per_connection=1) as brief:
            for _ in range(3):
                lasting.wait_for_responses(12)
                brief.wait_for_responses(12)
                sidecar.signal(signal.SIGTERM)
                sidecar.wait_for_exit()
                sidecar.start()
            brief.wait_for_responses(12)
        for load in (lasting, brief):
            load.assert_no_failures()
            assert load.refused == 0
        assert len(upstream.requests) == lasting.responses + brief.responses


@pytest.mark.http1_only("HTTP/2 has no tunnels")
def test_a_drain_ends_streams_finishes_requests_and_leaves_new_clients_to_the_next_process():
    go_on = threading.Event()

    def script(exchange):
        target = exchange.request.target
        if target in (b"/slow", b"/late-events"):
            go_on.wait(DEADLINE)
        if target == b"/tunnel":
            exchange.send(b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n")
        elif target.endswith(b"events"):
            exchange.send(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n"
                          b"Transfer-Encoding: chunked\r\n\r\n9\r\ndata: 1\n\n\r\n")
        else:
            return exchange.reply(body=target)
        exchange.connection.wait_closed(60)

    with app(script=script) as upstream, held_port() as held, contextlib.ExitStack() as stack, \
            Activated(to(upstream), held, workers=2) as sidecar:
        def send(target, **keys):
            client = stack.enter_context(RawClient(sidecar.port))
            client.send(request_bytes(target, **keys))
            return client

        events, late, slow = send("/events"), send("/late-events"), send("/slow", method="POST", body=b"")
        tunnel = send("/tunnel", fields=[("Connection", "Upgrade"), ("Upgrade", "websocket")])
        assert tunnel.wire.response_head().status == 101
        wait_until(lambda: len(upstream.heads) == 4)
        began = clock.now()
        sidecar.signal(signal.SIGTERM)
        assert events.response().body == b"data: 1\n\n"
        assert clock.now() - began >= 0.9
        tunnel.assert_closed()
        queued = send("/queued", last=True)
        go_on.set()
        assert slow.response().body == b"/slow"
        assert late.response().status == 200
        for client in (events, late, slow, tunnel):
            client.close()
        sidecar.wait_for_exit()
        assert "aborted" not in sidecar.log()
        assert len(upstream.heads) == 4
        sidecar.start()
        assert queued.response().body == b"/queued"
        queued.close()


@pytest.mark.slow
def test_a_queued_request_with_a_key_waits_for_the_connection_to_redis():
    with Redis() as redis, app() as upstream, held_port() as held, \
            RawClient(held.getsockname()[1], timeout=DEADLINE) as client:
        redis.signal(signal.SIGSTOP)
        client.send(request_bytes(method="POST", body=b"1", fields=[("Idempotency-Key", "a")], last=True))
        store = {"kind": "redis", "url": redis.url, "connect_timeout": "20s", "operation_timeout": "10s"}
        sidecar = Activated(route(cluster="app", idempotency={"store": "keys"})
                            + cluster("app", upstream.port) + toml_table("[store.keys]", store), held)
        sidecar.ready = lambda: "serves with" in sidecar.log()
        with sidecar:
            # A reload runs the same code as applying a rollout's first config version.
            assert sidecar.reload()[0] == 200
            assert b"stores" in sidecar.admin("/ready").body
            assert sidecar.json("/server_info")["connections"] == 0
            redis.signal(signal.SIGCONT)
            assert client.response().status == 200
            client.close()


def test_sockets_are_matched_by_address_and_survive_reloads(tmp_path):
    def get_over_unix():
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(path)
            client.sendall(request_bytes(last=True))
            return Wire(client).response().body

    path, own_port = str(tmp_path / "in"), free_port()
    with held_dual_stack_port() as public, held_port() as admin, \
            socket.create_server(path, family=socket.AF_UNIX) as local:
        def listeners(*names):
            addresses = {"inbound": f"0.0.0.0:{public.getsockname()[1]}", "own": f"127.0.0.1:{own_port}",
                         "local": f"unix:{path}", "renamed": f"unix:{path}"}
            return "".join(toml_table("[[listener]]", {"name": name, "listen": addresses[name]})
                           + route(name, listener=name, respond={"body": name}) for name in names)

        inode = os.stat(path).st_ino
        sidecar = Activated("", public, admin, local, workers=2,
                            listeners=listeners("local", "own", "inbound"))
        sidecar.admin_port = admin.getsockname()[1]
        with sidecar:
            assert (sidecar.get().body, sidecar.get(port=own_port).body) == (b"inbound", b"own")
            assert get_over_unix() == b"local" and "without being served" not in sidecar.log()
            sidecar.listeners = listeners("renamed")
            assert sidecar.reload()[0] == 200
            sidecar.wait_for_log(f"inherited socket [::]:{sidecar.port}, so its clients wait")
            wait_until(lambda: get_over_unix() == b"renamed")
            sidecar.listeners = listeners("renamed", "inbound")
            assert sidecar.reload()[0] == 200
            assert sidecar.get().body == b"inbound"
            drain = subprocess.Popen([sidecar.program, "drain", "--wait", "10m", "--timeout", "1m",
                                      "--admin", f"127.0.0.1:{sidecar.admin_port}"])
            sidecar.wait_for_exit()
            sidecar.start()
            # the drain command ends, even though the next process already responds
            assert drain.wait(DEADLINE) == 0
            assert (sidecar.get().body, get_over_unix()) == (b"inbound", b"renamed")
        assert os.stat(path).st_ino == inode


def test_unusable_sockets_stop_the_start():
    with socket.socket(type=socket.SOCK_DGRAM) as datagrams:
        datagrams.bind(("127.0.0.1", free_port()))
        result = Activated(route(respond={}), datagrams).failed_start()
        assert result.returncode == 1 and "descriptor 3 is not a listening" in result.stderr, result
    with held_dual_stack_port() as both:
        port = both.getsockname()[1]
        result = Activated(route(respond={}), both, listeners=listener(port, host="0.0.0.0")
                           + listener(port, "six", "[::]")).failed_start()
        assert result.returncode == 1 and "BindIPv6Only" in result.stderr, result
        result = Activated(route(respond={}), both, listeners=listener(port)).failed_start()
        assert f"socket [::]:{port} has this port: use `--listen :{port}`" in result.stderr, result


@pytest.mark.parametrize("abstract", [False, True])
def test_ready_and_stopping_are_reported_and_sockets_of_an_ancestor_are_ignored(tmp_path, abstract):
    name = f"@outrider-notify-{free_port()}" if abstract else str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("\0" + name[1:] if abstract else name)
        manager.settimeout(DEADLINE)
        sidecar = Sidecar(route(respond={}),
                          environment={"NOTIFY_SOCKET": name, "LISTEN_PID": "1", "LISTEN_FDS": "1"})
        sidecar.ready = lambda: manager.recv(100) == b"READY=1"
        with sidecar:
            assert sidecar.get().status == 200
        assert manager.recv(100) == b"STOPPING=1"
