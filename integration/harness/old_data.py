"""Lets version 0.1 write keys, state and quorum data, and checks that this version continues on them.

This command writes upgrade/data-0.1.tar.xz again. It is needed only after a change of write():

    cd integration
    python3 -m harness.old_data

The sidecars write with a wall clock that is 150 years ahead. So the keys in the log never expire, and a
fencing token rises only if the stored one was read. The times in Redis are stored relative to its clock.
"""
import contextlib
import json
import pathlib
import shutil
import subprocess
import tarfile
import tempfile

from harness import clock, faulty_clock, toml_table
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.coordination import b64, plain, under
from harness.keyed import StoreKind, post_bytes, problem_of
from harness.ledger_group import post
from harness.service import POLL_INTERVAL, says
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.versions import (SHAPES, Bank, MixedQuorum, MixedService, bank_routes, group_of, old_program,
                              pay, stop_keeping_data)
from harness.wire import RawClient

ARCHIVE = pathlib.Path(__file__).resolve().parents[1] / "upgrade/data-0.1.tar.xz"
AHEAD = 150 * 365 * 86400
PUTS = 250
REDIS_TIMES = ("claimed", "lease_end", "expires")

# Maps each key that only version 0.1 has to the key that its error must name.
SUCCESSORS = {"record": "not_executed", "detector": "unhealthy_after", "phi_threshold": "unhealthy_after",
              "split_on_failure": "atomic"}
STORE = toml_table("[store.keys]", {"kind": "memory"})


def outdated_routes(removed=True):
    """Returns routes that respond with "stored". By default they have all keys of SUCCESSORS."""
    def old(**keys):
        return keys if removed else {}

    return (route("pay", match={"path": "/pay"}, cluster="app",
                  idempotency={"store": "keys", **old(record="2xx-4xx")})
            + route("rows", match={"path": "/rows"}, cluster="app",
                    batch={"format": "json-array", "path": "/batch", **old(split_on_failure=True)})
            + says("stored")
            + cluster("app", 1, health={"path": "/", **old(detector="phi", phi_threshold=8)}))


# Each service has further sections in its sidecar's file, and the routes of its version.
SERVICES = {"ledger": ("", says("stored")), "outdated": (STORE, outdated_routes())}


@contextlib.contextmanager
def clock_ahead():
    with tempfile.TemporaryDirectory() as directory:
        faulty = faulty_clock.FaultyClock(directory)
        faulty.set_wall(AHEAD)
        yield {"LD_PRELOAD": clock.preload(faulty_clock.library()), **faulty.environment()}
        faulty.close()


@contextlib.contextmanager
def running(body, program=PROGRAM, **options):
    sidecar = Sidecar(body, **options)
    sidecar.program = program
    sidecar.start()
    yield sidecar
    if sidecar.alive():
        sidecar.stop()
    shutil.rmtree(sidecar.directory, ignore_errors=True)


# ---- keys --------------------------------------------------------------------------------------------------


def redis_command(redis, *words):
    return subprocess.run(["redis-cli", "-p", str(redis.port), "--raw", *words], stdout=subprocess.PIPE,
                          check=True).stdout[:-1]


def dump_redis(redis):
    now, out = int(clock.wall() * 1e6), {}
    for name in redis_command(redis, "KEYS", "*").decode().split():
        if redis_command(redis, "TYPE", name) == b"string":
            out[name] = redis_command(redis, "GET", name).decode()
            continue
        fields = {field: redis_command(redis, "HGET", name, field)
                  for field in redis_command(redis, "HKEYS", name).decode().split()}
        out[name] = {field: int(value) - now if field in REDIS_TIMES else b64(value)
                     for field, value in fields.items()}
    return out


def load_redis(redis, dump):
    now = int(clock.wall() * 1e6)
    for name, content in dump.items():
        if isinstance(content, str):
            assert redis.ask("SET", name, content) == b"+OK"
            continue
        for field, value in content.items():
            stored = str(now + value) if field in REDIS_TIMES else plain(value).encode("latin-1")
            assert redis.ask("HSET", name, field, stored) == b":1"


