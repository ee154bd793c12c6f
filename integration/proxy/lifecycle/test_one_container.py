"""`outrider run --to PORT -- COMMAND`, as docs/hosts.md describes it."""
import contextlib
import json
import os
import pathlib
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys

import pytest

from harness import accepts, clock, free_port
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.idempotency.keyed import post
from harness.idempotency.postgres import MISSING, Postgres
from harness.idempotency.redis_servers import Server
from harness.leadership.wrapped import is_alive
from harness.guide_text import Section
from harness.sidecar import (Load, Sidecar, cluster, listener, namespace_or_skip, request_bytes, route, run,
                             wait_until)

# The test controls this server with files. The server records each signal, and /slow responds once the file
# `respond` exists.
APPLICATION = """
import os, signal, socket, time

def note(word):
    with open("events", "a") as events:
        print(word, file=events)

def wait_for(file):
    while not os.path.exists(file):
        time.sleep(0.01)

def on_signal(number, _):
    if number != signal.SIGHUP:
        server.close()
    note(signal.Signals(number).name)

server = socket.socket()
server.settimeout(0.05)
for number in signal.SIGTERM, signal.SIGINT, signal.SIGHUP:
    signal.signal(number, on_signal)
note(os.getpid())
wait_for("listen")
server.bind(("127.0.0.1", int(os.environ["PORT"])))
server.listen()
while server.fileno() >= 0:
    try:
        client, _ = server.accept()
    except OSError:
        continue
    with client:
        head = client.recv(4096)
        if b"/slow" in head:
            if b"/events" in head:
                client.sendall(b"HTTP/1.0 200 OK\\r\\nContent-Type: text/event-stream\\r\\n\\r\\n")
            note("request")
            wait_for("respond")
        if head:
            client.sendall(b"HTTP/1.0 200 OK\\r\\nContent-Length: %d\\r\\n\\r\\n%s" % (len(head), head))
wait_for("exit")
os._exit(7)
"""
PYTHON = [sys.executable, "-S", "-c", APPLICATION]
SIGNALS = [signal.SIGTERM, signal.SIGINT]
PAYMENT = {"method": "POST", "body": b"", "fields": [("Idempotency-Key", "a")]}


class Container(Sidecar):
    """Entering the context waits only until the service has started. `files` are created beforehand."""

    def __init__(self, *options, program=PYTHON, files=("listen", "exit"), **keys):
        super().__init__("", **keys)
        self.app_port = free_port()
        self.options, self.application = options, program
        for file in files:
            self.allow(file)

    def command(self):
        words = [*self.prefix, "env", f"PORT={self.port}", PROGRAM, "run", "--to", self.app_port,
                 "--admin", self.admin_port, *self.options, "--", *self.application]
        return [str(word) for word in words]

    def ready(self):
        return bool(self.notes())

    def stop(self):
        self.kill()
        shutil.rmtree(self.directory, ignore_errors=True)

    def allow(self, file):
        (self.directory / file).touch()

    def notes(self):
        path = self.directory / "events"
        return path.read_text().split() if path.exists() else []

    def app_pid(self):
        return int(self.notes()[0])

    def events(self):
        return self.notes()[1:]

    def wait_for_port(self):
        wait_until(lambda: accepts(self.port))

    @contextlib.contextmanager
    def slow_request(self, target="/slow", **options):
        self.wait_for_port()
        with self.client() as client:
            client.send(request_bytes(target, last=True, **options))
            wait_until(lambda: "request" in self.events())
            yield client


def parent_of(pid):
    return int(pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])


def test_another_process_at_the_port_of_the_service_gets_no_requests():
    with socket.create_server(("127.0.0.1", 0)) as other:
        done = run("run", "--to", str(other.getsockname()[1]), "--listen", f"127.0.0.1:{free_port()}",
                   "--", "true")
    assert done.returncode == 1 and "another process is already listening" in done.stderr


def test_a_client_that_waits_for_the_store_is_served_after_a_signal():
    with socket.create_server(("127.0.0.1", 0)) as silent_store:
        url = f"redis://127.0.0.1:{silent_store.getsockname()[1]}"
        with Container("--keys", url, "--service", "shop") as box:
            box.wait_for_port()
            with box.client() as client:
                client.send(request_bytes("/", last=True))
                box.signal(signal.SIGTERM)
                assert client.response().status == 200


