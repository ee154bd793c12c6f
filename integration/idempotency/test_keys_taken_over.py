"""A duplicate waits at one replica, while another request claims the released key at the other replica."""
import signal

import pytest

from harness import clock
from harness.idempotency.keyed import (SHARED, StoreKind, keyed_body, posted, problem_of, sidecar_with,
                                       waiting)
from harness.sidecar import wait_until
from harness.traffic.resilience import Gate, Turns, echo, endpoints, heads, status


@pytest.mark.parametrize("kind", SHARED)
@pytest.mark.parametrize("other, refusal", [
    ({"body": b"amount=2"}, (422, "reused")),
    ({"fields": [("Authorization", "Bearer bob")]}, (409, "other-credentials"))], ids=["body", "credentials"])
def test_duplicate_is_neither_executed_nor_given_the_other_response(kind, other, refusal):
    refuses, books = Gate(status(429)), Gate(echo)
    with StoreKind(kind, operation_timeout="10s") as store, endpoints(Turns(refuses, books)) as (app,), \
            sidecar_with(store, keyed_body(app.port)) as one, \
            sidecar_with(store, keyed_body(app.port)) as frozen, posted(one, "key") as first:
        wait_until(lambda: refuses.waiting == 1)
        with posted(frozen, "key") as duplicate:
            wait_until(lambda: waiting(frozen) == 1)
            frozen.signal(signal.SIGSTOP)
            refuses.open()
            assert first.response().status == 429
            with posted(one, "key", **other) as successor:
                wait_until(lambda: books.waiting == 1)
                frozen.signal(signal.SIGCONT)
                clock.advance(1)
                books.open()
                assert successor.response().status == 200
            problem_of(duplicate.response(), *refusal)
        assert heads(app) == 2
