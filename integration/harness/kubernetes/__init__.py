"""A real Kubernetes, run by scripts/cluster: either just the API server, or a whole single-node cluster.

  OUTRIDER_CLUSTER        the directory (KUBE_DIR) of a running cluster, for the fixture `whole_cluster`
  OUTRIDER_IMAGE_ARCHIVE  the image built from the Dockerfile, in docker-archive format
  OUTRIDER_STATIC_BIN     the statically linked program, used to build an image if there is no archive
"""
import contextlib
import http.client
import json
import os
import pathlib
import re
import secrets
import shutil
import ssl
import subprocess
import tempfile

import pytest

from harness import children, free_port
from harness.built import PROGRAM
from harness.faults import links
from harness.sidecar import wait_until

REPOSITORY = pathlib.Path(__file__).resolve().parents[3]
TIMEOUT = 180.0
POLL_INTERVAL = 0.2
MISSING_TOOL = 77
SUCCESSFUL_REQUEST = re.compile(r'"status":2\d\d,| status=2\d\d | 2\d\d$')
RBAC = "rbac.authorization.k8s.io"
# Any other resource is in the core group.
GROUPS = {"leases": "coordination.k8s.io", "endpointslices": "discovery.k8s.io", "roles": RBAC,
          "rolebindings": RBAC, "deployments": "apps", "statefulsets": "apps", "replicasets": "apps",
          "daemonsets": "apps", "jobs": "batch", "localsubjectaccessreviews": "authorization.k8s.io"}


def rule(plural, verbs, name=None):
    """Returns one rule of a Role. Commas separate the verbs."""
    return {"apiGroups": [GROUPS.get(plural, "")], "resources": [plural],
            "verbs": [verb.strip() for verb in verbs.split(",")],
            **({"resourceNames": [name]} if name else {})}


def with_choice_of_keys(*flags):
    """Adds --no-keys to the options for `outrider inject`, unless they name a key store."""
    return flags if "--keys-secret" in flags else (*flags, "--no-keys")


def helm_directory(major):
    """Returns the directory that has Helm 3 or 4. Skips the test if that version is missing."""
    directory = f"/usr/local/lib/outrider-tests/helm{major}/bin"
    if not shutil.which("helm", path=directory):
        pytest.skip(f"Helm {major} is not installed (scripts/setup nightly)")
    return directory