def test_the_port_opens_after_the_boot_and_the_first_key_finds_its_store():
    with Server() as redis, \
            Container("--keys", f"redis://127.0.0.1:{redis.port}", "--service", "shop", files=()) as box:
        clock.advance(60)
        assert not accepts(box.port)
        box.allow("listen")
        box.wait_for_port()
        assert post(box, "a", body=b"").status == 200
        box.signal(signal.SIGHUP)
        wait_until(lambda: box.events() == ["SIGHUP"])
        os.kill(box.app_pid(), signal.SIGKILL)
        assert box.wait() == 128 + signal.SIGKILL


@pytest.mark.parametrize("number", SIGNALS)
def test_the_service_gets_one_signal_after_three_seconds_and_may_still_respond(number):
    with Container(files=["listen"]) as box:
        with box.slow_request() as client:
            with clock.stopped():
                box.signal(number)
                wait_until(lambda: "draining" in box.log())
                clock.advance(2.9)
                box.signal(number)
                clock.settle()
                assert box.events() == ["request"] and not accepts(box.port)
                clock.advance(0.2)
                wait_until(lambda: number.name in box.events())
                box.signal(number)
                clock.advance(24)  # past the default drain.timeout
            box.allow("respond")
            assert client.response().status == 200
        box.allow("exit")
        assert box.wait() == 7
        assert box.events() == ["request", number.name]


@pytest.mark.parametrize("target, seconds", [("/slow", 25), ("/slow/events", 3)])
def test_a_request_with_a_key_delays_the_signal_unless_it_is_an_event_stream(target, seconds):
    with Container("--keys", "./keys") as box, box.slow_request(target, **PAYMENT), clock.stopped():
        box.signal(signal.SIGTERM)
        wait_until(lambda: "draining" in box.log())
        clock.advance(seconds - 0.1)
        assert box.events() == ["request"]
        clock.advance(0.2)
        wait_until(lambda: "SIGTERM" in box.events())


class ContainerWithFile(Container):
    def command(self):
        return [*Sidecar.command(self), "--", *self.application]


@pytest.mark.parametrize("host", ["0.0.0.0", "127.0.0.1"])
def test_a_command_with_a_file_is_reloaded_and_can_call_out_until_it_ends(host):
    box, outbound = ContainerWithFile(drain={"timeout": "10m"}), free_port()
    box.listeners = listener(box.port, host=host) + listener(outbound, "outbound")
    box.body = (route("legacy", match={"path": "/legacy"}, cluster="bank")
                + route(cluster="app", idempotency={"store": "keys"}) + cluster("app", box.app_port)
                + route("ping", listener="outbound", match={"path": "/ping"}, respond={"body": "pong"})
                + route("bank", listener="outbound", cluster="bank")
                + cluster("bank", discover="dns:localhost:1") + '[store.keys]\nkind = "memory"\n')
    with box:
        with box.slow_request(**PAYMENT) as client:
            assert box.reload()[0] == 200
            box.signal(signal.SIGTERM)
            wait_until(lambda: not accepts(box.port))
            clock.advance(30)
            assert (box.events(), box.get("/ping", port=outbound).body) == (["request"], b"pong")
            box.allow("respond")
            assert client.response().status == 200
        assert box.wait() == 7


def test_a_file_must_say_where_its_command_listens(tmp_path):
    (file := tmp_path / "two.toml").write_text(listener(1) + route(cluster="web") + cluster("web", 2, 3))
    done = run("run", "-c", file, "--", "true")
    assert done.returncode == 1 and "cannot determine where the command listens" in done.stderr


@pytest.mark.skipif(bool(MISSING), reason=MISSING)
@pytest.mark.parametrize("place", ["command", "Dockerfile", "file"])
def test_the_documented_lines_keep_a_key_beyond_their_container(place):
    (dockerfile,) = Section("hosts", "Run Outrider and your service in one Docker container").blocks
    with_file = Section("hosts", "Use a config file")
    config = with_file.example("one-container/outrider.toml")
    commands = Section("hosts", "Commands for gunicorn, Node.js and Puma").commands
    (line,) = [line for line in commands if "-- node" in line]
    words = {"command": shlex.split(line), "file": shlex.split(with_file.commands[0]),
             "Dockerfile": json.loads(re.search("ENTRYPOINT (.*)", dockerfile)[1])}[place]

    def status_in_new_container():
        box = Container()
        box.environment = {"DATABASE_URL": postgres.url(), "PORT": str(box.port)}
        options = [word.replace("3000", str(box.app_port)) for word in words[1:words.index("--")]]
        admin = [] if place == "file" else ["--admin", str(box.admin_port)]
        box.text = lambda: (config.replace("3000", str(box.app_port))
                            + f'[admin]\nlisten = "127.0.0.1:{box.admin_port}"\n')
        box.command = lambda: [PROGRAM, *options, *admin, "--", *PYTHON]
        with box:
            box.wait_for_port()
            response = post(box, "a", body=b"")
            return response.status, response.one("idempotent-replayed")

    with Postgres() as postgres:
        assert status_in_new_container() == (200, None)
        # With the config file, the retry gets 409, because that file has an exactly-once route and this
        # service does not write marks.
        assert status_in_new_container() == ((409, None) if place == "file" else (200, b"true"))


