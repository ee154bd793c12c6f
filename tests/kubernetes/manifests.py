#!/usr/bin/env python3
"""What deploy/kubernetes promises. From the repository's root:

    manifests.py CHECK OUTRIDER      exit 0: true; 1: an assertion says what is not; 77: a tool is missing

Checks:
  one_sidecar  the admission policy adds the container and the volumes of sidecar.yaml; every image is this
  version's rendered     kustomize takes each folder; each configuration within is valid; `outrider inject`
  adds what kustomize does types        what kustomize and inject print is what the API takes
  (scripts/check-manifests)
"""

import json
import re
import shutil
import subprocess
import sys
import tempfile
from typing import Any, Dict, List

try:
    import yaml
except ImportError:
    print("skipped: python3-yaml is not installed")
    sys.exit(77)

ROOT = "deploy/kubernetes"
FOLDERS = ("", "/example", "/rollouts", "/admission", "/admission-v1beta1")
Object = Dict[str, Any]


def run(*command: str, text: str = "") -> str:
    done = subprocess.run(command, input=text, capture_output=True, text=True, check=False, timeout=60)
    assert done.returncode == 0, f"{' '.join(command)}: {done.stdout}{done.stderr}"
    return done.stdout


def read(path: str) -> str:
    with open(f"{ROOT}/{path}", encoding="utf-8") as file:
        return file.read()


def objects(text: str, kind: str) -> List[Object]:
    return [item for item in yaml.safe_load_all(text) if item and item["kind"] == kind]


def pod(text: str) -> Object:
    spec: Object = objects(text, "Deployment")[0]["spec"]["template"]["spec"]
    return spec


def render(folder: str) -> str:
    for command in (["kubectl", "kustomize"], ["kustomize", "build"]):
        if shutil.which(command[0]):
            return run(*command, ROOT + folder)
    print("skipped: neither kubectl nor kustomize is installed")
    sys.exit(77)


def cel(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{json.dumps(key)}: dyn({cel(item)})" for key, item in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(cel(item) for item in value) + "]"
    return json.dumps(value)


def one_sidecar(outrider: str) -> None:
    spec = pod(read("sidecar/sidecar.yaml"))
    container = spec["initContainers"][0]
    image = container["image"]
    assert image == "outrider:" + run(outrider, "--version").strip(), f"sidecar.yaml has {image}"
    for path in ("control.yaml", "leader.yaml", "example/ledger.yaml"):
        assert image in read(path), f"{path} has another image than sidecar.yaml"

    policy = objects(read("admission/policy.yaml"), "MutatingAdmissionPolicy")[0]
    expression = "".join(policy["spec"]["mutations"][0]["jsonPatch"]["expression"].split())
    added = cel(container).replace(json.dumps(image), "params.data.image")
    for wanted in (added, *map(cel, spec["volumes"])):
        assert "".join(wanted.split()) in expression, f"admission/policy.yaml must add:\n{wanted}"


def rendered(outrider: str) -> None:
    found = 0
    for folder in FOLDERS:
        for item in objects(render(folder), "ConfigMap"):
            for name, text in item["data"].items():
                if name.endswith(".toml"):
                    with tempfile.NamedTemporaryFile("w", suffix=".toml", encoding="utf-8") as file:
                        file.write(text)
                        file.flush()
                        assert run(outrider, "validate", "-c", file.name) == "OK\n"
                    found += 1
    assert found == 3, f"{found} configurations were found, instead of the quorum's and those of two examples"
    # kustomize gives the ConfigMap a name with its hash.
    example = re.sub(r"name: outrider-\w{10}$", "name: outrider", render("/example"), flags=re.M)
    spec = pod(example)
    assert pod(run(outrider, "inject", "-f", f"{ROOT}/example/ledger.yaml")) == spec
    # Sidecar and application meet at one Unix socket.
    volumes = {volume["name"] for volume in spec["volumes"]}
    for container in spec["initContainers"] + spec["containers"]:
        mounts = {mount["mountPath"]: mount["name"] for mount in container["volumeMounts"]}
        assert mounts["/run/outrider"] == "outrider-run" and volumes.issuperset(mounts.values()), \
               (container["name"], mounts)


def types(outrider: str) -> None:
    text = "---\n".join([render(folder) for folder in FOLDERS]
                        + [run(outrider, "inject", "-f", f"{ROOT}/example/ledger.yaml")])
    checked = subprocess.run(["scripts/check-manifests", "-"], input=text, text=True, check=False,
                             timeout=100)
    sys.exit(checked.returncode)


if __name__ == "__main__":
    {"one_sidecar": one_sidecar, "rendered": rendered, "types": types}[sys.argv[1]](sys.argv[2])
