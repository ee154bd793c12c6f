"""Log rotation reopens the access log. It must not disrupt any outrider process, or any program that outrider
starts."""
import pathlib
import re
import signal
import subprocess

import pytest

from harness.sidecar import PROGRAM, Sidecar, app, cluster, route, run, wait_until

PAGE = pathlib.Path(__file__).parents[3] / "docs/logs-and-traces.md"
OK = route(respond={"body": "ok"})


def test_rotation_signal_never_kills_a_sidecar():
    with Sidecar(OK) as sidecar:
        sidecar.signal(signal.SIGINT)
        wait_until(lambda: sidecar.child.send_signal(signal.SIGUSR1) or not sidecar.alive(), interval=0)
        assert sidecar.wait() == 0


@pytest.mark.parametrize("command", ["ready", "drain", "wait"])
def test_command_survives_the_rotation_signal_and_does_not_forward_it(command):
    started = []

    def script(exchange):
        wait_until(lambda: started)[0].send_signal(signal.SIGUSR1)
        exchange.read_body()
        exchange.reply(fields=[(b"Server", b"outrider")])

    rest = ["--", "true"] if command == "wait" else ["--timeout", "60s"]
    with app(script=script) as admin:
        started.append(subprocess.Popen([PROGRAM, command, "--admin", f"127.0.0.1:{admin.port}", *rest]))
        assert started[0].wait() == 0


@pytest.mark.parametrize("command", ["wait", pytest.param("pause", marks=pytest.mark.realtime)])
def test_a_started_program_gets_the_usual_signal(command):
    with app() as upstream, Sidecar(route(cluster="app") + cluster("app", upstream.port)) as sidecar:
        status = run(command, "--admin", f"127.0.0.1:{sidecar.admin_port}", "--", "cat", "/proc/self/status")
        masks = re.findall(r"Sig(?:Blk|Ign):\s*(\w+)", status.stdout)
        assert [int(mask, 16) >> (signal.SIGUSR1 - 1) & 1 for mask in masks] == [0, 0]


@pytest.mark.needs("logrotate", "pkill", "namespaces")
def test_the_guide_rotates_the_log(tmp_path):
    # The guide sends signals by process name, so a PID namespace must hide the processes of other tests.
    alone = ["unshare", "--user", "--map-root-user", "--pid", "--fork", "--kill-child", "--mount-proc"]
    if subprocess.run([*alone, "true"]).returncode != 0:
        pytest.skip("no pid namespace can be made")
    guide = re.search(r"^/var/log/outrider/.*?^}\n", PAGE.read_text(), re.S | re.M)[0]
    (tmp_path / "logrotate.conf").write_text(guide.replace("/var/log/outrider", str(tmp_path)))
    (tmp_path / "logrotate.conf").chmod(0o644)
    sidecar = Sidecar(OK, log={"access": str(tmp_path / "access.log")})
    (tmp_path / "sidecar.toml").write_text(sidecar.text())
    script = """"$0" run -c sidecar.toml &
        "$0" wait -c sidecar.toml -- logrotate --force --state state logrotate.conf
        until [ -e access.log ]; do sleep 0.05; done
        "$0" drain -c sidecar.toml --timeout 60s
        wait $!"""
    subprocess.run([*alone, "sh", "-ec", script, PROGRAM], cwd=tmp_path, check=True, timeout=60)
    assert (tmp_path / "access.log.1").exists()
