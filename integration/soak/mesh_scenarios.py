"""The scenarios of test_gossip.py that need a network namespace for each sidecar.

  python3 -m soak.mesh_scenarios SCENARIO

Exit code 3 means that network namespaces are unavailable.
"""
import socketserver
import subprocess
import sys
import threading

from harness import RUNNING, clock, toml_table
from harness.control.gossip_group import KEY, Member, OnMachine, agree, cut, running
from harness.faults import links
from harness.sidecar import cluster, listener, route, wait_until


def a_cut_network_heals(network, start):
    a, b, c, d, e = members = [start(Member(name, [f"{links.address(1)}:7946"], machine=machine))
                               for name, machine in zip("abcde", network.ports[1:])]
    agree(members)
    cut(network, [a], [b])
    wait_until(lambda: f"a at {a.gossip_at} cannot reach b at {b.gossip_at}" in a.log(), 60,
               "the pair in the log")
    assert not any(": dead" in member.log() for member in members)

    network.heal()
    cut(network, [a, b, c], [d, e])
    wait_until(lambda: all(one.members("dead") == ["d", "e"] for one in (a, b, c))
               and all(one.members("dead") == ["a", "b", "c"] for one in (d, e)), 40, "the deaths")
    wait_until(lambda: set(b.endpoints()) == {a.endpoint, b.endpoint, c.endpoint})
    wait_until(lambda: "lost more than half" in d.log())
    assert len(d.endpoints()) == 3
    assert b.admin(f"/members/avoid?endpoint={c.endpoint}", "POST").status == 200
    assert d.admin(f"/members/allow?endpoint={c.endpoint}", "POST").status == 200
    a.kill()  # `a` is the only seed

    network.heal()
    agree(members[1:], 60)
    for member in members[1:]:
        wait_until(lambda: member.marks() == [(c.endpoint, "allow"), (c.endpoint, "avoid")], 30, "both marks")
        wait_until(lambda: member.endpoints().get(c.endpoint) == "avoided")
    e.admin(f"/members/allow?endpoint={c.endpoint}", "POST")
    wait_until(lambda: all(member.endpoints()[c.endpoint] == "healthy" for member in members[1:]), 30)


def one_prober_checks_for_all_and_a_bad_one_does_no_harm(network, start):
    asked, failing = [], set()
    names = {links.address(number): name for number, name in enumerate("zab", 1)}

    class Application(socketserver.BaseRequestHandler):
        def handle(self):
            self.request.recv(4096)
            asked.append(names[self.client_address[0]])
            self.request.sendall(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n"
                                 % (503 if asked[-1] in failing else 200))

    def only(name):
        asked.clear()
        wait_until(lambda: asked[-4:] == [name] * 4, 30, f"checks by {name} alone")

    def states(*wanted):
        wait_until(lambda: tuple(state for one in members for state in one.endpoints("app").values())
                   == wanted, 30, wanted)

    threading.Thread(target=socketserver.TCPServer(("", 3000), Application).serve_forever,
                     daemon=True).start()
    checked = cluster("app", f"{links.address(0)}:3000",
                      health={"interval": "200ms", "timeout": "200ms", "prober": "shared"})
    members = []
    for name, machine in zip("zab", network.ports[1:]):
        members.append(start(Member(name, members[:1], machine=machine, more=checked)))
        agree(members)
    assert {one.json("/members")["prober"] for one in members} == {"z"}
    only("z")
    failing.update("zab")
    states("unhealthy", "unhealthy", "unhealthy")
    only("z")
    failing.difference_update("ab")
    states("unhealthy", "healthy", "healthy")
    failing.clear()
    only("z")
    cut(network, members[:1], members[1:])
    wait_until(lambda: {"a", "b"} <= set(asked[-4:]), what="checks by all")
    members[0].kill()
    only("a")


