"""Connections to nearby peers get fixed receive buffers, so a sidecar can hold as many transfers as
limits.md says."""
import contextlib
import http.client
import os
import re
import shutil
import signal
import socket
import struct
import subprocess
import sys

import pytest

from harness import clock
from harness.built import SOURCE
from harness.clock import DEADLINE
from harness.faults import links
from harness.monitoring.exposition import scrape
from harness.protocols import pki
from harness.protocols.frames import FrameClient
from harness.sidecar import Sidecar, app, cluster, is_closed, listener, request_bytes, route, wait_until
from harness.traffic import overload
from harness.traffic.resilience import Gate
from harness.traffic.resources import MIB, memory_limit, raise_open_files
from harness.traffic.turns import in_one_turn
from harness.upstream import ScriptedUpstream

pytestmark = [pytest.mark.needs("ss"), pytest.mark.realtime]

CLIENT_BUFFER, UPSTREAM_BUFFER, SMALL_BUFFER = 128 * 1024, 192 * 1024, 32 * 1024  # twice SO_RCVBUF


def buffers_of(sockets):
    return [int(size) for size in re.findall(rb"\brb(\d+)", subprocess.check_output(
        ["ss", "-tmnH", "state", "established", sockets]))]


def peer_buffer(sock):
    """Returns the buffer size at the other end. Both ports are needed, because connections to different
    servers can share an ephemeral port."""
    (size,) = buffers_of(f"sport = {sock.getpeername()[1]} and dport = {sock.getsockname()[1]}")
    return size


def buffers_after_transfer(place=lambda node: None, addresses=("127.0.0.1", "127.0.0.1"), size=4 * MIB):
    """Returns the sizes of the sidecar's receive buffers for a client and for an upstream.

    `place` moves this thread to node 1, which has the sidecar, or to node 2, which has its peers.
    """
    body = bytes(size)
    with contextlib.ExitStack() as stack:
        place(2)
        upstream = stack.enter_context(
            ScriptedUpstream(lambda exchange: exchange.reply(body=exchange.read_body()), host=addresses[1]))
        place(1)
        sidecar = stack.enter_context(Sidecar(
            route(cluster="app", timeout="10m") + cluster("app", f"{addresses[1]}:{upstream.port}"),
            listeners=lambda one: listener(one.port, host=addresses[0])))
        place(2)
        client = stack.enter_context(
            contextlib.closing(http.client.HTTPConnection(addresses[0], sidecar.port, DEADLINE)))
        client.request("POST", "/", body)
        assert client.getresponse().read() == body
        place(1)
        return [buffers_of(which)[0] for which in (f"sport = {sidecar.port}", f"dport = {upstream.port}")]


def test_the_buffers_of_near_peers_are_fixed():
    assert buffers_after_transfer(size=250_000) == [CLIENT_BUFFER, UPSTREAM_BUFFER]


def test_a_large_body_borrows_larger_buffers():
    require_narrow_windows()
    # On a busy machine, a handshake can take so long that its peer counts as distant.
    wait_until(lambda: min(buffers_after_transfer()) >= 2 * MIB, what="a loan on both sides")


def send_window(sock):
    """Returns how many bytes the peer lets this socket send in one round trip (tcpi_snd_wnd)."""
    offset = 228
    return struct.unpack_from("I", sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 256), offset)[0]


def test_a_nearby_upload_may_send_70_kb_per_round_trip():
    if tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) < (6, 6):
        pytest.skip("before Linux 6.6, the window is always half of the receive buffer")
    pieces, piece, windows = 64, bytes(64 * 1024), []
    with ScriptedUpstream(lambda exchange: exchange.reply(body=exchange.read_body()[:1])) as upstream, \
            Sidecar(route(cluster="app", timeout="10m") + cluster("app", upstream.port)) as sidecar, \
            sidecar.client() as client:
        client.send(request_bytes(method="POST", fields=[("Content-Length", pieces * len(piece))]))
        for _ in range(pieces):
            client.send(piece)
            windows.append(send_window(client.sock))
        assert client.response().status == 200
        assert max(*windows, send_window(client.sock)) >= 70_000


