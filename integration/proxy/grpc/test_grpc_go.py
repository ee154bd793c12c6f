"""Makes the same calls to an unchanged Go gRPC server, directly and through outrider
(docs/http2.md)."""
import contextlib
import os
import pathlib
import shutil
import signal
import subprocess

import pytest

from harness import Process, accepts, clock, free_port
from harness.faults.far_link import FarLink
from harness.protocols.grpc_calls import Talk
from harness.protocols.grpc_peers import begin, channel, result
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.traffic.resilience import cluster_of, wait_for_state

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

GOPATH = pathlib.Path("/usr/share/gocode")
HEALTH = {"kind": "grpc", "interval": "1s", "timeout": "1s", "unhealthy_after": 1, "healthy_after": 1}
LINK = {"round_trip": 0.03, "rate": 80e6}
UNAVAILABLE = 14


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    if not shutil.which("go") or not (GOPATH / "src/google.golang.org/grpc").is_dir():
        pytest.skip("Go or golang-google-grpc-dev is not installed (scripts/setup nightly)")
    directory = tmp_path_factory.mktemp("go")
    environment = {**os.environ, "GOCACHE": os.environ.get("GOCACHE", str(directory / "cache")),
                   "GO111MODULE": "off", "GOPATH": str(GOPATH), "GOFLAGS": "", "CGO_ENABLED": "0"}
    source = pathlib.Path(__file__).with_name("grpc_server.go")
    subprocess.run(["go", "build", "-o", directory / "server", source], check=True, env=environment,
                   timeout=400)
    return directory / "server"


class GoServer(Process):
    name = "grpc-go"

    def __init__(self, program):
        super().__init__()
        self.program, self.port = program, free_port()

    def command(self):
        return [str(self.program), str(self.port)]

    def ready(self):
        return accepts(self.port)

    def stop(self):
        self.kill()
        shutil.rmtree(self.directory)


@pytest.fixture
def server(program):
    with GoServer(program) as made:
        yield made


def sidecar_for(port, **keys):
    return Sidecar(route(cluster="app") + cluster("app", port, **keys), drain={"timeout": "1s"})


def watch(through):
    running = begin(through, b"first", "/t.T/Watch", timeout=120)
    assert next(running) == b"first"
    return running


def test_calls_end_as_they_do_without_the_sidecar(server):
    large = os.urandom(3 << 20)
    calls = [("Echo", [b"a"], 20), ("Echo", [], 20), ("Echo", [b"", large, b"b"], 20),
             ("Size", [large] * 3, 20), ("Size", [bytes(5 << 20)], 20), ("Bytes", [b"3000000"], 20),
             ("Find", ["Jörg 100%".encode()], 20), ("Missing", [b""], 20), ("Hang", [b""], 0.3)]

    def outcomes(port):
        with channel(port) as through:
            for method, messages, timeout in calls:
                got = result(through.stream_stream(f"/t.T/{method}")(iter(messages), timeout=timeout,
                                                                     metadata=[("mine-bin", b"\0\xff")]))
                # The client, the server and the sidecar race to report a deadline.
                yield got[:2] if method == "Hang" else (*got[:3], got.trailers.get("mine-bin"))

    direct = list(outcomes(server.port))
    assert [one[0] for one in direct] == [0, 0, 0, 0, 8, 0, 5, 12, 4]
    with sidecar_for(server.port) as sidecar:
        assert list(outcomes(sidecar.port)) == direct


@pytest.mark.parametrize("limits", [{}, {"max_connections": 1}], ids=["default", "one connection"])
def test_a_call_passes_beside_300_watches(server, limits):
    with sidecar_for(server.port, limits=limits) as sidecar, contextlib.ExitStack() as stack:
        for port in (server.port, sidecar.port):
            through = stack.enter_context(channel(port))
            watches = [watch(through) for _ in range(300)]
            assert result(begin(through, b"x", "/t.T/Echo")).code == 0
            assert not any(one.done() for one in watches)


@pytest.mark.parametrize("method, request_size", [("Size", 4_000_000), ("Bytes", 0)], ids=["up", "down"])
def test_two_sidecars_30_ms_apart_reach_half_of_the_direct_rate(server, method, request_size):
    message = bytes(request_size) or b"4000000"

    def seconds(through):
        began = clock.now()
        got = result(through.stream_stream(f"/t.T/{method}")(iter([message] * 8), timeout=60))
        assert (got.code, len(got.messages)) == (0, 8)
        return clock.now() - began

    with FarLink(server.port, **LINK) as link, sidecar_for(server.port) as far, \
         FarLink(far.port, **LINK) as between, sidecar_for(between.port) as near, \
         channel(link.port) as direct, channel(near.port) as through:
        # The runs alternate, and the best of each kind counts, so other load on the machine cancels out.
        best = [min(times) for times in zip(*[(seconds(direct), seconds(through)) for _ in range(5)])]
    print(f"{method}: {32 / best[0]:.0f} MB/s directly, {32 / best[1]:.0f} MB/s through two sidecars")
    assert best[1] <= 2 * best[0]


def test_a_lost_server_ends_a_watch_as_it_does_without_the_sidecar(server):
    with sidecar_for(server.port) as sidecar, channel(server.port) as direct, \
         channel(sidecar.port) as through:
        watches = [watch(direct), watch(through)]
        server.kill()
        assert [result(one).code for one in watches] == [UNAVAILABLE] * 2


def test_streams_end_when_an_unhealthy_or_removed_server_is_frozen(server):
    with sidecar_for(server.port, health=HEALTH) as checking, sidecar_for(server.port) as removing, \
         channel(checking.port) as one, channel(removing.port) as other:
        running = [watch(one), watch(other), begin(one, b"", "/t.T/Hang", timeout=None)]
        wait_until(lambda: cluster_of(checking)["endpoints"][0]["in_flight"] == 2)
        server.signal(signal.SIGSTOP)
        began = clock.now()
        assert removing.reload(route(cluster="app") + cluster("app", free_port()))[0] == 200
        wait_until(lambda: any(call.done() for call in running), 60)
        assert clock.now() - began >= 20
        wait_until(lambda: all(call.done() for call in running), 30)
        ends = [result(call) for call in running]
    assert [end.code for end in ends] == [UNAVAILABLE] * 3
    assert all("PING" in end.details for end in ends)


def test_a_silent_stream_outlives_a_server_whose_health_keeps_changing(server):
    """The sidecar sends a PING when a health check fails, but must not send too many: this server closes a
    connection on the fourth PING within five minutes."""
    with sidecar_for(server.port, health=HEALTH) as sidecar, channel(server.port) as direct, \
         channel(sidecar.port) as through:
        (talk := Talk(through, timeout=None, method="/t.T/Echo")).say(b"a")
        for _ in range(6):
            for status, state, lasts in ((b"NOT_SERVING", "unhealthy", 6), (b"SERVING", "healthy", 0)):
                assert result(begin(direct, status, "/t.T/SetHealth")).code == 0
                wait_for_state(sidecar, server.port, state)
                clock.sleep(lasts)
        talk.say(b"b")
        assert talk.end().code == 0
