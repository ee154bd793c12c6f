"""The sidecars of docs/timeouts.md, made from that page's text, and a link that can be cut.

test_service_to_service.py tests the guide with this module, and bench/payments measures it.
"""
import contextlib
import socket

from harness import free_port
from harness.faults.far_link import in_background
from harness.guide_text import Section
from harness.sidecar import ConfigText, Sidecar

CALLED = Section("timeouts", "Configure the called service")
CALLER = Section("timeouts", "Configure the caller")


def sidecar_of(section, listen, replacements):
    (text,) = map(ConfigText, section.blocks)
    for old, new in replacements.items():
        text = text.replace(old, new)
    sidecar = Sidecar("", listeners=lambda one: text.replace(listen, f"127.0.0.1:{one.port}"))
    # Use the default drain timeout. The harness's shorter timeout would abort payments that have enough time
    # to finish with the guide's configuration.
    del sidecar.drain_keys["timeout"]
    return sidecar


def called_sidecar(application_port, redis):
    # The long timeout keeps a busy machine from looking like a failing store.
    store = f'"{redis.url}"\noperation_timeout = "2s"'
    return sidecar_of(CALLED, "0.0.0.0:8080",
                      {"127.0.0.1:3000": f"127.0.0.1:{application_port}", '"redis://redis:6379/0"': store})


def calling_sidecar(ports):
    endpoints = {f"10.0.0.{number}:8080": f"127.0.0.1:{port}" for number, port in enumerate(ports, 1)}
    return sidecar_of(CALLER, "127.0.0.1:7001", endpoints)


def shut_down(*sockets):
    for one in sockets:
        with contextlib.suppress(OSError):
            one.shutdown(socket.SHUT_RDWR)


class Link:
    """Relays `port` to the port `to`."""

    def __init__(self, to):
        self.to, self.port, self.connections = to, free_port(), set()

    def listen(self):
        self.listener = socket.create_server(("127.0.0.1", self.port), backlog=1024)
        in_background(self._accept, self.listener)

    def refuse(self):
        """Closes the port, and leaves the open connections alone."""
        shut_down(self.listener)
        self.listener.close()

    def cut(self):
        """Breaks all open connections."""
        for ends in self.connections.copy():
            shut_down(*ends)

    def __enter__(self):
        self.listen()
        return self

    def __exit__(self, *_):
        self.refuse()
        self.cut()

    def _accept(self, listener):
        with contextlib.suppress(OSError):
            while True:
                in_background(self._relay, listener.accept()[0])

    def _relay(self, near):
        with contextlib.suppress(OSError), near, socket.create_connection(("127.0.0.1", self.to)) as far:
            self.connections.add((near, far))
            forward = in_background(self._carry, near, far)
            self._carry(far, near)
            forward.join()
            self.connections.remove((near, far))

    @staticmethod
    def _carry(source, sink):
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while piece := source.recv(1 << 16):
                sink.sendall(piece)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_WR)
