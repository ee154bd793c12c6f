"""Runs the Grafana dashboard's queries against a real Prometheus that scrapes real sidecars and a control
plane."""
import contextlib
import json
import math
import pathlib
import re
import shutil
import subprocess
import threading
import urllib.error
import urllib.parse
import urllib.request
import uuid

import pytest

from harness import Process, clock, free_port, toml_table
from harness.clock import DEADLINE
from harness.control.coordination import OutriderCluster
from harness.control.service import Service
from harness.protocols import pki
from harness.sidecar import app, cluster, listener, route, wait_until

pytestmark = [pytest.mark.unsanitized, pytest.mark.realtime]

DASHBOARD = json.loads((pathlib.Path(__file__).parents[2] / "deploy/grafana/outrider.json").read_text())
PANELS = {panel["title"]: panel for panel in DASHBOARD["panels"] if panel["type"] != "row"}
VARIABLES = {one["name"]: one for one in DASHBOARD["templating"]["list"] if one["type"] == "query"}


def expand(query, **chosen):
    """Replaces the variables as Grafana does. A variable that is not chosen has the value All."""
    values = {"__rate_interval": "5m", **{name: one["allValue"] for name, one in VARIABLES.items()}, **chosen}
    return re.sub(r"\$(\w+)", lambda found: values[found[1]], query)


class Prometheus(Process):
    name = "prometheus"

    def __init__(self, jobs):
        super().__init__()
        self.port = free_port()
        # Prometheus also scrapes itself, as an unrelated process that must not appear in any panel.
        self.jobs = {**jobs, "foreign": [self.port]}

    def command(self):
        (self.directory / "prometheus.yml").write_text(json.dumps({
            "global": {"scrape_interval": "1s"},
            "scrape_configs": [
                {"job_name": job, "static_configs": [{"targets": [f"127.0.0.1:{port}" for port in ports],
                                                      "labels": {"namespace": "prod"}}]}
                for job, ports in self.jobs.items()]}))
        return ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data",
                f"--web.listen-address=127.0.0.1:{self.port}"]

    def get(self, path, **parameters):
        url = f"http://127.0.0.1:{self.port}{path}?{urllib.parse.urlencode(parameters)}"
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=DEADLINE)

    def ready(self):
        with contextlib.suppress(OSError), self.get("/-/ready"):
            return True

    def ask(self, path, **parameters):
        try:
            with self.get("/api/v1/" + path, **parameters) as response:
                return json.load(response)["data"]
        except urllib.error.HTTPError as error:
            raise AssertionError(f"Prometheus refused {parameters}: {error.read()}") from None

    def series(self, target, **chosen):
        found = self.ask("query", query=expand(target["expr"], **chosen))["result"]
        return [(one["metric"], float(one["value"][1])) for one in found]

    def shown(self, title, **chosen):
        """Returns the values of a panel's first query."""
        return [value for _, value in self.series(PANELS[title]["targets"][0], **chosen)]

    def waits_to_show(self, title, *values):
        wait_until(lambda: self.shown(title) == list(values), DEADLINE, f"{values} in {title!r}", 0.2)


def every_feature(application):
    return (pki.tls_section(pki.LEDGER.directory)
            + listener(free_port(), "tls", tls="mutual")
            + toml_table("[leadership.books]", {"secret": "s" * 32, "backend": "control"})
            + route("keyed", match={"path": "/keyed"}, cluster="app", idempotency={"store": "keys"})
            + route("led", match={"path": "/led"}, cluster="app", leader_guard="books")
            + route("batched", match={"path": "/batched"}, cluster="app",
                    batch={"format": "ndjson", "path": "/bulk"})
            + route("broken", match={"path": "/broken"}, respond={"status": 500})
            + route("retried", cluster="app", retry={"attempts": 2})
            + toml_table("[[route]]", {"name": "secure", "listener": "tls", "cluster": "app"})
            + cluster("app", application.port, health={"interval": "1s", "timeout": "1s"})
            + toml_table("[store.keys]", {"kind": "log", "path": "./keys"}))


@contextlib.contextmanager
def traffic(service, sidecar):
    """Keeps the counters rising. The route `broken` fails."""
    ended = threading.Event()

    def send():
        while not ended.wait(0.2):
            for path, field in (("/keyed", ("Idempotency-Key", f'"{uuid.uuid4()}"')),
                                ("/batched", ("Content-Type", "application/json"))):
                sidecar.get(path, method="POST", body=b"{}", fields=[field])
            for path in "/led", "/broken", "/":
                sidecar.get(path)
            service.control_plane.put("tick")

    thread = threading.Thread(target=send)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


@pytest.fixture(scope="module")
def scenario():
    if not shutil.which("prometheus"):
        pytest.skip("prometheus is not installed (scripts/setup ci)")
    with contextlib.ExitStack() as stack:
        application = app()
        stack.callback(application.stop)
        service = stack.enter_context(Service(OutriderCluster()))
        sidecars = [service.new(f"ledger-{number}", every_feature(application)) for number in range(2)]
        for sidecar in sidecars:
            sidecar.log_keys["access"] = str(sidecar.access_log)
            sidecar.start()
        prometheus = stack.enter_context(Prometheus({"ledger": [one.admin_port for one in sidecars],
                                                     "control": service.control_plane.ports}))
        with traffic(service, sidecars[0]):
            deadline = clock.now() + DEADLINE
            while clock.now() < deadline and without_data(prometheus):
                clock.sleep(0.5)
        yield prometheus, sidecars, application


