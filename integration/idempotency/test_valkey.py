"""The tests of rented Redis, of clusters and of fail-overs, against Valkey."""
import pytest
from test_redis_cluster import *  # noqa: F401,F403
from test_redis_failover import *  # noqa: F401,F403
from test_redis_rented import *  # noqa: F401,F403

from harness.redis_servers import installed

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]


@pytest.fixture
def program():
    if not installed("valkey-server"):
        pytest.skip("valkey-server is not installed (scripts/setup nightly)")
    return "valkey-server"
