"""Tests each feature in each surrounding condition, such as a proxy in front or a client that retries.

docs/guarantees.md explains the results to users.

Each cell of TABLE runs its feature's scenario twice in its surrounding: without the feature, and with it.
The cell counts the orders whose outcome differs, according to the service's own record:

  merged   The order was executed less often, but as often as its customer wanted.
  refused  The order was not executed, and got 429 or 503.
  masked   The order was executed, its response was lost, and its retry got 429.
  dropped  The order was not executed, and its client had left without a response.

No cell may lose, duplicate or misdeliver an order. For a new row, write a scenario under @feature. For a new
column, add a Surrounding to SURROUNDINGS. Then fill in TABLE.
"""
import collections
import itertools
import json

import pytest

from harness import Nginx, clock
from harness.clock import DEADLINE
from harness.control.coordination import OutriderCluster
from harness.idempotency.keyed import problem_of
from harness.guide_text import Section
from harness.sidecar import request_bytes, wait_until
from harness.traffic.shop import ADDRESSES, BAD_ITEM, Order, ReplicatedShop, Reply
from harness.upstream import ScriptedUpstream
from harness.wire import RawClient

pytestmark = pytest.mark.needs("nginx")

TABLE = """
            | proxy     | sdk                 | spelling  | leaving   | full_store          | replica
keys        | 3 merged  | 4 merged            | 3 merged  | 3 merged  | 2 merged, 2 refused | 3 merged
content     | 3 merged  | 6 merged            | 1 merged  | 3 merged  | 2 merged            | 3 merged
batching    | same      | same                | same      | same      | same                | same
pipelining  | same      | same                | same      | same      | same                | same
leader      | same      | same                | same      | 1 dropped | same                | same
rate_limits | 2 refused | 1 masked, 2 refused | 2 refused | 2 dropped | 2 refused           | 1 refused
"""
# These cells differ from their row by design:
#   keys, full_store      A new key gets 503. Stored keys and keys in flight still work.
#   content, spelling     A duplicate in another letter case, or with a trailing slash, is executed.
#   content, full_store   A new order passes without protection, so its duplicate is executed.
#   batching, spelling    Such an order matches the next route and is not batched, with the same outcome.
#   leader, leaving       An order without a key does not wait for the next leader after its client has left.
#   rate_limits, sdk      A retry counts against the limit.
#   rate_limits, leaving  Nobody reads the 429.
#   rate_limits, replica  Each replica has its own limit.

# ---- rows --------------------------------------------------------------------------------------------------

CONTENT_MODE = {"store": "keys", "mode": "content", "cookies": ["session"], "ttl": "1h"}
FEATURES = {}


def feature(**settings):
    """Registers a scenario, with the settings that turn its feature on.

    The scenario gets a shop and `prove`. It calls `prove` with a condition that holds only if the feature
    acts.
    """
    def register(scenario):
        FEATURES[scenario.__name__] = scenario, settings
        return scenario
    return register


def send_copies(shop, prove, finished, slow, new):
    """Sends duplicates of a finished order, an order in flight, and an order that was first sent under the
    surrounding condition."""
    shop.send(finished)
    with shop.delaying(slow.item):
        shop.send(slow)
        shop.expose(slow)
    shop.expose(finished)
    shop.expose(new)
    shop.send(new)
    prove(lambda: shop.metric("idempotency_requests_total", outcome="waited") > 0)


@feature(route={"idempotency": {"store": "keys", "wait_timeout": "4m"}})
def keys(shop, prove):
    send_copies(shop, prove, finished=Order("ann", "tea", key="1"), slow=Order("bob", "jam", key="2"),
                new=Order("ann", "rye", key="3"))
    # Bob happens to choose Ann's key.
    shop.expose(Order("bob", "oil", key="1"))


