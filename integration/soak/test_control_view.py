"""Runs control_view.py briefly, and shows that it detects violations. For long runs, see `python3 -m
soak.control_view --help` and scripts/soak."""
import subprocess
import sys

import pytest

from harness.control.control_history import Call, violations
from harness.control.control_leases import TTL, Lease, check_leases
from soak import control_view

pytestmark = [pytest.mark.unsanitized, pytest.mark.realtime]


def run(rng, *arguments, seconds=5):
    """Returns the summary and the violations of a run of about `seconds`."""
    return control_view.check(control_view.parse(["--seed", str(rng.randrange(1 << 32)), "--seconds",
                                                  str(seconds), *arguments]))


# ---- the check itself --------------------------------------------------------------------------------------

def write(begun, ended, revision, key="a", value="x", **more):
    return Call(0, "n", "write", begun, {key: value}, ended=ended, outcome="ok" if ended else "unknown",
                revision=revision, **more)


def read(begun, ended, revision, seen, kind="read", asked="a"):
    return Call(1, "n", kind, begun, asked=asked, ended=ended, outcome="ok", revision=revision, seen=seen)


def cas(expected, outcome, revision, seen=None):
    return Call(2, "n", "cas", 5, {"a": "c"}, asked="a", expected=expected, ended=6, outcome=outcome,
                revision=revision, seen=seen)


ORDER = {2: {"a": "x"}, 3: {"a": "y"}}
BOTH = [write(1, 2, 2), write(3, 4, 3, value="y")]
WATCH = [(9, 2, "a", "x"), (9, 3, "a", "y")]


@pytest.mark.parametrize("calls, order", [
    (BOTH, ORDER),
    (BOTH + [read(3.5, 4.5, 2, {"a": ("x", 2)})], ORDER),  # concurrent with the second write
    (BOTH + [read(5, 6, 2, {"a": ("x", 2)}, kind="serializable")], ORDER),
    (BOTH + [read(5, 6, 3, {}, asked="b"), read(5, 6, 3, {"a": ("y", 3)}, asked=None)], ORDER),
    ([write(1, 2, 2), write(3, None, None, value="y")], ORDER),  # no response, and it took effect
    # no response, and it did not take effect
    ([write(1, 2, 2), write(3, None, None, value="y")], {2: {"a": "x"}}),
    (BOTH + [cas(3, "ok", 4)], {**ORDER, 4: {"a": "c"}}),
    (BOTH + [cas(2, "compared", 3, {"a": ("y", 3)})], ORDER),
    (BOTH + [write(3, None, None, value=None)], {**ORDER, 4: {"a": None}}),
])
def test_the_checker_accepts_linearizable_histories(calls, order):
    assert violations(calls, order, {}) == []


@pytest.mark.parametrize("calls, order, what", [
    (BOTH, {2: {"a": "x"}}, "was acknowledged, and revision 3 is None"),
    (BOTH, {2: {"a": "y"}, 3: {"a": "x"}}, "was acknowledged, and revision 2 is"),
    (BOTH, {**ORDER, 4: {"a": "x"}}, "took effect 2 times"),
    (BOTH, {**ORDER, 4: {"a": "z"}}, "was written by no client"),
    (BOTH, {2: {"a": "x"}, 4: {"a": "y"}}, "revisions without a change: [3]"),
    (BOTH,
     {**ORDER, 4: {"a": None}}, "was deleted 1 times by calls without a response, of which there are 0"),
    ([write(3, 4, 2), write(1, 2, 3, value="y")],
     ORDER, "took effect at revision 2, and before it began revision 3"),
    ([*BOTH, write(5, None, None, value="z")],
     {2: {"a": "x"}, 3: {"a": "z"}, 4: {"a": "y"}}, "took effect at revision 3, and before"),
    (BOTH + [read(5, 6, 2, {"a": ("x", 2)})], ORDER, "read revision 2, and before it began revision 3"),
    (BOTH + [read(5, 6, 3, {"a": ("x", 2)})], ORDER, "read what revision 3 was not"),
    (BOTH + [read(5, 6, 3, {}, asked=None)], ORDER, "read what revision 3 was not"),
    (BOTH + [read(2.1, 2.2, 3, {"a": ("y", 3)}, kind="serializable")],
     ORDER, "took effect at revision 3, and before it began revision 3"),
    (BOTH + [cas(2, "ok", 4)], {**ORDER, 4: {"a": "c"}}, "took effect at 4, where the key was ('y', 3)"),
    (BOTH + [cas(3, "compared", 3, {"a": ("y", 3)})], ORDER,
     "reported a failed comparison, but the comparison holds"),
    (BOTH + [cas(2, "compared", 3, {"a": ("y", 3)})], {**ORDER, 4: {"a": "c"}},
     "was compared, and took effect at 4"),
])
def test_the_checker_rejects_non_linearizable_histories(calls, order, what):
    assert any(what in sentence for sentence in violations(calls, order, {})), violations(calls, order, {})


