"""The clients of bench/features. Each function returns a load, which measures one running proxy once."""

import contextlib
import json
import os
import re
import socket
import ssl
import subprocess
import time
from collections.abc import Callable

from harness.feature_lab import Failed, Lab, Running, grpc_message, output_of
from harness.feature_proxies import Wire
from harness.processes import Child, memory_kib, read_line

Load = Callable[[Lab, Running], float]
# The load generator replaces this with a new idempotency key.
KEY = "00000000-0000-4000-8000-000000000000"
CIPHER = "TLS_AES_128_GCM_SHA256"


def send(lab: Lab, proxy: Running, *options: object) -> float:
    """Runs the HTTP/1.1 load generator, and returns the proxy's CPU microseconds per request."""
    for log in lab.run.glob("*.access.log"):
        os.truncate(log, 0)
    result = json.loads(output_of(lab.build / "bench/outrider-bench-load", "--port", proxy.port, "--pids",
                                  ",".join(map(str, proxy.child.pids())), *options))
    if result["errors"] or result["non_200"] or not result["requests"]:
        raise Failed(f"requests failed: {result}")
    return float(result["cpu_us"])


def request_count(lab: Lab, size: int) -> int:
    """Returns about as many requests of this size as one core serves in the time of a run."""
    return max(16, int(lab.seconds * 30_000 / (1 + size / 20_000)))


