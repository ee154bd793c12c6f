"""Fixtures that several files share."""
import pytest

from harness.idempotency.redis_servers import installed

VALKEY = pytest.param("valkey-server", marks=[pytest.mark.nightly, pytest.mark.realtime])


@pytest.fixture(scope="module", params=["redis-server", VALKEY])
def backend(request):
    """Returns the program that serves a Redis store."""
    if not installed(request.param):
        pytest.skip(f"{request.param} is not installed: run scripts/setup nightly")
    return request.param
