"""Slow clients and legitimate bursts that compete with small payments, for bench/overload and the soak test
of the memory budget."""
import collections
import concurrent.futures
import contextlib
import dataclasses
import json
import pathlib
import re
import socket
import subprocess
import threading

import hpack

from harness import Process, accepts, clock, free_port, toml_table
from harness.protocols import frames as f, pki
from harness.sidecar import cluster, request_bytes, route
from harness.traffic.resources import memory_limit

HERE = pathlib.Path(__file__).parent
LOOPBACK = "127.0.0.1"
LIMIT_MIB = 256  # as `outrider inject` sets it
RESULT_SECONDS = 150
MEMORY_STORE = {"kind": "memory"}  # the hardest case, once the store is full
TLS_CONNECTIONS_MAX = 1000  # more handshakes would take minutes on a slow machine


class OverloadShop(Process):
    name = "shop"

    def __init__(self, http2=False, host=LOOPBACK):
        super().__init__()
        self.http2, self.host, self.port = http2, host, free_port()

    def command(self):
        protocol = "http2" if self.http2 else "http"
        return ["node", HERE / "overload_shop.js", self.host, str(self.port), protocol]

    def ready(self):
        return accepts(self.port)


def routes_to(shop, store=MEMORY_STORE):
    """Returns routes with default settings: one with batching on /rows, and one with idempotency keys for
    everything else."""
    batch = {"format": "lines", "queries": [f"table={number}" for number in range(8)]}
    return (route("rows", match={"path": "/rows"}, cluster="app", batch=batch)
            + route(cluster="app", idempotency={"store": "keys"})
            + cluster("app", shop.port, protocol="http2" if shop.http2 else "http1")
            + toml_table("[store.keys]", store))


def limited_sidecar(shop, tls=False, limit=LIMIT_MIB, store=MEMORY_STORE):
    """Returns a sidecar that sees a memory limit. The kernel does not enforce the limit."""
    sidecar = pki.TlsSidecar(routes_to(shop, store), tls="public" if tls else "off", workers=0)
    sidecar.prefix = memory_limit(sidecar.directory, limit)
    return sidecar


def memory_of(proxy, shop):
    """Returns the bytes that count against the proxy's memory limit and that the kernel cannot reclaim.

    Mapped files are left out, because the kernel drops their pages instead of killing the process.
    """
    sockets = subprocess.check_output(["ss", "-tmneHO", f"sport = {proxy.port} or dport = {shop.port}"],
                                      text=True)
    charged = "\n".join(line for line in sockets.splitlines() if not awaits_accept(line))
    status = pathlib.Path(f"/proc/{proxy.child.pid}/status").read_text()
    return (sum(map(int, re.findall(r"Rss(?:Anon|Shmem):\s*(\d+)", status))) * 1024
            + sum(map(int, re.findall(r"[(,][rfw](\d+)", charged))))


def awaits_accept(socket_line):
    """Returns whether a line of `ss -e` shows a socket in the accept queue. Such a socket has no inode, and
    its memory is not charged to any cgroup yet.

    A socket that the proxy has closed has no inode either, but is still charged. The state tells the two
    apart.
    """
    return socket_line.startswith(("ESTAB", "CLOSE-WAIT")) and " ino:0 " in socket_line


@contextlib.contextmanager
def memory_samples(proxy, shop):
    """Yields a list to which about five results of memory_of() are appended per second."""
    samples, over = [], threading.Event()

    def sample():
        while not over.wait(0.2):
            samples.append(memory_of(proxy, shop))

    thread = threading.Thread(target=sample)
    thread.start()
    try:
        yield samples
    finally:
        over.set()
        thread.join()


