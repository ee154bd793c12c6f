"""Runs a random mix of slow clients, bursts and reloads alongside small payments, under a memory limit.

OUTRIDER_SEED repeats the choices of a run, and OUTRIDER_EVERYTHING_SECONDS makes it longer.
"""
import concurrent.futures
import contextlib
import os
import shutil

import pytest

from harness import clock
from harness.monitoring.exposition import scrape
from harness.sidecar import is_sanitized, wait_until
from harness.traffic import overload
from harness.traffic.resources import MIB, raise_open_files

pytestmark = [pytest.mark.nightly, pytest.mark.realtime, pytest.mark.needs("node", "namespaces")]

SECONDS = float(os.environ.get("OUTRIDER_EVERYTHING_SECONDS", 20))


def test_payments_go_on_and_nothing_hangs(rng, tmp_path):
    raise_open_files()
    with contextlib.ExitStack() as stack:
        shop = overload.OverloadShop()
        stack.callback(shutil.rmtree, shop.directory)
        stack.callback(shop.start().kill)
        store = {"kind": "log", "path": str(tmp_path / "keys")}
        sidecar = stack.enter_context(overload.limited_sidecar(shop, store=store))
        threads = stack.enter_context(concurrent.futures.ThreadPoolExecutor())
        with overload.memory_samples(sidecar, shop) as samples, \
                overload.Clients(sidecar.port).customers() as http1_payments, \
                overload.Clients(sidecar.port, http2=True).customers() as http2_payments:
            for store_has_pages in False, True:
                if store_has_pages:
                    # fill_store() needs free memory for the responses that it stores. The requests of
                    # disconnected clients keep their memory for another second, so wait for them to end.
                    wait_until(lambda: scrape(sidecar).value("outrider_memory_budget_used_bytes") < 8 * MIB,
                               what="the end of the last events")
                    overload.fill_store(sidecar)
                until = clock.now() + SECONDS / 2
                while clock.now() < until:
                    events = [threads.submit(overload.draw_event(rng, sidecar.port)) for _ in range(3)]
                    clock.sleep(rng.random())
                    assert sidecar.reload()[0] == 200
                    # During an attack, a large request may be rejected.
                    for event in events:
                        assert not {"hangs", "retry: booked twice"} & set(event.result() or ())

        payments, metrics = http1_payments + http2_payments, scrape(sidecar)
        print(f"{dict(payments)}; at most {max(samples) // MIB} MiB;",
              metrics.sum("outrider_stalled_requests_evicted_total"), "evicted")
        assert set(payments) == {"ok"}
        assert is_sanitized() or max(samples) < overload.LIMIT_MIB * MIB
        assert metrics.sum("outrider_invariant_failures_total") == 0
        wait_until(lambda: scrape(sidecar).value("outrider_memory_budget_used_bytes") == 0,
                   what="an empty budget")
