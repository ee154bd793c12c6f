"""The control plane's Helm chart, and the plain manifest that is generated from it."""
import subprocess
import tomllib

import pytest
import yaml

from harness.kubernetes import REPOSITORY, TIMEOUT, helm_directory
from harness.sidecar import run

CHART = REPOSITORY / "deploy/helm/outrider-control"
MANIFEST = (REPOSITORY / "deploy/kubernetes/control.yaml").read_text()


def helm(major, *words):
    return subprocess.check_output([f"{helm_directory(major)}/helm", *words], text=True, timeout=TIMEOUT)


def by_kind(text):
    return {item["kind"]: item for item in yaml.safe_load_all(text)}


def test_the_chart_has_the_version_of_the_program():
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert chart["version"] == chart["appVersion"] == run("--version").stdout.strip()


def test_the_control_plane_admits_the_pods_that_inject_joins_and_not_the_original_ones():
    def labels(text):
        return by_kind(text)["Deployment"]["spec"]["template"]["metadata"]["labels"].items()

    original = REPOSITORY / "integration/kubernetes/deployment.yaml"
    _, clients, _ = by_kind(MANIFEST)["NetworkPolicy"]["spec"]["ingress"]
    (peer,) = clients["from"]
    assert peer["namespaceSelector"] == {} and clients["ports"] == [{"port": 2379}]
    required = peer["podSelector"]["matchLabels"].items()
    assert required <= labels(run("inject", "-f", original, "--no-keys", "--control", "core").stdout)
    assert not required <= labels(original.read_text())


@pytest.mark.nightly
@pytest.mark.realtime
def test_the_plain_manifest_is_what_the_chart_renders():
    helm(4, "lint", "--strict", CHART)
    generated = subprocess.check_output([REPOSITORY / "scripts/control-manifest"], text=True, timeout=TIMEOUT)
    assert generated == MANIFEST, "run: scripts/control-manifest >deploy/kubernetes/control.yaml"
    assert "Secret" not in by_kind(generated)


@pytest.mark.nightly
@pytest.mark.needs("kube-apiserver")
@pytest.mark.parametrize("major", [3, 4])
def test_each_value_reaches_its_object(namespace, tmp_path, major):
    values = {"image": "registry.example/a:1", "imagePullSecrets": [{"name": "pull"}], "join": True,
              "clientNamespaces": ["shop", "123"], "storage": {"size": "16Gi", "className": "fast"},
              "resources": {"requests": {"cpu": "1", "memory": "1Gi"}, "limits": {"memory": "6Gi"}},
              "tls": {"mode": "mutual", "secretName": "nodes", "operators": ["spiffe://a/ops/*"],
                      "services": {"default.shop": ["spiffe://a/shop"], "bank": ["spiffe://a/bank"]}},
              "nodeSelector": {"pool": "core"}, "tolerations": [{"key": "core", "operator": "Exists"}]}
    assert values.keys() == yaml.safe_load((CHART / "values.yaml").read_text()).keys()
    (tmp_path / "values.yaml").write_text(yaml.safe_dump(values))
    text = helm(major, "template", "any", CHART, "-f", tmp_path / "values.yaml")
    namespace.kubectl("apply", "--dry-run=server", "--validate=strict", "-f", "-", input=text)

    objects = by_kind(text)
    pod = objects["StatefulSet"]["spec"]["template"]["spec"]
    assert all(pod[key] == values[key] for key in ("imagePullSecrets", "nodeSelector", "tolerations"))
    assert all(pod["containers"][0][key] == values[key] for key in ("image", "resources"))
    claim = objects["StatefulSet"]["spec"]["volumeClaimTemplates"][0]["spec"]
    assert (claim["storageClassName"], claim["resources"]["requests"]["storage"]) == ("fast", "16Gi")
    control = tomllib.loads(objects["ConfigMap"]["data"]["control.toml"])["control"]
    assert control["join"] and control["tls"] == "mutual"
    assert all(control[key] == values["tls"][key] for key in ("operators", "services"))
    assert {"name": "identity", "secret": {"secretName": "nodes"}} in pod["volumes"]
    (clients,) = objects["NetworkPolicy"]["spec"]["ingress"][1]["from"]
    assert clients["namespaceSelector"]["matchExpressions"][0]["values"] == ["shop", "123"]


@pytest.mark.nightly
@pytest.mark.realtime
@pytest.mark.parametrize("values, message", [
    ("tls.mode=mutual", "needs tls.secretName"), ("tls.secretName=a", "need tls.mode"),
    ("tls.operators={a}", "need tls.mode"),
    ("tls.mode=mutual,tls.secretName=a,tls.services.shop={a}", "needs tls.operators")])
def test_incomplete_values_for_tls_are_refused(values, message, capfd):
    with pytest.raises(subprocess.CalledProcessError):
        helm(4, "template", CHART, "--set", values)
    assert message in capfd.readouterr().err
