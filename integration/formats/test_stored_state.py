"""This version can read what an earlier release kept about config versions, leadership and endpoints.

The archive state-1.0.tar.gz never changes. Running this file with PYTHONPATH=integration wrote it, while
OUTRIDER_BIN named the program of that release. It has these parts:

  version     a signed config version with the old spellings, as control-plane keys and as a node.state
  tokens      each member's leadership.GROUP, with its highest fencing token
  endpoints   a caller's node.state, with the endpoints of a service
  held.json, released.json    a Kubernetes Lease, while its holder leads and after it has stopped

Fencing tokens start from the clock, so the stored ones are far in the future. A test then gets a higher token
only if the stored one was read.
"""
import json
import pathlib
import shutil
import subprocess
import tarfile
import tempfile

import pytest

from harness import clock, free_port, toml_table
from harness.control.coordination import OutriderCluster, plain, under
from harness.control.gossip_group import KEY
from harness.control.service import Service, SigningKey, says
from harness.leadership.lease_server import LeaseServer
from harness.leadership.ledger_group import Group, append, settle
from harness.sidecar import app, cluster, route, wait_until

pytestmark = pytest.mark.slow

ARCHIVE = pathlib.Path(__file__).parent / "state-1.0.tar.gz"
WRITTEN_AT = 4417977600  # 1 January 2110
LEASE = 6
CALLER = route(cluster="ledger") + cluster("ledger", discover="registry:ledger")


def app_cluster(name, **keys):
    return toml_table("[[cluster]]", {"name": name, "endpoints": ["${APP}"], **keys})


OLD_SPELLINGS = (
    route("pay", match={"path": "/pay"}, cluster="on",
          idempotency={"store": "keys", "window": "7d", "on_unknown": "fence"})
    + route("list", match={"path": "/list"}, cluster="off") + says("stored")
    + app_cluster("on", channel={"mode": "pipelined"}, health={"kind": "tcp", "prober": "emergent-leader"})
    + app_cluster("off", channel={"depth": 8}))


def sidecar_for_old_spellings(service, public_key, app_port):
    """Returns a sidecar that has all that the version refers to. Its key store is down."""
    local = route("local", match={"path": "/local"}, cluster="app") + says("local") + app_cluster("app")
    service.sidecars = [sidecar := service.new("ledger-0", local)]
    sidecar.prefix = [*sidecar.prefix, f"APP=127.0.0.1:{app_port}"]
    sidecar.control += f'rollout_keys = ["{public_key}"]\n'
    sidecar.node += (toml_table("[gossip]", {"listen": f"127.0.0.1:{free_port()}", "keys": [KEY]})
                     + toml_table("[store.keys]", {"url": f"postgres://shop@127.0.0.1:{free_port()}/shop"}))
    return sidecar


def endpoints_of(caller):
    (ledger,) = json.loads(caller.page("/clusters")[1])["clusters"]
    return sorted(endpoint["endpoint"] for endpoint in ledger["endpoints"])


def leads(sidecar):
    return sidecar.admin("/leader/app").status == 200


# ---- the tests


@pytest.fixture
def stored(tmp_path):
    subprocess.run(["tar", "-xmof", ARCHIVE, "-C", tmp_path], check=True)
    return tmp_path


def assert_serves_old_spellings(service):
    service.all_say("stored")
    running = json.loads(service.sidecars[0].page("/config")[1])
    keys = running["route"][0]["idempotency"]
    on, off = running["cluster"]
    assert (keys["ttl"], keys["on_unknown"], on["health"]["prober"]) == ("7d", "exactly-once", "shared")
    assert "pipelining" in on and "pipelining" not in off


def test_a_version_with_old_spellings_is_served_without_the_control_plane(stored):
    with app() as shop, Service(OutriderCluster(1)) as service:
        sidecar = sidecar_for_old_spellings(service, (stored / "version/public-key").read_text(), shop.port)
        shutil.copytree(stored / "version/state", sidecar.state)
        sidecar.cut()
        sidecar.start()
        assert_serves_old_spellings(service)


def test_a_version_with_old_spellings_can_be_restored_but_not_applied_again(stored):
    signing = "--signing-key", stored / "version/test-signing-key"
    with app() as shop, Service(OutriderCluster(1)) as service:
        for key, value in json.loads((stored / "version/keys").read_text()).items():
            service.control_plane.put(key, value)
        sidecar_for_old_spellings(service, (stored / "version/public-key").read_text(), shop.port).start()
        assert_serves_old_spellings(service)
        service.registered(ready=False)
        service.apply(OLD_SPELLINGS, "--now", *signing).ends(1, "write `ttl` instead")

        service.apply(says("newer"), "--now", "--allow", "keys", *signing).ends(0)
        service.all_say("newer")
        service.ctl("undo", "--to", 1, *signing).ends(0)
        assert_serves_old_spellings(service)


