"""Loses each message between `outrider ctl` and the control plane in turn."""
import json
from concurrent.futures import ThreadPoolExecutor

import pytest

from harness import clock
from harness.control.control_plane import ControlPlane, text
from harness.faults.far_link import LosingLink
from harness.sidecar import run, wait_until
from harness.upstream import ScriptedUpstream


@pytest.fixture(scope="module")
def node():
    control_plane = ControlPlane(1).start()
    yield control_plane.nodes[0]
    control_plane.stop()


@pytest.fixture(scope="module")
def large_node():
    """Yields a node whose backup takes several lines."""
    control_plane = ControlPlane(1).start()
    control_plane.nodes[0].put("large", "x" * 300_000)
    yield control_plane.nodes[0]
    control_plane.stop()


@pytest.fixture
def link(node):
    with LosingLink(node.port) as one:
        yield one


def ctl(link, *words):
    return run("ctl", "--endpoints", f"127.0.0.1:{link.port}", *words)


def test_a_write_takes_effect_once_whichever_message_is_lost(node, link):
    for writes, done in enumerate(link.each_loss(lambda: ctl(link, "kv", "put", "counted", "x")), 1):
        assert done.returncode == 0, done
        stored, = node.call("/kv/range", {"key": text("counted")})["kvs"]
        assert int(stored["version"]) == writes


def test_a_write_without_a_response_has_an_unknown_outcome():
    control_plane = ControlPlane(1).start()
    try:
        with LosingLink(control_plane.nodes[0].port, silence=60) as link:
            link.lose(lambda message: message.startswith(b"POST /v3/kv/put"))
            done = ctl(link, "kv", "put", "k", "x")
        assert done.returncode == 1 and "the change may have taken effect" in done.stderr, done
    finally:
        control_plane.stop()


@pytest.mark.slow
def test_keepalive_fails_once_its_renewals_get_no_response():
    def respond_once(exchange):
        exchange.read_body()
        if len(server.heads) == 1:
            exchange.reply(body=b'{"result": {"ID": "1", "TTL": "1"}}')
        else:
            exchange.connection.close()

    with ScriptedUpstream(respond_once) as server, clock.stopped(settled=False), \
            ThreadPoolExecutor() as pool:
        done = pool.submit(ctl, server, "--timeout", "200ms", "lease", "keepalive", 1)
        wait_until(lambda: server.heads)
        for _ in range(10):
            if not done.done():
                clock.advance(0.25)
        assert "could not renew the lease in time" in done.result().stderr


def test_a_backup_is_complete_or_absent_whichever_message_is_lost(link, tmp_path):
    backup = tmp_path / "backup"
    for done in link.each_loss(lambda: ctl(link, "snapshot", "save", backup)):
        if done.returncode == 0:
            assert run("ctl", "snapshot", "status", backup).returncode == 0
            backup.unlink()
        assert not list(tmp_path.iterdir()), done
    assert done.returncode == 0, done


@pytest.mark.parametrize("framing", [b"Transfer-Encoding: chunked", b"Connection: close"],
                         ids=["chunked", "until-close"])
def test_a_truncated_backup_is_downloaded_from_the_next_endpoint(large_node, tmp_path, framing):
    """A proxy may end a response by closing the connection. HTTP then does not reveal the truncation."""
    with large_node.stream("/maintenance/snapshot") as stream:
        stream.end_input()
        first, *others = iter(stream.next, None)
    assert others, "the backup must not fit in one line"
    # With spaces, the line would be refused as malformed before the truncation is noticed.
    line = json.dumps({"result": first}, separators=(",", ":")).encode() + b"\n"

    def send_first_line(exchange):
        exchange.read_body()
        if exchange.request.target == b"/v3/maintenance/snapshot":
            body = b"%x\r\n%s\r\n" % (len(line), line) if b"chunked" in framing else line
            exchange.send(b"HTTP/1.1 200 OK\r\n" + framing + b"\r\n\r\n" + body)
        exchange.connection.close()

    backup = tmp_path / "backup"
    with ScriptedUpstream(send_first_line) as broken:
        done = run("ctl", "--endpoints", f"127.0.0.1:{broken.port},127.0.0.1:{large_node.port}",
                   "snapshot", "save", backup)
        assert b"/v3/maintenance/snapshot" in [head.target for head in broken.heads]
    assert done.returncode == 0, f"the next endpoint was not used: {done.stderr}"
    assert run("ctl", "snapshot", "status", backup).returncode == 0
