"""Shared fixtures, and the checks that every test gets: no child crashed, and CI skipped nothing."""
import os
import random
import time

import pytest

import harness
from harness import children, wire
from harness.under_test import Bench

REPORT = []
BEGAN = time.monotonic()

# Some tests start a module of harness/ or soak/ as a process.
os.environ["PYTHONPATH"] = os.path.dirname(os.path.abspath(__file__))


@pytest.fixture(autouse=True)
def children_of_test():
    yield
    children.check()


@pytest.fixture(scope="session", autouse=True)
def children_of_session():
    """The processes of module fixtures end after the last test, and LeakSanitizer reports only then."""
    yield
    children.check(last=True)


@pytest.fixture(scope="module")
def bench_of_module(request):
    bench = Bench(**getattr(request.module, "PROXY_OPTIONS", {}))
    yield bench
    bench.stop()


@pytest.fixture
def bench(bench_of_module):
    yield bench_of_module.fresh()
    bench_of_module.check()


@pytest.fixture
def rng(request):
    """Random numbers that can be had again: OUTRIDER_SEED=N replays a failure, which prints its seed."""
    print(f"OUTRIDER_SEED={harness.SEED}")
    return random.Random(f"{harness.SEED}:{request.node.nodeid}")


@pytest.fixture(scope="session")
def report():
    """Lines to print after the results, whatever they are."""
    return REPORT


@pytest.fixture(scope="session", autouse=True)
def http2_was_spoken():
    yield
    if wire.OVER_HTTP2:
        from harness.over_http2 import Http2Socket
        assert Http2Socket.requests, "OUTRIDER_CLIENT=http2 had no effect on these tests"


def pytest_configure(config):
    config.addinivalue_line("markers", "http1_only(reason): the test means nothing over HTTP/2")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(items):
    """OUTRIDER_SHARD=2/3 runs the second third of a file's tests."""
    shard, shards = map(int, os.environ.pop("OUTRIDER_SHARD", "1/1").split("/"))
    items[:] = items[len(items) * (shard - 1) // shards:len(items) * shard // shards]


def pytest_runtest_setup(item):
    if wire.OVER_HTTP2 and (mark := item.get_closest_marker("http1_only")):
        pytest.skip(harness.not_applicable(mark.args[0]))


def pytest_terminal_summary(terminalreporter):
    for line in REPORT:
        terminalreporter.write_line(line)
    # scripts/lib/run-tests collects this line. The CPU time includes all children that have ended.
    terminalreporter.write_line(f"suite time: {time.monotonic() - BEGAN:.0f} {sum(os.times()[:4]):.0f}")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item, call):
    outcome = yield
    result = outcome.get_result()
    if result.skipped and os.environ.get("CI") and harness.NOT_APPLICABLE not in str(result.longrepr):
        result.outcome = "failed"
        result.longrepr = f"E   CI must not skip this test. {result.longrepr[-1]}"
    if result.failed:
        for process in harness.RUNNING:
            result.sections.append((f"log of {process.name} {process.child.pid}", process.log(3000)))
