"""`outrider keys` on the real clock, with more keys than one page holds. All kinds of store wait together."""
import concurrent.futures
import contextlib
import json

import pytest

from harness import clock, faulty_disk
from harness.keyed import (ALL_KINDS, StoreKind, forget, fresh_key, keyed_body, keys_command, listed, post,
                           post_bytes, posted, sidecar_with)
from harness.resilience import Turns, closes, endpoints, status
from harness.sidecar import wait_until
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


def test_the_real_attempt_end_and_a_list_of_several_pages():
    with contextlib.ExitStack() as stack:
        sidecars = []
        for kind in ALL_KINDS:
            (app,) = stack.enter_context(endpoints(Turns(closes, status(201))))
            store = stack.enter_context(StoreKind(kind))
            sidecars.append(stack.enter_context(sidecar_with(store, keyed_body(app.port, timeout="5s"))))
        with concurrent.futures.ThreadPoolExecutor(len(sidecars)) as pool:
            list(pool.map(check, sidecars))


def test_a_log_whose_disk_hangs_is_reported_as_failing(tmp_path):
    def problems():
        return [one.get("problem", "") for one in sidecar.json("/overview")["stores"]]

    with StoreKind("log") as store, endpoints(status(201)) as (app,):
        disk = faulty_disk.FaultyDisk(store.directory, tmp_path)
        environment = disk.preloaded()
        with sidecar_with(store, keyed_body(app.port), environment=environment) as sidecar:
            wait_until(lambda: problems() == [""], 30, "the first status", 0.2)
            disk.delay_syncs(35)
            with posted(sidecar, fresh_key()):
                wait_until(disk.delayed, 30, "the sync that hangs")
                disk.heal()
                wait_until(lambda: "has not reported its status" in problems()[0], 35, "the problem", 0.2)
                assert b"Store keys does not work" in sidecar.admin("/overview").body
                wait_until(lambda: problems() == [""], 60, "the recovery", 0.2)
