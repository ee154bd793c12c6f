"""A request with a wrong Outrider-Member is meant for another service, and never reaches this one."""
import hmac

import pytest

from harness import toml_table
from harness.control.coordination import OutriderCluster
from harness.leadership.ledger_group import Ledger
from harness.sidecar import Sidecar, app, cluster, route, wait_until

REFUSED = "with a wrong Outrider-Member"


def member(service, secret, ledger, control_plane, prefix="outrider/"):
    return Sidecar(toml_table("[node]", {"name": f"{service}-0", "address": "127.0.0.1"})
                   + toml_table("[control]",
                                {"endpoints": control_plane.endpoints.split(","), "prefix": prefix})
                   + toml_table("[leadership.main]", {"backend": "control", "secret": secret, "hold": "1s"})
                   + route(cluster="app", leader_guard="main")
                   + cluster("app", ledger.port, health={"path": "/healthz"}))


@pytest.fixture(scope="module")
def services():
    """The sidecar of `orders` leads its group. The second application belongs to another service."""
    with OutriderCluster(size=1) as control_plane, Ledger() as first, Ledger() as second, \
            member("orders", "a" * 32, first, control_plane) as orders:
        first.everywhere = second.everywhere = written = []
        wait_until(lambda: orders.admin("/leader/main").status == 200, 30, "a leader")
        yield control_plane, orders, second, written


@pytest.fixture
def users(services):
    """Yields a sidecar whose leader has died. That leader's address now belongs to the sidecar of
    `orders`."""
    control_plane, orders, ledger, _ = services
    key = "users/leadership/main/leader"
    rest = f'","node":"users-1","address":"127.0.0.1:{orders.port}","announcement":"off","token":"1"}}'
    proof = hmac.digest(b"b" * 32, f"outrider record 0 {len(key)} {key}{rest}".encode(), "sha256")
    control_plane.put(key, '{"proof":"' + proof.hex() + rest)
    with member("users", "b" * 32, ledger, control_plane, "users/") as sidecar:
        yield sidecar


@pytest.mark.slow
def test_a_service_with_the_group_name_of_another_one_forwards_nothing_and_says_why(services):
    control_plane, orders, ledger, written = services
    with member("users", "b" * 32, ledger, control_plane) as sidecar:
        assert sidecar.get("/items/7", method="DELETE").status == 503 and not written
        sidecar.wait_for_log("is not authenticated with the group's secret")
        wait_until(lambda: b"its own group name" in sidecar.admin("/ready").body, 30, "an unready sidecar")
        assert orders.admin("/leader/main").status == orders.admin("/ready").status == 200


@pytest.mark.slow
def test_a_write_of_another_service_is_refused_and_both_sides_say_why(services, users):
    _, orders, _, written = services
    for _ in range(3):
        response = users.get("/items/7", method="DELETE")
        assert response.status == 503 and b"belongs to another service" in response.body
        assert not response.all("outrider-member")
    assert not written
    wait_until(lambda: REFUSED in orders.log(), what="the receiver's warning")
    wait_until(lambda: f"leader at 127.0.0.1:{orders.port} rejected" in users.log(),
               what="the sender's error")
    orders.wait_for_log(REFUSED)
    assert orders.log().count(REFUSED) == 1
    wait_until(lambda: b"its own group name" in users.admin("/ready").body, 30, "the sender to be unready")
    assert orders.admin("/leader/main").status == 200


def test_a_sidecar_without_a_group_refuses_the_header():
    """The address of a dead leader may since have been given to any pod."""
    with app() as upstream, Sidecar(route(cluster="app") + cluster("app", upstream.port)) as sidecar:
        response = sidecar.get(method="POST", body=b"x", fields=[("Outrider-Member", "0" * 64)])
        assert (response.status, response.one("outrider-member")) == (421, b"refused")
        assert not upstream.heads
