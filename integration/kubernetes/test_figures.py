"""Tests the two main guarantees (each key is executed once, and there is one leader) in a whole cluster,
under load through the Service. Each test prints what it measured.

The evidence comes from the applications and from the node, never from the sidecars. The same runs without
outrider show that the checks can fail.
"""
import collections
import contextlib
import itertools
import json
import os
import pathlib
import threading
import time

import pytest
import yaml

from harness import json_lines, node_environment
from harness.built import PROGRAM
from harness.kubernetes import POLL_INTERVAL, REPOSITORY, TIMEOUT, Cluster, with_choice_of_keys
from harness.kubernetes.load import Load
from harness.sidecar import run, wait_until

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.whole_cluster]

EXAMPLE = REPOSITORY / "deploy/kubernetes/example"
ORDERLY = ("start", "rolling restart", "scaling")
LEASE_SECONDS = 15

# This service records when it worked on each request, using the node's monotonic clock.
RECORDER = """
const now = () => Number(process.hrtime.bigint()) / 1e9
const server = require('http').createServer((request, response) => {
  if (request.method === 'GET') return response.end()
  const began = now(), {'outrider-fencing-token': token, 'idempotency-key': key} = request.headers
  request.resume().on('end', () => setTimeout(() => {
    const record = {began, ended: now(), pod: process.env.HOSTNAME, token: Number(token || 0), key}
    require('fs').appendFileSync('/data/records', JSON.stringify(record) + '\\n')
    response.end()
  }, 30))
}).listen(3000)
process.on('SIGTERM', () => {
  server.close()
  setTimeout(process.exit, 500)
})
"""


class Workload:
    """One Deployment with a Service of the same name. All its pods mount the directory `data` as /data."""

    def __init__(self, namespace, name):
        self.namespace, self.cluster, self.name = namespace, namespace.server, name
        self.data = self.cluster.directory / namespace.name
        self.data.mkdir()
        self.data.chmod(0o777)

    def manifests(self, image, command, replicas, probe="/", mounts=()):
        """Returns ordinary manifests, with nothing specific to Outrider."""
        labels = {"app": self.name}
        container = {"name": "app", "image": image, "command": command,
                     "resources": {"requests": {"cpu": "500m"}},
                     "ports": [{"name": "http", "containerPort": 3000}],
                     "readinessProbe": {"httpGet": {"path": probe, "port": "http"}, "periodSeconds": 2,
                                        "timeoutSeconds": 5}}
        pod = {"containers": [container]}
        self.mount(pod, {"/data": self.data, **{path: path for path in mounts}})
        return [{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": self.name},
                 "spec": {"replicas": replicas, "selector": {"matchLabels": labels},
                          "template": {"metadata": {"labels": dict(labels)}, "spec": pod}}},
                {"apiVersion": "v1", "kind": "Service", "metadata": {"name": self.name},
                 "spec": {"selector": dict(labels), "ports": [{"port": 80, "targetPort": "http"}]}}]

    def node_manifests(self, arguments, replicas, probe="/", mounts=()):
        # Debian's Node.js keeps some of its own modules in this directory.
        mounts = [*mounts, *filter(os.path.isdir, ["/usr/share/nodejs"])]
        # Unless a static binary is used, the wrapper of --exec needs outrider's shared libraries in this
        # image.
        image = self.cluster.image("node:1", "node", PROGRAM)
        return self.manifests(image, ["node", *arguments], replicas, probe, mounts)

    @staticmethod
    def mount(pod, sources):
        for number, (path, source) in enumerate(sources.items()):
            name = f"node-{number}"
            pod.setdefault("volumes", []).append({"name": name, "hostPath": {"path": str(source)}})
            pod["containers"][0].setdefault("volumeMounts", []).append({"name": name, "mountPath": path})

    def apply(self, manifests, *inject_flags):
        text = yaml.safe_dump_all(manifests)
        if inject_flags:
            injected = run("inject", "-f", "-", "--image", self.cluster.outrider_image(),
                           *with_choice_of_keys(*inject_flags), input=text)
            assert injected.returncode == 0, injected.stderr
            text = injected.stdout
        self.namespace.apply(text)
        self.settle()

    def start_redis(self):
        self.cluster.image("redis:7", "redis-server")
        self.namespace.kubectl("apply", "-f", EXAMPLE / "keys.yaml")
        self.namespace.rollout("statefulset/ledger-keys")

    def pods(self):
        return self.namespace.pods(f"app={self.name}")

    def settle(self):
        self.namespace.rollout(f"deployment/{self.name}")
        wanted = self.cluster.get(self.namespace.path("deployments", self.name))["spec"]["replicas"]

        def is_ready(pod):
            return any((one["type"], one["status"]) == ("Ready", "True")
                       for one in pod["status"].get("conditions", []))
        wait_until(lambda: [is_ready(pod) for pod in self.pods()] == [True] * wanted, TIMEOUT,
                   f"{wanted} ready pods", POLL_INTERVAL)

    def restart(self):
        self.namespace.kubectl("rollout", "restart", "deployment", self.name)
        self.settle()

    def scale(self, *counts):
        for count in counts:
            self.namespace.kubectl("scale", "deployment", self.name, f"--replicas={count}")
            self.settle()

    def delete_by_force(self, pod):
        self.namespace.kubectl("delete", "pod", pod, "--force", "--grace-period=0")
        self.settle()


