"""A service loses no request when it shuts down gracefully, restarts behind a port forwarder, or listens on
::1."""
import contextlib
import signal
import subprocess

import pytest

from harness import Process, accepts, free_port
from harness.clock import DEADLINE
from harness.protocols.http2_upstream import Http2Upstream
from harness.protocols.pki import WEB, TlsSidecar, TlsUpstream
from harness.sidecar import ask, cluster, namespace_or_skip, request_bytes, route, wait_until
from harness.traffic.resilience import (Turns, Waiting, closes, cluster_of, echo, endpoint_of, status,
                                        wait_for_state, wait_until_idle)
from harness.upstream import ScriptedUpstream

PATIENT = {"hold": "60s"}
# Each entry has an upstream and the settings of its cluster.
PROTOCOLS = {
    "http1": (ScriptedUpstream, {}),
    "pipelined": (ScriptedUpstream, {"pipelining": {"trust_order": True}}),
    "http2": (Http2Upstream, {"protocol": "http2"}),
    "tls": (TlsUpstream, {"tls": "mutual"}),
}


def sidecar_for(endpoint, workers=1, **keys):
    body = route(cluster="app") + cluster("app", endpoint, **{"limits": PATIENT, **keys})
    return TlsSidecar(body, WEB, "off", workers=workers)


class Node(Process):
    """A server that shuts down as Node's manual recommends. It responds to /term after SIGTERM, and to /usr2
    after SIGUSR2."""

    name = "node"
    SOURCE = """
    const parked = {'/term': [], '/usr2': []}
    const server = require('http').createServer((request, response) => {
      console.log(request.method, request.url)
      request.url in parked ? parked[request.url].push(response) : response.end()
    })
    server.keepAliveTimeout = 3600e3  // only the client closes
    server.listen(+process.argv[1], '127.0.0.1')
    process.on('SIGTERM', () => { server.close(() => process.exit()); parked['/term'].forEach(r => r.end()) })
    process.on('SIGUSR2', () => parked['/usr2'].forEach(r => r.end()))
    """

    def __init__(self, port):
        super().__init__()
        self.port = port

    def command(self):
        return ["node", "-e", self.SOURCE, str(self.port)]

    def ready(self):
        return accepts(self.port)

    def stop(self):
        self.kill()  # after SIGTERM, Node 18 would wait for the sidecar's idle connections


class Forwarder(Process):
    """socat accepts on its own port, and closes the connection if the target refuses."""

    name = "socat"

    def __init__(self, target, port=None, ipv6=False):
        super().__init__()
        self.target, self.port, self.ipv6 = target, port or free_port(), ipv6

    def command(self):
        listen = f"TCP6-LISTEN:{self.port},bind=[::1]" if self.ipv6 else \
            f"TCP4-LISTEN:{self.port},bind=127.0.0.1"
        return ["socat", "-d", "-d", f"{listen},fork,reuseaddr,backlog=128", f"TCP4:127.0.0.1:{self.target}"]

    def ready(self):
        return "listening on" in self.log(None)

    def stop(self):
        self.kill()


# ---- an endpoint that refuses loses its connections --------------------------------------------------------


