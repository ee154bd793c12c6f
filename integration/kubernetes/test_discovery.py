"""Tests `discover = "kubernetes:…"` against the API server. No controller runs, so the tests write the
EndpointSlices themselves."""
import collections
import contextlib

import pytest

from harness.kubernetes import REPOSITORY, ApiServer, rule
from harness.sidecar import Load, Sidecar, cluster, namespace_or_skip, route, run, wait_until
from harness.upstream import ScriptedUpstream

pytestmark = pytest.mark.needs("kube-apiserver")

# The API server refuses loopback addresses in a slice.
POD = "10.9.0.1"
RULES = [rule("endpointslices", "list,watch")]
TIMEOUT = 90
DELETED = {"ready": False, "serving": True, "terminating": True}


@pytest.fixture(scope="module")
def api_server():
    network = namespace_or_skip(addresses=[POD])
    with contextlib.closing(network), network.entered(), ApiServer() as server:
        yield server


def pod_app(name):
    def respond(exchange):
        exchange.read_body()
        exchange.reply(body=exchange.request.body or exchange.request.target,
                       fields=[(b"X-App", name.encode())])
    return ScriptedUpstream(respond, host=POD)


def write_slice(namespace, name, ports, *conditions, service="ledger"):
    """Creates or replaces an EndpointSlice, whose pods have consecutive addresses starting at POD."""
    body = {"metadata": {"name": name, "labels": {"kubernetes.io/service-name": service}},
            "addressType": "IPv4", "ports": [{"name": one, "port": port} for one, port in ports.items()],
            "endpoints": [{"addresses": [f"10.9.{n // 250}.{n % 250 + 1}"], "conditions": one}
                          for n, one in enumerate(conditions or [{}])]}
    if namespace.server.request("POST", namespace.path("endpointslices"), body)[0] != 201:
        namespace.server.patch(namespace.path("endpointslices", name), body)


def calling(target):
    return route(cluster="app") + cluster("app", discover=f"kubernetes:{target}", balance="round-robin")


def caller(namespace, target="ledger:http", rules=RULES):
    return Sidecar(calling(target), environment=namespace.service_account("caller", rules))


def report(sidecar):
    return sidecar.json("/clusters")["clusters"][0]


def ports_of(sidecar):
    return sorted(int(one["endpoint"].rpartition(":")[2]) for one in report(sidecar)["endpoints"])


def await_ports(sidecar, *ports):
    wait_until(lambda: ports_of(sidecar) == sorted(ports), TIMEOUT, f"endpoints with the ports {ports}")


def await_failure(sidecar, text):
    wait_until(lambda: text in report(sidecar).get("discovery_failure", ""), TIMEOUT, f"the failure {text!r}")


def await_no_failure(sidecar):
    wait_until(lambda: "discovery_failure" not in report(sidecar), TIMEOUT, "the end of the failure")


def spread(sidecar):
    return collections.Counter(sidecar.get().one("x-app").decode() for _ in range(4))


@pytest.mark.parametrize("port", ["http", "80"])
def test_no_request_fails_while_pods_with_another_port_replace_the_old_ones(namespace, port):
    with pod_app("old") as old, pod_app("new") as new:
        write_slice(namespace, "old", {"http": old.port})
        write_slice(namespace, "other", {"http": 1}, service="other")
        write_slice(namespace, "new", {"http": new.port}, {"ready": False, "serving": False})
        with caller(namespace, f"ledger:{port}") as sidecar:
            assert ports_of(sidecar) == [old.port], "a ready sidecar has its endpoints"
            with Load(sidecar.port, clients=2) as load:
                write_slice(namespace, "new", {"http": new.port})
                await_ports(sidecar, old.port, new.port)
                load.wait_for_responses(20)
                write_slice(namespace, "old", {"http": old.port}, DELETED)
                await_ports(sidecar, new.port)
                load.wait_for_responses(20)
            load.assert_no_failures()
            assert spread(sidecar) == {"new": 4}
            namespace.server.delete(namespace.path("endpointslices", "new"))
            await_ports(sidecar, old.port)
            assert spread(sidecar) == {"old": 4}, "a deleted pod serves while no other is ready"


