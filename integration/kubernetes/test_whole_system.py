"""Follows docs/control-plane.md and the Kubernetes section of control-plane-operations.md, under load.

Each scenario has a cluster of its own, so the commands can use the guide's namespaces unchanged.
"""
import contextlib
import os
import pathlib
import re
import shutil

import pytest
import yaml

from harness.built import PROGRAM
from harness.kubernetes import REPOSITORY, TIMEOUT, Cluster, Namespace, helm_directory
from harness.kubernetes.guide import UNINSTALL
from harness.kubernetes.load import Load
from harness.protocols.pki import ROOT
from harness.guide_text import Section
from harness.sidecar import ConfigText, wait_until

IMAGE = "registry.example/outrider:1.0.0-rc.3"
DEPLOYMENT = pathlib.Path(__file__).with_name("deployment.yaml")
PAGE = "control-plane"
GUARDED_BY_THE_CONTROL_PLANE = """
[leadership."default.shop"]
backend = "control"
secret = "${OUTRIDER_GOSSIP_POOL_KEY}"

[[route]]
name = "app"
leader_guard = "default.shop"

[[cluster]]
name = "app"
health = { path = "/healthz" }
"""


class Operator:
    """An operator who has outrider's sources and a running Deployment without sidecars."""

    def __init__(self, cluster, directory, helm):
        self.cluster, self.directory, self.helm = cluster, directory, helm
        self.shop, self.control_plane = Namespace(cluster, "default"), Namespace(cluster, "outrider")
        shutil.copytree(REPOSITORY / "deploy", directory / "deploy")
        # Without a preStop sleep, the original pods would lose requests in any rolling update, before a
        # sidecar can help.
        workload, service = yaml.safe_load_all(DEPLOYMENT.read_text())
        (application,) = workload["spec"]["template"]["spec"]["containers"]
        application["lifecycle"] = {"preStop": {"sleep": {"seconds": 10}}}
        (directory / "deployment.yaml").write_text(yaml.safe_dump_all([workload, service]))
        cluster.outrider_image(IMAGE)
        self.run("kubectl apply -f deployment.yaml")
        self.shop.rollout("deployment/shop")

    def run(self, *lines):
        script = ["set -euo pipefail", "trap 'jobs -p | xargs -r kill' EXIT", f"cd {self.directory}",
                  f"export HOME=$PWD PATH={self.helm}:{os.path.dirname(PROGRAM)}:$PATH", *lines]
        return self.cluster.run("bash", "-c", "\n".join(script), timeout=3 * TIMEOUT).stdout

    def pods(self):
        """Maps the name of each pod of the shop to its address."""
        return {pod["metadata"]["name"]: pod["status"]["podIP"] for pod in self.shop.pods("app=shop")}

    def install(self, options):
        chart, secrets, inject = Section(PAGE, "Install the Helm chart").commands
        self.run(chart, secrets, ConfigText(inject).replace(" | ", f" {options} | "))
        self.control_plane.rollout("statefulset/outrider-control")
        self.shop.rollout("deployment/shop")

        def fleet_is_ready():
            output = self.run(*Section(PAGE, "Check the status of the sidecars").commands)
            return "2 of 2 ready" in output and "default.shop: version 0 is current" in output

        wait_until(fleet_is_ready, TIMEOUT, "two registered sidecars", 1)
        status, body = self.control_plane.fetch("outrider-control-api", 2379, "/v3/kv/put", "POST", "{}")
        assert status == 400 and b"secret is missing" in body

    def roll_out(self):
        guide, file = Section(PAGE, "Roll out a config version"), self.directory / "sidecar.toml"
        fetch_file, forward_port, apply = guide.commands
        self.run(fetch_file)
        file.write_text(ConfigText(file.read_text()).replace("[[route]]", guide.blocks[0] + "[[route]]", 1))
        # Wait for the first line from `kubectl port-forward`, as a user would.
        output = self.run(forward_port.replace("&", ">forwarding &"),
                          "until [ -s forwarding ]; do kill -0 $!; sleep 1; done", apply)
        assert "2 sidecars serve version 1" in output

    def kill_control_plane(self):
        # Simulate a total outage: replacements cannot be scheduled, and the running nodes get no time to shut
        # down gracefully.
        self.cluster.patch(self.control_plane.path("statefulsets", "outrider-control"),
                           {"spec": {"updateStrategy": {"type": "OnDelete", "rollingUpdate": None},
                                     "template": {"spec": {"nodeSelector": {"machine": "none"}}}}})
        containers = [pod["status"]["containerStatuses"][0]["containerID"]
                      for pod in self.control_plane.pods()]
        self.run(*(f"ctr -n k8s.io tasks kill -s KILL {one.rpartition('/')[2]}" for one in containers),
                 "kubectl delete pods --all -n outrider --wait=false")
        # kubectl's own wait can hang on a replacement with the same name (Kubernetes issue 135562).
        wait_until(lambda: [pod["status"]["phase"] for pod in self.control_plane.pods()] == ["Pending"] * 3,
                   TIMEOUT,
                   "three replacements", 1)

    def replace_pod(self, name):
        self.shop.kubectl("delete", "pod", name)
        self.shop.rollout("deployment/shop")

    @contextlib.contextmanager
    def describing_failures(self):
        try:
            yield
        except AssertionError:
            print(self.control_plane.describe(), self.shop.describe())
            raise


