"""Tests an unreachable leader in a group with positions, with cold standbys, and with TLS."""
import pytest

from harness.leadership.ledger_group import Group, append, settle
from harness.leadership.notes import notes
from harness.leadership.reach import LEASE, blocked, listener_of
from harness.leadership.replicas import replicated, write_without
from harness.leadership.wrapped import ColdGroup
from harness.protocols.pki import LEDGER, WEB, get_as, tls_section
from harness.sidecar import wait_until

pytestmark = [pytest.mark.needs("namespaces"), pytest.mark.usefixtures("network")]


def terms(sidecar):
    return sidecar.log(None).count("this sidecar is the leader")


def test_it_leads_again_until_a_replica_has_its_last_write():
    with replicated(lease=LEASE, max_staleness="20s") as group:
        # The leader proposes the first of the two reachable members as its successor, regardless of that
        # member's position.
        old, stale, good = settle(group)
        write_without(old, stale, good)
        old.wait_for_log("this sidecar is the leader")
        with blocked(listener_of(old)):
            before = terms(old)
            wait_until(lambda: terms(old) > before, 30, "another term")
            good.ledger.log = old.ledger.log
            wait_until(lambda: good.admin("/leader/ledger").status == 200, 30, "the replica to lead")
            assert append(stale, b"after").status == 200
        assert [body for _, body in good.ledger.log] == [b"first", b"", b"after"]
        stale.ledger.log = old.ledger.log = good.ledger.log  # catching up makes the final drain shorter


def test_its_program_stops_before_the_next_one_starts():
    with ColdGroup(notes) as group:
        old = group.leader()
        assert append(old, b"before").status == 200
        with blocked(listener_of(old)):
            new = group.leader(besides=[old])
            assert append(new, b"after").body == b"before after "


def test_probes_use_tls():
    group = Group(lease=LEASE, hold="10s")
    for sidecar in group.sidecars:
        sidecar.body += tls_section(LEDGER.directory)
        sidecar.inbound["tls"] = "mutual"
    with group:
        old = group.leader()
        with blocked(listener_of(old)):
            group.leader(besides=(old,))
        for sidecar in group.sidecars:
            assert get_as(WEB, sidecar, method="POST", body=sidecar.member.encode()).status == 200
