"""Upgrades from 1.0.0-rc.2 under load, by the steps of docs/upgrades.md and the changelog.

OUTRIDER_PREVIOUS_BIN names the program of that release. `.ci/release upgrade` builds that program.
A `memory` store has no test here, because any restart empties it.
"""
import collections
import concurrent.futures
import contextlib
import itertools
import os
import pathlib
import re
import signal
import subprocess
import threading
import types
import uuid

import pytest
import yaml

from harness import not_applicable, toml_table
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.control.coordination import OutriderCluster, b64
from harness.control.gossip_group import Member, agree, running
from harness.control.control_plane import CONTROL_SECRET, ControlPlane
from harness.control.rolling import RollingRestarts
from harness.control.service import Service, says
from harness.control.tls_node import TlsNode
from harness.idempotency.keyed import (SHARED, StoreKind, assert_replay, keyed_body, listed, post, post_as,
                                       problem_of, store_page)
from harness.idempotency.redis_servers import Cluster, with_sentinels
from harness.kubernetes import ApiServer, rule
from harness.leadership.backends import ETCD_NODE, MEMBERS, OUTRIDER_NODE
from harness.leadership.ledger_group import DEFAULT_CHECK, Group, Writers, ctl, settle
from harness.leadership.notes import notes
from harness.leadership.wrapped import ColdGroup
from harness.sidecar import Sidecar, app, cluster, route, run, wait_until
from harness.traffic.resilience import closes
from harness.upstream import ScriptedUpstream
from harness.wire import Truncated

PREVIOUS = os.environ.get("OUTRIDER_PREVIOUS_BIN")
CLIENTS = 8
DEPLOYMENT = pathlib.Path(__file__).parents[1] / "kubernetes/deployment.yaml"
pytestmark = [pytest.mark.nightly, pytest.mark.realtime,
              pytest.mark.skipif(not PREVIOUS, reason=not_applicable("OUTRIDER_PREVIOUS_BIN is not set"))]


def test_the_previous_program_is_not_a_build_of_this_tree():
    """Builds after a release report its version too, so only a missing command tells them apart."""
    assert run("version", executable=PREVIOUS).stdout == "1.0.0-rc.2\n"
    assert "trial" not in run("keys", "--help", executable=PREVIOUS).stdout


class Shop:
    """A service that lists the payments that it executes. It crashes on the body `crash`."""

    def __init__(self, store):
        self.store, self.executed = store, []

    def __call__(self, exchange):
        body = exchange.read_body()
        self.executed.append(body)
        if body == b"crash":
            closes(exchange)
            return
        if claim := exchange.request.one("outrider-claim"):
            self.store.postgres.sql("SELECT pg_current_xact_id(); SELECT outrider.mark(%s, 200, %s)",
                                    claim.decode(), body)
        exchange.reply(body=body)


def new_key(number):
    """Outrider has separate rules for keys with a random UUID, so every other key has none."""
    return str(uuid.uuid4()) if number % 2 else uuid.uuid4().hex[:12]


def pay(sidecar, key):
    response = post(sidecar, key, body=key.encode(), fields=[("Authorization", "Bearer a")])
    assert (response.status, response.body) == (200, key.encode())


def pay_until_it_works(sidecar, key):
    """`sidecar` returns the current one, which may be restarting."""
    def is_paid():
        with contextlib.suppress(OSError, Truncated):
            response = post(sidecar(), key, body=key.encode(), fields=[("Authorization", "Bearer a")])
            assert response.status == 503 or (response.status, response.body) == (200, key.encode())
            return response.status == 200

    wait_until(is_paid, DEADLINE, "a payment", 0.05)


