"""Runs the containers of docs/hosts.md, with the image of `.ci/release image`.

podman gets its own store and network namespace, so the guides' names and ports do not conflict with
anything on the machine.
"""
import contextlib
import json
import os
import pathlib
import shutil
import subprocess
import tempfile

import pytest

from harness.guide_text import Section
from harness.sidecar import namespace_or_skip, run, wait_until

pytestmark = [pytest.mark.image, pytest.mark.nightly, pytest.mark.realtime,
              pytest.mark.needs("podman", "podman-compose", "namespaces")]

ROOT = pathlib.Path(__file__).parents[2]
os.environ.setdefault("CONTAINERS_CONF", str(ROOT / "integration/idempotency/containers.conf"))
CHOOSE_PASSWORD, UP, PAY = Section("hosts", "Run Outrider with Docker Compose").commands[:3]
READY = "podman exec examples_outrider_1 outrider ready"
REPLAYED = "Idempotent-Replayed: true"


class Host:
    """Runs shell commands in a copy of examples/, with a podman that uses netavark."""

    def __init__(self, namespace, directory):
        self.examples = shutil.copytree(ROOT / "examples", directory / "examples")
        settings = pathlib.Path(os.environ["CONTAINERS_CONF"]).read_text()
        (directory / "containers.conf").write_text(
            settings.replace("[engine]", f'[engine]\ntmp_dir = "{directory}/tmp"\nlock_type = "file"')
            + f'[network]\nnetwork_backend = "netavark"\nnetwork_config_dir = "{directory}/networks"\n')
        (directory / "storage.conf").write_text(
            f'[storage]\ndriver = "overlay"\ngraphroot = "{directory}/store"\nrunroot = "{directory}/run"\n')
        self.prefix = [*namespace.prefix, "env", "-C", self.examples,
                       f"CONTAINERS_CONF={directory}/containers.conf",
                       f"CONTAINERS_STORAGE_CONF={directory}/storage.conf"]

    def attempt(self, command, stdin=subprocess.DEVNULL):
        command = command.replace("docker compose", "podman-compose")
        done = subprocess.run([*self.prefix, "sh", "-c", command], stdin=stdin, capture_output=True,
                              text=True, timeout=400)
        print(command, done.stdout[-2000:], done.stderr[-2000:], sep="\n")
        return done

    def run(self, command, **options):
        done = self.attempt(command, **options)
        assert done.returncode == 0, command
        return done.stdout

    def load(self, image):
        with subprocess.Popen(["podman", "save", image], stdout=subprocess.PIPE) as save:
            self.run("podman load", stdin=save.stdout)

    def wait_for(self, command, code=0):
        wait_until(lambda: self.attempt(command).returncode == code, 120, command, interval=1)

    def pay_when_possible(self):
        def success():
            response = self.attempt(PAY).stdout
            return response.startswith("HTTP/1.1 201") and response

        return wait_until(success, 120, "a booking", interval=1)


@pytest.fixture
def host():
    image = "localhost/outrider:" + run("--version").stdout.strip()
    if subprocess.run(["podman", "image", "exists", image]).returncode != 0:
        pytest.skip(f"needs the image {image}")
    # podman rejects a directory with a path as long as tmp_path's.
    with tempfile.TemporaryDirectory() as directory, contextlib.closing(namespace_or_skip()) as namespace:
        host = Host(namespace, pathlib.Path(directory))
        host.load(image)
        yield host
        host.attempt("podman logs --names $(podman ps --all --quiet)")
        host.run("podman rm --all --force --time 0")
        # Wait before the directory is deleted. When a container ends, its monitor starts another podman
        # process, which writes into the directory.
        wait_until(lambda: subprocess.run(["pgrep", "-f", directory], capture_output=True).returncode != 0,
                   60,
                   "the end of podman's clean-up", interval=0.2)


def assert_keys_outlive_the_containers(host):
    assert REPLAYED not in host.pay_when_possible()
    assert REPLAYED in host.run(PAY)
    host.run("docker compose down && " + UP)
    assert REPLAYED in host.pay_when_possible()


def test_the_example_keeps_its_keys_and_is_ready_only_with_its_service(host):
    stand_in = "localhost/outrider-test-postgres"
    subprocess.run(["podman", "build", "--network", "host", "-t", stand_in,
                    ROOT / "integration/install/postgres"], check=True)
    host.load(stand_in)
    host.run(f"podman tag {stand_in} docker.io/library/postgres:17")
    host.run(CHOOSE_PASSWORD)
    host.run(UP)
    # Check that the container exists, because podman-compose 1.0 succeeds even if a build has failed.
    host.run("podman container exists examples_db_1")
    assert_keys_outlive_the_containers(host)

    host.wait_for(READY)
    host.run("podman stop examples_app_1")
    host.wait_for(READY, code=1)
    assert "app:3000" in host.attempt(READY).stderr
    # The container comes back with a different address. Outrider must find it without a request to trigger
    # the lookup.
    host.run("podman start examples_app_1")
    host.wait_for(READY)


def test_keys_work_on_a_new_named_volume(host):
    (file,) = Section("hosts", "Store idempotency keys on a volume").blocks
    (host.examples / "compose.yaml").write_text(file)
    host.run(UP)
    assert_keys_outlive_the_containers(host)


def test_one_container_serves_on_the_platforms_port_and_stops_in_order(host):
    (lines,) = Section("hosts", "Run Outrider and your service in one Docker container").blocks
    (host.examples / "Dockerfile").write_text("FROM scratch\n" + lines)
    host.run("podman build -t shop .")
    host.run("podman run -d --name shop -e PORT=5000 -p 8080:5000 --read-only --cap-drop all --user 1000 "
             "--tmpfs /data:mode=1777 -e DATABASE_URL=/data/keys shop outrider ledger")
    host.pay_when_possible()
    assert REPLAYED in host.run(PAY)
    host.run("podman exec shop outrider ready")
    host.run("podman stop --time 60 shop")
    assert json.loads(host.run("podman inspect shop"))[0]["State"]["ExitCode"] == 0
