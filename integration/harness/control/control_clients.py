"""Clients and watchers for a control plane under faults: threads that call any node and record the
responses."""
import collections
import http.client
import json
import random
import threading

from harness import clock
from harness.control.control_plane import Refused, raw, text
from harness.control.control_history import WRITES, Call

KEYS = [f"q/{i}" for i in range(8)]
ACTION_PERCENT = {"put": 30, "delete": 6, "transaction": 10, "cas": 20, "read": 24, "serializable": 10}
CALM = "q/calm"  # written after the last fault
RANGE = {"key": text("q/"), "range_end": text("q0")}
# Clients may get these errors during a fault. All but the last two leave a write's outcome unknown.
REFUSALS = ("etcdserver: request timed out", "etcdserver: leader changed", "etcdserver: no leader",
            "etcdserver: server stopped", "etcdserver: too many requests")
# A retried write gets this error if its first attempt took effect, but the response was too large to store.
GONE = "the command took effect when it was first sent; its answer was too large to be kept"


def padded(value):
    """Pads a value of the form NAME+BYTES with that many bytes."""
    return value + "x" * int(value.partition("+")[2] or 0)


def bare(value):
    """Reverses padded(). A value with wrong padding is returned unchanged."""
    name = value.rstrip("x")
    return name if padded(name) == value else value


def states_of(kvs):
    return {raw(kv["key"]).decode(): (bare(raw(kv.get("value", "")).decode()), int(kv["mod_revision"]))
            for kv in kvs}


def put_request(key, value):
    return {"key": text(key), "value": text(padded(value))}


def operation(key, value):
    return ({"request_put": put_request(key, value)}
            if value is not None else {"request_delete_range": {"key": text(key)}})


class History:
    """The calls and responses of all clients."""

    def __init__(self):
        self.lock = threading.Lock()
        self.calls = []
        self.unexpected = []
        self.acknowledged = 0
        self.last_acknowledged = clock.now()
        self.longest = 0.0  # longest time without an acknowledged write
        self.longest_until = self.last_acknowledged
        self.responses = collections.Counter()
        self.repeats = 0  # retries after unknown outcomes

    def add(self, call):
        with self.lock:
            self.calls.append(call)
            self.responses[f"{call.kind} {call.outcome}"] += 1
            if call.outcome == "ok" and call.changes:
                self.acknowledged += 1
                if call.ended - self.last_acknowledged > self.longest:
                    self.longest, self.longest_until = call.ended - self.last_acknowledged, call.ended
                self.last_acknowledged = call.ended


