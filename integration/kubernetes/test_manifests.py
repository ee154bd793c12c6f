"""Tests that a real API server accepts deploy/kubernetes and the output of `outrider inject`."""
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
from harness.kubernetes import POLL_INTERVAL, REPOSITORY, TIMEOUT, with_choice_of_keys
from harness.sidecar import run, wait_until
from harness.tiers import PATH

MANIFESTS = REPOSITORY / "deploy/kubernetes"
DEPLOYMENT = pathlib.Path(__file__).with_name("deployment.yaml")
SOURCES = [".", "example",
           *sorted(path.name for path in MANIFESTS.glob("*.yaml")
                   if path.name not in ("kustomization.yaml", "control.yaml"))]
PAUSE = {"preStop": {"sleep": {"seconds": 10}}}


def outrider(*words, **environment):
    done = subprocess.run([PROGRAM, *map(str, words)], capture_output=True, text=True, timeout=TIMEOUT,
                          env={**os.environ, **environment})
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def inject(*flags):
    return outrider("inject", *with_choice_of_keys(*flags))


def parse(text):
    return [item for item in yaml.safe_load_all(text) if item]


def first(objects, kind):
    return next(item for item in objects if item["kind"] == kind)


def spec_of(objects):
    return first(objects, "Deployment")["spec"]["template"]["spec"]


def shop(**container):
    objects = parse(DEPLOYMENT.read_text())
    spec_of(objects)["containers"][0].update(container)
    return objects


def try_inject(objects, *flags):
    return run("inject", "-f", "-", *with_choice_of_keys(*flags), input=yaml.safe_dump_all(objects))


def injected(objects, *flags):
    done = try_inject(objects, *flags)
    assert done.returncode == 0, done.stderr
    return parse(done.stdout)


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


@pytest.mark.parametrize("flags", ["", "--config-map mine", "--keys-secret keys", "--leader", "--exec",
                                   "--control core"])
@pytest.mark.needs("kube-apiserver")
def test_a_restricted_namespace_accepts_what_inject_prints(restricted, flags):
    objects = parse(inject("-f", DEPLOYMENT, "--image", "outrider:test", *flags.split()))
    assert "outrider" in [container["name"] for container in spec_of(objects)["initContainers"]]
    assert_accepted(restricted, objects)


@pytest.mark.parametrize("form", ["yaml", "json"])
@pytest.mark.needs("kube-apiserver")
def test_inject_updates_objects_that_kubectl_apply_has_not_written(namespace, tmp_path, form):
    def inject_live(*flags):
        (tmp_path / "live").write_text(namespace.kubectl("get", "deployment,service", "-o", form).stdout)
        namespace.apply(inject("-f", tmp_path / "live", *flags))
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
    assert apply(inject("-f", tmp_path, "--exec"))[1]["ports"][0]["targetPort"] == "http"
    assert apply(original) == before


def test_inject_takes_directories_and_several_files(tmp_path):
    (tmp_path / "README.md").write_text("a: b: c")
    assert "contains no .yaml" in run("inject", "-f", tmp_path).stderr
    (tmp_path / "mail.yaml").write_text(DEPLOYMENT.read_text().replace("shop", "mail"))
    objects = parse(inject("-f", tmp_path, "-f", DEPLOYMENT))
    assert [item["metadata"]["name"] for item in objects] == ["mail", "mail", "shop", "shop"]


