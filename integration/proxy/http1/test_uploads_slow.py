"""Uploads with real clients and servers, or with long timers."""
import concurrent.futures
import shutil
import subprocess
import sys

import pytest

from harness import Process, accepts, clock, free_port
from harness.leadership.ledger_group import Group
from harness.protocols import frames as f
from harness.protocols.pki import ROOT
from harness.sidecar import Sidecar, cluster, route, run
from harness.traffic.uploads import MIB, head_of, refusing_sidecar

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]

NODE = """
const session = require('http2').connect(process.argv[1]);
const request = session.request({':method': 'POST'});
let seen = '';
request.on('response', head => seen += '2 ' + head[':status'] + ' ').on('data', part => seen += part);
request.on('close', () => { console.log(request.aborted ? 'aborted' : seen); session.close(); });
request.write(Buffer.alloc(2000000), () => request.end());
"""

JAVA = """
import java.net.http.*;
class Upload {
    public static void main(String[] arguments) throws Exception {
        var request = HttpRequest.newBuilder(java.net.URI.create(arguments[0]))
                .POST(HttpRequest.BodyPublishers.ofByteArray(new byte[2000000])).build();
        var client = HttpClient.newHttpClient();
        for (int i = 0; i < 5; i++) {
            var response = client.send(request, HttpResponse.BodyHandlers.ofString());
            System.out.println(response.version() + " " + response.statusCode() + " " + response.body());
        }
    }
}
"""


def output_of(*command):
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=120).stdout


def test_node_gets_an_early_refusal_over_http2():
    with refusing_sidecar() as (_, sidecar):
        assert output_of("node", "-e", NODE, f"http://127.0.0.1:{sidecar.port}") == "2 403 refused\n"


@pytest.mark.skipif(not shutil.which("javac"), reason="Java is not installed (scripts/setup nightly)")
def test_java_gets_an_early_refusal_over_http2(tmp_path):
    (tmp_path / "Upload.java").write_text(JAVA)
    with refusing_sidecar("public") as (_, sidecar):
        output_of("keytool", "-importcert", "-noprompt", "-file", ROOT.ca, "-keystore", tmp_path / "roots",
                  "-storepass", "secret")
        assert output_of("java", f"-Djavax.net.ssl.trustStore={tmp_path / 'roots'}",
                         "-Djavax.net.ssl.trustStorePassword=secret",
                         "-Djdk.internal.httpclient.disableHostnameVerification", tmp_path / "Upload.java",
                         f"https://127.0.0.1:{sidecar.port}/") == "HTTP_2 403 refused\n" * 5


def test_a_refused_upload_is_read_for_30_seconds():
    def seconds_until(stops):
        began = clock.now()
        while not stops() and clock.now() - began < 60:
            clock.sleep(0.2)
        return clock.now() - began

    with refusing_sidecar() as (_, sidecar), sidecar.client() as old, f.FrameClient(sidecar.port) as new, \
         concurrent.futures.ThreadPoolExecutor(2) as pool:
        old.send(head_of(MIB))
        stream = new.request("/", "POST", end=False)

        def is_reset():
            new.send(f.data(stream, b"x"))
            new.barrier()
            return new.streams[stream].reset == f.NO_ERROR

        for seconds in pool.map(seconds_until, [lambda: old.send(b"x") or old.send_error, is_reset]):
            assert 29 < seconds < 60


class Gunicorn(Process):
    name = "gunicorn"

    def __init__(self):
        super().__init__()
        self.port = free_port()
        (self.directory / "reads.py").write_text(
            "def app(environment, begin):\n    body = environment['wsgi.input'].read()\n"
            "    begin('200 OK', [])\n    return [body]\n")

    def command(self):
        return [sys.executable, "-m", "gunicorn", "--chdir", str(self.directory), f"-b127.0.0.1:{self.port}",
                "reads:app"]

    def ready(self):
        return accepts(self.port)


def test_a_slow_upload_does_not_occupy_the_only_sync_worker():
    pytest.importorskip("gunicorn")
    with Gunicorn() as app, \
         Sidecar(route(cluster="app", buffer_body="1MiB") + cluster("app", app.port)) as sidecar:
        with sidecar.client() as slow:
            slow.send(head_of(2) + b"a")
            assert [sidecar.get().status for _ in range(3)] == [200] * 3
            assert slow.request(b"b", b"POST").body == b"ab"


def test_a_buffered_upload_delays_no_handover():
    group = Group(hold="2m")
    for sidecar in group.sidecars:
        sidecar.body = sidecar.body.replace("leader_guard", 'buffer_body = "1MiB"\nleader_guard')
    with group, (old := group.leader()).client() as slow:
        slow.send(head_of(2, fields=[("Expect", "100-continue")]))
        assert slow.wire.response_head().status == 100
        run("ctl", "leadership", "transfer", "ledger", "--admin", f"127.0.0.1:{old.admin_port}")
        new = group.leader(besides=[old])
        assert slow.request(b"ab", b"POST").status == 200
        assert [body for _, body in new.ledger.writes] == [b"ab"]
