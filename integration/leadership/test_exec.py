"""Tests how `outrider exec` manages its program's processes. The sidecar is a fake; see also
test_exec_group.py."""
import contextlib
import filecmp
import json
import os
import pathlib
import pty
import select
import shutil
import signal
import subprocess
import sys
import threading

import pytest

from harness import clock, free_port
from harness.built import PROGRAM, program_for_any_user
from harness.clock import DEADLINE
from harness.leadership.wrapped import Wrapper, is_alive
from harness.sidecar import run, wait_until
from harness.upstream import ScriptedUpstream

# This script starts a shell, its child, and a daemon. The daemon's name imitates the rest of a line
# in /proc/PID/stat.
FAMILY = f"""
ln -sf {shutil.which("sleep")} ') S 1 1 1'
(setsid sh -c 'echo $$ >daemon; exec "./) S 1 1 1" 600' &)
echo $PPID >supervisor; echo $$ >first
sh -c 'echo $$ >child; exec sleep 600'
exit 9
"""
STUBBORN_FAMILY = "trap '' TERM" + FAMILY


class FakeSidecar(ScriptedUpstream):
    """Sends the wrapper the same instruction until the test changes it. Like a real sidecar, it tells a
    wrapper that is shutting down to stop its program."""

    def __init__(self):
        self.action, self.token, self.lease = "run", 7, 20.0
        self.requests_finish = True
        self.refusal = None
        self.awake = threading.Event()
        self.awake.set()
        self.reports = []
        self.lease_ends = 0
        super().__init__(self.serve)
        self.admin = f"127.0.0.1:{self.port}"

    def serve(self, exchange):
        report = json.loads(exchange.read_body())
        self.reports.append(report)
        self.awake.wait(DEADLINE)
        if self.refusal:
            return exchange.reply(409, body=json.dumps({"detail": self.refusal}).encode())
        self.lease_ends = clock.now() + self.lease
        action = "stop" if report["leaving"] and self.requests_finish else self.action
        order = {"action": action, "token": self.token, "lease_left_ms": int(self.lease * 1000)}
        exchange.reply(body=json.dumps(order).encode())

    def wait_for(self, **values):
        wait_until(lambda: self.reports and values.items() <= self.reports[-1].items(),
                   what=f"a report of {values}")

    def wait_for_more_reports(self):
        count = len(self.reports)
        wait_until(lambda: len(self.reports) >= count + 4)


@pytest.fixture
def sidecar():
    with FakeSidecar() as one:
        yield one
        one.awake.set()


def shell(sidecar, script, *options, **keys):
    return Wrapper(sidecar.admin, ["sh", "-c", script], *options, **keys)


def pid_of(wrapper, name):
    return int(wait_until(lambda: wrapper.words(name), what=f"the pid of {name}")[0])


def family_of(wrapper):
    return [pid_of(wrapper, name) for name in ("first", "child", "daemon")]


def child_of(parent):
    for status in pathlib.Path("/proc").glob("[0-9]*/status"):
        with contextlib.suppress(OSError):
            if b"\nPPid:\t%d\n" % parent in status.read_bytes():
                return int(status.parent.name)


def wait_until_gone(pids):
    wait_until(lambda: not any(map(is_alive, pids)), what="the end of the program's processes")


@contextlib.contextmanager
def ending(wrapper):
    """Starts a wrapper that the test itself stops, and cleans up after it."""
    try:
        yield wrapper.start()
    finally:
        wrapper.kill()
        shutil.rmtree(wrapper.directory)


def test_one_program_starts_for_each_token_and_its_exit_does_not_end_the_wrapper(sidecar):
    sidecar.action, sidecar.token = "stop", 0
    with shell(sidecar, "echo $OUTRIDER_FENCING_TOKEN >>tokens; exit 3", "--start-timeout", "5s") as wrapper:
        sidecar.wait_for(token=0, running=False, start_timeout_ms=5000, stop_timeout_ms=10000)
        sidecar.action = "run"
        for sidecar.token in (7, 9):
            sidecar.wait_for(token=sidecar.token, running=False)
            sidecar.wait_for_more_reports()
        assert wrapper.words("tokens") == ["7", "9"]
        wrapper.wait_for_log("sh exited with code 3")


