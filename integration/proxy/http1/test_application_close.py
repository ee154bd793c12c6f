"""A service's `Connection: close` is passed on to client connections that are older than ten seconds, so that
a load balancer can move those clients."""
from harness import clock
from harness.sidecar import Sidecar, ask, cluster, request_bytes, route
from harness.traffic.resilience import endpoints, status
from harness.wire import RawClient


def test_a_connection_closes_after_ten_seconds_and_after_the_requests_that_have_arrived():
    with (endpoints(status(200, fields=[(b"Connection", b"close")])) as (application,),
          Sidecar(route(cluster="app") + cluster("app", application.port)) as sidecar,
          clock.stopped(), RawClient(sidecar.port) as client):
        for seconds in 9, 2:
            assert ask(client).one("connection") is None
            clock.advance(seconds)
        client.send(request_bytes() * 5)
        responses = [client.response() for _ in range(5)]
        assert [one.status for one in responses] == [200] * 5
        assert [one.one("connection") for one in responses] == [None] * 4 + [b"close"]