@pytest.mark.parametrize("observed, what", [
    (WATCH, None),
    (WATCH[:1], "missing [(3, 'a', 'y')]"), (WATCH + WATCH[1:], "repeated or invented [(3, 'a', 'y')]"),
    (WATCH[::-1], "backwards ((3, 'a', 'y'), (2, 'a', 'x'))")])
def test_checker_verifies_watch_order(observed, what):
    found = violations(BOTH, ORDER, {"n": observed})
    assert (found == []) if what is None else any(what in sentence for sentence in found), found


@pytest.mark.parametrize("observed, fast, early",
                         [(12.1, 0, False), (11.9, 0, True), (11.9, 0.1, False), (11.8, 0.1, True)])
def test_a_lease_lives_from_the_beginning_of_its_last_renewal(observed, fast, early):
    lease = Lease("q/lease.0", renewals=[(8.0, 8.1), (10.0, 11.0)])
    assert TTL == 2
    found = list(check_leases([lease],
                              {"n": [(9.0, 2, "q/lease.0", "x"), (observed, 3, "q/lease.0", None)]}, fast))
    assert bool(found) == early, found


# ---- real nodes --------------------------------------------------------------------------------------------

def summarise(report, summary):
    report.append("control plane: " + ", ".join(f"{name} {value}" for name, value in summary.items()))


@pytest.mark.parametrize("faults", ["kill,pause,partition", "kill,power,disk"])
def test_linearizable_under_node_faults(rng, report, faults):
    summary, found = run(rng, "--faults", faults)
    summarise(report, summary)
    assert not found, "\n".join(found[:3])
    assert all(summary[fault] >= 1 for fault in faults.split(",")) and summary["acknowledged"] >= 20, summary


@pytest.mark.nightly
def test_an_operator_loses_nothing_that_a_backup_acknowledged(rng, report):
    summary, found = run(rng, "--faults", "backup,restore,rescue,move,replace,kill,power")
    summarise(report, summary)
    assert not found, found[0]


@pytest.mark.nightly
def test_the_check_finds_a_stale_backup(rng):
    _, found = run(rng, "--faults", "backup", "--break", "stale", seconds=60)
    assert "lacks acknowledged writes" in found[0]


def test_linearizable_with_slow_disks_and_wrong_clocks(rng, report):
    summary, found = run(rng, "--faults", "slow,clock", seconds=3)
    summarise(report, summary)
    assert not found, "\n".join(found[:3])
    assert summary["slow"] >= 1 and summary["clock"] >= 1 and summary["acknowledged"] >= 20, summary


def test_linearizable_under_network_faults(rng, report):
    """Runs in a separate process, because it moves into another network namespace."""
    done = subprocess.run([sys.executable, "-B", "-m", control_view.__name__,
                           "--seed", str(rng.randrange(1 << 32)), "--seconds", "2", "--faults", "link"],
                          capture_output=True, text=True, timeout=300)
    if done.returncode == 3:
        pytest.skip(done.stderr.strip())
    assert done.returncode == 0, done.stdout[-6000:] + done.stderr[-3000:]
    summary = {line[:24].strip(): line[25:] for line in done.stdout.splitlines()[1:]}
    summarise(report, summary)
    assert int(summary["link"]) >= 1 and int(summary["acknowledged"]) >= 20, summary


@pytest.mark.parametrize("how, what",
                         [("lying", "was acknowledged, and revision"),
                          ("lost", "was acknowledged, and revision"), ("twice", "repeated or invented"),
                          ("stale", "and before it began revision"), ("careless", "took effect 2 times")])
def test_checker_detects_a_violated_guarantee(rng, how, what):
    # These two violations need several faults to show up. A stale read needs a node that lags because it was
    # paused while the others continued. A duplicate write needs a response that arrives after the client's
    # timeout.
    more = {"stale": ["--faults", "pause", "--strikes", "6"],
            "careless": ["--strikes", "6"]}.get(how, ["--strikes", "1"])
    summary, found = run(rng, "--break", how, "--holders", "0", *more, seconds=60)
    assert summary["violations"] == len(found) > 0, summary
    assert any(what in sentence for sentence in found), found[0]
