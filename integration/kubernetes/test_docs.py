"""Runs the commands of docs/recipes/kubernetes.md in a whole cluster, each section in a namespace of its own.

A section's ```sh blocks are one script, in which every command must succeed. Afterwards every workload must
be ready, and the section must have done what its text says.
"""
import contextlib
import json
import pathlib
import re
import shutil
import uuid

import pytest
import yaml

from harness.built import PROGRAM
from harness.kubernetes import POLL_INTERVAL, REPOSITORY, TIMEOUT, Cluster
from harness.sidecar import wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.whole_cluster]

PAGE = (REPOSITORY / "docs/recipes/kubernetes.md").read_text()
DEPLOYMENT = pathlib.Path(__file__).with_name("deployment.yaml")
IMAGE = "registry.example/outrider:0.3.0"
NOT_RUN = {
    f"docker build -t {IMAGE} . && docker push {IMAGE}": "needs a registry"}
BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.M | re.S)
SECTIONS = {text.partition("\n")[0]: text for text in re.split(r"^##? ", PAGE, flags=re.M)[1:]}


def blocks(text, language):
    return [body for name, body in BLOCK.findall(text) if name == language]


def commands(text):
    return "".join(blocks(text, "sh")).splitlines()


SCRIPTS = {title: lines for title, text in SECTIONS.items()
           if (lines := [line for line in commands(text) if line not in NOT_RUN])}


def test_every_command_is_run_or_has_a_reason():
    assert set(NOT_RUN) <= set(commands(PAGE))
    assert sum(map(len, SCRIPTS.values())) + len(NOT_RUN) == len(commands(PAGE))
    assert {name for name, _ in BLOCK.findall(PAGE)} <= {"sh", "yaml", "toml", "text"}
    elsewhere = BLOCK.sub(lambda block: "" if block[1] == "sh" else block[2], PAGE)
    assert not re.findall(r"^ *(?:\$ )?(?:kubectl|docker|curl|outrider \w+ -).*", elsewhere, re.M)
    assert set(CHECKS) == set(SCRIPTS), "every section with commands needs a check of their effect"


class Reader:
    """Somebody with outrider's sources, who has deployed deployment.yaml in the current namespace."""

    def __init__(self, namespace, folder):
        self.namespace, self.folder, self.output = namespace, folder, ""
        shutil.copytree(REPOSITORY / "deploy", folder / "deploy")
        shutil.copy(DEPLOYMENT, folder)
        (folder / "bin").mkdir()
        (folder / "bin/outrider").symlink_to(PROGRAM)
        settings = yaml.safe_load((namespace.server.directory / "kubeconfig").read_text())
        settings["contexts"][0]["context"]["namespace"] = namespace.name
        (folder / "kubeconfig").write_text(json.dumps(settings))

    def run(self, lines):
        script = ["set -euo pipefail", "trap 'jobs -p | xargs -r kill' EXIT", f"cd {self.folder}",
                  "export PATH=$PWD/bin:$PATH KUBECONFIG=$PWD/kubeconfig", "set -x"]
        for line in lines:
            # The page calls the namespace `shop`, where a command must name it.
            line = re.sub(r"(-n|namespace|secrets) shop\b", rf"\1 {self.namespace.name}", line)
            if line.endswith("&"):
                # A person waits for the first line of `kubectl port-forward`.
                script += [f"{line[:-1]} >background &",
                           "until [ -s background ]; do kill -0 $!; sleep 1; done"]
            else:
                # `set -e` ignores a failure before `&&`.
                script += [line, "[ $? = 0 ]"] if " && " in line else [line]
        self.output = self.namespace.server.run("bash", "-c", "\n".join(script), timeout=4 * TIMEOUT).stdout

    def await_workloads(self):
        workloads = self.namespace.kubectl("get", "deployments,statefulsets", "-o", "name").stdout
        for workload in workloads.split():
            self.namespace.rollout(workload)
        for pod in self.namespace.pods():
            status = pod["status"]
            for container in status.get("initContainerStatuses", []) + status["containerStatuses"]:
                assert container["restartCount"] == 0, (pod["metadata"]["name"], container)

    def addresses(self, app):
        """Returns where the Service sends requests, once it uses the sidecar of each pod."""
        def current():
            path = self.namespace.path("endpointslices") + f"?labelSelector=kubernetes.io/service-name={app}"
            found = {(endpoint["addresses"][0], part["ports"][0]["port"])
                     for part in self.namespace.server.get(path)["items"]
                     for endpoint in part["endpoints"] or [] if endpoint["conditions"]["ready"]}
            return found == wanted

        wanted = {(pod["status"]["podIP"], 8080) for pod in self.namespace.pods(f"app={app}")}
        wait_until(current, TIMEOUT, "a Service that leads to the sidecars", POLL_INTERVAL)
        return sorted(wanted)

    def send(self, address, key):
        body = json.dumps({"from": 1, "to": 2, "amount": 1, "reference": key})
        # A key belongs to one host, so each pod gets the same name, as through a Service.
        headers = {"Host": "service", "Content-Type": "application/json", "Idempotency-Key": key}
        return self.namespace.fetch(*address, "/transfers", "POST", body, headers)

    def transfer(self, address, key):
        """Returns the response's body, which has a new id for each execution."""
        status, response = self.send(address, key)
        assert status == 201, response
        return response

    def executions(self, addresses):
        """Sends one transfer to each address, and returns how many the application's pods have booked."""
        def balances():
            return sum(json.loads(self.namespace.fetch(*address, "/accounts/2")[1])["balance"]
                       for address in set(addresses))

        before, key = balances(), uuid.uuid4().hex
        for address in addresses:
            self.transfer(address, key)
        return balances() - before


