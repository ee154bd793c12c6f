"""By default, Express serves /Refund and /refund/ as /refund. These spellings must not bypass a route's
guards."""
import json

import pytest

from harness import Process, accepts, free_port, node_environment
from harness.leadership.ledger_group import Group
from harness.protocols.pki import ADMIN, WEB, TlsSidecar, get_as
from harness.sidecar import ask, cluster, route
from harness.wire import RawClient

pytestmark = pytest.mark.needs("node")

PROGRAM = """
const app = require('express')();
let count = 0;
app.get('/healthz', (request, response) => response.end());
app.post(['/refund', '/admin', '/login', '/write', '/carts/:id/checkout', '/carts/:id/items'],
         (request, response) => response.json(
             {count: ++count, url: request.url, token: request.get('Outrider-Fencing-Token')}));
app.listen(process.argv[1], '127.0.0.1');
"""
POST = {"method": "POST", "body": b"", "fields": [("Idempotency-Key", "one")]}


class Express(Process):
    name = "express"

    def __init__(self):
        self.modules = node_environment("express")["NODE_PATH"]
        super().__init__()
        self.port = free_port()

    def command(self):
        return ["env", f"NODE_PATH={self.modules}", "node", "-e", PROGRAM, str(self.port)]

    def ready(self):
        return accepts(self.port)

    def stop(self):
        self.kill()


def spellings(path):
    return [path.title(), path + "/", path.upper() + "/", path]


def test_no_spelling_evades_a_guard():
    routes = (route("refund", match={"path": "/refund"}, cluster="app", callers=[ADMIN.name])
              + route("admin", match={"path": "/admin"}, respond={"status": 403})
              + route("login", match={"path": "/login"}, cluster="app", rate_limit={"rate": 0.01, "burst": 1})
              + route("pay", match={"path": "/carts/{id}/checkout"}, cluster="app",
                      idempotency={"store": "keys"})
              + route(cluster="app", idempotency=False) + '[store.keys]\nkind = "memory"\n')
    executions = {"/refund": 0, "/admin": 0, "/login": 1, "/carts/7/checkout": 1, "/carts/7/items": 4}

    def executed(responses):
        return len({response.body for response in responses if response.status == 200})

    with Express() as express, TlsSidecar(routes + cluster("app", express.port)) as sidecar:
        for path, expected in executions.items():
            with RawClient(express.port) as direct:
                assert executed(ask(direct, one, **POST) for one in spellings(path)) == 4, path
            assert executed(get_as(WEB, sidecar, one, **POST) for one in spellings(path)) == expected, path
        for one in spellings("/refund"):
            assert json.loads(get_as(ADMIN, sidecar, one, **POST).body)["url"] == one


def test_each_spelling_of_a_write_goes_through_the_leader():
    with Express() as express:
        group = Group()
        guarded = route("ledger", cluster="app", leader_guard="ledger")
        routes = (route("write", match={"path": "/write"}, cluster="express", leader_guard="ledger")
                  + route(cluster="express") + cluster("express", express.port, health={"path": "/healthz"}))
        for sidecar in group.sidecars:
            sidecar.body = sidecar.body.replace(guarded, routes)
        with group:
            group.leader()
            for sidecar in group.sidecars:
                for one in spellings("/write"):
                    seen = json.loads(sidecar.get(one, **POST).body)
                    assert seen["url"] == one and "token" in seen, seen