@pytest.mark.slow
def test_sigterm_reaches_every_descendant(sidecar):
    with shell(sidecar, FAMILY, "--stop-timeout", "1h") as wrapper:
        family = family_of(wrapper)
        os.kill(family[1], signal.SIGSTOP)
        sidecar.action = "stop"
        sidecar.wait_for(token=7, running=False)
        assert not any(map(is_alive, family))


@pytest.mark.parametrize("launch", ["exec sh server", "sh server; exit"], ids=["alone", "behind a shell"])
def test_a_server_gets_the_signal_once_and_its_worker_only_after_its_end(sidecar, launch):
    wrapper = shell(sidecar, launch, "--stop-timeout", "1h")
    (wrapper.directory / "server").write_text("""trap 'echo TERM >>signals' TERM; echo $$ >first
        sleep 600 & echo $! >worker; while :; do wait; done""")
    with wrapper:
        worker = pid_of(wrapper, "worker")
        sidecar.action = "stop"
        wait_until(lambda: wrapper.words("signals"))
        sidecar.wait_for_more_reports()
        assert is_alive(worker) and wrapper.words("signals") == ["TERM"]
        os.kill(pid_of(wrapper, "first"), signal.SIGKILL)
        sidecar.wait_for(token=7, running=False)
        assert not is_alive(worker)


@pytest.mark.parametrize("name, sent", [("USR2", signal.SIGTERM), ("SIGUSR2", signal.SIGUSR2)])
def test_another_stop_signal_stops_the_program_cleanly(sidecar, name, sent):
    script = "trap '' TERM; echo $$ >first; exec sleep 600"
    with ending(shell(sidecar, script, "--stop-signal", name, "--stop-timeout", "1h")) as wrapper:
        pid_of(wrapper, "first")
        wrapper.signal(sent)
        assert wrapper.wait() == 0


@pytest.mark.needs("npm")
def test_the_server_behind_npm_start_has_time_to_save(sidecar):
    wrapper = Wrapper(sidecar.admin, ["npm", "start", "--no-update-notifier", "--logs-max=0"])
    (wrapper.directory / "package.json").write_text('{"scripts": {"start": "node server.js; true"}}')
    (wrapper.directory / "server.js").write_text("""
        const write = file => require('fs').writeFileSync(file, `${process.pid}`)
        process.on('SIGTERM', () => setTimeout(() => { write('saved'); process.exit() }, 300))
        setInterval(() => {}, 1000)
        write('server')""")
    with wrapper:
        wait_until(lambda: wrapper.words("server"), 30, "the server's start")
        sidecar.action = "stop"
        sidecar.wait_for(token=7, running=False)
        assert wrapper.words("saved")


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["fails", "hangs", "httpGet", "tcpSocket"])
def test_the_liveness_probe_begins_after_the_startup_probe_and_stops_the_program(sidecar, kind):
    statuses = [302, 500, 200, 500, 500] if kind == "httpGet" else []
    with ScriptedUpstream(lambda exchange: exchange.reply(statuses.pop(0))) as server:
        action = {"fails": {"exec": {"command": ["false"]}}, "hangs": {"exec": {"command": ["sleep", "600"]}},
                  "httpGet": {"httpGet": {"port": server.port}, "failureThreshold": 2},
                  "tcpSocket": {"tcpSocket": {"port": free_port()}}}[kind]
        probes = {"startupProbe": {"exec": {"command": ["test", "-e", "started"]}},
                  "livenessProbe": {"periodSeconds": 1, "failureThreshold": 1, **action}}
        with shell(sidecar, "exec sleep 600", "--probes", json.dumps(probes)) as wrapper:
            sidecar.wait_for_more_reports()
            sidecar.wait_for(running=True, ready=False)
            (wrapper.directory / "started").touch()
            sidecar.wait_for(running=False)
            wrapper.wait_for_log("its liveness probe failed")
            assert not statuses


