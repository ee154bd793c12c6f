"""Unchanged servers that take many items in one call, for test_batch_servers.py and bench/batch.

Each server has a section in docs/batching-servers.md, from which the sidecar's configuration is read. Items
are numbered, so that a caller can tell whose result it got and how often a row was stored.

The servers keep their defaults, except for addresses, directories and usage reports. This module uses only
the standard library, because the bench has its own package named `harness`.
"""
import http.client
import json
import os
import pathlib
import re
import shutil
import subprocess
import urllib.parse

HERE = pathlib.Path(__file__).resolve().parent
PAGE = HERE.parents[1] / "docs" / "batching-servers.md"
GUIDE_PORT = 8080
# scripts/setup installs MLflow and llama.cpp from conda-forge into this directory.
MODELS = "/usr/local/lib/outrider-tests/models/bin"
NODE_MODULES = "/usr/local/lib/outrider-tests/node_modules"
PATH = f"{os.environ['PATH']}:/usr/sbin"
WITH_MODELS = ["env", f"PATH={MODELS}:{PATH}", "MLFLOW_DISABLE_TELEMETRY=true", "DO_NOT_TRACK=true"]
START_SECONDS = 120


def send(port, target, body=None, fields=()):
    """Sends a GET, or a POST of `body`. Returns the response, with its body in `body`."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        connection.request("GET" if body is None else "POST", target, body, dict(fields))
        response = connection.getresponse()
        response.body = response.read()
        return response
    finally:
        connection.close()


class Server:
    """Describes one server. The caller starts `command()` in the directory, and calls `prepare()`."""

    name = ""
    program = ""
    package = ""  # the npm package of its client
    client = ""  # its client in batch_clients.js; defaults to `name`
    default_port = 0  # the port that the guide uses
    health = "/health"
    target = ""
    content_type = "text/plain"

    def __init__(self, directory, free_port):
        self.directory = pathlib.Path(directory)
        self.free_port = free_port
        self.port = free_port()

    @classmethod
    def installed(cls):
        return shutil.which(cls.program, path=PATH) is not None

    def ready(self):
        try:
            return send(self.port, self.health).status in (200, 204)
        except (OSError, http.client.HTTPException):
            return False

    def prepare(self):
        """Creates the database or table that the guide writes to."""

    def guide(self, language, sidecar_port):
        """Returns the block of that language in the server's section, with this run's ports."""
        (section,) = [text for text in PAGE.read_text().split("\n## ")[1:]
                      if self.name in text.partition("\n")[0].lower()]
        (block,) = re.findall(rf"^```{language}\n(.*?)^```$", section, re.M | re.S)
        ports = {GUIDE_PORT: sidecar_port, self.default_port: self.port}
        return re.sub(r"127\.0\.0\.1:(\d+)", lambda found: f"127.0.0.1:{ports[int(found[1])]}", block)

    def client_command(self):
        return ["env", f"NODE_PATH={NODE_MODULES}", "node", str(HERE / "batch_clients.js"),
                self.client or self.name, str(self.port)]

    def item(self, number):
        """Returns the body of a request with one item."""
        raise NotImplementedError

    def is_result(self, number, status, body):
        """Returns whether the response is the successful one for that item."""
        return 200 <= status < 300 and not body

    def stored(self):
        """Returns the sorted numbers of all stored rows, or None if the server stores nothing."""
        return None

    def call(self, target, body=None):
        response = send(self.port, target, body)
        assert response.status in (200, 204), (self.name, response.status, response.body)
        return response.body

    def write(self, name, text):
        (self.directory / name).write_text(text)
        return str(self.directory / name)

    def make_model(self):
        script = str(HERE / "batch_models.py")
        run = subprocess.run([*WITH_MODELS, "python", "-I", script, self.name], cwd=self.directory,
                             capture_output=True, text=True)
        assert run.returncode == 0, run.stderr


class ClickHouse(Server):
    name = "clickhouse"
    program = "clickhouse-server"
    package = "@clickhouse/client"
    default_port = 8123
    health = "/ping"
    target = "/?query=INSERT+INTO+events+FORMAT+JSONEachRow"

    def command(self):
        return [shutil.which(self.program, path=PATH), "--config-file=" + self.write("config.xml", f"""\
<yandex>
  <logger><level>warning</level><console>1</console></logger>
  <listen_host>127.0.0.1</listen_host>
  <http_port>{self.port}</http_port>
  <path>{self.directory}/</path>
  <users_config>config.xml</users_config>
  <keep_alive_timeout>3</keep_alive_timeout>
  <mark_cache_size>5368709120</mark_cache_size>
  <profiles><default/></profiles>
  <quotas><default/></quotas>
  <users><default>
    <password/><networks><ip>127.0.0.1</ip></networks><profile>default</profile><quota>default</quota>
  </default></users>