def without_data(prometheus):
    return [(title, target["expr"]) for title, panel in PANELS.items() for target in panel["targets"]
            if all(math.isnan(value) for _, value in prometheus.series(target))]


def test_every_query_parses_and_returns_data(scenario):
    missing = without_data(scenario[0])
    assert not missing, "\n".join(map(str, missing))


def test_every_legend_names_its_series_and_none_is_foreign(scenario):
    prometheus = scenario[0]
    for title, panel in PANELS.items():
        for target in panel["targets"]:
            found = [labels for labels, _ in prometheus.series(target)]
            names = re.findall(r"{{(\w+)}}", target["legendFormat"])
            assert all(any(name in labels for labels in found) for name in names), (title, found)
            assert len({tuple(map(labels.get, names)) for labels in found}) == len(found), (title, found)
            assert all(labels.get("instance") != f"127.0.0.1:{prometheus.port}" for labels in found), title


def test_the_variables_list_the_targets_and_select_them(scenario):
    prometheus, sidecars, _ = scenario
    addresses = [f"127.0.0.1:{one.admin_port}" for one in sidecars]
    choices = {}
    for name, variable in VARIABLES.items():
        selector, label = re.fullmatch(r"label_values\((.*), (\w+)\)", expand(variable["query"])).groups()
        choices[name] = prometheus.ask(f"label/{label}/values", **{"match[]": selector})
    assert choices == {"namespace": ["prod"], "job": ["ledger"], "instance": sorted(addresses),
                       "control_plane": ["control"]}
    assert len(prometheus.shown("Memory")) == 2
    assert len(prometheus.shown("Memory", instance=addresses[0])) == 1
    for title, panel in PANELS.items():
        for target in panel["targets"]:
            assert prometheus.series(target, job="other", control_plane="other") == [], title
            assert prometheus.series(target, namespace="other", control_plane="other") == [], title


def test_first_dashboard_row_shows_problems(scenario):
    """This test breaks the shared setup, so it comes last."""
    prometheus, sidecars, application = scenario
    for title in ("Sidecars down", "Not ready", "Endpoints out", "No leader", "Unknown keys",
                  "Control plane: no leader"):
        prometheus.waits_to_show(title, 0)
    wait_until(lambda: 0 < prometheus.shown("Failed requests")[0] < 1, DEADLINE, "the share of failures", 0.2)
    prometheus.waits_to_show("Missing peers", 0, 0, 0)
    sidecars[1].kill()
    prometheus.waits_to_show("Sidecars down", 1)
    application.stop()
    for title in "Not ready", "Endpoints out", "No leader":
        prometheus.waits_to_show(title, 1)
    (alerts,) = PANELS["Alerts"]["targets"]
    wait_until(lambda: "endpoints_unusable app" in [labels["id"] for labels, _ in prometheus.series(alerts)])


@pytest.mark.needs("promtool")
@pytest.mark.parametrize("neighbour", ['namespace="prod",job="catalog"', 'namespace="staging",job="pay"'])
def test_a_busy_neighbor_hides_no_failing_service(tmp_path, neighbour):
    def series(labels, requests, failures, generation):
        return [{"series": f"outrider_{name}{{{labels},{own}}}", "values": values} for name, own, values in (
            ("http_requests_total", 'route="app"', f"0+{requests}x30"),
            ("http_failures_total", 'route="app"', f"0+{failures}x30"),
            ("leader_fencing_token", 'group="shop"', f"{generation}+0x30"))]

    def shows_one(title):
        return {"eval_time": "25m", "expr": expand(PANELS[title]["targets"][0]["expr"]),
                "exp_samples": [{"labels": "{}", "value": 1}]}

    (tmp_path / "test.yaml").write_text(json.dumps({"tests": [{
        "interval": "1m",
        "input_series": series('namespace="prod",job="pay"', 25, 25, 0) + series(neighbour, 9000, 0, 7),
        "promql_expr_test": [shows_one("Failed requests"), shows_one("No leader")]}]}))
    subprocess.run(["promtool", "test", "rules", tmp_path / "test.yaml"], check=True, timeout=DEADLINE)


def test_each_panel_is_explained_and_has_its_own_place():
    places = [panel["gridPos"] for panel in DASHBOARD["panels"]]
    cells = [(at["x"] + x, at["y"] + y) for at in places for x in range(at["w"]) for y in range(at["h"])]
    assert len(cells) == len(set(cells)) and max(cells)[0] < 24
    assert len({panel["id"] for panel in DASHBOARD["panels"]}) == len(DASHBOARD["panels"])
    assert len(PANELS) == sum(panel["type"] != "row" for panel in DASHBOARD["panels"]), "titles must differ"
    for panel in PANELS.values():
        assert panel["description"] and panel["datasource"]["uid"] == "${datasource}", panel["title"]
