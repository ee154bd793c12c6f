"""etcd's Go client behaves the same against etcd and against the control plane. The tests cover credentials,
URLs, many streams and locks."""
import os
import pathlib
import shutil
import subprocess

import pytest

from harness.control.coordination import EtcdCluster, OutriderCluster

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

GOPATH = pathlib.Path("/usr/share/gocode")
EXPECTED = ["has a leader true", "events 3000", "count 100", "observed a", "observed b",
            "rpc error: code = Unknown desc = election: no leader"]


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    if not shutil.which("go") or not (GOPATH / "src/go.etcd.io/etcd").is_dir():
        pytest.skip("Go or golang-etcd-server-dev is not installed (scripts/setup nightly)")
    directory = tmp_path_factory.mktemp("go")
    source = pathlib.Path(__file__).with_name("etcd_client.go").read_text()
    if not (GOPATH / "src/go.etcd.io/etcd/clientv3").is_dir():
        # etcd 3.5 moved its packages.
        source = source.replace("etcd/clientv3", "etcd/client/v3")
        source = source.replace("etcd/etcdserver", "etcd/server/v3/etcdserver")
    (directory / "client.go").write_text(source)
    environment = {**os.environ, "GOCACHE": os.environ.get("GOCACHE", str(directory / "cache")),
                   "GO111MODULE": "off", "GOPATH": str(GOPATH), "GOFLAGS": "", "CGO_ENABLED": "0"}
    subprocess.run(["go", "build", "client.go"], cwd=directory, check=True, env=environment, timeout=400)
    return directory / "client"


@pytest.mark.parametrize("kind, size", [(EtcdCluster, 1), (OutriderCluster, 1), (OutriderCluster, 3)])
def test_etcd_go_client_works(program, kind, size):
    with kind(size) as cluster:
        done = subprocess.run([program, *(f"http://127.0.0.1:{port}" for port in cluster.ports)], env={},
                              capture_output=True, text=True, timeout=200, check=False)
        assert done.stdout.splitlines() == EXPECTED, done.stderr
