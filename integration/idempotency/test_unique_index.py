"""Runs the configuration, the table and the handler of docs/exactly-once.md with a real MariaDB."""
import json
import shutil
import sys

import pytest

from harness import Process, accepts, clock, free_port
from harness.idempotency.keyed import post, post_bytes
from harness.idempotency.mariadb import MariaDb
from harness.payments.audit import SERVED_WITHIN, Outage, audit
from harness.payments.payers import Payers
from harness.guide_text import Section
from harness.sidecar import Sidecar, wait_until
from harness.upstream import ScriptedUpstream

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.needs("mariadbd")]
GUIDE = Section("exactly-once", "Use a unique index instead")
CONFIG, TABLE = GUIDE.blocks
HANDLER = GUIDE.example("handlers/unique_index.py")


class Handler(Process):
    name = "handler"

    def __init__(self, database, cards):
        super().__init__()
        self.port, self.cards = free_port(), cards
        (self.directory / "my.cnf").write_text(f"[client]\nsocket = {database.socket}\ndatabase = shop\n")

    def command(self):
        return ["env", "no_proxy=*", f"PORT={self.port}", f"CARDS_URL=http://127.0.0.1:{self.cards.port}",
                sys.executable, "-c", HANDLER]

    def ready(self):
        return accepts(self.port)

    def stop(self):
        self.kill()
        shutil.rmtree(self.directory)


def names_charge_by_its_key(exchange):
    exchange.read_body()
    clock.sleep(0.05)
    status = 402 if exchange.request.body == b"expired" else 200
    exchange.reply(status, body=exchange.request.one("idempotency-key"))


@pytest.fixture
def shop():
    with MariaDb() as database, ScriptedUpstream(names_charge_by_its_key) as cards, \
            Handler(database, cards) as handler:
        database.sql(TABLE)
        config = CONFIG.replace(":3000", f":{handler.port}")
        with Sidecar("", listeners=lambda one: config.replace(":8080", f":{one.port}")) as sidecar:
            yield database, handler, sidecar


def test_a_key_belongs_to_one_account_and_one_request(shop):
    _, handler, sidecar = shop

    def pay(account, key, **options):
        return post(sidecar, key, fields=[("X-Account", account)], **options)

    receipts = [pay(*caller).body for caller in (("ann", "k"), ("bob", "k"), ("ann", "K"))]
    assert len({json.loads(one)["charge"] for one in receipts}) == 3
    assert pay("ann", "k", port=handler.port).body == receipts[0]
    assert pay("ann", "k", port=handler.port, body=b"another").status == 422
    assert len(handler.cards.heads) == 3


def test_a_decline_is_passed_on_and_replayed(shop):
    database, handler, sidecar = shop
    for _ in range(2):
        assert post(sidecar, "k", body=b"expired", fields=[("X-Account", "ann")]).status == 402
    assert (len(handler.cards.heads), database.sql("SELECT id FROM payments")) == (1, [])


def test_the_guide_passes_the_audit_under_kills(shop, report):
    database, handler, sidecar = shop
    charges, faults = handler.cards.heads, []

    def request(payment):
        card = b"expired" if payment.declined else b"valid"
        return post_bytes(payment.key, body=card, fields=[("X-Account", "ann")], last=True)

    with Payers([sidecar.port], rate=20, request=request) as payers:
        for victims in [[handler], [sidecar], [sidecar, handler], [database]] * 2:
            goal = len(charges) + 20
            wait_until(lambda: len(charges) >= goal, what="payments in flight")
            began = clock.now()
            for process in victims:
                process.kill()
            for process in victims:
                process.start()
            faults.append(Outage("kill -9", began, clock.now()))
        payments = payers.finish(SERVED_WITHIN)

    rows = map(str.split, database.sql("SELECT client_key, id, charge FROM payments"))
    receipts = {key: [{"id": int(number), "charge": charge}] for key, number, charge in rows}
    assert not audit(payments, receipts, {}, faults, exactly_once=True)
    assert len({call.one("idempotency-key") for call in charges}) == len(payments) < len(charges)
    report.append(f"MariaDB: {len(payments)} payments and {len(faults)} kills pass the audit")
