"""Runs version 0.1 (commit fdebf5e) beside the program under test.

  OUTRIDER_OLD_BIN   a build of that commit; without it, scripts/build-0.1 makes one
"""
import collections
import functools
import itertools
import os
import pathlib
import shutil
import subprocess
import threading

import pytest

from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.coordination import OutriderCluster
from harness.ledger_group import Group
from harness.service import Command, Service
from harness.sidecar import cluster, route
from harness.upstream import ScriptedUpstream


@functools.cache
def old_program():
    if given := os.environ.get("OUTRIDER_OLD_BIN"):
        return os.path.abspath(given)
    root = pathlib.Path(__file__).resolve().parents[2]
    if not shutil.which("git") or subprocess.run(["git", "-C", root, "cat-file", "-e", "fdebf5ebb225"],
                                                 stderr=subprocess.DEVNULL).returncode != 0:
        pytest.skip("version 0.1 needs git and a clone with the whole history")
    if subprocess.run(["pkg-config", "--exists", "yaml-cpp"]).returncode != 0:
        pytest.skip("version 0.1 needs yaml-cpp, which is not installed (scripts/setup nightly)")
    script = root / "scripts/build-0.1"
    return subprocess.run([script], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()


def stop_keeping_data(process):
    process.child.terminate()
    assert process.wait(DEADLINE) == 0, process.log()
    process.kill()


class MixedQuorum(OutriderCluster):
    """Each member has a `program`. Snapshots are frequent, so that a restarted member needs one."""

    def __init__(self, size=3, program=PROGRAM):
        super().__init__(size)
        for member in self.members:
            member.program = program

    def member_command(self, member):
        _, *words = super().member_command(member)
        config = pathlib.Path(words[-1])
        text = config.read_text() + 'snapshot_entries = 100\nsegment_bytes = "1MiB"\n'
        if len(self.members) == 1:
            # The data holds this address, so it must be the same in each run. No peer connects to it.
            text = text.replace(f'm0 = "127.0.0.1:{member.peer_port}"', 'm0 = "127.0.0.1:2380"')
        config.write_text(text)
        return [member.program, *words]


class MixedService(Service):
    """Runs `program` as `ctl` and as each new sidecar. `name` is the service's name."""

    program = PROGRAM
    name = "ledger"

    def new(self, name, *routes):
        sidecar = super().new(name, *routes, service=self.name)
        sidecar.program = self.program
        return sidecar

    def ctl(self, *words):
        self.commands.append(Command([self.program, "ctl", "--endpoints", self.quorum.endpoints, "rollout",
                                      *map(str, words), "--service", self.name]))
        return self.commands[-1].start()


def group_of(program, quorum=None, **options):
    """Returns a group that has not started. Its keys in a quorum have the same prefix in each run."""
    group = type("MixedGroup", (Group,), {"quorum": quorum})(**options)
    for sidecar in group.sidecars:
        sidecar.program = program
        sidecar.body = sidecar.body.replace(group.keys, "outrider/")
    return group


class Bank(ScriptedUpstream):
    """Counts the executions of each key, and gives each execution a response of its own.

    It closes the connection of the key "broken", and never responds to the key "hung".
    """

    def __init__(self):
        self.executions = collections.Counter()
        self.receipts, self.counting = itertools.count(1), threading.Lock()
        super().__init__(self.serve)

    def serve(self, exchange):
        exchange.read_body()
        key = exchange.request.one("idempotency-key").decode()
        with self.counting:
            self.executions[key] += 1
        if key == "broken":
            exchange.connection.close()
        elif key == "hung":
            exchange.connection.wait_closed(60)
        else:
            exchange.reply(201, body=b"receipt %d" % next(self.receipts), fields=[(b"X-Bank", b"yes")])


def bank_routes(bank):
    """Returns routes that both versions accept. Their store is [store.keys]."""
    keys = {"store": "keys", "wait_timeout": "200ms"}
    scopes = {"tenant": ["header:X-Tenant", "query:region", "source"],
              "gateway": ["header:X-Forwarded-User"], "balancer": ["header:X-Forwarded-For"]}
    return ("".join(route(name, match={"path_prefix": "/" + name}, cluster="app",
                          idempotency={**keys, "scope": scope}) for name, scope in scopes.items())
            + route(cluster="app", idempotency=keys) + cluster("app", bank.port))


# Each of these reaches another part of a key's digest or of its fingerprint.
SHAPES = {
    "plain": {},
    "credentials": {"fields": [("Cookie", "id=1"), ("Authorization", "Bearer a"), ("X_Api_Key", "k")]},
    "default-port": {"host": "Test:80"},
    "query": {"target": "/pay?to=a%20b&n=1", "fields": [("Content-Type", "application/json")], "body": b"{}"},
    "multipart": {"fields": [("Content-Type", "multipart/mixed; boundary=b")],
                  "body": b"--b\r\n\r\nfile\r\n--b--\r\n"},
    "session": {"fields": [("Outrider-Session", "7.1"), ("Authorization", "Bearer a")]},
    "scope": {"target": "/tenant?region=north", "fields": [("X-Tenant", "a"), ("X-Tenant", "b")]},
    "untrusted-user": {"target": "/gateway", "fields": [("X-Forwarded-User", "ann")]},
    "untrusted-address": {"target": "/balancer", "fields": [("X-Forwarded-For", "10.0.0.1")]},
}


def pay(sidecar, key, shape="plain"):
    request = {"target": "/pay", "body": b"amount=1", "fields": [], **SHAPES[shape]}
    request["fields"] = [("Idempotency-Key", key), *request["fields"]]
    return sidecar.get(method="POST", **request)
