"""The output of `outrider inject` in a whole cluster, for manifests that the figures and the docs lack."""
import json
import os
import pathlib
import tarfile

import pytest
import yaml

from harness.kubernetes_load import Load
from harness.sidecar import run

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.whole_cluster]

DEPLOYMENT = pathlib.Path(__file__).with_name("deployment.yaml").read_text()
PAUSE = "          lifecycle: { preStop: { sleep: { seconds: 10 } } }\n          ports:\n"


def shop(namespace, port):
    """Returns one replica that already pauses before it stops, as each rollout without failures needs."""
    return (DEPLOYMENT.replace("registry.example/outrider:0.2.0", namespace.server.outrider_image())
            .replace("3000", str(port)).replace("replicas: 2", "replicas: 1")
            .replace("          ports:\n", PAUSE))


def inject(namespace, text, *flags, image=None):
    image = image or namespace.server.outrider_image()
    injected = run("inject", "-f", "-", "--image", image, *flags, input=text)
    assert injected.returncode == 0, injected.stderr
    return injected.stdout


def deploy(namespace, text):
    namespace.apply(text)
    namespace.rollout("deployment/shop")


def assert_keys_hold(namespace):
    with Load(namespace, "shop", 80, copies=3) as load, load.step("keys"):
        pass
    assert not load.doubled() and not load.failed(), load.summary()


@pytest.mark.parametrize("port", [8080, 9901])
def test_the_first_injection_fails_no_request_if_the_service_names_the_port(cluster_namespace, port):
    text = shop(cluster_namespace, port)
    deploy(cluster_namespace, text)
    with Load(cluster_namespace, "shop", 80) as load, load.step("inject"):
        deploy(cluster_namespace, inject(cluster_namespace, text))
    assert not load.failed(), load.summary()
    assert_keys_hold(cluster_namespace)


def test_the_two_steps_avoid_the_gap_of_a_service_with_a_number(cluster_namespace):
    named = shop(cluster_namespace, 8080)
    first_step = named.replace("targetPort: http", "targetPort: 8080")
    deploy(cluster_namespace, first_step.replace("name: http, c", "c").replace("port: http", "port: 8080"))
    with Load(cluster_namespace, "shop", 80) as load, load.step("two steps"):
        deploy(cluster_namespace, first_step)
        deploy(cluster_namespace, inject(cluster_namespace, named))
    assert not load.failed(), load.summary()
    assert_keys_hold(cluster_namespace)


@pytest.fixture
def static_program(tmp_path):
    if path := os.environ.get("OUTRIDER_STATIC_BIN"):
        return path
    with tarfile.open(os.environ.get("OUTRIDER_IMAGE_ARCHIVE") or pytest.skip("no static program")) as image:
        for name in json.load(image.extractfile("manifest.json"))[0]["Layers"]:
            with tarfile.open(fileobj=image.extractfile(name)) as layer:
                if "usr/bin/outrider-static" in layer.getnames():
                    (tmp_path / "static").write_bytes(layer.extractfile("usr/bin/outrider-static").read())
    (tmp_path / "static").chmod(0o755)
    return tmp_path / "static"


def test_exec_runs_in_an_image_without_libc_as_another_user(cluster_namespace, static_program):
    namespace = cluster_namespace
    namespace.server.patch(f"/api/v1/namespaces/{namespace.name}",
                           {"metadata": {"labels": {"pod-security.kubernetes.io/enforce": "restricted"}}})
    workload, service = yaml.safe_load_all(shop(namespace, 8080))
    pod = workload["spec"]["template"]["spec"]
    pod["automountServiceAccountToken"] = False
    pod["securityContext"]["runAsUser"] = 1234
    app = pod["containers"][0]
    app["securityContext"]["readOnlyRootFilesystem"] = True
    app.update(image=namespace.server.image("bare:1", f"program={static_program}"), command=["program"],
               args=app["command"][1:])
    deploy(namespace, inject(namespace, yaml.safe_dump_all([workload, service]), "--exec"))

    with Load(namespace, "shop", 80) as load:
        with load.step("first election"):
            pass
        with load.step("inject again, with another image"):
            live = namespace.kubectl("get", "deployment,service", "-o", "yaml").stdout
            deploy(namespace, inject(namespace, live, image=namespace.server.outrider_image("outrider:next")))
    assert not load.failed(), load.summary()
    mounts = namespace.pods()[0]["spec"]["containers"][0]["volumeMounts"]
    assert [mount["name"] for mount in mounts] == ["outrider-bin", "outrider-run"]
