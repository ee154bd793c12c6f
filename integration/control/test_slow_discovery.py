"""With the default health check, callers keep using a service whose responses take 3 s, and stop using one
that is frozen."""
import pytest

from harness import clock
from harness.control.gossip_group import Member, agree, running
from harness.leadership.busy_group import BusyLedger
from harness.leadership.ledger_group import DEFAULT_CHECK
from harness.sidecar import cluster, route, wait_until

pytestmark = pytest.mark.slow

# If slow health checks counted as failures, a replica would become unready after three checks plus `hold`.
# Five slow responses take longer than that.
ROUNDS = 5


def in_front_of(ledger):
    return route(cluster="app") + cluster("app", ledger.port, health=DEFAULT_CHECK)


def test_discovery_through_the_registry(service):
    with BusyLedger() as ledger:
        service.start(in_front_of(ledger), size=1)
        calls = route(cluster="ledger") + cluster("ledger", discover="registry:ledger")
        caller = service.new("caller", calls, service="shop").start()
        ledger.delay = 3
        assert [caller.get().status for _ in range(ROUNDS)] == [200] * ROUNDS
        ledger.hangs = True
        wait_until(lambda: not service.keys("registry")["ledger-0"]["ready"])


def test_discovery_through_gossip():
    with BusyLedger() as ledger, running() as start:
        replica = Member("replica")
        replica.body = in_front_of(ledger)
        caller = start(Member("caller", [start(replica)], service="shop"))
        agree([replica, caller])
        ledger.delay = 3
        assert [caller.get(host="call").status for _ in range(ROUNDS)] == [200] * ROUNDS
        ledger.hangs = True
        wait_until(lambda: not caller.endpoints())


def test_discovery_with_a_shared_prober():
    def states():
        return {state for member in members for state in member.endpoints("app").values()}

    with BusyLedger() as ledger, running() as start:
        checked = cluster("app", ledger.port, health={**DEFAULT_CHECK, "prober": "shared"})
        members = [start(Member("a", more=checked))]
        members.append(start(Member("b", members, more=checked)))
        agree(members)
        ledger.delay = 3
        clock.sleep(10)
        assert not any("is unhealthy" in member.log(None) for member in members)

        # While checks are slow, every member runs its own. After two fast checks, only the prober keeps
        # checking, so the other member must learn of the hang from the prober.
        ledger.delay = 0
        clock.sleep(5)
        ledger.hangs = True
        wait_until(lambda: "unhealthy" in states())
        wait_until(lambda: states() == {"unhealthy"}, 3, "a confirmation within less than a second timeout")
        ledger.gate.set()
        wait_until(lambda: states() == {"healthy"})
