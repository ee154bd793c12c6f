"""Follows the control plane's pages in docs/ as they are written, with their own addresses, ports and paths.

Each machine has its own network, /var/lib and /run. kubernetes/test_control_plane_repairs.py has the
other sections.
"""
import contextlib
import os
import re
import shutil
import subprocess
import tomllib

import pytest

from harness import Process, toml_table
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.protocols.pki import ROOT
from harness.guide_text import Section
from harness.sidecar import namespace_or_skip, wait_until

pytestmark = [pytest.mark.needs("namespaces", "curl"), pytest.mark.unsanitized]

RUN = Section("control-plane", "Start three nodes")
START, STATUS, PUT = RUN.commands
DOMAIN = "spiffe://cluster.local/ns"


class Machine(Process):
    """A simulated machine that runs one node. `file` holds the tables of its control.toml."""

    name = "machine"

    def __init__(self, switch, number):
        super().__init__()
        self.address = f"10.0.0.{number}"
        self.file = tomllib.loads(RUN.blocks[0])
        self.control = self.file["control"]
        self.control["name"] = f"core-{number - 1}"
        self.probes = "127.0.0.1:2379"
        for directory in "var/lib", "run", "bin":
            (self.directory / directory).mkdir(parents=True)
        (self.directory / "bin/outrider").symlink_to(PROGRAM)
        self.namespace = namespace_or_skip(files={path: self.path(path) for path in ("/var/lib", "/run")})
        subprocess.run([*switch.prefix, "sh", "-ec",
                        f"ip link add port{number} type veth peer name eth0 netns {self.namespace.child.pid}"
                        f"; ip link set port{number} master switch up"], check=True)
        self.run(f"ip address add {self.address}/24 dev eth0; ip link set eth0 up")

    def close(self):
        self.kill()
        self.namespace.close()
        shutil.rmtree(self.directory)

    def path(self, name):
        return self.directory / name.lstrip("/")

    @property
    def data(self):
        return self.path(self.control["data"])

    def set(self, lines):
        self.control.update(tomllib.loads(lines))

    def shell(self, line):
        # A node that is starting may read its file now, so the file is replaced in one step.
        draft = self.path("control.toml.new")
        draft.write_text("".join(toml_table(f"[{name}]", table) for name, table in self.file.items()))
        draft.replace(self.path("control.toml"))
        return [*self.namespace.prefix, "env", "-C", self.directory, "OUTRIDER_CONTROL_SECRET=" + "s" * 32,
                f"PATH={self.path('bin')}:{os.environ['PATH']}", "sh", "-ec", line]

    def run(self, line, code=0):
        done = subprocess.run(self.shell(line), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                              timeout=DEADLINE)
        assert code in (None, done.returncode), (line, done.stdout)
        return done.stdout

    def command(self):
        return self.shell("exec " + START.removesuffix("&"))

    def ready(self):
        return True  # see start_all()

    def halt(self):
        self.child.terminate()
        assert self.wait() == 0, self.log()
        self._forget()

    def serves(self):
        assert self.alive(), self.log()
        return self.run(f"curl -s --noproxy '*' -w %{{http_code}} {self.probes}/ready", None).endswith("200")

    def refusal(self):
        self.log_path.unlink()
        assert self.start().wait() != 0
        self._forget()
        return self.log()


def start_all(*machines):
    for machine in machines:
        machine.start()
    for machine in machines:
        wait_until(machine.serves, DEADLINE, f"a ready node at {machine.address}", 0.1)


def assert_whole(*machines):
    """Asserts that exactly these machines are voters, and that each has the key that the first guide
    wrote."""
    def voters():
        return set(re.findall(r"voter +http://([\d.]+):", machines[0].run("outrider ctl member list")))
    wait_until(lambda: voters() == {machine.address for machine in machines}, DEADLINE, "the voters", 0.1)
    for machine in machines:
        assert "hello" in machine.run("outrider ctl kv get greeting")


@pytest.fixture
def new_machine():
    with contextlib.ExitStack() as stack:
        switch = stack.enter_context(contextlib.closing(namespace_or_skip()))
        subprocess.run([*switch.prefix, *"ip link add name switch up type bridge".split()], check=True)
        yield lambda number: stack.enter_context(contextlib.closing(Machine(switch, number)))


@pytest.fixture
def machines(new_machine):
    three = [new_machine(number) for number in (1, 2, 3)]
    start_all(*three)
    assert sorted(re.findall("leader|follower", three[0].run(STATUS))) == ["follower", "follower", "leader"]
    three[0].run(PUT)
    for machine in three:
        machine.set(RUN.says("join = true"))
    assert_whole(*three)
    return three


def add(machine, through):
    guide = Section("control-plane-operations", "Add a node")
    command, show = guide.commands
    through.run(command.replace("10.0.0.4", machine.address))
    assert "learner" in through.run(show)
    machine.set(*guide.settings)
    machine.control["peers"][machine.control["name"]] = f"{machine.address}:2380"
    start_all(machine)


