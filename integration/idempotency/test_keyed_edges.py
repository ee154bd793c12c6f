"""Tests edge cases of idempotency: slow clients that disconnect, broken connections, and implicit retries.

The store is kept in memory, except where a response must wait for its record.
"""
import contextlib
import json
import shutil
import signal
import socket
import struct
import subprocess
import threading

import pytest

from harness import accepts, clock, free_port, toml_table
from harness.clock import DEADLINE
from harness.idempotency.keyed import StoreKind, keyed_body, post_bytes, sidecar_with
from harness.monitoring.exposition import scrape
from harness.sidecar import Sidecar, app, cluster, is_readable, request_bytes, route, wait_until
from harness.traffic.resilience import closes, echo
from harness.wire import RawClient, chunked, unsent_bytes, wire_name

pytestmark = pytest.mark.over_http2

MIB = 1 << 20


def keyed(port, idempotency=None, store=None, reuse="auto", **keys):
    return (route(cluster="app", idempotency={"store": "keys", **(idempotency or {})}, **keys)
            + cluster("app", port, reuse=reuse)
            + toml_table("[store.keys]", store or {"kind": "memory"}))


def post_keep_alive(sidecar, key, **options):
    with RawClient(sidecar.port) as client:
        return client.request(post_bytes(key, **options))


def state_of(sidecar, key):
    return json.loads(sidecar.admin(f"/idempotency/keys/{key}?route=all&host=test").body)


def in_flight(sidecar):
    return sidecar.json("/server_info")["in_flight"]


# ---- a client that reads slowly and goes away --------------------------------------------------------------


@pytest.mark.parametrize("framing", ["length", "chunked"])
def test_a_slow_reader_that_goes_away_does_not_stop_the_response(framing):
    """The sidecar paused the upstream for this client, and must resume it when the client disconnects."""
    with app(script=lambda exchange: (exchange.read_body(),
                                      exchange.reply(body=b"x" * (64 * MIB), framing=framing))) as upstream:
        with Sidecar(keyed(upstream.port, {"max_response": "1KiB"}, timeout="20s")) as sidecar:
            with RawClient(sidecar.port, receive_buffer=4096) as client:
                client.send(post_bytes("slow"))
                client.wire.response_head()
                # The response is much larger than all buffers on its path, so the upstream ends up blocked by
                # the client.
                stuck = wait_until(lambda: len(upstream.connections) == 1 and blocked(upstream), 10,
                                   "the upstream's waiting")
                assert stuck
                client.reset()
            wait_until(lambda: state_of(sidecar, "slow")["state"] == "done", 10, "the record")
            response = post_keep_alive(sidecar, "slow")
            assert (response.status, b":done" in response.body) == (409, True), response
            assert len(upstream.requests) == 1


def blocked(upstream):
    """Returns whether the upstream's send queue has data and is not draining."""
    (connection,) = upstream.connections
    before = unsent_bytes(connection.sock)
    clock.sleep(0.2)  # sampling interval; the caller retries if the queue is still moving
    return before > 0 and unsent_bytes(connection.sock) == before


# ---- unrequested retries -----------------------------------------------------------------------------------


@pytest.mark.parametrize("method", ["POST", "PUT"])
def test_a_request_with_a_key_is_not_sent_again_on_a_fresh_connection(method):
    """A request without a body could be resent. But if a reused connection closes before the response, the
    service may still have executed the request."""
    first = threading.Event()

    def script(exchange):
        if first.is_set():
            return closes(exchange)
        first.set()
        return echo(exchange)

    with app(script=script) as upstream:
        with Sidecar(keyed(upstream.port, {"methods": ["POST", "PUT"]}, reuse="always")) as sidecar:
            assert post_keep_alive(sidecar, "warm").status == 200
            response = post_keep_alive(sidecar, "once", body=None, method=method)
            assert response.status == 502, response
            assert len(upstream.heads) == 2, "the first one and one attempt"
            assert state_of(sidecar, "once")["state"] == "unknown"


# ---- trailers ----------------------------------------------------------------------------------------------


def test_request_trailers_do_not_leak_into_the_response():
    def script(exchange):
        exchange.read_body()
        assert exchange.request.trailers == [(wire_name(b"X-Request-Trailer"), b"1")], exchange.request
        exchange.reply(body=b"y" * 5000, framing="chunked", trailers=[(b"X-Answer-Trailer", b"2")])

    with app(script=script) as upstream:
        with Sidecar(keyed(upstream.port, {"max_response": "1KiB"})) as sidecar:
            request = (b"POST /pay HTTP/1.1\r\nHost: test\r\nIdempotency-Key: trailers\r\nTransfer-Encoding: "
                       b"chunked\r\n\r\n" + chunked(b"amount=1", None, [(b"X-Request-Trailer", b"1")]))
            with RawClient(sidecar.port) as client:
                response = client.request(request)
            assert response.status == 200 and response.body == b"y" * 5000
            assert response.trailers == [(wire_name(b"X-Answer-Trailer"), b"2")]


# ---- local responses to the request that holds the claim ---------------------------------------------------


def test_a_local_response_releases_the_key():
    """An OPTIONS request with Max-Forwards: 0 gets a local response after its key has been claimed."""
    with app() as upstream:
        with Sidecar(keyed(upstream.port, {"methods": ["OPTIONS"]})) as sidecar:
            response = post_keep_alive(sidecar, "hops", method="OPTIONS", body=None,
                                       fields=[("Max-Forwards", "0")])
            assert response.status == 204, response
            wait_until(lambda: in_flight(sidecar) == 0, 20, "the exchange's end")
            assert state_of(sidecar, "hops")["state"] == "absent"
            assert not upstream.heads


