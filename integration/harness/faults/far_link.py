"""TCP relays that simulate a long-distance link, a broken link, and the loss of a single message."""
import contextlib
import itertools
import queue
import socket
import threading

from harness import clock

MESSAGES_MAX = 100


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


class Eavesdropper(FarLink):
    """Relays connections. `streams` holds the bytes of each direction of each connection."""

    def __init__(self, to):
        self.streams = []
        super().__init__(to, round_trip=0, rate=0)

    def _carry(self, source, sink):
        self.streams.append(stream := bytearray())
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while piece := source.recv(1 << 16):
                stream += piece
                sink.sendall(piece)
            sink.shutdown(socket.SHUT_WR)

    def saw(self, text):
        return any(text.encode() in stream for stream in self.streams)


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


class LosingLink(FarLink):
    """A relay without delay that loses one chosen message, in either direction.

    A message is whatever one read returns. The relay then closes that connection. With `silence`, it keeps
    the connection open instead, passes nothing more in that direction, and advances the clock by that many
    seconds. The client receives the bytes `last_error` just before the relay closes its connection.
    """

    def __init__(self, to, silence=0, last_error=b""):
        assert not (silence and last_error), "a silent connection sends no error"
        self.silence, self.last_error, self.lock = silence, last_error, threading.Lock()
        self.silence_is_over = threading.Event()
        self.lose(None)
        super().__init__(to, round_trip=0, rate=float("inf"))

    def __exit__(self, *_):
        self._wait_for_silence()
        super().__exit__()

    def lose(self, chosen):
        """Loses the next message for which `chosen(message)` is true. `lost` then holds that message."""
        with self.lock:
            self.chosen, self.lost = chosen, None
            self.silence_is_over.clear()

    def each_loss(self, action):
        """Runs `action` with its first message lost, then with its second one lost, and so on, until a run
        loses nothing. Yields each result while the link works again."""
        for number in range(MESSAGES_MAX):
            counter = itertools.count()
            self.lose(lambda _: next(counter) == number)
            result = action()
            with self.lock:
                self.chosen, lost = None, self.lost
            print(f"lost message {number}: {lost and lost[:200]}")
            self._wait_for_silence()
            yield result
            if lost is None:
                assert number > 0, "the action sent nothing"
                return
        raise AssertionError(f"the action sent more than {MESSAGES_MAX} messages")

    def _wait_for_silence(self):
        """An action may end before its silence does, and the clock must not jump during later steps."""
        if self.lost and self.silence:
            self.silence_is_over.wait()

    def _loses(self, message):
        with self.lock:
            if not (self.chosen and self.chosen(message)):
                return False
            self.chosen, self.lost = None, message
            return True

    def _carry(self, source, sink):
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while (message := source.recv(1 << 20)) and not self._loses(message):
                sink.sendall(message)
            if message and self.last_error:
                client = source if source.getsockname()[1] == self.port else sink
                client.sendall(self.last_error)
            elif message and self.silence:
                clock.advance(self.silence)
                self.silence_is_over.set()
                while source.recv(1 << 20):
                    pass
        for end in source, sink:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)


class StallingLink(FarLink):
    """A relay without delay that makes chosen calls time out, while other connections keep working.

    After a chosen message, the connection stays open but passes nothing more in that direction. `stalled`
    lists the times of these messages.
    """

    def __init__(self, to):
        self.parts, self.stalled = (), []
        super().__init__(to, round_trip=0, rate=float("inf"))

    def stall(self, *parts):
        """Chooses every message that contains all of these strings."""
        self.parts = parts

    def heal(self):
        self.parts = ()

    def _carry(self, source, sink):
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while message := source.recv(1 << 20):
                if (parts := self.parts) and all(part.encode() in message for part in parts):
                    self.stalled.append(clock.now())
                    break
                sink.sendall(message)
            while source.recv(1 << 20):
                pass
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
