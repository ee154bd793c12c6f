"""`outrider ctl fleet` with real sidecars, on outrider's control plane and on Debian's etcd-server."""
import contextlib
import json
import signal

import pytest

from harness import clock, free_port, toml_table
from harness.clock import DEADLINE
from harness.control.coordination import KINDS, b64, ctl, key
from harness.control.service import POLL_INTERVAL, says
from harness.sidecar import app, cluster, request_bytes, route, wait_until
from harness.tiers import CONTROL_PLANES

HOSTILE = "\x1b[2J\x07\r\x7f\x9b\u202e\u2066"


def shown(service, *words):
    done = ctl(service.control_plane, *words)
    assert done.returncode == 0, done.stderr
    return done.stdout


def ledger(service):
    return json.loads(shown(service, "fleet", "ledger", "--json"))["services"][0]


def until(service, condition, what):
    return wait_until(lambda: condition(found := ledger(service)) and found, DEADLINE, what, 0.5)


def report_writes(service, name):
    return int(service.control_plane.ok("/v3/kv/range",
                                        key(f"outrider/reports/ledger/{name}"))["kvs"][0]["version"])


@pytest.mark.slow
@pytest.mark.parametrize("kind", CONTROL_PLANES)
def test_a_killed_sidecar_vanishes_and_a_drained_one_does_not(service):
    killed, drained, slow = service.start()
    slow.end()
    slow.drain_keys.update(delay="60s", timeout="90s")
    slow.start()
    service.new("a-0", service="a").start()
    wait_until(lambda: len(service.keys("seen")) == 3, DEADLINE, "all keys", POLL_INTERVAL)
    drained.end()
    slow.signal(signal.SIGTERM)
    wait_until(lambda: len(service.keys("seen")) == 1, DEADLINE, "the drains", POLL_INTERVAL)
    slow.kill()
    killed.kill()
    found = until(service, lambda one: not one["sidecars"], "the end of the leases")
    assert found["vanished"] == [{"name": "ledger-0", "address": f"127.0.0.1:{killed.port}"}]
    text = shown(service, "fleet")
    assert text.startswith("ledger: failing") and "ledger-0 at" in text and "\na: healthy" in text, text
    assert " PROBLEM" in text, text
    killed.start()
    until(service, lambda one: one["state"] == "healthy" and not one["vanished"], "its return")
    killed.end()
    assert service.keys("seen") == {}


@pytest.mark.slow
def test_service_with_hanging_requests_is_reported_unhealthy(service):
    with app(script=lambda exchange: exchange.connection.wait_closed(DEADLINE)) as upstream, \
            contextlib.ExitStack() as clients:
        sidecar, = service.start(route(cluster="app") + cluster("app", upstream.port), size=1)
        until(service, lambda one: one["state"] == "healthy", "a good start")
        for _ in range(10):
            clients.enter_context(sidecar.client()).send(request_bytes("/export"))
        until(service, lambda one: one["state"] == "warning" and "GET /export" in str(one), "the warning")


@pytest.mark.slow
def test_reports_follow_the_service_and_the_leader(service):
    apps = [service.new(f"app-{number}", service="app").start() for number in range(2)]
    group = toml_table("[leadership.books]", {"secret": "s" * 32, "backend": "control"})
    sidecars = {f"ledger-{number}": service.new(
        f"ledger-{number}", group + route(cluster="app", leader_guard="books")
        + cluster("app", app.port, health={"interval": "1s", "timeout": "1s"})).start()
        for number, app in enumerate(apps)}
    wait_until(lambda: service.keys("registry"), DEADLINE, "a registration", POLL_INTERVAL)

    def leaders(found):
        return [one["name"] for one in found["sidecars"] if one["leads"] == ["books"]]

    found = until(service, lambda one: len(leaders(one)) == 1 and one["state"] == "healthy" and [
        sidecar["application"] for sidecar in one["sidecars"]] == ["healthy"] * 2, "a leader")
    first, = leaders(found)
    apps[list(sidecars).index(first)].end()
    found = until(service, lambda one: leaders(one) == list(set(sidecars) - {first})
                  and one["sidecars"][0]["application"] == "unhealthy"
                  and "no endpoint is usable" in str(one["sidecars"][0]["alerts"]), "the next leader")
    assert (found["state"], found["sidecars"][0]["name"]) == ("failing", first)
    text = shown(service, "fleet", "ledger")
    assert "no endpoint is usable" in text and "books" in text and "app-0" not in text, text


