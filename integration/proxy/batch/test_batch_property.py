"""Tests, with random clients and a server that quotes them at random, that nothing of one client of a batch
reaches another, and that the server sees each item under its own credentials and address.

Each request has a unique secret. The server keeps its results in order, and may put a secret anywhere else.
"""
import contextlib
import itertools
import json
import random
import re
import threading

import pytest

from harness.clock import DEADLINE
from harness.sidecar import request_bytes, wait_until
from harness.traffic.batches import waiting
from harness.traffic.resilience import Subject, endpoints
from harness.wire import RawClient

FORMATS = {
    "lines": {"format": "lines"},
    "influx": {"format": "influx"},
    "json-field": {"format": "json-field", "items": "/in", "results": "/out"},
    "plain array": {"format": "json-field", "items": "/in", "results": ""},
    "json-array": {"format": "json-array"},
    "envelope": {"format": "json-array", "envelope": True},
    "ndjson": {"format": "ndjson"},
    "json-rpc": {"format": "json-rpc"},
}
HEADERS = [b"Set-Cookie", b"X-Auth-Token", b"X-Order", b"Location", b"Link", b"Warning", b"ETag", b"Server"]
SECRET = re.compile(r"secret-\d+-")
SCENES, WAVES, CLIENTS = 6, 3, 8


@pytest.fixture(scope="module")
def subject():
    one = Subject()
    with one.sidecar:
        yield one


def body_of(name, secret):
    form = FORMATS[name]["format"]
    if form in ("lines", "influx"):
        return f"m,of={secret} v=1 1"
    if form == "json-rpc":
        return json.dumps({"jsonrpc": "2.0", "method": secret, "id": secret})
    return json.dumps({"in": [secret]} if form == "json-field" else secret)


class Server:
    """Holds all calls while `released` is not set. Each kind of mischief has the probability `odds`."""

    def __init__(self, name, seed):
        self.name, self.seed, self.odds, self.names_last = name, seed, 0, False
        self.released = threading.Event()
        self.calls = []  # pairs of the secrets and the request

    def __call__(self, exchange):
        secrets = SECRET.findall(exchange.read_body().decode())
        self.calls.append((secrets, exchange.request))
        assert self.released.wait(DEADLINE)
        rng = random.Random(f"{self.seed}{secrets}")
        quotable = [*secrets, exchange.request.one("x-request-id").decode()]
        fields = [(name, rng.choice(quotable).encode()) for name in HEADERS if rng.random() < self.odds]
        if rng.random() < self.odds:
            status, body = rng.choice([303, 400, 401, 429, 500]), f"failed: {secrets}"
        else:
            status, body = 200, self.success(exchange.request.body, secrets, rng)
        exchange.reply(status, body.encode(), fields, "chunked",
                       trailers=[(b"X-Last", secrets[-1].encode())] * (self.odds > 0))

    def success(self, body, secrets, rng):
        def odd():
            return rng.random() < self.odds

        if self.name in ("lines", "influx"):
            return f"skipped {rng.choice(secrets)}" if odd() else ""
        if self.name == "json-rpc":
            errors = [{"id": None, "error": {"message": secret}} for secret in secrets]
            answers = [error if odd() else {"id": call["id"], "result": call["method"]}
                       for call, error in zip(json.loads(body), errors) if not odd()]
            return json.dumps(rng.choice(errors) if odd() else rng.sample(answers, len(answers)))
        results = secrets[1:] if odd() else secrets
        if self.name == "ndjson":
            return "\n".join(f"not JSON {secrets}" if odd() else json.dumps(one) for one in results)
        if self.name == "envelope":
            results = [{"status": 200, "headers": {"Set-Cookie": one}, "body": one} for one in results]
        if self.name != "json-field":
            return json.dumps(results)
        one = rng.choice(secrets)
        beside = [{"errors": [one]}, {"note": f"skipped {one}"}, {"failed": {one: True}}, {"first_bad": one},
                  {"usage": {"longest": one}}, {"usage": {"each": secrets}}]
        return json.dumps({"out": results, "errors": [], "note": "ok", "id": str(rng.random()),
                           **({"last": secrets[-1]} if self.names_last else {}),
                           **(rng.choice(beside) if odd() else {})})


def send_wave(sidecar, server, senders):
    """Sends one request for each secret in `senders`, while the server holds its calls. Returns the
    responses."""
    server.released.clear()
    before = len(server.calls)
    with contextlib.ExitStack() as stack:
        clients = []
        for secret, (user, address) in senders.items():
            fields = [("Content-Type", "application/json"), ("X-Request-Id", secret)]
            clients.append(stack.enter_context(RawClient(sidecar.port, source=address)))
            clients[-1].send(request_bytes(method="POST", body=body_of(server.name, secret).encode(),
                                           fields=fields + [("Authorization", user)] * bool(user)))
        wait_until(lambda: sum(len(held) for held, _ in server.calls[before:]) + waiting(sidecar)
                   == len(senders))
        server.released.set()
        return [client.response(b"POST") for client in clients]


@pytest.mark.parametrize("name", FORMATS)
def test_nothing_of_one_client_reaches_another(subject, rng, name):
    server, numbers, senders = Server(name, rng.random()), itertools.count(), {}
    with endpoints(server) as (app,):
        for scene in range(SCENES):
            # The first scene is harmless, so that some calls are certain to be shared.
            odds = rng.choice([0.05, 0.2, 0.4]) if scene else 0
            server.names_last = scene != 0 and rng.random() < 0.2
            batch = {**FORMATS[name], "max_in_flight": 1, "max_items": 4, "atomic": rng.random() < 0.3}
            removed = rng.choice([[], ["X-Forwarded-For"]])
            sidecar = subject.serve(app.port, batch=batch, safe=rng.random() < 0.5,
                                    headers={"request": {"remove": removed}})
            for wave in range(WAVES):
                # A member that a target's first response already has is taken to describe the server.
                server.odds = 0 if wave == 0 and name == "json-field" else odds
                own = {f"secret-{next(numbers)}-": (rng.choice(["", "", "", "ann"]),
                                                    rng.choice(["127.0.0.1"] * 3 + ["127.0.0.2"]))
                       for _ in range(CLIENTS)}
                senders |= own
                for secret, response in zip(own, send_wave(sidecar, server, own)):
                    assert set(SECRET.findall(repr(response))) <= {secret}, (secret, response)
                    if scene == 0:
                        assert response.status == 200
                        assert name in ("lines", "influx") or secret.encode() in response.body

    assert any(len(secrets) > 1 for secrets, _ in server.calls)
    for secrets, request in server.calls:
        for user, address in map(senders.get, secrets):
            assert (request.one("authorization") or b"") == user.encode()
            assert request.one("x-forwarded-for") in (None, address.encode())
