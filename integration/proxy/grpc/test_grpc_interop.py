"""Tests what gRPC libraries send or expect beyond what the HTTP/2 specification says."""
import pytest

from harness.protocols import frames as f
from harness.protocols.grpc_peers import GrpcServer, call, grpc
from harness.protocols.http2_upstream import Http2Upstream
from harness.traffic.resilience import Subject, wait_until_idle

GRPC = [("content-type", "application/grpc"), ("te", "trailers")]
STORE = '\n[store.keys]\nkind = "memory"\n'


@pytest.fixture(scope="module")
def running():
    one = Subject()
    with one.sidecar:
        yield one


@pytest.fixture
def serve(running):
    yield lambda *arguments, **keys: running.serve(*arguments, more=STORE, **keys)
    wait_until_idle(running.sidecar)


@pytest.mark.parametrize("key", [[], [("idempotency-key", "empty")]], ids=["plain", "keyed"])
def test_a_call_without_messages_ends_with_a_data_frame(serve, key):
    with Http2Upstream(lambda stream: stream.grpc_reply(b"")) as app:
        with f.FrameClient(serve(app.port, idempotency={"store": "keys"}).port) as client:
            client.send(f.headers(1, f.head("/t.T/M", "POST", GRPC + key), end=False) + f.data(1, b"", True))
            assert client.response(1).heads[-1][b"grpc-status"] == b"0"
        assert app.streams[0].ended_by == f.DATA


@pytest.mark.parametrize("messages", [[], [b"part"]], ids=["trailers-only", "trailers"])
@pytest.mark.parametrize("text", ["no such user: ", " leading", " "])
def test_a_status_message_keeps_the_spaces_at_its_ends(serve, text, messages):
    def not_found(requests, context):
        yield from messages
        context.abort(grpc.StatusCode.NOT_FOUND, text)

    with GrpcServer(not_found) as app:
        sidecar = serve(app.port, idempotency={"store": "keys"})
        key = {"idempotency_key": f"space-{len(text)}-{len(messages)}"}
        for metadata in ({}, key, key):
            result = call(sidecar, **metadata)
            assert (result.code, result.details, result.messages) == (5, text, messages)
        assert len(app.calls) == 2


def test_metadata_is_trimmed_in_both_directions(serve):
    def padded(requests, context):
        context.send_initial_metadata([("first", "1 ")])
        context.set_trailing_metadata([("last", " 2")])
        yield from requests

    with GrpcServer(padded) as app:
        result = call(serve(app.port), authorization="Bearer ")
        assert (result.code, result.head["first"], result.trailers["last"]) == (0, "1", "2")
        assert app.calls[0].metadata["authorization"] == "Bearer"


def test_other_messages_with_such_a_value_stay_malformed(serve):
    with Http2Upstream(lambda stream: stream.head(200, [("a", "b ")], end=True)) as app:
        with f.FrameClient(serve(app.port, cluster_keys={"protocol": "http2"}).port) as client:
            assert client.get(more=[("a", "b ")]).reset == f.PROTOCOL_ERROR
            assert not app.streams
            assert client.get().status == 502
