"""Runs clients_view.py briefly, and shows that it detects violations. For long runs, see `python3
-m soak.clients_view --help`."""
import pytest

from harness.idempotency import keyed
from soak import clients_view

pytestmark = [pytest.mark.unsanitized, pytest.mark.realtime]


def run(rng, *arguments, seconds=5):
    """Returns the summary and the violations of a run of about `seconds`."""
    options = clients_view.parse(["--seed", str(rng.randrange(1 << 32)), "--seconds", str(seconds),
                                  "--clients", "6", *arguments])
    return clients_view.check(options)


@pytest.fixture(autouse=True)
def needs_redis(request):
    if "redis" in request.node.name and keyed.REDIS is None:
        pytest.skip("no redis-server on this machine")


@pytest.mark.parametrize("store, sidecars", [("log", 1), ("redis", 3), ("memory", 1)])
def test_at_most_once_from_the_clients_side(rng, report, store, sidecars):
    summary, violations = run(rng, "--store", store,
                              *(["--sidecars", str(sidecars)] if store == "redis" else []))
    report.append("clients' view: " + ", ".join(f"{name} {value}" for name, value in summary.items()))
    assert not violations, "\n".join(violations[:3])
    # Check that the run actually had kills, pauses, replays and duplicates.
    assert summary["kills"] >= 1 and summary["pauses"] >= 2, summary
    assert summary["succeeded"] >= 20 and summary["replays"] >= 10 and summary["duplicates"] >= 20, summary
    assert summary["succeeded"] <= summary["effects"], summary


@pytest.mark.parametrize("how", ["unprotected", "forgetful"])
def test_checker_detects_a_violated_guarantee(rng, how):
    summary, violations = run(rng, "--break", how, seconds=2)
    assert summary["violations"] == len(violations) > 0, summary
    assert any("took effect 2 times" in violation or "took effect 3 times" in violation
               for violation in violations), violations[0]
    assert "sidecar 0: 201" in violations[0], "with its history"


def test_violation_sets_the_exit_code(capfd):
    assert clients_view.main(["--seed", "1", "--transfers", "20", "--clients", "4", "--break",
                              "unprotected"]) == 1
    said = capfd.readouterr().out
    assert said.startswith("seed 1\n") and "VIOLATED; again with --seed 1" in said
