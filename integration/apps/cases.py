"""The requests of the differential test. A trait is one property of a request or response. Each
trait is tested alone, and then in random combinations.

docs/http.md refers to traits by name. Traits that differ for the same reason share
a name.
"""
import dataclasses
import random
import string
from urllib.parse import urlencode

from harness.wire import chunked

HOST = b"Host: app.example:8080"


@dataclasses.dataclass(frozen=True)
class Case:
    names: tuple = ()
    method: bytes = b"GET"
    target: bytes = b"/page"
    version: bytes = b"HTTP/1.1"
    host: bytes = HOST  # the whole Host line; may be empty
    fields: tuple = ()  # whole header lines
    size: int = None  # None sends no body
    framing: str = "length"  # length | chunked | none
    extension: bytes = b""
    trailers: tuple = ()
    line_end: bytes = b"\r\n"
    prefix: bytes = b""
    script: tuple = ()  # see servers/README.md
    habit: str = "plain"  # a method of client.Visit

    def __add__(self, other):
        """Returns a case with the traits of both. Tuples are concatenated. For other attributes, `other` wins
        unless it has the default value."""
        changes = {}
        for member in dataclasses.fields(self):
            value = getattr(other, member.name)
            if isinstance(value, tuple):
                changes[member.name] = getattr(self, member.name) + value
            elif value != member.default:
                changes[member.name] = value
        return dataclasses.replace(self, **changes)

    def __str__(self):
        shown = (f"{member.name}={getattr(self, member.name)!r:.200}" for member in dataclasses.fields(self)
                 if getattr(self, member.name) != member.default)
        return " ".join(shown)

    def head(self, request_id):
        script = urlencode({"id": request_id, "status": 200, "size": 20, **dict(self.script)}).encode()
        lines = [b" ".join((self.method, self.target, self.version)), self.host, b"X-Script: " + script,
                 *self.fields]
        if self.size is not None and self.framing != "none":
            lines.append(b"Transfer-Encoding: chunked" if self.framing == "chunked"
                         else b"Content-Length: %d" % self.size)
        return self.prefix + b"".join(line + self.line_end for line in lines if line) + self.line_end

    def body(self):
        rng = random.Random(self.size)
        data = rng.randbytes(self.size or 0)
        return chunked(data, rng, self.trailers, self.extension) if self.framing == "chunked" else data


def trait(name, **members):
    return Case(names=(name,), **members)


def sends(name, *lines, **members):
    return trait(name, fields=lines, **members)


def responds(name, habit="plain", **script):
    return trait(name, habit=habit, script=tuple(script.items()))


def sends_body(name, *lines, size=300, **members):
    return sends(name, *lines, method=b"POST", size=size, **members)


def numbered_fields(count):
    return [b"X-%d: %d" % (number, number) for number in range(count)]


def cookies(count, size):
    return [b"Cookie: c%d=%s" % (number, b"v" * size) for number in range(count)]


METHODS = [trait("method", method=name) for name in b"""
    HEAD POST PUT PATCH DELETE OPTIONS PROPFIND MKCALENDAR REPORT PURGE QUERY M-SEARCH
    LIST BAN VERSION-CONTROL UPDATE GETS FLUSH DESCRIBE X_1""".split()]

TARGETS = [trait("target", target=target) for target in rb"""
    / /a/ /a//b //a /a/./b /a/../b /@scope%2fname /a%2Fb /%61 /%c3%a9 /a%20b /a+b /a;v=1/b /a/..;/b /a\b
    /a%5Cb /%25 /%252F /100% /%zz /%00 /a:b@c /~!$&'()*,= /[a] /{a}|^` /"<a>"
    /? /?? /?a=1&a=2&b /?a=%zz /?a[]=1 /?u=http://b/../c /?q={"a":"b|c"} /?a=%00""".split()]
TARGETS += [trait("target", target=b"/?q=" + value) for value in ("café".encode(), b"\xff", b"q" * 2000)]

