"""Tests the files that scripts/package has built in build/package. `.ci/release image` runs that script and
these tests."""
import json
import os
import pathlib
import shutil
import subprocess
import urllib.request

import pytest

from harness import Process, accepts, free_port
from harness.idempotency.keyed import assert_replay, fresh_key, post_bytes
from harness.idempotency.postgres import Postgres
from harness.sidecar import run, wait_until
from harness.traffic.resilience import echo, endpoints

pytestmark = [pytest.mark.image, pytest.mark.nightly, pytest.mark.realtime]

ROOT = pathlib.Path(__file__).parents[2]
FILES = ROOT / "build/package"
# Emulate a processor without pointer authentication. Emulating that feature makes a SCRAM login take seconds.
EMULATORS = {"amd64": ["qemu-x86_64"], "arm64": ["qemu-aarch64", "-cpu", "cortex-a72"]}
NATIVE = "arm64" if os.uname().machine == "aarch64" else "amd64"
each_architecture = pytest.mark.parametrize("architecture", EMULATORS)
os.environ.setdefault("CONTAINERS_CONF", str(ROOT / "integration/idempotency/containers.conf"))


def output_of(*command, **options):
    done = subprocess.run(command, capture_output=True, text=True, timeout=400, check=False, **options)
    assert done.returncode == 0, done.stdout[-3000:] + done.stderr[-3000:]
    return done.stdout


def only(pattern):
    (path,) = FILES.glob(pattern)
    return path


@pytest.fixture(scope="module", autouse=True)
def version():
    if not (FILES / "SHA256SUMS").exists() or not shutil.which("podman") or not shutil.which("lintian"):
        pytest.skip("needs the files of scripts/package, podman and lintian (scripts/setup nightly)")
    return run("--version").stdout.strip()


def test_each_file_has_the_version_and_a_right_checksum(version):
    checked = output_of("sha256sum", "--check", "SHA256SUMS", cwd=FILES).replace(": OK", "").split()
    assert len(checked) == 6 and all(version in name for name in checked)
    assert sorted(os.listdir(FILES)) == sorted([*checked, "SHA256SUMS"])


@pytest.fixture
def program(architecture, tmp_path):
    """Unpacks the tarball into tmp_path, and returns the command that runs its program."""
    output_of("tar", "-xzf", only(f"*-linux-{architecture}.tar.gz"), "--strip-components=1", cwd=tmp_path)
    emulator = [] if architecture == NATIVE else EMULATORS[architecture]
    return [*emulator, str(tmp_path / "outrider")]


class Server(Process):
    """A command that listens on `port`, and is killed at the end."""

    def __init__(self, port, *arguments):
        super().__init__()
        self.port, self.arguments = port, arguments

    def command(self):
        return self.arguments

    def ready(self):
        return accepts(self.port)

    def stop(self):
        self.kill()
        shutil.rmtree(self.directory)


def send_through(program, app, store, key):
    """Starts the program, sends one keyed request, and kills the program. Returns the response."""
    port = free_port()
    admin = f"127.0.0.1:{free_port()}"
    options = ["--listen", f"127.0.0.1:{port}", "--admin", admin,
               "--to", str(app.port), "--keys", store, "--service", "shop"]
    with Server(port, *program, "run", *options) as sidecar:
        wait_until(lambda: run("ready", "--admin", admin).returncode == 0, 60, "readiness", 0.2)
        with sidecar.client() as client:
            client.send(post_bytes(key))
            response = client.response()
        assert response.status == 200, sidecar.log()
        return response


@each_architecture
def test_the_tarball_has_a_static_program(program, version, tmp_path):
    assert "static-pie linked" in output_of("file", tmp_path / "outrider")
    assert output_of(*program, "--version").strip() == version
    assert output_of(*program, "validate", "-c", tmp_path / "examples/smallest.toml") == "OK\n"
    assert (tmp_path / "deploy/outrider.1").stat().st_size > 0


@each_architecture
def test_a_key_survives_the_program_on_disk_and_in_postgres(program, tmp_path):
    with Postgres() as postgres, endpoints(echo) as (app,):
        for store in str(tmp_path / "keys"), postgres.url():
            key = fresh_key()
            first = send_through(program, app, store, key)
            assert_replay(send_through(program, app, store, key), first)