def test_a_drain_signals_the_service_as_soon_as_its_requests_have_ended():
    with Container() as box:
        box.wait_for_log("admin on")
        assert box.admin("/drain", "POST").status == 200
        assert box.wait() == 7
        assert box.log().index("drained") < box.log().index("sending SIGTERM")


@pytest.mark.parametrize("number", SIGNALS)
def test_a_signal_during_the_boot_ends_a_shell_with_all_its_jobs(number):
    script = "sleep 600 & sh -c 'echo $0 $$ >events; exec sleep 600' $!; true"
    with Container(program=["sh", "-c", script]) as box:
        box.signal(number)
        assert box.wait() == 128 + number
        assert not any(map(is_alive, box.notes())) and "killed" not in box.log()


@pytest.mark.parametrize("reaches_application", [True, False])
def test_the_service_gets_one_signal_if_the_supervisor_gets_one_too(reaches_application):
    with Container(files=["listen"]) as box:
        box.wait_for_port()
        os.kill(parent_of(box.app_pid()), signal.SIGTERM)
        if reaches_application:
            os.kill(box.app_pid(), signal.SIGTERM)
            wait_until(box.events)
        clock.settle()
        box.signal(signal.SIGTERM)
        box.wait_for_log("has already received the signal" if reaches_application else "sending SIGTERM")
        box.allow("exit")
        assert box.wait() == 7 and box.events() == ["SIGTERM"]


def test_a_request_that_waits_when_the_service_ends_frees_its_key(tmp_path):
    options = ["--keys", tmp_path / "keys", "--hold", "20s"]
    with Container(*options, files=["listen"]) as box:
        box.wait_for_port()
        os.kill(box.app_pid(), signal.SIGTERM)
        wait_until(box.events)
        with box.client() as client:
            client.send(request_bytes("/pay", method="POST", body=b"", fields=[("Idempotency-Key", "a")]))
            box.wait_for_log("connection refused")
            box.allow("exit")
            assert client.response().status == 502
        assert box.wait() == 7
    with Container(*options) as box:
        box.wait_for_port()
        assert post(box, "a", body=b"").status == 200


def test_orphan_that_ignores_signals_is_killed_and_does_not_change_the_status():
    with Container(program=["sh", "-c", "trap '' TERM; sleep 600 & echo $! >events; exit 3"]) as box:
        box.wait_for_log("sending SIGTERM")
        clock.advance(10)
        assert box.wait() == 3 and not is_alive(box.app_pid())


def test_a_sidecar_that_cannot_start_stops_the_service():
    with Container("--keys", "/dev/null/keys", files=["exit"]) as box:
        box.allow("listen")
        assert box.wait() == 1 and box.events() == ["SIGTERM"] and "/dev/null/keys" in box.log()


def test_a_service_that_takes_the_platforms_port_is_stopped():
    box = Container(files=["exit"])
    box.application = ["env", f"PORT={box.port}", *PYTHON]
    with box:
        box.allow("listen")
        assert box.wait() == 1 and "$PORT" in box.log()


@pytest.mark.parametrize("arguments, code, words", [
    ("--to 1 -- echo started", 1, "in use"), ("--to 1 -- no-such-program", 127, "PATH"),
    ("--to 1 --", 2, "a command"), ("--to 1 echo started", 2, "`--`"), ("-c f -- echo started", 1, "read")])
def test_a_mistake_starts_no_service(arguments, code, words):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        result = run("run", *arguments.split(), env={**os.environ, "PORT": str(taken.getsockname()[1])})
    assert (result.returncode, result.stdout) == (code, "") and words in result.stderr, result


def test_a_file_in_place_of_the_keys_directory_starts_no_service(tmp_path):
    file = tmp_path / "keys"
    file.touch()
    result = run("run", "--to", "1", "--keys", file, "--", "echo", "started",
                 env={**os.environ, "PORT": str(free_port())})
    assert (result.returncode, result.stdout) == (1, "") and f"{file} is a file" in result.stderr, result


