"""`rollout undo`, `rollout abort` and `apply --dry-run` with real processes, on both kinds of quorum.

tests/control/rollout/undo_test.cc has the rules one by one, and tests/sim/sim_rollout.cc has the races.
"""
import concurrent.futures
import json
import shlex
import signal
import subprocess

import pytest

from harness.coordination import KINDS
from harness.service import POLL_INTERVAL, TIMEOUT, Service, says
from harness.sidecar import PROGRAM, cluster, is_sanitized, route, wait_until

STORE = '[store.keys]\nkind = "memory"\n'
KEYED = route("pay", match={"path": "/pay"}, cluster="app", idempotency={"store": "keys"}) + cluster("app", 9)
QUORUMS = ["outrider"] if is_sanitized() else sorted(KINDS)


def run_printed(service, output):
    """Runs the command at the end of a refusal, and waits until the sidecars have reported the result."""
    words = shlex.split(output.splitlines()[-1].partition("run: outrider ")[2])
    subprocess.run([PROGRAM, *words], check=True, timeout=TIMEOUT)
    settled(service)


def settled(service):
    current = service.keys("rollouts")["current"]["version"]
    wait_until(lambda: {report["serves"] for report in service.keys("reports").values()} == {current},
               TIMEOUT, "the reports", POLL_INTERVAL)


def nothing_stops_an_undo(service):
    dead, alive = service.start(says("own") + STORE, size=2)
    service.apply(KEYED + says("good"), "--now").ends(0)
    service.apply(KEYED.replace(":9", ":8") + says("bad"), "--now").ends(0)
    dead.kill()
    picky = service.new("picky").start()
    wait_until(lambda: "picky" in service.keys("registry"), TIMEOUT, "its registration", POLL_INTERVAL)
    lease = service.quorum.ok("/v3/lease/grant", {"TTL": 600})["ID"]
    service.quorum.put("outrider/registry/ledger/liar", "{}", lease=lease)
    service.quorum.put("outrider/reports/ledger/liar",
                       json.dumps({"serves": 2**53 - 1, "checked": 2**53 - 2, "why": ["no"]}), lease=lease)
    service.quorum.put(f"outrider/registry/ledger/{alive.member}", '{"process":"false"}')
    service.quorum.put("outrider/rollouts/ledger/next", "[garbage")
    service.registered()
    service.ctl("undo").ends(0, "liar", "picky", "not on version 3")
    service.all_say("good")
    assert picky.page("/ready")[0] == 503
    service.apply(KEYED + says("new"), "--now", "--without", f"liar,picky,{dead.member}").ends(0, "version 4")


def a_false_number_in_the_sidecars_ends_no_rollout(service):
    service.start(size=1)
    service.apply(says("one")).ends(0)
    huge = 2**53 - 1
    service.quorum.put(f"outrider/versions/ledger/{huge}", json.dumps(service.keys("versions")["1"]))
    service.quorum.put("outrider/rollouts/ledger/current",
                       json.dumps({**service.keys("rollouts")["current"], "version": huge}))
    settled(service)
    service.apply(says("two")).ends(0, "1 sidecar serves version 2")
    service.all_say("two")


def an_undo_needs_the_same_allow_and_prints_its_command(service):
    first = service.start(says("own") + STORE, size=2)[0]
    service.apply(says("plain"), "--now").ends(0)
    service.apply(KEYED + says("keyed"), "--now").ends(0)
    service.ctl("undo", "--to", 0).ends(1, "undo --allow keys --to 0")
    service.ctl("undo", "--now", "--allow", "callers").ends(1, "--allow callers --allow keys")
    refusal = service.ctl("undo", "--by", "Ann O'Hara").ends(1, "undo --allow keys --to 1")
    assert set(service.words()) == {"keyed"}
    run_printed(service, refusal)
    assert set(service.words()) == {"plain"} and service.keys("versions")["3"]["by"] == "Ann O'Hara"
    service.ctl("undo", "--to", 0).ends(0)
    settled(service)
    # Only the sidecar knows that its file has got keys since.
    first.routes = KEYED + says("edited") + STORE
    first.write()
    first.signal(signal.SIGHUP)
    wait_until(lambda: first.word() == "edited", TIMEOUT, "the reload", POLL_INTERVAL)
    run_printed(service, service.ctl("undo").ends(1, first.member, "undo --allow keys --to 3"))
    assert set(service.words()) == {"plain"}


def abort_ends_a_trial_and_a_late_undo_changes_nothing(service):
    service.start(says("own") + STORE, size=2)
    service.apply(says("good"), "--now").ends(0)
    service.ctl("abort").ends(1, "nothing to abort")
    command = service.apply(KEYED + says("tried"))
    service.canary("tried")
    service.ctl("abort").ends(0, "version 2 is undone")
    command.ends(1, "`rollout abort`")
    service.all_say("good")
    refusal = service.ctl("undo").ends(1, "nothing has changed", "undo --to 0")
    assert service.keys("rollouts")["current"]["version"] == 1
    run_printed(service, refusal)
    assert set(service.words()) == {"own"}


def a_dry_run_asks_all_and_changes_nothing(service):
    sidecars = service.start(says("own") + STORE, size=2)
    service.apply(KEYED + says("one"), "--now").ends(0)

    def state():
        return (service.keys("rollouts"), service.keys("versions"), service.words(),
                [one.log(None).count("serving version") for one in sidecars],
                [sorted(path.name for path in one.state.glob("version.*")) for one in sidecars])

    before = state()
    service.apply(KEYED + says("two"), "--dry-run").ends(0, "2 of 2 sidecars accept the file")
    service.apply(says("two", listener="other"), "--dry-run").ends(1, "there is no listener")
    service.apply(says("two"), "--dry-run", "--allow", "keys").ends(1, "--now")
    service.apply(says("two"), "--dry-run", "--allow", "keys", "--now").ends(0)
    assert state() == before and "refuses" not in service.ctl("status").ends(0)
    # The yes to the dry run must not count for the same text without --allow.
    service.apply(says("two"), "--now").ends(1, "--allow keys")
    service.apply(says("two"), "--now", "--allow", "keys").ends(0, "serve version 3")


SCENES = (nothing_stops_an_undo, a_false_number_in_the_sidecars_ends_no_rollout,
          an_undo_needs_the_same_allow_and_prints_its_command,
          abort_ends_a_trial_and_a_late_undo_changes_nothing, a_dry_run_asks_all_and_changes_nothing)


def play(scene, kind):
    if missing := KINDS[kind].missing():
        pytest.skip(missing)
    with Service(KINDS[kind](1)) as service:
        scene(service)


@pytest.fixture(scope="module")
def plays(request):
    """Starts the selected scenes, two at a time."""
    chosen = [item.callspec.params for item in request.session.items if item.function is test_scene]
    with concurrent.futures.ThreadPoolExecutor(2) as pool:
        yield {(one["scene"], one["kind"]): pool.submit(play, **one) for one in chosen}
        pool.shutdown(cancel_futures=True)


@pytest.mark.parametrize("kind", QUORUMS)
@pytest.mark.parametrize("scene", SCENES)
def test_scene(plays, scene, kind):
    plays[scene, kind].result()
