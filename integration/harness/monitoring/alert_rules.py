"""Evaluates the shipped alerting rules with Prometheus's own promtool."""
import json
import subprocess
import tempfile

from harness.built import SOURCE
from harness.clock import DEADLINE

RULES = SOURCE / "deploy/prometheus/rules.yaml"


def check_rules(series, fired, interval, minutes, severity=".+"):
    """Asserts that exactly the expected rules fire. `fired` maps each rule that fires within `minutes` to its
    severity. Rule names omit the prefix "Outrider"."""
    alerts = f'ALERTS{{alertstate="firing",severity=~"{severity}"}}'
    query = {"eval_time": f"{minutes}m",
             "expr": f"group by (alertname, severity) (max_over_time({alerts}[2h]))",
             "exp_samples": [{"labels": f'{{alertname="Outrider{name}",severity="{level}"}}', "value": 1}
                             for name, level in fired.items()]}
    test = {"interval": interval, "promql_expr_test": [query],
            "input_series": [{"series": name, "values": values.strip()} for name, values in series.items()]}
    with tempfile.NamedTemporaryFile("w") as file:
        json.dump({"rule_files": [str(RULES)], "evaluation_interval": interval, "tests": [test]}, file)
        file.flush()
        subprocess.run(["promtool", "test", "rules", file.name], check=True, timeout=DEADLINE)


def series_name(metric, **labels):
    return metric + "{" + ",".join(f'{name}="{value}"' for name, value in labels.items() if value) + "}"


def check_scrapes(scrapes, fired, severity=".+"):
    """Like check_rules(), for a list of scrapes taken 30 s apart. Each scrape maps series to values."""
    series = {name: " ".join(str(scrape.get(name, "stale")) for scrape in scrapes)
              for name in set().union(*scrapes)}
    check_rules(series, fired, "30s", (len(scrapes) - 1) // 2, severity)
