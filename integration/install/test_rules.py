"""The shipped alerting rules, evaluated by Prometheus's own promtool. test_pager.py has whole outages."""
import re

import pytest
import yaml

from harness.built import SOURCE
from harness.monitoring.alert_rules import RULES, check_rules

pytestmark = [pytest.mark.unsanitized, pytest.mark.needs("promtool")]

ALWAYS, NEVER, RISING = "1+0x70", "0+0x70", "0+10x70"


def assert_fired(series, **severities):
    """Asserts which rules fire, and with what severity. Each series has one value per minute."""
    check_rules(series, severities, interval="1m", minutes=70)


def test_the_prometheus_rule_has_the_same_rules():
    resource = yaml.safe_load((SOURCE / "deploy/kubernetes/monitoring/prometheusrule.yaml").read_text())
    assert resource["spec"] == yaml.safe_load(RULES.read_text())


def test_the_reference_gives_the_severity_and_the_minutes_of_each_rule():
    rules = [rule for group in yaml.safe_load(RULES.read_text())["groups"] for rule in group["rules"]]
    page = (SOURCE / "docs/alerts.md").read_text()
    assert set(re.findall(r"(?m)^\| (Outrider\w+) \| (\w+) \| (\d+) ", page)) == {
        (rule["alert"], rule["labels"]["severity"], rule.get("for", "0m").replace("1h", "60m")[:-1])
        for rule in rules if "alert" in rule}


def test_an_alert_that_keeps_changing_its_severity_warns():
    alert = 'outrider_alert{id="endpoints_unusable app",severity="%s",harm="%s"}'
    assert_fired({alert % ("warning", "none"): "1 stale " * 10,
                  alert % ("critical", "failures"): "stale 1 " * 10}, Warning="warning")


@pytest.mark.parametrize("kind, harm, pages", [
    ("exactly_once_mark_missing", "duplicates", ["DuplicateExecutionPossible"]),
    ("store_unavailable", "failures", ["MostReplicasFail"]),
    ("endpoints_unusable", "failures", []),
    ("requests_failing", "failures", [])])
def test_the_kind_and_harm_of_a_critical_alert_decide_whether_it_pages(kind, harm, pages):
    alert = f'outrider_alert{{id="{kind} app",kind="{kind}",severity="critical",harm="{harm}"}}'
    assert_fired({alert: ALWAYS, "outrider_ready": ALWAYS}, Warning="warning",
                 **dict.fromkeys(pages, "critical"))


def test_only_outriders_processes_are_down_or_short_of_descriptors():
    down = {"Down": "warning", "ServiceDown": "critical"}
    sick = {'up{job="shop",instance="a"}': NEVER, 'process_open_fds{job="shop",instance="b"}': ALWAYS,
            'process_max_fds{job="shop",instance="b"}': ALWAYS}
    assert_fired({**sick, 'outrider_build_info{job="other",instance="b"}': ALWAYS})
    assert_fired({**sick, 'outrider_build_info{job="shop",instance="b"}': ALWAYS}, **down,
                 DescriptorsLow="warning")
    assert_fired({**sick, 'outrider_build_info{job="shop",instance="a"}': "1 stale"}, **down)
    for never_scraped in 'up{job="outrider"}', 'up{job="shop",container="outrider"}':
        assert_fired({never_scraped: NEVER}, **down)


@pytest.mark.parametrize("neighbour", ['namespace="prod",job="catalog"', 'namespace="staging",job="pay"'])
def test_a_busy_neighbor_hides_no_slow_service(neighbour):
    def buckets(labels, quick, total):
        return {f'outrider_http_request_duration_seconds_bucket{{{labels},le="{bound}"}}': f"0+{count}x70"
                for bound, count in (("0.1", quick), ("1", total), ("+Inf", total))}

    busy = buckets(neighbour, 9000, 9000)
    assert_fired(busy)
    assert_fired({**busy, **buckets('namespace="prod",job="pay"', 0, 25)}, RouteLatencyHigh="warning")


@pytest.mark.parametrize("rule, severity, metric, well, sick", [
    ("EjectionsCapped", "warning", "outlier_ejections_refused_total", ALWAYS, RISING),
    ("FaultsInjected", "warning", "faults_injected_total", "0+10x30", RISING),
    ("AccessLogLoss", "warning", "access_log_dropped_total", ALWAYS, RISING),
    ("ControlNoLeader", "critical", "control_has_leader", ALWAYS, NEVER),
    ("ControlPeerMissing", "warning", "control_peers_connected", "2+0x70", ALWAYS),
    ("ControlCertificateExpires", "warning", "tls_certificate_expires_soon", NEVER, ALWAYS),
    ("ControlElections", "warning", "control_term", "1 2 3", RISING),
    ("ControlSlowDisk", "warning", 'wal_sync_seconds_bucket{le="0.01"}', RISING, NEVER),
    ("ControlStoreFull", "warning", "control_store_max_bytes", "2+0x70", ALWAYS),
    ("ControlLogNotTruncated", "warning", "control_disk_bytes", ALWAYS, "600000000+0x70")])
def test_a_rule_fires_only_for_its_own_metric(rule, severity, metric, well, sick):
    node = {"outrider_control_members": "3+0x70", "outrider_control_store_bytes": ALWAYS,
            "outrider_control_has_leader": ALWAYS,
            **{f'outrider_wal_sync_seconds_bucket{{le="{le}"}}': RISING for le in ("0.01", "1", "+Inf")}}
    assert_fired({**node, f"outrider_{metric}": well})
    assert_fired({**node, f"outrider_{metric}": sick}, **{rule: severity})