@pytest.mark.parametrize("architecture", [NATIVE])
def test_the_static_program_looks_for_no_name_service_module(program, tmp_path):
    """Without a password and HOME, libpq looks up the user's account to find ~/.pgpass."""
    (tmp_path / "nsswitch.conf").write_text("passwd: systemd files\nhosts: myhostname files dns\n")
    script = f'mount --bind {tmp_path}/nsswitch.conf /etc/nsswitch.conf && exec env -u HOME "$@"'
    traced = ["unshare", "--mount", "sh", "-c", script, "sh",
              "strace", "--follow-forks", "--trace=openat", f"--output={tmp_path}/opened", *program]
    with Postgres() as postgres, endpoints(echo) as (app,):
        url = f"postgres://postgres@localhost:{postgres.port}/shop"
        send_through(traced, app, url, fresh_key())
    opened = (tmp_path / "opened").read_text()
    assert "/etc/passwd" in opened and "/etc/hosts" in opened
    assert "libnss" not in opened


def test_publishing_pushes_one_image_for_both_processors_and_a_chart_that_names_it(version, tmp_path):
    port = free_port()
    address = f"127.0.0.1:{port}"
    (tmp_path / "registry.yml").write_text(json.dumps({
        "version": "0.1", "http": {"addr": address},
        "storage": {"filesystem": {"rootdirectory": str(tmp_path / "registry")}}}))
    environment = {**os.environ, "HOME": str(tmp_path),
                   "PATH": "/usr/local/lib/outrider-tests/helm4/bin:" + os.environ["PATH"]}
    with Server(port, "docker-registry", "serve", str(tmp_path / "registry.yml")):
        output_of(ROOT / "scripts/publish", f"{address}/Team", "--plain-http", env=environment)

        lists = ("application/vnd.oci.image.index.v1+json, "
                 "application/vnd.docker.distribution.manifest.list.v2+json")
        request = urllib.request.Request(f"http://{address}/v2/team/outrider/manifests/{version}",
                                         headers={"Accept": lists})
        with urllib.request.urlopen(request) as response:
            images = json.load(response)["manifests"]
        assert [image["platform"]["architecture"] for image in images] == ["amd64", "arm64"]

        manifest = output_of("helm", "template", f"oci://{address}/team/charts/outrider-control",
                             "--version", version, "--plain-http", env=environment)
        assert f"{address}/team/outrider:{version}" in manifest


def test_the_image_loads_and_runs(version):
    name = output_of("podman", "load", "-i", only(f"*-image-{NATIVE}.tar")).split()[-1]
    assert name.endswith("/outrider:" + version)
    assert output_of("podman", "run", "--rm", "--network", "none", name, "--version").strip() == version


@each_architecture
def test_the_package_of_a_prerelease_sorts_before_the_release(architecture, version):
    packaged = output_of("dpkg-deb", "--field", only(f"*_{architecture}.deb"), "Version").strip()
    assert packaged == version.replace("-", "~")
    release, _, suffix = version.partition("-")
    output_of("dpkg", "--compare-versions", packaged, "lt" if suffix else "eq", release)


@each_architecture
def test_lintian_finds_nothing(architecture):
    output_of("lintian", "--fail-on", "error,warning", only(f"*_{architecture}.deb"))


INSTALL_AND_REMOVE = """
rm -f /etc/dpkg/dpkg.cfg.d/docker  # the slim image drops manual pages
cat >/tmp/outrider.deb
apt-get update -q && apt-get install -qy --no-install-recommends /tmp/outrider.deb
test -z "$(dpkg --verify outrider)"
outrider validate -c /etc/outrider/sidecar.toml
zgrep -q '^.SS ctl rollout apply' /usr/share/man/man1/outrider.1.gz
. /usr/share/bash-completion/completions/outrider
complete -p outrider
test -f /usr/share/outrider/grafana/outrider.json
test -f /usr/share/outrider/prometheus/rules.yaml
grep -q '^ExecStart=/usr/bin/outrider ' /usr/lib/systemd/system/outrider.service
test -z "$(find /etc/systemd -name 'outrider*')"

echo '# edited' >>/etc/outrider/sidecar.toml
dpkg --install /tmp/outrider.deb
dpkg --remove outrider
test ! -e /usr/bin/outrider
grep -q edited /etc/outrider/sidecar.toml
dpkg --purge outrider
test -z "$(find /etc /usr -name 'outrider*')"
"""


def test_the_package_installs_and_leaves_on_a_bare_debian():
    with open(only(f"*_{NATIVE}.deb"), "rb") as package:
        output_of("podman", "run", "--rm", "--interactive", "--network", "host",
                  "docker.io/library/debian:13-slim", "bash", "-exc", INSTALL_AND_REMOVE, stdin=package)
