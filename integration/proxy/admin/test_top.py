"""Tests `outrider top` on a pseudo-terminal. test_overview.py covers its output without a
terminal."""
import fcntl
import os
import re
import select
import signal
import struct
import subprocess
import termios

import pytest

from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.sidecar import Sidecar, route, wait_until

ENTER, LEAVE = "\x1b[?1049h", "\x1b[?25h\x1b[?1049l"


class Top:
    def __init__(self, sidecar, *words, columns=100, rows=40, **options):
        self.master, self.slave = os.openpty()
        self.resize(columns, rows)
        self.settings = termios.tcgetattr(self.slave)
        self.bytes = b""
        # Use a new process group, because SIGTSTP stops a group only if it has a parent in another group of
        # the same session.
        self.child = subprocess.Popen([PROGRAM, "top", "--admin", f"127.0.0.1:{sidecar.admin_port}", *words],
                                      stdin=options.pop("stdin", self.slave), stdout=self.slave,
                                      process_group=0, **options)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.child.kill()
        self.child.wait()
        os.close(self.slave)
        if self.master is not None:
            os.close(self.master)

    def resize(self, columns, rows):
        fcntl.ioctl(self.master, termios.TIOCSWINSZ, struct.pack("4H", rows, columns, 0, 0))

    def output(self):
        while select.select([self.master], [], [], 0)[0]:
            self.bytes += os.read(self.master, 65536)
        return self.bytes.decode(errors="replace")

    def screen(self):
        """Returns the lines of the last complete frame."""
        frames = re.findall(r"\x1b\[H(.*?q: quit[^\x1b]*)\x1b", self.output(), re.S)
        return re.sub(r"\x1b\[[0-9;?]*[a-zA-Z]|\r", "", frames[-1]).split("\n") if frames else []

    def shows(self, text):
        wait_until(lambda: text in "\n".join(self.screen()), DEADLINE, f"{text!r} on the screen")

    def type(self, keys):
        os.write(self.master, keys)

    def restored(self):
        return self.output().endswith(LEAVE) and termios.tcgetattr(self.slave) == self.settings

    def ends(self):
        wait_until(self.restored, DEADLINE, "the terminal as it was")
        return self.child.wait(DEADLINE)


@pytest.fixture(scope="module")
def sidecar():
    routes = [route(f"route-{n}", match={"path_prefix": f"/{n}/"}, respond={"body": "ok"}) for n in range(20)]
    with Sidecar("".join(routes)) as one:
        yield one


def test_q_quits_without_enter(sidecar):
    with Top(sidecar) as top:
        top.shows("All is well")
        assert not termios.tcgetattr(top.slave)[3] & (termios.ICANON | termios.ECHO)
        top.type(b"q")
        assert top.ends() == 0


@pytest.mark.slow
def test_q_quits_while_the_sidecar_hangs(sidecar):
    sidecar.signal(signal.SIGSTOP)
    try:
        with Top(sidecar) as top:
            top.shows("waiting for")
            top.type(b"q")
            assert top.ends() == 0
    finally:
        sidecar.signal(signal.SIGCONT)


@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM", "SIGHUP", "SIGUSR2", "SIGALRM"])
def test_a_signal_restores_the_terminal_and_keeps_its_effect(sidecar, name):
    # Reset the signal's action, because the child would inherit an ignored signal from the test's parent.
    with Top(sidecar, preexec_fn=lambda: signal.signal(signal.Signals[name], signal.SIG_DFL)) as top:
        top.shows("All is well")
        top.child.send_signal(signal.Signals[name])
        assert top.ends() == -signal.Signals[name]


def test_a_suspended_top_leaves_the_terminal_to_the_shell(sidecar):
    with Top(sidecar, preexec_fn=lambda: signal.signal(signal.SIGTSTP, signal.SIG_DFL)) as top:
        top.shows("All is well")
        top.child.send_signal(signal.SIGTSTP)
        wait_until(lambda: os.waitid(os.P_PID, top.child.pid, os.WSTOPPED | os.WNOHANG), DEADLINE, "the stop")
        wait_until(top.restored, DEADLINE, "the terminal as it was")
        top.child.send_signal(signal.SIGCONT)
        wait_until(lambda: top.output().count(ENTER) == 2, DEADLINE, "its screen")
        top.type(b"q")
        assert top.ends() == 0


def test_top_exits_when_its_terminal_closes(sidecar):
    with Top(sidecar, stdin=subprocess.DEVNULL) as top:
        top.shows("All is well")
        os.close(top.master)
        top.master = None
        assert top.child.wait(DEADLINE) == 0


def test_the_chart_takes_the_width_also_after_a_resize(sidecar):
    with Top(sidecar) as top:
        for columns in 100, 180, 50:
            top.resize(columns, 40)

            def fills(columns=columns):
                sidecar.get("/1/")
                lines = top.screen()
                return (any(re.match("requests .*[▁-█]$", line) and len(line) == columns for line in lines)
                        and max(map(len, lines)) == columns)
            wait_until(fills, DEADLINE, f"a chart of {columns} columns", 0.1)


def test_overflowing_output_scrolls(sidecar):
    with Top(sidecar, rows=10) as top:
        top.shows("All is well")
        assert len(top.screen()) == 10 and "lines 1 to 9 of" in top.screen()[-1]
        top.type(b"\x1b[B" * 50)
        top.shows("route-19")
        top.resize(1, 1)
        top.type(b"kq")
        assert top.ends() == 0


def test_once_leaves_the_terminal_alone(sidecar):
    with Top(sidecar, "--once") as top:
        wait_until(lambda: "route-19" in top.output(), DEADLINE, "its output")
        assert top.child.wait(DEADLINE) == 0 and "\x1b" not in top.output()
