"""A rollout does not remove a protection unless the operator allows it, and does not store secrets
(docs/rollouts.md, "Safety checks").

tests/config/safety_checks_test.cc covers the individual ways to lose a protection.
"""
import json
import signal

import pytest

from harness import not_applicable, toml_table
from harness.clock import DEADLINE
from harness.control.coordination import KINDS, plain, under
from harness.control.service import POLL_INTERVAL, Service, says
from harness.sidecar import cluster, is_sanitized, route, wait_until

STORE = toml_table("[store.keys]", {"kind": "memory"})
# The listener asks for no certificate, so every client gets 403.
CLOSED = says("closed", callers=["spiffe://test/web"])


@pytest.fixture
def service():
    with Service(KINDS["outrider"](1)) as one:
        yield one


def start_without_application(service, routes):
    service.sidecars = [service.new("ledger-0", routes).start()]
    service.registered(ready=False)
    return service.sidecars[0]


def statuses(service):
    return {one.fetch("/", one.port)[0] for one in service.sidecars}


def alerts(sidecar):
    return " ".join(alert["what"] for alert in json.loads(sidecar.page("/overview")[1])["alerts"])


def diff(service, text, *words):
    (path := service.directory / "next.toml").write_text(text)
    return service.ctl("diff", path, *words)


def test_removing_callers_requires_allow_and_stricter_local_configs_are_named(service):
    first, second = service.start(CLOSED, size=2)
    for words in (), ("--now",), ("--dry-run",), ("--now", "--allow", "keys"):
        service.apply(says("open"), *words).ends(1, "loses its callers", "--allow callers")
    assert statuses(service) == {403}
    named = "ledger-0, ledger-1: the local config file is stricter in callers than version"
    service.apply(says("open"), "--now", "--allow", "callers").ends(0, named)
    assert statuses(service) == {200}
    service.apply(says("still open"), "--now").ends(0, named)
    service.ctl("status").ends(0, named)
    first.wait_for_log("the local config file is stricter in callers")
    wait_until(lambda: "stricter in callers" in alerts(first), DEADLINE, "the alert", POLL_INTERVAL)

    second.routes = says("open")
    second.write()
    second.signal(signal.SIGHUP)
    second.wait_for_log("is in use")
    output = service.apply(CLOSED, "--now").ends(0, "ledger-1: the local config file is weaker in callers")
    assert "ledger-0: the local config file" not in output and statuses(service) == {403}
    wait_until(lambda: "local config file is" not in alerts(first), DEADLINE, "the alert's end",
               POLL_INTERVAL)


def test_a_deployment_that_removes_a_caller_is_not_ready_until_the_version_does_so_too(service):
    old, = service.start(says("own"), size=1)
    service.apply(says("open"), "--now").ends(0)
    new = service.new("new", CLOSED).start()
    service.sidecars.append(new)
    service.registered(ready=False)
    wait_until(lambda: "admits callers" in new.page("/ready")[1] or new.page("/ready")[0] == 200, DEADLINE,
               "the refusal", POLL_INTERVAL)
    assert (old.page("/ready")[0], new.page("/ready")[0]) == (200, 503), "the new sidecar is ready"
    service.apply(CLOSED, "--now").ends(0)
    service.registered()
    assert statuses(service) == {403}


@pytest.mark.parametrize("way_out", ["apply", "undo"])
def test_a_deployed_file_that_a_version_overrides_raises_an_alert(service, way_out):
    def deploy(name, routes):
        one = service.new(name, routes).start()
        assert one.word() == f"one {name}"
        return one

    before, version = says("own ${NAME}"), says("one ${NAME}")
    closing = route("admin", match={"path_prefix": "/admin"}, respond={"status": 403}) + before
    first, = service.start(before, size=1)
    service.apply(version, "--now").ends(0)
    for one in first, deploy("same", "# a comment\n" + before), deploy("copied", version):
        assert "overrides" not in alerts(one)
    changed = deploy("changed", closing)
    assert "version 1 overrides" in alerts(changed)
    assert all(words in changed.page("/overview")[1] for words in ("rollout apply FILE", "undo --to 0"))
    changed.wait_for_log("version 1 overrides")
    wait_until(lambda: "changed: version 1 overrides" in service.ctl("status").ends(0), DEADLINE,
               "the warning", POLL_INTERVAL)

    # The file changes without a reload, as a mounted ConfigMap does.
    first.routes = closing
    first.write()
    wait_until(lambda: "overrides" in alerts(first), DEADLINE, "the alert", POLL_INTERVAL)

    (service.apply(closing, "--now") if way_out == "apply" else service.ctl("undo", "--to", 0)).ends(0)
    wait_until(lambda: not any("overrides" in alerts(one) for one in service.all_sidecars)
               and changed.fetch("/admin", changed.port)[0] == 403, DEADLINE, "the effect", POLL_INTERVAL)


