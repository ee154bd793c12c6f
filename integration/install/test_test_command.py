"""scripts/test in a small project, with the real CTest and pytest."""
import os
import shutil
import subprocess

import pytest

from harness.built import SOURCE

pytestmark = [pytest.mark.realtime, pytest.mark.unsanitized]

PROJECT = """cmake_minimum_required(VERSION 3.22)
project(small NONE)
enable_testing()
add_custom_target(all_tests)
add_custom_target(integration_programs)
add_test(NAME good COMMAND true)
add_test(NAME "Odd.Name/(1)" COMMAND sh -c [[%s]])
"""
TESTS = """import os, pytest
pytestmark = [pytest.mark.realtime, pytest.mark.first]

@pytest.mark.parametrize("command", ["true", %r], ids=["good", "it's odd"])
def test_it(command):
    assert os.system(command) == 0
"""


def make_project(directory, unit, integration):
    """Creates a project whose unit tests and integration tests each have one test that passes and one that
    runs the given shell command."""
    shutil.copytree(SOURCE / "scripts", directory / "scripts")
    shutil.copytree(SOURCE / "integration/harness", directory / "integration/harness")
    for file in "CMakePresets.json", "integration/pytest.ini":
        shutil.copy(SOURCE / file, directory / file)
    (directory / "CMakeLists.txt").write_text(PROJECT % unit)
    (directory / "integration/conftest.py").write_text('pytest_plugins = ["harness.tiers"]')
    (directory / "integration/test_small.py").write_text(TESTS % integration)


def shell(directory, command):
    variables = {"PATH": os.environ["PATH"], "OUTRIDER_SKIP_SETUP": "1"}
    return subprocess.run(command, shell=True, cwd=directory, env=variables, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, timeout=600)


def test_both_halves_run_once_and_each_printed_command_repeats_its_failure(tmp_path):
    runs = tmp_path / "runs"
    make_project(tmp_path, f"echo unit >>{runs} && false", f"echo integration >>{runs} && false")
    done = shell(tmp_path, "scripts/test")
    unit, integration, _, *commands = done.stdout.splitlines()[-5:]
    assert done.returncode == 1
    assert unit == "unit: 1 passed, 1 failed, 0 skipped", done.stdout
    assert integration == "integration: 1 passed, 1 failed, 0 skipped"
    assert runs.read_text().split() == ["unit", "integration"]

    for command in commands:
        assert shell(tmp_path, command).returncode != 0
    assert runs.read_text().split() == ["unit", "integration"] * 2


def test_a_runner_that_cannot_start_fails_the_command(tmp_path):
    make_project(tmp_path, "true", "true")
    (tmp_path / "integration/conftest.py").write_text("import a_missing_module")
    done = shell(tmp_path, "scripts/test")
    assert done.returncode == 1 and "the run itself FAILED" in done.stdout.splitlines()[-1], done.stdout


def test_tests_are_isolated_from_the_callers_shell_settings(tmp_path):
    is_isolated = ('[ $(umask) = 0022 ] && [ -z "$PGSSLMODE$OUTRIDER_ENDPOINTS" ] && [ $OUTRIDER_SEED = 7 ] '
                   f'&& [ $HOME != {tmp_path} ] && [ $TMPDIR != {tmp_path} ] ')
    make_project(tmp_path, is_isolated, is_isolated)
    done = shell(tmp_path, "umask 077; PGSSLMODE=require OUTRIDER_ENDPOINTS=a:1 OUTRIDER_SEED=7 "
                           "HOME=$PWD TMPDIR=$PWD scripts/test")
    assert done.returncode == 0, done.stdout