def test_command_keeps_its_arguments_and_gets_no_port_with_a_unix_socket():
    result = run("run", "--to", "/no/app.sock", "--", "sh", "-c", 'echo "${PORT-unset}" "$@"', "sh", "[a,b]",
                 "--", "--help", env={**os.environ, "PORT": str(free_port())})
    assert (result.returncode, result.stdout) == (0, "unset [a,b] -- --help\n")


@pytest.mark.slow
def test_ctrl_c_stops_the_service_and_a_second_one_kills_it():
    keyboard, terminal = os.openpty()
    box = Container(files=["listen"], prefix=["setsid", "--ctty"])
    with open(keyboard, "wb", buffering=0) as keys, open(terminal) as stdin:
        box.child = subprocess.Popen(box.command(), stdin=stdin, cwd=box.directory)
        try:
            box.wait_for_port()
            keys.write(b"\x03")
            wait_until(lambda: box.events() == ["SIGINT"])
            keys.write(b"\x03")
            assert box.wait() == 128 + signal.SIGKILL
        finally:
            box.stop()


@pytest.mark.needs("namespaces", "pgrep")
def test_process_1_reaps_orphans_and_passes_the_platforms_headers():
    def children_of(pid):
        return subprocess.run(["pgrep", "-P", pid], capture_output=True, text=True).stdout.split()

    with contextlib.closing(namespace_or_skip(addresses=["192.0.2.1"])) as namespace, namespace.entered(), \
            Container("--behind-proxy", prefix=["unshare", "--pid", "--kill-child", "--mount-proc"]) as box:
        box.wait_for_port()
        with socket.create_connection(("192.0.2.1", box.port), DEADLINE) as client:
            client.sendall(request_bytes(fields=[("X-Forwarded-Proto", "https"),
                                                 ("X-Forwarded-For", "203.0.113.9")], last=True))
            seen = client.makefile().read()
        assert "X-Forwarded-Proto: https\n" in seen and "X-Forwarded-For: 203.0.113.9, 192.0.2.1\n" in seen

        (outrider,) = children_of(str(box.child.pid))
        before = set(children_of(outrider))
        subprocess.run(["nsenter", "-t", outrider, "--pid", "sh", "-c", "sleep 600 &"], check=True)
        (orphan,) = set(children_of(outrider)) - before
        os.kill(int(orphan), signal.SIGKILL)
        wait_until(lambda: not os.path.exists(f"/proc/{orphan}"))
        os.kill(int(outrider), signal.SIGTERM)
        assert box.wait() == 7


# Each server records its pid, and responds with the request's body, or else with its path.
SOURCES = {
    "app.py": """import os, pathlib
pathlib.Path("events").write_text(str(os.getpid()))
def application(environ, start_response):
    start_response("200 OK", [])
    return [environ["wsgi.input"].read() or environ["PATH_INFO"].encode()]
""",
    "server.js": """require('fs').writeFileSync('events', String(process.pid));
require('http').createServer((request, response) =>
  request.method == 'GET' ? response.end(request.url) : request.pipe(response)).listen(process.env.PORT);
""",
    "package.json": '{"scripts": {"start": "node server.js"}}',
    ".npmrc": "update-notifier=false",
    "config.ru": """File.write("events", Process.pid)
run ->(env) { [200, {}, [env["REQUEST_METHOD"] == "GET" ? env["PATH_INFO"] : env["rack.input"].read]] }
""",
}
GUNICORN, NODE, NPM, PUMA = Section("hosts", "Commands for gunicorn, Node.js and Puma").commands


@pytest.mark.realtime
@pytest.mark.parametrize("number", SIGNALS)
@pytest.mark.parametrize("line", [
    pytest.param(GUNICORN, marks=pytest.mark.needs("gunicorn"), id="gunicorn"),
    pytest.param(NODE, marks=pytest.mark.needs("node"), id="node"),
    pytest.param(NPM, marks=pytest.mark.needs("npm"), id="npm"),
    pytest.param(PUMA, marks=pytest.mark.needs("puma"), id="puma")])
@pytest.mark.nightly
def test_a_real_server_starts_and_stops_under_load_without_a_failure(line, number):
    box = Container(program=shlex.split(line.partition(" -- ")[2]))
    for name, text in SOURCES.items():
        (box.directory / name).write_text(text)
    with box:
        box.wait_for_port()
        with Load(box.port, clients=4, until_refused=True) as load:
            load.wait_for_responses(50)
            box.signal(number)
            assert box.wait() in (0, 128 + number)
        load.assert_no_failures()
        assert not is_alive(box.app_pid()) and "killed" not in box.log()
