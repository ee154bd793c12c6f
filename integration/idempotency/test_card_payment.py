"""Tests the Django view in docs/exactly-once.md, "Charge a card or call an external API".

The simulated payment provider supports idempotency keys.
"""
import collections
import concurrent.futures
import contextlib
import json
import threading
import uuid

import pytest

from harness.clock import DEADLINE
from harness.idempotency.keyed import post_bytes
from harness.idempotency.postgres import MISSING, Postgres, standby_of
from harness.payments.audit import audit
from harness.payments.frameworks import (JSON, ExactlyOnceSidecar, FrameworkShop, create_tables,
                                         pay_under_kills)
from harness.upstream import ScriptedUpstream

pytestmark = [pytest.mark.unsanitized, pytest.mark.needs("gunicorn"),
              pytest.mark.skipif(bool(MISSING), reason=MISSING)]


class CardNetwork(ScriptedUpstream):
    """A payment provider that charges once for each key. It calls `respond` after the charge, and a test may
    replace that function."""

    def __init__(self):
        super().__init__(self.charge)
        self.card_of_key = {}
        self.respond = lambda exchange: exchange.reply(200)

    def charge(self, exchange):
        exchange.read_body()
        card = json.loads(exchange.request.body)["card"]
        if card == "expired":
            return exchange.reply(402)
        self.card_of_key[exchange.request.one("idempotency-key")] = card
        self.respond(exchange)

    @contextlib.contextmanager
    def timing_out(self):
        usual, self.respond = self.respond, lambda exchange: exchange.reply(504)
        yield
        self.respond = usual


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


@pytest.fixture
def network():
    with CardNetwork() as started:
        yield started


def card_shop(postgres, network):
    return FrameworkShop("django", postgres, CARD_NETWORK_URL=f"http://127.0.0.1:{network.port}/",
                         no_proxy="*")


@pytest.fixture
def shop(postgres, network):
    """Returns a shop that has not been started yet."""
    create_tables(postgres)
    return card_shop(postgres, network)


@pytest.fixture
def sidecar(postgres, shop):
    with shop, ExactlyOnceSidecar(shop, postgres) as started:
        yield started


def card_request(key="first", account="ann", card="visa", amount=5):
    return post_bytes(key, "/pay-by-card", json.dumps({"card": card, "amount": amount}).encode(),
                      fields=[*JSON, ("X-Account-Id", account)], last=True)


def pay_by_card(server, **details):
    with server.client() as client:
        return client.request(card_request(**details))


def charges_and_bookings(network, postgres):
    return len(network.card_of_key), len(postgres.sql("SELECT 1 FROM payments"))


def expire_keys(postgres):
    postgres.sql("UPDATE outrider.keys SET expires = now()")


def test_after_a_timeout_only_the_same_amount_is_committed(postgres, network, sidecar):
    with network.timing_out():
        assert pay_by_card(sidecar).status == 500
    assert b"another amount" in pay_by_card(sidecar, amount=500).body
    assert pay_by_card(sidecar).status == 201
    assert charges_and_bookings(network, postgres) == (1, 1)


def test_an_atomic_request_leaves_no_trace_of_its_charge(postgres, network, shop):
    with shop.changed("@transaction.non_atomic_requests\n", ""), network.timing_out():
        assert pay_by_card(shop).status == 500
    assert (len(network.card_of_key), postgres.sql("SELECT state FROM intents")) == (1, [])


def test_a_standby_that_lacks_the_intent_charges_no_card_again(postgres, network, sidecar):
    standby = standby_of(postgres)
    # Removing this file makes the copy start as a primary, so it never gets the later commits.
    (standby.data / "standby.signal").unlink()
    with network.timing_out():
        assert pay_by_card(sidecar).status == 500
    with standby, card_shop(standby, network) as moved, ExactlyOnceSidecar(moved, standby) as other:
        assert pay_by_card(other).status == 201
        assert charges_and_bookings(network, standby) == (1, 1)


def test_an_open_intent_with_a_random_id_keeps_it(postgres, network, sidecar):
    random_id = str(uuid.uuid4())
    postgres.sql("INSERT INTO intents VALUES (%s, 'ann', 'first', 5, 'open', now())", random_id)
    assert pay_by_card(sidecar).status == 201
    assert list(network.card_of_key) == [random_id.encode()]


