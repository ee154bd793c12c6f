"""Tests `outrider keys` on the real clock, with more than one page of keys. All kinds of store share one
wait."""
import concurrent.futures
import contextlib
import json

import pytest

from harness import clock
from harness.idempotency.keyed import (ALL_KINDS, StoreKind, forget, fresh_key, keyed_body, keys_command,
                                       listed, post, post_bytes, sidecar_with)
from harness.sidecar import wait_until
from harness.traffic.resilience import Turns, closes, endpoints, status
from harness.wire import RawClient

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

KEYS = 2100


def fill(sidecar):
    keys = [fresh_key() for _ in range(KEYS)]
    with RawClient(sidecar.port) as client:
        assert all(client.request(post_bytes(key)).status == 201 for key in keys)
    return keys


def check(sidecar):
    lost, began = fresh_key(), clock.now()
    assert post(sidecar, lost).status == 502
    assert keys_command(sidecar, "resolve", lost, "--not-executed").returncode == 1
    wait_until(lambda: forget(sidecar, lost).status == 200, 120, "attempt_end", interval=0.5)
    assert clock.now() - began >= 65
    assert post(sidecar, lost).status == 201

    keys = fill(sidecar)
    page = json.loads(sidecar.admin("/idempotency/keys").body)
    assert len(page["keys"]) < KEYS and page["cursor"]
    assert sorted(entry["key"] for entry in listed(sidecar)) == sorted([lost, *keys])
    assert listed(sidecar, "--state", "unknown") == []
    assert keys_command(sidecar, "show", keys[-1]).returncode == 0


def test_real_attempt_end_and_paginated_key_listing():
    with contextlib.ExitStack() as stack:
        sidecars = []
        for kind in ALL_KINDS:
            (app,) = stack.enter_context(endpoints(Turns(closes, status(201))))
            store = stack.enter_context(StoreKind(kind))
            sidecars.append(stack.enter_context(sidecar_with(store, keyed_body(app.port, timeout="5s"))))
        with concurrent.futures.ThreadPoolExecutor(len(sidecars)) as pool:
            list(pool.map(check, sidecars))
