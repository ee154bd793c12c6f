"""The shipped alerting rules, evaluated by Prometheus's own promtool."""
import json
import pathlib
import re
import subprocess

import pytest
import yaml

from harness.clock import DEADLINE

pytestmark = [pytest.mark.unsanitized, pytest.mark.needs("promtool")]

ROOT = pathlib.Path(__file__).parents[2]
RULES = ROOT / "deploy/prometheus/rules.yaml"
DOUBLES = re.findall(r'"([a-z ]+)", +kDoubles', (ROOT / "base/alert_table.h").read_text())
ALWAYS, NEVER, RISING, ONE_MINUTE = "1+0x70", "0+0x70", "0+10x70", "1 1 stale"


@pytest.fixture
def assert_fired(tmp_path):
    """Takes series with one value a minute, and the severities of all rules that must fire."""
    def check(series, **severities):
        fired = {"eval_time": "70m",
                 "expr": 'group by (alertname, severity) (max_over_time(ALERTS{alertstate="firing"}[2h]))',
                 "exp_samples": [{"labels": f'{{alertname="Outrider{name}",severity="{severity}"}}',
                                  "value": 1}
                                 for name, severity in severities.items()]}
        (tmp_path / "test.yaml").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [{
            "interval": "1m", "promql_expr_test": [fired],
            "input_series": [{"series": name, "values": values} for name, values in series.items()]}]}))
        subprocess.run(["promtool", "test", "rules", tmp_path / "test.yaml"], check=True, timeout=DEADLINE)
    return check


def alert(name, severity="critical"):
    return f'outrider_alert{{id="{name}",severity="{severity}"}}'


def test_the_prometheus_rule_has_the_same_rules():
    resource = yaml.safe_load((ROOT / "deploy/kubernetes/monitoring/prometheusrule.yaml").read_text())
    assert resource["spec"] == yaml.safe_load(RULES.read_text())


def test_an_alert_about_doubles_fires_at_its_first_scrape_and_by_one_rule(assert_fired):
    assert "unmarked" in DOUBLES
    for kind in DOUBLES:
        assert_fired({alert(f"{kind} pay"): "1 stale"}, PaymentsCanDouble="critical")
    assert_fired({alert(f"{kind} pay"): ALWAYS for kind in DOUBLES}, PaymentsCanDouble="critical")


def test_each_lasting_alert_of_the_page_fires_one_rule(assert_fired):
    assert_fired({alert("traffic overdue"): ALWAYS}, RequestsFail="critical")
    assert_fired({alert("certificates"): ALWAYS}, Critical="critical")
    assert_fired({alert("traffic failures (no route)", "warning"): ALWAYS}, Warning="warning")


def test_one_failure_wakes_nobody_but_a_quiet_service_that_keeps_failing_does(assert_fired):
    assert_fired({alert("traffic failures pay"): ONE_MINUTE, alert("no leader shop"): "1 stale"})
    assert_fired({alert("traffic failures pay"): " ".join(5 * ["1 stale _"])}, RequestsFail="critical")


def test_only_outriders_processes_are_down_or_short_of_descriptors(assert_fired):
    sick = {'up{job="shop",instance="a"}': NEVER, 'process_open_fds{job="shop",instance="b"}': ALWAYS,
            'process_max_fds{job="shop",instance="b"}': ALWAYS}
    assert_fired({**sick, 'outrider_build_info{job="other",instance="b"}': ALWAYS})
    assert_fired({**sick, 'outrider_build_info{job="shop",instance="b"}': ALWAYS},
                 Down="critical", DescriptorsLow="warning")
    assert_fired({**sick, 'outrider_build_info{job="shop",instance="a"}': "1 stale"}, Down="critical")
    for never_scraped in 'up{job="outrider"}', 'up{job="shop",container="outrider"}':
        assert_fired({never_scraped: NEVER}, Down="critical")


@pytest.mark.parametrize("neighbour", ['namespace="prod",job="catalog"', 'namespace="staging",job="pay"'])
def test_a_busy_neighbour_hides_no_slow_service(assert_fired, neighbour):
    def buckets(labels, quick, total):
        return {f'outrider_http_request_duration_seconds_bucket{{{labels},le="{bound}"}}': f"0+{count}x70"
                for bound, count in (("0.1", quick), ("1", total), ("+Inf", total))}

    busy = buckets(neighbour, 9000, 9000)
    assert_fired(busy)
    assert_fired({**busy, **buckets('namespace="prod",job="pay"', 0, 25)}, Slow="warning")


@pytest.mark.parametrize("rule, severity, metric, well, sick", [
    ("EjectionsCapped", "warning", "outlier_ejections_refused_total", ALWAYS, RISING),
    ("FaultsInjected", "warning", "faults_injected_total", "0+10x30", RISING),
    ("AccessLogLoss", "warning", "access_log_dropped_total", ALWAYS, RISING),
    ("ControlNoLeader", "critical", "control_has_leader", ALWAYS, NEVER),
    ("ControlPeerMissing", "warning", "control_peers_connected", "2+0x70", ALWAYS),
    ("ControlElections", "warning", "control_term", "1 2 3", RISING),
    ("ControlSlowDisk", "warning", 'wal_sync_seconds_bucket{le="0.01"}', RISING, NEVER),
    ("ControlStoreFull", "warning", "control_store_max_bytes", "2+0x70", ALWAYS),
    ("ControlLogNotCut", "warning", "control_disk_bytes", ALWAYS, "600000000+0x70")])
def test_a_rule_fires_only_for_its_own_metric(assert_fired, rule, severity, metric, well, sick):
    node = {"outrider_control_members": "3+0x70", "outrider_control_store_bytes": ALWAYS,
            **{f'outrider_wal_sync_seconds_bucket{{le="{le}"}}': RISING for le in ("0.01", "1", "+Inf")}}
    assert_fired({**node, f"outrider_{metric}": well})
    assert_fired({**node, f"outrider_{metric}": sick}, **{rule: severity})
