"""The differential test on all servers, with more combinations."""
import pytest

from apps import cases, differential
from apps.real_servers import COMMANDS

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]


@pytest.mark.parametrize("server", COMMANDS)
def test_every_difference_is_in_the_list(server, rng):
    unlisted = differential.examine(server, cases.generate(rng, 1000)).unlisted
    assert not unlisted, "\n".join(unlisted)
