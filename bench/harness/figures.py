"""Computes success rate, latency, load and recovery time for each phase of a recording."""

from harness.services import NANOSECONDS

STEADY = 5  # buckets of 100 ms in a row that make a recovery


def quantile(ordered, fraction):
    """Returns a quantile of a sorted list, or None if the list is empty."""
    return ordered[min(len(ordered) - 1, int(fraction * len(ordered)))] if ordered else None


def latencies(requests, status=200):
    """Returns the sorted latencies in milliseconds, measured from each request's scheduled time."""
    return sorted(latency / 1e6 for _, latency, code in requests if code == status)


def phase_figures(recording, span):
    requests = recording.within(span)
    good = latencies(requests)
    statuses = {}
    for _, _, status in requests:
        statuses[status] = statuses.get(status, 0) + 1
    seconds = (span.end - span.begin) / NANOSECONDS
    came = recording.came(span)
    # haproxy does not count requests that leave its queue, and services do not count refused connects.
    offered = max(span.attempts, sum(came))
    return {
        "scenario": recording.scenario,
        "proxy": recording.label, "phase": span.name, "seconds": round(seconds, 2),
        "requests": len(requests), "statuses": {str(key): statuses[key] for key in sorted(statuses)},
        "success": len(good) / len(requests) if requests else None,
        "p50_ms": quantile(good, 0.5), "p99_ms": quantile(good, 0.99), "max_ms": good[-1] if good else None,
        "received_per_second": [count / seconds for count in came],
        "amplification": offered / len(requests) if requests else None,
        "recovery_seconds": recovery(recording, span), "foreign": recording.foreign,
    }


def failures(recording, spans):
    return sum(1 for span in spans for request in recording.within(span) if request[2] != 200)


def recovery(recording, span):
    """Returns the seconds from the services' restart until the proxy recovered.

    Recovery needs one success, and 99 % success among the requests scheduled in the next half second. The
    result is None if the phase started no service, and infinite if the proxy never recovered.
    """
    if span.returned is None:
        return None
    width = NANOSECONDS / 10
    count = max(1, int((span.end - span.returned) / width))
    asked, good = [0] * count, [0] * count
    for due, _, status in recording.within(span):
        at = int((due - span.returned) // width)
        if 0 <= at < count:
            asked[at] += 1
            good[at] += status == 200
    code = min((due + latency for due, latency, status in recording.requests
                if status == 200 and span.returned < due + latency < span.end), default=float("inf"))
    for first in range(count - STEADY + 1):
        if all(good[i] >= 0.99 * asked[i] for i in range(first, first + STEADY)):
            return max(first * width, code - span.returned) / NANOSECONDS
    return float("inf")


def per_bucket(recording, width=0.1):
    """[(seconds from the first phase, p50, p99, share that failed)] of the requests due in each bucket."""
    begin, end = recording.spans[0].begin, recording.spans[-1].end
    buckets = [[] for _ in range(int((end - begin) / (width * NANOSECONDS)) + 1)]
    for request in recording.requests:
        if begin <= request[0] < end:
            buckets[int((request[0] - begin) / (width * NANOSECONDS))].append(request)
    rows = []
    for i, requests in enumerate(buckets):
        good = latencies(requests)
        failed = 1 - len(good) / len(requests) if requests else None
        rows.append((i * width, quantile(good, 0.5), quantile(good, 0.99), failed))
    return rows
