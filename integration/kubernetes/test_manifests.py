"""deploy/kubernetes and the output of `outrider inject`, as a real API server takes them."""
import copy
import functools
import json
import os
import pathlib
import re
import subprocess

import pytest
import yaml

from harness.built import PROGRAM
from harness.kubernetes import POLL_INTERVAL, REPOSITORY, TIMEOUT
from harness.sidecar import run, wait_until

MANIFESTS = REPOSITORY / "deploy/kubernetes"
DEPLOYMENT = pathlib.Path(__file__).with_name("deployment.yaml")
# `admission` needs Kubernetes 1.36, so `admission-v1beta1` stands for it. `sidecar` is a component.
SOURCES = [".", "example", "rollouts", "admission-v1beta1",
           *sorted(path.name for path in MANIFESTS.glob("*.yaml")
                   if path.name not in ("kustomization.yaml", "control.yaml"))]
PAUSE = {"preStop": {"sleep": {"seconds": 10}}}
OWN_HOOK = {"preStop": {"exec": {"command": ["flush"]}}}


def outrider(*words, **environment):
    done = subprocess.run([PROGRAM, *map(str, words)], capture_output=True, text=True, timeout=TIMEOUT,
                          env={**os.environ, **environment})
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def parse(text):
    return [item for item in yaml.safe_load_all(text) if item]


def first(objects, kind):
    return next(item for item in objects if item["kind"] == kind)


def spec_of(objects):
    return first(objects, "Deployment")["spec"]["template"]["spec"]


SIDECAR = spec_of(parse((MANIFESTS / "sidecar/sidecar.yaml").read_text()))


@functools.cache
def render(server, source):
    path = MANIFESTS / source
    return parse(server.kubectl("kustomize", path).stdout if path.is_dir() else path.read_text())


def pod_of(workload):
    """Returns the pod that the workload's controller would create."""
    pod = copy.deepcopy(workload["spec"]["template"])
    pod["metadata"]["name"] = workload["metadata"]["name"]
    for claim in workload["spec"].get("volumeClaimTemplates", []):
        name = claim["metadata"]["name"]
        pod["spec"]["volumes"] = [*pod["spec"].get("volumes", []),
                                  {"name": name, "persistentVolumeClaim": {"claimName": name}}]
    return pod


def try_pod(namespace, pod):
    return namespace.server.request("POST", namespace.path("pods") + "?dryRun=All", pod)


def admit(namespace, pod):
    status, response = try_pod(namespace, pod)
    assert status == 201, response["message"]
    return response


def label(namespace, labels):
    namespace.server.patch(f"/api/v1/namespaces/{namespace.name}", {"metadata": {"labels": labels}})


def restricted_namespace(server):
    namespace = server.namespace()
    label(namespace, {"pod-security.kubernetes.io/enforce": "restricted"})
    careless = {"metadata": {"name": "a"}, "spec": {"containers": [{"name": "a", "image": "a"}]}}
    wait_until(lambda: "violates PodSecurity" in try_pod(namespace, careless)[1].get("message", ""), TIMEOUT,
               "the refusal of a pod that may run as root", POLL_INTERVAL)
    return namespace


@pytest.fixture(scope="module")
def restricted(api_server):
    return restricted_namespace(api_server)


def assert_accepted(namespace, objects):
    namespace.kubectl("apply", "--dry-run=server", "--validate=strict", "--warnings-as-errors", "-f", "-",
                      input=yaml.safe_dump_all(objects))
    for item in objects:
        if "template" in item.get("spec", {}):
            admit(namespace, pod_of(item))


# ---- every manifest


@pytest.mark.parametrize("source", SOURCES)
@pytest.mark.needs("kube-apiserver")
def test_a_restricted_namespace_accepts_the_manifest(restricted, source):
    assert_accepted(restricted, render(restricted.server, source))


@pytest.mark.parametrize("flags", ["", "--config mine", "--keys-secret keys", "--leader", "--exec"])
@pytest.mark.needs("kube-apiserver")
def test_a_restricted_namespace_accepts_what_inject_prints(restricted, flags):
    objects = parse(outrider("inject", "-f", DEPLOYMENT, "--image", "outrider:test", *flags.split()))
    assert "outrider" in [container["name"] for container in spec_of(objects)["initContainers"]]
    assert_accepted(restricted, objects)