def greeting(_key):
    """Returns a request that succeeds only at a sidecar with the new version."""
    return "GET", "/hello", None


@pytest.mark.nightly
@pytest.mark.realtime
@pytest.mark.whole_cluster
@pytest.mark.parametrize("options, family, helm_major", [
    pytest.param("", 6, 3, id="as_written"),
    pytest.param("--leader", 4, 4, id="with_leader")])
def test_new_pods_serve_the_version_without_the_control_plane(tmp_path, options, family, helm_major):
    helm = helm_directory(helm_major)
    with Cluster(family=family) as cluster:
        operator = Operator(cluster, tmp_path, helm)
        shop = operator.shop
        shop.start_redis()

        with operator.describing_failures():
            with Load(shop, "shop", 80) as early, early.step("the three commands"):
                operator.install(options)
            old_pods = operator.pods()
            assert shop.fetch("shop", 80, "/hello")[0] == 404

            with Load(shop, "shop", 80, copies=2) as payments:
                with payments.step("the rollout"):
                    operator.roll_out()
                with Load(shop, "shop", 80, request=greeting) as greetings:
                    with payments.step("the control plane dies"):
                        operator.kill_control_plane()
                    with payments.step("the pods are replaced"):
                        for name in old_pods:
                            operator.replace_pod(name)

            print(early.summary(), payments.summary(), "requests for the new route:", greetings.summary(),
                  sep="\n")
            assert not early.failed() and not payments.failed() and not greetings.failed()
            assert not payments.doubled()
            assert {pod["status"]["phase"] for pod in operator.control_plane.pods()} == {"Pending"}
            new_pods = operator.pods()
            assert len(new_pods) == 2 and new_pods.keys().isdisjoint(old_pods)
            for address in new_pods.values():
                assert shop.fetch(address, 8080, "/hello") == (200, b"good morning\n")