def repeated(keys):
    return [key for key, count in collections.Counter(keys).items() if count > 1]


def processes(cluster, program):
    """Returns the directories in the node's /proc of the processes whose arguments begin like this."""
    table, prefix = f"/proc/{cluster.pid('node')}/root/proc", "\0".join(program).encode()

    def matches(process):
        with contextlib.suppress(OSError), open(f"{process}/cmdline", "rb") as arguments:
            return arguments.read().removeprefix(b"/usr/bin/").startswith(prefix)

    found = list(filter(matches, (f"{table}/{name}" for name in os.listdir(table) if name.isdigit())))
    # The scan takes time, so it could find both a process and its successor. Keep only the processes that are
    # still alive after the scan, because those really ran at the same time.
    return list(filter(matches, found))


# ---- each key is executed once


def example_with_journals(ledger):
    """Returns the example as it is shipped, except that each ledger writes a journal."""
    manifests = list(yaml.safe_load_all(ledger.cluster.kubectl("kustomize", EXAMPLE).stdout))
    pod, = (one["spec"]["template"]["spec"] for one in manifests if one["kind"] == "Deployment")
    ledger.mount(pod, {"/data": ledger.data})
    for container in pod["initContainers"] + pod["containers"]:
        container["image"] = ledger.cluster.outrider_image()
    pod["containers"][0]["args"] += ["--journal", "/data/journal"]
    return manifests


def measure_ledgers(ledger, title, report, everything=True):
    """Returns the load, and the keys that the ledgers executed twice."""
    with Load(ledger.namespace, "ledger", 80, copies=3) as load:
        with load.step("rolling restart"):
            ledger.restart()
        if everything:
            with load.step("scaling"):
                ledger.scale(5, 3)
            with load.step("forced deletion"):
                ledger.delete_by_force(ledger.pods()[0]["metadata"]["name"])
    executed = [line.split()[0] for line in (ledger.data / "journal").read_text().splitlines()]
    doubled = repeated(executed)
    report.append(f"{title}: {len(doubled)} of {len(set(executed))} keys doubled\n{load.summary()}")
    assert load.acknowledged() <= set(executed)
    return load, doubled


def check_example(namespace, title, report, **options):
    ledger = Workload(namespace, "ledger")
    ledger.start_redis()
    ledger.apply(example_with_journals(ledger))
    load, doubled = measure_ledgers(ledger, title, report, **options)
    assert not doubled
    assert not load.failed(*ORDERLY)


def test_the_example_executes_each_key_once(cluster_namespace, report):
    check_example(cluster_namespace, "the example", report)


def test_without_outrider_keys_are_executed_twice(cluster_namespace, report):
    ledger = Workload(cluster_namespace, "ledger")
    command = ["outrider", "ledger", "--listen", "0.0.0.0:3000", "--journal", "/data/journal"]
    ledger.apply(ledger.manifests(ledger.cluster.outrider_image(), command, 3, "/accounts/1"))
    assert measure_ledgers(ledger, "the ledger without outrider", report)[1]


# ---- one leader


class Writers(Workload):
    def __init__(self, namespace):
        super().__init__(namespace, "writer")

    @contextlib.contextmanager
    def start(self, *inject_flags):
        self.apply(self.node_manifests(["-e", RECORDER], 2), *inject_flags)
        with Load(self.namespace, self.name, 80, copies=3) as load:
            # Requests wait for the first election, which takes as long as one lease.
            load.await_successes()
            yield load

    def records(self):
        return sorted(json_lines(self.data / "records"), key=lambda record: record["began"])

    def leader(self):
        return self.records()[-1]["pod"]

    def kill_sidecar(self, pod):
        sidecar, = (one for one in processes(self.cluster, ["outrider", "run"])
                    if f"HOSTNAME={pod}\0" in pathlib.Path(one, "environ").read_text())
        self.cluster.run("kill", "-KILL", os.path.basename(sidecar))

    def faults(self, title, load, report):
        """Counts the tokens that decreased, and the terms that overlap an earlier one.

        A term lasts from the first to the last request that one pod got with one token.
        """
        records, terms = self.records(), {}
        for record in records:
            term = terms.setdefault((record["pod"], record["token"]), dict(record))
            term["ended"] = max(term["ended"], record["ended"])
        faults = {"overlapping terms": sum(later["began"] < earlier["ended"] or
                                           0 < later["token"] == earlier["token"]
                                           for earlier, later in itertools.combinations(terms.values(), 2)),
                  "fallen tokens": sum(later["token"] < earlier["token"]
                                       for earlier, later in itertools.pairwise(records)),
                  "requests without a token": sum(not record["token"] for record in records)}
        doubled = repeated(record["key"] for record in records)
        report.append(f"{title}: {len(terms)} terms, {faults}, {len(doubled)} keys doubled\n{load.summary()}")
        assert load.acknowledged() <= {record["key"] for record in records}
        return {name: count for name, count in faults.items() if count}, doubled


