"""etcd's Lock and Election services over gRPC. Tests with the fixture `either` also run against etcd."""
import contextlib
import signal

import grpc
import pytest
from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

from harness.clock import DEADLINE
from harness.control.coordination import EtcdCluster, OutriderCluster, key, plain, under
from harness.sidecar import wait_until
from harness.tiers import CONTROL_PLANES

pytestmark = pytest.mark.realtime

Code = grpc.StatusCode
NO_LEASE = (Code.UNKNOWN, "etcdserver: requested lease not found")

# Debian has no Python stubs for these services. Each message lists its fields, from number 1 on.
FIELDS = {"Header": "", "Key": "name:bytes key:bytes rev:int64 lease:int64",
          "Value": "key:bytes create_revision:int64 mod_revision:int64 version:int64 value:bytes",
          "Lock": "name:bytes lease:int64", "LockResponse": "header:Header key:bytes", "Unlock": "key:bytes",
          "Campaign": "name:bytes lease:int64 value:bytes", "CampaignResponse": "header:Header leader:Key",
          "Proclaim": "leader:Key value:bytes", "Resign": "leader:Key",
          "Leader": "name:bytes", "LeaderResponse": "header:Header kv:Value"}


def message_types():
    file = descriptor_pb2.FileDescriptorProto(name="locks.proto", syntax="proto3")
    for name, fields in FIELDS.items():
        message = file.message_type.add(name=name)
        for number, (field, kind) in enumerate((each.split(":") for each in fields.split()), 1):
            of_type = {"type_name": kind} if kind in FIELDS else {"type": "TYPE_" + kind.upper()}
            message.field.add(name=field, number=number, label="LABEL_OPTIONAL", **of_type)
    pool = descriptor_pool.DescriptorPool()
    pool.Add(file)
    make = getattr(message_factory, "GetMessageClass", None) or message_factory.MessageFactory().GetPrototype
    return {name: make(pool.FindMessageTypeByName(name)) for name in FIELDS}


TYPES = message_types()


class Client(contextlib.AbstractContextManager):
    """A client with one connection and one lease."""

    def __init__(self, cluster, member, lease=None):
        self.channel = grpc.insecure_channel(f"127.0.0.1:{member.port}", [("grpc.enable_http_proxy", 0)])
        self.lease = lease or int(cluster.ok("/v3/lease/grant", {"TTL": 300})["ID"])

    def __exit__(self, *_):
        self.channel.close()

    def begin(self, method, **fields):
        service = "v3lockpb.Lock" if method in ("Lock", "Unlock") else "v3electionpb.Election"
        response = TYPES.get(method + "Response", TYPES["Header"])
        call = self.channel.unary_unary(f"/{service}/{method}", response_deserializer=response.FromString)
        return call.future(TYPES[method](**fields).SerializeToString(), timeout=3 * DEADLINE)

    def call(self, method, **fields):
        return self.begin(method, **fields).result()

    def lock(self, name):
        return self.begin("Lock", name=name.encode(), lease=self.lease)

    def observe(self, name, **options):
        call = self.channel.unary_stream("/v3electionpb.Election/Observe",
                                         response_deserializer=TYPES["LeaderResponse"].FromString)
        return call(TYPES["Leader"](name=name).SerializeToString(), timeout=DEADLINE, **options)


def failure(call):
    return call.code(), call.details()


def await_line(cluster, name, *clients, member=None):
    def line():
        status, response = cluster.ask("/v3/kv/range", under(name + "/", sort_target="CREATE"), member)
        return status == 200 and [plain(kv["key"]) for kv in response.get("kvs", [])]

    wait_until(lambda: line() == [f"{name}/{client.lease:x}" for client in clients], DEADLINE, "the line")


@pytest.fixture(scope="module")
def ours():
    with OutriderCluster() as cluster:
        yield cluster
        for member in cluster.members:
            member.stop()


@pytest.fixture(scope="module", params=CONTROL_PLANES)
def either(request):
    if request.param == "outrider":
        yield request.getfixturevalue("ours")
        return
    with EtcdCluster(1) as cluster:
        yield cluster


@pytest.fixture
def connect():
    with contextlib.ExitStack() as stack:
        yield lambda cluster, member=None, lease=None: stack.enter_context(
            Client(cluster, member or cluster.next_member(), lease))


def test_waiters_get_the_lock_in_their_order_and_a_canceled_one_leaves(either, connect):
    ann, bob, cat, dan = clients = [connect(either) for _ in range(4)]
    calls = []
    for client in clients:
        calls.append(client.lock("order"))
        await_line(either, "order", *clients[:len(calls)])
    assert calls[0].result().key == ann.lock("order").result().key == f"order/{ann.lease:x}".encode()
    calls[1].cancel()
    await_line(either, "order", ann, cat, dan)
    assert not calls[2].done()
    bob.call("Unlock", key=calls[0].result().key)
    assert calls[2].result().key == f"order/{cat.lease:x}".encode() and not calls[3].done()
    either.ok("/v3/lease/revoke", {"ID": cat.lease})
    assert calls[3].result().key == f"order/{dan.lease:x}".encode()


