"""Requests with different values of partition_by never get each other's response."""
import contextlib
import uuid

from harness import toml_table
from harness.control.coordination import KINDS
from harness.idempotency.keyed import StoreKind, assert_replay, post, problem_of, wait_for_store, warm_up_body
from harness.leadership.ledger_group import SECRET
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.upstream import ScriptedUpstream


def tells_account(exchange):
    exchange.read_body()
    exchange.reply(body=exchange.request.one("x-ledger") or b"")


def of(account):
    return [("X-Ledger", account)]


@contextlib.contextmanager
def partitioned(kind, **idempotency):
    with KINDS["outrider"]() as control_plane, StoreKind(kind) as store, \
            ScriptedUpstream(tells_account) as app:
        group = {"secret": SECRET, "backend": "control", "hold": "20s", "partitions": 2,
                 "partition_by": "header:X-Ledger"}
        body = (toml_table("[control]", {"endpoints": control_plane.endpoints.split(",")})
                + toml_table("[leadership.g]", group) + warm_up_body()
                + route(cluster="app", leader_guard="g", idempotency={"store": "keys", **idempotency})
                + cluster("app", app.port, health={"path": "/healthz", "interval": "200ms",
                                                   "timeout": "200ms", "healthy_after": 1,
                                                   "unhealthy_after": 50})
                + store.table())
        with Sidecar(body) as made:
            wait_for_store(made)
            wait_until(lambda: all(view["leads"] for view in made.json("/leader")["groups"]), 20)
            yield made


def test_a_key_with_another_account_is_another_request():
    with partitioned("redis") as sidecar:
        first = post(sidecar, "invoice-1", fields=of("first"))
        assert first.body == b"first"
        for account in "abcdef":
            problem_of(post(sidecar, "invoice-1", fields=of(account)), 422, "reused")
        assert_replay(post(sidecar, "invoice-1", fields=of("first")), first)


def test_a_uuid_on_an_exactly_once_route_blocks_changed_retries_only_in_its_partition():
    def send(account, token):
        return post(sidecar, key, fields=[*of(account), ("Authorization", token)], body=token.encode())

    key = str(uuid.uuid4())
    with partitioned("postgres", on_unknown="exactly-once") as sidecar:
        assert send("first", "old").body == b"first"
        problem_of(send("first", "new"), 409, "other-credentials")
        assert send("second", "new").body == b"second"
