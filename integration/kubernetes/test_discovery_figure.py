"""Callers stop using a deleted pod within 1 s. The test runs under load, in a whole cluster."""
import json
import time

import pytest

from harness.kubernetes import POLL_INTERVAL, REPOSITORY, TIMEOUT
from harness.kubernetes.load import Load
from harness.sidecar import cluster, listener, route, wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.whole_cluster]

ROUNDS = 6
ADMIN_PORT = 9901
CALLER = (f'[admin]\nlisten = "0.0.0.0:{ADMIN_PORT}"\n[runtime]\nworkers = 1\n'
          + listener(8080, host="0.0.0.0") + route(cluster="ledger")
          + cluster("ledger", discover="kubernetes:ledger:80"))


def workload(name, replicas, container, **pod):
    """Returns a Deployment with its Service."""
    labels = {"app": name}
    return [{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
             "spec": {"replicas": replicas, "selector": {"matchLabels": labels},
                      "template": {"metadata": {"labels": labels},
                                   "spec": {"containers": [{"name": "app", **container}], **pod}}}},
            {"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
             "spec": {"selector": labels, "ports": [{"port": 80, "targetPort": 8080}]}}]


def deploy(namespace):
    image = namespace.server.outrider_image()
    listens = {"tcpSocket": {"port": 8080}, "periodSeconds": 1}
    ready = {"httpGet": {"port": ADMIN_PORT, "path": "/ready"}, "periodSeconds": 1, "timeoutSeconds": 10}
    namespace.kubectl("create", "serviceaccount", "ledger")
    namespace.kubectl("create", "configmap", "caller", f"--from-literal=sidecar.toml={CALLER}")
    namespace.apply((REPOSITORY / "deploy/kubernetes/discovery.yaml").read_text())
    # The preStop sleep is short, so a caller that learns of the deletion late sends requests to a closed
    # port.
    namespace.apply(workload("ledger", 3, {"image": image, "args": ["ledger", "--listen", "0.0.0.0:8080"],
                                           "lifecycle": {"preStop": {"sleep": {"seconds": 2}}},
                                           "readinessProbe": listens}))
    namespace.apply(workload("caller", 2, {"image": image, "args": ["run", "-c", "/config/sidecar.toml"],
                                           "volumeMounts": [{"name": "config", "mountPath": "/config"}],
                                           "readinessProbe": ready},
                             serviceAccountName="ledger",
                             volumes=[{"name": "config", "configMap": {"name": "caller"}}]))
    namespace.rollout("deployment/ledger")
    namespace.rollout("deployment/caller")


def test_a_deleted_pod_leaves_its_callers_clusters_within_a_second(cluster_namespace):
    namespace = cluster_namespace
    deploy(namespace)
    callers = [pod["status"]["podIP"] for pod in namespace.pods("app=caller")]

    def endpoints(caller):
        _, body = namespace.fetch(caller, ADMIN_PORT, "/clusters", headers={"Host": "localhost"})
        return {one["endpoint"] for one in json.loads(body)["clusters"][0]["endpoints"]}

    def await_three_endpoints():
        namespace.rollout("deployment/ledger")
        wait_until(lambda: all(len(endpoints(one)) == 3 for one in callers), TIMEOUT, "three endpoints",
                   POLL_INTERVAL)

    delays = []
    await_three_endpoints()
    with Load(namespace, "caller", 80) as load:
        for number in range(ROUNDS):
            await_three_endpoints()
            pod, forced = namespace.pods("app=ledger")[0], number % 2
            address = f"{pod['status']['podIP']}:8080"
            assert all(address in endpoints(one) for one in callers)
            with load.step("forced deletion" if forced else "deletion"):
                began = time.monotonic()
                namespace.server.delete(namespace.path("pods", pod["metadata"]["name"]),
                                        {"gracePeriodSeconds": 0} if forced else None)
                wait_until(lambda: not any(address in endpoints(one) for one in callers), TIMEOUT,
                           "the endpoint's end")
                delays.append(time.monotonic() - began)
    print(f"\na deleted pod left both callers after {', '.join(f'{one:.2f}' for one in delays)} s; goal: 1 s")
    print(load.summary())
    assert max(delays) < 1
    assert not load.failed("start", "deletion")
