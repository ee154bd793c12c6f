"""Prints the records of bench/control-plane, and a summary with the ratios to the best etcd variant."""

import statistics

from harness.report import described, median, number, print_summary, ratios, spread, table, unique

OURS, THEIRS = "outrider", "etcd"

# Each row holds part, workload, figure and title.
RATIOS = (
    ("load", "put/64", ("cpu_us",), "CPU per put, 64 clients"),
    ("load", "put/64", ("rps",), "puts per second, 64 clients"),
    ("load", "put/64", ("latency_us", "p99"), "p99 of a put, 64 clients"),
    ("load", "put/1", ("latency_us", "p50"), "p50 of a put, 1 client"),
    ("load", "read/64", ("cpu_us",), "CPU per linearizable read, 64 clients"),
    ("load", "read/64", ("rps",), "linearizable reads per second, 64 clients"),
    ("load", "read/64", ("latency_us", "p99"), "p99 of a linearizable read, 64 clients"),
    ("watch", "1000", ("cpu_us",), "CPU per event, 1,000 watchers"),
    ("memory", "memory", ("after", "rss"), "memory after the load"),
)
FOREIGN_MAX = 0.06


def print_all(records):
    for workload in workloads(records, "load"):
        print_load(workload, rows_of(records, "load", workload))
    for workload in workloads(records, "watch"):
        print_watch(workload, rows_of(records, "watch", workload))
    for workload in workloads(records, "kill"):
        print_kills(workload, rows_of(records, "kill", workload))
    if workloads(records, "memory"):
        print_memory(rows_of(records, "memory", "memory"))
    probes = [record["p50"] for record in records if record["part"] == "disk"]
    if probes:
        print(f"\nThe disk, between the rounds: fdatasync of 512 bytes takes {statistics.median(probes):.0f} "
              f"us (p50; {min(probes):.0f}–{max(probes):.0f})")
    busy = [record["foreign"] for record in records if "foreign" in record]
    if busy and statistics.median(busy) > FOREIGN_MAX:
        print("Warning: other processes used these cores, so rates and latencies are unreliable, and CPU "
              "times are somewhat too high. The ratios are computed per round, and are less affected.")
    print_summary(summary(records))


def workloads(records, part):
    return unique(record["workload"] for record in records if record["part"] == part)


def rows_of(records, part, workload):
    rows = {}
    for record in records:
        if (record["part"], record["workload"]) == (part, workload):
            rows.setdefault(record["peer"], []).append(record)
    return rows


def best_etcd(rows, *figure):
    """Returns the runs of the variant of etcd that does best in this figure."""
    pick = max if figure == ("rps",) else min
    return pick((runs for peer, runs in rows.items() if peer != OURS),
                key=lambda runs: median(runs, *figure), default=[])


def against(rows, peer, *figure):
    """Returns the ratio to the best etcd variant, computed round by round."""
    return described(ratios(rows[peer], best_etcd(rows, *figure), *figure)) if peer == OURS else "-"


def print_load(workload, rows):
    kind, clients, *shared = workload.split("/")
    names = {"put": "puts", "read": "linearizable reads", "serializable": "serializable reads"}
    who = "1 client" if clients == "1" else f"{clients} clients" + (" on one connection" if shared else "")
    table(f"{names[kind]}, {who} (ratios to {THEIRS}'s best: "
          "median of the rounds, min–max)", ["", "n", "CPU us/op", "min–max", "ratio", "op/s", "ratio",
                                             "p50 us", "ratio", "p99 us", "ratio", "other CPU", "failed"],
          [[peer, str(len(runs)), number(median(runs, "cpu_us"), 1), spread(runs, "cpu_us"),
            against(rows, peer, "cpu_us"), number(median(runs, "rps")), against(rows, peer, "rps"),
            number(median(runs, "latency_us", "p50")), against(rows, peer, "latency_us", "p50"),
            number(median(runs, "latency_us", "p99")), against(rows, peer, "latency_us", "p99"),
            number(median(runs, "foreign"), 2), number(sum(run["errors"] for run in runs))]
           for peer, runs in rows.items()])


def print_watch(workload, rows):
    table(f"{int(workload):,} watchers of one key; each put waits until all have seen the previous one",
          ["", "n", "CPU us/event", "min–max", "ratio",
           "events/s", "ratio", "delay p50 us", "ratio", "p99 us", "ratio", "other CPU", "bad events"],
          [[peer, str(len(runs)), number(median(runs, "cpu_us"), 2), spread(runs, "cpu_us", digits=2),
            against(rows, peer, "cpu_us"), number(median(runs, "rps")),
            against(rows, peer, "rps"),
            number(median(runs, "latency_us", "p50")), against(rows, peer, "latency_us", "p50"),
            number(median(runs, "latency_us", "p99")), against(rows, peer, "latency_us", "p99"),
            number(median(runs, "foreign"), 2), number(sum(run["errors"] for run in runs))]
           for peer, runs in rows.items()])


def print_kills(workload, rows):
    lines = []
    for peer, runs in rows.items():
        seconds = [run["seconds"] for run in runs]
        lines.append([peer, str(len(seconds)), number(statistics.median(seconds), 3), number(min(seconds), 3),
                      number(max(seconds), 3)])
    table(f"write outage in seconds after kill -9 of the leader, heartbeat and election timeout: {workload}",
          ["", "kills", "median", "min", "max"], lines)


def print_memory(rows):
    mib = 1 / 1024
    table("memory of a node (MiB, the largest of three), and bytes that a put leaves on a node's disk",
          ["", "n", "RSS at start",
           "RSS after", "ratio", "anonymous RSS", "ratio", "peak RSS", "puts", "disk B/put", "ratio"],
          [[peer, str(len(runs)),
            number(median(runs, "before", "rss") * mib, 1), number(median(runs, "after", "rss") * mib, 1),
            against(rows, peer, "after", "rss"), number(median(runs, "after", "anonymous") * mib, 1),
            against(rows, peer, "after", "anonymous"), number(median(runs, "after", "peak") * mib, 1),
            number(median(runs, "puts")), number(median(runs, "disk_per_put")),
            against(rows, peer, "disk_per_put")] for peer, runs in rows.items()])


def summary(records):
    rows = []
    for part, workload, figure, what in RATIOS:
        of_peer = rows_of(records, part, workload)
        found = ratios(of_peer.get(OURS, []), best_etcd(of_peer, *figure), *figure)
        if found:
            rows.append((f"{what}, relative to {THEIRS}'s best", described(found)))
    for workload in workloads(records, "kill"):
        seconds = {peer: [run["seconds"] for run in runs]
                   for peer, runs in rows_of(records, "kill", workload).items()}
        if OURS not in seconds:
            continue
        if workload == "defaults":
            worst = max(seconds[OURS])
            rows.append((f"write outage in s, defaults, longest of {len(seconds[OURS])} kills",
                         number(worst, 2)))
        elif THEIRS in seconds:
            ours = statistics.median(seconds.pop(OURS))
            theirs = min(map(statistics.median, seconds.values()))
            rows.append((f"write outage in s, {workload}, median",
                         f"{ours:.2f} ({THEIRS}: {theirs:.2f})"))
    return rows
