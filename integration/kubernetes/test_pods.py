"""Tests the readiness and the shutdown of a pod with an injected sidecar, in a whole cluster."""
import json
import time

import pytest

from harness.built import PROGRAM
from harness.kubernetes import POLL_INTERVAL, TIMEOUT
from harness.sidecar import cluster, listener, route, run, wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.whole_cluster]

# The file has no status_listen and no health check.
FILE = (listener(8080, host="0.0.0.0") + listener(7000, "out") + route(cluster="app")
        + route("out", listener="out", cluster="other") + cluster("app", 3000)
        + cluster("other", discover="dns:other.NAMESPACE.svc.cluster.local:80"))
# The service listens once its file `start` exists. After SIGTERM it commits a transfer through the sidecar.
SCRIPT = """
until [ -e /data/start ]; do sleep 0.1; done
outrider ledger & trap : TERM; wait; sleep 2
curl -s 127.0.0.1:7000/transfers -H 'Content-Type: application/json' -d '{"from":1,"to":2,"amount":4711}'
"""
GRACE = 120


def workload(name, container, port, target, **pod):
    labels = {"app": name}
    return [{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
             "spec": {"selector": {"matchLabels": labels},
                      "template": {"metadata": {"labels": labels},
                                   "spec": {"containers": [{"name": "app", "ports": [{"containerPort": port}],
                                                            **container}], **pod}}}},
            {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
             "spec": {"selector": labels, "ports": [{"port": 80, "targetPort": target}]}}]


def deploy(namespace, tmp_path):
    image, tools = namespace.server.outrider_image(), f"tools:{namespace.name}"
    namespace.server.image(tools, f"outrider={PROGRAM}", "bash", "sleep", "curl")
    namespace.apply(workload("other", {"image": image, "args": ["ledger", "--listen", "[::]:3000"]},
                             3000, 3000))
    namespace.rollout("deployment/other")
    namespace.kubectl("create", "configmap", "file",
                      "--from-literal=sidecar.toml=" + FILE.replace("NAMESPACE", namespace.name))
    shop = workload("shop", {"image": tools, "command": ["bash", "-c", SCRIPT],
                             "volumeMounts": [{"name": "data", "mountPath": "/data"}]}, 3000, "outrider",
                    volumes=[{"name": "data", "emptyDir": {}}], terminationGracePeriodSeconds=GRACE)
    path = tmp_path / "shop.json"
    path.write_text("\n---\n".join(map(json.dumps, shop)))
    injected = run("inject", "-f", path, "--image", image, "--config-map", "file")
    assert injected.returncode == 0, injected.stderr
    namespace.apply(injected.stdout)


def test_a_pod_is_ready_with_its_service_and_calls_out_until_its_end(cluster_namespace, tmp_path):
    namespace = cluster_namespace
    deploy(namespace, tmp_path)
    wait_until(lambda: "the service is not responding at 127.0.0.1:3000"
               in namespace.kubectl("logs", "deployment/shop", "-c", "outrider", check=False).stdout,
               TIMEOUT, "the reason in the sidecar's log", 1)
    pod, = namespace.pods("app=shop")
    assert {one["type"]: one["status"] for one in pod["status"]["conditions"]}["Ready"] == "False"
    name = pod["metadata"]["name"]
    wait_until(lambda: namespace.kubectl("exec", name, "-c", "app", "--", "bash", "-c", ": >/data/start",
                                         check=False).returncode == 0, TIMEOUT, "the container", 1)
    namespace.rollout("deployment/shop")
    assert namespace.fetch(pod["status"]["podIP"], 8080, "/accounts/1")[0] == 200
    assert namespace.kubectl("exec", name, "-c", "outrider", "--", "outrider", "reload").stdout == "OK\n"

    namespace.kubectl("delete", "deployment", "shop")
    wait_until(lambda: b"4711" in namespace.fetch("other", 80, "/transfers")[1], TIMEOUT,
               "the application's last call", POLL_INTERVAL)
    ended = time.monotonic()
    wait_until(lambda: not namespace.pods("app=shop"), GRACE / 4, "the end of the pod", POLL_INTERVAL)
    print(f"the pod was gone {time.monotonic() - ended:.1f} s after the last call")
    events = namespace.kubectl("events").stdout
    assert "Liveness probe failed" not in events and "FailedPreStopHook" not in events, events