class Payers(contextlib.ExitStack):
    """Clients that keep calling `pay_twice` with a new key. `paid` lists those keys."""

    def __init__(self, pay_twice):
        super().__init__()
        self.pay_twice, self.paid, self.ended = pay_twice, [], threading.Event()

    def __enter__(self):
        pool = self.enter_context(concurrent.futures.ThreadPoolExecutor(CLIENTS))
        self.clients = [pool.submit(self._pay) for _ in range(CLIENTS)]
        self.callback(lambda: [client.result() for client in self.clients])
        self.callback(self.ended.set)
        return self

    def _pay(self):
        for number in itertools.takewhile(lambda _: not self.ended.is_set(), itertools.count()):
            self.pay_twice(key := new_key(number), number // 2)
            self.paid.append(key)

    def await_payments(self):
        wanted = len(self.paid) + 200
        wait_until(lambda: len(self.paid) >= wanted or any(client.done() for client in self.clients))


def assert_all_replayed(sidecar, shop, paid, others):
    """Sends each payment once more. `others` are the further bodies that the service has executed."""
    with concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(pay, itertools.repeat(sidecar), paid))
    print(f"{len(paid)} payments, each sent three times")
    assert collections.Counter(shop.executed) == {body: 1 for body in [*map(str.encode, paid), *others]}


@contextlib.contextmanager
def shared_store(kind):
    def redis_at(url):
        # The long timeout keeps a busy machine from looking like a failing store.
        table = toml_table("[store.keys]", {"url": url, "operation_timeout": "2s"})
        return types.SimpleNamespace(postgres=None, table=lambda: table)

    if kind == "redis-cluster":
        with Cluster(3) as nodes:
            yield redis_at(f"redis://{nodes.owner.address}")
    elif kind == "redis-sentinel":
        with with_sentinels() as (url, *_):
            yield redis_at(url)
    else:
        with StoreKind(kind) as store:
            yield store


@pytest.mark.parametrize("kind, on_unknown", [
    *((kind, "reject") for kind in (*SHARED, "redis-cluster", "redis-sentinel")),
    ("postgres", "exactly-once")])
def test_upgrade_duplicates_no_payment(kind, on_unknown):
    """An old sidecar refuses a new one's keys, so the clients retry as long as they get 503."""
    def start(program):
        sidecar = Sidecar(keyed_body(service.port, {"on_unknown": on_unknown}) + store.table(),
                          drain={"delay": "3s"})
        sidecar.program = program
        stack.callback(sidecar.kill)
        return sidecar.start()

    def pay_through_both(key, turn):
        for number in turn, turn + 1:
            pay_until_it_works(lambda: replicas[number % 2], key)

    with shared_store(kind) as store, app(script=(shop := Shop(store))) as service, \
            contextlib.ExitStack() as stack:
        if store.postgres:
            store.postgres.sql("DROP SCHEMA outrider CASCADE")
            store.postgres.sql(subprocess.check_output([PREVIOUS, "schema", "postgres"], text=True))
            store.postgres.sql("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA outrider TO sidecar")
        replicas = [start(PREVIOUS), start(PREVIOUS)]
        identity = wait_until(lambda: store_page(replicas[0]).get("identity"))
        # On an exactly-once route, a crash leaves no unknown outcome.
        crashed = [] if on_unknown == "exactly-once" else ["crash"]
        for key in crashed:
            assert post_as(replicas[0], key, body=b"crash").status == 502

        with Payers(pay_through_both) as payers:
            payers.await_payments()
            if store.postgres:
                for old in replicas:
                    old.stop()
                store.postgres.sql(subprocess.check_output([PROGRAM, "schema", "postgres"], text=True))
            for number, old in enumerate(replicas):
                replicas[number] = start(PROGRAM)
                if not store.postgres:
                    old.stop()
            payers.await_payments()

        for key in crashed:
            problem_of(post_as(replicas[0], key, body=b"crash"), 409, "unknown")
        assert_all_replayed(replicas[0], shop, payers.paid, map(str.encode, crashed))
        assert [entry["key"] for entry in listed(replicas[0], "--state", "unknown")] == crashed
        assert store_page(replicas[0])["identity"] == identity


