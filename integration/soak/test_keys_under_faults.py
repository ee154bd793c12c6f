"""Tests every kind of idempotency key at once, while two sidecars are reloaded, drained and killed, and a
store fails.

Each store has routes for payments, webhooks and content-based deduplication, and PostgreSQL has an
exactly-once route too. Some payments are uploads, and some responses are streams. Clients duplicate each
other's requests, and disconnect. The service often responds after the timeout. An operator resolves keys.
OUTRIDER_SEED repeats the choices of a run, and OUTRIDER_EVERYTHING_SECONDS makes it longer (`scripts/soak
everything`). Only a run of more than a minute reaches an `attempt_end`.
"""
import collections
import concurrent.futures
import contextlib
import itertools
import json
import os
import random
import signal
import threading
import time

import psycopg2
import pytest

from harness import clock, toml_table
from harness.clock import DEADLINE
from harness.idempotency.keyed import keys_command
from harness.idempotency.postgres import MISSING, Postgres
from harness.idempotency.postgres_store import SESSIONS
from harness.idempotency.redis_servers import Server
from harness.monitoring.exposition import scrape
from harness.protocols.http2_upstream import INTERNAL_ERROR, Http2Upstream
from harness.protocols.over_http2 import Http2Socket
from harness.protocols.pki import ROOT
from harness.sidecar import Sidecar, cluster, request_bytes, route, wait_until
from harness.upstream import ScriptedUpstream
from harness.wire import RawClient, Truncated

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.skipif(bool(MISSING), reason=MISSING)]
SECONDS = float(os.environ.get("OUTRIDER_EVERYTHING_SECONDS", 0))
GRACE = 60  # seconds from the timeout to attempt_end
GAUGES = ("upstream_in_flight", "upstream_pending", "http2_streams", "memory_budget_used_bytes")
MODES = {"reject": {"max_response": "4KiB", "max_request": "32KiB"},
         "content": {"mode": "content", "ttl": "1h"},
         "exactly-once": {"on_unknown": "exactly-once", "max_response": "4KiB"},
         "webhook": {"mode": "webhook", "key": ["json:/id"]}}
ROUTES = [*itertools.product(["log", "plain", "tls", "db"], ["reject", "webhook", "content"]),
          ("db", "exactly-once")]
OWNER, UNTRUSTED = "owner", "attacker"  # UNTRUSTED forges webhook deliveries
Operation = collections.namedtuple("Operation", "store mode key")


def session_cookie(store):
    return "local" if store == "log" else "shared"


class Node(Sidecar):
    """A sidecar that picks random timeouts and a random protocol each time it writes its configuration."""

    def __init__(self, world):
        super().__init__("", workers=2, drain={"timeout": "2s"})
        self.world = world
        stores = {"log": {"kind": "log", "path": str(self.directory / "keys")},
                  "plain": {"kind": "redis", "url": f"redis://{world.servers['plain'].address}"},
                  "tls": {"kind": "redis", "url": f"rediss://{world.servers['tls'].address}",
                          "ca": str(ROOT.ca)},
                  "db": {"kind": "postgres", "url": world.postgres.url()}}
        self.body = "".join(toml_table(f"[store.{name}]", keys) for name, keys in stores.items())

    def text(self):
        pick, text = self.world.rng.choice, super().text()
        for store, mode in ROUTES:
            keys = {**MODES[mode], "cookies": [session_cookie(store)]} if mode == "content" else MODES[mode]
            text += route(f"{store}-{mode}", match={"path_prefix": f"/{store}/{mode}"},
                          cluster=pick(["http1", "http2"]), timeout=pick(["500ms", "2s"]),
                          observe_duplicates=pick([True, False]),
                          idempotency={"store": store, "wait_timeout": pick(["200ms", "1s"]), **keys})
        for protocol, application in self.world.applications.items():
            text += cluster(protocol, application.port, protocol=protocol,
                            limits={"max_requests": pick([8, 1000, 1000])})
        return text

    def check_invariants(self):
        """Call this before each stop of the process, because a restart resets the counter."""
        assert scrape(self).sum("outrider_invariant_failures_total") == 0, self.log()


