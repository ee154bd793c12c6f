"""Paths, ids and statuses arrive as they were sent, and the forwarding headers agree
(docs/http.md)."""
import contextlib
import subprocess

import pytest

from harness import toml_table
from harness.monitoring.exposition import scrape
from harness.protocols.frames import FrameClient
from harness.protocols.http2_upstream import Http2Upstream
from harness.sidecar import Sidecar, app, apps, ask, cluster, namespace_or_skip, route, wait_until
from harness.traffic.resilience import echo
from harness.wire import RawClient

KEYS = toml_table("[store.keys]", {"kind": "memory"})


@pytest.fixture(scope="module")
def pair():
    with app() as upstream, Sidecar(route(respond={}) + KEYS, workers=2) as sidecar:
        yield sidecar, upstream


@pytest.fixture
def upstream(pair):
    pair[1].clear(echo)
    return pair[1]


@pytest.fixture
def serve(pair, upstream):
    def with_routes(routes=route(cluster="app"), clusters=None, **inbound):
        sidecar = pair[0]
        sidecar.inbound = inbound
        status, response = sidecar.reload(routes + (clusters or cluster("app", upstream.port)) + KEYS)
        assert status == 200, response
        return sidecar

    return with_routes


def received_path(sidecar, target, **options):
    """Returns the path that the service received, or the status if the request was rejected.
    HTTP/1.1 and HTTP/2 must agree."""
    first = sidecar.get(target, **options)
    with FrameClient(sidecar.port) as client:
        second = client.get(target, authority=options.get("host", "test"))
    assert (first.status, first.status != 200 or first.body) == (second.status,
                                                                 second.status != 200 or second.body)
    return first.body.decode() if first.status == 200 else first.status


# ---- paths -------------------------------------------------------------------------------------------------

HARMLESS = ["/@scope%2fname", "/bucket/a//b?x=/../", "/queues/%2F/jobs", "/users/CORP%5Cann", "/a%3Ab;c"]
DANGEROUS = ["/a/../b", "//a", "/a%00", "/a/..;/b", "/a/%252e%252e/b"]
DENY = route("deny", match={"path_prefix": "/admin"}, respond={"status": 403})


@pytest.mark.parametrize("keys", [{}, {"match": {"path_prefix": "/"}}, {"rewrite": {"host": "inner"}}])
def test_every_path_passes_when_nothing_depends_on_it(serve, upstream, keys):
    sidecar = serve(route(cluster="app", **keys))
    for target in HARMLESS + DANGEROUS:
        with RawClient(upstream.port) as direct:
            assert received_path(sidecar, target) == ask(direct, target).body.decode() == target


def test_a_harmless_path_passes_beside_a_protected_route(serve):
    sidecar = serve(DENY + route(cluster="app"))
    assert [received_path(sidecar, target) for target in HARMLESS] == HARMLESS
    assert [received_path(sidecar, target) for target in DANGEROUS] == ["/b", "/a", 400, 400, 400]
    assert [received_path(sidecar, target) for target in ("/%61dmin", "/admin;x", "/admin%252Fx")] == [
        403, 400, 400]


def test_only_routes_that_the_request_can_reach_count(serve):
    sidecar = serve(route("deny", match={"host": "inner", "path": "/admin"}, respond={"status": 403})
                    + route(cluster="app"))
    assert received_path(sidecar, "/admin;x", host="inner") == 400
    assert received_path(sidecar, "/admin;x", host="outer") == "/admin;x"


def test_normalize_path_in_the_file_normalizes_every_path(serve):
    sidecar = serve(DENY + route(cluster="app"), normalize_path=True)
    assert [received_path(sidecar, target) for target in ("/a%2Fb", "/a//%62", "/shop;x")] == [
        400, "/a/b", "/shop;x"]
    assert received_path(serve(normalize_path=True), "/a//b") == "/a/b"


DISGUISED = ["/admin;x", "/admin%3Bx", "/%2561dmin", "/admin%252Fx", "/;x/admin", "/a/%252E%252E/admin",
             "/ADMIN;x"]


def test_normalize_path_rejects_a_path_that_could_be_read_as_a_guarded_one(serve):
    sidecar = serve(DENY + route("shop", match={"path": "/shop"}, cluster="app") + route(cluster="app"),
                    normalize_path=True)
    assert [received_path(sidecar, target) for target in DISGUISED] == [400] * len(DISGUISED)
    assert [received_path(sidecar, target) for target in ("//admin", "/admin/a;x", "/shop;id=1")] == [
        403, 403, "/shop;id=1"]