def blocked_udp_is_reported_and_news_still_comes(network, start):
    a, b, c = members = [start(Member(name, [f"{links.address(1)}:7946"], machine=machine))
                         for name, machine in zip("abc", network.ports[1:])]
    agree(members)

    def firewall(verb):
        for one in members:
            subprocess.run([*one.machine.prefix(), "ip", "rule", verb, "ipproto", "udp", "blackhole"],
                           check=True)

    def alerts():
        return [alert["what"] for one in members for alert in one.json("/overview")["alerts"]
                if "UDP is blocked" in alert["what"]]

    firewall("add")
    c.admin("/health/fail", "POST")
    wait_until(lambda: set(a.endpoints()) == {a.endpoint, b.endpoint}, 60, "the news by TCP", 0.2)
    wait_until(lambda: len(alerts()) == 3 and "respond only over TCP" in a.log(), 60, "the alerts", 0.2)
    assert not any(": dead" in one.log() for one in members)
    firewall("del")
    wait_until(lambda: not alerts(), 60, "the end of the alerts", 0.2)


class Voter(OnMachine):
    def __init__(self, name, machine):
        super().__init__("", machine, listeners=lambda sidecar: listener(sidecar.port, host="0.0.0.0"))
        self.member = name
        members = {other: f"{links.address(number)}:7000" for number, other in enumerate("abc", 1)}
        self.body = (toml_table("[node]", {"name": name, "state": str(self.directory / "state")})
                     + toml_table("[leadership.g]", {"secret": KEY, "lease": "2s", "members": members})
                     + route(cluster="app", leader_guard="g")
                     + cluster("app", self.admin_port, health={"path": "/live"}))

    def ready(self):
        return "admin on" in self.log()

    def token(self):
        view = self.json("/leader/g")
        return view["token"] if view["leads"] else None


def two_processes_of_one_name_never_both_lead(network, start):
    voters = [start(Voter(name, machine)) for name, machine in zip("abc", network.ports[1:])]
    first, = wait_until(lambda: [one for one in voters if one.token()], 30, "a leader")
    others = [one for one in voters if one is not first]
    duplicate = start(Voter(first.member, network.ports[4]))

    def leader():
        # Poll all processes twice. A process that reports the same fencing token both times was the leader
        # for the whole time in between.
        rounds = [{(one, token) for one in (*voters, duplicate) if (token := one.token())} for _ in range(2)]
        steady = rounds[0] & rounds[1]
        assert len(steady) <= 1, "two processes lead"
        clock.sleep(0.05)
        return steady.pop()[0] if steady else None

    end = clock.now() + 7
    wait_until(lambda: leader() in others and clock.now() > end, 40, "the lead of another member")
    for one in others:
        one.wait_for_log(f"two processes are running as member {first.member}")
        line, = (line for line in one.log().splitlines()
                 if f"two processes are running as member {first.member}" in line)
        assert f"{links.address(first.machine.number)}:7000" in line and f"{links.address(4)}:7000" in line
    # After the duplicate is killed, only one process has the member's name, so that member's vote counts
    # again. The leader is killed next, and the election of a new leader needs that vote for a majority.
    duplicate.kill()
    wait_until(lambda: [one for one in others if one.token()])[0].kill()
    wait_until(lambda: any(one.alive() and one.token() for one in voters), 60,
               "a leader with the vote of that name")


SCENARIOS = {scenario.__name__: scenario
             for scenario in (a_cut_network_heals, one_prober_checks_for_all_and_a_bad_one_does_no_harm,
                              blocked_udp_is_reported_and_news_still_comes,
                              two_processes_of_one_name_never_both_lead)}


def main():
    try:
        links.enter()
    except links.Unavailable as why:
        print(why)
        sys.exit(3)
    network = links.Network(5)
    with running() as start:
        try:
            SCENARIOS[sys.argv[1]](network, start)
        except AssertionError:
            print(*(process.log(2500) for process in RUNNING), sep="\n")
            raise
    network.close()


if __name__ == "__main__":
    main()
