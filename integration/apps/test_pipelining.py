"""Runs the configuration from docs/pipelining.md in front of unchanged servers. Each
response body identifies its request."""
import concurrent.futures
import random
import shutil
import subprocess

import pytest

from apps.real_servers import COMMANDS, PATH, Server, replace_in_files
from harness import clock
from harness.guide_text import Section
from harness.sidecar import ConfigText, Sidecar, ask
from harness.traffic.resilience import endpoint_of

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

CLIENTS = 16
SECONDS = 8
(GUIDE,) = Section("pipelining", "Enable pipelining").blocks
(ECHO,) = Section("pipelining", "Echo the request ID").blocks
JARS = ["jctools-core", *(f"netty-{name}" for name in
                          ("buffer", "codec", "codec-http", "common", "resolver", "transport"))]
CLASS_PATH = ":".join(f"/usr/share/java/{name}.jar" for name in JARS)
# These servers cannot pipeline. Each row has a directory in servers/, a command, and the problem that
# outrider detects.
FAULTY = {
    "thin": ("puma", "thin -a 127.0.0.1 -p {port} start", "the second of two"),
    "gunicorn-asgi": ("uvicorn", "/usr/local/lib/outrider-tests/gunicorn/bin/gunicorn -k asgi "
                      "--asgi-lifespan off --bind 127.0.0.1:{port} main:app", "the second of two"),
    "netty": ("netty", f"java -cp {CLASS_PATH} App.java", "out of order"),
    "netty without echo": ("netty", f"java -cp {CLASS_PATH} App.java", "did not echo"),
}


def make_server(name):
    if name in FAULTY:
        directory, command, _ = FAULTY[name]
        if not shutil.which(command.split()[0], path=PATH):
            pytest.skip(f"{name} is not installed (scripts/setup nightly)")
        server = Server(directory, command)
    elif name == "go":
        server = Server(name, "./main")
        subprocess.run(["go", "build", "main.go"], cwd=server.directory, check=True)
    else:
        server = Server(name)
    if name == "netty":
        replace_in_files(server.directory, name, "// The test puts the guide's line here.", ECHO)
    if name == "nginx":
        replace_in_files(server.directory, name, "events {}",
                         "load_module /usr/lib/nginx/modules/ngx_http_echo_module.so; events {}")
        replace_in_files(server.directory, name, "root htdocs;",
                         "location /item/ { echo_sleep 0.00$args; echo -n $uri; }")
    return server


def read_items(sidecar, seed):
    """Returns the path, the status and the body of each request."""
    rng, results, end = random.Random(seed), [], clock.now() + SECONDS
    with sidecar.client() as client:
        while clock.now() < end:
            path = f"/item/{seed}-{len(results)}"
            response = ask(client, f"{path}?{rng.randrange(4)}")
            results.append((path, response.status, response.body.decode()))
    return results


# The sidecar turns pipelining off if it is slower, which could hide a bug. With a single connection, the
# sidecar cannot do that.
@pytest.mark.parametrize("more", ["", "connections = 1"], ids=["guide", "one connection"])
@pytest.mark.parametrize("name", [*COMMANDS, "go", *FAULTY])
def test_each_client_gets_its_own_response(name, more, rng):
    with make_server(name) as server:
        # The harness adds the listener, on a free port.
        text = ConfigText(GUIDE[GUIDE.index("[[route]]"):]).replace(":3000", f":{server.port}")
        settings = filter(None, [more, "" if name.startswith("netty") else "trust_order = true"])
        text = text.replace("pipelining = {}", f"pipelining = {{{', '.join(settings)}}}")
        with Sidecar(text) as sidecar, \
                concurrent.futures.ThreadPoolExecutor(CLIENTS) as pool:
            results = sum(pool.map(read_items, [sidecar] * CLIENTS, rng.sample(range(10**6), CLIENTS)), [])
            endpoint = endpoint_of(sidecar, server.port)
    reason = endpoint.get("pooled_because", "")
    print(f"{name}: {endpoint['pipelined']} of {len(results)} requests were pipelined; {reason}")
    assert [(path, status, body) for path, status, body in results if (status, body) != (200, path)] == []
    assert endpoint["pipelined"] > 0
    if name in FAULTY:
        assert FAULTY[name][2] in reason
    elif more and name in ("node", "go", "nginx"):
        assert endpoint["pipelined"] > 0.9 * len(results)
