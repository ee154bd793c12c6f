"""Redis and Valkey as managed services run them: with TLS, replicas, Sentinels, or as a cluster."""
import binascii
import collections
import contextlib
import hashlib
import itertools
import os
import shutil
import socket
import threading

from harness import Process, clock, free_port, toml_table
from harness.clock import DEADLINE
from harness.sidecar import Sidecar, app, cluster, route, wait_until

# On Debian versions without a Valkey package, scripts/setup installs it into the last of these directories.
PATH = os.environ.get("PATH", "") + ":/usr/bin:/usr/local/lib/outrider-tests/valkey/bin"
SLOTS = 16384


def installed(program):
    return shutil.which(program, path=PATH)


def tag_of(key):
    """Returns the hash tag of a client's key, as filters/idempotency/stores/redis/entries.h specifies it."""
    return hashlib.sha256(key.encode()).hexdigest()[:3]


def slot_of(tag):
    return binascii.crc_hqx(tag.encode(), 0) % SLOTS


class Refused(Exception):
    """An error reply."""


def read_reply(stream):
    line = stream.readline().decode("latin1").rstrip("\r\n")
    if not line:
        raise ConnectionError("the server closed the connection")
    kind, rest = line[0], line[1:]
    if kind == "-":
        raise Refused(rest)
    if kind in "*$" and rest == "-1":
        return None
    if kind == "*":
        return [read_reply(stream) for _ in range(int(rest))]
    if kind == "$":
        return stream.read(int(rest) + 2)[:-2].decode("latin1")
    return int(rest) if kind == ":" else rest


class Server(Process):
    """One server or Sentinel with these lines of configuration. If `tls` is set to a certificate
    from pki.py, it accepts only TLS. A server has an append-only file, unless `lines` turn that off."""

    def __init__(self, *lines, program="redis-server", sentinel=False, password=None, tls=None):
        self.name = program
        super().__init__()
        self.port, self.sentinel, self.password, self.tls = free_port(), sentinel, password, tls
        own = ["bind 127.0.0.1", f"port {0 if tls else self.port}"]
        if not sentinel:
            own += ['save ""', "appendonly yes", "appendfsync no", "repl-diskless-sync-delay 0"]
        if password:
            own += [f"requirepass {password}"]
        if tls:
            own += [f"tls-port {self.port}", f"tls-cert-file {tls.certificate}", f"tls-key-file {tls.key}",
                    f"tls-ca-cert-file {tls.ca}", "tls-auth-clients no", "tls-replication yes",
                    "tls-cluster yes"]
        self.config = self.directory / "server.conf"
        self.config.write_text("\n".join([*own, *lines, ""]))

    @property
    def address(self):
        return f"127.0.0.1:{self.port}"

    def command(self):
        return [installed(self.name), str(self.config), *["--sentinel"] * self.sentinel]

    def ready(self):
        try:
            return self.ask("PING") == "PONG"
        except (OSError, Refused):
            return False

    def stop(self):
        self.kill()  # it may be frozen or dead
        shutil.rmtree(self.directory, ignore_errors=True)

    def ask(self, *words):
        """Sends one command on a new connection and returns the reply."""
        with contextlib.ExitStack() as stack:
            sock = stack.enter_context(socket.create_connection(("127.0.0.1", self.port), DEADLINE))
            if self.tls:
                # imported late, because the benchmarks need no certificates
                from harness.protocols.pki import client_context
                sock = stack.enter_context(client_context().wrap_socket(sock))
            stream = stack.enter_context(sock.makefile("rb"))
            for command in [("AUTH", self.password)] * bool(self.password) + [words]:
                text = f"*{len(command)}\r\n" + "".join(f"${len(str(w))}\r\n{w}\r\n" for w in command)
                sock.sendall(text.encode("latin1"))
                reply = read_reply(stream)
            return reply

    def info(self, section="default"):
        return dict(line.split(":", 1) for line in self.ask("INFO", section).splitlines() if ":" in line)

    def calls(self, command):
        """Returns how often the server has executed a command."""
        stats = self.info("commandstats").get(f"cmdstat_{command}", "calls=0")
        return int(stats.split(",")[0].removeprefix("calls="))

    def wait_for_replicas(self, count):
        """Waits until `count` replicas are online and have acknowledged the master's stream."""
        def online():
            return sum("state=online" in value and "offset=0," not in value
                       for value in self.info("replication").values())

        wait_until(lambda: self.ask("PUBLISH", "tick", "") is not None and online() >= count, 60,
                   f"{count} replicas", 0.05)


