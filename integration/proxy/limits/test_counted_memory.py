"""For each layer that buffers, the memory budget counts what the allocator has actually allocated."""
import contextlib
import gzip
import json
import socket

import pytest

from harness import clock
from harness.built import BUILD
from harness.clock import DEADLINE
from harness.idempotency.keyed import post_bytes
from harness.monitoring.exposition import scrape
from harness.protocols import frames as f
from harness.sidecar import Sidecar, app, cluster, request_bytes, route

# These tests do not run under a sanitizer, which has its own allocator.
pytestmark = [pytest.mark.unsanitized, pytest.mark.slow]

COUNT = 30
TEXT = "x" * 30_000
ROWS = b"row\n" + b"x" * 60_000 + b"\n"
COOKIE = [("Cookie", "session=" + TEXT)]
GZIP = [("Content-Encoding", "gzip")]
KEYS = {"idempotency": {"store": "keys"}}
LINES = {"batch": {"format": "lines"}}
# A connection may run two requests at once only after its first response, so begin with a request that
# completes.
PIPELINE = post_bytes(body=b"proof\n") + request_bytes()


def application(exchange):
    """Completes only the response to "proof". The sidecar needs one successful request before it batches or
    pipelines."""
    body, target = exchange.read_body(), exchange.request.target
    if body == b"proof\n":
        exchange.reply(body=b"")
    elif target.startswith(b"/body"):
        exchange.send(b"HTTP/1.1 200 OK\r\nContent-Length: 60001\r\n\r\n" + bytes(60_000))
    elif target.startswith(b"/head"):
        exchange.send(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\nX-Note: " + TEXT.encode() + b"\r\n\r\n")


def measure(settings, request, leaves=False):
    """Returns the allocated and the counted bytes per request. `request` builds a request from a unique
    string."""
    with contextlib.ExitStack() as stack:
        listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        listener.settimeout(DEADLINE)
        body = (route(cluster="app", **settings) + '[store.keys]\nkind = "memory"\n'
                + cluster("app", stack.enter_context(app(script=application)).port))
        sidecar = stack.enter_context(Sidecar(body, drain={"timeout": "100ms"}, environment={
            "LD_PRELOAD": clock.preload(str(BUILD / "integration/heap_probe/libheap_probe.so")),
            "HEAP_PROBE": str(listener.getsockname()[1])}))
        probe = stack.enter_context(listener.accept()[0])
        if settings == LINES:
            assert sidecar.get("/pay", method="POST", body=b"proof\n").status == 200

        def usage_after(numbers):
            clients = [stack.enter_context(sidecar.client()) for _ in numbers]
            for number, client in zip(numbers, clients):
                client.send(request(str(number)))
            # The first step fires the timer that sends a request with a key. The second fires the timer that
            # notices that the kernel has freed the sent bytes.
            for _ in range(2):
                clock.advance(0.06)
            if leaves:
                for client in clients:
                    client.reset()
                clock.settle()
            counted = scrape(sidecar).value("outrider_memory_budget_used_bytes")
            probe.sendall(b"?")
            return int(probe.recv(100)), counted

        with clock.stopped():
            # The first requests also allocate buffers that all requests share.
            before, after = usage_after(range(5)), usage_after(range(5, 5 + COUNT))
        return [(late - early) / COUNT for early, late in zip(before, after)]


def post_json(**members):
    return post_bytes(body=json.dumps(members).encode(), fields=[("Content-Type", "application/json")])


def keyed_http2_head(key):
    fields = [("idempotency-key", key), ("cookie", "session=" + TEXT[:15_000])]
    return (f.PREFACE + f.setting(f.INITIAL_WINDOW_SIZE, 0)
            + f.headers(1, f.block(f.head("/pay", "POST", fields)), False))


SCENARIOS = {
    "unfinished head": ({}, lambda _: request_bytes(fields=COOKIE)[:-1]),
    "HTTP/2 head": (KEYS, keyed_http2_head),
    "pipelined input": ({}, lambda _: PIPELINE + post_bytes(body=ROWS)),
    "pipelined response": ({}, lambda _: PIPELINE + request_bytes("/body")),
    "pipelined response head": ({}, lambda _: PIPELINE + request_bytes("/head")),
    "trailers": ({}, lambda _: post_bytes(body=None, fields=[("Transfer-Encoding", "chunked")])
                 + b"0\r\nX-Note: " + TEXT.encode() + b"\r\n\r\n"),
    "copy for a retry": ({}, lambda _: request_bytes(method="PUT", body=ROWS)),
    "delay": ({"fault": {"delay": "10s"}}, lambda _: post_bytes(body=ROWS)),
    "buffer_body": ({"buffer_body": "1MiB"}, lambda _: post_bytes(body=ROWS)[:-1]),
    "key in the body": ({"idempotency": {"store": "keys", "key": ["json:/id"]}},
                        lambda key: post_json(id=key, note=TEXT)),
    "keyed head": (KEYS, lambda key: post_bytes(key, fields=COOKIE)[:-1]),
    "keyed body": (KEYS, lambda key: post_bytes(key, body=3 * ROWS)[:-1]),
    "duplicate": (KEYS, lambda _: post_bytes("same", body=ROWS)),
    "keyed response": (KEYS, lambda key: post_bytes(key, "/body")),
    "keyed response head": (KEYS, lambda key: post_bytes(key, "/head")),
    "queued lines": (LINES, lambda _: post_bytes(body=ROWS)),
    "queued gzip": (LINES, lambda _: post_bytes(body=gzip.compress(ROWS), fields=GZIP)),
    "queued JSON": ({"batch": {"format": "json-array"}}, lambda _: post_json(note=TEXT)),
    "batch in flight": (LINES, lambda table: post_bytes(target="/pay/" + table, body=ROWS)),
    "batch response": (LINES, lambda table: post_bytes(target="/body/" + table, body=b"row\n")),
}


def assert_counted(allocated, counted):
    assert allocated > 25_000, "the scenario buffers nothing"
    assert 0.85 * allocated < counted < 1.5 * allocated


@pytest.mark.parametrize("scenario", SCENARIOS)
def test_the_budget_follows_the_allocator(scenario):
    assert_counted(*measure(*SCENARIOS[scenario]))


def test_a_keyed_request_still_counts_after_its_client_has_left():
    assert_counted(*measure(KEYS, lambda key: post_bytes(key, fields=COOKIE), leaves=True))


@pytest.mark.parametrize("keys, fields", [
    ({}, [("Idempotency-Key", "k"), *COOKIE]),
    ({"scope": ["header:X-Tenant"]}, [("Idempotency-Key", "k"), *[("X-Tenant", TEXT[:600])] * 50]),
    ({"mode": "content", "cookies": ["session"]}, COOKIE)], ids=["cookie", "many-lines", "content"])
def test_a_request_keeps_no_copy_of_its_credentials(keys, fields):
    settings = {"match": {"path": "/pay"}, "idempotency": {"store": "keys", **keys}}
    allocated, _ = measure(settings, lambda _: post_bytes(fields=fields))
    assert len(TEXT) < allocated < 1.5 * len(TEXT)