@pytest.mark.parametrize("form", ["yaml", "json"])
@pytest.mark.needs("kube-apiserver")
def test_inject_updates_objects_that_kubectl_apply_has_not_written(namespace, tmp_path, form):
    def inject_live(*flags):
        (tmp_path / "live").write_text(namespace.kubectl("get", "deployment,service", "-o", form).stdout)
        namespace.apply(outrider("inject", "-f", tmp_path / "live", *flags))
        return namespace.server.get(namespace.path("deployments", "shop"))

    namespace.kubectl("create", "-f", DEPLOYMENT)
    once = inject_live("--exec")
    spec = spec_of([once])
    assert "readinessProbe" not in spec["containers"][0]
    assert [port["name"] for port in spec["containers"][0]["ports"]] == ["app-3000"]
    assert spec["initContainers"][0]["ports"][0]["name"] == "http"
    assert inject_live()["spec"] == once["spec"]


@pytest.mark.parametrize("side", ["--server-side=false", "--server-side"])
@pytest.mark.needs("kube-apiserver")
def test_the_original_manifests_restore_the_original(namespace, tmp_path, side):
    def apply(text):
        namespace.kubectl("apply", side, "-f", "-", input=text)
        return [namespace.server.get(namespace.path(kind, "shop"))["spec"]
                for kind in ("deployments", "services")]

    original = DEPLOYMENT.read_text().replace("targetPort: http", "targetPort: 3000")
    workload, service = parse(original)
    (tmp_path / "a.json").write_text(json.dumps(workload))
    (tmp_path / "b.yml").write_text(yaml.safe_dump(service))
    before = apply(original)
    assert apply(outrider("inject", "-f", tmp_path, "--exec"))[1]["ports"][0]["targetPort"] == "http"
    assert apply(original) == before


def test_inject_takes_folders_and_several_files(tmp_path):
    (tmp_path / "README.md").write_text("a: b: c")
    assert "has no .yaml" in run("inject", "-f", tmp_path).stderr
    (tmp_path / "mail.yaml").write_text(DEPLOYMENT.read_text().replace("shop", "mail"))
    objects = parse(outrider("inject", "-f", tmp_path, "-f", DEPLOYMENT))
    assert [item["metadata"]["name"] for item in objects] == ["mail", "mail", "shop", "shop"]


def test_the_pod_monitor_and_the_reference_fit_an_injected_pod():
    objects = parse(outrider("inject", "-f", DEPLOYMENT, "--leader", "--keys-secret", "a", "--config", "b"))
    sidecar = spec_of(objects)["initContainers"][0]
    monitor = yaml.safe_load((MANIFESTS / "monitoring/podmonitor.yaml").read_text())["spec"]
    assert monitor["selector"]["matchLabels"].items() <= pod_of(objects[0])["metadata"]["labels"].items()
    assert monitor["podMetricsEndpoints"][0]["port"] in [port["name"] for port in sidecar["ports"]]
    table = (REPOSITORY / "docs/reference/inject.md").read_text().partition("## Variables")[2]
    assert set(re.findall(r"`([A-Z_]+)`", table)) == {variable["name"] for variable in sidecar["env"]}


@pytest.mark.needs("kube-apiserver")
def test_an_isolated_pod_of_the_class_guaranteed_keeps_its_class(restricted, tmp_path):
    objects = parse(DEPLOYMENT.read_text())
    spec_of(objects)["containers"][0]["resources"] = {"limits": {"cpu": 1, "memory": "1Gi"}}
    rules = [{"ports": [{"port": 3000}, {"port": 6443}]}]
    objects.append({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "a"},
                    "spec": {"podSelector": {}, "ingress": rules, "egress": rules}})
    (tmp_path / "all.yaml").write_text(yaml.safe_dump_all(objects))
    objects = parse(outrider("inject", "-f", tmp_path, "--exec"))
    assert_accepted(restricted, objects)
    assert admit(restricted, pod_of(objects[0]))["status"]["qosClass"] == "Guaranteed"


@pytest.mark.needs("kube-apiserver")
def test_a_restricted_namespace_accepts_the_pod_that_restores_a_backup(restricted):
    block = re.search(r"```yaml\n(apiVersion: v1\nkind: Pod\n.*?)```",
                      (REPOSITORY / "docs/recipes/quorum-backup.md").read_text(), re.S)
    admit(restricted, yaml.safe_load(block[1]))


@pytest.mark.parametrize("address", ["10.0.0.7", "fd00::7"])
@pytest.mark.needs("kube-apiserver")
def test_every_configuration_is_valid_and_listens_on_both_families(api_server, tmp_path, address):
    files = [item["data"][name] for source in SOURCES for item in render(api_server, source)
             if item["kind"] == "ConfigMap" for name in item["data"]]
    assert len(files) == 4
    for text in [*files, (MANIFESTS / "sidecar/sidecar.toml").read_text()]:
        (tmp_path / "file.toml").write_text(text)
        assert outrider("validate", "-c", tmp_path / "file.toml", POD_IP=address,
                        OUTRIDER_CONTROL_SECRET="s" * 32) == "OK\n"
        assert "0.0.0.0" not in text


