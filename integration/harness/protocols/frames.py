"""A frame-level HTTP/2 client (RFC 9113 section 4.1). It sends frames verbatim and records all replies."""
import collections
import dataclasses
import socket
import struct

import hpack

from harness.clock import DEADLINE

PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
DATA, HEADERS, PRIORITY, RST_STREAM, SETTINGS, PUSH_PROMISE, PING, GOAWAY, WINDOW_UPDATE, CONTINUATION = (
    range(10))
END_STREAM, ACK, END_HEADERS, PADDED, WITH_PRIORITY = 1, 1, 4, 8, 32
(NO_ERROR, PROTOCOL_ERROR, INTERNAL_ERROR, FLOW_CONTROL_ERROR, SETTINGS_TIMEOUT, STREAM_CLOSED,
 FRAME_SIZE_ERROR, REFUSED_STREAM, CANCEL, COMPRESSION_ERROR, CONNECT_ERROR, ENHANCE_YOUR_CALM) = range(12)
ENABLE_PUSH, MAX_CONCURRENT_STREAMS, INITIAL_WINDOW_SIZE, MAX_FRAME_SIZE, MAX_HEADER_LIST_SIZE = 2, 3, 4, 5, 6
NO_RFC7540_PRIORITIES = 9
HIGHEST = 2**31 - 1
WINDOW = 65535
FRAME_MAX = 16384

Frame = collections.namedtuple("Frame", "kind flags stream payload fields")


def number(value):
    return struct.pack(">I", value)


def frame(kind, stream=0, payload=b"", flags=0):
    return number(len(payload))[1:] + bytes([kind, flags]) + number(stream) + payload


def setting(key, value):
    return frame(SETTINGS, 0, struct.pack(">HI", key, value))


def reset(stream, code=CANCEL):
    return frame(RST_STREAM, stream, number(code))


def window(stream, more):
    return frame(WINDOW_UPDATE, stream, number(more))


def literal(text):
    text = text.encode("latin-1") if isinstance(text, str) else text
    return bytes(hpack.hpack.encode_integer(len(text), 7)) + text


def block(fields):
    """Encodes HPACK without the dynamic table, so that blocks can be sent in any order."""
    return b"".join(b"\0" + literal(name) + literal(value) for name, value in fields)


def head(path="/", method="GET", more=(), authority="test", scheme="http"):
    pseudo = [(":method", method), (":scheme", scheme), (":path", path), (":authority", authority)]
    return [pair for pair in pseudo if pair[1] is not None] + list(more)


def cut(payload):
    return [payload[at:at + FRAME_MAX] for at in range(0, len(payload), FRAME_MAX)] or [b""]


def headers(stream, fields, end=True):
    parts = cut(fields if isinstance(fields, bytes) else block(fields))
    return b"".join(frame(CONTINUATION if n else HEADERS,
                          stream, part, (end and n == 0) | END_HEADERS * (n == len(parts) - 1))
                    for n, part in enumerate(parts))


def data(stream, payload, end=False):
    parts = cut(payload)
    return b"".join(frame(DATA, stream, part, int(end and n == len(parts) - 1))
                    for n, part in enumerate(parts))


class Reader:
    """Splits a server's bytes into frames. HEADERS and its CONTINUATIONs become one frame with `fields`."""

    def __init__(self):
        self.buffer = bytearray()
        self.decoder = hpack.Decoder(1 << 24)
        self.begun = None

    def feed(self, received):
        self.buffer += received
        while len(self.buffer) >= 9 + (size := int.from_bytes(self.buffer[:3], "big")):
            one = Frame(*struct.unpack(">BBI", self.buffer[3:9]), bytes(self.buffer[9:9 + size]), None)
            del self.buffer[:9 + size]
            if one.kind == CONTINUATION:
                one = self.begun._replace(payload=self.begun.payload + one.payload,
                                          flags=self.begun.flags | one.flags)
            if one.kind != HEADERS:
                yield one
            elif one.flags & END_HEADERS:
                yield one._replace(fields=[(bytes(name), bytes(value))
                                           for name, value in self.decoder.decode(one.payload, raw=True)])
            else:
                self.begun = one


