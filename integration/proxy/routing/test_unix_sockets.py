"""Tests Unix sockets wherever an address is allowed: endpoints, listeners and the admin interface."""
import http.client
import http.server
import os
import pathlib
import signal
import socket
import socketserver
import subprocess
import threading

import pytest

from harness import accepts_unix, free_port, toml_table
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.wire import RawClient


class Application(socketserver.ThreadingUnixStreamServer):
    """Responds with the request's Host and X-Forwarded-For."""
    daemon_threads = True
    request_queue_size = 5  # Python's default

    class Handler(http.server.BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self):
            body = f"{self.path} {self.headers['Host']} {self.headers['X-Forwarded-For']}".encode()
            self.send_response(503 if self.path == "/healthz" and self.server.is_sick else 200)
            self.send_header("Content-Length", str(len(body)))
            if not self.server.keeps:
                self.send_header("Connection", "close")
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_): pass

    def __init__(self, path, keeps=True):
        path.unlink(missing_ok=True)
        self.keeps = keeps  # whether to keep connections open; their threads outlive the server
        self.is_sick = False
        super().__init__(str(path), self.Handler)
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()


class Connection(http.client.HTTPConnection):
    def __init__(self, path):
        super().__init__("localhost", timeout=20)
        self.path = str(path)

    def connect(self):
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self.path)


def ask(path, target="/", method="GET"):
    connection = Connection(path)
    try:
        connection.request(method, target)
        response = connection.getresponse()
        return response.status, response.read().decode()
    finally:
        connection.close()


def body(application, **keys):
    return route(cluster="app") + cluster("app", f"unix:{application}", **keys)


def inbound(path, name="inbound"):
    return toml_table("[[listener]]", {"name": name, "listen": f"unix:{path}"})


@pytest.mark.parametrize("workers", [1, 3])
def test_a_request_goes_through_two_sockets(tmp_path, workers):
    application, door = tmp_path / "app.sock", tmp_path / "door.sock"
    with Application(application), \
         Sidecar(body(application), workers=workers, listeners=inbound(door)) as sidecar:
        for number in range(30):
            assert ask(door, f"/{number}") == (200, f"/{number} localhost unix:")
        assert sidecar.json("/clusters")["clusters"][0]["endpoints"][0]["endpoint"] == f"unix:{application}"
        wait_until(lambda: len(sidecar.access_lines()) == 30)
        assert {(line["endpoint"], line["client"])
                for line in sidecar.access_lines()} == {(f"unix:{application}", "unix:")}


def test_many_at_once_lose_nothing(tmp_path):
    """Sends more requests than the service's accept queue holds. A full queue must not count as a refused
    connection."""
    application, door = tmp_path / "app.sock", tmp_path / "door.sock"
    with Application(application), Sidecar(body(application), listeners=inbound(door)):
        responses = []
        clients = [threading.Thread(target=lambda: responses.append(ask(door)[0])) for _ in range(60)]
        for client in clients:
            client.start()
        for client in clients:
            client.join(DEADLINE)
        assert responses == [200] * 60


def test_a_request_waits_while_the_service_is_away(tmp_path):
    application = tmp_path / "app.sock"
    with Sidecar(body(application)) as sidecar:
        responses = []
        for there in (False, True):  # first no socket file, and then a file on which nothing listens anymore
            assert application.exists() == there
            client = threading.Thread(target=lambda: responses.append(sidecar.get("/").status))
            client.start()
            wait_until(lambda: sidecar.json("/clusters")["clusters"][0]["pending"] == 1)
            with Application(application, keeps=False):
                client.join(DEADLINE)
        assert responses == [200, 200]


