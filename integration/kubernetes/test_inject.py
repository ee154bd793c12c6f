"""Tests the output of `outrider inject` in a whole cluster, for manifests that test_figures.py and
the docs do not cover."""
import json
import os
import pathlib
import re
import tarfile

import pytest
import yaml

from harness import Nginx
from harness.kubernetes import with_choice_of_keys
from harness.kubernetes.load import Load
from harness.sidecar import run

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.whole_cluster]

DEPLOYMENT = pathlib.Path(__file__).with_name("deployment.yaml").read_text()
PAUSE = "          lifecycle: { preStop: { sleep: { seconds: 10 } } }\n          ports:\n"


def shop(namespace, port):
    """Returns manifests for one replica that sleeps before it stops. Without that sleep, any rollout would
    fail requests, even without a sidecar."""
    return (DEPLOYMENT.replace("registry.example/outrider:1.0.0-rc.3", namespace.server.outrider_image())
            .replace("3000", str(port)).replace("replicas: 2", "replicas: 1")
            .replace("          ports:\n", PAUSE))


def inject(namespace, text, *flags, image=None):
    image = image or namespace.server.outrider_image()
    injected = run("inject", "-f", "-", "--image", image, *with_choice_of_keys(*flags), input=text)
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
    cluster_namespace.start_redis()
    deploy(cluster_namespace, text)
    with Load(cluster_namespace, "shop", 80) as load, load.step("inject"):
        deploy(cluster_namespace, inject(cluster_namespace, text, "--keys-secret", "shop-keys"))
    assert not load.failed(), load.summary()
    assert_keys_hold(cluster_namespace)


def test_the_printed_patch_prepares_a_port_without_a_name(cluster_namespace):
    text = shop(cluster_namespace, 8080).replace("ort: http", "ort: 8080").replace("name: http, c", "c")
    cluster_namespace.start_redis()
    deploy(cluster_namespace, text)
    refused = run("inject", "-f", "-", "--no-keys", input=text)
    assert refused.returncode == 1 and not refused.stdout
    with Load(cluster_namespace, "shop", 80) as load, load.step("two steps"):
        commands = "\n".join(re.findall(r"^  (.*)", refused.stderr, re.M))
        cluster_namespace.server.run("sh", "-ec",
                                     commands.replace("kubectl", f"kubectl -n {cluster_namespace.name}"))
        cluster_namespace.rollout("deployment/shop")
        deploy(cluster_namespace, inject(cluster_namespace, text, "--new", "--keys-secret", "shop-keys"))
    assert not load.failed(), load.summary()
    assert_keys_hold(cluster_namespace)


# Like Django in production, this site redirects requests that did not arrive over TLS. It shuts down
# gracefully after SIGTERM.
SITE = """
let ending = false
process.on('SIGTERM', () => { ending = true; setTimeout(process.exit, 2000) })
require('http').createServer({keepAliveTimeout: 600000}, (request, response) => {
  const secure = request.url === '/healthz' || request.headers['x-forwarded-proto'] === 'https'
  response.writeHead(secure ? 200 : 301, ending ? {Connection: 'close'} : {})
  request.resume().on('end', () => setTimeout(() => response.end(), 30))
}).listen(3000)
"""


def site(namespace):
    workload, service = yaml.safe_load_all(shop(namespace, 3000))
    workload["spec"]["replicas"] = 2
    service["spec"]["ports"][0]["targetPort"] = 3000
    pod = workload["spec"]["template"]["spec"]
    app = pod["containers"][0]
    app.update(image=namespace.server.image("site:1", "node"), command=["node", "-e", SITE])
    # Debian's Node.js keeps some of its own modules in this directory.
    if os.path.isdir(modules := "/usr/share/nodejs"):
        pod["volumes"] = [{"name": "modules", "hostPath": {"path": modules}}]
        app["volumeMounts"] = [{"name": "modules", "mountPath": modules}]
    return yaml.safe_dump_all([workload, service])


