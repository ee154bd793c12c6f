"""Reviews a key in the admin UI through a real `kubectl port-forward`, as docs/unknown-outcomes.md says."""
import os
import signal
import subprocess

import pytest

from harness.kubernetes import REPOSITORY, TIMEOUT
from harness.monitoring.browser import MISSING, Browser
from harness.sidecar import wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.whole_cluster,
              pytest.mark.skipif(bool(MISSING), reason="apt-get install chromium chromium-driver")]


def test_a_key_is_shown_and_released_through_a_port_forward(cluster_namespace):
    namespace, cluster = cluster_namespace, cluster_namespace.server
    containers = [{"name": name, "image": cluster.outrider_image(), "args": arguments,
                   "volumeMounts": [{"name": "data", "mountPath": "/data"}]}
                  for name, arguments in [("app", ["ledger"]),
                                          ("outrider", ["run", "--to", "3000", "--keys", "/data/keys"])]]
    namespace.apply({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "shop"},
                     "spec": {"containers": containers, "volumes": [{"name": "data", "emptyDir": {}}]}})
    namespace.kubectl("wait", "--for=condition=Ready", "pod/shop", f"--timeout={TIMEOUT}s")
    ready = ["exec", "shop", "-c", "outrider", "--", "outrider", "ready"]
    wait_until(lambda: namespace.kubectl(*ready, check=False).returncode == 0, TIMEOUT, "the sidecar", 1)

    command = [REPOSITORY / "scripts/cluster", "kubectl", "-n", namespace.name, "port-forward", "shop",
               "19901:9901", "18080:8080"]
    with subprocess.Popen(command, env={**os.environ, "KUBE_DIR": str(cluster.directory)},
                          stdout=subprocess.PIPE, text=True, process_group=0) as forward:
        try:
            assert any("18080" in line for line in forward.stdout)
            cluster.run("curl", "-fsS", "127.0.0.1:18080/transfers", "-H", "Idempotency-Key: rent",
                        "--json", '{"from":1,"to":2,"amount":100}')
            with cluster.network(), Browser() as browser:
                browser.open("http://localhost:19901/idempotency?key=rent")
                browser.shows("#response", "Show response")
                browser.click_on("#show-response")
                browser.shows("#response-body", '"amount": 100')
                browser.click_on("#not-executed")
                browser.shows("dialog", "already done")
                browser.click_on("[name=force]")
                browser.click_on("#confirm")
                browser.shows("h1", "The key is released")
        finally:
            os.killpg(forward.pid, signal.SIGTERM)
