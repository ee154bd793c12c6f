"""The PostgreSQL example in docs/fencing.md passes the audit of payments under load."""
import os
import signal

import pytest

from harness import clock
from harness.payments import audited_shop
from harness.payments.audit import SERVED_WITHIN, Fault, audit
from soak.audit_scenarios import Scenario, World, lock

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.needs("gunicorn")]


class FencingWorld(World):
    def create_tables(self):
        super().create_tables()
        self.postgres.sql("CREATE TABLE leader AS SELECT 0::bigint AS token; GRANT ALL ON leader TO app")

    def make_shop(self):
        return audited_shop.AuditedShop(["gunicorn", "--threads", "8", "fencing_shop_wsgi"], self.postgres)


def vanish(world):
    """Simulates a leader's machine that vanishes. Its connections to PostgreSQL stay open, and its
    transactions keep their locks."""
    sidecar, shop = world.victim()
    with world.busy():
        os.killpg(shop.child.pid, signal.SIGSTOP)
        world.kill(shop, sidecar)


def outdated_token(world):
    leader = world.victim().sidecar
    with world.recorded(Fault, "the storage has a newer token"):
        world.postgres.sql("UPDATE leader SET token = %s", leader.json("/leader/shop")["token"] + 1)
        world.let_payments_queue()
        assert leader.admin("/leader/shop/transfer", "POST").status == 200


@pytest.mark.parametrize("on_unknown", ["reject", "exactly-once"])
@pytest.mark.parametrize("fault", [vanish, outdated_token, lock])
def test_each_payment_ends(fault, on_unknown, report):
    with FencingWorld() as world:
        world.start(Scenario("postgres", on_unknown, "leader", "threads", fault.__name__))
        world.let_payments_queue()
        fault(world)
        clock.sleep(10)
        payments = world.payers.finish(SERVED_WITHIN)
        survivor = next(sidecar for sidecar in world.sidecars if sidecar.alive())
        violations = audit(payments, audited_shop.receipts_of(world.postgres),
                           audited_shop.executions_of(one.shop for one in world.replicas), world.faults,
                           audited_shop.listed_for_operator(survivor),
                           exactly_once=on_unknown == "exactly-once")
    unserved = sum(payment.served is None for payment in payments)
    report.append(f"{fault.__name__}, {on_unknown}: {len(payments)} payments, {unserved} not served")
    assert not violations, violations[0]
