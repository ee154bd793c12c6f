"""Reloads under load: requests live through changes of everything that a configuration says, and nothing may be lost, mixed up or left over.

  python3 -m soak.reload_storm --seconds 120 --seed 7 [--clients 8] [--workers 2]

A seed gives thirty configurations that differ in routes, policies, stores, clusters and endpoints, and what clients and applications do.
Threads run as they will, so a seed brings back the configurations and not the moment. What must hold:
  * the process neither ends nor says anything of a sanitizer's
  * every answer is the one to its request, and a request that was sent whole has one
  * every request that was answered has one access-log line, and no request has two
  * every gauge of what is under way is at zero in the end
OUTRIDER_BIN: the program; build/asan's or build/release's, if there is one.
"""
import argparse
import collections
import json
import os
import pathlib
import random
import shutil
import signal
import struct
import sys
import tempfile
import threading
import time
import zlib

if "OUTRIDER_BIN" not in os.environ:
    builds = pathlib.Path(__file__).resolve().parents[2] / "build"
    found = [program for kind in ("asan", "release") if (program := builds / kind / "cli" / "outrider").exists()]
    if found:
        os.environ["OUTRIDER_BIN"] = str(found[0])

from harness.exposition import scrape  # noqa: E402
from harness import free_port, toml_table  # noqa: E402
from harness.sidecar import Sidecar, cluster, listener, request_bytes, socket, wait_until  # noqa: E402
from harness.upstream import ScriptedUpstream  # noqa: E402
from harness.wire import ProtocolError, RawClient, TimedOut, Truncated  # noqa: E402

CONFIGURATIONS = 30
CLUSTERS = ("one", "two", "three")
PATHS = ("/plain", "/same", "/orders", "/pay", "/other")
# What counts things under way, or open.
GAUGES = ("outrider_upstream_in_flight", "outrider_upstream_pending", "outrider_upstream_connections", "outrider_pipeline_depth",
          "outrider_concurrency_in_flight", "outrider_batch_waiting", "outrider_http_downstream_connections")


# ---- configurations --------------------------------------------------------------------------------------------------------


def policies(rng, path):
    """Some of what a route may have."""
    keys = {"timeout": rng.choice(["400ms", "2s", "5s"])}

    def maybe(share, name, value):
        if rng.random() < share:
            keys[name] = value

    maybe(0.4, "retry", {"attempts": rng.choice([2, 3]), "backoff": {"base": "1ms", "max": "20ms"},
                         "budget": {"ratio": 1.0, "min_per_second": 1000}, "per_try_timeout": rng.choice(["0s", "150ms", "300ms"])})
    maybe(0.4, "hedge", {"after": rng.choice(["5ms", "50ms", "p90"]), **({"fallback": "20ms"} if rng.random() < 0.5 else {})})
    if keys.get("hedge", {}).get("after") != "p90":
        keys.get("hedge", {}).pop("fallback", None)
    maybe(0.4, "concurrency", {"min": 1, "max": rng.choice([4, 64])})
    maybe(0.3, "rate_limit", {"rate": rng.choice([50, 100_000])})
    maybe(0.2, "fault", {"percent": 20, "delay": rng.choice(["1ms", "60ms"])})
    maybe(0.2, "mirror", {"cluster": rng.choice(CLUSTERS), "percent": 30})
    if path == "/same":
        maybe(0.7, "collapse", {"vary": rng.choice([[], ["Accept"]])})
    if path == "/orders":
        maybe(0.7, "batch", {"format": "json-array", "path": "/orders/bulk", "max_items": rng.choice([2, 100]),
                             "linger": rng.choice(["0s", "5ms"])})
    if path in ("/pay", "/orders"):
        maybe(0.7, "idempotency", {"store": rng.choice(["keys", "log"]), "in_flight": rng.choice(["wait", "conflict"])})
    return keys


def some_cluster(rng, name, ports):
    """One to three endpoints; now and then one of them is dead."""
    keys = {"balance": rng.choice(["round-robin", "least-request", "ring-hash", "maglev"]), "connect_timeout": "300ms",
            "read_timeout": rng.choice(["300ms", "3s"])}
    if keys["balance"] in ("ring-hash", "maglev"):
        keys["hash_key"] = "path"
    if rng.random() < 0.5:
        keys["health"] = {"path": "/healthz", "interval": "30ms", "timeout": "30ms", "unhealthy_after": 1, "healthy_after": 1}
    if rng.random() < 0.3:
        keys["outlier"] = {"consecutive_failures": 2, "ejection": "50ms", "max_ejected_percent": 100}
    if rng.random() < 0.3:
        keys["channel"] = {"mode": "pipelined", "stall_timeout": "100ms"}
    limits = {"hold": rng.choice(["0s", "300ms", "2s"]), "max_connections": rng.choice([0, 0, 4])}
    return cluster(name, *rng.sample(ports, rng.randint(1, len(ports))), limits=limits, **keys)