@pytest.mark.nightly
@pytest.mark.realtime
@pytest.mark.whole_cluster
def test_two_control_planes_refuse_each_other_and_an_uninstall_leaves_nothing(tmp_path):
    helm = helm_directory(4)
    with Cluster() as cluster:
        operator = Operator(cluster, tmp_path, helm)
        operator.shop.start_redis()
        operator.install("--leader")
        operator.run(*Section(PAGE, "Run a separate control plane for another team").commands)
        Namespace(cluster, "bank").rollout("statefulset/outrider-control")
        for control_plane, other in ("outrider", "bank"), ("bank", "outrider"):
            host, port = Namespace(cluster, control_plane).address("outrider-control-api", 2379)
            put = f"outrider ctl --endpoints {host}:{port} kv put a 1 --secret-file"
            operator.run(f"{put} {control_plane}-secrets/control.secret")
            assert "secret is wrong" in operator.run(f"! {put} {other}-secrets/control.secret 2>&1")

        for title in UNINSTALL:
            operator.run(*Section("kubernetes", title).commands)
        kinds = "all,secret,configmap,serviceaccount,role,rolebinding,networkpolicy,lease,namespace"
        left = operator.run(f"kubectl get {kinds} -o name")
        assert not re.findall(".*(?:outrider|lease.coordination).*", left)
        assert operator.shop.fetch("shop", 80, "/healthz")[0] == 200


def prepare_tls(operator, guide):
    """Makes the certificates of the guide's table, and saves the guide's files."""
    nodes, shop, own = map(ROOT.issue, re.findall(r"\| `(spiffe:\S+)`", guide.text))
    secrets = re.findall(r"the Secret `(\S+)` in the namespace `(\S+)`", guide.text)
    for holder, (name, namespace) in zip((nodes, shop), secrets, strict=True):
        operator.run(f"kubectl create secret generic {name} -n {namespace} --from-file={holder.directory}")
    for source, name in (own.ca, "ca.crt"), (own.certificate, "ops.crt"), (own.key, "ops.key"):
        shutil.copy(source, operator.directory / name)
    for name, text in zip(("tls.yaml", "identity.yaml", "shop.toml"), guide.blocks, strict=True):
        (operator.directory / guide.says(name)).write_text(text)


@pytest.mark.nightly
@pytest.mark.realtime
@pytest.mark.whole_cluster
def test_a_running_control_plane_moves_to_tls_under_traffic(tmp_path):
    guide = Section("control-plane-operations", "Enable mTLS on Kubernetes")
    (accept_tls, await_optional, mount_identity, inject, await_shop,
     demand_tls, await_nodes, forward_port, export, fleet) = guide.commands
    in_sidecar = "kubectl exec deployment/shop -c outrider -- outrider ctl"
    with Cluster() as cluster:
        operator = Operator(cluster, tmp_path, helm_directory(4))

        def as_operator(line):
            return operator.run(forward_port.replace("&", ">forwarding &"),
                                "until [ -s forwarding ]; do kill -0 $!; sleep 1; done; rm forwarding",
                                export, line)

        with operator.describing_failures():
            operator.shop.start_redis()
            # The control plane elects this leader, so an outage of the control plane would fail payments.
            (tmp_path / "guard.toml").write_text(GUARDED_BY_THE_CONTROL_PLANE)
            operator.install("--config-file guard.toml")
            prepare_tls(operator, guide)
            operator.run("cat guard.toml >>shop.toml")
            with Load(operator.shop, "shop", 80, copies=2) as payments, payments.step("the three steps"):
                operator.run(accept_tls, await_optional, mount_identity, inject, await_shop)
                # The old pods have no certificate, and use the control plane until they finish draining.
                wait_until(lambda: operator.run("kubectl get pods -l app=shop -o name").count("pod/") == 2,
                           TIMEOUT, "the end of the old pods", 1)
                operator.run(demand_tls, await_nodes)
            print(payments.summary())
            assert not payments.failed() and not payments.doubled()

            wait_until(lambda: "2 of 2 ready" in as_operator(fleet), TIMEOUT, "two registered sidecars", 1)
            foreign_write = "kv put outrider/registry/default.bank/a x"
            assert "permission denied" in operator.run(f"! {in_sidecar} {foreign_write} 2>&1")
            as_operator(fleet.replace("fleet", foreign_write))
            for pod in operator.control_plane.pods():
                # Without a secret or a certificate, `ctl` connects in plain text.
                plain = f"! outrider ctl --endpoints {pod['status']['podIP']}:2379 kv get a 2>&1"
                assert "expects TLS" in operator.run(plain)
