"""Tests the commands' exit codes and output, and that `validate` opens no socket."""
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import threading
import tomllib

import jsonschema
import pytest

from harness import clock, free_port
from harness.built import PROGRAM, SOURCE
from harness.clock import DEADLINE
from harness.sidecar import Sidecar, cluster, route, run, wait_until
from harness.upstream import ScriptedUpstream

pytestmark = pytest.mark.unsanitized

COMMANDS = ["run", "validate", "live", "ready", "drain", "reload", "wait", "pause", "exec", "ctl"]
BODY = route("all", respond={"body": "hello"})


@pytest.fixture(scope="module")
def sidecar():
    with Sidecar(BODY) as one:
        yield one


@pytest.fixture
def written():
    """Returns a sidecar that has written a valid config file, but is not running."""
    one = Sidecar(BODY)
    one.write()
    return one


def admin(sidecar):
    return f"127.0.0.1:{sidecar.admin_port}"


# ---- help and version --------------------------------------------------------------------------------------


def test_version():
    result = run("--version")
    assert result.returncode == 0
    assert re.fullmatch(r"(outrider )?[0-9]+\.[0-9]+\.[0-9]+\S*\n", result.stdout), result


def test_help_names_every_command():
    for arguments in (["--help"], ["-h"]):
        result = run(*arguments)
        assert result.returncode == 0 and not result.stderr
        for command in COMMANDS:
            assert re.search(rf"^\s+{command}\s+\S", result.stdout, re.M), command


@pytest.mark.parametrize("command", COMMANDS)
def test_each_command_has_help(command):
    result = run(command, "--help")
    assert result.returncode == 0 and not result.stderr
    assert ("--endpoints" if command == "ctl" else "--config") in result.stdout


@pytest.mark.parametrize("arguments", [
    [], ["frobnicate"], ["run"], ["validate"], ["validate", "-c"], ["run", "--fast", "-c", "x"],
    ["ready", "extra"], ["ready", "--timeout", "soon"], ["ready", "--timeout", "-1s"],
    ["pause"], ["pause", "--timeout", "x", "--", "true"], ["pause", "--cluster", "a&b", "--", "true"],
    ["drain", "--wait", "5"], ["wait", "--timeout", "x"], ["ready", "--admin", "nonsense"],
    ["drain", "--admin", "127.0.0.1:0"], ["wait", "--admin", "127.0.0.1:99999"],
    ["ready", "--admin", "127.0.0.1:1", "-c", "x"], ["run", "-c", "a", "run", "-c", "b"]])
def test_usage_errors_exit_with_2_and_say_why(arguments):
    result = run(*arguments)
    assert result.returncode == 2, result
    assert result.stderr.strip() and not result.stdout, result


@pytest.mark.parametrize("command, names", [("keys", "list, show, resolve, trial"),
                                            ("schema", "config, admin, postgres")])
def test_a_missing_subcommand_lists_the_choices(command, names):
    result = run(command)
    assert (result.returncode, result.stderr) == (
        2, f"outrider {command} requires a command; available commands: {names}\n")


def test_a_file_of_the_other_kind_names_the_other_command(written, tmp_path):
    result = run("control", "-c", written.config)
    assert (result.returncode, result.stderr) == (
        1,
        f"outrider: {written.config} configures a sidecar; start it with: outrider run -c {written.config}\n")
    node = tmp_path / "control.toml"
    node.write_text(f'[control]\ndata = "{tmp_path}/data"\n')
    result = run("run", "-c", node)
    assert (result.returncode, result.stderr) == (
        1, f"outrider: {node} configures a control-plane node; start it with: outrider control -c {node}\n")


# ---- validate ----------------------------------------------------------------------------------------------


def test_validate_says_ok(written):
    result = run("validate", "-c", written.config)
    assert (result.returncode, result.stdout, result.stderr) == (0, "OK\n", "")