def http1(path: str, *options: object, size: int = 0, body: str = "", clients: int = 0,
          slowness: int = 1) -> Load:
    """`size` is that of a large response. RUN in the path becomes a number that no other run has.

    `slowness` divides the number of requests."""
    def load(lab: Lab, proxy: Running) -> float:
        file = ["--body-file", lab.file(body, ".json" if body.startswith("{") else "")] if body else []
        moved = size + len(body)
        return send(lab, proxy, "--path", path.replace("RUN", str(time.monotonic_ns())), *file, *options,
                    "--connections", clients or (32 if moved < 500_000 else 4),
                    "--requests", max(64 * bool(clients), request_count(lab, moved) // slowness))
    return load


def hold_idle_clients(lab: Lab, proxy: Running, count: int) -> None:
    child = Child([lab.build / "bench/outrider-bench-load", "--port", str(proxy.port), "--idle", "--path",
                   "/1024", "--connections", str(count)], lab.load_core, stdin=subprocess.PIPE,
                  stdout=subprocess.PIPE)
    lab.stack.callback(child.stop)
    if not read_line(child.process.stdout, 60).startswith("READY"):
        raise Failed("the idle clients could not connect")


def h2load(wire: Wire, size: int, headers: tuple[str, ...] = (), alone: bool = False) -> Load:
    """16 connections, with 8 streams each if they use HTTP/2. With `alone`, one request at a time."""
    def load(lab: Lab, proxy: Running) -> float:
        count = max(128, request_count(lab, size + 10 * sum(map(len, headers))) // (5 if alone else 1))
        options: list[object] = ["-m", 1 if alone else 8] if wire.http2 else ["--h1"]
        options += ["-c", 1 if alone else 16]
        if wire.service == "grpc":
            options += ["-d", lab.file(grpc_message(size)), "-H", "content-type: application/grpc",
                        "-H", "te: trailers"]
        options += [word for header in headers for word in ("-H", header)]

        def work() -> int:
            text = output_of("h2load", "-n", count, "-N", 20, f"--tls13-ciphers={CIPHER}", *options,
                             f"{'https' if wire.tls else 'http'}://127.0.0.1:{proxy.port}/{size}")
            if f"status codes: {count} 2xx" not in text or f"({count * size}) data" not in text:
                raise Failed(" ".join(re.findall(r"^(?:requests|status codes): .*", text, re.M)))
            return count
        return proxy.cpu_us(work)
    return load


def streams(wire: Wire) -> Load:
    """Eight responses at a time bring many messages of 100 bytes. The figure is for one message."""
    def load(lab: Lab, proxy: Running) -> float:
        messages = max(50, int(lab.seconds * 4000))
        options: list[object] = ["--h1", "-c", 8]
        if wire.http2:
            options = ["-c", 2, "-m", 4, "-d", lab.file(grpc_message(100)), "-H", "te: trailers",
                       "-H", "content-type: application/grpc"]

        def work() -> int:
            text = output_of("h2load", "-n", 8, "-N", 20, *options,
                             f"http://127.0.0.1:{proxy.port}/{messages}")
            if f"({8 * messages * 100}) data" not in text:
                raise Failed(" ".join(re.findall(r"^(?:requests|traffic): .*", text, re.M)))
            return 8 * messages
        return proxy.cpu_us(work)
    return load


def websocket(lab: Lab, proxy: Running) -> float:
    """One client sends a message of 200 bytes, and waits for its echo."""
    message = b"\x82\xfe\x00\xc0" + bytes(196)
    with socket.create_connection(("127.0.0.1", proxy.port), 10) as sock:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        sock.sendall(b"GET /0 HTTP/1.1\r\nHost: bench\r\nConnection: upgrade\r\nUpgrade: websocket\r\n"
                     b"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n")
        if b" 101 " not in sock.recv(4096):
            raise Failed("the upgrade failed")

        def work() -> int:
            count = request_count(lab, 0) // 4
            for _ in range(count):
                sock.sendall(message)
                if sock.recv(len(message)) != message:
                    raise Failed("a message was not echoed")
            return count
        return proxy.cpu_us(work)


def client_context(wire: Wire, version: ssl.TLSVersion) -> ssl.SSLContext | None:
    if not wire.tls:
        return None
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode, context.maximum_version = False, ssl.CERT_NONE, version
    # A system may prefer P-384, which costs ten times as much. Debian 12's Python cannot select X25519 by
    # name, but its OpenSSL uses that curve by default.
    with contextlib.suppress(ssl.SSLError):
        context.set_ecdh_curve("X25519")
    context.set_alpn_protocols(["h2" if wire.http2 else "http/1.1"])
    return context


def get_over_http2(sock: socket.socket, tls: bool) -> None:
    def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
        return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload

    data, headers, settings = 0, 1, 4
    get = b"\x82" + (b"\x87" if tls else b"\x86") + b"\x04\x04/100\x01\x05bench"
    sock.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + frame(settings, 0, 0) + frame(headers, 5, 1, get))
    with sock.makefile("rb") as frames:
        while head := frames.read(9):
            frames.read(int.from_bytes(head[:3], "big"))
            if head[3] == settings and not head[4] & 1:
                sock.sendall(frame(settings, 1, 0))
            if head[3] == data and head[4] & 1:
                return
    raise Failed("the connection ended before its response")


def connect(proxy: Running, wire: Wire, context: ssl.SSLContext | None,
            session: ssl.SSLSession | None = None) -> socket.socket:
    """Returns a connection that has completed one request."""
    sock = socket.create_connection(("127.0.0.1", proxy.port), 10)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if context:
        sock = context.wrap_socket(sock, session=session)
    if wire.http2:
        get_over_http2(sock, context is not None)
        return sock
    sock.sendall(b"GET /0 HTTP/1.1\r\nHost: bench\r\n\r\n")
    if b" 200 " not in sock.recv(4096):
        raise Failed("a request on a new connection failed")
    return sock


def connections(wire: Wire, version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3) -> Load:
    """One client opens a new connection for each request. With `wire.resumes`, it offers its last session."""
    def load(lab: Lab, proxy: Running) -> float:
        context = client_context(wire, version)

        def work() -> int:
            count, session, end = 0, None, time.monotonic() + lab.seconds
            while time.monotonic() < end:
                with connect(proxy, wire, context, session) as sock:
                    if wire.resumes and isinstance(sock, ssl.SSLSocket):
                        session = sock.session
                count += 1
            return count
        return proxy.cpu_us(work)
    return load


def idle_connections(wire: Wire, count: int = 150, idle_seconds: float = 0) -> Load:
    """Returns the KiB that each further connection adds. The connections stay open until the row ends."""
    def load(lab: Lab, proxy: Running) -> float:
        context = client_context(wire, ssl.TLSVersion.TLSv1_3)
        before = memory_kib(proxy.child.pids())[0]
        for _ in range(count):
            lab.stack.enter_context(connect(proxy, wire, context))
        time.sleep(idle_seconds)
        return float(memory_kib(proxy.child.pids())[0] - before) / count
    return load


def resident_mib(_: Lab, proxy: Running) -> float:
    return float(memory_kib(proxy.child.pids())[0]) / 1024
