"""A sidecar is ready only when it can serve. That depends on its service, a cold standby's wrapper, and the
other members."""
import contextlib
import signal
import socket

import pytest

from harness import clock, free_port, toml_table
from harness.clock import DEADLINE
from harness.leadership.wrapped import SECRET, Wrapper
from harness.sidecar import Sidecar, app, cluster, route, run, wait_until
from harness.upstream import ScriptedUpstream


def reason(sidecar):
    """Returns the body of a 503, or "" for a ready sidecar."""
    response = sidecar.admin("/ready")
    return "" if response.status == 200 else response.body.decode()


def becomes_ready(sidecar):
    wait_until(lambda: not reason(sidecar), DEADLINE, "readiness", 0.05)


def becomes_unready(sidecar, text):
    wait_until(lambda: text in reason(sidecar), DEADLINE, f"the reason '{text}'", 0.05)


def member(name, members, body="", **keys):
    sidecar = Sidecar("")
    sidecar.body = (toml_table("[node]", {"name": name, "state": str(sidecar.directory / "state")})
                    + toml_table("[leadership.app]",
                                 {"secret": SECRET, "lease": "2s", **keys, "members": members}) + body)
    return sidecar


def three_members():
    return {f"app-{number}": f"127.0.0.1:{free_port()}" for number in range(3)}


@contextlib.contextmanager
def cold_member(body, **keys):
    """Yields a cold standby. A second member without a wrapper completes the majority."""
    members = three_members()
    sidecar, voter = (member(name, members, body, standby="cold", **keys) for name in ("app-0", "app-1"))
    voter.ready = lambda: "serves with" in voter.log()
    with voter, sidecar:
        yield sidecar


@pytest.mark.parametrize("keys", [{}, {"health": {"interval": "500ms"}}], ids=["unchecked", "checked"])
def test_readiness_follows_the_service_without_traffic(keys):
    port = free_port()
    with Sidecar(route(cluster="app") + cluster("app", port, limits={"hold": "500ms"}, **keys)) as sidecar:
        probe = run("ready", "-c", sidecar.config)
        assert probe.returncode == 1 and f"is not responding at 127.0.0.1:{port} (cluster app" in probe.stderr
        assert run("live", "-c", sidecar.config).returncode == 0
        assert run("wait", "-c", sidecar.config, "--", "echo", "application").stdout == "application\n"
        for _ in range(2):
            with ScriptedUpstream(port=port):
                becomes_ready(sidecar)
            becomes_unready(sidecar, "connection refused")


def test_a_service_on_a_unix_socket_counts(tmp_path):
    path = tmp_path / "app.sock"
    with Sidecar(route(cluster="app") + cluster("app", f"unix:{path}", limits={"hold": "0s"})) as sidecar:
        assert "app.sock" in reason(sidecar)
        with socket.socket(socket.AF_UNIX) as server:
            server.bind(str(path))
            server.listen(100)
            becomes_ready(sidecar)
        path.unlink()
        becomes_unready(sidecar, "app.sock")


def test_a_service_that_listens_but_fails_its_check_has_not_responded():
    status = [503]
    with ScriptedUpstream(lambda exchange: exchange.reply(status[0], body=b"")) as upstream:
        body = route(cluster="app") + cluster("app", upstream.port, health={}, limits={"hold": "0s"})
        with Sidecar(body) as sidecar:
            assert "503" in reason(sidecar)
            status[0] = 200
            becomes_ready(sidecar)


