"""Sidecars with something wrong, for the tests of what people on call see."""
import contextlib

from harness.sidecar import Sidecar, app, cluster, free_port, route, wait_until

EVIL = "</script><img src=x onerror=alert(1)>"


def fails(exchange):
    exchange.read_body()
    exchange.reply(status=500, body=b"no")


@contextlib.contextmanager
def half_well():
    """A sidecar before one endpoint that is well and one that fails every request."""
    with app() as good, app(script=fails) as bad:
        body = (route("pay", match={"path_prefix": "/pay"}, cluster="app") + route("all", cluster="app")
                + cluster("app", good.port, bad.port, outlier={"consecutive_failures": 3, "ejection": "60s"}))
        with Sidecar(body) as sidecar:
            sidecar.bad = f"127.0.0.1:{bad.port}"
            yield sidecar


def eject(sidecar):
    """Three requests fail; then the endpoint gets nothing more. Which endpoint a request meets is the balancer's choice."""
    wait_until(lambda: sidecar.get("/pay/1?card=4111").status == 500 and
               any(e["state"] == "ejected" for e in sidecar.json("/clusters")["clusters"][0]["endpoints"]), 20, "the ejection")


@contextlib.contextmanager
def evil_sidecar():
    """Markup in all that others can bring to the page: the path of a request, its id, a word of a rejected configuration."""
    with Sidecar(route("all", cluster="app") + cluster("app", free_port(), limits={"hold": "0s"})) as sidecar:
        sidecar.get("/" + EVIL.replace(" ", "+"), fields=[("X-Request-Id", EVIL)])
        sidecar.reload(f'"{EVIL}" = 1\n' + sidecar.body)
        yield sidecar
