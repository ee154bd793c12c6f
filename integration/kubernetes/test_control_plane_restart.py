"""A rolling restart of deploy/kubernetes/control.yaml keeps the majority, even though DNS responses
are cached."""
import concurrent.futures
import contextlib
import http.client
import json
import pathlib
import time

import yaml

import pytest

from harness.control.coordination import b64, put, under
from harness.control.control_plane import CONTROL_SECRET, token_field

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.whole_cluster]

MANIFEST = pathlib.Path(__file__).parents[2] / "deploy/kubernetes/control.yaml"
CONTROL_PLANE = "statefulset/outrider-control"
# The longest allowed pause in writes, in seconds. If the restart lost the majority, writes would stop for up
# to 30 s, until the old address expires from the DNS cache.
PAUSE_MAX = 5


def call(namespace, address, path, body):
    """Returns the response, or None after a failure."""
    connection = http.client.HTTPConnection(*address, timeout=1)
    with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
        with namespace.server.network():
            connection.request("POST", path, json.dumps(body), token_field(CONTROL_SECRET))
        response = connection.getresponse()
        return json.load(response) if response.status == 200 else None
    return None


def test_writes_go_on_during_two_rolling_restarts(cluster_namespace):
    namespace = cluster_namespace
    objects = list(yaml.safe_load_all(MANIFEST.read_text()))
    objects[-1]["spec"]["template"]["spec"]["containers"][0]["image"] = namespace.server.outrider_image()
    namespace.kubectl("create", "secret", "generic", "outrider-control",
                      f"--from-literal=secret={CONTROL_SECRET}")
    namespace.apply(objects)
    namespace.rollout(CONTROL_PLANE)
    address = namespace.address("outrider-control-api", 2379)

    def restart():
        namespace.kubectl("rollout", "restart", CONTROL_PLANE)
        namespace.rollout(CONTROL_PLANE)

    written = set()
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        for _ in range(2):
            times, restarting = [time.monotonic()], pool.submit(restart)
            while not restarting.done():
                name = f"k/{time.monotonic_ns()}"
                if call(namespace, address, "/v3/kv/put", put(name)):
                    written.add(b64(name))
                    times.append(time.monotonic())
                time.sleep(0.1)
            times.append(time.monotonic())
            restarting.result()
            pause = max(later - earlier for earlier, later in zip(times, times[1:]))
            print(f"the restart took {times[-1] - times[0]:.0f} s; writes paused for at most {pause:.1f} s")
            assert pause < PAUSE_MAX
    status, body = namespace.fetch(*address, "/v3/kv/range", "POST", json.dumps(under("k/")),
                                   token_field(CONTROL_SECRET))
    assert status == 200 and written <= {kv["key"] for kv in json.loads(body)["kvs"]}
