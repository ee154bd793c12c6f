"""Tests what real upstreams require: health checks that ask for a role, and a public server's name and root
certificates."""
import pytest

from harness import free_port
from harness.monitoring.exposition import scrape
from harness.protocols.pki import ROOT, UNTRUSTED, WEB, TlsSidecar, TlsUpstream
from harness.sidecar import Sidecar, app, cluster, route, wait_until
from harness.traffic.resilience import endpoint_of
from harness.upstream import ScriptedUpstream

CHECK = {"interval": "10s", "timeout": "10s"}


def to(endpoint, route_keys=None, **keys):
    return route(cluster="app", **(route_keys or {})) + cluster("app", endpoint, **keys)


@pytest.fixture(scope="module")
def sidecar():
    """Yields a sidecar whose system root certificates are those of the UNTRUSTED CA."""
    with Sidecar(route(respond={}), environment={"SSL_CERT_FILE": str(UNTRUSTED.ca)}) as one:
        yield one


def use(sidecar, body):
    status, result = sidecar.reload(body)
    assert status == 200, result


def first_verdict(sidecar, port):
    return wait_until(lambda: (state := endpoint_of(sidecar, port)["state"]) != "new" and state, 20)


# ---- health checks -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("keys, status, body, verdict", [
    ({}, 429, b"", "unhealthy"),
    ({"expect_status": [200, 429]}, 429, b"", "healthy"),
    ({"expect_status": [200, 429]}, 204, b"", "unhealthy"),
    ({"expect_status": ["3xx"]}, 301, b"", "healthy"),
    ({"expect_body": "Leader"}, 200, b"x" * 40000 + b"Leader", "healthy"),
    ({"expect_body": "Leader"}, 200, b"Follower", "unhealthy"),
    ({"expect_body": "Leader"}, 500, b"Leader", "unhealthy"),
    ({"expect_status": [503], "expect_body": "standby"}, 503, b"a standby", "healthy"),
], ids=range(8))
def test_status_and_body_decide(sidecar, keys, status, body, verdict):
    with ScriptedUpstream(lambda exchange: exchange.reply(status, body)) as upstream:
        use(sidecar, to(upstream.port, health={**CHECK, **keys}))
        assert first_verdict(sidecar, upstream.port) == verdict


@pytest.mark.parametrize("protocol", ["http1", "http2"])
def test_a_check_carries_query_and_headers_to_its_own_port(sidecar, protocol):
    target = "/primary?key=sesame&lag=1MB&access_token=sesame"
    with app() as upstream, app() as management:
        use(sidecar, to(upstream.port, protocol=protocol, health={
            **CHECK, "path": target, "port": management.port,
            "headers": {"Authorization": "Bearer sesame", "accept": "application/json"}}))
        assert first_verdict(sidecar, upstream.port) == "healthy"
        check = management.heads[0]
        assert (check.target, check.one("host")) == (target.encode(), b"127.0.0.1:%d" % management.port)
        assert (check.one("authorization"), check.one("accept")) == (b"Bearer sesame", b"application/json")
        assert not upstream.connections
        shown = sidecar.admin("/config").body
        assert b"sesame" not in shown and b"/primary?key=***&lag=1MB&access_token=***" in shown


def test_a_good_management_port_does_not_bring_back_an_endpoint_that_refuses(sidecar):
    def failed_checks():
        return scrape(sidecar).value("outrider_health_checks_total", cluster="app", result="failed")

    port = free_port()
    with app() as management:
        use(sidecar, to(port, health={**CHECK, "port": management.port}, limits={"hold": "60s"}))
        assert first_verdict(sidecar, port) == "healthy"
        before = failed_checks()
        with sidecar.client() as client:
            client.send(b"GET /held HTTP/1.1\r\nHost: test\r\n\r\n")
            wait_until(lambda: failed_checks() >= before + 3, what="probes of the endpoint's own port")
            assert len(management.heads) == 1
            with ScriptedUpstream(port=port):
                assert client.response().body == b"/held"


