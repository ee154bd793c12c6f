"""Tests the rules of RFC 9113 by which a server MUST end a stream or a connection, using raw frames and the
expected error codes.

Each case's name begins with its section. A stream error may be treated as a connection error (section 5.4.1),
except that a malformed request must not harm the other streams. The rules for clients, push and TLS are not
covered here.
"""
import pytest

from harness.protocols import frames as f
from harness.protocols.frames import (COMPRESSION_ERROR, CONTINUATION, DATA, END_HEADERS, FLOW_CONTROL_ERROR,
                                      FRAME_SIZE_ERROR, HEADERS, PING, PRIORITY, PROTOCOL_ERROR, SETTINGS,
                                      STREAM_CLOSED, FrameClient, data, frame, head, headers, reset, setting,
                                      window)
from harness.sidecar import Sidecar, route, wait_until

BLOCK = f.block(head())
OPEN = headers(1, head("/wait", "POST"), end=False)
HALF_CLOSED = headers(1, head("/wait"))
UNFINISHED = frame(HEADERS, 1, BLOCK)

CONNECTION_ERRORS = {
    "4.2 HEADERS above the frame size":
    (frame(HEADERS, 1, f.block(head(more=[("a", "b" * 16384)])), END_HEADERS), FRAME_SIZE_ERROR),
    "4.3 index 0": (headers(1, b"\x80"), COMPRESSION_ERROR),
    "4.3 index beyond the table": (headers(1, b"\xc6"), COMPRESSION_ERROR),
    "4.3 a block that breaks off": (headers(1, BLOCK[:-1]), COMPRESSION_ERROR),
    "4.3 Huffman's end symbol": (headers(1, BLOCK + b"\0\1a\x84\xff\xff\xff\xff"), COMPRESSION_ERROR),
    "4.3 a table size behind a field": (headers(1, BLOCK + b"\x20"), COMPRESSION_ERROR),
    "4.3.1 a table above its limit": (headers(1, b"\x3f\xe2\x1f" + BLOCK), COMPRESSION_ERROR),
    "5.1 DATA on an idle stream": (data(1, b"x"), PROTOCOL_ERROR),
    "5.1 WINDOW_UPDATE on an idle stream": (window(1, 1), PROTOCOL_ERROR),
    "5.1 CONTINUATION on an idle stream": (frame(CONTINUATION, 1, BLOCK, END_HEADERS), PROTOCOL_ERROR),
    "5.1.1 an even id": (headers(2, head()), PROTOCOL_ERROR),
    "5.1.1 a lower id": (headers(5, head()) + headers(3, head()), PROTOCOL_ERROR),
    "5.5 an unknown frame within a head": (UNFINISHED + frame(99, 1), PROTOCOL_ERROR),
    "6.1 DATA on stream 0": (data(0, b"x"), PROTOCOL_ERROR),
    "6.1 too much padding": (OPEN + frame(DATA, 1, b"\5abc", f.PADDED), PROTOCOL_ERROR),
    "6.2 HEADERS on stream 0": (headers(0, head()), PROTOCOL_ERROR),
    "6.2 too much padding": (frame(HEADERS, 1, b"\xff" + BLOCK, f.PADDED | END_HEADERS), PROTOCOL_ERROR),
    "6.2 DATA within a head": (UNFINISHED + data(1, b"x"), PROTOCOL_ERROR),
    "6.2 another head within a head": (UNFINISHED + headers(3, head()), PROTOCOL_ERROR),
    "6.3 PRIORITY on stream 0": (frame(PRIORITY, 0, b"\0\0\0\1\0"), PROTOCOL_ERROR),
    "6.4 RST_STREAM on stream 0": (reset(0), PROTOCOL_ERROR),
    "6.4 RST_STREAM on an idle stream": (reset(1), PROTOCOL_ERROR),
    "6.4 RST_STREAM of 3 bytes": (OPEN + frame(f.RST_STREAM, 1, bytes(3)), FRAME_SIZE_ERROR),
    "6.5 an acknowledgement with payload": (frame(SETTINGS, 0, bytes(6), f.ACK), FRAME_SIZE_ERROR),
    "6.5 SETTINGS on a stream": (frame(SETTINGS, 1), PROTOCOL_ERROR),
    "6.5 SETTINGS of 5 bytes": (frame(SETTINGS, 0, bytes(5)), FRAME_SIZE_ERROR),
    "6.5.2 ENABLE_PUSH of 2": (setting(f.ENABLE_PUSH, 2), PROTOCOL_ERROR),
    "6.5.2 too large a window": (setting(f.INITIAL_WINDOW_SIZE, 2**31), FLOW_CONTROL_ERROR),
    "6.5.2 too small a frame size": (setting(f.MAX_FRAME_SIZE, 16383), PROTOCOL_ERROR),
    "6.5.2 too large a frame size": (setting(f.MAX_FRAME_SIZE, 2**24), PROTOCOL_ERROR),
    "6.7 PING on a stream": (frame(PING, 1, bytes(8)), PROTOCOL_ERROR),
    "6.7 PING of 7 bytes": (frame(PING, 0, bytes(7)), FRAME_SIZE_ERROR),
    "6.8 GOAWAY on a stream": (frame(f.GOAWAY, 1, bytes(8)), PROTOCOL_ERROR),
    "6.8 GOAWAY of 7 bytes": (frame(f.GOAWAY, 0, bytes(7)), FRAME_SIZE_ERROR),
    "6.9 an increment of 0": (window(0, 0), PROTOCOL_ERROR),
    "6.9 WINDOW_UPDATE of 3 bytes": (frame(f.WINDOW_UPDATE, 0, bytes(3)), FRAME_SIZE_ERROR),
    "6.9.1 the connection's window overflows": (window(0, f.HIGHEST), FLOW_CONTROL_ERROR),
    "6.9.2 SETTINGS overflow a window": (OPEN + window(1, 100) + setting(f.INITIAL_WINDOW_SIZE, f.HIGHEST),
                                         FLOW_CONTROL_ERROR),
    "6.10 CONTINUATION on stream 0": (UNFINISHED + frame(CONTINUATION, 0, b"", END_HEADERS), PROTOCOL_ERROR),
    "6.10 CONTINUATION on another stream": (UNFINISHED + frame(CONTINUATION, 3, b"", END_HEADERS),
                                            PROTOCOL_ERROR),
    "6.10 CONTINUATION behind a whole head": (OPEN + frame(CONTINUATION, 1, b"", END_HEADERS),
                                              PROTOCOL_ERROR),
    "6.10 PING behind a CONTINUATION": (UNFINISHED + frame(CONTINUATION, 1) + frame(PING, 0, bytes(8)),
                                        PROTOCOL_ERROR),
    "8.4 PUSH_PROMISE of a client": (OPEN + frame(f.PUSH_PROMISE, 1, f.number(2) + BLOCK, END_HEADERS),
                                     PROTOCOL_ERROR),
}

