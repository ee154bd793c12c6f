"""Tests the container image that `.ci/release image` builds. podman needs root here."""
import os
import pathlib
import shutil
import subprocess
import tarfile

import pytest

from harness import Process, accepts, free_port
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.idempotency.keyed import assert_replay, fresh_key, post_bytes
from harness.idempotency.postgres import Postgres
from harness.protocols import pki
from harness.traffic.resilience import echo, endpoints

pytestmark = [pytest.mark.image, pytest.mark.nightly, pytest.mark.realtime]

os.environ.setdefault("CONTAINERS_CONF", str(pathlib.Path(__file__).with_name("containers.conf")))
# As in the manifests, the container has no capabilities and no writable file system.
RUN = ["podman", "run", "--rm", "--network", "host", "--read-only", "--read-only-tmpfs=false",
       "--cap-drop", "all", "--security-opt", "no-new-privileges"]


def output_of(*command):
    return subprocess.run(command, capture_output=True, text=True, timeout=DEADLINE, check=False)


@pytest.fixture(scope="module")
def image():
    name = "localhost/outrider:" + output_of(PROGRAM, "--version").stdout.strip()
    if not shutil.which("podman") or os.geteuid() != 0 or \
            output_of("podman", "image", "exists", name).returncode:
        pytest.skip(f"needs podman, root's rights, and the image {name}")
    return name


class Container(Process):
    name = "container"

    def __init__(self, *arguments):
        super().__init__()
        self.port, self.arguments = free_port(), arguments

    def command(self):
        return [*RUN, *self.arguments, "--listen", f"127.0.0.1:{self.port}",
                "--admin", f"127.0.0.1:{free_port()}"]

    def ready(self):
        return accepts(self.port)

    def post(self, key):
        with self.client() as client:
            client.send(post_bytes(key))
            return client.response()


def test_the_entry_point_keeps_keys_in_postgres_by_name_and_over_tls(image):
    server = Postgres(ssl="on")
    for setting, file in ("ssl_cert_file", pki.LEDGER.certificate), ("ssl_key_file", pki.LEDGER.key):
        copy = server.settings[setting] = shutil.copy(file, server.directory)
        os.chmod(copy, 0o600)
        os.chown(copy, server.directory.stat().st_uid, -1)
    url = server.url().replace("127.0.0.1", "ledger.internal") + "?sslmode=verify-full&sslrootcert=system"
    # Use a user ID that has no account, as a pod's runAsUser does.
    options = ["--user", "12345", "--passwd=false", "--add-host", "ledger.internal:127.0.0.1",
               "--volume", f"{pki.ROOT.ca}:/etc/ssl/certs/ca-certificates.crt:ro"]
    with server, endpoints(echo) as (app,), \
            Container(*options, image, "run", "--to", f"127.0.0.1:{app.port}", "--keys", url,
                      "--service", "shop") as sidecar:
        key = fresh_key()
        first = sidecar.post(key)
        assert first.status == 200, sidecar.log()
        assert_replay(sidecar.post(key), first)
        assert server.sql("SELECT state FROM outrider.keys") == [("done",)]


def test_the_image_has_one_program_and_a_link_to_it(image, tmp_path):
    container = output_of("podman", "create", image).stdout.strip()
    output_of("podman", "export", "--output", tmp_path / "files.tar", container)
    output_of("podman", "rm", container)
    with tarfile.open(tmp_path / "files.tar") as files:
        assert [file.name for file in files if file.isfile() and file.mode & 0o111] == ["usr/bin/outrider"]
    assert output_of(*RUN, "--entrypoint", "outrider-static", image, "--version").returncode == 0