def configuration(rng, sidecar, ports, stores):
    """Listeners, routes and clusters; clusters that no route names are left out."""
    text = listener(sidecar.port)
    second = rng.random() < 0.5
    if second:
        text += listener(sidecar.status_port, name="second")
    routes = ""
    for place in ("inbound", "second")[:1 + second]:
        for path in PATHS:
            if rng.random() < 0.1:
                continue  # 404
            keys = policies(rng, path)
            target = {"cluster": rng.choice(CLUSTERS)}
            if rng.random() < 0.2:
                target = {"clusters": [{"name": name, "weight": 1} for name in rng.sample(CLUSTERS, 2)]}
            elif rng.random() < 0.2:
                low, high = rng.sample(CLUSTERS, 2)
                target = {"ranges": {"key": "path:1", "from": {"": low, rng.choice("opq"): high}}}
            routes += toml_table("[[route]]", {"name": path[1:] + ("" if place == "inbound" else "-2"), "listener": place,
                                               "match": {"path_prefix": path}, **target, **keys})
    named = [name for name in CLUSTERS if f'"{name}"' in routes]
    return text + routes + "".join(some_cluster(rng, name, ports) for name in named) + stores


# ---- applications ----------------------------------------------------------------------------------------------------------


class Application:
    """Does with each request what its target and the seed say. Answers tell the target of their request."""

    def __init__(self, seed):
        self.seed = seed
        self.sick = False

    def __call__(self, exchange):
        target = exchange.request.target
        if target == b"/healthz":
            exchange.reply(status=500 if self.sick else 200, body=b"")
            return
        mood = zlib.crc32(b"%d %s" % (self.seed, target)) % 1000 if target != b"/orders/bulk" else random.randrange(1000)
        if mood < 20:
            exchange.connection.reset()
            return
        if mood < 30:  # before the body has come
            exchange.reply(status=503, body=b"early", fields=[(b"X-Of", target)])
        body = exchange.read_body()
        if 30 <= mood < 200:
            time.sleep(mood / 1000)
        fields = [(b"X-Of", target)]
        if 200 <= mood < 210:
            exchange.connection.close()
        elif 210 <= mood < 220:
            exchange.send(b"HTTP/1.1 200 OK\r\nContent-Length: 1000\r\nX-Of: %s\r\n\r\nhalf" % target)
            exchange.connection.reset()
        elif 220 <= mood < 280:
            exchange.reply(status=503, body=b"busy", fields=fields)
        elif 280 <= mood < 300:
            exchange.reply(status=204, fields=fields, framing="none")
        elif 300 <= mood < 330:
            exchange.reply(body=b"x" * 400_000, fields=fields, framing="chunked" if mood % 2 else "length")
        elif 330 <= mood < 340:
            exchange.reply(body=target, fields=fields, framing="close")
        elif mood >= 30:
            exchange.reply(body=body or target, fields=[*fields, (b"Content-Type", b"application/json")])


# ---- clients ---------------------------------------------------------------------------------------------------------------