@pytest.mark.needs("node")
@pytest.mark.parametrize("noticed_by", ["request", "check"])
def test_node_exits_after_server_close(noticed_by):
    """Node keeps the connections that were busy at server.close(), and exits only when they have closed."""
    port = free_port()
    # With this threshold, failed checks alone never make the endpoint unhealthy.
    checks = {"health": {"kind": "tcp", "interval": "1s", "timeout": "900ms", "unhealthy_after": 100}}
    keys = checks if noticed_by == "check" else {}
    with Node(port) as old, sidecar_for(port, workers=2, idle_timeout="1h", **keys) as sidecar, \
            contextlib.ExitStack() as stack, Waiting(sidecar.port) as waiting:
        clients = [stack.enter_context(sidecar.client()) for _ in range(8)]
        for client, target in zip(clients, ["/term"] * 4 + ["/usr2"] * 4):
            client.send(request_bytes(target, method="POST", body=b""))
        wait_until(lambda: old.log().count("POST") == 8)
        old.signal(signal.SIGTERM)
        assert [client.response().status for client in clients[:4]] == [200] * 4

        held = [waiting.send("/held", "POST")] if noticed_by == "request" else []
        wait_until(lambda: endpoint_of(sidecar, port)["connections"] == 4, what="the idle connections' end")
        # The new process listens while the old one still works, and the busy connections must not be reused.
        with Node(port) as new:
            assert [waiting.response(client).status for client in held] == [200] * len(held)
            old.signal(signal.SIGUSR2)
            assert [client.response().status for client in clients[4:]] == [200] * 4
            assert old.wait() == 0
            assert [ask(client, method="POST", body=b"").status for client in clients] == [200] * 8
            assert (old.log().count("POST"), new.log().count("POST")) == (8, 8 + len(held))


@pytest.mark.needs("socat")
@pytest.mark.parametrize("protocol", ["pipelined", "http2"])
def test_shared_connections_close_after_a_refusal_too(protocol):
    make, keys = PROTOCOLS[protocol]
    health = {"kind": "tcp", "interval": "300ms", "timeout": "290ms", "unhealthy_after": 100}
    with make() as upstream, Forwarder(upstream.port) as port_of_app, \
            sidecar_for(port_of_app.port, health=health, **keys) as sidecar:
        assert sidecar.get().status == 200
        assert endpoint_of(sidecar, port_of_app.port)["connections"] == 1
        # socat's children keep their connections open, and exit when those close.
        port_of_app.signal(signal.SIGTERM)
        wait_until(lambda: endpoint_of(sidecar, port_of_app.port)["connections"] == 0)


# ---- port forwarders ---------------------------------------------------------------------------------------


@pytest.mark.needs("socat")
@pytest.mark.parametrize("protocol", PROTOCOLS)
def test_requests_wait_behind_a_forwarder(protocol):
    make, keys = PROTOCOLS[protocol]
    inner = free_port()
    with make() as upstream, Forwarder(inner) as forwarder, \
            sidecar_for(forwarder.port, workers=2, **keys) as sidecar, Waiting(sidecar.port) as waiting:
        clients = [waiting.send("/first")]
        wait_for_state(sidecar, forwarder.port, "unhealthy")
        clients += [waiting.send("/later", "POST") for _ in range(2)]
        # The forwarder accepts every health check's connection. That must not release the held requests.
        accepted = forwarder.log(None).count("accepting connection")
        wait_until(lambda: forwarder.log(None).count("accepting connection") >= accepted + 3)
        wait_until(lambda: cluster_of(sidecar)["pending"] == 3)
        with Forwarder(upstream.port, inner):
            assert [waiting.response(client).status for client in clients] == [200] * 3
        wait_until_idle(sidecar)


@pytest.mark.needs("socat")
def test_a_post_is_not_repeated_but_its_probe_protects_later_requests():
    def dies(exchange):
        exchange.read_body()
        port_of_app.kill()

    with ScriptedUpstream(dies) as upstream, Forwarder(upstream.port) as port_of_app, \
            Forwarder(port_of_app.port) as forwarder, sidecar_for(forwarder.port) as sidecar:
        assert sidecar.get(method="POST", body=b"x").status == 502
        assert "closes them" in wait_for_state(sidecar, forwarder.port, "unhealthy")["reason"]
        assert len(upstream.requests) == 1


def test_a_service_that_keeps_the_probe_open_is_not_refusing():
    with ScriptedUpstream(closes) as upstream, sidecar_for(upstream.port) as sidecar:
        assert sidecar.get().status == 502
        assert len(upstream.requests) == 2, "only the implicit retry"
        probe = upstream.connections[1]
        assert probe.closed_by_proxy.wait(DEADLINE) and probe.received == b""
        assert "unhealthy" not in sidecar.log()


