"""Runs the production guide's external probe with a real Prometheus and blackbox exporter."""
import json
import urllib.parse
import urllib.request

import pytest
import yaml

from harness import Process, accepts, free_port
from harness.clock import DEADLINE
from harness.guide_text import Section
from harness.sidecar import Sidecar, app, cluster, route, wait_until

pytestmark = [pytest.mark.unsanitized, pytest.mark.realtime,
              pytest.mark.needs("prometheus", "prometheus-blackbox-exporter")]

CONFIG, RULES = Section("production", "Add an external probe").blocks


class BlackboxExporter(Process):
    name = "blackbox"

    def __init__(self):
        super().__init__()
        self.port = free_port()

    def command(self):
        # The guide relies on the http_2xx module in the Debian package's own configuration.
        return ["prometheus-blackbox-exporter", "--config.file=/etc/prometheus/blackbox.yml",
                f"--web.listen-address=127.0.0.1:{self.port}"]

    def ready(self):
        return accepts(self.port)


class Prometheus(Process):
    """Uses the guide's two files, with the test's addresses and shorter intervals."""

    name = "prometheus"

    def __init__(self, exporter, sidecar):
        super().__init__()
        self.port = free_port()
        text = CONFIG.replace("https://shop.example", f"http://127.0.0.1:{sidecar.port}")
        config = yaml.safe_load(text.replace(":9115", f":{exporter.port}"))
        config["global"] = {"scrape_interval": "1s", "evaluation_interval": "1s"}
        (self.directory / "prometheus.yml").write_text(json.dumps(config))
        (self.directory / "probe-rules.yaml").write_text(RULES.replace("for: 3m", "for: 1s"))

    def command(self):
        return ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data",
                f"--web.listen-address=127.0.0.1:{self.port}"]

    def has(self, query):
        url = f"http://127.0.0.1:{self.port}/api/v1/query"
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(url, urllib.parse.urlencode({"query": query}).encode(), DEADLINE) as response:
            return bool(json.load(response)["data"]["result"])

    def ready(self):
        try:
            return self.has("vector(1)")
        except OSError:
            return False

    def wait_for(self, query):
        wait_until(lambda: self.has(query), DEADLINE, query, interval=0.2)


def test_the_probe_pages_when_the_sidecar_rejects_every_request_or_the_exporter_is_down():
    firing = 'ALERTS{alertname="ShopProbeFails", alertstate="firing", severity="critical"}'
    healthy = f"probe_success == 1 unless on () {firing}"
    with app() as shop, Sidecar(route(cluster="app") + cluster("app", shop.port)) as sidecar, \
            BlackboxExporter() as exporter, Prometheus(exporter, sidecar) as prometheus:
        prometheus.wait_for(healthy)
        assert shop.requests[0].target == b"/products"

        working = sidecar.body
        mistyped = route(cluster="app", match={"host": "shop.exmaple"}) + cluster("app", shop.port)
        assert sidecar.reload(mistyped)[0] == 200
        prometheus.wait_for(f"{firing} and on () probe_http_status_code == 404")

        assert sidecar.reload(working)[0] == 200
        prometheus.wait_for(healthy)
        exporter.stop()
        prometheus.wait_for(f"{firing} and on () up == 0")
