"""The password of a PostgreSQL store changes while its sidecar runs."""
import os

import pytest

from harness.clock import DEADLINE
from harness.keyed import fresh_key, post
from harness.postgres import MISSING, PASSWORD, Postgres
from harness.postgres_store import SESSIONS, assert_works, sidecar_on
from harness.sidecar import wait_until

pytestmark = pytest.mark.skipif(bool(MISSING), reason=MISSING)


@pytest.fixture(scope="module")
def shared_server():
    with Postgres() as one:
        yield one


@pytest.fixture
def server(shared_server):
    shared_server.sql("ALTER ROLE sidecar PASSWORD %s", PASSWORD)
    return shared_server


def assert_logs_in_again(server, sidecar):
    ended = {pid for pid, _ in server.sql(f"SELECT pid, pg_terminate_backend(pid, 20000) {SESSIONS}")}
    wait_until(lambda: len({pid for pid, in server.sql(f"SELECT pid {SESSIONS}")} - ended) == 2, DEADLINE,
               "new sessions")
    assert post(sidecar, fresh_key()).status == 200


def test_a_reload_changes_the_password_and_nothing_else_of_the_url(server):
    with sidecar_on(server.url()) as sidecar:
        assert_works(sidecar)
        body = sidecar.body.replace(f":{PASSWORD}@", ":sesame@")
        assert sidecar.reload(body, allow="")[0] == 200
        assert post(sidecar, fresh_key()).status == 200, "the open connection outlasts a wrong password"
        server.sql("ALTER ROLE sidecar PASSWORD 'sesame'")
        assert_logs_in_again(server, sidecar)
        for old, new in ("//sidecar:", "//app:"), ("/shop", "/other"):
            status, page = sidecar.reload(body.replace(old, new))
            assert status != 200 and "restart outrider" in str(page)
        assert "sesame" not in sidecar.log(None) + sidecar.admin("/config").body.decode()


def test_a_password_file_is_followed_and_may_vanish(server, tmp_path):
    file = tmp_path / "password"
    file.write_text(PASSWORD + "\n")
    with sidecar_on(server.url(password="stale"), store={"password_file": str(file)}) as sidecar:
        assert_works(sidecar)
        file.unlink()
        sidecar.wait_for_log("the previous password stays in use")
        assert sidecar.reload()[0] == 200
        assert_logs_in_again(server, sidecar)
        password = "open 'sesame' @/%\\"
        server.sql("ALTER ROLE sidecar PASSWORD %s", password)
        file.write_text(password)
        sidecar.wait_for_log("new connections use the changed password")
        assert_logs_in_again(server, sidecar)
        assert "sesame" not in sidecar.log(None)


def test_a_reload_refuses_a_new_password_file_that_is_unusable(server, tmp_path):
    (tmp_path / "empty").write_text("\n")
    (tmp_path / "large").write_text("x" * 20_000)
    os.mkfifo(tmp_path / "pipe")
    with sidecar_on(server.url()) as sidecar:
        body = sidecar.body
        for name, words in {"absent": "cannot be read", "empty": "is empty", "large": "is larger than 16 KiB",
                            "pipe": "is not a regular file"}.items():
            status, page = sidecar.reload(f'{body}password_file = "{tmp_path / name}"\n')
            assert status != 200 and f"store.keys.password_file: {words}" in str(page)
        assert_works(sidecar)
