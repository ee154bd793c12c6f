"""Unchanged PHP, as Apache's module and as a client, with default settings."""
import glob
import shutil
import subprocess

import pytest

from harness import Process, accepts, free_port
from harness.clock import DEADLINE
from harness.protocols import frames as f
from harness.sidecar import Sidecar, cluster, route, wait_until

pytestmark = pytest.mark.needs("apache2", "php")

MODULES = "/usr/lib/apache2/modules"
PAGES = {
    "field.php": "echo $_SERVER[$_GET['name']] ?? 'nothing';",
    "job.php": """file_put_contents('data/jobs', "1\\n", FILE_APPEND);""",
    "order.php": """header('Content-Length: 2'); echo 'ok'; while (ob_get_level()) ob_end_flush(); flush();
        for ($i = 0; $i < 2000 && !file_exists('data/paid'); $i++) usleep(10000);
        echo "receipt mailed\\n"; flush();""",
    "pay.php": "touch('data/paid'); http_response_code(201);",
}
CLIENT = r"""for ($i = 0; $i < 40; $i++) {
    $socket = fsockopen('127.0.0.1', $argv[1]);
    fwrite($socket, "POST /job.php HTTP/1.1\r\nHost: test\r\nContent-Length: 1\r\n\r\nx");
    fclose($socket);
}"""


class Apache(Process):
    name = "apache2"

    def __init__(self):
        super().__init__()
        self.port = free_port()
        self.data = self.directory / "data"
        self.data.mkdir()
        self.directory.chmod(0o755)
        self.data.chmod(0o777)
        for name, code in PAGES.items():
            (self.directory / name).write_text(f"<?php {code}")
            (self.directory / name).chmod(0o644)

    def command(self):
        config = self.directory / "apache2.conf"
        config.write_text(f"""\
ServerName test
Listen 127.0.0.1:{self.port}
PidFile {self.directory}/pid
ErrorLog {self.log_path}
DefaultRuntimeDir {self.directory}
DocumentRoot {self.directory}
User nobody
Group nogroup
LoadModule mpm_prefork_module {MODULES}/mod_mpm_prefork.so
LoadModule authz_core_module {MODULES}/mod_authz_core.so
LoadModule php_module {glob.glob(MODULES + "/libphp*.so")[0]}
SetHandler application/x-httpd-php
""")
        return ["/usr/sbin/apache2", "-DFOREGROUND", "-f", str(config)]

    def ready(self):
        return accepts(self.port)


class PhpServer(Apache):
    """PHP's built-in server passes on more header names than Apache does."""

    name = "php"

    def command(self):
        return ["php", "-S", f"127.0.0.1:{self.port}", "-t", str(self.directory)]

    def stop(self):
        self.kill()  # it does not shut down gracefully on SIGTERM
        shutil.rmtree(self.directory)


def in_front_of(app, **route_keys):
    return Sidecar(route(cluster="app", **route_keys) + cluster("app", app.port))


def test_output_after_a_response_does_not_reach_another_client():
    with Apache() as app, in_front_of(app) as sidecar, sidecar.client() as first:
        assert first.request(b"GET /order.php HTTP/1.1\r\nHost: test\r\n\r\n").body == b"ok"
        assert sidecar.get("/pay.php", method="POST", body=b"x").status == 201


def test_jobs_of_a_client_that_does_not_wait_all_run():
    with Apache() as app, in_front_of(app) as sidecar:
        subprocess.run(["php", "-r", CLIENT, str(sidecar.port)], check=True, timeout=DEADLINE)
        jobs = app.data / "jobs"
        wait_until(lambda: jobs.exists() and len(jobs.read_text().split()) == 40, 20, "40 jobs")


@pytest.fixture(scope="module")
def php():
    rules = {"request": {"set": {"X-Role": "guest"}, "remove": ["X-Admin"]}}
    with PhpServer() as app, in_front_of(app, headers=rules) as sidecar:
        yield app, sidecar


@pytest.mark.parametrize("name", ["outrider.caller", "outrider.fencing_token", "x.real.ip", "x.forwarded.for",
                                  "x.request.id", "x.role", "x.admin"])
def test_no_spelling_forges_a_header_that_outrider_sets(php, name):
    app, sidecar = php
    target = "/field.php?name=HTTP_" + name.upper().replace(".", "_")
    assert sidecar.get(target, fields=[(name, "forged")], port=app.port).body == b"forged"
    assert b"forged" not in sidecar.get(target, fields=[(name, "forged")]).body
    with f.FrameClient(sidecar.port) as client:
        assert b"forged" not in client.get(target, more=[(name, "forged")]).body
    with sidecar.client() as client:
        trailer = f"POST {target} HTTP/1.1\r\nHost: test\r\nTransfer-Encoding: chunked\r\n\r\n" \
                  f"1\r\nx\r\n0\r\n{name}: forged\r\n\r\n"
        response = client.request(trailer.encode())
        assert response.status == 200 and b"forged" not in response.body