def test_a_group_continues_above_its_stored_fencing_token(stored):
    group = Group()
    for sidecar in group.sidecars:
        shutil.copytree(stored / "tokens" / sidecar.member, sidecar.directory / "state")
    with group:
        assert append(group.leader(), b"write").status == 200
    ((token, _),) = group.written
    assert token > int((stored / "tokens/last-used").read_text())


@pytest.mark.parametrize("word", ["", " confirms"])
def test_a_caller_uses_its_stored_endpoints_without_the_control_plane(stored, word):
    """1.0.0-rc.2 wrote `word` after each address."""
    saved = stored / "endpoints/state/endpoints.ledger"
    prefix, *addresses = saved.read_text().split()
    saved.write_text(prefix + "\n" + "".join(f"{address}{word}\n" for address in addresses))
    with Service(OutriderCluster(1)) as service:
        caller = service.new("shop-0", CALLER, "shop")
        shutil.copytree(stored / "endpoints/state", caller.state)
        caller.cut()
        caller.start()
        assert wait_until(lambda: endpoints_of(caller)) == (stored / "endpoints/expected").read_text().split()


@pytest.mark.parametrize("sample", ["held", "released"])
def test_a_stored_lease_keeps_its_holder_token_and_secret(stored, sample):
    lease = json.loads((stored / f"{sample}.json").read_text())
    before = dict(lease["metadata"]["annotations"])
    # Another test may be listening on the port that the holder had.
    if sample == "held":
        host = before["outrider/address"].rpartition(":")[0]
        lease["metadata"]["annotations"]["outrider/address"] = f"{host}:{free_port()}"

    with LeaseServer(stored) as api, app() as service:
        api.store(lease)
        with api.member(service.port, "60s" if sample == "released" else f"{LEASE}s") as sidecar:
            if sample == "held":
                wait_until(lambda: sidecar.json("/leader")["groups"][0].get("leader") == "first")
                clock.advance(LEASE + 0.1)
            wait_until(lambda: leads(sidecar), 30, "the election")
            after = api.lease["metadata"]["annotations"]
            assert int(after["outrider/token"]) > int(before["outrider/token"])
            assert after["outrider/secret"] == before["outrider/secret"]


# ---- the writer


def write_version(directory):
    directory.mkdir()
    signing_key = SigningKey(directory / "test-signing-key")
    with app() as shop, Service(OutriderCluster(1)) as service:
        sidecar = sidecar_for_old_spellings(service, signing_key.public, shop.port).start()
        service.registered(ready=False)
        service.apply(OLD_SPELLINGS, "--now", "--by", "ann", *signing_key.option).ends(0)
        sidecar.end()
        entries = service.control_plane.ok("/v3/kv/range", under("outrider/"))["kvs"]
        lasting = {plain(entry["key"]): plain(entry["value"]) for entry in entries if "lease" not in entry}
        (directory / "keys").write_text(json.dumps(lasting, indent=2))
        (directory / "public-key").write_text(signing_key.public)
        shutil.copytree(sidecar.state, directory / "state")


def write_tokens(directory):
    with Group() as group:
        assert append(settle(group)[0], b"write").status == 200
        for sidecar in group.sidecars:
            shutil.copytree(sidecar.directory / "state", directory / sidecar.member)
    (directory / "last-used").write_text(str(group.written[-1][0]))


def write_endpoints(directory):
    with Service(OutriderCluster(1)) as service:
        service.start()
        caller = service.new("shop-0", CALLER, "shop").start()
        wait_until(lambda: len(endpoints_of(caller)) == service.size)
        expected = endpoints_of(caller)
        caller.end()
        shutil.copytree(caller.state, directory / "state")
        (directory / "expected").write_text("\n".join(expected))


def write_leases(directory):
    with tempfile.TemporaryDirectory() as account, LeaseServer(pathlib.Path(account)) as api, \
            app() as service:
        api.store({"metadata": {"annotations": {"outrider/token": str(WRITTEN_AT * 10**6)}}, "spec": {}})
        sidecar = api.member(service.port, f"{LEASE}s")
        sidecar.body = sidecar.body.replace('name = "a"', 'name = "first"')
        with sidecar:
            wait_until(lambda: leads(sidecar), 30, "the election")
            (directory / "held.json").write_text(json.dumps(api.lease, indent=2))
        (directory / "released.json").write_text(json.dumps(api.lease, indent=2))


def without_owner(member):
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    return member


def write():
    with tempfile.TemporaryDirectory() as name, clock.virtual():
        directory = pathlib.Path(name)
        write_leases(directory)  # while the certificates are valid
        clock.advance(WRITTEN_AT - clock.wall())
        write_version(directory / "version")
        write_tokens(directory / "tokens")
        write_endpoints(directory / "endpoints")
        with tarfile.open(ARCHIVE, "x:gz") as archive:
            archive.add(directory, ".", filter=without_owner)


if __name__ == "__main__":
    write()