STREAM_ERRORS = {
    "4.2 DATA above the frame size": (OPEN + frame(DATA, 1, bytes(16385)), FRAME_SIZE_ERROR),
    "5.1 DATA on a half-closed stream": (HALF_CLOSED + headers(3, head()) + data(1, b"x"), STREAM_CLOSED),
    "5.1 HEADERS on a half-closed stream": (HALF_CLOSED + headers(3, head()) + HALF_CLOSED, STREAM_CLOSED),
    "5.1 HEADERS behind a reset": (OPEN + reset(1) + OPEN, STREAM_CLOSED),
    "5.1.2 too many streams": (b"".join(headers(n, head("/wait")) for n in range(1, 203, 2)), PROTOCOL_ERROR),
    "6.1 DATA behind a reset": (OPEN + reset(1) + data(1, b"x"), STREAM_CLOSED),
    "6.3 PRIORITY of 4 bytes": (OPEN + frame(PRIORITY, 1, bytes(4)), FRAME_SIZE_ERROR),
    "6.9 an increment of 0": (OPEN + window(1, 0), PROTOCOL_ERROR),
    "6.9.1 a stream's window overflows": (OPEN + window(1, f.HIGHEST), FLOW_CONTROL_ERROR),
    "6.9.1 DATA beyond the window": (OPEN + data(1, bytes(f.WINDOW + 1)), FLOW_CONTROL_ERROR),
}


def with_field(name, value="x", end=True):
    return headers(1, head("/wait", more=[(name, value)]), end)


