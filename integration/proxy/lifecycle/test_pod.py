"""Tests what a pod needs from its sidecar: the admin socket, the port, IPv4 and IPv6, the drain, and
warnings."""
import contextlib
import os
import pathlib
import signal
import socket
import socketserver
import stat
import subprocess
import tempfile
import threading

import pytest

from harness import Process, accepts, free_port
from harness.clock import DEADLINE
from harness.sidecar import (Sidecar, app, apps, ask, changed_environment, cluster, listener,
                             namespace_or_skip, route, run, run_unprivileged, wait_until)
from harness.wire import RawClient

OK = route(respond={"status": 200})


@pytest.fixture
def admin_socket():
    """A path in a directory that every user may enter, like a pod's emptyDir."""
    with tempfile.TemporaryDirectory() as directory:
        os.chmod(directory, 0o777)
        yield pathlib.Path(directory) / "admin.sock"


@pytest.fixture
def network():
    """Yields a network namespace, so that listeners on all addresses are not exposed on the machine's
    network."""
    namespace = namespace_or_skip()
    with namespace.entered():
        yield namespace
    namespace.close()


def get(host, port, target="/"):
    with socket.create_connection((host, port), DEADLINE) as connection:
        connection.sendall(f"GET {target} HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n".encode())
        return int(connection.makefile("rb").readline().split()[1])


def alerts(sidecar):
    return {alert["what"]: alert for alert in sidecar.json("/overview")["alerts"]}


# ---- OUTRIDER_SOCKET ----


def test_commands_of_any_user_find_the_socket_whatever_the_file_says(admin_socket):
    with changed_environment({"OUTRIDER_SOCKET": str(admin_socket)}):
        assert str(admin_socket) in run("live").stderr
        sidecar = Sidecar(OK).start()
        sidecar.kill()
        assert admin_socket.exists() and run("live").returncode == 1
        with sidecar:
            for command in ["live"], ["ready"], ["wait"], ["reload"], ["top", "--once"]:
                assert run_unprivileged(*command).returncode == 0, command
            assert "in use" in run("run", "--to", "3000", "--listen", "127.0.0.1:0").stderr
            sidecar.write("nonsense")
            assert [run(command).returncode for command in ("live", "ready", "reload")] == [0, 0, 1]


@pytest.mark.parametrize("name, open_to_all", [("admin.sock", True), ("private.sock", False)])
def test_the_socket_is_as_open_as_the_admin_interface(admin_socket, name, open_to_all):
    sidecar = Sidecar(OK, admin={"listen": f"unix:{admin_socket.with_name(name)}"},
                      prefix=["sh", "-c", 'umask 022; exec "$@"', "sh"])
    sidecar.ready = lambda: run("live").returncode == 0
    with changed_environment({"OUTRIDER_SOCKET": str(admin_socket)}), sidecar:
        assert bool(admin_socket.stat().st_mode & stat.S_IWOTH) == open_to_all


# ---- ports and families ----


@pytest.mark.needs("namespaces")
def test_a_sidecar_that_services_would_miss_is_not_ready(network):
    sidecar = Sidecar(OK, listeners=listener(8080, host="0.0.0.0"), environment={"OUTRIDER_PORT": "8081"})
    sidecar.ready = lambda: "serves with" in sidecar.log()
    with sidecar:
        assert b"port 8081 (OUTRIDER_PORT), but listener inbound is on" in sidecar.admin("/ready").body
        for sidecar.listeners in listener(8081, host="0.0.0.0"), listener(9000):
            assert sidecar.reload()[0] == 200 and sidecar.admin("/ready").status == 200


@pytest.mark.needs("namespaces")
def test_a_reload_cannot_move_the_listener_away_from_services(network):
    with Sidecar(OK, listeners=listener(8080, host="[::]"), environment={"OUTRIDER_PORT": "8080"}) as sidecar:
        sidecar.listeners = listener(8081, host="[::]")
        assert sidecar.reload()[0] != 200
        sidecar.wait_for_log("reload refused: Services reach")
        assert get("127.0.0.1", 8080) == 200 and sidecar.admin("/ready").status == 200


@pytest.mark.needs("namespaces")
def test_the_ipv6_wildcard_serves_both_families(network):
    pathlib.Path("/proc/sys/net/ipv6/bindv6only").write_text("1")
    with app() as upstream, Sidecar(route(cluster="app") + cluster("app", upstream.port), workers=2,
                                    listeners=listener(8080, host="0.0.0.0"),
                                    admin={"status_listen": "[::]:9902"}) as sidecar:
        sidecar.listeners = listener(8080, host="[::]")
        assert sidecar.reload()[0] == 200
        for host in "::1", "127.0.0.1":
            wait_until(lambda host=host: get(host, 8080) == 200)
            assert upstream.requests[-1].one("x-forwarded-for") == host.encode()
            assert get(host, 9902, "/live") == 200


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("step", [1, -1])
def test_an_ipv4_listener_keeps_its_clients_beside_the_ipv6_wildcard(network, step):
    both = [listener(8080, host="0.0.0.0"), listener(8080, "six", "[::]")][::step]
    with Sidecar(OK + route("six", listener="six", respond={"status": 202}), workers=2,
                 listeners="".join(both)):
        assert {(get("127.0.0.1", 8080), get("::1", 8080)) for _ in range(20)} == {(200, 202)}


