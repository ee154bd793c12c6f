"""Sends calls with and without idempotency keys, while clients cancel, upstreams reject calls and fail, and
the sidecar reloads, drains and is killed.

No call may take effect twice, each successful call must have taken effect, and each response must belong to
its call. OUTRIDER_SEED changes the random choices, and OUTRIDER_MIX_ROUNDS makes the run longer.
"""
import collections
import concurrent.futures
import itertools
import os
import random
import signal
import threading

import pytest

from harness import SEED, clock
from harness.idempotency.keyed import StoreKind
from harness.protocols.grpc_peers import begin, channel, result
from harness.protocols.http2_upstream import (INTERNAL_ERROR, MAX_CONCURRENT_STREAMS, REFUSED_STREAM,
                                              Http2Upstream)
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.traffic.resilience import GENEROUS_RETRY, wait_until_idle

pytestmark = pytest.mark.slow

ROUNDS = int(os.environ.get("OUTRIDER_MIX_ROUNDS", 12))


class Mix:
    def __init__(self):
        self.rng = random.Random(SEED)
        self.executed, self.succeeded, self.replays = [], [], []
        self.stopping = threading.Event()

    def serve(self, stream):
        name, connection = stream.body[5:].rstrip(), stream.connection
        percent = {"refuse": 5, "goaway": 3, "reset": 3, "close": 1, "reply late": 38, "reply": 49,
                   "reply and close": 1}
        reaction, = self.rng.choices(list(percent), percent.values())
        if reaction == "refuse":
            return stream.reset(REFUSED_STREAM)
        if reaction == "goaway" and stream.id == max(connection.streams):
            return connection.goaway(max(0, stream.id - 2))
        self.executed.append(name)
        if reaction in ("goaway", "reset"):
            stream.reset(INTERNAL_ERROR)
        elif reaction == "close":
            connection.close()
        elif reaction == "reply late":
            threading.Timer(self.rng.uniform(0.006, 0.025), stream.grpc_reply, [name]).start()
        else:
            stream.grpc_reply(name)
            if reaction == "reply and close":
                connection.close()

    def client(self, through, number):
        rng = random.Random(f"{SEED} {number}")
        for count in itertools.takewhile(lambda _: not self.stopping.is_set(), itertools.count()):
            kind = rng.choice(["keyed", "keyed", "plain", "safe"])
            name = f"{kind}-{number}-{count}"
            message = name.encode().ljust(rng.choice([0, 0, 0, 20_000, 90_000]))
            keys = {"idempotency_key": name} if kind == "keyed" else {}
            for _ in range(2 if keys else 1):
                timeout = rng.choice([60] * 9 + [0.01])
                calls = [begin(through, message, f"/{kind}/M", timeout, wait_for_ready=True, **keys)
                         for _ in range(rng.randint(1, 2) if keys else 1)]
                if rng.random() < 0.2:
                    clock.sleep(rng.random() / 100)
                    calls[0].cancel()
                for got in map(result, calls):
                    assert got.messages in ([], [name.encode()]) and (got.code != 4 or timeout < 1), got
                    if got.code == 0:
                        self.succeeded.append(got.messages[0])
                        self.replays.append("idempotent-replayed" in got.head)


def test_no_call_takes_effect_twice():
    mix, rng = Mix(), random.Random(SEED)
    with Http2Upstream(mix.serve) as wide, Http2Upstream(mix.serve, {MAX_CONCURRENT_STREAMS: 2}) as narrow, \
         StoreKind("log") as store:
        def settings():
            name = rng.choice("ab")
            return (route("safe", match={"path_prefix": "/safe"}, cluster=name, safe=True,
                          retry=GENEROUS_RETRY)
                    + route("plain", match={"path_prefix": "/plain"}, cluster=name, retry=GENEROUS_RETRY)
                    + route(cluster=name, idempotency={"store": "keys"})
                    + store.table()
                    + cluster(name, *rng.sample([wide.port, narrow.port], rng.randint(1, 2)),
                              idle_timeout=rng.choice(["2ms", "1m"]),
                              connect_timeout="20s", limits={"max_connections": rng.choice([0, 0, 2, 4])}))

        with Sidecar(settings(), workers=2) as sidecar:
            with channel(sidecar.port) as one, channel(sidecar.port) as other, \
                 concurrent.futures.ThreadPoolExecutor(8) as threads:
                clients = [threads.submit(mix.client, through, number)
                           for number, through in enumerate([one, other] * 4)]
                try:
                    for number in range(1, ROUNDS + 1):
                        if number % 12 == 5:
                            sidecar.signal(signal.SIGTERM)
                            assert sidecar.wait() == 0
                        if number % 6 == 5:
                            assert sidecar.child.poll() in (None, 0)
                            sidecar.kill()
                            sidecar.start()
                        assert sidecar.reload(settings())[0] == 200
                        enough = len(mix.succeeded) + 50
                        wait_until(lambda: len(mix.succeeded) > enough, 30, "progress")
                finally:
                    mix.stopping.set()
                for client in clients:
                    client.result()
            wait_until_idle(sidecar)
    assert [name for name, times in collections.Counter(mix.executed).items()
            if times > 1 and not name.startswith(b"safe")] == []
    assert set(mix.succeeded) <= set(mix.executed) and any(mix.replays)
