"""Batching in front of unchanged servers, each with its configuration from docs/batching-servers.md."""
import concurrent.futures
import contextlib
import gzip
import json
import pathlib
import shutil
import subprocess
import threading
import time

import pytest

from apps.batch_servers import (MODELS, START_SECONDS, ClickHouse, ClickHouseWithDatabase, Embeddings,
                                InfluxDB, InfluxDBVersion2, MLflow, VictoriaMetrics, send)
from harness import Process, free_port, node_environment, not_applicable
from harness.clock import DEADLINE
from harness.sidecar import ConfigText, Sidecar, wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

CLIENTS = 24
STORES = [ClickHouse, InfluxDB, VictoriaMetrics]
# This setting makes concurrent requests share a call, even on a busy machine.
LINGER = 'linger = "1s", '
INSERT = "/?query=INSERT+INTO+events+FORMAT+"


class Running(Process):
    def __init__(self, kind):
        self.name = kind.name
        super().__init__()
        self.server = kind(self.directory, free_port)

    def command(self):
        return self.server.command()

    def ready(self):
        wait_until(lambda: self.server.ready() or not self.alive(), START_SECONDS, self.name, 0.1)
        return self.alive()

    def stop(self):
        self.kill()
        shutil.rmtree(self.directory, ignore_errors=True)


@pytest.fixture(scope="module")
def servers():
    """Returns a function that provides an empty server of a given kind. Each kind is started only once."""
    started = {}

    def get(kind):
        if not kind.installed():
            is_debian_12 = "bookworm" in pathlib.Path("/etc/os-release").read_text()
            if issubclass(kind, ClickHouse) and not is_debian_12:
                pytest.skip(not_applicable("only Debian 12 has ClickHouse"))
            pytest.skip(f"{kind.program} is not installed (scripts/setup nightly)")
        if kind not in started:
            started[kind] = stack.enter_context(Running(kind)).server
        started[kind].prepare()
        return started[kind]

    with contextlib.ExitStack() as stack:
        yield get


class Front(Sidecar):
    """A sidecar that runs the configuration of the server's guide. `more` adds settings to `batch`, and
    `form` is the ClickHouse input format.

    With these formats, the sidecar batches requests only after one has received a 2xx response. If `more` is
    set, entering the context sends that first request.
    """

    def __init__(self, server, more="", form=None):
        self.server, self.more, self.calls_before = server, more, 0

        def config(_):
            text = ConfigText(server.guide("toml", self.port))
            if form:
                text = text.replace("JSONCompactEachRow", form)
            if "[route.batch]\n" in text:
                return text.replace("[route.batch]\n", "[route.batch]\n" + more.replace(", ", "\n"))
            return text.replace("{ format", "{ " + more + "format")

        super().__init__("", listeners=config)

    def __enter__(self):
        super().__enter__()
        if self.more:
            self.prove(lambda: self.post(self.server.item(0)))
        return self

    def prove(self, request):
        request()
        if self.server.stored() is not None:
            wait_until(self.server.stored, 20, "the first row", 0.2)
        self.server.prepare()
        self.calls_before += self.calls()

    def calls(self):
        return self.json("/routes")["routes"][0]["batch"]["calls"] - self.calls_before

    def post(self, body, target=None, fields=()):
        return send(self.port, target or self.server.target, body,
                    [("Content-Type", self.server.content_type), *fields])

    def post_together(self, bodies, **options):
        return together(lambda body: self.post(body, **options), bodies)


def together(function, arguments):
    barrier = threading.Barrier(len(arguments))

    def run(argument):
        barrier.wait()
        return function(argument)

    with concurrent.futures.ThreadPoolExecutor(len(arguments)) as pool:
        return list(pool.map(run, arguments))


def items(server):
    return [server.item(number) for number in range(CLIENTS)]


def assert_results(server, responses):
    for number, response in enumerate(responses):
        assert server.is_result(number, response.status, response.body), (response.status, response.body)


