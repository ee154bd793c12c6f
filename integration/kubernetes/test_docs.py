"""Runs the commands of docs/kubernetes.md in a whole cluster, each section in a namespace of its own.

A section's ```sh blocks are one script, in which every command must succeed. Afterwards every workload must
be ready, and the section must have done what its text says.
"""
import contextlib
import json
import re
import shutil
import uuid

import pytest
import yaml

from harness.idempotency.postgres import Postgres
from harness.kubernetes import POLL_INTERVAL, TIMEOUT, Cluster
from harness.kubernetes.guide import (BLOCK, DEPLOYMENT, IMAGE, NOT_RUN, PAGE, SCRIPTS, SECTIONS, UNINSTALL,
                                      Reader, blocks, commands)
from harness.sidecar import wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.whole_cluster]


def test_every_command_is_run_or_has_a_reason():
    assert set(NOT_RUN) <= set(commands(PAGE))
    assert sum(map(len, SCRIPTS.values())) + len(NOT_RUN) == len(commands(PAGE))
    assert {name for name, _ in BLOCK.findall(PAGE)} <= {"sh", "yaml", "toml", "text"}
    elsewhere = BLOCK.sub(lambda block: "" if block[1] == "sh" else block[2], PAGE)
    assert not re.findall(r"^ *(?:\$ )?(?:kubectl|docker|curl|outrider \w+ -).*", elsewhere, re.M)
    assert {*CHECKS, *IN_ORDER, *UNINSTALL} == set(SCRIPTS), "each section's commands need a check"


# ---- what a section needs before its commands


def deploy_shop(reader):
    reader.namespace.start_redis()
    reader.run(["kubectl apply -f deployment.yaml", "kubectl rollout status deployment shop"])


def inject_shop(reader):
    reader.namespace.start_redis()
    reader.run([f"outrider inject -f deployment.yaml --image {IMAGE} --keys-secret shop-keys >injected.yaml",
                "kubectl apply -f injected.yaml", "kubectl rollout status deployment shop"])


def write_kustomization(reader):
    reader.namespace.start_redis()
    directory = reader.directory / "shop"
    directory.mkdir()
    shutil.copy(DEPLOYMENT, directory)
    (directory / "kustomization.yaml").write_text("resources: [deployment.yaml]")


def write_certificates(reader):
    for name in ("tls.crt", "tls.key", "ca.crt"):
        (reader.directory / name).write_text(name)
    inject_shop(reader)


# ---- what a section must have done


def each_pod_replays(reader):
    for address in reader.addresses("shop"):
        assert reader.executions([address] * 3) == 1


def the_rendered_directory_has_the_sidecar(reader):
    reader.run(["kubectl apply --server-side -f rendered"])
    reader.await_workloads()
    each_pod_replays(reader)


def the_example_replays(reader):
    assert reader.output.count("HTTP/1.1 201") == 2
    assert reader.output.lower().count("idempotent-replayed: true") == 1
    addresses = reader.addresses("ledger")
    assert len(addresses) == 3 and reader.executions(addresses) == 1

    # While Redis is down, no request with a key is executed. The new Redis pod still has the old one's keys.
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
        # Each ledger numbers its transfers from 1, so two different ledgers would both return 1.
        ids = [json.loads(reader.transfer(address, uuid.uuid4().hex))["id"]
               for address in reader.addresses(app)]
        assert ids == [1, 2]
    return check


def the_control_plane_has_a_leader(reader):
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
    patch = {"spec": {"template": yaml.safe_load(blocks(SECTIONS["Mount TLS certificates"], "yaml")[0])}}
    reader.namespace.kubectl("patch", "deployment", "shop", "-p", json.dumps(patch))
    reader.await_workloads()


def the_sidecar_has_spoken(reader):
    assert "listener" in reader.output


