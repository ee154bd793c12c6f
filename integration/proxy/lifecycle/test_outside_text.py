"""Text from a server, a config file or a manifest cannot forge a line or control the user's terminal."""
import contextlib
import json
import os
import pty
import shlex
import subprocess

import pytest

from harness import toml_table
from harness.clock import DEADLINE
from harness.sidecar import PROGRAM, Sidecar, app, route, run, wait_until

HOSTILE = "begin\nforged\x1b[2J\u009b\u202eend"
ESCAPED = r"forged\x1b[2J\xc2\x9b\xe2\x80\xaeend"


def assert_escaped(output):
    assert ESCAPED in output
    assert not set(output) & set("\x1b\u009b\u202e")
    assert not [line for line in output.splitlines() if line.startswith("forged")]


@pytest.fixture
def etcd():
    def fails(exchange):
        exchange.read_body()
        body = json.dumps({"error": HOSTILE, "message": HOSTILE, "code": 14}).encode()
        exchange.send(b"HTTP/1.1 503 Service Unavailable\r\nContent-Type: application/json\r\n"
                      b"Content-Length: %d\r\n\r\n%s" % (len(body), body))

    with app(script=fails) as server:
        yield f"127.0.0.1:{server.port}"


def test_an_error_from_etcd_stays_on_its_log_line(etcd):
    class Unready(Sidecar):
        def ready(self):
            return "begin" in self.log(None)

    tables = toml_table("[node]", {"service": "shop"}) + toml_table("[control]", {"endpoints": [etcd]})
    with Unready(route(respond={}) + tables) as sidecar:
        wait_until(lambda: "end\n" in sidecar.log(None))
        assert_escaped(sidecar.log(None))


@pytest.mark.parametrize("words", ["status", "kv get k", "watch k", "fleet"])
def test_ctl_escapes_an_error_from_etcd(etcd, words):
    assert_escaped(run("ctl", *words.split(), "--endpoints", etcd, "--timeout", "600ms").stderr)


def test_a_config_error_escapes_the_file_and_its_name(tmp_path):
    path = tmp_path / "a\x1b.toml"
    path.write_text(f"{json.dumps(HOSTILE)} = 1\n")
    assert_escaped(run("validate", "-c", path).stdout)


def deployment(name):
    labels = {"app": "shop"}
    pod = {"metadata": {"labels": labels, "annotations": {"note": "\u202e"}},
           "spec": {"containers": [{"name": "app", "image": "shop",
                                    "ports": [{"name": "http", "containerPort": 3000}]}]}}
    return json.dumps({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
                       "spec": {"selector": {"matchLabels": labels}, "template": pod}}, ensure_ascii=False)


def test_a_suggested_command_has_a_name_as_one_word(tmp_path):
    (path := tmp_path / "in.json").write_text(deployment("a b'; c"))
    lines = run("inject", "-f", path, "--image", "outrider").stderr.splitlines()
    (command,) = [line for line in lines if "kubectl create secret" in line]
    assert shlex.split(command)[4] == "a b'; c-keys"


def test_data_is_escaped_only_on_a_terminal(tmp_path):
    (path := tmp_path / "in.json").write_text(deployment("shop"))
    words = ["inject", "-f", str(path), "--image", "outrider", "--no-keys"]
    assert "\u202e" in run(*words).stdout

    screen, terminal = pty.openpty()
    shown = b""
    with subprocess.Popen([PROGRAM, *words], stdout=terminal, stderr=subprocess.DEVNULL) as child:
        os.close(terminal)
        # The read fails once the command has closed the terminal.
        with contextlib.suppress(OSError):
            while data := os.read(screen, 65536):
                shown += data
        os.close(screen)
        assert child.wait(DEADLINE) == 0
    assert rb"\xe2\x80\xae" in shown and "\u202e".encode() not in shown
