"""Kills and restarts a typical service under load, and records what its clients see.

The service is Python's http.server, whose accept queue holds 5 connections. Clients do not retry.
bench/restart compares proxies with this module, and test_restarts.py tests outrider.
"""
import collections
import http.client
import signal
import subprocess
import sys
import threading

from harness import accepts, clock, free_port
from harness.clock import DEADLINE
from harness.sidecar import ask, is_closed, wait_until
from harness.wire import OVER_HTTP2, ProtocolError, RawClient

APPLICATION = """
import http.server, signal, socket, sys, threading, time
kind, port = sys.argv[1], int(sys.argv[2])
keep_alive, service = sys.argv[3] == "keep-alive", float(sys.argv[4])
class Handler(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1" if keep_alive else "HTTP/1.0"
    disable_nagle_algorithm = True
    # Head and body leave in one write. No proxy could hide an exit between the two.
    wbufsize = -1
    def do_GET(self):
        self.rfile.read(int(self.headers.get("Content-Length") or 0))
        time.sleep(service)
        self.send_response(200)
        self.send_header("Content-Length", "3")
        self.end_headers()
        self.wfile.write(b"ok\\n")
    do_POST = do_GET
    def log_message(self, *_): pass
server = getattr(http.server, kind)(("127.0.0.1", port), Handler)
signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
server.serve_forever()
"""


class Application:
    """With `threads`, each connection has a thread. Otherwise it serves one request at a time."""

    def __init__(self, threads=True, keep_alive=True, service=0.002):
        self.port = free_port()
        self.arguments = ["ThreadingHTTPServer" if threads else "HTTPServer", str(self.port),
                          "keep-alive" if keep_alive else "close", str(service)]
        self.child = None
        self.ends = []  # (signal time, exit time)

    def __enter__(self):
        self.start()
        wait_until(lambda: accepts(self.port), 10, "the application's start")
        return self

    def __exit__(self, *_):
        self.kill()

    def start(self):
        self.child = subprocess.Popen(
            ["setpriv", "--pdeathsig", "KILL", sys.executable, "-S", "-c", APPLICATION, *self.arguments],
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)

    def kill(self, number=signal.SIGKILL):
        signalled = clock.now()
        if self.child.poll() is None:
            self.child.send_signal(number)
        self.child.wait(DEADLINE)
        self.ends.append((signalled, clock.now()))

    def was_executing(self, failure):
        """Returns whether the request was in flight when the service exited."""
        return any(failure.began < gone and failure.ended >= signalled for signalled, gone in self.ends)


Failure = collections.namedtuple("Failure", "number method outcome began ended")


class Requests:
    """Sends `count` requests at `rate` a second, each once on a new connection. Every other one is a POST.

    With `keep_alive`, half of the requests use a pool of connections instead, as an HTTP library does.
    """

    def __init__(self, port, count=120, rate=50, keep_alive=False):
        self.port, self.count, self.rate, self.keep_alive = port, count, rate, keep_alive
        self.idle = []
        self.outcomes = collections.Counter()
        self.failed = []
        self.slowest = 0.0
        self.lock = threading.Lock()

    def take_idle(self):
        with self.lock:
            while self.idle:
                connection = self.idle.pop()
                if not is_closed(connection.sock):
                    return connection
                connection.close()
        return None

    def one(self, number):
        method = "POST" if number % 2 else "GET"
        began = clock.now()
        pooled = self.keep_alive and number % 4 < 2
        connection = (pooled and self.take_idle()) or http.client.HTTPConnection("127.0.0.1", self.port,
                                                                                 timeout=DEADLINE)
        try:
            body = b"hello" if number % 2 else None
            if OVER_HTTP2:
                with RawClient(self.port) as client:
                    response = ask(client, f"/{number}", method=method, body=body)
            else:
                connection.request(method, f"/{number}", body)
                response = connection.getresponse()
                response.read()
            outcome = response.status
        except (OSError, ProtocolError, http.client.HTTPException) as error:
            outcome = type(error).__name__
        with self.lock:
            if pooled and outcome == 200 and connection.sock:
                self.idle.append(connection)
            else:
                connection.close()
            self.outcomes[outcome] += 1
            ended = clock.now()
            self.slowest = max(self.slowest, ended - began)
            if outcome != 200:
                self.failed.append(Failure(number, method, outcome, began, ended))

    def run(self, events=()):
        """Sends the requests. `events` lists (seconds after the start, function) in order."""
        threads = []
        events = collections.deque(events)
        self.began = clock.now()
        for number in range(self.count):
            due = self.began + number / self.rate
            while events and events[0][0] <= number / self.rate:
                events.popleft()[1]()
            clock.sleep(max(0.0, due - clock.now()))  # paces the load
            threads.append(threading.Thread(target=self.one, args=(number,)))
            threads[-1].start()
        for _, event in events:
            event()
        for thread in threads:
            thread.join()
        while self.idle:
            self.idle.pop().close()
        return self


def kill_and_start(port, application):
    """Sends 120 requests, kills the service after 0.2 s, and restarts it 2 s later."""
    return Requests(port).run([(0.2, application.kill), (2.2, application.start)])


def lost(requests, *applications):
    """Returns the failures that a proxy could have avoided. This excludes a POST that was executing when its
    service died, because it must not be retried."""
    return [one for one in requests.failed
            if not (one.method == "POST" and one.outcome in (502, "ConnectionResetError")
                    and any(a.was_executing(one) for a in applications))]
