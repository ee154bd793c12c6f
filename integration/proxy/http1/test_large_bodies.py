"""Large bodies bypass the sidecar's buffers where nothing needs their bytes, and behave like others."""
import concurrent.futures
import pathlib
import random
import re

import pytest

from harness import clock
from harness.idempotency.keyed import post_bytes
from harness.leadership.ledger_group import Group
from harness.protocols.pki import TlsClient, TlsSidecar
from harness.sidecar import Sidecar, app, ask, cluster, request_bytes, route, wait_until
from harness.traffic.turns import in_one_turn
from harness.wire import OVER_HTTP2, Truncated, chunked

BODY = random.Random(1).randbytes(2_000_000)
HEAD = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(BODY)
PIECE = 40_000  # fits into an empty socket, and is large enough to be spliced


def proxy_for(upstream, more="", inbound=None, observe_duplicates=False, **settings):
    return Sidecar(route(cluster="app", timeout="10m", observe_duplicates=observe_duplicates, **settings)
                   + more + cluster("app", upstream.port, read_timeout="10s"), inbound=inbound)


def copied_bytes(sidecar):
    return int(re.search(r"rchar: (\d+)", pathlib.Path(f"/proc/{sidecar.child.pid}/io").read_text())[1])


def head_of_upload(method="POST"):
    return request_bytes(method=method, fields=[("Content-Length", len(BODY))])


@pytest.mark.parametrize("method, sent, returned", [("GET", None, BODY), ("POST", BODY, b""),
                                                    ("PUT", BODY, b"")], ids=["GET", "POST", "PUT"])
def test_a_large_body_is_spliced_and_logged_and_keeps_its_connections(method, sent, returned):
    def script(exchange):
        exchange.read_body()
        exchange.reply(body=returned)

    with app(script=script) as upstream, \
            proxy_for(upstream, observe_duplicates=True) as sidecar, sidecar.client() as client:
        before = copied_bytes(sidecar)
        for _ in range(2):
            assert ask(client, method=method, body=sent).body == returned
        assert OVER_HTTP2 or copied_bytes(sidecar) - before < 2 * len(BODY)
        assert [request.body == (sent or b"") for request in upstream.requests] == [True, True]
        assert len(upstream.connections) == 1
        wait_until(lambda: len(sidecar.access_lines()) == 2)
        assert {(line["bytes_in"], line["bytes_out"]) for line in sidecar.access_lines()} == {
            (len(sent or b""), len(returned))}


@pytest.mark.parametrize("framing", ["length", "chunked"])
@pytest.mark.parametrize("size, fields, reported", [
    (262_000, [], "forwarded"), (256 * 1024, [], None),
    (len(BODY), [("Idempotency-Key", "k")], "forwarded")])
def test_an_upload_is_observed_up_to_its_last_byte_unless_it_is_large_and_has_no_key(framing, size, fields,
                                                                                     reported):
    with app() as upstream, proxy_for(upstream, observe_duplicates=True) as sidecar, \
            sidecar.client() as client:
        for last in b"a", b"b", b"a":
            body = BODY[:size - 1] + last
            keyed = [(name, value + last.decode()) for name, value in fields]
            if framing == "length":
                client.send(request_bytes(method="POST", fields=keyed, body=body))
            else:
                client.send(request_bytes(method="POST", fields=[*keyed, ("Transfer-Encoding", "chunked")])
                            + chunked(body))
            assert client.response().body == body
        wait_until(lambda: len(sidecar.access_lines()) == 3)
        assert [line.get("duplicate") for line in sidecar.access_lines()] == [None, None, reported]


def test_large_uploads_that_could_have_had_a_key_are_compared_up_to_their_last_byte():
    keyed = route(cluster="app", observe_duplicates=True, idempotency={"store": "keys", "key": ["query:id"]})
    with app() as upstream, \
            Sidecar(keyed + cluster("app", upstream.port) + '[store.keys]\nkind = "memory"\n') as sidecar, \
            sidecar.client() as client:
        for body in BODY[:-1] + b"a", BODY[:-1] + b"b", BODY[:-1] + b"a":
            assert client.request(request_bytes(method="POST", body=body)).body == body
        wait_until(lambda: len(sidecar.access_lines()) == 3)
        assert [line.get("duplicate") for line in sidecar.access_lines()] == [None, None, "forwarded"]


def test_clients_get_only_their_own_bytes_while_others_stall_and_reset():
    def visit(number):
        body = bytes([number]) * 600_000
        with sidecar.client(receive_buffer=8192 if number % 2 else None) as client:
            client.send(request_bytes(method="POST", body=body))
            if number % 3:
                return client.response().body == body
            client.wire.response_head()
            got = client.wire.exactly(100_000)
            client.reset()
            return got == body[:100_000]

    with app() as upstream, proxy_for(upstream) as sidecar, concurrent.futures.ThreadPoolExecutor(8) as pool:
        assert all(pool.map(visit, range(24)))


def test_pipelined_requests_and_responses_keep_their_bounds_and_their_order():
    def script(exchange):
        exchange.reply(body=exchange.read_body() or exchange.request.target + BODY)

    with app(script=script) as upstream, proxy_for(upstream) as sidecar, sidecar.client() as client:
        assert ask(client).status == 200
        client.send_in_background(request_bytes("/1") + request_bytes("/2")
                                  + request_bytes(method="POST", body=BODY) + request_bytes("/3"))
        for expected in b"/1" + BODY, b"/2" + BODY, BODY, b"/3" + BODY:
            assert client.response().body == expected


