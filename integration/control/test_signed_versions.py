"""Tests signed config versions and their distribution by gossip
(docs/rollouts.md)."""
import hashlib
import json
import os
import pathlib
import re
import subprocess
import sys

import pytest

from harness import clock, free_port, toml_table
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.control.coordination import KINDS
from harness.control.gossip_group import KEY
from harness.control.service import POLL_INTERVAL, Service, SigningKey, says
from harness.faults import links
from harness.guide_text import Section
from harness.sidecar import listener, run, wait_until
from harness.tiers import CONTROL_PLANES

ROOT = pathlib.Path(__file__).parents[2]
NOT_SIGNED = "not signed by any key in control.rollout_keys"


@pytest.fixture
def key(tmp_path):
    return SigningKey(tmp_path / "key")


def until(condition, what):
    return wait_until(condition, DEADLINE, what, POLL_INTERVAL)


def trust(sidecar, *keys):
    sidecar.control = sidecar.control.partition("rollout_keys")[0] + f"rollout_keys = {json.dumps(keys)}\n"
    if sidecar.alive():
        until(lambda: "next" not in sidecar.view(), "the end of the rollout")
        status, result = sidecar.reload()
        assert status == 200 and not re.search("restart|next start", str(list(result.values()))), result


def add(service, *keys, cut=False, gossip=True, join=(), control=""):
    one = service.new(f"ledger-{len(service.all_sidecars)}")
    one.gossip_at = f"{one.host}:{free_port()}"
    if gossip:
        seeds = [other.gossip_at for other in join or service.sidecars[:2]]
        one.node += toml_table("[gossip]", {"listen": one.gossip_at, "join": seeds, "keys": [KEY]})
    one.control += control
    trust(one, *keys)
    if cut:
        one.passing.clear()
    service.sidecars.append(one.start())
    if not cut:
        until(lambda: one.view()["registered"], "its registration")
    return one


def alerts(sidecar):
    return str(json.loads(sidecar.page("/overview")[1])["alerts"])


def reported(service):
    return {name for report in service.keys("reports").values() for name in report.get("unregistered", ())}


def test_a_private_key_is_never_replaced_or_shown(key, tmp_path):
    private = key.path.read_text().strip()
    assert key.path.stat().st_mode & 0o777 == 0o600
    assert run("ctl", "rollout", "keygen", key.path).returncode == 1 and private in key.path.read_text()
    (tmp_path / "file").write_text(
        listener(80) + toml_table("[control]", {"endpoints": ["a:1"], "rollout_keys": [private]}))
    for done in (run("ctl", "rollout", "undo", "--service", "a", "--signing-key", private),
                 run("validate", "-c", tmp_path / "file")):
        said = done.stdout + done.stderr
        assert done.returncode != 0 and "rollout keygen" in said and private[16:32] not in said, said


@pytest.mark.slow
def test_gossip_carries_commits_and_rollbacks_but_not_canary_versions(service, key):
    for _ in range(2):
        add(service, key.public)
    far = add(service, key.public, cut=True)
    until(lambda: far.member in reported(service), "a report")
    for word in ("one", "two"):
        service.apply(says(word), "--now", *key.option).ends(0, "3 sidecars serve")
        assert far.word() == word
    service.ctl("undo", *key.option).ends(0)
    service.all_say("one")
    trial, _ = service.start_canary("tried", *key.option)
    service.ctl("undo").ends(0, "the canary phase of version 4 was rolled back")
    trial.ends(1)
    service.all_say("one")

    service.control_plane.members[0].kill()
    for sidecar in service.sidecars:
        sidecar.end()
    assert "version 4" not in far.log(None)
    far.start()
    assert add(service, key.public, cut=True, join=[far]).word() == "one"


@pytest.mark.slow
@pytest.mark.parametrize("waits", [False, True])
def test_a_cut_off_sidecar_without_keys_is_named(service, key, waits):
    add(service, key.public)
    far = add(service, cut=True)
    until(lambda: far.member in reported(service), "a report")
    warning = "ledger-1: alive in gossip, but not registered and not on version 1"
    if waits:
        command = service.apply(says("one"), "--now", *key.option)
        command.ends(3, warning, "partial 1 sidecar serves", "but not ledger-1")
    else:
        service.apply(says("one"), "--now", *key.option, "--without", far.member).ends(0, warning)
    service.ctl("status").ends(0, warning)
    assert warning in run("ctl", "--endpoints", service.control_plane.endpoints, "fleet").stdout
    assert far.view()["serves"] == 0
    service.heal()
    until(lambda: not reported(service), "the end of the report")


