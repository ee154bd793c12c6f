"""Sends one case to one port, and records what the client and the service saw. The case's "habit" selects how
the client behaves."""
import contextlib
import dataclasses
import itertools
import random
import select

from harness import clock
from harness.clock import DEADLINE
from harness.sidecar import wait_until
from harness.wire import ProtocolError, RawClient, Response, TimedOut, Truncated

# The client's address differs from the sidecar's, as on another host.
ADDRESS = "127.0.0.2"
# A masked binary WebSocket frame. Some services echo it unchanged.
FRAME = b"\x82\x85\0\0\0\0hello"
_numbers = itertools.count()


@dataclasses.dataclass
class Outcome:
    """The result of one request."""
    response: Response = None  # may be incomplete
    end: str = "complete"  # complete | closed | malformed | hangs
    received: list = None  # the application's records


class Visit:
    """One client connection. Each habit is a method that sends requests and reads their responses."""

    def __init__(self, case, port, journal):
        self.case = case
        self.journal = journal
        self.client = RawClient(port, timeout=DEADLINE, source=ADDRESS)
        self.wire = self.client.wire
        self.ids = []
        self.outcomes = []

    def run(self):
        with self.client:
            getattr(self, self.case.habit)()
        for request_id, outcome in zip(self.ids, self.outcomes):
            outcome.received = self.journal.received(request_id)
        return self.outcomes

    def head(self):
        self.ids.append(f"{next(_numbers):06}")
        return self.case.head(self.ids[-1])

    def request(self):
        return self.head() + self.case.body()

    def read(self, on_interim=lambda: None, on_head=lambda response: None):
        """Reads a response. Unlike Wire.response, it allows framing headers in a response that has no
        body."""
        outcome, interim = Outcome(), []
        self.outcomes.append(outcome)
        try:
            while (response := self.wire.response_head()).status < 200 and response.status != 101:
                interim.append(response)
                on_interim()
            outcome.response, response.interim = response, interim
            on_head(response)
            if self.case.method != b"HEAD" and response.status not in (101, 204, 304):
                self.wire.body_of(response, close_delimited=True)
        except ProtocolError as error:
            outcome.end = {Truncated: "closed", TimedOut: "hangs"}.get(type(error), "malformed")
        return outcome

    def stays_open(self):
        last = self.outcomes[-1]
        return last.end == "complete" and not last.response.closes and not self.wire.ended and (
            self.case.version == b"HTTP/1.1" or b"keep-alive" in last.response.tokens("connection"))

    def has_input(self, seconds):
        return bool(self.wire.buffer or select.select([self.client.sock], [], [], seconds)[0])

    def plain(self):
        """Sends the whole request before it reads, as most clients do."""
        self.client.send(self.request())
        self.read()

    def in_pieces(self):
        """Splits the request in its request line, in its headers, and anywhere else."""
        data = self.request()
        rng = random.Random(len(data))
        cuts = sorted(rng.randrange(min(top, len(data))) for top in (8, 30, 200, 500, len(data), len(data)))
        for begin, end in zip([0, *cuts], [*cuts, len(data)]):
            self.client.send(data[begin:end])
            clock.sleep(0.001)  # makes separate reads likely
        self.read()

    def repeat(self):
        self.plain()
        if self.stays_open():
            self.plain()

    def pipeline(self):
        if b"Connection: close" in self.case.fields:
            return self.plain()
        self.client.send_in_background(b"".join(self.request() for _ in range(3)))
        self.read()
        while len(self.outcomes) < 3 and self.stays_open():
            self.read()

    def half_close(self):
        self.client.send(self.request())
        self.client.half_close()
        self.read()

    def half_close_and_wait(self):
        self.client.send(self.request())
        self.client.half_close()
        self.has_input(2.5)
        self.journal.open_gate(self.ids[-1])
        self.read()

    def fire_and_forget(self):
        self.client.send(self.request())
        self.client.close()
        self.outcomes.append(Outcome(end="hangs"))
        with contextlib.suppress(AssertionError):  # Puma may drop the request
            wait_until(lambda: self.journal.received(self.ids[-1]))
            self.outcomes[-1].end = "complete"

    def expect(self):
        self.client.send(self.head())
        self.read(on_interim=lambda: self.client.send(self.case.body()))

    def stall(self):
        """Sends half of the body, waits until the response begins or a second has passed, and sends the
        rest."""
        body = self.case.body()
        self.client.send(self.head() + body[:len(body) // 2])
        self.has_input(1)
        self.client.send(body[len(body) // 2:])
        self.read()

    def send_on(self):
        """Sends the second half of the body only after the whole response."""
        body = self.case.body()
        self.client.send(self.head() + body[:len(body) // 2])
        self.read()
        self.client.send(body[len(body) // 2:])
        wait_until(lambda: self.journal.received(self.ids[-1]))

    def finish_late(self):
        """Finishes the body after the response, and then sends a second request."""
        request = self.request()
        self.client.send(request[:-1])
        self.read()
        if self.stays_open():
            self.client.send(request[-1:])
            self.plain()

    def stream(self):
        """The service continues only when the first piece has arrived, so a buffering proxy hangs."""
        def on_head(response):
            while response.all("transfer-encoding") and b"first" not in self.wire.buffer and self.wire.fill():
                pass
            self.journal.open_gate(self.ids[-1])

        self.client.send(self.request())
        self.read(on_head=on_head)

    def websocket(self):
        def on_head(response):
            if response.status == 101:
                self.client.send(FRAME)
                start = self.wire.exactly(2)
                response.body = start + self.wire.exactly(9 if start[1] & 0x80 else 5)

        self.client.send(self.request())
        self.read(on_head=on_head)

    def talk_on(self):
        """Sends into a tunnel after the server has closed its direction."""
        self.plain()
        self.wire.rest()
        self.client.send(FRAME)
        self.client.half_close()
        wait_until(lambda: self.journal.received(self.ids[-1]))