def test_sigkill_follows_the_stop_timeout(sidecar):
    with ending(shell(sidecar, STUBBORN_FAMILY, "--stop-timeout", "500ms")) as wrapper:
        family, began = family_of(wrapper), clock.now()
        wrapper.signal(signal.SIGTERM)
        assert wrapper.wait() == 137
        assert clock.now() - began >= 0.5 and not any(map(is_alive, family))


@pytest.mark.slow
@pytest.mark.parametrize("runs_again", [False, True], ids=["idle", "after a clean run"])
def test_wrapper_that_killed_its_program_earlier_exits_with_137(sidecar, runs_again):
    script = "[ -e first ] || trap '' TERM; echo $$ >>first; exec sleep 600"
    with ending(shell(sidecar, script, "--stop-timeout", "2s")) as wrapper:
        pid_of(wrapper, "first")
        sidecar.action = "stop"
        wrapper.wait_for_log("sh was killed")
        if runs_again:
            sidecar.action = "run"
            sidecar.wait_for_more_reports()
            sidecar.token = 9
            wait_until(lambda: len(wrapper.words("first")) == 2, what="the second run")
        wrapper.signal(signal.SIGTERM)
        assert wrapper.wait() == 137
        assert "had to be killed earlier" in wrapper.log()


def test_a_program_that_daemonizes_runs_until_its_daemon_is_stopped(sidecar):
    script = "trap '' TERM; setsid sleep 600 & echo $! >daemon"
    with shell(sidecar, script, "--stop-timeout", "1h") as wrapper:
        wrapper.wait_for_log("must stay in the foreground")
        sidecar.wait_for_more_reports()
        assert sidecar.reports[-1]["running"]
        os.kill(pid_of(wrapper, "daemon"), signal.SIGKILL)
        sidecar.wait_for(running=False)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["sidecar hangs", "sidecar refuses", "wrapper is stopped",
                                   "supervisor is stopped"])
def test_the_program_is_dead_before_its_lease_ends(sidecar, fault):
    sidecar.lease = 3
    with shell(sidecar, STUBBORN_FAMILY) as wrapper:
        family = family_of(wrapper)
        if fault == "wrapper is stopped":
            os.killpg(wrapper.child.pid, signal.SIGSTOP)
        elif fault == "sidecar refuses":
            sidecar.refusal = "no such group"
        else:
            sidecar.awake.clear()
        if fault == "supervisor is stopped":
            wrapper.wait_for_log("its lease was not renewed")
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid_of(wrapper, "supervisor"), signal.SIGSTOP)
        # Read the clock before checking the processes, so that a delay in the test cannot make it fail.
        wait_until(lambda: clock.now() > sidecar.lease_ends or not any(map(is_alive, family)))
        assert not any(map(is_alive, family))
        wrapper.signal(signal.SIGCONT)
        sidecar.awake.set()
        sidecar.wait_for(token=7, running=False)


def test_short_stall_does_not_stop_the_program(sidecar):
    with shell(sidecar, FAMILY) as wrapper:
        family = family_of(wrapper)
        sidecar.awake.clear()
        wrapper.wait_for_log("waiting for the sidecar")
        sidecar.awake.set()
        sidecar.wait_for_more_reports()
        assert all(map(is_alive, family))


@pytest.mark.slow
def test_an_order_that_waited_for_a_stopped_wrapper_starts_nothing(sidecar):
    sidecar.lease = 0.3
    sidecar.awake.clear()
    with shell(sidecar, "echo started >started") as wrapper:
        wrapper.signal(signal.SIGSTOP)
        sidecar.awake.set()
        wait_until(lambda: 0 < sidecar.lease_ends < clock.now())
        sidecar.action, sidecar.token = "stop", 0
        wrapper.signal(signal.SIGCONT)
        sidecar.wait_for_more_reports()
        assert "starting" not in wrapper.log()


