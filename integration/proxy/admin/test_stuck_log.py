"""Tests logs that have no reader. A full pipe must not block a worker, the main thread, or the exit of the
process."""
import fcntl
import os
import signal
import threading

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.monitoring.exposition import scrape
from harness.sidecar import Sidecar, app, ask, cluster, route, wait_until

PIPE_BYTES = 4096


class Unread:
    """A sidecar whose stdout and stderr are one small pipe."""

    def __init__(self, body, **options):
        self.sidecar = Sidecar(body, log={"access": "stdout"}, **options)
        os.mkfifo(self.sidecar.log_path)
        self.reader = os.open(self.sidecar.log_path, os.O_RDONLY | os.O_NONBLOCK)
        fcntl.fcntl(self.reader, fcntl.F_SETPIPE_SZ, PIPE_BYTES)
        self.text = b""
        self.reading = threading.Thread(target=self._read, daemon=True)

    def _read(self):
        while self.sidecar.alive():
            self.take()
            clock.sleep(0.01)  # polling interval; the loop ends with the process
        self.take()

    def take(self):
        try:
            while data := os.read(self.reader, 1 << 16):
                self.text += data
        except BlockingIOError:
            pass

    def __enter__(self):
        self.sidecar.start()
        return self

    def __exit__(self, *_):
        if self.sidecar.alive():
            self.sidecar.child.kill()
            self.sidecar.child.wait(DEADLINE)
        self.sidecar._forget()
        os.close(self.reader)


@pytest.fixture
def upstream():
    def respond(exchange):
        exchange.read_body()
        if exchange.request.target.startswith(b"/bad"):
            exchange.connection.reset()
        else:
            exchange.reply(body=exchange.request.target)

    with app(script=respond) as one:
        yield one


def body_of(upstream):
    return (route("bad", match={"path_prefix": "/bad"}, cluster="bad") + route("good", cluster="good")
            + cluster("bad", upstream.port, f"127.0.0.2:{upstream.port}",
                      outlier={"consecutive_failures": 1, "ejection": "10ms", "max_ejected_percent": 100})
            + cluster("good", upstream.port))


def fill(unread):
    """Fills the pipe with access log lines, and then causes ejections, which Outrider reports in its own
    log."""
    sidecar = unread.sidecar
    with sidecar.client() as client:
        for number in range(200):
            assert ask(client, f"/good/{number}").status == 200
        for number in range(20):
            assert ask(client, f"/bad/{number}").status in (502, 503)
        assert ask(client, "/good/after").status == 200


@pytest.mark.slow
def test_nothing_blocks_on_a_full_pipe(upstream):
    with Unread(body_of(upstream), workers=2) as unread:
        sidecar = unread.sidecar
        fill(unread)
        for _ in range(3):
            assert sidecar.admin("/live").status == 200
            assert sidecar.get("/good").status == 200
        # Log more than the buffer holds. The excess lines are dropped and counted.
        sidecar.write("".join(f"unknown_key_{number} = 1\n" for number in range(50)))  # 50 errors per reload
        wait_until(lambda: [sidecar.admin("/reload", "POST").status for _ in range(50)]
                   and scrape(sidecar).value("outrider_log_dropped_total") > 0, 30, "lines that are dropped")
        began = clock.now()
        sidecar.signal(signal.SIGTERM)
        assert sidecar.wait(DEADLINE) == 0
        assert clock.now() - began < 8


@pytest.mark.slow
def test_the_last_lines_are_written_when_the_reader_resumes(upstream):
    with Unread(body_of(upstream), workers=2) as unread:
        fill(unread)
        unread.sidecar.signal(signal.SIGTERM)
        unread.reading.start()
        assert unread.sidecar.wait(DEADLINE) == 0
        unread.reading.join(DEADLINE)
        own = [line for line in unread.text.decode().splitlines() if not line.startswith("{")]
        assert any("is ejected" in line or "is unhealthy" in line for line in own), own
        assert own[-1].endswith("drained"), own[-3:]