@pytest.mark.parametrize("kind", ["redis", "redis-cluster", "redis-sentinel"])
def test_sidecars_of_both_releases_never_execute_each_others_keys(kind):
    """In the middle of a rolling upgrade, each request reaches both releases, in either order or at once.
    One of the two may have a refreshed token."""
    def send(sidecar, key, user):
        response = post_as(sidecar, key, user, body=key.encode())
        assert response.status in (409, 503) or (response.status, response.body) == (200, key.encode())
        return response.status

    def pay_through_both(key, turn):
        order = [old, new] if turn % 2 else [new, old]
        users = ["ann", "ann" if turn // 2 % 2 else "refreshed"]
        results = list((racers.map if turn // 4 % 2 else map)(send, order, [key] * 2, users))
        assert 200 in results, results
        statuses.update(results)
        payer_of[key] = users[results.index(200)]

    statuses, payer_of = collections.Counter(), {}
    with shared_store(kind) as store, app(script=(shop := Shop(store))) as service, \
            contextlib.ExitStack() as stack, concurrent.futures.ThreadPoolExecutor(2 * CLIENTS) as racers:
        old, new = (Sidecar(keyed_body(service.port) + store.table()) for _ in range(2))
        old.program = PREVIOUS
        for sidecar in old, new:
            stack.callback(sidecar.kill)
            sidecar.start()
            wait_until(lambda: store_page(sidecar).get("identity"), what="the store")
        with Payers(pay_through_both) as payers:
            for _ in range(3):
                payers.await_payments()
        print(dict(statuses))
        assert {send(new, key, user) for key, user in payer_of.items()} == {200}
        assert collections.Counter(shop.executed) == {key.encode(): 1 for key in payers.paid}


def test_clients_that_retry_are_charged_once_while_a_sidecar_with_a_log_is_upgraded():
    def pay_twice(key, _):
        for _ in range(2):
            pay_until_it_works(lambda: sidecar, key)

    # A small store also has packs, the files that hold its older keys.
    with StoreKind("log", max_memory="1MiB") as store, app(script=(shop := Shop(store))) as service, \
            contextlib.ExitStack() as stack:
        sidecar = Sidecar(keyed_body(service.port) + store.table())
        stack.callback(sidecar.kill)
        sidecar.program = PREVIOUS
        assert post_as(sidecar.start(), "crash", body=b"crash").status == 502
        with Payers(pay_twice) as payers:
            wait_until(lambda: list(store.directory.glob("*.keys")), what="a pack")
            sidecar.signal(signal.SIGTERM)
            assert sidecar.wait() == 0
            sidecar.program = PROGRAM
            sidecar.start()
            payers.await_payments()

        problem_of(post_as(sidecar, "crash", body=b"crash"), 409, "unknown")
        assert_all_replayed(sidecar, shop, payers.paid, [b"crash"])


def test_the_keys_of_a_log_at_a_relative_path_are_replayed():
    responses = {}
    with StoreKind("log", path="./keys") as store, app() as shop, contextlib.ExitStack() as stack:
        sidecar = Sidecar(keyed_body(shop.port) + store.table())
        stack.callback(sidecar.kill)
        for turn, program in enumerate([PREVIOUS, PROGRAM, PROGRAM]):
            sidecar.program = program
            sidecar.start()
            for key, first in responses.items():
                assert_replay(post(sidecar, key), first)
            for key in (f"{turn}-{number}" for number in range(50)):
                responses[key] = post(sidecar, key)
            sidecar.kill()
        assert {response.status for response in responses.values()} == {200}


def restart_with(sidecar, program):
    sidecar.end()
    sidecar.program = program
    sidecar.start()


def test_a_mixed_fleet_takes_each_signed_rollout_through_its_canary_phase():
    def roll_out(word):
        service.registered()
        with service.traffic() as statuses:
            service.apply(says(word), "--canary", 1, "--canary-duration", "5s").ends(0)
            service.all_say(word)
        assert set(statuses) == {200}

    with Service(OutriderCluster(1)) as service:
        service.sidecars = [service.new(f"ledger-{number}") for number in range(3)]
        for sidecar in service.sidecars:
            sidecar.program = PREVIOUS
            sidecar.start()
        for sidecar in service.sidecars:
            roll_out(sidecar.member)
            restart_with(sidecar, PROGRAM)
            service.all_say(sidecar.member)

        service.ctl_program = PREVIOUS
        roll_out("signed by the previous release")


def test_an_unsigned_version_is_signed_before_the_upgrade_and_reaches_a_new_sidecar():
    with Service(OutriderCluster(1)) as service:
        key, service.ctl_program = service.key, PREVIOUS
        service.sidecars = [service.new(f"ledger-{number}") for number in range(2)]
        for sidecar in service.sidecars:
            sidecar.program, sidecar.rollout_keys = PREVIOUS, ""
            sidecar.start()
        service.registered()
        service.key = None
        service.apply(says("rolled out"), "--now").ends(0)

        service.key = key
        service.apply(says("rolled out"), "--now", *key.option).ends(0)
        for sidecar in service.sidecars:
            with service.traffic([one for one in service.sidecars if one is not sidecar]) as statuses:
                sidecar.control += f'rollout_keys = ["{key.public}"]\n'
                restart_with(sidecar, PROGRAM)
                service.registered()
                wait_until(lambda: statuses, what="a request")
            assert set(statuses) == {200} and service.words() == {"rolled out": 2}
        service.sidecars.append(service.new("added").start())
        service.registered()
        assert service.words() == {"rolled out": 3}


def test_a_new_setting_is_refused_while_the_previous_release_is_registered():
    with app() as shop, Service(OutriderCluster(1)) as service:
        old, new = service.sidecars = [service.new("old"), service.new("new")]
        old.program = PREVIOUS
        for sidecar in old, new:
            sidecar.routes += toml_table("[store.keys]", {"kind": "memory"})
            sidecar.start()
        service.registered()
        text = (route("app", match={"path": "/app"}, cluster="app",
                      idempotency={"store": "keys", "enforce": False})
                + says("changed") + cluster("app", shop.port))
        service.apply(text, "--now").ends(1, "old", "enforce")
        assert service.words() == {"own": 2}

        # If the operator overrides that refusal, the old sidecar stops serving after its next restart.
        service.apply(text, "--now", "--without", "old").ends(0)
        assert new.word() == "changed"
        restart_with(old, PREVIOUS)
        wait_until(lambda: old.view()["why"], what="the rejection of the current version")
        assert old.fetch("/", old.port)[0] == 503


@pytest.mark.parametrize("mode", ["off", "mutual"])
@pytest.mark.parametrize("secret", [{}, {"secret": CONTROL_SECRET}], ids=["no secret", "secret"])
def test_nodes_stay_connected_and_keep_their_data_through_a_rolling_upgrade_and_a_rollback(mode, secret):
    def contents(node):
        return node.call("/kv/range", {"key": b64("a"), "range_end": b64("z")})["kvs"]

    control_plane = ControlPlane(3, TlsNode, tls=mode, snapshot_entries=100, **secret)
    for node in control_plane.nodes:
        node.program = PREVIOUS
    try:
        leader = control_plane.start().leader()
        leader.put("leased", "1", lease=leader.call("/lease/grant", {"TTL": 600})["ID"])
        for number in range(150):
            leader.put(f"key-{number % 120}", str(number))
        wait_until(lambda: list(leader.data.rglob("*.snap")), what="a snapshot")
        stored = contents(leader)
        assert len(stored) == 121

        for program, node in itertools.product([PROGRAM, PREVIOUS], control_plane.nodes):
            node.stop_keeping_data()
            node.program = program
            node.start()
            wait_until(lambda: all(one.metric("outrider_control_peers_connected") == 2
                                   for one in control_plane.nodes), DEADLINE, "all connections")
            assert all(contents(one) == stored for one in control_plane.nodes)
            node.put("last", node.node_name)
            assert all(one.range("last") == {"last": node.node_name} for one in control_plane.nodes)
            stored = contents(node)
    finally:
        control_plane.stop()


def test_no_write_fails_if_the_control_plane_is_upgraded_first_and_downgraded_last():
    with RollingRestarts(ControlPlane(secret=CONTROL_SECRET), {"secret": CONTROL_SECRET}, PREVIOUS) as system:
        system.restart_nodes()
        system.restart_sidecars()
        system.switch_ctl(CONTROL_SECRET)

        system.restart_sidecars(PREVIOUS)
        system.restart_nodes(PREVIOUS)


@pytest.fixture(params=["members", "outrider", pytest.param("etcd", marks=pytest.mark.needs("etcd")),
                        pytest.param("kubernetes", marks=pytest.mark.needs("kube-apiserver"))])
def backend(request):
    """Yields the arguments that make a Group or a ColdGroup use each election backend."""
    if request.param == "kubernetes":
        with ApiServer() as server:
            namespace = server.namespace()
            for name in "ledger", "app":
                # The first leader would otherwise wait for a whole lease.
                server.put(namespace.path("leases", name), {
                    "metadata": {"name": name}, "spec": {"holderIdentity": "x", "leaseDurationSeconds": 1}})
            role = [rule("leases", "get,watch,create,update", name) for name in ("ledger", "app")]
            yield {"kubernetes": namespace.service_account("ledger", role)}
    else:
        (kind,) = (one for one in (MEMBERS, OUTRIDER_NODE, ETCD_NODE) if one.name == request.param)
        with kind.running() as control_plane:
            yield {"control_plane": control_plane}


@pytest.fixture
def group(backend):
    """Yields a group whose members run the previous release."""
    group = Group(lease=None, hold="20s", health=DEFAULT_CHECK, **backend)
    for sidecar in group.sidecars:
        sidecar.program = PREVIOUS
    with group:
        yield group


def replace_member(group, sidecar, program):
    sidecar.signal(signal.SIGTERM)
    assert sidecar.wait() == 0
    sidecar.program = program
    group.start(sidecar)


# The members of a Kubernetes Lease do not know each other, so a transfer cannot name its target.
@pytest.mark.parametrize("backend", ["members", "outrider"], indirect=True)
def test_each_member_of_a_mixed_group_can_lead(group):
    for sidecar in group.sidecars:
        replace_member(group, sidecar, PROGRAM)
        for target in group.sidecars:
            assert ctl(settle(group)[0], "transfer", "ledger", "--to", target.member).returncode == 0
            assert [post(one).status for one in group.sidecars] == [200] * 3


def agreed_leader(group):
    def agreed():
        leader = group.leader()
        known = {one.json("/leader")["groups"][0].get("leader") for one in group.sidecars}
        return known == {leader.member} and leader

    return wait_until(agreed, DEADLINE, "a leader that all members know")


def test_no_write_fails_or_runs_twice_while_a_group_is_upgraded_and_rolled_back(group):
    def await_writes():
        wanted = len(writers.responses) + 20
        wait_until(lambda: len(writers.responses) >= wanted)

    last_token = 0
    for program in [PROGRAM] * 3 + [PREVIOUS] * 3:
        # Replace the leader whenever it is due, because that is the hardest case.
        sidecar = next(one for one in (agreed_leader(group), *group.sidecars) if one.program != program)
        others = types.SimpleNamespace(sidecars=[one for one in group.sidecars if one is not sidecar])
        with Writers(others, pause=0.01) as writers:
            await_writes()
            replace_member(group, sidecar, program)
            await_writes()
            assert ctl(agreed_leader(group), "transfer", "ledger").returncode == 0
            await_writes()
        assert not writers.refused()
        group.assert_writes_once_in_order(writers.acknowledged())
        assert last_token <= group.written[0][0] < group.written[-1][0]
        last_token = group.written[-1][0]
        # The next writers use the same bodies.
        group.written.clear()


def test_a_singleton_runs_once_and_keeps_its_data_through_an_upgrade_and_a_rollback(backend):
    def write(member):
        written.append(b"%d" % len(written))
        response = member.get("/", method="POST", body=written[-1])
        assert (response.status, response.body.split()) == (200, written)

    def write_until(ended, member):
        while not ended.is_set():
            write(member)

    def replace(member, program):
        member.wrapper.terminate()
        member.terminate()
        member.program = member.wrapper.outrider = program
        member.start()
        member.wrapper.start()
        wait_until(lambda: member.admin("/ready").status == 200, what="a ready member")

    written = []
    group = ColdGroup(notes, lease="5s", **backend)
    for member in group.members:
        member.program = member.wrapper.outrider = PREVIOUS
    with group, concurrent.futures.ThreadPoolExecutor() as pool:
        for program in [PROGRAM] * 3 + [PREVIOUS] * 3:
            due = next(one for one in (group.leader(), *group.members) if one.program != program)
            other = next(one for one in group.members if one is not due)
            writer = pool.submit(write_until, ended := threading.Event(), other)
            try:
                replace(due, program)
            finally:
                ended.set()
            writer.result()
            write(due)


@pytest.mark.parametrize("source", ["gossip", "registry"])
def test_callers_that_are_upgraded_first_keep_away_from_a_server_without_a_sidecar(source):
    """A caller of the previous release reaches a new sidecar, but does not check its address."""
    def member(name, service, program):
        one = Member(name, members[:1], service)
        one.program = program
        if source == "registry":
            one.body = (one.body.replace("gossip:", "registry:")
                        + toml_table("[control]", {"endpoints": [control_plane.endpoints]}))
            one.gossip = None
        members.append(start(one))
        return one

    def await_callees(*names):
        for caller in callers:
            wait_until(lambda: len(caller.endpoints()) == len(names), what="the endpoints")
            wait_until(lambda: caller.reached() == list(names), what="responses of all endpoints")

    def assert_another_server_gets_no_request(callee, caller):
        callee.child.kill()
        callee.child.wait()
        with ScriptedUpstream(port=callee.port) as server:
            for _ in callees:
                assert caller.get(host="call", method="POST", body=b"x").status == 200
            assert server.heads and {head.method for head in server.heads} == {b"OPTIONS"}

    members = []
    with OutriderCluster(1) as control_plane, running() as start:
        callers = [member("shop-0", "shop", PREVIOUS), member("shop-1", "shop", PROGRAM)]
        callees = [member(f"ledger-{number}", "ledger", program)
                   for number, program in enumerate([PREVIOUS, PREVIOUS, PROGRAM, PROGRAM])]
        if source == "gossip":
            agree(members)
        # Each release reaches both releases.
        await_callees(*(callee.member for callee in callees))
        assert not any(caller.get(host="call").all("outrider-service") for caller in callers for _ in callees)
        for callee in callees[0], callees[2]:
            assert_another_server_gets_no_request(callee, callers[1])


def test_a_caller_starts_from_the_endpoints_that_the_previous_release_saved():
    with Service(OutriderCluster(1)) as service:
        callee = service.new("ledger-0")
        caller = service.new("shop-0",
                             route(cluster="ledger") + cluster("ledger", discover="registry:ledger"), "shop")
        for sidecar in callee, caller:
            sidecar.program = PREVIOUS
            sidecar.start()
        saved = caller.state / "endpoints.ledger"
        wait_until(lambda: saved.exists() and " confirms" in saved.read_text(), what="the saved list")
        caller.end()
        caller.cut()
        caller.program = PROGRAM
        caller.start().wait_for_log("using the endpoints from node.state")
        wait_until(lambda: caller.word() == "own", what="the callee's response")


@pytest.mark.parametrize("flags", [
    "--no-keys", "--keys-secret keys", "--keys-secret keys --exactly-once /pay", "--no-keys --leader",
    "--no-keys --exec", "--no-keys --control outrider"])
def test_a_manifest_from_the_previous_release_can_be_injected_again(flags):
    def inject(program, image, manifest, *more):
        done = run("inject", "-f", "-", "--image", image, *flags.split(), *more, input=manifest,
                   executable=program)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def objects(manifest):
        """A new variable is appended. The order matters only to a variable that refers to another one."""
        found = list(yaml.safe_load_all(manifest))
        pod = found[0]["spec"]["template"]["spec"]
        for container in pod["initContainers"]:
            variables, container["env"] = container.get("env", []), {}
            for variable in variables:
                assert set(re.findall(r"\$\((\w+)\)", variable.get("value", ""))) <= set(container["env"])
                container["env"][variable["name"]] = variable
        return found

    original = DEPLOYMENT.read_text()
    upgraded = inject(PROGRAM, "outrider:new", inject(PREVIOUS, "outrider:old", original))
    # As the changelog says, only an original manifest needs --rollouts.
    fresh = inject(PROGRAM, "outrider:new", original, *["--rollouts"] * ("--control" in flags))
    assert objects(upgraded) == objects(fresh)
