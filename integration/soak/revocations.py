"""Counts duplicate, unknown and missing payments on an exactly-once route, while every component fails.

Clients send each payment through three sidecars until it is confirmed, and then once more. Meanwhile the
applications, the sidecars and PostgreSQL are killed and frozen in turn. The database's clock also jumps, so
that retries revoke the claims of handlers that still run. The exit code is 1 unless all three counts are 0.

    scripts/soak revocations [--payments 10000] [--pgbouncer] [--on-unknown exactly-once]
"""
import argparse
import collections
import contextlib
import http.client
import http.server
import json
import pathlib
import queue
import random
import signal
import sys
import threading
import time

import psycopg2

from harness import SEED, Process, accepts, free_port, toml_table
from harness.idempotency.postgres import PgBouncer, Postgres
from harness.sidecar import Sidecar, cluster, route

CLIENTS = 24
RATE_MAX = 100  # new payments a second
SECONDS_MIN = 25  # long enough for every kind of fault to occur
SETTLE_SECONDS = 150  # longer than an attempt can last
URN = "urn:outrider:idempotency:"


def serve_application(port, url):
    """Commits each request's body. Only the mark prevents it from committing a payment twice."""
    idle = queue.SimpleQueue()

    def dawdle():
        time.sleep(1.5 if random.random() < 0.01 else random.random() * 0.02)

    def book(connection, claim, payment):
        statements = [("INSERT INTO bookings VALUES (%s)", [payment])]
        if claim:
            statements.append(("SELECT outrider.mark(%s)", [claim]))
        with connection, connection.cursor() as cursor:
            for statement in statements:
                dawdle()
                cursor.execute(*statement)
            dawdle()
        dawdle()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self):
            payment = int(self.rfile.read(int(self.headers["Content-Length"])))
            try:
                try:
                    connection = idle.get_nowait()
                except queue.Empty:
                    connection = psycopg2.connect(url)
                book(connection, self.headers["Outrider-Claim"], payment)
                idle.put(connection)
                # A few handlers fail after their commit.
                status = 500 if random.random() < 0.01 else 201
            except psycopg2.Error as error:
                print("error", error.pgcode, flush=True)
                status = 500
            with contextlib.suppress(OSError):
                self.send_response(status)
                self.send_header("Content-Length", "0")
                self.end_headers()

        def log_message(self, *_):
            pass

    http.server.ThreadingHTTPServer.request_queue_size = 128
    http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler).serve_forever()


class Clients:
    """Sends each payment until two responses have confirmed it. `pending` holds the payments that still need
    a confirmation."""

    def __init__(self, sidecars, payments):
        self.sidecars = sidecars
        self.due = queue.PriorityQueue()
        self.lock = threading.Lock()
        self.pending = dict.fromkeys(range(payments), 2)
        self.unknown = set()
        self.responses = collections.Counter()
        self.seconds = max(SECONDS_MIN, payments / RATE_MAX)
        self.over = threading.Event()
        began = time.monotonic()
        for payment in range(payments):
            at = began + self.seconds * payment / payments
            self.due.put((at, payment))
            # A duplicate is sent while the first request is probably in flight.
            if payment % 4 == 0:
                self.due.put((at + 0.02, payment))
        self.threads = [threading.Thread(target=self.run, daemon=True) for _ in range(CLIENTS)]
        for thread in self.threads:
            thread.start()

    def send(self, payment):
        connection = http.client.HTTPConnection("127.0.0.1", random.choice(self.sidecars).port, timeout=1)
        try:
            fields = {"Host": "shop", "Idempotency-Key": f"p{payment}"}
            connection.request("POST", "/pay", str(payment), fields)
            response = connection.getresponse()
            body = response.read()
        except (OSError, http.client.HTTPException):
            return "no response"
        finally:
            connection.close()
        if response.status == 409:
            return json.loads(body)["type"].removeprefix(URN)
        return "replayed" if response.getheader("Idempotent-Replayed") and response.status == 201 \
            else str(response.status)

    def run(self):
        while not self.over.is_set():
            try:
                at, payment = self.due.get(timeout=0.1)
            except queue.Empty:
                continue
            if at > time.monotonic() + 0.1:
                self.due.put((at, payment))
                time.sleep(0.05)
                continue
            time.sleep(max(0, at - time.monotonic()))
            outcome = self.send(payment)
            with self.lock:
                self.responses[outcome] += 1
                if outcome == "unknown":
                    self.unknown.add(payment)
                    self.pending.pop(payment, None)
                if payment not in self.pending:
                    continue
                self.pending[payment] -= outcome in ("201", "replayed", "done")
                if self.pending[payment] == 0:
                    del self.pending[payment]
                else:
                    self.due.put((time.monotonic() + 0.2 + random.random(), payment))

    def stop(self):
        self.over.set()
        for thread in self.threads:
            thread.join()


