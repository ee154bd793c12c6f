"""The last table of bench/compare: outrider's ratios to the best other proxy, and to the floor (a program
that only copies bytes)."""

from harness.report import median, middle_half, ratios, table, unique

REFERENCE, FLOOR = "haproxy-features", "copier"
# All of these run with a sidecar's usual features.
OURS = {"pooled": "outrider-features", "pipelined": "outrider-pipelined-features"}
HAPROXIES = ("haproxy-default", "haproxy-features")
PEERS = (*HAPROXIES, "nginx-default", "nginx-features")
# This maps each part to the titles of its figures, and to their paths in a record.
FIGURES = {
    "load": {"CPU": ("cpu_us",)},
    "rate": {"CPU": ("cpu_us",), "p50": ("latency_us", "p50"), "p99": ("latency_us", "p99")},
    "instructions": {"instructions": ("instructions",)},
}


def comparison(records, ours, path):
    """Returns the cells for one figure of one workload, or None if there is nothing to compare."""
    def runs(peer):
        return [record for record in records if record["peer"] == peer]

    def best(peers):
        measured = [peer for peer in peers if median(runs(peer), *path)]
        return min(measured, key=lambda peer: median(runs(peer), *path), default="-")

    found = [ratios(runs(ours), runs(peer), *path) for peer in (best(PEERS), best(HAPROXIES), FLOOR)]
    return [best(PEERS), *map(middle_half, found)] if any(found) else None


def print_ratios(records):
    rows = []
    for part, workload in unique((record["part"], record["workload"]) for record in records):
        chosen = [record for record in records if (record["part"], record["workload"]) == (part, workload)]
        for title, path in FIGURES.get(part, {}).items():
            for mode, ours in OURS.items():
                cells = comparison(chosen, ours, path)
                if cells:
                    rows.append([f"{workload}, {mode}: {title}", *cells])
    if rows:
        table("Summary: outrider's ratios, round by round (median and quartiles; below 1 is better)",
              ["", "best peer", "to the best peer", "to haproxy's best", f"to the floor ({FLOOR})"], rows)
