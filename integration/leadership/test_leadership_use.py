"""Tests [leadership] from a user's point of view: `outrider ctl leadership`, and the services of
docs/fencing.md."""
import re
import shutil
import subprocess
import sys

import pytest

from harness import accepts, free_port
from harness.guide_text import Section
from harness.leadership.ledger_group import Group, append, ctl, settle
from harness.sidecar import wait_until

GUIDE = Section("fencing", "Examples in Python and Node.js")
COMMANDS = {"python": [sys.executable], "js": [shutil.which("node")]}


@pytest.fixture(scope="module")
def group():
    with Group() as one:
        one.leader()
        yield one


def test_each_member_lists_the_leader(group):
    leader = settle(group)[0]
    for sidecar in group.sidecars:
        wait_until(lambda: "ineligible" not in ctl(sidecar, "list").stdout,
                   what="the end of the member's start")
        heading, row = wait_until(lambda at=sidecar: "ledger-" in (out := ctl(at, "list").stdout)
                                  and out).splitlines()
        assert heading.split() == ["GROUP", "LEADER", "TOKEN", "SINCE", "LEASE", "THIS", "MEMBER"]
        state = "leading" if sidecar is leader else "following"
        assert re.fullmatch(rf"ledger  {leader.member}  \d{{13}}  \d+s +\d\.\ds +{state}", row), row


def test_the_leader_hands_over(group):
    old = group.leader()
    other = next(sidecar for sidecar in group.sidecars if sidecar is not old)
    assert ctl(old, "transfer", "ledger").returncode == 0
    group.leader(besides=(old,))
    unknown = ctl(other, "transfer", "other")
    assert (unknown.returncode, unknown.stderr) == (
        1, "outrider ctl: this sidecar is not a member of group other; it is in ledger\n")


@pytest.mark.needs("node")
@pytest.mark.parametrize("language", COMMANDS)
def test_documented_services_refuse_an_outdated_token(language, tmp_path):
    if not COMMANDS[language][0]:
        pytest.skip("node is not installed")
    code = tmp_path / "app"
    code.write_text(GUIDE.example("fencing/app." + {"python": "py", "js": "js"}[language]))
    storage = tmp_path / "storage"
    storage.mkdir()
    group = Group()
    apps = []
    try:
        for sidecar, ledger in zip(group.sidecars, group.ledgers):
            sidecar.app_port = free_port()
            sidecar.body = sidecar.body.replace(f'"127.0.0.1:{ledger.port}"',
                                                f'"127.0.0.1:{sidecar.app_port}"')
            apps.append(subprocess.Popen([*COMMANDS[language], str(code), str(sidecar.app_port),
                                          str(storage)], stderr=subprocess.DEVNULL))
            wait_until(lambda port=sidecar.app_port: accepts(port))
        with group:
            old = group.leader()
            token = old.json("/leader/ledger")["token"]
            assert [append(sidecar, b"note").status for sidecar in group.sidecars] == [201] * 3
            assert write_past_the_guard(old, token).status == 201
            assert old.admin("/leader/ledger/transfer", "POST").status == 200
            new = group.leader(besides=(old,))
            assert [append(sidecar, b"note").status for sidecar in group.sidecars] == [201] * 3
            for refusal in write_past_the_guard(old, token), write_past_the_guard(new, 0):
                assert (refusal.status, refusal.one("retry-after")) == (503, b"1")
            assert all(note.stat().st_nlink <= 2 for note in storage.iterdir()), "several notes are one file"
    finally:
        for app in apps:
            app.kill()
            app.wait()


def write_past_the_guard(sidecar, token):
    """Writes directly to the service, like a delayed request that its sidecar forwarded long ago."""
    return sidecar.get(method="POST", body=b"old", port=sidecar.app_port,
                       fields=[("Outrider-Fencing-Token", str(token))])
