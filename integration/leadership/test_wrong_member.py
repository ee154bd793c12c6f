"""A request with a wrong Outrider-Member is meant for another service, and never reaches the application."""
import pytest

from harness import toml_table
from harness.coordination import OutriderCluster
from harness.ledger_group import Ledger
from harness.sidecar import Sidecar, app, cluster, route, wait_until

REFUSED = "with a wrong Outrider-Member"


def member(service, secret, ledger, quorum):
    return Sidecar(toml_table("[node]", {"name": f"{service}-0", "address": "127.0.0.1"})
                   + toml_table("[control]", {"endpoints": quorum.endpoints.split(",")})
                   + toml_table("[leadership.main]", {"backend": "control", "secret": secret})
                   + route(cluster="app", leader_guard="main")
                   + cluster("app", ledger.port, health={"path": "/healthz"}))


@pytest.fixture(scope="module")
def services():
    """Two services have given their groups the same name. The sidecar of `orders` leads."""
    with OutriderCluster(size=1) as quorum, Ledger() as first, Ledger() as second, \
            member("orders", "a" * 32, first, quorum) as orders:
        first.everywhere = second.everywhere = written = []
        wait_until(lambda: orders.admin("/leader/main").status == 200, 30, "a leader")
        with member("users", "b" * 32, second, quorum) as users:
            yield orders, users, written


@pytest.mark.slow
def test_a_write_of_another_service_is_refused_and_both_sides_say_why(services):
    orders, users, written = services
    for _ in range(3):
        response = users.get("/items/7", method="DELETE")
        assert response.status == 503 and b"belongs to another service" in response.body
        assert not response.all("outrider-member")
    assert not written
    wait_until(lambda: REFUSED in orders.log(), what="the receiver's warning")
    wait_until(lambda: f"leader at 127.0.0.1:{orders.port} refused" in users.log(), what="the sender's error")
    orders.wait_for_log(REFUSED)
    assert orders.log().count(REFUSED) == 1
    wait_until(lambda: b"its own group name" in users.admin("/ready").body, 30, "the sender to be unready")
    assert orders.admin("/leader/main").status == 200


def test_a_sidecar_without_a_group_refuses_the_field():
    """The address of a leader that has died may belong to any pod by now."""
    with app() as upstream, Sidecar(route(cluster="app") + cluster("app", upstream.port)) as sidecar:
        response = sidecar.get(method="POST", body=b"x", fields=[("Outrider-Member", "0" * 64)])
        assert (response.status, response.one("outrider-member")) == (421, b"refused")
        assert not upstream.heads
