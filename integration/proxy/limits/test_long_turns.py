"""A worker that receives a lot of input at once stays within its memory budget, and closes the right
connections."""
import contextlib
import socket

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.idempotency.keyed import post_bytes
from harness.monitoring.exposition import scrape
from harness.protocols import frames as f
from harness.protocols.frames import FrameClient
from harness.sidecar import Sidecar, app, cluster, is_closed, request_bytes, route
from harness.traffic.resilience import echo
from harness.traffic.resources import memory_limit, raise_open_files
from harness.traffic.turns import in_one_turn

PAGE = b"HTTP/1.1 200 OK\r\nContent-Length: 60000\r\n\r\n" + bytes(60_000)


@pytest.fixture
def stack():
    with contextlib.ExitStack() as one:
        yield one


@pytest.fixture
def pages(stack):
    """Returns a listening socket as the upstream for /page, so that a test can send all its responses at the
    same moment."""
    listener = stack.enter_context(socket.create_server(("127.0.0.1", 0), backlog=4096))
    listener.settimeout(DEADLINE)
    return listener


@pytest.fixture
def start(stack, pages):
    """Returns a function that starts a sidecar with idempotency keys. A request for /wait is never
    forwarded."""
    raise_open_files()
    body = (route("wait", match={"path": "/wait"}, cluster="app", timeout="5m", fault={"delay": "1m"})
            + route("page", match={"path": "/page"}, cluster="pages", timeout="5m")
            + route(cluster="app", idempotency={"store": "keys"})
            + cluster("pages", pages.getsockname()[1], read_timeout="5m", connect_timeout="1m",
                      limits={"max_connections": 1000})
            + cluster("app", stack.enter_context(app(script=echo)).port) + '[store.keys]\nkind = "memory"\n')
    return lambda **options: stack.enter_context(
        Sidecar(body, drain={"timeout": "100ms"}, inbound={"header_timeout": "10m"}, **options))


def connect(stack, sidecar, count):
    clients = [stack.enter_context(sidecar.client()) for _ in range(count)]
    assert clients[-1].request(request_bytes()).status == 200
    return clients


def request_pages(stack, pages, client, count):
    """Returns the client's streams, and the upstream's sockets once all requests have arrived."""
    streams = [client.streams[client.request("/page")] for _ in range(count)]
    upstreams = [stack.enter_context(pages.accept()[0]) for _ in range(count)]
    for upstream in upstreams:
        upstream.settimeout(DEADLINE)
        assert upstream.recv(4096).startswith(b"GET /page")
    return streams, upstreams


def test_at_max_connections_an_idle_connection_stays_if_its_request_has_arrived(start, stack):
    sidecar = start(runtime={"max_connections": 2})
    payer, = connect(stack, sidecar, 1)
    clock.advance(1)
    idle, = connect(stack, sidecar, 1)
    clock.advance(1)
    with in_one_turn(sidecar):
        newcomer = stack.enter_context(sidecar.client())
        payer.send(post_bytes())
    assert payer.response().status == newcomer.request(request_bytes()).status == 200
    assert is_closed(idle.sock)


@pytest.mark.needs("namespaces")
def test_without_memory_an_idle_connection_stays_if_its_request_has_arrived(start, stack, tmp_path):
    sidecar = start(prefix=memory_limit(tmp_path, 5))
    payer, idle = connect(stack, sidecar, 2)
    clock.advance(40)
    crowd = connect(stack, sidecar, 600)
    clock.advance(1)
    with clock.stopped():
        with in_one_turn(sidecar):
            for client in crowd[:60]:
                client.send(b"GET / HTTP/1.1\r\nCookie: " + b"a" * 31_000)
            payer.send(post_bytes())
        clock.settle()
    assert payer.response().status == 200
    assert is_closed(idle.sock)


@pytest.mark.needs("namespaces")
def test_the_eviction_warning_names_a_client_that_has_reset_its_connection(start, stack, tmp_path):
    sidecar = start(prefix=memory_limit(tmp_path, 5))
    unfinished = b"GET / HTTP/1.1\r\nCookie: " + b"a" * 31_000
    slowest, *crowd = connect(stack, sidecar, 150)
    with clock.stopped():
        slowest.send(unfinished)
        clock.settle()
        clock.advance(2)
        with in_one_turn(sidecar):
            for client in crowd:
                client.send(unfinished)
            slowest.reset()
        sidecar.wait_for_log("memory is running out")
    assert "such as one from 127.0.0.1;" in sidecar.log(None), "the warning names no client"