@feature(route={"idempotency": CONTENT_MODE})
def content(shop, prove):
    send_copies(shop, prove, finished=Order("ann", "tea"), slow=Order("bob", "jam"), new=Order("ann", "rye"))
    # Bob sends what Ann has just sent. After that write, he wants his earlier order once more.
    shop.expose(Order("bob", "rye"))
    shop.send(Order("bob", "jam"))
    # Ann changes her mind twice.
    shop.send(Order("ann", "hide"))
    shop.expose(Order("ann", "show"))
    shop.expose(Order("ann", "hide"))


def send_crowd(shop, method):
    """Sends two users' orders behind slow ones, so that a misaligned response would reach the wrong
    client."""
    shop.send(Order("ann", "slow", method))
    shop.expose(Order("ann", "slow-too", method))
    shop.expose(Order("ann", "tea", method))
    shop.send(Order("ann", "jam", method))
    shop.expose(Order("bob", "jam", method))
    shop.expose(Order("ann", "rye", method))
    shop.send(Order("ann", "oil", method))


# With one call at a time, the other orders queue up behind the slow call. The proxy's Forwarded header has
# the port of each connection, which would keep even one user's orders apart.
@feature(route={"batch": {"format": "json-array", "path": "/bulk", "atomic": True, "max_in_flight": 1},
                "headers": {"request": {"remove": ["Forwarded"]}}})
def batching(shop, prove):
    # The service refuses the shared call late, so its good items must be sent again.
    with shop.delaying(BAD_ITEM), shop.delaying("slow"):
        send_crowd(shop, "POST")
        shop.send(Order("ann", BAD_ITEM))
        prove(lambda: shop.metric("batch_waiting") >= 5)
    prove(lambda: shop.metric("batch_requests_total", outcome="shared") >= 5)


@feature(cluster={"pipelining": {"trust_order": True, "connections": 1, "stall_timeout": "1h"}})
def pipelining(shop, prove):
    # A connection carries one request alone before it is shared.
    shop.send(Order("ann", "menu", "GET"))
    with shop.delaying("slow"):
        send_crowd(shop, "GET")
        prove(lambda: shop.metric("pipeline_depth") >= 6)


@feature(route={"leader_guard": "shop"}, cluster={"health": {"kind": "tcp"}})
def leader(shop, prove):
    def terms():
        writers = ((one.replica, one.request.one("outrider-fencing-token")) for one in shop.executions)
        return [replica if token else None for (replica, token), _ in itertools.groupby(writers)]

    for item in "tea", "jam", "rye":
        shop.expose(Order("ann", item))
    # The handover waits for the slow order, and Bob's orders wait for the next leader.
    with shop.delaying("slow"):
        shop.send(Order("ann", "slow"))
        shop.threads.submit(shop.second.admin, "/leader/shop/transfer", "POST")
        prove(lambda: shop.second.admin("/leader/shop").status == 503)
        shop.expose(Order("bob", "tea"))
        shop.send(Order("bob", "jam"))
    shop.expose(Order("bob", "rye"))
    prove(lambda: terms() == ["second", "first"])


def rate_limit_of_guide():
    return Section("load-balancing", "Rate limiting").indented()["rate_limit"]


@feature(route={"rate_limit": {**rate_limit_of_guide(), "rate": 0.001, "burst": 2}},
         listener={"trust_forwarded": ["127.0.0.1"]})
def rate_limits(shop, prove):
    shop.send(Order("ann", "tea"))
    for item in "jam", "rye", "oil":
        shop.expose(Order("ann", item))
    # Bob has a limit of his own.
    shop.expose(Order("bob", "tea"))
    prove(lambda: shop.metric("rate_limited_total") > 0)


# ---- columns -----------------------------------------------------------------------------------------------


def deliver(order, port, path="/orders"):
    with RawClient(port, source=ADDRESSES[order.end_user]) as client:
        response = client.request(order.request(path))
    return Reply(response.status, response.body)


class Surrounding:
    """Sends a scenario's orders.

    `send` sends an ordinary order, and `expose` sends one that is subject to the surrounding condition. Both
    return a Reply, or None if the client has left.
    """
    # Both runs get these route settings, except for those that the feature sets.
    route = {}

    def prepare(self, shop):
        self.shop = shop

    def send(self, order):
        return deliver(order, self.shop.first.port)

    def expose(self, order):
        raise NotImplementedError

    def during_delay(self):
        """Runs just before the service sends a delayed response."""

    def occurred(self):
        """Returns whether there is evidence that the surrounding condition actually occurred."""
        raise NotImplementedError