def test_no_separator_joins_an_account_and_a_key_to_those_of_another(postgres, network, shop):
    with shop:
        for separator in "", ":", "-", "/":
            assert pay_by_card(shop, account=f"a{separator}b", key="c").status == 201
            assert pay_by_card(shop, account="a", key=f"b{separator}c").status == 201
    assert charges_and_bookings(network, postgres) == (8, 8)


def test_an_amount_in_text_is_committed_after_a_timeout(postgres, network, sidecar):
    with network.timing_out():
        assert pay_by_card(sidecar, amount="5").status == 500
    assert pay_by_card(sidecar, amount="5").status == 201
    assert charges_and_bookings(network, postgres) == (1, 1)


def test_a_wrong_amount_charges_nothing(postgres, network, sidecar):
    for amount in 5.5, "five", True, None, 0, -5:
        assert pay_by_card(sidecar, key=str(amount), amount=amount).status == 422
    assert charges_and_bookings(network, postgres) == (0, 0)


def test_a_retry_after_a_refund_gets_no_receipt(postgres, network, sidecar):
    with network.timing_out():
        assert pay_by_card(sidecar).status == 500
    postgres.sql("UPDATE intents SET state = 'refunded'")
    assert (pay_by_card(sidecar).status, len(network.requests)) == (409, 1)
    assert charges_and_bookings(network, postgres) == (1, 0)


def test_a_paid_intent_outlives_its_key(postgres, network, sidecar):
    first = pay_by_card(sidecar)
    expire_keys(postgres)
    again = pay_by_card(sidecar)
    assert (again.status, again.body) == (201, first.body)
    assert postgres.sql("SELECT marked, early FROM outrider.keys WHERE expires > now()") == [(True, False)]
    assert (len(network.requests), charges_and_bookings(network, postgres)) == (1, (1, 1))


def test_an_intent_that_the_network_may_have_forgotten_is_not_charged_again(postgres, network, sidecar):
    with network.timing_out():
        assert pay_by_card(sidecar).status == 500
    postgres.sql("UPDATE intents SET created = created - interval '1 day'")
    assert (pay_by_card(sidecar).status, len(network.requests)) == (409, 1)


def test_two_accounts_may_choose_the_same_key(postgres, network, sidecar):
    assert pay_by_card(sidecar).body != pay_by_card(sidecar, account="bob", card="amex").body
    assert charges_and_bookings(network, postgres) == (2, 2)


def test_overlapping_attempts_commit_once(postgres, network, shop):
    both_charged = threading.Barrier(2, timeout=DEADLINE)

    def respond_together(exchange):
        both_charged.wait()
        exchange.reply(200)

    network.respond = respond_together
    with shop.changed("timeout=10", f"timeout={DEADLINE}"), concurrent.futures.ThreadPoolExecutor(2) as pool:
        assert [one.status for one in pool.map(pay_by_card, [shop, shop])] == [201, 201]
    assert charges_and_bookings(network, postgres) == (1, 1)


@pytest.mark.nightly
@pytest.mark.realtime
def test_each_payment_is_charged_and_committed_once_under_kills_and_timeouts(postgres, network, shop, report):
    calls = collections.Counter()

    def time_out_at_first(exchange):
        card = json.loads(exchange.request.body)["card"]
        calls[card] += 1
        if calls[card] == 1 and card.endswith("0"):
            exchange.connection.wait_closed()
        else:
            exchange.reply(504 if calls[card] == 1 and card.endswith("5") else 200)

    def request(payment):
        card = "expired" if payment.declined else payment.key
        return card_request(payment.idempotency_key, payment.caller, card)

    network.respond = time_out_at_first
    payments, faults = pay_under_kills(shop.changed("timeout=10", "timeout=1"), postgres, request=request,
                                       decline_status=402, repeats=True, two_callers=True)
    receipts = collections.defaultdict(list)
    for (reference,) in postgres.sql("SELECT reference FROM payments"):
        receipts[network.card_of_key[reference.encode()]].append({"reference": reference})
    assert not audit(payments, receipts, {}, faults, exactly_once=True)
    assert sorted(network.card_of_key.values()) == sorted(one.key for one in payments if not one.declined)
    report.append(f"cards: {len(receipts)} payments were charged and booked once, in {calls.total()} calls")