FIELDS = [
    sends("field", b"x-lower: a", b"X-UPPER: B", b"X-Empty:", b"X-Padded: \t a  b \t", b"X-Tight:a"),
    sends("field", b"X-Twice: 1", b"X-Between: 2", b"X-Twice: 3"),
    sends("field", b"Cookie: a=1", b"Cookie: b=2; c=3"),
    sends("field", "X-Name: café".encode(), b"X-Latin: caf\xe9", b"X-Tab: a\tb"),
    sends("field", b"X_Under: 1", b"X.Dot: 2", b"X-!#$%&'*+^`|~: 3"),
    sends("field", b"Authorization: Basic YTpi", b"Proxy-Authorization: Basic Yzpk"),
    sends("field", b"Authorization: Negotiate YQ=="),
    sends("field", b"Origin: https://b.example", b"Referer: https://b.example/#a", b"User-Agent:"),
    sends("field", b"Cache-Control: no-cache", b"Pragma: no-cache", b"Priority: u=1, i"),
    sends("field", b"Idempotency-Key: k1", b"X-HTTP-Method-Override: DELETE"),
    sends("field", b"X-Request-Id: 3f2c-77aa"),
    sends("field", b"traceparent: 00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
          b"tracestate: a=1", b"baggage: b=2"),
    sends("field", b"Via: 1.1 edge"),
    sends("field", b"Connection: close"),
    sends("field", b"Connection: keep-alive", b"Keep-Alive: timeout=5", b"Proxy-Connection: keep-alive"),
    sends("field", b"Connection: TE", b"TE: trailers"),
    sends("field", *cookies(1, 4000)),
    sends("field", *numbered_fields(30)),
    trait("field", host=b"host: APP.Example"),
    trait("field", host=b"Host: [::1]:8080"),
    trait("field", host=b"Host: my_app.example."),
]

BODIES = [sends_body("body", size=size, framing=framing)
          for framing in ("length", "chunked") for size in (0, 1, 5000, 70000, 300000)]
BODIES += [
    sends_body("body", b"Content-Type: application/json", b"Content-Encoding: gzip"),
    sends_body("body", b"Trailer: X-Checksum", framing="chunked", trailers=((b"X-Checksum", b"abc"),)),
    sends_body("body", framing="chunked", trailers=((b"X-Unannounced", b"1"), (b"X-Unannounced", b"2"))),
    sends_body("chunk extension", framing="chunked", extension=b";signature=abc"),
]

RESPONSES = [responds("status", status=status)
             for status in (201, 206, 299, 400, 401, 404, 421, 429, 499, 500, 502, 503, 599, 600, 999)]
RESPONSES += [responds("status", status=status, size=0, stream=1) for status in (204, 304)]
RESPONSES += [responds("size", size=size, **stream) for size in (0, 1, 70000, 1000000)
              for stream in ({}, {"stream": 1})]
RESPONSES += [
    responds("status", status=304, size=0),
    responds("status", status=302, fields="Location: http://app.example:8080/a//b?c=%2f"),
    responds("field", fields="Set-Cookie: a=1\nSet-Cookie: b=2; Expires=Wed, 21 Oct 2065 07:28:00 GMT"),
    responds("field", fields="x-lower: a\nX_Under: b\nX-Name: café\nX-Tab: a\tb\nX-Empty: "),
    responds("field", fields="Content-Encoding: br\nETag: W/\"1\"\nVary: *\nAlt-Svc: h3=\":443\"\nAge: 5"),
    responds("field", fields="X-Request-Id: mine\nVia: 1.1 inner\nRetry-After: 1\nProxy-Authenticate: Basic"),
    responds("field", fields="Connection: close"),
    responds("field", pad=7000),
    responds("field", pad=60000),
]

HABITS = [trait(habit, habit=habit) for habit in ("in_pieces", "half_close", "pipeline", "repeat")]