def test_health_checks(tmp_path):
    """Health checks use the socket, and the endpoint's state follows them: unhealthy, healthy again, and
    gone."""
    path = tmp_path / "app.sock"
    checked = body(path,
                   health={"path": "/healthz", "interval": "100ms", "timeout": "50ms", "healthy_after": 1})
    with Sidecar(checked) as sidecar:
        def becomes(state):
            wait_until(lambda: sidecar.json("/clusters")["clusters"][0]["endpoints"][0]["state"] == state,
                       what=state)

        with Application(path, keeps=False) as application:
            becomes("healthy")
            application.is_sick = True
            becomes("unhealthy")
            application.is_sick = False
            becomes("healthy")
        becomes("unhealthy")


def test_the_complete_example(tmp_path):
    """Runs examples/unix-sockets.toml in a temporary directory, with the ledger as its service."""
    example = pathlib.Path(__file__).parents[3] / "examples/unix-sockets.toml"
    config, directory, port = tmp_path / "sidecar.toml", f"unix:{tmp_path}", free_port()
    config.write_text(example.read_text().replace("unix:/run/outrider",
                                                  directory).replace("0.0.0.0:8080", f"127.0.0.1:{port}"))
    with subprocess.Popen([PROGRAM, "ledger", "--quiet", "--listen", f"{directory}/app.sock"],
                          stdout=subprocess.PIPE, text=True) as ledger:
        try:
            assert ledger.stdout.readline() == f"listening on {directory}/app.sock\n"
            with subprocess.Popen([PROGRAM, "run", "-c", str(config)], stdout=subprocess.DEVNULL,
                                  stderr=subprocess.DEVNULL) as sidecar:
                try:
                    subprocess.run([PROGRAM, "wait", "-c", str(config)], check=True, timeout=DEADLINE)
                    with RawClient(port) as client:
                        assert client.request(b"GET /accounts/1 HTTP/1.1\r\nHost: test\r\n\r\n").status == 200
                    assert ask(tmp_path / "outbound.sock", "/accounts/1")[0] == 200
                finally:
                    sidecar.kill()
        finally:
            ledger.terminate()
    assert ledger.returncode == 0


def test_a_socket_that_a_killed_process_left_is_used_again(tmp_path):
    application, door = tmp_path / "app.sock", tmp_path / "door.sock"
    with Application(application), Sidecar(body(application), listeners=inbound(door)) as sidecar:
        sidecar.kill()
        assert door.exists()
        sidecar.start()
        assert ask(door)[0] == 200
        # Another process cannot take over the socket, and a renamed listener keeps it.
        with pytest.raises(RuntimeError, match="in use"):
            Sidecar(body(application), listeners=inbound(door)).start()
        sidecar.listeners = inbound(door, "renamed")
        sidecar.body = sidecar.body.replace('"inbound"', '"renamed"')
        assert sidecar.reload()[0] == 200
        wait_until(lambda: ask(door)[0] == 200)


def test_non_socket_file_is_not_replaced(tmp_path):
    door = tmp_path / "notes.txt"
    door.write_text("important")
    with pytest.raises(RuntimeError, match="in use"):
        Sidecar(body(tmp_path / "app.sock"), listeners=inbound(door)).start()
    assert door.read_text() == "important"


@pytest.mark.slow
def test_the_admin_interface(tmp_path):
    config, admin = tmp_path / "sidecar.toml", tmp_path / "admin.sock"
    config.write_text(toml_table("[admin]", {"listen": f"unix:{admin}"}) + inbound(tmp_path / "door.sock")
                      + body(tmp_path / "app.sock"))
    with subprocess.Popen([PROGRAM, "run", "-c", str(config)], stderr=subprocess.DEVNULL) as sidecar:
        try:
            wait_until(lambda: accepts_unix(admin))
            wait_until(lambda: ask(admin, "/ready?sidecar")[0] == 200)
            assert ask(admin, "/reload", "POST")[0] == 200
            for where in (["-c", str(config)], ["--admin", f"unix:{admin}"]):
                subprocess.run([PROGRAM, "drain", *where], check=True, timeout=DEADLINE)
            assert sidecar.wait(DEADLINE) == 0
        finally:
            if sidecar.poll() is None:
                os.kill(sidecar.pid, signal.SIGKILL)
