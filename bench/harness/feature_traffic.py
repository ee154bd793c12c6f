"""The rows of bench/features that measure requests: each protocol, and each feature of a route."""

import base64
import functools
import json
import random
import ssl
from collections.abc import Iterator

from harness import feature_loads as loads
from harness.feature_lab import Lab, Maker, Probe, Row, Running
from harness.feature_loads import KEY, Load, http1
from harness.feature_proxies import (NGINX_CONNECTIONS, Starter, Wire, default_peers, haproxy, nginx,
                                     outrider,
                                     routes, tuned_peers)

PLAIN = Wire()
SIZES = {"1 KB": 1024, "100 KB": 102400, "1 MB": 10**6, "10 MB": 10**7}
SMALL_AND_LARGE = ("1 KB", "100 KB")
NUMBER = "########"  # the load generator replaces it
# Each has the `match` of one of many routes, and a request for that route.
ROUTE_SHAPES = {
    "prefix": (f'path_prefix = "/api/v1/{NUMBER}"', f"/api/v1/{NUMBER}/1024"),
    "exact path": (f'path = "/api/v1/{NUMBER}/1024", methods = ["PUT", "GET"]', f"/api/v1/{NUMBER}/1024"),
    "path with an ID": (f'path = "/api/{{id}}/{NUMBER}/1024"', f"/api/v1/{NUMBER}/1024"),
    "host": (f'host = "t{NUMBER}.example.com"', f"http://t{NUMBER}.example.com/1024"),
    "escaped path": (f'path_prefix = "/api/v1/{NUMBER}"', f"/api/v1/{NUMBER}/a%20b/1024")}
STORES = {"memory": 'kind = "memory"', "log": 'kind = "log"\npath = "{DATA}"'}


def under(start: Starter, load: Load) -> Maker:
    return lambda lab: functools.partial(load, lab, start(lab))


def against_peers(name: str, wire: Wire, load: Load, large: bool = False, unit: str = "µs") -> Row:
    peers = {peer: under(start, load) for peer, start in tuned_peers(wire, large).items()}
    return Row(name, under(outrider(wire), load), peers, unit=unit)


def against_plain(name: str, start: Starter, load: Load) -> Row:
    return Row(name, under(start, load), baselines={"plain proxying": under(outrider(), load)})


