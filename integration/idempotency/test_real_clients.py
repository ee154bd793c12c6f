"""After a sidecar is killed, real HTTP clients still get their payment's response, even though most of them
give up on a 409."""
import contextlib
import json
import pathlib
import subprocess
import sys
import threading

import pytest

from harness import Haproxy, node_environment
from harness.clock import DEADLINE
from harness.idempotency.keyed import StoreKind, keyed_body, sidecar_with
from harness.idempotency.postgres import MISSING, Postgres
from harness.sidecar import wait_until
from harness.upstream import ScriptedUpstream

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.skipif(bool(MISSING), reason=MISSING),
              pytest.mark.needs("haproxy", "node", "curl")]
CLIENTS = ("got", "ky", "axios-retry", "stripe", "urllib3", "curl")
URLLIB3 = """import sys, urllib3
pool = urllib3.PoolManager(retries=urllib3.Retry(allowed_methods=None))
print(pool.urlopen("POST", sys.argv[1], headers={"Idempotency-Key": sys.argv[2]}).data.decode())"""


class Balancer(Haproxy):
    """Passes connections to the first sidecar that accepts them, and never retries a request."""

    def __init__(self, first, second):
        super().__init__(first.port)
        self.second = second

    def command(self):
        command = super().command()
        pathlib.Path(command[-1]).write_text(f"""\
listen sidecars
  bind 127.0.0.1:{self.port}
  balance first
  option redispatch 1
  server first 127.0.0.1:{self.upstream_port} maxconn 100
  server second 127.0.0.1:{self.second.port} maxconn 100
""")
        return command


def call(client, port, key):
    url = f"http://127.0.0.1:{port}/pay"
    command = {"urllib3": [sys.executable, "-c", URLLIB3, url, key],
               "curl": ["curl", "-s", "--retry", "3", "--retry-all-errors", "-d", "", url,
                        "-H", f"Idempotency-Key: {key}"]}
    in_node = ["node", pathlib.Path(__file__).with_name("real_clients.js"), client, str(port), key]
    return subprocess.Popen(command.get(client, in_node), env=node_environment("ky", "nightly"),
                            stdout=subprocess.PIPE)


@pytest.mark.parametrize("client", CLIENTS)
@pytest.mark.parametrize("kind, on_unknown", [("postgres", "exactly-once"), ("postgres", "reexecute"),
                                              ("redis", "reexecute")])
def test_one_call_ends_with_its_response_although_its_sidecar_is_killed(client, kind, on_unknown):
    is_exactly_once, keys, hanging, ended = on_unknown == "exactly-once", ["booked",
                                                                           "unbooked"], [], threading.Event()

    def book(request):
        key = request.one("idempotency-key").decode()
        receipt = json.dumps({"id": key})
        if is_exactly_once:
            database.sql("INSERT INTO payments VALUES (%s); SELECT outrider.mark(%s, 200, %s)",
                         key, request.one("outrider-claim").decode(), receipt)
        else:
            database.sql("INSERT INTO payments VALUES (%s) ON CONFLICT DO NOTHING", key)
        return receipt.encode()

    def hangs(exchange):
        if exchange.request.one("idempotency-key") == b"booked":
            book(exchange.request)
        hanging.append(exchange)
        ended.wait(DEADLINE)

    def responds(exchange):
        exchange.read_body()
        exchange.reply(200, book(exchange.request), [(b"Content-Type", b"application/json")])

    def replica(script):
        app = stack.enter_context(ScriptedUpstream(script))
        body = keyed_body(app.port, {"on_unknown": on_unknown}, upstream_deduplicates=not is_exactly_once)
        return stack.enter_context(sidecar_with(store, body))

    with StoreKind(kind) as store, contextlib.ExitStack() as stack:
        database = store.postgres or stack.enter_context(Postgres(schema=False))
        database.sql(f"CREATE TABLE payments (key text {'' if is_exactly_once else 'UNIQUE'})")
        doomed = replica(hangs)
        stack.callback(ended.set)
        balancer = stack.enter_context(Balancer(doomed, replica(responds)))
        calls = [call(client, balancer.port, key) for key in keys]
        wait_until(lambda: len(hanging) == len(keys), what="the first attempts")
        doomed.kill()
        outputs = [one.communicate(timeout=DEADLINE)[0] for one in calls]
        assert [json.loads(output) for output in outputs] == [{"id": key} for key in keys]
        assert sorted(database.sql("SELECT key FROM payments")) == [(key,) for key in keys]
