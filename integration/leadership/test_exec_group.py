"""Three sidecars and three wrappers together, with the members' votes and with a quorum."""
import concurrent.futures
import contextlib
import signal
import sys

import pytest

from harness.coordination import KINDS
from harness.sidecar import run, wait_until
from harness.wrapped import ColdGroup, Wrapper

# Like most single-instance programs, it reads its data only at its start. It saves them only at SIGTERM.
NOTES = """
import http.server, os, pathlib, signal, sys, time
shared = pathlib.Path(sys.argv[2])
notes = (shared / "notes").read_bytes() if (shared / "notes").exists() else b""
class App(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.send_header("Content-Length", len(notes))
        self.end_headers()
        self.wfile.write(notes)
    def do_POST(self):
        global notes
        note = self.rfile.read(int(self.headers["Content-Length"]))
        assert self.headers["Outrider-Fencing-Token"] == os.environ["OUTRIDER_FENCING_TOKEN"]
        if note == b"slow":
            (shared / "busy").touch()
            time.sleep(1.5)
        notes += note + b" "
        self.do_GET()
def save(*_):
    time.sleep(2.5 if b"slow" in notes and not (shared / "notes").exists() else 0)  # longer than the lease
    (shared / "notes").write_bytes(notes)
    os._exit(0)
signal.signal(signal.SIGTERM, save)
http.server.ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), App).serve_forever()
"""


def notes(port, shared):
    return [sys.executable, "-c", NOTES, port, shared]


def stubborn(*_):
    return ["sh", "-c", "trap '' TERM; setsid sleep 600 & wait"]


@pytest.fixture(scope="module", params=["members", "outrider"])
def quorum(request):
    with KINDS[request.param]() if request.param in KINDS else contextlib.nullcontext() as cluster:
        yield cluster


def post(member, note):
    return member.get("/", method="POST", body=note).status


def test_orderly_changes_lose_no_request_and_no_note(quorum):
    with ColdGroup(notes, quorum=quorum) as group, concurrent.futures.ThreadPoolExecutor() as clients:
        first = group.leader()
        other = next(member for member in group.members if member is not first)
        slow = clients.submit(post, other, b"slow")
        wait_until((group.shared / "busy").exists)
        first.wrapper.signal(signal.SIGTERM)
        assert slow.result() == 200
        assert post(other, b"held") == 200
        assert first.wrapper.wait() == 0

        second = group.leader()
        command = "ctl", "leadership", "transfer", "app", "--admin", f"127.0.0.1:{second.admin_port}"
        printed = wait_until(lambda: run(*command).stdout, 30, "a transfer")
        assert "Its program may still be starting" in printed
        assert post(first, b"transferred") == 200

        third = group.leader(besides=[second])
        third.terminate()
        assert post(first, b"drained") == 200
        assert first.get().body == b"slow held transferred drained "


def test_crashes_and_freezes_never_leave_two_programs(quorum):
    with ColdGroup(stubborn, health=None, quorum=quorum, options=["--stop-timeout", "300ms"]) as group:
        def replace(fault, repair):
            leader = group.leader()
            started = len(group.numbers("tokens"))
            fault(leader)
            wait_until(lambda: len(group.numbers("tokens")) > started, 30, "the next program")
            repair(leader)

        replace(lambda one: one.signal(signal.SIGSTOP), lambda one: one.signal(signal.SIGCONT))
        replace(lambda one: one.wrapper.signal(signal.SIGSTOP),
                lambda one: one.wrapper.signal(signal.SIGCONT))
        replace(lambda one: (one.kill(), one.start()), lambda _: None)
        replace(lambda one: (one.wrapper.kill(), one.wrapper.start()), lambda _: None)
        for member in group.members:
            member.wrapper.kill()  # the program would not stop cleanly


def test_a_wrapper_connects_by_the_admin_socket():
    member = ColdGroup(notes).members[0]
    path = member.directory / "admin.sock"
    member.admin_keys, member.ready = {"listen": f"unix:{path}"}, path.exists
    with member, Wrapper(f"unix:{path}", ["true"]) as wrapper:
        wrapper.wait_for_log("connected to the sidecar")


def test_the_sidecar_names_an_unknown_group_and_a_group_that_is_not_cold():
    member = ColdGroup(notes).members[0]
    member.body = member.body.replace('standby = "cold"', "")
    with member:
        for name, message in [("other", "other"), ("app", 'standby = "cold"')]:
            result = run("exec", "--group", name, "-c", member.config, "--", "true")
            assert result.returncode == 1 and message in result.stderr, result.stderr
