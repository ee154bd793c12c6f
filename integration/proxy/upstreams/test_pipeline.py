"""Tests pipelined connections to an upstream: which requests are pipelined, in which
order, and what happens when a connection breaks.

The upstreams respond in order, a few milliseconds after each request arrives, so that requests queue up.
"""
import asyncio
import contextlib
import socket
import threading

import pytest

from harness import clock
from harness.clock import DEADLINE
from harness.protocols.pki import LEDGER, WEB, TlsSidecar, server_context
from harness.sidecar import Sidecar, ask, cluster, request_bytes, route, wait_until
from harness.traffic.pipelining import PipeliningUpstream, counted, pipelined, prove
from harness.traffic.resilience import Waiting, endpoint_of
from harness.wire import ProtocolError, RawClient

CLIENTS = 16


class Clients:
    """Many clients that each send one request after another until they are stopped. `wrong` lists the
    responses that do not match their request."""

    def __init__(self, port, count=CLIENTS, method="GET"):
        self.port, self.method = port, method
        self.stopping = threading.Event()
        self.lock = threading.Lock()
        self.responses, self.wrong, self.statuses = 0, [], {}
        self.threads = [threading.Thread(target=self.run, args=(i,), daemon=True) for i in range(count)]

    def run(self, number):
        count = 0
        with RawClient(self.port) as client:
            while not self.stopping.is_set():
                count += 1
                target = f"/{number}/{count}"
                try:
                    response = ask(client, target, method=self.method)
                except ProtocolError as error:
                    self.wrong.append(f"{target}: {error}")
                    return
                with self.lock:
                    self.responses += 1
                    self.statuses[response.status] = self.statuses.get(response.status, 0) + 1
                    if response.status == 200 and response.body != target.encode():
                        self.wrong.append(f"{target}: {response.body[:100]!r}")
                if response.closes:
                    return

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self.stopping.set()
        for thread in self.threads:
            thread.join(DEADLINE)
        assert not self.wrong, self.wrong[:5]


def pipelined_count(sidecar):
    return counted(sidecar, "pipeline_requests_total")


@contextlib.contextmanager
def pipelining(upstream, at_least=200, count=CLIENTS, **keys):
    """Yields a sidecar in front of the upstream, and its clients, once that many requests were pipelined. The
    clock is stopped, so that the sidecar never finishes comparing speeds and the endpoint stays pipelined."""
    with upstream, Sidecar(pipelined(upstream.port, **keys)) as sidecar, clock.stopped(), \
         Clients(sidecar.port, count) as clients:
        wait_until(lambda: pipelined_count(sidecar) >= at_least, 60, f"{at_least} pipelined requests")
        yield sidecar, clients


@pytest.mark.parametrize("connections", [1, 3])
def test_32_clients_share_as_many_sockets_as_the_file_says(connections):
    upstream = PipeliningUpstream(latency=0.002)

    def samples():
        return [len(seen) for index, seen in enumerate(upstream.connections) if index not in upstream.shared]

    with pipelining(upstream, 1000, count=32, connections=connections):
        wait_until(lambda: len(upstream.shared) >= connections, 60, "pipelining")
        wait_until(lambda: connections == 1 or sum(samples()) >= 8, 60, "the sample")
    assert len(upstream.shared) == connections
    assert samples() == ([] if connections == 1 else [8])


def test_an_endpoint_that_pipelining_slows_gets_pooled_connections_and_no_request_twice():
    upstream = PipeliningUpstream(latency=0.02, in_turn=True)
    with upstream, Sidecar(pipelined(upstream.port)) as sidecar, Clients(sidecar.port) as clients:
        wait_until(lambda: counted(sidecar, "pipeline_fallbacks_total") >= 1, DEADLINE, "the fall-back")
        sidecar.wait_for_log("falls back to pooled connections: it responds slower to pipelined requests")
        wait_until(lambda: "slower" in endpoint_of(sidecar, upstream.port).get("pooled_because", ""))
        wait_until(lambda: counted(sidecar, "pipeline_depth") == 0)
    assert set(clients.statuses) == {200} and set(upstream.times_seen().values()) == {1}


@pytest.mark.slow
def test_pipelining_comes_back_when_the_endpoint_has_changed():
    upstream = PipeliningUpstream(latency=0.02, in_turn=True)
    with upstream, Sidecar(pipelined(upstream.port)) as sidecar:
        with Clients(sidecar.port) as clients:
            wait_until(lambda: counted(sidecar, "pipeline_fallbacks_total") >= 1, DEADLINE, "the fall-back")
        upstream.in_turn = False

        def came_back():
            # advance() waits until all threads are idle, so no clients may be running here.
            clock.advance(30)
            with Clients(sidecar.port) as more:
                wait_until(lambda: more.responses > 200, DEADLINE, "responses")
                clock.sleep(1)
            assert set(more.statuses) == {200}
            return "takes pipelined connections again" in sidecar.log(limit=None)

        wait_until(came_back, 600, "pipelining")
    assert set(clients.statuses) == {200}


