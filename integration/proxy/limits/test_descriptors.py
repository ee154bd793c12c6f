"""Tests a process that has run out of file descriptors.

These tests do not run under sanitizers. UBSan uses a pipe to check whether an object is readable, and without
descriptors it reports every object as invalid.
"""
import contextlib
import os
import socket

import pytest

from harness import clock
from harness.monitoring.exposition import scrape
from harness.sidecar import Sidecar, app, cluster, request_bytes, route, wait_until
from harness.traffic.resources import open_files
from harness.wire import ProtocolError, RawClient

pytestmark = [pytest.mark.unsanitized, pytest.mark.slow]


def test_busy_clients_use_up_the_descriptors_and_admin_still_responds():
    """Each client takes two descriptors. The reserved descriptors are for the admin ports."""
    limit = 256
    with socket.socket() as silent, contextlib.ExitStack() as stack:
        silent.bind(("127.0.0.1", 0))
        silent.listen(1024)  # accepts connections and never responds
        body = (route("held", match={"path_prefix": "/held"}, cluster="silent")
                + route("rest", respond={"body": "hello"}) + cluster("silent", silent.getsockname()[1]))
        sidecar = Sidecar(body, workers=2, prefix=open_files(limit))
        sidecar.admin_keys = {"status_listen": f"127.0.0.1:{sidecar.status_port}"}
        stack.enter_context(sidecar)
        descriptors = lambda: len(os.listdir(f"/proc/{sidecar.child.pid}/fd"))  # noqa: E731
        clients = [stack.enter_context(sidecar.client()) for _ in range(100)]
        for client in clients:
            client.send(request_bytes("/held"))
        wait_until(lambda: descriptors() >= limit - 70, 10, "the end of the shared descriptors, or nearly")
        sidecar.wait_for_log("serves with")  # the startup lines must not count as lines about the flood
        before = len(sidecar.log(limit=None).splitlines())
        flood = []
        for _ in range(20):
            for _ in range(20):
                flood.append(stack.enter_context(socket.socket()))
                flood[-1].setblocking(False)
                flood[-1].connect_ex(("127.0.0.1", sidecar.port))
            # Open more idle admin connections than there are reserved descriptors, so that those descriptors
            # must be reused.
            for port in (sidecar.admin_port, sidecar.status_port):
                stack.enter_context(RawClient(port))
                stack.enter_context(RawClient(port))
            for port in (sidecar.admin_port, sidecar.status_port):
                assert sidecar.admin("/live", port=port).status == 200
            assert descriptors() <= limit
        sidecar.wait_for_log("out of file descriptors")
        lines = sidecar.log(limit=None).splitlines()
        assert sum("out of file descriptors" in line for line in lines) == 1, lines
        assert len(lines) - before < 10, lines[before:]
        # The exact count depends on whether a worker ran out of descriptors while accepting, or had paused
        # accepting.
        wait_until(lambda: scrape(sidecar).value("outrider_connections_shed_total") >= 1, 10, "the count")
        for client in clients:
            client.reset()
        for sock in flood:
            sock.close()
        wait_until(lambda: descriptors() < limit - 100, 10, "their return")
        wait_until(lambda: sidecar.json("/server_info")["connections"] == 0, 10,
                   "the end of those that were still taken")
        # Retry, because the rest of the flood is still ahead in the accept queue, and uses up the descriptors
        # once more.

        def served():
            try:
                return sidecar.get().status == 200
            except (OSError, ProtocolError):
                return False

        wait_until(served, 10, "an answer to a new client")


def test_without_descriptors_the_workers_rest_and_no_endpoint_is_blamed():
    """Opens 400 persistent connections under a limit of 300 open files."""
    with socket.socket() as silent, app() as upstream, app() as other, contextlib.ExitStack() as stack:
        silent.bind(("127.0.0.1", 0))
        silent.listen(1024)  # accepts connections and never responds
        body = (route("held", match={"path_prefix": "/held"}, cluster="silent")
                + route("rest", cluster="good") + cluster("silent", silent.getsockname()[1]) + cluster(
                    "good", upstream.port, other.port,
                    outlier={"consecutive_failures": 1, "max_ejected_percent": 100},
                    health={"kind": "tcp", "interval": "100ms", "timeout": "100ms", "unhealthy_after": 1}))
        sidecar = stack.enter_context(Sidecar(body, workers=2, prefix=open_files(300)))
        others = [stack.enter_context(sidecar.client()) for _ in range(20)]
        for _ in range(400):
            flood = stack.enter_context(socket.socket())
            flood.setblocking(False)
            flood.connect_ex(("127.0.0.1", sidecar.port))
            with contextlib.suppress(OSError):
                flood.sendall(request_bytes("/held"))
        # Each held request needs a second descriptor, which uses up the rest.
        wait_until(lambda: scrape(sidecar).value("process_open_fds") >= 230, 10, "the end of the descriptors")
        # Each request waits 5 s for a descriptor, so all are sent at once.
        for client in others:
            client.send(request_bytes("/good"))
        responses = []
        for client in others:
            with contextlib.suppress(ProtocolError):
                responses.append(client.response())
        assert {response.status for response in responses} <= {200, 503}
        before = scrape(sidecar).value("process_cpu_seconds_total")
        clock.sleep(2)  # the measurement period
        metrics = scrape(sidecar)
        assert metrics.value("process_cpu_seconds_total") - before < 0.5, "nobody spins"
        assert metrics.value("outrider_outlier_ejections_total", cluster="good") == 0
        for one in (upstream, other):
            assert metrics.value("outrider_endpoint_healthy", cluster="good",
                                 endpoint=f"127.0.0.1:{one.port}") == 1