MALFORMED = {
    "8.1 trailers without END_STREAM": OPEN + headers(1, [("a", "b")], end=False),
    "8.1 a pseudo-field in trailers": OPEN + headers(1, [(":path", "/")]),
    "8.1.1 trailers before Content-Length": with_field("content-length", "2", False) + data(1, b"x")
    + headers(1, [("a", "b")]),
    "8.1.1 less than Content-Length": with_field("content-length", "2", False) + data(1, b"x", end=True),
    "8.1.1 more than Content-Length": with_field("content-length", "2", False) + data(1, b"xx")
    + data(1, b"x", end=True), **{f"8.2.1 the name {name!a}": with_field(name)
                                  for name in ("Upper", "a b", "a:b", "a\0", "a\x7f", "a\xff", "")},
    **{f"8.2.1 the value {value!a}": with_field("a", value)
       for value in ("a\0b", "a\rb", "a\nb", " a", "a ", "\ta", "a\t")},
    "8.2.1 a line end in trailers": OPEN + headers(1, [("a", "b\r\nc: d")]),
    **{f"8.2.2 {name}": with_field(name)
       for name in ("connection", "proxy-connection", "keep-alive", "transfer-encoding", "upgrade", "te")},
    **{f"8.3 {name}": with_field(name, "200") for name in (":unknown", ":status", ":protocol")},
    "8.3 a pseudo-field behind a field": headers(1, [("a", "b")] + head()),
    **{f"8.3 {name} twice": with_field(name, value) for name, value in head()},
    **{f"8.3.1 no :{name}": headers(1, head(**{name: None}))
       for name in ("method", "scheme", "path", "authority")}, "8.3.1 an empty path": headers(1, head("")),
    "8.3.1 * for GET": headers(1, head("*")), "8.5 CONNECT with a path": headers(1, head("/", "CONNECT")),
    "8.5 CONNECT without an authority": headers(1, [(":method", "CONNECT")]),
}

IGNORED = {
    "4.1 unknown flags": frame(PING, 0, bytes(8), 0xf0),
    "4.1 the reserved bit": frame(PING, 2**31, bytes(8)),
    "5.1 PRIORITY on an idle stream": frame(PRIORITY, 9, bytes(5)),
    "5.1 late frames on a closed stream": OPEN + reset(1) + window(1, 1) + reset(1),
    "5.5 an unknown frame": frame(99, 0, b"x"),
    "6.5.2 an unknown setting": setting(99, 1),
    "7 an unknown code": OPEN + reset(1, 999),
}


@pytest.fixture(scope="module")
def sidecar():
    waits = route("wait", match={"path": "/wait"}, cluster="app", fault={"delay": "10s"})
    with Sidecar(waits + route(respond={"body": "ok"})
                 + '[[cluster]]\nname = "app"\nendpoints = ["127.0.0.1:1"]\n',
                 inbound={"max_streams": 100}) as one:
        yield one


@pytest.fixture
def client(sidecar):
    with FrameClient(sidecar.port, stream_window=f.WINDOW) as one:
        one.next_id = 3
        yield one


@pytest.mark.parametrize("preface", [f.PREFACE.replace(b"SM", b"XX"), f.PREFACE + frame(PING, 0, bytes(8))],
                         ids=["text", "no SETTINGS"])
def test_invalid_preface(sidecar, preface):
    with FrameClient(sidecar.port, send_preface=False) as client:
        client.send(preface)
        assert client.end() == PROTOCOL_ERROR and client.streams[0].kinds[0] == SETTINGS


@pytest.mark.parametrize("rule", CONNECTION_ERRORS)
def test_a_connection_error(client, rule):
    frames, code = CONNECTION_ERRORS[rule]
    client.send(frames)
    assert client.end() == code


@pytest.mark.parametrize("rule", STREAM_ERRORS)
def test_a_stream_error(client, rule):
    frames, code = STREAM_ERRORS[rule]
    client.send(frames)
    client.until(lambda: client.goaways or client.streams[1].reset is not None)
    assert (client.end() if client.goaways else client.streams[1].reset) == code


@pytest.mark.parametrize("rule", MALFORMED)
def test_a_malformed_request(client, rule):
    client.send(MALFORMED[rule])
    assert client.response(1).reset == PROTOCOL_ERROR
    assert client.get().body == b"ok"


@pytest.mark.parametrize("rule", IGNORED)
def test_valid_frames_cause_no_error(client, rule):
    client.send(IGNORED[rule])
    assert client.get().body == b"ok"


def test_a_stream_that_haproxy_opens_late_is_refused_alone(sidecar, client):
    """This deviates from section 5.1.1; base/http2/bounds.h says why."""
    def refusals():
        lines = sidecar.admin("/metrics").body.decode().splitlines()
        return sum(float(line.split()[-1]) for line in lines if '="refused_stream"' in line)

    before = refusals()
    late = [headers(n, head("/", "POST"), end=False) + data(n, b"x", end=True) for n in (3, 5, 9)]
    trailers = headers(1, [("a", "b")])
    client.send(OPEN + headers(7, head()) + headers(11, head()) + b"".join(late) + trailers)
    assert [client.response(n).reset for n in (3, 5, 9)] == [f.REFUSED_STREAM] * 3
    client.next_id = 13
    assert client.response(7).body == client.response(11).body == client.get().body == b"ok"
    assert client.streams[1].reset is None and not client.goaways
    wait_until(lambda: refusals() == before + 3)