def test_a_thousand_pods_leave_at_once(namespace):
    write_slice(namespace, "a", {"http": 1})
    with caller(namespace) as sidecar:
        write_slice(namespace, "b", {"http": 2}, *[{}] * 1000)
        await_ports(sidecar, 1, *[2] * 1000)
        namespace.server.delete(namespace.path("endpointslices", "b"))
        await_ports(sidecar, 1)


def test_a_cluster_without_endpoints_says_why(namespace):
    with caller(namespace, "ledger:80") as sidecar:
        await_failure(sidecar, f"Service ledger.{namespace.name}: no EndpointSlice exists")
        write_slice(namespace, "a", {"http": 8080, "metrics": 9090})
        await_failure(sidecar, "use one of the Service's ports: http (8080), metrics (9090)")
        assert ports_of(sidecar) == []
        sidecar.wait_for_log("http (8080)")
        assert sidecar.reload(calling("ledger:metrics"))[0] == 200
        await_ports(sidecar, 9090)
        await_no_failure(sidecar)


@pytest.mark.parametrize("rules", [[], [rule("endpointslices", "list")]], ids=["list", "watch"])
def test_an_alert_has_the_missing_rule(namespace, rules):
    write_slice(namespace, "a", {"http": 1})
    with caller(namespace, rules=rules) as sidecar:
        alert = wait_until(lambda: [one["what"] for one in sidecar.json("/overview")["alerts"]
                                    if "this rule" in one["what"]], TIMEOUT, "the alert")[0]
        assert f"Role in the namespace {namespace.name}" in alert
        printed = alert.partition("this rule: ")[2]
        sidecar.wait_for_log(printed)
        namespace.kubectl("patch", "role", "caller", "-p", f"rules: [{printed}]")
        assert namespace.server.get(namespace.path("roles", "caller"))["rules"] == RULES
        await_no_failure(sidecar)
        assert ports_of(sidecar) == [1]


def test_the_shipped_role_opens_a_service_of_another_namespace(namespace, api_server):
    shop = api_server.namespace()
    write_slice(shop, "a", {"http": 1})
    write_slice(namespace, "a", {"http": 2})
    shop.apply((REPOSITORY / "deploy/kubernetes/discovery.yaml").read_text()
               + f"    namespace: {namespace.name}\n")
    with Sidecar(calling(f"ledger.{shop.name}:http"),
                 environment=namespace.service_account("ledger")) as sidecar:
        await_ports(sidecar, 1)
        write_slice(shop, "a", {"http": 3})
        await_ports(sidecar, 3)
        await_no_failure(sidecar)


def test_outside_a_pod_the_file_is_valid_but_does_not_run(monkeypatch):
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    with Sidecar(route(respond={"body": "x"})) as sidecar:
        status, response = sidecar.reload(calling("ledger:http"))
        assert status != 200 and "not running in a Kubernetes pod" in str(response)
        sidecar.choose_ports()
        other = sidecar.directory / "other.toml"
        other.write_text(sidecar.text())
        assert run("validate", "-c", other).returncode == 0
        refused = run("run", "-c", other)
        assert refused.returncode == 1
        assert "cluster app: this process is not running in a Kubernetes pod" in refused.stderr


def test_endpoints_outlast_the_api_server_and_reloads(namespace, api_server):
    with pod_app("one") as one:
        write_slice(namespace, "a", {"http": one.port})
        with caller(namespace) as sidecar:
            api_server.kill()
            try:
                await_failure(sidecar, "the call to the API server")
                renamed = route(cluster="b") + cluster("b", discover="kubernetes:ledger:http")
                for body in (renamed, calling("ledger:http")):
                    assert sidecar.reload(body)[0] == 200
                    assert spread(sidecar) == {"one": 4}
                assert sidecar.ready()
            finally:
                api_server.start()
                api_server.await_ready()
            write_slice(namespace, "a", {"http": 1})
            await_ports(sidecar, 1)
            await_no_failure(sidecar)
