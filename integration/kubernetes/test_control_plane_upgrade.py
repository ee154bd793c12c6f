"""Upgrades the control plane on Kubernetes by changing its image, as docs/control-plane-operations.md says.

OUTRIDER_PREVIOUS_BIN names the program of the previous release.
"""
import os
import re
import shutil

import pytest

from harness import not_applicable
from harness.built import PROGRAM
from harness.kubernetes import REPOSITORY, TIMEOUT, Cluster, Namespace, helm_directory
from harness.sidecar import ConfigText, wait_until

PREVIOUS = os.environ.get("OUTRIDER_PREVIOUS_BIN")
pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.whole_cluster,
              pytest.mark.skipif(not PREVIOUS, reason=not_applicable("OUTRIDER_PREVIOUS_BIN is not set"))]

REGISTRY = "registry.example/outrider"
SIDECAR = """
[node]
name = "${POD_NAME}"

[control]
endpoints = ["outrider-control-api.outrider.svc.cluster.local:2379"]
secret = "${SECRET}"

[leadership.worker]
backend = "control"
standby = "cold"
secret = "${SECRET}"
"""
# The journal shows whether the program was restarted.
WORK = """echo started >>/journal/lines
while :; do sleep 0.1; done"""


def worker(journal):
    labels = {"app": "worker", "outrider-control-client": "true"}
    sidecar = {"name": "outrider", "image": "worker:1", "restartPolicy": "Always",
               "args": ["run", "-c", "/config/sidecar.toml"],
               "env": [{"name": "POD_NAME", "valueFrom": {"fieldRef": {"fieldPath": "metadata.name"}}},
                       {"name": "SECRET",
                        "valueFrom": {"secretKeyRef": {"name": "outrider-control", "key": "secret"}}}],
               "volumeMounts": [{"name": "config", "mountPath": "/config"}]}
    program = {"name": "program", "image": "worker:1",
               "args": ["exec", "--group", "worker", "--", "bash", "-c", WORK],
               "volumeMounts": [{"name": "journal", "mountPath": "/journal"}]}
    volumes = [{"name": "config", "configMap": {"name": "worker"}},
               {"name": "journal", "hostPath": {"path": str(journal)}}]
    pod = {"initContainers": [sidecar], "containers": [program], "volumes": volumes}
    return [{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "worker"},
             "data": {"sidecar.toml": SIDECAR}},
            {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "worker"},
             "spec": {"replicas": 3, "selector": {"matchLabels": labels},
                      "template": {"metadata": {"labels": labels}, "spec": pod}}}]


@pytest.mark.parametrize("with_helm", [True, False], ids=["chart", "manifests"])
def test_the_nodes_are_upgraded_and_rolled_back_while_a_program_keeps_running(tmp_path, with_helm):
    upgrade = ("helm upgrade outrider-control deploy/helm/outrider-control --reuse-values "
               f"--set image={REGISTRY}:VERSION" if with_helm else "kubectl apply -k deploy/kubernetes")
    shutil.copytree(REPOSITORY / "deploy", tmp_path / "deploy")
    kustomization = tmp_path / "deploy/kubernetes/kustomization.yaml"
    original = ConfigText(kustomization.read_text()).replace("newName: outrider", f"newName: {REGISTRY}")
    journal = tmp_path / "journal/lines"
    journal.parent.mkdir()
    journal.touch()
    journal.chmod(0o666)
    path = f"{helm_directory(4)}:{os.path.dirname(PROGRAM)}"

    with Cluster() as cluster:
        namespace = Namespace(cluster, "outrider")

        def run(*lines):
            script = ["set -euo pipefail", f"cd {tmp_path}", f"export HOME=$PWD PATH={path}:$PATH", *lines]
            return cluster.run("bash", "-c", "\n".join(script), timeout=3 * TIMEOUT).stdout

        def choose(version):
            kustomization.write_text(re.sub(r"newTag: \S+", f"newTag: {version}", original))

        def ctl(words):
            host, port = namespace.address("outrider-control-api", 2379)
            return run(f"outrider ctl --endpoints {host}:{port} {words} "
                       "--secret-file outrider-secrets/control.secret")

        cluster.image(f"{REGISTRY}:old", f"outrider={PREVIOUS}")
        cluster.outrider_image(f"{REGISTRY}:new")
        cluster.image("worker:1", f"outrider={PREVIOUS}", "bash", "sleep")
        choose("old")
        run("kubectl create namespace outrider", "kubectl config set-context --current --namespace outrider",
            "outrider secrets outrider | kubectl apply -f -",
            f"helm install outrider-control deploy/helm/outrider-control --set image={REGISTRY}:old"
            if with_helm else "kubectl apply -k deploy/kubernetes")
        try:
            namespace.rollout("statefulset/outrider-control")
            namespace.apply(worker(journal.parent))
            wait_until(journal.read_text, TIMEOUT, "the program", 0.5)
            ctl("kv put kept 4711")

            for version in "new", "old":
                choose(version)
                run(upgrade.replace("VERSION", version))
                namespace.rollout("statefulset/outrider-control")
                assert journal.read_text() == "started\n"
                images = [pod["spec"]["containers"][0]["image"]
                          for pod in namespace.pods("app=outrider-control")]
                assert images == [f"{REGISTRY}:{version}"] * 3
                assert "4711" in ctl("kv get kept")
        except AssertionError:
            print(namespace.describe(), journal.read_text())
            raise
