"""Checks idempotency from the clients' side while sidecars, the service and Redis fail.

Clients transfer money in the demo ledger through sidecars. They time out, retry, send concurrent duplicates
to several sidecars, and resend completed requests. Meanwhile the sidecars, the ledger and Redis get SIGKILL
and SIGSTOP. The ledger does not deduplicate, and journals each transfer that takes effect.
At the end, for each key:

  * Rule 1 of payments/audit.py holds: the transfer took effect at most once, and a success has its receipt.
  * All successful responses have the same status, service headers and body. At most one is not marked as a
    replay.

The only permitted statuses are 201, 409, 502, 503 and 504.

  python3 -m soak.clients_view [--seed N] [--transfers N] [--seconds S] [--store log|redis|memory]
                               [--sidecars N] [--break …]

A log or memory store belongs to one sidecar. A sidecar with a memory store is paused but never killed.
`--break` tests the checker, which must report violations. `--break unprotected` omits
[route.idempotency]. `--break forgetful` kills a sidecar that has a memory store, so that it loses its keys.
The seed reproduces the choices of the clients and of the fault injector, but not their interleaving.

OUTRIDER_BIN names the program. Exit code: 0 no violation, 1 violations, 2 usage.
"""
import argparse
import collections
import contextlib
import json
import pathlib
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time

from harness import accepts, clock, free_port
from harness.built import PROGRAM
from harness.idempotency import keyed
from harness.idempotency.keyed import StoreKind, own_fields, post_bytes
from harness.payments.audit import Fault, Payment, Try, booking_violations, describe
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.wire import ProtocolError, RawClient

ACCOUNTS = 1000
ATTEMPTS_MAX = 12
TIMEOUT = 5.0
REFUSALS = (409, 502, 503, 504)


class JournalledLedger:
    """`outrider ledger` with a journal. It restarts on the same port."""

    def __init__(self, directory):
        self.journal = pathlib.Path(directory) / "journal"
        self.port = free_port()
        self.child = None

    def start(self):
        command = [PROGRAM, "ledger", "--listen", f"127.0.0.1:{self.port}", "--quiet",
                   "--accounts", str(ACCOUNTS), "--initial",
                   "1000000000", "--latency", "3ms", "--journal", str(self.journal)]
        self.child = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *command], stdin=subprocess.DEVNULL,
                                      stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, process_group=0)
        wait_until(lambda: accepts(self.port), 20, "the ledger's start")
        return self

    def kill(self):
        if self.child and self.child.poll() is None:
            self.child.kill()
        if self.child:
            self.child.wait(10)

    def signal(self, number):
        self.child.send_signal(number)

    def effects(self):
        """Returns how often each reference took effect."""
        return collections.Counter(line.split(" ", 1)[0] for line in self.journal.read_text().splitlines())


class Transfer(Payment):
    """One key and its history."""

    def __init__(self, key, rng):
        super().__init__(key)
        source = rng.randrange(1, ACCOUNTS)
        self.body = json.dumps({"from": source, "to": source + 1, "amount": rng.randrange(1, 100),
                                "reference": key}).encode()
        self.lock = threading.Lock()
        self.successes = []
        self.unknown = False
        self.sent = 0

    def note(self, began, where, status, body):
        self.tries.append(Try(began, clock.now(), where, status, body))

    def took(self, response):
        with self.lock:
            self.successes.append(response)

    @property
    def settled(self):
        return bool(self.successes) or self.unknown

    def violations(self, effects):
        """Returns the violations as sentences."""
        out = booking_violations(self, [{"reference": self.key}] * effects)
        if len({(response.status, tuple(own_fields(response)), response.body)
                for response in self.successes}) > 1:
            out.append(f"has successful responses that differ: "
                       f"{sorted({response.body for response in self.successes})}")
        originals = [response for response in self.successes if not response.all("idempotent-replayed")]
        if len(originals) > 1:
            out.append(f"got {len(originals)} successes that are not marked as a replay")
        return out


