"""Tests how `discover = "kubernetes:…"` handles a burst of events, with a stand-in for the API server."""
import json
import threading

from harness import clock
from harness.protocols.pki import ROOT, TlsUpstream
from harness.sidecar import Sidecar, cluster, route, wait_until


def slice_of(name, port):
    return {"metadata": {"name": name}, "ports": [{"name": "http", "port": port}],
            "endpoints": [{"addresses": ["127.0.0.1"]}]}


def test_the_states_inside_a_burst_are_never_published(tmp_path):
    listed = {"metadata": {"resourceVersion": "1"}, "items": [slice_of("old", 1)]}
    burst = [{"type": "DELETED", "object": slice_of("old", 1)},
             {"type": "ADDED", "object": slice_of("new", 2)}]
    started = threading.Event()

    def respond(exchange):
        if b"watch=1" not in exchange.request.target:
            exchange.reply(body=json.dumps(listed).encode())
            return
        exchange.send(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n")
        started.wait(clock.DEADLINE)
        exchange.send("".join(json.dumps(event) + "\n" for event in burst).encode())
        exchange.connection.wait_closed(clock.DEADLINE)

    for name, text in ("token", b"token"), ("namespace", b"shop"), ("ca.crt", ROOT.root):
        (tmp_path / name).write_bytes(text)
    with TlsUpstream(ROOT.issue("api.test", "127.0.0.1"), respond, asks=False) as api:
        environment = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(api.port),
                       "OUTRIDER_SERVICE_ACCOUNT_DIR": str(tmp_path)}
        body = route(cluster="app") + cluster("app", discover="kubernetes:ledger:http")
        with Sidecar(body, environment=environment) as sidecar:
            def endpoints():
                return [one["endpoint"] for one in sidecar.json("/clusters")["clusters"][0]["endpoints"]]

            assert endpoints() == ["127.0.0.1:1"]
            started.set()
            wait_until(lambda: endpoints() == ["127.0.0.1:2"])
            sidecar.stop()
            assert "no EndpointSlice exists" not in sidecar.log(None)
