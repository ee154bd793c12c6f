"""Replaces processes of version 0.1 one by one under load, and goes back to 0.1 where that is possible."""
import collections
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import random
import tempfile
import threading

import pytest

from harness import free_port, old_data, toml_table
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.coordination import key, plain, put, under
from harness.keyed import StoreKind
from harness.service import POLL_INTERVAL, says
from harness.sidecar import app, cluster, route, wait_until
from harness.versions import (SHAPES, Bank, MixedQuorum, MixedService, bank_routes, group_of, old_program,
                              pay, stop_keeping_data)
from harness.wire import ProtocolError, Truncated

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

DOWN = (OSError, ProtocolError, Truncated, http.client.HTTPException)
LARGE = 1 << 20
GOSSIP_KEY = "a key for tests, with more than 32 characters"


@contextlib.contextmanager
def repeatedly(*steps):
    """Repeats each step in a thread of its own. A process that is down fails no step."""
    over = threading.Event()

    def repeat(step):
        while not over.wait(0.005):
            with contextlib.suppress(*DOWN):
                step()

    with concurrent.futures.ThreadPoolExecutor(len(steps)) as threads:
        runs = [threads.submit(repeat, step) for step in steps]
        try:
            yield
        finally:
            over.set()
            for one in runs:
                one.result()


def wait_for_more(items, count):
    target = len(items) + count
    wait_until(lambda: len(items) >= target, DEADLINE, f"{count} more successes")


def replace(process, program, killed=False):
    process.kill() if killed else stop_keeping_data(process)
    process.program = program
    process.start()


def there_and_back(processes):
    """Yields each process with its next program, and whether SIGKILL ends it."""
    for program in (PROGRAM, old_program()):
        for number, process in enumerate(processes):
            yield process, program, number == 1


@pytest.fixture(scope="module")
def fresh_data(tmp_path_factory):
    directory = tmp_path_factory.mktemp("data")
    old_data.write(directory)
    return directory


@pytest.mark.parametrize("check", old_data.CHECKS)
def test_this_version_continues_on_fresh(fresh_data, check):
    old_data.CHECKS[check](fresh_data)


# ---- sidecars with keys ------------------------------------------------------------------------------------


class Payers:
    """Clients that send new keys, and repeat recent and early ones."""

    def __init__(self, sidecars, shared, rng):
        self.sidecars, self.shared, self.rng = sidecars, shared, rng
        self.sent, self.numbers = [], itertools.count()
        self.receipts = collections.defaultdict(set)

    def send(self, number):
        sidecar = self.rng.choice(self.sidecars) if self.shared else self.sidecars[number % 3]
        response = pay(sidecar, f"key-{number}", random.Random(number).choice(list(SHAPES)))
        if response.status == 201:
            self.receipts[f"key-{number}"].add(response.body)
        return response.status

    def send_new(self):
        self.sent.append(number := next(self.numbers))
        self.send(number)

    def repeat_recent(self):
        self.send(self.sent[-1] if self.sent else 0)

    def repeat_any(self):
        self.send(self.rng.choice(self.sent or [0]))

    def load(self):
        return repeatedly(self.send_new, self.send_new, self.repeat_recent, self.repeat_any, self.repeat_any)

    def check(self, bank):
        """Repeats every key at this version. Each acknowledged one must be replayed."""
        for number in self.sent:
            acknowledged = f"key-{number}" in self.receipts
            assert self.send(number) in ((201,) if acknowledged else (201, 409)), number
        assert {name: count for name, count in bank.executions.items() if count > 1} == {}
        assert all(len(receipts) == 1 for receipts in self.receipts.values())


@pytest.mark.parametrize("kind", ["log", "redis"])
def test_no_key_is_executed_twice(kind, rng, report):
    with contextlib.ExitStack() as stack:
        bank = stack.enter_context(Bank())
        stores = [stack.enter_context(StoreKind(kind)) for _ in range(3 if kind == "log" else 1)]
        sidecars = [stack.enter_context(old_data.running(bank_routes(bank) + store.table(), old_program()))
                    for store in (stores * 3)[:3]]
        payers = Payers(sidecars, kind == "redis", rng)
        # Version 0.1 cannot read a log that this version has written to.
        for program in [PROGRAM] if kind == "log" else [PROGRAM, old_program(), PROGRAM]:
            with payers.load():
                for number, sidecar in enumerate(sidecars):
                    wait_for_more(payers.receipts, 100)
                    replace(sidecar, program, killed=number == 1)
                wait_for_more(payers.receipts, 100)
        if kind == "log":
            with pytest.raises(RuntimeError, match="ended with 1 at its start"):
                replace(sidecars[0], old_program())
            sidecars[0].program = PROGRAM
            sidecars[0].start()
        payers.check(bank)
        report.append(f"{kind}: {len(bank.executions)} keys, each executed once")


