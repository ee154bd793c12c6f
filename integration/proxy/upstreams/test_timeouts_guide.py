"""Runs the configuration of docs/timeouts.md, and checks what the guide says the caller sees."""
import contextlib

from harness import clock
from harness.monitoring.exposition import scrape
from harness.guide_text import Section
from harness.sidecar import ConfigText, Sidecar, is_readable, request_bytes, wait_until
from harness.traffic.resilience import Gate, Turns, echo, endpoints, flags_of, status

(CONFIG,) = Section("timeouts", "Configure the outgoing calls").blocks


def replica(script, health=echo):
    """Returns a script that answers health checks with `health`, and all other requests with `script`."""
    return lambda exchange: (health if exchange.request.target == b"/healthz" else script)(exchange)


@contextlib.contextmanager
def calling_sidecar(*scripts, healthy=2):
    """Yields a sidecar with the guide's configuration, in front of two replicas."""
    with endpoints(*scripts) as (first, second):
        text = ConfigText(CONFIG).replace(':3001"', f':{first.port}"').replace(':3002"', f':{second.port}"')
        with Sidecar("", listeners=lambda one: text.replace(':7001"', f':{one.port}"')) as sidecar:
            wait_until(lambda: scrape(sidecar).sum("outrider_endpoint_healthy") == healthy)
            yield sidecar


def test_retries_hide_a_failing_replica_until_it_is_ejected():
    failing = Turns(status(503))
    with calling_sidecar(replica(failing), replica(echo)) as sidecar:
        def ejected_after_a_call():
            assert sidecar.get().status == 200
            return scrape(sidecar).sum("outrider_outlier_ejections_total") == 1

        wait_until(ejected_after_a_call)
        assert [sidecar.get().status for _ in range(20)] == [200] * 20
        assert failing.count() == 5


def test_a_get_has_three_attempts_and_a_post_has_one():
    failing = Turns(status(503))
    with calling_sidecar(replica(failing), replica(failing)) as sidecar:
        assert (sidecar.get("/write", method="POST", body=b"x").status, failing.count()) == (503, 1)
        assert (sidecar.get("/read").status, failing.count()) == (503, 1 + 3)
        assert flags_of(sidecar, "/write") == set()
        assert flags_of(sidecar, "/read") == {"URX"}


def test_the_last_replica_is_not_ejected():
    failing = Turns(status(503))
    with calling_sidecar(replica(failing), replica(failing)) as sidecar:
        for _ in range(20):
            sidecar.get(method="POST", body=b"x")
        assert failing.count() == 20
        wait_until(lambda: scrape(sidecar).sum("outrider_endpoint_healthy") == 1)


def test_a_call_times_out_after_five_seconds():
    deadlines = []

    def hangs(exchange):
        deadlines.append(int(exchange.request.one("outrider-deadline-ms")))
        exchange.connection.wait_closed(clock.DEADLINE)

    with calling_sidecar(replica(hangs), replica(hangs)) as sidecar, sidecar.client() as client:
        with clock.stopped():
            client.send(request_bytes("/slow"))
            wait_until(lambda: deadlines)
            clock.advance(4.9)
            assert not is_readable(client.sock)
            clock.advance(0.2)
            assert client.response().status == 504
        assert len(deadlines) == 1 and 4900 < deadlines[0] <= 5000
        assert flags_of(sidecar, "/slow") == {"UT"}


def test_calls_above_max_requests_fail_immediately():
    gate = Gate()
    with calling_sidecar(replica(gate), replica(gate)) as sidecar, contextlib.ExitStack() as stack:
        with clock.stopped():
            clients = [stack.enter_context(sidecar.client()) for _ in range(100)]
            for client in clients:
                client.send(request_bytes())
            wait_until(lambda: scrape(sidecar).sum("outrider_upstream_in_flight") == 100)
            assert sidecar.get("/one-too-many").status == 503
            gate.open()
            assert [client.response().status for client in clients] == [200] * 100
        assert flags_of(sidecar, "/one-too-many") == {"UO"}


def test_a_call_waits_one_second_when_all_replicas_are_unhealthy():
    unhealthy = replica(echo, health=status(503))
    with calling_sidecar(unhealthy, unhealthy, healthy=0) as sidecar, sidecar.client() as client:
        with clock.stopped():
            client.send(request_bytes("/held"))
            clock.advance(0.9)
            assert not is_readable(client.sock)
            clock.advance(0.2)
            assert client.response().status == 503
        assert flags_of(sidecar, "/held") == {"UH"}
