"""Only a `public` listener resumes TLS sessions (docs/tls.md)."""
import functools
import ssl

import pytest

from harness import clock
from harness.protocols.frames import FrameClient
from harness.protocols.pki import LEDGER, ROOT, WEB, ReturningClient, TlsClient, TlsSidecar, client_context
from harness.sidecar import route, wait_until

BODY = route(respond={"body": "here"})

pytestmark = pytest.mark.parametrize("version", [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3])


def test_every_worker_resumes_a_session_also_after_a_reload(version):
    with TlsSidecar(BODY, tls="public", workers=3) as sidecar:
        client = ReturningClient(version, alpn=["http/1.1"])
        assert not client.resumes(sidecar.port)
        # Each open connection makes another worker the least busy one.
        with TlsClient(sidecar.port):
            assert client.resumes(sidecar.port)
            with TlsClient(sidecar.port):
                assert client.resumes(sidecar.port)

        assert sidecar.reload(route(respond={"body": "changed"}))[0] == 200
        assert client.resumes(sidecar.port) and client.protocol == "http/1.1"
        assert client.session.ticket_lifetime_hint in (3599, 3600)


def test_http2_works_in_a_resumed_session(version):
    with TlsSidecar(BODY, tls="public") as sidecar:
        wrap, session = client_context(None, version, ["h2"]).wrap_socket, None
        for resumed in False, True, True:
            with FrameClient(sidecar.port, wrap=functools.partial(wrap, session=session)) as client:
                assert client.get().body == b"here" and client.sock.session_reused == resumed
                session = client.sock.session


def test_a_new_certificate_ends_all_sessions(version):
    with TlsSidecar(BODY, tls="public") as sidecar:
        client = ReturningClient(version)
        assert [client.resumes(sidecar.port) for _ in range(2)] == [False, True]
        sidecar.mount(ROOT.issue(LEDGER.name))
        assert sidecar.reload()[0] == 200
        assert [client.resumes(sidecar.port) for _ in range(2)] == [False, True]


def test_resumption_does_not_hide_an_expired_certificate(version):
    with TlsSidecar(BODY, ROOT.issue(LEDGER.name, lasts=60), tls="public") as sidecar:
        client = ReturningClient(version)
        assert [client.resumes(sidecar.port) for _ in range(2)] == [False, True]
        clock.advance(61)
        # The client's OpenSSL reads the real clock, and so still accepts the certificate.
        assert not client.resumes(sidecar.port)


@pytest.mark.parametrize("mode", ["mutual", "optional"])
def test_a_listener_that_checks_clients_resumes_no_session(version, mode):
    with TlsSidecar(BODY, tls="public") as sidecar:
        known, unknown = ReturningClient(version, WEB), ReturningClient(version)
        for client in known, unknown:
            assert not client.resumes(sidecar.port) and client.session.has_ticket

        sidecar.inbound["tls"] = mode
        assert sidecar.reload()[0] == 200
        wait_until(lambda: not known.resumes(sidecar.port), what="a full handshake")
        assert not known.resumes(sidecar.port) and not known.session.has_ticket
        with pytest.raises(ssl.SSLError, match="ALERT"):
            unknown.visit(sidecar.port)
