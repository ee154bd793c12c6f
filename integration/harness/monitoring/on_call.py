"""Sidecars with problems, for testing the pages that operators use."""
import contextlib
import json

from harness import free_port, toml_table
from harness.clock import DEADLINE
from harness.control.coordination import KINDS, put
from harness.control.gossip_group import KEY
from harness.control.control_plane import ControlNode
from harness.control.service import Service, says
from harness.protocols.pki import DOMAIN, ROOT, tls_section
from harness.sidecar import Sidecar, app, cluster, route, wait_until

EVIL = "</script><img src=x onerror=alert(1)>"


def fails(exchange):
    exchange.read_body()
    exchange.reply(status=500, body=b"no")


@contextlib.contextmanager
def half_healthy():
    """Yields a sidecar with one healthy endpoint and one that fails every request."""
    with app() as good, app(script=fails) as bad:
        body = (route("pay", match={"path_prefix": "/pay"}, cluster="app") + route("all", cluster="app")
                + cluster("app", good.port, bad.port, outlier={"consecutive_failures": 3, "ejection": "60s"}))
        with Sidecar(body) as sidecar:
            sidecar.bad = f"127.0.0.1:{bad.port}"
            yield sidecar


def eject(sidecar):
    """Sends requests until three failures have ejected the bad endpoint."""
    wait_until(lambda: sidecar.get("/pay/1?card=4111").status == 500 and
               any(e["state"] == "ejected" for e in sidecar.json("/clusters")["clusters"][0]["endpoints"]),
               20, "the ejection")


@contextlib.contextmanager
def evil_sidecar():
    """Yields a sidecar with markup in each untrusted input: a path, a request id, a rejected key."""
    body = route("all", cluster="app") + cluster("app", free_port(), limits={"hold": "1ms"})
    with Sidecar(body) as sidecar:
        sidecar.get("/" + EVIL.replace(" ", "+"), fields=[("X-Request-Id", EVIL)])
        sidecar.reload(f'"{EVIL}" = 1\n' + sidecar.body)
        yield sidecar


@contextlib.contextmanager
def equipped_sidecar():
    """Yields a sidecar that is a leader, uses gossip, serves config version 1, and has a certificate that
    expires soon."""
    certificate = ROOT.issue(f"{DOMAIN}/ledger", begins=-90 * 86400, lasts=3 * 86400 + 3600)
    group = {"secret": "s" * 32, "backend": "control"}
    shards = {**group, "partitions": 4, "partition_by": "header:Id"}
    sections = (tls_section(certificate.directory) + toml_table("[leadership.books]", group)
                + toml_table("[leadership.shards]", shards)
                + toml_table("[gossip]", {"keys": [KEY], "listen": f"127.0.0.1:{free_port()}"}))
    with Service(KINDS["outrider"](1)) as service:
        sidecar, = service.start(sections + says("own"), size=1)
        service.apply(says("one"), "--now").ends(0)

        def settled():
            overview = sidecar.json("/overview")
            books, partitioned = overview["leaders"]
            return overview["rollout"]["serves"] == 1 and books["leads"] and partitioned["leaderless"] == 0
        wait_until(settled, DEADLINE, "the version and the leads", 0.1)
        yield sidecar


class NodeWithAdmin(ControlNode):
    """A node of the control plane with [admin] listen."""

    admin_host = "127.0.0.1"

    def __init__(self, *arguments, **settings):
        super().__init__(*arguments, **settings)
        self.admin_port = free_port()

    def command(self):
        command = super().command()
        with self.config.open("a") as file:
            file.write(toml_table("[admin]", {"listen": f"{self.admin_host}:{self.admin_port}"}))
        return command


def register(node, service, names, prefix="outrider/", ready=True, alerts=(), **report):
    """Writes the control-plane keys that sidecars with these names would write."""
    report = {"outrider": "1.0.0", "application": "healthy", "alerts": list(alerts), **report}
    puts = []
    for number, name in enumerate(names):
        registration = {"address": f"10.0.{number // 250}.{number % 250 + 1}:8080", "ready": ready}
        values = {"registry": registration, "reports": report, "seen": registration}
        puts += [{"request_put": put(f"{prefix}{directory}/{service}/{name}", json.dumps(value))}
                 for directory, value in values.items()]
    for first in range(0, len(puts), 120):
        node.call("/kv/txn", {"success": puts[first:first + 120]})