def test_no_manifest_has_a_secret_or_an_image_of_another_version():
    text = "".join(path.read_text() for path in MANIFESTS.rglob("*.*"))
    assert not re.search(r'kind: Secret|^ *(secret|password) *=(?! "\$\{\w+\}"$)', text, re.M)
    versions = re.findall(r"(?:image: outrider:|newTag: )([\w.]+)", text)
    assert set(versions) == {outrider("--version").strip()}


@pytest.mark.needs("kube-apiserver")
def test_leader_yaml_has_the_sidecar_and_the_role_that_inject_adds(api_server):
    objects = render(api_server, "leader.yaml")
    assert spec_of(objects)["initContainers"] == SIDECAR["initContainers"]
    injected = outrider("inject", "-f", DEPLOYMENT, "--image", "outrider:test", "--leader")
    role = first(parse(injected.replace("shop", "ledger")), "Role")
    assert first(objects, "Role")["rules"] == role["rules"]


# ---- the component


def with_component(server, directory, labels, **container):
    objects = parse(DEPLOYMENT.read_text())
    first(objects, "Deployment")["metadata"]["labels"] = labels
    spec_of(objects)["containers"][0].update(container)
    (directory / "deployment.yaml").write_text(yaml.safe_dump_all(objects))
    component = os.path.relpath(MANIFESTS / "sidecar", directory)
    (directory / "kustomization.yaml").write_text(f"resources: [deployment.yaml]\ncomponents: [{component}]")
    return render(server, directory)


@pytest.mark.needs("kube-apiserver")
def test_the_component_adds_the_sidecar_and_the_pause(restricted, tmp_path):
    started = {"postStart": {"exec": {"command": ["warm"]}}}
    objects = with_component(restricted.server, tmp_path, {"outrider": "sidecar"}, lifecycle=started)
    assert [item["kind"] for item in objects] == ["Service", "Deployment"]
    assert spec_of(objects)["initContainers"] == SIDECAR["initContainers"]
    assert spec_of(objects)["containers"][0]["lifecycle"] == {**started, **PAUSE}
    assert_accepted(restricted, objects)


@pytest.mark.needs("kube-apiserver")
def test_the_component_leaves_a_deployment_without_its_label_alone(api_server, tmp_path):
    assert spec_of(with_component(api_server, tmp_path, {})) == spec_of(parse(DEPLOYMENT.read_text()))


@pytest.mark.needs("kube-apiserver")
def test_the_component_keeps_a_hook_that_a_label_announces(api_server, tmp_path):
    labels = {"outrider": "sidecar", "outrider/pre-stop": "own"}
    spec = spec_of(with_component(api_server, tmp_path, labels, lifecycle=OWN_HOOK))
    assert spec["containers"][0]["lifecycle"] == OWN_HOOK and spec["initContainers"]


@pytest.mark.needs("kube-apiserver")
def test_the_component_never_drops_a_hook_silently(restricted, tmp_path):
    objects = with_component(restricted.server, tmp_path, {"outrider": "sidecar"}, lifecycle=OWN_HOOK)
    status, response = try_pod(restricted, pod_of(first(objects, "Deployment")))
    assert status == 422 and "may not specify more than 1 handler type" in response["message"]


# ---- the admission policy


def shop(ports=(3000,), upstream=None, **container):
    pod = pod_of(first(parse(DEPLOYMENT.read_text()), "Deployment"))
    app = pod["spec"]["containers"][0]
    del app["readinessProbe"]
    app.update(container,
               ports=[port if isinstance(port, dict) else {"containerPort": port} for port in ports])
    if upstream:
        pod["metadata"]["annotations"] = {"outrider/upstream": upstream}
    return pod


@pytest.fixture(scope="module")
def policed(api_server):
    namespace = restricted_namespace(api_server)
    namespace.apply(render(api_server, "admission-v1beta1"))
    data = {"image": SIDECAR["initContainers"][0]["image"]}
    api_server.post(namespace.path("configmaps"), {"metadata": {"name": "outrider"}, "data": data})
    label(namespace, {"outrider": "sidecar"})
    wait_until(lambda: "initContainers" in try_pod(namespace, shop())[1].get("spec", {}), TIMEOUT,
               "a pod with a sidecar", POLL_INTERVAL)
    return namespace


