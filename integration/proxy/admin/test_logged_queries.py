"""A query string can hold credentials, so it is written nowhere unless `log.queries` asks for it."""
import pytest

from harness import toml_table
from harness.sidecar import Sidecar, app, cluster, route, wait_until

SECRET = "hunter2"
TARGET = f"/login?user=ann&password={SECRET}"


@pytest.mark.parametrize("form", ["text", "json"])
def test_no_log_or_admin_page_has_the_query(form):
    def hangs_up(exchange):
        exchange.read_body()
        exchange.connection.close()

    routes = route(cluster="app", idempotency={"store": "keys"})
    store = toml_table("[store.keys]", {"kind": "memory"})
    with app(script=hangs_up) as upstream, \
         Sidecar(routes + cluster("app", upstream.port) + store,
                 log={"level": "debug", "access_format": form}) as sidecar:
        for target, fields in [(TARGET, [("Idempotency-Key", "k")]), (TARGET, []),
                               ("http://test" + TARGET, [])]:
            assert sidecar.get(target, method="POST", body=b"x", fields=fields).status == 502
        assert [request.target for request in upstream.requests] == [TARGET.encode()] * 3
        wait_until(lambda: sidecar.access_log.read_text().count("/login") == 3)

        pages = {path: sidecar.admin(path) for path in ("/", "/overview", "/metrics", "/idempotency/keys")}
        assert {page.status for page in pages.values()} == {200}
        assert b"/login" in pages["/overview"].body and b"/login" in pages["/idempotency/keys"].body
        assert [path for path, page in pages.items() if SECRET.encode() in page.body] == []
        assert SECRET not in sidecar.access_log.read_text() + sidecar.log(None)


def test_a_reload_turns_queries_on_and_off():
    with Sidecar(route(respond={})) as sidecar:
        for queries in (True, False):
            sidecar.log_keys["queries"] = queries
            assert sidecar.reload()[0] == 200
            assert sidecar.get(TARGET).status == 200
        wait_until(lambda: len(sidecar.access_lines()) == 2)
        assert [line["path"] for line in sidecar.access_lines()] == [TARGET, "/login"]
