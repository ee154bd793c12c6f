"""scripts/cluster leaves no process behind."""
import contextlib
import pathlib

import pytest

from harness import free_port
from harness.kubernetes import ApiServer
from harness.sidecar import wait_until

pytestmark = [pytest.mark.needs("kube-apiserver"), pytest.mark.unsanitized]


def programs_of(directory):
    found = []
    for process in pathlib.Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):
            if f"KUBE_DIR={directory}\0".encode() in (process / "environ").read_bytes():
                found.append((process / "comm").read_text().strip())
    return found


def test_a_start_that_times_out_ends_the_api_server(tmp_path):
    server = ApiServer(store=f"http://127.0.0.1:{free_port()}")
    server.directory = tmp_path
    server.settings["KUBE_TIMEOUT"] = "2"
    started = server.script("light", check=False)
    assert started.returncode == 1 and "timed out after 2 s waiting for the API server" in started.stderr
    assert "kube-apiserver" not in programs_of(tmp_path)
    wait_until(lambda: not programs_of(tmp_path))
