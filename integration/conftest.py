"""Shared fixtures, including a check after every test that no child process crashed."""
import gc
import os
import random
import resource

import pytest

pytest.register_assert_rewrite("harness")

import harness  # noqa: E402
from harness import children, wire  # noqa: E402
from harness.built import PROGRAM  # noqa: E402
from harness.under_test import Bench  # noqa: E402

pytest_plugins = ["harness.tiers"]

PARAMETER_ID_MAX = 200

# Some tests start a module of harness/ or soak/ as a process.
os.environ["PYTHONPATH"] = os.path.dirname(os.path.abspath(__file__))
# All traffic stays on this machine.
os.environ["no_proxy"] = "*,localhost,127.0.0.1"


@pytest.fixture(autouse=True)
def children_of_test():
    yield
    children.check()


@pytest.fixture(scope="session", autouse=True)
def end_of_file():
    """Cleans up after each file's fixtures (harness/tiers.py), and checks the children again.
    LeakSanitizer reports only once they have exited."""
    yield
    # Free this file's descriptors. The same process runs more test files, and select() only accepts
    # descriptors below 1,024.
    harness.TAKEN.clear()
    for process in list(harness.RUNNING):
        if process.alive():
            process.kill()
    harness.RUNNING.clear()
    gc.collect()
    children.check(last=True)


@pytest.fixture(scope="module")
def bench_of_module(request):
    bench = Bench(**getattr(request.module, "PROXY_OPTIONS", {}))
    yield bench
    bench.stop()


@pytest.fixture
def bench(bench_of_module):
    yield bench_of_module.fresh()
    bench_of_module.assert_proxy_survived()


@pytest.fixture
def rng(request):
    """Returns a reproducible random generator. A failed test prints its seed, and OUTRIDER_SEED=N replays
    it."""
    print(f"OUTRIDER_SEED={harness.SEED}")
    return random.Random(f"{harness.SEED}:{request.node.nodeid}")


@pytest.fixture
def report(record_property):
    """Yields a list of lines to print after the test results, whether or not the test passes."""
    lines = []
    yield lines
    record_property("report", lines)


@pytest.fixture(scope="session", autouse=True)
def http2_was_spoken():
    yield
    if wire.OVER_HTTP2:
        from harness.protocols.over_http2 import Http2Socket
        assert Http2Socket.requests, "OUTRIDER_CLIENT=http2 had no effect on these tests"


def pytest_configure(config):
    if not os.path.exists(PROGRAM):
        raise pytest.UsageError(f"{PROGRAM} does not exist: run scripts/build, or set OUTRIDER_BIN")
    # Fail a test if one of its threads dies. A dead client or checker reports no errors, so the test would
    # otherwise pass.
    config.addinivalue_line("filterwarnings", "error::pytest.PytestUnhandledThreadExceptionWarning")
    # Some tests open a thousand connections, and a user's shell often allows only 1,024 files.
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 65536), hard))


def pytest_xdist_auto_num_workers():
    """Most tests spend their time waiting, so each core gets several workers. More than 16 would not help,
    because the longest file then determines the total time."""
    return min(16, 4 * int(os.environ.get("OUTRIDER_TEST_JOBS") or len(os.sched_getaffinity(0))))


def pytest_make_parametrize_id(val, argname):
    """Keeps long values out of a test's name.

    pytest exports that name as PYTEST_CURRENT_TEST, and execve(2) refuses a variable above 128 KiB.
    """
    if isinstance(val, (str, bytes)) and len(val) > PARAMETER_ID_MAX:
        return f"{argname} of length {len(val)}"
    return None


def pytest_collection_finish():
    """Freezes the collected tests. Otherwise, the garbage collector would scan thousands of them in the
    middle of a timing-sensitive test."""
    gc.freeze()


def pytest_runtest_setup(item):
    if wire.OVER_HTTP2 and (mark := item.get_closest_marker("http1_only")):
        pytest.skip(harness.not_applicable(mark.args[0]))


def pytest_terminal_summary(terminalreporter):
    for result in terminalreporter.getreports(""):
        for line in dict(result.user_properties).get("report", ()):
            terminalreporter.write_line(line)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    outcome = yield
    result = outcome.get_result()
    if result.failed:
        for process in harness.RUNNING:
            result.sections.append((f"log of {process.name} {process.child.pid}", process.log(3000)))
