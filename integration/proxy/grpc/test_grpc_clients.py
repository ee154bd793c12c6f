"""Some behavior of legitimate gRPC clients looks like an attack. Whatever works directly must also work
through outrider."""
import threading

import pytest

from harness.clock import DEADLINE
from harness.monitoring.exposition import scrape
from harness.protocols import frames as f
from harness.protocols.frames import FrameClient
from harness.protocols.grpc_peers import GrpcServer, begin, channel, echo, grpc, result
from harness.protocols.http2_upstream import Http2Upstream
from harness.sidecar import Sidecar, cluster, route, wait_until

GRPC = [("content-type", "application/grpc"), ("te", "trailers")]
MESSAGE = b"\0" + f.number(1) + b"x"
AUTHORITIES = ["/run/app.sock", "run%2Fapp.sock", "127.0.0.1:1,127.0.0.1:2", "user@host", "[::1]:1,[::1]:2"]


def to(server, more=""):
    return Sidecar(route("wait", match={"path": "/t.T/Wait"}, cluster="app", fault={"delay": "1m"}) + more
                   + route(cluster="app") + cluster("app", server.port), drain={"timeout": "100ms"})


def grpc_status(port, authority, method="POST", fields=GRPC):
    with FrameClient(port) as client:
        stream = client.request("/t.T/M", method, fields, authority=authority, end=False)
        client.upload(stream, MESSAGE)
        response = client.response(stream)
        return response.status, response.heads[-1].get(b"grpc-status")


def test_the_authority_of_a_call_need_not_be_a_host():
    with GrpcServer() as server, to(server) as sidecar:
        for port in server.port, sidecar.port:
            assert [grpc_status(port, one) for one in AUTHORITIES] == [(200, b"0")] * len(AUTHORITIES)
            with grpc.insecure_channel(f"ipv4:127.0.0.1:{port},127.0.0.1:{port}",
                                       [("grpc.enable_http_proxy", 0)]) as through:
                assert result(begin(through)).code == 0
        for method, fields in [("PUT", GRPC), ("POST", []), ("POST", [("content-type", "a/b")] + GRPC)]:
            assert grpc_status(sidecar.port, "a,b", method, fields) == (400, None), "only calls may"


def test_the_authority_arrives_unchanged_unless_the_listener_matches_hosts():
    with Http2Upstream(lambda stream: stream.grpc_reply(b"x")) as server:
        with to(server) as sidecar:
            assert grpc_status(sidecar.port, "/run/app.sock") == (200, b"0")
        with to(server, route("admin", match={"host": "admin"}, respond={"status": 403})) as sidecar:
            assert grpc_status(sidecar.port, "admin,x") == (400, None)
        assert [stream.fields[":authority"] for stream in server.streams] == ["/run/app.sock"]


def test_a_call_is_served_beside_300_open_ones():
    with GrpcServer() as server, to(server) as sidecar, channel(sidecar.port) as through:
        waiting = [begin(through, method="/t.T/Wait", timeout=60) for _ in range(300)]
        wait_until(lambda: scrape(sidecar).value("outrider_http2_streams") == len(waiting))
        assert result(begin(through)).code == 0


@pytest.mark.parametrize("how", ["cancel", "deadline"])
def test_calls_that_are_given_up_do_not_end_another_call(how):
    go_on = threading.Event()

    def slow(requests, context):
        go_on.wait(DEADLINE)
        yield from requests

    with GrpcServer(slow, echo) as server, to(server) as sidecar, channel(sidecar.port) as through:
        other = begin(through, timeout=60)
        wait_until(lambda: server.calls)

        def give_up():
            calls = [begin(through, method="/t.T/Wait", timeout=0.1 if how == "deadline" else None)
                     for _ in range(200)]
            for one in calls:
                one.cancel() if how == "cancel" else one.code()
            # A slow sidecar must not fall so far behind that it sees 1,000 more resets after its GOAWAY.
            assert result(begin(through)).code == 0
            return scrape(sidecar).sum("outrider_http2_violations_total", kind="resets")

        wait_until(give_up, 40, "the graceful GOAWAY")
        assert result(begin(through)).code == 0
        go_on.set()
        assert result(other)[:2] == (0, [b"x"])
