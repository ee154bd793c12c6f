"""`outrider run --to`, and `outrider reload`. tests/config/shorthand_test.cc has the forms of addresses."""
import contextlib
import re
import signal
import socket

import pytest

from harness import accepts, clock, free_port
from harness.built import PROGRAM
from harness.idempotency.keyed import post
from harness.idempotency.redis_servers import Server, installed
from harness.protocols.pki import ROOT, TlsUpstream
from harness.sidecar import Sidecar, app, cluster, namespace_or_skip, route, run, wait_until


class WithoutFile(Sidecar):
    """With `admin=False` the sidecar chooses its admin port, and the test reads it from the log."""

    def __init__(self, *options, admin=True, **keys):
        super().__init__("", **keys)
        self.options = [*map(str, options)]
        self.own_admin = admin

    def arguments(self):
        admin = ["--admin", str(self.admin_port)] if self.own_admin else []
        return ["run", *self.options, "--listen", str(self.port), *admin]

    def command(self):
        return [PROGRAM, *self.arguments()]

    def ready(self):
        if found := re.search(r"admin on 127.0.0.1:(\d+)", self.log()):
            self.admin_port = int(found[1])
        return found and super().ready()

    def stop(self):
        self.signal(signal.SIGINT)  # skips the default drain.delay
        assert self.wait() == 0
        super().stop()


def pay_same_order(sidecar):
    return post(sidecar, "order-1", body=b"100")


def test_hold_0_closes_the_port_when_the_service_port_closes():
    with app() as upstream, WithoutFile("--to", upstream.port, "--hold", 0) as sidecar:
        assert sidecar.get().status == 200
        upstream.stop()
        wait_until(lambda: not accepts(sidecar.port))


@pytest.mark.needs("namespaces")
def test_a_remote_service_counts_for_readiness_only_without_a_file():
    body = route(cluster="app") + cluster("app", "192.0.2.1:3000", health={"kind": "tcp"})
    with contextlib.closing(namespace_or_skip(addresses=["192.0.2.1"])) as namespace, namespace.entered(), \
            WithoutFile("--to", "192.0.2.1:3000") as sidecar, Sidecar(body) as with_file:
        assert sidecar.admin("/ready").status == 503
        with socket.create_server(("192.0.2.1", 3000)):
            wait_until(lambda: sidecar.admin("/ready").status == 200)
        wait_until(lambda: clock.advance(2) or sidecar.admin("/ready").status == 503)
        assert with_file.admin("/ready").status == 200


def test_the_printed_file_is_the_same_configuration_and_finds_the_same_keys(tmp_path):
    with app() as upstream:
        with WithoutFile("--to", upstream.port, "--keys", tmp_path / "keys") as first:
            assert pay_same_order(first).body == b"100"
            assert pay_same_order(first).one("idempotent-replayed") == b"true"
            served = first.admin("/config").body
            printed = run(*first.arguments(), "--print-config")
            assert (printed.returncode, printed.stderr) == (0, "")
        second = WithoutFile()
        second.port, second.admin_port = first.port, first.admin_port
        second.text = lambda: printed.stdout
        second.arguments = lambda: ["run", "-c", str(second.config)]
        with second:
            assert second.admin("/config").body == served
            assert pay_same_order(second).one("idempotent-replayed") == b"true"
        assert len(upstream.requests) == 1


def test_key_header_and_key_ttl_replace_the_defaults(tmp_path):
    def pay():
        return post(sidecar, fields=[("X-Key", "order-1")])

    with app() as upstream, WithoutFile("--to", upstream.port, "--keys", tmp_path / "keys",
                                        "--key-header", "X-Key", "--key-ttl", "7d") as sidecar:
        assert pay().status == 200
        assert pay().one("idempotent-replayed") == b"true"
        assert b'ttl = "7d"' in sidecar.admin("/config?format=toml").body


@pytest.mark.parametrize("arguments, expected", [
    ("run --to 3000 --keys ./k --ttl 7d", "unknown option --ttl; use --key-ttl"),
    ("run --to 3000 --ttl=7d -- node app.js", "unknown option --ttl; use --key-ttl"),
    ("run --to 3000 --port 3000", "unknown option --port; use --listen"),
    ("run --upstream 3000", "unknown option --upstream; use --to"),
    ("run --to 3000 --key ./k", "unknown option --key (did you mean '--keys'?)"),
    ("run --to 3000 --redis=redis://:sesame@cache", "unknown option --redis; use --keys"),
    ("run --to 3000 --key-header X-Key", "--key-header requires --keys"),
    ("run --to 3000 -c sidecar", "use either a config file (--config) or --to, not both"),
    ("run --to", "--to needs a value"),
    ("run --to 3000 --keys ./k --exactly-once", "specify a path such as /pay, or true for all paths"),
    ("run --to 3000 --keys ./k --exactly-once --hold 1s", "specify a path such as /pay"),
    ("run --to 3000 --keys ./k --fence /pay", "unknown option --fence; use --exactly-once"),
    ("inject -f a.yaml --fence", "unknown option --fence; use --exactly-once"),
    ("run --to 3000 --behind-proxy python -m http.server", "put `--` before its command"),
    ("run -c sidecar.toml node app.js", "put `--` before its command"),
    ("inject -f a.yaml --keys redis://:sesame@cache", "unknown option --keys; use --keys-secret"),
    ("inject -f a.yaml --key-header X-Key", "--config-file"),
    ("inject --fil a.yaml", "did you mean '--file'?"),
    ("keys list --stat unknown", "did you mean '--state'?")])