@pytest.mark.parametrize("first, rest", [
    ({"match": {"path_prefix": "/admin"}}, {}),
    ({"match": {"path_prefix": "/admin", "host": "inner"}, "rate_limit": {"rate": 1000}}, {}),
    ({"match": {"path_prefix": "/admin"}, "rate_limit": {"rate": 1000}}, {"rate_limit": {"rate": 1000}})])
def test_normalize_path_accepts_an_ambiguous_path_if_no_guard_is_lost(serve, first, rest):
    sidecar = serve(route("first", cluster="app", **first) + route(cluster="app", **rest),
                    normalize_path=True)
    assert [received_path(sidecar, target) for target in DISGUISED] == DISGUISED


def test_path_cannot_escape_a_rewrite(serve):
    sidecar = serve(route(cluster="app", rewrite={"prefix": "/tenant"}))
    assert [received_path(sidecar, target) for target in ("/a%2Fb", "/../b", "/%252e%252e/b")] == [
        "/tenant/a%2Fb", "/tenant/b", 400]
    sidecar = serve(route(cluster="app", match={"path_prefix": "/old"}, rewrite={"prefix": "/"}))
    assert [received_path(sidecar, target) for target in ("/old/a//b", "/old/%2Fhost")] == ["/a//b", 400]


def test_a_redirect_depends_on_the_path(serve):
    sidecar = serve(route(redirect={"scheme": "https"}))
    assert [sidecar.get(target).one("location") for target in ("/a%2Fb", "/a/../b")] == [
        b"https://test/a%2Fb", b"https://test/b"]


def test_no_path_interpretation_selects_another_key_range(serve):
    sidecar = serve(route(ranges={"key": "path:2", "from": {"": "app", "m": "app"}}))
    assert [received_path(sidecar, target) for target in ("/k/a%2Fz", "/k//z", "/k%2Fa/z")] == [
        "/k/a%2Fz", "/k/z", 400]


@pytest.mark.parametrize("key", ["path", "path:2"])
def test_spellings_of_a_path_have_one_hash(serve, key):
    with apps("a", "b", "c") as group:
        sidecar = serve(clusters=cluster("app", *[one.port for one in group], balance="maglev",
                                         hash_key=key))
        for number in range(8):
            targets = [f"/u/{number}", f"/u//{number}", f"/%75/%3{number}"]
            responses = [sidecar.get(target) for target in targets]
            assert [one.body.decode() for one in responses] == targets
            assert len({one.one("x-app") for one in responses}) == 1


def test_a_key_is_not_replayed_for_another_spelling(serve):
    sidecar = serve(route(cluster="app", idempotency={"store": "keys"}))
    assert [sidecar.get(target, method="POST", body=b"x", fields=[("Idempotency-Key", "spelling")]).status
            for target in ("/a//b", "/a/b", "/a//b")] == [200, 422, 200]


# ---- forwarding headers ------------------------------------------------------------------------------------

ADDRESSES = ["X-Real-IP", "Forwarded", "True-Client-IP", "Client-IP", "X-Client-IP", "CF-Connecting-IP",
             "X-Cluster-Client-IP", "X-Original-Forwarded-For", "X-Envoy-External-Address"]
BALANCED = [("X-Forwarded-For", "203.0.113.7"), ("X-Forwarded-Proto", "https")]
FORGED = ([(name, "192.0.2.66") for one in ADDRESSES for name in (one, one.replace("-", "_").lower())]
          + [("X_Forwarded_For", "192.0.2.66"), ("X-Forwarded-Host", "192.0.2.66:66"),
             ("X-Forwarded-Port", "66"), ("X-Forwarded-User", "192.0.2.66"), ("Outrider-Deadline-Ms", "0")])


def forwarded(sidecar, upstream, fields=(), host="shop"):
    assert sidecar.get(host=host, fields=fields).status == 200
    return [upstream.heads[-1].one("x-forwarded-" + name).decode()
            for name in ("for", "proto", "host", "port")]


def test_the_port_is_the_one_that_the_client_used(serve, upstream):
    sidecar = serve()
    for host, port in {"shop:8080": "8080", "shop": "80", "[::1]": "80", "[::1]:81": "81",
                       "10.0.0.1": "80"}.items():
        assert forwarded(sidecar, upstream, host=host) == ["127.0.0.1", "http", host, port]


def test_the_port_agrees_with_the_headers_of_a_trusted_proxy(serve, upstream):
    sidecar = serve(trust_forwarded=True)
    for more, expected in [([], ["inner:8080", "8080"]),
                           ([("X-Forwarded-Host", "shop")], ["shop", "443"]),
                           ([("X-Forwarded-Host", "shop:8443, b:1")], ["shop:8443, b:1", "8443"]),
                           ([("X-Forwarded-Port", "9")], ["inner:8080", "9"])]:
        assert forwarded(sidecar, upstream, BALANCED + more, "inner:8080")[2:] == expected