# ---- what a section needs before its commands


def deploy_shop(reader):
    reader.run(["kubectl apply -f deployment.yaml", "kubectl rollout status deployment shop"])


def inject_shop(reader):
    reader.run([f"outrider inject -f deployment.yaml --image {IMAGE} | kubectl apply -f -",
                "kubectl rollout status deployment shop"])


def write_kustomization(reader):
    folder = reader.folder / "shop"
    folder.mkdir()
    shutil.copy(DEPLOYMENT, folder)
    (folder / "kustomization.yaml").write_text("resources: [deployment.yaml]")


def write_certificates(reader):
    for name in ("tls.crt", "tls.key", "ca.crt"):
        (reader.folder / name).write_text(name)
    inject_shop(reader)


# ---- what a section must have done


def each_pod_replays(reader):
    for address in reader.addresses("shop"):
        assert reader.executions([address] * 3) == 1


def the_rendered_folder_has_the_sidecar(reader):
    reader.run(["kubectl apply --server-side -f rendered"])
    reader.await_workloads()
    each_pod_replays(reader)


def the_pods_share_their_keys(app):
    def check(reader):
        addresses = reader.addresses(app)
        assert len(addresses) > 1 and reader.executions(addresses) == 1
    return check


def the_example_replays(reader):
    assert reader.output.count("HTTP/1.1 201") == 2
    assert reader.output.lower().count("idempotent-replayed: true") == 1
    addresses = reader.addresses("ledger")
    assert len(addresses) == 3 and reader.executions(addresses) == 1

    # While Redis is gone no key is executed, and a new Redis knows the keys of the old one.
    booked = 201, reader.transfer(addresses[0], "rent-2")
    reader.run(["kubectl scale statefulset ledger-keys --replicas=0"])
    wait_until(lambda: not reader.namespace.pods("app=ledger-keys"), TIMEOUT, "Redis's end", POLL_INTERVAL)
    assert [reader.send(address, "rent-2")[0] for address in addresses] == [503] * 3
    reader.run(["kubectl scale statefulset ledger-keys --replicas=1"])
    for address in addresses:
        wait_until(lambda: reader.send(address, "rent-2")[0] != 503, TIMEOUT, "the new Redis", POLL_INTERVAL)
        assert reader.send(address, "rent-2") == booked