def test_probes_start_with_the_first_readiness_query_and_stop_while_connections_are_open():
    with app() as upstream, Sidecar(route(cluster="app") + cluster("app", upstream.port)) as sidecar:
        sidecar.admin("/overview")
        assert upstream.wait_for(upstream.settled) and not upstream.connections
        assert reason(sidecar) == ""
        with sidecar.client() as client:
            assert client.request(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n").status == 200
            before = len(upstream.connections)
            clock.sleep(3.2)  # long enough for three rounds of probes
            assert reason(sidecar) == "" and len(upstream.connections) <= before + 1


def test_a_restart_within_hold_keeps_the_sidecar_ready():
    first = app()
    with Sidecar(route(cluster="app") + cluster("app", first.port, limits={"hold": "1m"})) as sidecar:
        assert reason(sidecar) == ""
        first.stop()
        with sidecar.client() as client:
            client.send(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
            wait_until(lambda: "is unhealthy" in sidecar.log(), DEADLINE, "the refusal")
            assert reason(sidecar) == ""
            with ScriptedUpstream(port=first.port):
                assert client.response().status == 200 and reason(sidecar) == ""
        assert "not ready" not in sidecar.log()


def test_other_clusters_and_added_ones_do_not_count():
    with app() as upstream:
        # A cluster with a DNS name does not count as the sidecar's own service, even though this one leads to
        # a closed local port.
        body = (route("other", match={"path": "/other"}, cluster="other")
                + route(clusters=[{"name": "app", "weight": 1}, {"name": "idle", "weight": 0}])
                + cluster("app", upstream.port) + cluster("idle", free_port())
                + cluster("other", discover=f"dns:other.localhost:{free_port()}", health={}))
        with Sidecar(body) as sidecar:
            assert reason(sidecar) == ""
            assert sidecar.reload(body + cluster("added", free_port(), health={},
                                                 limits={"hold": "0s"}))[0] == 200
            wait_until(lambda: "cluster added: " in sidecar.log(), DEADLINE, "the failed check")
            assert reason(sidecar) == ""


def blue_and_green(way, **keys):
    """Returns routes that send every request to the cluster green, and none to blue."""
    if way == "weight 0":
        return route(clusters=[{"name": "blue", "weight": 0}, {"name": "green", "weight": 1}], **keys)
    shadowed = route("old", match={"path": "/old"}, cluster="blue", **keys) if way == "shadowed" else ""
    return route(cluster="green", **keys) + shadowed


@pytest.mark.parametrize("way", ["no route", "weight 0", "shadowed"])
def test_an_unreachable_cluster_changes_neither_readiness_nor_a_pause(way):
    with app() as green:
        clusters = cluster("green", green.port) + cluster("blue", free_port(), limits={"hold": "0s"})
        with Sidecar(blue_and_green(way) + clusters) as sidecar:
            assert reason(sidecar) == ""
            assert sidecar.json("/pause", "POST")["clusters"] == ["green"]


def test_a_reload_probes_a_cluster_that_becomes_reachable_again():
    """A cluster that a reload makes reachable affects readiness only after it has responded once. A probe
    result from before the cluster became unreachable must not count as that response."""
    port = free_port()
    with app() as green:
        clusters = cluster("green", green.port) + cluster("blue", port, limits={"hold": "0s"})
        with Sidecar(route(cluster="blue") + clusters) as sidecar:
            with ScriptedUpstream(port=port):
                becomes_ready(sidecar)
                assert sidecar.reload(route(cluster="green") + clusters)[0] == 200
                assert reason(sidecar) == ""
            assert sidecar.reload(route(cluster="blue") + clusters)[0] == 200
            # Unlike /ready, this call reports readiness without triggering a probe.
            assert sidecar.json("/health/ok", "POST") == {"ready": True}
            assert reason(sidecar) == ""


def test_each_cluster_of_a_range_counts_for_readiness():
    ranges = {"key": "path:1", "from": {"": "low", "m": "high"}}
    with app() as low:
        body = route(ranges=ranges) + cluster("low", low.port) + cluster("high", free_port())
        with Sidecar(body) as sidecar:
            assert "(cluster high" in reason(sidecar)


@pytest.mark.slow
@pytest.mark.parametrize("way", ["weight 0", "shadowed"])
def test_an_unreachable_cluster_does_not_prevent_leadership(way):
    members = three_members()
    with app() as green:
        body = (blue_and_green(way, leader_guard="app") + cluster("green", green.port, health={})
                + cluster("blue", free_port(), health={}))
        with member("app-0", members, body) as first, member("app-1", members, body) as second:
            wait_until(lambda: 200 in (one.admin("/leader/app").status for one in (first, second)), DEADLINE,
                       "a leader", 0.05)
            assert first.get().status == 200
            assert not any(alert["failing"] and "blue" in alert["what"]
                           for alert in first.json("/overview")["alerts"])


@pytest.mark.slow
@pytest.mark.parametrize("in_pod", [False, True])
def test_a_member_must_have_heard_another_one_once(monkeypatch, in_pod):
    for name in ("KUBERNETES_SERVICE_HOST", "POD_NAME"):
        monkeypatch.delenv(name, raising=False)
    if in_pod:
        monkeypatch.setenv("POD_NAME", "app-0")
    members = three_members()
    with app() as upstream:
        body = route(cluster="app", leader_guard="app") + cluster("app", upstream.port, health={})
        with member("app-0", members, body) as first:
            assert "no other member has been heard from yet" in reason(first)
            assert ("`podManagementPolicy: Parallel`" in reason(first)) == in_pod
            with member("app-1", members, body) as second:
                becomes_ready(first)
                becomes_ready(second)
            assert reason(first) == ""


def test_a_cold_standby_needs_its_wrapper_and_not_its_program():
    body = (route("metrics", match={"path": "/metrics"}, cluster="metrics") + cluster("metrics", free_port())
            + route(cluster="app", leader_guard="app") + cluster("app", free_port(), health={}))
    with cold_member(body, hold="1s") as sidecar:
        assert "no wrapper is connected" in reason(sidecar)
        with Wrapper(f"127.0.0.1:{sidecar.admin_port}", ["sleep", "600"]):
            becomes_ready(sidecar)
        becomes_unready(sidecar, "no wrapper is connected")


@pytest.mark.slow
def test_a_cold_program_calls_out_while_an_inbound_drain_stops_it():
    with app() as other, cold_member(route(cluster="other") + cluster("other", other.port)) as sidecar:
        script = (f"trap 'sleep 1; curl -s 127.0.0.1:{sidecar.port}/last; exit 0' TERM; echo up >started; "
                  "while :; do sleep 0.1; done")
        with Wrapper(f"127.0.0.1:{sidecar.admin_port}", ["sh", "-c", script]) as wrapper:
            wait_until(lambda: wrapper.words("started"), DEADLINE, "the program")
            assert run("drain", "--inbound", "-c", sidecar.config).returncode == 0
            wait_until(lambda: "until SIGTERM" in sidecar.log(), DEADLINE, "the end of the hand-over")
            assert [request.target for request in other.requests] == [b"/last"]
            assert sidecar.get().status == 200
            sidecar.signal(signal.SIGTERM)
            assert sidecar.wait() == 0
