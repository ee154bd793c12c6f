"""The proxy that the protocol tests run against, together with its scripted upstream."""
import random

from harness.sidecar import Sidecar, cluster, route
from harness.upstream import ScriptedUpstream


def plain_sidecar(upstream_port, **tables):
    """Returns a sidecar with one route to the upstream. The tables `listener` and `cluster` add settings."""
    assert tables.keys() <= {"listener", "cluster"}, tables
    body = route(cluster="app") + cluster("app", upstream_port, **tables.get("cluster", {}))
    return Sidecar(body, inbound=tables.get("listener"), log={"level": "debug"}, drain={"timeout": "2s"})


class Bench:
    """The proxy under test and its upstream. A module's tests share both, and a dead proxy is restarted."""

    def __init__(self, **options):
        self.options = options
        self.upstream = ScriptedUpstream()
        self.proxy = plain_sidecar(self.upstream.port, **options)
        try:
            self.proxy.start()
        except BaseException:
            self.upstream.stop()
            raise

    def fresh(self):
        """Prepares the next test."""
        self.upstream.clear()
        if not self.proxy.alive():
            self.proxy._forget()
            self.proxy = plain_sidecar(self.upstream.port, **self.options).start()
        return self

    def assert_proxy_survived(self):
        assert self.proxy.alive(), \
               f"{self.proxy.name} ended with {self.proxy.child.returncode}:\n{self.proxy.log()}"

    def barrier(self):
        """Sends a barrier request on a new connection, waits for it at the upstream, and returns its target.

        The proxy has one worker, so every request that it forwarded earlier reaches the upstream before the
        barrier does.
        """
        target = b"/barrier-%d" % random.SystemRandom().randrange(1 << 40)
        with self.proxy.client() as client:
            response = client.request(b"GET %s HTTP/1.1\r\nHost: barrier.example\r\nConnection: close\r\n\r\n"
                                      % target)
        assert response.status == 200, f"the barrier request got {response.status}: {response.body!r}"
        assert response.body == target, f"the barrier got another response: {response.body[:200]!r}"
        assert self.upstream.wait_for(self.upstream.settled, 5), "the scripted upstream is behind"
        return target

    def reached(self, barrier):
        """Returns the complete requests at the upstream, except for the barrier request from barrier()."""
        return [request for request in self.upstream.requests if request.target != barrier]

    def stop(self):
        try:
            self.proxy.stop()
        finally:
            self.upstream.stop()
