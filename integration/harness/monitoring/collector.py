"""A trace collector for tests. It receives OTLP over HTTP and decodes it using the field numbers of
opentelemetry-proto.

An unknown field, a wrong wire type or invalid UTF-8 fails the test, because a real collector would refuse the
batch.
"""
import struct

from harness.sidecar import wait_until
from harness.upstream import ScriptedUpstream

# This maps each message's field numbers to (name, type). A type is varint, fixed32, fixed64, bytes, text,
# or a message. A type in a list marks a repeated field.
SCHEMA = {
    "ExportTraceServiceRequest": {1: ("resource_spans", ["ResourceSpans"])},
    "ResourceSpans": {1: ("resource", "Resource"),
                      2: ("scope_spans", ["ScopeSpans"]), 3: ("schema_url", "text")},
    "Resource": {1: ("attributes", ["KeyValue"]), 2: ("dropped_attributes_count", "varint")},
    "ScopeSpans": {1: ("scope", "InstrumentationScope"), 2: ("spans", ["Span"]), 3: ("schema_url", "text")},
    "InstrumentationScope": {1: ("name", "text"), 2: ("version", "text"), 3: ("attributes", ["KeyValue"])},
    "Span": {1: ("trace_id", "bytes"), 2: ("span_id", "bytes"), 3: ("trace_state", "text"),
             4: ("parent_span_id", "bytes"), 5: ("name", "text"), 6: ("kind", "varint"),
             7: ("start_time_unix_nano", "fixed64"), 8: ("end_time_unix_nano", "fixed64"),
             9: ("attributes", ["KeyValue"]), 15: ("status", "Status"), 16: ("flags", "fixed32")},
    "Status": {2: ("message", "text"), 3: ("code", "varint")},
    "KeyValue": {1: ("key", "text"), 2: ("value", "AnyValue")},
    "AnyValue": {1: ("string", "text"), 2: ("bool", "varint"), 3: ("int", "varint")},
}
WIRE_TYPES = {"varint": 0, "fixed64": 1, "fixed32": 5}  # all other types are length-delimited (2)
SERVER, CLIENT, ERROR = 2, 3, 2


def varint(data, at):
    value = shift = 0
    while True:
        byte = data[at]
        value |= (byte & 0x7F) << shift
        at, shift = at + 1, shift + 7
        if byte < 0x80:
            return value, at


def decode(data, message):
    """Returns the message as a dictionary. Absent fields are None or []."""
    fields = SCHEMA[message]
    out = {name: [] if isinstance(kind, list) else None for name, kind in fields.values()}
    at = 0
    while at < len(data):
        tag, at = varint(data, at)
        name, kind = fields[tag >> 3]
        one = kind[0] if isinstance(kind, list) else kind
        assert tag & 7 == WIRE_TYPES.get(one, 2), f"{message}.{name} has wire type {tag & 7}"
        if one == "varint":
            value, at = varint(data, at)
        elif one in WIRE_TYPES:
            form = "<Q" if one == "fixed64" else "<I"
            (value,) = struct.unpack_from(form, data, at)
            at += struct.calcsize(form)
        else:
            size, at = varint(data, at)
            value, at = data[at:at + size], at + size
            assert len(value) == size, f"{message}.{name} is cut"
            value = value if one == "bytes" else value.decode() if one == "text" else decode(value, one)
        if isinstance(kind, list):
            out[name].append(value)
        else:
            out[name] = value
    return out


def attributes(message):
    pairs = {one["key"]: next(value for value in one["value"].values() if value is not None)
             for one in message["attributes"]}
    assert len(pairs) == len(message["attributes"]), "an attribute is there twice"
    return pairs


class Span:
    def __init__(self, fields):
        self.trace, self.id = fields["trace_id"].hex(), fields["span_id"].hex()
        self.parent = (fields["parent_span_id"] or b"").hex()
        assert len(self.trace) == 32 and len(self.id) == 16 and len(self.parent) in (0, 16)
        self.name, self.kind = fields["name"], fields["kind"]
        self.begin, self.end = fields["start_time_unix_nano"], fields["end_time_unix_nano"]
        assert 0 < self.begin <= self.end
        self.failed = (fields["status"] or {}).get("code") == ERROR
        self.attributes = attributes(fields)

    def __getitem__(self, key):
        return self.attributes.get(key)

    def __repr__(self):
        return f"{self.name} {self.attributes}"


class Collector(ScriptedUpstream):
    """A trace collector. `spans` lists all received spans; the spans from any one sidecar worker are in
    order. `respond` is the script that responds to each export request."""

    def __init__(self, respond=None, port=0):
        self.spans = []
        self.resources = []
        self.respond = respond or (
            lambda exchange: exchange.reply(fields=[(b"Content-Type", b"application/x-protobuf")], body=b""))
        super().__init__(self._take, port)

    def _take(self, exchange):
        request, body = exchange.request, exchange.read_body()
        # Responding first keeps a slow test from looking like a slow collector.
        self.respond(exchange)
        try:
            assert (request.method, request.target) == (b"POST", b"/v1/traces")
            assert request.one("content-type") == b"application/x-protobuf"
            for one in decode(body, "ExportTraceServiceRequest")["resource_spans"]:
                self.resources.append(attributes(one["resource"]))
                self.spans += [Span(fields) for scope in one["scope_spans"] for fields in scope["spans"]]
        except (AssertionError, KeyError, UnicodeError, IndexError) as error:
            self._note(self.errors, repr(error))
            raise

    def of(self, path):
        """Returns the span of the only request for this path, and the spans of its attempts, sorted by start
        time."""
        def requests():
            assert not self.errors, self.errors
            return [span for span in self.spans if span.kind == SERVER and span["url.path"] == path]

        wait_until(requests, 10, f"the span of {path}")
        (request,) = requests()
        attempts = [span for span in self.spans if span.parent == request.id]
        assert all(span.kind == CLIENT and span.trace == request.trace for span in attempts)
        return request, sorted(attempts, key=lambda span: span.begin)
