"""Checks from the clients' side that a control plane of three real nodes stays linearizable under faults.

Clients put, delete, compare and swap, write several keys at once and read through any node, some with very
short timeouts. Half of the writes are retried in a session until their outcome is known. A watch at each node
follows all changes, some clients hold leases, and old revisions are compacted.
These faults run one at a time:

  kill       kill -9 and restart of one node, a majority, or all
  pause      SIGSTOP, and later SIGCONT
  partition  nodes cannot reach each other, also in one direction only (peer_relay.py)
  power      kill -9 of one or all nodes, which lose some or all unsynced data (faulty_disk.py)
  disk       fdatasync fails or the disk is full: the node must log the error, exit, and recover later
  slow       syncs take up to 2 s at one node, or longer than an election timeout at all nodes
  clock      wall clocks jump by up to days; monotonic clocks run 5 % fast or slow (faulty_clock.py)
  link       packets are dropped or delayed, or an interface goes down (links.py); excludes partition

--faults also accepts the steps of a simulated operator: backup, restore, rescue, move and replace. If any of
them is selected, control_operator.py checks the run. Otherwise, these conditions must hold after the last
fault:

  * One order of all writes explains every response (see control_history.py).
  * Every acknowledged write is in that order at its revision. All nodes have the same order and hash.
  * The watches delivered each revision once, in order.
  * No lease expired early (control_leases.py), and all leases have expired.
  * No node exited unexpectedly, and no response had an unexpected error.
  * Writes resumed after each fault, within a generous timeout.

  python3 -m soak.control_view [--seed N] [--seconds S] [--strikes N] [--clients N] [--faults kill,pause,…]
                              [--break …]

`--break` tests the checker, which must report violations:

  lost       removes one acknowledged write from the order
  twice      repeats one change in a watch
  stale      uses serializable reads in place of linearizable ones, or --stale for backups
  careless   retries writes without their session
  lying      makes disks ignore syncs before a power loss

The seed reproduces the choices of the clients and of the fault injector, but not their interleaving.

OUTRIDER_BIN names the program.
Exit code: 0 no violation, 1 violations, 2 usage, 3 network namespaces are unavailable.
"""
import argparse
import itertools
import random
import sys
import threading

from harness import clock
from harness.clock import DEADLINE
from harness.control.control_plane import Refused
from harness.control.control_clients import (CALM, RANGE, Client, Compactor, History, Watcher, history_of,
                                             order_of)
from harness.control.control_history import FIRST_REVISION, Call, violations
from harness.control.control_leases import PREFIX, Holder, check_leases
from harness.control.control_torture import FAULTS, RATE_ERROR, Killer, World
from harness.faults import links
from harness.sidecar import wait_until
from soak import control_operator

ALL_FAULTS = FAULTS + control_operator.STEPS


def settle(world, history):
    """Waits until all nodes are up and agree, and returns the revision of that agreement."""
    numbers = itertools.count()
    seen = {}  # for the failure message

    def same():
        world.check_alive()
        call = Call(-1, world.nodes[0].node_name, "write", clock.now(), {CALM: f"calm.{next(numbers)}"})
        try:
            call.revision = int(world.nodes[0].put(CALM, call.changes[CALM])["header"]["revision"])
            call.outcome, call.ended = "ok", clock.now()
            hashes = [node.call("/maintenance/hash") for node in world.nodes if node.range(CALM)]
            seen["hashes"] = [(one["header"]["revision"], one["hash"]) for one in hashes]
        except (OSError, Refused) as error:
            seen["error"] = repr(error)
            return None
        finally:
            history.add(call)
        return (call.revision if len({(one["header"]["revision"], one["hash"]) for one in hashes}) == 1
                else None)

    try:
        return wait_until(same, DEADLINE, "three nodes of the same revision and hash")
    except AssertionError as failure:
        logs = "\n".join(f"{node.node_name}: {node.log(None)[-2000:]}" for node in world.nodes)
        raise AssertionError(f"{failure}; last seen {seen}\n{logs}") from None