</yandex>
""")]

    def prepare(self):
        self.call("/", "DROP TABLE IF EXISTS events")
        self.call("/", "CREATE TABLE events (id UInt64, name String) ENGINE = MergeTree ORDER BY id")

    def item(self, number):
        return b'{"id":%d,"name":"click"}' % number

    def stored(self):
        return [int(line) for line in self.call("/", "SELECT id FROM events ORDER BY id").split()]


class ClickHouseWithDatabase(ClickHouse):
    client = "clickhouse-shop"

    def prepare(self):
        super().call("/", "CREATE DATABASE IF NOT EXISTS shop")
        super().prepare()

    def call(self, target, body=None):
        return super().call(target + "?database=shop", body)


class InfluxDB(Server):
    name = "influxdb"
    program = "influxd"
    package = "influx"
    default_port = 8086
    health = "/ping"
    target = "/write?db=metrics"

    def command(self):
        # Debian's build reads the first setting below, and InfluxData's build reads the second.
        return [self.program, "-config", self.write("influxdb.conf", f"""\
reporting-enabled = false
reporting-disabled = true
bind-address = "127.0.0.1:{self.free_port()}"
[meta]
dir = "{self.directory}/meta"
[data]
dir = "{self.directory}/data"
wal-dir = "{self.directory}/wal"
[http]
bind-address = "127.0.0.1:{self.port}"
""")]

    def query(self, text):
        return json.loads(self.call("/query?db=metrics&q=" + urllib.parse.quote(text), b""))["results"][0]

    def prepare(self):
        self.query("DROP DATABASE metrics")
        self.query("CREATE DATABASE metrics")

    def item(self, number):
        return b"load,host=a value=%d %d" % (number, 1_700_000_000_000_000_000 + number)

    def stored(self):
        series = self.query("SELECT value FROM load").get("series", [])
        return sorted(int(value) for one in series for _, value in one["values"])

    def points_received(self):
        """A point that is written twice replaces itself, so only this counter shows a second write."""
        # The counters under "write" include the points that InfluxDB writes about itself.
        counters = json.loads(self.call("/debug/vars"))[f"httpd:127.0.0.1:{self.port}"]
        return counters["values"]["pointsWrittenOK"]


class VictoriaMetrics(Server):
    name = "victoriametrics"
    program = "victoria-metrics"
    default_port = 8428
    target = "/api/v1/import/prometheus"

    def command(self):
        return [self.program, f"-httpListenAddr=127.0.0.1:{self.port}",
                f"-storageDataPath={self.directory}/data"]

    def prepare(self):
        self.call("/api/v1/admin/tsdb/delete_series?match[]=load_value", b"")

    def item(self, number):
        return b'load_value{host="a"} %d' % number

    def stored(self):
        self.call("/internal/force_flush")
        lines = self.call("/api/v1/export?match[]=load_value").splitlines()
        return sorted(int(value) for line in lines for value in json.loads(line)["values"])


class InfluxDBVersion2(VictoriaMetrics):
    """Follows InfluxDB's guide with the version 2 client. VictoriaMetrics stands in for the server, because
    Debian's InfluxDB does not have /api/v2/write."""

    name = InfluxDB.name
    default_port = InfluxDB.default_port
    package = "@influxdata/influxdb-client"
    client = "influxdb-v2"


class MLflow(Server):
    """Serves a linear model that adds its four inputs. The model is cheap on purpose, so that the benchmark
    does not overstate the gain from batching."""

    name = "mlflow"
    program = f"{MODELS}/mlflow"
    default_port = 5000
    target = "/invocations"
    content_type = "application/json"

    def command(self):
        self.make_model()
        return [*WITH_MODELS, "env", "-C", str(self.directory), "mlflow", "models", "serve", "-m", "model",
                "--env-manager", "local", "--host", "127.0.0.1", "--port", str(self.port)]

    def item(self, number):
        return b'{"instances":[[%d.0,1.0,2.0,3.0]]}' % number

    def is_result(self, number, status, body):
        return status == 200 and [round(each) for each in json.loads(body)["predictions"]] == [number + 6]


class Embeddings(Server):
    """Runs llama.cpp's server, which has OpenAI's API, on a tiny model with random weights."""

    name = "embeddings"
    program = f"{MODELS}/llama-server"
    package = "openai"
    default_port = 8000
    target = "/v1/embeddings"
    content_type = "application/json"

    def command(self):
        self.make_model()
        return [self.program, "--offline", "--embeddings", "--threads", "1", "--host", "127.0.0.1",
                "--port", str(self.port), "--model", f"{self.directory}/model.gguf"]

    def item(self, number):
        return b'{"model":"small","input":"text %d"}' % number