@pytest.mark.parametrize("kill", [os.kill, os.killpg])
def test_a_killed_wrapper_takes_all_descendants_with_it_without_root(sidecar, kill):
    unprivileged = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups", "--pdeathsig=KILL"]
    wrapper = shell(sidecar, STUBBORN_FAMILY, prefix=unprivileged if os.geteuid() == 0 else ())
    wrapper.directory.chmod(0o777)
    with program_for_any_user() as program:
        wrapper.outrider = program
        with ending(wrapper):
            family = [*family_of(wrapper), pid_of(wrapper, "supervisor")]
            kill(wrapper.child.pid, signal.SIGKILL)
            wrapper.wait()
            wait_until_gone(family)


def test_a_killed_supervisor_ends_the_program_but_not_a_child_that_the_wrapper_inherited(sidecar):
    entry_point = """setsid sh -c 'echo $$ >inherited; exec sleep 60' &
                     until [ -s inherited ]; do sleep 0.01; done; exec "$@" """
    with shell(sidecar, STUBBORN_FAMILY, prefix=["sh", "-c", entry_point, "-"]) as wrapper:
        family = family_of(wrapper)
        os.kill(pid_of(wrapper, "supervisor"), signal.SIGKILL)
        sidecar.wait_for(token=7, running=False)
        assert not any(map(is_alive, family))
        wrapper.wait_for_log("its supervisor process died")
        assert is_alive(pid_of(wrapper, "inherited"))
        os.kill(pid_of(wrapper, "inherited"), signal.SIGKILL)


@pytest.mark.slow
def test_the_kernel_kills_the_process_group_when_wrapper_and_supervisor_die_together(sidecar):
    with ending(shell(sidecar, STUBBORN_FAMILY)) as wrapper:
        *group, daemon = family_of(wrapper)
        wrapper.signal(signal.SIGSTOP)
        os.kill(pid_of(wrapper, "supervisor"), signal.SIGKILL)
        wrapper.kill()
        wait_until_gone(group)
        os.kill(daemon, signal.SIGKILL)  # docs/singletons.md documents this limitation


@pytest.mark.parametrize("at_sigterm, code", [("exit 0", 0), ("exit 143", 0), ("exit 5", 5)])
def test_sigterm_waits_for_the_handover_and_the_sidecar_is_told(sidecar, at_sigterm, code):
    sidecar.requests_finish = False
    with ending(shell(sidecar, f"trap '{at_sigterm}' TERM; sleep 600 & echo $$ >first; wait")) as wrapper:
        first = pid_of(wrapper, "first")
        wrapper.signal(signal.SIGTERM)
        sidecar.wait_for(leaving=True)
        wrapper.signal(signal.SIGTERM)
        sidecar.wait_for_more_reports()
        assert is_alive(first)
        sidecar.requests_finish = True
        assert wrapper.wait() == code
        assert {"token": 7, "running": False, "leaving": True}.items() <= sidecar.reports[-1].items()


def test_other_signals_go_to_the_first_process_only(sidecar):
    names = ["HUP", "USR2", "QUIT", "WINCH"]
    traps = "".join(f"trap 'echo {name} >>signals' {name}; " for name in names)
    with shell(sidecar, traps + "sleep 600 & echo $! >child; while :; do wait; done",
               prefix=["env", "--default-signal"]) as wrapper:
        child = pid_of(wrapper, "child")
        for count, name in enumerate(names, 1):
            wrapper.signal(signal.SIGUSR1)  # if forwarded, this would kill the shell
            wrapper.signal(signal.Signals["SIG" + name])
            wait_until(lambda: wrapper.words("signals") == names[:count], what=name)
        assert is_alive(child)


