"""Starts the proxies of bench/features. Each has its config file from bench/compare, with one row's changes.

All of them write an access log, and add a request ID and X-Forwarded-For.
"""

import dataclasses
import functools
import time
import urllib.request
from collections.abc import Callable

from harness.feature_lab import Failed, Lab, Running
from harness.peers import fill

Starter = Callable[[Lab], Running]
NGINX_CONNECTIONS = 19000


@dataclasses.dataclass(frozen=True)
class Wire:
    """The protocols on the two sides of a proxy."""

    http2: bool = False
    tls: str = ""  # the kind of key
    resumes: bool = False
    service: str = "http1"

    @property
    def http2_behind(self) -> bool:
        return self.service in ("http2", "grpc", "grpc streams")


def changed(text: str, old: str, new: str) -> str:
    if old not in text:
        raise Failed(f"a file of bench/peers no longer has {old!r}")
    return text.replace(old, new, 1)


def template(lab: Lab, file: str, wire: Wire, port: int, admin: int = 0, default: bool = False) -> str:
    return str(fill(file, {"PORT": port, "ADMIN": admin, "BACKEND": lab.service(wire.service), "RUN": lab.run,
                           "NAME": f"{port}-default" if default else str(port)}))


def outrider_config(lab: Lab, port: int, admin: int, wire: Wire = Wire(), route: str = "",
                    more: str = "") -> str:
    """`route` adds settings to the last route. `more` has other tables, such as earlier routes."""
    text = template(lab, "outrider-features.toml", wire, port, admin)
    text = changed(text, "[[route]]\n", f"{more}\n[[route]]\n{route}\n")
    if wire.tls:
        pem = lab.certificate(wire.tls)
        text = changed(text, "[[listener]]\n",
                       f'[tls]\ncertificate = "{pem}"\nkey = "{pem}"\n[[listener]]\ntls = "public"\n')
    return text + ('protocol = "http2"\n' if wire.http2_behind else "")


def outrider(wire: Wire = Wire(), route: str = "", more: str = "", cluster: str = "",
             ready: bool = True) -> Starter:
    """Without `ready`, the sidecar is returned as soon as it listens."""
    def start(lab: Lab) -> Running:
        port, admin = lab.port(), lab.port()
        text = outrider_config(lab, port, admin, wire, route, more).replace("{DATA}", f"{lab.run}/{port}")
        sidecar = lab.start([lab.program, "run", "-c", lab.file(text + cluster)], admin, lab.proxy_core)
        for _ in range(600):
            try:
                if ready:
                    urllib.request.urlopen(f"http://127.0.0.1:{admin}/ready").close()
                return Running(sidecar.child, port, admin)
            except OSError:
                time.sleep(0.05)
        raise Failed("the sidecar does not become ready")
    return start


def routes(count: int, settings: Callable[[int], str]) -> str:
    return "".join(f'[[route]]\nlistener = "bench"\ncluster = "backend"\n{settings(i)}\n'
                   for i in range(count))


def haproxy_config(lab: Lab, port: int, wire: Wire = Wire(), process: str = "", frontend: str = "",
                   more: str = "", default: bool = False) -> str:
    text = template(lab, "haproxy-features.cfg", wire, port, default=default)
    bind = " proto h2" if wire.http2 else ""
    if wire.tls:
        bind = f" ssl crt {lab.certificate(wire.tls)} alpn h2,http/1.1"
    if wire.tls and not wire.resumes:
        bind, process = bind + " no-tls-tickets", process + "\n  tune.ssl.cachesize 0"
    text = changed(text, " backlog", bind + " backlog")
    text = changed(text, "global\n", f"global\n  {process}\n")
    text = changed(text, "  default_backend", f"  {frontend}\n  default_backend")
    return (changed(text, "\nring", " proto h2\nring") if wire.http2_behind else text) + more


def haproxy(wire: Wire = Wire(), process: str = "", frontend: str = "", more: str = "",
            default: bool = False) -> Starter:
    def start(lab: Lab) -> Running:
        port = lab.port()
        file = lab.file(haproxy_config(lab, port, wire, process, frontend, more, default))
        return lab.start(["haproxy", "-db", "-f", file], port, lab.proxy_core, admin=port)
    return start


def nginx(wire: Wire = Wire(), location: str = "", default: bool = False,
          connections: int = NGINX_CONNECTIONS) -> Starter:
    def start(lab: Lab) -> Running:
        port = lab.port()
        listen = "backlog=4096" + " http2" * wire.http2
        if wire.tls:
            pem = lab.certificate(wire.tls)
            listen += (f" ssl; ssl_certificate {pem}; ssl_certificate_key {pem}; "
                       "ssl_protocols TLSv1.2 TLSv1.3; "
                       f"ssl_session_tickets {'on' if wire.resumes else 'off'}")
        text = template(lab, "nginx-features.conf", wire, port, default=default)
        text = changed(text, "backlog=4096", listen)
        text = changed(text, f"connections {NGINX_CONNECTIONS}", f"connections {connections}")
        if wire.service == "events":
            text = changed(text, 'Connection "";', "Connection $http_connection; proxy_buffering off; "
                                                   "proxy_set_header Upgrade $http_upgrade;")
        text = changed(text, "location / {", f"location / {{ client_max_body_size 0; {location}")
        if wire.http2_behind:  # only nginx's gRPC module speaks HTTP/2 to upstreams
            text = changed(text, "proxy_pass http:", "grpc_pass grpc:")
            text = text.replace("proxy_set_header X", "grpc_set_header X")
        return lab.start(["nginx", "-c", lab.file(text)], port, lab.proxy_core)
    return start


def default_peers(wire: Wire) -> dict[str, Starter]:
    return {"HAProxy, default": haproxy(wire, default=True), "nginx, default": nginx(wire, default=True)}


def tuned_peers(wire: Wire, large: bool = False) -> dict[str, Starter]:
    """With HTTP/2 upstreams, HAProxy's default reuse can beat `http-reuse always`, so both take part."""
    if not large:
        rest = {"HAProxy, default": haproxy(wire, default=True)} if wire.http2_behind else {}
        return {"HAProxy": haproxy(wire), "nginx": nginx(wire), **rest}
    buffers = functools.partial(haproxy, wire, "tune.bufsize 65536\n  tune.pipesize 1048576")
    peers = {"HAProxy": buffers(),
             "nginx": nginx(wire, "proxy_buffer_size 64k; proxy_buffers 4 64k; proxy_busy_buffers_size 128k; "
                                  "proxy_max_temp_file_size 0; proxy_request_buffering off; "
                                  "client_body_buffer_size 256k; grpc_buffer_size 64k;")}
    if wire.service == "grpc":  # HAProxy 2.6 fails large calls with these buffers
        peers["HAProxy"] = haproxy(wire)
    if wire == Wire():
        peers["HAProxy with splice"] = buffers("option splice-request\n  option splice-response")
    return peers
