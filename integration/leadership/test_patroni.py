"""Runs PostgreSQL under Debian's Patroni, which keeps its leader's lease in the control plane. The PostgreSQL
primary and the control plane's leader are killed at the same time, and no acknowledged row may be lost."""
import glob
import json
import os
import pathlib
import shutil
import signal
import threading
import urllib.error
import urllib.request

import pytest

from harness import Process, free_port
from harness.clock import DEADLINE
from harness.control.control_plane import CONTROL_SECRET, ControlPlane
from harness.sidecar import wait_until

FAILOVER = 60.0  # Patroni's lease lasts 20 s, which is its minimum
BIN = sorted(glob.glob("/usr/lib/postgresql/*/bin"))
MISSING = ("" if shutil.which("patroni") and BIN
           else "Debian's patroni and postgresql are not installed (scripts/setup ci)")

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.skipif(bool(MISSING), reason=MISSING)]


class Member(Process):
    """One Patroni and the PostgreSQL that it starts, which does not run as root."""

    name = "patroni"

    def __init__(self, name, control_plane):
        super().__init__()
        self.member_name = name
        self.port, self.api_port = free_port(), free_port()
        self.data = self.directory / "data"
        listen, api = (f"127.0.0.1:{port}" for port in (self.port, self.api_port))
        trust = [f"{kind} {database} all {where} trust" for database in ("all", "replication")
                 for kind, where in (("local", ""), ("host", "127.0.0.1/32"))]
        config = {
            "scope": "rows", "name": name, "restapi": {"listen": api, "connect_address": api},
            "etcd3": {"hosts": [f"127.0.0.1:{node.port}" for node in control_plane.nodes],
                      "username": "patroni", "password": CONTROL_SECRET},
            "bootstrap": {"dcs": {"ttl": 20, "loop_wait": 1, "retry_timeout": 5, "synchronous_mode": True},
                          "initdb": [{"encoding": "UTF8"}, {"auth": "trust"}]},
            "postgresql": {"listen": listen, "connect_address": listen, "data_dir": str(self.data),
                           "bin_dir": BIN[-1], "pg_hba": trust, "pgpass": str(self.directory / "pgpass"),
                           "authentication": {"superuser": {"username": "postgres"},
                                              "replication": {"username": "replicator"}},
                           "parameters": {"unix_socket_directories": str(self.directory),
                                          "shared_buffers": "16MB"}},
        }
        self.config = self.directory / "patroni.yml"
        self.config.write_text(json.dumps(config))  # JSON is valid YAML
        if os.getuid() == 0:
            shutil.chown(self.directory, "postgres", "postgres")

    def command(self):
        as_postgres = ["--reuid", "postgres", "--regid", "postgres",
                       "--init-groups"] if os.getuid() == 0 else []
        return ["setpriv", *as_postgres, "--pdeathsig", "KILL", "patroni", str(self.config)]

    def ready(self):
        return bool(self.ask("/patroni"))

    def ask(self, path):
        """Returns the JSON body of Patroni's response, regardless of its status, or None if there is no
        response."""
        try:
            with urllib.request.urlopen(f"http://127.0.0.1:{self.api_port}{path}",
                                        timeout=DEADLINE) as response:
                return json.load(response)
        except urllib.error.HTTPError as response:
            return json.load(response)
        except OSError:
            return None

    def kill(self):
        """Kills Patroni and its PostgreSQL, which runs in a separate session. PostgreSQL's children exit once
        they notice."""
        super().kill()
        pid = self.data / "postmaster.pid"
        if pid.exists():
            postmaster = int(pid.read_text().split()[0])
            if (pathlib.Path(f"/proc/{postmaster}/cwd").exists()
                    and os.readlink(f"/proc/{postmaster}/cwd") == str(self.data)):
                os.kill(postmaster, signal.SIGKILL)


def roles(members):
    """Maps each name to its role, as a running member sees the cluster."""
    for member in members:
        observed = member.ask("/cluster") if member.alive() else None
        if observed:
            return {row["name"]: row["role"]
                    for row in observed["members"] if row["state"] in ("running", "streaming")}
    return {}


class Writer(threading.Thread):
    """Inserts consecutive numbers at the current primary, and records those that were acknowledged."""

    def __init__(self, members):
        super().__init__(daemon=True)
        self.address = {"host": ",".join("127.0.0.1" for _ in members),
                        "port": ",".join(str(member.port) for member in members)}
        self.acknowledged = []
        self.over = threading.Event()

    def connect(self):
        psycopg2 = pytest.importorskip("psycopg2")
        connection = psycopg2.connect(dbname="postgres", user="postgres", connect_timeout=2,
                                      target_session_attrs="read-write", **self.address)
        connection.autocommit = True
        return connection

    def run(self):
        import psycopg2
        number, connection = 0, None
        while not self.over.is_set():
            number += 1
            try:
                connection = connection or self.connect()
                with connection.cursor() as cursor:
                    cursor.execute("INSERT INTO rows VALUES (%s)", (number,))
                self.acknowledged.append(number)
            except psycopg2.Error:
                connection = None
                self.over.wait(0.1)

    def rows(self):
        with self.connect().cursor() as cursor:
            cursor.execute("SELECT number FROM rows")
            return {number for number, in cursor.fetchall()}


@pytest.mark.parametrize("access", [{}, {"secret": CONTROL_SECRET}], ids=["open", "secret"])
def test_no_acknowledged_row_is_lost_when_both_leaders_are_killed(access):
    control_plane = ControlPlane(heartbeat="100ms", election_timeout="500ms", **access).start()
    members = []
    try:
        members = [Member(f"pg{i}", control_plane) for i in range(3)]
        for member in members:
            member.start()
        wait_until(lambda: sorted(roles(members).values()) == ["leader", "replica", "sync_standby"], FAILOVER,
                   "a primary and two replicas, one of them synchronous")
        if not access:
            members[0].wait_for_log("Etcd authentication is not enabled")
        writer = Writer(members)
        with writer.connect().cursor() as cursor:
            cursor.execute("CREATE TABLE rows (number integer PRIMARY KEY)")
        writer.start()
        wait_until(lambda: len(writer.acknowledged) > 100, 30, "rows")

        # Only the control plane's leader is killed, so PostgreSQL's primary stays.
        before = roles(members)
        dead = control_plane.leader()
        dead.kill()
        count = len(writer.acknowledged)
        wait_until(lambda: len(writer.acknowledged) > count + 100, 30,
                   "rows without the control plane's leader")
        dead.start()
        control_plane.leader()
        assert [name for name, role in roles(members).items() if role == "leader"] == [
            name for name, role in before.items() if role == "leader"]

        # Now kill both the control plane's leader and PostgreSQL's primary.
        primary = next(member for member in members if roles(members).get(member.member_name) == "leader")
        control_plane.leader().kill()
        primary.kill()
        count = len(writer.acknowledged)
        wait_until(lambda: len(writer.acknowledged) > count + 100, FAILOVER, "rows at another primary")
        writer.over.set()
        writer.join()
        assert set(writer.acknowledged) <= writer.rows()
        assert (roles(members)[primary.member_name] != "leader" if primary.member_name in roles(members)
                else True)
    finally:
        for member in members:
            member.kill()
            shutil.rmtree(member.directory, ignore_errors=True)
        control_plane.stop(check=False)
