"""Follows the guides that repair a control plane in Kubernetes, as they are written."""
import pytest

from harness.kubernetes import TIMEOUT
from harness.kubernetes.guide import IMAGE, SCRIPTS, Reader
from harness.guide_text import Section
from harness.sidecar import wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.whole_cluster]

CONTROL_PLANE = "statefulset/outrider-control"
EXPORT_SECRET = "export OUTRIDER_CONTROL_SECRET=$(cat outrider-secrets/control.secret)"


@pytest.fixture
def shell(cluster_namespace, tmp_path):
    """Starts the control plane with one key. Returns a function that runs lines, and returns their output."""
    namespace, reader = cluster_namespace, Reader(cluster_namespace, tmp_path)
    for name in IMAGE, IMAGE.partition("/")[2]:
        namespace.server.outrider_image(name)
    reader.run(SCRIPTS["Install the control plane without Helm"])
    host, port = namespace.address("outrider-control-api", 2379)

    def run(*lines):
        reader.run([f"export OUTRIDER_ENDPOINTS={host}:{port}", EXPORT_SECRET, *lines])
        return reader.output

    run("outrider ctl kv put greeting hello")
    return run


def assert_whole(namespace, shell):
    namespace.rollout(CONTROL_PLANE)
    wait_until(lambda: shell("outrider ctl member list").count("voter") == 3, TIMEOUT, "three voters", 1)
    for pod in namespace.pods():
        assert "hello" in shell(f"outrider ctl --endpoints {pod['status']['podIP']}:2379 kv get greeting")


def test_recover_from_a_lost_volume(cluster_namespace, shell):
    namespace = cluster_namespace
    guide = Section("control-plane-operations", "Replace a lost volume on Kubernetes")
    path, (join,) = namespace.path("configmaps", "outrider-control"), guide.settings
    file = namespace.server.get(path)["data"]["control.toml"]
    namespace.server.patch(path, {"data": {"control.toml": file.replace("[control]", f"[control]\n{join}")}})
    shell(*guide.commands)
    assert_whole(namespace, shell)
    assert "which the node joins" in shell("kubectl logs outrider-control-2")


def test_restore_from_a_backup(cluster_namespace, shell):
    namespace, guide = cluster_namespace, Section("control-plane-operations", "Restore on Kubernetes")
    pod = guide.example("control/restore-pod.yaml")
    assert "image: busybox:1.36\n" in pod
    namespace.server.image("busybox:1.36", "sh", "sleep", "mv", "date", "tar", "test")
    shell("outrider ctl snapshot save backup.snap", "outrider ctl kv put greeting overwritten")
    ask, stop, *give_backup = guide.commands
    revision = shell(f"! {ask} 2>&1").split()[-1]
    shell(stop)
    wait_until(lambda: not namespace.pods(), TIMEOUT, "the end of the pods", 1)
    for number in range(3):
        namespace.apply(pod.replace("-0", f"-{number}").replace("=N", f"={revision}"))
        shell(f"until kubectl exec restore-{number} -c backup -- test 1; do sleep 1; done",
              *(line.replace("-0", f"-{number}") for line in give_backup),
              f"kubectl delete pod restore-{number}")
    shell(stop.replace("=0", "=3"))
    assert_whole(namespace, shell)