def test_the_pod_monitor_and_the_reference_fit_an_injected_pod():
    objects = parse(inject("-f", DEPLOYMENT, "--leader", "--keys-secret", "a", "--config-map", "b"))
    sidecar = spec_of(objects)["initContainers"][0]
    monitor = yaml.safe_load((MANIFESTS / "monitoring/podmonitor.yaml").read_text())["spec"]
    assert monitor["selector"]["matchLabels"].items() <= pod_of(objects[0])["metadata"]["labels"].items()
    assert pod_of(objects[0])["metadata"]["labels"][monitor["jobLabel"]] == "shop"
    assert monitor["podMetricsEndpoints"][0]["port"] in [port["name"] for port in sidecar["ports"]]
    table = (REPOSITORY / "docs/inject.md").read_text().partition("## Environment variables")[2]
    joined = injected(shop(), "--control", "core", "--rollouts")
    variables = sidecar["env"] + spec_of(joined)["initContainers"][0]["env"]
    assert set(re.findall(r"`([A-Z_]+)`", table)) == {variable["name"] for variable in variables}


@pytest.mark.needs("kube-apiserver")
def test_isolated_pod_keeps_its_guaranteed_qos_class(restricted, tmp_path):
    objects = parse(DEPLOYMENT.read_text())
    spec_of(objects)["containers"][0]["resources"] = {"limits": {"cpu": 1, "memory": "1Gi"}}
    rules = [{"ports": [{"port": 3000}, {"port": 6443}]}]
    objects.append({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "a"},
                    "spec": {"podSelector": {}, "ingress": rules, "egress": rules}})
    (tmp_path / "all.yaml").write_text(yaml.safe_dump_all(objects))
    objects = parse(inject("-f", tmp_path, "--exec"))
    assert_accepted(restricted, objects)
    assert admit(restricted, pod_of(objects[0]))["status"]["qosClass"] == "Guaranteed"


@pytest.mark.needs("kube-apiserver")
def test_a_restricted_namespace_accepts_the_pod_that_restores_a_backup(restricted):
    admit(restricted, yaml.safe_load((REPOSITORY / "examples/control/restore-pod.yaml").read_text()))


@pytest.mark.parametrize("address", ["10.0.0.7", "fd00::7"])
@pytest.mark.needs("kube-apiserver")
def test_every_configuration_is_valid_and_listens_on_both_families(api_server, tmp_path, address):
    files = [item["data"][name] for source in SOURCES for item in render(api_server, source)
             if item["kind"] == "ConfigMap" for name in item["data"]]
    example = pod_of(first(render(api_server, "example"), "Deployment"))
    files.append(example["metadata"]["annotations"]["outrider/config"])
    assert len(files) == 3
    for text in files:
        (tmp_path / "file.toml").write_text(text)
        assert outrider("validate", "-c", tmp_path / "file.toml", POD_IP=address,
                        POD_NAME="outrider-control-0", KEYS_URL="redis://keys",
                        OUTRIDER_CONTROL_SECRET="s" * 32) == "OK\n"
        assert not re.search(r"\b0\.0\.0\.0", text)


def test_no_manifest_has_a_secret_or_an_image_of_another_version():
    text = "".join(path.read_text() for path in MANIFESTS.rglob("*.*"))
    assert not re.search(r'kind: Secret|^ *(secret|password) *=(?! "(\$|\\u0024)\{\w+\}"$)', text, re.M)
    versions = re.findall(r"(?:image: outrider:|newTag: )([\w.-]+)", text)
    assert set(versions) == {outrider("--version").strip()}


@pytest.mark.needs("kube-apiserver")
def test_leader_yaml_has_the_sidecar_and_the_role_that_inject_adds(api_server):
    objects = render(api_server, "leader.yaml")
    assert spec_of(objects)["initContainers"] == SIDECAR["initContainers"]
    output = inject("-f", DEPLOYMENT, "--image", "outrider:test", "--leader")
    role = first(parse(output.replace("shop", "ledger")), "Role")
    assert first(objects, "Role")["rules"] == role["rules"]


@pytest.mark.needs("kube-apiserver")
def test_the_pause_joins_other_hooks_and_replaces_none(restricted):
    started, own = {"postStart": {"exec": {"command": ["warm"]}}}, {"preStop": {"exec": {"command": ["end"]}}}
    for given, wanted in (started, {**started, **PAUSE}), (own, own):
        pod = admit(restricted, pod_of(injected(shop(lifecycle=given))[0]))
        assert pod["spec"]["containers"][0]["lifecycle"] == wanted