class ApiServer:
    """The API server and its store, without controllers. Skips the test if a tool is missing.

    `store` is "etcd", "control" (Outrider's control plane), or the URLs of a running store. The processes
    ("parts") are named apiserver, and either etcd or control-0 to control-2.
    """

    start_command = "light"

    def __init__(self, store="etcd", flags=()):
        self.settings = {"KUBE_API_FLAGS": " ".join(flags), "KUBE_OWNER": str(os.getpid()),
                         "KUBE_PORTS": " ".join(str(free_port()) for _ in range(7))}
        # scripts/cluster starts these outrider processes, so children.py cannot see them crash. __exit__()
        # checks them instead.
        self.watched = {f"control-{n}" for n in range(3) if store == "control"}
        if store == "control":
            self.settings["KUBE_CONTROL"] = PROGRAM
        elif store != "etcd":
            self.settings["KUBE_STORE"] = store

    def __enter__(self):
        self.directory = pathlib.Path(tempfile.mkdtemp(prefix="kube-"))
        started = self.script(self.start_command, check=False, timeout=3 * TIMEOUT)
        if started.returncode == MISSING_TOOL:
            shutil.rmtree(self.directory)
            pytest.skip(started.stderr.strip())
        assert started.returncode == 0, started.stderr + self.log("apiserver", 3000)
        self._read_credentials()
        return self

    def __exit__(self, kind, *_):
        crashed = [part for part in self.watched if self.script("signal", part, 0, check=False).returncode]
        self.script("down")
        assert not crashed, f"{crashed} ended unannounced:\n{self.log(crashed[0], 3000)}"
        if kind is None:
            shutil.rmtree(self.directory, ignore_errors=True)

    def _read_credentials(self):
        self.url, self.token = ((self.directory / name).read_text().strip() for name in ("url", "token"))
        self.port = int(self.url.rpartition(":")[2])
        self.tls = ssl.create_default_context(cafile=self.directory / "ca.crt")

    def script(self, *words, input=None, check=True, timeout=TIMEOUT + 60, **options):
        environment = {**os.environ, **self.settings, "KUBE_DIR": str(self.directory)}
        done = subprocess.run([REPOSITORY / "scripts/cluster", *map(str, words)], input=input or "",
                              text=True, capture_output=True, timeout=timeout, env=environment, **options)
        assert not check or done.returncode == 0, f"{words}: {done.stdout}{done.stderr}"
        return done

    def kubectl(self, *words, **options):
        return self.script("kubectl", *words, **options)

    def namespace(self):
        return Namespace(self)

    # ---- requests, as the administrator

    def network(self):
        return contextlib.nullcontext()

    @contextlib.contextmanager
    def _response(self, method, path, body=None):
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=TIMEOUT, context=self.tls)
        with contextlib.closing(connection):
            with self.network():
                connection.request(method, path, None if body is None else json.dumps(body), headers)
            yield connection.getresponse()

    def request(self, method, path, body=None):
        """Returns the status, and the body as JSON or else as text."""
        with self._response(method, path, body) as response:
            is_json = response.getheader("Content-Type") == "application/json"
            return response.status, json.load(response) if is_json else response.read().decode()

    def _succeed(self, method, path, body=None):
        status, response = self.request(method, path, body)
        assert status // 100 == 2, (method, path, status, response)
        return response

    def get(self, path):
        return self._succeed("GET", path)

    def post(self, path, body):
        return self._succeed("POST", path, body)

    def put(self, path, body):
        return self._succeed("PUT", path, body)

    def patch(self, path, body):
        return self._succeed("PATCH", path, body)

    def delete(self, path, body=None):
        return self._succeed("DELETE", path, body)

    @contextlib.contextmanager
    def watch(self, path):
        """Yields an iterator of events. `path` has the whole query, with watch=1."""
        with self._response("GET", path) as response:
            assert response.status == 200, response.read()
            yield map(json.loads, response)

    # ---- failures

    def pid(self, part):
        """Returns the process ID of a part. In a whole cluster, the ID is valid only on the node."""
        return int((self.directory / f"{part}.pid").read_text())

    def log(self, part, limit=None):
        path = self.directory / f"{part}.log"
        return path.read_text(errors="replace")[-(limit or 0):] if path.exists() else ""

    def signal(self, part, number):
        if number in children.ENDING_SIGNALS:
            self.watched.discard(part)
        self.script("signal", part, int(number))

    def kill(self, part="apiserver"):
        self.watched.discard(part)
        self.script("kill", part)

    def start(self, part="apiserver"):
        self.script("start", part)
        if part.startswith("control-"):
            self.watched.add(part)

    def await_ready(self):
        def ready():
            with contextlib.suppress(OSError, http.client.HTTPException):
                return self.request("GET", "/readyz")[0] == 200
        wait_until(ready, TIMEOUT, "a ready API server", POLL_INTERVAL)

    def restart(self):
        self.kill()
        self.start()
        self.await_ready()


class Cluster(ApiServer):
    """A whole cluster, in a network of its own. It needs root."""

    start_command = "up"

    def __init__(self, family=4, dns_cache=True, **options):
        super().__init__(**options)
        self.settings.update(KUBE_FAMILY=str(family), KUBE_DNS_CACHE=str(int(dns_cache)))
        self.outrider_images = set()
        self.default_image = f"outrider:{secrets.token_hex(4)}"

    @classmethod
    def running_in(cls, directory):
        cluster = cls()
        cluster.directory = pathlib.Path(directory)
        cluster._read_credentials()
        return cluster

    @contextlib.contextmanager
    def network(self):
        """During the block, this thread creates its sockets in the node's network namespace. DNS names still
        resolve as they do outside."""
        with open("/proc/thread-self/ns/net") as home, open(f"/proc/{self.pid('node')}/ns/net") as node:
            links.libc_call("setns", node.fileno(), links.CLONE_NEWNET)
            try:
                yield
            finally:
                links.libc_call("setns", home.fileno(), links.CLONE_NEWNET)

    def run(self, *command, **options):
        return self.script("run", *command, **options)

    def image(self, name, *programs):
        """Builds an image, and returns its name. scripts/lib/cluster-image.py explains `programs`."""
        self.script("image", name, *programs)
        return name

    def outrider_image(self, name=None):
        """Loads outrider's image, and returns its name."""
        name = name or self.default_image
        if name in self.outrider_images:
            return name
        if archive := os.environ.get("OUTRIDER_IMAGE_ARCHIVE"):
            self.script("load", name, archive)
        else:
            static = os.environ.get("OUTRIDER_STATIC_BIN", PROGRAM)
            self.image(name, f"outrider={PROGRAM}", f"outrider-static={static}")
        self.outrider_images.add(name)
        return name


