"""Helpers for the batching tests. They block a first upstream call, so that later requests queue up and share
the next one."""
import contextlib

from harness.sidecar import wait_until
from harness.wire import RawClient

STORE = '\n[store.keys]\nkind = "memory"\n'


def in_flight(sidecar):
    return sidecar.json("/server_info")["in_flight"]


def waiting(sidecar):
    return next(one for one in sidecar.json("/routes")["routes"] if one["name"] == "all")["batch"]["waiting"]


def says(status, body=b"no", fields=()):
    def respond(exchange):
        exchange.read_body()
        exchange.reply(status=status, body=body, fields=fields)

    return respond


@contextlib.contextmanager
def behind(sidecar, app, requests, first, queued=True):
    """Sends the request `first`, and then queues `requests` behind it. The script of `app` must block the
    upstream call for `first`. Yields the client of `first`, and a list of the other clients."""
    def calls():
        return sum(request.target != b"/healthz" for request in list(app.requests))

    before = calls()
    with contextlib.ExitStack() as stack:
        leader = stack.enter_context(RawClient(sidecar.port))
        leader.send(first)
        assert app.wait_for(lambda: calls() == before + 1)
        clients = []
        for number, data in enumerate(requests):
            client = stack.enter_context(RawClient(sidecar.port))
            client.send(data)
            clients.append(client)
            wait_until(lambda: waiting(sidecar) == number + 1 if queued else in_flight(sidecar) == number + 2,
                       10, "its waiting")
        yield leader, clients
