"""Tests inputs at their fixed size limits and just above them (docs/limits.md, "Input size limits"). Unit
tests cover the limits of batches, the control plane and gossip."""
import contextlib
import json
import os
import threading

import pytest

from harness import clock
from harness.faults.far_link import FarLink
from harness.idempotency.keyed import assert_replay, keyed_body, post
from harness.idempotency.redis_servers import Server, post_to_store, sidecar_for
from harness.protocols.pki import ROOT, TlsUpstream
from harness.sidecar import Sidecar, app, cluster, listener, route, run, wait_until
from harness.traffic.resources import MIB
from harness.wire import RawClient

pytestmark = pytest.mark.slow

KIB = 1024
STORE = '[store.keys]\nkind = "memory"\n'
HELLO = route("hello", respond={"body": "hello"})


def nested(depth):
    return "[" * depth + "0" + "]" * depth


# ---- requests ----------------------------------------------------------------------------------------------


@pytest.mark.parametrize("require", [False, True])
def test_a_body_that_is_nested_too_deeply_is_not_executed_without_its_key(require):
    def event(depth):
        return f'{{"id": "{depth}", "data": {nested(depth - 1)}}}'.encode()

    keys = {"key": ["json:/id"], "require": require}
    with app() as service, Sidecar(keyed_body(service.port, keys) + STORE) as sidecar:
        first = post(sidecar, body=event(1000))
        assert_replay(post(sidecar, body=event(1000)), first)
        assert [post(sidecar, body=event(1025)).status for _ in range(2)] == [400, 400]
        assert len(service.requests) == 1


@pytest.mark.parametrize("chunked", [False, True])
def test_the_body_of_an_admin_request_may_have_64_kib(chunked):
    """The framing of chunks counts too."""
    def status(size):
        text = b"{}".ljust(size - 13 * chunked)
        rest = (b"Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n0\r\n\r\n" if chunked
                else b"Content-Length: %d\r\n\r\n%s") % (len(text), text)
        with RawClient(sidecar.admin_port) as client:
            return client.request(b"POST /idempotency/keys/none/resolve?outcome=executed&status=200 "
                                  b"HTTP/1.1\r\nHost: localhost\r\nOutrider-Admin: 1\r\n" + rest).status

    with Sidecar(keyed_body(1) + STORE) as sidecar:
        assert (status(64 * KIB), status(64 * KIB + 1)) == (404, 413)