def assert_stored_once(server, numbers):
    """Waits for the rows before comparing, because VictoriaMetrics shows a new series only after a delay."""
    wait_until(lambda: len(server.stored()) >= len(numbers), 20, f"{len(numbers)} rows", 0.2)
    assert server.stored() == list(numbers)


def name(value):
    return value.name if isinstance(value, type) else None


@pytest.mark.parametrize("kind", [*STORES, MLflow, Embeddings], ids=name)
def test_documented_command_works(servers, kind):
    server = servers(kind)
    with Front(server) as front:
        command = server.guide("sh", front.port).replace("curl", "curl -sS --fail-with-body --noproxy '*'")
        subprocess.run(command, shell=True, check=True, timeout=DEADLINE)
        assert front.calls() == 1
    if kind in STORES:
        assert_stored_once(server, [1])


@pytest.mark.parametrize("kind", [*STORES, MLflow], ids=name)
def test_many_clients_share_calls_and_each_item_counts_once(servers, kind, report):
    """All clients write one series. The rows for VictoriaMetrics have no timestamp."""
    server, each = servers(kind), 20

    def client(first):
        return [front.post(server.item(number)) for number in range(first, first + each)]

    with Front(server) as front:
        before = server.points_received() if kind is InfluxDB else 0
        responses = sum(together(client, range(0, CLIENTS * each, each)), [])
        assert_results(server, responses)
        report.append(f"{server.name}: {len(responses)} requests in {front.calls()} calls")
        assert 0 < front.calls() < len(responses)
    if kind in STORES:
        assert_stored_once(server, range(len(responses)))
    if kind is InfluxDB:
        assert server.points_received() - before == len(responses)


@pytest.mark.parametrize("kind", [ClickHouse, ClickHouseWithDatabase, InfluxDB, InfluxDBVersion2, Embeddings])
def test_the_official_client_in_its_simplest_form_shares_calls(servers, kind):
    server, count = servers(kind), 640
    with Front(server) as front:
        run = json.loads(subprocess.check_output(
            server.client_command(), input=json.dumps({"port": front.port, "count": count}), text=True,
            env=node_environment(kind.package, "nightly"), timeout=120))
        assert (run["failed"], run["wrong"]) == ([], 0), run
        routes = front.json("/routes")["routes"]
        assert sum(one["batch"]["shared"] for one in routes if "batch" in one) > count / 2
    if kind is not Embeddings:
        assert_stored_once(server, range(count))


@pytest.mark.parametrize("kind", STORES, ids=name)
def test_compressed_requests_are_stored_beside_plain_ones(servers, kind):
    server = servers(kind)

    def client(number):
        if number % 2:
            return front.post(server.item(number))
        return front.post(gzip.compress(server.item(number)), fields=[("Content-Encoding", "gzip")])

    with Front(server, LINGER) as front:
        assert_results(server, together(client, range(CLIENTS)))
        assert front.json("/routes")["routes"][0]["batch"]["shared"] > CLIENTS / 2
    assert_stored_once(server, range(CLIENTS))


@pytest.mark.parametrize("kind, bad", [
    (ClickHouse, b'{"id":"private"}'),
    (ClickHouse, b'{"id":99,"name":"private'),
    (InfluxDB, b"load,host=a value=private 1"),
    (MLflow, b'{"instances":[["private",1,2,3]]}'),
    (MLflow, b'{"instances":[[1.0]]}'),
    (MLflow, b'{"instances":[]}'),
    # MLflow responds with 200 and `Infinity`, which is not JSON.
    (MLflow, b'{"instances":[[1e308,1e308,0,0]]}'),
    # VictoriaMetrics skips the line, and responds with 204.
    (VictoriaMetrics, b'load_value{host="private'),
], ids=name)
def test_a_bad_item_changes_nothing_for_others_and_gets_the_servers_response(servers, kind, bad):
    server = servers(kind)
    direct = send(server.port, server.target, bad, [("Content-Type", server.content_type)])
    with Front(server, LINGER) as front:
        bodies = items(server)
        responses = front.post_together([*bodies[:9], bad, *bodies[9:]])
    own = responses.pop(9)
    assert_results(server, responses)
    # When a JSON response is split among clients, the whitespace between its tokens is dropped.
    assert (own.status, own.body.replace(b" ", b"")) == (direct.status, direct.body.replace(b" ", b""))
    if kind in STORES:
        assert_stored_once(server, range(CLIENTS))


