"""Tests the messages that users of Linux distributions other than Debian see. Only the os-release file is
faked, and CMake is real."""
import os
import re
import subprocess

import pytest

from harness.built import SOURCE

pytestmark = [pytest.mark.slow, pytest.mark.realtime, pytest.mark.unsanitized]


@pytest.fixture
def on_fedora(tmp_path):
    (tmp_path / "os-release").write_text("ID=fedora\nVERSION_ID=42\n")

    def run(*command, **variables):
        environment = {"PATH": os.environ["PATH"], "OUTRIDER_OS_RELEASE": tmp_path / "os-release"}
        return subprocess.run(command, cwd=SOURCE, env=environment | variables, capture_output=True,
                              text=True, timeout=600, check=False)
    return run


def test_cmake_names_all_missing_libraries_and_does_not_advise_the_setup(on_fedora, tmp_path):
    done = on_fedora("cmake", "-B", tmp_path / "build", PKG_CONFIG_LIBDIR=tmp_path)
    assert done.returncode != 0
    assert "libuv 1.44 or newer" in done.stderr and "libpq 14 or newer" in done.stderr
    assert "docs/install.md" in done.stderr and "scripts/setup" not in done.stderr


def test_a_system_with_everything_needs_no_container(on_fedora):
    done = on_fedora("sh", "-c", ". scripts/lib/container.sh; wants_container test || echo natively")
    assert (done.stdout, done.stderr) == ("natively\n", "")


def test_the_page_lists_each_library_with_the_version_that_cmake_demands():
    demanded = re.findall(r"^ *need_(?:module\(\w+ |package\()(\S+) (\S+)\)",
                          (SOURCE / "cmake/libraries.cmake").read_text(), re.M)
    listed = re.findall(r"`(\S+)` \| ([\d.]+) \|", (SOURCE / "docs/install.md").read_text())
    assert demanded and sorted(listed) == sorted(demanded)