# ---- the caller's deadline ---------------------------------------------------------------------------------


def test_a_duplicate_waits_for_the_first_response_no_longer_than_its_caller():
    gate = threading.Event()

    def script(exchange):
        exchange.read_body()
        gate.wait(DEADLINE)
        exchange.reply()

    with app(script=script) as upstream:
        with Sidecar(keyed(upstream.port), inbound={"trust_forwarded": True}) as sidecar:
            with RawClient(sidecar.port) as first:
                first.send(post_bytes("parked"))
                wait_until(lambda: upstream.requests, 20, "the first request")
                began = clock.now()
                response = post_keep_alive(sidecar, "parked", fields=[("Outrider-Deadline-Ms", "300")])
                assert response.status == 504 and clock.now() - began < 5, response
                gate.set()
                assert first.response().status == 200
            assert post_keep_alive(sidecar, "late", fields=[("Outrider-Deadline-Ms", "0")]).status == 504
            assert state_of(sidecar, "late")["state"] == "absent" and len(upstream.requests) == 1


# ---- a response without a body -----------------------------------------------------------------------------


@pytest.mark.slow
@pytest.mark.parametrize("size", ["0B", "1KiB"])
def test_a_response_without_a_body_waits_for_its_record_also_when_it_is_too_large_for_one(tmp_path, size):
    program = shutil.which("redis-server")
    if program is None:
        pytest.skip("no redis-server on this machine")
    port = free_port()
    redis = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", program, "--port",
                              str(port), "--bind", "127.0.0.1", "--dir", str(tmp_path), "--save", ""],
                             stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)

    def script(exchange):
        exchange.read_body()
        redis.send_signal(signal.SIGSTOP)
        exchange.reply(status=204, framing="none", fields=[(b"X-Large", b"v" * 2000)])

    try:
        wait_until(lambda: accepts(port), 10, "the start of Redis")
        store = {"kind": "redis", "url": f"redis://127.0.0.1:{port}/0", "operation_timeout": "5s",
                 "accept_loss": True}
        with app(script=script) as upstream, \
             Sidecar(keyed(upstream.port, {"max_response": size}, store)) as sidecar:
            wait_until(lambda: state_of(sidecar, "head").get("state") == "absent", 10,
                       "the store's readiness")
            with RawClient(sidecar.port) as client:
                client.send(post_bytes("head"))
                client.sock.settimeout(0.5)
                with pytest.raises(TimeoutError):
                    client.sock.recv(1)
                redis.send_signal(signal.SIGCONT)
                response = client.response()
                assert response.status == 204 and response.one("x-large") == b"v" * 2000, response
            seen = state_of(sidecar, "head")
            assert (seen["state"], seen["replayable"]) == ("done", False), seen
    finally:
        redis.kill()
        redis.wait()


def test_a_large_response_is_streamed_but_not_ended_before_it_is_recorded():
    body = b"x" * 5000

    def freeze_the_store_and_reply(exchange):
        exchange.read_body()
        store.redis.child.send_signal(signal.SIGSTOP)
        exchange.reply(body=body)

    with StoreKind("redis", operation_timeout="10s") as store, \
            app(script=freeze_the_store_and_reply) as upstream, \
            sidecar_with(store, keyed_body(upstream.port, {"max_response": "1KiB"})) as sidecar, \
            RawClient(sidecar.port) as client:
        client.send(post_bytes("large"))
        received = b""
        while not received.endswith(body[:-1]):
            piece = client.sock.recv(1 << 16)
            assert piece, "the response broke off"
            received += piece
        wait_until(lambda: [one["waits_for"] for one in sidecar.json("/requests")["requests"]] == ["store"])
        ended = is_readable(client.sock) or received.endswith(body)
        store.redis.child.send_signal(signal.SIGCONT)
        assert not ended, "the response ended before its record"
        assert client.sock.recv(1) == b"x" and state_of(sidecar, "large")["state"] == "done"


# ---- a client that disconnects before its request is forwarded ---------------------------------------------


def test_request_of_a_disconnected_client_still_identifies_that_client():
    gate = threading.Event()

    def script(exchange):
        exchange.read_body()
        if exchange.request.target == b"/first":
            gate.wait(DEADLINE)
        exchange.reply()

    with app(script=script) as upstream:
        body = keyed(upstream.port).replace("[[cluster]]\n",
                                            "[[cluster]]\nlimits = { max_connections = 1 }\n")
        with Sidecar(body) as sidecar, RawClient(sidecar.port) as first:
            first.send(request_bytes("/first"))
            wait_until(lambda: upstream.requests, 20, "the request in front")
            with socket.create_connection(("127.0.0.1", sidecar.port),
                                          source_address=("127.0.0.9", 0)) as client:
                client.sendall(post_bytes("gone"))
                # Wait until the request is queued. If the client disconnected before its worker received the
                # claim, the request would never be sent.
                wait_until(lambda: scrape(sidecar).value("outrider_upstream_pending", cluster="app") == 1, 20,
                           "its place in the line")
                before = connections(sidecar)
                # Close with a reset instead of a FIN.
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            wait_until(lambda: connections(sidecar) < before, 20, "the client's going")
            with contextlib.ExitStack() as others:  # these clients reuse the memory that the first one freed
                for _ in range(20):
                    others.enter_context(RawClient(sidecar.port)).send(b"GET /")
                wait_until(lambda: connections(sidecar) >= before + 19, 20, "the others")
                gate.set()
                wait_until(lambda: state_of(sidecar, "gone")["state"] == "done", 10, "the record")
            assert upstream.requests[-1].one("x-forwarded-for") == b"127.0.0.9"


def connections(sidecar):
    return sidecar.json("/server_info")["connections"]
