"""`outrider run --fence`, with a real PostgreSQL."""
import tomllib

import pytest

from harness.frameworks import FencedSidecar
from harness.keyed import assert_replay, fresh_key, post, problem_of
from harness.postgres import MISSING, Postgres
from harness.resilience import closes
from harness.sidecar import run
from harness.upstream import ScriptedUpstream, respond_ok

pytestmark = pytest.mark.skipif(bool(MISSING), reason=MISSING)


@pytest.fixture(scope="module")
def postgres():
    with Postgres() as server:
        yield server


def print_config(*options):
    return run("run", "--to", "3000", "--service", "shop", "--keys", "postgres://db/shop", *options,
               "--print-config")


@pytest.mark.parametrize("options, expected", [
    ("", []), ("--fence=false", []), ("--fence", ["all"]), ("--fence=true", ["all"]),
    ("--fence=/a", ["/a"]), ("--fence /a /b", ["/a", "/b"]), ("--fence /a --fence /b", ["/a", "/b"])])
def test_the_option_takes_paths_and_warns_without_one(options, expected):
    result = print_config(*options.split())
    fenced = [one for one in tomllib.loads(result.stdout)["route"] if "on_unknown" in one["idempotency"]]
    assert [one["match"]["path"] if "match" in one else "all" for one in fenced] == expected
    assert ("warning: every POST and PATCH" in result.stderr) == (expected == ["all"])


@pytest.mark.parametrize("values", [[""], ["pay"], ["/pay", "--fence"]], ids=str)
def test_a_wrong_path_never_means_all_paths(values):
    result = print_config("--fence", *values)
    assert (result.returncode, result.stdout) == (2, "")
    assert "--fence: " in result.stderr


def test_the_neighbours_of_a_fenced_path_keep_at_most_once(postgres):
    with (ScriptedUpstream() as app,
          FencedSidecar(app, postgres, ["--fence", "/pay", "/orders/{id}/refund"]) as sidecar):
        for path in "/pay", "/pay?now", "/Pay/", "/orders/7/refund":
            problem_of(post(sidecar, None, path), 400, "missing")
        for path in "/login", "/pay/later", "/payments", "/pay.json", "/orders/7":
            assert post(sidecar, None, path).status == 200

        app.script = closes
        key = fresh_key()
        assert post(sidecar, key, "/pay/later").status == 502
        problem_of(post(sidecar, key, "/pay/later"), 409, "unknown")


def test_a_key_is_found_through_each_step_of_a_switch(postgres):
    def book(exchange):
        claim = exchange.request.one("outrider-claim").decode()
        postgres.sql("CREATE TABLE booking (); SELECT outrider.mark(%s)", claim)
        respond_ok(exchange)

    key, responses = fresh_key(), []
    with ScriptedUpstream(book) as app:
        for options in ["--fence"], [], ["--fence", "/pay"]:
            with FencedSidecar(app, postgres, options) as sidecar:
                responses.append(post(sidecar, key))
    for later in responses[1:]:
        assert_replay(later, responses[0])
