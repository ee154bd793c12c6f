"""Measures the write outage after kill -9 of the leader, at each of the two surviving nodes.

The time runs from the kill to the first acknowledgement of a write that began after the kill.

  python3 -m soak.leader_kills [--kills N] [--heartbeat 50ms --election-timeout 300ms] [--limit SECONDS]

Prints the median and maximum. OUTRIDER_BIN names the program.
Exit code: 0 success, 1 an outage exceeded the limit, 2 usage.
"""
import argparse
import statistics
import sys
import threading

from harness import clock
from harness.clock import DEADLINE
from harness.control.control_plane import ControlPlane, Refused
from harness.sidecar import wait_until


def first_write(node, begun, durations):
    """Retries a write at this node until it is acknowledged, and records the time taken."""
    while clock.now() - begun < DEADLINE:
        try:
            node.call("/kv/put", {"key": "bGVhZGVy", "value": "eA=="}, timeout=DEADLINE)
        except (OSError, Refused):
            continue
        durations.append(clock.now() - begun)
        return


def kill_once(control_plane):
    """Returns the seconds until the first and the second survivor acknowledged a write."""
    leader = control_plane.leader()
    others = control_plane.followers()
    wait_until(lambda: all(node.metric("outrider_control_peers_connected") == 2
                           for node in control_plane.nodes), 30,
               "all to be connected")
    durations = []
    leader.child.kill()
    begun = clock.now()
    threads = [threading.Thread(target=first_write, args=(node, begun, durations)) for node in others]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    leader.kill()  # waits for its exit, and stops tracking it
    assert len(durations) == len(others), "no write was acknowledged"
    leader.start()
    return min(durations), max(durations)


def measure(kills, **settings):
    control_plane = ControlPlane(**settings).start()
    try:
        return [kill_once(control_plane) for _ in range(kills)]
    finally:
        control_plane.stop(check=False)


def main(arguments):
    parser = argparse.ArgumentParser(
        description="Measures how long a control plane accepts no writes after kill -9 of its leader.")
    parser.add_argument("--kills", type=int, default=40)
    parser.add_argument("--heartbeat", default="100ms", help="default: 100ms, outrider's own")
    parser.add_argument("--election-timeout", default="500ms", help="default: 500ms, outrider's own")
    parser.add_argument("--limit", type=float, default=None, help="the longest acceptable outage, in seconds")
    options = parser.parse_args(arguments)
    took = measure(options.kills, heartbeat=options.heartbeat, election_timeout=options.election_timeout)
    for name, values in (("first node", [pair[0] for pair in took]),
                         ("both nodes", [pair[1] for pair in took])):
        print(f"heartbeat {options.heartbeat}, election {options.election_timeout}, {options.kills} kills, "
              f"{name}: median {statistics.median(values):.3f} s, max {max(values):.3f} s")
    return 1 if options.limit and max(pair[1] for pair in took) > options.limit else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