@pytest.mark.slow
def test_near_max_connections_a_slowed_endpoint_still_gets_pipelined_requests():
    with PipeliningUpstream(latency=0.02, in_turn=True) as upstream:
        text = route(cluster="app") + cluster("app", upstream.port, limits={"max_connections": 8},
                                              pipelining={"trust_order": True, "stall_timeout": "1h"})
        with Sidecar(text, workers=1) as sidecar, Clients(sidecar.port) as clients:
            wait_until(lambda: counted(sidecar, "pipeline_fallbacks_total") >= 1, DEADLINE, "the fall-back")
            before = pipelined_count(sidecar)
            wait_until(lambda: pipelined_count(sidecar) > before + 20)
    assert set(clients.statuses) == {200}
    assert len(upstream.connections) == 7, "the last connection stays free"


class FewThreadsUpstream(PipeliningUpstream):
    """Serves six connections at a time. Further ones wait, or get a 429."""

    def __init__(self, refuses):
        super().__init__(latency=0.02, in_turn=True)
        self.refuses = refuses
        self.threads = asyncio.Semaphore(6)
        self.surplus = self.queued = 0

    async def serve(self, reader, writer):
        self.surplus += self.threads.locked()
        if self.threads.locked() and self.refuses:
            await reader.readuntil(b"\r\n\r\n")
            writer.write(b"HTTP/1.1 429 No\r\nConnection: close\r\nContent-Length: 0\r\n\r\n")
            writer.close()
            return
        self.queued += 1
        async with self.threads:
            self.queued -= 1
            await super().serve(reader, writer)


@pytest.mark.slow
@pytest.mark.parametrize("refuses", [False, True])
def test_an_endpoint_that_serves_few_connections_stays_pipelined(refuses):
    upstream = FewThreadsUpstream(refuses)
    with upstream, Sidecar(pipelined(upstream.port)) as sidecar, Clients(sidecar.port) as clients:
        wait_until(lambda: upstream.surplus >= 4, what="a trial")
        before = pipelined_count(sidecar)
        wait_until(lambda: pipelined_count(sidecar) > before + 50 and upstream.queued == 0)
        assert counted(sidecar, "pipeline_fallbacks_total") == 0
    assert set(clients.statuses) == ({200, 429} if refuses else {200})


def test_requests_beyond_depth_take_pooled_connections():
    gate = threading.Event()
    with PipeliningUpstream(lambda _, target: gate if target == "/0" else None) as upstream, \
         Sidecar(pipelined(upstream.port, connections=1, depth=3)) as sidecar, \
         Waiting(sidecar.port) as waiting:
        prove(sidecar)
        clients = []
        for number in range(3):
            clients.append(waiting.send(f"/{number}"))
            wait_until(lambda: upstream.times_seen()[f"/{number}"] == 1)
        assert sidecar.get("/beyond").body == b"/beyond"
        gate.set()
        assert [waiting.response(client).body for client in clients] == [b"/0", b"/1", b"/2"]
    assert [len(seen) for seen in upstream.connections] == [6, 1]


def test_an_endpoint_that_refuses_a_pipelined_connection_is_left_out():
    with PipeliningUpstream() as upstream, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        body = route(cluster="app") + cluster("app", closed.getsockname()[1], upstream.port,
                                              balance="round-robin", pipelining={"trust_order": True})
        with Sidecar(body) as sidecar:
            assert [sidecar.get().status for _ in range(4)] == [200] * 4
            assert sidecar.json("/clusters")["clusters"][0]["endpoints"][0]["state"] == "unhealthy"


def test_many_requests_share_a_socket_and_each_gets_its_own_response():
    upstream = PipeliningUpstream()
    with pipelining(upstream, 200) as (sidecar, clients):
        wait_until(lambda: upstream.most >= 3, 20, "requests that wait behind others")
        endpoint = sidecar.json("/clusters")["clusters"][0]["endpoints"][0]
        assert endpoint["pipelined_connections"] >= 1 and {"pipeline_depth", "stalls"} <= endpoint.keys()
        assert "pooled_because" not in endpoint
    assert set(clients.statuses) == {200}


def test_requests_are_pipelined_inside_tls():
    with PipeliningUpstream(tls=server_context(LEDGER)) as upstream, \
         TlsSidecar(pipelined(upstream.port) + 'tls = "mutual"\n', WEB, "off") as sidecar, \
         Clients(sidecar.port) as clients:
        wait_until(lambda: upstream.most >= 3, 60, "requests that wait behind others")
    assert set(clients.statuses) == {200}


