"""Clients that flood a sidecar with small requests neither stall its event loops nor fill its memory."""
import contextlib
import select
import socket

import pytest

from harness import clock, free_port
from harness.clock import DEADLINE
from harness.monitoring.exposition import scrape
from harness.protocols import frames as f
from harness.protocols.frames import FrameClient
from harness.protocols.pki import TlsClient, TlsSidecar, client_context
from harness.sidecar import Sidecar, ask, request_bytes, route, wait_until
from harness.traffic.floods import idempotent_routes
from harness.traffic.resources import MIB, peak_memory
from harness.traffic.turns import in_one_turn
from harness.wire import RawClient

ROUTES = route(match={"path_prefix": "/ok"}, respond={"body": "ok"})
# A "step" is one HTTP/1.1 request or a few HTTP/2 requests (base/uv/fair_share.h). Once this many connections
# compete in one event loop iteration, each further connection gets only one step in that iteration.
CROWD = 100
LATECOMERS = 20
DEPTH = 24


@pytest.fixture
def stack():
    with contextlib.ExitStack() as one:
        yield one


class Pipelining:
    requests_per_step = 1

    def __init__(self, stack, port, tls):
        self.client = stack.enter_context(TlsClient(port) if tls else RawClient(port))

    def send(self, paths):
        self.count = len(paths)
        self.client.send(b"".join(map(request_bytes, paths)))

    def statuses(self):
        return [self.client.response().status for _ in range(self.count)]


class Multiplexing:
    requests_per_step = 8

    def __init__(self, stack, port, tls):
        wrap = client_context(alpn=["h2"]).wrap_socket if tls else None
        self.client = stack.enter_context(FrameClient(port, wrap=wrap))

    def send(self, paths):
        self.streams = [self.client.new_id() for _ in paths]
        self.client.send(b"".join(f.headers(one, f.head(path)) for one, path in zip(self.streams, paths)))

    def statuses(self):
        return [self.client.response(stream).status for stream in self.streams]


@pytest.mark.slow
@pytest.mark.parametrize("tls", [False, True], ids=["plain", "tls"])
@pytest.mark.parametrize("kind", [Pipelining, Multiplexing], ids=["http1", "http2"])
def test_a_request_waits_for_one_step_of_each_flooding_connection(stack, kind, tls):
    """The clock is stopped, so no connection uses up its share of time. Only the number of connections
    determines whose requests are postponed."""
    sidecar = stack.enter_context(TlsSidecar(ROUTES, tls="public") if tls else Sidecar(ROUTES))
    *flood, customer = clients = [kind(stack, sidecar.port, tls) for _ in range(CROWD + LATECOMERS + 1)]
    for client in clients:
        client.send(["/ok/hello"])
        assert client.statuses() == [200]

    with clock.stopped():
        with in_one_turn(sidecar):
            for number, client in enumerate(flood):
                client.send(["/ok/crowd" if number < CROWD else "/ok/late"] * (DEPTH - 1) + ["/missing"])
            customer.send(["/ok/customer"])
        assert customer.statuses() == [200]
        for client in flood:
            assert client.statuses() == [200] * (DEPTH - 1) + [404]

    wait_until(lambda: len(sidecar.access_lines()) == len(clients) + len(flood) * DEPTH + 1)
    paths = [line["path"] for line in sidecar.access_lines()]
    ahead = paths[:paths.index("/ok/customer")].count("/ok/late")
    assert ahead == LATECOMERS * kind.requests_per_step, "the flood went first"


def with_large_metrics(stack, routes):
    port = free_port()
    sidecar = Sidecar(ROUTES + idempotent_routes(routes), admin={"status_listen": f"127.0.0.1:{port}"})
    stack.enter_context(sidecar).status_port = port
    return sidecar, len(sidecar.admin("/metrics").body)


def unread_scrape(stack, sidecar, requests=request_bytes("/metrics")):
    client = stack.enter_context(RawClient(sidecar.status_port, receive_buffer=4096))
    client.send(requests)
    assert select.select([client.sock], [], [], DEADLINE)[0]
    return client


