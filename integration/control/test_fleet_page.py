"""The HTML of the control plane's admin UI, and who may access it. test_fleet_browser.py opens it in a
browser."""
import concurrent.futures
import contextlib
import http.client
import json
import re
import socket
import subprocess

import pytest

from harness.clock import DEADLINE
from harness.control.control_plane import ControlPlane
from harness.monitoring.on_call import EVIL, NodeWithAdmin, register
from harness.protocols.pki import DOMAIN, ROOT, WEB, client_context, tls_section
from harness.sidecar import Sidecar, cluster, namespace_or_skip, route, run, wait_until

PATHS = ["/", "/fleet", "/fleet.json"]


@contextlib.contextmanager
def running(count=1, kind=NodeWithAdmin, **settings):
    control_plane = ControlPlane(count, kind, **settings)
    try:
        yield control_plane.start()
    finally:
        control_plane.stop()


@pytest.fixture(scope="module")
def node():
    with running() as control_plane:
        one, = control_plane.nodes
        register(one, "aaa", ["fine-0"], leads=["books"])
        register(one, "mmm", ["warned-0"], alerts=[{"id": "x", "what": EVIL + "y" * 5000}])
        register(one, "zzz", ["a-fine"])
        register(one, "zzz", ["b-broken"], application="unhealthy")
        register(one, "other", ["elsewhere-0"], prefix="mine/")
        yield one


def get(port, path="/", host="127.0.0.1", fields=None, method="GET", **options):
    kind = http.client.HTTPSConnection if "context" in options else http.client.HTTPConnection
    with contextlib.closing(kind(host, port, timeout=DEADLINE, **options)) as connection:
        connection.request(method, path, headers=fields or {})
        response = connection.getresponse()
        response.text = response.read().decode()
        return response


def headline(node):
    return re.search("<h1[^>]*>(.*?)</h1>", get(node.port).text)[1]


def test_both_ports_show_the_fleet_worst_first(node):
    for port, path in (node.port, "/"), (node.admin_port, "/"), (node.admin_port, "/fleet"):
        text = get(port, path).text
        assert re.findall(r"<tr><td>([\w-]+)", text) == ["b-broken", "a-fine", "warned-0", "fine-0"]
        assert "1 service is failing" in text and "books" in text
    head = get(node.port, method="HEAD")
    assert (head.status, head.text) == (200, "")


def test_the_json_is_that_of_ctl(node):
    printed = run("ctl", "--endpoints", f"127.0.0.1:{node.port}", "fleet", "--json").stdout
    assert json.loads(get(node.port, "/fleet.json").text)["services"] == json.loads(printed)["services"]


def test_a_service_or_a_prefix_can_be_chosen(node):
    for query, names in ("service=aaa", ["fine-0"]), ("prefix=mine%2F", ["elsewhere-0"]), ("prefix=%ff", []):
        assert re.findall(r"<tr><td>([\w-]+)", get(node.port, "/fleet?" + query).text) == names
    assert get(node.port, "/fleet?service=%zz").status == 400


def test_reports_are_escaped_and_bounded_under_a_strict_policy(node):
    response = get(node.port)
    assert "<img" not in response.text and "&lt;img" in response.text and "y" * 501 not in response.text
    policy = response.getheader("Content-Security-Policy")
    nonce, = set(re.findall(r"'nonce-(\w+)'", policy))
    assert "default-src 'none'" in policy and "unsafe" not in policy and "frame-ancestors 'none'" in policy
    assert response.text.count(f'nonce="{nonce}"') == 2 and nonce not in get(node.port).text
    assert get(node.port, "/fleet.json").getheader("X-Content-Type-Options") == "nosniff"


@pytest.mark.parametrize("path", PATHS)
def test_foreign_names_pages_and_proxies_are_refused(node, path):
    for fields in ({"Host": "evil.example"}, {"Origin": "http://evil.example"},
                   {"Via": "1.1 a", "Connection": "Via"}):
        assert get(node.admin_port, path, fields=fields).status == 403, fields
    assert get(node.port, "http://localhost" + path, fields={"Host": "evil.example"}).status == 403
    assert get(node.port, "http://evil.example" + path, fields={"Host": "localhost"}).status == 403