def test_with_one_connection_requests_arrive_in_the_order_in_which_they_were_sent():
    upstream = PipeliningUpstream()
    with pipelining(upstream, 200, connections=1) as (sidecar, clients):
        assert sidecar.json("/clusters")["clusters"][0]["endpoints"][0]["pipelined_connections"] == 1
        # One client sends many requests at once. They must reach the upstream in the same order.
        with RawClient(sidecar.port) as client:
            client.send(b"".join(request_bytes(f"/ordered/{i}") for i in range(8)))
            for i in range(8):
                assert client.response().body == b"/ordered/%d" % i
    longest = max(upstream.connections, key=len)
    for number in range(CLIENTS):
        order = [int(t.rsplit("/", 1)[1]) for m, t in longest if t.startswith(f"/{number}/")]
        assert order == sorted(order) and len(order) == len(set(order))
    order = [int(t.rsplit("/", 1)[1]) for m, t in longest if t.startswith("/ordered/")]
    assert order == list(range(8))


def test_a_reset_costs_no_client_its_response():
    responded, broken = {}, []

    def hook(connection, _):
        # Reset the first three connections that have further requests waiting.
        responded[connection] = responded.get(connection, 0) + 1
        if upstream.waiting[connection] >= 1 and responded[connection] > 20 and len(broken) < 3:
            broken.append(connection)
            return "reset"
        return None

    upstream = PipeliningUpstream(hook)
    with pipelining(upstream, 100) as (sidecar, clients):
        wait_until(lambda: counted(sidecar, "pipeline_resends_total") >= 1, 60, "a replay")
        before = clients.responses
        wait_until(lambda: clients.responses > before + 200, 20, "more answers")
    assert set(clients.statuses) == {200}, clients.statuses


def test_a_reset_after_each_number_of_responses_repeats_each_request_once_at_most():
    """Resets connections that have requests waiting: before the first of those is served, after one, after
    two, and so on."""
    left, responded, done = {}, {}, []
    wanted = list(range(4))

    def hook(connection, _):
        responded[connection] = responded.get(connection, 0) + 1
        if connection in left:
            left[connection][1] -= 1
            if left[connection][1] < 0:
                done.append(left.pop(connection)[0])
                return "reset"
        elif not left and len(done) < len(wanted) and responded[connection] > 20:
            k = wanted[len(done)]
            if upstream.waiting[connection] >= k + 1:
                left[connection] = [k, k]
        return None

    upstream = PipeliningUpstream(hook)
    with pipelining(upstream, 100, connections=1, depth=8) as (sidecar, clients):
        wait_until(lambda: len(done) == len(wanted), 60, "resets")
        assert counted(sidecar, "pipeline_resends_total") >= 1
        before = clients.responses
        wait_until(lambda: clients.responses > before + 200, 30, "more answers")
    assert set(clients.statuses) == {200}, clients.statuses
    assert max(upstream.times_seen().values()) <= 2


@pytest.mark.parametrize("method, body", [("POST", b"x"), ("PUT", b"x"), ("PUT", None), ("DELETE", None)])
def test_a_write_is_never_pipelined(method, body):
    upstream = PipeliningUpstream()
    with pipelining(upstream, 100) as (sidecar, clients):
        for i in range(10):
            assert sidecar.get(f"/write/{i}", method=method, body=body).body == b"/write/%d" % i
    assert upstream.shared
    for number in upstream.shared:
        assert {seen for seen, _ in upstream.connections[number]} == {"GET"}


def test_head_is_never_pipelined():
    """This upstream responds to HEAD with a body, so all later responses in a pipeline would go to the wrong
    clients."""
    with pipelining(PipeliningUpstream(), 200) as (sidecar, clients):
        for number in range(50):
            assert sidecar.get(f"/head/{number}", method="HEAD").status == 200
        before = clients.responses
        wait_until(lambda: clients.responses > before + 100)


def test_an_upstream_that_closes_after_each_response_gets_pooled_connections():
    def hook(_, target):
        body = target.encode()
        return b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)

    upstream = PipeliningUpstream(hook)
    with upstream, Sidecar(pipelined(upstream.port)) as sidecar, Clients(sidecar.port, 8) as clients:
        wait_until(lambda: counted(sidecar, "pipeline_fallbacks_total") >= 1, 40, "the fall-back")
        endpoint = sidecar.json("/clusters")["clusters"][0]["endpoints"][0]
        assert "closes" in endpoint["pooled_because"]
        before = clients.responses
        wait_until(lambda: clients.responses > before + 50, 20, "more answers")
        sidecar.wait_for_log("falls back to pooled connections")
        assert sidecar.log(limit=None).count("falls back to pooled connections") == 1
    assert set(clients.statuses) == {200}, clients.statuses


