"""Proves that conftest.py fails a test whose child crashes, exits unannounced or leaves a sanitizer report.

Each case is a small test file that a second pytest runs with this directory's conftest.py.
"""
import os
import pathlib
import subprocess
import sys

import pytest

pytestmark = [pytest.mark.unsanitized, pytest.mark.realtime]

INTEGRATION = pathlib.Path(__file__).parents[2]
PREAMBLE = """\
import os, pathlib, signal, subprocess, pytest
from harness import not_applicable
from harness.control.control_plane import ControlPlane
from harness.leadership.ledger_group import Group
from harness.sidecar import Sidecar, route, wait_until

def kill_from_outside(process, number):
    os.kill(process.child.pid, number)
    wait_until(lambda: not process.alive())

def test_case():
"""


def outcome(directory, body, marks="", **environment):
    lines = "".join(f"    {line}\n" for line in body)
    (directory / "test_case.py").write_text(f"{PREAMBLE}{lines}pytestmark = [{marks}]\n")
    return subprocess.run([sys.executable,
                           "-B", "-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", "conftest"],
                          cwd=directory, env={**os.environ, "PYTHONPATH": str(INTEGRATION), **environment},
                          capture_output=True, text=True, timeout=120)


def test_a_follower_that_crashes_fails_its_test(tmp_path):
    done = outcome(tmp_path, [
        "with Group() as group:", "    leader = group.leader()",
        "    kill_from_outside(next(s for s in group.sidecars if s is not leader), signal.SIGABRT)"])
    assert done.returncode == 1 and "crashed with SIGABRT" in done.stdout, done.stdout


def test_a_control_plane_node_that_ends_unannounced_fails_its_test(tmp_path):
    done = outcome(tmp_path, ["control_plane = ControlPlane(1).start()",
                              "kill_from_outside(control_plane.nodes[0], signal.SIGTERM)",
                              "control_plane.stop()"])
    assert done.returncode == 1 and "ended with 0, and the test did not announce" in done.stdout, done.stdout


def test_a_crash_counts_although_the_test_ignores_the_status(tmp_path):
    done = outcome(tmp_path, ["subprocess.run(['sh', '-c', 'ulimit -c 0; kill -SEGV $$'])"])
    assert done.returncode == 1 and "crashed with SIGSEGV" in done.stdout, done.stdout


def test_a_sanitizer_report_of_a_grandchild_without_output_fails_its_test(tmp_path):
    source = "int main(int count, char**) { return 2147483647 + count; }"
    subprocess.run(["g++", "-fsanitize=undefined", "-x", "c++", "-", "-o", tmp_path / "overflow"],
                   input=source, text=True, check=True, timeout=120)
    done = outcome(tmp_path, ["subprocess.run(['sh', '-c', './overflow 2>/dev/null; true'])"])
    assert done.returncode == 1 and "signed integer overflow" in done.stdout, done.stdout


def test_a_thread_that_dies_fails_its_test_or_script(tmp_path):
    lines = ["import threading, harness.children", "thread = threading.Thread(target=lambda: 1 / 0)",
             "thread.start()", "thread.join()"]
    test = outcome(tmp_path, lines)
    assert test.returncode == 1 and "1 failed" in test.stdout and "ZeroDivision" in test.stdout, test.stdout

    script = subprocess.run([sys.executable, "-B", "-c", "\n".join(lines)], cwd=INTEGRATION,
                            capture_output=True, text=True, timeout=120)
    assert script.returncode == 1 and "a thread died of ZeroDivisionError" in script.stderr, script.stderr


def test_an_announced_kill_passes(tmp_path):
    done = outcome(tmp_path, ["Sidecar(route(respond={'body': 'x'})).start().kill()"])
    assert done.returncode == 0, done.stdout


def test_sigstop_returns_only_when_each_thread_has_stopped(tmp_path):
    done = outcome(tmp_path, [
        "with Sidecar(route(respond={'body': 'x'}), workers=4) as sidecar:",
        "    for _ in range(20):",
        "        sidecar.signal(signal.SIGSTOP)",
        "        threads = pathlib.Path(f'/proc/{sidecar.child.pid}/task').iterdir()",
        "        states = {(thread / 'stat').read_text().rpartition(') ')[2][0] for thread in threads}",
        "        sidecar.signal(signal.SIGCONT)",
        "        assert states == {'T'}"])
    assert done.returncode == 0, done.stdout


@pytest.mark.parametrize("reason, marks, ci, code", [
    ("'no tool'", "pytest.mark.slow", "true", 1), ("'no tool'", "pytest.mark.slow", "", 0),
    ("'no tool'", "", "", 1), ("not_applicable('by design')", "", "true", 0)])
def test_ci_and_the_first_tier_accept_no_skip_for_a_missing_tool(tmp_path, reason, marks, ci, code):
    done = outcome(tmp_path, [f"pytest.skip({reason})"], marks, CI=ci)
    assert done.returncode == code, done.stdout
