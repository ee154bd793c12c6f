"""People copy the files in examples/, so their options must do no harm. When its service slows down or
pauses, each file must perform as well as the same file without those options.

The load has a fixed rate. Clients that wait for each response would slow down, and hide an overload.
"""
import asyncio
import contextlib
import json
import os
import pathlib
import signal
import statistics
import tomllib

import pytest

from harness import Process, accepts, clock, free_port, toml_table
from harness.sidecar import Sidecar, request_bytes

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.needs("gunicorn")]

EXAMPLES = pathlib.Path(__file__).parents[2] / "examples"
OPTIONS = {"retry", "rate_limit", "limits", "batch", "pipelining"}
# Each scenario names a file, a listener, a method, a host and a path.
SCENARIOS = [("resilient", "inbound", "GET", "shop", "/accounts/1"),
             ("resilient", "inbound", "POST", "shop", "/transfers"),
             ("sidecar", "inbound", "GET", "shop", "/accounts/1"),
             ("sidecar", "outbound", "GET", "inventory.internal", "/v1/items"),
             ("batch", "inbound", "GET", "shop", "/accounts/1"),
             ("batch", "inbound", "POST", "shop", "/transfers"),
             ("restart", "inbound", "POST", "shop", "/transfers")]
RATE = 85
THREADS = 12
PAUSE = None
# Each phase is (duration in seconds, handler delay in milliseconds). With a delay of 100 ms, RATE requests
# per second use 70% of the service's capacity.
PHASES = [(4, 20), (5, 100), (1, PAUSE), (6, 100), (3, 200), (8, 100), (3, 100)]
CLIENT_TIMEOUT = 10
APPLICATION = """
import os, time
def application(environ, start_response):
    body = environ["wsgi.input"].read()
    if environ["PATH_INFO"] != "/healthz":
        time.sleep(os.path.getsize("wait") / 1000)
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]
"""


class Gunicorn(Process):
    """A server that keeps processing a request after its connection has closed, as most threaded servers
    do."""

    name = "gunicorn"

    def __init__(self, threads):
        super().__init__()
        self.port, self.threads = free_port(), threads
        (self.directory / "app.py").write_text(APPLICATION)
        (self.directory / "wait").touch()

    def command(self):
        return ["gunicorn", "--bind", f"127.0.0.1:{self.port}", "--threads", str(self.threads), "app"]

    def ready(self):
        return accepts(self.port)

    def begin_phase(self, wait):
        """Sets the handler's delay, or freezes the server if `wait` is PAUSE. The handler reads the delay
        from the size of a file, because a file's size changes atomically."""
        os.killpg(self.child.pid, signal.SIGSTOP if wait is PAUSE else signal.SIGCONT)
        if wait is not PAUSE:
            os.truncate(self.directory / "wait", wait)


def tables_of(name):
    example = tomllib.loads((EXAMPLES / f"{name}.toml").read_text())
    return [(kind, table) for kind in ("route", "cluster") for table in example.get(kind, [])]


def start(stack, name, listener, without):
    """Starts a sidecar with the example's routes for `listener`, omitting the options in `without`. Returns
    the sidecar and its upstream servers."""
    instances = 3 if name == "resilient" or listener == "outbound" else 1
    servers = [stack.enter_context(Gunicorn(THREADS // instances)) for _ in range(instances)]
    text = ""
    for kind, table in tables_of(name):
        table = {key: value for key, value in table.items() if key not in {*without, "discover"}}
        if kind == "cluster":
            addresses = [f"127.0.0.1:{one.port}" for one in servers]
            text += toml_table("[[cluster]]", table | {"endpoints": addresses})
        elif table["listener"] == listener:
            text += toml_table("[[route]]", table | {"listener": "inbound"})
    return stack.enter_context(Sidecar(text)), servers


async def latency(port, request):
    """Returns the seconds until a 200, or CLIENT_TIMEOUT for any failure."""
    began = clock.now()
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with contextlib.closing(writer), contextlib.suppress(OSError):
        writer.write(request)
        if (await asyncio.wait_for(reader.read(), CLIENT_TIMEOUT)).startswith(b"HTTP/1.1 200"):
            return clock.now() - began
    return CLIENT_TIMEOUT


async def play(sidecar, servers, request):
    """Returns how many requests failed, and the median latency of the last phase."""
    began, sent = clock.now(), []
    for seconds, wait in PHASES:
        for server in servers:
            server.begin_phase(wait)
        for _ in range(seconds * RATE):
            await asyncio.sleep(began + len(sent) / RATE - clock.now())
            sent.append(asyncio.create_task(latency(sidecar.port, request)))
    latencies = await asyncio.gather(*sent)
    return latencies.count(CLIENT_TIMEOUT), statistics.median(latencies[-PHASES[-1][0] * RATE:])


def test_each_example_with_such_an_option_has_a_scenario():
    names = {file.stem for file in EXAMPLES.glob("*.toml")
             if any(OPTIONS & table.keys() for _, table in tables_of(file.stem))}
    assert names == {scenario[0] for scenario in SCENARIOS}


@pytest.mark.parametrize("name, listener, method, host, path", SCENARIOS)
def test_an_example_recovers_as_it_does_without_its_options(name, listener, method, host, path):
    request = request_bytes(path, host, [("Content-Type", "application/json")], method,
                            json.dumps({}).encode() if method == "POST" else None, last=True)
    with contextlib.ExitStack() as stack:
        ways = [start(stack, name, listener, without) for without in ((), OPTIONS | {"health", "outlier"})]

        async def play_both():
            return await asyncio.gather(*(play(*way, request) for way in ways))

        (failed, median), (plain_failed, plain_median) = asyncio.run(play_both())
    print(f"{name} {method} {path}: {failed} failed, and the last median is {median:.2f} s; "
          f"without the options {plain_failed} and {plain_median:.2f} s")
    assert failed <= plain_failed
    # The bound is generous, because a batched request waits for up to two calls.
    assert median < 3 * plain_median
