"""A sidecar passes on the signals that make callers fail over, such as closed connections and
GOAWAY (docs/restarts.md).

A test with the fixture `front` runs twice: with sidecars, and without.
"""
import contextlib
import json
import select
import socket
import socketserver
import threading

import pytest

from harness import Nginx, accepts, clock, free_port
from harness.clock import DEADLINE
from harness.leadership.ledger_group import Group
from harness.protocols import frames
from harness.protocols.frames import FrameClient
from harness.protocols.grpc_calls import Talk
from harness.protocols.grpc_peers import GrpcServer, begin, channel, result
from harness.protocols.http2_upstream import INTERNAL_ERROR, NO_ERROR, Http2Upstream
from harness.sidecar import Sidecar, app, ask, cluster, listener, request_bytes, route, wait_until
from harness.traffic.pause import Pause, wait_until_held
from harness.traffic.resilience import endpoint_of
from harness.upstream import ScriptedUpstream
from harness.wire import RawClient, Truncated

NO_HOLD = {"hold": "0s"}


@pytest.fixture
def keep():
    with contextlib.ExitStack() as stack:
        yield stack.enter_context


def to(port, **keys):
    return route(cluster="app") + cluster("app", port, **keys)


def is_ready(sidecar):
    return sidecar.admin("/ready").status == 200


@pytest.fixture(params=["sidecar", "direct"])
def front(request, keep):
    """Returns a function that gives the port at which callers reach a service."""
    def port_of(application, **keys):
        if request.param == "direct":
            return application.port
        sidecar = keep(Sidecar(to(application.port, **keys), workers=2))
        wait_until(lambda: is_ready(sidecar))
        return sidecar.port
    return port_of


class Balancer(socketserver.ThreadingTCPServer):
    """Relays each new connection to `target`, and leaves open ones alone, as a Kubernetes Service does."""

    daemon_threads = allow_reuse_address = True

    def __init__(self, target):
        self.target, self.port = target, free_port()
        super().__init__(("127.0.0.1", self.port), None)
        threading.Thread(target=self.serve_forever, args=[0.02], daemon=True).start()

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def finish_request(self, client, _):
        with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", self.target)) as server:
            other = {client.fileno(): (client, server), server.fileno(): (server, client)}
            poll = select.poll()
            for number in other:
                poll.register(number, select.POLLIN)
            while True:
                for number, _ in poll.poll():
                    source, sink = other[number]
                    data = source.recv(1 << 16)
                    if not data:
                        return
                    sink.sendall(data)


def code_of(through, timeout=DEADLINE, **options):
    return result(begin(through, timeout=timeout, **options)).code


def got_goaway(client):
    # Use two PINGs. If a GOAWAY is queued in the same event loop iteration as the first PING's
    # acknowledgement, that acknowledgement can arrive before the GOAWAY.
    client.barrier()
    client.barrier()
    return bool(client.goaways)


def wait_until_closed(port):
    def refuses():
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) != 0
    wait_until(refuses, what="the closed port")


# ---- a service that stays down -----------------------------------------------------------------------------


def test_a_keep_alive_client_leaves_a_dead_replica(keep, front):
    dead, alive = keep(app()), keep(app())
    balancer = keep(Balancer(front(dead, limits={"hold": "200ms"})))
    client = keep(RawClient(balancer.port))
    assert not ask(client).closes
    balancer.target = alive.port
    dead.stop()
    with contextlib.suppress(Truncated):
        wait_until(lambda: ask(client).closes)
    assert ask(keep(RawClient(balancer.port))).status == 200


@pytest.mark.slow
@pytest.mark.parametrize("deadline", [2, 20])
def test_a_grpc_client_leaves_a_dead_replica(keep, front, deadline):
    dead, alive = keep(Http2Upstream(lambda stream: stream.grpc_reply(b"x"))), keep(GrpcServer())
    balancer = keep(Balancer(front(dead)))
    with channel(balancer.port) as through:
        assert code_of(through) == 0
        balancer.target = alive.port
        # A crash sends no GOAWAY.
        dead.stop()
        wait_until(lambda: code_of(through, deadline) == 0)