class Namespace:
    """A new namespace with a random name, or the namespace `name`, which the caller must create."""

    def __init__(self, server, name=None):
        self.server, self.name = server, name or f"test-{secrets.token_hex(4)}"
        if not name:
            server.post("/api/v1/namespaces", {"metadata": {"name": self.name}})

    def path(self, plural, name=""):
        group = f"/apis/{GROUPS[plural]}" if plural in GROUPS else "/api"
        return f"{group}/v1/namespaces/{self.name}/{plural}/{name}".rstrip("/")

    def kubectl(self, *words, **options):
        return self.server.kubectl("-n", self.name, *words, **options)

    def apply(self, manifests):
        """Applies YAML text, one object, or a list of objects."""
        if isinstance(manifests, list):
            manifests = {"apiVersion": "v1", "kind": "List", "items": manifests}
        text = manifests if isinstance(manifests, str) else json.dumps(manifests)
        return self.kubectl("apply", "-f", "-", input=text)

    def service_account(self, name, rules=()):
        """Creates a service account with a Role. Returns the environment variables that make a local sidecar
        use this account."""
        server, metadata = self.server, {"metadata": {"name": name}}
        server.post(self.path("serviceaccounts"), metadata)
        server.post(self.path("roles"), metadata)
        server.post(self.path("rolebindings"),
                    {**metadata, "roleRef": {"apiGroup": RBAC, "kind": "Role", "name": name},
                     "subjects": [{"kind": "ServiceAccount", "name": name, "namespace": self.name}]})
        self.grant(name, rules)
        directory = server.directory / "accounts" / self.name / name
        directory.mkdir(parents=True)
        token = server.post(self.path("serviceaccounts", name) + "/token", {"spec": {}})["status"]["token"]
        (directory / "token").write_text(token)
        (directory / "namespace").write_text(self.name)
        shutil.copy(server.directory / "ca.crt", directory)
        return {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(server.port),
                "OUTRIDER_SERVICE_ACCOUNT_DIR": str(directory)}

    def grant(self, name, rules):
        """Replaces the rules of an account, and waits until they are in force."""
        # The API server authorizes requests from a cached copy of the Role. Add a unique dummy rule. Once the
        # server applies that rule, its cache has this version of the Role.
        marker = f"marker-{secrets.token_hex(4)}"
        self.server.patch(self.path("roles", name), {"rules": [*rules, rule(marker, "get")]})
        review = {"spec": {"user": f"system:serviceaccount:{self.name}:{name}",
                           "resourceAttributes": {"namespace": self.name, "verb": "get", "resource": marker}}}
        reviews = self.path("localsubjectaccessreviews")
        wait_until(lambda: self.server.post(reviews, review)["status"]["allowed"], TIMEOUT,
                   f"the rules of {name}", 0.05)

    # ---- in a whole cluster

    def pods(self, selector=""):
        return self.server.get(self.path("pods") + f"?labelSelector={selector}")["items"]

    def rollout(self, workload):
        """Waits until the workload is rolled out, and the namespace has no terminating pod."""
        self.kubectl("rollout", "status", workload, f"--timeout={TIMEOUT:.0f}s")
        wait_until(lambda: not any("deletionTimestamp" in pod["metadata"] for pod in self.pods()), TIMEOUT,
                   "the end of the old pods", 0.5)

    def start_redis(self, name="shop-keys"):
        """Starts the example's Redis, and puts its URL into a Secret of the same name."""
        self.server.image("redis:7", "redis-server")
        manifests = (REPOSITORY / "deploy/kubernetes/example/keys.yaml").read_text()
        self.apply(manifests.replace("ledger-keys", name).replace("ledger", "shop"))
        self.kubectl("create", "secret", "generic", name, f"--from-literal=url=redis://{name}")
        self.rollout(f"statefulset/{name}")

    def address(self, host, port):
        """Returns (IP address, port). `host` is the name of a Service, or an IP address."""
        if "." not in host and ":" not in host:
            host = self.server.get(self.path("services", host))["spec"]["clusterIP"]
        return host, port

    def fetch(self, host, port, path, method="GET", body=None, headers=None):
        """Sends a request from the node. Returns the status and the body."""
        connection = http.client.HTTPConnection(*self.address(host, port), timeout=30)
        with contextlib.closing(connection), self.server.network():
            connection.request(method, path, body, headers or {})
            response = connection.getresponse()
            return response.status, response.read()

    def describe(self):
        """Returns the pods, their warnings and the ends of their logs, for a failed test."""
        parts = [self.kubectl("get", "pods", "-o", "wide", check=False).stdout,
                 self.kubectl("events", "--types=Warning", check=False).stdout[-4000:]]
        for name in (pod["metadata"]["name"] for pod in self.pods()):
            log = self.kubectl("logs", name, "--all-containers", "--prefix", "--ignore-errors", check=False)
            parts += [line for line in log.stdout.splitlines() if not SUCCESSFUL_REQUEST.search(line)][-40:]
        return "\n".join(parts)

    def delete(self):
        self.server.delete(f"/api/v1/namespaces/{self.name}")
