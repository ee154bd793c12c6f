"""Runs the real API server on the control plane with a lot of data, and compares the control plane's resource
use with etcd's.

Both stores have three nodes with their default settings, sync every write, and use the same disk.
"""
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import os
import pathlib
import re
import subprocess
import time

import pytest

from harness.control.coordination import EtcdCluster, OutriderCluster
from harness.kubernetes import TIMEOUT, ApiServer

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

OBJECTS = 10_000
WRITERS = 16


@contextlib.contextmanager
def api_server_on(store):
    with store, ApiServer(store=",".join(f"http://127.0.0.1:{m.port}" for m in store.members)) as server:
        yield server


def create_all(server, path, names, content):
    """Creates the objects over one connection. Returns the resource version of each name."""
    connection = http.client.HTTPSConnection("127.0.0.1", server.port, timeout=TIMEOUT, context=server.tls)
    headers = {"Authorization": f"Bearer {server.token}", "Content-Type": "application/json"}
    versions = {}
    with contextlib.closing(connection):
        for name in names:
            connection.request("POST", path, json.dumps({"metadata": {"name": name}, **content}), headers)
            response = connection.getresponse()
            assert response.status == 201, response.read()
            versions[name] = json.load(response)["metadata"]["resourceVersion"]
    return versions


def versions_of(objects):
    return [(each["metadata"]["name"], each["metadata"]["resourceVersion"]) for each in objects]


def cpu_seconds(store):
    stats = [pathlib.Path(f"/proc/{member.child.pid}/stat").read_text().rpartition(")")[2].split()
             for member in store.members]
    return sum(int(stat[11]) + int(stat[12]) for stat in stats) / os.sysconf("SC_CLK_TCK")


def mebibytes(store, field):
    texts = [pathlib.Path(f"/proc/{member.child.pid}/status").read_text() for member in store.members]
    return sum(int(re.search(field + r":\s*(\d+)", text)[1]) for text in texts) / 1024


def watch_all(server, path, start):
    """The API server ends the watch of a client that reads slowly. Like any client, this one then resumes."""
    watched = []
    while len(watched) < OBJECTS:
        with server.watch(f"{path}?watch=1&resourceVersion={watched[-1][1] if watched else start}") as events:
            for event in itertools.islice(events, OBJECTS - len(watched)):
                assert event["type"] == "ADDED", event
                watched += versions_of([event["object"]])
    return watched


def measure(store):
    """Returns the cost of all three nodes. Asserts that the watch and the store have every object."""
    with api_server_on(store) as server, concurrent.futures.ThreadPoolExecutor(WRITERS) as pool:
        path = server.namespace().path("configmaps")
        start = server.get(path)["metadata"]["resourceVersion"]
        names = [f"m{number:05}" for number in range(OBJECTS)]
        cpu, began = cpu_seconds(store), time.monotonic()
        writers = [pool.submit(create_all, server, path, names[n::WRITERS], {"data": {"x": "x" * 1000}})
                   for n in range(WRITERS)]
        watched = watch_all(server, path, start)
        created = sorted(item for writer in writers for item in writer.result().items())
        seconds = time.monotonic() - began
        # The peak includes mapped files, such as etcd's database and program. Anonymous memory does not.
        cost = {"CPU seconds": cpu_seconds(store) - cpu, "peak resident MiB": mebibytes(store, "VmHWM"),
                "anonymous MiB": mebibytes(store, "RssAnon")}
        assert watched == sorted(created, key=lambda item: int(item[1]))
        # A new API server has no cache, so the objects come from the store.
        server.restart()
        assert versions_of(server.get(path)["items"]) == created
    return cost, seconds


def test_10000_objects_cost_less_cpu_and_memory_than_on_etcd(capsys):
    (ours, our_seconds), (theirs, their_seconds) = measure(OutriderCluster()), measure(EtcdCluster())
    version = subprocess.run(["etcd", "--version"], capture_output=True, text=True).stdout.split()[2]
    with capsys.disabled():
        print(f"\n{OBJECTS} objects created and watched, none lost: {our_seconds:.1f} s on outrider, "
              f"{their_seconds:.1f} s on etcd {version}")
        for name in ours:
            print(f"{name}: outrider {ours[name]:.1f}, etcd {theirs[name]:.1f}, "
                  f"ratio {ours[name] / theirs[name]:.2f}")
    assert all(ours[name] < theirs[name] for name in ours)


def test_100_mb_of_secrets_are_listed_and_watched_after_a_restart_of_everything():
    store = OutriderCluster()
    with api_server_on(store) as server:
        path = server.namespace().path("secrets")
        store.kill(0)  # this node will catch up from a snapshot
        names = [f"s{number:03}" for number in range(100)]
        created = sorted(create_all(server, path, names, {"stringData": {"x": "x" * 1_000_000}}).items())
        store.restart(0)
        for index in 1, 2:
            store.kill(index)
            store.restart(index)
        server.restart()
        assert versions_of(server.get(path + "?limit=500")["items"]) == created
        with server.watch(path + "?watch=1&resourceVersion=0&fieldSelector=metadata.name=s001") as events:
            assert next(events)["type"] == "ADDED"
            server.delete(path)
            assert next(events)["type"] == "DELETED"
        assert server.get(path)["items"] == []