@pytest.mark.needs("nginx")
@pytest.mark.parametrize("flags", ["", "--keys-secret keys", "--leader"], ids=["plain", "keys", "leader"])
def test_no_request_fails_behind_an_ingress_during_injection_or_removal(cluster_namespace, report, flags):
    namespace, original = cluster_namespace, site(cluster_namespace)
    if "keys" in flags:
        namespace.start_redis("keys")
    deploy(namespace, original)
    injected = inject(namespace, original, *flags.split())
    ingress = Nginx(80, timeout="60s")
    ingress.upstream_host = namespace.address("shop", 80)[0]
    # Make nginx reconnect often, because the Service picks an endpoint only for a new connection.
    ingress.keepalive_requests = 5
    ingress.directives = "proxy_set_header X-Forwarded-Proto https; proxy_next_upstream off;"
    steps = {"plain rolling update": lambda: namespace.kubectl("rollout", "restart", "deployment/shop"),
             "inject": lambda: namespace.apply(injected),
             "roll back": lambda: namespace.kubectl("rollout", "undo", "deployment/shop"),
             "inject again": lambda: namespace.apply(injected),
             "restore": lambda: namespace.apply(original)}

    with namespace.server.network(), ingress, Load(namespace, "127.0.0.1", ingress.port) as load:
        # Until kube-proxy has the rules of the new Service, nginx cannot connect.
        load.await_successes()
        for name, change in steps.items():
            with load.step(name):
                change()
                namespace.rollout("deployment/shop")
            path = namespace.path("endpointslices") + "?labelSelector=kubernetes.io/service-name=shop"
            ports = {part["ports"][0]["port"] for part in namespace.server.get(path)["items"]
                     if part["endpoints"]}
            assert ports == {8080 if "inject" in name else 3000}, name
    report.append(f"inject {flags} behind nginx, and its undo\n{load.summary()}")
    assert not load.failed(*steps), load.summary()
    assert {pod["spec"].get("serviceAccountName") for pod in namespace.pods("app=shop")} <= {None, "default"}


def is_pruned(manifest):
    """Returns whether Argo CD or Flux would delete this object once it is removed from Git."""
    marks = manifest["metadata"].get("annotations", {})
    return (marks.get("argocd.argoproj.io/sync-options") != "Prune=false"
            or marks.get("kustomize.toolkit.fluxcd.io/prune") != "disabled")


def test_no_request_fails_when_a_commit_with_a_leader_is_reverted(cluster_namespace):
    def sync(text):
        namespace.kubectl("apply", "--server-side", "-f", "-", input=text)

    namespace = cluster_namespace
    # The old pod must keep serving for longer than a lease lasts, and for longer than the API server caches a
    # deleted service account.
    original = shop(namespace, 3000).replace("periodSeconds: 1", "initialDelaySeconds: 30")
    injected = inject(namespace, shop(namespace, 3000), "--leader")
    sync(injected)
    namespace.rollout("deployment/shop")
    with Load(namespace, "shop", 80, timeout=10) as load:
        load.await_successes()
        with load.step("revert"):
            sync(original)
            for added in filter(is_pruned, list(yaml.safe_load_all(injected))[2:]):
                namespace.kubectl("delete", "-f", "-", input=json.dumps(added))
            namespace.rollout("deployment/shop")
    assert not load.failed("revert"), load.summary()


def test_each_pod_answers_a_scrape_itself(cluster_namespace):
    namespace = cluster_namespace
    workload, service = yaml.safe_load_all(shop(namespace, 3000).replace("replicas: 1", "replicas: 2"))
    # The ledger has no metrics, so its list of transfers stands in. That list also identifies the pod.
    service["metadata"]["annotations"] = {"prometheus.io/scrape": "true", "prometheus.io/path": "/transfers"}
    deploy(namespace, inject(namespace, yaml.safe_dump_all([workload, service]), "--leader"))
    with Load(namespace, "shop", 80) as load:
        load.await_successes()

    def pods_with_a_transfer(path):
        return sum(b"amount" in namespace.fetch(pod["status"]["podIP"], 8080, path)[1]
                   for pod in namespace.pods())

    assert pods_with_a_transfer("/transfers") == 1
    assert pods_with_a_transfer("/transfers/1") == 2


@pytest.fixture
def static_program(tmp_path):
    if path := os.environ.get("OUTRIDER_STATIC_BIN"):
        return path
    with tarfile.open(os.environ.get("OUTRIDER_IMAGE_ARCHIVE") or pytest.skip("no static program")) as image:
        for name in json.load(image.extractfile("manifest.json"))[0]["Layers"]:
            with tarfile.open(fileobj=image.extractfile(name)) as layer:
                if "usr/bin/outrider" in layer.getnames():
                    (tmp_path / "static").write_bytes(layer.extractfile("usr/bin/outrider").read())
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