class Clients:
    """Each thread does one thing after another; every request has a number in its target."""

    def __init__(self, sidecar, seed, count):
        self.sidecar = sidecar
        self.stopping = threading.Event()
        self.lock = threading.Lock()
        self.sent = 0
        self.answered = collections.Counter()  # by path and query
        self.statuses = collections.Counter()
        self.wrong = []
        self.threads = [threading.Thread(target=self.run, args=(random.Random(f"{seed} client {number}"),), daemon=True)
                        for number in range(count)]
        for thread in self.threads:
            thread.start()

    def stop(self):
        self.stopping.set()
        for thread in self.threads:
            thread.join(60)
        if any(thread.is_alive() for thread in self.threads):
            self.wrong.append("a client hangs")

    def run(self, rng):
        acts = [(self.one_after_another, 8), (self.pipelined, 2), (self.slow_reader, 1), (self.slow_writer, 1), (self.goes_away, 4)]
        while not self.stopping.is_set():
            act = rng.choices([act for act, _ in acts], [weight for _, weight in acts])[0]
            port = self.sidecar.port if rng.random() < 0.8 else self.sidecar.status_port
            try:
                with RawClient(port, patience=20) as client:
                    act(rng, client)
            except TimedOut as error:
                self.wrong.append(f"{act.__name__}: {error}")
            except (ProtocolError, OSError) as error:
                # A listener may be gone, and an answer that had begun may be cut. Only nonsense is wrong.
                if not isinstance(error, (Truncated, OSError)):
                    self.wrong.append(f"{act.__name__}: {error}")

    def request(self, rng, safe=False):
        """(method, target, bytes to send, JSON that an answer may echo)"""
        with self.lock:
            self.sent += 1
            number = self.sent
        path = rng.choice(PATHS)
        target = f"{path}?n={number}"
        method, body, fields = rng.choice(["GET", "GET", "GET", "HEAD"]), None, []
        if path == "/same":
            target = f"{path}/{rng.randrange(3)}"
        elif path in ("/orders", "/pay") and not safe:
            method, body, fields = "POST", json.dumps({"n": number}).encode(), [("Content-Type", "application/json")]
            target = path if path == "/orders" and rng.random() < 0.8 else target
            if rng.random() < 0.6:
                fields.append(("Idempotency-Key", f'"{number if rng.random() < 0.8 else rng.randrange(20)}"'))
        elif not safe and rng.random() < 0.3:
            method, body = rng.choice(["PUT", "POST", "DELETE", "GET"]), b"b" * rng.choice([1, 5000, 200_000])
        return method, target, request_bytes(target, fields=fields, method=method, body=body), {"n": number}

    def check(self, method, target, answer, echo):
        with self.lock:
            self.statuses[answer.status] += 1
            self.answered[target] += 1
        of = answer.one("x-of")
        keyed = answer.all("idempotent-replayed") or answer.status == 422
        if of is not None and of != target.encode() and of != b"/orders/bulk" and not keyed:
            self.wrong.append(f"{method} {target} got the answer to {of!r}")
        if answer.status == 200 and answer.body.startswith(b'{"n"') and json.loads(answer.body) != echo and not keyed:
            self.wrong.append(f"{method} {target} got {answer.body!r}, not {echo}")

    def one_after_another(self, rng, client):
        for _ in range(rng.randint(1, 12)):
            method, target, data, echo = self.request(rng)
            client.send(data)
            answer = client.response(method.encode())
            self.check(method, target, answer, echo)
            if answer.closes:
                return

    def pipelined(self, rng, client):
        asked = [self.request(rng, safe=True) for _ in range(rng.randint(2, 8))]
        client.send(b"".join(data for _, _, data, _ in asked))
        for method, target, _, echo in asked:
            answer = client.response(method.encode())
            self.check(method, target, answer, echo)
            if answer.closes:
                return

    def slow_reader(self, rng, client):
        method, target, data, echo = self.request(rng)
        client.send(data)
        self.stopping.wait(rng.random())
        self.check(method, target, client.response(method.encode()), echo)

    def slow_writer(self, rng, client):
        method, target, data, echo = self.request(rng)
        cut = rng.randrange(1, len(data))
        client.send(data[:cut])
        self.stopping.wait(rng.random() / 2)
        client.send(data[cut:])
        self.check(method, target, client.response(method.encode()), echo)

    def goes_away(self, rng, client):
        """With a request or three under way, or a part of one; sometimes with a reset."""
        data = b"".join(self.request(rng, safe=True)[2] for _ in range(rng.randint(0, 2))) + self.request(rng)[2]
        client.send(data[:rng.randrange(1, len(data))] if rng.random() < 0.4 else data)
        self.stopping.wait(rng.choice([0, 0.01, 0.1]))
        if rng.random() < 0.5:
            client.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


# ---- the storm -------------------------------------------------------------------------------------------------------------


def left_over(sidecar):
    """Gauges that are not at zero."""
    metrics = scrape(sidecar)
    left = {name: metrics.sum(name) for name in GAUGES if metrics.sum(name) != 0}
    in_flight = sidecar.json("/server_info").get("in_flight", 0)
    return {**left, **({"in_flight": in_flight} if in_flight else {})}