class Client:
    """A thread that makes one call at a time, each to a random node, over persistent connections.

    Half of its writes use a session, and are retried at any node until their outcome is known.
    """

    def __init__(self, history, nodes, number, seed, stop, stale=False, careless=False):
        self.history = history
        self.nodes = nodes
        self.number = number
        self.rng = random.Random(f"{seed}:client {number}")
        self.stop = stop
        # With `stale`, serializable reads are recorded as if they were linearizable.
        self.stale = stale
        self.careless = careless  # retries omit the session
        self.session = None
        self.sequence = 0
        self.kept = {}
        self.known = {}  # key -> mod revision, for compare-and-swap
        self.count = 0
        self.error = None
        self.thread = threading.Thread(target=self._run, daemon=True)

    def _run(self):
        try:
            while not self.stop.is_set():
                self._one()
        except BaseException as error:  # re-raised by the main thread
            self.error = error
        finally:
            for connection in self.kept.values():
                connection.close()

    def _one(self):
        node = self.rng.choice(self.nodes)
        key = self.rng.choice(KEYS)
        self.count += 1
        value = f"{self.number}.{self.count}"
        if self.rng.random() < 0.04:  # large values, so that the run fills several log segments
            value += f"+{self.rng.randrange(60_000)}"
        action, = self.rng.choices(list(ACTION_PERCENT), ACTION_PERCENT.values())
        call = Call(self.number, node.node_name, "write", 0.0)
        if action == "put":
            call.changes = {key: value}
            self._ask(node, call, "/kv/put", put_request(key, value))
        elif action == "delete":
            call.changes = {key: None}
            self._ask(node, call, "/kv/deleterange", {"key": text(key)})
        elif action == "transaction":
            call.changes = dict.fromkeys(self.rng.sample(KEYS, 3), value)
            self._ask(node, call, "/kv/txn",
                      {"success": [operation(*change) for change in call.changes.items()]})
        elif action == "cas":
            call.kind, call.asked, call.expected = "cas", key, self.known.get(key, 0)
            call.changes = {key: value}
            self._ask(node, call, "/kv/txn", {
                "compare": [{"key": text(key),
                             "target": "MOD", "result": "EQUAL", "mod_revision": str(call.expected)}],
                "success": [operation(key, value)], "failure": [{"request_range": {"key": text(key)}}]})
        else:
            call.kind = action
            call.asked = key if self.rng.random() < 0.5 else None
            alone = call.kind == "serializable" or self.stale
            self._ask(node, call, "/kv/range", {**({"key": text(key)} if call.asked else RANGE),
                                                **({"serializable": True} if alone else {})})

    def _ask(self, node, call, path, body):
        in_session = call.kind in WRITES and self.rng.random() < 0.5 and self._open(node)
        self.sequence += bool(in_session)
        call.begun = clock.now()
        status, response = self._try(node, call, path, body, in_session)
        while in_session and self._open_ended(status,
                                              response) and not self.stop.wait(self.rng.uniform(0, 0.05)):
            with self.history.lock:
                self.history.repeats += 1
            call.outcome, call.error = "unknown", ""
            status, response = self._try(self.rng.choice(self.nodes), call, path, body, in_session)
            if call.outcome == "refused":
                call.outcome = "unknown"  # earlier attempts may have run
        call.ended = clock.now()
        if status == 200:
            self._read(call, path, json.loads(response))
        elif status is not None:
            call.error = response.decode(errors="replace")
            self._check_response(call, status, response)
        else:
            call.ended = None
        self.history.add(call)
        if call.outcome in ("unknown", "refused"):
            self.stop.wait(self.rng.uniform(0, 0.05))  # backoff

    def _open(self, node):
        """Opens a session if none exists, and returns whether one exists now."""
        if self.session is None:
            status, response = self._post(node, Call(self.number, node.node_name, "write", 0.0),
                                          "/session/open", {}, 2.0)
            self.session = json.loads(response)["session"] if status == 200 else None
        return self.session is not None

    def _try(self, node, call, path, body, in_session):
        # Short timeouts cause unknown outcomes. Calls in a session, which can be retried, may get the
        # shortest timeout.
        timeout = self.rng.choice([0.003, 0.02, 0.5, 2.0] if in_session else [0.02, 0.5, 2.0, 2.0])
        call.node = node.node_name
        said = {"outrider-session": self.session,
                "outrider-sequence": str(self.sequence)} if in_session and not self.careless else {}
        return self._post(node, call, path, body, timeout, said)

    @staticmethod
    def _open_ended(status, response):
        return status is None or (status in (429, 503)
                                  and any(text.encode() in response for text in REFUSALS))

    def _post(self, node, call, path, body, timeout, headers=None):
        """Returns the status and body. The status is None if no response came."""
        connection = self.kept.pop(node.node_name, None)
        try:
            if connection is None:
                connection = http.client.HTTPConnection(node.host, node.port, timeout=timeout)
                try:
                    connection.connect()
                except ConnectionRefusedError as error:
                    call.outcome, call.error = "refused", str(error)
                    raise
            connection.sock.settimeout(timeout)
            connection.request("POST", "/v3" + path, json.dumps(body), headers or {})
            response = connection.getresponse()
            payload = response.read()
            if not response.will_close:
                self.kept[node.node_name] = connection
            return response.status, payload
        except (OSError, http.client.HTTPException) as error:
            call.error = call.error or f"{type(error).__name__}: {error}"
            if connection is not None:
                connection.close()
            return None, b""

    def _check_response(self, call, status, response):
        try:
            said = json.loads(response)["error"]
        except (ValueError, KeyError, TypeError):
            said = ""
        if said == GONE and call.kind in WRITES:
            return
        if said not in REFUSALS or status not in (429, 503):
            self.history.unexpected.append(f"got status {status} {response[:200]!r}\n  {call.text()}")

    def _read(self, call, path, response):
        call.revision = int(response["header"]["revision"])
        call.outcome = "ok"
        if path == "/kv/range":
            call.seen = states_of(response.get("kvs", []))
        elif path == "/kv/deleterange" and response.get("deleted", "0") == "0":  # equivalent to a read
            call.kind, call.asked, call.changes, call.seen = "read", next(iter(call.changes)), {}, {}
        elif call.kind == "cas" and not response.get("succeeded"):
            call.outcome = "compared"
            call.seen = states_of(response["responses"][0]["response_range"].get("kvs", []))
        for key in call.changes if call.outcome == "ok" else ():
            self.known[key] = call.revision
        for key, (_, revision) in (call.seen or {}).items():
            self.known[key] = revision
        if call.asked and call.seen == {}:
            self.known[call.asked] = 0


