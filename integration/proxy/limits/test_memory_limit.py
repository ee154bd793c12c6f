"""Default limits are derived from the cgroup's memory limit. The tests fake that limit with a file that only
the sidecar sees."""
import pytest

from harness import not_applicable, toml_table
from harness.idempotency.keyed import post_on
from harness.sidecar import Sidecar, app, cluster, is_sanitized, route
from harness.traffic.resources import MIB, memory_limit, peak_memory

pytestmark = pytest.mark.needs("namespaces")

BODY = b"x" * 200_000


@pytest.fixture
def limited(tmp_path):
    """Returns a function that makes a sidecar with one key store. `limit` is its memory limit in MiB."""
    def make(limit, kind, **more):
        store = {"kind": kind, **({"path": str(tmp_path / "keys"), "sync": "none"} if kind == "log" else {})}
        return Sidecar(route(cluster="app", idempotency={"store": "s"}) + cluster("app", upstream.port)
                       + toml_table("[store.s]", store | more), prefix=memory_limit(tmp_path, limit))

    with app() as upstream:
        yield make


def post_numbered(client, key):
    return post_on(client, f"key-{key}", BODY)


def fill(sidecar):
    """Sends new keys until the store drops the oldest response or rejects a key. Returns their number."""
    with sidecar.client() as client:
        for key in range(1000):
            if post_numbered(client, key).status != 200 or post_numbered(client, 0).status != 200:
                return key
    raise AssertionError("the store is never full")


def test_the_default_store_is_full_below_the_limit(limited):
    with limited(64, "memory") as sidecar:
        assert 30 * MIB < fill(sidecar) * len(BODY) <= 32 * MIB
        assert is_sanitized() or peak_memory(sidecar) < 64 * MIB


def test_a_reload_that_would_shrink_an_open_store_says_so(limited):
    with limited(64, "memory") as sidecar:
        assert sidecar.reload()[0] == 200
        status, page = sidecar.reload(sidecar.body + toml_table("[store.t]", {"kind": "memory"}))
        assert status != 200 and "max_memory would go from 32MiB to 16MiB" in str(page)


def test_a_log_holds_more_than_the_limit_and_loses_nothing_under_a_lower_one(limited):
    if is_sanitized():
        pytest.skip(not_applicable("a sanitizer's own memory counts against the limit"))
    keys = range(80 * MIB // len(BODY))
    with limited(64, "log") as sidecar, sidecar.client() as client:
        assert {post_numbered(client, key).status for key in keys} == {200}
        assert peak_memory(sidecar) < 64 * MIB
    with pytest.raises(RuntimeError, match="does not fit in the memory limit of 2MiB"):
        limited(2, "log").start()
    with limited(48, "log") as sidecar, sidecar.client() as client:
        assert {post_numbered(client, key).one("idempotent-replayed") for key in keys} == {b"true"}