class World:
    """The processes of a run."""

    def __init__(self, options):
        self.options = options
        self.stack = contextlib.ExitStack()
        self.directory = tempfile.mkdtemp(prefix="clients-view-")
        self.stack.callback(shutil.rmtree, self.directory, ignore_errors=True)

    def __enter__(self):
        try:
            self._start()
        except BaseException:
            self.stack.close()
            raise
        return self

    def _start(self):
        options = self.options
        self.ledger = JournalledLedger(self.directory)
        self.stack.callback(self.ledger.kill)
        self.ledger.start()
        self.store = self.stack.enter_context(StoreKind(options.store))
        if self.store.redis:
            self.store.keys["operation_timeout"] = "250ms"
        keys = ({"idempotency": {"store": "keys", "wait_timeout": "300ms"}} if options.broken != "unprotected"
                else {})
        # The sidecar retries only failed connects. The clients retry the rest.
        body = (route(cluster="app", timeout="1s",
                      retry={"on": ["connect"], "budget": {"ratio": 1.0, "min_per_second": 1000}}, **keys)
                + cluster("app", self.ledger.port) + (self.store.table() if keys else ""))
        self.sidecars = []
        for _ in range(options.sidecars):
            sidecar = Sidecar(body, workers=2, log={"access": "off", "level": "error"},
                              drain={"timeout": "2s"})
            self.stack.callback(shutil.rmtree, sidecar.directory, ignore_errors=True)
            self.stack.callback(sidecar.kill)
            sidecar.start()
            self.sidecars.append(sidecar)

    def __exit__(self, *_):
        self.stack.close()

    def victims(self):
        """Maps each name to (process, whether it may be killed)."""
        forgets = self.options.store == "memory" and self.options.broken != "forgetful"
        out = {f"sidecar {n}": (sidecar, not forgets) for n, sidecar in enumerate(self.sidecars)}
        out["ledger"] = (self.ledger, True)
        if self.store.redis:
            out["redis"] = (self.store.redis, True)
        return out


class Killer:
    """Injects one fault at a time: first each kind once, then at random."""

    def __init__(self, world, seed):
        self.world = world
        self.rng = random.Random(f"{seed}:killer")
        self.kills = 0
        self.pauses = 0
        self.done = []
        victims = world.victims()
        self.all = ([(name, "kill") for name, (_, may) in victims.items() if may]
                    + [(name, "pause") for name in victims])
        self.next = self.rng.sample(self.all, len(self.all))

    def run(self, clients):
        """Injects faults until the clients finish. Call it on the main thread, because a restarted child dies
        with the thread that started it."""
        # The first round of faults runs even if the clients finish early.
        while self.next or any(client.thread.is_alive() for client in clients):
            clock.sleep(self.rng.uniform(0.05, 0.4))  # pause between faults
            self._strike(*(self.next.pop() if self.next else self.rng.choice(self.all)))

    def _strike(self, name, what):
        process, _ = self.world.victims()[name]
        began = clock.now()
        if what == "kill":
            process.kill()
            clock.sleep(self.rng.uniform(0, 0.1))
            process.start()
            self.kills += 1
        else:
            process.signal(signal.SIGSTOP)
            clock.sleep(self.rng.uniform(0.02, 0.5))
            process.signal(signal.SIGCONT)
            self.pauses += 1
        self.done.append(Fault(f"{what} {name}", began, clock.now()))


class Client:
    """A thread that makes transfers in sequence, each until it settles or runs out of attempts."""

    def __init__(self, run, number):
        self.run = run
        self.rng = random.Random(f"{run.options.seed}:client {number}")
        self.number = number
        self.kept = {}
        self.thread = threading.Thread(target=self._run, daemon=True)
        self.error = None

    def _run(self):
        try:
            while (number := self.run.take()) is not None:
                transfer = Transfer(f"{self.run.name}-{self.number}-{number}", self.rng)
                self.run.transfers.append(transfer)
                self._settle(transfer)
                if self.rng.random() < 0.2 and self.run.transfers:  # resends an old transfer
                    old = self.rng.choice(self.run.transfers[:])
                    self.run.send(old, self._sidecar(), TIMEOUT)
        except BaseException as error:  # re-raised by the main thread
            self.error = error
        finally:
            for client in self.kept.values():
                client.close()

    def _sidecar(self):
        return self.rng.randrange(len(self.run.world.sidecars))

    def _settle(self, transfer):
        for _ in range(ATTEMPTS_MAX):
            how, = self.rng.choices(["duplicates at once", "short timeout", "plain"], weights=[1, 1, 2])
            if how == "duplicates at once":
                others = [threading.Thread(target=self.run.send, args=(transfer, self._sidecar(), TIMEOUT))
                          for _ in range(self.rng.randrange(1, 3))]
                for other in others:
                    other.start()
                self._send(transfer, TIMEOUT)
                for other in others:
                    other.join()
            elif how == "short timeout":
                self.run.send(transfer, self._sidecar(), self.rng.uniform(0.0005, 0.03),
                              leave=self.rng.choice(["reset", "close"]))
            else:
                self._send(transfer, TIMEOUT)
            if transfer.settled:
                return
            clock.sleep(self.rng.uniform(0, 0.05))  # backoff

    def _send(self, transfer, timeout):
        """Sends the transfer, on a persistent connection if one exists."""
        number = self._sidecar()
        client = self.kept.pop(number, None)
        client = self.run.send(transfer, number, timeout, client)
        if client:
            self.kept[number] = client


