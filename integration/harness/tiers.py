"""A pytest plugin that assigns each test its tier and its clock, based on the marks in pytest.ini."""
import contextlib
import os
import random
import shutil

import pytest

from harness import NOT_APPLICABLE, SEED, clock

ETCD = pytest.param("etcd", marks=pytest.mark.needs("etcd"))
CONTROL_PLANES = (ETCD, "outrider")
# The leases of these programs follow the real clock, so their clients must too.
REALTIME_PROGRAMS = {"etcd", "kube-apiserver"}
PATH = os.environ["PATH"] + ":/usr/sbin:/usr/local/lib/outrider-tests/kubernetes/bin"
_clock = contextlib.ExitStack()


def needs(item):
    return {program for mark in item.iter_markers("needs") for program in mark.args}


def is_marked(item, *names):
    return any(map(item.get_closest_marker, names))


def pytest_addoption(parser):
    parser.addoption("--shuffle", action="store_true", help="orders each file's tests by OUTRIDER_SEED")


def pytest_itemcollected(item):
    item.user_properties.append(("nodeid", item.nodeid))  # for scripts/lib/summary
    if needs(item) & REALTIME_PROGRAMS:
        item.add_marker("realtime")
    if not is_marked(item, "nightly"):
        item.add_marker("second" if is_marked(item, "needs", "slow", "realtime") else "first")


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config, items):
    """Shuffles the tests within each file, if requested. Afterward, pytest regroups the tests that share a
    parameter of a module-scoped fixture."""
    if config.getoption("shuffle"):
        items.sort(key=lambda item: (item.path, random.Random(f"{SEED}:{item.nodeid}").random()))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item, nextitem):
    """Runs a test. Each file gets a new clock, which outlives the file's fixtures."""
    realtime = is_marked(item, "realtime")
    if not realtime and not clock.is_virtual():
        _clock.enter_context(clock.virtual())
    # A running process cannot switch clocks, so tear down all fixtures before a test that uses a different
    # clock.
    if nextitem and (nextitem.path != item.path or is_marked(nextitem, "realtime") != realtime):
        nextitem = None
    item.config.pluginmanager.get_plugin("runner").pytest_runtest_protocol(item, nextitem)
    if not nextitem:
        _clock.close()
    return True


def pytest_unconfigure():
    _clock.close()


def pytest_runtest_setup(item):
    # "namespaces" is not a program. Each test checks for itself whether it may create namespaces.
    for program in sorted(needs(item) - {"namespaces"}):
        if not shutil.which(program, path=PATH):
            pytest.skip(f"{program} is not installed: run scripts/setup ci")


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item):
    """Turns a skip into a failure in two cases. Tests of the first tier must run on every machine. In CI, all
    tests must run, because every tool is installed there."""
    result = (yield).get_result()
    required = os.environ.get("CI") or is_marked(item, "first")
    if result.skipped and required and NOT_APPLICABLE not in str(result.longrepr):
        result.outcome = "failed"
        result.longrepr = f"E   This test must run. {result.longrepr[-1]}"
