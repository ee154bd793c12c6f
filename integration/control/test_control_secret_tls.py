"""Nodes, sidecars and `outrider ctl` encrypt control-plane traffic with keys derived from the secret."""
import contextlib
import hmac
import itertools
import os
import socket
import ssl
import subprocess

import pytest

from harness import clock, free_port, toml_table
from harness.clock import DEADLINE
from harness.control.coordination import EtcdCluster
from harness.control.control_plane import CONTROL_SECRET, ControlNode, ControlPlane, token_field
from harness.control.rolling import RollingRestarts
from harness.control.tls_node import TlsNode, files_of
from harness.faults.far_link import Eavesdropper, FarLink
from harness.protocols.pki import (ADMIN, LEDGER, ROOT, WEB, ReturningClient, TlsUpstream, client_context,
                                   tls_section)
from harness.sidecar import Sidecar, request_bytes, route, run, wait_until

NEW, UNKNOWN = "the next secret, of at least 32 characters", "a secret that no control-plane node knows"
PLAIN_REQUESTS = 'outrider_plaintext_requests_total{listener="api"}'
PROTOCOL_FAILURES = 'outrider_tls_handshakes_total{listener="api",outcome="protocol"}'
TOKEN = token_field(CONTROL_SECRET)["Authorization"]


@contextlib.contextmanager
def one_node(kind=ControlNode, **settings):
    control_plane = ControlPlane(1, kind, **settings)
    try:
        yield control_plane.start().nodes[0]
    finally:
        control_plane.stop()


@pytest.fixture(scope="module")
def node():
    with one_node(secret=[NEW, CONTROL_SECRET]) as one:
        yield one


def ctl(ports, *words, secret=CONTROL_SECRET, **variables):
    return run("ctl", "--endpoints", ",".join(f"127.0.0.1:{port}" for port in ports), *words,
               env={**os.environ, "OUTRIDER_CONTROL_SECRET": secret, **variables})


def sidecar_at(*ports, **control):
    """Returns a sidecar that uses the nodes at `ports`. Starting it does not wait until it is ready."""
    control = {"endpoints": [f"127.0.0.1:{port}" for port in ports], "secret": CONTROL_SECRET, **control}
    sidecar = Sidecar(toml_table("[node]", {"name": "a", "service": f"shop-{free_port()}"})
                      + toml_table("[control]", control) + route(respond={"body": "local"}))

    def listens():
        with contextlib.suppress(OSError):
            return sidecar.admin("/live").status == 200

    sidecar.ready = listens
    return sidecar


def await_registration(sidecar):
    wait_until(lambda: sidecar.json("/rollout")["registered"], what="the registration")


class SegmentingRelay(FarLink):
    """Relays connections, and delivers a ClientHello in many TCP segments, even within its header."""

    def __init__(self, to):
        super().__init__(to, round_trip=0, rate=0)

    def _carry(self, source, sink):
        sizes = itertools.chain([1, 3, 1, 4, 100], itertools.repeat(1400))
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while piece := source.recv(next(sizes)):
                sink.sendall(piece)
                clock.sleep(0.005)
            sink.shutdown(socket.SHUT_WR)


def derived(secret, label):
    """Derives the TLS identity or key from the secret. The formula must never change, because clients of
    different releases must derive the same values."""
    return hmac.digest(secret.encode(), b"outrider tls " + label, "sha256").hex()


def openssl_request(port, key, *options):
    """Sends a request without a token, and returns OpenSSL's output.

    The TLS handshake uses `key` as the pre-shared key, and the PSK identity of CONTROL_SECRET.
    """
    request = "POST /v3/auth/status HTTP/1.1\r\nHost: a\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}"
    return subprocess.run(
        ["openssl", "s_client", "-connect", f"127.0.0.1:{port}", "-ign_eof", "-psk", key, "-psk_identity",
         "outrider-" + derived(CONTROL_SECRET, b"identity"), *options],
        input=request, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, timeout=DEADLINE).stdout


