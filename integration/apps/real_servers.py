"""Unchanged application servers from Debian's packages, each with its application from servers/."""
import os
import pathlib
import shutil
import subprocess
from urllib.parse import parse_qs

import pytest

from harness import Process, accepts, free_port
from harness.sidecar import Sidecar, cluster, route

SOURCES = pathlib.Path(__file__).parent / "servers"
DOCS = pathlib.Path(__file__).parents[2] / "docs"
CATALINA_HOME = "/usr/share/tomcat10"
PATH = f"{os.environ['PATH']}:/usr/sbin:/sbin:{CATALINA_HOME}/bin"
STATIC = b"".join(b"line %d\n" % number for number in range(20000))

# Each command runs in the foreground. The files name port 8000, which `install` replaces.
COMMANDS = {
    "node": "env PORT={port} node server.js",
    "gunicorn": "gunicorn --bind 127.0.0.1:{port} mysite.wsgi",
    # If httptools is installed, uvicorn uses it by default, and then merges trailers into the headers.
    "uvicorn": "uvicorn --http h11 --port {port} main:app",
    "apache": "apache2 -d . -f apache2.conf -DFOREGROUND",
    "puma": "puma --bind tcp://127.0.0.1:{port}",
    "tomcat": "env CATALINA_BASE=. catalina.sh run",
    "nginx": "nginx -p . -c nginx.conf -g 'daemon off;'",
}
PROGRAMS = {"apache": "apache2", "tomcat": "catalina.sh", "netty": "java"}
DOCUMENT_ROOTS = {"apache": "htdocs", "nginx": "htdocs", "tomcat": "webapps/ROOT"}


def replace_in_files(directory, name, old, new):
    """Edits the copies of the files in servers/NAME."""
    for source in (SOURCES / name).rglob("*"):
        if source.is_file() and old.encode() in source.read_bytes():
            copy = directory / source.relative_to(SOURCES / name)
            copy.write_text(copy.read_text().replace(old, new))


def install(name, directory):
    """Copies a server's application into the directory. Skips the test if the server is not installed."""
    if not shutil.which(PROGRAMS.get(name, name), path=PATH):
        pytest.skip(f"{name} is not installed (scripts/setup nightly)")
    shutil.copytree(SOURCES / name, directory, dirs_exist_ok=True)
    if name in DOCUMENT_ROOTS:
        (directory / DOCUMENT_ROOTS[name]).mkdir(exist_ok=True)
        static_file = directory / DOCUMENT_ROOTS[name] / "static.txt"
        static_file.write_bytes(STATIC)
        # Backdate the file. Apache sends a weak ETag during a file's first second and a strong one afterward,
        # so the two responses that a test compares could otherwise differ.
        a_minute_ago = static_file.stat().st_mtime - 60
        os.utime(static_file, (a_minute_ago, a_minute_ago))
    if name == "tomcat":
        (directory / "logs").mkdir()
        (directory / "temp").mkdir()
        subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "-cp", f"{CATALINA_HOME}/lib/servlet-api.jar",
                        "-d", "webapps/ROOT/WEB-INF/classes", "App.java"], cwd=directory, check=True)
    # Give all users access, because the workers of Apache and nginx run as another user.
    (directory / "seen").touch()
    for path in (directory, *directory.rglob("*")):
        path.chmod(0o755 if path.is_dir() else 0o666 if path.name == "seen" else 0o644)


class Journal:
    """Reads the service's record of the requests that it received, and releases responses that wait at a
    gate."""

    def __init__(self, directory):
        self.directory = directory
        self.offset = 0
        self.records = {}

    def received(self, request_id):
        """Returns one record for each time that the service got this request."""
        with open(self.directory / "seen", "rb") as file:
            file.seek(self.offset)
            lines = file.read().split(b"\n")[:-1]
        for line in lines:
            self.offset += len(line) + 1
            record = parse_qs(line.decode(), keep_blank_values=True, encoding="latin-1")
            self.records.setdefault(record.pop("id")[0], []).append(record)
        return list(self.records.get(request_id, []))

    def open_gate(self, request_id):
        (self.directory / f"gate-{request_id}").touch()


class Server(Process):
    def __init__(self, name, command=None):
        self.name = name
        self.command_line = command or COMMANDS[name]
        super().__init__()
        self.port = free_port()
        install(name, self.directory)
        replace_in_files(self.directory, name, "8000", str(self.port))
        self.journal = Journal(self.directory)

    def command(self):
        return ["env", f"PATH={PATH}", "sh", "-c", "exec " + self.command_line.format(port=self.port)]

    def ready(self):
        return accepts(self.port)

    def stop(self):
        self.kill()  # test_guides.py tests graceful shutdown
        shutil.rmtree(self.directory, ignore_errors=True)


def in_front_of(server, **route_keys):
    """Returns a sidecar with the smallest configuration."""
    # The tests' clients are treated as untrusted, although they connect from loopback.
    return Sidecar(route(cluster="app", **route_keys) + cluster("app", server.port),
                   inbound={"pass_forwarded": False})