class Cluster(contextlib.ExitStack):
    """A Redis Cluster whose `masters` share the slots evenly. Each of these masters has `replicas` replicas.
    `empty` is the number of additional masters that own no slot.

    The attribute `slot` is the slot of the hash tag `tag`. The attributes `owner` and `replicas` are the
    master and the replicas that serve that slot.
    """

    def __init__(self, masters, replicas=0, tag="keys", lines=(), empty=0, **options):
        super().__init__()
        self.bus_ports = [free_port() for _ in range(masters * (1 + replicas) + empty)]
        self.nodes = [Server("cluster-enabled yes", f"cluster-port {port}", *lines, **options)
                      for port in self.bus_ports]
        self.masters, self.tag = self.nodes[:masters], tag
        self.empty = self.nodes[masters:masters + empty]

    def __enter__(self):
        with contextlib.ExitStack() as started:
            for node in self.nodes:
                started.enter_context(node)
                node.id = node.ask("CLUSTER", "MYID")
            self._form()
            self.push(started.pop_all())
        return self

    def _form(self):
        self.slot = self.nodes[0].ask("CLUSTER", "KEYSLOT", self.tag)
        for number, node in enumerate(self.masters):
            first, end = (SLOTS * n // len(self.masters) for n in (number, number + 1))
            node.ask("CLUSTER", "ADDSLOTSRANGE", first, end - 1)
            node.ask("CLUSTER", "SET-CONFIG-EPOCH", number + 1)
            if first <= self.slot < end:
                self.owner = node
        for (node, _), (other, bus) in itertools.combinations(zip(self.nodes, self.bus_ports), 2):
            node.ask("CLUSTER", "MEET", "127.0.0.1", other.port, bus)
        wait_until(lambda: all("cluster_state:ok" in node.ask("CLUSTER", "INFO") for node in self.nodes), 60,
                   "the cluster", 0.1)
        self.others = [node for node in self.masters if node is not self.owner]
        wait_until(lambda: all(other.id in node.ask("CLUSTER", "NODES")
                               for node in self.nodes for other in self.empty), 60, "the empty masters", 0.1)
        replicas = self.nodes[len(self.masters) + len(self.empty):]
        for node, master in zip(replicas, itertools.cycle(self.masters)):
            node.ask("CLUSTER", "REPLICATE", master.id)
        self.replicas = replicas[self.masters.index(self.owner)::len(self.masters)]
        for master in self.masters:
            master.wait_for_replicas(len(self.replicas))
        wait_until(lambda: all(node.ask("CLUSTER", "NODES").count(" slave ") +
                               node.ask("CLUSTER", "NODES").count(",slave ") == len(replicas)
                               for node in self.nodes), 60, "the replicas' roles", 0.1)

    def first_owner(self, tag):
        """Returns the master that had the tag's slot before any migration."""
        return self.masters[((slot_of(tag) + 1) * len(self.masters) - 1) // SLOTS]

    def begin_migration(self, target):
        target.ask("CLUSTER", "SETSLOT", self.slot, "IMPORTING", self.owner.id)
        self.owner.ask("CLUSTER", "SETSLOT", self.slot, "MIGRATING", target.id)

    def keys(self):
        return self.owner.ask("CLUSTER", "GETKEYSINSLOT", self.slot, 1_000_000)

    def migrate(self, target, keys):
        if keys:
            self.owner.ask("MIGRATE", "127.0.0.1", target.port, "", 0, 20000, "KEYS", *keys)

    def end_migration(self, target):
        self.migrate(target, self.keys())
        for node in target, self.owner:
            node.ask("CLUSTER", "SETSLOT", self.slot, "NODE", target.id)
        self.owner = target
        self.others = [node for node in self.masters if node is not target]


# ---- payments ----------------------------------------------------------------------------------------------


def sidecar_for(upstream, stores, **options):
    """Returns a sidecar with a route /NAME for each Redis store NAME."""
    body = cluster("app", upstream.port)
    for name, keys in stores.items():
        body += route(name, match={"path_prefix": f"/{name}"}, cluster="app", idempotency={"store": name})
        body += toml_table(f"[store.{name}]",
                           {"kind": "redis", "operation_timeout": "5s", "connect_timeout": "5s", **keys})
    return Sidecar(body, **options)


def post_to_store(sidecar, key, store="keys", fields=()):
    return sidecar.get(f"/{store}", method="POST", body=key.encode(),
                       fields=[("Idempotency-Key", key), *fields])


def bookings(upstream):
    """Counts the executions of each key."""
    return collections.Counter(head.one("idempotency-key").decode() for head in list(upstream.heads))


class Payers(contextlib.ExitStack):
    """Sends new payments through three sidecars until settle()."""

    def __init__(self, store, clients=6, pause=0.05, tags=None):
        """If `tags` is set, every key has one of these hash tags."""
        super().__init__()
        self.store, self.pause, self.tags = store, pause, tags
        self.first = {}  # key -> status of the first response
        self.times = []  # when each successful payment happened
        self.ending = threading.Event()
        self.threads = [threading.Thread(target=self._pay, args=(number,), daemon=True)
                        for number in range(clients)]

    def __enter__(self):
        self.upstream = self.enter_context(app())
        self.sidecars = [self.enter_context(sidecar_for(self.upstream, {"keys": self.store}))
                         for _ in range(3)]
        self.callback(self._stop)
        for thread in self.threads:
            thread.start()
        return self

    def _pay(self, client):
        for number in itertools.count():
            key = f"{client}-{number}"
            if self.tags and tag_of(key) not in self.tags:
                continue
            if self.ending.wait(self.pause):
                return
            self.first[key] = post_to_store(self.sidecars[number % 3], key).status
            if self.first[key] == 200:
                self.times.append(clock.now())

    def _stop(self):
        self.ending.set()
        for thread in self.threads:
            if thread.is_alive():
                thread.join()

    def wait_for_payments(self, more=100):
        wanted = len(self.times) + more
        wait_until(lambda: len(self.times) >= wanted, 120, f"{more} more payments")

    def settle(self):
        """Retries every payment until its response is final, and returns the statistics."""
        self._stop()
        last = {}
        for key in self.first:
            def final():
                response = post_to_store(self.sidecars[0], key)
                last[key] = response.status
                return response.status != 503 and b":in-flight" not in response.body

            wait_until(final, 120, f"a final response for {key}")
        booked, times = bookings(self.upstream), sorted(self.times)
        return {"payments": len(self.first),
                "refused at first": sum(status != 200 for status in self.first.values()),
                "doubled": sum(count > 1 for count in booked.values()),
                "missing": sum(key not in booked for key in self.first),
                "without response": sum(status != 200 for status in last.values()),
                "longest outage, s": round(max(b - a for a, b in zip(times, times[1:])), 2)}


# ---- fail-overs --------------------------------------------------------------------------------------------

REPLICAS = 2


def accepted(server, *words):
    try:
        return server.ask(*words) == "OK"
    except (OSError, Refused):
        return False


def is_master(server):
    return server.info("replication")["role"] == "master"


@contextlib.contextmanager
def with_sentinels(program="redis-server", down_after_seconds=30):
    """Yields a store's URL, a master followed by its replicas, and their three Sentinels."""
    with contextlib.ExitStack() as stack:
        master = stack.enter_context(Server(program=program))
        servers = [master] + [stack.enter_context(Server(f"replicaof 127.0.0.1 {master.port}",
                                                         program=program)) for _ in range(REPLICAS)]
        master.wait_for_replicas(REPLICAS)
        lines = (f"sentinel monitor m 127.0.0.1 {master.port} 2", "sentinel failover-timeout m 20000",
                 f"sentinel down-after-milliseconds m {down_after_seconds}000")
        sentinels = [stack.enter_context(Server(*lines, program=program, sentinel=True)) for _ in range(3)]
        wait_until(lambda: all(f"slaves={REPLICAS},sentinels=3" in one.ask("INFO", "sentinel")
                               for one in sentinels), 60, "the Sentinels", 0.1)
        yield "redis-sentinel://" + ",".join(one.address for one in sentinels) + "/m", servers, sentinels


def sentinel_failovers(rounds, wait_replicas=REPLICAS, program="redis-server", kill=False):
    """Runs SENTINEL FAILOVER among healthy servers while clients send payments, and returns the statistics.
    With `kill`, one replica is cut off, and then the master is killed and stays down."""
    with contextlib.ExitStack() as stack:
        url, servers, sentinels = stack.enter_context(with_sentinels(program, 3 if kill else 30))
        master = servers[0]
        payers = stack.enter_context(Payers({"url": url, "wait_replicas": wait_replicas,
                                             "operation_timeout": "1s"}))
        for _ in range(rounds):
            payers.wait_for_payments()
            if kill:
                master.ask("ACL", "SETUSER", "default", "-psync", "-sync")
                first_replica = master.ask("CLIENT", "LIST", "TYPE", "replica").split()[0]
                master.ask("CLIENT", "KILL", "ID", first_replica.removeprefix("id="))
                payers.wait_for_payments()
                master.kill()
                break
            wait_until(lambda: accepted(sentinels[0], "SENTINEL", "FAILOVER", "m"), 60, "a fail-over", 0.1)
            wait_until(lambda: not is_master(master), 120, "the old master's demotion", 0.1)
            (master,) = filter(is_master, servers)
            master.wait_for_replicas(REPLICAS)
        payers.wait_for_payments()
        return payers.settle()


def cluster_failovers(rounds, wait_replicas=REPLICAS, program="redis-server", kill=False):
    """Runs CLUSTER FAILOVER in one shard while clients send payments, and returns the statistics. With
    `kill`, the master dies instead, and comes back as a replica. The url names only the first master."""
    with Cluster(3, REPLICAS, lines=["cluster-node-timeout 3000"], program=program) as nodes, \
            Payers({"url": f"redis://{nodes.owner.address}", "wait_replicas": wait_replicas,
                    "operation_timeout": "1s"}) as payers:
        master, shard = nodes.owner, [nodes.owner, *nodes.replicas]
        for _ in range(rounds):
            payers.wait_for_payments()
            replicas = [node for node in shard if node is not master]
            if kill:
                master.kill()
            # The masters refuse to vote again too soon after their last vote, so CLUSTER FAILOVER is
            # repeated.
            for tick in itertools.count():
                if any(map(is_master, replicas)):
                    break
                assert tick < 600, "no replica became the master"
                if not kill and tick % 70 == 0:
                    accepted(replicas[0], "CLUSTER", "FAILOVER")
                clock.sleep(0.1)
            if kill:
                if wait_replicas < REPLICAS:
                    claims = sum(node.calls("evalsha") for node in replicas)
                    wait_until(lambda: sum(node.calls("evalsha") for node in replicas) > claims + 100, 120,
                               "payments at the new master", 0.1)
                master.start()
            master = next(filter(is_master, replicas))
            master.wait_for_replicas(REPLICAS)
        payers.wait_for_payments()
        return payers.settle()