def was_reset(client):
    return client.sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) != 0


def test_unread_scrapes_are_closed_oldest_first_above_16_mib(stack):
    sidecar, page_bytes = with_large_metrics(stack, routes=300)
    with clock.stopped():
        scrapers = []
        for _ in range(24 * MIB // page_bytes):
            scrapers.append(unread_scrape(stack, sidecar))
            assert sidecar.admin("/live", port=sidecar.status_port).status == 200
        closed = [was_reset(scraper) for scraper in scrapers]
    assert closed == sorted(closed, reverse=True)
    assert 16 * MIB < closed.count(False) * page_bytes < 17 * MIB + 2 * page_bytes, "unread pages pile up"
    assert len(scrapers[-1].response().body) > 0.99 * page_bytes


@pytest.mark.slow
def test_scrapes_get_503_until_unread_pages_are_freed(stack):
    sidecar, page_bytes = with_large_metrics(stack, routes=300)
    with clock.stopped():
        clients = [stack.enter_context(RawClient(sidecar.status_port)) for _ in range(7)]
        *burst, head, probe = clients
        for _ in range(24 * MIB // page_bytes):
            unread_scrape(stack, sidecar)
        assert [ask(client, "/live").status for client in clients] == [200] * len(clients)
        clock.settle()
        with in_one_turn(sidecar):
            for client in burst:
                client.send(request_bytes("/metrics"))
            head.send(request_bytes("/metrics", method="HEAD"))
            probe.send(request_bytes("/live"))
        assert [client.response().status for client in burst] == [200, 503, 503, 503, 503], "all got a page"
        assert head.response(b"HEAD").status == probe.response().status == 200
        assert ask(burst[-1], "/metrics").status == 200


@pytest.mark.slow
def test_four_scrapers_may_pause_however_large_the_page_is(stack):
    sidecar, page_bytes = with_large_metrics(stack, routes=2500)
    assert 3 * page_bytes > 17 * MIB
    with clock.stopped():
        scrapers = [unread_scrape(stack, sidecar) for _ in range(4)]
        assert not any(map(was_reset, scrapers)), "a scraper was closed"


@pytest.mark.unsanitized
def test_pipelined_scrapes_that_are_not_read_queue_one_page(stack):
    sidecar, page_bytes = with_large_metrics(stack, routes=300)
    before = peak_memory(sidecar)
    with clock.stopped():
        unread_scrape(stack, sidecar, request_bytes("/metrics") * 32)
        assert sidecar.admin("/live").status == 200
    assert peak_memory(sidecar) - before < 8 * page_bytes, "pipelined pages pile up"


@pytest.mark.slow
def test_a_scrape_from_the_oldest_slow_reader_gets_503_and_keeps_its_connection(stack):
    """The oldest slow reader is the connection that asks for the scrape.

    The client pipelines probes and a scrape, but withholds the scrape's last byte. The unread probe responses
    then fill the socket before the scrape is complete.
    """
    sidecar, _ = with_large_metrics(stack, routes=2500)
    probes = 250
    scrape_bytes = request_bytes("/metrics", body=b"x")
    with clock.stopped():
        oldest = unread_scrape(stack, sidecar, request_bytes("/live") * probes + scrape_bytes[:-1])
        for _ in range(3):
            unread_scrape(stack, sidecar)
        oldest.send(scrape_bytes[-1:])
        clock.settle()
        assert not was_reset(oldest), "the scrape closed its own connection"
        assert [oldest.response().status for _ in range(probes + 1)] == [200] * probes + [503]


def test_a_scrape_counts_every_request_that_was_answered_before_it(stack):
    sidecar = stack.enter_context(Sidecar(ROUTES))
    with clock.stopped():
        for count in range(1, 6):
            assert sidecar.get("/ok").status == 200
            assert scrape(sidecar).sum("outrider_http_requests_total") == count