def test_bytes_behind_a_large_response_never_answer_the_next_request():
    def script(exchange):
        if exchange.request.target == b"/next":
            exchange.reply(body=b"genuine")
        else:
            exchange.send(HEAD + BODY[:-2 * PIECE])

    with app(script=script) as upstream, proxy_for(upstream) as sidecar, sidecar.client() as client:
        client.send(request_bytes())
        client.wire.response_head()
        client.wire.exactly(len(BODY) - 2 * PIECE)
        first, = upstream.connections
        with in_one_turn(sidecar):
            first.send(BODY[-2 * PIECE:-PIECE])
        client.wire.exactly(PIECE)
        with in_one_turn(sidecar):
            first.send(BODY[-PIECE:] + b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nforged")
            client.send(request_bytes("/next"))
        assert client.wire.exactly(PIECE) == BODY[-PIECE:]
        assert client.response().body == b"genuine"


@pytest.mark.parametrize("end", ["close", "reset"])
def test_a_truncated_response_stays_truncated(end):
    def script(exchange):
        exchange.send(HEAD + BODY[:-1])
        getattr(exchange.connection, end)()

    with app(script=script) as upstream, proxy_for(upstream) as sidecar, pytest.raises(Truncated) as error:
        sidecar.get()
    assert BODY.startswith(error.value.response.body)


def test_a_client_may_half_close_behind_its_upload_but_not_within_it():
    with app() as upstream, proxy_for(upstream, inbound={"half_close": True}) as sidecar:
        with sidecar.client() as client:
            client.send(head_of_upload() + BODY)
            client.half_close()
            assert client.response().body == BODY
        with sidecar.client() as client:
            client.send(head_of_upload() + BODY[:-1])
            client.half_close()
            client.assert_closed()
        assert upstream.wait_for(lambda: upstream.truncated) and len(upstream.requests) == 1


@pytest.mark.slow
def test_spliced_bytes_restart_the_upstreams_read_timeout():
    with app(script=lambda exchange: exchange.send(HEAD)) as upstream, proxy_for(upstream) as sidecar, \
            sidecar.client() as client:
        client.send(request_bytes())
        client.wire.response_head()
        with clock.stopped():
            for _ in range(5):
                upstream.connections[0].sock.sendall(BODY[:PIECE])
                assert client.wire.exactly(PIECE) == BODY[:PIECE]
                clock.advance(6)
            clock.advance(5)
        client.assert_closed()


@pytest.mark.slow
def test_spliced_bytes_restart_the_clients_idle_timeout():
    with app() as upstream, proxy_for(upstream, inbound={"body_idle_timeout": "10s"}) as sidecar, \
            sidecar.client() as client:
        client.send(head_of_upload())
        assert upstream.wait_for(lambda: upstream.heads)
        with clock.stopped():
            for count in range(1, 6):
                client.send(BODY[:PIECE])
                assert upstream.wait_for(lambda: len(upstream.connections[0].received) > count * PIECE)
                clock.advance(6)
            clock.advance(5)
        assert client.response().status == 408


def test_a_body_that_fits_the_retry_buffer_is_resent_whole():
    def script(exchange):
        body = exchange.read_body()
        exchange.reply(status=503 if len(upstream.requests) == 1 else 200, body=body)

    retry = {"attempts": 2, "on": ["5xx"], "max_body": "1MiB"}
    with app(script=script) as upstream, proxy_for(upstream, retry=retry) as sidecar:
        response = sidecar.get(method="PUT", body=BODY[:1_000_000])
        assert (response.status, response.body == BODY[:1_000_000]) == (200, True)


def test_a_response_is_stored_whole_for_its_idempotency_key():
    keys = {"store": "keys", "max_request": "4MiB", "max_response": "4MiB"}
    store = '[store.keys]\nkind = "memory"\n'
    with app() as upstream, proxy_for(upstream, store, idempotency=keys) as sidecar, \
            sidecar.client() as client:
        for _ in range(2):
            assert client.request(post_bytes("key", body=BODY)).body == BODY
        assert len(upstream.requests) == 1


@pytest.mark.slow
def test_a_leader_reads_all_of_an_upload_so_that_its_lease_is_checked_for_each_write():
    with Group(hold="20s") as group:
        leader = group.leader()
        for entry in group.sidecars:
            assert entry.get(method="PUT", body=BODY).body == BODY
            leader.ledger.large = BODY[:1]
            before = copied_bytes(leader)
            assert entry.get(method="PUT", body=BODY).status == 200
            assert copied_bytes(leader) - before >= len(BODY)
            leader.ledger.large = None


def test_a_tls_client_gets_and_sends_large_bodies():
    with app() as upstream, \
            TlsSidecar(route(cluster="app") + cluster("app", upstream.port), tls="public") as sidecar, \
            TlsClient(sidecar.port) as client:
        assert ask(client, method="POST", body=BODY).body == BODY


@pytest.mark.parametrize("limit", ["1MiB", "4MiB"])
@pytest.mark.parametrize("framing", ["length", "chunked"])
def test_a_buffered_body_arrives_whole(framing, limit):
    request = (head_of_upload() + BODY if framing == "length" else
               request_bytes(method="POST", fields=[("Transfer-Encoding", "chunked")]) + chunked(BODY))
    with app() as upstream, proxy_for(upstream, buffer_body=limit) as sidecar, sidecar.client() as client:
        for _ in range(2):
            assert client.request(request).body == BODY
        assert len(upstream.connections) == 1
