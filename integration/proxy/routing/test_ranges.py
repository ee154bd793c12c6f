"""Tests [route.ranges]: choosing the cluster by a request's shard key, splitting a range under load, and what
requests for two clusters never share."""
import json
import threading

import pytest

from harness.leadership.ledger_group import Group
from harness.monitoring.exposition import scrape
from harness.sidecar import Sidecar, apps, ask, cluster, request_bytes, route, wait_until
from harness.traffic.resilience import Gate
from harness.wire import RawClient

STORE = '\n[store.keys]\nkind = "memory"\n'


def ranges(starts, key="header:X-Account", **keys):
    return route(ranges={"key": key, "from": starts}, **keys)


def account(name):
    return [("X-Account", name)]


@pytest.fixture
def two(request):
    """Yields a sidecar, the clusters of two services, and those services. The parameter is the sidecar's
    number of workers."""
    with apps("a", "m") as (low, high):
        clusters = cluster("accounts-a", low.port) + cluster("accounts-m", high.port) + STORE
        with Sidecar(ranges({"": "accounts-a", "m": "accounts-m"}) + clusters,
                     workers=getattr(request, "param", 1)) as sidecar:
            yield sidecar, clusters, low, high


def test_each_key_goes_to_its_cluster(two):
    sidecar, _, _, _ = two
    keys = {"a": b"a", "lz": b"a", "Z": b"a", "m": b"m", "m1": b"m", "z": b"m"}
    assert {key: sidecar.get(fields=account(key)).one("x-app") for key in keys} == keys
    refused = sidecar.get()
    assert refused.status == 400 and refused.one("content-type") == b"application/problem+json"
    assert (json.loads(refused.body)["detail"]
            == "The request is missing the header X-Account, which this route requires.")
    shown = sidecar.json("/routes")["routes"][0]
    assert shown["ranges"] == {"key": "header:X-Account",
                               "from": [{"from": "", "cluster": "accounts-a", "requests": 3},
                                        {"from": "m", "cluster": "accounts-m", "requests": 3}]}
    assert shown["requests"] == 7
    assert scrape(sidecar).value("outrider_range_requests_total",
                                 **{"listener": "inbound", "route": "all", "from": "m"}) == 3


@pytest.mark.parametrize("key, low, high", [
    ("query:account",
     ["/?account=l+1", "/?x=z&account=l%201"], ["/?account=m", "/?account=%6D", "/?account=%6d&other=a"]),
    ("path:2", ["/accounts/l", "/accounts/%6C/z"],
     ["/accounts/m", "/accounts/%6D", "//accounts/x/../%6d?a"])])
def test_two_spellings_of_a_shard_key_are_equivalent(two, key, low, high):
    sidecar, clusters, _, _ = two
    assert sidecar.reload(ranges({"": "accounts-a", "m": "accounts-m"}, key=key) + clusters)[0] == 200
    assert {sidecar.get(target).one("x-app") for target in low} == {b"a"}
    assert {sidecar.get(target).one("x-app") for target in high} == {b"m"}


def test_ambiguous_shard_key_is_refused(two):
    sidecar, clusters, _, _ = two
    for second in ("x-account", "X_Account"):
        assert sidecar.get(fields=[*account("a"), (second, "m")]).status == 400
    assert sidecar.reload(ranges({"": "accounts-a", "m": "accounts-m"}, key="query:account")
                          + clusters)[0] == 200
    assert [sidecar.get(f"/?account=a&{second}=m").status
            for second in ("account", "%61ccount", "other")] == [400, 400, 200]


def more_responses(responses):
    enough = len(responses) + 100
    wait_until(lambda: len(responses) > enough)