@dataclasses.dataclass
class Stream:
    heads: list = dataclasses.field(default_factory=list)  # 1xx headers, final headers, trailers
    body: bytearray = dataclasses.field(default_factory=bytearray)
    kinds: list = dataclasses.field(default_factory=list)
    ended: bool = False
    reset: int = None
    window: int = WINDOW  # how many bytes upload() may send

    @property
    def status(self):
        return max((int(one.get(b":status", 0)) for one in self.heads), default=None)

    @property
    def over(self):
        return self.ended or self.reset is not None


class FrameClient:
    """An HTTP/2 client connection. Stream 0 stands for the connection. `stream_window` is each stream's
    initial receive window."""

    def __init__(self, port, stream_window=HIGHEST, send_preface=True, acknowledge=True, receive_buffer=None,
                 wrap=None):
        self.sock = socket.socket()
        if receive_buffer:
            self.sock.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
        self.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.sock.settimeout(DEADLINE)
        self.sock.connect(("127.0.0.1", port))
        if wrap:
            self.sock = wrap(self.sock)
        self.reader = Reader()
        self.streams = collections.defaultdict(Stream)
        self.acknowledge = acknowledge
        self.settings = None
        self.goaways = []  # (last id, code)
        self.pongs = 0
        self.closed = False
        self.next_id = 1
        if send_preface:
            self.send(PREFACE + setting(INITIAL_WINDOW_SIZE, stream_window) + window(0, HIGHEST - WINDOW))
            self.until(lambda: self.settings)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.sock.close()

    def send(self, frames):
        """Returns False when the server has closed the connection."""
        try:
            self.sock.sendall(frames)
            return True
        except ConnectionError:
            return False

    def new_id(self):
        self.next_id += 2
        return self.next_id - 2

    def request(self, *arguments, end=True, **options):
        stream = self.new_id()
        self.send(headers(stream, head(*arguments, **options), end))
        return stream

    def upload(self, stream, body, end=True):
        """Sends the body within the flow-control windows. Stops early if the stream ends."""
        one, connection = self.streams[stream], self.streams[0]
        while body:
            self.until(lambda: one.over or min(one.window, connection.window) > 0)
            if one.over:
                return
            size = min(one.window, connection.window, len(body))
            one.window -= size
            connection.window -= size
            self.send(data(stream, body[:size], end and size == len(body)))
            body = body[size:]

    def response(self, stream):
        self.until(lambda: self.streams[stream].over)
        return self.streams[stream]

    def get(self, *arguments, **options):
        return self.response(self.request(*arguments, **options))

    def barrier(self):
        """Uses a PING to wait until the server has read everything that was sent."""
        before = self.pongs
        self.send(frame(PING, 0, bytes(8)))
        self.until(lambda: self.pongs > before)

    def end(self):
        """Waits for the server to close, and returns the code of its last GOAWAY."""
        self.until(lambda: self.closed)
        return self.goaways[-1][1] if self.goaways else None

    def until(self, condition):
        while not condition():
            assert not self.closed, f"the connection has ended; GOAWAY: {self.goaways}"
            self.read()

    def read(self):
        try:
            received = self.sock.recv(1 << 18)
        except ConnectionError:
            received = b""
        self.closed = not received
        for one in self.reader.feed(received):
            self._note(one)

    def _note(self, one):
        stream = self.streams[one.stream]
        stream.kinds.append(one.kind)
        if one.kind in (HEADERS, DATA):
            assert not stream.over, f"a frame behind the stream's end: {one}"
            stream.ended = bool(one.flags & END_STREAM)
            stream.heads.append(dict(one.fields)) if one.kind == HEADERS else stream.body.extend(one.payload)
        elif one.kind == RST_STREAM and stream.reset is None:
            stream.reset = int.from_bytes(one.payload, "big")
        elif one.kind == WINDOW_UPDATE:
            stream.window += int.from_bytes(one.payload, "big")
        elif one.kind == GOAWAY:
            self.goaways.append(struct.unpack(">II", one.payload[:8]))
        elif one.kind in (SETTINGS, PING) and not one.flags & ACK:
            if one.kind == SETTINGS:
                self.settings = dict(struct.iter_unpack(">HI", one.payload))
            if self.acknowledge:
                self.send(frame(one.kind, 0, one.payload if one.kind == PING else b"", ACK))
        elif one.kind == PING:
            self.pongs += 1
