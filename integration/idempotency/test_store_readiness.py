"""A sidecar whose store has never worked is not ready, so that a rolling update stops at that pod."""
import pytest

from harness import clock, free_port, toml_table
from harness.idempotency.keyed import keyed_body, post
from harness.idempotency.postgres import MISSING, PASSWORD, Postgres
from harness.idempotency.redis_servers import Server
from harness.sidecar import Sidecar, app, wait_until

pytestmark = pytest.mark.skipif(bool(MISSING), reason=MISSING)


@pytest.fixture
def shop():
    with app() as running:
        yield running


def sidecar_at(shop, url, idempotency=None, **store):
    return Sidecar(keyed_body(shop.port, idempotency) + toml_table("[store.keys]", {"url": url, **store}))


def assert_stays_unready(sidecar, reason):
    wait_until(lambda: reason in sidecar.admin("/ready").body)
    clock.advance(600)
    assert [sidecar.admin(path).status for path in ("/ready", "/ready?sidecar", "/live")] == [503, 200, 200]


def assert_recovers(sidecar):
    wait_until(lambda: sidecar.admin("/ready").status == 200)
    wait_until(lambda: post(sidecar, "first").status == 200)


@pytest.mark.parametrize("kind", ["redis", "postgres"])
def test_a_wrong_password_keeps_it_unready_until_the_url_in_the_file_is_right(shop, tmp_path, kind):
    with Postgres() if kind == "postgres" else Server() as server:
        if kind == "redis":
            server.ask("ACL", "SETUSER", "sidecar", "on", f">{PASSWORD}", "~*", "&*", "+@all")
        url = server.url() if kind == "postgres" else f"redis://sidecar:{PASSWORD}@{server.address}"
        wrong, file = url.replace(PASSWORD, "mistyped"), tmp_path / "url"
        file.write_text(wrong)
        with sidecar_at(shop, wrong, password_file=str(file)) as sidecar:
            assert_stays_unready(sidecar, b"password")
            file.write_text(url)
            assert_recovers(sidecar)
            assert "mistyped" not in sidecar.log(None)


def test_a_missing_schema_keeps_it_unready(shop):
    with Postgres(schema=False) as server, sidecar_at(shop, server.url()) as sidecar:
        assert_stays_unready(sidecar, b"schema")
        server.apply_schema()
        assert_recovers(sidecar)


@pytest.mark.parametrize("kind", ["redis", "postgres"])
@pytest.mark.parametrize("on_store_error, at_first", [("reject", 503), ("forward", 200)])
def test_an_unreachable_store_counts_for_two_minutes_if_a_route_rejects(shop, kind, on_store_error, at_first):
    with sidecar_at(shop, f"{kind}://127.0.0.1:{free_port()}", {"on_store_error": on_store_error}) as sidecar:
        assert sidecar.admin("/ready").status == at_first
        clock.advance(120)
        assert sidecar.admin("/ready").status == 200
