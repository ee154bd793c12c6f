"""A scripted upstream that records every byte it receives.

One thread accepts, and one serves each connection. A script is a function of an Exchange, called when a
request's headers are complete. It can respond early, close the connection, or call `read_body` first.
"""
import array
import fcntl
import select
import socket
import struct
import termios
import threading

from harness import clock, free_port
from harness.clock import DEADLINE
from harness.wire import CLOSE_SECONDS_MAX, ProtocolError, Truncated, Wire, chunked


class UpstreamConnection:
    def __init__(self, sock, number):
        self.sock = sock
        self.number = number
        self.wire = Wire(sock, timeout=60, keep=True)
        self.closed_by_proxy = threading.Event()
        self.closed_here = False
        self.requests = []  # request headers, in order
        self.state = "idle"  # idle (between messages), head (reading headers) or script
        # Once the response has begun, the proxy may send the next request before the script returns.
        self.replied = False

    def next_head(self):
        """Returns the next request's headers, or None at the end of the connection. While `state` is "idle",
        this method only peeks at the socket. Any pending bytes thus stay in the socket, where settled() can
        see them."""
        self.state = "idle"
        self.replied = False
        if not self.wire.buffer:
            self.sock.settimeout(None)
            try:
                self.sock.recv(1, socket.MSG_PEEK)
            except OSError:
                return None
        self.state = "head"
        if self.wire.at_end():
            return None
        request = self.wire.request_head()
        self.requests.append(request)
        return request

    def settled(self):
        """Returns whether all received bytes have been examined."""
        if self.closed_here or self.closed_by_proxy.is_set() or (self.state == "script" and not self.replied):
            return True
        pending = array.array("i", [0])
        try:
            fcntl.ioctl(self.sock.fileno(), termios.FIONREAD, pending)
        except (OSError, ValueError):
            return True
        return self.state in ("idle", "script") and pending[0] == 0

    @property
    def received(self):
        """Returns exactly the bytes that the proxy sent on this connection."""
        return bytes(self.wire.received)

    def send(self, data):
        self.sock.sendall(data)

    def close(self):
        """Closes with a FIN. It drains unread bytes first, or the kernel would send a reset."""
        self.closed_here = True
        try:
            self.sock.setblocking(False)
            while self.sock.recv(1 << 16):
                pass
        except OSError:
            pass
        self.sock.close()

    def reset(self):
        self.closed_here = True
        self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.sock.close()

    def half_close(self):
        self.sock.shutdown(socket.SHUT_WR)

    def wait_closed(self, timeout=CLOSE_SECONDS_MAX):
        """Reads and records until the proxy closes. Returns False on a timeout."""
        self.wire.timeout = timeout
        try:
            while self.wire.fill():
                pass
        except ProtocolError:
            return False
        self.closed_by_proxy.set()
        return True


class Exchange:
    def __init__(self, upstream, connection, request):
        self.clears = upstream.clears
        self.upstream = upstream
        self.connection = connection
        self.request = request

    def read_body(self):
        if not self.request.complete:
            try:
                self.connection.wire.body_of(self.request, close_delimited=False)
            except ProtocolError:
                self.upstream._note(self.upstream.truncated, self.request)
                raise
            with self.upstream._changed:
                # A script may respond before it reads the body. The test may then have ended before the body
                # arrives. In that case, do not add the request to the next test's records.
                if not self.connection.replied or self.clears == self.upstream.clears:
                    self.upstream.requests.append(self.request)
                    self.upstream._changed.notify_all()
        return self.request.body

    def send(self, data):
        self.connection.send(data)

    def reply(self, status=200, body=b"ok", fields=(), framing="length", trailers=(), rng=None,
              version=b"HTTP/1.1"):
        """Sends a well-formed response. `framing` is length, chunked, close or none."""
        self.connection.replied = True
        head = b"%s %d Reason\r\n" % (version, status)
        head += b"".join(b"%s: %s\r\n" % pair for pair in fields)
        if framing == "length":
            head += b"Content-Length: %d\r\n\r\n" % len(body)
            payload = body
        elif framing == "chunked":
            head += b"Transfer-Encoding: chunked\r\n\r\n"
            payload = chunked(body, rng, trailers)
        elif framing == "close":
            head += b"Connection: close\r\n\r\n"
            payload = body
        else:
            head += b"\r\n"
            payload = b""
        if self.request.method == b"HEAD":
            payload = b""
        self.send(head + payload)
        if framing == "close":
            self.connection.close()