def test_the_config_is_shown_as_json_up_to_400000_values():
    def routes(count):
        headers = {"request": {"remove": [f"h{n}" for n in range(250)]}}
        return "".join(route(f"r{n}", match={"path": f"/{n}"}, cluster="app", headers=headers)
                       for n in range(count)) + cluster("app", 1)

    def values():
        """Counts the settings and the header names, which are nearly all array elements."""
        response = sidecar.admin("/config?format=toml")
        assert response.status == 200
        return response.body.count(b" = ") + response.body.count(b'"h')

    with Sidecar(routes(1)) as sidecar:
        one = values()
        assert sidecar.reload(routes(2))[0] == 200
        each = values() - one
        assert sidecar.reload(routes(390_000 // each))[0] == 200
        assert sidecar.admin("/config").status == 200
        assert sidecar.reload(routes(400_000 // each + 1))[0] == 200
        refusal = sidecar.admin("/config")
        assert refusal.status == 400 and b"?format=toml" in refusal.body
        assert values() > 400_000


# ---- config files ------------------------------------------------------------------------------------------

SMALLEST = listener(8080) + HELLO


def validate(directory, text, **variables):
    (directory / "outrider.toml").write_text(text)
    return run("validate", "-c", directory / "outrider.toml", env=os.environ | variables)


def test_a_config_file_may_have_4_mib(tmp_path):
    assert validate(tmp_path, SMALLEST.ljust(4 * MIB, "#")).returncode == 0
    refusal = validate(tmp_path, SMALLEST.ljust(4 * MIB + 1, "#"))
    assert refusal.returncode != 0 and "larger than 4 MiB" in refusal.stdout


@pytest.mark.parametrize("text, limit, error", [
    (lambda n: "extra = [" + "0," * (n - 2) + "0]", 400_000, "more than 400000 settings"),
    (lambda n: "[[extra]]\n" * (n - 1) + "[other]", 100_000, "more than 100000 table headers"),
    (lambda n: "[[extra]]\n" + "".join(f"a.k{i} = 0\n" for i in range(n - 1)), 100_000, "and dots in keys"),
    (lambda n: "extra = " + "[" * n + "]" * n, 32, "nested value depth"),
    (lambda n: "extra" + ".a" * (n - 1) + " = 0", 16, "more than 16 dotted parts")],
    ids=["values", "headers", "dots", "depth", "parts"])
def test_the_toml_of_a_config_file_is_read_up_to_each_limit(tmp_path, text, limit, error):
    """The complaint about the setting's name shows that the file was parsed."""
    within, above = (validate(tmp_path, text(n)) for n in (limit, limit + 1))
    assert "extra: unknown" in within.stdout and error not in within.stdout
    assert above.returncode != 0 and error in above.stdout


def responding(*bodies):
    return listener(8080) + "".join(route(f"r{n}", match={"path": f"/{n}"}, respond={"body": body})
                                    for n, body in enumerate(bodies))


@pytest.mark.parametrize("size, within, above, error", [
    (64 * KIB, ["${V}"], ["${LONGER}"], "longer than 64 KiB"),
    (64 * KIB, ["${V}" * 16], ["${V}" * 16 + "${ONE}"], "longer than 1 MiB"),
    (64 * KIB - 64, ["${V}" * 16] * 16, ["${V}" * 16] * 16 + ["${EMPTY}"], "more than 16 MiB")],
    ids=["variable", "string", "total"])
def test_variables_are_expanded_up_to_each_limit(tmp_path, size, within, above, error):
    variables = {"V": "x" * size, "LONGER": "x" * (size + 1), "ONE": "x", "EMPTY": ""}
    loaded = validate(tmp_path, responding(*within), **variables)
    assert loaded.returncode == 0, loaded.stdout
    refusal = validate(tmp_path, responding(*above), **variables)
    assert refusal.returncode != 0 and error in refusal.stdout


# ---- manifests ---------------------------------------------------------------------------------------------

DEPLOYMENT = """\
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  template:
    metadata:
      labels: {app: shop}
    spec:
      containers:
        - {name: app, image: shop, ports: [{containerPort: 8000}]}
"""


def inject(*files, text=None):
    options = [word for file in files for word in ("-f", file)]
    return run("inject", *options, "--no-keys", **({"input": text} if text else {}))


def aliases(values):
    return "---\na: &a [" + "0," * 998 + "0]\nb: [" + "*a," * (values // 1000) + "]\n"


@pytest.mark.parametrize("text, within, above, error", [
    (lambda n: "#" * (n - len(DEPLOYMENT)), 4 * MIB, 4 * MIB + 1, "larger than 4 MiB"),
    (lambda n: f"---\na: {nested(n - 1)}\n", 100, 101, "more than 100 levels"),
    (lambda n: "---\n" + "".join(f"k{i}: 0\n" for i in range(n)), 5000, 5001, "more than 5000 keys"),
    (aliases, 1_000_000, 1_050_000, "too many values"),
    (lambda n: "...\n" + "".join(f"%TAG !t{i}! a\n" for i in range(n)) + "---\na: 0\n", 1000, 1001, "%TAG")],
    ids=["size", "depth", "keys", "aliases", "tags"])
def test_manifests_are_injected_up_to_each_limit(text, within, above, error):
    done = inject("-", text=DEPLOYMENT + text(within))
    assert done.returncode == 0 and "name: outrider" in done.stdout, done.stderr
    refusal = inject("-", text=DEPLOYMENT + text(above))
    assert refusal.returncode != 0 and error in refusal.stderr and not refusal.stdout


def test_the_size_of_all_manifests_counts_together(tmp_path):
    files = tmp_path / "a.yaml", tmp_path / "b.yaml"
    for size, succeeds in (2 * MIB - KIB, True), (2 * MIB + 1, False):
        for file in files:
            file.write_text(DEPLOYMENT.replace("shop", file.stem).ljust(size - 1, "#") + "\n")
        done = inject(*files)
        assert (done.returncode == 0, "4 MiB" in done.stderr) == (succeeds, not succeeds), done.stderr


# ---- responses of other servers ----------------------------------------------------------------------------


def slices(port, pods=1, size=0, depth=2):
    """Returns a list of EndpointSlices, in which one pod is ready."""
    def pod(n):
        return {"addresses": [f"127.0.{n // 250}.{n % 250 + 1}"], "nodeName": "node", "zone": "a",
                "conditions": {"ready": n == 0, "serving": n == 0, "terminating": False},
                "targetRef": {"kind": "Pod", "namespace": "shop", "name": f"p{n}", "uid": "u"}}

    items = [{"metadata": {"name": f"s{first}"}, "ports": [{"name": "http", "port": port}],
              "endpoints": [pod(n) for n in range(first, min(first + 100, pods))]}
             for first in range(0, pods, 100)]
    listed = {"metadata": {"resourceVersion": "1"}, "items": items, "extra": json.loads(nested(depth - 1))}
    return json.dumps(listed).ljust(size).encode()


@pytest.mark.parametrize("what, within, above, error", [
    ("size", 16 * MIB, 16 * MIB + 1, "larger than"), ("pods", 30_000, 40_000, "500000 values"),
    ("depth", 128, 129, "128 levels")])
def test_a_kubernetes_list_above_a_limit_keeps_the_endpoints(tmp_path, what, within, above, error):
    lists, expired = [slices(1)], threading.Event()

    def respond(exchange):
        with contextlib.suppress(OSError):
            if b"watch=1" not in exchange.request.target:
                exchange.reply(body=lists[-1])
            elif len(lists) == 1:
                expired.wait(clock.DEADLINE)
                exchange.reply(body=b'{"type": "ERROR", "object": {"code": 410}}\n')
            else:
                exchange.connection.wait_closed(clock.DEADLINE)

    def endpoints():
        return [one["endpoint"] for one in sidecar.json("/clusters")["clusters"][0]["endpoints"]]

    for name, text in ("token", b"token"), ("namespace", b"shop"), ("ca.crt", ROOT.root):
        (tmp_path / name).write_bytes(text)
    with TlsUpstream(ROOT.issue("api.test", "127.0.0.1"), respond, asks=False) as api:
        environment = {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(api.port),
                       "OUTRIDER_SERVICE_ACCOUNT_DIR": str(tmp_path)}
        body = route(cluster="app") + cluster("app", discover="kubernetes:ledger:http")
        with Sidecar(body, environment=environment) as sidecar:
            wait_until(lambda: len(api.heads) == 2, what="the watch")
            lists.append(slices(2, **{what: above}))
            expired.set()
            wait_until(lambda: error in str(sidecar.json("/overview")["alerts"]), what="the alert")
            assert endpoints() == ["127.0.0.1:1"]
            lists.append(slices(3, **{what: within}))
            wait_until(lambda: endpoints() == ["127.0.0.1:3"])


class Inflating(FarLink):
    """A relay that replaces the next reply to a claim with a reply of `size` bytes."""

    def __init__(self, to):
        self.size = None
        super().__init__(to, round_trip=0, rate=float("inf"))

    def _carry(self, source, sink):
        with contextlib.suppress(OSError):
            while message := source.recv(MIB):
                if self.size and message == b":1\r\n":
                    length, self.size = self.size - len(b"$12345678\r\n\r\n"), None
                    message = b"$%d\r\n%s\r\n" % (length, bytes(length))
                sink.sendall(message)


@pytest.mark.parametrize("size, reconnects", [(32 * MIB, False), (32 * MIB + 1, True)])
def test_a_redis_reply_above_32_mib_replaces_the_connection(size, reconnects):
    with Server() as redis, Inflating(redis.port) as link, app() as service, \
            sidecar_for(service, {"keys": {"url": f"redis://127.0.0.1:{link.port}"}}) as sidecar:
        wait_until(lambda: post_to_store(sidecar, "before").status == 200)
        link.size = size
        post_to_store(sidecar, "inflated")
        assert link.size is None
        wait_until(lambda: post_to_store(sidecar, "after").status == 200)
        assert ("larger than 32 MiB" in sidecar.log(None)) == reconnects
