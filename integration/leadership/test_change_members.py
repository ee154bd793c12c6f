"""The members of a group change while it serves, as docs/change-members.md describes."""
import re
import tomllib

import pytest

from harness import clock, free_port
from harness.guide_text import Section
from harness.leadership.changing_group import ChangingGroup
from harness.leadership.ledger_group import LEASE, ctl, settle, token_of
from harness.sidecar import wait_until

pytestmark = pytest.mark.slow

STEPS = Section("change-members", "Replace a member")
RUN, AWAIT_READY, RELOAD, AWAIT_SETTLED, TOP, LIST, LAST_RELOAD = STEPS.commands


@pytest.fixture
def group():
    with ChangingGroup() as one:
        settle(one)
        yield one


def lists_in(group, title):
    """Returns the lists of a section of the guide, with the group's addresses."""
    table = tomllib.loads(Section("change-members", title).blocks[0])["leadership"]["ledger"]
    return {key: {name: group.addresses[name] for name in table[key]}
            for key in ("members", "previous_members")}


def succeeds(host, command):
    result = host.shell(command)
    assert result.returncode == 0, f"{host.member}: {command}: {result.stdout}{result.stderr}"
    return result.stdout


def lead_with(group, name):
    assert ctl(group.leader(), "transfer", "ledger", "--to", name).returncode == 0
    return token_of(group.hosts[name])


def serve(group, dead=None):
    if dead:
        group.hosts[dead].kill()
        clock.sleep(1.1 * LEASE)  # until then, the others count it as running
    for host in group.running():
        group.write_through(host)
    group.await_writes()


def start_newcomers(group, lists):
    newcomers = [group.add(name, lists) for name in lists["members"] if name not in lists["previous_members"]]
    assert RUN == "outrider run -c ledger.toml"  # which is how the harness starts a Host
    group.start_all(newcomers)
    for host in newcomers:
        succeeds(host, AWAIT_READY)
        group.write_through(host)
    group.await_writes()


def reload_each(group, hosts, lists, command=RELOAD):
    for host in hosts:
        host.edit(lists)
        assert succeeds(host, command) == "OK\n"
        group.await_writes()


def finish(group, hosts, members):
    """Follows steps 4 to 6."""
    for host in hosts:
        line = succeeds(host, AWAIT_SETTLED)
        assert line == STEPS.blocks[1] if host.member in members else "stop this sidecar" in line
    STEPS.says("Stop the sidecar of each removed member")
    for host in hosts:
        if host.member not in members:
            group.stop_writing_through(host)
            host.stop()
            group.sidecars.remove(host)
    reload_each(group, [host for host in hosts if host.member in members], {"members": members}, LAST_RELOAD)
    assert {succeeds(host, "outrider ready -c ledger.toml") for host in group.running()} == {"ready\n"}


def follow_guide(group, lists):
    old = group.running()
    start_newcomers(group, lists)
    reload_each(group, old, lists)
    finish(group, group.running(), lists["members"])


def refusal(host, lists):
    """Returns the error of a reload with these lists, and checks that the guide explains it."""
    body = host.body
    host.edit(lists)
    result = host.shell(RELOAD)
    host.body = body
    host.write()
    assert result.returncode == 1, result
    explained = re.findall(r"^\| `(.+?)` \|", Section("change-members", "If a reload is rejected").text, re.M)
    assert any(message in result.stderr for message in explained), result.stderr
    return result.stderr


def test_guide_replaces_a_dead_member_grows_and_shrinks_without_a_failed_write(group):
    token = lead_with(group, "ledger-2")
    serve(group, dead="ledger-3")
    follow_guide(group, lists_in(group, "Replace a member"))
    five = group.listing(1, 2, 4, 5, 6)
    follow_guide(group, {"members": five, "previous_members": group.listing(1, 2, 4)})
    assert token_of(group.hosts["ledger-2"]) == token, "the leader has lost its lease"

    # The leader is among the members that leave.
    follow_guide(group, {"members": group.listing(1, 5, 6), "previous_members": five})
    assert token_of(group.leader()) > token

    # The two members that joined last are now a majority.
    lead_with(group, "ledger-5")
    group.stop_writing_through(group.hosts["ledger-1"])
    group.hosts["ledger-1"].kill()
    clock.sleep(1.5 * LEASE)
    group.await_writes()


def test_leader_that_reloads_late_keeps_its_lease_with_the_votes_of_newcomers(group):
    token = lead_with(group, "ledger-1")
    late, early = group.hosts["ledger-1"], group.hosts["ledger-2"]
    serve(group, dead="ledger-3")
    lists = {"members": group.listing(1, 2, 3, 4, 5), "previous_members": group.listing(1, 2, 3)}
    assert "ledger-4 at 127.0.0.1" in refusal(early, lists)

    start_newcomers(group, lists)
    reload_each(group, [early], lists)
    clock.sleep(2 * LEASE)
    assert late.change() is None
    waiting = "the change of members is waiting for ledger-1 to reload the same lists"
    assert early.change() == {"settled": False, "detail": waiting}
    for command in "outrider ready", TOP, LIST:
        assert waiting in " ".join(succeeds(early, f"{command} -c ledger.toml").split())
    assert early.json("/overview")["leaders"][0]["members_change"]["detail"] == waiting
    assert "keep previous_members" in refusal(early, {"members": lists["members"]})

    reload_each(group, [late], lists)
    finish(group, group.running(), lists["members"])
    assert token_of(late) == token


def test_mistakes_are_rejected_and_a_change_can_be_abandoned(group):
    token = lead_with(group, "ledger-1")
    first, second = group.hosts["ledger-1"], group.hosts["ledger-2"]
    serve(group, dead="ledger-3")
    lists = lists_in(group, "Replace a member")
    old, new = lists["previous_members"], lists["members"]
    start_newcomers(group, lists)

    advice = re.search(r"previous_members = .*", refusal(second, {"members": new}))[0]
    assert tomllib.loads(advice) == {"previous_members": old}
    mistyped = {**lists, "members": {**new, "ledger-4": f"127.0.0.1:{free_port()}"}}
    assert "ledger-4 is running with different members" in refusal(second, mistyped)
    reload_each(group, [second], lists)
    assert "swap members and previous_members" in refusal(second, {"members": old})

    assert Section("change-members", "Abandon a change").commands == [RELOAD]
    changed = [second, group.hosts["ledger-4"]]
    reload_each(group, changed, {"members": old, "previous_members": new})
    finish(group, changed, old)
    clock.sleep(1.5 * LEASE)
    group.await_writes()
    assert token_of(first) == token


def test_member_that_missed_the_change_does_not_vote_with_the_old_list(group):
    lead_with(group, "ledger-1")
    serve(group, dead="ledger-3")
    lists = {"members": group.listing(1, 2, 3, 4, 5), "previous_members": group.listing(1, 2, 3)}
    old, returning = group.running(), group.hosts["ledger-3"]
    start_newcomers(group, lists)
    reload_each(group, old, lists)

    returning.ready = lambda: "another member has" in returning.log()
    group.start(returning)
    clock.sleep(2 * LEASE)
    assert b"previous_members" in returning.admin("/ready").body

    returning.kill()
    del returning.ready
    returning.edit(lists)
    group.start(returning)
    wait_until(lambda: returning.change()["settled"], what="the change to settle")
    finish(group, group.running(), lists["members"])
