"""`outrider demo` as its reader meets it: what it says to try works, and Ctrl-C ends all of it."""
import os
import pathlib
import re
import signal
import subprocess

import pytest

from harness import accepts, clock, free_port
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.sidecar import wait_until
from harness.wire import RawClient

pytestmark = [pytest.mark.unsanitized, pytest.mark.realtime]

PAYMENT = b'{"from":1,"to":2,"amount":100}'


def pay(port):
    with RawClient(port) as client:
        return client.request(
            b"POST /transfers HTTP/1.1\r\nHost: localhost\r\nIdempotency-Key: \"order-1\"\r\n"
            b"Content-Type: application/json\r\nConnection: close\r\nContent-Length: %d\r\n\r\n"
            % len(PAYMENT) + PAYMENT)


@pytest.mark.parametrize("line", ["", "1. A restart", "2. A payment"])
@pytest.mark.parametrize("signum", [signal.SIGINT, signal.SIGTERM])
def test_an_early_end_leaves_nothing(tmp_path, line, signum):
    """At any moment: as soon as its folder is there, under load while the application is away, after that."""
    command = [PROGRAM, "demo", "--port", str(free_port()), "--admin-port",
               str(free_port())]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          process_group=0, env={**os.environ, "TMPDIR": str(tmp_path)}) as demo:
        try:
            wait_until(lambda: list(tmp_path.iterdir()))
            while line and not demo.stdout.readline().startswith(line):
                assert demo.poll() is None
            if line.startswith("1."):
                clock.sleep(1.5)  # the application is killed after a second
            demo.send_signal(signum)
            assert demo.wait(DEADLINE) == 0
            assert list(tmp_path.iterdir()) == []
        finally:
            if demo.poll() is None:
                demo.kill()


def test_a_payment_with_a_key_takes_effect_once():
    command = [PROGRAM, "demo", "--port", str(free_port()), "--admin-port",
               str(free_port())]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          process_group=0) as demo:
        try:
            said = ""
            while "Ctrl-C ends everything" not in said:
                line = demo.stdout.readline()
                assert line, f"the demo ended:\n{said}"
                said += line
            port = int(re.search(r"sidecar in front of it on http://127\.0\.0\.1:(\d+)", said)[1])
            assert "Idempotency-Key" in said
            assert re.findall(r"ledger booked (\d+)", said) == ["1", "2", "1"], said
            first, second = pay(port), pay(port)
            assert (first.status, second.status) == (201, 201)
            assert second.one("idempotent-replayed") == b"true"
            assert second.body == first.body
            demo.send_signal(signal.SIGINT)
            assert demo.wait(DEADLINE) == 0
            assert not accepts(port)
        finally:
            if demo.poll() is None:
                demo.kill()


def leader_demo(tmp_path):
    command = [PROGRAM, "demo", "leader", "--lease", "2s", "--port", str(free_port()),
               "--admin-port", str(free_port())]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                            process_group=0, env={**os.environ, "TMPDIR": str(tmp_path)})


def left_behind(tmp_path):
    """Files, and processes that have the folder in their command line."""
    return list(tmp_path.iterdir()) + [path for path in pathlib.Path("/proc").glob("[0-9]*/cmdline")
                                       if str(tmp_path).encode() in read_or_nothing(path)]


def read_or_nothing(path):
    try:
        return path.read_bytes()
    except OSError:
        return b""


def test_no_write_is_lost_when_the_leader_dies_or_stands_still(tmp_path):
    with leader_demo(tmp_path) as demo:
        said, _ = demo.communicate(timeout=120)
    assert demo.returncode == 0, said
    assert re.search(r"ledger-\d leads +\d+ writes/s\n.* killed ledger-\d's sidecar\n", said), said
    assert len(re.findall(r"s without a writer; 0 of [\d,]+ acknowledged writes lost", said)) == 2, said
    waiting = re.search(
        r"(ledger-\d) woke up; ledger-\d leads +(\d+) old writes were waiting in \1; 0 took effect", said)
    assert waiting and int(waiting[2]) > 0, said
    assert not left_behind(tmp_path)


def test_control_c_ends_the_leader_demo(tmp_path):
    with leader_demo(tmp_path) as demo:
        while " leads " not in demo.stdout.readline():
            assert demo.poll() is None
        assert left_behind(tmp_path)
        demo.send_signal(signal.SIGINT)
        assert demo.wait(DEADLINE) == 0
    assert not left_behind(tmp_path)
