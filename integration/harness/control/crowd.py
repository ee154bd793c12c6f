"""Thousands of simulated sidecars in one process, each with a real sidecar's three control-plane connections.

They register, renew their leases, watch, fetch configurations, and accept and report every version. They
serve no traffic.
"""
import asyncio
import json
import random
import resource

from harness import clock
from harness.control.coordination import compare, key, plain, put, under

ROLLOUTS = "outrider/rollouts/ledger/"


class Crowd:
    def __init__(self, ports):
        self.ports = ports
        self.requests = self.ready = 0
        self.tasks, self.writers = [], []
        resource.setrlimit(resource.RLIMIT_NOFILE, (resource.getrlimit(resource.RLIMIT_NOFILE)[1],) * 2)

    async def start(self, count):
        """Returns the seconds until all are registered as ready."""
        began, wanted = clock.now(), self.ready + count
        self.tasks += [asyncio.create_task(self._live(number)) for number in range(self.ready, wanted)]
        while self.ready < wanted:
            await asyncio.sleep(0.02)
            self.check()
        return clock.now() - began

    def check(self):
        """Raises the error of a simulated sidecar that has ended."""
        for task in self.tasks:
            if task.done():
                task.result()

    def close(self):
        self.check()
        for task in self.tasks:
            task.cancel()
        for writer in self.writers:
            writer.close()

    async def _connect(self, number):
        """Returns a function that calls the API, and the connection's reader."""
        reader, writer = await asyncio.open_connection("127.0.0.1", self.ports[number % len(self.ports)])
        self.writers.append(writer)
        turn = asyncio.Lock()

        async def call(path, request):
            async with turn:
                body = json.dumps(request)
                self.requests += 1
                writer.write(f"POST /v3/{path} HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\n\r\n"
                             f"{body}".encode())
                head = (await reader.readuntil(b"\r\n\r\n")).lower()
                assert head.startswith(b"http/1.1 200"), head + await reader.read(500)
                if path == "watch":
                    return None
                if b"chunked" not in head:
                    return json.loads(
                        await reader.readexactly(int(head.partition(b"content-length:")[2].split()[0])))
                return json.loads(b"".join(
                    (await reader.readuntil(b"\r\n\r\n")).partition(b"\r\n0\r\n")[0].split(b"\r\n")[1::2]))
        return call, reader

    def _every(self, seconds, call, path, request):
        async def repeat():
            await asyncio.sleep(random.uniform(0, seconds))
            while True:
                response = await call(path, request)
                assert "result" not in response or "TTL" in response["result"], "a lease has expired"
                await asyncio.sleep(seconds)
        self.tasks.append(asyncio.create_task(repeat()))

    async def _live(self, number):
        (main, _), (leases, _), (watch, events) = [await self._connect(number) for _ in range(3)]
        registry, reports = (f"outrider/{directory}/ledger/crowd-{number}"
                             for directory in ("registry", "reports"))
        reads = [{"request_range": one} for one in (under(ROLLOUTS), key(registry), key(reports))]
        report = {"process": str(number), "outrider": "0", "serves": 0, "checked": 0, "why": []}
        known = {}

        async def transact(values):
            """Writes `values`, and returns the config version numbers of `current` and `next`."""
            txn = {"success": [{"request_put": put(name, json.dumps(value), lease=lease)}
                               for name, value in values.items()] + reads}
            if values:
                txn["failure"] = reads
                txn["compare"] = [compare(name, "MOD",
                                          "EQUAL", mod_revision=known.get(name, {}).get("mod_revision", 0))
                                  for name in (registry, reports)]
            response = await main("kv/txn", txn)
            known.clear()
            known.update({plain(kv["key"]): kv for part in response["responses"]
                          for kv in part.get("response_range", {}).get("kvs", ())})
            return [json.loads(plain(known[name]["value"]))["version"] if name in known else 0
                    for name in (ROLLOUTS + "current", ROLLOUTS + "next")]

        report["serves"], _ = await transact({})
        lease = (await leases("lease/grant", {"TTL": 10}))["ID"]
        self._every(10 / 3, leases, "lease/keepalive", {"ID": lease})
        await main("kv/range", key(f"outrider/versions/ledger/{report['serves']}"))
        await transact({registry: {"process": str(number), "address": "", "ready": False}, reports: report})
        await main("kv/range", under(ROLLOUTS))
        await watch("watch", {"create_request": under(ROLLOUTS)})
        await transact({registry: {"process": str(number), "address": "", "ready": True}})
        self._every(37, main, "kv/range", key(ROLLOUTS, count_only=True))
        self.ready += 1
        while await events.read(65536):
            current, proposed = await transact({})
            if proposed > report["checked"]:
                await main("kv/range", key(f"outrider/versions/ledger/{proposed}"))
            if proposed > report["checked"] or current != report["serves"]:
                report.update(serves=current, checked=max(proposed, report["checked"]))
                await transact({reports: report})
        raise AssertionError("a watch has ended")
