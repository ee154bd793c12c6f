"""Tests batching while the upstream servers and the sidecar stop and restart. Each of three batch formats is
tested on three routes: a safe route, an atomic route, and a route whose server may store only part of a
batch.

Clients send bad items, upload slowly, reuse their keys, and disconnect. OUTRIDER_SEED repeats the choices of
a run, and OUTRIDER_EVERYTHING_SECONDS makes it longer (`scripts/soak everything`).
"""
import collections
import concurrent.futures
import contextlib
import gzip
import itertools
import json
import os
import random
import re
import signal
import threading
import time

import pytest

from harness import clock, free_port, toml_table
from harness.clock import DEADLINE
from harness.monitoring.exposition import scrape
from harness.protocols.http2_upstream import INTERNAL_ERROR, Http2Upstream
from harness.sidecar import Sidecar, cluster, request_bytes, route, wait_until
from harness.traffic.pause import Pause
from harness.upstream import ScriptedUpstream
from harness.wire import RawClient, Truncated, chunked

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

SECONDS = float(os.environ.get("OUTRIDER_EVERYTHING_SECONDS", 0))
GAUGES = ("batch_waiting", "upstream_in_flight", "upstream_pending", "http2_streams",
          "memory_budget_used_bytes", "memory_budget_sockets")
FORMATS = {"lines": {"queries": ["db=a", "db=b"]}, "influx": {},
           "json-field": {"items": "/in", "results": "/out", "renumber": "index"}}
ROUTES = list(itertools.product(FORMATS, ["safe", "atomic", "partly"]))
Write = collections.namedtuple("Write", "format kind name caller database rows")
PADDING = [1] * 20 + [900]
NAME = re.compile(r"request-\d+")  # appears in each row, and so in anything that quotes a row


class Node(Sidecar):
    """A sidecar that picks random batch settings, timeouts and protocols each time it writes its
    configuration."""

    def __init__(self, world):
        super().__init__("", workers=2, drain={"timeout": "1s"})
        self.world = world
        self.body = toml_table("[store.keys]", {"kind": "log", "path": str(self.directory / "keys")})

    def text(self):
        pick, text = self.world.rng.choice, super().text()
        for name, kind in ROUTES:
            batch = {"format": name, **FORMATS[name], "atomic": kind == "atomic",
                     "max_items": pick([3, 8, 100, 100]), "max_bytes": pick(["1KiB", "1MiB", "1MiB"]),
                     "linger": pick(["0s", "0s", "30ms"]),
                     **pick([{}, {}, {"max_in_flight": 1}, {"max_in_flight": 2}]),
                     **pick([{}, {"path": f"/{name}/{kind}/bulk"}])}
            text += route(f"{name}-{kind}", match={"path": f"/{name}/{kind}"}, safe=kind == "safe",
                          cluster=pick(["http1", "http2"]), timeout=pick(["400ms", "2s"]), batch=batch,
                          idempotency={"store": "keys", "wait_timeout": "200ms"})
        for protocol, port in self.world.ports.items():
            text += cluster(protocol, port, protocol=protocol, limits={"max_requests": pick([10, 999, 999])})
        return text

    def check_invariants(self):
        """Call this before each stop of the process, because a restart resets the counter."""
        assert scrape(self).sum("outrider_invariant_failures_total") == 0, self.log()


