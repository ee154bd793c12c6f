"""Runs `outrider pause` with a command that lasts until the test ends it."""
import os
import select
import signal
import subprocess

from harness import children
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.sidecar import wait_until
from harness.traffic.resilience import cluster_of


class Pause:
    """A running `outrider pause`. Its command prints a line when it starts, and then reads its exit code from
    standard input."""

    def __init__(self, sidecar, *options):
        self.sidecar = sidecar
        self.child = children.Child(
            [PROGRAM, "pause", "--admin", f"127.0.0.1:{sidecar.admin_port}", *options,
             "--", "sh", "-c", "echo runs; read code; exit $code"],
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, process_group=0)
        self.errors = ""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self.child.poll() is None:
            os.killpg(self.child.pid, signal.SIGKILL)
        self.child.wait(DEADLINE)
        for pipe in (self.child.stdin, self.child.stdout, self.child.stderr):
            pipe.close()

    def command_started(self, timeout=DEADLINE):
        """Returns False if the command has not started after `timeout`, or never will."""
        ready = select.select([self.child.stdout], [], [], timeout)[0]
        return bool(ready) and self.child.stdout.readline() == "runs\n"

    def end_command(self, code=0):
        self.child.stdin.write(f"{code}\n")
        self.child.stdin.flush()

    def exit_code(self):
        code = self.child.wait(DEADLINE)
        self.errors = self.child.stderr.read()
        return code

    def finish(self):
        self.end_command()
        assert self.exit_code() == 0, self.errors


def wait_for_log(sidecar, text, times=1):
    wait_until(lambda: sidecar.log(None).count(text) >= times, 20, f"the log line '{text}'")


def wait_until_held(sidecar, count, name="app"):
    wait_until(lambda: cluster_of(sidecar, name)["pending"] == count, 20, f"{count} held requests")
