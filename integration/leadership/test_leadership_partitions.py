"""Each partition of a group has one leader. The leases are kept by Debian's etcd-server or by outrider's
control plane."""
import collections
import signal

import pytest

from harness import clock, free_port, toml_table
from harness.leadership.backends import ETCD, OUTRIDER, on_backends
from harness.leadership.busy_group import BusyGroup, begin, digest
from harness.leadership.ledger_group import SECRET, Group, Writers, append, led_by, shares
from harness.sidecar import Sidecar, cluster, request_bytes, route, wait_until
from harness.wire import RawClient

pytestmark = pytest.mark.slow

PARTITIONS = 16


@on_backends(ETCD, OUTRIDER)
def test_partitions_spread_over_the_members_and_requests_find_them(control_plane):
    # The lease is long, so that none expires before the kill, even if a busy control plane takes a second to
    # process all renewals.
    with Group(control_plane=control_plane, lease=5, partitions=PARTITIONS,
               partition_by="header:X-Account") as group:
        wait_until(lambda: shares(group.sidecars) == [4, 6, 6], 15, "even shares")
        seen = collections.defaultdict(set)
        for number in range(40):
            for sidecar in group.sidecars:
                account = f"account-{number}"
                assert append(sidecar, f"{number} {sidecar.member}".encode(),
                              fields=[("X-Account", account)]).status == 200
        for sidecar in group.sidecars:
            for partition, token in sidecar.ledger.partitions:
                seen[partition].add(token)
        # The bound is loose, because partitions may still be moving while the members even out their shares.
        assert len(seen) > PARTITIONS / 2

        leader = group.sidecars[0]
        part = sorted(led_by(leader))[0]
        assert leader.admin(f"/leader/{part}").status == 200
        assert group.sidecars[1].admin(f"/leader/{part}").status == 503
        assert [one.admin(f"/leader/{part}?for=100ms").status for one in group.sidecars[:2]] == [200, 503]
        assert leader.admin(f"/leader/{part}/transfer", "POST").status == 404
        assert append(leader, b"whose?", fields=[("X-Account", "a"), ("X-Account", "b")]).status == 400

        # One member shuts down gracefully, comes back, and is killed. The others take over its partitions
        # while it is away, and return them when it is back. Writes must continue throughout.
        with Writers(group) as writers:
            leader.signal(signal.SIGTERM)
            assert leader.wait() == 0
            wait_until(lambda: shares(group.sidecars[1:]) == [8, 8], 15, "two shares")
            group.start(leader)
            wait_until(lambda: shares(group.sidecars) == [4, 6, 6], 15, "three shares again")
            assert not writers.refused()
            leader.kill()
            wait_until(lambda: shares(group.sidecars[1:]) == [8, 8], 15, "two shares")
            count = len(writers.acknowledged())
            wait_until(lambda: len(writers.acknowledged()) > count + 100)
        tokens = collections.defaultdict(int)
        bodies = [body for _, body in group.written]
        assert set(writers.acknowledged()) <= set(bodies) and len(bodies) == len(set(bodies))
        for partition, token in group.partitions:
            assert token >= tokens[partition], "a token fell"
            tokens[partition] = token


@on_backends(ETCD, OUTRIDER)
def test_requests_outlast_the_slow_handover_of_a_partition(control_plane):
    with BusyGroup(control_plane=control_plane, hold="2s", partitions=PARTITIONS,
                   partition_by="header:X-Account") as group:
        wait_until(lambda: shares(group.sidecars) == [4, 6, 6], 15, "even shares")
        with begin(group.sidecars[0], "/gated", body=b"slow") as slow:
            old = wait_until(lambda: next((one for one in group.sidecars if one.ledger.has("/gated")), None))
            old.signal(signal.SIGTERM)
            wait_until(lambda: len(led_by(old)) == 1, what="the hand-over of the other partitions")
            body = bytes(1_000_000)
            with begin(next(one for one in group.sidecars if one is not old), "/", body=body) as held:
                clock.sleep(3)  # make the handover take longer than `hold`
                old.ledger.gate.set()
                assert (slow.response().status, held.response().body) == (200, digest(body))
        assert old.wait() == 0
        old.stop()


@on_backends(ETCD, OUTRIDER)
def test_a_member_with_another_number_of_partitions_takes_no_part(control_plane):
    with Group(control_plane=control_plane, partitions=PARTITIONS, partition_by="header:X-Account") as group:
        wait_until(lambda: shares(group.sidecars) == [4, 6, 6], 15, "even shares")
        odd = group.sidecars[2]
        odd.kill()
        odd.body = odd.body.replace(f"partitions = {PARTITIONS}", "partitions = 8")
        odd.ready = lambda: ('the group has partitions "16 by header:X-Account", '
                             'but this sidecar\'s config file has "8 by') in odd.log()
        group.start(odd)
        assert odd.admin("/ready").status == 503
        wait_until(lambda: shares(group.sidecars[:2]) == [8, 8], 15, "two shares")
        assert not led_by(odd)


def test_partitions_share_one_cluster_in_the_metrics():
    def series(partitions):
        body = (toml_table("[control]", {"endpoints": [f"127.0.0.1:{free_port()}"]})
                + toml_table("[leadership.g]", {"secret": SECRET, "backend": "control", "lease": "60s",
                                                "partitions": partitions, "partition_by": "header:X-Account"})
                + route("guarded", cluster="app", leader_guard="g")
                + cluster("app", free_port(), health={"path": "/healthz"}))
        sidecar = Sidecar(body)
        sidecar.ready = lambda: "serves with" in sidecar.log()  # no control plane, so /ready stays 503
        with sidecar:
            lines = sidecar.admin("/metrics").body.decode().splitlines()
        return {line.rpartition(" ")[0] for line in lines if "@leader" in line}

    few = series(2)
    assert any('route="guarded@leader",cluster="g@leader"' in name for name in few)
    assert series(1024) == few


@on_backends(ETCD, OUTRIDER)
def test_a_partition_without_a_leader_holds_up_no_other_partition(control_plane):
    with Group(control_plane=control_plane, lease=20, hold="60s", partitions=PARTITIONS,
               partition_by="header:X-Account") as group:
        wait_until(lambda: shares(group.sidecars) == [4, 6, 6], 30, "even shares")
        follower, living, dead = group.sidecars

        def account_of(sidecar):
            for number in range(200):
                fields = [("X-Account", f"{sidecar.member}-{number}")]
                body = fields[0][1].encode()
                assert append(follower, body, fields=fields).status == 200
                if any(written == body for _, written in sidecar.ledger.writes):
                    return fields
            raise AssertionError(f"{sidecar.member} leads no account")

        def pending():
            return 'upstream_pending{cluster="ledger@leader"} 1\n' in follower.admin("/metrics").body.decode()

        served, stalled = account_of(living), account_of(dead)
        dead.kill()
        with RawClient(follower.port) as waiting:
            waiting.send(request_bytes("/append", fields=stalled, method="POST", body=b"waits"))
            wait_until(pending, what="a waiting request")
            assert append(follower, b"passes", fields=served).status == 200
            assert pending()
