"""This version starts on the keys, state and quorum data that version 0.1 wrote (harness/old_data.py)."""
import tarfile

import pytest

from harness import old_data
from harness.sidecar import listener, run


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    directory = tmp_path_factory.mktemp("data")
    with tarfile.open(old_data.ARCHIVE) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # since Python 3.11.4
        archive.extractall(directory)
    return directory


@pytest.mark.parametrize("check", old_data.CHECKS)
def test_this_version_continues_on(data, check):
    old_data.CHECKS[check](data)


def test_a_removed_key_in_a_file_gets_an_error_that_names_its_successor(tmp_path):
    path = tmp_path / "outrider.toml"
    path.write_text(listener(8080) + old_data.STORE + old_data.outdated_routes())
    done = run("validate", "-c", path)
    assert done.returncode != 0
    lines = (done.stdout + done.stderr).splitlines()
    for key, successor in old_data.SUCCESSORS.items():
        assert any(f".{key}: " in line and successor in line for line in lines), (key, lines)