class World(contextlib.ExitStack):
    def build(self, rng):
        self.rng, self.stopping, self.busy_route = rng, threading.Event(), ROUTES[0]
        self.stored, self.acknowledged, self.wrong_calls, self.outcomes = [], [], [], []
        self.shared = []  # the route of each call that carried several requests
        self.down_until = 0  # the sidecar may abort a request that began before this time
        self.gate = threading.Lock()  # held during a check, so that no client begins a write
        self.ports = {"http1": free_port(), "http2": free_port()}
        self.servers, self.idlers = (self.enter_context(contextlib.ExitStack()) for _ in range(2))
        self.restart_servers()
        self.node = self.enter_context(Node(self))

    def execute(self, target, body, caller):
        """Returns a status, a body and a cookie, or None to abort the exchange."""
        (name, kind), rng = re.split("[/?]", target)[1:3], random.Random(self.rng.random())
        body = gzip.decompress(body) if body.startswith(b"\x1f") else body
        request = json.loads(body) if name == "json-field" else {"in": body.decode().splitlines()}
        rows, database = request["in"], request.get("db") or target.rpartition("=")[2]
        names = set(NAME.findall(body.decode()))
        if len(names) > 1:
            self.shared.append((name, kind))
        if (any(f",by={caller},db={database}," not in row for row in rows)
                or (name == "influx" and len(names) > 1 and not all(row.count(" ") == 2 for row in rows))):
            self.wrong_calls.append((target, caller, body))
        rows = [re.sub(r" \d{19}$", "", row) for row in rows]  # removes the sidecar's timestamps
        clock.sleep(rng.choice([0.02, 0.08] * 25 + [0.4, 0.6]))
        cookie, bad = "of=" + ".".join(names), [row for row in rows if "v=bad" in row]
        if rng.random() < 0.04:
            return rng.choice([None, (503, f"no room for {names}".encode(), cookie)])
        if kind == "partly" or not bad:
            self.stored += [(kind, row) for row in rows if row not in bad]
        if rng.random() < 0.04:
            return rng.choice([None, (500, f"lost track of {names}".encode(), cookie)])
        if bad:
            return 400, f"cannot parse {bad[0]}".encode(), cookie
        if name != "json-field":
            return 204, b"", cookie
        results = rng.sample([{"index": index, "of": row} for index, row in enumerate(rows)], len(rows))
        # If "usage" had exactly one element per row, the sidecar would stop batching.
        return 200, json.dumps({"out": results, "usage": [*names, *rows]}).encode(), cookie

    def serve_http1(self, exchange):
        if exchange.request.method == b"OPTIONS":  # the probe after a 400
            return exchange.reply(405)
        target, caller = exchange.request.target.decode(), exchange.request.one("authorization").decode()
        if not (reply := self.execute(target, exchange.read_body(), caller)):
            return exchange.connection.reset()
        status, body, cookie = reply
        exchange.reply(status, body, [(b"Set-Cookie", cookie.encode())],
                       self.rng.choice(["length", "chunked"]) if body else "none")

    def serve_http2(self, stream):
        if stream.fields[":method"] == "OPTIONS":
            return stream.reply(status=405)
        if not (reply := self.execute(stream.path, stream.body, stream.fields["authorization"])):
            return stream.reset(INTERNAL_ERROR)
        status, body, cookie = reply
        # End a 204 with its headers. If a timeout came before a separate END_STREAM, an HTTP/2 client would
        # get a reset without headers, which send() cannot tell from a lost request.
        stream.head(status, [("set-cookie", cookie)], end=not body)
        if body:
            stream.data(body, end=True)

    def send(self, rng, write, is_keyed):
        is_json = write.format == "json-field"
        body = (json.dumps({"db": write.database, "in": write.rows}) if is_json
                else "\n".join(write.rows) + "\n" * (int(write.name[-1]) % 2)).encode()
        fields = [("Authorization", write.caller)] + [("Idempotency-Key", write.name)] * is_keyed
        fields += [("Outrider-Deadline-Ms", rng.choice([5, 30, 80, 300]))] * (rng.random() < 0.1)
        if int(write.name[-2]) < 2:
            body, fields = gzip.compress(body, mtime=0), [*fields, ("Content-Encoding", "gzip")]
        target = f"/{write.format}/{write.kind}" + f"?db={write.database}" * (not is_json)
        head = request_bytes(target, "test", [*fields, ("Transfer-Encoding", "chunked")], "POST")
        data = rng.choice([request_bytes(target, "test", fields, "POST", body), head + chunked(body, rng)])
        began, cut = clock.now(), rng.choice([len(data)] * 4 + [len(data) - 8])
        try:
            with RawClient(self.node.port, DEADLINE, http2=rng.random() < 0.5) as client:
                for piece in filter(None, (data[:cut], data[cut:])):
                    client.send(piece)
                    if rng.random() < 0.07:
                        clock.sleep(rng.choice([0, 0.005, 0.03, 0.1]))
                        return rng.choice([client.close, client.reset])()
                    clock.sleep(rng.choice([0.005, 0.05, 0.2]) * (piece != data))
                return client.response(b"POST")
        except (ConnectionError, Truncated) as error:
            if began > self.down_until and not hasattr(error, "response"):  # a timeout may truncate a body
                raise

    def evaluate(self, write, response):
        self.outcomes.append(f"{write.kind} {response.status}")
        assert set(NAME.findall(f"{response.fields} {response.body}")) <= {write.name}, (write, response)
        if response.status == 400:
            assert "v=bad" in str(write.rows) and write.name.encode() in response.body, (write, response)
        elif response.status >= 300:
            assert response.status in (409, 500, 502, 503, 504), (write, response)
        else:
            self.acknowledged += [(write.kind, row) for row in write.rows]
            if write.format == "json-field":
                results = sorted((one["index"], one["of"]) for one in json.loads(response.body)["out"])
                assert results == list(enumerate(write.rows)), (write, response)

    def client(self, rng):
        while not self.stopping.wait(rng.random() / 10):
            with self.gate:
                name = f"request-{rng.getrandbits(64)}"
            caller, database = rng.choice(["ann"] * 6 + ["bob", "eve"]), rng.choice("aaaaaab")
            rows = [f"m,of={name}.{number},by={caller},db={database},x={'x' * rng.choice(PADDING)} "
                    f"v={'bad' if rng.random() < 0.08 else 1}" + " 1" * (rng.random() < 0.95)
                    for number in range(rng.choice([1, 1, 2, 3]))]
            write = Write(*rng.choice([self.busy_route] * 50 + ROUTES), name, caller, database, rows)
            is_keyed = rng.random() < 0.4
            for _ in range(3 if is_keyed else 1):
                if response := self.send(rng, write, is_keyed):
                    self.evaluate(write, response)
                    if response.status <= 400 and rng.random() < 0.7:
                        break

    def restart_servers(self):
        self.servers.close()
        clock.sleep(self.rng.choice([0, 0.2]))
        self.servers.enter_context(ScriptedUpstream(self.serve_http1, self.ports["http1"]))
        self.servers.enter_context(Http2Upstream(
            lambda stream: threading.Timer(0, self.serve_http2, [stream]).start(), port=self.ports["http2"]))

    def pause(self):
        with Pause(self.node, "--cluster", self.rng.choice(list(self.ports)), "--timeout", "5s") as pause:
            if pause.command_started(DEADLINE):
                self.rng.choice([self.restart_servers, self.reload])()
                with contextlib.suppress(BrokenPipeError):
                    os.write(pause.child.stdin.fileno(), b"0\n")
            assert pause.exit_code() in (0, 1), pause.errors

    def reload(self):
        for _ in range(3):
            status, response = self.node.reload()
            assert status == 200 or "still waiting" in str(response), response
            clock.sleep(0.05)

    def crowd(self):
        """Opens 300 idle connections, because a listener uses its second worker only above 256
        connections."""
        self.idlers.close()
        for _ in range(300):
            self.idlers.enter_context(RawClient(self.node.port, DEADLINE))

    def drain(self, how=signal.SIGTERM):
        self.node.check_invariants()
        self.down_until = float("inf")
        self.idlers.close()
        self.node.signal(how)
        assert self.node.wait(DEADLINE) == (0 if how == signal.SIGTERM else -how), self.node.log()
        self.node.kill()
        self.node.start()
        self.down_until = clock.now()

    def kill(self):
        self.drain(signal.SIGKILL)

    def goes_on(self, clients):
        def progress(rows=len(self.acknowledged), calls=len(self.shared)):
            for client in filter(concurrent.futures.Future.done, clients):
                client.result()
            assert self.node.alive(), self.node.log()
            return len(self.acknowledged) > rows + 30 and self.shared[calls:].count(self.busy_route) > 3
        wait_until(progress, DEADLINE, f"progress, and calls of several on {self.busy_route}", 0.05)

    def assert_guarantees_held(self):
        self.idlers.close()
        with self.gate:
            wait_until(lambda: not any(map(scrape(self.node).sum, (f"outrider_{name}" for name in GAUGES))),
                       DEADLINE, "the calm of the sidecar", 0.1)
        self.node.check_invariants()
        assert not self.wrong_calls
        assert not set(self.acknowledged) - set(self.stored)
        times = collections.Counter(row for kind, row in self.stored if kind != "safe")
        assert not [row for row in times if times[row] > 1]


def test_batch_under_faults(rng):
    with World() as world, concurrent.futures.ThreadPoolExecutor(20) as threads:
        world.build(rng)
        script, until = random.Random(rng.random()), clock.now() + SECONDS
        events = script.sample([world.restart_servers, world.pause, world.reload, world.crowd, world.drain,
                                world.kill, world.assert_guarantees_held], 7)
        clients = [threads.submit(world.client, random.Random(rng.random())) for _ in range(20)]
        try:
            for number, world.busy_route in enumerate(itertools.cycle(ROUTES)):
                if number >= len(ROUTES) and clock.now() > until:
                    break
                event = events[number] if number < len(events) else script.choice(events)
                world.goes_on(clients)
                print(time.strftime("%T"), event.__name__, "during", *world.busy_route)
                event()
        finally:
            world.stopping.set()
        for client in clients:
            client.result()
        world.assert_guarantees_held()
        print(len(world.shared), "calls of several;", sorted(collections.Counter(world.outcomes).items()))
