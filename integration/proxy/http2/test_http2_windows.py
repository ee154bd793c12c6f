"""The windows of HTTP/2 streams grow over a high-latency link (docs/http2.md).

The tests simulate a distant peer by acknowledging SETTINGS late. test_grpc_go.py measures the rate
over a delayed link.
"""
import socket

import pytest

from harness import clock
from harness.monitoring.exposition import scrape
from harness.protocols import frames as f
from harness.protocols.http2_upstream import Http2Upstream
from harness.sidecar import request_bytes, wait_until
from harness.traffic.resilience import Subject, wait_until_idle

ROUND_TRIP = 1.0
FIRST_STEP, LARGEST = 16 * f.WINDOW, 8 << 20
BUDGET = 1 << 30  # the budget when there is no memory limit


@pytest.fixture(scope="module")
def running():
    one = Subject()
    with one.sidecar:
        yield one


@pytest.fixture
def serve(running):
    yield lambda port: running.serve(port, cluster_keys={"protocol": "http2", "connect_timeout": "20s"})
    wait_until_idle(running.sidecar)


def far_client(sidecar):
    client = f.FrameClient(sidecar.port, acknowledge=False)
    clock.sleep(ROUND_TRIP)
    client.send(f.frame(f.SETTINGS, flags=f.ACK))
    return client


def upload(client, size):
    """Begins an upload, and returns its stream when the sidecar has read `size` bytes."""
    stream = client.request("/", "POST", end=False)
    client.upload(stream, bytes(size), end=False)
    client.barrier()
    client.barrier()
    return stream


def test_only_an_upload_that_uses_its_window_gets_a_larger_one(serve):
    with Http2Upstream() as upstream, far_client(serve(upstream.port)) as client:
        small, large = upload(client, 40_000), upload(client, 60_000)
        wait_until(lambda: client.barrier() or client.streams[large].window > FIRST_STEP / 2)
        client.upload(large, bytes(2 * FIRST_STEP), end=False)
        wait_until(lambda: client.barrier() or client.streams[large].window > LARGEST / 2)
        assert client.streams[small].window <= f.WINDOW
        assert client.streams[large].window <= LARGEST < client.streams[0].window
        client.send(f.reset(large))
        following = upload(client, 60_000)
        wait_until(lambda: client.barrier() or client.streams[following].window > 2 * FIRST_STEP)


def test_a_grown_window_lets_a_client_send_at_most_a_24th_of_the_budget_at_once(serve):
    """New streams can use the connection's whole window before the client learns that the windows have been
    narrowed."""
    with Http2Upstream() as upstream, far_client(serve(upstream.port)) as client:
        upload(client, 60_000)
        connection = client.streams[0]
        wait_until(lambda: client.barrier() or connection.window > LARGEST)
        assert connection.window <= BUDGET / 24


def budget_used(sidecar):
    return scrape(sidecar).value("outrider_memory_budget_used_bytes")


@pytest.mark.parametrize("last_bytes", [0, 1000])
def test_a_complete_upload_returns_its_grown_window_to_the_budget_before_the_response(serve, last_bytes):
    with Http2Upstream(lambda stream: None) as upstream:
        sidecar = serve(upstream.port)
        with far_client(sidecar) as client:
            stream = upload(client, 60_000)
            wait_until(lambda: budget_used(sidecar) >= FIRST_STEP - f.WINDOW)
            client.send(f.data(stream, bytes(last_bytes), end=True))
            wait_until(lambda: upstream.streams and upstream.streams[0].ended_by is not None)
            assert budget_used(sidecar) < FIRST_STEP / 4


def test_a_complete_upload_counts_in_the_budget_while_its_upstream_does_not_read(running):
    with socket.create_server(("127.0.0.1", 0)) as upstream:
        sidecar = running.serve(upstream.getsockname()[1])
        with far_client(sidecar) as client:
            stream = upload(client, FIRST_STEP)
            # The window stays closed once the kernel's buffers are full.
            while window := client.streams[stream].window:
                assert not client.streams[stream].over
                client.upload(stream, bytes(window), end=False)
                clock.settle()
                client.barrier()
            client.send(f.data(stream, b"", end=True))
            client.barrier()
            assert budget_used(sidecar) > FIRST_STEP / 4
    wait_until_idle(sidecar)


def test_a_download_gets_a_larger_window(serve):
    with Http2Upstream(lambda stream: stream.head()) as upstream:
        upstream.settings_allowed.clear()
        with serve(upstream.port).client() as client:
            client.send(request_bytes())
            wait_until(lambda: upstream.connections)
            clock.sleep(ROUND_TRIP)
            upstream.settings_allowed.set()
            (stream,) = wait_until(lambda: upstream.streams)
            stream.connection.send(f.data(stream.id, bytes(60_000)))
            wait_until(lambda: stream.granted >= FIRST_STEP - f.WINDOW)
            stream.connection.send(f.data(stream.id, bytes(900_000), end=True))
            assert len(client.response().body) == 960_000


def test_windows_stop_growing_at_a_quarter_of_the_budget_and_grow_again_when_streams_end(serve):
    def grows():
        stream = upload(client, 60_000)
        wait_until(lambda: client.barrier() or client.streams[stream].window > f.WINDOW - 60_000)
        streams.append(stream)
        return client.streams[stream].window > 2 * f.WINDOW

    streams = []
    with Http2Upstream() as upstream, far_client(serve(upstream.port)) as client:
        while grows():
            assert len(streams) < 280, "the windows exceed a quarter of the budget"
        assert len(streams) > 128
        client.send(b"".join(f.reset(stream) for stream in streams))
        wait_until(grows)