def test_the_program_inherits_no_signal_state_and_no_descriptor_of_the_wrapper(sidecar):
    with Wrapper(sidecar.admin, ["sh", "-c", "echo $$ >first; exec sleep 600"],
                 prefix=["env", "--ignore-signal=HUP,CHLD,TERM", "--block-signal=ALRM"]) as wrapper:
        process = pathlib.Path(f"/proc/{pid_of(wrapper, 'first')}")
        wait_until(lambda: (process / "comm").read_text() == "sleep\n")
        wait_until(lambda: sorted(os.listdir(process / "fd")) == ["0", "1", "2"], what="three descriptors")
        status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
        # The C library keeps two real-time signals for itself.
        assert int(status["SigBlk"], 16) == 0 and int(status["SigIgn"], 16) & 0x7fffffff == 0


def test_a_blocked_stderr_does_not_delay_the_wrapper(sidecar):
    command = [PROGRAM, "exec", "--group", "app", "--admin", sidecar.admin, "--", "sh", "-c", "yes >&2"]
    with subprocess.Popen(command, stderr=subprocess.PIPE) as wrapper:
        sidecar.wait_for(running=True)
        sidecar.wait_for_more_reports()
        wrapper.terminate()
        assert wrapper.wait(DEADLINE) == 0


@pytest.mark.needs("namespaces")
def test_with_pid_1_it_reaps_every_child_and_handles_sigterm(sidecar):
    unshare = ["unshare", "--user", "--map-root-user", "--pid", "--mount-proc", "--kill-child"]
    if subprocess.run([*unshare, "true"]).returncode != 0:
        pytest.skip("no PID namespace can be made")
    with ending(shell(sidecar, FAMILY, prefix=unshare)) as wrapper:
        family_of(wrapper)
        init = child_of(wrapper.child.pid)
        enter = ["nsenter", "--target", str(init), "--user", "--pid", "--mount", "--preserve-credentials"]
        untrusted = int(subprocess.check_output([*enter, "sh", "-c", "sleep 0.1 & echo $!"]))
        wait_until(lambda: not os.path.exists(f"/proc/{init}/root/proc/{untrusted}"), what="the zombie's end")
        os.kill(init, signal.SIGTERM)
        assert wrapper.wait() == 0
    # Turn off LeakSanitizer, which also needs the /proc of its own PID namespace.
    foreign = subprocess.run(["env", "ASAN_OPTIONS=detect_leaks=0", "unshare", "--user", "--pid", "--fork",
                              PROGRAM, "exec", "--group", "app", "true"], capture_output=True, text=True)
    assert foreign.returncode == 1 and "mount /proc" in foreign.stderr


class Terminal:
    """A wrapper in the foreground of a terminal. Its program echoes lines in upper case."""
    ECHO = "import sys, time\nfor line in sys.stdin: print(line.upper(), sys.stdin.isatty())\ntime.sleep(600)"

    def __init__(self, sidecar):
        self.master, slave = pty.openpty()
        self.text = b""
        self.wrapper = subprocess.Popen(
            ["setsid", "--ctty", "setpriv", "--pdeathsig=KILL", "env", "--default-signal", PROGRAM,
             "exec", "--group", "app", "--admin", sidecar.admin, "--", sys.executable, "-c", self.ECHO],
            stdin=slave, stdout=slave, stderr=slave)
        os.close(slave)
        self.type(b"hello\n", b"HELLO\r\n True")

    def type(self, keys, expected):
        os.write(self.master, keys)
        while expected not in self.text:
            assert select.select([self.master], [], [], DEADLINE)[0], self.text
            self.text += os.read(self.master, 4096)


def test_ctrl_c_begins_a_handover_and_a_second_one_kills(sidecar):
    sidecar.requests_finish = False
    terminal = Terminal(sidecar)
    terminal.type(b"\x03", b"press Ctrl-C again")
    terminal.type(b"still runs\n", b"STILL RUNS")
    terminal.type(b"\x03", b"was killed")
    assert terminal.wrapper.wait(DEADLINE) == 137
    os.close(terminal.master)