@contextlib.contextmanager
def after_burst(**keys):
    """Yields 40 clients that had requests in flight together, and a function that lists upstream buffers.

    Large buffers may take an eighth of the sidecar's budget, which is enough for only 32 of the 40
    connections.
    """
    def buffers():
        return sorted(buffers_of(f"dport = {upstream.port}"))

    with ScriptedUpstream(gate := Gate()) as upstream:
        text = route(cluster="app", timeout="10m") + cluster("app", upstream.port, idle_timeout="10m", **keys)
        sidecar = Sidecar(text, workers=1)
        sidecar.prefix = memory_limit(sidecar.directory, 64)
        with sidecar, contextlib.ExitStack() as stack:
            clients = [stack.enter_context(sidecar.client()) for _ in range(40)]
            for count, client in enumerate(clients, 1):
                client.send(request_bytes())
                wait_until(lambda: gate.waiting == count)
            assert buffers() == 8 * [SMALL_BUFFER] + 32 * [UPSTREAM_BUFFER]
            gate.open()
            assert {client.response().status for client in clients} == {200}
            yield clients, buffers


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("keys", [{}, {"reuse": "always"}], ids=["own", "shared"])
def test_small_buffers_stay_while_idle_connections_hold_the_large_ones(keys):
    with after_burst(**keys) as (clients, buffers):
        assert {client.request(request_bytes()).status for client in clients} == {200}
        assert buffers() == 8 * [SMALL_BUFFER] + 32 * [UPSTREAM_BUFFER]


@pytest.mark.needs("namespaces")
def test_a_small_buffer_is_replaced_when_a_large_one_has_closed():
    with after_burst() as (clients, buffers):
        for client in clients[:5]:
            client.close()
        wait_until(lambda: len(buffers()) == 35)
        assert {client.request(request_bytes()).status for client in clients[5:]} == {200}
        assert buffers() == 3 * [SMALL_BUFFER] + 32 * [UPSTREAM_BUFFER]


@pytest.mark.needs("namespaces")
def test_connections_that_were_never_busy_together_share_the_limit_of_large_buffers():
    with app() as upstream, contextlib.ExitStack() as stack:
        sidecar = Sidecar(route(cluster="app") + cluster("app", upstream.port, idle_timeout="10m"))
        sidecar.prefix = memory_limit(sidecar.directory, 64)
        stack.enter_context(sidecar)
        for _ in range(40):
            assert stack.enter_context(sidecar.client()).request(request_bytes()).status == 200
        assert sorted(buffers_of(f"dport = {upstream.port}")) == 8 * [SMALL_BUFFER] + 32 * [UPSTREAM_BUFFER]
        assert len(upstream.connections) == 40


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("keeps_connection", [True, False])
def test_a_download_takes_the_large_buffer_of_one_idle_connection(keeps_connection):
    def download():
        sizes.clear()
        with contextlib.nullcontext(busy) if keeps_connection else sidecar.client() as client:
            assert len(client.request(request_bytes("/file")).body) == 200_000
        return sizes[0]

    def script(exchange):
        if exchange.request.target == b"/file":
            sizes.append(peer_buffer(exchange.connection.sock))
        exchange.reply(body=bytes(200_000 if exchange.request.target == b"/file" else 2))

    sizes = []
    with app(script=script) as upstream, contextlib.ExitStack() as stack:
        sidecar = Sidecar(route(cluster="app") + cluster("app", upstream.port, idle_timeout="10m"))
        sidecar.prefix = memory_limit(sidecar.directory, 64)
        stack.enter_context(sidecar)
        *idle, busy = [stack.enter_context(sidecar.client()) for _ in range(41)]
        assert {client.request(request_bytes()).status for client in idle} == {200}
        assert download() == SMALL_BUFFER
        wait_until(lambda: download() == UPSTREAM_BUFFER)
        assert buffers_of(f"dport = {upstream.port}").count(UPSTREAM_BUFFER) <= 32
        assert sum(one.closed_by_proxy.is_set() for one in upstream.connections[:40]) == 1
        assert {client.request(request_bytes()).status for client in idle} == {200}


@pytest.mark.needs("namespaces")
def test_a_connection_with_a_small_buffer_borrows_a_large_one_for_its_first_download():
    def script(exchange):
        exchange.reply(body=bytes(4 * MIB if exchange.request.target == b"/file" else 2))

    require_narrow_windows()
    with app(script=script) as upstream, contextlib.ExitStack() as stack:
        sidecar = Sidecar(route(cluster="app") + cluster("app", upstream.port, idle_timeout="10m"))
        sidecar.prefix = memory_limit(sidecar.directory, 64)
        stack.enter_context(sidecar)
        clients = [stack.enter_context(sidecar.client()) for _ in range(40)]
        assert {client.request(request_bytes()).status for client in clients} == {200}
        for client in clients[-3:]:
            assert len(client.request(request_bytes("/file")).body) == 4 * MIB
        lent = [size for size in buffers_of(f"dport = {upstream.port}") if size > UPSTREAM_BUFFER]
        assert lent and sum(lent) <= 48 * MIB / 8, "an eighth of the budget"
        assert send_window(upstream.connections[-3].sock) > 65535, "the handshake has not limited the window"
        assert len(upstream.connections) == 40