# ---- GitOps


def shell(script, directory, **variables):
    environment = {**os.environ, "PATH": f"{os.path.dirname(PROGRAM)}:{PATH}", **variables}
    return subprocess.run(["sh", "-ec", script], cwd=directory, env=environment, capture_output=True,
                          text=True,
                          timeout=TIMEOUT)


def test_the_example_is_the_output_of_inject():
    directory = MANIFESTS / "example"
    command = re.search(r"(outrider inject .*) >(.*)", (directory / "kustomization.yaml").read_text())
    assert shell(command[1], directory).stdout == (directory / command[2]).read_text(), f"run: {command[0]}"


@pytest.mark.needs("kubectl")
def test_the_line_for_ci_fails_when_the_committed_output_is_stale(tmp_path):
    section = (REPOSITORY / "docs/kubernetes.md").read_text().partition("## GitOps")[2]
    generate, compare = re.findall(r"```sh\n(.*?)```", section, re.S)[:2]
    (tmp_path / "shop").mkdir()
    (tmp_path / "shop/kustomization.yaml").write_text("resources: [deployment.yaml]")
    (tmp_path / "shop/deployment.yaml").write_text(DEPLOYMENT.read_text())
    assert shell(generate, tmp_path).returncode == 0
    assert shell(compare, tmp_path).returncode == 0

    for changed in DEPLOYMENT.read_text().replace("replicas: 2", "replicas: 3"), "a: b: c":
        (tmp_path / "shop/deployment.yaml").write_text(changed)
        assert shell(compare, tmp_path).returncode == 1

    committed = (tmp_path / "rendered/shop.yaml").read_text()
    assert shell(generate, tmp_path).returncode != 0
    assert (tmp_path / "rendered/shop.yaml").read_text() == committed


@pytest.mark.parametrize("flags", [["--leader"], ["--exec", "--keys-secret", "keys", "--control", "core"]])
@pytest.mark.needs("kubectl", "envsubst")
def test_envsubst_replaces_only_the_variables_of_the_user(tmp_path, flags):
    """Flux substitutes variables after kustomize has rewritten the YAML."""
    (tmp_path / "shop.yaml").write_text(yaml.safe_dump_all(injected(shop(image="shop:${TAG}"), *flags)))
    (tmp_path / "kustomization.yaml").write_text("resources: [shop.yaml]")
    substituted = parse(shell("kubectl kustomize | envsubst", tmp_path, TAG="7").stdout)
    assert first(substituted, "Deployment") == injected(shop(image="shop:7"), *flags)[0]


# ---- autoscalers, LimitRanges and quotas

SMALL = {"requests": {"cpu": "100m"}, "limits": {"cpu": "200m", "memory": "128Mi"}}


def manifest(kind, version="v1", **spec):
    return {"apiVersion": version, "kind": kind, "metadata": {"name": "shop"}, "spec": spec}


def unchecked_pod(objects, *flags):
    """Returns the pod that inject makes when it does not see the limits."""
    return pod_of(injected(objects, *flags)[0])


