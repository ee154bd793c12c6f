"""The control plane's ports reject requests from other sites' web pages, and serve probes despite slow and
idle clients."""
import contextlib
import signal
import socket

import pytest

from harness.control.control_plane import ControlPlane, text
from harness.monitoring.on_call import NodeWithAdmin
from harness.sidecar import ask, request_bytes
from harness.wire import RawClient

PUT = b'{"key":"YQ==","value":"Yg=="}'
WEBSOCKET = [("Connection", "Upgrade"), ("Upgrade", "websocket"), ("Sec-WebSocket-Version", "13"),
             ("Sec-WebSocket-Key", "dGhlIHNhbXBsZSBub25jZQ==")]
CROWDS = {"silent": b"", "idle": request_bytes("/live"), "slow head": b"GET /live HTTP/1.1\r\nHo",
          "slow body": request_bytes("/v3/kv/put", method="POST", body=PUT)[:-1],
          "http2": b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0"}


class NodeWithFewFiles(NodeWithAdmin):
    def command(self):
        return ["sh", "-c", 'ulimit -n 200 && exec "$@"', "sh", *super().command()]


@pytest.fixture(scope="module", params=[(NodeWithAdmin, 32), (NodeWithFewFiles, 10000)],
                ids=["few connections", "few files"])
def node(request):
    control_plane = ControlPlane(1, kind=request.param[0], max_connections=request.param[1])
    try:
        yield control_plane.start().nodes[0]
    finally:
        control_plane.stop()


def send(port, *arguments):
    with RawClient(port) as client:
        return ask(client, *arguments)


@pytest.mark.parametrize("host,origin", [("127.0.0.1", "http://evil.example"), ("localhost", "null"),
                                         ("localhost:2379", "http://localhost:3000"),
                                         ("evil.example", "http://evil.example")])
def test_cross_origin_requests_are_refused(node, host, origin):
    page = [("Origin", origin), ("Connection", "Origin")]
    assert send(node.port, "/v3/kv/put", host, page, "POST", PUT).status == 403
    assert send(node.port, "/v3/watch", host, page + WEBSOCKET).status == 403
    grpc = [*page, ("Content-Type", "application/grpc")]
    assert send(node.port, "/etcdserverpb.KV/Put", host, grpc, "POST", bytes(5)).one("grpc-status") == b"7"
    assert send(node.admin_port, "/metrics", host, page).status == 403


@pytest.mark.parametrize("site, code", [("cross-site", 403), ("same-site", 403), ("same-origin", 200)])
def test_cross_site_request_without_origin_header_is_detected(node, site, code):
    assert send(node.admin_port, "/metrics", "localhost", [("Sec-Fetch-Site", site)]).status == code


def test_non_browser_clients_may_use_any_host_name(node):
    for fields in [], [("Sec-Fetch-Mode", "cors"), ("User-Agent", "node")]:
        assert send(node.port, "/v3/kv/put", "etcd.example", fields, "POST", PUT).status == 200


def test_a_websocket_is_refused(node):
    assert send(node.port, "/v3/watch", "127.0.0.1:2379", WEBSOCKET).status == 405


@pytest.mark.parametrize("crowd", CROWDS)
@pytest.mark.parametrize("which", ["port", "admin_port"])
def test_a_connection_flood_blocks_no_probe_and_ends_no_watch(node, which, crowd):
    with contextlib.ExitStack() as stack:
        watch = node.stream("/watch", {"create_request": {"key": text("watched")}})
        stack.callback(watch.close)
        watch.next()
        for _ in range(300):
            sock = stack.enter_context(socket.create_connection(("127.0.0.1", getattr(node, which))))
            with contextlib.suppress(ConnectionError):
                sock.sendall(CROWDS[crowd])
        assert send(node.port, "/live").status == 200 == send(node.admin_port, "/live").status
        node.put("watched", crowd)
        assert watch.events(1)


def test_log_rotation_signal_does_not_stop_a_node(node):
    node.signal(signal.SIGUSR1)
    assert node.get("/live")[0] == 200
