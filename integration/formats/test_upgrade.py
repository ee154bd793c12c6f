"""Upgrades replicas, a fleet, a group and a control plane, one process after the other.

OUTRIDER_PREVIOUS_BIN names the program of the previous release. `.ci/release upgrade` builds that program.
"""
import collections
import concurrent.futures
import contextlib
import itertools
import os
import pathlib
import signal
import subprocess
import threading

import pytest
import yaml

from harness import not_applicable
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.control.coordination import OutriderCluster
from harness.control.gossip_group import KEY, Member, agree, running
from harness.control.quorum import QUORUM_SECRET, Quorum
from harness.control.rolling import RollingRestarts
from harness.control.service import Service, says
from harness.idempotency.keyed import SHARED, StoreKind, assert_replay, keyed_body, listed, post, store_page
from harness.leadership.backends import MEMBERS, OUTRIDER_NODE
from harness.leadership.ledger_group import Group, ctl, settle
from harness.sidecar import Sidecar, app, run, wait_until

PREVIOUS = os.environ.get("OUTRIDER_PREVIOUS_BIN")
CLIENTS = 8
DEPLOYMENT = pathlib.Path(__file__).parents[1] / "kubernetes/deployment.yaml"
pytestmark = [pytest.mark.nightly, pytest.mark.realtime,
              pytest.mark.skipif(not PREVIOUS, reason=not_applicable("OUTRIDER_PREVIOUS_BIN is not set"))]


@pytest.mark.parametrize("kind, on_unknown", [*((kind, "reject") for kind in SHARED), ("postgres", "fence")])
def test_upgrade_neither_fails_nor_duplicates_payments(kind, on_unknown):
    booked, paid, ended = [], [], threading.Event()

    def book(exchange):
        exchange.read_body()
        booked.append(exchange.request.body)
        if claim := exchange.request.one("outrider-claim"):
            store.postgres.sql("SELECT pg_current_xact_id(); SELECT outrider.mark(%s, 200, %s)",
                               claim.decode(), exchange.request.body)
        exchange.reply(body=exchange.request.body)

    def start(program):
        sidecar = Sidecar(keyed_body(shop.port, {"on_unknown": on_unknown}) + store.table(),
                          drain={"delay": "3s"})
        sidecar.program = program
        stack.callback(sidecar.kill)
        return sidecar.start()

    def pay(key, replica):
        response = post(replicas[replica % 2], key, body=key.encode(), fields=[("Authorization", "Bearer a")])
        assert (response.status, response.body) == (200, key.encode())

    def pay_twice_each(client):
        for number in itertools.takewhile(lambda _: not ended.is_set(), itertools.count()):
            for replica in number, number + 1:
                pay(f"{client}-{number}", replica)
            paid.append(f"{client}-{number}")

    def await_payments():
        wanted = len(paid) + 500
        wait_until(lambda: len(paid) >= wanted or any(client.done() for client in clients))

    def replace_with(program):
        for number, old in enumerate(replicas):
            replicas[number] = start(program)
            old.stop()
            await_payments()

    with StoreKind(kind) as store, app(script=book) as shop, contextlib.ExitStack() as stack:
        if store.postgres:
            store.postgres.sql("DROP SCHEMA outrider CASCADE")
            store.postgres.sql(subprocess.check_output([PREVIOUS, "schema", "postgres"], text=True))
            store.postgres.sql("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA outrider TO sidecar")
        replicas = [start(PREVIOUS), start(PREVIOUS)]
        pool = stack.enter_context(concurrent.futures.ThreadPoolExecutor(CLIENTS))
        stack.callback(ended.set)
        clients = [pool.submit(pay_twice_each, number) for number in range(CLIENTS)]
        await_payments()
        # The operator upgrades Outrider before the schema, rolls it back, and upgrades it again after the
        # schema.
        replace_with(PROGRAM)
        if store.postgres:
            store.postgres.sql(subprocess.check_output([PROGRAM, "schema", "postgres"], text=True))
        replace_with(PREVIOUS)
        replace_with(PROGRAM)
        ended.set()
        for client in clients:
            client.result()

        list(pool.map(pay, paid, itertools.count()))
        print(f"{kind}: {len(paid)} payments, each sent three times")
        assert collections.Counter(booked) == {key.encode(): 1 for key in paid}
        assert not listed(replicas[0], "--state", "unknown") and store_page(replicas[0])["identity"]


