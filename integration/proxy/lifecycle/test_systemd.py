"""The units of deploy/, and socket activation by systemd's own tool."""
import pathlib
import re
import shutil
import subprocess
import tomllib

import pytest

from harness import accepts
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.sidecar import Sidecar, route

ROOT = pathlib.Path(__file__).parents[3]
pytestmark = [
    pytest.mark.nightly,
    pytest.mark.realtime,
    pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="no systemd (scripts/setup nightly)"),
]


def test_the_units_are_valid_and_fit_the_packaged_file(tmp_path):
    names = ["outrider.service", "outrider.socket"]
    for name in names:
        text = (ROOT / "deploy" / name).read_text()
        (tmp_path / name).write_text(text.replace("/usr/local/bin/outrider", PROGRAM))
    result = subprocess.run(["systemd-analyze", "verify", *(tmp_path / name for name in names)],
                            capture_output=True, text=True, timeout=DEADLINE)
    assert result.returncode == 0 and "outrider" not in result.stderr, result.stderr
    packaged = tomllib.loads((ROOT / "examples/smallest.toml").read_text())
    assert re.findall(r"^ListenStream=(.*)", (tmp_path / "outrider.socket").read_text(), re.M) == [
        listener["listen"] for listener in packaged["listener"]]


def test_the_first_client_starts_the_sidecar():
    sidecar = Sidecar(route(respond={"body": "hello"}), drain={"delay": "10m"})
    sidecar.prefix = ["systemd-socket-activate", "--listen", f"127.0.0.1:{sidecar.port}"]
    sidecar.ready = lambda: accepts(sidecar.port)
    with sidecar:
        assert sidecar.get().body == b"hello"
        sidecar.wait_for_log(f"inherited a socket on 127.0.0.1:{sidecar.port}")
