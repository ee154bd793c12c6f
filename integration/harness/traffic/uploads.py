"""Uploads that the service rejects before it has received the whole body."""
import contextlib

from harness.protocols.pki import TlsSidecar
from harness.sidecar import cluster, request_bytes, route
from harness.traffic.resilience import endpoints

MIB = 1 << 20


def head_of(length, target="/", fields=(), method="POST"):
    return request_bytes(target, method=method, fields=[("Content-Length", str(length)), *fields])


def refuses(exchange):
    """Responds at once, and then discards the body, as Kestrel and Node do."""
    exchange.reply(403, b"refused")
    exchange.connection.wait_closed(60)


@contextlib.contextmanager
def refusing_sidecar(tls="optional"):
    with endpoints(refuses) as (app,), \
         TlsSidecar(route(cluster="app") + cluster("app", app.port), tls=tls,
                    inbound={"max_body_bytes": "4MiB"}) as sidecar:
        yield app, sidecar
