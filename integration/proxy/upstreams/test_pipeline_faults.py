"""Tests pipelining in front of simulated servers that discard requests or respond out of order.
apps/test_pipelining.py uses real ones."""
import contextlib
import threading

import pytest

from harness import clock
from harness.sidecar import Sidecar, ask, cluster, request_bytes, route, wait_until
from harness.traffic.pipelining import (DiscardingUpstream, EchoingUpstream, PipeliningUpstream,
                                        ReorderingUpstream, counted, pipelined, prove, send_together)
from harness.traffic.resilience import Waiting, endpoint_of

STALL_SECONDS = 3


@contextlib.contextmanager
def in_front_of(upstream, trust_order=True, **options):
    """Yields a sidecar with one pipelined connection, with the clock stopped."""
    with upstream:
        text = pipelined(upstream.port, connections=1, stall_timeout=f"{STALL_SECONDS}s",
                         trust_order=trust_order)
        with Sidecar(text, **options) as sidecar:
            assert sidecar.get(method="POST").status == 200
            with clock.stopped():
                yield sidecar


def why_pooled(sidecar, upstream):
    return endpoint_of(sidecar, upstream.port).get("pooled_because", "")


def alerts(sidecar):
    return [alert["id"] for alert in sidecar.json("/overview")["alerts"]]


def assert_a_discarded_request_gets_its_own_response(sidecar, upstream):
    with send_together(sidecar, "/a", "/b") as client, Waiting(sidecar.port) as waiting:
        assert client.response().body == b"/a"
        before = counted(sidecar, "pipeline_requests_total")
        later = waiting.send("/c")
        wait_until(lambda: counted(sidecar, "pipeline_requests_total") > before)
        clock.advance(STALL_SECONDS + 1)
        assert client.response().body == b"/b", "a client got another client's response"
        assert waiting.response(later).body == b"/c"
    assert "the second of two" in why_pooled(sidecar, upstream)


def test_no_later_response_takes_the_place_of_a_discarded_request():
    with in_front_of(upstream := DiscardingUpstream()) as sidecar:
        assert_a_discarded_request_gets_its_own_response(sidecar, upstream)


def test_pipelining_proof_does_not_outlast_a_deploy():
    closes = b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
    upstream = DiscardingUpstream(lambda _, target: closes if target == "/exit" else None, latency=0)
    upstream.discards = False
    with in_front_of(upstream) as sidecar:
        for _ in range(10):
            prove(sidecar)
        upstream.discards = True
        sidecar.get("/exit")
        assert_a_discarded_request_gets_its_own_response(sidecar, upstream)


@pytest.mark.parametrize("sizes", [(4000, 1), (1, 4000), (2000, 2001)], ids=["first", "second", "both"])
def test_requests_that_could_fill_the_servers_read_begin_no_proof(sizes):
    paths = ["/" + "a" * size for size in sizes]
    with in_front_of(upstream := DiscardingUpstream()) as sidecar:
        with send_together(sidecar, *paths) as client:
            assert [client.response().body.decode() for _ in range(2)] == paths
        assert_a_discarded_request_gets_its_own_response(sidecar, upstream)


def test_an_interim_response_reaches_no_client():
    hinted = b"HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
    upstream = PipeliningUpstream(lambda _, target: hinted if target == "/a" else None, latency=0)
    with in_front_of(upstream) as sidecar, sidecar.client() as client:
        client.send(request_bytes("/a"))
        assert client.sock.recv(12) == b"HTTP/1.1 200"


def test_pipelining_resumes_when_the_second_request_was_only_slow():
    gate = threading.Event()
    upstream = PipeliningUpstream(lambda _, target: gate if target == "/slow" else None, latency=0)
    with in_front_of(upstream) as sidecar, send_together(sidecar, "/a", "/slow") as client:
        assert client.response().body == b"/a"
        clock.advance(STALL_SECONDS + 1)
        wait_until(lambda: why_pooled(sidecar, upstream))
        gate.set()
        assert client.response().body == b"/slow"
        sidecar.wait_for_log("takes pipelined connections again")
        prove(sidecar)
        assert len(upstream.shared) == 2


def test_a_response_out_of_order_reaches_no_client_and_ends_pipelining():
    with in_front_of(upstream := ReorderingUpstream(), workers=2) as sidecar:
        with send_together(sidecar, "/a", "/b") as client:
            assert [client.response().body for _ in range(2)] == [b"/a", b"/b"]
        before = counted(sidecar, "pipeline_requests_total")

        assert sidecar.reload(pipelined(upstream.port, depth=8))[0] == 200
        clock.advance(2 * 3600)
        with contextlib.ExitStack() as stack:
            assert all(ask(stack.enter_context(sidecar.client())).status == 200 for _ in range(6))
        assert counted(sidecar, "pipeline_requests_total") == before
        assert "out of order" in why_pooled(sidecar, upstream)
        assert alerts(sidecar) == ["pipelining_out_of_order app"]

        assert sidecar.reload(route(cluster="app") + cluster("app", upstream.port))[0] == 200
        assert alerts(sidecar) == []