# Maps each section to what it needs, and to the check of its effect.
CHECKS = {
    "Try the example": (None, the_example_replays),
    "Try the leader election example": (None, one_pod_executes("ledger")),
    "Leader election": (deploy_shop, one_pod_executes("shop")),
    "Run a singleton": (deploy_shop, one_program_runs),
    "GitOps with kustomize, Argo CD or Flux": (write_kustomization, the_rendered_directory_has_the_sidecar),
    "Call another Service with service discovery": (None, the_account_may_discover),
    "Install the control plane without Helm": (None, the_control_plane_has_a_leader),
    "Mount TLS certificates": (write_certificates, the_certificates_can_be_mounted),
    "Pod readiness": (inject_shop, each_pod_replays),
    "Requirements for your service": (inject_shop, the_sidecar_has_spoken)}
IN_ORDER = ["Add the sidecar to a Deployment", "Customize the sidecar configuration", "Leader election",
            "Run a singleton"]


def load_images(cluster):
    cluster.outrider_image(IMAGE)
    cluster.outrider_image("outrider:1.0.0-rc.3")
    cluster.image("redis:7", "redis-server")


def follow(title, namespace, directory):
    prepare, check = CHECKS[title]
    reader = Reader(namespace, directory)
    if prepare:
        prepare(reader)
    reader.run(SCRIPTS[title])
    reader.await_workloads()
    check(reader)


@pytest.fixture(scope="module")
def images(whole_cluster):
    load_images(whole_cluster)


@pytest.mark.parametrize("title", CHECKS, ids=lambda title: title.lower().replace(" ", "_"))
def test_the_commands_of_a_section_do_what_it_says(images, cluster_namespace, tmp_path, title):
    follow(title, cluster_namespace, tmp_path)


def test_three_replicas_replay_each_payment_after_each_step(images, cluster_namespace, tmp_path):
    reader, cluster = Reader(cluster_namespace, tmp_path), cluster_namespace.server
    (tmp_path / "deployment.yaml").write_text(DEPLOYMENT.read_text().replace("replicas: 2", "replicas: 3"))
    indented_lines = re.findall(r"(?m)^    .*\n", SECTIONS["Customize the sidecar configuration"])
    (tmp_path / "shop.toml").write_text("".join(indented_lines))
    reader.run(["kubectl apply -f deployment.yaml", "kubectl rollout status deployment shop"])
    node = cluster_namespace.pods()[0]["status"]["hostIP"]

    with cluster.network(), Postgres(schema=False, listen_addresses="*") as database:
        with open(database.data / "pg_hba.conf", "a") as rules:
            rules.write("host all all all scram-sha-256\n")
        database.sql("ALTER DATABASE shop OWNER TO app; SELECT pg_reload_conf()")
        reader.database_url = database.url("app").replace("127.0.0.1", node)
        receipts = {}
        for title in IN_ORDER:
            reader.run([*SCRIPTS[title], "outrider check deployment/shop"])
            reader.await_workloads()
            addresses = reader.addresses("shop")
            assert len(addresses) == 3
            for number in range(100):
                key = uuid.uuid4().hex
                receipts[key] = reader.transfer(addresses[number % 3], key)
            for address in addresses:
                booked = cluster_namespace.fetch(*address, "/accounts/2")
                assert {key: reader.transfer(address, key) for key in receipts} == receipts, title
                assert cluster_namespace.fetch(*address, "/accounts/2") == booked, title
            if title != "Add the sidecar to a Deployment":
                assert cluster_namespace.fetch(*addresses[0], "/pay", "POST")[0] == 400, "a key is required"


def test_the_manifests_work_with_only_ipv6(tmp_path_factory):
    with Cluster(family=6) as cluster:
        load_images(cluster)
        for title in ("Try the example", "Try the leader election example",
                      "GitOps with kustomize, Argo CD or Flux", "Install the control plane without Helm"):
            namespace = cluster.namespace()
            try:
                follow(title, namespace, tmp_path_factory.mktemp("reader"))
            except AssertionError:
                print(namespace.describe())
                raise
            namespace.delete()
