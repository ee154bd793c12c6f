"""gRPC tests that wait for long timers, or need a heavyweight third-party program."""
import pathlib
import subprocess

import pytest

from harness import clock, free_port, node_environment
from harness.protocols.grpc_calls import STORE, Talk
from harness.protocols.grpc_peers import GrpcServer, channel
from harness.sidecar import Sidecar, cluster, route


@pytest.mark.nightly
@pytest.mark.realtime
def test_grpc_js_on_both_sides():
    environment = node_environment("@grpc/grpc-js")
    port = free_port()
    with Sidecar(route(cluster="app", idempotency={"store": "keys"}) + cluster("app", port)
                 + STORE) as sidecar:
        subprocess.run(["node", pathlib.Path(__file__).with_name("grpc_js.js"), str(port), str(sidecar.port)],
                       check=True, env=environment, timeout=200)


def test_a_stream_may_be_silent_for_longer_than_the_default_limits():
    with GrpcServer() as server, Sidecar(route(cluster="app") + cluster("app", server.port),
                                         inbound={"idle_timeout": "5s"}) as sidecar:
        with channel(sidecar.port) as through:
            (talk := Talk(through, timeout=None)).say(b"a")
            clock.advance(620)  # twice body_idle_timeout's default
            talk.say(b"b")
            assert talk.end().code == 0