def test_keys_are_added_and_changed_on_a_running_service(service, key, tmp_path):
    def newcomer_says(*keys):
        one = add(service, *keys, gossip=False)
        word = one.word()
        one.end()
        return word

    first = add(service, gossip=False)
    service.apply(says("one"), "--now").ends(1, "ledger-0", "has no control.rollout_keys")
    (tmp_path / "sidecar.toml").write_text(says("one"))

    def shell(command):
        subprocess.run(["sh", "-ec", command], cwd=tmp_path, check=True, timeout=DEADLINE,
                       env={**os.environ, "PATH": f"{os.path.dirname(PROGRAM)}:{os.environ['PATH']}",
                            "OUTRIDER_ENDPOINTS": service.control_plane.endpoints})

    keygen, apply = Section("rollouts", "Signed config versions").commands
    shell(keygen)
    old = (tmp_path / "rollout.pub").read_text().strip()
    trust(first, old)
    shell(apply)
    for keys in ([old], [old, key.public]):
        trust(first, *keys)
        assert newcomer_says(*keys) == "one"
    service.apply(says("two"), "--now", *key.option).ends(0)
    trust(first, key.public)
    for wrong in ((), ("--signing-key", tmp_path / "rollout.key")):
        service.apply(says("wrong"), "--now", *wrong).ends(1, NOT_SIGNED)
        for to in (0, 2):
            service.ctl("undo", "--to", to, *wrong).ends(1, "ledger-0: would not accept the version")
    assert newcomer_says(key.public) == "two"
    service.ctl("undo", *key.option).ends(1, "--signed-by")
    service.ctl("undo", *key.option, "--signed-by", old).ends(0)
    assert newcomer_says(key.public) == "one"


def test_an_option_wins_over_its_variable(tmp_path, key):
    (file := tmp_path / "next.toml").write_text('node.service = "shop"\n' + says("one"))
    variables = {**os.environ, "OUTRIDER_SERVICE": "shop", "OUTRIDER_SIGNING_KEY": str(tmp_path / "missing")}
    done = subprocess.run([PROGRAM, "ctl", "rollout", "apply", file, "--service", "ledger", *key.option],
                          env=variables, capture_output=True, text=True, timeout=DEADLINE)
    assert "belongs to the service 'shop', not to 'ledger'" in done.stderr


def test_apply_needs_a_signing_key(service, tmp_path):
    (file := tmp_path / "next.toml").write_text(says("one"))
    endpoints = service.control_plane.endpoints
    done = run("ctl", "--endpoints", endpoints, "rollout", "apply", file, "--service", "a")
    assert done.returncode == 2 and "pass --signing-key" in done.stderr


@pytest.mark.slow
def test_gossip_lets_a_new_sidecar_start_before_the_first_rollout(service, key):
    add(service, key.public)
    far = add(service, key.public, cut=True)
    until(lambda: far.page("/ready")[0] == 200, "its readiness")
    assert far.word() == "own"


@pytest.mark.parametrize("kind", CONTROL_PLANES)
def test_a_new_sidecar_does_not_start_on_the_older_version_of_a_restored_control_plane(service, key):
    add(service, key.public, gossip=False)
    service.apply(says("one"), "--now", *key.option).ends(0)
    restored = service.keys("rollouts")["current"]
    service.apply(says("two"), "--now", *key.option).ends(0)
    service.control_plane.put("outrider/rollouts/ledger/current", json.dumps(restored))
    service.control_plane.put("outrider/versions/ledger/2", "{}")
    fresh = add(service, key.public, gossip=False)
    until(lambda: "cannot serve version 2" in fresh.page("/ready")[1], "its refusal")
    service.apply(says("two"), "--now", *key.option).ends(0)
    service.all_say("two")


