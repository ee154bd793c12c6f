"""PostgreSQL's part of bench/day: the WAL of a key, and an hour's pg_dump.

SQL fills the table with copies of real rows, which expire evenly over a day. The schema's clock then skips
ahead, while one sidecar takes new keys and deletes the expired ones. The WAL of a key depends on the ratio of
the TTL to the time between checkpoints, and hardly on the number of keys.
"""

import contextlib
import http.server
import json
import os
import random
import secrets
import subprocess
import sys
import tempfile
import threading
import time
import urllib.request
import uuid

from harness.keyed import KeyedPeer, Place, Variant
from harness.keyed_postgres import BIN, Server
from harness.report import table

DAY, HOUR, CHECKPOINT = 86400, 3600, 300  # seconds
CHECKPOINTS_PER_VACUUM = 3  # by then, 2% of the rows are dead
SAMPLES = 500
ADD_KEYS = """
    INSERT INTO outrider.keys (token, claimed, lease_end, attempt_end, expires, key_window, status, state,
                               id, fingerprint, operation, route, client_key, request_id, headers, body)
    SELECT token, claimed, lease_end, attempt_end, (TABLE began) + n * interval '{gap} s', key_window, status,
           '{state}', sha256(int8send(n)), fingerprint, sha256(int8send(-n)), route,
           md5(n::text)::uuid::text::bytea, request_id, headers, {body}
    FROM generate_series({first}, {last}) n, (TABLE sample LIMIT 1) one;"""


def order():
    """Returns about 1.7 KB of JSON with new ids."""
    items = [{"id": str(uuid.uuid4()), "sku": secrets.token_hex(4), "description": secrets.token_urlsafe(24),
              "quantity": 1, "unit_amount": random.randrange(9999), "tax_rate": 0.21, "discounts": []}
             for _ in range(8)]
    return json.dumps({"id": secrets.token_urlsafe(18), "status": "confirmed", "items": items,
                       "receipt_url": "https://shop.example/receipts/" + secrets.token_urlsafe(24)}).encode()