class ProxyInFront(Surrounding):
    """nginx sends all users' requests over shared connections from one address, and adds headers that
    differ for each attempt."""

    def prepare(self, shop):
        super().prepare(shop)
        self.nginx = Nginx(shop.first.port, timeout="1h")
        self.nginx.directives = """
            proxy_read_timeout 1h;
            proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
            proxy_set_header Forwarded 'for="$remote_addr:$remote_port"';
            proxy_set_header X-Request-Id $request_id;
            proxy_set_header X-Request-Start t=$msec;"""
        shop.enter_context(self.nginx)

    def send(self, order):
        return deliver(order, self.nginx.port)

    expose = send

    def occurred(self):
        return all(one.request.tokens("x-forwarded-for")[0].decode() == ADDRESSES[one.end_user]
                   and one.request.one("x-request-start") for one in self.shop.executions)


class RetryingSdk(Surrounding):
    """The network loses an order's first response, and urllib3 retries, as it does inside many SDKs.

    Stripe's SDK (idempotency/test_stripe.py) gives each POST a key, which bypasses content-based
    deduplication and batching.
    """

    def __init__(self):
        self.urllib3 = pytest.importorskip("urllib3")
        self.retries = []

    def send(self, order, responses_lost=0):
        def relay(exchange):
            fields = [(name.decode(), value.decode()) for name, value in exchange.request.fields
                      if name not in (b"Host", b"Content-Length")]
            with self.shop.first.client(source=ADDRESSES[order.end_user]) as client:
                response = client.request(
                    request_bytes(order.target(), "shop", fields, order.method, exchange.read_body() or None))
            if len(exchange.upstream.requests) <= responses_lost:
                exchange.connection.reset()
            else:
                exchange.reply(response.status, response.body)

        retry = self.urllib3.Retry(total=2, allowed_methods=None, status_forcelist=[409, 429, 502, 503],
                                   raise_on_status=False)
        with ScriptedUpstream(relay) as network, \
             self.urllib3.HTTPConnectionPool("127.0.0.1", network.port, timeout=DEADLINE) as pool:
            response = pool.urlopen(order.method, order.target(), order.body(), order.fields(), retries=retry)
        self.retries.extend(response.retries.history)
        return Reply(response.status, response.data)

    def expose(self, order):
        return self.send(order, responses_lost=1)

    def occurred(self):
        return any(retry.error for retry in self.retries)


class OtherSpelling(Surrounding):
    """The sidecar normalizes the percent-encoded path, and forwards the other two spellings unchanged."""

    def __init__(self):
        self.paths = itertools.cycle(["/%6Frders", "/Orders", "/orders/"])

    def expose(self, order):
        return deliver(order, self.shop.first.port, next(self.paths))

    def occurred(self):
        logged = {line["path"].partition("?")[0] for line in self.shop.first.access_lines()}
        return {"/Orders", "/orders/"} <= logged


class LeavingClient(Surrounding):
    """The client sends its whole order, and closes without reading."""

    def expose(self, order):
        with self.shop.first.client(source=ADDRESSES[order.end_user]) as client:
            client.send(order.request())
        clock.settle()

    def during_delay(self):
        # After such a client closes, the sidecar waits one second for the client, and then one second for the
        # service.
        clock.advance(1.1)
        clock.advance(1.1)

    def occurred(self):
        """The sidecar has handled more orders than clients have read responses."""
        handled = [line for line in self.shop.first.access_lines() if "orders" in line["path"]]
        return len(handled) > sum(reply.result() is not None for _, reply in self.shop.sent)


