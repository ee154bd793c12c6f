"""The rows of bench/features that measure the admin API and the commands."""

import base64
import contextlib
import functools
import random
import urllib.request
import uuid
from collections.abc import Callable, Iterator

from harness import control_planes
from harness.feature_lab import Failed, Lab, Maker, Probe, Row, Running, output_of
from harness.feature_loads import Load, send
from harness.feature_proxies import Starter, haproxy, haproxy_config, outrider, outrider_config, routes
from harness.feature_traffic import STORES, keyed, under

WORKLOAD = """\
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  selector:
    matchLabels: {{app: {name}}}
  template:
    metadata:
      labels: {{app: {name}}}
    spec:
      containers:
        - name: server
          image: example.com/{name}:2
          ports: [{{name: web, containerPort: 8000}}]
---
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec:
  selector: {{app: {name}}}
  ports: [{{port: 80, targetPort: web}}]
"""
CPU, MEMORY = 0, 1  # in the result of Lab.command


def own_routes(count: int) -> str:
    return routes(count, lambda i: f'match.path_prefix = "/r{i}"')


def haproxy_routes(count: int) -> tuple[str, str]:
    """Returns the rules of the frontend, and a backend for each of them."""
    return ("\n  ".join(f"use_backend r{i} if {{ path_beg /r{i} }}" for i in range(count)),
            "".join(f"backend r{i}\n  server s 127.0.0.1:1\n" for i in range(count)))


def admin(path: str, method: str = "GET", per: int = 1) -> Load:
    def load(_: Lab, proxy: Running) -> float:
        def work() -> int:
            request = urllib.request.Request(f"http://127.0.0.1:{proxy.admin}{path}", method=method,
                                             headers={"Outrider-Admin": "1"})
            for _ in range(3):
                with urllib.request.urlopen(request) as response:
                    response.read()
            return 3 * per
        return proxy.cpu_us(work)
    return load


def command(argv: Callable[[Lab], list[object]], figure: int = CPU, per: int = 1) -> Maker:
    def make(lab: Lab) -> Probe:
        words = argv(lab)
        return lambda: lab.command(*words)[figure] / per
    return make


def validate(count: int, lab: Lab) -> list[object]:
    text = outrider_config(lab, lab.port(), lab.port(), more=own_routes(count))
    return [lab.program, "validate", "-c", lab.file(text)]


def haproxy_check(count: int, lab: Lab) -> list[object]:
    rules, backends = haproxy_routes(count)
    return ["haproxy", "-c", "-f", lab.file(haproxy_config(lab, lab.port(), frontend=rules, more=backends))]


def config_rows() -> Iterator[Row]:
    for count in 10, 1000:
        rules, backends = haproxy_routes(count)
        exporter = haproxy(frontend="http-request use-service prometheus-exporter\n  " + rules, more=backends)
        yield Row(f"GET /metrics, {count:,} routes",
                  under(outrider(more=own_routes(count)), admin("/metrics")),
                  {"HAProxy": under(exporter, admin("/metrics"))})
        yield Row(f"validate, {count:,} routes", command(functools.partial(validate, count)),
                  {"haproxy -c": command(functools.partial(haproxy_check, count))}, unit="ms")
    for method, path in ("GET", "/overview"), ("GET", "/config"), ("POST", "/reload"):
        many, few = (under(outrider(more=own_routes(n)), admin(path, method, n)) for n in (1000, 100))
        yield Row(f"{method} {path}, for each of 1,000 routes", many, baselines={"100 routes": few})
    most, many = (under(outrider(more=own_routes(n)), admin("/reload", "POST", n)) for n in (9998, 1000))
    yield Row("POST /reload, for each of 9,999 routes", most, baselines={"1,000 routes": many})


def inject(count: int, lab: Lab) -> list[object]:
    manifests = lab.file("".join(WORKLOAD.format(name=f"app{i}") for i in range(count)))
    return [lab.program, "inject", "-f", manifests, "--image", "example.com/outrider:1", "--no-keys"]


