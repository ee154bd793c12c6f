"""Evaluates the shipped alerting rules on the scrapes of real sidecars. The virtual clock skips the waiting
time."""
import pytest

from harness import clock, free_port, toml_table
from harness.idempotency.keyed import keyed_body, post
from harness.idempotency.postgres import Postgres
from harness.monitoring.alert_rules import check_scrapes, series_name
from harness.monitoring.exposition import scrape, severities
from harness.sidecar import Sidecar, app, cluster, listener, route, wait_until

pytestmark = [pytest.mark.unsanitized, pytest.mark.needs("promtool")]


def watch(sidecars, minutes, traffic=lambda minute: None):
    """Scrapes all sidecars every 30 s of virtual time, and returns the scrapes."""
    scrapes = []
    for step in range(2 * minutes + 1):
        scrapes.append({})
        for sidecar in sidecars:
            target = {"job": "shop", "instance": sidecar.admin_port}
            for metric, labels, value in ("up", {}, 1), *scrape(sidecar).order:
                # Leave out the histograms, because latency depends on the machine.
                if not metric.endswith("_bucket"):
                    scrapes[-1][series_name(metric, **target, **labels)] = value
        traffic(step / 2)
        clock.advance(30)
    return scrapes


def replica(application, more="", **keys):
    return Sidecar(route(cluster="app") + cluster("app", application.port, **keys) + more)


def has_a_bug(exchange):
    exchange.reply(500 if exchange.request.target == b"/bug" else 200)


def test_dead_services_page_on_call_even_without_traffic():
    with app() as application, replica(application) as one, replica(application) as other:
        application.stop()
        wait_until(lambda: one.admin("/ready").status == other.admin("/ready").status == 503)
        check_scrapes(watch([one, other], 5), {"ServiceDown": "critical"})


def test_one_dead_service_of_two_only_warns():
    with app() as doomed, app() as well, replica(doomed, health={"interval": "100ms"}) as one, \
            replica(well) as other:
        doomed.stop()
        wait_until(lambda: severities(one).get("endpoints_unusable app") == "critical")
        check_scrapes(watch([one, other], 10, lambda _: other.get()), {"Warning": "warning"})


@pytest.mark.parametrize("error_minutes, fired", [((1, 3), {}), (range(9), {"RequestsFail": "critical"})],
                         ids=["two", "lasting"])
def test_only_persistent_errors_page_on_call(error_minutes, fired):
    # Add a second listener, to cover an alert ID that does not end with the route's own name.
    second = listener(free_port(), "second") + route(listener="second", name="other", cluster="app")
    with app(script=has_a_bug) as application, replica(application, second) as sidecar:
        def traffic(minute):
            assert {sidecar.get().status for _ in range(30)} == {200}
            if minute in error_minutes:
                assert sidecar.get("/bug").status == 500

        check_scrapes(watch([sidecar], 9, traffic), fired)


@pytest.mark.parametrize("keys, key, fired", [
    ({}, "refused", {}),
    ({"on_store_error": "forward"}, None, {}),
    ({"mode": "content", "cookies": ["session"]}, None, {}),
    ({"on_store_error": "forward"}, "forwarded", {"DuplicateExecutionPossible": "critical"})],
    ids=["refused", "no payment", "anonymous", "forwarded"])
def test_postgres_restart_pages_on_call_only_if_a_request_ran_unprotected(keys, key, fired):
    def restart(minute):
        if minute == 0:
            database.kill()
            for _ in range(3):
                post(sidecar, key)
            wait_until(lambda: "store_unavailable keys" in severities(sidecar))
        elif minute == 0.5:
            database.start()

    with Postgres() as database, app() as application:
        store = toml_table("[store.keys]", {"url": database.url()})
        with Sidecar(keyed_body(application.port, keys, match={"path": "/pay"}) + store) as sidecar:
            check_scrapes(watch([sidecar], 6, restart), fired)
