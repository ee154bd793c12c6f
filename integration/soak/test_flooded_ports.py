"""Floods a port from 200 connections that have no credentials. The leader must keep its lease, and probes and
control-plane writes must still succeed."""
import contextlib

import pytest

from harness import clock, free_port
from harness.control.coordination import OutriderCluster, put
from harness.leadership.ledger_group import Group, append
from harness.sidecar import request_bytes
from harness.traffic.floods import flood, idempotent_routes, multiplexed, pipelined, probe

pytestmark = [pytest.mark.nightly, pytest.mark.unsanitized]

LEASE = 5
SCRAPES = {"pipelined GET": (pipelined("/metrics"), False),
           "pipelined HEAD": (pipelined("/metrics", "HEAD"), False),
           "reconnecting": (request_bytes("/metrics"), True)}


@pytest.mark.parametrize("scrapes", SCRAPES)
def test_a_leader_with_1000_routes_keeps_its_lease_and_answers_probes(scrapes, report):
    group = Group(lease=LEASE)
    for sidecar in group.sidecars:
        sidecar.status_port = free_port()
        sidecar.admin_keys["status_listen"] = f"127.0.0.1:{sidecar.status_port}"
        sidecar.body = idempotent_routes(1000) + sidecar.body
    with group:
        leader, waits = group.leader(), []
        assert append(leader, b"before").status == 200
        with flood(leader.status_port, *SCRAPES[scrapes]):
            end = clock.now() + 2 * LEASE
            while clock.now() < end:
                wait, succeeded = probe(leader, leader.status_port, "/live")
                assert succeeded, "a probe failed"
                waits.append(wait)
                assert append(leader, b"%d" % len(waits)).status == 200
                clock.sleep(0.1)
        assert len({token for token, _ in group.written}) == 1, "the lease ended"
    report.append(f"{scrapes} scrapes of 1,000 routes: the slowest of {len(waits)} probes waited for "
                  f"{max(waits):.0f} ms of CPU")


@pytest.mark.parametrize("requests", [pipelined, multiplexed])
def test_control_plane_writes_succeed_without_an_election(requests):
    payload = requests("/v3/kv/put", "POST")
    with OutriderCluster(3, secret="s" * 44) as cluster, contextlib.ExitStack() as floods:
        terms = {cluster.ok("/v3/kv/put", put("key", "before"))["header"]["raft_term"]}
        for port in cluster.ports:
            floods.enter_context(flood(port, payload))
        end = clock.now() + 6
        while clock.now() < end:
            terms.add(cluster.ok("/v3/kv/put", put("key", "during"))["header"]["raft_term"])
            clock.sleep(0.1)
    assert len(terms) == 1, "the flood caused an election"