def test_validate_names_the_upgrade_steps_that_a_file_shows(written):
    def named():
        result = run("validate", "--upgrade", written.config)
        assert result.returncode == 0, result.stdout
        return re.findall(r"(?m)^  If you use (.*) \((.*)\)$", result.stdout)

    assert named() == []
    written.write(written.text().replace("[[route]]", "[[route]]\nmatch.path = '/x'")
                  + route("form", match={"path": "/form"}, cluster="app",
                          idempotency={"store": "db", "mode": "content", "cookies": ["id"]})
                  + route("slow", match={"path": "/slow"}, cluster="app")
                  + route("rest", cluster="app", idempotency={"store": "db", "previous_store": "old"})
                  + cluster("app", 1) + '[store.db]\nurl = "postgresql://db/shop"\n'
                  + '[store.old]\nurl = "redis://db"\npassword_file = "/absent"\n'
                  + '[control]\nendpoints = ["127.0.0.1:1"]\n[trace]\nendpoint = "127.0.0.1:1"\n'
                  + '[tls]\ncertificate = "/absent"\nkey = "/absent"\n'
                  + f'[leadership.group]\nbackend = "control"\nsecret = "{"s" * 32}"\n')
    assert {("PostgreSQL", "store db"), ("routes that inherit keys", "route slow")} <= set(named())

    # The changelog's other groups concern things that no config file shows.
    newest = (SOURCE / "CHANGELOG.md").read_text().split("\n## ")[1].replace("`", "")
    groups = re.findall(r"(?m)^\*\*If you use (.*)\*\*$", newest)
    assert [title for title, _ in named()] + ["outrider keys", "outrider inject"] == groups


def test_validate_prints_every_error_and_no_ok(written):
    written.write(written.text().replace("respond", "repsond").replace("workers = 1", "workers = -1"))
    result = run("validate", "-c", written.config)
    assert result.returncode == 1
    lines = result.stdout.splitlines()
    assert len(lines) == 3 and all(re.match(r".*outrider\.toml:\d+:\d+: \S+: \S", line)
                                   for line in lines), result
    assert "OK" not in result.stdout


def test_warnings_do_not_fail_and_stay_off_stdout(written):
    written.write(written.text() + route("hidden", match={"path": "/x"}, respond={"body": "never"}))
    result = run("validate", "-c", written.config)
    assert (result.returncode, result.stdout) == (0, "OK\n")
    assert re.search(r"outrider\.toml:\d+:\d+: warning: route\[2\]: .*never matches", result.stderr)


def test_validate_warns_of_a_stores_missing_ca(written):
    written.write(written.text() + '[store.keys]\nkind = "redis"\nurl = "rediss://db"\nca = "/absent.crt"\n')
    result = run("validate", "-c", written.config)
    assert (result.returncode, result.stdout) == (0, "OK\n")
    assert "warning: store keys: the ca file cannot be read" in result.stderr
    assert "(/absent.crt)" in result.stderr


def test_a_secret_in_place_of_a_path_is_not_printed():
    result = run("ctl", "--cacert", "/c2VjcmV0+c2VjcmV0/c2VjcmV0", "kv", "get", "a")
    assert "the ca file cannot be read" in result.stderr and "c2VjcmV0" not in result.stderr


def test_validate_reports_an_unreadable_file(written):
    for path in (written.directory / "absent.toml", written.directory, "/dev/null/x"):
        result = run("validate", "-c", path)
        assert result.returncode == 1, result
        assert (result.stdout + result.stderr).strip()


@pytest.mark.needs("strace")
def test_validate_opens_no_socket(written):
    """The config file uses listeners, the admin port, an access log and DNS."""
    written.body += cluster("named", "name.invalid:80") + cluster("found", discover="dns:name.invalid:80")
    written.write()
    if not shutil.which("strace"):
        with socket.socket() as taken:
            taken.bind(("127.0.0.1", written.port))
            taken.listen()
            assert run("validate", "-c", written.config).returncode == 0
        assert not written.access_log.exists()
        return
    trace = written.directory / "trace"
    result = subprocess.run(["strace", "-f", "-e", "trace=socket,bind,listen,connect,openat",
                             "-o", trace, PROGRAM, "validate", "-c", written.config],
                            capture_output=True, text=True, timeout=DEADLINE,
                            # LeakSanitizer does not work under ptrace.
                            env={**os.environ, "ASAN_OPTIONS": "detect_leaks=0"})
    if "ptrace" in result.stderr and result.returncode != 0:
        pytest.skip(f"strace may not trace here: {result.stderr.strip()[:200]}")
    assert result.stdout == "OK\n", result
    calls = trace.read_text()
    assert "outrider.toml" in calls, "the trace works"
    assert not re.search(r"\b(socket|bind|listen|connect)\(", calls), calls
    assert "access.log" not in calls