# ---- members of a group ------------------------------------------------------------------------------------


def leaders_now(group):
    """Returns the members that say that they lead. Each has a token in the result."""
    found = {}
    for sidecar in group.sidecars:
        with contextlib.suppress(*DOWN):
            if (response := sidecar.admin("/leader/ledger")).status == 200:
                found[sidecar.member] = json.loads(response.body)["token"]
    return found


def assert_one_leader(group):
    """Two members that keep their tokens over two rounds of questions have led at the same time."""
    first, second = leaders_now(group), leaders_now(group)
    assert len(first.items() & second.items()) <= 1, (first, second)


def make_leader(group, chosen):
    for sidecar in group.sidecars:
        sidecar.ledger.healthy = sidecar is chosen
    wait_until(lambda: chosen.member in leaders_now(group), DEADLINE, f"{chosen.member} as the leader", 0.05)
    for ledger in group.ledgers:
        ledger.healthy = True


def check_large_bodies(group, numbers):
    """Only this version knows the go-ahead for a large body. No member may await it or pass it on."""
    for sidecar in group.sidecars:
        def upload():
            body = b"%d " % next(numbers) + bytes(LARGE)
            # Python's client takes a 102 for the final response.
            client = http.client.HTTPConnection("127.0.0.1", sidecar.port, timeout=DEADLINE)
            with contextlib.closing(client):
                client.request("POST", "/append?key=large", body)
                response = client.getresponse()
                assert response.status in (200, 502, 503)
                return response.read() == body
        wait_until(upload, DEADLINE, f"a large upload through {sidecar.member}", POLL_INTERVAL)


def check_tokens(group, acknowledged):
    """Each token belongs to one application, and the tokens of a group or partition never fall."""
    if not group.partitions:
        group.check(acknowledged)
    bodies = [body for _, body in group.written]
    assert len(bodies) == len(set(bodies)) and set(acknowledged) <= set(bodies)
    terms = [{(0, token) for token, _ in ledger.writes} if not group.partitions else set(ledger.partitions)
             for ledger in group.ledgers]
    assert sum(map(len, terms)) == len(set().union(*terms))
    highest = collections.Counter()
    for partition, token in group.partitions:
        assert token >= highest[partition]
        highest[partition] = token
    return sum(map(len, terms))


@pytest.mark.parametrize("backend", ["members", "control", "partitions"])
def test_there_are_never_two_leaders(backend, report):
    partitioned = backend == "partitions"
    with contextlib.nullcontext() if backend == "members" else MixedQuorum(1, old_program()) as quorum:
        partitions = {"partitions": 4, "partition_by": "query:key"} if partitioned else {}
        group = group_of(old_program(), quorum, **partitions)
        acknowledged, numbers = [], itertools.count()

        def write():
            number = next(numbers)
            sidecar, body = group.sidecars[number % 3], b"%d" % number
            if sidecar.get(f"/append?key={number % 17}", method="POST", body=body).status == 200:
                acknowledged.append(body)

        watch = [] if partitioned else [lambda: assert_one_leader(group)]
        with group, repeatedly(write, write, write, *watch):
            for sidecar, program, killed in there_and_back(group.sidecars):
                wait_for_more(acknowledged, 100)
                replace(sidecar, program, killed)
                # A member of each version leads once in each mix.
                for chosen in {one.program: one for one in group.sidecars}.values():
                    if not partitioned:
                        make_leader(group, chosen)
                    wait_for_more(acknowledged, 100)
                    check_large_bodies(group, numbers)
                for one in group.sidecars:
                    wait_until(lambda: one.admin("/ready").status == 200, DEADLINE, f"{one.member} ready",
                               0.1)
            assert not any("token may be too low" in one.log(None) for one in group.sidecars)
        terms = check_tokens(group, acknowledged)
        report.append(f"{backend}: {len(acknowledged)} writes in {terms} terms, each executed once")


# ---- nodes of the quorum -----------------------------------------------------------------------------------


