"""The rows of bench/features that measure endpoint updates from Kubernetes, with a stand-in API server."""

import http.server
import json
import queue
import ssl
import threading
import time
import urllib.request
from collections.abc import Iterator

from harness.feature_lab import Failed, Lab, Maker, Probe, Row, output_of
from harness.feature_proxies import outrider_config

PODS_PER_SLICE = 100
EVENTS = 100
IDLE_MICROS = 5000  # of CPU time during idle()
CLUSTER = ('[[cluster]]\nname = "pods"\ndiscover = "kubernetes:pods:http"\n'
           '[[route]]\nlistener = "bench"\ncluster = "pods"\nmatch.path = "/pods"\n')


def address(slice_number: int, pod: int) -> str:
    return f"127.{slice_number + 1}.{pod // 250}.{pod % 250 + 1}"


def endpoint_slice(number: int, first_pod: int = 0) -> dict[str, object]:
    return {"metadata": {"name": f"pods-{number}"}, "addressType": "IPv4",
            "ports": [{"name": "http", "port": 1}],
            "endpoints": [{"addresses": [address(number, pod)], "conditions": {"ready": True},
                           "targetRef": {"kind": "Pod", "name": f"pod-{number}-{pod}"}}
                          for pod in range(first_pod, first_pod + PODS_PER_SLICE)]}


def start_api_server(lab: Lab, pods: int, events: queue.Queue[bytes]) -> list[str]:
    """Serves a list, and a watch that sends `events`. Returns the variables that lead a sidecar there."""
    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.wfile.write(b"HTTP/1.1 200 OK\r\n")
            if "watch=1" in self.path:
                self.wfile.write(b"Connection: close\r\n\r\n")
                for event in iter(events.get, b""):
                    self.wfile.write(event)
                return
            items = [endpoint_slice(number) for number in range(pods // PODS_PER_SLICE)]
            body = json.dumps({"metadata": {"resourceVersion": "1"}, "items": items}).encode()
            self.wfile.write(b"Content-Length: %d\r\n\r\n%s" % (len(body), body))

    port = lab.port()
    account = lab.run / f"account-{port}"
    account.mkdir()
    (account / "token").write_text("token")
    (account / "namespace").write_text("bench")
    output_of("openssl", "req", "-x509", "-nodes", "-subj", "/CN=api", "-addext",
              "subjectAltName=IP:127.0.0.1", "-keyout", account / "key", "-out", account / "ca.crt")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(account / "ca.crt", account / "key")
    server = http.server.ThreadingHTTPServer(("127.0.0.1", port), Handler)
    server.socket = context.wrap_socket(server.socket, server_side=True)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    lab.stack.callback(server.server_close)
    lab.stack.callback(server.shutdown)
    lab.stack.callback(events.put, b"")
    return ["KUBERNETES_SERVICE_HOST=127.0.0.1", f"KUBERNETES_SERVICE_PORT={port}",
            f"OUTRIDER_SERVICE_ACCOUNT_DIR={account}"]


def wait_for_endpoint(admin: int, endpoint: str) -> None:
    for _ in range(60):
        time.sleep(0.5)
        with urllib.request.urlopen(f"http://127.0.0.1:{admin}/clusters") as response:
            if f'"{endpoint}:1"'.encode() in response.read():
                return
    raise Failed(f"the sidecar did not learn of {endpoint}")


def idle() -> int:
    time.sleep(0.2)
    return 1


def updates(pods: int, gap: float) -> Maker:
    """Measures the sidecar's CPU time for each event. An event replaces one pod."""
    def make(lab: Lab) -> Probe:
        events: queue.Queue[bytes] = queue.Queue()
        port, admin = lab.port(), lab.port()
        config = lab.file(outrider_config(lab, port, admin, more=CLUSTER))
        variables = start_api_server(lab, pods, events)
        sidecar = lab.start(["env", *variables, lab.program, "run", "-c", config], admin, lab.proxy_core)
        wait_for_endpoint(admin, address(0, 0))
        replaced = 0

        def work() -> int:
            nonlocal replaced
            lines = [json.dumps({"type": "MODIFIED", "object": endpoint_slice(0, replaced + n + 1)})
                     for n in range(EVENTS)]
            replaced += EVENTS
            for line in lines:
                events.put(line.encode() + b"\n")
                time.sleep(gap)
            time.sleep(0.5)
            while sidecar.cpu_us(idle) > IDLE_MICROS:
                pass
            return EVENTS

        def probe() -> float:
            spent = sidecar.cpu_us(work)
            wait_for_endpoint(admin, address(0, replaced + PODS_PER_SLICE - 1))
            return spent
        return probe
    return make


def rows() -> Iterator[Row]:
    for name, gap in ("a burst", 0.0), ("100 a second", 0.01):
        yield Row(f"endpoint updates, 4,000 pods, {name}", updates(4000, gap),
                  baselines={"400 pods": updates(400, gap)})
