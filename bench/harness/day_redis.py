"""Redis's part of bench/day: the cost of a key with 1, 3 and 6 masters, a resharding, and a dead master.

Valkey is measured too if valkey-server is installed. Each setup gets all the keys, which take 2 KB each.
"""

import asyncio
import collections
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import uuid

from harness.day_postgres import order
from harness.keyed import KeyedPeer, Place, Redis, Variant, redis_problem
from harness.keyed_redis import cpu_per_key, send_floor
from harness.processes import free_port, run_seconds
from harness.report import table

CONNECTIONS = 64
FLOOR_KEYS = 20_000
RATIO_MAX = 5  # goal: Redis's CPU time per key, as a multiple of the floor
REQUEST_BYTES = 100
SLOTS, MOVED_SLOTS = 16384, 1024
# Makes a sixteenth of the entries expire within ten seconds.
EXPIRE_SOME = ("for i, name in ipairs(redis.call('KEYS', '*}[ko]:0*')) do "
               "redis.call('PEXPIRE', name, 1 + i % 10000) end return 1")


class Shop(asyncio.Protocol):
    """Responds with prepared orders, so that it keeps up with the sidecar. It counts how often each key from
    Setup.pay() is executed."""

    responses = itertools.cycle([
        b"HTTP/1.1 200 OK\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n" % len(body) + body
        for body in (order() for _ in range(256))])
    executed = collections.Counter()

    def connection_made(self, transport):
        self.transport, self.request = transport, b""

    def data_received(self, data):
        self.request += data
        head, _, body = self.request.partition(b"\r\n\r\n")
        if len(body) < REQUEST_BYTES:
            return
        if b"payer-" in head:
            self.executed[re.search(rb"payer-\S+", head)[0]] += 1
        self.request = b""
        self.transport.write(next(self.responses))


def start_shop():
    loop = asyncio.new_event_loop()
    server = loop.run_until_complete(loop.create_server(Shop, "127.0.0.1", 0))
    threading.Thread(target=loop.run_forever, daemon=True).start()
    return server.sockets[0].getsockname()[1]


def wait_for(what, holds):
    deadline = time.monotonic() + 60
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"bench/day: gave up waiting for {what}")
        time.sleep(0.1)


def memory_of(node):
    return int(re.search(r"used_memory:(\d+)", node.command("INFO memory"))[1])


