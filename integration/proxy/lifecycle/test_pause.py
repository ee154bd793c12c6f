"""`outrider pause` holds requests while a command restarts the service."""
import contextlib
import json
import re
import signal
import socket
import threading

import pytest

from harness import clock, free_port, toml_table
from harness.clock import DEADLINE
from harness.idempotency.keyed import keyed_route, post, posted, state_of
from harness.protocols import grpc_peers
from harness.protocols.grpc_calls import Hangs
from harness.sidecar import Sidecar, cluster, request_bytes, route, run, wait_until
from harness.traffic.pause import Pause, wait_for_log, wait_until_held
from harness.traffic.resilience import endpoint_of, wait_until_idle
from harness.upstream import ScriptedUpstream, respond_ok
from harness.wire import RawClient, Truncated

pytestmark = pytest.mark.threads

STORE = toml_table("[store.keys]", {"kind": "memory"})
POST = {"method": "POST", "body": b""}
EVENTS = (b"HTTP/1.1 200 OK\r\nContent-Type: Text/Event-Stream; charset=utf-8\r\n"
          b"Transfer-Encoding: chunked\r\n\r\n9\r\ndata: 1\n\n\r\n")
MODES = {"pooled": {}, "pipelined": {"pipelining": {"trust_order": True}}}