def test_both_releases_replay_the_keys_of_a_log_at_a_relative_path():
    responses = {}
    with StoreKind("log", path="./keys") as store, app() as shop, contextlib.ExitStack() as stack:
        sidecar = Sidecar(keyed_body(shop.port) + store.table())
        stack.callback(sidecar.kill)
        for turn, program in enumerate([PREVIOUS, PROGRAM] * 2):
            sidecar.program = program
            sidecar.start()
            for key, first in responses.items():
                assert_replay(post(sidecar, key), first)
            for key in (f"{turn}-{number}" for number in range(50)):
                responses[key] = post(sidecar, key)
            sidecar.kill()
        assert {response.status for response in responses.values()} == {200}


def test_a_mixed_fleet_takes_each_rollout():
    with Service(OutriderCluster(1)) as service:
        service.sidecars = [service.new(f"ledger-{number}") for number in range(3)]
        for sidecar in service.sidecars:
            sidecar.program = PREVIOUS
            sidecar.start()
        for sidecar in service.sidecars:
            service.registered()
            with service.traffic() as statuses:
                service.apply(says(sidecar.member), "--canary", 1, "--watch", "5s").ends(0)
                service.all_say(sidecar.member)
            assert set(statuses) == {200}
            sidecar.end()
            sidecar.program = PROGRAM
            sidecar.start()
            service.all_say(sidecar.member)


def test_gossip_works_across_releases_with_a_trailing_newline_in_the_key():
    with running() as start:
        old = Member("old", keys=[KEY + "\n"])
        old.program = PREVIOUS
        agree([start(old), start(Member("new", [old], keys=[KEY + "\n"]))])


def test_control_plane_with_a_secret_stays_connected_during_an_upgrade():
    quorum = Quorum(secret=QUORUM_SECRET)
    for node in quorum.nodes:
        node.program = PREVIOUS
    try:
        for node in quorum.start().nodes:
            node.stop_keeping_data()
            node.program = PROGRAM
            node.start()
            wait_until(lambda: all(one.metric("outrider_control_peers_connected") == 2
                                   for one in quorum.nodes), DEADLINE, "all connections")
            node.put("last", node.node_name)
            assert all(one.range("last") == {"last": node.node_name} for one in quorum.nodes)
    finally:
        quorum.stop()


def test_no_write_fails_if_the_control_plane_is_upgraded_first_and_downgraded_last():
    with RollingRestarts(Quorum(secret=QUORUM_SECRET), {"secret": QUORUM_SECRET}, PREVIOUS) as system:
        system.restart_nodes()
        system.restart_sidecars()
        system.switch_ctl(QUORUM_SECRET)

        system.restart_sidecars(tls="off")
        system.switch_ctl(QUORUM_SECRET, "--tls", "off")
        system.restart_nodes(PREVIOUS)


@pytest.mark.parametrize("backend", [MEMBERS, OUTRIDER_NODE], ids=lambda backend: backend.name)
def test_each_member_of_a_mixed_group_can_lead(backend):
    with backend.running() as quorum:
        group = Group(lease=None, hold="20s", quorum=quorum)
        for sidecar in group.sidecars:
            sidecar.program = PREVIOUS
        with group:
            for sidecar in group.sidecars:
                sidecar.signal(signal.SIGTERM)
                assert sidecar.wait() == 0
                sidecar.program = PROGRAM
                group.start(sidecar)
                for target in group.sidecars:
                    assert ctl(settle(group)[0], "transfer", "ledger", "--to", target.member).returncode == 0
                    assert [post(one).status for one in group.sidecars] == [200] * 3


@pytest.mark.parametrize("flags", ["--no-keys", "--keys-secret keys", "--keys-secret keys --fence /pay",
                                   "--no-keys --leader", "--no-keys --exec", "--no-keys --control outrider"])
def test_a_manifest_from_the_previous_release_can_be_injected_again(flags):
    def inject(program, image, manifest):
        done = run("inject", "-f", "-", "--image", image, *flags.split(), input=manifest, executable=program)
        assert done.returncode == 0, done.stderr
        return done.stdout

    original = DEPLOYMENT.read_text()
    upgraded = inject(PROGRAM, "outrider:new", inject(PREVIOUS, "outrider:old", original))
    fresh = inject(PROGRAM, "outrider:new", original)
    assert list(yaml.safe_load_all(upgraded)) == list(yaml.safe_load_all(fresh))