def test_keys_and_ranges_need_both_allow_and_now(service):
    def routes(name, start):
        return (route(name, ranges={"key": "path:1", "from": {"": "a", start: "b"}},
                      idempotency={"store": "keys"}) + cluster("a", 9) + cluster("b", 10))

    start_without_application(service, routes("pay", "m") + STORE)
    for safety, text in ("keys", routes("payments", "m")), ("ranges", routes("payments", "n")):
        service.apply(text, "--now").ends(1, f"--allow {safety} --now")
        service.apply(text, "--allow", safety).ends(1, "must not run side by side")
        service.apply(text, "--allow", safety, "--now").ends(0)
    service.apply(routes("payments", "n") + says("other")).ends(0)


def test_diff_shows_the_changes_and_writes_nothing(service):
    service.start(size=1)
    service.apply(CLOSED, "--now").ends(0, "diff    + route")
    stored = service.keys("versions"), service.keys("rollouts")
    diff(service, "# why\n" + CLOSED).ends(0, "no change from version 1")
    shown = diff(service, says("open")).ends(0, '"closed" -> "open"', "this requires --allow callers")
    assert all(json.loads(line)["text"] for line in diff(service, says("x"), "--json").ends(0).splitlines())
    shop = toml_table("[node]", {"service": "shop"}) + CLOSED
    diff(service, shop).ends(1, "belongs to the service 'shop'")
    service.apply(shop, "--now").ends(1, "belongs to the service 'shop'")
    assert (service.keys("versions"), service.keys("rollouts")) == stored
    assert service.apply(says("open"), "--now").ends(1).startswith(shown)


@pytest.mark.slow
def test_no_secret_reaches_the_control_plane_or_a_message(service):
    def routes(host, **keys):
        return route("${SECRET}", cluster="app", **keys) + cluster("app", host + ":9")

    sidecar = start_without_application(service, routes("127.0.0.1"))
    other = toml_table("[gossip]", {"keys": ["sesame" * 6]}) + "# sesame\n"
    wrong = other + routes("127.0.0.1", headers={"request": {"remove": ["Bearer: ${SECRET}"]}})
    line = wrong[:wrong.index("Bearer")].count("\n") + 1
    said = service.apply(wrong).ends(1, f"sidecar.toml:{line}:", "'Bearer: ${SECRET}' is not a header name")
    assert "hunter2" not in sidecar.log(None)
    said += service.apply(other + routes("127.0.0.1") + says("x"), "--now").ends(0, "route '${SECRET}'")
    assert sidecar.fetch("/", sidecar.port)[0] >= 500
    wait_until(lambda: "${SECRET}" in str(service.keys("reports")["ledger-0"].get("alerts")), DEADLINE,
               "an alert about the route", POLL_INTERVAL)
    keys = service.control_plane.ok("/v3/kv/range", under("outrider/"))["kvs"]
    stored = "".join(plain(kv["value"]) for kv in keys)
    assert not [secret for secret in ("hunter2", "sesame") if secret in said + stored]


@pytest.mark.slow
@pytest.mark.skipif(is_sanitized(), reason=not_applicable("it measures CPU time"))
def test_the_cost_of_a_check_is_linear_in_the_routes(service):
    def main_thread_seconds():
        pid = sidecar.child.pid
        with open(f"/proc/{pid}/task/{pid}/schedstat", encoding="ascii") as file:
            return int(file.read().split()[0]) / 1e9

    def seconds_per_route(routes):
        service.apply("".join(routes) + cluster("app", 9), "--now").ends(0)
        before = main_thread_seconds()
        service.apply("".join(routes[-1:] + routes[:-1]) + cluster("app", 9), "--dry-run").ends(0)
        seconds = main_thread_seconds() - before
        print(f"the check of {len(routes)} routes took {seconds:.3f} s of CPU")
        return seconds / len(routes)

    tenants = [route(f"t{i}", cluster="app", match={"headers": {"X-Tenant": str(i)}}, callers=[f"t{i}"],
                     idempotency={"store": "keys"}) for i in range(1500)]
    sidecar = start_without_application(service, "".join(tenants[:75]) + cluster("app", 9) + STORE)
    few, many = seconds_per_route(tenants[:75]), seconds_per_route(tenants)
    # Comparing each route with every other one would give a ratio of up to 20.
    assert many / few < 4
