#!/usr/bin/env python3
"""Runs the example's pod under podman, restarts its application under load, and ends it as kubelet does. No
request may fail.

    pod.py OUTRIDER      exit 77: podman, root's rights, or the image localhost/outrider:VERSION are missing

On Debian podman needs the packages runc and catatonit too.
"""

import os
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from typing import List

from manifests import Object, render, run, yaml

SIDECAR, APP = "ledger-pod-0-outrider", "ledger-pod-0-app"
os.environ.setdefault("CONTAINERS_CONF",
                      os.path.join(os.path.dirname(os.path.abspath(__file__)), "containers.conf"))


def for_podman(text: str) -> str:
    """podman 4.3 knows no native sidecars and no downward API, and would publish the ports of containers."""
    documents: List[Object] = [item for item in yaml.safe_load_all(text)
                               if item["kind"] in ("ConfigMap", "Deployment")]
    for item in documents:
        if item["kind"] == "Deployment":
            item["spec"]["replicas"] = 1
            template = item["spec"]["template"]
            upstream = {"name": "UPSTREAM", "value": template["metadata"]["annotations"]["outrider/upstream"]}
            pod = template["spec"]
            pod["restartPolicy"] = "Never"  # kubelet does not restart what ends in a pod that ends
            pod["containers"] = pod.pop("initContainers") + pod["containers"]
            for container in pod["containers"]:
                container["image"] = "localhost/" + container["image"]
                for key in ("restartPolicy", "env", "ports", "livenessProbe", "readinessProbe",
                            "startupProbe", "lifecycle"):
                    container.pop(key, None)
                container["env"] = [upstream]
    return yaml.safe_dump_all(documents, sort_keys=False)


class Load:
    """One request after the other, each on a connection of its own, from inside the pod."""

    def __init__(self, pid: str) -> None:
        self.pid, self.responses, self.goes_on = pid, [], True  # type: str, List[str], bool
        self.thread = threading.Thread(target=self.work)
        self.thread.start()

    def request(self, *options: str) -> str:
        return subprocess.run(["nsenter", "-t", self.pid, "-n",
                               "curl", "-s", "-m", "20", "-o", "/dev/null", "-w", "%{http_code}", *options],
                              capture_output=True, text=True, check=False).stdout

    def work(self) -> None:
        while self.goes_on:
            self.responses.append(self.request("127.0.0.1:8080/accounts/1"))

    def end(self) -> List[str]:
        self.goes_on = False
        self.thread.join()
        return self.responses


def play() -> None:
    run("podman", "exec", SIDECAR, "outrider", "wait", "--timeout", "10s")
    load = Load(run("podman", "inspect", "-f", "{{.State.Pid}}", SIDECAR).strip())
    try:
        transfer = load.request("127.0.0.1:8080/transfers", "-H", "Content-Type: application/json", "-d",
                                '{"from":1,"to":2,"amount":1}')
        assert transfer == "201", transfer
        assert load.request("127.0.0.1:9902/live") == "200"
        run("podman", "restart", "-t", "5", APP)
        # The hook of the sidecar, and that of the application, which sleeps longer than new requests come.
        run("podman", "exec", SIDECAR, "outrider", "drain")
        time.sleep(4)
    finally:
        responses = load.end()
    assert len(responses) > 5 and set(responses) == {"200"}, f"{len(responses)} answers: {set(responses)}"
    run("podman", "stop", "-t", "10", APP)
    run("podman", "stop", "-t", "25", SIDECAR)
    for name in (APP, SIDECAR):
        assert run("podman", "inspect", "-f", "{{.State.ExitCode}}", name) == "0\n", name
    print(f"{len(responses)} requests, all answered with 200")


def main() -> None:
    image = "localhost/outrider:" + run(sys.argv[1], "--version").strip()
    if not shutil.which("podman") or os.geteuid() != 0 or \
            subprocess.run(["podman", "image", "exists", image], check=False).returncode != 0:
        print(f"skipped: needs podman, root's rights, and the image {image}")
        sys.exit(77)
    with tempfile.NamedTemporaryFile("w", suffix=".yaml", encoding="utf-8") as file:
        file.write(for_podman(render("/example")))
        file.flush()
        try:
            run("podman", "kube", "play", "--network", "none", file.name)
            play()
        finally:
            subprocess.run(["podman", "kube", "down", file.name], capture_output=True, check=False)


if __name__ == "__main__":
    main()