def test_a_canceled_request_ends_its_connection_only_after_hold(keep):
    def cancel_one():
        stream = client.request()
        wait_until_held(sidecar, 1)
        client.send(frames.reset(stream))
        wait_until_held(sidecar, 0)

    application = keep(app())
    sidecar = keep(Sidecar(to(application.port)))
    assert is_ready(sidecar)
    client = keep(FrameClient(sidecar.port))
    with clock.stopped():
        application.stop()
        cancel_one()
        assert is_ready(sidecar) and not got_goaway(client)
        clock.advance(6)
        assert not is_ready(sidecar) and not got_goaway(client)
        cancel_one()
        assert client.end() == NO_ERROR


def test_failures_end_connections_only_while_the_service_is_down_although_nobody_asks_ready(keep):
    def closes():
        with RawClient(sidecar.port) as client:
            response = ask(client)
        assert response.status >= 500
        return response.closes

    port = free_port()
    sidecar = keep(Sidecar(to(port, limits={"hold": "10ms"})))
    wait_until(closes)
    keep(ScriptedUpstream(lambda exchange: exchange.reply(500, body=b""), port=port))
    wait_until(lambda: not closes())
    assert sidecar.admin("/health/fail", "POST").status == 200
    assert not is_ready(sidecar) and not closes()


# ---- GOAWAY ------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_limit_on_the_age_of_connections_brings_clients_to_a_new_replica(keep, front):
    old, new = keep(GrpcServer(options=[("grpc.max_connection_age_ms", 2000)])), keep(GrpcServer())
    balancer = keep(Balancer(front(old)))
    with channel(balancer.port) as through:
        talk = Talk(through, DEADLINE)
        talk.say(b"before")
        balancer.target = new.port
        wait_until(lambda: code_of(through) == 0 and new.calls)
        talk.say(b"after")
        assert talk.end().code == 0


def test_a_goaway_reaches_the_http2_clients_of_that_connection_and_no_others(keep):
    upstream = keep(Http2Upstream(lambda stream: stream.path == "/open" or stream.reply()))
    sidecar = keep(Sidecar(to(upstream.port, protocol="http2")))
    earlier, present, other = (keep(FrameClient(sidecar.port)) for _ in range(3))
    http1 = keep(RawClient(sidecar.port))
    with FrameClient(sidecar.port) as gone:
        assert gone.get().status == earlier.get().status == ask(http1).status == 200
    stream = present.request("/open")
    wait_until(lambda: len(upstream.streams) == 4)
    assert other.get().status == 200
    assert [len(one.streams) for one in upstream.connections] == [4, 1]

    upstream.connections[0].goaway(upstream.streams[3].id)
    assert earlier.end() == NO_ERROR
    present.until(lambda: len(present.goaways) == 2)
    upstream.streams[3].reply(b"whole")
    assert present.response(stream).body == b"whole"
    assert not got_goaway(other) and not ask(http1).closes


@pytest.mark.parametrize("local, code", [(False, NO_ERROR), (True, INTERNAL_ERROR)])
def test_a_goaway_of_another_cluster_or_with_an_error_is_not_passed_on(keep, local, code):
    upstream = keep(Http2Upstream())
    source = {"endpoints": [f"127.0.0.1:{upstream.port}"]} if local else \
        {"discover": f"dns:localhost:{upstream.port}"}
    sidecar = keep(Sidecar(route(cluster="app") + cluster("app", protocol="http2", **source)))
    client = keep(FrameClient(sidecar.port))
    assert client.get().status == 200
    connection = upstream.streams[0].connection
    connection.goaway(1, code)
    wait_until(lambda: connection.closed)
    assert not got_goaway(client)


def test_a_client_follows_at_most_16_connections_at_a_time(keep):
    upstreams = [keep(Http2Upstream()) for _ in range(17)]
    ports = [one.port for one in upstreams]
    sidecar = keep(Sidecar("".join(route(f"r{port}", match={"path": f"/{port}"}, cluster=f"c{port}")
                                   + cluster(f"c{port}", port, protocol="http2") for port in ports)))
    client = keep(FrameClient(sidecar.port))
    assert {client.get(f"/{port}").status for port in ports} == {200}
    first, last = upstreams[0].connections[0], upstreams[-1].connections[0]
    last.goaway(1)
    first.goaway(1, INTERNAL_ERROR)
    wait_until(lambda: first.closed and last.closed)
    assert client.get(f"/{ports[-1]}").status == 200 and not got_goaway(client)
    upstreams[-1].connections[1].goaway(1)
    assert client.end() == NO_ERROR