class Application(ScriptedUpstream):
    """/slow responds, and /download ends, when `go` is set. /events and /tunnel never end."""

    def __init__(self, port=0):
        self.go = threading.Event()
        super().__init__(self.serve, port)

    def serve(self, exchange):
        body, target = exchange.read_body(), exchange.request.target
        if target in (b"/events", b"/tunnel"):
            exchange.send(EVENTS if target == b"/events" else
                          b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: echo\r\nConnection: Upgrade\r\n\r\n")
            exchange.connection.wait_closed(60)
            return
        if target == b"/download":
            exchange.send(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\na")
            self.go.wait(DEADLINE)
            exchange.send(b"b")
            return
        if target == b"/slow":
            self.go.wait(DEADLINE)
        exchange.reply(body=body or target)

    def targets(self):
        return [request.target.decode() for request in self.requests]

    def wait_for_request(self, target, times=1):
        assert self.wait_for(lambda: self.targets().count(target) >= times, 20)

    def stop(self):
        self.go.set()
        super().stop()


@pytest.fixture
def keep():
    """Yields a function that enters a context manager for the rest of the test."""
    with contextlib.ExitStack() as stack:
        yield stack.enter_context


@pytest.fixture
def app(keep):
    return keep(Application())


@pytest.fixture
def send(keep):
    """Returns a function that sends a request on a new connection, and returns the client."""
    def send(sidecar, *arguments, **options):
        client = keep(sidecar.client())
        client.send(request_bytes(*arguments, **options))
        return client
    return send


def plain(port, **keys):
    return route(cluster="app") + cluster("app", port, **keys)


def keyed(port, route_keys=None, **keys):
    return keyed_route(**(route_keys or {})) + cluster("app", port, **keys) + STORE


def paused(keep, sidecar, *options):
    pause = keep(Pause(sidecar, *options))
    assert pause.command_started()
    return pause


def wait_until_holding(sidecar, times=1):
    """Waits until all workers are holding requests. The log line appears before the workers know of the
    pause, but they answer /clusters only afterward."""
    wait_for_log(sidecar, "pause: holding", times)
    sidecar.json("/clusters")


def all_closed(app):
    return app.wait_for(lambda: all(one.closed_by_proxy.is_set() for one in app.connections), 20)


def assert_refused(response):
    assert response.status == 503 and response.one("retry-after"), response
    assert b"taking too long to restart" in response.body


@pytest.mark.parametrize("mode", ["pooled", "pipelined"])
def test_pause_and_restart_end_to_end(keep, app, send, mode):
    sidecar = keep(Sidecar(keyed(app.port, limits={"hold": "0s"}, **MODES[mode]), workers=2))
    slow = send(sidecar, "/slow", **POST)
    app.wait_for_request("/slow")
    for _ in range(4):
        assert send(sidecar, "/idle").response().status == 200
    pause = keep(Pause(sidecar))
    wait_until_holding(sidecar)
    assert "pause: holding the requests of cluster app for at most 1m" in sidecar.log()
    held = [send(sidecar, f"/{number}", **POST) for number in range(6)] + [keep(posted(sidecar, "k"))]
    wait_until_held(sidecar, 7)
    assert not pause.command_started(0.1)
    app.go.set()
    assert slow.response().status == 200
    assert pause.command_started()
    assert all_closed(app)
    assert len(app.requests) == 5

    (alert,) = sidecar.json("/overview")["alerts"]
    assert alert["what"] == "Cluster app is paused and is holding 7 requests"
    assert sidecar.admin("/ready").status == 200
    second = run("pause", "-c", sidecar.config, "--", "echo", "second")
    assert (second.returncode, second.stdout) == (1, "") and "another pause is in progress" in second.stderr
    assert 0 < int(re.search(r"at most (\d+) s more; .* start it without a pause", second.stderr)[1]) <= 60

    app.stop()
    pause.end_command()
    wait_for_log(sidecar, "pause: waiting for the service to respond")
    wait_until_held(sidecar, 7)
    successor = keep(Application(app.port))
    assert [client.response().status for client in held] == [200] * 7
    assert pause.exit_code() == 0, pause.errors
    assert sorted(successor.targets()) == ["/0", "/1", "/2", "/3", "/4", "/5", "/pay"]
    assert not sidecar.json("/overview")["alerts"]


def test_safe_requests_pass_held_ones_until_the_unsafe_ones_have_ended(keep, app, send):
    sidecar = keep(Sidecar(plain(app.port)))
    slow = send(sidecar, "/slow", **POST)
    app.wait_for_request("/slow")
    pause = keep(Pause(sidecar))
    wait_until_holding(sidecar)
    held = [send(sidecar, "/write", method="DELETE")]
    wait_until_held(sidecar, 1)
    assert sidecar.get("/page").status == 200
    app.go.set()
    assert slow.response().status == 200 and pause.command_started()
    held.append(send(sidecar, "/later"))
    wait_until_held(sidecar, 2)
    assert app.targets() == ["/slow", "/page"]
    pause.finish()
    assert [client.response().status for client in held] == [200, 200]


@pytest.mark.parametrize("mode, http2", [("pooled", False), ("pooled", True), ("pipelined", False)])
def test_long_polls_are_sent_again_and_keep_no_visitor_out(keep, app, send, mode, http2):
    sidecar = keep(Sidecar(plain(app.port, limits={"max_pending": 1}, **MODES[mode]), workers=2))
    polls = [keep(RawClient(sidecar.port, http2=http2)) for _ in range(2)]
    for count, poll in enumerate(polls, 1):
        poll.send(request_bytes("/slow"))
        app.wait_for_request("/slow", count)
    pause = paused(keep, sidecar)
    wait_until(lambda: endpoint_of(sidecar, app.port)["connections"] == 0)
    visitor = send(sidecar, "/page", **POST)
    wait_until_held(sidecar, 1)
    app.stop()
    successor = keep(Application(app.port))
    pause.finish()
    assert visitor.response().status == 200
    successor.go.set()
    assert [poll.response().body for poll in polls] == [b"/slow"] * 2
    assert sorted(successor.targets()) == ["/page", "/slow", "/slow"]


def test_a_get_with_a_key_is_not_sent_again(keep, app, send):
    keys = route(cluster="app", idempotency={"store": "keys", "methods": ["GET"]})
    sidecar = keep(Sidecar(keys + cluster("app", app.port) + STORE))
    slow = send(sidecar, "/slow", fields=[("Idempotency-Key", "k")])
    app.wait_for_request("/slow")
    assert keep(Pause(sidecar, "--timeout", "1s")).exit_code() == 1
    app.go.set()
    assert slow.response().status == 200 and app.targets() == ["/slow"]


def test_a_download_is_counted_and_not_cut(keep, app, send):
    sidecar = keep(Sidecar(plain(app.port)))
    download = send(sidecar, "/download")
    assert download.wire.response_head().status == 200
    pause = paused(keep, sidecar, "--timeout", "6s")
    app.go.set()
    assert download.wire.exactly(2) == b"ab"
    assert all_closed(app)
    pause.finish()
    assert "1 download is still open" in pause.errors


def test_event_streams_and_tunnels_end(keep, app, send):
    sidecar = keep(Sidecar(route(cluster="app") + cluster("app", app.port), workers=2))
    events, result = send(sidecar, "/events"), send(sidecar, "/events", method="POST", body=b"")
    tunnel = send(sidecar, "/tunnel", fields=[("Connection", "Upgrade"), ("Upgrade", "echo")])
    assert tunnel.wire.response_head().status == 101
    for client in events, result:
        client.wire.wait_for(b"data: 1\n\n")
    pause = keep(Pause(sidecar, "--cluster", "app", "--timeout", "8s"))
    assert events.response().body == b"data: 1\n\n", "a complete response makes an EventSource reconnect"
    tunnel.assert_closed()
    with pytest.raises(Truncated):
        result.response(b"POST")
    assert pause.command_started()
    assert all_closed(app)
    pause.finish()


@pytest.mark.parametrize("safe", [False, True])
def test_a_grpc_stream_gets_time_to_finish(keep, safe):
    script = Hangs(b"first")
    server = keep(grpc_peers.GrpcServer(script))
    sidecar = keep(Sidecar(route(cluster="app", safe=safe) + cluster("app", server.port)))
    stream = grpc_peers.begin(keep(grpc_peers.channel(sidecar.port)), timeout=None)
    assert next(stream) == b"first"
    with clock.stopped():
        assert sidecar.json("/pause", "POST")["clusters"] == ["app"]
        for _ in range(4):
            clock.advance(1)
            assert endpoint_of(sidecar, server.port)["in_flight"] == 1
        script.go.set()
        assert grpc_peers.result(stream)[:2] == (0, [b"late"])


@pytest.mark.slow
def test_a_grpc_stream_ends_and_a_new_call_waits(keep):
    def watch(requests, context):
        ended = threading.Event()
        context.add_callback(ended.set)
        yield b"first"
        ended.wait(DEADLINE)

    server = keep(grpc_peers.GrpcServer(watch, grpc_peers.echo))
    sidecar = keep(Sidecar(route(cluster="app", safe=True) + cluster("app", server.port)))
    channel = keep(grpc_peers.channel(sidecar.port))
    stream = grpc_peers.begin(channel, timeout=None)
    assert next(stream) == b"first"
    pause = paused(keep, sidecar)
    assert grpc_peers.result(stream).code == 14, "UNAVAILABLE"
    wait_until(lambda: endpoint_of(sidecar, server.port)["connections"] == 0)
    held = grpc_peers.begin(channel)
    wait_until_held(sidecar, 1)
    pause.finish()
    assert grpc_peers.result(held)[:2] == (0, [b"x"])


def test_a_safe_call_to_an_http2_upstream_is_sent_again_with_its_body(keep):
    began, canceled = threading.Event(), threading.Event()

    def poll(requests, context):
        context.add_callback(canceled.set)
        list(requests)
        began.set()
        canceled.wait(DEADLINE)
        yield b"late"

    server = keep(grpc_peers.GrpcServer(poll, grpc_peers.echo))
    sidecar = keep(Sidecar(route(cluster="app", safe=True) + cluster("app", server.port)))
    call = grpc_peers.begin(keep(grpc_peers.channel(sidecar.port)))
    assert began.wait(DEADLINE)
    pause = paused(keep, sidecar)
    assert canceled.wait(DEADLINE)
    pause.finish()
    assert grpc_peers.result(call)[:2] == (0, [b"x"])


def test_a_slow_request_keeps_the_command_from_running(keep, app, send):
    sidecar = keep(Sidecar(plain(app.port)))
    slow = send(sidecar, "/slow", **POST)
    app.wait_for_request("/slow")
    pause = keep(Pause(sidecar, "--timeout", "1s"))
    wait_until_holding(sidecar)
    held = send(sidecar, **POST)
    assert pause.exit_code() == 1 and "did not finish within half of the timeout" in pause.errors
    assert not pause.command_started()
    assert held.response().status == 200
    app.go.set()
    assert slow.response().status == 200


def test_at_the_timeout_held_requests_get_503_and_their_keys_are_released(keep, app, send):
    batched = keyed_route("batched", match={"path": "/item"},
                          batch={"format": "json-array", "path": "/bulk", "atomic": True})
    sidecar = keep(Sidecar(batched + keyed(app.port)))
    pause = paused(keep, sidecar, "--timeout", "3s")
    held = [keep(posted(sidecar, "k")), keep(posted(sidecar, "a", "/item", b"1")), send(sidecar, "/plain")]
    wait_until_held(sidecar, 3)
    # This request waits behind a held batched call, so it is not in the cluster's queue.
    held.append(keep(posted(sidecar, "b", "/item", b"2")))
    for client in held:
        assert_refused(client.response())
    assert not app.requests
    wait_until(lambda: sidecar.get().status == 200)
    assert [post(sidecar, "k").status, post(sidecar, "b", "/item", b"2").status] == [200, 200]
    assert pause.child.poll() is None, "the command is not killed"
    pause.end_command()
    assert pause.exit_code() == 1 and "the command did not finish within the timeout" in pause.errors


@pytest.mark.parametrize("management_port", [False, True])
def test_listening_port_alone_does_not_end_the_pause(keep, management_port):
    """gunicorn listens before it has loaded the application, and resets the connections in its accept queue
    if that fails."""
    listener = keep(socket.create_server(("127.0.0.1", free_port())))
    port = listener.getsockname()[1]
    keys = {"health": {"path": "/healthz", "port": keep(Application()).port}} if management_port else {}
    sidecar = keep(Sidecar(keyed(port, **keys)))
    pause = paused(keep, sidecar)
    held = keep(posted(sidecar, "k"))
    wait_until_held(sidecar, 1)
    pause.end_command()
    wait_until(lambda: unaccepted_fin(port), 20, "the probe's FIN")
    listener.close()
    successor = keep(Application(port))
    assert held.response().status == 200 and successor.targets() == ["/pay"]
    assert pause.exit_code() == 0, pause.errors


def test_a_probe_that_is_never_closed_is_repeated(keep, send):
    listener = keep(socket.create_server(("127.0.0.1", free_port())))
    listener.settimeout(DEADLINE)
    port = listener.getsockname()[1]
    sidecar = keep(Sidecar(plain(port)))
    pause = paused(keep, sidecar)
    held = send(sidecar)
    wait_until_held(sidecar, 1)
    pause.end_command()
    probe = keep(listener.accept()[0])
    probe.settimeout(DEADLINE)
    assert probe.recv(1) == b""
    listener.close()
    keep(Application(port))
    assert held.response().status == 200
    assert pause.exit_code() == 0, pause.errors


def unaccepted_fin(port):
    """Returns whether a connection to the port is in CLOSE_WAIT."""
    with open("/proc/net/tcp") as table:
        return any(row[1].endswith(f":{port:04X}") and row[3] == "08" for row in map(str.split, table))


@pytest.mark.parametrize("keys, words", [
    ({}, "respond"), ({"health": {"path": "/"}}, "pass its health check")])
def test_service_that_never_comes_back(keep, keys, words):
    sidecar = keep(Sidecar(plain(free_port(), **keys)))
    result = run("pause", "-c", sidecar.config, "--timeout", "2s", "--", "true")
    assert result.returncode == 1 and f"cluster app did not {words} within the timeout" in result.stderr
    assert re.search("holding requests until the service responds, for up to [0-2] more seconds",
                     result.stderr)


def test_a_command_that_outlasts_the_timeout_is_named(keep, app):
    pause = paused(keep, keep(Sidecar(plain(app.port))), "--timeout", "2s")
    assert "the timeout has expired, but `sh` is still running" in pause.child.stderr.readline()


@pytest.mark.parametrize("words", [
    ("pause", "sh", "-c", "true"), ("pause", "ls", "-l"), ("wait", "ls", "-l")])
def test_a_command_with_options_needs_dashes(words):
    result = run(*words)
    assert result.returncode == 2 and "put `--` before the command" in result.stderr, result


@pytest.mark.parametrize("command", ["pause", "wait"])
def test_an_unknown_option_before_the_dashes_is_named(command):
    result = run(command, "--timout", "3s", "--", "ls", "-l")
    assert result.returncode == 2 and "unknown option --timout (did you mean" in result.stderr, result
    assert "put `--`" not in result.stderr


def test_health_checks_are_suspended_and_then_decide_when_to_resume(keep, app, send):
    health = {"path": "/healthz", "interval": "50ms", "timeout": "50ms"}
    other = keep(Application())
    sidecar = keep(Sidecar(plain(app.port, health={**health, "interval": "5s", "timeout": "5s"})
                           + cluster("other", other.port, health=health)))
    pause = paused(keep, sidecar)
    # The pause must survive a reload. This reload also makes the health checks frequent.
    frequent = plain(app.port, health=health) + cluster("other", other.port, health=health)
    assert sidecar.reload(frequent)[0] == 200
    app.clear(lambda exchange: exchange.reply(503))
    held = send(sidecar, "/held")
    other.wait_for_request("/healthz", len(other.requests) + 5)
    assert not app.heads and endpoint_of(sidecar, app.port)["state"] == "healthy"
    pause.end_command()
    assert app.wait_for(lambda: len(app.heads) >= 3, 20)
    assert {head.target for head in app.heads} == {b"/healthz"}
    assert endpoint_of(sidecar, app.port)["state"] == "healthy"
    app.script = respond_ok
    assert held.response().status == 200
    assert pause.exit_code() == 0, pause.errors


def test_held_requests_keep_their_own_limits(keep, app, send):
    hurried = keyed_route("hurried", match={"path": "/hurried"}, timeout="200ms")
    sidecar = keep(Sidecar(hurried + keyed(app.port, limits={"max_pending": 2}), workers=2))
    pause = paused(keep, sidecar)
    assert post(sidecar, "h", "/hurried").status == 504
    assert state_of(sidecar, "h", route="hurried") == "absent"
    leaving = [send(sidecar, "/left"), keep(posted(sidecar, "k"))]
    wait_until_held(sidecar, 2)
    assert b"Too many requests are already waiting" in sidecar.get().body
    for client in leaving:
        client.reset()
    wait_until_held(sidecar, 1)
    pause.finish()
    wait_until_idle(sidecar)
    assert app.targets() == ["/pay"], "only a request with a key goes on without its client"


def test_a_key_with_little_time_left_is_not_sent(keep, app):
    timed = route("clock", match={"path": "/clock"}, cluster="app", timeout="1100ms")
    sidecar = keep(Sidecar(timed + keyed(app.port, {"timeout": "2s"})))
    pause = paused(keep, sidecar)
    held = keep(posted(sidecar, "k", "/slow"))
    wait_until_held(sidecar, 1)
    assert sidecar.get("/clock").status == 504
    pause.finish()
    assert held.response().status in (503, 504)
    assert state_of(sidecar, "k") == "absent" and not app.requests


def test_a_missing_command_is_reported_before_the_sidecar_is_asked_to_pause():
    missing = run("pause", "--admin", "127.0.0.1:1", "--", "no-such-program")
    assert missing.returncode == 1 and "cannot start no-such-program: no such program" in missing.stderr


def test_a_command_that_fails_or_gets_a_signal(keep, app, send):
    sidecar = keep(Sidecar(plain(app.port)))
    missing = run("pause", "-c", sidecar.config, "--", "/no/such/program")
    assert missing.returncode == 1 and "cannot start /no/such/program" in missing.stderr
    assert "sh -c" in run("pause", "-c", sidecar.config, "--", "echo a && echo b").stderr
    assert run("pause", "-c", sidecar.config, "--", "sh", "-c", "exit 7").returncode == 7
    pause = paused(keep, sidecar)
    held = send(sidecar)
    pause.child.send_signal(signal.SIGTERM)
    assert pause.exit_code() == 128 + signal.SIGTERM
    assert held.response().status == 200

    send(sidecar, "/slow", **POST)
    app.wait_for_request("/slow")
    pause = keep(Pause(sidecar))
    wait_until_holding(sidecar, 3)
    pause.child.send_signal(signal.SIGTERM)
    assert pause.exit_code() == 1 and "the command did not run" in pause.errors
    assert sidecar.get().status == 200
    app.go.set()


def test_only_the_services_clusters_are_paused_by_default(keep, app):
    def begin(query=""):
        reply = json.loads(sidecar.admin("/pause" + query, "POST").body)
        if "id" in reply:
            sidecar.admin(f"/pause/{reply['id']}/release", "POST")
            wait_until(lambda: not sidecar.json("/overview")["alerts"])
        return reply.get("clusters") or reply["detail"]

    def far(name):
        return route(name, match={"path": "/" + name}, cluster=name) + cluster(name, "192.0.2.1:80")

    sidecar = keep(Sidecar(far("a") + plain(app.port) + cluster("unused", app.port)))
    assert begin() == ["app"]
    assert begin("?cluster=unused,unused") == ["unused"]
    assert begin("?cluster=nonsense") == "no cluster is named nonsense"
    assert "above 0" in begin("?timeout=0s")
    assert sidecar.admin("/pause/0/renew", "POST").status == 404
    assert sidecar.reload(far("a") + far("b"))[0] == 200
    assert "--cluster" in begin()
    assert sidecar.reload(far("a"))[0] == 200
    assert sidecar.json("/pause", "POST")["clusters"] == ["a"]


def test_other_clusters_serve_and_a_reload_may_move_the_service(keep, app, send):
    other, moved = keep(Application()), keep(Application())
    outbound = route("out", match={"path": "/out"}, cluster="other") + cluster("other", other.port)
    sidecar = keep(Sidecar(outbound + plain(app.port), workers=2))
    pause = paused(keep, sidecar, "--cluster", "app")
    assert sidecar.get("/out").status == 200
    # A cluster that is removed and added again is still paused.
    for body in (outbound, outbound, outbound + plain(app.port)):
        assert sidecar.reload(body)[0] == 200
    held = send(sidecar, "/held")
    wait_until_held(sidecar, 1)
    assert sidecar.reload(outbound + plain(moved.port))[0] == 200
    pause.finish()
    assert held.response().status == 200
    assert (app.targets(), moved.targets()) == ([], ["/held"])


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=["drain", "shutdown"])
def test_the_end_of_the_sidecar_releases_held_keys(keep, app, tmp_path, number):
    body = (keyed_route() + cluster("app", app.port)
            + toml_table("[store.keys]", {"kind": "log", "path": str(tmp_path)}))
    sidecar = keep(Sidecar(body, drain={"timeout": "2s"}))
    pause = paused(keep, sidecar)
    held = keep(posted(sidecar, "k"))
    wait_until_held(sidecar, 1)
    sidecar.signal(number)
    if number == signal.SIGTERM:
        assert_refused(held.response())
    assert sidecar.wait() == 0
    pause.end_command()
    assert pause.exit_code() == 1
    sidecar.start()
    assert post(sidecar, "k").status == 200 and app.targets() == ["/pay"]