@pytest.mark.parametrize("leader_first", [True, False])
def test_no_acknowledged_put_is_lost(leader_first, report):
    with MixedQuorum(3, old_program()) as quorum:
        acknowledged, numbers, leaders = {}, itertools.count(), collections.defaultdict(set)

        def write():
            name = f"data/{next(numbers)}"
            status, response = quorum.ask("/v3/kv/put", put(name, name * 200), timeout=5)
            if status != 200:
                return
            acknowledged[name] = response["header"]["revision"]
            status, response = quorum.ask("/v3/kv/range", key(name), timeout=5)
            assert status != 200 or response.get("kvs"), f"a stale read of {name}"

        def watch():
            status, response = quorum.ask("/v3/maintenance/status", {}, timeout=5)
            if status == 200 and response.get("leader") == response["header"]["member_id"]:
                leaders[response["raftTerm"]].add(response["leader"])

        def is_ready(member):
            with contextlib.suppress(*DOWN):
                return quorum.ask("/ready", "", member, "GET")[0] == 200

        leader = quorum.members[quorum.leader()]
        order = sorted(quorum.members, key=lambda member: (member is leader) != leader_first)
        with repeatedly(write, write, write, watch):
            for member, program, killed in there_and_back(order):
                wait_for_more(acknowledged, 150)
                member.kill() if killed else stop_keeping_data(member)
                wait_for_more(acknowledged, 500)
                member.program = program
                member.start()
                wait_until(lambda: is_ready(member), 30, f"{member.name} ready", POLL_INTERVAL)
            wait_for_more(acknowledged, 150)
        for member in quorum.members:
            stored = {plain(entry["key"]): entry["mod_revision"]
                      for entry in quorum.ok("/v3/kv/range", under("data/", keys_only=True), member)["kvs"]}
            assert acknowledged.items() <= stored.items()
        assert all(len(ids) == 1 for ids in leaders.values())
        report.append(f"quorum: {len(acknowledged)} acknowledged puts in {len(leaders)} terms, none lost")


# ---- rollouts and callers ----------------------------------------------------------------------------------


def test_either_ctl_changes_the_version_of_a_mixed_service():
    with MixedService(MixedQuorum(1, old_program())) as service:
        service.program = old_program()
        words = (f"version-{number}" for number in itertools.count())
        for sidecar, program, killed in there_and_back(service.start(size=2)):
            replace(sidecar, program, killed)
            service.registered()
            for service.program in (old_program(), PROGRAM):
                for word in (first := next(words)), next(words):
                    service.apply(says(word), "--now").ends(0)
                    service.all_say(word)
                service.ctl("undo").ends(0)
                service.all_say(first)
            if any(one.program != PROGRAM for one in service.sidecars):
                service.apply(says("never"), "--dry-run").ends(1, "runs outrider 0.1")
            else:
                service.apply(says("never"), "--dry-run").ends(0)
            service.all_say(first)


@pytest.mark.parametrize("source", ["registry", "gossip"])
def test_callers_of_each_version_find_and_reach_both(source):
    with contextlib.ExitStack() as stack:
        quorum = stack.enter_context(MixedQuorum(1))
        ports = [free_port() for _ in range(4)]

        def start(number, service, program, routes):
            finding = (toml_table("[control]", {"endpoints": [quorum.endpoints]}) if source == "registry" else
                       toml_table("[gossip]", {"listen": f"127.0.0.1:{ports[number]}", "keys": [GOSSIP_KEY],
                                               "join": [f"127.0.0.1:{ports[0]}"]}))
            state = stack.enter_context(tempfile.TemporaryDirectory())
            node = {"name": f"node-{number}", "service": service, "address": "127.0.0.1", "state": state}
            body = toml_table("[node]", node) + finding + routes
            return stack.enter_context(old_data.running(body, program))

        for number, program in enumerate((old_program(), PROGRAM)):
            upstream = stack.enter_context(app(b"%d" % number))
            start(number, "ledger", program, route(cluster="app") + cluster("app", upstream.port))
        for number, program in enumerate((old_program(), PROGRAM), 2):
            caller = start(number, "shop", program,
                           route(cluster="ledger") + cluster("ledger", discover=f"{source}:ledger"))
            reached = set()

            def reaches_both():
                response = caller.get(method="POST", body=bytes(LARGE))
                if response.status == 200 and response.body == bytes(LARGE):
                    reached.add(response.one("x-app"))
                return len(reached) == 2
            wait_until(reaches_both, DEADLINE, "both sidecars", POLL_INTERVAL)
