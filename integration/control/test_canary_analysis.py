"""Canary analysis with real sidecars. The unit tests in tests/control/rollout cover its statistics."""
import pytest

from harness import free_port
from harness.clock import DEADLINE
from harness.control.service import POLL_INTERVAL, says
from harness.sidecar import cluster, route, wait_until

pytestmark = pytest.mark.slow

RARE = {"path": "/rare"}
GROUP = '[leadership.g]\nbackend = "control"\nsecret = "%s"\n' % ("k" * 40)
# One request in 30 goes to /rare. Even if all of those are rejected or redirected, they are too few to
# trigger the rules that evaluate a sidecar's whole traffic.
PATHS = ["/"] * 29 + ["/rare"]


def unnamed(*routes):
    return "".join(routes).replace('name = "all"\n', "")


def application(service, routes=says("app")):
    return service.new(f"app-{len(service.all_sidecars)}", routes, "app").start().port


def guarded(port, **keys):
    return (says("open", name="open", match={"path": "/open"})
            + route(cluster="app", leader_guard="g", **keys) + cluster("app", port, health={"path": "/"}))


def start_group(service, port):
    """Returns the leader and its two followers. The long lease prevents a change of leader."""
    sidecars = service.start(guarded(port) + GROUP + 'lease = "30s"\n')
    leader = wait_until(lambda: next((one for one in sidecars if one.page("/leader/g")[0] == 200), None),
                        DEADLINE, "a leader", POLL_INTERVAL)
    wait_until(lambda: service.keys("reports")[leader.member].get("leads"), DEADLINE, "the leader's report",
               POLL_INTERVAL)
    return leader, [one for one in sidecars if one is not leader]


def test_wrong_port_on_a_guarded_route_is_rolled_back_before_reaching_the_next_leader(service):
    leader, followers = start_group(service, application(service))
    with service.traffic(paths=["/open"]) as statuses:
        wait_until(lambda: statuses[200] >= 60, DEADLINE, "some requests", POLL_INTERVAL)
        service.apply(guarded(free_port())).ends(1, f"only the canaries have an alert ({leader.member}: ")
    assert not any("serving version 1" in one.log(None) for one in followers)
    service.all_say("app")


def test_leader_is_canary_for_a_version_that_breaks_a_guarded_route(service):
    missing = route("v2", match={"path_prefix": "/v2"}, respond={"status": 404})
    port = application(service, missing + says("app"))
    leader, followers = start_group(service, port)
    with service.traffic(followers, paths=["/pay"]) as statuses:
        wait_until(lambda: statuses[200] >= 40, DEADLINE, "some requests", POLL_INTERVAL)
        service.apply(guarded(port, rewrite={"prefix": "/v2"}), "--canary-duration", "4s").ends(
            1, f"the leader {leader.member} is a canary: all its writes use the new version",
            "the guarded route all fails")
    service.all_say("app")


def test_harmless_version_commits_although_the_leader_rejects_a_fifth_of_requests(service):
    port = application(service, route("rare", match=RARE, respond={"status": 402}) + says("app"))
    leader, followers = start_group(service, port)
    with service.traffic([leader], paths=["/pay"] * 4 + ["/rare"]) as statuses, \
         service.traffic(followers, paths=["/open"]):
        wait_until(lambda: statuses[402] >= 8, DEADLINE, "some requests", POLL_INTERVAL)
        output = service.apply(guarded(port, timeout="20s"), "--canary-duration", "4s").ends(
            0, f"{leader.member}: version 1", "guarded requests fail; before the canary phase")
    assert "untested" not in output


def test_rarely_used_route_is_evaluated_although_its_index_shifts(service):
    service.start(unnamed(says("rare", match=RARE), says("own")), size=2)
    with service.traffic(paths=PATHS):
        service.apply(unnamed(says("new", match={"path": "/new"}), route(match=RARE, respond={"status": 404}),
                              says("one"))).ends(1, "the route route-2 fails")


def test_a_rare_redirect_loop_is_rolled_back(service):
    service.start(unnamed(says("rare", match=RARE), says("own")), size=2)
    with service.traffic(paths=PATHS):
        service.apply(route("moved", match=RARE, redirect={"path": "/rare"}) + says("one")).ends(
            1, "the route moved redirects")


def test_a_redirect_that_ends_is_committed(service):
    service.start(unnamed(says("rare", match=RARE), says("own")), size=2)
    with service.traffic(paths=PATHS):
        service.apply(route("moved", match=RARE, redirect={"path": "/"}) + says("one"),
                      "--canary-duration", "14s").ends(0)


def test_a_fix_reaches_a_service_without_a_ready_sidecar(service):
    def to(port):
        return route(cluster="app") + cluster("app", port, limits={"hold": "1ms"})
    port = application(service, route("rare", match=RARE, respond={"status": 404}) + says("app"))
    service.sidecars = [service.new(f"ledger-{number}", to(free_port())).start() for number in range(2)]
    wait_until(lambda: len(service.keys("registry")) == 2, DEADLINE, "the registrations", POLL_INTERVAL)
    assert [one.page("/ready")[0] for one in service.sidecars] == [503, 503]
    with service.traffic(paths=["/"] * 4 + ["/rare"]):
        service.apply(to(port), "--canary-duration", "14s").ends(0, "elsewhere 100.0%")
    service.all_say("app")


def test_busy_sidecar_is_the_canary_and_an_idle_canary_phase_ends(service):
    sidecars = service.start(size=4)
    service.apply(says("one"), "--canary-duration", "1s").ends(1, "too few requests")
    with service.traffic(sidecars[3:]) as statuses:
        wait_until(lambda: statuses[200] >= 20, DEADLINE, "some requests", POLL_INTERVAL)
        service.apply(says("two"), "--canary-duration", "4s").ends(0, "ledger-3: version 2")