# ---- ClickHouse --------------------------------------------------------------------------------------------


@pytest.mark.parametrize("form, row", [("TSV", b"%d\tclick"), ("CSV", b'%d,"two\nlines"')])
def test_clickhouse_takes_rows_with_and_without_a_final_newline(servers, form, row):
    server = servers(ClickHouse)
    with Front(server, LINGER, form) as front:
        front.prove(lambda: front.post(row % 0, INSERT + form))
        bodies = [row % number + b"\n" * (number % 2) for number in range(CLIENTS)]
        assert_results(server, front.post_together(bodies, target=INSERT + form))
        assert 0 < front.calls() < CLIENTS / 2
    assert_stored_once(server, range(CLIENTS))


def test_clickhouse_loses_no_row_after_a_semicolon(servers):
    """If these rows shared one call, ClickHouse would ignore everything after the first semicolon, and
    respond with 200."""
    server = servers(ClickHouse)
    with Front(server, LINGER, "Values") as front:
        front.prove(lambda: front.post(b"(0,'')", INSERT + "Values"))
        bodies = [b"(%d,'click')" % number + b";" * (number % 2) for number in range(CLIENTS)]
        assert_results(server, front.post_together(bodies, target=INSERT + "Values"))
    assert_stored_once(server, range(CLIENTS))


def test_clickhouse_loses_no_row_between_two_apostrophes(servers):
    """If these rows shared one call, the rows between the apostrophes would become one field."""
    server = servers(ClickHouse)
    with Front(server, LINGER, "CSV") as front, concurrent.futures.ThreadPoolExecutor() as pool:
        front.prove(lambda: front.post(b"0,a", INSERT + "CSV"))
        sent = []
        for body in (b"9,'open", b"0,plain", b"1,closed'"):
            sent.append(pool.submit(front.post, body, INSERT + "CSV"))
            concurrent.futures.wait(sent[-1:], 0.2)
        assert [each.result().status for each in sent[1:]] == [200, 200]
    assert set(server.stored()) >= {0, 1}


def test_clickhouse_gets_binary_rows_unchanged(servers):
    server = servers(ClickHouse)
    with Front(server, LINGER, "RowBinary") as front:
        front.prove(lambda: front.post(bytes(9), INSERT + "RowBinary"))
        bodies = [number.to_bytes(8, "little") + b"\x05click" for number in range(CLIENTS)]
        assert_results(server, front.post_together(bodies, target=INSERT + "RowBinary"))
    assert_stored_once(server, range(CLIENTS))


@pytest.mark.parametrize("target, body", [(INSERT + "CSVWithNames", b"id,name\n%d,a\n"),
                                          ("/", b"INSERT INTO events FORMAT TSV\n%d\ta\n")])
def test_clickhouse_guide_batches_only_the_listed_inserts(servers, target, body):
    server = servers(ClickHouse)
    with Front(server, LINGER) as front:
        assert_results(server, front.post_together([body % n for n in range(CLIENTS)], target=target))
        assert front.calls() == 0
    assert_stored_once(server, range(CLIENTS))


def test_clickhouse_stores_no_row_twice_when_a_view_refuses_one(servers, request):
    server = servers(ClickHouse)
    with Front(server, LINGER) as front:
        server.call("/", "CREATE MATERIALIZED VIEW v ENGINE = Log AS SELECT toUInt64(name) AS n FROM events")
        request.addfinalizer(lambda: server.call("/", "DROP TABLE v"))
        front.post_together([json.dumps({"id": n, "name": str(n or "bad")}) for n in range(CLIENTS)])
    assert_stored_once(server, range(CLIENTS))


@pytest.mark.parametrize("expression", ["intDiv(1, length(name))", "throwIf(name = '')",
                                        "CAST(nullIf(length(name), 0) AS UInt8)"])