def count_lines(sidecar, clients):
    """What is wrong with the access log. Only targets that one request has can be counted."""
    lines = collections.Counter(line["path"] for line in sidecar.access_lines())
    unique = {target for target in lines.keys() | clients.answered.keys() if "?n=" in target}
    twice = [target for target in unique if lines[target] > 1]
    missing = [target for target in unique if clients.answered[target] > lines[target]]
    others = [target for target in clients.answered if target not in unique and clients.answered[target] > lines[target]]
    return ([f"two lines: {sorted(twice)[:5]}"] if twice else []) + ([f"no line: {sorted(missing + others)[:5]}"] if missing + others else [])


def end(sidecar):
    """Its directory stays: the log is still to be read."""
    sidecar.signal(signal.SIGTERM)
    code = sidecar.wait()
    assert code == 0, f"outrider ended with {code}:\n{sidecar.log()}"


def storm(seconds, seed, clients=8, workers=2):
    """What happened, and what was wrong: (summary, findings)."""
    rng = random.Random(seed)
    findings = []
    with tempfile.TemporaryDirectory(prefix="storm-") as directory:
        stores = toml_table("[store.keys]", {"kind": "memory"}) + toml_table("[store.log]", {"kind": "log", "path": f"{directory}/keys"})
        applications = [Application(seed) for _ in range(3)]
        upstreams = [ScriptedUpstream(application) for application in applications]
        ports = [upstream.port for upstream in upstreams] + [free_port()]
        calm = toml_table("[[route]]", {"name": "calm", "listener": "inbound", "respond": {"body": "x"}}) + stores
        sidecar = Sidecar("", workers=workers, listeners="", drain={"timeout": "1s"})
        sidecar.listeners = lambda own: listener(own.port)
        sidecar.body = calm
        sidecar.start()
        sidecar.listeners = ""  # each configuration has its own
        bodies = [configuration(rng, sidecar, ports, stores) for _ in range(CONFIGURATIONS)]
        load = Clients(sidecar, seed, clients)
        reloads = 0
        until = time.monotonic() + seconds
        try:
            while time.monotonic() < until and sidecar.alive() and not findings and not load.wrong:
                status, answer = sidecar.reload(rng.choice(bodies))
                if status != 200:
                    refused = [message for message in answer["messages"] if "warning: " not in message]
                    # The socket of a listener that has just gone takes what is in its queue for 40 ms more.
                    if not any("address already in use" in message for message in refused):
                        findings.append(f"a reload was refused: {refused}")
                reloads += 1
                for application in applications:
                    application.sick = rng.random() < 0.25
                if reloads % 50 == 0:
                    for upstream, application in zip(upstreams, applications):
                        upstream.clear(application)
                time.sleep(rng.choice([0, 0.02, 0.1, 0.3]))
            load.stop()
            if sidecar.alive():
                sidecar.reload(listener(sidecar.port) + calm)
                wait_until(lambda: not left_over(sidecar), 20, "the end of all that was under way")
        except (AssertionError, OSError) as error:
            findings.append(f"{error}; left over: {left_over(sidecar)}" if sidecar.alive() else str(error))
        finally:
            load.stop()
        findings += load.wrong[:5]
        if sidecar.alive():
            try:
                end(sidecar)
                findings += count_lines(sidecar, load)
            except AssertionError as error:
                findings.append(str(error))
        else:
            findings.append(f"outrider ended with {sidecar.child.returncode}:\n{sidecar.log(8000)}")
        sidecar.kill()
        if not findings:
            shutil.rmtree(sidecar.directory, ignore_errors=True)
        for upstream in upstreams:
            upstream.stop()
    summary = {"reloads": reloads, "requests": load.sent, "answers": dict(sorted(load.statuses.items()))}
    return summary, findings


def main(arguments):
    parser = argparse.ArgumentParser(description="Reloads under load: nothing is lost, mixed up or left over.")
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--seed", type=int, default=None)
    parser.add_argument("--clients", type=int, default=8)
    parser.add_argument("--workers", type=int, default=2)
    options = parser.parse_args(arguments)
    seed = random.SystemRandom().randrange(1 << 31) if options.seed is None else options.seed
    print(f"seed {seed}, {os.environ.get('OUTRIDER_BIN')}", flush=True)
    summary, findings = storm(options.seconds, seed, options.clients, options.workers)
    print(", ".join(f"{name}: {value}" for name, value in summary.items()))
    for finding in findings:
        print("VIOLATED:", finding)
    return 1 if findings else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