class Shop(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = 1 << 16

    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        body = order()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", len(body))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def seconds_of(work):
    began = time.monotonic()
    work()
    return time.monotonic() - began


class Day:
    """Each measuring method yields table rows of (description, result, goal)."""

    def __init__(self, options, server, peer):
        self.keys, self.build = options.keys, options.build
        self.server, self.sql, self.peer = server, server.sql, peer
        self.passed = 0  # seconds

    def outrider(self, *words):
        return subprocess.check_output([os.path.join(self.build, "cli", "outrider"), *words], text=True)

    @contextlib.contextmanager
    def sidecar(self):
        child = self.peer.start(None) or sys.exit("bench/day: the sidecar does not start")
        try:
            yield
        finally:
            child.stop()

    def send(self, keys):
        result = json.loads(subprocess.check_output([
            os.path.join(self.build, "bench", "outrider-bench-load"), "--port", str(self.peer.port),
            "--connections", "4", "--body", "100", "--key", "unique", "--requests", str(keys)]))
        if result["errors"] or result["non_200"]:
            sys.exit(f"bench/day: some requests failed: {result}")

    def add_keys(self, first, last, state="done", body="body"):
        """Returns SQL that adds the keys `first` to `last`. Their expiry times are evenly spaced over a
        day."""
        return ADD_KEYS.format(first=first, last=last, gap=f"{DAY / self.keys:f}", state=state, body=body)

    def skip(self, seconds):
        """Moves the schema's clock, and waits until the sidecar has deleted the expired keys."""
        self.passed += seconds
        now = self.sql(f"SELECT at + '{self.passed} s' FROM began").strip()
        self.sql("CREATE OR REPLACE FUNCTION outrider.clock() RETURNS timestamptz LANGUAGE sql STABLE "
                 f"AS $$ SELECT '{now}'::timestamptz $$")
        deadline = time.monotonic() + 120
        while self.sql(f"SELECT 1 FROM outrider.keys WHERE expires <= '{now}' ORDER BY expires DESC LIMIT 1"):
            if time.monotonic() > deadline:
                sys.exit("bench/day: the sidecar does not delete expired keys")
            time.sleep(0.5)

    def take_sample(self):
        self.sql(self.outrider("schema", "postgres"))
        with self.sidecar():
            self.send(SAMPLES)
        self.sql("""SET client_min_messages = warning;
                    CREATE TABLE sample AS TABLE outrider.keys; TRUNCATE outrider.keys;
                    CREATE TABLE began AS SELECT now() + '1 day' AS at""")
        yield ("bytes of a stored response",
               self.sql("SELECT avg(length(headers || body))::int FROM sample").strip(), "")

    def fill(self):
        self.sql(self.add_keys(1, self.keys) + "VACUUM ANALYZE outrider.keys; CHECKPOINT")
        # Random insertion leaves the pages of an index 70 % full.
        self.sql("ALTER INDEX outrider.keys_by_tag SET (fillfactor = 70); REINDEX INDEX outrider.keys_by_tag")

    def wal_position(self):
        return int(self.sql("SELECT pg_current_wal_insert_lsn() - '0/0'"))

    def steady_state(self):
        keys = max(1, self.keys * CHECKPOINT // DAY)
        # Only the second round is reported, because it reuses the space that a vacuum has freed.
        for _ in range(2):
            before = self.wal_position()
            for _ in range(CHECKPOINTS_PER_VACUUM):
                self.sql("CHECKPOINT")
                self.skip(CHECKPOINT)
                self.send(keys)
            self.sql("VACUUM (INDEX_CLEANUP ON) outrider.keys")
        wal = (self.wal_position() - before) / keys / CHECKPOINTS_PER_VACUUM
        yield "KB of WAL per key", f"{wal / 1000:.1f}", "at most 19"

    @contextlib.contextmanager
    def open_snapshot(self):
        with subprocess.Popen([f"{BIN}/psql", "-XAtq", self.server.url], stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE, text=True) as psql:
            print("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1;", file=psql.stdin, flush=True)
            psql.stdout.readline()
            yield

    def dump(self):
        """Measures the store while a snapshot stays open for an hour, as during a pg_dump. One key in a
        thousand keeps an unknown outcome."""
        keys = self.keys * CHECKPOINT // DAY
        failures, counts, lists = 0, [], []
        listing = ("keys", "list", "--state", "unknown", "--admin", f"127.0.0.1:{self.peer.admin}")
        with self.open_snapshot():
            for turn in range(HOUR // CHECKPOINT):
                first = 2 * self.keys + turn * keys
                self.sql(f"""BEGIN; {self.add_keys(first + 1, first + keys, "in_flight", "NULL")}
                    UPDATE outrider.keys SET state = 'done', body = (SELECT body FROM sample LIMIT 1)
                        WHERE generation > (SELECT lastval() - {keys}) AND generation % 1000 <> 0
                          AND state <> 'done'; COMMIT""")
                self.skip(CHECKPOINT)
                failures += not self.peer.store()["works"]
                counts.append(seconds_of(self.peer.store))
                lists.append(seconds_of(lambda: self.outrider(*listing)))
            page = f"http://127.0.0.1:{self.peer.admin}/idempotency/bench"
            page_seconds = seconds_of(lambda: urllib.request.urlopen(page).read())
        yield "snapshot open for 1 h: failed key counts", str(failures), "0"
        yield "snapshot open for 1 h: slowest key count, ms", f"{max(counts) * 1000:.0f}", "below 1,000"
        yield "snapshot open for 1 h: slowest list of unknown keys, ms", f"{max(lists) * 1000:.0f}", ""
        yield "snapshot open for 1 h: one page of all keys, ms", f"{page_seconds * 1000:.0f}", ""


def run(options):
    if BIN is None:
        sys.exit("bench/day: PostgreSQL is not installed (apt-get install postgresql)")
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory(prefix="outrider-bench-"))
        server = Server(None, directory)
        stack.callback(server.stop)
        server.start()
        # The benchmark starts checkpoints and vacuums itself, according to the schema's clock.
        for setting in "autovacuum = off", "fsync = off", "max_wal_size = '2GB'", "checkpoint_timeout = '1d'":
            server.sql(f"ALTER SYSTEM SET {setting}; SELECT pg_reload_conf()")
        shop = stack.enter_context(http.server.ThreadingHTTPServer(("127.0.0.1", 0), Shop))
        threading.Thread(target=shop.serve_forever, daemon=True).start()
        stack.callback(shop.shutdown)
        place = Place(run=directory, stores=directory, build=options.build, backend=shop.server_port)
        day = Day(options, server, KeyedPeer(Variant("postgres", f'url = "{server.url}"'), place, "24h"))
        rows = list(day.take_sample())
        day.fill()
        with day.sidecar():
            rows += [*day.steady_state(), *day.dump()]
    table(f"PostgreSQL with {options.keys:,} keys", ["", "measured", "goal"], [list(row) for row in rows])