def write_keys(data, kind, environment):
    with StoreKind(kind) as store, Bank() as bank:
        with running(bank_routes(bank) + store.table(), old_program(), environment=environment) as sidecar:
            wait_until(lambda: pay(sidecar, "first").status == 201, DEADLINE, "the store")
            receipts = {shape: pay(sidecar, shape, shape).body.decode() for shape in SHAPES}
            assert pay(sidecar, "broken").status == 502
            with RawClient(sidecar.port) as client:
                client.send(post_bytes("hung"))
                wait_until(lambda: bank.executions["hung"])
                sidecar.kill()
        (data / f"{kind}-receipts.json").write_text(json.dumps(receipts))
        if store.redis:
            (data / "redis.json").write_text(json.dumps(dump_redis(store.redis)))
        else:
            shutil.copytree(store.directory, data / "log")


def check_keys(data, kind):
    receipts = json.loads((data / f"{kind}-receipts.json").read_text())
    with StoreKind(kind) as store, Bank() as bank:
        if store.redis:
            load_redis(store.redis, json.loads((data / "redis.json").read_text()))
        else:
            shutil.copytree(data / "log", store.directory, dirs_exist_ok=True)
        # The second start reads the records of both versions.
        for _ in range(2):
            with running(bank_routes(bank) + store.table()) as sidecar:
                wait_until(lambda: pay(sidecar, "new").status == 201, DEADLINE, "the store")
                responses = {shape: pay(sidecar, shape, shape) for shape in SHAPES}
                assert {shape: response.body.decode() for shape, response in responses.items()} == receipts
                for response in responses.values():
                    assert (response.status, response.one("x-bank")) == (201, b"yes")
                problem_of(pay(sidecar, "plain", "query"), 422, "reused")
                problem_of(pay(sidecar, "broken"), 409, "unknown")
                assert pay(sidecar, "hung").status == 409
        assert bank.executions == {"new": 1}


# ---- fencing tokens ----------------------------------------------------------------------------------------


def token_of_first_write(group):
    wait_until(lambda: post(group.sidecars[0], b"write").status == 200, DEADLINE, "a leader", POLL_INTERVAL)
    return group.written[0][0]


def write_tokens(data, quorum, environment):
    prefix, tokens = ["env", *map("=".join, environment.items())], {}
    with group_of(old_program(), quorum, prefix=prefix) as group:
        tokens["quorum"] = token_of_first_write(group)
    with group_of(old_program(), prefix=prefix) as group:
        tokens["votes"] = token_of_first_write(group)
        for sidecar in group.sidecars:
            stop_keeping_data(sidecar)
            shutil.copytree(sidecar.directory / "state", data / sidecar.member)
            shutil.rmtree(sidecar.directory)
    (data / "tokens.json").write_text(json.dumps(tokens))


def check_token_of_votes(data):
    group = group_of(PROGRAM)
    for sidecar in group.sidecars:
        shutil.copytree(data / sidecar.member, sidecar.directory / "state")
    with group:
        assert token_of_first_write(group) > json.loads((data / "tokens.json").read_text())["votes"]


def check_token_of_quorum(data):
    with quorum_on(data) as quorum, group_of(PROGRAM, quorum) as group:
        assert token_of_first_write(group) > json.loads((data / "tokens.json").read_text())["quorum"]


# ---- the quorum and its versions ---------------------------------------------------------------------------


def contents(quorum):
    return quorum.ok("/v3/kv/range", under("data/"))["kvs"]


def write_quorum(data, environment):
    quorum = MixedQuorum(1, old_program())
    with MixedService(quorum) as service:
        service.program = old_program()
        lease = quorum.ok("/v3/lease/grant", {"TTL": "3600"})["ID"]
        quorum.put("data/leased", "value", lease=lease)
        for service.name, (sections, routes) in SERVICES.items():
            sidecar = service.new("ledger-0", sections + says("own")).start()
            wait_until(lambda: sidecar.view()["registered"], DEADLINE, "the registration", POLL_INTERVAL)
            # That version's `ctl` stores the whole file.
            service.apply(sections + routes, "--now").ends(0)
            wait_until(lambda: sidecar.word() == "stored", DEADLINE, "the version", POLL_INTERVAL)
            sidecar.end()
            shutil.copytree(sidecar.state, data / service.name)
        write_tokens(data, quorum, environment)
        for number in range(PUTS):
            quorum.put(f"data/{number % 200}", f"value {number}")
        quorum.ok("/v3/kv/deleterange", under("data/19"))
        (data / "contents.json").write_text(json.dumps(contents(quorum)))
        subprocess.run([old_program(), "ctl", "snapshot", "save", data / "backup", "--endpoints",
                        quorum.endpoints], check=True, stdout=subprocess.DEVNULL)
        stop_keeping_data(quorum.members[0])
        shutil.copytree(quorum.members[0].directory / "data", data / "quorum")