@pytest.fixture
def own_cluster():
    """Yields a separate cluster, because a new Service can stay unreachable for minutes after an outage of
    the API server."""
    with Cluster() as cluster:
        yield cluster


def test_two_replicas_never_have_two_leaders(own_cluster, report):
    writers, cluster = Writers(own_cluster.namespace()), own_cluster
    writers.start_redis()
    writers.namespace.kubectl("create", "secret", "generic", "keys",
                              "--from-literal=url=redis://ledger-keys:6379/0")
    with writers.start("--leader", "--keys-secret", "keys") as load:
        with load.step("rolling restart"):
            writers.restart()
        with load.step("scaling"):
            writers.scale(5, 2)
        with load.step("forced deletion"):
            writers.delete_by_force(writers.leader())
        with load.step("crash of the leader's sidecar"):
            writers.kill_sidecar(writers.leader())
        writers.settle()
        with load.step("restart of the API server"):
            cluster.restart()
        with load.step("no API server for longer than a lease"):
            cluster.kill()
            time.sleep(LEASE_SECONDS + 5)
            cluster.start()
            cluster.await_ready()
    faults, doubled = writers.faults("inject --leader --keys-secret", load, report)
    assert not faults
    assert not doubled
    assert not load.failed(*ORDERLY)


def test_without_outrider_both_replicas_write(cluster_namespace, report):
    writers = Writers(cluster_namespace)
    with writers.start() as load, load.step("rolling restart"):
        writers.restart()
    assert "overlapping terms" in writers.faults("two writers without outrider", load, report)[0]


# ---- one program


@contextlib.contextmanager
def census(cluster, program):
    """Yields a list to which the program's running processes are appended 50 times per second."""
    samples, over = [], threading.Event()

    def count():
        while not over.wait(0.02):
            samples.append(processes(cluster, program))

    thread = threading.Thread(target=count)
    thread.start()
    try:
        yield samples
    finally:
        over.set()
        thread.join()


def measure_json_server(namespace, title, report, *inject_flags, strategy="RollingUpdate", replicas=(1,)):
    """json-server reads its file once, and overwrites it after each response."""
    modules = node_environment("json-server", "nightly")["NODE_PATH"]
    notes = Workload(namespace, "notes")
    # The unique file name distinguishes these processes from those of an earlier test.
    (notes.data / f"{namespace.name}.json").write_text('{"notes": []}')
    arguments = [f"{modules}/json-server/lib/cli/bin.js", "--quiet", "--host", "0.0.0.0", "--port", "3000",
                 f"/data/{namespace.name}.json"]
    manifests = notes.node_manifests(arguments, 1, "/notes?_limit=1", [modules])
    manifests[0]["spec"]["strategy"] = {"type": strategy}
    # Without inject, Node.js would be PID 1 of its container, and would ignore SIGTERM. A shared process
    # namespace prevents that.
    manifests[0]["spec"]["template"]["spec"]["shareProcessNamespace"] = not inject_flags

    def note(key):
        return "POST", "/notes", json.dumps({"key": key})

    with census(notes.cluster, ["node", *arguments]) as samples:
        notes.apply(manifests, *inject_flags)
        with Load(namespace, "notes", 80, request=note) as load:
            load.await_successes()
            for count, _ in itertools.product(replicas, range(2)):
                with load.step(f"rolling update of {count}"):
                    notes.scale(count)
                    notes.restart()
    stored = [one["key"] for one in json.loads(namespace.fetch("notes", 80, "/notes")[1])]
    found = {"most alive": max(map(len, samples)), "failed": len(load.failed()),
             "lost": len(load.acknowledged() - set(stored)), "doubled": len(repeated(stored))}
    programs = len(set().union(*samples))
    report.append(f"{title}: {programs} programs, {len(load.results)} writes, {found}\n{load.summary()}")
    assert programs > 2 * len(replicas)
    return found


def test_an_unchanged_program_never_runs_twice(cluster_namespace, report):
    found = measure_json_server(cluster_namespace, "inject --exec", report, "--exec", replicas=(1, 2))
    assert found == {"most alive": 1, "failed": 0, "lost": 0, "doubled": 0}


@pytest.mark.parametrize("strategy, harm, limit",
                         [("RollingUpdate", "most alive", 1), ("Recreate", "failed", 0)])
def test_without_outrider_an_update_does_harm(cluster_namespace, report, strategy, harm, limit):
    title = f"json-server without outrider, {strategy}"
    assert measure_json_server(cluster_namespace, title, report, strategy=strategy)[harm] > limit


# ---- IPv6


def test_both_guarantees_hold_with_only_ipv6(report):
    with Cluster(family=6) as cluster:
        check_example(cluster.namespace(), "the example over IPv6", report, everything=False)
        writers = Writers(cluster.namespace())
        with writers.start("--leader") as load, load.step("rolling restart"):
            writers.restart()
        assert not writers.faults("inject --leader over IPv6", load, report)[0]
        assert not load.failed()