# ---- hold = "0s" -------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_round_robin_of_grpc_avoids_a_stopped_replica_and_returns(keep, front):
    away, other = keep(GrpcServer(port=free_port())), keep(GrpcServer())
    ports = [front(one, limits=NO_HOLD) for one in (away, other)]
    with channel(*ports, options=[("grpc.lb_policy_name", "round_robin")]) as through:
        wait_until(lambda: code_of(through) == 0 and away.calls and other.calls)
        away.stop()
        wait_until_closed(ports[0])
        assert [code_of(through) for _ in range(50)].count(0) >= 49
        back = keep(GrpcServer(port=away.port))
        wait_until(lambda: code_of(through) == 0 and back.calls)


@pytest.mark.needs("nginx")
def test_nginx_sends_its_posts_to_the_other_replica(keep, front):
    away, other = keep(app()), keep(app())
    ports = [front(one, limits=NO_HOLD) for one in (away, other)]
    nginx = Nginx(ports[0], timeout="1m")
    nginx.more_servers = f"server 127.0.0.1:{ports[1]};"
    client = keep(RawClient(keep(nginx).port))
    wait_until(lambda: ask(client).status == 200 and away.heads and other.heads)
    away.stop()
    wait_until_closed(ports[0])
    assert [ask(client, method="POST", body=b"x").status for _ in range(50)].count(200) >= 49


@pytest.mark.slow
def test_wait_for_ready_outlasts_an_outage(keep, front):
    server = keep(GrpcServer(port=free_port()))
    port = front(server, limits=NO_HOLD)
    server.stop()
    wait_until_closed(port)
    with channel(port) as through:
        waiting = begin(through, timeout=DEADLINE, wait_for_ready=True)
        assert code_of(through) == 14
        keep(GrpcServer(port=server.port))
        assert result(waiting).code == 0


def test_connections_end_in_order_and_the_port_stays_reserved(keep):
    upstream = keep(Http2Upstream(lambda stream: stream.path == "/open" or stream.reply()))
    sidecar = keep(Sidecar(to(upstream.port, protocol="http2", limits=NO_HOLD), workers=2))
    idle, busy = keep(RawClient(sidecar.port)), keep(RawClient(sidecar.port))
    http2 = keep(FrameClient(sidecar.port))
    with clock.stopped():
        assert ask(idle).status == 200
        busy.send(request_bytes("/open"))
        wait_until(lambda: len(upstream.streams) == 2)
        clock.advance(0.2)
        upstream.listener.shutdown(socket.SHUT_RDWR)
        assert not is_ready(sidecar)
        assert idle.sock.recv(1) == b"" and http2.end() == NO_ERROR
    wait_until_closed(sidecar.port)
    upstream.streams[1].reply()
    response = busy.response()
    assert response.status == 200 and response.closes
    with pytest.raises(OSError, match="in use"):
        socket.create_server(("127.0.0.1", sidecar.port))

    upstream.stop()
    keep(Http2Upstream(port=upstream.port))
    wait_until(lambda: is_ready(sidecar))
    assert sidecar.get().status == 200


@pytest.mark.parametrize("make, protocol", [(app, "http1"), (Http2Upstream, "http2")])
def test_an_exit_closes_the_port_and_a_callers_pool_before_any_request_fails(keep, make, protocol):
    upstream = keep(make())
    sidecar = keep(Sidecar(to(upstream.port, protocol=protocol, limits=NO_HOLD)))
    with clock.stopped():
        unused, *pool = (keep(RawClient(sidecar.port)) for _ in range(9))
        assert {ask(client).status for client in pool} == {200}
        upstream.stop()
        wait_until_closed(sidecar.port)
        clock.advance(0.02)
        assert {client.sock.recv(1) for client in [unused, *pool]} == {b""}
    assert endpoint_of(sidecar, upstream.port)["state"] == "unhealthy"


