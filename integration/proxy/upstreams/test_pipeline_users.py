"""If a body is shorter than its Content-Length, the next responses in its pipeline are read as the rest of
it. That is why only the requests of one user share a pipelined connection."""
import contextlib
import threading

import pytest

from harness import clock
from harness.protocols.pki import ADMIN, WEB, TlsClient, TlsSidecar
from harness.sidecar import Sidecar, ask, request_bytes, route, wait_until
from harness.traffic.pipelining import PipeliningUpstream, counted, pipelined

COOKIE = b"HTTP/1.1 200 OK\r\nSet-Cookie: session=new\r\nContent-Length: 0\r\n\r\n"


@pytest.fixture
def stack():
    with contextlib.ExitStack() as one:
        yield one


@pytest.fixture
def upstream(stack):
    """/held waits for `gate`, and /login sets a cookie."""
    def hook(_, target):
        return one.gate if "/held" in target else COOKIE if target.startswith("/login") else None

    one = stack.enter_context(PipeliningUpstream(hook, latency=0))
    one.gate = threading.Event()
    stack.callback(one.gate.set)
    return one


def endpoint(sidecar):
    return sidecar.json("/clusters")["clusters"][0]["endpoints"][0]


def share(upstream, first, second, meanwhile=lambda: None):
    """Sends the second request while the first one is in flight. Each is (client, target, headers)."""
    with first[0], second[0]:
        assert ask(first[0], "/warm", fields=first[2]).status == 200
        # These two requests show the sidecar that pipelining works on this connection.
        first[0].send(2 * request_bytes("/proof", fields=first[2]))
        assert [first[0].response().status for _ in range(2)] == [200, 200]
        upstream.shared.clear()
        for client, target, fields in first, second:
            client.send(request_bytes(target, fields=fields))
            wait_until(lambda: upstream.times_seen()[target])
        meanwhile()
        upstream.gate.set()
        for client, target, _ in first, second:
            assert client.response().body == target.encode()
    return bool(upstream.shared)


@pytest.mark.parametrize("name, first, second, shared", [
    ("Cookie", "session=a", "session=a", True),
    ("Cookie", "session=a", "session=b", False),
    ("Authorization", "Bearer a", None, False),
    ("X-Api-Key", None, "b", False),
    ("X-Forwarded-User", "a", "b", False),
    ("X-Signature", "a", "b", False),
    ("User-Agent", "a", "b", True),
])
def test_only_equal_credentials_share_a_connection(stack, upstream, name, first, second, shared):
    sidecar = stack.enter_context(Sidecar(pipelined(upstream.port, connections=1)))
    assert share(upstream, *((sidecar.client(), target, [(name, value)] if value else [])
                             for target, value in (("/held", first), ("/next", second)))) == shared
    assert endpoint(sidecar)["kept_apart"] == (0 if shared else 1)
    assert sidecar.get("/later", fields=[("Cookie", "session=c")]).status == 200
    assert upstream.connections[0][-1] == ("GET", "/later"), "an idle connection serves any user"


@pytest.mark.parametrize("targets", [("/held?access_token=a", "/?access_token=b"), ("/held", "/keyed")])
def test_credentials_in_the_query_or_from_a_route_count(stack, upstream, targets):
    keyed = route("keyed", match={"path": "/keyed"}, cluster="app",
                  headers={"request": {"set": {"X-Api-Key": "a"}}})
    sidecar = stack.enter_context(Sidecar(keyed + pipelined(upstream.port, connections=1)))
    assert not share(upstream, *((sidecar.client(), target, []) for target in targets))


@pytest.mark.parametrize("other", [WEB, ADMIN], ids=["equal", "different"])
def test_only_equal_certificates_share_a_connection(stack, upstream, other):
    sidecar = stack.enter_context(TlsSidecar(pipelined(upstream.port, connections=1)))
    assert share(upstream, (TlsClient(sidecar.port, WEB), "/held", []),
                 (TlsClient(sidecar.port, other), "/next", [])) == (other is WEB)


@pytest.mark.parametrize("method", ["GET", "POST"])
def test_a_cookie_for_an_anonymous_request_ends_their_pipelining_on_all_workers(stack, upstream, method):
    sidecar = stack.enter_context(Sidecar(pipelined(upstream.port), workers=2))
    clients = [stack.enter_context(sidecar.client()) for _ in range(6)]

    def count_pipelined(*fields):
        before = endpoint(sidecar)["pipelined"]
        assert all(ask(client, fields=fields).status == 200 for client in clients)
        return endpoint(sidecar)["pipelined"] - before

    sidecar.get("/login", method=method, fields=[("Cookie", "session=old")])
    assert count_pipelined() == 6
    sidecar.get("/login", method=method)
    assert count_pipelined() == 0 and count_pipelined(("Cookie", "session=new")) == 6
    assert sidecar.reload(pipelined(upstream.port, depth=8))[0] == 200
    assert count_pipelined() == 0 and "sets cookies" in endpoint(sidecar)["pooled_because"]


@pytest.mark.parametrize("field, shared", [
    (("Cookie", "consent=yes"), False), (("Cookie", "session="), False), (("Authorization", "site"), False),
    (("Cookie", "consent=yes; session=new"), True)])
def test_credentials_that_got_a_new_cookie_may_belong_to_many_users(stack, upstream, field, shared):
    sidecar = stack.enter_context(Sidecar(pipelined(upstream.port, connections=1)))
    sidecar.get("/login", fields=[field])
    assert sidecar.reload(pipelined(upstream.port, connections=1, depth=8))[0] == 200
    assert share(upstream, *((sidecar.client(), target, [field]) for target in ("/held", "/next"))) == shared
    assert endpoint(sidecar)["kept_apart"] == (0 if shared else 5)


def test_anonymous_requests_that_wait_in_a_pipeline_leave_it_after_the_first_cookie(stack, upstream):
    sidecar = stack.enter_context(Sidecar(pipelined(upstream.port, connections=1)))
    clients = {target: stack.enter_context(sidecar.client()) for target in ("/held", "/1", "/2")}
    for depth, (target, client) in enumerate(clients.items(), 1):
        client.send(request_bytes(target))
        wait_until(lambda: counted(sidecar, "pipeline_depth") == depth)
    sidecar.get("/login", method="POST")
    upstream.gate.set()
    assert all(client.response().body == target.encode() for target, client in clients.items())
    assert not upstream.shared and set(upstream.times_seen().values()) == {1}


def test_admin_ui_shows_how_long_requests_wait_behind_others(stack, upstream):
    sidecar = stack.enter_context(Sidecar(pipelined(upstream.port, connections=1)))
    assert sidecar.get().status == 200 and endpoint(sidecar)["wait_behind_others_ms"] == 0
    began = clock.now()
    assert share(upstream, (sidecar.client(), "/held", []), (sidecar.client(), "/next", []),
                 lambda: clock.sleep(0.2))
    shown = sidecar.json("/overview")["clusters"][0]["endpoints"][0]
    assert shown["pipelined"] == 6
    assert 0.19 < 6 * shown["wait_behind_others_ms"] / 1000 < clock.now() - began + 0.01
