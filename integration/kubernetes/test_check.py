"""Creates each misconfiguration that `outrider check` must find, in a whole cluster."""
import json

import pytest
import yaml

from harness.kubernetes import TIMEOUT, rule
from harness.kubernetes.guide import DEPLOYMENT, IMAGE, Reader
from harness.sidecar import run, wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.whole_cluster]


class ShopWorkload(Reader):
    kind = "Deployment"

    def apply(self, *flags):
        """Deploys the workload, with a sidecar only if there are `flags`. A StatefulSet replaces only the
        pods that the test deletes."""
        workload, service = yaml.safe_load_all(DEPLOYMENT.read_text())
        workload["kind"] = self.kind
        if self.kind == "StatefulSet":
            workload["spec"].update(updateStrategy={"type": "OnDelete"}, podManagementPolicy="Parallel")
        text = yaml.safe_dump_all([workload, service])
        if flags:
            text = run("inject", "-f", "-", "--image", IMAGE, *flags, input=text).stdout
        self.namespace.apply(text)

    def replace(self, pod):
        self.namespace.kubectl("delete", "pod", pod, "--now")
        for condition in "create", "condition=Ready":
            self.namespace.kubectl("wait", "pod", pod, f"--for={condition}", f"--timeout={TIMEOUT}s")

    def findings(self):
        self.run([f"outrider check {self.kind}/shop -n shop --json || echo failed"])
        print(self.output)
        found = json.loads(self.output.removesuffix("failed\n"))["findings"]
        assert self.output.endswith("failed\n") == bool(found) and all(one["action"] for one in found)
        return {one["check"] for one in found}


@pytest.fixture
def shop(cluster_namespace, tmp_path):
    cluster_namespace.server.outrider_image(IMAGE)
    cluster_namespace.start_redis()
    return ShopWorkload(cluster_namespace, tmp_path)


def test_each_difference_between_pods_is_found(shop, tmp_path):
    namespace, shop.kind, keys = shop.namespace, "StatefulSet", ("--keys-secret", "shop-keys")
    shop.apply()
    wait_until(lambda: len(namespace.pods("app=shop")) == 2, TIMEOUT)
    shop.apply(*keys)
    shop.replace("shop-0")
    assert shop.findings() == {"sidecar"}

    namespace.start_redis("other")
    (tmp_path / "debug.toml").write_text('log.level = "debug"')
    for flags, wanted in ((("--keys-secret", "other"), {"store"}),
                          ((*keys, "--service", "other"), {"namespace", "file"}),
                          ((*keys, "--config-file", tmp_path / "debug.toml"), {"file"}),
                          (keys, set())):
        shop.apply(*flags)
        shop.replace("shop-1")
        assert shop.findings() == wanted

    namespace.server.patch(namespace.path("services", "shop"),
                           {"spec": {"ports": [{"port": 80, "targetPort": 3000}]}})
    assert shop.findings() == {"service"}

    readable = [rule(kind, "get, list") for kind in ("pods", "services", "statefulsets")]
    namespace.service_account("viewer", readable)
    shop.run(['kubectl config set-credentials viewer --token "$(kubectl create token viewer)"',
              "kubectl config set-context --current --user viewer"])
    assert "pod" in shop.findings() and "permission to `create` pods/exec" in shop.output


def test_a_rolling_update_has_no_finding_and_a_lost_leader_has_one(shop, tmp_path):
    namespace, flags = shop.namespace, ("--keys-secret", "shop-keys", "--leader")
    shop.apply(*flags)
    namespace.rollout("deployment/shop")
    assert not shop.findings()

    def names():
        return {pod["metadata"]["name"] for pod in namespace.pods("app=shop")}

    def has_ended_without_finding():
        assert not shop.findings()
        return old.isdisjoint(names())

    old = names()
    (tmp_path / "debug.toml").write_text('log.level = "debug"')
    shop.apply(*flags, "--config-file", tmp_path / "debug.toml")
    wait_until(has_ended_without_finding, TIMEOUT)

    namespace.kubectl("delete", "rolebinding", "shop-outrider")
    wait_until(lambda: "leader" in shop.findings(), TIMEOUT, interval=2)


def test_a_wrong_password_stops_the_rollout_until_the_secret_is_fixed(shop):
    namespace = shop.namespace
    shop.apply("--keys-secret", "shop-keys")
    namespace.rollout("deployment/shop")
    namespace.kubectl("create", "secret", "generic", "new", "--from-literal=url=redis://:wrong@shop-keys")
    shop.apply("--keys-secret", "new")
    wait_until(lambda: "alert" in shop.findings(), TIMEOUT, interval=2)
    status = namespace.server.get(namespace.path("deployments", "shop"))["status"]
    assert (status["updatedReplicas"], status["readyReplicas"], status["replicas"]) == (1, 2, 3)
    shop.transfer(("shop", 80), "meanwhile")

    namespace.server.patch(namespace.path("secrets", "new"), {"stringData": {"url": "redis://shop-keys"}})
    # Changing a pod makes its kubelet refresh the mounted Secret immediately.
    namespace.kubectl("annotate", "pods", "-l", "app=shop", "renew=now")
    shop.await_workloads()
    assert not shop.findings()
