"""Reads the commands of docs/kubernetes.md, and runs them as a reader would."""
import json
import re
import shutil
import uuid

import yaml

from harness.built import PROGRAM
from harness.kubernetes import POLL_INTERVAL, REPOSITORY, TIMEOUT
from harness.sidecar import wait_until

PAGE = (REPOSITORY / "docs/kubernetes.md").read_text()
DEPLOYMENT = REPOSITORY / "integration/kubernetes/deployment.yaml"
IMAGE = "registry.example/outrider:1.0.0-rc.3"
NOT_RUN = {
    f"docker build -t {IMAGE} . && docker push {IMAGE}": "needs a registry"}
# test_whole_system.py runs these sections, because they need an installation to remove.
UNINSTALL = ["Remove the sidecars", "Remove the control plane"]
BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```$", re.M | re.S)
SECTIONS = {text.partition("\n")[0]: text for text in re.split(r"^##? ", PAGE, flags=re.M)[1:]}


def blocks(text, language):
    return [body for name, body in BLOCK.findall(text) if name == language]


def commands(text):
    return "".join(blocks(text, "sh")).splitlines()


SCRIPTS = {title: lines for title, text in SECTIONS.items()
           if (lines := [line for line in commands(text) if line not in NOT_RUN])}


class Reader:
    """A reader of the guide, who has outrider's sources and has deployed deployment.yaml in the current
    namespace."""

    def __init__(self, namespace, directory):
        self.namespace, self.directory, self.output = namespace, directory, ""
        self.database_url = ""
        shutil.copytree(REPOSITORY / "deploy", directory / "deploy")
        shutil.copy(DEPLOYMENT, directory)
        (directory / "bin").mkdir()
        (directory / "bin/outrider").symlink_to(PROGRAM)
        settings = yaml.safe_load((namespace.server.directory / "kubeconfig").read_text())
        settings["contexts"][0]["context"]["namespace"] = namespace.name
        (directory / "kubeconfig").write_text(json.dumps(settings))

    def run(self, lines):
        script = ["set -euo pipefail", "trap 'jobs -p | xargs -r kill' EXIT", f"cd {self.directory}",
                  "export PATH=$PWD/bin:$PATH KUBECONFIG=$PWD/kubeconfig",
                  f"DATABASE_URL={self.database_url}", "set -x"]
        for line in lines:
            # Where a command names the guide's namespace `shop`, substitute the test's namespace.
            line = re.sub(r"(-n|namespace|secrets) shop\b", rf"\1 {self.namespace.name}", line)
            if line.endswith("&"):
                # Wait for the first line from `kubectl port-forward`, as a reader of the guide would.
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
        """Waits until the Service sends requests to each pod's sidecar, and returns those addresses."""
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
        # Idempotency keys are scoped by host, so every pod gets the same Host header, as it would through a
        # Service.
        headers = {"Host": "service", "Content-Type": "application/json", "Idempotency-Key": key}
        return self.namespace.fetch(*address, "/transfers", "POST", body, headers)

    def transfer(self, address, key):
        """Returns the response's body, which has a new id for each execution."""
        status, response = self.send(address, key)
        assert status == 201, response
        return response

    def executions(self, addresses):
        """Sends one transfer to each address, and returns how many the service's pods have committed."""
        def balances():
            return sum(json.loads(self.namespace.fetch(*address, "/accounts/2")[1])["balance"]
                       for address in set(addresses))

        before, key = balances(), uuid.uuid4().hex
        for address in addresses:
            self.transfer(address, key)
        return balances() - before