def restore(machines, source):
    ask, chown = Section("control-plane-operations", "Restore a backup").commands
    backup = source.path("backup.snap").read_bytes()
    for machine in machines:
        machine.kill()
        if machine.data.exists():
            machine.data.rename(machine.path("old"))
        machine.path("backup.snap").write_bytes(backup)
    command = source.run(ask, code=2).splitlines()[-1]
    for machine in machines:
        assert "rollout apply FILE --service NAME --now" in machine.run(command)
        if machine.control["data"] in chown:
            machine.run(chown)
    start_all(*machines)
    assert_whole(*machines)


def test_move_a_node_and_add_one(machines, new_machine):
    first, second, old = machines
    guide, new = Section("control-plane-operations", "Move a node to a new address"), new_machine(9)
    old.halt()
    (update,) = guide.commands
    first.run(update)
    shutil.move(old.data, new.data)
    guide.says("update `peer_listen` and `peers` with the current addresses")
    new.control.update(old.control, peer_listen="10.0.0.9:2380")
    new.control["peers"]["core-2"] = "10.0.0.9:2380"
    start_all(new)
    guide.says("You can update the other nodes' config files later.")
    second.halt()
    start_all(second)
    fourth = new_machine(4)
    fourth.control["peers"] = dict(new.control["peers"])
    add(fourth, first)
    assert_whole(first, second, new, fourth)


def test_move_the_only_node(new_machine):
    guide = Section("control-plane-operations", "Move a node to a new address")
    old, new = new_machine(3), new_machine(9)
    for machine in old, new:
        machine.control.update(name="core-2", peers={"core-2": f"{machine.address}:2380"})
    start_all(old)
    old.run(PUT)
    guide.says("update it before you stop it")
    old.run(guide.commands[0])
    old.halt()
    shutil.move(old.data, new.data)
    start_all(new)
    assert_whole(new)


def test_repair_and_replace_a_node_that_does_not_start(machines):
    first, _, broken = machines
    table = Section("control-plane-operations", "Troubleshooting: a node does not start")
    broken.halt()
    (broken.data / "peers").write_text("damaged")
    assert table.says("peers: its length or its checksum is wrong") in broken.refusal()
    (broken.data / "peers").unlink()
    start_all(broken)

    broken.halt()
    shutil.rmtree(broken.data)
    broken.start().wait_for_log(table.says("already had data"))
    broken.kill()
    (remove,) = Section("control-plane-operations", "Replace a node").commands
    first.run(remove)
    add(broken, first)
    assert_whole(*machines)


def test_move_the_data_then_back_up_and_restore(machines):
    Section("control-plane", "Memory and disk space").says("stop the node and move `data`")
    for machine in machines:
        machine.halt()
        old = machine.data
        machine.set(*Section("control-plane", "Run it in production").settings)
        shutil.move(old, machine.data)
        start_all(machine)
    for command in Section("control-plane-operations", "Take a backup").commands:
        machines[0].run(command)
    for secret in "", "w" * 32:
        said = machines[0].run(f"OUTRIDER_CONTROL_SECRET={secret} outrider ctl snapshot save other.snap", 1)
        assert "secret" in said and "--stale" not in said and "--data" not in said
    machines[0].run("outrider ctl kv put greeting overwritten")
    restore(machines, machines[0])


def test_the_majority_is_lost(machines):
    survivor, *lost = machines
    for machine in machines:
        machine.kill()
    for machine in lost:
        shutil.rmtree(machine.data)
    (save,) = Section("control-plane-operations", "Recover from the loss of a majority").commands
    assert re.search(r"term +[1-9]\d*\n +entry +[1-9]", survivor.run(save))
    restore(machines, survivor)


@pytest.mark.nightly
def test_migrate_a_running_control_plane_to_tls(machines):
    guide, first = Section("control-plane-operations", "Enable mTLS"), machines[0]
    for machine in machines:
        shutil.copytree(ROOT.issue(machine.control["name"]).directory, machine.path("/run/identity"))
        for name, table in tomllib.loads(guide.blocks[0]).items():
            machine.file.setdefault(name, {}).update(table)
        machine.probes = machine.file["admin"]["listen"]
    steps = Section("control-plane-operations", "Migrate a running control plane")
    services = Section("control-plane-operations", "Restrict each service to its own keys").blocks[0]
    for lines in steps.says('tls = "optional"'), "tls = " + steps.says('"mutual"'), services:
        for machine in machines:
            machine.halt()
            machine.set(lines)
            start_all(machine)

    def ctl_as(caller, words, code=0):
        own, (check,) = ROOT.issue(caller), guide.commands
        for source, name in (own.ca, "ca.crt"), (own.certificate, "ops.crt"), (own.key, "ops.key"):
            shutil.copy(source, first.path(name))
        return first.run(check.replace("NAME", "core-0").replace("status", words), code)

    assert re.search("leader|follower", ctl_as(guide.says(f"{DOMAIN}/ops/sa/me"), "status"))
    shop = f"{DOMAIN}/shop/sa/web"
    ctl_as(shop, "kv put outrider/registry/shop/a x")
    assert "permission denied" in ctl_as(shop, "kv put outrider/registry/ledger/a x", 1)
    assert "--stale" not in ctl_as(shop, "snapshot save backup.snap", 1)
    assert "presented a certificate" in first.run(PUT, 1)
    assert "expects TLS" in first.run(f"OUTRIDER_CONTROL_TLS=off {PUT}", 1)