@pytest.mark.parametrize("name, value", [("X-Forwarded-Proto", "https"), ("X-Forwarded-Host", "shop:8443")])
def test_the_port_does_not_contradict_a_header_rule(serve, upstream, name, value):
    sidecar = serve(route(cluster="app", headers={"request": {"set": {name: value}}}))
    assert sidecar.get().status == 200
    assert not upstream.heads[-1].all("x-forwarded-port")


@pytest.mark.parametrize("trust, expected", [
    (False, ["127.0.0.1", "http", "shop", "80"]),
    (["10.0.0.0/8", "::1", "unix:"], ["127.0.0.1", "http", "shop", "80"]),
    (["10.0.0.0/8", "127.0.0.0/8"], ["203.0.113.7, 127.0.0.1", "https", "shop", "443"])])
def test_a_listed_balancer_is_trusted_with_two_headers_only(serve, upstream, trust, expected):
    sidecar = serve(trust_forwarded=trust, pass_forwarded=["10.0.0.0/8"])
    assert forwarded(sidecar, upstream, BALANCED + FORGED) == expected
    assert not [name for name, value in upstream.heads[-1].fields if b"192.0.2.66" in value]


def forwarding_fields(head):
    return [(name.decode().lower(), value.decode()) for name, value in head.fields
            if name.lower() not in (b"host", b"via", b"x-request-id")]


@pytest.mark.parametrize("http2", [False, True])
@pytest.mark.parametrize("fields", [
    BALANCED + [(name, "a") for name in ADDRESSES + ["X-Forwarded-Host", "X-Forwarded-User"]] + BALANCED,
    [("X-Real-IP", "203.0.113.7")], [("Forwarded", "proto=https")]])
def test_the_headers_of_a_local_proxy_pass_as_they_came(serve, upstream, fields, http2):
    never = [("Outrider-Deadline-Ms", "0"), ("Outrider-Passed", "https"), ("X_Forwarded_For", "192.0.2.66")]
    with RawClient(serve().port, http2=http2) as client:
        assert ask(client, fields=fields + never).status == 200
    assert forwarding_fields(upstream.heads[-1]) == [(name.lower(), value) for name, value in fields]


def test_a_rewritten_host_is_named_beside_passed_headers(serve, upstream):
    serve(route(cluster="app", rewrite={"host": "inner"})).get(host="shop", fields=BALANCED)
    assert upstream.heads[-1].one("x-forwarded-host") == b"shop"


def test_passed_through_headers_are_not_trusted(serve):
    sidecar = serve(route(redirect={"host": "new"}))
    assert sidecar.get(fields=BALANCED).one("location") == b"http://new/"


@pytest.mark.parametrize("name, keys", [
    ("X-Forwarded-Host", {}), ("X-Forwarded-User", {"scope": ["header:X-Forwarded-User"]}),
    ("X-Forwarded-Prefix", {"mode": "content", "scope": ["header:Authorization"]})])
def test_a_response_is_not_replayed_for_another_passed_value(serve, upstream, name, keys):
    sidecar = serve(route(cluster="app", match={"path": "/"}, idempotency={"store": "keys", **keys}))
    more = [("Authorization", "a")] if "mode" in keys else [("Idempotency-Key", name)]
    upstream.clear(lambda one: (one.read_body(), one.reply(body=one.request.one(name.lower()))))
    first, again, other = [sidecar.get(method="POST", body=b"x", fields=[(name, value), *more])
                           for value in "aab"]
    assert first.body == again.body == b"a"
    if name == "X-Forwarded-Host":
        assert (other.status, len(upstream.heads)) == (409, 1)
    else:
        assert (other.body, len(upstream.heads)) == (b"b", 2)


@pytest.mark.slow
def test_a_remote_proxy_must_be_listed_and_its_address_is_appended():
    with contextlib.closing(namespace_or_skip()) as namespace, namespace.entered(), app() as upstream, \
            Sidecar(route(cluster="app") + cluster("app", upstream.port)) as sidecar:
        subprocess.run(["ip", "address", "add", "10.0.0.9/32", "dev", "lo"], check=True)

        def received():
            with RawClient(sidecar.port, source="10.0.0.9") as client:
                assert ask(client, fields=BALANCED + [("X-Forwarded-User", "ann")]).status == 200
            return [upstream.heads[-1].one("x-forwarded-" + name) for name in ("for", "proto", "user")]

        assert received() == [b"10.0.0.9", b"http", None]
        sidecar.inbound = {"pass_forwarded": ["10.0.0.0/8"]}
        assert sidecar.reload()[0] == 200
        assert received() == [b"203.0.113.7, 10.0.0.9", b"https", b"ann"]


