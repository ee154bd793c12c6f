"""The files that scripts/package has made in build/package. `.ci/nightly image` runs both."""
import os
import pathlib
import shutil
import subprocess

import pytest

from harness.sidecar import run

pytestmark = [pytest.mark.image, pytest.mark.nightly, pytest.mark.realtime]

ROOT = pathlib.Path(__file__).parents[2]
FILES = ROOT / "build/package"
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
    assert len(checked) == 3 and all(version in name for name in checked)
    assert sorted(os.listdir(FILES)) == sorted([*checked, "SHA256SUMS"])


def test_the_tarball_has_a_static_program(version, tmp_path):
    output_of("tar", "-xzf", only("*-linux-*.tar.gz"), "--strip-components=1", cwd=tmp_path)
    assert "statically linked" in output_of("file", tmp_path / "outrider")
    assert output_of(tmp_path / "outrider", "--version").strip() == version
    assert output_of(tmp_path / "outrider", "validate", "-c", tmp_path / "examples/smallest.toml") == "OK\n"
    assert (tmp_path / "deploy/outrider.1").stat().st_size > 0


def test_the_image_loads_and_runs(version):
    name = output_of("podman", "load", "-i", only("*-image-*.tar")).split()[-1]
    assert name.endswith("/outrider:" + version)
    assert output_of("podman", "run", "--rm", "--network", "none", name, "--version").strip() == version


def test_lintian_finds_nothing():
    output_of("lintian", "--fail-on", "error,warning", only("*.deb"))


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
    with open(only("*.deb"), "rb") as package:
        output_of("podman", "run", "--rm", "--interactive", "--network", "host",
                  "docker.io/library/debian:13-slim", "bash", "-exc", INSTALL_AND_REMOVE, stdin=package)