@pytest.mark.parametrize("second_id, kept_apart", [("one", 1), ("two", 0)])
def test_requests_with_one_id_share_no_connection(second_id, kept_apart):
    with in_front_of(upstream := ReorderingUpstream()) as sidecar, sidecar.client() as client:
        ask(client)
        client.send(request_bytes("/a", fields=[("X-Request-Id", "one")])
                    + request_bytes("/b", fields=[("X-Request-Id", second_id)]))
        assert [client.response().body for _ in range(2)] == [b"/a", b"/b"]
        assert endpoint_of(sidecar, upstream.port)["kept_apart"] == kept_apart


def test_an_endpoint_that_echoes_the_id_is_pipelined_by_default():
    with in_front_of(upstream := EchoingUpstream(), trust_order=False) as sidecar:
        prove(sidecar)
        assert upstream.most == 2 and not why_pooled(sidecar, upstream) and alerts(sidecar) == []


def test_an_endpoint_without_the_echo_is_pipelined_only_after_its_order_is_trusted():
    with in_front_of(upstream := PipeliningUpstream(latency=0), trust_order=False) as sidecar:
        prove(sidecar)
        assert counted(sidecar, "pipeline_requests_total") == 1
        assert "did not echo" in why_pooled(sidecar, upstream)
        (alert,) = sidecar.json("/overview")["alerts"]
        assert alert["id"] == "pipelining_without_echo app" and "trust_order = true" in alert["action"]

        assert sidecar.reload(pipelined(upstream.port, connections=1))[0] == 200
        prove(sidecar)
        assert upstream.shared and not why_pooled(sidecar, upstream) and alerts(sidecar) == []


def test_a_response_without_the_echo_reaches_no_client_while_another_request_waits():
    with in_front_of(upstream := ReorderingUpstream(), trust_order=False) as sidecar:
        with send_together(sidecar, "/a", "/mute") as client:
            assert [client.response().body for _ in range(2)] == [b"/a", b"/mute"]
        assert upstream.most == 2 and alerts(sidecar) == ["pipelining_without_echo app"]


def test_pipelining_resumes_and_the_alert_ends_once_the_endpoint_echoes():
    with in_front_of(upstream := EchoingUpstream(), trust_order=False) as sidecar:
        assert sidecar.get("/mute").body == b"/mute"
        assert alerts(sidecar) == ["pipelining_without_echo app"]
        clock.advance(301)
        for _ in range(3):
            prove(sidecar)
        assert upstream.most == 2 and alerts(sidecar) == []


@pytest.mark.parametrize("rule", [{"remove": ["X-Request-Id"]}, {"set": {"X-Request-Id": "fixed"}}])
def test_a_request_whose_route_hides_its_id_takes_a_pooled_connection(rule):
    with EchoingUpstream() as upstream:
        text = route(cluster="app", headers={"request": rule}) + cluster("app", upstream.port, pipelining={})
        with Sidecar(text) as sidecar:
            assert sidecar.get("/a").body == b"/a"
            assert counted(sidecar, "pipeline_requests_total") == 0 and alerts(sidecar) == []


def test_stale_id_from_a_cache_is_ignored():
    cached = b"HTTP/1.1 200 OK\r\nX-Request-Id: old\r\nContent-Length: 0\r\n\r\n"
    with in_front_of(upstream := PipeliningUpstream(lambda *_: cached, latency=0)) as sidecar:
        sidecar.get(fields=[("X-Request-Id", "old")])
        prove(sidecar)
        assert upstream.shared and not why_pooled(sidecar, upstream) and alerts(sidecar) == []


@pytest.mark.parametrize("odd, status", [(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nlonger", 200),
                                         (b"HTTP/1.1 200 OK\r\nNo Name: 1\r\n\r\n", 502)],
                         ids=["excess", "malformed"])
def test_a_faulty_response_does_not_fail_the_next_request(odd, status):
    upstream = PipeliningUpstream(lambda _, target: odd if target == "/odd" else None, latency=0)
    with in_front_of(upstream) as sidecar:
        prove(sidecar)
        with send_together(sidecar, "/odd", "/next") as client:
            assert client.response().status == status
            assert client.response().body == b"/next"
