"""A control-plane node with a certificate."""
import http.client

from harness.control.control_plane import ControlNode
from harness.protocols.pki import ADMIN, DOMAIN, ROOT, client_context, tls_section

CORE = ROOT.issue(f"{DOMAIN}/core", "localhost", "127.0.0.1")


class TlsNode(ControlNode):
    own = CORE
    caller = ADMIN  # the client certificate for the test's own requests

    def command(self):
        command = super().command()
        self.config.write_text(self.config.read_text() + tls_section(self.own.directory))
        return command

    def connect(self, timeout):
        if self.settings["tls"] == "off":
            return super().connect(timeout)
        return http.client.HTTPSConnection(self.host, self.port, timeout=timeout,
                                           context=client_context(self.caller))


def files_of(own):
    return ["--cacert", str(ROOT.ca), "--cert", str(own.certificate), "--key", str(own.key)]
