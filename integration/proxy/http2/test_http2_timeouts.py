"""gRPC streams may stall for longer than the timeouts that end other streams."""
import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.protocols import frames as f
from harness.protocols.grpc_peers import GrpcServer, echo
from harness.sidecar import Sidecar, cluster, route

pytestmark = pytest.mark.nightly


def test_a_grpc_call_may_keep_its_window_closed():
    message = b"\0" + f.number(1000) + bytes(1000)
    with GrpcServer(echo) as app:
        body = route("own", match={"path": "/own"},
                     respond={"body": "too long"}) + route(cluster="app") + cluster("app", app.port)
        with Sidecar(body) as sidecar, f.FrameClient(sidecar.port, stream_window=1) as client:
            client.sock.settimeout(DEADLINE)
            call = client.request("/test.Service/Echo", "POST", [("content-type", "application/grpc")],
                                  end=False)
            client.upload(call, message)
            client.until(lambda: client.streams[call].body)
            witness = client.request("/own")
            client.until(lambda: client.streams[witness].body)
            clock.advance(310)
            assert client.response(witness).reset == f.CANCEL
            client.send(f.window(call, 2000))
            response = client.response(call)
            assert (response.body, response.heads[-1].get(b"grpc-status")) == (message, b"0")


@pytest.mark.realtime
def test_grpc_consumers_may_pause_while_connections_are_scarce():
    """One consumer keeps its window closed, and the other does not read its socket."""
    def feed(requests, context):
        yield from [bytes(100_000)] * 100

    with GrpcServer(feed) as app:
        body = route("own", match={"path": "/own"},
                     respond={"body": "too long"}) + route(cluster="app") + cluster("app", app.port)
        with Sidecar(body, runtime={"max_connections": 4}) as sidecar, \
             f.FrameClient(sidecar.port, stream_window=1) as closed, \
             f.FrameClient(sidecar.port, receive_buffer=4096) as unread, \
             f.FrameClient(sidecar.port, stream_window=1) as witness:
            for client in closed, unread:
                client.request("/test.Service/Feed", "POST", [("content-type", "application/grpc")])
            for _ in range(7):  # each takes the 5 s grace period of min_read_rate
                assert witness.get("/own").reset == f.CANCEL
            closed.send(f.window(1, 1 << 30))
            for client in closed, unread:
                assert client.response(1).heads[-1].get(b"grpc-status") == b"0"