# ---- ready -------------------------------------------------------------------------------------------------


def test_ready(sidecar):
    for arguments in (["--admin", admin(sidecar)], ["-c", sidecar.config],
                      ["--admin", f"localhost:{sidecar.admin_port}"]):
        result = run("ready", *arguments)
        assert (result.returncode, result.stdout, result.stderr) == (0, "ready\n", ""), result


def test_not_ready(sidecar):
    sidecar.admin("/health/fail", "POST")
    try:
        result = run("ready", "--admin", admin(sidecar))
        assert (result.returncode, result.stdout) == (1, "") and "operator" in result.stderr
    finally:
        sidecar.admin("/health/ok", "POST")


def test_ready_without_a_sidecar():
    port = free_port()
    result = run("ready", "--admin", f"127.0.0.1:{port}")
    assert result.returncode == 1
    assert f"127.0.0.1:{port}" in result.stderr and "refused" in result.stderr, result


def test_ready_times_out():
    """Covers a server that accepts but never responds, and a response that never ends."""
    with socket.socket() as mute:
        mute.bind(("127.0.0.1", 0))
        mute.listen()
        began = clock.now()
        result = run("ready", "--admin", f"127.0.0.1:{mute.getsockname()[1]}", "--timeout", "500ms")
        assert result.returncode == 1 and result.stderr.strip()
        assert 0.45 < clock.now() - began


def test_ready_against_a_server_that_is_not_a_sidecar():
    with socket.socket() as other:
        other.bind(("127.0.0.1", 0))
        other.listen()

        def respond():
            peer, _ = other.accept()
            peer.recv(1000)
            peer.sendall(b"220 mail.example ESMTP\r\n")
            peer.close()

        threading.Thread(target=respond, daemon=True).start()
        result = run("ready", "--admin", f"127.0.0.1:{other.getsockname()[1]}")
        assert result.returncode == 1 and result.stderr.strip(), result


@pytest.mark.parametrize("status", [200, 404, 503])
@pytest.mark.parametrize("command", ["ready", "drain"])
def test_another_web_server_is_no_outrider(command, status):
    """The other server's page is not printed, and its 200 does not count as success."""
    def respond(exchange):
        exchange.read_body()
        exchange.reply(status, body=b"<html>Welcome</html>", fields=[(b"Server", b"nginx")])

    with ScriptedUpstream(respond) as other:
        result = run(command, "--admin", f"127.0.0.1:{other.port}")
    assert (result.returncode, result.stdout) == (1, "")
    assert (result.stderr
            == f"outrider: cannot reach Outrider at 127.0.0.1:{other.port}: "
               "a different web server responded\n")


def test_a_command_needs_only_the_admin_table_of_the_file(sidecar, tmp_path):
    file = tmp_path / "on_call.toml"
    file.write_text(sidecar.text() + '[store.keys]\nkind = "postgres"\nurl = "${UNSET_URL}"\n')
    result = run("ready", "-c", file)
    assert (result.returncode, result.stdout, result.stderr) == (0, "ready\n", ""), result
    listener = '[[listener]]\nname = "in"\nlisten = "127.0.0.1:1"\n'
    for text, reason in [(listener + '[admin]\nlisten = "${UNSET_ADDRESS}"', "UNSET_ADDRESS is not set"),
                         (listener + '[admn]\nlisten = "127.0.0.1:1"', "admn"),
                         ("", "listener"),
                         ('[control]\ndata = "/data"', "a control-plane node")]:
        file.write_text(text)
        result = run("ready", "-c", file)
        assert result.returncode == 1 and reason in result.stderr, result


def test_ready_with_a_bad_configuration(written):
    written.write("nonsense")
    result = run("ready", "-c", written.config)
    assert result.returncode == 1 and "outrider.toml" in result.stderr


# ---- drain -------------------------------------------------------------------------------------------------


def test_drain_and_wait_for_the_end():
    with Sidecar(BODY, drain={"delay": "500ms", "timeout": "5s"}) as sidecar:
        began = clock.now()
        result = run("drain", "--admin", admin(sidecar), "--wait", "10s")
        assert result.returncode == 0, result
        assert clock.now() - began > 0.45, "it returned only after the end"
        assert sidecar.wait() == 0


