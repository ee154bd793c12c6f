"""Lets single calls of a sidecar to the control plane time out, while the sidecar stays registered."""
import contextlib

import pytest

from harness import toml_table
from harness.control.coordination import b64
from harness.control.service import POLL_INTERVAL, says
from harness.faults.far_link import StallingLink
from harness.sidecar import wait_until

pytestmark = pytest.mark.slow

# This is longer than the timeout of a call plus the delay before the next call.
RECOVERY = 20


@contextlib.contextmanager
def losing_first_call(service, key):
    """Yields a new sidecar whose first call with this key gets no response."""
    with StallingLink(service.control_plane.ports[0]) as link:
        link.stall(b64(key))
        sidecar = service.new("stalled")
        sidecar.control = toml_table("[control]", {"endpoints": [f"127.0.0.1:{link.port}"]})
        sidecar.start()
        wait_until(lambda: link.stalled, what="the first call")
        link.heal()
        yield sidecar


def test_the_seen_key_is_written_again_after_its_write_timed_out(service):
    with losing_first_call(service, "outrider/seen/ledger/stalled"):
        wait_until(lambda: "stalled" in service.keys("seen"), RECOVERY, "the seen key", POLL_INTERVAL)


def test_a_config_version_is_read_again_after_its_read_timed_out(service):
    service.start(size=1)
    service.apply(says("one"), "--now").ends(0)
    with losing_first_call(service, "outrider/versions/ledger/1") as sidecar:
        wait_until(lambda: "version 1 of ledger" in sidecar.log(None), RECOVERY, "a decision", POLL_INTERVAL)
        assert "serving version 1" in sidecar.log(None), "the sidecar rejected the version"
        wait_until(lambda: sidecar.page("/ready")[0] == 200, what="readiness")
        assert sidecar.word() == "one"
