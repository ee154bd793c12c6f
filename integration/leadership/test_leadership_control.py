"""Leadership with leases of a quorum: the tests of test_leadership.py, once with Debian's etcd-server and
once with outrider's."""
import re
import signal

import pytest

from harness import clock
from harness.coordination import KINDS, key
from harness.ledger_group import Group, post
from harness.sidecar import wait_until
from harness.tiers import QUORUMS
from test_leadership import (  # noqa: F401 pytest runs them with the quorum below
    test_a_dead_leader_is_replaced,
    test_a_frozen_leader_admits_no_request_after_it_resumes,
    test_a_response_of_the_former_leader_is_read_to_its_end,
    test_an_unhealthy_application_does_not_lead,
    test_an_orderly_change_loses_no_request,
    test_every_member_takes_writes_and_one_application_gets_them,
    test_whatever_happens_there_is_one_writer_at_a_time,
)

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module", autouse=True, params=QUORUMS)
def quorum(request):
    kind = KINDS[request.param]
    with kind() as cluster:
        Group.quorum = cluster
        yield cluster
        Group.quorum = None


@pytest.fixture(scope="module")
def group(quorum):  # pylint: disable=unused-argument
    with Group() as one:
        one.leader()
        yield one


def test_quick_changes_leave_a_former_leader_a_second_for_its_last_responses(quorum):
    with Group(lease=10) as group:
        first = group.leader()
        assert first.admin("/leader/ledger/transfer", "POST").status == 200
        second = group.leader(besides=(first,))
        assert post(first, b"finds the second leader").status == 200
        second.signal(signal.SIGSTOP)
        next(third for third in group.sidecars if third not in (first, second)).kill()
        with first.client() as client:
            client.send(b"POST /append HTTP/1.1\r\nHost: test\r\nContent-Length: 0\r\n\r\n")
            clock.sleep(0.5)  # what is tested: the next change follows in less than a second
            changed = clock.now()
            quorum.ok("/v3/kv/deleterange", key(f"{group.keys}leadership/ledger/leader"))
            wait_until(lambda: first.admin("/leader/ledger/transfer", "POST").status == 200,
                       what="the end of its own next lead")
            assert client.response(b"POST").status == 502
            assert clock.now() - changed > 0.99
        second.signal(signal.SIGCONT)


def test_of_two_processes_with_one_name_one_leads_and_the_other_says_so():
    group = Group()
    for sidecar in group.sidecars:
        sidecar.body = sidecar.body.replace(f'name = "{sidecar.member}"', 'name = "twin"')
    with group:
        leader = group.leader()
        for other in set(group.sidecars) - {leader}:
            wait_until(lambda: re.search(rf"at \S+:{leader.port} leads under the name twin, "
                                         rf"which this sidecar at \S+:{other.port}", other.log()), 30)
            assert post(other, other.member.encode()).status == 200
        group.check()
