"""Helpers for the tests of retries, health checks and limits: faulty upstreams and idle checks.

`Turns` chooses a script by the order in which attempts arrive at any endpoint. A test can thus reset the
first attempt and serve the second, whatever the balancer picks.
"""
import contextlib
import threading

from harness import clock
from harness.clock import DEADLINE
from harness.monitoring.exposition import scrape
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.upstream import ScriptedUpstream
from harness.wire import RawClient

# This retry budget and backoff never limit a test.
GENEROUS_RETRY = {"backoff": {"base": "1ms", "max": "2ms"}, "budget": {"ratio": 1.0, "min_per_second": 1000}}


# ---- scripts -----------------------------------------------------------------------------------------------


def echo(exchange):
    exchange.read_body()
    exchange.reply(body=exchange.request.body or exchange.request.target)


def status(code, body=b"from the upstream", fields=()):
    def respond(exchange):
        exchange.read_body()
        exchange.reply(status=code, body=body, fields=fields)

    return respond


def resets(exchange):
    exchange.read_body()
    exchange.connection.reset()


def closes(exchange):
    exchange.read_body()
    exchange.connection.close()


def silent(exchange):
    """Reads the request and never responds."""
    exchange.read_body()
    exchange.connection.wait_closed(30)


class Turns:
    """Runs the nth script for the nth attempt, and the last script for later ones. `times` lists the arrival
    times."""

    def __init__(self, *scripts):
        self.scripts = scripts
        self.times = []
        self.lock = threading.Lock()

    def __call__(self, exchange):
        with self.lock:
            number = len(self.times)
            self.times.append(clock.now())
        self.scripts[min(number, len(self.scripts) - 1)](exchange)

    def count(self):
        return len(self.times)


class PerTarget:
    """Keeps a separate Turns for each request target."""

    def __init__(self, *scripts):
        self.scripts = scripts
        self.turns = {}
        self.lock = threading.Lock()

    def __call__(self, exchange):
        with self.lock:
            turns = self.turns.setdefault(exchange.request.target, Turns(*self.scripts))
        turns(exchange)


class Gate:
    """A script that waits for open() and then runs `script`. `waiting` counts the requests that arrived."""

    def __init__(self, script=echo):
        self.script = script
        self.event = threading.Event()
        self.waiting = 0

    def open(self):
        self.event.set()

    def __call__(self, exchange):
        exchange.read_body()
        self.waiting += 1
        assert self.event.wait(DEADLINE), "the test did not open the gate"
        self.script(exchange)


@contextlib.contextmanager
def endpoints(*scripts):
    """Yields one upstream for each script."""
    with contextlib.ExitStack() as stack:
        yield [stack.enter_context(ScriptedUpstream(script)) for script in scripts]


def ports(group):
    return [one.port for one in group]


def heads(*group):
    return sum(len(one.heads) for one in group)


# ---- the sidecar -------------------------------------------------------------------------------------------


class Subject:
    """One sidecar for a file's tests. Each test loads its own configuration."""

    def __init__(self, workers=1, **options):
        self.sidecar = Sidecar(route("none", respond={"body": "x"}), workers=workers, **options)
        self.base = {}

    def serve(self, *ports, cluster_keys=None, route_name="all", more="", **route_keys):
        # Round-robin, so that no endpoint is left out by chance.
        keys = {"balance": "round-robin", **(cluster_keys or {})}
        name = keys.pop("name", "app")
        body = route(route_name, cluster=name, **route_keys) + cluster(name, *ports, **keys) + more
        code, response = self.sidecar.reload(body)
        assert code == 200, response
        self.base = self.counts()
        return self.sidecar

    def counts(self):
        return dict(scrape(self.sidecar).samples)

    def counted(self, name, **labels):
        """Returns how much a counter has increased since serve()."""
        wanted = set(labels.items())
        now = self.counts()

        def total(samples):
            return sum(value for (have, pairs), value in samples.items() if have == name and wanted <= pairs)

        return total(now) - total(self.base)


def wait_until_idle(sidecar):
    """Waits until every exchange has ended, and asserts that the request and connection gauges are back at
    zero."""
    names = ("outrider_upstream_in_flight", "outrider_upstream_pending",
             "outrider_http_downstream_connections")

    def levels():
        metrics = scrape(sidecar)
        found = {name: metrics.sum(name) for name in names if metrics.sum(name) != 0}
        # A scrape is not atomic, so it can miss a request that is between a failed attempt and its resend.
        # Check /clusters as well.
        for one in sidecar.json("/clusters")["clusters"]:
            if one["pending"] != 0 or any(endpoint["in_flight"] != 0 for endpoint in one["endpoints"]):
                found[one["name"]] = one
        return found

    left = {}

    def over():
        nonlocal left
        if not (left := levels()):
            # A request may wait 10 ms before it is resent. If its client has disconnected, no gauge counts
            # the request during that time. So wait a little longer than that, and check again.
            clock.sleep(0.015)
            left = levels()
        return not left

    try:
        wait_until(over, 20)
    except AssertionError:
        raise AssertionError(f"not over: {left}") from None


def line_of(sidecar, path, timeout=DEADLINE):
    """Returns the access log line of the only request for this path. Its flags are always a string."""
    def lines():
        return [line for line in sidecar.access_lines() if line["path"] == path]

    wait_until(lines, timeout, f"the log's line of {path}")
    (line,) = lines()
    sidecar.unique_paths.add(path)
    return {**line, "flags": line["flags"] or ""}


def flags_of(sidecar, path):
    return set(line_of(sidecar, path)["flags"].split(",")) - {""}


def cluster_of(sidecar, name="app"):
    return next(one for one in sidecar.json("/clusters")["clusters"] if one["name"] == name)


def endpoint_of(sidecar, port, name="app"):
    return next(one
                for one in cluster_of(sidecar, name)["endpoints"] if one["endpoint"] == f"127.0.0.1:{port}")


def wait_for_state(sidecar, port, state, timeout=5):
    """Waits until the endpoint has this state, and returns its entry in /clusters."""
    return wait_until(lambda: (one := endpoint_of(sidecar, port))["state"] == state and one, timeout,
                      f"{port} being {state}")


class Waiting:
    """Sends each request on its own connection, and reads the responses later."""

    def __init__(self, port):
        self.port = port
        self.clients = []

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for client in self.clients:
            client.close()

    def send(self, target, method="GET"):
        client = RawClient(self.port)
        self.clients.append(client)
        client.send(f"{method} {target} HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n".encode())
        return client

    @staticmethod
    def response(client):
        """Reads the client's response and closes at once, so that the sidecar does not keep the connection
        open for a lingering close."""
        with client:
            return client.response()
