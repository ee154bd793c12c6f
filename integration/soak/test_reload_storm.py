"""Runs reload_storm.py for half a minute."""
import pytest

from soak.reload_storm import storm

pytestmark = [pytest.mark.sanitized, pytest.mark.realtime, pytest.mark.threads]


@pytest.mark.parametrize("seed", [1, 2])
def test_reloads_under_load(seed):
    summary, findings = storm(12, seed, clients=6)
    assert not findings, "\n".join(findings)
    assert summary["reloads"] > 10 and summary["responses"].get(200, 0) > 100, summary
