"""Runs three sidecars with three wrappers. The leader is elected either by the members or through a control
plane."""
import concurrent.futures
import json
import signal
import sys

import pytest

from harness import accepts_unix
from harness.leadership.backends import MEMBERS, OUTRIDER, on_backends
from harness.leadership.notes import notes
from harness.leadership.wrapped import ColdGroup, Wrapper
from harness.sidecar import run, wait_until

pytestmark = pytest.mark.slow


def stubborn(*_):
    return ["sh", "-c", "trap '' TERM; setsid sleep 600 & wait"]


def write_note(member, note):
    return member.get("/", method="POST", body=note).status


@on_backends(MEMBERS, OUTRIDER)
def test_orderly_changes_lose_no_request_and_no_note(control_plane):
    with ColdGroup(notes,
                   control_plane=control_plane) as group, concurrent.futures.ThreadPoolExecutor() as clients:
        first = group.leader()
        other = next(member for member in group.members if member is not first)
        slow = clients.submit(write_note, other, b"slow")
        wait_until((group.shared / "busy").exists)
        first.wrapper.signal(signal.SIGTERM)
        assert slow.result() == 200
        assert write_note(other, b"held") == 200
        assert first.wrapper.wait() == 0

        second = group.leader()
        command = "ctl", "leadership", "transfer", "app", "--admin", f"127.0.0.1:{second.admin_port}"
        printed = wait_until(lambda: run(*command).stdout, 30, "a transfer")
        assert "Its program may still be starting" in printed
        assert write_note(first, b"transferred") == 200

        third = group.leader(besides=[second])
        third.terminate()
        assert write_note(first, b"drained") == 200
        assert first.get().body == b"slow held transferred drained "


@on_backends(MEMBERS, OUTRIDER)
def test_crashes_and_freezes_never_leave_two_programs(control_plane):
    with ColdGroup(stubborn, health=None, control_plane=control_plane,
                   options=["--stop-timeout", "300ms"]) as group:
        def replace(fault, repair):
            leader = group.leader()
            started = len(group.numbers("tokens"))
            fault(leader)
            wait_until(lambda: len(group.numbers("tokens")) > started, 30, "the next program")
            repair(leader)

        replace(lambda one: one.signal(signal.SIGSTOP), lambda one: one.signal(signal.SIGCONT))
        replace(lambda one: one.wrapper.signal(signal.SIGSTOP),
                lambda one: one.wrapper.signal(signal.SIGCONT))
        replace(lambda one: (one.kill(), one.start()), lambda _: None)
        replace(lambda one: (one.wrapper.kill(), one.wrapper.start()), lambda _: None)
        for member in group.members:
            member.wrapper.kill()  # SIGKILL, because the program would not stop cleanly


def wait_for_readiness(member, text):
    wait_until(lambda: text in member.admin("/ready").body.decode(), 30, text, 0.05)


def test_a_failed_start_and_a_failed_readiness_probe_make_a_member_unready(tmp_path):
    def files(port, _):
        return ["sh", "-c", f'test -e {tmp_path}/works && exec "$@"', "-", sys.executable, "-m",
                "http.server", "-b", "127.0.0.1", "-d", tmp_path, port]

    probe = {"exec": {"command": ["test", "-e", f"{tmp_path}/probe"]}, "periodSeconds": 1,
             "failureThreshold": 1}
    group = ColdGroup(files, health="/check", options=["--probes", json.dumps({"readinessProbe": probe})])
    for member in group.members:
        member.body = member.body.replace('"/check"', '"/check", interval = "500ms"')
        member.body += 'limits = { hold = "500ms" }\n'
    with group:
        for member in group.members:
            wait_for_readiness(member, "the program failed to start")
        for name in "probe", "check", "works":
            (tmp_path / name).touch()
        leader = group.leader()
        follower = next(member for member in group.members if member is not leader)
        tokens = group.numbers("tokens")
        for name in "probe", "check":
            (tmp_path / name).unlink()
            wait_for_readiness(leader, "failing a probe")
            assert follower.get().status == 503
            (tmp_path / name).touch()
            wait_until(lambda: leader.admin("/ready").status == 200 == follower.get().status)
        assert group.numbers("tokens") == tokens and follower.admin("/ready").status == 503


def test_clean_wrapper_restart_clears_a_failed_start_but_a_crash_does_not(tmp_path):
    group = ColdGroup(lambda *_: ["sh", "-c", f"test -e {tmp_path}/works && exec sleep 600"], health=None)
    with group:
        for member in group.members:
            wait_for_readiness(member, "the program failed to start")
        (tmp_path / "works").touch()
        leader, = wait_until(lambda: [one for one in group.members if one.admin("/ready").status == 200], 60,
                             "a program that has started")
        follower = next(member for member in group.members if member is not leader)

        follower.wrapper.kill()
        wait_until(lambda: "no wrapper" in follower.json("/leader/app")["detail"])
        follower.wrapper.start()
        wait_until(lambda: "is on standby" in follower.json("/leader/app")["detail"])
        assert b"the program failed to start" in follower.admin("/ready").body

        follower.wrapper.terminate()
        follower.wrapper.start()
        wait_until(lambda: follower.admin("/ready").status == 200, what="readiness")


def test_a_wrapper_connects_by_the_admin_socket():
    member = ColdGroup(notes).members[0]
    path = member.directory / "admin.sock"
    member.admin_keys, member.ready = {"listen": f"unix:{path}"}, lambda: accepts_unix(path)
    with member, Wrapper(f"unix:{path}", ["true"]) as wrapper:
        wrapper.wait_for_log("connected to the sidecar")


def test_the_sidecar_names_an_unknown_group_and_a_group_that_is_not_cold():
    member = ColdGroup(notes).members[0]
    member.body = member.body.replace('standby = "cold"', "")
    with member:
        for name, message in [("other", "other"), ("app", 'standby = "cold"')]:
            result = run("exec", "--group", name, "-c", member.config, "--", "true")
            assert result.returncode == 1 and message in result.stderr, result.stderr