@pytest.mark.needs("kube-apiserver")
def test_the_policy_adds_what_sidecar_yaml_has(policed, restricted):
    by_hand = shop(lifecycle=PAUSE)
    by_hand["spec"].update(SIDECAR, terminationGracePeriodSeconds=40)
    specs = [admit(policed, shop())["spec"], admit(restricted, by_hand)["spec"]]
    for spec in specs:
        spec["volumes"].sort(key=lambda volume: volume["name"])
    assert specs[0] == specs[1]


@pytest.mark.parametrize("ports, annotation, upstream, port", [
    ([], None, "localhost:3000", 8080),
    ([8000, 9090], None, "localhost:8000", 8080),
    ([{"containerPort": 53, "protocol": "UDP"}, 8000], None, "localhost:8000", 8080),
    ([{"containerPort": 8080, "name": "http-metrics"}, 8000], None, "localhost:8000", 8081),
    ([6379, {"containerPort": 8000, "name": "http"}], None, "localhost:8000", 8080),
    ([6379], "localhost:8000", "localhost:8000", 8080),
    ([8080], None, "localhost:8080", 8081),
    ([8081, 8080, 8083], None, "localhost:8081", 8082),
    ([9090], "[::1]:8080", "[::1]:8080", 8081),
    ([], "unix:/run/outrider/app.sock", "unix:/run/outrider/app.sock", 8080)])
@pytest.mark.needs("kube-apiserver")
def test_the_policy_finds_the_application_and_a_free_port(policed, ports, annotation, upstream, port):
    pod = admit(policed, shop(ports, annotation))
    sidecar = pod["spec"]["initContainers"][0]
    assert pod["metadata"]["annotations"]["outrider/upstream"] == upstream
    assert {"name": "outrider", "containerPort": port, "protocol": "TCP"} in sidecar["ports"]
    assert {"name": "OUTRIDER_PORT", "value": str(port)} in sidecar["env"]


@pytest.mark.needs("kube-apiserver")
def test_the_policy_keeps_hooks_and_adds_the_pause_to_the_grace_period(policed):
    pod, started = shop(lifecycle=OWN_HOOK), {"postStart": {"exec": {"command": ["warm"]}}}
    pod["spec"]["terminationGracePeriodSeconds"] = 120
    assert admit(policed, pod)["spec"]["terminationGracePeriodSeconds"] == 120
    pod["spec"]["containers"].append({**shop([], lifecycle=started)["spec"]["containers"][0], "name": "b"})
    spec = admit(policed, pod)["spec"]
    assert [container["lifecycle"] for container in spec["containers"]] == [OWN_HOOK, {**started, **PAUSE}]
    assert spec["terminationGracePeriodSeconds"] == 130


@pytest.mark.needs("kube-apiserver")
def test_the_policy_uses_the_pods_own_volume_for_sockets_and_starts_the_sidecar_first(policed):
    pod = shop()
    pod["spec"]["volumes"] = [{"name": "outrider-run", "emptyDir": {}}]
    pod["spec"]["initContainers"] = [{**shop([])["spec"]["containers"][0], "name": "migrate"}]
    spec = admit(policed, pod)["spec"]
    assert [volume["name"] for volume in spec["volumes"]] == ["outrider-run", "outrider"]
    assert [container["name"] for container in spec["initContainers"]] == ["outrider", "migrate"]


@pytest.mark.needs("kube-apiserver")
def test_the_policy_leaves_other_pods_alone(policed, restricted):
    excused = shop()
    excused["metadata"]["labels"]["outrider"] = "none"
    own = [pod_of(item) for source in (".", "example") for item in render(policed.server, source)
           if "template" in item.get("spec", {})]
    for pod in (excused, shop([5432, 9187]), *own):
        assert admit(policed, pod)["spec"] == admit(restricted, pod)["spec"]


@pytest.mark.needs("kube-apiserver")
def test_the_policy_warns_of_a_service_that_bypasses_the_sidecar(policed):
    def warnings(target):
        service = first(parse(DEPLOYMENT.read_text()), "Service")
        service["spec"]["ports"][0]["targetPort"] = target
        return policed.kubectl("create", "--dry-run=server", "-f", "-", input=json.dumps(service)).stderr

    wait_until(lambda: "bypass the sidecar" in warnings("http"), TIMEOUT, "the warning", POLL_INTERVAL)
    assert "bypass the sidecar" in warnings(3000)
    assert warnings("outrider") == ""
