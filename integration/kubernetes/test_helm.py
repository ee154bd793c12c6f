"""Follows the section "Helm" of docs/inject.md with Helm 3 and 4, against a real API server."""
import os
import pathlib
import re
import shutil
import subprocess

import pytest

from harness.built import PROGRAM
from harness.kubernetes import REPOSITORY, TIMEOUT
from harness.tiers import PATH

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.needs("kube-apiserver")]

PLUGIN, UPGRADE = re.findall(r"```sh\n(helm .*?)\n```", (REPOSITORY / "docs/inject.md").read_text(),
                             re.S)
DEPLOYMENT = pathlib.Path(__file__).with_name("deployment.yaml").read_text()
HOOK = """
apiVersion: batch/v1
kind: Job
metadata: { name: check, annotations: { helm.sh/hook: test } }
spec:
  template:
    spec: { restartPolicy: Never, containers: [{ name: a, image: a, ports: [{ containerPort: 80 }] }] }
"""


@pytest.fixture(params=[3, 4])
def shell(request, namespace, tmp_path):
    """Returns a function that runs a script with one version of Helm, in `tmp_path`, which holds the
    chart."""
    tools = f"/usr/local/lib/outrider-tests/helm{request.param}/bin"
    if not shutil.which("helm", path=tools):
        pytest.skip(f"Helm {request.param} is not installed (scripts/setup nightly)")
    environment = {"PATH": f"{tools}:{os.path.dirname(PROGRAM)}:{PATH}", "HOME": tmp_path,
                   "KUBECONFIG": shutil.copy(namespace.server.directory / "kubeconfig", tmp_path)}

    def run_script(script):
        done = subprocess.run(["bash", "-eo", "pipefail", "-c", script], cwd=tmp_path, env=environment,
                              capture_output=True, text=True, timeout=TIMEOUT)
        assert done.returncode == 0, done.stderr
        return done.stdout

    shutil.copytree(REPOSITORY / "deploy", tmp_path / "deploy")
    (tmp_path / "chart/templates").mkdir(parents=True)
    (tmp_path / "chart/Chart.yaml").write_text("apiVersion: v2\nname: shop\nversion: 1.0.0\n")
    (tmp_path / "chart/templates/hook.yaml").write_text(HOOK)
    (tmp_path / "chart/templates/shop.yaml").write_text(DEPLOYMENT)
    run_script(f"kubectl config set-context --current --namespace {namespace.name}")
    if request.param == 4:
        run_script(PLUGIN)
    return run_script


def template(namespace):
    return namespace.server.get(namespace.path("deployments", "shop"))["spec"]["template"]


def test_a_release_gets_the_sidecar_and_is_rolled_back(namespace, shell):
    shell("helm install shop ./chart")
    original = template(namespace)

    shell(UPGRADE)
    assert template(namespace)["spec"]["initContainers"][0]["image"] == "registry.example/outrider:1.0.0-rc.3"
    for _ in range(2):
        shell(UPGRADE + " --post-renderer-args=--leader")
        assert template(namespace)["spec"]["serviceAccountName"] == "shop-outrider"
        hooks = shell("helm get hooks shop")
        assert "kind: Job" in hooks and "outrider" not in hooks
        shell("helm rollback shop 1")
        assert template(namespace) == original
        # The pods with a sidecar serve until the rollout ends, and need their Lease for that.
        for kind in "serviceaccounts", "roles", "rolebindings":
            assert namespace.server.get(namespace.path(kind, "shop-outrider"))


@pytest.mark.parametrize("port", ["- { containerPort: 3000 }", ""], ids=["unnamed", "undeclared"])
def test_an_upgrade_works_after_the_advised_patch(namespace, shell, tmp_path, port):
    def port_name(containers):
        return template(namespace)["spec"][containers][0]["ports"][0]["name"]

    text = DEPLOYMENT.replace("ort: http", "ort: 3000").replace("- { name: http, containerPort: 3000 }", port)
    (tmp_path / "chart/templates/shop.yaml").write_text(text)
    shell("helm install shop ./chart")
    original = template(namespace)

    refusal = shell("! helm template shop ./chart | outrider inject -f - --no-keys 2>&1")
    shell("\n".join(re.findall(r"^  (.*)", refusal, re.M)))
    assert port_name("containers") == "http"

    for _ in range(2):
        shell(UPGRADE.replace("inject -f", "inject --new -f") + " --post-renderer-args=--new")
        assert (port_name("containers"), port_name("initContainers")) == ("app-3000", "http")
    shell("helm rollback shop 1")
    assert template(namespace) == original