def inject_faults(postgres, sidecars, applications, clients):
    """Causes every kind of fault in turn, until few payments are left. Returns how often each occurred."""
    def kill(process):
        process.kill()
        time.sleep(0.3)
        process.start()

    def freeze(process):
        send = postgres.signal_all if process is postgres else process.signal
        send(signal.SIGSTOP)
        time.sleep(random.uniform(0.5, 2.5))
        if process is not postgres:
            jump()
            time.sleep(0.5)
        send(signal.SIGCONT)

    def jump():
        counts["clock jumps"] += 1
        postgres.advance_clock(30 * counts["clock jumps"])

    counts = collections.Counter()
    faults = [(fault, processes) for fault in (kill, freeze)
              for processes in (applications, sidecars, [postgres])]
    few, end = len(clients.pending) / 10, time.monotonic() + 3 * clients.seconds
    while len(clients.pending) > few and time.monotonic() < end:
        for fault, processes in random.sample(faults, len(faults)):
            time.sleep(random.uniform(0.5, 2))
            fault(random.choice(processes))
            counts[f"{fault.__name__}s of {processes[0].name}"] += 1
    return counts


def measure(arguments):
    class Application(Process):
        name = "application"

        def __init__(self, url):
            super().__init__()
            self.port, self.url = free_port(), url

        def command(self):
            return ["env", f"PYTHONPATH={pathlib.Path(__file__).parents[1]}", sys.executable, "-B", __file__,
                    "--application", str(self.port), self.url]

        def ready(self):
            return accepts(self.port)

        def stop(self):
            self.kill()

    random.seed(SEED)
    with contextlib.ExitStack() as stack:
        postgres = stack.enter_context(Postgres(max_connections=300))
        postgres.sql("CREATE TABLE bookings (payment integer); GRANT INSERT ON bookings TO app")
        server = stack.enter_context(PgBouncer(postgres, 60)) if arguments.pgbouncer else postgres
        applications = [stack.enter_context(Application(server.url("app"))) for _ in range(3)]
        keys = {"store": "db", "on_unknown": arguments.on_unknown, "wait_timeout": "300ms"}
        sidecars = [stack.enter_context(Sidecar(
            route("payments", cluster="app", timeout="2s", idempotency=keys)
            + cluster("app", application.port)
            + toml_table("[store.db]", {"kind": "postgres", "url": server.url()})))
            for application in applications]
        clients = Clients(sidecars, arguments.payments)
        stack.callback(clients.stop)
        faults = inject_faults(postgres, sidecars, applications, clients)
        end = time.monotonic() + SETTLE_SECONDS
        while clients.pending and time.monotonic() < end:
            time.sleep(0.1)
        clients.stop()
        # Wait for handlers that are still running, because one of them could commit a payment a second time.
        time.sleep(5)
        bookings = dict(postgres.sql("SELECT payment, count(*) FROM bookings GROUP BY payment"))
        unknown = max(len(clients.unknown), postgres.sql("SELECT outrider.count_unknown()")[0][0])
        revoked = sum(application.log(None).count("error OR001") for application in applications)

    doubled = sum(count > 1 for count in bookings.values())
    missing = arguments.payments - len(bookings)
    for title, counts in (("faults", faults), ("responses", clients.responses)):
        print(f"{title}: " + ", ".join(f"{name}: {count}" for name, count in sorted(counts.items())))
    print(f"{revoked} late marks were refused; {len(clients.pending)} payments were never confirmed")
    print(f"{arguments.payments} payments: {doubled} executed twice, {unknown} unknown, {missing} missing")
    return int(bool(doubled or unknown or missing or clients.pending))


def main():
    parser = argparse.ArgumentParser(description=__doc__.split("\n", 1)[0])
    parser.add_argument("--payments", type=int, default=10000)
    parser.add_argument("--pgbouncer", action="store_true", help="connect through PgBouncer")
    parser.add_argument("--on-unknown", choices=("exactly-once", "reject", "reexecute"),
                        default="exactly-once", help="the other two show what the faults do without the mark")
    parser.add_argument("--application", nargs=2, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if arguments.application:
        return serve_application(int(arguments.application[0]), arguments.application[1])
    return measure(arguments)


if __name__ == "__main__":
    sys.exit(main())