class Watcher:
    """Watches all keys at one node from the first revision, and resumes after each disconnection."""

    def __init__(self, node, stop, begin=1):
        self.node = node
        self.stop = stop
        self.observed = []  # (time, revision, key, value)
        self.next = begin
        self.streams = 0
        self.error = None
        self.thread = threading.Thread(target=self._run, daemon=True)

    def _run(self):
        try:
            while not self.stop.is_set():
                try:
                    self._follow()
                except (OSError, http.client.HTTPException, ValueError):
                    self.stop.wait(0.02)  # the node is down
        except BaseException as error:  # re-raised by the main thread
            self.error = error

    def _follow(self):
        connection = http.client.HTTPConnection(self.node.host, self.node.port, timeout=1)
        try:
            body = {"create_request": {**RANGE, "start_revision": str(self.next)}}
            connection.request("POST", "/v3/watch", json.dumps(body))
            response = connection.getresponse()
            if response.status != 200:
                raise OSError(f"the watch got status {response.status}")
            self.streams += 1
            while not self.stop.is_set():
                line = response.readline()
                if not line.endswith(b"\n"):
                    return
                self.take(json.loads(line)["result"], clock.now())
        finally:
            connection.close()

    def take(self, result, now):
        if result.get("canceled"):
            raise AssertionError(f"the watch at {self.node.node_name} was cancelled: {result}")
        for event in result.get("events", ()):
            kv = event["kv"]
            revision = int(kv["mod_revision"])
            value = None if event.get("type") == "DELETE" else bare(raw(kv.get("value", "")).decode())
            self.observed.append((now, revision, raw(kv["key"]).decode(), value))
            self.next = max(self.next, revision + 1)

    def reached(self, revision):
        return self.next > revision


def order_of(observed):
    """Maps each revision in a watch's events to its changes."""
    order = collections.defaultdict(dict)
    for _, revision, key, value in observed:
        order[revision][key] = value
    return dict(order)


def history_of(node, begin, until):
    """Maps each revision from `begin` on to its changes, as this node reports them now."""
    watcher = Watcher(node, threading.Event(), begin)
    watcher.thread.start()
    deadline = clock.now() + 60
    while not watcher.reached(until) and watcher.error is None and clock.now() < deadline:
        clock.sleep(0.01)
    watcher.stop.set()
    watcher.thread.join(10)
    if watcher.error:
        raise watcher.error
    assert watcher.reached(until), \
           f"{node.node_name} delivered its history up to {watcher.next - 1} of {until}"
    return order_of(watcher.observed)


class Compactor:
    """A thread that repeatedly compacts old revisions. It compacts a revision only after every watch has
    delivered it."""

    def __init__(self, nodes, watchers, seed, stop):
        self.nodes = nodes
        self.watchers = watchers
        self.rng = random.Random(f"{seed}:compactor")
        self.stop = stop
        self.asked = 1  # highest revision requested
        self.count = 0
        self.thread = threading.Thread(target=self._run, daemon=True)

    def _run(self):
        while not self.stop.wait(self.rng.uniform(0, 1)):
            revision = min(watcher.next for watcher in self.watchers) - self.rng.randrange(1, 100)
            if revision <= self.asked:
                continue
            self.asked = revision
            try:
                self.rng.choice(self.nodes).call("/kv/compaction", {"revision": str(revision)}, timeout=2)
                self.count += 1
            except (OSError, Refused):
                continue