def quorum_on(data):
    quorum = MixedQuorum(1)
    shutil.copytree(data / "quorum", quorum.members[0].directory / "data")
    return quorum


def check_quorum(data):
    expected = json.loads((data / "contents.json").read_text())
    with quorum_on(data) as quorum:
        assert contents(quorum) == expected
        assert quorum.put("new") > max(int(entry["mod_revision"]) for entry in expected)
        quorum.ok("/v3/lease/revoke", {"ID": next(entry["lease"] for entry in expected if "lease" in entry)})
        assert quorum.get("data/leased") is None
        stop_keeping_data(quorum.members[0])
        shutil.rmtree(quorum.members[0].directory / "data")
        subprocess.run([PROGRAM, "ctl", "snapshot", "restore", data / "backup", "--config",
                        quorum.members[0].directory / "control.toml"], check=True, stdout=subprocess.DEVNULL)
        quorum.restart(0)
        assert contents(quorum) == expected


@contextlib.contextmanager
def sidecar_of(data, name, source):
    """Yields a service and its sidecar, which finds its version only in `source`: "quorum" or "state"."""
    with MixedService(quorum_on(data)) as service:
        service.name = name
        sidecar = service.new("ledger-0", SERVICES[name][0] + says("own"))
        if source == "state":
            shutil.copytree(data / name, sidecar.state)
            sidecar.cut()
        yield service, sidecar.start()


def check_version(data, source):
    with sidecar_of(data, "ledger", source) as (_, sidecar):
        assert sidecar.word() == "stored"


def check_outdated_version(data, source):
    with sidecar_of(data, "outdated", source) as (service, sidecar):
        wait_until(lambda: "cannot serve version 1" in sidecar.page("/ready")[1], DEADLINE, "the refusal",
                   POLL_INTERVAL)
        status, reason = sidecar.page("/ready")
        assert (status, sidecar.fetch("/", sidecar.port)[0]) == (503, 503)
        assert "not_executed" in reason and "outrider ctl rollout apply" in reason, reason
        for key, successor in SUCCESSORS.items():
            wait_until(lambda: any(f".{key}: " in line and successor in line
                                   for line in sidecar.view()["why"]), DEADLINE, f"{key} in /rollout")
        service.heal()
        wait_until(lambda: sidecar.view()["registered"], DEADLINE, "the registration", POLL_INTERVAL)
        service.apply(outdated_routes(removed=False), "--now").ends(0)
        wait_until(lambda: sidecar.word() == "stored", DEADLINE, "the mended version", POLL_INTERVAL)


CHECKS = {
    "keys in a log": lambda data: check_keys(data, "log"),
    "keys in Redis": lambda data: check_keys(data, "redis"),
    "token in the state": check_token_of_votes,
    "token in the quorum": check_token_of_quorum,
    "quorum and backup": check_quorum,
    "version in the quorum": lambda data: check_version(data, "quorum"),
    "version in the state": lambda data: check_version(data, "state"),
    "removed keys in the quorum": lambda data: check_outdated_version(data, "quorum"),
    "removed keys in the state": lambda data: check_outdated_version(data, "state"),
}


def write(data):
    with clock_ahead() as environment:
        write_keys(data, "log", environment)
        write_keys(data, "redis", {})
        write_quorum(data, environment)


def main():
    def anonymous(entry):
        entry.uid, entry.gid, entry.uname, entry.gname, entry.mtime = 0, 0, "", "", 0
        return entry

    with tempfile.TemporaryDirectory() as directory:
        write(pathlib.Path(directory))
        with tarfile.open(ARCHIVE, "w:xz") as archive:
            archive.add(directory, ".", filter=anonymous)


if __name__ == "__main__":
    main()
