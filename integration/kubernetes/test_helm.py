"""Follows the section "Helm" of docs/recipes/inject.md with Helm 3 and 4, against a real API server."""
import os
import pathlib
import re
import shutil
import subprocess

import pytest

from harness.built import PROGRAM
from harness.kubernetes import REPOSITORY, TIMEOUT

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.needs("kube-apiserver")]

PLUGIN, UPGRADE = re.findall(r"```sh\n(helm .*?)\n```", (REPOSITORY / "docs/recipes/inject.md").read_text(),
                             re.S)
HOOK = """
apiVersion: batch/v1
kind: Job
metadata: { name: check, annotations: { helm.sh/hook: test } }
spec:
  template:
    spec: { restartPolicy: Never, containers: [{ name: a, image: a, ports: [{ containerPort: 80 }] }] }
"""


@pytest.mark.parametrize("major", [3, 4])
def test_a_release_gets_the_sidecar_and_is_rolled_back(namespace, tmp_path, major):
    tools = f"/usr/local/lib/outrider-tests/helm{major}/bin"
    if not shutil.which("helm", path=tools):
        pytest.skip(f"Helm {major} is not installed (scripts/setup nightly)")
    environment = {"PATH": f"{tools}:{os.path.dirname(PROGRAM)}:{os.environ['PATH']}", "HOME": tmp_path,
                   "KUBECONFIG": namespace.server.directory / "kubeconfig", "HELM_NAMESPACE": namespace.name}

    def shell(script):
        done = subprocess.run(["bash", "-eo", "pipefail", "-c", script], cwd=tmp_path, env=environment,
                              capture_output=True, text=True, timeout=TIMEOUT)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def template():
        return namespace.server.get(namespace.path("deployments", "shop"))["spec"]["template"]

    shutil.copytree(REPOSITORY / "deploy", tmp_path / "deploy")
    (tmp_path / "chart/templates").mkdir(parents=True)
    (tmp_path / "chart/Chart.yaml").write_text("apiVersion: v2\nname: shop\nversion: 1.0.0\n")
    (tmp_path / "chart/templates/hook.yaml").write_text(HOOK)
    shutil.copy(pathlib.Path(__file__).with_name("deployment.yaml"), tmp_path / "chart/templates")
    shell("helm install shop ./chart")
    original = template()

    if major == 4:
        shell(PLUGIN)
    shell(UPGRADE)
    assert template()["spec"]["initContainers"][0]["image"] == "registry.example/outrider:0.3.0"
    for _ in range(2):
        shell(UPGRADE + " --post-renderer-args=--leader")
        assert template()["spec"]["serviceAccountName"] == "shop-outrider"
        hooks = shell("helm get hooks shop")
        assert "kind: Job" in hooks and "outrider" not in hooks
        shell("helm rollback shop 1")
        assert template() == original
        # The pods with a sidecar serve until the rollout ends, and need their Lease for that.
        for kind in "serviceaccounts", "roles", "rolebindings":
            assert namespace.server.get(namespace.path(kind, "shop-outrider"))