def one_pod_executes(app):
    def check(reader):
        # The ledgers number their transfers, so two ledgers would both begin with 1.
        ids = [json.loads(reader.transfer(address, uuid.uuid4().hex))["id"]
               for address in reader.addresses(app)]
        assert ids == [1, 2]
    return check


def the_quorum_has_a_leader(reader):
    reader.run(["kubectl exec outrider-control-0 -- outrider ctl kv put a 1",
                "kubectl exec outrider-control-2 -- outrider ctl kv get a"])
    status, body = reader.namespace.fetch("outrider-control-api", 2379, "/v3/kv/put", "POST", "{}")
    assert status == 400 and b"secret is missing" in body


def one_program_runs(reader):
    one_pod_executes("shop")(reader)
    listening = []
    for address, _ in reader.addresses("shop"):
        with contextlib.suppress(ConnectionRefusedError):
            listening.append(reader.namespace.fetch(address, 3000, "/healthz")[0])
    assert listening == [200]


def the_account_may_discover(reader):
    account = f"system:serviceaccount:{reader.namespace.name}:ledger"
    reader.run([f"kubectl auth can-i {verb} endpointslices --as {account}" for verb in ("list", "watch")])


def the_certificates_can_be_mounted(reader):
    patch = {"spec": {"template": yaml.safe_load(blocks(SECTIONS["Certificates"], "yaml")[0])}}
    reader.namespace.kubectl("patch", "deployment", "shop", "-p", json.dumps(patch))
    reader.await_workloads()


def each_sidecar_logs_requests(reader):
    each_pod_replays(reader)
    for pod in reader.namespace.pods("app=shop"):
        assert " debug " in reader.namespace.kubectl("logs", pod["metadata"]["name"], "-c", "outrider").stdout


def the_sidecar_has_spoken(reader):
    assert "listener" in reader.output


# Maps each section to what it needs, and to the check of its effect.
CHECKS = {
    "The example": (None, the_example_replays),
    "The example with a leader": (None, one_pod_executes("ledger")),
    "I have a Deployment": (deploy_shop, the_pods_share_their_keys("shop")),
    "One leader among the replicas": (deploy_shop, one_pod_executes("shop")),
    "A program that may run only once": (deploy_shop, one_program_runs),
    "GitOps": (write_kustomization, the_rendered_folder_has_the_sidecar),
    "Calling another Service": (None, the_account_may_discover),
    "The quorum": (None, the_quorum_has_a_leader),
    "Certificates": (write_certificates, the_certificates_can_be_mounted),
    "Changing the file": (deploy_shop, each_sidecar_logs_requests),
    "When a pod is ready": (inject_shop, each_pod_replays),
    "What the sidecar expects": (inject_shop, the_sidecar_has_spoken)}


def load_images(cluster):
    cluster.outrider_image(IMAGE)
    cluster.outrider_image("outrider:0.3.0")
    cluster.image("redis:7", "redis-server")


def follow(title, namespace, folder):
    prepare, check = CHECKS[title]
    reader = Reader(namespace, folder)
    if prepare:
        prepare(reader)
    reader.run(SCRIPTS[title])
    reader.await_workloads()
    check(reader)


@pytest.fixture(scope="module")
def images(whole_cluster):
    load_images(whole_cluster)


@pytest.mark.parametrize("title", SCRIPTS, ids=lambda title: title.lower().replace(" ", "_"))
def test_the_commands_of_a_section_do_what_it_says(images, cluster_namespace, tmp_path, title):
    follow(title, cluster_namespace, tmp_path)


def test_the_manifests_work_with_only_ipv6(tmp_path_factory):
    with Cluster(family=6) as cluster:
        load_images(cluster)
        for title in ("The example", "The example with a leader", "GitOps", "The quorum"):
            namespace = cluster.namespace()
            try:
                follow(title, namespace, tmp_path_factory.mktemp("reader"))
            except AssertionError:
                print(namespace.describe())
                raise
            namespace.delete()