def require_narrow_windows():
    if tuple(map(int, re.findall(r"\d+", os.uname().release)[:2])) < (5, 14):
        pytest.skip("before Linux 5.14, a listening socket cannot narrow the first window")
    raise_open_files()


@pytest.mark.needs("namespaces")
@pytest.mark.unsanitized
def test_6000_unfinished_requests_fit_beside_a_full_store_even_if_the_sidecar_gets_no_cpu():
    require_narrow_windows()
    unfinished = (request_bytes(fields=[("Cookie", "a" * 31_000)])[:-1],
                  request_bytes(method="POST", body=bytes(31_000))[:-1])
    with app(script=lambda exchange: exchange.reply(body=bytes(200_000))) as upstream, \
            contextlib.ExitStack() as stack:
        sidecar = Sidecar(route(cluster="app", idempotency={"store": "keys"}) + cluster("app", upstream.port)
                          + '[store.keys]\nkind = "memory"\n', inbound={"header_timeout": "10m"})
        sidecar.prefix = memory_limit(sidecar.directory, 256)
        stack.enter_context(sidecar)
        overload.fill_store(sidecar)
        crowd = []
        for _ in range(60):
            crowd += [stack.enter_context(sidecar.client()) for _ in range(100)]
            assert crowd[-1].request(request_bytes(method="HEAD")).status == 200
        with in_one_turn(sidecar):
            for number, client in enumerate(crowd):
                client.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65536)
                client.send(unfinished[number % 2])
            assert 128 * MIB < overload.memory_of(sidecar, upstream) < 256 * MIB
            for client in crowd:
                client.reset()


@pytest.mark.needs("namespaces")
def test_beyond_1024_connections_a_client_can_send_little_until_the_sidecar_reads():
    """The sidecar is frozen during the flood, as if it had no CPU time to evict anyone."""
    require_narrow_windows()
    body = bytes(range(256)) * 4096
    with app() as upstream, contextlib.ExitStack() as stack:
        sidecar = Sidecar(route(cluster="app", timeout="10m") + cluster("app", upstream.port),
                          inbound={"header_timeout": "10m"})
        sidecar.prefix = memory_limit(sidecar.directory, 256)
        stack.enter_context(sidecar)
        with contextlib.ExitStack() as crowd:
            early = [crowd.enter_context(sidecar.client()) for _ in range(1024)]
            assert early[-1].request(request_bytes()).status == 200
            uploader, *late = [crowd.enter_context(sidecar.client()) for _ in range(101)]
            assert late[-1].request(request_bytes()).status == 200
            with in_one_turn(sidecar):
                before = overload.memory_of(sidecar, upstream)
                for client in late:
                    client.sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 65536)
                    client.send(request_bytes(fields=[("Cookie", "a" * 31_000)]))
                assert overload.memory_of(sidecar, upstream) - before < len(late) * 16_000
            assert {client.response().status for client in late} == {200}
            wait_until(lambda: uploader.request(request_bytes(method="POST", body=body)).body == body
                       and peer_buffer(uploader.sock) >= CLIENT_BUFFER, what="the window of an idle client")
            assert not any(is_closed(client.sock) for client in early[:10])

            front_proxy = crowd.enter_context(FrameClient(sidecar.port))
            assert send_window(front_proxy.sock) < 14_000

            def widens():
                stream = front_proxy.request("/", "POST", end=False)
                front_proxy.upload(stream, body)
                assert front_proxy.response(stream).status == 200
                return peer_buffer(front_proxy.sock) >= CLIENT_BUFFER

            wait_until(widens, what="the window of another idle client")

        def first_window():
            with sidecar.client() as client:
                return send_window(client.sock)

        wait_until(lambda: first_window() > 30_000, what="the usual window after the crowd has left")


@pytest.mark.needs("namespaces")
def test_a_wide_window_passes_from_the_longest_idle_client_to_one_that_needs_it():
    require_narrow_windows()
    large = request_bytes(fields=[("Cookie", "a" * 8000)])
    with app() as upstream, contextlib.ExitStack() as stack:
        sidecar = Sidecar(route(cluster="app") + cluster("app", upstream.port, reuse="always"), workers=1,
                          inbound={"header_timeout": "10m"})
        sidecar.prefix = memory_limit(sidecar.directory, 256)
        stack.enter_context(sidecar)
        used, idle, *others = [stack.enter_context(sidecar.client()) for _ in range(924)]
        assert others[-1].request(request_bytes()).status == 200
        for _ in range(100):  # these keep their windows when they switch to HTTP/2
            stack.enter_context(FrameClient(sidecar.port))
        late = [stack.enter_context(sidecar.client()) for _ in range(50)]
        for client in late:
            wait_until(lambda: used.request(large).status == client.request(large).status == 200
                       and peer_buffer(client.sock) > 8192)
        assert peer_buffer(used.sock) >= CLIENT_BUFFER and peer_buffer(idle.sock) == 8192
        assert sum(size > 8192 for size in buffers_of(f"sport = {sidecar.port}")) == 1024
        assert idle.request(request_bytes(method="POST", body=bytes(MIB))).status == 200


