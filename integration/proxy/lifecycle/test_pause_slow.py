"""`outrider pause` with an unchanged gunicorn, and with leases that take seconds."""
import concurrent.futures
import signal
import socket
import sys

import pytest

from harness import Process, accepts, clock, free_port, toml_table
from harness.clock import DEADLINE
from harness.idempotency.keyed import keyed_body, post, store_page
from harness.leadership import ledger_group
from harness.sidecar import Sidecar, app, cluster, request_bytes, route, wait_until
from harness.traffic.pause import Pause, wait_for_log, wait_until_held

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

WSGI = """
import time
def app(environment, begin):
    if environment["PATH_INFO"] == "/report":
        open("reporting", "w").close()
        time.sleep(2)
    else:
        with open("booked", "ab") as booked:
            booked.write(environment["wsgi.input"].read() + b"\\n")
    begin("201 Created", [("Content-Length", "0")])
    return []
"""


class Gunicorn(Process):
    name = "gunicorn"

    def __init__(self):
        super().__init__()
        self.port = free_port()
        (self.directory / "payments.py").write_text(WSGI)

    def command(self):
        return [sys.executable, "-m", "gunicorn", "-w2", f"-b127.0.0.1:{self.port}", "payments:app"]

    def ready(self):
        return accepts(self.port)


def test_gunicorn_restarts_and_none_of_1000_payments_fails(tmp_path):
    """After SIGTERM, gunicorn keeps its port open while the slow report request runs, and then resets the
    connections in its accept queue."""
    pytest.importorskip("gunicorn")
    store = toml_table("[store.keys]", {"kind": "log", "path": str(tmp_path)})
    with (Gunicorn() as gunicorn, Sidecar(keyed_body(gunicorn.port) + store, workers=2) as sidecar,
          concurrent.futures.ThreadPoolExecutor(500) as clients):
        def pay(number):
            with sidecar.client() as client:
                return client.request(request_bytes("/pay", fields=[("Idempotency-Key", f"k{number}")],
                                                    method="POST", body=b"%d" % number, last=True)).status

        def load():
            sent = []
            for number in range(1000):
                sent.append(clients.submit(pay, number))
                clock.sleep(0.008)
            return [one.result() for one in sent]

        statuses = clients.submit(load)
        wait_until((gunicorn.directory / "booked").exists, 30)
        report = clients.submit(sidecar.get, "/report")
        wait_until((gunicorn.directory / "reporting").exists, 30)
        with Pause(sidecar) as pause:
            assert pause.command_started()
            gunicorn.signal(signal.SIGTERM)
            gunicorn.wait()
            gunicorn.start()
            pause.finish()
        assert statuses.result() == [201] * 1000 and report.result().status == 201
        assert sorted(map(int, (gunicorn.directory / "booked").read_text().split())) == list(range(1000))
        assert store_page(sidecar)["unknown"] == 0
        assert post(sidecar, "k0", body=b"0").one("idempotent-replayed") == b"true"


def test_port_forwarder_alone_does_not_end_the_pause():
    """A port forwarder accepts and closes connections while its service is down."""
    with socket.create_server(("127.0.0.1", 0)) as forwarder:
        forwarder.settimeout(DEADLINE)
        with Sidecar(route(cluster="app") + cluster("app", forwarder.getsockname()[1])) as sidecar:
            with Pause(sidecar) as pause, sidecar.client() as held:
                assert pause.command_started()
                held.send(request_bytes())
                wait_until_held(sidecar, 1)
                pause.end_command()
                for _ in range(10):
                    forwarder.accept()[0].close()
                wait_until_held(sidecar, 1)
                assert pause.child.poll() is None


def test_the_sidecar_resumes_when_the_command_line_is_killed():
    with app() as upstream, Sidecar(route(cluster="app") + cluster("app", upstream.port)) as sidecar:
        with Pause(sidecar) as pause, sidecar.client() as held:
            assert pause.command_started()
            held.send(request_bytes())
            wait_until_held(sidecar, 1)
            pause.child.kill()
            assert held.response().status == 200
            wait_for_log(sidecar, "`outrider pause` has disconnected")


def test_a_leader_stays_the_leader_and_holds_forwarded_writes():
    with ledger_group.Group() as group:
        leader = group.leader()
        follower = next(one for one in group.sidecars if one is not leader)
        assert ledger_group.append(follower, b"before").status == 200
        with Pause(leader) as pause, follower.client() as held:
            assert pause.command_started()
            leader.ledger.healthy = False
            held.send(request_bytes("/append", method="POST", body=b"held"))
            wait_until_held(leader, 1)
            clock.sleep(6)  # longer than the lease and `hold`
            leader.ledger.healthy = True
            pause.finish()
            assert held.response().status == 200
        token = leader.ledger.writes[0][0]
        assert leader.ledger.writes == [(token, b"before"), (token, b"held")]