def test_an_upstream_of_http_1_0_gets_pooled_connections():
    def hook(_, target):
        body = target.encode()
        return b"HTTP/1.0 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)

    upstream = PipeliningUpstream(hook)
    with upstream, Sidecar(pipelined(upstream.port)) as sidecar, Clients(sidecar.port, 8) as clients:
        wait_until(lambda: counted(sidecar, "pipeline_fallbacks_total") >= 1, 40, "the fall-back")
    assert set(clients.statuses) == {200}, clients.statuses


def test_after_a_stall_reads_are_sent_once_more_and_writes_are_not():
    gate = threading.Event()
    with PipeliningUpstream(lambda _, target: gate if target == "/slow" else None) as upstream, \
         Sidecar(pipelined(upstream.port, connections=1, stall_timeout="3s")) as sidecar, \
         Waiting(sidecar.port) as waiting:
        prove(sidecar)
        slow = waiting.send("/slow")
        wait_until(lambda: upstream.times_seen()["/slow"] == 1)
        methods = ("GET", "OPTIONS", "PUT", "DELETE")
        behind = {method: waiting.send(f"/{method}", method) for method in methods}
        for method, client in behind.items():
            assert waiting.response(client).body == f"/{method}".encode()
        assert sidecar.get("/new").body == b"/new"
        assert [counted(sidecar, f"pipeline_{name}_total") for name in ("stalls", "resends", "requests")] \
            == [1, 2, 7]
        gate.set()
        assert waiting.response(slow).body == b"/slow"
        wait_until(lambda: counted(sidecar, "pipeline_depth") == 0)
    assert upstream.times_seen() == {"/proof": 3, "/slow": 1, "/GET": 2, "/OPTIONS": 2, "/PUT": 1,
                                     "/DELETE": 1, "/new": 1}


@pytest.mark.parametrize("limit", [{"timeout": "300ms"},
                                   {"retry": {"on": ["503"], "per_try_timeout": "300ms"}}])
def test_timeouts_behind_a_slow_response_do_not_count_against_the_endpoint(limit):
    gate = threading.Event()
    with PipeliningUpstream(lambda _, target: gate if target == "/slow" else None) as upstream:
        text = (route(name="behind", cluster="app", match={"path": "/behind"}, **limit)
                + route(name="others", cluster="app")
                + cluster("app", upstream.port, outlier={"consecutive_failures": 1},
                          pipelining={"trust_order": True, "connections": 1, "stall_timeout": "1h"}))
        with Sidecar(text) as sidecar, Waiting(sidecar.port) as waiting:
            prove(sidecar)
            slow = waiting.send("/slow")
            wait_until(lambda: upstream.times_seen()["/slow"] == 1)
            assert sidecar.get("/behind").status == 504
            assert counted(sidecar, "outlier_ejections") == 0
            gate.set()
            assert waiting.response(slow).body == b"/slow"


def test_a_disconnect_does_not_affect_other_pipelined_requests():
    upstream = PipeliningUpstream()
    with pipelining(upstream, 100) as (sidecar, clients):
        for i in range(50):
            with RawClient(sidecar.port) as client:
                client.send(request_bytes(f"/gone/{i}"))
        before = clients.responses
        wait_until(lambda: clients.responses > before + 200, 20, "more answers")
        wait_until(lambda: all(e["in_flight"] <= CLIENTS
                               for e in sidecar.json("/clusters")["clusters"][0]["endpoints"]),
                   5, "nothing left behind")
    assert set(clients.statuses) == {200}


def test_reloads_and_the_end_lose_nothing():
    upstream, other = PipeliningUpstream(), PipeliningUpstream()
    with other, pipelining(upstream, 100) as (sidecar, clients):
        # switch to pooled connections
        status, _ = sidecar.reload(route(cluster="app") + cluster("app", upstream.port))
        assert status == 200
        wait_until(lambda: "pipelined_connections"
                   not in sidecar.json("/clusters")["clusters"][0]["endpoints"][0], 20, "pooled")
        wait_until(lambda: counted(sidecar, "pipeline_depth") == 0, 10, "the last answers")
        before = clients.responses
        wait_until(lambda: clients.responses > before + 100, 20, "answers from the pool")
        status, _ = sidecar.reload(pipelined(upstream.port))
        assert status == 200
        pipeline_counts = pipelined_count(sidecar)
        wait_until(lambda: pipelined_count(sidecar) > pipeline_counts + 100, 30, "pipelining again")
        sidecar.reload(pipelined(other.port))  # replace the endpoint
        wait_until(lambda: other.deepest() > 20, 20, "requests at the other")
    assert set(clients.statuses) == {200}, clients.statuses