def test_clickhouse_fails_only_the_row_that_a_computed_column_rejects(servers, expression):
    server = servers(ClickHouse)
    with Front(server, LINGER) as front:
        server.call("/", f"ALTER TABLE events ADD COLUMN computed UInt8 MATERIALIZED {expression}")
        bad, *good = front.post_together([json.dumps({"id": n, "name": "x" * n}) for n in range(CLIENTS)])
    assert bad.status == 500 and b"DB::Exception" in bad.body
    assert_results(server, good)
    assert_stored_once(server, range(1, CLIENTS))


def test_clickhouse_stores_no_row_with_a_wrong_password(servers):
    server = servers(ClickHouse)

    def client(number):
        return front.post(server.item(number), fields=[("X-ClickHouse-User", "default"),
                                                       ("X-ClickHouse-Key", "wrong" * (number % 2))]).status

    with Front(server, LINGER) as front:
        assert together(client, range(CLIENTS)) == [200, 401] * (CLIENTS // 2)
    assert_stored_once(server, range(0, CLIENTS, 2))


# ---- InfluxDB ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("line", [b"load,host=a value=%d", b"load,host=a value=%d \n",
                                  b"load,host=a\\ 5 value=%d", b'load,host=a value=%d,note="a 5"'])
def test_influxdb_keeps_every_row_of_one_series_without_timestamps(servers, line):
    server = servers(InfluxDB)
    with Front(server, LINGER) as front:
        assert_results(server, front.post_together([line % number for number in range(CLIENTS)]))
    assert_stored_once(server, range(CLIENTS))


def test_influxdb_overwrites_the_points_that_are_sent_again(servers):
    server = servers(InfluxDB)
    with Front(server, LINGER) as front:
        server.call(server.target, server.item(0))
        bad, *good = front.post_together([b'load,host=a value="text"',
                                          *(b"load,host=a value=%d" % n for n in range(1, CLIENTS))])
    assert bad.status == 400 and b"type conflict" in bad.body
    assert_results(server, good)
    assert_stored_once(server, range(CLIENTS))


def test_influxdb_loses_no_row_between_two_open_quotes(servers):
    """If these rows shared one call, the lines between the quotes would become a string, and the response
    would be 204."""
    server = servers(InfluxDB)
    with Front(server, LINGER) as front, concurrent.futures.ThreadPoolExecutor() as pool:
        sent = []
        for body in (b'other note="open 1', server.item(0), b'other note=close" 2'):
            sent.append(pool.submit(front.post, body))
            concurrent.futures.wait(sent[-1:], 0.2)
        assert [each.result().status for each in sent] == [400, 204, 400]
    assert_stored_once(server, [0])


@pytest.mark.parametrize("compressed", [False, True])
def test_influxdbs_python_client_writes_and_queries(servers, compressed):
    server = servers(InfluxDB)
    influxdb = pytest.importorskip("influxdb")

    def connect(**options):
        client = influxdb.InfluxDBClient("127.0.0.1", front.port, database="metrics", **options)
        return contextlib.closing(client)

    def write(number):
        point = {"measurement": "load", "time": number + 1, "fields": {"value": number}}
        with connect(gzip=compressed) as client:
            return client.write_points([point])

    with Front(server, LINGER) as front:
        assert all(together(write, range(CLIENTS)))
        assert 0 < front.calls() < CLIENTS / 2
        with connect() as client:
            points = client.query("SELECT value FROM load").get_points()
            assert [point["value"] for point in points] == list(range(CLIENTS))


def test_influxdbs_shell_writes(servers):
    server = servers(InfluxDB)

    def write(number):
        subprocess.run(["influx", "-host", "127.0.0.1", "-port", str(front.port), "-database", "metrics",
                        "-execute", f"INSERT {server.item(number).decode()}"], check=True, timeout=DEADLINE)

    with Front(server, LINGER) as front:
        front.prove(lambda: write(0))
        together(write, range(8))
        assert 0 < front.calls() < 8
    assert_stored_once(server, range(8))


