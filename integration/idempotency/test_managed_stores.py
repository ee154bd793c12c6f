"""Emulates managed Redis and PostgreSQL services: idle timeouts, eviction and fsync = off."""
import pytest

from harness import clock
from harness.faults.far_link import BreakableLink
from harness.idempotency.keyed import assert_replay, fresh_key, post, problem_of, store_page
from harness.idempotency.postgres import MISSING, Postgres
from harness.idempotency.postgres_store import sidecar_on
from harness.idempotency.redis_servers import Cluster, Server
from harness.sidecar import wait_until

needs_postgres = pytest.mark.skipif(bool(MISSING), reason=MISSING)


def sidecar_on_redis(port, operation_timeout="10s", host="127.0.0.1", **store):
    return sidecar_on(f"redis://{host}:{port}", operation_timeout=operation_timeout,
                      store={"kind": "redis", "connect_timeout": "1m", "accept_loss": True, **store})


def alerts_of(sidecar, text):
    return [one for one in sidecar.json("/overview")["alerts"] if text in one["what"]]


@pytest.mark.parametrize("clustered", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_requests_succeed_after_redis_closes_idle_connections(clustered):
    with Cluster(3) if clustered else Server() as redis:
        nodes = redis.nodes if clustered else [redis]
        with sidecar_on_redis(nodes[0].port, host="localhost") as sidecar:
            first = post(sidecar, key := fresh_key())
            assert first.status == 200
            # Stop the clock, so that neither a status poll nor the end of the reconnect backoff restores the
            # connection. The request itself must make the sidecar reconnect.
            with clock.stopped():
                for node in nodes:
                    assert node.ask("CLIENT", "KILL", "TYPE", "normal") > 0
                assert sidecar.get("/plain").status == 200
            assert_replay(post(sidecar, key), first)


def test_a_request_fails_unsent_if_reconnecting_to_redis_hangs():
    with Server() as redis, BreakableLink(redis.port) as link, \
            sidecar_on_redis(link.port, operation_timeout="200ms", connect_timeout="1m") as sidecar:
        wait_until(lambda: post(sidecar, fresh_key()).status == 200)
        sent = len(sidecar.app.heads)
        link.cut()
        began = clock.now()
        problem_of(post(sidecar, fresh_key()), 503, "store")
        assert clock.now() - began < 30, "the request must not wait for connect_timeout"
        assert len(sidecar.app.heads) == sent


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru", "allkeys-lfu"])
def test_the_full_alert_says_whether_redis_evicts_keys(policy):
    with Server(f"maxmemory-policy {policy}") as redis:
        redis.ask("SETRANGE", "filler", 20_000_000, "x")
        redis.ask("CONFIG", "SET", "maxmemory", int(int(redis.info("memory")["used_memory"]) * 1.1))
        with sidecar_on_redis(redis.port) as sidecar:
            (alert,) = wait_until(lambda: alerts_of(sidecar, "% full"), interval=0.1)
            assert ("retries can be executed twice" in alert["action"]) == (policy != "noeviction")


@needs_postgres
@pytest.mark.threads
def test_accept_loss_clears_the_fsync_alert():
    with Postgres(fsync="off") as server:
        with sidecar_on(server.url()) as sidecar:
            (alert,) = wait_until(lambda: alerts_of(sidecar, "may lose keys"), interval=0.1)
            assert "accept_loss" in alert["details"][0]
        with sidecar_on(server.url(), store={"accept_loss": True}) as sidecar:
            assert post(sidecar, fresh_key()).status == 200
            assert store_page(sidecar)["ok"]
            assert not alerts_of(sidecar, "may lose keys") and "fsync" not in sidecar.log(None)
