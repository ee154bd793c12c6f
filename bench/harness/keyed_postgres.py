"""Measures PostgreSQL's CPU time for a new key through outrider, and compares it with the floor, which is the
minimum that a library would have to send.

The floor is one INSERT and one UPDATE, on a table with a primary key and an index for expiry. pgbench sends
them as prepared statements, in one pipeline and one commit for all clients. Outrider and pgbench store the
same number of keys in an empty table, and the CPU of all the server's processes counts. The server has a core
for itself, and all its clients share the other one.
"""

import glob
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time

from harness.keyed import KeyedPeer, Variant
from harness.measure import in_turns, notice
from harness.processes import TICKS_PER_SECOND, Child, free_port
from harness.report import median, number, spread, table

NAME = "postgres"
FLOOR = "floor"
KEYS_PER_SECOND = 12800  # keys per second of the --seconds option
BIN = max(glob.glob("/usr/lib/postgresql/*/bin"), key=lambda path: float(path.split("/")[-2]), default=None)
FLOOR_TABLE = """CREATE TABLE library (id bytea PRIMARY KEY, fingerprint bytea NOT NULL,
                     expires timestamptz NOT NULL, status integer, headers bytea, body bytea);
                 CREATE INDEX ON library (expires);"""
FLOOR_STATEMENTS = (
    "INSERT INTO library VALUES (:id{0}, :id{0}, now() + interval '1 day') ON CONFLICT DO NOTHING;",
    "UPDATE library SET status = 200, headers = :headers, body = :body WHERE id = :id{0};")


class Server:
    """A dedicated PostgreSQL server, with fsync. PostgreSQL refuses to run as root, so in that case it runs
    as the user `postgres`."""

    def __init__(self, core, run):
        self.data = tempfile.mkdtemp(prefix="outrider-bench-postgres-")
        self.user = []
        if os.getuid() == 0:
            shutil.chown(self.data, "postgres")
            self.user = ["setpriv", "--reuid", "postgres", "--regid", "postgres", "--init-groups",
                         "--pdeathsig", "QUIT"]
        self.core, self.log, self.port = core, os.path.join(run, "postgres-server.log"), free_port(set())
        self.url = f"postgresql://postgres@127.0.0.1:{self.port}/postgres"
        self.child = None

    def start(self):
        subprocess.run([*self.user, f"{BIN}/initdb", "--no-sync", "--no-locale", "--auth=trust",
                        "--username=postgres", self.data], cwd="/", check=True, stdout=subprocess.DEVNULL)
        self.child = Child([*self.user, f"{BIN}/postgres", "-D", self.data, f"--port={self.port}",
                            "--listen_addresses=127.0.0.1", "--unix_socket_directories=",
                            "--shared_buffers=256MB"], self.core, log=self.log)
        while subprocess.run([f"{BIN}/pg_isready", "--quiet", "--dbname", self.url]).returncode != 0:
            if not self.child.running():
                sys.exit(f"bench/idempotency: PostgreSQL does not start; see {self.log} (--keep)")
            time.sleep(0.1)

    def sql(self, text):
        return subprocess.run([f"{BIN}/psql", "-XAtq", "-vON_ERROR_STOP=1", self.url], input=text, text=True,
                              check=True, stdout=subprocess.PIPE).stdout

    def cpu_seconds(self):
        """Adds up utime, stime, cutime and cstime, so a process that has ended still counts."""
        time.sleep(0.2)  # lets closed sessions end
        ticks = 0
        for pid in self.child.pids():
            try:
                with open(f"/proc/{pid}/stat") as stat:
                    ticks += sum(map(int, stat.read().rpartition(")")[2].split()[11:15]))
            except OSError:
                return self.cpu_seconds()
        return ticks / TICKS_PER_SECOND

    def stop(self):
        if self.child:
            self.child.stop(sign=signal.SIGQUIT)
        shutil.rmtree(self.data, ignore_errors=True)


def floor_script(clients):
    """Returns a pgbench script for the floor. The digits of a random number serve as a digest, so the server
    computes nothing extra."""
    lines = [f"\\set id{n} random({10 ** 18}, {9 * 10 ** 18})" for n in range(clients)]
    for statement in FLOOR_STATEMENTS:
        lines += ["\\startpipeline", *(statement.format(n) for n in range(clients)), "\\endpipeline"]
    return "\n".join(lines) + "\n"


def measure(session, load, clients):
    """Records the rounds of outrider and of the floor. `load` has the load generator's options for fresh
    keys."""
    if BIN is None:
        return notice("note: postgres is left out: it is not installed (apt-get install postgresql)")
    arguments = session.arguments
    server = Server(arguments.proxy_core, session.place.run)
    session.children.append(server)
    server.start()
    schema = subprocess.run([os.path.join(arguments.build, "cli", "outrider"), "schema", "postgres"],
                            check=True, text=True, stdout=subprocess.PIPE).stdout
    server.sql(schema + FLOOR_TABLE)
    store = f'kind = "postgres"\nurl = "{server.url}"\noperation_timeout = "10s"'
    peer = KeyedPeer(Variant(NAME, store), session.place, "1h")
    sidecar = peer.start(arguments.load_core)
    if sidecar is None:
        return notice(f"note: postgres is left out, its sidecar does not start; see {peer.log} (--keep)")
    session.children.append(sidecar)
    pipelines = max(1, int(arguments.seconds * KEYS_PER_SECOND) // clients)
    keys = pipelines * clients

    def through_outrider():
        session.bench.load(peer.port, sidecar.pids(), *load, "--connections", str(clients),
                           "--requests", str(keys))

    def floor():
        subprocess.run(["taskset", "--cpu-list", str(arguments.load_core),
                        f"{BIN}/pgbench", "--no-vacuum", "--protocol=prepared", "--file=-",
                        f"--transactions={pipelines}", f"--define=headers={'h' * 40}",
                        f"--define=body={'b' * 1024}", server.url],
                       input=floor_script(clients), text=True, check=True, stdout=subprocess.DEVNULL)

    contestants = [(NAME, through_outrider, "outrider.keys"), (FLOOR, floor, "library")]
    for turn in range(arguments.rounds):
        for name, run, relation in in_turns(contestants, turn):
            server.sql("TRUNCATE outrider.keys, library; CHECKPOINT;")
            before = server.cpu_seconds()
            run()
            used = server.cpu_seconds() - before
            stored = int(server.sql(f"SELECT count(*) FROM {relation} WHERE length(body) = 1024"))
            if stored < keys:
                sys.exit(f"bench/idempotency: {name} stored {stored} of {keys} keys in PostgreSQL")
            session.record(NAME, "first use", name, {"keys": stored, "cpu_us": used / stored * 1e6})
    sidecar.stop()
    server.stop()


def runs_of(records, name):
    return [record for record in records if record["part"] == NAME and record["peer"] == name]


def print_table(records):
    rows = [[name, str(len(runs)), number(median(runs, "cpu_us"), 1), spread(runs, "cpu_us")]
            for name in (NAME, FLOOR) if (runs := runs_of(records, name))]
    if rows:
        table("PostgreSQL's CPU for a fresh key", ["", "n", "CPU us/key", "min–max"], rows)


def summary(records):
    ours, floor = runs_of(records, NAME), runs_of(records, FLOOR)
    if ours and floor:
        value = median(ours, "cpu_us") / median(floor, "cpu_us")
        yield "postgres, fresh keys: the server's CPU / floor", f"{value:.2f}"