@pytest.mark.parametrize("two", [2], indirect=True)
def test_a_range_is_split_under_load(two):
    """During a reload, a request may follow the old ranges or the new ones. At any other time, it must follow
    the ranges in effect."""
    sidecar, clusters, _, _ = two
    whole, split = {"": "accounts-a"}, {"": "accounts-a", "m": "accounts-m", "x": "accounts-a"}
    assert sidecar.reload(ranges(whole) + clusters)[0] == 200
    homes = {"a": (b"a", b"a"), "m": (b"a", b"m"), "w": (b"a", b"m"), "x": (b"a", b"a")}
    phase = 0  # 0: whole, 1: reload, 2: split, 3: reload, 4: whole, and so on
    responses, wrong, stopping = [], [], threading.Event()

    def client():
        with RawClient(sidecar.port) as connection:
            while not stopping.is_set():
                for key, home in homes.items():
                    began = phase
                    response = ask(connection, fields=account(key), method="POST", body=b"1")
                    right = home if began % 2 or phase != began else home[began % 4 // 2:][:1]
                    responses.append(response)
                    if response.status != 200 or response.one("x-app") not in right:
                        wrong.append((key, began, phase, response))

    threads = [threading.Thread(target=client) for _ in range(6)]
    for thread in threads:
        thread.start()
    try:
        for starts in [split, whole] * 10:
            phase += 1
            assert sidecar.reload(ranges(starts) + clusters)[0] == 200
            more_responses(responses)  # each worker applies the new ranges a moment later
            phase += 1
            more_responses(responses)
    finally:
        stopping.set()
        for thread in threads:
            thread.join()
    assert not wrong, wrong[:3]


def test_a_request_in_flight_is_retried_in_the_cluster_with_which_it_began(two):
    sidecar, clusters, low, high = two
    gate = Gate(lambda exchange: exchange.connection.reset())
    assert sidecar.reload(ranges({"": "accounts-a"}) + clusters)[0] == 200
    usual, low.script = low.script, gate
    with RawClient(sidecar.port) as client:
        client.send(request_bytes(fields=account("m")))
        wait_until(lambda: gate.waiting == 1)
        assert sidecar.reload(ranges({"": "accounts-a", "m": "accounts-m"}) + clusters)[0] == 200
        low.script = usual
        gate.open()
        assert client.response().one("x-app") == b"a"
    assert sidecar.get(fields=account("m")).one("x-app") == b"m"


def test_an_idempotency_key_of_another_account_is_another_request(two):
    sidecar, clusters, low, high = two
    keyed = {"idempotency": {"store": "keys"}}
    assert sidecar.reload(ranges({"": "accounts-a"}, **keyed) + clusters)[0] == 200

    def pay(name):
        return sidecar.get("/pay", method="POST", body=b"1",
                           fields=[*account(name), ("Idempotency-Key", "k1")])

    assert pay("m").one("x-app") == b"a"
    assert sidecar.reload(ranges({"": "accounts-a", "m": "accounts-m"}, **keyed) + clusters)[0] == 200
    again = pay("m")
    assert (again.one("x-app"), again.one("idempotent-replayed")) == (b"a", b"true"), "a split forgets no key"
    other = pay("a")
    assert (other.status, other.one("idempotent-replayed")) == (200, None)
    assert (len(low.requests), len(high.requests)) == (2, 0)


def test_requests_for_two_clusters_share_no_call(two):
    batch = {"format": "json-array", "path": "/bulk"}
    sidecar, clusters, low, high = two
    low.script, high.script = gates = [Gate(app.script) for app in (low, high)]
    routes = ranges({"": "accounts-a", "m": "accounts-m"}, match={"path": "/"}, batch=batch)
    assert sidecar.reload(routes + clusters)[0] == 200
    clients = [RawClient(sidecar.port) for _ in range(6)]
    for client, name in zip(clients, "amamam"):
        client.send(request_bytes(fields=[*account(name), ("Content-Type", "application/json")],
                                  method="POST", body=b"{}"))
    wait_until(lambda: sidecar.json("/server_info")["in_flight"] == len(clients))
    for gate in gates:
        gate.open()
    for client in clients:
        with client:
            assert client.response().status == 200
    for app, name in ((low, b"a"), (high, b"m")):
        assert {head.one("x-account") for head in app.heads} == {name}
        assert len(app.heads) < 3, "those for one cluster share a call"
    assert [one["requests"] for one in sidecar.json("/routes")["routes"][0]["ranges"]["from"]] == [3, 3]


def test_a_range_may_have_a_leader_of_its_own(two):
    """The range's cluster consists of the sidecars of a group, each of which forwards to the leader."""
    sidecar, clusters, _, _ = two
    with Group() as group:
        leader = group.leader()
        body = (ranges({"": "accounts-a", "m": "ledger"}) + clusters
                + cluster("ledger", *(member.port for member in group.sidecars), balance="round-robin"))
        assert sidecar.reload(body)[0] == 200
        for number in range(6):
            assert sidecar.get("/append", method="POST", body=b"%d" % number,
                               fields=account("m")).status == 200
        assert [written for _, written in leader.ledger.writes] == [b"%d" % number for number in range(6)]
        assert sidecar.get(fields=account("a")).one("x-app") == b"a"