STATIC = b"/static.txt"
WEBSOCKET = (b"Connection: keep-alive, Upgrade", b"Upgrade: websocket", b"Sec-WebSocket-Version: 13",
             b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==")
ALONE = [
    *(trait("HTTP/1.0", version=b"HTTP/1.0") + other for other in (
        Case(), Case(host=b""), sends_body("body"), sends("field", b"Connection: keep-alive", habit="repeat"),
        responds("size", stream=1, size=70000))),
    sends_body("Expect in HTTP/1.0", b"Expect: 100-continue") + trait("HTTP/1.0", version=b"HTTP/1.0"),
    *(sends("range", line, target=STATIC, method=method) for method in (b"GET", b"HEAD") for line in (
        b"Range: bytes=10-19", b"Range: bytes=-5", b"Range: bytes=0-0,100-199", b"Range: bytes=9999999-",
        b"If-None-Match: *", b"If-Match: \"other\"")),
    sends("gzip from nginx", b"Accept-Encoding: gzip", target=STATIC),
    *(trait("body", method=method, size=50, framing=framing, habit="repeat")
      for method in (b"GET", b"DELETE") for framing in ("length", "chunked")),
    *(sends_body("expect", b"Expect: 100-continue", habit="expect", framing=framing)
      for framing in ("length", "chunked")),
    sends_body("expect", b"Expect: 100-continue"),
    sends_body("expect", b"Expect: something"),
    sends_body("expect", b"Expect: 100-continue")
    + responds("early response", "expect", status=401, unread=1),
    sends_body("body", size=100000) + responds("early response", "stall", status=413, unread=1),
    sends_body("body", size=4000000) + responds("early response", status=413, unread=1),
    sends_body("body", size=100000) + responds("early acknowledgement", "send_on", status=202, late=1),
    responds("stream", "stream", stream=1, gate=1, fields="Content-Type: text/event-stream"),
    responds("crash", "stream", stream=1, gate=1, crash=1),
    responds("interim", hints=1),
    responds("trailer", stream=1, trailer=1, fields="Trailer: Server-Timing"),
    trait("fire and forget", method=b"POST", habit="fire_and_forget"),
    sends("upgrade", *WEBSOCKET, habit="websocket"),
    trait("target", method=b"OPTIONS", target=b"*"),
    sends("field", *cookies(4, 7000)),

    # These are known to behave differently through the sidecar.
    trait("empty line first", prefix=b"\r\n"),
    trait("absolute target", target=b"http://app.example:8080/page?a"),
    trait("body", size=100, habit="finish_late"),
    responds("half-close before a slow response", "half_close_and_wait", wait=1),
    sends("upgrade", *WEBSOCKET) + responds("upgrade", "talk_on", listen=1),
    responds("hangup", hangup=1),
    sends_body("body") + responds("hangup", hangup=1),
    responds("two lengths", fields="Content-Length: 20"),
    responds("two lengths", fields="Transfer-Encoding: chunked"),
    responds("field", status=426, fields="Upgrade: websocket"),
    sends("field", b"Connection: X-Hop", b"X-Hop: 1"),
    sends("field", b"Max-Forwards: 5", method=b"OPTIONS"),
    sends("field", b"X-Forwarded-For: 192.0.2.1", b"X-Forwarded-Proto: https", b"X-Forwarded-Host: b.example",
          b"X-Forwarded-Port: 443", b"X-Forwarded-Prefix: /b", b"Forwarded: for=192.0.2.1",
          b"X-Real-IP: 192.0.2.1", b"True-Client-IP: 192.0.2.1"),
    sends("field", b"Outrider-Caller: admin", b"Proxy: http://b.example"),
    sends_body("trailer that belongs in the head", framing="chunked",
               trailers=((b"Authorization", b"Basic"),)),
    sends("almost too many fields", *numbered_fields(96)),
    sends("more than 100 fields", *numbered_fields(120)),
    sends("head above 32 KiB", *cookies(6, 7000)),
    trait("target above 8 KiB", target=b"/?" + b"q" * 9000),
    trait("lower-case method", method=b"patch"),
    trait("malformed target", target="/café".encode()),
    trait("malformed target", target=b"/a#b"),
    trait("malformed head", line_end=b"\n", habit="half_close"),
    sends("malformed head", b"X-Folded: a", b" b"),
    sends("malformed head", b"X-Space : a"),
    sends("malformed head", b"X-Control: a\x01b"),
    trait("malformed head", host=b""),
    trait("malformed head", host=b"Host:"),
    sends("malformed head", b"Host: b.example"),
    sends_body("ambiguous framing", b"Content-Length: 300"),
    sends_body("ambiguous framing", b"Content-Length: 300", framing="chunked"),
    sends_body("ambiguous framing", b"Transfer-Encoding: identity"),
]


def random_target(rng):
    def word():
        letters = string.ascii_letters + string.digits + "-._~!$&'()*+,;=:@"
        return "".join(rng.choice([rng.choice(letters), rng.choice(letters), f"%{rng.randrange(256):02x}"])
                       for _ in range(rng.randrange(6)))

    path = "".join("/" + word() for _ in range(rng.randint(1, 4)))
    return trait("target", target=(path + rng.choice(["", f"?{word()}={word()}"])).encode())


def random_field(rng):
    name = "X-" + "".join(rng.choices(string.ascii_letters + string.digits + "-", k=rng.randint(8, 20)))
    value = bytes(rng.choices([*range(0x20, 0x7F), *range(0xA1, 0x100)], k=rng.randrange(60)))
    return sends("field", name.encode() + b": " + value)


def random_case(rng):
    traits = [rng.choice(BODIES), rng.choice(METHODS), rng.choice([random_target(rng), rng.choice(TARGETS)]),
              *rng.sample(FIELDS, 2), random_field(rng), rng.choice(RESPONSES), rng.choice(HABITS)]
    return sum((one for one in traits if rng.random() < 0.6), Case())


def generate(rng, count):
    """Returns every trait alone, and `count` combinations."""
    return [*METHODS, *TARGETS, *FIELDS, *BODIES, *RESPONSES, *HABITS, *ALONE,
            *(random_case(rng) for _ in range(count))]