@pytest.mark.parametrize("kind", CONTROL_PLANES)
def test_unsigned_version_is_not_served_until_a_signed_one_replaces_it(service, key):
    first = add(service, key.public, gossip=False)
    service.apply(says("one"), "--now", *key.option).ends(0)
    forged = {**service.keys("rollouts")["current"], "version": 2, "result": "in use", "text": says("evil"),
              "sha256": hashlib.sha256(says("evil").encode()).hexdigest()}
    for name in ("versions/ledger/2", "rollouts/ledger/current"):
        service.control_plane.put("outrider/" + name, json.dumps(forged))
    until(lambda: "has no trusted signature" in alerts(first), "the alert")
    service.ctl("status").ends(0, NOT_SIGNED)
    # A new sidecar knows the signed version only while a running one reports it.
    second = add(service, key.public, gossip=False)
    assert first.word() == second.word() == "one"
    first.end()
    second.end()
    until(lambda: not service.keys("reports"), "the end of their reports")
    fresh = add(service, key.public, gossip=False)
    assert first.start().word() == "one" and fresh.fetch("/", fresh.port)[0] == 503
    service.registered(ready=False)
    assert NOT_SIGNED in fresh.page("/ready")[1]
    service.ctl("undo", "--to", 2, *key.option).ends(1, "has not signed the stored text")
    service.apply(says("two"), "--now", *key.option).ends(0, "2 sidecars serve version 3")
    assert "signature" not in alerts(first)


@pytest.mark.slow
def test_an_apply_right_after_a_restore_reaches_old_and_new_sidecars(service, key):
    first = add(service, key.public)
    service.apply(says("one"), "--now", *key.option).ends(0)
    service.back_up()
    for word in ("two", "three"):
        service.apply(says(word), "--now", *key.option).ends(0)
    first.cut()
    service.restore()
    # End the wait for new leases, so that the command begins while the backup's registration still exists.
    service.control_plane.ask("/v3/lease/revoke", {"ID": int.from_bytes(b"restored")})
    command = service.apply(says("four"), "--now", *key.option)
    until(lambda: "next" in service.keys("rollouts"), "the proposal")
    service.heal()
    command.ends(0, "serves version 4")
    add(service, key.public, gossip=False)
    add(service, key.public, cut=True)
    assert service.words() == {"four": 3}


def attack(service, key):
    """Attackers who have the gossip key offer three commits: an old one, one for another prefix, and one
    signed with another key."""
    before = service.words()
    untrusted = SigningKey(service.directory / "attacker")
    for signer, prefix, number in ((key, "outrider/", 0), (key, "staging/", 99),
                                   (untrusted, "outrider/", 99)):
        with Service(KINDS["outrider"](1), network=service.network) as other:
            # The attacker needs a name and a machine of its own.
            other.all_sidecars += service.all_sidecars
            evil = add(other, signer.public, gossip=False, control=f'prefix = "{prefix}"\n')
            other.all_sidecars = [evil]
            other.control_plane.put(f"{prefix}versions/ledger/{number}", "{}")
            other.apply(says("evil"), "--now", "--prefix", prefix, *signer.option).ends(0)
            evil.end()
            evil.node += toml_table("[gossip]", {"listen": evil.gossip_at, "keys": [KEY],
                                                 "join": [service.sidecars[0].gossip_at]})
            evil.start()
            until(lambda: service.sidecars[0].member in evil.page("/members")[1], "the attacker's join")
            clock.sleep(3)
            assert service.words() == before
            assert not any("version 100" in one.log(None) or one.log(None).count("serving version 1 ") > 1
                           for one in service.sidecars)


def measure_thirty():
    links.enter()
    network = links.Network(31)
    with Service(KINDS["outrider"](1), network=network) as service:
        key = SigningKey(service.directory / "key")
        for number in range(30):
            add(service, key.public, cut=number != 0)
        until(lambda: len(reported(service)) == 29, "the report")
        service.apply(says("first"), "--now", *key.option).ends(0, "30 sidecars serve")
        network.degrade(0.05, 0)
        times = []
        for word in "abcde":
            began = clock.now()
            command = service.apply(says(word), "--now", *key.option)
            service.all_say(word)
            times.append(round(clock.now() - began, 2))
            command.ends(0, "30 sidecars serve")
        print(f"30 sidecars, one reaches the control plane, 5% loss: "
              f"all serve {times} s after `apply` starts")
        attack(service, key)
        subprocess.run([*network.ports[30].prefix(), "ip", "rule", "add", "ipproto", "udp", "blackhole"],
                       check=True)
        service.apply(says("without UDP"), "--now", *key.option).ends(0)
        service.all_say("without UDP")
    network.close()


@pytest.mark.nightly
@pytest.mark.realtime
def test_thirty_sidecars_serve_a_commit_and_no_false_version(capsys):
    try:
        links.check_available()
    except links.Unavailable as why:
        pytest.skip(str(why))
    with capsys.disabled():
        subprocess.run([sys.executable, "-B", __file__], check=True, timeout=10 * DEADLINE,
                       env={**os.environ, "PYTHONPATH": str(ROOT / "integration")})


if __name__ == "__main__":
    measure_thirty()