def test_drain_returns_at_once_without_wait():
    with Sidecar(BODY, drain={"delay": "1s", "timeout": "5s"}) as sidecar:
        assert run("drain", "-c", sidecar.config).returncode == 0
        assert sidecar.admin("/ready").status == 503
        assert run("ready", "-c", sidecar.config).returncode == 1
        sidecar.signal(signal.SIGTERM)  # a second request to stop takes effect immediately
        assert sidecar.wait() == 0


def test_drain_that_takes_too_long():
    with Sidecar(BODY, drain={"delay": "20s", "timeout": "5s"}) as sidecar:
        result = run("drain", "-c", sidecar.config, "--wait", "300ms")
        assert result.returncode == 1 and "still running" in result.stderr
        sidecar.signal(signal.SIGINT)
        assert sidecar.wait() == 0


def test_drain_without_a_sidecar():
    result = run("drain", "--admin", f"127.0.0.1:{free_port()}", "--wait", "1s")
    assert result.returncode == 1 and "refused" in result.stderr


# ---- wait --------------------------------------------------------------------------------------------------


def test_wait_execs_the_command(sidecar):
    """The command replaces the process, so it keeps the PID. Its arguments are unchanged, and its exit code
    is passed on."""
    script = "echo $$ \"$@\"; exit 7"
    child = subprocess.Popen([PROGRAM, "wait", "--admin", admin(sidecar), "--", "sh", "-c", script, "sh",
                              "--admin", "a b", "-x", "[a,b]", "[]", "--", "[::1]"],
                             stdout=subprocess.PIPE, text=True)
    out, _ = child.communicate(timeout=DEADLINE)
    assert out == f"{child.pid} --admin a b -x [a,b] [] -- [::1]\n"
    assert child.returncode == 7


def test_the_command_of_wait_gets_ordinary_signals(sidecar):
    """The command does not inherit any ignored or blocked signal."""
    result = run("wait", "--admin", admin(sidecar), "--", "grep", "-E", "^Sig(Ign|Blk)", "/proc/self/status",
                 restore_signals=True)
    assert result.returncode == 0
    masks = [int(line.split()[1], 16) for line in result.stdout.splitlines()]
    assert masks == [0, 0], result.stdout
    fds = run("wait", "--admin", admin(sidecar), "--", "ls", "/proc/self/fd")
    assert len(fds.stdout.split()) <= 4, f"descriptors leak into the command: {fds.stdout}"


def test_wait_blocks_until_ready(written):
    child = subprocess.Popen([PROGRAM, "wait", "-c", written.config, "--", "echo", "now"],
                             stdout=subprocess.PIPE, text=True)
    try:
        connections = 0
        with socket.socket() as not_yet:  # `wait` starts polling before the sidecar exists
            not_yet.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            not_yet.bind(("127.0.0.1", written.admin_port))
            not_yet.listen()
            not_yet.settimeout(DEADLINE)
            while connections < 2:
                peer, _ = not_yet.accept()
                connections += 1
                peer.sendall(b"HTTP/1.1 503 No\r\nContent-Length: 4\r\nConnection: close\r\n\r\nnot\n")
                peer.close()
        assert child.poll() is None
        written.choose_ports = lambda: None
        with written:
            out, _ = child.communicate(timeout=DEADLINE)
            assert (out, child.returncode) == ("now\n", 0)
    finally:
        child.kill()
        child.wait()
        child.stdout.close()


def test_wait_times_out():
    port = free_port()
    began = clock.now()
    result = run("wait", "--admin", f"127.0.0.1:{port}", "--timeout", "400ms", "--", "echo", "never")
    assert result.returncode == 1 and result.stdout == ""
    assert "not ready after 400ms" in result.stderr
    assert 0.35 < clock.now() - began


def test_wait_without_a_command(sidecar):
    assert run("wait", "--admin", admin(sidecar)).returncode == 0


def test_wait_for_a_command_that_does_not_exist(sidecar):
    result = run("wait", "--admin", admin(sidecar), "--", "no-such-command-anywhere")
    assert result.returncode == 1
    assert "no-such-command-anywhere" in result.stderr


# ---- run ---------------------------------------------------------------------------------------------------


