"""A TCP relay that delays every byte and limits the rate, to simulate a long-distance link."""
import contextlib
import queue
import socket
import threading

from harness import clock


def in_background(function, *arguments):
    thread = threading.Thread(target=function, args=arguments, daemon=True)
    thread.start()
    return thread


class FarLink:
    """Relays `port` to the port `to`. `round_trip` is in seconds, and `rate` in bytes a second."""

    def __init__(self, to, round_trip, rate):
        self.to, self.delay, self.rate = to, round_trip / 2, rate
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.port = self.listener.getsockname()[1]
        in_background(self._accept)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.listener.shutdown(socket.SHUT_RDWR)
        self.listener.close()

    def _accept(self):
        with contextlib.suppress(OSError):
            while True:
                in_background(self._relay, self.listener.accept()[0])

    def _relay(self, near):
        with contextlib.suppress(OSError), near, socket.create_connection(("127.0.0.1", self.to)) as far:
            forward = in_background(self._carry, near, far)
            self._carry(far, near)
            forward.join()

    def _carry(self, source, sink):
        pieces = queue.SimpleQueue()

        def read():
            sent_at = 0
            with contextlib.suppress(OSError):
                while piece := source.recv(1 << 20):
                    sent_at = max(sent_at, clock.now()) + len(piece) / self.rate
                    pieces.put((sent_at + self.delay, piece))
            pieces.put(None)

        in_background(read)
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for due, piece in iter(pieces.get, None):
                clock.sleep(max(0, due - clock.now()))
                sink.sendall(piece)
            sink.shutdown(socket.SHUT_WR)


class BreakableLink(FarLink):
    """A relay without delay. It never responds to a new connection for which `swallows()` returns true."""

    def __init__(self, to):
        self.swallows, self.connections = lambda: False, set()
        super().__init__(to, round_trip=0, rate=float("inf"))

    def cut(self):
        """Closes the open connections, and leaves all new ones unanswered."""
        self.swallows = lambda: True
        for connection in list(self.connections):
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)

    def heal(self):
        self.swallows = lambda: False

    def _relay(self, near):
        self.connections.add(near)
        if self.swallows():
            with contextlib.suppress(OSError), near:
                while near.recv(1 << 16):
                    pass
        else:
            super()._relay(near)
        self.connections.remove(near)
