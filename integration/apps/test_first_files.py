"""Runs the files that a new user copies first, and those for weights and rate limits."""
import collections
import os
import re
import shlex
import subprocess

import pytest

from apps.real_servers import DOCS
from harness import Process, accepts, clock, free_port
from harness.built import PROGRAM
from harness.guide_text import Section
from harness.idempotency.keyed import assert_replay, listed, post
from harness.idempotency.postgres import MISSING, Postgres
from harness.sidecar import Sidecar, app, apps, cluster, request_bytes, route, run, wait_until
from harness.wire import RawClient

README = (DOCS.parent / "README.md").read_text()
TUTORIAL = Section("tutorial", "Run Outrider in front of your own service")
FIRST_FILE = TUTORIAL.example("tutorial/outrider.toml")


class Ledger(Process):
    name = "ledger"

    def __init__(self, port):
        super().__init__()
        self.port = port

    def command(self):
        return [PROGRAM, "ledger", "--listen", f"127.0.0.1:{self.port}"]

    def ready(self):
        return accepts(self.port)


class FirstCommand(Process):
    """Runs the README's `outrider run --to`, on free ports."""

    name = "outrider"

    def __init__(self, application_port, home):
        super().__init__()
        self.port = free_port()
        options = re.search(r"(?m)^outrider run (--to .*) &", README)[1]
        self.options = options.replace("3000", str(application_port)).replace("${HOME}", str(home))

    def command(self):
        return [PROGRAM, "run", *shlex.split(self.options), "--listen", str(self.port),
                "--admin", str(free_port())]

    def ready(self):
        return accepts(self.port)


def running(text, **options):
    return Sidecar("", listeners=lambda sidecar: text.replace(":8080", f":{sidecar.port}"), **options)


def with_first_file(application_port, home, text=FIRST_FILE):
    return running(text.replace(":3000", f":{application_port}"), environment={"HOME": str(home)})


def transfer(sidecar, key, **options):
    return post(sidecar, key, target="/transfers", **options)


@pytest.mark.skipif(bool(MISSING), reason=MISSING)
def test_the_first_file_stops_duplicates_at_two_replicas():
    with app() as shop, Postgres() as database:
        lines = FIRST_FILE.replace(":3000", f":{shop.port}").splitlines()
        url = re.search(r"last two lines of the example with `(.*?)`", TUTORIAL.text)[1]
        text = "\n".join([*lines[:-2], url, ""])
        environment = {"DATABASE_URL": database.url()}
        with running(text, environment=environment) as one, running(text, environment=environment) as two:
            first = transfer(one, "order-1")
            assert_replay(transfer(two, "order-1"), first)
            assert transfer(two, "order-2").one("idempotent-replayed") is None


def test_readme_command_and_config_share_keys_across_directories(tmp_path):
    lines = re.search(r"```console\n(.*?)```", README, re.S)[1].splitlines()
    expected = [line for line in lines if not line.startswith("$ ")]
    port = free_port()

    def example_through(sidecar):
        script = "\n".join(line[2:] for line in lines if line.startswith("$ "))
        script = script.replace("pay 3000", f"pay {port}").replace("pay 8080", f"pay {sidecar.port}")
        return subprocess.check_output(["sh", "-c", script], text=True, timeout=clock.DEADLINE,
                                       env={"PATH": os.environ["PATH"]}).splitlines()

    with Ledger(port):
        with FirstCommand(port, tmp_path) as sidecar:
            assert example_through(sidecar) == expected
        with with_first_file(port, tmp_path) as sidecar:
            assert example_through(sidecar)[2:] == expected[2:]


def test_the_command_warns_only_when_it_creates_a_store_at_a_relative_path(tmp_path):
    class InDirectory(FirstCommand):
        def command(self):
            return ["env", "-C", str(tmp_path), *super().command()]

    def log_of_start(home):
        with InDirectory(free_port(), home) as sidecar:
            wait_until(lambda: " serves with " in sidecar.log(None), what="the last line of the start")
            return sidecar.log(None)

    assert (f"an empty key store in {tmp_path.resolve()}/shop-keys because --keys is a relative path"
            in log_of_start("."))
    assert "relative path" not in log_of_start(".")
    (tmp_path / "prepared/shop-keys").mkdir(parents=True)
    assert "relative path" in log_of_start("prepared")
    assert "relative path" not in log_of_start(tmp_path / "other")


def test_top_shows_duplicates_and_rejected_retries_with_the_first_file(tmp_path):
    def top():
        return " ".join(run("top", "--admin", f"127.0.0.1:{sidecar.admin_port}").stdout.split())

    opted_out = FIRST_FILE.replace("\n[store.keys]", "idempotency = false\n\n[store.keys]")
    with app() as shop, with_first_file(shop.port, tmp_path, opted_out) as sidecar:
        assert "DUPLICATES" not in top()
        for token in "old", "new":
            post(sidecar, "order-1", target="/api/pay")
            transfer(sidecar, "order-2", fields=[("Authorization", f"Bearer {token}")])
        wait_until(lambda: "POST /api/pay: 1 of 2 requests" in top())
        assert "These duplicates are not being blocked" in top()
        wait_until(lambda: "Route payments rejected 1 of its retries with 409" in top())
        assert top().count("in a 200, a 302 or a 500") == 1 and "with 422" not in top()

        for amount in b"2", b"3":
            post(sidecar, "order-2", "/transfers", amount, fields=[("Authorization", "Bearer old")])
        wait_until(lambda: "Route payments rejected 2 of its requests with 422" in top())
        assert top().count("in a 200, a 302 or a 500") == 2


def test_production_guide_limits_untrusted_clients_storage_and_paths(tmp_path):
    with app() as shop:
        text = Section("production", "Protect the key store from abuse").example("rate-limit/outrider.toml")
        shop.defer_accepts()
        with with_first_file(shop.port, tmp_path, text) as sidecar, clock.stopped():
            statuses = [post(sidecar, f"order-{n}", target="/transfers").status for n in range(21)]
            assert statuses == [200] * 20 + [429]
            assert post(sidecar, "page", target="/accounts/1").status == 200
            for variant in "/transfers.json", "/en/transfers":
                assert post(sidecar, "other", target=variant).status == 404
            assert len(listed(sidecar)) == 20


def test_the_canary_gets_about_a_tenth():
    with apps("stable", "canary") as (stable, canary):
        split = route(**Section("load-balancing", "Traffic splitting").indented())
        clusters = cluster("stable", stable.port) + cluster("canary", canary.port)
        with Sidecar(split + clusters) as sidecar, sidecar.client() as client:
            served = collections.Counter(client.request(request_bytes()).one("x-app") for _ in range(500))
    # The bounds are six standard deviations from the mean.
    assert 10 <= served[b"canary"] <= 90 and served[b"stable"] + served[b"canary"] == 500


def test_each_address_has_its_own_rate_limit():
    def statuses(source, count):
        with RawClient(sidecar.port, source=source) as client:
            return [client.request(request_bytes()).status for _ in range(count)]

    def limited(port):
        limit = Section("load-balancing", "Rate limiting").indented()
        return Sidecar(route(cluster="app", **limit) + cluster("app", port))

    with app() as shop, limited(shop.port) as sidecar, clock.stopped():
        assert statuses("127.0.0.1", 21) == [200] * 20 + [429]
        assert statuses("127.0.0.2", 1) == [200]
        clock.advance(1.1)
        assert statuses("127.0.0.1", 6) == [200] * 5 + [429]