def evaluate(world, history, watchers, holders, compacted, options):
    """Returns the violations."""
    def left():
        try:
            return world.nodes[1].range(PREFIX, range_end=RANGE["range_end"], limit="1")
        except (OSError, Refused):
            return True
    wait_until(lambda: not left(), DEADLINE, "the expiry of abandoned leases")
    last = settle(world, history)
    for watcher in watchers:
        wait_until(lambda w=watcher: w.error or w.reached(last), DEADLINE,
                   f"the watch at {watcher.node.node_name} to catch up")
        if watcher.error:
            raise watcher.error
    observed = {watcher.node.node_name: list(watcher.observed) for watcher in watchers}
    order = order_of(observed[world.nodes[0].node_name])
    out = (world.ended + history.unexpected
           + list(check_leases([lease for holder in holders for lease in holder.leases], observed,
                               RATE_ERROR if "clock" in options.faults else 0.0)))
    begin = max(FIRST_REVISION, compacted + 1)
    for node in world.nodes:
        # A delayed write may take effect after revision `last`. No watch has delivered that write, so ignore
        # it.
        kept = {revision: changes
                for revision, changes in history_of(node, begin, last).items() if revision <= last}
        if kept != {revision: order.get(revision) for revision in range(begin, last + 1)}:
            out.append(f"the history of {node.node_name} differs from what the watch at "
                       f"{world.nodes[0].node_name} delivered")
    if options.broken == "lost":
        order = without_one(history, order)
    if options.broken == "twice":
        events = observed[world.nodes[0].node_name]
        events.insert(len(events) // 2, events[len(events) // 2])
    return out + violations(history.calls, order, observed, others=[PREFIX])


def without_one(history, order):
    """Returns the order without one acknowledged write, with the later revisions renumbered to close the
    gap."""
    lost = next(call.revision
                for call in history.calls[len(history.calls) // 2:] if call.outcome == "ok" and call.changes)
    return {revision - (revision > lost): changes for revision, changes in order.items() if revision != lost}


def torture(world, history, killer, options):
    """Injects the faults, and returns the errors that occurred meanwhile."""
    try:
        killer.progress()
        if options.broken == "lying":
            for node in world.nodes:
                node.disk.lie()
            killer.progress()
        killer.run(clock.now() + options.seconds, options.strikes)
        killer.progress()
    except (AssertionError, RuntimeError) as error:
        logs = "\n".join(f"--- {node.node_name}\n{node.log(2000)}" for node in world.nodes)
        return [f"{error}\nafter {killer.done[-3:]}\n{logs}"]
    return []


def check(options):
    """Runs the test. Returns a summary, and the violations as sentences."""
    if set(options.faults) & set(control_operator.STEPS):
        return control_operator.check(options, torture)
    with World(options.faults, options.seed) as world:
        began = clock.now()
        stop, over = threading.Event(), threading.Event()
        history = History()
        broken = {how: options.broken == how for how in ("stale", "careless")}
        clients = [Client(history, world.nodes, number, options.seed, stop, **broken)
                   for number in range(options.clients)]
        watchers = [Watcher(node, over) for node in world.nodes]
        holders = [Holder(world.nodes, number, options.seed, stop) for number in range(options.holders)]
        compactor = Compactor(world.nodes, watchers, options.seed, stop)
        for one in clients + watchers + holders + [compactor]:
            one.thread.start()
        killer = Killer(world, history, options)
        found = torture(world, history, killer, options)
        longest, during = history.longest, killer.during(history)  # read these while the clients still write
        stop.set()
        compactor.thread.join(DEADLINE)
        for client in clients + holders:
            client.thread.join(DEADLINE)
            if client.error:
                raise client.error
        found = found or evaluate(world, history, watchers, holders, compactor.asked, options)
        over.set()
        return {
            "seed": options.seed,
            "seconds": round(clock.now() - began, 1), **killer.strikes, "nodes killed": killer.kills,
            "disks cut off": killer.losses, "calls": len(history.calls), "acknowledged": history.acknowledged,
            "unknown": sum(call.outcome == "unknown" for call in history.calls), "repeats": history.repeats,
            "leases": sum(len(holder.leases) for holder in holders), "compactions": compactor.count,
            "longest without a write": round(longest, 2), "in": during,
            "streams": sum(watcher.streams for watcher in watchers), "violations": len(found)}, found


def parse(arguments):
    parser = argparse.ArgumentParser(
        description="Checks that clients see a linearizable control plane while its nodes are killed.")
    parser.add_argument("--seed", type=int, default=None, help="default: a random one, which is printed")
    parser.add_argument("--seconds", type=float, default=None,
                        help="no new failures after this time (default 10, without a bound with --strikes)")
    parser.add_argument("--strikes", type=int, default=None, help="no new failures after so many")
    parser.add_argument("--clients", type=int, default=6)
    parser.add_argument("--holders", type=int, default=2, help="of leases")
    parser.add_argument("--faults", default="kill,pause",
                        help=f"of {','.join(ALL_FAULTS)} (default: kill,pause)")
    parser.add_argument("--break", dest="broken", choices=["lost", "twice", "stale", "careless", "lying"],
                        default=None, help="this must be found out")
    options = parser.parse_args(arguments)
    options.faults = options.faults.split(",") if options.broken != "lying" else ["power"]
    if not set(options.faults) <= set(ALL_FAULTS):
        parser.error(f"--faults takes {','.join(ALL_FAULTS)}")
    if "link" in options.faults and {"partition", *control_operator.STEPS} & set(options.faults):
        parser.error("--faults: link excludes partition and the operator's steps")
    if options.seed is None:
        options.seed = random.SystemRandom().randrange(1 << 32)
    if options.seconds is None:
        options.seconds = 10.0 if options.strikes is None else 1e9
    if options.strikes is None:
        options.strikes = 1 << 40
    return options


def main(arguments):
    options = parse(arguments)
    if "link" in options.faults:
        try:
            links.enter()
        except links.Unavailable as error:
            print(error, file=sys.stderr)
            return 3
    print(f"seed {options.seed}", flush=True)
    summary, found = check(options)
    print("\n".join(f"{name:>24} {value}" for name, value in summary.items()))
    for violation in found[:5]:
        print(violation)
    if len(found) > 5:
        print(f"… and {len(found) - 5} more")
    if found:
        print(f"VIOLATED; again with --seed {options.seed}")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
