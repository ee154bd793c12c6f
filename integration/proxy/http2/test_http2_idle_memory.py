"""A quiet HTTP/2 connection gives the pages of its frame buffer back, and goes on working."""
import contextlib
import pathlib
import re

import pytest

from harness import clock
from harness.protocols.frames import FrameClient
from harness.protocols.http2_upstream import Http2Upstream
from harness.sidecar import Sidecar, app, cluster, route

CLIENTS = 100
LARGE = b"~" * 15_000  # does not compress, so it fills four pages of the buffer


def resident_kib(sidecar):
    rollup = pathlib.Path(f"/proc/{sidecar.child.pid}/smaps_rollup").read_text()
    return int(re.search(r"Anonymous:\s*(\d+)", rollup)[1])


@pytest.mark.unsanitized
def test_quiet_connections_release_their_frame_buffers():
    with app(script=lambda exchange: exchange.reply(fields=[(b"X-Large", LARGE)])) as upstream, \
            Sidecar(route(cluster="app") + cluster("app", upstream.port)) as sidecar, \
            contextlib.ExitStack() as stack:
        clients = [stack.enter_context(FrameClient(sidecar.port)) for _ in range(CLIENTS)]
        with clock.stopped():
            assert {client.get().status for client in clients} == {200}
            busy = resident_kib(sidecar)
            clock.advance(1.1)
            clock.advance(1.1)
            # Four pages are 16 KiB, but the process may meanwhile allocate about 70 KiB elsewhere.
            assert busy - resident_kib(sidecar) >= CLIENTS * 14
        assert {client.get().heads[0][b"x-large"] for client in clients} == {LARGE}


def test_a_stream_that_is_open_on_both_sides_survives_a_quiet_time():
    with Http2Upstream(lambda stream: stream.reply(b"done")) as upstream, \
            Sidecar(route(cluster="app") + cluster("app", upstream.port, protocol="http2")) as sidecar, \
            FrameClient(sidecar.port) as client:
        assert client.get().body == b"done"
        upload = client.request("/", "POST", end=False)
        client.upload(upload, b"first", end=False)
        client.barrier()
        for _ in range(3):
            clock.advance(1.1)
        client.upload(upload, b"second")
        assert client.response(upload).body == client.get().body == b"done"
