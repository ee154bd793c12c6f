"""Runs the files and commands of docs/timeouts.md. The caller never retries."""
import concurrent.futures
import contextlib
import shlex
import subprocess
import threading

import pytest

from harness.clock import DEADLINE
from harness.idempotency.keyed import Redis, fresh_key, post, problem_of, store_page
from harness.idempotency.two_services import CALLED, CALLER, Link, called_sidecar, calling_sidecar
from harness.protocols.grpc_peers import GrpcServer, call
from harness.sidecar import PROGRAM, wait_until
from harness.traffic.resilience import resets
from harness.upstream import ScriptedUpstream

pytestmark = pytest.mark.slow

# For this many calls, the retry budget allows only three retries. So all calls succeed only if their first
# resend is exempt from the budget.
CALLS = 8


class Service:
    """Commits each payment at once, and echoes it when `may_respond` is set."""

    def __init__(self):
        self.booked, self.may_respond = [], threading.Event()

    def book(self, body):
        self.booked.append(body)
        assert self.may_respond.wait(DEADLINE)
        return body


class HttpService(Service):
    def application(self):
        return ScriptedUpstream(lambda exchange: exchange.reply(body=self.book(exchange.read_body())))

    def pay(self, sidecar, body):
        return post(sidecar, fresh_key(), body=body).body


class GrpcService(Service):
    def application(self):
        return GrpcServer(lambda requests, _: map(self.book, requests))

    def pay(self, sidecar, body):
        result = call(sidecar, body, timeout=DEADLINE, idempotency_key=fresh_key())
        return result.messages[0] if result.code == 0 else result.details


@contextlib.contextmanager
def deployed(application):
    """Yields the caller's sidecar, the link that leads to each replica, and the replicas' sidecars."""
    with contextlib.ExitStack() as stack:
        enter = stack.enter_context
        redis = enter(Redis())
        replicas = [called_sidecar(enter(application()).port, redis) for _ in range(2)]
        for replica in replicas:
            stack.callback(replica.start().kill)
        links = [enter(Link(replica.port)) for replica in replicas]
        yield enter(calling_sidecar(link.port for link in links)), links, replicas


@pytest.fixture
def pool():
    with concurrent.futures.ThreadPoolExecutor(CALLS) as one:
        yield one


@pytest.mark.parametrize("kind", [HttpService, GrpcService])
def test_payments_survive_a_lost_connection_and_an_absent_replica(kind, pool):
    service = kind()
    bodies = [(b"%d" % number).ljust(100_000 if number % 2 else 10) for number in range(CALLS)]
    with deployed(service.application) as (caller, links, replicas):
        links[1].refuse()
        responses = pool.map(lambda body: service.pay(caller, body), bodies)
        wait_until(lambda: len(service.booked) == CALLS)
        links[1].listen()
        links[0].refuse()
        links[0].cut()
        wait_until(lambda: store_page(replicas[1], "shared")["waiting"] == CALLS, what="the resends")
        service.may_respond.set()
        assert list(responses) == bodies
        assert sorted(service.booked) == bodies


def test_a_payment_without_a_key_is_not_resent(pool):
    service = HttpService()
    with deployed(service.application) as (caller, links, _):
        response = pool.submit(post, caller)
        wait_until(lambda: service.booked)
        for link in links:
            link.cut()
        assert (response.result().status, len(service.booked)) == (502, 1)
        service.may_respond.set()


@pytest.mark.needs("curl")
def test_the_commands_pay_during_a_restart(pool):
    (pause,), (curl,) = CALLED.commands, CALLER.commands
    service = HttpService()
    service.may_respond.set()
    old, other = service.application(), service.application()
    with deployed([other, old].pop) as (caller, links, (replica, _)):
        links[1].refuse()
        # Substitute a command that runs until its input is closed.
        pause = pause.replace("-- systemctl restart payments",
                              f"--admin 127.0.0.1:{replica.admin_port} -- sh -c 'echo running; cat'")
        curl = shlex.split(curl.replace(":7001", f":{caller.port}"))
        with subprocess.Popen([PROGRAM, *shlex.split(pause)[1:]], stdin=subprocess.PIPE,
                              stdout=subprocess.PIPE) as pausing:
            assert b"running\n" in pausing.stdout
            old.stop()
            response = pool.submit(subprocess.check_output, curl)
            wait_until(lambda: replica.json("/clusters")["clusters"][0]["pending"] == 1)
            with ScriptedUpstream(old.script, port=old.port):
                pausing.communicate()
                assert (pausing.returncode, response.result()) == (0, b"amount=5")
    assert service.booked == [b"amount=5"]


def test_a_payment_whose_service_dies_is_unknown():
    with deployed(lambda: ScriptedUpstream(resets)) as (caller, _, _):
        problem_of(post(caller, fresh_key()), 409, "unknown")


def test_a_payment_whose_sidecar_is_killed_is_not_executed_again(pool):
    service = HttpService()
    with deployed(service.application) as (caller, links, replicas):
        links[1].refuse()
        response = pool.submit(post, caller, fresh_key())
        wait_until(lambda: service.booked)
        links[1].listen()
        links[0].refuse()
        replicas[0].kill()
        problem_of(response.result(), 409, "in-flight")
        service.may_respond.set()
        assert len(service.booked) == 1