def test_election_api(either, connect):
    ann, bob = connect(either), connect(either)
    assert failure(ann.begin("Leader", name=b"boss")) == (Code.UNKNOWN, "election: no leader")
    observer = bob.observe(b"boss")
    leader = ann.call("Campaign", name=b"boss", lease=ann.lease, value=b"a").leader
    assert (leader.name, leader.key, leader.lease) == (b"boss", f"boss/{ann.lease:x}".encode(), ann.lease)
    assert next(observer).kv.create_revision == leader.rev
    second = bob.begin("Campaign", name=b"boss", lease=bob.lease, value=b"b")
    await_line(either, "boss", ann, bob)
    ann.call("Proclaim", leader=leader, value=b"c")
    assert next(observer).kv.value == bob.call("Leader", name=b"boss").kv.value == b"c"
    ann.call("Resign", leader=leader)
    assert second.result().leader.lease == bob.lease and next(observer).kv.value == b"b"
    assert failure(ann.begin("Proclaim", leader=leader)) == (Code.UNKNOWN, "election: not leader")
    assert failure(ann.begin("Resign")) == (Code.UNKNOWN, '"leader" field must be provided')
    assert failure(ann.begin("Lock", name=b"boss", lease=4711)) == NO_LEASE


def test_a_waiter_whose_lease_ends_is_refused_at_once(ours, connect):
    ann, bob = connect(ours), connect(ours)
    ann.lock("expired").result()
    waiting = bob.lock("expired")
    await_line(ours, "expired", ann, bob)
    ours.ok("/v3/lease/revoke", {"ID": bob.lease})
    assert failure(waiting) == NO_LEASE


def test_calls_that_are_canceled_at_any_time_leave_no_key(ours, connect):
    ann = connect(ours)
    ann.lock("hasty").result()
    for index in range(30):
        call = connect(ours).lock("hasty")
        with contextlib.suppress(grpc.FutureTimeoutError):
            call.result(index / 5000)
        call.cancel()
    await_line(ours, "hasty", ann)


def test_waiters_keep_their_places_when_the_leader_dies(ours, connect):
    leader = ours.leader()
    one, other = (member for index, member in enumerate(ours.members) if index != leader)
    ann, bob, cat = clients = [connect(ours, member) for member in (one, other, one)]
    calls = []
    for client in clients:
        calls.append(client.lock("change"))
        await_line(ours, "change", *clients[:len(calls)])
    held = calls[0].result().key
    dan = connect(ours, other)
    ours.members[leader].signal(signal.SIGSTOP)
    calls[1].cancel()  # the first attempt to withdraw is lost with the frozen leader
    calls.append(dan.lock("change"))  # the first attempt to write this key is lost too
    await_line(ours, "change", ann, cat, dan, member=one)
    ours.kill(leader)
    ours.restart(leader)
    assert not calls[2].done()
    bob.call("Unlock", key=held)
    bob.call("Unlock", key=calls[2].result().key)
    calls[3].result()


def test_a_node_that_stops_withdraws_its_waiters(ours, connect):
    leader = ours.leader()
    stopping, other = ours.members[leader], ours.members[leader - 1]
    ann, bob = connect(ours, other), connect(ours, stopping)
    ann.lock("stop").result()
    waiting = bob.lock("stop")
    await_line(ours, "stop", ann, bob)
    stopping.signal(signal.SIGTERM)
    assert failure(waiting) == (Code.UNAVAILABLE, "etcdserver: server stopped")
    bob.channel.close()
    assert stopping.wait() == 0
    await_line(ours, "stop", ann, member=other)
    ours.restart(leader)


def test_an_observer_that_requires_a_leader_ends_without_one(ours, connect):
    ann = connect(ours, ours.members[0])
    ann.call("Campaign", name=b"cut", lease=ann.lease)
    observer = ann.observe(b"cut", metadata=[("hasleader", "true")])
    next(observer)
    with contextlib.ExitStack() as later:
        for member in ours.members[1:]:
            member.signal(signal.SIGSTOP)
            later.callback(member.signal, signal.SIGCONT)
        with pytest.raises(grpc.RpcError):
            next(observer)
    assert failure(observer) == (Code.UNAVAILABLE, "etcdserver: no leader")
    wait_until(lambda: ours.ask("/v3/kv/put", key("k"))[0] == 200, DEADLINE)
