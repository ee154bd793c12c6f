"""The rows of bench/features that need more than one process of their own: leaders, and PostgreSQL."""

import dataclasses
import os
import time
import urllib.request
from collections.abc import Callable, Iterator

from harness import keyed_postgres
from harness.feature_lab import Failed, Lab, Probe, Row, Running, output_of
from harness.feature_loads import http1, send
from harness.feature_proxies import Starter, outrider
from harness.feature_traffic import SIZES, SMALL_AND_LARGE, against_plain, keyed

ELECTION_SECONDS_MAX = 60
CLIENTS = 64


def leads(sidecar: Running) -> bool:
    try:
        urllib.request.urlopen(f"http://127.0.0.1:{sidecar.admin}/leader/bench", timeout=5).close()
        return True
    except OSError:
        return False


def member(name: str, members: str) -> Starter:
    return outrider(route='leader_guard = "bench"', cluster='health = { path = "/1" }', ready=False,
                    more=f'[node]\nname = "{name}"\nstate = "{{DATA}}"\n[leadership.bench]\n'
                         f'secret = "a secret that only this benchmark uses"\nmembers = {{ {members} }}')


def leader_behind_follower(lab: Lab) -> Running:
    """Starts a group of three. The result has the leader's process, and a follower's port."""
    members = ", ".join(f'{name} = "127.0.0.1:{lab.port()}"' for name in "abc")
    group = [member(name, members)(dataclasses.replace(lab, proxy_core=lab.load_core)) for name in "abc"]
    deadline = time.monotonic() + ELECTION_SECONDS_MAX
    while time.monotonic() < deadline:
        for number, sidecar in enumerate(group):
            if leads(sidecar):
                sidecar.run_on({lab.proxy_core})
                return Running(sidecar.child, group[number - 1].port)
        time.sleep(0.2)
    raise Failed("the sidecars elected no leader")


def database_cpu(start: Callable[[Lab, keyed_postgres.Server, int], Callable[[], object]], lab: Lab) -> Probe:
    """Measures PostgreSQL's CPU time for each new key. `start` returns the work that stores the keys."""
    if keyed_postgres.BIN is None:
        raise Failed("PostgreSQL is not installed")
    server = keyed_postgres.Server(lab.proxy_core, lab.run)
    lab.stack.callback(server.stop)
    server.start()
    server.sql(output_of(lab.program, "schema", "postgres") + keyed_postgres.FLOOR_TABLE)
    keys = CLIENTS * max(8, int(lab.seconds * 200))
    work = start(lab, server, keys)

    def probe() -> float:
        before = server.cpu_seconds()
        work()
        return float(server.cpu_seconds() - before) * 1e6 / keys
    return probe


def through_sidecar(lab: Lab, server: keyed_postgres.Server, keys: int) -> Callable[[], object]:
    start = keyed(f'url = "{server.url}"\noperation_timeout = "10s"')
    sidecar = start(dataclasses.replace(lab, proxy_core=lab.load_core))
    return lambda: send(lab, sidecar, "--path", "/1024", "--body", 1024, "--key", "unique", "--connections",
                        CLIENTS, "--requests", keys)


def through_pgbench(lab: Lab, server: keyed_postgres.Server, keys: int) -> Callable[[], object]:
    script = lab.file(keyed_postgres.floor_script(CLIENTS))
    return lambda: output_of(os.path.join(str(keyed_postgres.BIN), "pgbench"), "--no-vacuum",
                             "--protocol=prepared", f"--file={script}", f"--transactions={keys // CLIENTS}",
                             f"--define=headers={'h' * 40}", f"--define=body={'b' * 1024}", server.url)


def rows() -> Iterator[Row]:
    for label in SMALL_AND_LARGE:
        yield against_plain(f"Write forwarded to the leader, {label}", leader_behind_follower,
                            http1("/1024", body="x" * SIZES[label]))
    yield Row("New key in PostgreSQL, the server's CPU", lambda lab: database_cpu(through_sidecar, lab),
              {"INSERT and UPDATE": lambda lab: database_cpu(through_pgbench, lab)})
