"""Sidecars with faults, for the tests of the operator's pages."""
import contextlib

from harness import free_port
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
    with Sidecar(route("all", cluster="app") + cluster("app", free_port(), limits={"hold": "0s"})) as sidecar:
        sidecar.get("/" + EVIL.replace(" ", "+"), fields=[("X-Request-Id", EVIL)])
        sidecar.reload(f'"{EVIL}" = 1\n' + sidecar.body)
        yield sidecar