@pytest.mark.parametrize("side", ["--server-side=false", "--server-side"])
@pytest.mark.parametrize("version", ["v1", "v2"])
@pytest.mark.needs("kube-apiserver")
def test_a_running_autoscaler_gets_the_applications_container(namespace, version, side):
    def metrics_after(autoscaler):
        namespace.kubectl("apply", side, "-f", "-", input=json.dumps(autoscaler))
        path = f"/apis/autoscaling/v2/namespaces/{namespace.name}/horizontalpodautoscalers/shop"
        return namespace.server.get(path)["spec"]["metrics"]

    cpu = {"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 70}}
    whole_pod = {"type": "Resource", "resource": cpu}
    goal = {"targetCPUUtilizationPercentage": 70} if version == "v1" else {"metrics": [whole_pod]}
    original = manifest("HorizontalPodAutoscaler", f"autoscaling/{version}", maxReplicas=6, **goal,
                        scaleTargetRef={"apiVersion": "apps/v1", "kind": "Deployment", "name": "shop"})
    assert metrics_after(original) == [whole_pod]
    assert metrics_after(injected([*shop(), original])[-1]) == [
        {"type": "ContainerResource", "containerResource": {**cpu, "container": "app"}}]
    assert whole_pod in metrics_after(original)


@pytest.mark.parametrize("limit, flags, fits", [
    ({"type": "Container", "max": {"cpu": "1"}}, [], True),
    ({"type": "Container", "max": {"cpu": "999m"}}, [], False),
    ({"type": "Container", "min": {"memory": "65Mi"}}, [], False),
    ({"type": "Container", "maxLimitRequestRatio": {"cpu": "10"}}, [], True),
    ({"type": "Container", "maxLimitRequestRatio": {"cpu": "9"}}, [], False),
    ({"type": "Container", "max": {"ephemeral-storage": "1Gi"}}, [], True),
    ({"type": "Pod", "max": {"memory": "384Mi"}}, [], True),
    ({"type": "Pod", "max": {"memory": "383Mi"}}, [], False),
    ({"type": "Pod", "max": {"memory": "511Mi"}}, ["--exec"], False)])
@pytest.mark.needs("kube-apiserver")
def test_inject_and_the_api_server_agree_about_a_limit_range(namespace, limit, flags, fits):
    objects, limits = shop(resources=SMALL), manifest("LimitRange", limits=[limit])
    namespace.server.post(namespace.path("limitranges"), limits)
    admit(namespace, pod_of(objects[0]))
    assert try_pod(namespace, unchecked_pod(objects, *flags))[0] == (201 if fits else 403)
    assert try_inject([*objects, limits], *flags).returncode == (0 if fits else 1)


@pytest.mark.parametrize("name, bound, fits", [
    ("cpu", "200m", True), ("cpu", "199m", False),
    ("limits.memory", "384Mi", True), ("limits.memory", "383Mi", False)])
@pytest.mark.needs("kube-apiserver")
def test_inject_and_the_api_server_agree_about_a_quota(namespace, name, bound, fits):
    objects, quota = shop(resources=SMALL), manifest("ResourceQuota", hard={name: bound})
    objects[0]["spec"].update(replicas=1, strategy={"type": "Recreate"})
    namespace.server.post(namespace.path("resourcequotas"), quota)
    # Write the quota's status by hand, because no controller is running.
    namespace.server.patch(namespace.path("resourcequotas", "shop/status"),
                           {"status": {"hard": {name: bound}, "used": {name: "0"}}})
    wait_until(lambda: "must specify" in try_pod(namespace, pod_of(shop()[0]))[1].get("message", ""), TIMEOUT,
               "a quota that is in force", POLL_INTERVAL)
    admit(namespace, pod_of(objects[0]))
    assert try_pod(namespace, unchecked_pod(objects))[0] == (201 if fits else 403)
    assert try_inject([*objects, quota]).returncode == (0 if fits else 1)


@pytest.mark.needs("kube-apiserver")
def test_the_annotations_of_the_guide_set_the_sidecars_resources(restricted):
    guide = (REPOSITORY / "docs/inject.md").read_text()
    block = re.search(r"```yaml\n(outrider/.*?)```", guide, re.S)
    objects = shop()
    objects[0]["spec"]["template"]["metadata"]["annotations"] = yaml.safe_load(block[1])
    assert admit(restricted, unchecked_pod(objects))["spec"]["initContainers"][0]["resources"] == {
        "requests": {"cpu": "50m", "memory": "128Mi"}, "limits": {"cpu": "500m", "memory": "512Mi"}}