@pytest.mark.parametrize("method, sent", [("GET", 3), ("PUT", 2), ("POST", 1)])
def test_a_request_that_ends_its_service_is_repeated_at_most_twice(method, sent):
    class Fragile(ScriptedUpstream):
        """Closes the connection on each request, and also closes the next connection."""

        def _serve(self, connection):
            if connection.number > 0 and self.connections[connection.number - 1].requests:
                return connection.close()
            super()._serve(connection)

    with Fragile(closes) as upstream, sidecar_for(upstream.port) as sidecar:
        assert sidecar.get(method=method).status == 502
        assert len(upstream.requests) == sent


@pytest.mark.needs("socat")
def test_the_hold_bounds_the_wait_behind_a_forwarder():
    with Forwarder(free_port()) as forwarder, \
            sidecar_for(forwarder.port, limits={"hold": "200ms"}) as sidecar:
        assert sidecar.get().status == 502
        wait_until_idle(sidecar)


# ---- localhost ---------------------------------------------------------------------------------------------


@pytest.mark.needs("socat")
@pytest.mark.parametrize("protocol", ["http1", "pipelined", "http2"])
def test_localhost_reaches_a_service_on_ipv6(protocol):
    make, keys = PROTOCOLS[protocol]
    with make() as upstream, Forwarder(upstream.port, ipv6=True) as app, \
            sidecar_for(f"localhost:{app.port}", limits={"hold": "0s"}, health={"path": "/healthz"},
                        **keys) as sidecar:
        assert [sidecar.get().status, sidecar.get(method="POST", body=b"x").status] == [200, 200]
        assert [one["state"] for one in cluster_of(sidecar)["endpoints"]] == ["healthy"]


@pytest.mark.needs("socat")
def test_localhost_follows_restarts_between_the_families_and_prefers_ipv4():
    port = free_port()
    with ScriptedUpstream(status(200, b"4")) as four, ScriptedUpstream(status(200, b"6")) as six, \
            sidecar_for(f"localhost:{port}") as sidecar, Waiting(sidecar.port) as waiting:
        with Forwarder(four.port, port):
            assert sidecar.get().body == b"4"
        wait_until(lambda: not accepts(port))
        client = waiting.send("/", "POST")
        wait_for_state(sidecar, port, "unhealthy")
        with Forwarder(six.port, port, ipv6=True):
            assert waiting.response(client).body == b"6"
            with Forwarder(four.port, port):
                assert sidecar.get().body == b"4"


@pytest.mark.needs("namespaces")
def test_localhost_on_a_machine_without_ipv6():
    with contextlib.closing(namespace_or_skip()) as namespace, namespace.entered():
        subprocess.run(["ip", "-6", "address", "flush", "dev", "lo"], check=True)
        port = free_port()
        with sidecar_for(f"localhost:{port}") as sidecar, Waiting(sidecar.port) as waiting:
            client = waiting.send("/", "POST")
            assert wait_for_state(sidecar, port, "unhealthy")["reason"] == "connection refused"
            with ScriptedUpstream(port=port):
                assert waiting.response(client).status == 200


# ---- Keep-Alive --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("protocol", ["http1", "pipelined"])
def test_an_idle_connection_closes_by_the_announced_timeout(protocol):
    with ScriptedUpstream(status(200, fields=[(b"Keep-Alive", b"timeout=1")])) as upstream, \
            sidecar_for(upstream.port, idle_timeout="1h", **PROTOCOLS[protocol][1]) as sidecar, \
            sidecar.client() as client:
        assert not ask(client).all("keep-alive")
        assert upstream.connections[0].closed_by_proxy.wait(DEADLINE)


def test_a_connection_carries_no_more_requests_than_announced():
    script = Turns(status(200, fields=[(b"Keep-Alive", b"timeout=600, max=3")]), echo)
    with ScriptedUpstream(script) as upstream, sidecar_for(upstream.port) as sidecar, \
            sidecar.client() as client:
        assert [ask(client, method="POST", body=b"x").status for _ in range(7)] == [200] * 7
        assert [len(connection.requests) for connection in upstream.connections] == [3, 4]