def test_a_rate_limit_tells_the_clients_of_a_balancer_apart(serve):
    sidecar = serve(route(cluster="app", rate_limit={"rate": 0.01, "burst": 1,
                                                     "key": "header:X-Forwarded-For"}),
                    trust_forwarded=["127.0.0.1"])
    assert [sidecar.get(fields=[("X-Forwarded-For", f"203.0.113.{n}")]).status for n in (1, 2, 1)] == [
        200, 200, 429]
    forged = [("X-Forwarded-For", "192.0.2.66, 203.0.113.1, 127.0.0.1")]
    assert sidecar.get(fields=forged).status == 429


def test_a_route_with_escapes_is_not_evaded_by_a_plain_path(serve):
    sidecar = serve(route("deny", match={"path_prefix": "/c%2B%2B"}, respond={"status": 403})
                    + route(cluster="app"))
    assert [sidecar.get(path).status for path in ("/c%2B%2B/x", "/c++/x")] == [403, 400]


def test_the_log_and_admin_ui_name_the_key(upstream):
    def advice():
        return [one for one in sidecar.json("/overview")["alerts"] if "trust_forwarded" in one["action"]]

    def ask_and_wait_for_the_count(fields):
        before = len(sidecar.access_lines())
        assert sidecar.get(fields=fields).status == 200
        wait_until(lambda: len(sidecar.access_lines()) > before)

    with Sidecar(route(cluster="app") + cluster("app", upstream.port), workers=2,
                 inbound={"pass_forwarded": False}) as sidecar:
        ask_and_wait_for_the_count([])
        assert not advice()
        for _ in range(3):
            ask_and_wait_for_the_count(BALANCED)
            assert sidecar.reload()[0] == 200
        (alert,) = advice()
        assert "127.0.0.1" in alert["what"] and not alert["failing"]
        sidecar.inbound = {"trust_forwarded": ["127.0.0.1"]}
        assert sidecar.reload()[0] == 200
        ask_and_wait_for_the_count(BALANCED)
        assert not advice()
        assert wait_until(lambda: sidecar.log().count("trust_forwarded")) == 1


# ---- ids and statuses --------------------------------------------------------------------------------------


def test_ids_arrive_as_they_were_sent_and_no_trace_is_invented(serve, upstream):
    sidecar = serve()
    ids = [("X-Request-Id", "order-7"), ("traceparent", f"00-{'5b' * 16}-{'7c' * 8}-01"),
           ("tracestate", "a=b")]
    assert sidecar.get(fields=ids).one("x-request-id") == b"order-7"
    assert [(name, upstream.heads[-1].one(name.lower()).decode()) for name, _ in ids] == ids
    assert sidecar.get(fields=[("X-Request-Id", 'a "b"')]).status == 200
    assert len(upstream.heads[-1].one("x-request-id")) == 32
    assert not upstream.heads[-1].all("traceparent")


@pytest.mark.parametrize("status", [600, 999])
@pytest.mark.parametrize("protocol", ["http1", "http2"])
def test_a_status_up_to_999_passes_is_stored_and_is_counted(serve, upstream, protocol, status):
    upstream.clear(lambda exchange: (exchange.read_body(), exchange.reply(status)))
    name = f"{protocol}-{status}"
    with Http2Upstream(lambda stream: stream.reply(status=status)) as second:
        port = (second if protocol == "http2" else upstream).port
        sidecar = serve(route(name, cluster="app", idempotency={"store": "keys"}),
                        cluster("app", port, protocol=protocol,
                                outlier={"consecutive_failures": 1, "max_ejected_percent": 100}))
        with FrameClient(sidecar.port) as client:
            assert (sidecar.get().status, client.get().status) == (status, status)
        for replayed in (None, b"true"):
            response = sidecar.get(method="POST", body=b"x", fields=[("Idempotency-Key", name)])
            assert (response.status, response.body, response.one("idempotent-replayed")) == (
                status, b"ok", replayed)
        wait_until(lambda: scrape(sidecar).sum("outrider_http_requests_total", route=name,
                                               code=str(status)) == 4)
        wait_until(lambda: [line["status"] for line in sidecar.access_lines()
                            if line["route"] == name] == [status] * 4)
        assert sidecar.json("/clusters")["clusters"][0]["endpoints"][0]["state"] != "ejected"