@pytest.mark.needs("namespaces")
def test_the_ipv6_wildcard_works_without_ipv6(network):
    pathlib.Path("/proc/sys/net/ipv6/conf/all/disable_ipv6").write_text("1")
    sidecar = Sidecar(OK, listeners=listener(8080, host="[::]"), admin={"listen": "[::]:9901"})
    sidecar.admin_port = 9901
    with sidecar:
        assert get("127.0.0.1", 8080) == 200
        sidecar.wait_for_log("listener inbound on 0.0.0.0:8080")
        assert run("ready", "-c", sidecar.config).returncode == 0


@pytest.mark.needs("namespaces")
def test_services_reach_the_ipv4_wildcard_of_an_ipv6_pod(network):
    with Sidecar(OK, listeners=listener(8080, host="0.0.0.0"),
                 environment={"OUTRIDER_PORT": "8080", "POD_IP": "fd00::5"}):
        assert (get("127.0.0.1", 8080), get("::1", 8080)) == (200, 200)


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("variable, reason", [("OUTRIDER_GUARD", b'leader_guard = "shop"'),
                                              ("KEYS_URL", b"no route has a shared store")])
def test_a_file_without_what_inject_asked_for_is_not_ready(network, variable, reason):
    sidecar = Sidecar(OK, listeners=listener(8080, host="0.0.0.0"),
                      environment={"OUTRIDER_PORT": "8080", variable: "shop"})
    sidecar.ready = lambda: "serves with" in sidecar.log()
    with sidecar:
        response = sidecar.admin("/ready")
        assert response.status == 503 and reason in response.body


# ---- probes ----


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("admin, metrics", [({}, 404), ({"status_listen": "127.0.0.1:9902"}, 404),
                                            ({"status_listen": "[::]:19902"}, 200)])
def test_the_probes_work_with_any_file_and_open_nothing_else(network, admin, metrics):
    with Sidecar(OK, admin=admin, environment={"OUTRIDER_PROBE_PORT": "19902"}):
        for host in "127.0.0.2", "::1":
            found = [get(host, 19902, path) for path in ("/live", "/ready", "/metrics", "/config")]
            assert found == [200, 200, metrics, 404]


@contextlib.contextmanager
def pod_with_port_that_sends(reply):
    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            with contextlib.suppress(OSError):
                self.request.sendall(reply(self.request.recv(4096)))

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        sidecar = Sidecar(route(cluster="app") + cluster("app", server.server_address[1]),
                          environment={"OUTRIDER_PORT": "8080"})
        sidecar.ready = lambda: "serves with" in sidecar.log()
        try:
            with sidecar:
                yield sidecar
        finally:
            server.shutdown()