@pytest.mark.parametrize("endpoint, keys, words", [
    (1, {"health": {"path": "/a?b c"}}, "percent-encoded"),
    (1, {"health": {"expect_status": [101]}}, "200 to 599"),
    (1, {"health": {"expect_status": 204}}, "[204]"),
    (1, {"health": {"headers": {"Host": "a"}}}, "host in a health check"),
    (1, {"health": {"headers": {"X-A": "a\r\nX-B: b"}}}, "line breaks"),
    (1, {"health": {"kind": "tcp", "expect_body": "a"}}, "has no effect"),
    (1, {"health": {"kind": "grpc", "expect_status": [200]}}, "has no effect"),
    ("unix:/run/app", {"health": {"port": 1}}, "Unix socket"),
    (1, {"ca": str(ROOT.ca)}, "plain text"),
    (1, {"ca": str(ROOT.ca), "tls": "mutual"}, "[tls] section"),
    (1, {"ca": "/absent/ca.crt", "tls": "public"}, "cluster app: the ca file cannot be read"),
])
def test_mistakes_are_refused(sidecar, endpoint, keys, words):
    status, result = sidecar.reload(to(endpoint, **keys))
    assert status == 422 and words in result["messages"][0], result


# ---- a public server ---------------------------------------------------------------------------------------


def reply_with_host(exchange):
    exchange.reply(body=exchange.request.one("host"))


def test_a_public_server_gets_its_own_name(sidecar):
    with TlsUpstream(UNTRUSTED.issue("api.example", "localhost"), reply_with_host, asks=False) as api:
        own = b"api.example:%d" % api.port
        use(sidecar, to(api.port, tls="public", server_name="api.example", health=CHECK))
        for host in ("localhost", "LocalHost:8080", "127.0.0.1:8080", "10.1.2.3", "[::1]:8080"):
            assert sidecar.get(host=host).body == own
            assert api.heads[-1].one("x-forwarded-host") == host.encode()
        assert (api.heads[0].one("user-agent"), api.heads[0].one("host")) == (b"outrider-health", own)
        for host in ("shop.example", "localhost.example", "1.example:80"):
            assert sidecar.get(host=host).body == host.encode()
        use(sidecar, to(api.port, {"rewrite": {"host": "127.0.0.9"}},
                        tls="public", server_name="api.example"))
        assert sidecar.get(host="localhost").body == b"127.0.0.9"
        use(sidecar, to(f"localhost:{api.port}", tls="public"))
        assert sidecar.get(host="127.0.0.1").body == b"localhost:%d" % api.port


@pytest.mark.slow
def test_ca_replaces_the_roots_of_the_system_and_is_renewed(sidecar, tmp_path):
    ca = tmp_path / "ca.crt"
    ca.write_bytes(ROOT.root)
    with TlsUpstream(asks=False) as private, TlsUpstream(UNTRUSTED.issue("127.0.0.1"), asks=False) as public:
        for port, keys, status in ((private.port, {}, 502), (private.port, {"ca": str(ca)}, 200),
                                   (private.port, {}, 502), (public.port, {"ca": str(ca)}, 502)):
            use(sidecar, to(port, tls="public", limits={"hold": "0s"}, **keys))
            wait_until(lambda: (sidecar.get().status == 200) == (status == 200), what=f"{status} with {keys}")
        assert not public.heads
        ca.write_bytes(UNTRUSTED.root)
        wait_until(lambda: sidecar.get().status == 200, 30, "the renewed roots", interval=0.2)


def test_mutual_tls_shows_our_certificate_to_a_server_of_other_roots():
    with TlsUpstream(UNTRUSTED.issue("127.0.0.1"), reply_with_host) as partner, \
            TlsSidecar(to(partner.port, tls="mutual", ca=str(UNTRUSTED.ca)), WEB, "off") as sidecar:
        assert sidecar.get(host="localhost").body == b"localhost"
        assert partner.connections[0].peer["subjectAltName"] == (("URI", WEB.name),)