class World(contextlib.ExitStack):
    def build(self, rng):
        self.rng, self.stopping = rng, threading.Event()
        self.operations, self.outcomes, self.successes = [], [], 0
        self.booked = collections.defaultdict(list)  # key -> commit times, except on exactly-once routes
        self.confirmed = set()  # keys whose success a client has seen
        self.replayed = {}  # key -> time of the first replay
        self.postgres = self.enter_context(Postgres())
        self.postgres.sql("CREATE TABLE payments (key text); GRANT ALL ON payments TO app")
        durable = ("appendonly yes", "appendfsync always")
        self.servers = {"plain": self.enter_context(Server(*durable)), "db": self.postgres,
                        "tls": self.enter_context(Server(*durable, tls=ROOT.issue("127.0.0.1")))}
        self.applications = {"http1": self.enter_context(ScriptedUpstream(self.serve_http1)),
                             "http2": self.enter_context(Http2Upstream(self.serve_http2))}
        self.nodes = [self.enter_context(Node(self)) for _ in range(2)]

    # ---- the service ----

    def execute(self, body, field):
        """Returns a status and a body, or None to abort the exchange."""
        request, caller = json.loads(body), field("authorization")
        key, mode, rng = request["id"], request["mode"], random.Random(self.rng.random())
        if rng.random() < 0.1:
            clock.sleep(rng.choice([0.1, 0.45, 0.5, 0.7, 2.2]))
        if mode == "webhook" and caller == UNTRUSTED:
            return 400, b"forged"
        if rng.random() < 0.1:
            return rng.choice([None, (429, b"later")])
        if mode == "exactly-once":
            try:
                self.postgres.sql("INSERT INTO payments VALUES (%s); SELECT outrider.mark(%s)",
                                  key, field("outrider-claim"), user="app")
            except psycopg2.Error:
                return 500, b"failed"
        elif (mode, caller) != ("content", UNTRUSTED):
            self.booked[key].append(clock.now())
        if rng.random() < 0.1:
            clock.sleep(rng.choice([0.1, 0.5, 2.2]))
        if rng.random() < 0.05:
            return None
        return 201, f"{key} {caller}".encode().ljust(rng.choice([0, 0, 0, 8000]))

    def serve_http1(self, exchange):
        if exchange.request.method == b"OPTIONS":  # the probe after a 400
            return exchange.reply(405)
        reply = self.execute(exchange.read_body(), lambda name: exchange.request.one(name).decode())
        if not reply:
            exchange.connection.reset()
        elif self.rng.random() < 0.8:
            exchange.reply(*reply)
        else:
            status, body = reply
            exchange.send(b"HTTP/1.1 %d OK\r\nTransfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n"
                          % (status, len(body), body))
            clock.sleep(self.rng.choice([0, 0.1, 0.3]))
            exchange.send(b"0\r\n\r\n")

    def serve_http2(self, stream):
        if stream.fields[":method"] == "OPTIONS":
            return stream.reply(status=405)

        def serve():
            if reply := self.execute(stream.body, stream.fields.get):
                stream.reply(status=reply[0], body=reply[1])
            else:
                stream.reset(INTERNAL_ERROR)

        threading.Thread(target=serve, daemon=True).start()

    # ---- clients ----

    def send(self, rng, operation, caller, vanishes=False):
        """Returns the problem type if the response has one, or else its status. Returns None if there is no
        response."""
        store, mode, key = operation
        node = self.nodes[int(key) % 2] if store == "log" else rng.choice(self.nodes)
        padding = random.Random(key).choice([0] * 8 + [70_000])
        body = json.dumps({"mode": mode, "padding": " " * padding, "id": key}).encode()
        has_key = mode in ("reject", "exactly-once")
        fields = [("Authorization", caller)] + [("Idempotency-Key", key)] * has_key
        # Content-based deduplication forgets a user's request as soon as that user sends a different write.
        # The test checks deduplication only with the `log` store, so there each operation gets its own user.
        if (store, mode) == ("log", "content"):
            fields.append(("Cookie", f"local={caller}{key}"))
        else:
            fields.append(("Cookie", f"shared={caller}{int(key) % 50}"))
        data = request_bytes(f"/{store}/{mode}", "test", fields, "POST", body)
        with contextlib.suppress(ConnectionError, Truncated), RawClient(node.port, DEADLINE) as client:
            if rng.random() < 0.5:
                client.sock = client.wire.sock = Http2Socket(client.sock)
            if vanishes:
                client.send(rng.choice([data, data, data[:-3]]))
                return clock.sleep(rng.choice([0, 0.002, 0.02, 0.5]))
            return self.evaluate(operation, caller, client.request(data, b"POST"))

    def evaluate(self, operation, caller, response):
        _, mode, key = operation
        outcome = str(response.status)
        if b"urn:outrider:idempotency:" in response.body:
            outcome = json.loads(response.body)["type"].rpartition(":")[2]
        is_replay = any(name.lower() == b"idempotent-replayed" for name, _ in response.fields)
        self.outcomes.append(f"{mode} {outcome}" + " replayed" * is_replay)
        # A webhook delivery that the operator has resolved has no stored status, so it is replayed as 200.
        succeeded = response.status == 201 or (mode, response.status, is_replay) == ("webhook", 200, True)
        # With content-based deduplication, the same request from another user is not a duplicate.
        is_booked = (mode, caller) != ("content", UNTRUSTED)
        if succeeded:
            expected = "" if mode == "webhook" and is_replay else f"{key} {caller}"
            assert response.body.decode().strip() == expected, (operation, caller, response)
            self.successes += 1
            if is_replay and is_booked:
                self.replayed.setdefault(key, clock.now())
        else:
            own = {"exactly-once": [409, 500], "webhook": [400] * (caller == UNTRUSTED)}.get(mode, [409])
            assert response.status in (429, 502, 503, 504, *own) and not is_replay, (operation, response)
            assert (mode, outcome) != ("exactly-once", "unknown"), operation
        if is_booked and (succeeded or outcome == "done"):
            self.confirmed.add(key)
        return outcome

    def client(self, rng):
        while not self.stopping.wait(0.1):
            if not self.operations or rng.random() < 0.35:
                self.operations.append(Operation(*rng.choice(ROUTES), str(rng.getrandbits(64))))
            operation = rng.choice(self.operations[-rng.choice([1, 1, 10, 100, 100_000]):])
            self.send(rng, operation, UNTRUSTED if rng.random() < 0.15 else OWNER, rng.random() < 0.15)

    def operator(self, rng):
        """Resolves keys according to the service's records, and without waiting for attempt_end."""
        while not self.stopping.wait(0.5):
            node, store = rng.choice(self.nodes), rng.choice(["log", *self.servers])
            listing = keys_command(node, "list", "--json", "--store", store,
                                   *rng.choice([[]] + [["--state", "unknown"]] * 3))
            assert listing.returncode in (0, 1), listing
            self.outcomes.append(f"list {listing.returncode}")
            entries = json.loads(listing.stdout) if listing.returncode == 0 else []
            unknown = [entry for entry in entries if entry["state"] == "unknown"]
            assert not [entry for entry in unknown if entry["route"] == "db-exactly-once"]
            for verdict, is_booked in ("--executed", True), ("--not-executed", False):
                names = [entry[rng.choice(["id", "key"])] for entry in unknown
                         if (entry["key"] in self.booked) == is_booked]
                if names:
                    result = keys_command(node, "resolve", *rng.sample(names, min(8, len(names))), verdict,
                                          "--store", store)
                    assert result.returncode in (0, 1), result
                    self.outcomes += [f"resolved {verdict}"] * len(result.stdout.splitlines())

    # ---- store faults: each lasts for its `with` block ----

    @contextlib.contextmanager
    def cut(self, server):
        if server is self.postgres:
            server.sql(f"SELECT pg_terminate_backend(pid) {SESSIONS}")
        else:
            server.ask("CLIENT", "KILL", "TYPE", "normal")
        yield

    @contextlib.contextmanager
    def freeze(self, server):
        send = server.signal_all if server is self.postgres else server.signal
        send(signal.SIGSTOP)
        try:
            yield
        finally:
            send(signal.SIGCONT)

    @contextlib.contextmanager
    def restart(self, server):
        server.kill()
        yield
        server.start()

    # ---- events of a sidecar ----

    def reload(self, node):
        for _ in range(3):
            status, response = node.reload()
            assert status == 200 or "still waiting" in str(response), response

    def drain(self, node):
        node.check_invariants()
        node.signal(signal.SIGTERM)
        assert node.wait(DEADLINE) == 0, node.log()
        node.kill()
        node.start()

    def kill(self, node):
        node.check_invariants()
        node.kill()
        node.start()

    def pause(self, node):
        node.signal(signal.SIGSTOP)
        clock.sleep(self.rng.choice([0.3, 1.5]))
        node.signal(signal.SIGCONT)

    # ---- checks ----

    def goes_on(self, clients):
        def progress(enough=self.successes + 30):
            for client in filter(concurrent.futures.Future.done, clients):
                client.result()
            for node in self.nodes:
                assert node.alive(), node.log()
            return self.successes > enough
        wait_until(progress, DEADLINE, "progress", 0.05)

    def settle(self, operation):
        rng = random.Random(operation.key)
        wait_until(lambda: self.send(rng, operation, OWNER) in ("201", "done", "other-credentials"), DEADLINE,
                   f"a final response to {operation}", 0.3)

    def assert_guarantees_held(self, threads):
        exactly_once = [one for one in self.operations if one.mode == "exactly-once"]
        list(threads.map(self.settle, [one for one in exactly_once if one.key not in self.confirmed]))
        for node in self.nodes:
            # A sidecar's outcomes count in its memory budget for a minute.
            wait_until(lambda: not any(map(scrape(node).sum, (f"outrider_{name}" for name in GAUGES))),
                       60 + DEADLINE, "the calm of a sidecar", 0.1)
            node.check_invariants()
        print(len(self.operations), "keys;", dict(sorted(collections.Counter(self.outcomes).items())))
        payments = collections.Counter(key for key, in self.postgres.sql("SELECT key FROM payments"))
        assert payments == {one.key: 1 for one in exactly_once}
        assert self.confirmed <= {*self.booked, *payments}
        for one in self.operations:
            for earlier, later in itertools.pairwise(self.booked.get(one.key, [])):
                # A webhook delivery is executed again only if its success was not stored, and only after its
                # attempt_end. Content-based deduplication releases its key immediately after a failure.
                assert one.mode == "content" or (one.mode == "webhook" and later - earlier > GRACE / 2), one
                # No request may be executed after its response was replayed. The exception is content-based
                # deduplication, which forwards requests unprotected while its store is failing. In this test,
                # every store except `log` fails.
                may_pass = one.mode == "content" and one.store != "log"
                assert may_pass or later < self.replayed.get(one.key, float("inf")), one


def test_keys_under_faults(rng):
    with World() as world, concurrent.futures.ThreadPoolExecutor(13) as threads:
        world.build(rng)
        clients = [threads.submit(work, random.Random(rng.random()))
                   for work in [world.client] * 12 + [world.operator]]
        faults = list(itertools.product([world.cut, world.freeze, world.restart], world.servers))
        until = clock.now() + SECONDS
        try:
            for number, (fault, store) in enumerate(itertools.cycle(rng.sample(faults, len(faults)))):
                if number >= len(faults) and clock.now() > until:
                    break
                world.goes_on(clients)
                event = rng.choice([world.reload, world.drain, world.drain, world.kill, world.pause])
                print(time.strftime("%T"), event.__name__, "during", fault.__name__, "of", store)
                with fault(world.servers[store]):
                    clock.sleep(rng.choice([0, 0.3, 1.2]))
                    event(rng.choice(world.nodes))
        finally:
            world.stopping.set()
        for client in clients:
            client.result()
        world.assert_guarantees_held(threads)