@dataclasses.dataclass
class Clients:
    """Each public method is one kind of client. The legitimate ones return a Counter of their outcomes."""

    port: int
    http2: bool = False
    tls: bool = False
    replays: bool = True  # False for a proxy that does not support idempotency keys
    host: str = LOOPBACK

    @contextlib.contextmanager
    def _node(self, role, **options):
        outcomes = collections.Counter()
        options = json.dumps({**dataclasses.asdict(self), "role": role, **options})
        with subprocess.Popen(["node", HERE / "overload_clients.js", options], stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE) as node:
            try:
                yield outcomes
                outcomes.update(json.loads(node.communicate(timeout=RESULT_SECONDS)[0]))
            finally:
                node.kill()

    def customers(self):
        """Returns a context manager that sends payments. The Counter that it yields is filled in when the
        block ends."""
        return self._node("customers", keyed=True)

    def _run(self, role, **options):
        with self._node(role, **options) as outcomes:
            pass
        return outcomes

    def burst(self, **options):
        return self._run("burst", **options)

    def downloads(self, count, rate):
        return self._run("downloads", count=count, rate=rate)

    def arrivals(self, **options):
        return self._run("arrivals", replays=False, **options)

    def slow_uploads(self, count, seconds):
        self._run("uploads", count=count, seconds=seconds)

    def _hold(self, connections, pieces, seconds, pause=0):
        """Opens the connections, sends the pieces on each of them within `seconds`, and reads nothing.

        A piece may be a function of the connection's number. `pause` seconds pass after every 50 connections.
        """
        context = pki.client_context(alpn=["h2" if self.http2 else "http/1.1"])

        def connect(_):
            one = stack.enter_context(socket.socket())
            one.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 20 if self.http2 else 4096)
            one.settimeout(2)
            with contextlib.suppress(OSError):
                one.connect((self.host, self.port))
                if self.tls:
                    one = stack.enter_context(context.wrap_socket(one, server_hostname="localhost"))
                if self.http2:
                    one.sendall(f.PREFACE + f.setting(f.INITIAL_WINDOW_SIZE, 0))
            return one

        with contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor(3) as threads:
            count = min(connections, TLS_CONNECTIONS_MAX) if self.tls else connections
            held = list(threads.map(connect, range(count)))
            for piece in pieces:
                for number, one in enumerate(held):
                    with contextlib.suppress(OSError):
                        one.sendall(piece(number) if callable(piece) else piece)
                    if pause and number % 50 == 0:
                        clock.sleep(pause)
                clock.sleep(seconds / len(pieces))

    def unread_pages(self, count, seconds, key=None):
        """Requests a 200 KB page `count` times, and never reads it. Each HTTP/2 connection sends three waves
        of about a thousand requests."""
        fields = [("idempotency-key", key)] if key else []
        if not self.http2:
            self._hold(count, [request_bytes("/page", fields=fields, method="POST", body=b"")], seconds)
            return
        head = f.block(f.head("/page", "POST", fields))
        waves = [b"".join(f.headers(2000 * wave + stream, head, True) for stream in range(1, 1998, 2))
                 for wave in range(3)]
        self._hold(max(1, count // 1000), waves, seconds)

    def unfinished_heads(self, count, seconds):
        head = b"GET / HTTP/1.1\r\nHost: shop\r\nCookie: " + b"a" * 31_000
        if self.http2:
            head = f.headers(1, f.block(f.head("/", "GET", [("cookie", "a" * 16_000)])), True)[:-1]
        self._hold(count, [head], seconds)

    def input_behind_streams(self, count, seconds):
        """Opens event streams over HTTP/1.1, and pipelines 200 KB of a further request behind each."""
        behind = request_bytes("/pay", method="POST", body=bytes(1 << 20))[:200_000]
        self._hold(count, [request_bytes("/events"), behind], seconds, pause=0.05)

    def keyed_heads(self, count, seconds):
        """Sends complete request headers with a key and 31 KB of cookies, and no bodies."""
        fields = [("idempotency-key", "k"), ("content-length", "100"), *[("cookie", "a=" + "x" * 3800)] * 8]
        if not self.http2:
            self._hold(count, [request_bytes("/pay", fields=fields, method="POST")], seconds, pause=0.02)
            return
        # HPACK sends the cookie once, and then only its index.
        encoder = hpack.Encoder()
        start = f.block(f.head("/pay", "POST", fields[:2]))
        heads = (f.headers(stream, start + encoder.encode(fields[2:]), False) for stream in range(1, 200, 2))
        self._hold(count // 100, [b"".join(heads)], seconds)

    def stalled_writers(self, count, seconds):
        """Writes one row to each of eight tables over HTTP/1.1. Then sends `count` writes of 60 KB each,
        which stall the database."""
        def write(rows):
            return lambda number: request_bytes(f"/rows?table={number % 8}", method="POST", body=rows)

        self._hold(8, [write(b"row\n")], 0.5)
        self._hold(count, [write((b"x" * 2999 + b"\n") * 20)], seconds, pause=0.05)


def draw_event(rng, port, host=LOOPBACK):
    """Returns a function that runs a random kind of client for some seconds."""
    http1 = Clients(port, host=host)
    clients, seconds = Clients(port, host=host, http2=rng.random() < 0.5), rng.randint(1, 4)
    count = rng.randint(300, 2000)
    return rng.choice([
        lambda: clients.unread_pages(count, seconds, key=f"page-{count}"),
        lambda: clients.unread_pages(count // 2, seconds),
        lambda: clients.unfinished_heads(2 * count, seconds),
        lambda: clients.slow_uploads(count // 7, seconds),
        lambda: clients.keyed_heads(2 * count, seconds),
        lambda: clients.downloads(count // 50, rate=4_000_000),
        lambda: http1.input_behind_streams(count // 2, seconds),
        lambda: http1.stalled_writers(count, seconds),
        lambda: clients.burst(callers=3, each=count // 20, size=300_000, work=200, keyed=True),
    ])


def fill_store(sidecar, tls=False, limit=LIMIT_MIB):
    """Fills the key store with responses whose total size is somewhat more than half of the memory limit."""
    with pki.TlsClient(sidecar.port) if tls else sidecar.client() as client:
        for key in range(limit * 8 // 3):
            request = request_bytes("/page", fields=[("Idempotency-Key", key)], method="POST", body=b"")
            assert client.request(request).status == 200
