"""Fixtures for a service with its own control plane. A file or a test may override `kind` and `nodes`."""
import importlib.util
import os

import pytest

from harness.control.coordination import KINDS
from harness.control.service import Service

# These files of the second tier import packages that only `scripts/setup ci` installs.
if not importlib.util.find_spec("etcd3") and not os.environ.get("CI"):
    collect_ignore = ["test_control_large.py", "test_etcd_grpc.py", "test_etcd_locks.py"]


@pytest.fixture
def kind():
    return "outrider"


@pytest.fixture
def nodes():
    return 1


@pytest.fixture
def service(kind, nodes):
    with Service(KINDS[kind](nodes)) as one:
        yield one
