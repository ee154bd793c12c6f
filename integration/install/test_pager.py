"""Tests which scenarios page on-call, and how soon. The replicas are simulated.
test_pager_sidecars.py uses real ones."""
import collections
import dataclasses
import re

import pytest

from harness.built import SOURCE
from harness.monitoring.alert_rules import check_scrapes, series_name

pytestmark = [pytest.mark.unsanitized, pytest.mark.needs("promtool")]

# Scrapes are 30 s apart. Scrape 0 is the first one after the incident begins.
BEFORE, LASTING = range(-31, 0), range(40)
WORST_HARM = {kind: (if_severe or harm).lower() for kind, harm, if_severe in re.findall(
    r'\{"([a-z_ ]+)", +k(\w+), +(?:k(\w+))?', (SOURCE / "base/alert_table.h").read_text())}


def first(minutes):
    return LASTING[:int(2 * minutes)]


def after(minutes):
    return LASTING[int(2 * minutes):]


def per_minute(requests, during=LASTING):
    """Returns a list that has, for each request, the number of the scrape that counts it. one_every() and
    burst() return the same form."""
    return list(during) * (requests // 2)


def one_every(minutes):
    return LASTING[::2 * minutes]


def burst(requests):
    return [0] * requests


def minute_after(requests):
    return {*requests, *(scrape + 1 for scrape in requests)}


@dataclasses.dataclass
class Replica:
    """A simulated replica that gets `rate` requests per minute. It serves all that are not listed as failed,
    rejected or abandoned."""

    rate: int = 60
    fails: list = ()
    refuses: list = ()
    abandoned: list = ()
    route: str = "app"  # the route of the failed, rejected and abandoned requests
    listener: str = "inbound"
    alerts: dict = dataclasses.field(default_factory=dict)
    unready: list = ()
    pod_unready: list = ()  # the pod fails its own readiness probe, as kube-state-metrics reports
    dead: list = ()
    absent: list = ()
    job: str = "shop"

    def samples(self, now):
        def total(requests, since=BEFORE[0]):
            return sum(since <= scrape <= now for scrape in requests)

        def alert(kind, harm, **labels):
            severity = "warning" if harm in ("none", "refusals") else "critical"
            return "alert", {"id": kind, "kind": kind, "harm": harm, "severity": severity, **labels}, 1

        yield "ready", {}, int(now not in self.unready)
        unserved = collections.Counter([*self.fails, *self.refuses, *self.abandoned])
        served = sum(max(0, self.rate // 2 - unserved[scrape])
                     for scrape in range(BEFORE[0], now + 1) if scrape not in self.unready)
        main = {"listener": "inbound", "route": "app"}
        route = {"listener": self.listener, "route": self.route}
        yield "http_requests_total", {**main, "code": "200"}, served
        yield "http_failures_total", route, total(self.fails) + total(self.refuses)
        for code, requests in ("500", self.fails), ("400", self.refuses), ("0", self.abandoned):
            if total(requests):
                yield "http_requests_total", {**route, "code": code}, total(requests)

        if 100 * total(self.fails, now - 1) > (self.rate if route == main else 0):
            yield alert("requests_failing", "failures", **route)
        elif total(self.refuses, now - 1) >= 3:
            yield alert("requests_failing", "refusals", **route)
        yield from (alert(kind, WORST_HARM[kind]) for kind, during in self.alerts.items() if now in during)


@dataclasses.dataclass
class Node:
    leaderless: list = ()
    dead: list = ()
    absent: list = ()
    job: str = "control"

    def samples(self, now):
        yield "control_has_leader", {}, int(now not in self.leaderless)


def hung(rate, abandoned):
    return Replica(rate, abandoned=abandoned, alerts={"requests_overdue": minute_after(abandoned)})


WELL, FAILS_ALL = Replica(), Replica(fails=per_minute(60))
DEAD_APPLICATION, DEAD_SIDECAR = Replica(unready=LASTING), Replica(dead=LASTING)
ONE_MINUTE_IN_FIVE = [scrape for scrape in LASTING if scrape % 10 < 2]
TWO = one_every(2)[:2]

# Each row has the rules that must fire, the minutes within which they must fire, and the replicas.
OUTAGES = {
    "all fail": ("RequestsFail", 6, [FAILS_ALL]),
    "all fail, one request in two minutes": ("RequestsFail", 10, [Replica(0, fails=one_every(2))]),
    "5 % fail": ("RequestsFail", 9, [Replica(120, fails=per_minute(6))]),
    "one replica of ten fails all": ("RequestsFail", 7, [FAILS_ALL] + 9 * [WELL]),
    "all fail for one minute in every five":
        ("RequestsFail", 12, [Replica(fails=per_minute(60, ONE_MINUTE_IN_FIVE))]),
    "a small service fails beside a busy one": ("RequestsFail", 6, [FAILS_ALL, Replica(9000, job="blog")]),
    "rare payments fail on their own route":
        ("RequestsFail", 10, [Replica(500, fails=one_every(2), route="pay")]),
    "rare payments fail on their own listener":
        ("RequestsFail", 10, [Replica(500, fails=one_every(2), listener="pay")]),

    "the application hangs": ("ServiceHangs MostReplicasFail", 6, [hung(12, per_minute(12))]),
    "it hangs, one client in two minutes": ("ServiceHangs", 12, [hung(0, one_every(2))]),
    "one replica of three hangs": ("ServiceHangs", 6, [hung(60, per_minute(60)), WELL, WELL]),
    "it hangs for one minute in every five":
        ("ServiceHangs", 12, [hung(60, per_minute(60, ONE_MINUTE_IN_FIVE))]),
    "it hangs, and clients never give up":
        ("MostReplicasFail", 8, [Replica(0, alerts={"requests_overdue": after(2)})]),

    "all applications are dead": ("ServiceDown", 5, 2 * [DEAD_APPLICATION]),
    "all pods fail their readiness probes": ("ServiceDown", 5, 2 * [Replica(0, pod_unready=LASTING)]),
    "the only sidecar is dead": ("ServiceDown", 5, [DEAD_SIDECAR]),
    "the application crashes in a loop": ("ServiceDown", 5, [Replica(unready={*LASTING} - {*LASTING[4::5]})]),
    "a service is dead beside a healthy one": ("ServiceDown", 5, [DEAD_APPLICATION, Replica(job="blog")]),
    "cold standbys lose all wrappers":
        ("ServiceDown", 5, 3 * [Replica(unready=LASTING, alerts={"no_leader": LASTING})]),

    "the certificate expires":
        ("MostReplicasFail", 6, 2 * [Replica(0, alerts={"tls_certificate_unusable": LASTING})]),
    "payments are 0.1 %, and the store is down":
        ("MostReplicasFail", 6, [Replica(500, fails=one_every(2), alerts={"store_unavailable": LASTING})]),
    "an idle group loses its majority":
        ("MostReplicasFail", 6, [Replica(0, alerts={"no_leader": LASTING})] + 2 * [DEAD_SIDECAR]),

    "the store is down, and a payment is forwarded":
        ("DuplicateExecutionPossible", 1,
         [Replica(alerts={"store_unavailable": first(0.5), "requests_unprotected": first(2)})]),
    "a handler does not mark":
        ("DuplicateExecutionPossible", 1, [Replica(alerts={"exactly_once_mark_missing": first(1)}), WELL]),

    "the control plane has no leader":
        ("ControlNoLeader", 2, [Node(leaderless=LASTING)] + 2 * [Node(dead=LASTING)]),
    "all nodes of the control plane are dead": ("ServiceDown", 5, 3 * [Node(dead=LASTING)]),

    # These scenarios page on-call, although ideally they would not. docs/alerts.md
    # explains each LIMIT.
    "LIMIT: an attacker keeps provoking the application's 5xx":
        ("RequestsFail", 6, [Replica(0, fails=per_minute(12))]),
    "LIMIT: an attacker keeps abandoning an idle route's slow requests":
        ("ServiceHangs MostReplicasFail", 6,
         [Replica(0, abandoned=per_minute(12), alerts={"requests_rejected_or_abandoned": LASTING})]),
}

CALM = {
    "2 of 1,199 fail": [Replica(fails=TWO)],
    "ten replicas, 0.16 % fail": [Replica(fails=after(minute)[::20]) for minute in range(10)],
    "one burst of errors": [Replica(0, fails=burst(50))],
    "one impatient client": [hung(0, burst(1))],
    "two impatient clients on an idle service": [hung(0, TWO)],
    "clients leave event streams or long polls": [Replica(abandoned=per_minute(20))],
    "clients leave streams, and two requests fail": [Replica(abandoned=per_minute(20), fails=TWO)],

    "PostgreSQL restarts or stalls":
        [Replica(0, fails=burst(10), alerts={"store_unavailable": first(0.5)}), Replica(0)],
    "PostgreSQL fails over for 90 s":
        2 * [Replica(fails=per_minute(10, first(1.5)), alerts={"store_unavailable": first(1.5)})],
    "PostgreSQL stalls for two minutes, and clients give up": 2 * [hung(60, per_minute(60, first(2)))],
    "a deploy of 100 s": [Replica(absent=after(2)), Replica(absent=BEFORE, unready=first(2))],
    "the only replica restarts for 100 s": [Replica(unready=first(2), fails=burst(3))],
    "scale to zero": [Replica(dead=first(0.5), absent=after(0.5))],
    "one application of two is dead":
        [Replica(unready=LASTING, alerts={"endpoints_unusable": LASTING}), WELL],
    "one sidecar of two is dead": [DEAD_SIDECAR, WELL],
    "a new replica starts late":
        [Replica(absent=BEFORE, unready=first(6), alerts={"endpoints_unusable": first(6)}), WELL],
    "most replicas are new and start slowly":
        3 * [Replica(absent=BEFORE, unready=first(7), alerts={"endpoints_unusable": first(7)})] + [WELL],
    "an unused upstream is down": 2 * [Replica(alerts={"endpoints_unusable": LASTING})],
    "one pod of two fails its readiness probe":
        [Replica(0, pod_unready=LASTING), Replica(pod_unready=BEFORE)],
    "the leader changes": 3 * [Replica(alerts={"no_leader": first(0.5)})],
    "one node of the control plane is cut off": [Node(leaderless=LASTING), Node(), Node()],

    "six plain requests to an idle TLS port":
        [Replica(0, alerts={"tls_handshakes_failing": minute_after(TWO)})],
    "a scanner stays at an idle TLS port": [Replica(0, alerts={"tls_handshakes_failing": LASTING})],
    "favicons": [Replica(refuses=one_every(2), route="")],
    "a scanner of paths on an idle service": [Replica(0, refuses=per_minute(12), route="")],
    "an untrusted client posts without a key": [Replica(0, refuses=per_minute(12), route="pay")],
    "anonymous requests follow a deploy":
        [Replica(alerts={"content_deduplication_ineffective": LASTING}), WELL],
    "an untrusted client causes evictions": [Replica(alerts={"slow_clients_evicted": LASTING})],
    "one client hits its rate limit": [Replica(refuses=per_minute(20))],

    # These scenarios do not page on-call, although ideally they would.
    "LIMIT: payments are 0.1 % of one route, and get 500": [Replica(500, fails=one_every(2))],
    "LIMIT: two services share a job, and one is dead": [DEAD_APPLICATION, WELL],
    "LIMIT: quiet and hung, but probes succeed": [Replica(8, abandoned=per_minute(2))],
    "LIMIT: all fail, one request in five minutes": [Replica(0, fails=one_every(5))],
    "LIMIT: all clients distrust a valid certificate":
        [Replica(0, alerts={"tls_handshakes_failing": LASTING})],
    "LIMIT: every request gets a 4xx from the sidecar": [Replica(refuses=per_minute(60))],
    "LIMIT: all pods are gone": [Replica(absent=LASTING)],
}


def scrape(targets, now):
    series = {}
    for number, target in enumerate(targets):
        if now in target.absent:
            continue
        pod = {"namespace": "prod", "pod": f"pod-{number}"}
        where = {**pod, "job": target.job, "instance": f"pod-{number}"}
        if pod_unready := getattr(target, "pod_unready", ()):
            for condition in True, False:
                name = series_name("kube_pod_status_ready", **pod, job="kube-state-metrics",
                                   condition=str(condition).lower())
                series[name] = int(condition != (now in pod_unready))
        series[series_name("up", **where)] = int(now not in target.dead)
        if now not in target.dead:
            for metric, labels, value in ("build_info", {}, 1), *target.samples(now):
                series[series_name(f"outrider_{metric}", **where, **labels)] = value
    return series


@pytest.mark.parametrize("scenario", OUTAGES)
def test_outage_pages_on_call_in_time(scenario):
    rules, minutes, targets = OUTAGES[scenario]
    check_scrapes([scrape(targets, now) for now in (*BEFORE, *first(minutes))],
                  dict.fromkeys(rules.split(), "critical"), severity="critical")


@pytest.mark.parametrize("scenario", CALM)
def test_healthy_scenario_pages_nobody(scenario):
    check_scrapes([scrape(CALM[scenario], now) for now in (*BEFORE, *LASTING)], {}, severity="critical")