def token(size: int) -> str:
    return base64.urlsafe_b64encode(random.Random(size).randbytes(size * 3 // 4)).decode()


def document(size: int, **first: object) -> dict[str, object]:
    """Returns an order of about `size` bytes."""
    numbers = random.Random(size)
    return {**first, "order": [{"sku": f"{numbers.getrandbits(32):08x}", "name": 'Mug "Zoë"', "count": i % 9,
                                "price": i % 900 + 0.5} for i in range(size // 66)]}


def compact(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), ensure_ascii=False)


def http1_rows() -> Iterator[Row]:
    for label, size in SIZES.items():
        for way, load in ("download", http1(f"/{size}", size=size)), ("upload", http1("/0", body="x" * size)):
            yield against_peers(f"HTTP/1.1 {way}, {label}", PLAIN, load, large=size > 1024)
            if label == "10 MB":
                yield Row(f"HTTP/1.1 {way}, {label}, default peers", under(outrider(), load),
                          {peer: under(start, load) for peer, start in default_peers(PLAIN).items()})
            if size >= 10**6:
                many = http1(f"/{size}", size=size, clients=32) if way == "download" \
                    else http1("/0", body="x" * size, clients=32)
                yield against_peers(f"HTTP/1.1 {way}, {label}, 32 clients", PLAIN, many, large=True)
    yield against_peers("HTTP/1.1 chunked upload, 1 MB", PLAIN,
                        http1("/0", "--chunked", body="x" * 10**6), large=True)
    yield against_peers("HTTP/1.1, 90 headers", PLAIN, http1("/1024", "--extra-fields", 90))
    yield against_peers("HTTP/1.1, new connection", PLAIN, loads.connections(PLAIN))
    download = http1("/1000000", size=10**6)

    def crowded(lab: Lab) -> Probe:
        sidecar = outrider()(lab)
        loads.hold_idle_clients(lab, sidecar, 800)
        return functools.partial(download, lab, sidecar)
    yield Row("HTTP/1.1 download, 1 MB, beside 800 idle clients", crowded,
              baselines={"no idle clients": under(outrider(), download)})


def http2_rows() -> Iterator[Row]:
    both, grpc = Wire(http2=True, service="http2"), Wire(http2=True, service="grpc")
    wires = {"HTTP/2 to HTTP/1.1": Wire(http2=True), "HTTP/2": both, "gRPC": grpc, "TLS": Wire(tls="P-256"),
             "TLS and HTTP/2": Wire(http2=True, tls="P-256", service="http2")}
    for name, wire in wires.items():
        for label in SMALL_AND_LARGE:
            yield against_peers(f"{name}, {label}", wire, loads.h2load(wire, SIZES[label]), label != "1 KB")
    headers = tuple(f"x-trace-{i}: {token(20 + i % 7)}{i}" for i in range(90))
    for count in 25, 90:
        yield against_peers(f"HTTP/2, {count} headers", both, loads.h2load(both, 1024, headers[:count]))
    yield against_peers("gRPC, 4 KB token", grpc,
                        loads.h2load(grpc, 100, (f"authorization: Bearer {token(4096)}",)))
    for name, wire in ("HTTP/2", Wire(http2=True)), ("TLS and HTTP/2", Wire(http2=True, tls="P-256")):
        # Outrider releases a connection's buffers within two seconds, and the peers at once.
        yield Row(f"{name}, idle connection",
                  under(outrider(wire), loads.idle_connections(wire, idle_seconds=2.2)),
                  {"HAProxy": under(haproxy(wire), loads.idle_connections(wire)),
                   "nginx": functools.partial(idle_in_nginx, wire)}, unit="KiB")


def idle_in_nginx(wire: Wire, lab: Lab) -> Probe:
    """Adds the memory that nginx allocates at startup for each possible connection."""
    few = 2000
    large, small = nginx(wire)(lab), nginx(wire, connections=few)(lab)
    for proxy in large, small:
        loads.connect(proxy, wire, loads.client_context(wire, ssl.TLSVersion.TLSv1_3)).close()
    more_mib = loads.resident_mib(lab, large) - loads.resident_mib(lab, small)
    at_startup = more_mib * 1024 / (NGINX_CONNECTIONS - few)
    return lambda: at_startup + loads.idle_connections(wire)(lab, large)


def stream_rows() -> Iterator[Row]:
    events, calls = Wire(service="events"), Wire(http2=True, service="grpc streams")
    yield against_peers("Server-sent event, 100 bytes", events, loads.streams(events))
    yield against_peers("gRPC stream message, 100 bytes", calls, loads.streams(calls))
    yield against_peers("WebSocket echo, 200 bytes", events, loads.websocket)


def handshake_rows() -> Iterator[Row]:
    for key in "P-256", "RSA":
        yield against_peers(f"TLS 1.3, new client, {key}", Wire(tls=key), loads.connections(Wire(tls=key)))
    returning = Wire(tls="RSA", resumes=True)
    for name, version in ("1.2", ssl.TLSVersion.TLSv1_2), ("1.3", ssl.TLSVersion.TLSv1_3):
        yield against_peers(f"TLS {name}, returning client", returning, loads.connections(returning, version))


def numbered_match(match: str, number: int) -> str:
    return f"match = {{ {match.replace(NUMBER, f'{number:08x}')} }}"


def route_rows() -> Iterator[Row]:
    for shape, (match, target) in ROUTE_SHAPES.items():
        many = outrider(more=routes(1000, functools.partial(numbered_match, match)))
        yield against_plain(f"1,000 routes by {shape}", many, http1(target, "--numbers", 1000))
    by_header = functools.partial(numbered_match, f'headers = {{ X-Region = "eu", X-Tenant = "{NUMBER}" }}')
    yield against_plain("1,000 routes by header", outrider(more=routes(1000, by_header)),
                        loads.h2load(PLAIN, 1024, ("x-region: eu", f"x-tenant: {999:08x}")))
    limit = 'rate_limit = { rate = 1000000, key = "source" }'
    edits = 'headers.request.set = { X-Tenant = "a" }\nheaders.response.remove = ["Server"]'
    for name, route in ("rate_limit", limit), ("Header edits", edits):
        yield against_plain(name, outrider(route=route), http1("/1024"))
        yield against_plain(f"{name}, 90 headers", outrider(route=route),
                            http1("/1024", "--extra-fields", 90))
    limited, unlimited = (outrider(more=routes(1000, lambda i: f'match.path = "/{i}"\n{each}'))
                          for each in (limit, ""))
    yield Row("rate_limit on 1,000 routes, memory", under(limited, loads.resident_mib),
              baselines={"no limits": under(unlimited, loads.resident_mib)}, unit="MiB")
    for label in "100 KB", "10 MB":
        yield against_plain(f"buffer_body, {label}", outrider(route='buffer_body = "16MiB"'),
                            http1("/0", body="x" * SIZES[label]))
    for label in SMALL_AND_LARGE:
        post = http1(f"/1024?RUN-{NUMBER}", "--numbers", 10**6, body="x" * SIZES[label])
        yield against_plain(f"retry, {label}", outrider(route="safe = true\nretry = {}"), post)
        yield Row(f"observe_duplicates, {label}", under(outrider(), post),
                  baselines={"turned off": under(outrider(route="observe_duplicates = false"), post)})


def keyed(store: str, settings: str = "", wire: Wire = PLAIN, match: str = "") -> Starter:
    return outrider(wire, route=f'{match}\nidempotency = {{ store = "keys"{settings} }}',
                    more=f'[node]\nservice = "bench"\n[store.keys]\n{store}')


def key_rows() -> Iterator[Row]:
    """bench/idempotency has the shared stores, with the costs of their servers."""
    for label in SMALL_AND_LARGE:
        body = compact(document(SIZES[label], id=1))
        new = http1("/100", "--key", "unique", body=body)
        for kind, store in STORES.items():
            yield against_plain(f"New key in a {kind} store, {label}", keyed(store), new)
        yield against_plain(f"Replay, {label}", keyed(STORES["memory"]),
                            http1("/100", "--key", "pool:1000", body=body))
        in_json = http1("/100", "--key", "unique", body=compact(document(SIZES[label], id=KEY)))
        yield Row(f"JSON key, {label}", under(keyed(STORES["memory"], ', key = ["json:/id"]'), in_json),
                  baselines={"header key": under(keyed(STORES["memory"]), new)})
        yield against_plain(f"Key on trial, {label}", keyed(STORES["memory"], ", enforce = false"), new)

        orders = Wire(service="bulk")
        in_body = ', key = ["json:/id"]'
        lookup = in_body + ', lookup = { path = "/orders/{json:/id}", match = { "/id" = "{json:/id}" } }'
        order = http1("/orders", "--key", "unique", body=compact(document(SIZES[label], id=KEY)), clients=8,
                      slowness=12)
        yield Row(f"New key with a lookup, {label}",
                  under(keyed(STORES["memory"], lookup, orders, 'match.path = "/orders"'), order),
                  baselines={"no lookup": under(keyed(STORES["memory"], in_body, orders), order)})


def on_both_cores(start: Starter) -> Starter:
    """On one core, handing work to another thread costs much less than it does in production."""
    def started(lab: Lab) -> Running:
        proxy = start(lab)
        proxy.run_on({lab.load_core, lab.proxy_core})
        return proxy
    return started


def one_client_rows() -> Iterator[Row]:
    """One request at a time, so that no wake-up or system call is shared."""
    def alone(*options: object, body: str = "") -> Load:
        return http1("/1024", *options, body=body, clients=1, slowness=5)

    yield against_peers("One client, HTTP/1.1", PLAIN, alone())
    both = Wire(http2=True, service="http2")
    yield against_peers("One client, HTTP/2", both, loads.h2load(both, 1024, alone=True))
    order = compact(document(1024, id=1))
    for name, store, key in (("new key in a memory store", "memory", "unique"),
                             ("new key in a log store", "log", "unique"), ("replay", "memory", "pool:100")):
        load = alone("--key", key, body=order)
        yield Row(f"One client, {name}", under(on_both_cores(keyed(STORES[store])), load),
                  baselines={"plain proxying": under(on_both_cores(outrider()), load)})


def batch_rows() -> Iterator[Row]:
    for label in SMALL_AND_LARGE:
        size = SIZES[label]
        order = compact(document(size))
        points = "".join(f'disk,host=h{i},path=/var\\ lib used={i}i,note="ok" {17 * 10**17 + i}\n'
                         for i in range(size // 70))
        rows = "".join(compact({"at": i, "user": f"user {i}", "event": "view"}) + "\n"
                       for i in range(size // 44))
        bodies = {"lines": rows, "influx": points, "json-array": order, "ndjson": order,
                  "json-field": f'{{"items":[{order}]}}',
                  "json-rpc": f'{{"jsonrpc":"2.0","id":1,"method":"add","params":{order}}}'}
        for name, body in bodies.items():
            pointers = ', items = "/items", results = "/results"' if name == "json-field" else ""
            batched = outrider(Wire(service="bulk"),
                               f'safe = true\nbatch = {{ format = "{name}", max_items = 10000{pointers} }}')
            yield Row(f"Batch of {name}, {label}", under(batched, http1(f"/{name}", body=body)),
                      baselines={"plain proxying": under(outrider(), http1("/0", body=body))})


def rows() -> list[Row]:
    return [*http1_rows(), *http2_rows(), *stream_rows(), *handshake_rows(), *route_rows(), *key_rows(),
            *one_client_rows(), *batch_rows()]