class Setup(contextlib.ExitStack):
    """One sidecar with a single server or a cluster."""

    def start(self, options, shop, program, masters):
        self.options, self.program, self.nodes = options, program, []
        self.directory = self.enter_context(tempfile.TemporaryDirectory(prefix="outrider-bench-"))
        if masters == 1:
            self.add_server()
        else:
            for number in range(masters):
                self.add_master(range(SLOTS * number // masters, SLOTS * (number + 1) // masters))
            self.wait_for_cluster()
        place = Place(run=self.directory, stores=self.directory, build=options.build, backend=shop)
        store = f'url = "redis://127.0.0.1:{self.nodes[0].port}"\naccept_loss = true'
        self.peer = KeyedPeer(Variant("day", store), place, "24h")
        self.sidecar = self.peer.start(None) or sys.exit("bench/day: the sidecar does not start")
        self.callback(self.sidecar.stop)
        wait_for("the store", lambda: self.peer.store()["workers_connected"])

    def add_server(self, *options):
        node = Redis(None, tempfile.mkdtemp(dir=self.directory), self.program, options)
        self.callback(node.stop)
        self.nodes.append(node)
        return node

    def add_master(self, slots=()):
        bus = free_port(set())
        node = self.add_server("--cluster-enabled", "yes", "--cluster-port", str(bus),
                               "--cluster-require-full-coverage", "no")
        node.command(f"CLUSTER SET-CONFIG-EPOCH {len(self.nodes)}")
        if slots:
            node.command(f"CLUSTER ADDSLOTSRANGE {slots[0]} {slots[-1]}")
        for other in self.nodes[:-1]:
            other.command(f"CLUSTER MEET 127.0.0.1 {node.port} {bus}")
        return node

    def wait_for_cluster(self):
        wanted = {"cluster_state:ok", f"cluster_slots_ok:{SLOTS}", f"cluster_known_nodes:{len(self.nodes)}"}
        wait_for("the cluster", lambda: all(wanted <= set(node.command("CLUSTER INFO").split())
                                            and "handshake" not in node.command("CLUSTER NODES")
                                            for node in self.nodes))

    def fill(self):
        """Fills the store. Returns each master's CPU microseconds and bytes, divided by the total number of
        keys."""
        keys = self.options.keys
        seconds = {node: run_seconds([node.child.pid]) for node in self.nodes}
        memory = {node: memory_of(node) for node in self.nodes}
        result = json.loads(subprocess.check_output([
            os.path.join(self.options.build, "bench", "outrider-bench-load"), "--port", str(self.peer.port),
            "--connections", str(CONNECTIONS), "--body", str(REQUEST_BYTES), "--key", "unique",
            "--requests", str(keys)]))
        if result["errors"] or result["non_200"]:
            sys.exit(f"bench/day: some requests failed: {result}")
        return ([(run_seconds([node.child.pid]) - seconds[node]) * 1e6 / keys for node in self.nodes],
                [(memory_of(node) - memory[node]) / keys for node in self.nodes])

    def pay(self, goes_on):
        """Sends each new key twice, and returns for each request whether it failed."""
        failed = []
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.peer.port)) as client:
            while goes_on(len(failed)):
                for key in [f"payer-{uuid.uuid4()}"] * 2:
                    client.request("POST", "/", b"x" * REQUEST_BYTES, {"Idempotency-Key": key})
                    response = client.getresponse()
                    response.read()
                    failed.append(response.status != 200)
        return failed

    def reshard(self):
        for node in self.nodes:
            node.command(f'EVAL "{EXPIRE_SOME}" 0')
        new = self.add_master()
        self.wait_for_cluster()
        Shop.executed.clear()
        command = [self.program.replace("server", "cli"), "--cluster", "reshard", f"127.0.0.1:{new.port}",
                   "--cluster-from", "all", "--cluster-to", new.command("CLUSTER MYID"),
                   "--cluster-slots", str(MOVED_SLOTS), "--cluster-yes"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as moving, \
                concurrent.futures.ThreadPoolExecutor() as pool:
            failed = sum(pool.map(self.pay, [lambda _: moving.poll() is None] * 4), [])
        if moving.returncode:
            sys.exit("bench/day: the resharding failed")
        twice = sum(count > 1 for count in Shop.executed.values())
        return [f"a fourth master takes {MOVED_SLOTS} slots: failed requests; executed twice",
                f"{sum(failed)}; {twice} of {len(failed):,}", "0; 0"]

    def kill_master(self):
        entries = [int(node.command("DBSIZE")[1:]) for node in self.nodes]
        self.nodes[0].child.stop(sign=signal.SIGKILL)
        failed = self.pay(lambda sent: sent < 4000)
        return ["one master dies: failed requests", f"{sum(failed) / len(failed):.0%}",
                f"its share of the keys, {entries[0] / sum(entries):.0%}"]


def rows_of(setup, masters):
    cpu, memory = setup.fill()
    yield [f"{masters} masters: CPU us; bytes per key, highest of any master",
           f"{max(cpu):.1f}; {max(memory):,.0f}", "at most 2,000 bytes" if masters == 1 else "less"]
    if masters == 1:
        (node,) = setup.nodes
        floor = cpu_per_key(node, lambda: send_floor(node.port, FLOOR_KEYS, CONNECTIONS))
        yield ["CPU relative to a pipelined SET NX and SET", f"{cpu[0] / floor:.1f}", f"at most {RATIO_MAX}"]
    if masters == 3:
        yield ["memory share of the fullest of three masters", f"{max(memory) / sum(memory):.1%}",
               "at most 36%"]
        yield setup.reshard()
        yield setup.kill_master()


def run(options):
    if redis_problem():
        sys.exit(f"bench/day: {redis_problem()}")
    shop = start_shop()
    for program in filter(shutil.which, ("redis-server", "valkey-server")):
        rows = []
        for masters in 1, 3, 6:
            with Setup() as setup:
                setup.start(options, shop, program, masters)
                rows += rows_of(setup, masters)
        table(f"{program} with {options.keys:,} keys", ["", "measured", "goal"], rows)