def test_a_usage_error_names_the_real_mistake(arguments, expected):
    result = run(*arguments.split())
    assert result.returncode == 2 and expected in result.stderr, result
    assert ("`--`" in result.stderr) == ("`--`" in expected)
    assert "sesame" not in result.stderr


def test_https_is_served_although_the_admin_port_is_taken():
    with TlsUpstream(asks=False) as api, contextlib.ExitStack() as holder:
        # Like Outrider, create_server() sets SO_REUSEADDR, so connections in TIME_WAIT do not make it fail.
        try:
            holder.enter_context(socket.create_server(("127.0.0.1", 9901)))
            is_held_by_test = True
        except OSError:
            is_held_by_test = False
        with WithoutFile("--to", f"https://localhost:{api.port}", admin=False,
                         environment={"SSL_CERT_FILE": str(ROOT.ca)}) as sidecar:
            assert sidecar.get("/a", host="127.0.0.1:8080").body == b"/a"
            assert api.heads[0].one("host") == b"localhost:%d" % api.port
            # If another process held the port, it may have released it before the sidecar started.
            if is_held_by_test or sidecar.admin_port != 9901:
                sidecar.wait_for_log(f"only with --admin 127.0.0.1:{sidecar.admin_port}")


@pytest.mark.skipif(not installed("redis-server"), reason="no redis-server on this machine")
def test_keys_may_be_in_a_redis_with_tls():
    with app() as upstream, Server(tls=ROOT.issue("localhost"), password="sesame") as redis, \
            WithoutFile("--to", upstream.port, "--keys", f"rediss://:sesame@localhost:{redis.port}",
                        "--service", "shop", environment={"SSL_CERT_FILE": str(ROOT.ca)}) as sidecar:
        wait_until(lambda: pay_same_order(sidecar).status == 200)
        assert pay_same_order(sidecar).one("idempotent-replayed") == b"true"
        assert len(upstream.heads) == 1


def test_without_a_file_a_reload_is_refused_and_a_password_is_never_shown():
    url = f"redis://:sesame@127.0.0.1:{free_port()}"
    with app() as upstream, WithoutFile("--to", upstream.port, "--keys", url, "--service", "shop") as sidecar:
        refused = pay_same_order(sidecar)
        assert refused.status == 503
        sidecar.signal(signal.SIGHUP)
        wait_until(lambda: "reload refused" in sidecar.log())
        result = run("reload", "--admin", f"127.0.0.1:{sidecar.admin_port}")
        assert result.returncode == 1 and "--print-config" in result.stderr
        assert sidecar.get().status == 200
        pages = [sidecar.admin(path).body
                 for path in ("/config", "/server_info", "/overview", "/idempotency")]
        assert b"sesame" not in b"".join([*pages, refused.body, sidecar.log(None).encode()])


@pytest.mark.parametrize("arguments, words", [
    (["--to", "8080"], "--listen"), (["--to", "1", "-c", "file"], "not both"),
    (["--to", "1", "--port", "80"], "--port"),
    (["-c", "file", "--keys", "keys"], "requires --to"), (["--to", "1", "--keys", ""], "--keys"),
    (["--to", "1", "--keys", "redis://cache"], "--service"), (["--to", "1", "--keys", "redis"], "./NAME")])
def test_wrong_options_exit_with_2(arguments, words):
    result = run("run", *arguments)
    assert result.returncode == 2 and words in result.stderr and not result.stdout, result


@pytest.mark.parametrize("arguments, words", [
    (["3000"], "use --to 3000"), (["--to", "1", "--listen", "9901"], "(command line): "),
    (["--to", "1", "--listen", "9901", "--print-config"], "(command line): ")])
def test_errors_refer_to_command_line_options(arguments, words):
    result = run("run", *arguments)
    assert result.returncode == 1 and words in result.stderr, result


def test_the_start_log_names_the_service():
    with WithoutFile("--to", "127.0.0.1:1") as sidecar:
        sidecar.wait_for_log("forwarding to the service at 127.0.0.1:1")


def test_reload_prints_every_mistake_and_exits_with_1():
    with Sidecar(route(respond={"body": "old"})) as sidecar:
        ways = (["--admin", f"127.0.0.1:{sidecar.admin_port}"], ["-c", sidecar.config])
        sidecar.body = route(respond={"body": "new"}, tiemout="1s", safe=3)
        sidecar.write()
        for way in ways:
            result = run("reload", *way)
            assert result.returncode == 1 and "tiemout" in result.stderr and "safe" in result.stderr, result
        assert sidecar.get().body == b"old"

        sidecar.body = route(respond={"body": "new"})
        sidecar.runtime["workers"] = 2
        sidecar.write()
        result = run("reload", *ways[1])
        assert (result.returncode, result.stdout) == (0, "OK\n") and "runtime.workers" in result.stderr
        assert sidecar.get().body == b"new"
    result = run("reload", *ways[0])
    assert result.returncode == 1 and "cannot reach Outrider" in result.stderr