@pytest.mark.needs("namespaces")
def test_the_buffers_of_distant_peers_grow():
    try:
        links.check_available()
    except links.Unavailable as reason:
        pytest.skip(str(reason))
    subprocess.run([sys.executable, __file__], check=True, timeout=2 * DEADLINE)


def transfer_over_a_long_link():
    links.enter()
    with contextlib.closing(links.Network(2)) as network:
        network.degrade(loss=0, delay=0.025)
        client, upstream = buffers_after_transfer(
            lambda node: links.libc_call("setns", network.ports[node].namespace, links.CLONE_NEWNET),
            (links.address(1), links.address(2)))
    assert client > CLIENT_BUFFER and upstream > UPSTREAM_BUFFER, (client, upstream)


def test_the_memory_measurement_counts_a_socket_only_once_it_is_accepted():
    """The overload soak relies on this. The sidecar is frozen, so all input stays in its sockets."""
    with app() as upstream, Sidecar(route(respond={"body": "ok"})) as sidecar, \
            contextlib.ExitStack() as stack:
        def growth_from_input(clients):
            before = overload.memory_of(sidecar, upstream)
            for client in clients:
                client.send(bytes(30_000))
            return overload.memory_of(sidecar, upstream) - before

        accepted = [stack.enter_context(sidecar.client()) for _ in range(50)]
        assert accepted[-1].request(request_bytes()).status == 200
        sidecar.signal(signal.SIGSTOP)
        stack.callback(sidecar.signal, signal.SIGCONT)
        os.waitid(os.P_PID, sidecar.child.pid, os.WSTOPPED | os.WNOWAIT)
        assert growth_from_input(accepted) > MIB
        assert growth_from_input([stack.enter_context(sidecar.client()) for _ in range(50)]) < MIB / 4


TRANSFERS = {
    "downloads": request_bytes("/file"),
    "uploads": request_bytes("/pay?rate=1", method="POST", fields=[("Content-Length", 1 << 30)]),
    "WebSockets": request_bytes(fields=[("Connection", "Upgrade"), ("Upgrade", "websocket")]),
    "event streams": request_bytes("/events"),
}


@pytest.mark.nightly
@pytest.mark.unsanitized
@pytest.mark.needs("node", "namespaces")
@pytest.mark.parametrize("column, limit, tls", [(2, 256, False), (3, 256, True), (4, 1024, False),
                                                (5, 1024, True)])
@pytest.mark.parametrize("kind", TRANSFERS)
def test_memory_limit_holds_the_documented_load(kind, column, limit, tls, report):
    page = (SOURCE / "docs/limits.md").read_text()
    count = int(re.search(rf"^\| {kind}.*", page, re.M)[0].split("|")[column].replace(",", ""))
    context = pki.client_context(alpn=["http/1.1"])
    with contextlib.ExitStack() as stack:
        shop = overload.OverloadShop()
        stack.callback(shutil.rmtree, shop.directory)
        stack.callback(shop.start().kill)
        sidecar = stack.enter_context(overload.limited_sidecar(shop, tls, limit))
        for _ in range(count):
            one = stack.enter_context(socket.create_connection(("127.0.0.1", sidecar.port), DEADLINE))
            one.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            if tls:
                one = stack.enter_context(context.wrap_socket(one, server_hostname="localhost"))
            one.sendall(TRANSFERS[kind])
            if kind == "uploads":
                one.settimeout(0.02)
                with pytest.raises(TimeoutError):
                    one.sendall(bytes(64 * MIB))
            else:
                assert one.recv(12) in (b"HTTP/1.1 200", b"HTTP/1.1 101")
        clock.sleep(2)
        metrics, memory = scrape(sidecar), overload.memory_of(sidecar, shop)
        counted = metrics.value("outrider_memory_budget_used_bytes")
        report.append(f"{count} {kind}, TLS {tls}: {memory // MIB} MiB, {counted / MIB:.0f} counted")
        assert metrics.value("outrider_memory_budget_sockets") == count
        assert counted < metrics.value("outrider_memory_budget_max_bytes") * 3 / 4
        assert memory < limit * MIB


if __name__ == "__main__":
    transfer_over_a_long_link()
