"""Runs the HTTP/1.1 tests over HTTP/2. With OUTRIDER_CLIENT=http2, every RawClient that connects to a
sidecar's listener uses this module.

The test writes and reads HTTP/1.1, and the wire carries one HTTP/2 stream for each request. The test sees a
stream reset during a response as a closed connection, and sees a GOAWAY as `Connection: close`. The client's
flow-control windows are as large as possible. So if a test stops reading, the socket's buffer fills up, as it
would with HTTP/1.1.
"""
import collections
import http.client
import select
import socket
import threading

from harness import clock
from harness.protocols import frames as f

NOT_SENT = {b"host", b"connection", b"keep-alive", b"proxy-connection", b"transfer-encoding", b"upgrade"}


def has_input(sock, milliseconds):
    poll = select.poll()  # select() cannot handle descriptors above 1023
    poll.register(sock, select.POLLIN)
    return bool(poll.poll(milliseconds))


def lines_of(fields):
    return b"".join(b"%s: %s\r\n" % pair for pair in fields if not pair[0].startswith(b":"))


class Exchange:
    def __init__(self, method, last):
        self.method = method
        self.last = last  # the connection closes afterwards
        self.text = bytearray()
        self.window = f.WINDOW
        self.responded = self.chunked = self.over = False


class Http2Socket:
    requests = 0

    def __init__(self, sock):
        self.sock = sock
        self.reader = f.Reader()
        self.reading, self.writing = threading.RLock(), threading.Lock()
        self.exchanges = {}
        self.unread = collections.deque()
        self.window = f.WINDOW
        self.going_away = self.ended = False
        self.written = bytearray()
        self.parser = self._parse()
        self._write(f.PREFACE + f.setting(f.INITIAL_WINDOW_SIZE, f.HIGHEST)
                    + f.window(0, f.HIGHEST - f.WINDOW))

    def __getattr__(self, name):
        return getattr(self.sock, name)

    def _write(self, frames):
        with self.writing:
            self.sock.sendall(frames)

    # ---- requests

    def sendall(self, text):
        self.written += text
        next(self.parser, None)

    def _line(self):
        while (end := self.written.find(b"\r\n")) < 0:
            yield
        line = bytes(self.written[:end])
        del self.written[:end + 2]
        return line

    def _fields(self):
        fields = []
        while line := (yield from self._line()):
            name, _, value = line.partition(b":")
            fields.append((name.lower(), value.strip(b" \t")))
        return fields

    def _parse(self):
        for stream in range(1, f.HIGHEST, 2):
            method, target, _ = (yield from self._line()).split(b" ")
            fields = yield from self._fields()
            named = dict(fields)
            length, chunked = int(named.get(b"content-length", 0)), b"transfer-encoding" in named
            exchange = self.exchanges[stream] = Exchange(method, named.get(b"connection") == b"close")
            self.unread.append(exchange)
            Http2Socket.requests += 1
            fields = f.head(target, method, [pair for pair in fields if pair[0] not in NOT_SENT],
                            named.get(b"host"))
            yield from self._payload(stream, length, True,
                                     f.headers(stream, fields, end=not length and not chunked))
            ended = False
            while chunked and (size := int((yield from self._line()).split(b";")[0], 16)):
                # Send END_STREAM with the last bytes. In a separate frame, it could arrive after the
                # response.
                ended = self.written.startswith(b"\r\n0\r\n\r\n", size)
                yield from self._payload(stream, size, ended)
                yield from self._line()
            trailers = (yield from self._fields()) if chunked else []
            if chunked and not ended:
                self._write(f.headers(stream, trailers) if trailers else f.data(stream, b"", end=True))

    def _payload(self, stream, size, end, frames=b""):
        exchange = self.exchanges[stream]
        while size or frames:
            with self.reading:
                piece = bytes(self.written[:size
                                           if exchange.over else min(size, self.window, exchange.window)])
                del self.written[:len(piece)]
                size -= len(piece)
                if piece and not exchange.over:
                    self.window -= len(piece)
                    exchange.window -= len(piece)
                    frames += f.data(stream, piece, end and not size)
            self._write(frames)
            frames = b""
            if size and not self.written:
                yield
            elif size:
                self._wait(lambda: exchange.over or min(self.window, exchange.window) > 0)
                if self.ended:
                    raise BrokenPipeError()

    # ---- responses

    def _wait(self, condition):
        timeout = self.sock.gettimeout()
        deadline = clock.now() + (3600 if timeout is None else timeout)
        while not condition() and not self.ended:
            if not self._read():
                if clock.now() >= deadline:
                    raise TimeoutError()
                has_input(self.sock, 20)  # another thread may read meanwhile

    def _read(self):
        with self.reading:
            if self.ended or not has_input(self.sock, 0):
                return False
            try:
                received = self.sock.recv(1 << 17)
            except ConnectionError:
                received = b""
            for one in self.reader.feed(received):
                self._on_stream(one, self.exchanges[one.stream]) if one.stream else self._on_connection(one)
            self.ended = not received
            return True

    def _on_connection(self, one):
        if one.kind == f.WINDOW_UPDATE:
            self.window += int.from_bytes(one.payload, "big")
        elif one.kind == f.GOAWAY:
            self.going_away = True
        elif not one.flags & f.ACK:
            try:
                self._write(f.frame(one.kind, 0, one.payload if one.kind == f.PING else b"", f.ACK))
            except OSError:
                pass  # the next read reports it

    def _on_stream(self, one, exchange):
        if one.kind == f.WINDOW_UPDATE:
            exchange.window += int.from_bytes(one.payload, "big")
            return
        if one.kind == f.RST_STREAM:
            exchange.last = exchange.over = True
            return
        end, trailers = bool(one.flags & f.END_STREAM), b""
        if one.kind == f.DATA:
            chunk = exchange.chunked and one.payload
            exchange.text += b"%x\r\n%s\r\n" % (len(one.payload), one.payload) if chunk else one.payload
        elif exchange.responded:
            trailers = lines_of(one.fields)
        else:
            self._on_head(one.fields, exchange, end)
        if end and exchange.chunked:
            exchange.text += b"0\r\n" + trailers + b"\r\n"
        exchange.over = end

    def _on_head(self, fields, exchange, end):
        status = int(fields[0][1])
        exchange.responded = status >= 200
        if (exchange.responded and b"content-length" not in dict(fields) and status not in (204, 304)
                and exchange.method != b"HEAD"):
            exchange.chunked = not end
            fields.append((b"content-length", b"0") if end else (b"transfer-encoding", b"chunked"))
        exchange.last |= self.going_away and exchange is self.unread[-1]
        if exchange.responded and exchange.last:
            fields.append((b"connection", b"close"))
        exchange.text += (b"HTTP/1.1 %d %s\r\n%s\r\n"
                          % (status, http.client.responses.get(status, "").encode(), lines_of(fields)))

    def _front(self):
        """Returns the oldest unread exchange if recv() has something to report for it: response bytes, or the
        end of the connection. Otherwise returns None."""
        with self.reading:
            while self.unread and self.unread[0].over and not self.unread[0].text and not self.unread[0].last:
                self.unread.popleft()
            return self.unread[0] if self.unread and (self.unread[0].text or self.unread[0].over) else None

    def recv(self, size, flags=0):
        self._wait(self._front)
        with self.reading:
            text = front.text if (front := self._front()) else bytearray()
            taken = bytes(text[:size])
            if not flags & socket.MSG_PEEK:
                del text[:size]
            return taken

    def readable(self):
        """Returns whether select() would report an HTTP/1.1 connection as readable. On an idle
        connection, a GOAWAY counts as a close."""
        while self._read():
            pass
        return bool(self._front()) or self.ended or (self.going_away and not self.unread)
