"""Fixtures with a real Kubernetes."""
import os

import pytest

from harness.kubernetes import ApiServer, Cluster


@pytest.fixture(scope="module")
def api_server():
    with ApiServer() as server:
        yield server


@pytest.fixture
def namespace(api_server):
    return api_server.namespace()


@pytest.fixture(scope="module")
def whole_cluster():
    if directory := os.environ.get("OUTRIDER_CLUSTER"):
        yield Cluster.running_in(directory)
        return
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def cluster_namespace(whole_cluster, request):
    namespace, failures = whole_cluster.namespace(), request.session.testsfailed
    yield namespace
    if request.session.testsfailed > failures:
        print(namespace.describe())
    namespace.delete()
