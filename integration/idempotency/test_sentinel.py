"""Every worker of a sidecar follows a planned failover of Redis Sentinel."""
import pytest

from harness.idempotency.redis_servers import Server, accepted, installed, post_to_store, sidecar_for
from harness.sidecar import app, wait_until

pytestmark = pytest.mark.skipif(not installed("redis-server"), reason="redis-server is not installed")


@pytest.mark.slow
def test_keys_from_before_and_after_a_planned_failover_are_replayed():
    with Server() as master, Server(f"replicaof 127.0.0.1 {master.port}") as replica:
        # Wait for the replica, for two reasons. Sentinel looks for replicas when it starts, and then only
        # every ten seconds. Also, after the first sync, the master may take a second to replicate new writes,
        # and a failover would lose those writes.
        master.wait_for_replicas(1)
        with Server(f"sentinel monitor m 127.0.0.1 {master.port} 1", sentinel=True) as sentinel, \
                app() as upstream:
            stores = {"keys": {"url": f"redis-sentinel://{sentinel.address}/m"}}
            with sidecar_for(upstream, stores, workers=2) as sidecar:
                assert post_to_store(sidecar, "before").status == 200
                wait_until(lambda: accepted(sentinel, "SENTINEL", "FAILOVER", "m"), 20, "the fail-over")
                wait_until(lambda: f"reports {replica.address}" in sidecar.log(), 20, "the new master")
                # Each worker has a connection of its own, so several keys are tried.
                keys = [f"after-{number}" for number in range(8)]
                for key in keys:
                    wait_until(lambda: post_to_store(sidecar, key).status == 200)
                master.ask("FLUSHALL")  # the old master's resync would do the same
                for key in "before", *keys:
                    assert post_to_store(sidecar, key).one("idempotent-replayed") == b"true", key
                assert len(upstream.heads) == 1 + len(keys)