@pytest.mark.needs("namespaces")
@pytest.mark.realtime
def test_unread_input_ends_its_connections_but_no_small_request(start, stack, tmp_path):
    """The sidecar must close some connections without reading their input. A reset proves that it did,
    because a pipelined request that has been read gets 503 instead."""
    sidecar = start(prefix=memory_limit(tmp_path, 16))
    *crowd, payer = connect(stack, sidecar, 500)
    for client in crowd:
        client.send(request_bytes("/wait"))
    assert payer.request(request_bytes()).status == 200
    with in_one_turn(sidecar):
        for client in crowd:
            client.send(post_bytes(body=bytes(60_000)))
        payer.send(post_bytes(body=bytes(3_000)))
    assert payer.response().status == 200
    assert any(client.sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) for client in crowd)


@pytest.mark.needs("namespaces")
@pytest.mark.realtime
@pytest.mark.parametrize("window", [0, 1])
def test_responses_that_their_client_cannot_take_end_unread(start, stack, pages, tmp_path, window):
    """One front proxy carries both slow and fast streams. An upstream sees a reset only if the sidecar closed
    its connection with unread input."""
    sidecar = start(prefix=memory_limit(tmp_path, 8))
    front_proxy = stack.enter_context(FrameClient(sidecar.port, stream_window=window))
    slow, upstreams = request_pages(stack, pages, front_proxy, 300)
    (quick,), quick_upstreams = request_pages(stack, pages, front_proxy, 1)
    front_proxy.send(f.window(front_proxy.next_id - 2, 1 << 20))
    front_proxy.barrier()
    with in_one_turn(sidecar):
        for upstream in upstreams + quick_upstreams:
            upstream.sendall(PAGE)
    front_proxy.until(lambda: quick.over and all(stream.heads or stream.over for stream in slow))
    assert (quick.status, len(quick.body)) == (200, 60_000)
    assert {stream.reset for stream in slow if stream.over} == {f.CANCEL}
    assert any(upstream.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) for upstream in upstreams)


@pytest.mark.needs("namespaces")
@pytest.mark.realtime
def test_while_unread_responses_fill_the_budget_a_flood_starts_no_more_requests(
        start, stack, pages, tmp_path):
    """Without the unread responses, the budget would have room for the whole flood.

    The responses must overfill the budget by themselves. The test cannot count on the flood's requests for
    that, because a connection may start only some of its requests in one event loop iteration.
    """
    sidecar = start(prefix=memory_limit(tmp_path, 8))
    flood, customer = (stack.enter_context(FrameClient(sidecar.port)) for _ in range(2))
    _, upstreams = request_pages(stack, pages, flood, 250)
    request_pages(stack, pages, customer, 1)
    ids = [flood.new_id() for _ in range(250)]
    with in_one_turn(sidecar):
        flood.send(b"".join(f.headers(one, f.head("/page")) for one in ids))
        payment = customer.request("/pay", "POST", [("idempotency-key", "k")])
        for upstream in upstreams:
            upstream.sendall(PAGE)
    assert customer.response(payment).status == 200
    flood.barrier()
    assert any(flood.streams[one].reset == f.REFUSED_STREAM for one in ids)


@pytest.mark.needs("namespaces")
def test_an_evicted_stream_does_not_wait_for_a_closed_window(start, stack, tmp_path):
    """An evicted stream must end at once, even if its 503 cannot be sent. Otherwise, it would be counted
    again at the end of the event loop iteration, and would fill the budget for all clients."""
    sidecar = start(prefix=memory_limit(tmp_path, 5))
    client = stack.enter_context(FrameClient(sidecar.port))
    client.send(f.setting(f.INITIAL_WINDOW_SIZE, 0))
    fields = [("idempotency-key", "k"), ("content-length", "100"), ("cookie", "a" * 15_000)]
    streams = []
    with clock.stopped():
        while not any(stream.heads for stream in streams):
            assert len(streams) < 300, "no stream was evicted"
            streams.append(client.streams[client.request("/pay", "POST", fields, end=False)])
            client.barrier()
        clock.settle()
        client.barrier()
    refused = [stream for stream in streams if stream.heads]
    assert {(stream.status, stream.reset) for stream in refused} == {(503, f.CANCEL)}
    assert scrape(sidecar).value("outrider_stalled_requests_evicted_total") == len(refused)
