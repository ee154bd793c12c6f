"""Runs control_view.py for hours, in rounds that each have a new cluster and a new seed.

  python3 -m soak.control_plane_soak --faults kill --cycles 1000 [--round 25] [--seed N]

A cycle is one fault and its recovery. The run stops at the first violation and prints how to repeat that
round. The environment variables are those of control_view.py.
"""
import argparse
import collections
import random
import sys

from harness import clock
from harness.faults import links
from soak import control_view

TOTALS = ("nodes killed", "disks cut off", "calls", "acknowledged", "unknown", "streams")


def main(arguments):
    parser = argparse.ArgumentParser(
        description="Injects rounds of failures into a control plane, and checks each with control_view.py.")
    parser.add_argument("--faults", default="kill")
    parser.add_argument("--cycles", type=int, default=50)
    parser.add_argument("--round", type=int, default=25, help="failures of one cluster before it is judged")
    parser.add_argument("--seed", type=int, default=None, help="of the first round")
    parser.add_argument("--clients", type=int, default=6)
    options = parser.parse_args(arguments)
    if "link" in options.faults.split(","):
        try:
            links.enter()
        except links.Unavailable as error:
            parser.error(str(error))
    seed = random.SystemRandom().randrange(1 << 31) if options.seed is None else options.seed
    totals, done, began = collections.Counter(), 0, clock.now()
    longest = (0.0, "calm")
    while done < options.cycles:
        strikes = min(options.round, options.cycles - done)
        again = ["--seed", str(seed), "--strikes", str(strikes), "--faults", options.faults, "--clients",
                 str(options.clients)]
        summary, found = control_view.check(control_view.parse(again))
        if found:
            print("\n".join(found[:5]), f"VIOLATED; repeat: python3 -m soak.control_view {' '.join(again)}",
                  sep="\n")
            return 1
        done += strikes
        seed += 1
        totals.update({name: summary[name] for name in TOTALS if name in summary})
        longest = max(longest, (summary["longest without a write"], summary["in"]))
        print(f"{done:6} cycles of {options.faults}: "
              + ", ".join(f"{name} {count}" for name, count in totals.items())
              + f", longest without a write {longest[0]} s ({longest[1]}), {clock.now() - began:.0f} s",
              flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