def test_a_terminal_that_closes_ends_the_wrapper(sidecar):
    sidecar.requests_finish = False
    terminal = Terminal(sidecar)
    os.close(terminal.master)
    sidecar.wait_for(leaving=True)
    sidecar.requests_finish = True
    terminal.wrapper.wait(DEADLINE)


def test_the_program_of_a_background_job_does_not_read_the_terminal(sidecar, tmp_path):
    master, slave = pty.openpty()
    job = '"$@" & until [ -s input ]; do sleep 0.01; done; kill $!; wait $!'
    subprocess.run(["setsid", "--ctty", "bash", "-mc", job, "-", PROGRAM, "exec", "--group", "app", "--admin",
                    sidecar.admin, "--", "sh", "-c", "readlink /proc/self/fd/0 >input"],
                   stdin=slave, stdout=slave, stderr=slave, cwd=tmp_path, timeout=DEADLINE)
    os.close(slave)
    os.close(master)
    assert (tmp_path / "input").read_text() == "/dev/null\n"


def test_without_a_sidecar_it_says_so_once_and_waits():
    with Wrapper(f"127.0.0.1:{free_port()}", ["true"]) as wrapper:
        clock.sleep(0.3)  # long enough for several reports to fail
        wrapper.wait_for_log("waiting for the sidecar at 127.0.0.1:")
        assert wrapper.log().count("waiting for the sidecar at 127.0.0.1:") == 1 and wrapper.alive()


def test_a_program_that_cannot_start_when_its_turn_comes_is_reported_as_gone(sidecar, tmp_path):
    script = tmp_path / "script"
    script.write_text("#!/no/such/interpreter\n")
    script.chmod(0o755)
    with Wrapper(sidecar.admin, [script]) as wrapper:
        sidecar.wait_for(token=7, running=False)
        wrapper.wait_for_log("could not start: no such file or directory")


@pytest.mark.parametrize("arguments, code, message", [
    (["--", "no-such-program"], 127, "cannot start no-such-program: no such program"),
    (["--", "npm start"], 127, "to run a shell command, use"),
    (["--", "/etc/passwd"], 126, "not executable"),
    (["--", "true"], 1, "rejected this wrapper: the group is not cold"),
    (["--stop-timeout", "2h", "--", "true"], 2, "between 1ms and 1h"),
    (["--stop-signal", "STOP", "--", "true"], 2, "expected TERM, INT"),
    (["--probes", "{", "--", "true"], 2, "not a JSON object"),
    (["node", "--inspect"], 2, "put `--` before the command"),
    (["--stop-timout", "3s", "--", "sleep", "1"], 2, "--stop-timout (did you mean '--stop-timeout'?)"),
    ([], 2, "command is required"),
])
def test_usage_error_stops_the_wrapper_at_startup(sidecar, arguments, code, message):
    sidecar.refusal = "the group is not cold"
    result = run("exec", "--group", "app", "--admin", sidecar.admin, *arguments)
    assert (result.returncode, message in result.stderr) == (code, True), result.stderr


def test_the_binary_copies_itself_for_any_user(tmp_path):
    copy = tmp_path / "outrider"
    copy.write_text("from an earlier start of the init container")
    assert run("exec", "--copy-to", copy, umask=0o077).returncode == 0
    assert list(tmp_path.iterdir()) == [copy] and copy.stat().st_mode & 0o777 == 0o755
    assert filecmp.cmp(copy, PROGRAM, shallow=False)

    refused = run("exec", "--copy-to", tmp_path / "missing/outrider")
    assert refused.returncode == 1 and "cannot copy this binary" in refused.stderr
    assert run("exec", "--copy-to", copy, "--group", "a", "--", "true").returncode == 2
    assert run("exec", "--", "true").returncode == run("exec", "--group", "a").returncode == 2
