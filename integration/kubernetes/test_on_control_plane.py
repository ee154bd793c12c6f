"""Runs the real API server with three nodes of `outrider control` as its store."""
import itertools
import re

import pytest

from harness.control.control_plane import ControlPlane
from harness.kubernetes import TIMEOUT, ApiServer
from harness.sidecar import wait_until

pytestmark = pytest.mark.needs("kube-apiserver")

STREAMING_LIST = "?watch=1&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan"


@pytest.fixture(scope="module")
def api_server():
    control_plane = ControlPlane().start()
    try:
        with ApiServer(store=",".join(f"http://127.0.0.1:{node.port}"
                                      for node in control_plane.nodes)) as server:
            yield server
    finally:
        control_plane.stop()


def create(namespace, plural, name, **more):
    return namespace.server.post(namespace.path(plural), {"metadata": {"name": name}, **more})


def lists_from_cache(server):
    pattern = r'^apiserver_watch_cache_consistent_read_total\{fallback="false".*"configmaps".* (\d+)$'
    return sum(map(int, re.findall(pattern, server.get("/metrics"), re.M)))


def test_a_streaming_list_has_all_objects_and_then_a_bookmark(api_server, namespace):
    for name in "ab":
        create(namespace, "configmaps", name)
    # The write is to a Secret, so the ConfigMap cache can learn of this revision only from a progress
    # notification.
    newest = create(namespace, "secrets", "another-kind")["metadata"]["resourceVersion"]
    with api_server.watch(namespace.path("configmaps") + STREAMING_LIST) as events:
        first, second, bookmark = itertools.islice(events, 3)
        assert sorted(event["object"]["metadata"]["name"] for event in (first, second)) == ["a", "b"]
        assert bookmark["object"]["metadata"]["annotations"] == {"k8s.io/initial-events-end": "true"}
        assert int(bookmark["object"]["metadata"]["resourceVersion"]) >= int(newest)
        create(namespace, "configmaps", "c")
        assert next(e for e in events if e["type"] == "ADDED")["object"]["metadata"]["name"] == "c"


def test_a_list_from_the_cache_has_every_acknowledged_write(api_server, namespace):
    before, created = lists_from_cache(api_server), []

    # On a busy machine, the API server may read from its store instead of its cache. So repeat until ten
    # lists have come from the cache.
    def ten_from_cache():
        created.append(create(namespace, "configmaps", f"m{len(created):05}"))
        newest = create(namespace, "secrets", f"s{len(created)}")["metadata"]["resourceVersion"]
        found = api_server.get(namespace.path("configmaps"))
        assert [item["metadata"] for item in found["items"]] == [item["metadata"] for item in created]
        assert int(found["metadata"]["resourceVersion"]) >= int(newest)
        return len(created) % 10 == 0 and lists_from_cache(api_server) >= before + 10

    wait_until(ten_from_cache, TIMEOUT, "ten lists from the cache")
