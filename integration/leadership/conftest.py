"""Fixtures that several files share."""
import contextlib

import pytest

from harness.leadership.backends import MEMBERS
from harness.leadership.reach import rule
from harness.sidecar import namespace_or_skip


@pytest.fixture(scope="module")
def backend(request):
    """Returns the backend. By default the members vote, and a test can choose other backends with
    `on_backends`."""
    return getattr(request, "param", MEMBERS)


@pytest.fixture(scope="module")
def control_plane(backend):
    """Yields the backend's control plane, which the tests of a file share, or None if the members vote."""
    with backend.running() as cluster:
        yield cluster


@pytest.fixture
def network():
    """Runs the test in a network namespace in which blocked() works."""
    namespace = namespace_or_skip()
    with contextlib.closing(namespace), namespace.entered():
        # Move the lookup of local addresses to a lower priority, so that the rules of blocked() apply first.
        if (added := rule("add", "pref", 100, "lookup", "local")).returncode != 0:
            pytest.skip(f"this kernel has no routing rules: {added.stderr}")
        assert rule("del", "pref", 0).returncode == 0
        yield