def test_an_eavesdropper_sees_no_token_and_no_data(node, tmp_path):
    with Eavesdropper(node.port) as relay, sidecar_at(relay.port) as sidecar:
        await_registration(sidecar)
        wait_until(lambda: node.metric("outrider_control_watchers"), what="the sidecar's watch")
        for line in "kv put a b", "watch a --revision 1 --count 1", f"snapshot save {tmp_path}/backup":
            done = ctl([relay.port], *line.split())
            assert done.returncode == 0 and "TLS" not in done.stderr, done
        assert sidecar.json("/config")["control"]["tls"] == "secret"
        assert {stream[:2] == b"\x16\x03" for stream in relay.streams if len(stream) > 1} == {True}
        assert not any(map(relay.saw, ("HTTP/1.1", TOKEN, derived(CONTROL_SECRET, b"key"))))


@pytest.mark.parametrize("first, second", [
    pytest.param({}, {}, id="one secret"),
    pytest.param({"secret": [UNKNOWN, CONTROL_SECRET]}, {"secret": [NEW, CONTROL_SECRET]}, id="lists",
                 marks=pytest.mark.slow),
    pytest.param({"allow_anonymous": True}, {"allow_anonymous": True}, id="anonymous",
                 marks=pytest.mark.slow),
    pytest.param({"tls": "optional"}, {}, id="one certificate", marks=pytest.mark.slow),
    pytest.param({"tls": "mutual"}, {"tls": "mutual"}, id="certificates", marks=pytest.mark.slow)])
def test_an_eavesdropper_between_nodes_sees_no_data(first, second):
    control_plane = ControlPlane(2, TlsNode, tls="off", secret=CONTROL_SECRET, election_timeout="500ms")
    value = "a stored password " * 10_000
    with contextlib.ExitStack() as stack:
        relays = [stack.enter_context(Eavesdropper(one.peer_port)) for one in control_plane.nodes]
        for one, relay, settings in zip(control_plane.nodes, relays, (first, second)):
            control_plane.peers[one.node_name] = f"127.0.0.1:{relay.port}"
            one.settings.update(settings)
        stack.callback(control_plane.stop)
        control_plane.start().nodes[0].put("a", value)
        assert control_plane.nodes[1].range("a") == {"a": value}
        assert sum(len(stream) for relay in relays for stream in relay.streams) > len(value)
        # The handshake between nodes carries their API addresses.
        for words in "a stored password", *control_plane.endpoints.split(","):
            assert not any(relay.saw(words) for relay in relays), words


def test_nodes_with_certificates_still_need_a_common_secret():
    control_plane = ControlPlane(2, TlsNode, tls="mutual", secret=CONTROL_SECRET)
    control_plane.nodes[1].settings["secret"] = UNKNOWN
    with control_plane.nodes[0] as first, control_plane.nodes[1] as second:
        for one in first, second:
            one.wait_for_log("give both a common control.secret")
            assert "is connected" not in one.log(None)


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["off", "optional", "mutual"])
def test_a_node_joins_with_one_secret_of_its_list(mode):
    with one_node(TlsNode, tls=mode, secret=CONTROL_SECRET) as one:
        one.put("a", "b")
        address = f"127.0.0.1:{(port := free_port())}"
        one.call("/cluster/member/add", {"peerURLs": [address], "isLearner": True})
        with TlsNode("core-1", free_port(), port, {**one.settings["peers"], "core-1": address}, join=True,
                     tls=mode, secret=[NEW, CONTROL_SECRET]):
            wait_until(lambda: one.metric("outrider_control_peers_connected") == 1, what="the new node")


def test_tls_off_uses_plain_text(node):
    with Eavesdropper(node.port) as relay, sidecar_at(relay.port, tls="off") as sidecar:
        await_registration(sidecar)
        assert relay.saw(TOKEN)
    for words, variables in (["--tls", "off"], {}), ([], {"OUTRIDER_CONTROL_TLS": "off"}):
        with Eavesdropper(node.port) as relay:
            assert ctl([relay.port], *words, "kv", "put", "a", "b", **variables).returncode == 0
            assert relay.saw(TOKEN)


def test_ctl_rejects_conflicting_tls_options(node):
    for words, secret in ((["--tls", "secret"], ""), (["--tls", "mutual"], CONTROL_SECRET),
                          (["--tls", "off", "--cacert", ROOT.ca], CONTROL_SECRET)):
        done = ctl([node.port], *words, "status", secret=secret)
        assert done.returncode == 2 and "--tls" in done.stderr, done