class FullStore(Surrounding):
    """Redis exceeds its `maxmemory` in the middle of the scenario. Content-based deduplication makes each
    POST use Redis."""
    route = {"idempotency": CONTENT_MODE}

    def expose(self, order):
        if not self.shop.redis.ask("EXISTS", "filler"):
            self.shop.redis.ask("SETRANGE", "filler", 8 << 20, "x")
        return self.send(order)

    def occurred(self):
        problem_of(self.shop.probe_store(self.shop.first), 503, "store")
        return "errorstat_OOM" in self.shop.redis.info("errorstats")


class SecondReplica(Surrounding):
    """The order reaches another sidecar, with its own service and the same Redis."""

    def expose(self, order):
        return deliver(order, self.shop.second.port)

    def occurred(self):
        return {one.replica for one in self.shop.executions} == {"first", "second"}


SURROUNDINGS = {"proxy": ProxyInFront, "sdk": RetryingSdk, "spelling": OtherSpelling,
                "leaving": LeavingClient, "full_store": FullStore, "replica": SecondReplica}

# ---- cells -------------------------------------------------------------------------------------------------

# `wanted` and `executed` are counts, and `statuses` is the set that the clients saw.
Fate = collections.namedtuple("Fate", "wanted executed statuses")


def fates_in(shop):
    """Returns the outcome (Fate) for each user and item. Fails if an order or a response was
    misdelivered."""
    orders, statuses = collections.defaultdict(set), collections.defaultdict(set)
    for order, future in shop.sent:
        name = order.end_user, order.item
        orders[name].add(order)
        reply = future.result()
        if reply:
            statuses[name].add(reply.status)
            assert reply.status != 200 or tuple(json.loads(reply.body)) == name, "a misdelivered response"
    executed = collections.Counter((one.end_user, one.item) for one in shop.executions)
    assert set(executed) <= set(orders), "an order was executed for another person"
    return {name: Fate(len(orders[name]), executed[name], statuses[name]) for name in orders}


def play(row, column, control_plane, *, with_feature):
    def prove(condition):
        if with_feature:
            wait_until(condition, what="the feature's effect")
        else:
            assert not condition(), "the proof holds without the feature"

    scenario, of_feature = FEATURES[row]
    surrounding = SURROUNDINGS[column]()
    settings = {table: dict(of_feature.get(table, {})) if with_feature else {}
                for table in ("listener", "route", "cluster")}
    for key in surrounding.route.keys() - of_feature.get("route", {}).keys():
        settings["route"][key] = surrounding.route[key]
    with ReplicatedShop(settings, surrounding, control_plane) as shop:
        shop.open()
        scenario(shop, prove)
        wait_until(surrounding.occurred, what="the surrounding's trace")
        return fates_in(shop)


def difference(plain, featured):
    """Classifies the difference between two unequal outcomes."""
    if featured.executed > plain.executed:
        return "DOUBLED"
    if featured.executed == 0 and featured.statuses <= {429, 503}:
        return "refused" if featured.statuses else "dropped"
    if featured.executed < featured.wanted:
        return "LOST"
    if featured.statuses != plain.statuses:
        return "masked" if featured.statuses == {429} else "FAILED"
    return "merged" if featured.executed == featured.wanted else "PARTLY MERGED"


def cell(row, column):
    header, *lines = ([text.strip() for text in line.split("|")] for line in TABLE.strip().splitlines())
    return {line[0]: line for line in lines}[row][header.index(column)]


@pytest.fixture(scope="module")
def control_plane():
    with OutriderCluster(size=1) as one:
        yield one


@pytest.mark.parametrize("column", SURROUNDINGS)
@pytest.mark.parametrize("row", FEATURES)
def test_a_feature_changes_only_what_the_table_says(row, column, control_plane):
    plain = play(row, column, control_plane, with_feature=False)
    assert all(fate.executed >= fate.wanted for (_, item), fate in plain.items() if item != BAD_ITEM), plain
    featured = play(row, column, control_plane, with_feature=True)
    changed = {name: (plain[name], featured[name]) for name in plain if plain[name] != featured[name]}
    counts = collections.Counter(difference(*fates) for fates in changed.values())
    found = ", ".join(f"{count} {word}" for word, count in sorted(counts.items())) or "same"
    assert found == cell(row, column), str(changed)