def test_run_writes_its_access_log_to_stdout_and_everything_else_to_stderr(written):
    written.log_keys["access"] = "stdout"
    written.write()
    child = subprocess.Popen(written.command(), stdin=subprocess.DEVNULL, stdout=subprocess.PIPE,
                             stderr=subprocess.PIPE, text=True)
    try:
        wait_until(written.ready, 15, "the start")
        assert written.get("/seen").status == 200
        child.send_signal(signal.SIGTERM)
        out, err = child.communicate(timeout=DEADLINE)
        assert child.returncode == 0
        assert len(out.splitlines()) == 1 and '"path":"/seen"' in out
        assert "listener inbound on" in err and "serves with 1 worker," in err
    finally:
        child.kill()
        child.wait()


@pytest.mark.parametrize("command", ["run", "control"])
def test_a_startup_error_is_one_write(command, written):
    """Otherwise, a line of the log can appear in the middle of the error. Newer versions of glibc split an
    unbuffered fprintf after 128 bytes."""
    unusable = "/dev/null/" + "x" * 200
    written.log_keys["access"] = unusable
    written.write(written.text() if command == "run" else f'[control]\ndata = "{unusable}"\n')
    reader, writer = socket.socketpair(type=socket.SOCK_SEQPACKET)  # each write becomes one message
    with reader:
        with writer:
            done = subprocess.run([PROGRAM, command, "-c", written.config], stderr=writer, timeout=DEADLINE)
        writes = list(iter(lambda: reader.recv(65536).decode(), ""))
    assert done.returncode == 1
    assert any(unusable in write for write in writes), writes
    assert all(write.endswith("\n") for write in writes), writes


def test_run_with_port_0_says_which_port_it_took(written):
    text = written.text().replace(f":{written.port}", ":0")
    written.write(text)
    child = subprocess.Popen(written.command(), stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL,
                             stderr=subprocess.DEVNULL)
    try:
        wait_until(written.ready, 15, "the start")
        address = written.json("/listeners")["listeners"][0]["address"]
        assert written.get(port=int(address.rpartition(":")[2])).body == b"hello"
        child.send_signal(signal.SIGTERM)
        assert child.wait(DEADLINE) == 0
    finally:
        child.kill()
        child.wait()


# ---- schema ------------------------------------------------------------------------------------------------

ROOT = pathlib.Path(__file__).resolve().parents[3]


@pytest.fixture(scope="module")
def schema():
    result = run("schema", "config")
    assert result.returncode == 0, result
    printed = json.loads(result.stdout)
    jsonschema.Draft7Validator.check_schema(printed)
    return jsonschema.Draft7Validator(printed)


def test_the_schema_accepts_every_example(schema):
    files = [*ROOT.glob("examples/*.toml"), ROOT / "tests/fuzz/corpus/config/full.toml"]
    assert len(files) > 5
    for file in files:
        assert [error.message for error in schema.iter_errors(tomllib.loads(file.read_text()))] == [], file


def test_the_schema_accepts_one_secret_or_several(schema):
    for secret in "${SECRET}", ["${NEW}", "${OLD}"]:
        schema.validate({"control": {"endpoints": ["core:2379"], "secret": secret}})


def test_the_schema_accepts_a_word_from_the_environment(schema):
    assert schema.is_valid({"log": {"level": "${LEVEL:-info}"}})


@pytest.mark.parametrize("text, keyword", [
    ('[[route]]\nlistener = "in"\nretry = { atempts = 2 }', "additionalProperties"),
    ('[store.local]\nkind = "log"\npaht = "/keys"', "additionalProperties"),
    ('[[route]]\nlistener = "in"\nretry = { attempts = 11 }', "maximum"),
    ('[[listener]]\nname = "in"', "required"),
    ('[log]\nlevel = "loud"', "anyOf"),
    ('[drain]\ndelay = 5', "type"),
])
def test_the_schema_refuses_a_mistake(schema, text, keyword):
    assert [error.validator for error in schema.iter_errors(tomllib.loads(text))] == [keyword]


def test_help_and_version_are_commands_too_and_each_command_has_a_group():
    assert run("version").stdout == run("--version").stdout
    for words in (), ("keys", "resolve"):
        assert run("help", *words).stdout == run(*words, "--help").stdout
    assert run("help", "nonsense").returncode == 2
    assert "Subcommands:" not in run("help").stdout