def test_the_handshake_uses_tls_1_3_with_ecdhe(node):
    said = openssl_request(node.port, derived(CONTROL_SECRET, b"key"), "-groups", "X25519")
    assert "200 OK" in said and "Reused, TLSv1.3" in said and "X25519" in said, said
    assert "200 OK" not in openssl_request(node.port, derived(CONTROL_SECRET, b"key"), "-tls1_2")


@pytest.mark.parametrize("mode", ["off", "optional", "public"])
def test_a_copied_identity_or_token_does_not_replace_the_key(mode):
    with one_node(TlsNode, tls=mode, secret=CONTROL_SECRET) as one:
        assert "200 OK" in openssl_request(one.port, derived(CONTROL_SECRET, b"key"))
        for key in TOKEN, derived(CONTROL_SECRET, b"identity"):
            assert "200 OK" not in openssl_request(one.port, key)
            # With this cipher suite, the node ignores the pre-shared key and falls back to certificates.
            assert "200 OK" not in openssl_request(one.port, key, "-ciphersuites", "TLS_AES_256_GCM_SHA384",
                                                   "-cert", WEB.certificate, "-key", WEB.key)


def test_a_returning_client_still_needs_the_secret():
    with one_node(TlsNode, tls="public", secret=CONTROL_SECRET) as one:
        for version in ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3:
            client = ReturningClient(version)
            put = request_bytes("/v3/kv/put", method="POST", body=b'{"key":"YQ==","value":"Yg=="}')
            statuses = [client.visit(one.port, put) for _ in range(2)]
            assert statuses[0] in (400, 401) and statuses[1] == statuses[0]
            assert not client.resumed and not client.session.has_ticket


def test_a_server_that_knows_a_retired_secret_gets_no_token_for_the_new_one(tmp_path):
    port, output = free_port(), tmp_path / "output"
    command = ["openssl", "s_server", "-quiet", "-nocert", "-accept", f"127.0.0.1:{port}",
               "-psk", derived(CONTROL_SECRET, b"key"),
               "-psk_identity", "outrider-" + derived(CONTROL_SECRET, b"identity")]
    with output.open("wb") as file, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=file) as server:
        try:
            with sidecar_at(port, secret=[CONTROL_SECRET, NEW]):
                wait_until(lambda: b"\r\n\r\n" in output.read_bytes(), what="a request")
        finally:
            server.kill()
    assert "POST /v3/" in output.read_text()
    assert token_field(NEW)["Authorization"] not in output.read_text()


@pytest.mark.parametrize("mode", ["off", "optional"])
def test_a_sidecar_tries_each_of_its_secrets(mode):
    secrets = [UNKNOWN, UNKNOWN + "!", NEW, CONTROL_SECRET]
    with one_node(TlsNode, tls=mode, secret=CONTROL_SECRET) as one, \
         sidecar_at(one.port, secret=secrets) as sidecar:
        await_registration(sidecar)
        wait_until(lambda: one.metric("outrider_control_watchers"), what="the sidecar's watch")
        assert "secret is wrong" not in sidecar.log(None) and "TLS with" not in sidecar.log(None)


@pytest.mark.parametrize("mode", ["off", "optional"])
def test_a_wrong_secret_is_reported_on_both_ends(mode):
    with one_node(TlsNode, tls=mode, secret=CONTROL_SECRET) as one:
        done = ctl([one.port], "kv", "get", "a", secret=UNKNOWN)
        assert done.returncode == 1 and "secret is wrong" in done.stderr and "off" not in done.stderr, done
        one.wait_for_log("the client's secret is not in this node's control.secret")
        with sidecar_at(one.port, secret=[UNKNOWN, NEW]) as sidecar:
            sidecar.wait_for_log("secret is wrong")
            assert sidecar.admin("/ready").status == 503


def error_of(done):
    """Returns ctl's error. Another thread writes the log, so its lines can come before or after that one."""
    [error] = [line for line in done.stderr.splitlines() if line.startswith("outrider")]
    return error


def test_clients_never_fall_back_to_plain_text(tmp_path):
    with one_node() as plain, Eavesdropper(plain.port) as relay:
        for line in "kv put a b", f"snapshot save {tmp_path}/backup":
            done = ctl([relay.port], "--timeout", "3s", *line.split())
            error = error_of(done)
            assert done.returncode == 1 and "--tls off" in error and "wrong" not in error, done
        with sidecar_at(relay.port) as sidecar:
            sidecar.wait_for_log('set tls = "off" in [control]')
            wait_until(lambda: b"control.tls" in sidecar.admin("/ready").body, what="the reason")
            clock.advance(30)
            assert sidecar.admin("/ready").status == 503
        assert not relay.saw("POST") and not relay.saw(TOKEN)


