"""Runs the examples of docs/clients.md and docs/retention.md."""
import contextlib
import json
import re
import shlex
import tomllib

import pytest
import yaml

from harness.guide_text import Section
from harness.idempotency.keyed import URN, assert_replay, post, problem_of
from harness.guide_text import GUIDES as DOCS
from harness.sidecar import Sidecar, app, run
from harness.traffic.batches import says

CLIENT_PAGE = (DOCS / "clients.md").read_text()
RETENTION_PAGE = (DOCS / "retention.md").read_text()


@contextlib.contextmanager
def with_custom_header(home, **service):
    """Starts a service, and a sidecar with the key stores' config file and the client page's settings."""
    (text,) = Section("key-stores", "Use a config file").blocks
    (settings,) = re.findall(r"(?m)^    idempotency = { (.*) }$", CLIENT_PAGE)
    text = text.replace('store = "keys"', f'store = "keys", {settings}')
    with app(**service) as shop:
        text = text.replace(":3000", f":{shop.port}")
        with Sidecar("", listeners=lambda sidecar: text.replace(":8080", f":{sidecar.port}"),
                     environment={"HOME": str(home)}) as sidecar:
            yield sidecar


def order(sidecar, **options):
    return post(sidecar, fields=[("X-Request-Key", "order-4711")], **options)


def test_the_custom_header_replaces_the_default_one(tmp_path):
    with with_custom_header(tmp_path) as sidecar:
        first = order(sidecar)
        assert_replay(order(sidecar), first)
        problem_of(order(sidecar, body=b"amount=2"), 422, "reused")
        assert [post(sidecar, "other").one("idempotent-replayed") for _ in range(2)] == [None, None]


def advice_for(response):
    """Returns the advice in the first row of "When to retry" that names one of the response's headers."""
    rows = re.findall(r"(?m)^\| A response with `([\w-]+)(?:: (\w+))?` \| (.*) \|$", CLIENT_PAGE)
    for name, value, advice in rows:
        found = response.one(name.lower())
        if found is not None and value in ("", found.decode()):
            return advice


@pytest.mark.parametrize("status", [202, 400, 408, 500])
def test_a_client_that_follows_the_table_stops_at_a_replay_with_retry_after(tmp_path, status):
    """Otherwise, the client would retry until the key expires, and the request would be executed again."""
    with with_custom_header(tmp_path, script=says(status, fields=[(b"Retry-After", b"1")])) as sidecar:
        assert advice_for(order(sidecar)).startswith("Wait")
        assert advice_for(order(sidecar)).startswith("Stop")


def test_deleting_a_response_lets_a_retry_run_again_and_leaves_its_bytes_in_the_log(tmp_path):
    (command,) = re.findall(r"```sh\noutrider (keys resolve .*)\n```", RETENTION_PAGE)
    with with_custom_header(tmp_path) as sidecar:
        first = order(sidecar)
        deleted = run(*shlex.split(command), "--admin", f"127.0.0.1:{sidecar.admin_port}")
        assert deleted.returncode == 0, deleted.stderr
        assert any(first.body in file.read_bytes() for file in (tmp_path / "shop-keys").iterdir())
        assert order(sidecar).one("idempotent-replayed") is None


def test_the_erasure_advice_finds_every_key_of_one_customer(tmp_path):
    (pattern,) = re.findall(r'outrider keys list --json .*test\("(.*)"\)', RETENTION_PAGE)
    paths = ["/customers/42", "/customers/42/orders", "/customers/42/orders/7/pay", "/customers/421"]
    with with_custom_header(tmp_path) as sidecar:
        for path in paths:
            post(sidecar, target=path, fields=[("X-Request-Key", path)])
        keys = json.loads(run("keys", "list", "--json", "--admin", f"127.0.0.1:{sidecar.admin_port}").stdout)
    assert sorted(key["path"] for key in keys if re.search(pattern, key["path"])) == paths[:3]


def test_the_client_page_lists_every_idempotency_problem_type():
    types = set(re.findall(URN + r"([\w-]+)", (DOCS / "errors.md").read_text()))
    explained = " ".join(re.findall(r"(?m)^- \*\*(\d{3} .*?):\*\*", CLIENT_PAGE))
    assert types and set(re.findall(r"`([\w-]+)`", explained)) == types


def test_the_three_lines_for_inject_apply_to_exactly_once_paths_too(tmp_path):
    (lines,) = re.findall(r"(?m)^    \[\[route]]\n.*\n.*\n", CLIENT_PAGE)
    (tmp_path / "keys.toml").write_text(lines)
    result = run("inject", "-f", DOCS.parent / "integration/kubernetes/deployment.yaml", "--keys-secret",
                 "shop-keys", "--exactly-once", "/pay", "--config-file", tmp_path / "keys.toml")
    assert result.returncode == 0, result.stderr
    (pod,) = [one["spec"]["template"] for one in yaml.safe_load_all(result.stdout)
              if one["kind"] == "Deployment"]
    routes = tomllib.loads(pod["metadata"]["annotations"]["outrider/config"])["route"]
    assert [(one["idempotency"]["header"], one["idempotency"]["ttl"]) for one in routes] == [
        ("X-Request-Key", "7d")] * 2