def backup(kind: type[control_planes.Cluster], megabytes: int, lab: Lab) -> list[object]:
    """Fills a cluster of three nodes, and returns the command that saves it."""
    cluster = kind(str(lab.run), str(lab.build))
    setattr(cluster, "program", str(lab.program))
    lab.stack.callback(cluster.stop)
    leader = cluster.start().leader()
    values = random.Random(0)
    for _ in range(megabytes * 2):
        puts = [{"request_put": {"key": base64.b64encode(values.randbytes(16)).decode(),
                                 "value": base64.b64encode(values.randbytes(5000)).decode()}}
                for _ in range(100)]
        if not leader.post("/v3/kv/txn", {"success": puts}, timeout=60):
            raise Failed(f"{cluster.kind} refused a transaction")
    save: list[object] = ["--endpoints", f"127.0.0.1:{leader.port}", "snapshot", "save", lab.run / "backup"]
    return [lab.program, "ctl", *save, "--force"] if kind is control_planes.Outrider else ["etcdctl", *save]


def filled(start: Starter, lab: Lab, count: int) -> Running:
    sidecar = start(lab)
    send(lab, sidecar, "--path", "/100", "--body", 100, "--key", "unique", "--connections", 64,
         "--requests", count)
    return sidecar


def listing(count: int, *options: str) -> Maker:
    """Measures the CPU time of the sidecar and of the command."""
    def make(lab: Lab) -> Probe:
        sidecar = filled(keyed(STORES["memory"]), lab, count)
        spent: list[float] = []

        def work() -> int:
            spent[:] = lab.command(lab.program, "keys", "list", "--admin", f"127.0.0.1:{sidecar.admin}",
                                   *options)
            return 1000
        return lambda: sidecar.cpu_us(work) + spent[CPU]
    return make


def on_redis(count: int, resolves: bool) -> Maker:
    """Measures the CPU time of Redis while 20 of its keys are resolved by name, or while it is scanned."""
    def make(lab: Lab) -> Probe:
        port = lab.port()
        redis = lab.start(["redis-server", "--bind", "127.0.0.1", "--port", port, "--dir", lab.run,
                           "--save", ""], port, lab.load_core)
        dropping = (f'[[cluster]]\nname = "bulk"\nendpoints = ["127.0.0.1:{lab.service("bulk")}"]\n'
                    '[[route]]\nlistener = "bench"\ncluster = "bulk"\nmatch.path = "/drop"\n'
                    'idempotency = { store = "keys", namespace = "bench" }')
        start = keyed(f'url = "redis://127.0.0.1:{port}"\naccept_loss = true\n{dropping}',
                      ', namespace = "bench"')
        sidecar = filled(start, lab, count)

        def probe() -> float:
            argv: list[object] = ["redis-cli", "-p", port, "--scan"]
            if resolves:
                argv = [lab.program, "keys", "resolve", "--admin", f"127.0.0.1:{sidecar.admin}", "--executed",
                        *(unknown_key(sidecar) for _ in range(20))]
            return redis.cpu_us(lambda: 1000 if output_of(*argv) else 0)
        return probe
    return make


def unknown_key(sidecar: Running) -> str:
    key = str(uuid.uuid4())
    with contextlib.suppress(OSError):  # the response is a 502
        urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{sidecar.port}/drop", b"{}",
                                                      {"Idempotency-Key": key}))
    return key


def command_rows() -> Iterator[Row]:
    many, few = (command(functools.partial(inject, count), per=count) for count in (1000, 50))
    yield Row("inject, for each of 1,000 workloads", many, baselines={"50 workloads": few}, unit="ms")
    for megabytes, figure, name in (1, CPU, "1 MB"), (50, CPU, "50 MB"), (50, MEMORY, "50 MB, memory"):
        ours, theirs = (command(functools.partial(backup, kind, megabytes), figure)
                        for kind in (control_planes.Outrider, control_planes.Etcd))
        yield Row(f"ctl snapshot save, {name}", ours, {"etcdctl": theirs}, unit="MiB" if figure else "ms")
    for count in 500, 20000:
        yield Row(f"keys list --status 5xx, {count:,} keys", listing(count, "--status", "5xx"),
                  baselines={"listing all": listing(count, "--json")}, unit="ms")
        yield Row(f"keys resolve on Redis, 20 of {count:,} keys", on_redis(count, resolves=True),
                  baselines={"one scan": on_redis(count, resolves=False)}, unit="ms")


def rows() -> list[Row]:
    return [*config_rows(), *command_rows()]