def test_a_request_through_a_local_sidecar_is_refused(node):
    with Sidecar(route(cluster="control") + cluster("control", node.port)) as sidecar:
        assert sidecar.get("/live", host="localhost").status == 200
        assert sidecar.get("/", host="localhost").status == 403


@pytest.mark.needs("curl")
def test_http2_follows_the_same_rules(node):
    def curl(*words):
        return subprocess.run(["curl", "-sS", "--noproxy", "*", "--http2-prior-knowledge", *words,
                               "-w", "%{http_version} %{http_code}", f"http://127.0.0.1:{node.port}/"],
                              capture_output=True, text=True, timeout=DEADLINE).stdout
    assert "b-broken" in curl() and curl().endswith("2 200")
    assert curl("-H", "Host: evil.example").endswith("2 403") and curl("-H", "Via: 2 a").endswith("2 403")


@pytest.mark.needs("namespaces")
def test_only_loopback_of_either_family_is_admitted():
    class OnAllAddresses(NodeWithAdmin):
        admin_host = "[::]"

    namespace = namespace_or_skip(addresses=["10.1.2.3"])
    with contextlib.closing(namespace), namespace.entered():
        subprocess.run(["ip", "addr", "add", "fd00::3/128", "dev", "lo", "nodad"], check=True)
        with running(kind=OnAllAddresses) as control_plane:
            port = control_plane.nodes[0].admin_port
            for path in PATHS:
                for host, status in ("127.0.0.1", 200), ("::1", 200), ("10.1.2.3", 403), ("fd00::3", 403):
                    assert get(port, path, host, {"Host": "localhost"}).status == status, (path, host)
                assert get(port, path, source_address=("10.1.2.3", 0)).status == 403
            assert get(port, "/live", "10.1.2.3").status == 200


def test_mutual_tls_still_guards_the_api_port():
    core = ROOT.issue(f"{DOMAIN}/core", "localhost", "127.0.0.1")

    class WithTls(NodeWithAdmin):
        def command(self):
            command = super().command()
            self.config.write_text(self.config.read_text() + tls_section(core.directory))
            return command

        def connect(self, timeout):
            return http.client.HTTPSConnection(self.host, self.port, timeout=timeout,
                                               context=client_context(WEB))

    with running(kind=WithTls, tls="mutual") as control_plane:
        one, = control_plane.nodes
        assert get(one.port, context=client_context(WEB)).status == 200 == get(one.admin_port).status
        with pytest.raises(OSError):
            get(one.port, context=client_context())


@pytest.mark.slow
def test_dead_voter_and_lost_leader_are_reported_unhealthy():
    with running(3) as control_plane:
        leader, followers = control_plane.leader(), control_plane.followers()
        register(leader, "shop", ["shop-0"])
        wait_until(lambda: headline(leader) == "All is well", DEADLINE, "all being well", 0.1)
        followers[0].kill()
        wait_until(lambda: f"control-plane voters: {followers[0].node_name}" in get(leader.port).text,
                   DEADLINE, "the dead voter", 0.1)
        assert headline(leader) != "All is well"
        followers[1].kill()
        wait_until(lambda: headline(leader) == "The state of the fleet is unknown", DEADLINE,
                   "the headline", 0.1)
        assert "shop-0" in get(leader.port).text


def test_clients_that_crowd_or_leave_and_a_stop_during_a_build():
    with running() as control_plane:
        one, = control_plane.nodes
        register(one, "shop", [f"shop-{number}" for number in range(200)])

        def request():
            client = socket.create_connection(("127.0.0.1", one.port), DEADLINE)
            client.sendall(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
            return client
        with concurrent.futures.ThreadPoolExecutor(10) as pool:
            assert all("shop-199" in page.text for page in pool.map(get, [one.port] * 20))
        for _ in range(100):
            request().close()
        wait_until(lambda: get(one.port).status == 200, DEADLINE, "the page")
        request().close()