def advises_plain_text(said):
    return 'tls = "off"' in said or "--tls off" in said


@pytest.mark.parametrize("other", ["has the secret", "has another secret", "is down"])
def test_one_plain_text_endpoint_causes_no_advice_to_turn_tls_off(node, tmp_path, other):
    secret = UNKNOWN if other == "has another secret" else CONTROL_SECRET
    with one_node() as plain:
        ports = plain.port, free_port() if other == "is down" else node.port
        for line in "status", "kv put a b", f"snapshot save {tmp_path}/backup":
            done = ctl(ports, "--timeout", "500ms", *line.split(), secret=secret)
            assert "responded in plain text" in done.stderr, done
            assert not advises_plain_text(done.stdout + done.stderr), done
        with sidecar_at(*ports, secret=secret) as sidecar:
            sidecar.wait_for_log("responded in plain text")
            assert not advises_plain_text(sidecar.log(None) + sidecar.admin("/overview").body.decode())


def test_an_endpoint_that_once_used_tls_causes_no_advice_to_turn_it_off():
    with one_node(secret=CONTROL_SECRET) as one, sidecar_at(one.port) as sidecar:
        await_registration(sidecar)
        one.kill()
        del one.settings["secret"]
        one.start()
        sidecar.wait_for_log("responded in plain text")
        assert not advises_plain_text(sidecar.log(None) + sidecar.admin("/overview").body.decode())


def test_clients_advise_plain_text_if_every_endpoint_uses_it():
    with one_node() as first, one_node() as second:
        done = ctl([first.port, second.port], "--timeout", "1s", "kv", "get", "a")
        assert done.returncode == 1 and "--tls off" in error_of(done), done
        with sidecar_at(first.port, second.port) as sidecar:
            sidecar.wait_for_log('set tls = "off" in [control]')


@pytest.mark.needs("etcd")
def test_etcd_requires_tls_off():
    with EtcdCluster(1) as etcd:
        with sidecar_at(*etcd.ports) as sidecar:
            sidecar.wait_for_log('set tls = "off" in [control]')
        with sidecar_at(*etcd.ports, tls="off") as sidecar:
            await_registration(sidecar)


def test_clients_reject_even_a_trusted_certificate():
    requests = []
    with TlsUpstream(LEDGER, requests.append, asks=False) as impostor:
        done = ctl([impostor.port], "--timeout", "3s", "kv", "get", "a", SSL_CERT_FILE=str(ROOT.ca))
        assert not requests, "a server without the secret received a request"
        assert done.returncode == 1 and "presented a certificate" in done.stderr, done
        sidecar = sidecar_at(impostor.port)
        sidecar.body += tls_section(WEB.directory)
        with sidecar:
            sidecar.wait_for_log("presented a certificate")
    assert not requests


def test_clients_fail_over_from_servers_that_lack_the_secret(node):
    with one_node() as plain, one_node(secret=UNKNOWN) as other, TlsUpstream(asks=False) as impostor:
        ports = plain.port, other.port, impostor.port, node.port
        # Each client starts at a random endpoint.
        for _ in range(8):
            assert ctl(ports, "--timeout", "30s", "kv", "put", "a", "b").returncode == 0
        with sidecar_at(*ports) as sidecar:
            await_registration(sidecar)
            wait_until(lambda: sidecar.admin("/ready").status == 200, what="readiness")


def test_optional_mode_counts_the_secret_as_plain_text():
    with one_node(TlsNode, tls="optional", secret=CONTROL_SECRET) as one:
        assert ctl([one.port], *files_of(ADMIN), "kv", "put", "a", "b").returncode == 0
        assert one.metric(PLAIN_REQUESTS) == 0
        assert ctl([one.port], "kv", "put", "a", "b").returncode == 0
        assert one.metric(PLAIN_REQUESTS) > 0