@pytest.mark.parametrize("reply", [
    b"", b"-ERR unknown command\r\n", b"\x15\x03\x01\x00\x02\x02\x46",
    b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n"],
    ids=["nothing", "lines", "alert of TLS", "TLS in Go"])
def test_a_pod_whose_port_speaks_no_plain_http_is_never_ready(reply):
    def has_reason():
        response = sidecar.admin("/ready")
        assert response.status == 503
        return b"speaks TLS or another protocol" in response.body

    with pod_with_port_that_sends(lambda _: reply) as sidecar:
        wait_until(has_reason)
        sidecar.wait_for_log("speaks TLS or another protocol")


def test_one_response_with_any_status_shows_that_the_port_speaks_http():
    requests = []
    reply = b"HTTP/1.1 400 Bad Request\r\nContent-Length: 9\r\n\r\nuse HTTPS"
    with pod_with_port_that_sends(lambda request: requests.append(request) or reply) as sidecar:
        wait_until(lambda: sidecar.admin("/ready").status == 200)
    assert [request.split(b"\r\n")[0] for request in requests if request] == [b"GET / HTTP/1.1"]


@pytest.mark.needs("node")
def test_a_pod_whose_port_speaks_only_http2_is_ready():
    port, server = free_port(), Process()
    script = f"require('http2').createServer((_, response) => response.end()).listen({port}, '127.0.0.1')"
    server.command = lambda: ["node", "-e", script]
    server.ready = lambda: accepts(port)
    server.start()
    try:
        with Sidecar(route(cluster="app") + cluster("app", port),
                     environment={"OUTRIDER_PORT": "8080"}) as sidecar:
            wait_until(lambda: sidecar.admin("/ready").status == 200)
    finally:
        server.kill()


# ---- drain --inbound ----


@pytest.mark.needs("namespaces")
def test_an_inbound_drain_serves_outgoing_calls_until_sigterm(network):
    with apps("app", "other") as (application, other):
        body = (route(cluster="app") + route("out", listener="out", cluster="other")
                + route("shared", listener="shared", cluster="other") + cluster("app", application.port)
                + cluster("other", discover=f"dns:other.localhost:{other.port}"))
        listeners = (listener(8080, host="[::]") + listener(8081, "out") + listener(8082, "shared", "[::]"))
        sidecar = Sidecar(body, workers=2, listeners=listeners, drain={"delay": "1s", "timeout": "100ms"})
        with sidecar, RawClient(8080) as inbound, RawClient(8081) as outgoing:
            assert ask(inbound).status == ask(outgoing).status == 200
            assert run("drain", "--inbound", "-c", sidecar.config).returncode == 0
            assert b"draining" in sidecar.admin("/ready").body
            inbound.assert_closed()
            wait_until(lambda: not accepts(8080), DEADLINE, "the end of the inbound listener")
            assert run("live", "-c", sidecar.config).returncode == 0
            response = ask(outgoing)
            assert response.status == 200 and not response.closes and get("127.0.0.1", 8081) == 200
            with RawClient(8082) as shared:
                response = ask(shared)
                assert response.status == 200 and response.closes
            sidecar.signal(signal.SIGTERM)
            assert sidecar.wait() == 0 and sidecar.log().count("listeners close in") == 1


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("host, delays", [("[::]", True), ("127.0.0.1", False)])
def test_sigterm_keeps_the_rest_of_the_delay_only_for_inbound_listeners(network, host, delays):
    sidecar = Sidecar(OK, listeners=listener(8080, host=host), drain={"delay": "1h"}).start()
    try:
        assert run("drain", "--inbound", "-c", sidecar.config).returncode == 0
        sidecar.signal(signal.SIGTERM)
        if delays:
            with pytest.raises(subprocess.TimeoutExpired):
                sidecar.wait(0.5)
            assert get("127.0.0.1", 8080) == 200
            sidecar.signal(signal.SIGINT)
        assert sidecar.wait() == 0
    finally:
        sidecar.kill()


# ---- warnings ----


def test_admin_ui_says_when_the_file_differs():
    sidecar = Sidecar(OK, environment={"POD_NAME": "shop-0"})
    differs = f"The file {sidecar.config} differs from the configuration in use"

    def publish(version, text):
        """Updates the file as kubelet does: it swaps the symlink `..data`, and leaves the symlink to the file
        unchanged."""
        (sidecar.directory / version).mkdir()
        (sidecar.directory / version / "file").write_text(text)
        (sidecar.directory / "..next").symlink_to(version)
        (sidecar.directory / "..next").replace(sidecar.directory / "..data")

    sidecar.write = lambda: None
    publish("one", sidecar.text())
    sidecar.config.symlink_to("..data/file")
    with sidecar:
        publish("same", sidecar.text())
        assert not alerts(sidecar)
        publish("two", sidecar.text().replace(OK, route(respond={"status": 202})))
        assert "kubectl exec POD -c outrider -- outrider reload" in alerts(sidecar)[differs]["action"]
        assert differs in run("top", "--once", "-c", sidecar.config).stdout
        assert sidecar.reload()[0] == 200 and not alerts(sidecar)
        publish("three", sidecar.text().replace("workers = 1", "workers = 2"))
        assert sidecar.reload()[0] == 200
        assert [alert["details"] for alert in alerts(sidecar).values()] == [["runtime.workers"]]
        sidecar.config.unlink()
        assert any("cannot be read" in what for what in alerts(sidecar))


@pytest.mark.parametrize("variables, store, warns", [
    (["POD_NAME=shop-0"], 'kind = "memory"', True), ([], 'kind = "memory"', False),
    (["POD_NAME=shop-0"], 'kind = "redis"\nurl = "redis://127.0.0.1:1"', False)])
def test_a_pod_warns_of_a_store_that_other_replicas_do_not_see(variables, store, warns):
    body = (route("pay", cluster="app", idempotency={"store": "keys"}) + cluster("app", free_port())
            + f"[store.keys]\n{store}\n")
    with Sidecar(body, prefix=["env", "-u", "KUBERNETES_SERVICE_HOST", "-u", "POD_NAME", *variables]) as one:
        one.wait_for_log("serves with")
        assert ("another pod is executed twice (route pay)" in one.log()) == warns
