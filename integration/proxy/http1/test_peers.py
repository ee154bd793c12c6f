"""Sends the same malformed requests to outrider, haproxy and nginx.

Outrider must reject every request that both of the others reject.

Every run prints where the three differ. An outcome describes what reaches the service, and not just
the status:
  refused   an error response or a close, and no complete request reached the upstream
  accepted  a complete request reached the upstream
  served    the request hidden behind the malformed one reached the upstream as well
  waits     none of these within the timeout (the other proxies would time out later)
"""
import concurrent.futures

import pytest

from harness import Haproxy, Nginx
from harness.protocols.corpus import CASES, GET, SMUGGLED
from harness.under_test import plain_sidecar
from harness.upstream import ScriptedUpstream
from harness.wire import ProtocolError, RawClient, TimedOut

pytestmark = pytest.mark.needs("haproxy", "nginx")

TIMEOUT = 1.5
# The hidden request closes the connection if it is served.
HIDDEN = SMUGGLED.replace(b"\r\n\r\n", b"\r\nConnection: close\r\n\r\n")
CANDIDATES = [case for case in CASES if len(case.raw) < 100000]


def outcome(port, upstream, raw):
    """Sends the bytes, and returns the outcome. The upstream responds to every request. Each proxy must get
    only one case at a time."""
    upstream.clear()
    status = "-"
    client = RawClient(port, timeout=TIMEOUT)
    waits = False
    with client:
        client.send(raw)
        try:
            status = str(client.response(raw.split(b" ", 1)[0]).status)
            client.wire.rest()
        except TimedOut:
            waits = status == "-"
        except ProtocolError:
            pass
    # Once this barrier request has a response, everything before it has reached the upstream.
    with RawClient(port) as barrier:
        barrier.request(b"GET /barrier HTTP/1.1\r\nHost: barrier.example\r\nConnection: close\r\n\r\n")
    targets = [request.target for request in list(upstream.requests)]
    if b"/smuggled" in targets:
        word = "served"
    elif [target for target in targets if target != b"/barrier"] or upstream.errors:
        word = "accepted"  # `errors` means that the proxy forwarded bytes that the upstream could not parse
    elif waits:
        word = "waits"
    else:
        word = "refused"
    return word, status


def outcomes(make, cases):
    with ScriptedUpstream() as upstream, make(upstream.port) as proxy:
        out = {}
        for case in cases:
            assert proxy.alive(), f"{proxy.name} ended before {case}"
            out[case] = outcome(proxy.port, upstream, case.raw + HIDDEN)
        return out


@pytest.fixture(scope="module")
def table():
    peers = {"haproxy": lambda port: Haproxy(port, timeout="1s"),
             "nginx": lambda port: Nginx(port, timeout="1s")}
    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        jobs = {name: pool.submit(outcomes, make, CANDIDATES)
                for name, make in {"outrider": plain_sidecar, **peers}.items()}
        return {name: job.result() for name, job in jobs.items()}


def test_nothing_is_accepted_that_both_peers_refuse(table, report):
    differing = []
    worse = []
    for case in CANDIDATES:
        ours, haproxy, nginx = (table[name][case] for name in ("outrider", "haproxy", "nginx"))
        if len({ours[0], haproxy[0], nginx[0]}) > 1:
            differing.append((case, ours, haproxy, nginx))
        if ours[0] in ("accepted", "served") and haproxy[0] == nginx[0] == "refused":
            worse.append(str(case))
    counts = {name: {} for name in table}
    for name, results in table.items():
        for word, _ in results.values():
            counts[name][word] = counts[name].get(word, 0) + 1
    report.append(f"{len(CANDIDATES)} malformed requests")
    for name, count in counts.items():
        report.append(f"  {name:<10}"
                      + "  ".join(f"{word} {number}" for word, number in sorted(count.items())))
    report.append(f"{'where they differ':<44}{'outrider':<16}{'haproxy':<16}{'nginx':<16}")
    for case, *three in differing:
        report.append(f"  {str(case):<42}" + "".join(f"{word + ' ' + status:<16}" for word, status in three))
    assert not worse, f"accepted, though haproxy and nginx both refuse it: {worse}"


def test_outrider_refuses_the_whole_corpus(table):
    loose = {str(case): word for case, (word, _) in table["outrider"].items() if word != "refused"}
    assert not loose, loose


def test_the_peer_comparison_detects_accepted_requests(table):
    """For each of the other proxies, a valid request counts as "accepted", and one hidden behind it as
    "served"."""
    for make in (Haproxy, Nginx):
        with ScriptedUpstream() as upstream, make(upstream.port) as proxy:
            assert outcome(proxy.port, upstream, GET + b"\r\n")[0] == "accepted"
            assert outcome(proxy.port, upstream, GET + b"\r\n" + HIDDEN)[0] == "served"
