"""outrider's performance goals relative to haproxy's best settings, with a sidecar's usual features."""

import statistics

from harness.report import median, middle_half, number, print_goals, ratios, table, unique

REFERENCE, FLOOR = "haproxy-features", "copier"
POOLED, PIPELINED = "outrider-features", "outrider-pipelined-features"

# Each row holds peer, part, workload, figure, and the maximum ratio to the reference.
RATIOS = (
    (POOLED, "load", "1KiB/c64", ("cpu_us",), 0.65),
    (POOLED, "load", "1KiB/c512", ("cpu_us",), 0.60),
    (PIPELINED, "load", "1KiB/c64", ("cpu_us",), 0.55),
    (PIPELINED, "load", "1KiB/c512", ("cpu_us",), 0.40),
    (POOLED, "rate", "half", ("latency_us", "p50"), 1.0),
    (POOLED, "rate", "half", ("latency_us", "p99"), 1.0),
    (PIPELINED, "rate", "half", ("latency_us", "p50"), 1.0),
    (PIPELINED, "rate", "half", ("latency_us", "p99"), 1.0),
    (PIPELINED, "rate", "slow-mix", ("latency_us", "p50"), 1.0),
)
# peer, part, workload, figure, at most
LIMITS = (
    (PIPELINED, "rate", "slow-mix", ("latency_us", "p99"), 2000),
    (POOLED, "instructions", "1KiB/c64", ("instructions",), 14000),
    (PIPELINED, "instructions", "1KiB/c64", ("instructions",), 10000),
)
NAMES = {"cpu_us": "CPU per request", "p50": "p50", "p99": "p99 us",
         "instructions": "user instructions per request"}


def print_checks(records):
    def rows_of(part, workload, peer):
        return [row
                for row in records if (row["part"], row["workload"], row["peer"]) == (part, workload, peer)]

    def best(program, part, workload, *figure):
        variants = [rows_of(part, workload, f"{program}-{variant}") for variant in ("default", "features")]
        return min(filter(None, variants), key=lambda rows: median(rows, *figure), default=[])

    costs = []
    for part, workload in unique((row["part"], row["workload"]) for row in records if "cpu_us" in row):
        for program in ("haproxy", "nginx"):
            rival = best(program, part, workload, "cpu_us")
            if found := ratios(rows_of(part, workload, POOLED), rival, "cpu_us"):
                costs.append([workload, rival[0]["peer"], middle_half(found)])
    if costs:
        table(f"CPU a request of {POOLED}, of each peer's best", ["", "the best", "ratio"], costs)
    checks = []
    for peer, part, workload, figure, most in RATIOS:
        rival = best("haproxy", part, workload, *figure)
        found = ratios(rows_of(part, workload, peer), rival, *figure)
        floor = ratios(rows_of(part, workload, FLOOR), rival, *figure)
        beside = f" ({FLOOR}: {statistics.median(floor):.2f})" if floor and figure == ("cpu_us",) else ""
        if found:
            checks.append((f"{workload}: {peer}: {NAMES[figure[-1]].split(' us')[0]}, of haproxy's best",
                           f"at most {most:.2f}{beside if peer == POOLED else ''}", middle_half(found),
                           statistics.median(found) <= most))
    for peer, part, workload, figure, most in LIMITS:
        found = []
        for row in rows_of(part, workload, peer):
            for key in figure:
                row = row.get(key) if row else None
            if row is not None:
                found.append(row)
        if found:
            checks.append((f"{workload}: {peer}: {NAMES[figure[-1]]}", f"at most {most:,}",
                           number(statistics.median(found)), statistics.median(found) <= most))
    print_goals(checks)
