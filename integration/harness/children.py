"""Watches every child process of the tests, so that no crash goes unnoticed.

Importing this module replaces subprocess.Popen. `check` then fails for each of these:

  * A child died of a signal that means a crash, such as SIGSEGV or SIGABRT.
  * A child ended, and the test had not announced that. A test announces an exit by waiting for it, by sending
    a signal that ends the child, or with `expect_exit`.
  * A sanitizer wrote a report. This module redirects all reports to its own directory. It therefore also
    sees the reports of grandchildren, and of children whose output a test discards.
  * A thread of this process died of an exception. During a test, pytest reports that itself (conftest.py).

conftest.py calls `check` after each test. A script that imports the harness gets the same check when it ends.
"""
import atexit
import contextlib
import os
import pathlib
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time

from harness.clock import DEADLINE

CRASH_SIGNALS = {signal.SIGABRT, signal.SIGBUS, signal.SIGFPE, signal.SIGILL, signal.SIGSEGV, signal.SIGSYS,
                 signal.SIGTRAP}
ENDING_SIGNALS = {signal.SIGINT, signal.SIGKILL, signal.SIGTERM}
SANITIZER_REPORT = re.compile(
    r"(ERROR|WARNING|FATAL): \w+Sanitizer|runtime error:|CHECK failed|invariant broken")
SANITIZER_OPTIONS = {
    "ASAN_OPTIONS": "detect_leaks=1",
    "UBSAN_OPTIONS": "print_stacktrace=1",
    "TSAN_OPTIONS": "second_deadlock_stack=1",
}

_watched = []
_dead_threads = []
_reports = pathlib.Path(tempfile.mkdtemp(prefix="outrider-sanitizer-"))


class Child(subprocess.Popen):
    """A Popen that remembers whether the test announced its exit."""

    def __init__(self, *arguments, **options):
        self.exit_announced = False
        self.starter = threading.current_thread()
        self.read_log = lambda: ""  # the child's owner may replace this
        super().__init__(*arguments, **options)
        _watched.append(self)

    def expect_exit(self):
        """Announces that the child ends by itself, or has ended. A crash still fails the test."""
        self.exit_announced = True

    def send_signal(self, number):
        """Sends the signal. For SIGSTOP, returns only when all of the child's threads have stopped."""
        if number in ENDING_SIGNALS and self.poll() is None:
            self.expect_exit()
        super().send_signal(number)
        if number == signal.SIGSTOP:
            self._wait_until_stopped()

    def _wait_until_stopped(self):
        """Waits for all threads to stop. SIGSTOP takes effect only when the thread that received it is
        scheduled. Until then, the other threads keep serving requests."""
        deadline = time.monotonic() + DEADLINE  # the test's clock may be stopped
        with contextlib.suppress(ChildProcessError):  # the child has ended
            while not os.waitid(os.P_PID, self.pid, os.WSTOPPED | os.WEXITED | os.WNOWAIT | os.WNOHANG):
                assert time.monotonic() < deadline, f"child {self.pid} did not stop"
                time.sleep(0.001)

    def wait(self, timeout=None):
        code = super().wait(timeout)
        self.expect_exit()
        return code


def _may_still_be_announced(child):
    """Returns whether a background thread started this child and may be about to wait for it. If so, the
    child's exit is left for a later check()."""
    return child.starter is not threading.main_thread() and child.starter.is_alive()


def _bad_exits(last):
    for child in list(_watched):
        code = child.poll()
        if code is None or (-code not in CRASH_SIGNALS and not last and _may_still_be_announced(child)):
            continue
        _watched.remove(child)
        name = f"{child.pid} ({str(child.args)[:300]})"
        if -code in CRASH_SIGNALS:
            yield f"child {name} crashed with {signal.Signals(-code).name}\n{child.read_log()}"
        elif not child.exit_announced:
            yield f"child {name} ended with {code}, and the test did not announce that\n{child.read_log()}"


def _sanitizer_reports():
    for path in sorted(_reports.iterdir()):
        text = path.read_text(errors="replace")
        if SANITIZER_REPORT.search(text):
            path.unlink()
            yield f"a sanitizer reported in process {path.suffix[1:]}\n{text[:20000]}"


def _note_dead_thread(death):
    _dead_threads.append(f"a thread died of {death.exc_value!r}")
    threading.__excepthook__(death)


def check(last=False):
    """Raises AssertionError for each of the failures above that has happened since the previous call."""
    found = [*_sanitizer_reports(), *_bad_exits(last)]
    while _dead_threads:
        found.append(_dead_threads.pop())
    if found:
        raise AssertionError("\n".join(found))


def _check_at_exit():
    try:
        check(last=True)
    except AssertionError as error:
        print(error, file=sys.stderr)
        failed = True
    else:
        failed = False
    shutil.rmtree(_reports, ignore_errors=True)
    if failed:
        sys.stdout.flush()
        os._exit(1)  # an exception in an exit handler would not change the status


def _install():
    subprocess.Popen = Child
    threading.excepthook = _note_dead_thread
    _reports.chmod(0o1777)  # some children run as another user
    for name, default in SANITIZER_OPTIONS.items():
        # A process that is out of file descriptors cannot write its report. With abort_on_error, the process
        # dies of SIGABRT, so check() still notices the failure.
        os.environ[name] = f"{os.environ.get(name, default)}:abort_on_error=1:log_path={_reports}/report"
    atexit.register(_check_at_exit)


_install()
