"""Follows docs/leader-recipes.md: requests reach the active node of a real Vault cluster, also after a
step-down and after a kill. The nodes have the guide's names and ports, in a namespace of the test."""
import contextlib
import http.client
import json
import os
import shutil
import ssl
import subprocess
import threading

import pytest

from apps.guides import configuration
from harness import Process, clock
from harness.protocols.pki import ROOT
from harness.sidecar import Sidecar, namespace_or_skip, wait_until

VAULT = shutil.which("vault", path=os.environ["PATH"] + ":/usr/local/lib/outrider-tests/vault/bin")
PORT = 8200
PATIENCE = 90

pytestmark = [
    pytest.mark.nightly,
    pytest.mark.realtime,
    pytest.mark.skipif(not VAULT, reason="vault is not installed (scripts/setup nightly)"),
]


def call(connection, method, path, body=None, token=""):
    """Returns the status and the parsed body."""
    with contextlib.closing(connection):
        connection.request(method, f"/v1/{path}", body and json.dumps(body), {"X-Vault-Token": token})
        response = connection.getresponse()
        text = response.read()
        return response.status, json.loads(text) if text.startswith(b"{") else None


def through_sidecar(*request, **more):
    return call(http.client.HTTPConnection("127.0.0.1", PORT, timeout=PATIENCE), *request, **more)


class Node(Process):
    name = "vault"

    def __init__(self, number, namespace):
        super().__init__()
        self.host, self.address, self.prefix = f"vault-{number}", f"127.0.0.{10 + number}", namespace.prefix
        own = ROOT.issue(self.host, self.address)
        join = {"leader_api_addr": f"https://vault-0:{PORT}", "leader_ca_cert_file": str(ROOT.ca)}
        (self.directory / "vault.json").write_text(json.dumps({
            "disable_mlock": True, "api_addr": f"https://{self.host}:{PORT}",
            "cluster_addr": f"https://{self.host}:{PORT + 1}",
            "storage": {"raft": {"path": str(self.directory), "node_id": self.host, "retry_join": [join]}},
            "listener": {"tcp": {"address": f"{self.address}:{PORT}", "tls_cert_file": str(own.certificate),
                                 "tls_key_file": str(own.key)}}}))

    def command(self):
        return [*self.prefix, VAULT, "server", "-config", str(self.directory / "vault.json")]

    def call(self, *request):
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(ROOT.ca)
        connection = http.client.HTTPSConnection(self.address, PORT, timeout=PATIENCE, context=context)
        return call(connection, *request)

    def health(self):
        try:
            return self.call("GET", "sys/health")[0]
        except OSError:
            return None

    def ready(self):
        return self.health() is not None

    def unseal(self, key):
        def unsealed():
            self.call("PUT", "sys/unseal", {"key": key})
            return self.health() in (200, 429)
        wait_until(unsealed, PATIENCE, f"{self.host} to be unsealed", 1)


class Writer(threading.Thread):
    """Writes one secret after the other through the sidecar, and never retries."""

    def __init__(self, token):
        super().__init__(daemon=True)
        self.token, self.over = token, threading.Event()
        self.writes = []  # status, body and seconds

    def run(self):
        while not self.over.wait(0.02):
            began = clock.now()
            result = through_sidecar("PUT", f"secret/{len(self.writes)}", {"a": "b"}, token=self.token)
            self.writes.append((*result, clock.now() - began))

    def wait_for_successes(self):
        count = len(self.writes) + 20
        wait_until(lambda: len(self.writes) >= count and all(write[0] == 204 for write in self.writes[-20:]),
                   PATIENCE, "20 successful writes in a row")

    @contextlib.contextmanager
    def watching(self, what):
        """Yields a list. After the block, it contains the writes that failed during the block."""
        self.wait_for_successes()
        first, failed = len(self.writes), []
        yield failed
        self.wait_for_successes()
        failed += [write[:2] for write in self.writes[first:] if write[0] != 204]
        longest = max(write[2] for write in self.writes[first:])
        print(f"{what}: the longest write took {longest:.1f} s; failed: {failed}")


def start_cluster(stack, directory):
    """Returns three unsealed voters and the root token. The calling thread enters their namespace."""
    hosts = directory / "hosts"
    hosts.write_text("".join(f"127.0.0.{10 + number} vault-{number}\n" for number in range(3)))
    namespace = namespace_or_skip(files={"/etc/hosts": hosts})
    stack.callback(namespace.close)
    stack.enter_context(namespace.entered())
    nodes = [Node(number, namespace) for number in range(3)]
    for node in nodes:
        stack.callback(shutil.rmtree, node.directory)
        stack.callback(node.kill)
        node.start()
    _, secrets = nodes[0].call("PUT", "sys/init", {"secret_shares": 1, "secret_threshold": 1})
    token = secrets["root_token"]
    for node in nodes:
        node.unseal(secrets["keys"][0])

    def voters():
        _, state = nodes[0].call("GET", "sys/storage/raft/configuration", None, token)
        return sum(server["voter"] for server in state["data"]["config"]["servers"])
    wait_until(lambda: voters() == 3, PATIENCE, "three voters", 0.5)
    return nodes, token


def active_node(nodes):
    """Waits until the sidecar sends everything to the active node, and returns that node."""
    def found():
        # Use sys/leader to see which node a request reaches. A standby answers that request itself, whereas
        # it forwards most others to the active node.
        views = [through_sidecar("GET", "sys/leader")[1] for _ in range(12)]
        if not all(view.get("is_self") for view in views):
            return None
        return next(node for node in nodes if node.host in views[-1]["leader_address"])
    return wait_until(found, PATIENCE, "requests to reach only the active node", 0.2)


def test_requests_follow_the_active_node(tmp_path):
    with contextlib.ExitStack() as stack:
        nodes, token = start_cluster(stack, tmp_path)
        text = configuration("leader-recipes", "Vault", {"# ca": "ca", "vault-ca.crt": str(ROOT.ca)})
        sidecar = stack.enter_context(Sidecar(text, listeners="", prefix=nodes[0].prefix))
        environment = {"VAULT_ADDR": f"http://127.0.0.1:{PORT}", "VAULT_TOKEN": token, "HOME": str(tmp_path)}

        def vault(*arguments):
            subprocess.run([VAULT, *arguments], env=environment, check=True, timeout=PATIENCE)

        first = active_node(nodes)
        vault("secrets", "enable", "-path=secret", "kv")
        writer = Writer(token)
        writer.start()
        stack.callback(writer.over.set)
        alerts = [(alert["what"], alert["failing"]) for alert in sidecar.json("/overview")["alerts"]]
        assert ("Cluster vault: 2 of 3 endpoints out of rotation", False) in alerts

        with writer.watching("step-down") as failed:
            vault("operator", "step-down")
            wait_until(lambda: first.health() == 429, PATIENCE, "the node to step down")
            second = active_node(nodes)
        assert second is not first
        # Until the sidecar's next health check, Vault may redirect or refuse a write. Assert that every
        # failure came from Vault: only its error responses contain "errors".
        assert all(status == 307 or "errors" in body for status, body in failed), failed

        with writer.watching("kill") as failed:
            second.kill()
            assert active_node(nodes) is not second
        # Only the write that was in flight may fail. The next one waits for the election.
        assert len(failed) <= 1, failed

        writer.over.set()
        writer.join()
        stored = through_sidecar("GET", "secret?list=true", token=token)[1]["data"]["keys"]
        assert {str(i) for i, write in enumerate(writer.writes) if write[0] == 204} <= set(stored)