def respond_ok(exchange):
    """The default script. It reads the request and responds with 200 and the request's target."""
    exchange.read_body()
    exchange.reply(body=exchange.request.target)


class ScriptedUpstream:
    """`requests` lists only complete requests. `errors` lists each violation of HTTP/1.1."""
    clears = 0  # counts the calls of clear()

    def __init__(self, script=respond_ok, port=0, host="127.0.0.1"):
        self.script = script
        self.requests = []  # only complete requests
        self.heads = []  # all requests whose headers arrived, complete or not
        self.truncated = []  # requests whose connection ended in the middle of the body
        self.errors = []
        self.connections = []
        self._changed = threading.Condition()
        self._threads = []
        self._accepting = False
        self._listener = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        self._listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._listener.bind((host, port or free_port()))
        self._listener.listen(128)
        self.port = self._listener.getsockname()[1]
        self._acceptor = threading.Thread(target=self._accept, daemon=True)
        self._acceptor.start()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()

    def stop(self):
        try:
            self._listener.shutdown(socket.SHUT_RDWR)
        except OSError:
            pass
        self._listener.close()
        for connection in list(self.connections):
            try:
                connection.sock.shutdown(socket.SHUT_RDWR)
            except OSError:
                pass
        for thread in self._threads + [self._acceptor]:
            thread.join(2)
        for connection in self.connections:
            connection.sock.close()

    def defer_accepts(self):
        """Sets TCP_DEFER_ACCEPT, so that a request with an idempotency key can arrive while the clock is
        stopped. Without that option, the sidecar sends such a request only after the upstream has accepted
        the connection. The sidecar polls for that with a timer, which never fires while the clock is
        stopped."""
        self._listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_DEFER_ACCEPT, DEADLINE)

    def clear(self, script=respond_ok):
        """Resets the script and the records for the next test, and keeps open connections."""
        with self._changed:
            self.script = script
            self.clears += 1
            for record in (self.requests, self.heads, self.truncated, self.errors):
                record.clear()
            self.connections = [c for c in self.connections
                                if not c.closed_by_proxy.is_set() and not c.closed_here]

    def wait_for(self, condition, timeout=DEADLINE):
        """Waits until condition() holds, and returns False on a timeout. Each new record wakes it."""
        deadline = clock.now() + timeout
        with self._changed:
            while not condition():
                left = deadline - clock.now()
                if left <= 0:
                    return False
                self._changed.wait(min(left, 0.05))
        return True

    def _note(self, record, item):
        with self._changed:
            record.append(item)
            self._changed.notify_all()

    def settled(self):
        """Returns whether the records cover every byte that has arrived."""
        if self._accepting or select.select([self._listener], [], [], 0)[0]:
            return False
        return all(connection.settled() for connection in list(self.connections))

    def _accept(self):
        while True:
            try:
                select.select([self._listener], [], [])
                self._accepting = True
                sock, _ = self._listener.accept()
            except (OSError, ValueError):
                return
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            connection = UpstreamConnection(sock, len(self.connections))
            self._note(self.connections, connection)
            self._accepting = False
            thread = threading.Thread(target=self._serve, args=(connection,), daemon=True)
            thread.start()
            self._threads.append(thread)  # stop() joins these threads

    def _serve(self, connection):
        try:
            while not connection.closed_here and (request := connection.next_head()):
                self._note(self.heads, request)
                connection.state = "script"
                exchange = Exchange(self, connection, request)
                self.script(exchange)
                if connection.closed_here:
                    return
                exchange.read_body()
        except Truncated as error:
            if not any(request.complete is False for request in connection.requests):
                # No request body is incomplete, so the connection ended in the middle of the headers.
                self._note(self.errors, f"connection {connection.number}: {error}")
        except (ProtocolError, OSError) as error:
            if not connection.closed_here and not isinstance(error, OSError):
                self._note(self.errors, f"connection {connection.number}: {error}")
        finally:
            if not connection.closed_here:
                connection.sock.close()
            connection.closed_by_proxy.set()
            with self._changed:
                self._changed.notify_all()