def reaches_redis(sidecar):
    """Returns whether all workers are connected to Redis."""
    response = sidecar.admin("/idempotency")
    stores = json.loads(response.body)["stores"] if response.status == 200 else []
    return bool(stores) and all(store["ok"] and store["workers_connected"] == store["workers"]
                                for store in stores)


class Run:
    def __init__(self, world, options):
        self.world = world
        self.options = options
        self.name = f"t{options.seed}"
        self.transfers = []
        self.numbers = iter(range(options.transfers))
        self.deadline = clock.now() + options.seconds if options.seconds else None
        self.lock = threading.Lock()
        self.responses = collections.Counter()
        self.unexpected = []

    def take(self):
        with self.lock:
            if self.deadline and clock.now() > self.deadline:
                return None
            return next(self.numbers, None)

    def send(self, transfer, number, timeout, client=None, leave="close"):
        """Sends one request and records the outcome. Returns the connection if it is reusable."""
        began = clock.now()
        sidecar = self.world.sidecars[number]
        with transfer.lock:
            transfer.sent += 1
        try:
            if client is None:
                client = RawClient(sidecar.port, timeout)
            client.wire.timeout = timeout
            client.send(post_bytes(transfer.key, "/transfers", transfer.body,
                                   fields=[("Content-Type", "application/json")]))
            response = client.response(b"POST")
        except (OSError, ProtocolError) as error:
            transfer.note(began, f"sidecar {number}", 0, repr(error).encode())
            if client:
                client.reset() if leave == "reset" else client.close()
            with self.lock:
                self.responses["none"] += 1
            return None
        self._check_response(transfer, response)
        transfer.note(began, f"sidecar {number}", response.status, response.body)
        if response.closes:
            client.close()
            return None
        return client

    def _check_response(self, transfer, response):
        with self.lock:
            self.responses[response.status] += 1
            if response.all("idempotent-replayed"):
                self.responses["replayed"] += 1
        if response.status == 201:
            transfer.took(response)
        elif response.status == 409 and b"idempotency:unknown" in response.body:
            transfer.unknown = True
            with self.lock:
                self.responses["unknown"] += 1
        elif response.status not in REFUSALS:
            self.unexpected.append((transfer, f"got status {response.status} {response.body[:300]!r}"))

    def calm(self):
        """Waits until every sidecar serves again."""
        last = []

        def serves(number):
            probe = Transfer(f"{self.name}-probe-{number}-{time.monotonic_ns()}", random.Random(0))
            client = self.send(probe, number, TIMEOUT)
            if client:
                client.close()
            last[:] = probe.tries
            return bool(probe.successes)

        for number, sidecar in enumerate(self.world.sidecars):
            try:
                # Each worker has its own connection to Redis, and backs off between attempts to reconnect. A
                # successful request proves only that one worker is connected, so first wait until all of them
                # are.
                if self.world.store.redis:
                    wait_until(lambda one=sidecar: reaches_redis(one), 30)
                wait_until(lambda n=number: serves(n), 30)
            except AssertionError:
                raise AssertionError(f"sidecar {number} does not serve when all is calm: {last}; its log: "
                                     f"{self.world.sidecars[number].log()}") from None

    def ask_again(self):
        """Resends each key to a random sidecar. A transfer that has succeeded must get a replay. A transfer
        that has no result yet may get its result now."""
        shared = iter(list(self.transfers))
        lock = threading.Lock()

        def work():
            rng = random.Random(f"{self.options.seed}:again")
            kept = {}
            while True:
                with lock:
                    transfer = next(shared, None)
                if transfer is None:
                    break
                number = rng.randrange(len(self.world.sidecars))
                observed = len(transfer.successes)
                client = self.send(transfer, number, TIMEOUT, kept.pop(number, None))
                # The faults are over, but a persistent connection may have been closed. Also, a sidecar may
                # notice only now that its Redis connection is broken. So retry for a while.
                until = clock.now() + TIMEOUT
                while (client is None or transfer.tries[-1].status == 503) and clock.now() < until:
                    if client:
                        client.close()
                    client = self.send(transfer, number, TIMEOUT)
                if client:
                    kept[number] = client
                if observed and len(transfer.successes) == observed and not self.options.broken:
                    self.unexpected.append((transfer, "got a success, but a later retry did not"))
            for client in kept.values():
                client.close()

        threads = [threading.Thread(target=work) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()


def check(options):
    """Runs the test. Returns a summary, and the violations with the history of their keys."""
    with World(options) as world:
        run = Run(world, options)
        began = clock.now()
        killer = Killer(world, options.seed)
        clients = [Client(run, number) for number in range(options.clients)]
        for client in clients:
            client.thread.start()
        killer.run(clients)
        for client in clients:
            client.thread.join()
            if client.error:
                raise client.error
        run.calm()
        run.ask_again()
        # Draining completes the requests of clients that have left.
        for sidecar in world.sidecars:
            sidecar.signal(signal.SIGTERM)
        for sidecar in world.sidecars:
            sidecar.wait()
        # The ledger has one event loop and responds after 3 ms, so this request completes after all earlier
        # ones.
        with RawClient(world.ledger.port) as client:
            client.request(b"GET /accounts/1 HTTP/1.1\r\nHost: ledger\r\nConnection: close\r\n\r\n")
        effects = world.ledger.effects()
        found = {}
        for transfer, sentence in run.unexpected + [(one, sentence) for one in run.transfers
                                                    for sentence in one.violations(effects[one.key])]:
            found.setdefault(transfer, []).append(sentence)
        return {
            "store": options.store,
            "sidecars": options.sidecars, "seed": options.seed, "seconds": round(clock.now() - began, 1),
            "transfers": len(run.transfers), "succeeded": sum(bool(t.successes) for t in run.transfers),
            "unknown": sum(t.unknown and not t.successes for t in run.transfers),
            "open": sum(not t.settled for t in run.transfers), "requests": sum(t.sent for t in run.transfers),
            "duplicates": sum(max(0, t.sent - 1) for t in run.transfers),
            "replays": run.responses["replayed"],
            "conflicts": run.responses[409] - run.responses["unknown"], "no response": run.responses["none"],
            "refused": sum(run.responses[code] for code in (502, 503, 504)), "effects": sum(effects.values()),
            "kills": killer.kills, "pauses": killer.pauses, "violations": len(found),  # counts keys
        }, [describe(transfer, sentences, killer.done) for transfer, sentences in found.items()]


def parse(arguments):
    parser = argparse.ArgumentParser(description="Checks from the clients' side that no key takes effect "
                                     "twice while everything is killed.")
    parser.add_argument("--seed", type=int, default=None, help="default: a random one, which is printed")
    parser.add_argument("--transfers", type=int, default=None,
                        help="how many keys (default 3000, without a bound when --seconds is given)")
    parser.add_argument("--seconds", type=float, default=None, help="no new keys after this time")
    parser.add_argument("--store", choices=["log", "redis", "memory"], default="log")
    parser.add_argument("--sidecars", type=int, default=None,
                        help="that share Redis (default 3); always 1 for the others")
    parser.add_argument("--clients", type=int, default=12)
    parser.add_argument("--break", dest="broken", choices=["unprotected", "forgetful"], default=None,
                        help="this must be found out")
    options = parser.parse_args(arguments)
    if options.broken == "forgetful":
        options.store = "memory"
    if options.seed is None:
        options.seed = random.SystemRandom().randrange(1 << 32)
    if options.transfers is None:
        options.transfers = 3000 if options.seconds is None else 1 << 40
    if options.store != "redis":
        if options.sidecars not in (None, 1):
            parser.error(f"a store of kind {options.store} belongs to one sidecar")
        options.sidecars = 1
    options.sidecars = options.sidecars or 3
    if options.store == "redis" and keyed.REDIS is None:
        parser.error("no redis-server on this machine")
    return options


def main(arguments):
    options = parse(arguments)
    print(f"seed {options.seed}", flush=True)
    summary, violations = check(options)
    print("\n".join(f"{name:>12} {value}" for name, value in summary.items()))
    for violation in violations[:5]:
        print(violation)
    if len(violations) > 5:
        print(f"… and {len(violations) - 5} more")
    if violations:
        print(f"VIOLATED; again with --seed {options.seed}")
    return 1 if violations else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