# ---- VictoriaMetrics ---------------------------------------------------------------------------------------


def test_victoriametrics_takes_lines_of_json_with_timestamps(servers):
    server = servers(VictoriaMetrics)
    now = int(time.time() * 1000)
    bodies = [json.dumps({"metric": {"__name__": "load_value"}, "values": [n], "timestamps": [now - n]})
              for n in range(CLIENTS)]
    with Front(server, LINGER) as front:
        front.listeners = front.listeners(front).replace("/import/prometheus", "/import")
        assert front.reload()[0] == 200
        front.prove(lambda: front.post(bodies[0], "/api/v1/import"))
        assert_results(server, front.post_together(bodies, target="/api/v1/import"))
        assert 0 < front.calls() < CLIENTS / 2
    assert_stored_once(server, range(CLIENTS))


# ---- models ------------------------------------------------------------------------------------------------


def test_mlflow_gives_each_client_as_many_predictions_as_it_sent_rows(servers):
    server = servers(MLflow)
    rows = [[[client, row, 0, 0.5] for row in range(1 + client % 5)] for client in range(CLIENTS)]
    shapes = ["instances", "instances", "instances", "inputs"]
    with Front(server, LINGER) as front:
        responses = front.post_together([json.dumps({shapes[n % 4]: each}) for n, each in enumerate(rows)])
        assert 0 < front.calls() < CLIENTS / 2
    for sent, response in zip(rows, responses):
        assert response.getheader("Content-Type") == "application/json"
        assert json.loads(response.body) == {"predictions": pytest.approx([sum(row) for row in sent])}


def assert_same_embeddings(server, request, status, response):
    """Compares a response with the one that the server gives to the same request alone."""
    direct = send(server.port, server.target, json.dumps(request), [("Content-Type", server.content_type)])
    expected = json.loads(direct.body)
    assert status == direct.status, response
    if status != 200:
        assert response == expected
        return
    assert (response["model"], response["object"]) == (expected["model"], expected["object"])
    assert response["usage"].keys() == expected["usage"].keys()
    assert [each["index"] for each in response["data"]] == list(range(len(expected["data"])))
    for ours, theirs in zip(response["data"], expected["data"]):
        assert ours["embedding"] == pytest.approx(theirs["embedding"], abs=1e-3)


def texts(client):
    return [f"text {row} of {client}" for row in range(1 + client % 3)]


@pytest.mark.parametrize("odd", [["fine"], "one string", [5, 6, 7], [], ["a " * 900]],
                         ids=["none", "string", "tokens", "empty", "too long"])
def test_each_client_gets_its_own_embeddings_beside_odd_requests(servers, odd):
    server = servers(Embeddings)
    requests = [{"model": f"model-{client % 2}", "input": odd if client in (4, 6) else texts(client)}
                for client in range(CLIENTS)]
    with Front(server, LINGER) as front:
        responses = front.post_together([json.dumps(request) for request in requests])
    for request, response in zip(requests, responses):
        assert_same_embeddings(server, request, response.status, json.loads(response.body))


OPENAI_CLIENTS = """
import concurrent.futures, json, sys, openai
client = openai.OpenAI(base_url=sys.argv[1], api_key="none", max_retries=0)
requests = json.load(sys.stdin)
with concurrent.futures.ThreadPoolExecutor(len(requests)) as pool:
    print(json.dumps(list(pool.map(lambda each: client.embeddings.create(**each).to_dict(), requests))))
"""


def test_openais_client_gets_its_own_embeddings(servers):
    server = servers(Embeddings)
    requests = [{"model": "small", "input": texts(client)} for client in range(CLIENTS)]
    with Front(server, LINGER) as front:
        command = [f"{MODELS}/python", "-c", OPENAI_CLIENTS, f"http://127.0.0.1:{front.port}/v1"]
        output = subprocess.check_output(command, input=json.dumps(requests), text=True, env={}, timeout=120)
        assert 0 < front.calls() < CLIENTS / 2
    for request, response in zip(requests, json.loads(output), strict=True):
        assert_same_embeddings(server, request, 200, response)
