"""Gossip members for tests, on loopback or each in a namespace of links.py."""
import contextlib
import json

from harness import free_port, toml_table
from harness.faults import links
from harness.sidecar import Sidecar, cluster, listener, route, run, wait_until

KEY = "a key for tests, with more than 32 characters"


class OnMachine(Sidecar):
    """A sidecar in the namespace of a links.Port, or in the test's own if `machine` is None."""

    def __init__(self, body, machine, **options):
        super().__init__(body, prefix=machine.prefix() if machine else (), **options)
        self.machine = machine

    def admin(self, *arguments, **options):
        if not self.machine:
            return super().admin(*arguments, **options)
        with open("/proc/thread-self/ns/net") as home:
            links.libc_call("setns", self.machine.namespace, links.CLONE_NEWNET)
            try:
                return super().admin(*arguments, **options)
            finally:
                links.libc_call("setns", home.fileno(), links.CLONE_NEWNET)


class Member(OnMachine):
    """A sidecar that takes part in gossip. It forwards requests for the host `call` to the members of the
    service `ledger`, and responds to all other requests with its own name.

    `join` lists the seeds to join, as Member objects or addresses. `more` holds further sections of the
    configuration.
    """

    def __init__(self, name, join=(), service="ledger", keys=(KEY,), machine=None, more="", **options):
        host = links.address(machine.number) if machine else "127.0.0.1"
        super().__init__(route("call", match={"host": "call"}, cluster="ledger", rewrite={"host": "a"})
                         + route(respond={"body": name})
                         + cluster("ledger", discover="gossip:ledger", balance="round-robin") + more,
                         machine, listeners=lambda this: listener(this.port, host=host), **options)
        self.member, self.host, self.gossip_port = name, host, 7946 if machine else free_port()
        self.gossip_at = f"{host}:{self.gossip_port}"
        self.node = {"name": name, "service": service, "address": host}
        self.gossip = {"join": [getattr(other, "gossip_at", other) for other in join], "keys": list(keys),
                       **({} if machine else {"listen": self.gossip_at})}

    @property
    def endpoint(self):
        return f"{self.host}:{self.port}"

    def text(self):
        return toml_table("[node]", self.node) + (toml_table("[gossip]", self.gossip)
                                                  if self.gossip else "") + super().text()

    def members(self, state="alive"):
        return sorted(one["name"] for one in self.json("/members")["members"] if one["state"] == state)

    def marks(self):
        return sorted((mark["endpoint"], mark["mark"]) for mark in self.json("/members")["marks"])

    def endpoints(self, name="ledger"):
        """Maps addresses to states."""
        found, = (one for one in self.json("/clusters")["clusters"] if one["name"] == name)
        return {one["endpoint"]: one.get("state") for one in found["endpoints"]}

    def reached(self):
        responses = [self.get(host="call") for _ in range(8)]
        assert all(response.status == 200 for response in responses), responses
        return sorted({response.body.decode() for response in responses})

    def ctl(self, *words):
        return run("ctl", "gossip", *words, "--admin", f"127.0.0.1:{self.admin_port}")

    def restart(self):
        self.child.terminate()
        assert self.wait() == 0
        self.kill()
        self.start()


@contextlib.contextmanager
def running():
    """Yields a function that starts a sidecar. Each sidecar that was not killed must exit cleanly."""
    with contextlib.ExitStack() as stack:
        def start(sidecar):
            stack.push(lambda *failure: None if sidecar.child.poll() == -9 else sidecar.__exit__(*failure))
            return sidecar.start()
        yield start


def agree(members, timeout=30):
    """Waits until every member sees exactly these members as alive and ready."""
    def view(member):
        return [one for one in member.json("/members")["members"] if one["state"] == "alive"]

    def agreed():
        first = view(members[0])
        return (len(first) == len(members) and all(one["ready"] for one in first)
                and all(view(other) == first for other in members[1:]))
    wait_until(agreed, timeout, f"the agreement of {json.dumps([member.member for member in members])}")


def cut(network, some, others):
    for one in some:
        for other in others:
            network.cut(one.machine.number, other.machine.number)
            network.cut(other.machine.number, one.machine.number)
