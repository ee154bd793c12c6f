"""A group whose services have slow requests, large bodies and event streams, for tests of handovers."""
import hashlib
import threading

from harness import clock, toml_table
from harness.clock import DEADLINE
from harness.leadership.ledger_group import Group, Ledger
from harness.sidecar import request_bytes, route, wait_until
from harness.wire import RawClient


def digest(body):
    return hashlib.sha256(body).hexdigest().encode()


class BusyLedger(Ledger):
    """Records and returns the digest of each body.

      /gated          responds once `gate` is set
      /sleep/SECONDS  responds after that many seconds
      /events         streams events that carry the request's fencing token
      /gated/events   streams those events once `gate` is set
      /early          responds before it reads the body
      /echo           returns the body itself

    With `hangs`, every request waits for `gate`, including health checks.
    """

    def __init__(self):
        self.gate, self.hangs, self.streams_end = threading.Event(), False, False
        self.fields = []  # added to each response
        self.delay = 0  # seconds before each response
        super().__init__()

    def serve(self, exchange):
        request = exchange.request
        if self.delay:
            clock.sleep(self.delay)
        if self.hangs:
            self.gate.wait(DEADLINE)
        if request.target == b"/early":
            exchange.send(b"HTTP/1.1 202 Accepted\r\nContent-Length: 0\r\n\r\n")
        body = exchange.read_body()
        if request.target == b"/healthz":
            return exchange.reply(200 if self.healthy else 503, fields=self.fields)
        if request.all("upgrade"):
            return super().serve(exchange)
        token = int(request.one("outrider-fencing-token") or 0)
        if request.method != b"GET":
            self.writes.append((token, digest(body)))
            self.everywhere.append(self.writes[-1])
        if request.target == b"/early":
            return None
        if request.target == b"/echo":
            return exchange.reply(body=body)
        if request.target.startswith(b"/gated"):
            self.gate.wait(DEADLINE)
        if request.target.startswith(b"/sleep/"):
            clock.sleep(float(request.target[7:]))
        if request.target.endswith(b"/events"):
            return self.stream(exchange, b"data: %d\n\n" % token)
        return exchange.reply(body=digest(body), fields=self.fields)

    def stream(self, exchange, event):
        exchange.send(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n"
                      b"Transfer-Encoding: chunked\r\n\r\n")
        while not self.streams_end:
            exchange.send(b"%x\r\n%s\r\n" % (len(event), event))
            if exchange.connection.wait_closed(0.2):
                return
        exchange.send(b"0\r\n\r\n")

    def has(self, target):
        return any(head.target == target.encode() for head in self.heads)

    def stop(self):
        self.gate.set()
        super().stop()


class BusyGroup(Group):
    """A group of BusyLedgers. With `redis`, the route keeps idempotency keys there. Pass None for a setting
    to use its default."""

    def __init__(self, redis=None, drain_timeout="25s", **settings):
        super().__init__(kind=BusyLedger, **settings)
        plain = route("ledger", cluster="app", leader_guard="ledger")
        keyed = route("ledger", cluster="app", leader_guard="ledger", idempotency={"store": "keys"})
        for sidecar in self.sidecars:
            sidecar.drain_keys["timeout"] = drain_timeout
            if redis:
                sidecar.body = sidecar.body.replace(plain, keyed)
                sidecar.body += toml_table("[store.keys]", {"kind": "redis", "url": redis.url,
                                                            "operation_timeout": "5s"})

    def roles(self):
        """Waits until all members agree and can lead. Returns the sidecars, with the leader first."""
        def agreed():
            views = {sidecar: sidecar.json("/leader/ledger") for sidecar in self.sidecars}
            order = sorted(views, key=lambda sidecar: views[sidecar]["state"], reverse=True)
            return ([views[sidecar]["state"] for sidecar in order] == ["leading", "following", "following"]
                    and all(view.get("leader") == order[0].member for view in views.values()) and order)
        return wait_until(agreed, 30, "one leader that all members know", interval=0.05)


def begin(sidecar, target, method="POST", body=b"", fields=(), **options):
    """Sends a request in the background, and returns its client."""
    client = RawClient(sidecar.port, timeout=DEADLINE, **options)
    client.send_in_background(request_bytes(target, fields=fields, method=method,
                                            body=None if method == "GET" else body))
    return client