@pytest.mark.slow
def test_a_flapping_alert_is_written_seldom_and_stops_no_rollout(service):
    one, = service.start(size=1)
    began, before = clock.now(), report_writes(service, one.member)
    while clock.now() - began < 12 or report_writes(service, one.member) < before + 2:
        assert clock.now() - began < DEADLINE
        # A file that differs from the configuration in use raises an alert.
        one.routes = says("other" if one.routes == says("own") else "own")
        one.write()
        clock.sleep(0.7)
    assert report_writes(service, one.member) - before <= (clock.now() - began) / 5 + 1
    command = service.apply(says("one"), "--now")
    while command.alive():
        service.control_plane.put("outrider/reports/ledger/busy", "{}")
    command.ends(0)


@pytest.mark.slow
def test_an_idle_sidecar_writes_nothing(service):
    one, = service.start(size=1)
    # Wait until the report has no alerts. A slow start leaves one there for 5 s.
    until(service, lambda found: service.keys("seen") and "alerts" not in service.keys("reports")[one.member],
          "its last write")
    before = service.control_plane.revision()
    clock.sleep(12)
    # On an overloaded machine, the sidecar may lose its lease and register again, which is a write.
    if service.control_plane.revision() != before:
        wait_until(lambda: "the registration has ended" in one.log(None),
                   what="a lost lease that explains the idle sidecar's write")


def test_hostile_text_is_escaped_for_the_terminal(service):
    text = HOSTILE + "x" * 5000
    alert = {"id": text, "what": text}
    values = {
        "registry/ledger/": {"address": text, "ready": True}, "seen/ledger/gone": {"address": text},
        "reports/ledger/": {"outrider": text, "why": [text], "leads": [text], "alerts": [alert] * 50}}
    for name, value in values.items():
        service.control_plane.ok("/v3/kv/put",
                                 {"key": b64(f"outrider/{name}".encode() + b"\xff" + text.encode()),
                                  "value": b64(json.dumps(value))})
    service.control_plane.put("outrider/registry/ledger/broken", "[" * 100_000)
    service.control_plane.put("outrider/rollouts/ledger/next",
                              json.dumps({"version": 1, "by": text, "canaries": [text]}))
    service.control_plane.put("outrider/versions/ledger/1",
                              json.dumps({"by": text, "at": text, "result": text, "text": HOSTILE}))
    for words in ["fleet"], *(["rollout", *more, "--service", "ledger"]
                              for more in (["status"], ["history"], ["history", "1"])):
        for output in shown(service, *words), shown(service, *words, "--json"):
            assert not set(output) & set(HOSTILE) - set("[2J"), (words, output)
            assert "x" * 501 not in output and ("\\x1b" in output or "\\u001b" in output), (words, output)
    assert json.loads(shown(service, "rollout", "history", "1", "--service", "ledger",
                            "--json"))["text"] == HOSTILE


def test_a_dead_voter_is_named():
    with KINDS["outrider"](3) as control_plane:
        control_plane.kill(0)
        wait_until(lambda: "voting control-plane node m0 is down" in ctl(control_plane, "fleet").stdout,
                   DEADLINE,
                   "the voter", 0.5)


def test_an_empty_fleet_and_wrong_usage():
    with KINDS["outrider"](1) as control_plane:
        assert "no sidecar is registered" in ctl(control_plane, "fleet").stdout
        assert json.loads(ctl(control_plane, "fleet", "--json").stdout)["services"] == []
        unknown = ctl(control_plane, "fleet", "ledger")
        assert unknown.returncode == 1 and "no service named ledger" in unknown.stderr
        assert ctl(control_plane, "fleet", "a/b").returncode == 2
        control_plane.put("mine/registry/ledger/a", "{}")
        assert "has not reported its status" in ctl(control_plane, "fleet", "--prefix", "mine/").stdout
        assert ctl(control_plane, "fleet", "--timeout", "1s",
                   endpoints=f"127.0.0.1:{free_port()}").returncode == 1
