"""docs/batching.md works as written, and passes the audit of payments."""
import contextlib
import json
import subprocess

import pytest

from harness.idempotency.postgres import Postgres, query
from harness.payments import batch_guide
from harness.payments.payers import Payers
from harness.sidecar import Sidecar, wait_until
from soak.audit_scenarios import RATE, Scenario, World, play

pytestmark = pytest.mark.needs("node", "curl")


class GuideWorld(World):
    def create_tables(self):
        self.postgres.sql(batch_guide.TABLES)

    def make_shop(self):
        return batch_guide.service(self.postgres, journal=True)

    def sidecar_body(self, shop):
        return batch_guide.sidecar_body(shop.port)

    def make_payers(self, ports):
        def request(payment):
            return batch_guide.booking(payment.key, 0 if payment.declined else 1, payment.key, last=True)

        return Payers(ports, RATE, request=request, decline_status=400, repeats=True)

    def receipts(self):
        return dict(self.postgres.sql("SELECT guest, json_agg(bookings) FROM bookings GROUP BY guest"))


@pytest.mark.realtime
@pytest.mark.parametrize("fault", ["reload", *(pytest.param(name, marks=pytest.mark.nightly)
                                               for name in ("lock", "kill_application", "kill_replica"))])
def test_the_guide_passes_the_audit(fault, report):
    summary, violations = play(Scenario("log", "reject", "batch", "node", fault), GuideWorld)
    report.append(f"the guide, {summary}")
    assert not violations, violations[0]


def test_payments_share_transactions_although_their_call_exceeds_the_limit_of_express():
    with contextlib.ExitStack() as stack:
        postgres = stack.enter_context(Postgres(schema=False))
        postgres.sql(batch_guide.TABLES)
        service = batch_guide.service(postgres).start()
        stack.callback(service.kill)
        sidecar = stack.enter_context(Sidecar(batch_guide.sidecar_body(service.port)))
        _, curl = batch_guide.GUIDE.commands
        printed = subprocess.check_output(curl.replace("8080", str(sidecar.port)), shell=True, text=True)
        assert printed.startswith("HTTP/1.1 201") and "Location: /bookings/" in printed

        guests = [f"{number} {'x' * 5000}" for number in range(40)]
        clients = [stack.enter_context(sidecar.client()) for _ in guests]
        with contextlib.closing(postgres.connect(autocommit=False)) as lock:
            query(lock, "LOCK bookings")
            for number, client in enumerate(clients):
                client.send(batch_guide.booking(guests[number], key=f"key-{number}"))
            wait_until(lambda: sidecar.json("/server_info")["in_flight"] == len(guests))
        assert [json.loads(client.response().body)["guest"] for client in clients] == guests
        ((rows, transactions),) = postgres.sql("SELECT count(*), count(DISTINCT xmin::text) FROM bookings")
        assert rows == 41 and transactions < 20