def test_mutual_mode_never_accepts_the_secret_instead_of_a_certificate():
    with one_node(TlsNode, tls="mutual", secret=CONTROL_SECRET) as one:
        done = ctl([one.port], "--timeout", "3s", "kv", "put", "a", "b")
        assert done.returncode == 1 and 'tls = "mutual"' in done.stderr, done
        assert "200 OK" not in openssl_request(one.port, derived(CONTROL_SECRET, b"key"))
        assert not one.range("a")


def test_a_node_without_certificates_explains_why_it_rejects_other_tls_clients(node):
    with socket.create_connection(("127.0.0.1", node.port), DEADLINE) as connection, pytest.raises(OSError):
        client_context(WEB).wrap_socket(connection)
    node.wait_for_log('the client expects a certificate, but this node has tls = "off"')


@pytest.mark.parametrize("fragment", [b"", b"\x01\x00\x02\x00", b"\x01\x00\x80\x00".ljust(16384, b"\x00")],
                         ids=["empty", "header", "largest"])
def test_partial_client_hellos_hold_no_handshake_slot(fragment):
    """Opens more connections than the node's 256 handshake slots. All must be counted as protocol failures. A
    connection that took a slot would lose it or time out, and be counted with a different outcome."""
    record = b"\x16\x03\x01" + len(fragment).to_bytes(2, "big") + fragment
    with one_node(secret=CONTROL_SECRET) as one, contextlib.ExitStack() as stack:
        for _ in range(300):
            stack.enter_context(socket.create_connection(("127.0.0.1", one.port), DEADLINE)).sendall(record)
        wait_until(lambda: one.metric(PROTOCOL_FAILURES) == 300, what="the end of the partial handshakes")
        assert "200 OK" in openssl_request(one.port, derived(CONTROL_SECRET, b"key"))
        one.wait_for_log("the client's first record is not a whole ClientHello")


def padding_options(size):
    """Returns options of `openssl s_client` that enlarge its ClientHello by about `size` bytes."""
    return "-alpn", ",".join(["x" * 99] * (size // 100) + ["http/1.1"])


@pytest.mark.parametrize("padding", [0, 5_000, 14_000])
def test_a_client_hello_may_arrive_in_several_segments(node, padding):
    with SegmentingRelay(node.port) as relay:
        said = openssl_request(relay.port, derived(CONTROL_SECRET, b"key"), *padding_options(padding))
    assert "200 OK" in said, "a whole ClientHello was rejected"


def test_ctl_connects_over_a_link_with_small_segments(node):
    with SegmentingRelay(node.port) as relay:
        done = ctl([relay.port], "--timeout", "30s", "kv", "put", "a", "b")
    assert done.returncode == 0 and "TLS" not in done.stderr, done


def test_a_node_with_certificates_accepts_a_client_hello_in_several_records():
    with one_node(TlsNode, tls="optional", secret=CONTROL_SECRET) as one, SegmentingRelay(one.port) as relay:
        assert "200 OK" in openssl_request(relay.port, derived(CONTROL_SECRET, b"key"),
                                           "-max_send_frag", "512", *padding_options(5_000))


@pytest.mark.slow
def test_no_write_fails_during_secret_rotation():
    with RollingRestarts(ControlPlane(secret=CONTROL_SECRET), {"secret": CONTROL_SECRET}) as system:
        system.restart_nodes(secret=[CONTROL_SECRET, NEW])
        system.restart_sidecars(secret=NEW)
        system.switch_ctl(NEW)
        system.restart_nodes(secret=[NEW])


@pytest.mark.slow
def test_no_write_fails_if_sidecars_keep_both_secrets_during_rotation():
    both = [CONTROL_SECRET, NEW]
    with RollingRestarts(ControlPlane(secret=both), {"secret": CONTROL_SECRET}) as system:
        system.restart_sidecars(secret=both)
        system.switch_ctl(NEW)
        system.restart_nodes(secret=[NEW])


@pytest.mark.slow
def test_no_write_fails_during_the_move_to_mutual_tls():
    control_plane = ControlPlane(3, TlsNode, tls="off", secret=CONTROL_SECRET)
    with RollingRestarts(control_plane, {"secret": CONTROL_SECRET}) as system:
        system.restart_nodes(tls="optional")
        system.restart_sidecars(tls="mutual", tables=tls_section(LEDGER.directory))
        system.switch_ctl(CONTROL_SECRET, *files_of(ADMIN))
        system.restart_nodes(tls="mutual")
