"""Every worker of a sidecar follows a planned fail-over of Redis Sentinel."""
import shutil

import pytest

from harness import Process, accepts, free_port, toml_table
from harness.sidecar import Sidecar, app, cluster, route, wait_until
from harness.wire import RawClient

pytestmark = pytest.mark.skipif(not shutil.which("redis-sentinel"), reason="redis-sentinel is not installed")


class Server(Process):
    """Runs redis-server or redis-sentinel with these lines of configuration."""

    def __init__(self, program, *lines):
        self.name = program
        super().__init__()
        self.port = free_port()
        self.config = self.directory / "redis.conf"
        self.config.write_text("\n".join([f"port {self.port}", "bind 127.0.0.1", *lines, ""]))

    def command(self):
        return [self.name, str(self.config)]

    def ready(self):
        return accepts(self.port)

    def ask(self, command):
        """Returns the first line of the reply."""
        with RawClient(self.port) as client:
            client.send(command.encode() + b"\r\n")
            return client.wire.line()


def pay(sidecar, key):
    return sidecar.get(method="POST", body=b"pay", fields=[("Idempotency-Key", key)])


def test_keys_from_before_and_after_a_planned_failover_are_replayed():
    with Server("redis-server", 'save ""', "repl-diskless-sync-delay 0") as master, \
            Server("redis-server", 'save ""', f"replicaof 127.0.0.1 {master.port}") as replica:
        # Sentinel looks for replicas at its start, and then only every ten seconds.
        master.ask("SET synced 1")
        wait_until(lambda: replica.ask("EXISTS synced") == b":1", what="the replica's first sync")
        # After that sync the master may hold new writes back for a second, and a fail-over would lose them.
        master.ask("SET streamed 1")
        wait_until(lambda: replica.ask("EXISTS streamed") == b":1", what="the first replicated write")
        with Server("redis-sentinel", f"sentinel monitor m 127.0.0.1 {master.port} 1") as sentinel, \
                app() as upstream:
            store = {"kind": "redis", "url": f"redis-sentinel://127.0.0.1:{sentinel.port}/m",
                     "operation_timeout": "5s"}
            body = (route(cluster="app", idempotency={"store": "s"}) + cluster("app", upstream.port)
                    + toml_table("[store.s]", store))
            with Sidecar(body, workers=2) as sidecar:
                assert pay(sidecar, "before").status == 200
                wait_until(lambda: sentinel.ask("SENTINEL FAILOVER m") == b"+OK", 20, "the fail-over")
                wait_until(lambda: f"names 127.0.0.1:{replica.port}" in sidecar.log(), 20, "the new master")
                # Each worker has a connection of its own, so several keys are tried.
                keys = [f"after-{number}" for number in range(8)]
                for key in keys:
                    wait_until(lambda: pay(sidecar, key).status == 200)
                master.ask("FLUSHALL")  # as its coming resync will
                for key in "before", *keys:
                    assert pay(sidecar, key).one("idempotent-replayed") == b"true", key
                assert len(upstream.heads) == 1 + len(keys)