def test_a_drain_keeps_a_closed_port_closed(keep):
    port = free_port()
    sidecar = keep(Sidecar(to(port, limits=NO_HOLD), drain={"delay": "2s"}))
    wait_until_closed(sidecar.port)
    with clock.stopped():
        assert sidecar.admin("/drain", "POST").status < 300
        keep(ScriptedUpstream(port=port))
        clock.advance(1)
        assert not is_ready(sidecar) and not accepts(sidecar.port)
        clock.advance(1)
    assert sidecar.wait() == 0


def test_a_closed_port_opens_only_when_the_check_passes(keep):
    old = keep(app())
    port, status = old.port, [503]
    sidecar = keep(Sidecar(to(port, limits=NO_HOLD, health={"interval": "1m", "healthy_after": 1})))
    wait_until(lambda: is_ready(sidecar))
    old.stop()
    wait_until_closed(sidecar.port)
    keep(ScriptedUpstream(lambda exchange: exchange.reply(status[0], body=b""), port=port))
    assert not is_ready(sidecar) and not accepts(sidecar.port)
    status[0] = 200
    wait_until(lambda: accepts(sidecar.port))
    assert sidecar.get().status == 200


def test_reloads_open_a_port_that_serves_more_than_the_service(keep):
    alone = to(free_port(), limits=NO_HOLD)
    second = route("second", match={"path": "/second"}, cluster="second")
    sidecar = keep(Sidecar(alone))
    for more in (route("own", match={"path": "/own"}, respond={"status": 200}),
                 second + cluster("second", free_port()),
                 second + cluster("second", keep(app()).port, limits=NO_HOLD),
                 second + cluster("second", "192.0.2.1:80", limits=NO_HOLD)):
        wait_until_closed(sidecar.port)
        assert sidecar.reload(more + alone)[0] == 200
        assert sidecar.get().status in (502, 503)
        assert sidecar.reload(alone)[0] == 200
    wait_until_closed(sidecar.port)
    sidecar.listeners = listener(free_port())
    assert sidecar.reload()[0] == 200
    socket.create_server(("127.0.0.1", sidecar.port)).close()


def test_the_port_stays_open_under_pause(keep):
    application = keep(app())
    sidecar = keep(Sidecar(to(application.port, limits=NO_HOLD)))
    pause = keep(Pause(sidecar))
    assert pause.command_started()
    application.stop()
    assert is_ready(sidecar)
    client = keep(RawClient(sidecar.port))
    client.send(request_bytes())
    wait_until_held(sidecar, 1)
    keep(ScriptedUpstream(port=application.port))
    pause.finish()
    response = client.response()
    assert response.status == 200 and not response.closes


@pytest.mark.slow
def test_a_guarded_port_stays_open_and_forwards():
    group = Group(hold="20s")
    for sidecar in group.sidecars:
        sidecar.body = sidecar.body.replace("[[cluster]]\n", '[[cluster]]\nlimits = { hold = "0s" }\n')
    with group:
        leader = group.leader()
        follower = next(one for one in group.sidecars if one is not leader)
        follower.ledger.stop()
        wait_until(lambda: not is_ready(follower))
        assert follower.get().status == 200


# ---- a client's own retries --------------------------------------------------------------------------------


def test_a_retry_policy_repeats_a_call_that_lost_its_server(keep, front):
    policy = {"maxAttempts": 5, "initialBackoff": "0.05s", "maxBackoff": "1s", "backoffMultiplier": 2,
              "retryableStatusCodes": ["UNAVAILABLE"]}
    config = json.dumps({"methodConfig": [{"name": [{}], "retryPolicy": policy}]})
    upstream = keep(Http2Upstream(
        lambda stream: stream.connection.close() if len(upstream.streams) == 1 else stream.grpc_reply(b"x")))
    with channel(front(upstream), options=[("grpc.service_config", config)]) as through:
        assert code_of(through, wait_for_ready=True) == 0
    assert len(upstream.streams) == 2
