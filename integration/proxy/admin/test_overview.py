"""Tests the JSON behind the admin UI, its HTML, and `outrider top`. test_page.py opens the UI in a
browser."""
import contextlib
import json
import re

import pytest

from harness import clock, free_port
from harness.idempotency.keyed import keyed_body, keys_command, listed, post
from harness.monitoring.on_call import eject, equipped_sidecar, evil_sidecar, half_healthy
from harness.sidecar import Sidecar, app, cluster, request_bytes, route, run, wait_until
from harness.wire import RawClient

pytestmark = pytest.mark.unsanitized

HTML = [("Accept", "text/html,*/*;q=0.8")]


def overview(sidecar, query=""):
    return sidecar.json("/overview" + query)


@pytest.fixture
def pair():
    with half_healthy() as sidecar:
        yield sidecar


# ---- the JSON ----------------------------------------------------------------------------------------------


def test_overview_reports_healthy_status_and_its_start_time(pair):
    response = overview(pair)
    assert response["alerts"] == [] and response["healthy_since"] <= response["time"]
    assert pair.json("/").keys() == response.keys()


def test_the_overview_is_served_before_the_first_timer_has_run():
    sidecar = Sidecar(route(respond={"body": "ok"}))
    with contextlib.ExitStack() as stack, clock.stopped():
        stack.enter_context(sidecar)
        assert overview(sidecar)["alerts"] == []


def test_an_ejected_endpoint_is_an_alert_with_its_time_and_reason(pair):
    eject(pair)
    (alert,) = [a for a in overview(pair)["alerts"]
                if a["what"] == "Cluster app: 1 of 2 endpoints out of rotation"]
    assert alert["details"] == [f"{pair.bad} is ejected: 3 failures in a row, most recently: status 500"]
    assert alert["since"] and alert["action"] and not alert["failing"]


@pytest.mark.slow
def test_a_route_that_fails_is_an_alert_with_its_figures(pair):
    eject(pair)
    alert = wait_until(lambda: [a for a in overview(pair)["alerts"] if a["failing"]], 15, "the alert")[0]
    # The numbers may have been sampled after any of the requests, including the first.
    figures = r"(1 of 1 request|[123] of \d+ requests)"
    assert re.fullmatch(f"Route pay: {figures} failed in the last minute", alert["what"])


def test_the_newest_failures_say_who_failed_and_keep_no_query(pair):
    eject(pair)
    pay, other = overview(pair)["routes"]
    assert len(pay["newest_failures"]) == 3 and other["newest_failures"] == []
    failure = pay["newest_failures"][0]
    assert (failure["path"], failure["status"], failure["endpoint"]) == ("/pay/1", 500, pair.bad)
    assert failure["reason"] == "the service returned 500"
    wait_until(lambda: failure["request_id"] in {line["request_id"] for line in pair.access_lines()}, 10,
               "its line in the access log")


def test_replayed_errors_are_reported_as_replays_with_the_commands_that_release_their_keys():
    def alert_with_both_causes():
        clock.advance(1)
        return [alert for alert in overview(sidecar)["alerts"] if "4 of 4" in alert["what"]]

    def fails_once(exchange):
        exchange.read_body()
        exchange.reply(500 if len(exchange.upstream.requests) == 1 else 201)

    with app(script=fails_once) as upstream, \
            Sidecar(keyed_body(upstream.port) + '\n[store.keys]\nkind = "memory"\n') as sidecar:
        assert [post(sidecar, "order-1").status for _ in range(4)] == [500] * 4
        (alert,) = wait_until(alert_with_both_causes)
        assert alert["details"][0] == "3 requests: 500 replayed from the key store"
        assert alert["details"][1].startswith("1 request: 500 from the service")
        reasons = [failure["reason"] for failure in overview(sidecar)["routes"][0]["newest_failures"]]
        assert reasons.count("500 replayed from the key store") == 3

        find, release = (command.split() for command in re.findall("`outrider keys (.*?)`", alert["action"]))
        (entry,) = listed(sidecar, *find[1:])
        assert keys_command(sidecar, *release[:-1], entry["id"]).returncode == 0
        assert post(sidecar, "order-1").status == 201


def test_only_the_newest_failures_are_kept_and_a_reload_keeps_them():
    body = route("all", cluster="app") + cluster("app", free_port(), limits={"hold": "1ms"})
    with Sidecar(body) as sidecar:
        for i in range(15):
            assert sidecar.get(f"/{i}").status >= 500
        kept = [f["path"] for f in overview(sidecar)["routes"][0]["newest_failures"]]
        assert sorted(kept) == sorted(f"/{i}" for i in range(5, 15))
        assert sidecar.reload()[0] == 200
        assert len(overview(sidecar)["routes"][0]["newest_failures"]) == 10


def test_a_rejected_configuration_is_an_alert_until_a_good_one(pair):
    good = pair.body
    assert pair.reload(good + "\nnonsense = 1\n")[0] == 422
    (alert,) = overview(pair)["alerts"]
    assert "rejected" in alert["what"] and "nonsense" in alert["details"][0]
    assert pair.reload(good)[0] == 200
    assert overview(pair)["alerts"] == []


def test_the_hour_counts_every_request_once_and_marks_reloads(pair):
    for _ in range(20):
        pair.get("/x")
    pair.reload()

    def counted():
        hour = overview(pair)["hour"]
        return hour if sum(hour["all"]["requests"]) == 20 and hour["reloads"] else None
    hour = wait_until(counted, 15, "the sample")
    assert len(hour["all"]["requests"]) == 720 == hour["last"] - hour["first"] + 1
    assert sum(hour["routes"]["all"]["requests"]) == 20 and sum(hour["routes"]["pay"]["requests"]) == 0
    assert hour["reloads"][0]["generation"] == 2
    brief = overview(pair, "?brief")["hour"]
    assert brief["routes"] == {} and sum(brief["all"]["requests"]) == 20
    newer = overview(pair, f"?after={hour['last'] - 3}")["hour"]
    assert (newer["first"] == hour["last"] - 2
            and len(newer["all"]["p99_us"]) == newer["last"] - newer["first"] + 1)
    for odd in ("-5", "99999999999999999999", "x", "9223372036854775807", "-9223372036854775808"):
        assert len(overview(pair, "?after=" + odd)["hour"]["all"]["requests"]) in (0, 720)


def test_requests_that_wait_and_a_cluster_without_endpoints():
    with Sidecar(route("all", cluster="app")
                 + cluster("app", free_port(), limits={"hold": "30s"})) as sidecar:
        with RawClient(sidecar.port) as client:
            client.send(request_bytes("/", last=True))
            alerts = wait_until(lambda: len(found := overview(sidecar)["alerts"]) == 3 and found, 10,
                                "the alert")
        assert alerts.pop()["what"].startswith("This sidecar is not ready: the service is not responding")
        assert {a["what"] for a in alerts} == {
            "Cluster app: no endpoint is usable",
            "Cluster app: 1 request is waiting for an endpoint or a connection"}
        assert all(a["failing"] for a in alerts)


# ---- the admin UI ------------------------------------------------------------------------------------------


def test_admin_ui_is_small_self_contained_and_runs_only_its_own_script(pair):
    response = pair.admin("/", fields=HTML)
    text = response.body.decode()
    assert response.one("content-type") == b"text/html; charset=utf-8"
    assert len(response.body) < 100_000
    assert not re.search(r"""(src|href)=["']?(https?:)?//""", text)
    policy = response.one("content-security-policy").decode()
    (nonce,) = set(re.findall(r"'nonce-(\w+)'", policy))
    assert "default-src 'none'" in policy and "unsafe" not in policy and "frame-ancestors 'none'" in policy
    assert text.count(f'nonce="{nonce}"') == 2
    assert nonce not in pair.admin("/", fields=HTML).one("content-security-policy").decode()


def test_foreign_host_name_gets_neither_admin_ui_nor_json(pair):
    for path in ("/", "/overview"):
        with_name = pair.admin(path, fields=HTML)
        assert with_name.status == 200
        with RawClient(pair.admin_port) as client:
            assert client.request(f"GET {path} HTTP/1.1\r\nHost: evil.example\r\n"
                                  "Connection: close\r\n\r\n".encode()).status == 403


def test_untrusted_input_is_escaped():
    with evil_sidecar() as sidecar:
        body = sidecar.admin("/", fields=HTML).body
        assert b"<img" not in body and body.count(b"</script>") == 2


# ---- outrider top ------------------------------------------------------------------------------------------


def test_top_prints_once_when_stdout_is_no_terminal(pair):
    eject(pair)
    for arguments in ([], ["--once"]):
        done = run("top", "--admin", f"127.0.0.1:{pair.admin_port}", *arguments)
        assert done.returncode == 0 and "\x1b" not in done.stdout
        assert "Cluster app: 1 of 2 endpoints out of rotation, since 20" in done.stdout
        assert re.search(rf"{pair.bad} +3 +\d+ +ejected: 3 failures in a row", done.stdout), done.stdout
        assert max(map(len, done.stdout.splitlines())) <= 100
    assert json.loads(run("top", "--json", "--admin", f"127.0.0.1:{pair.admin_port}").stdout)["alerts"]


def test_top_shows_leaders_members_the_version_and_certificates():
    with equipped_sidecar() as sidecar:
        text = run("top", "--admin", f"127.0.0.1:{sidecar.admin_port}").stdout
    for pattern in (r"serves version 1  outrider \d",
                    r"books +ledger-0 \(this sidecar\) for \d+ seconds? +ledger-0",
                    "shards +4 of 4 partitions have a leader +ledger-0 leads 4",
                    r"ledger-0 +(not )?ready +ledger",
                    "own +expires in 3 days +spiffe://shop.test/ledger"):
        assert re.search(pattern, text), (pattern, text)


def test_top_refuses_other_json():
    for body in b"[]", b'{"hour": 1}', b"{":
        with app(script=lambda exchange, body=body: exchange.reply(fields=[(b"Server", b"outrider")],
                                                                   body=body)) as other:
            done = run("top", "--admin", f"127.0.0.1:{other.port}")
        assert done.returncode == 1 and "not an overview" in done.stderr


def test_top_refuses_an_invalid_time():
    with half_healthy() as sidecar:
        response = json.dumps(overview(sidecar) | {"time": "yesterday"})
    with app(script=lambda exchange: exchange.reply(fields=[(b"Server", b"outrider")],
                                                    body=response.encode())) as other:
        done = run("top", "--admin", f"127.0.0.1:{other.port}")
    assert done.returncode == 1 and "not an overview" in done.stderr


def test_top_passes_no_control_byte_on():
    with half_healthy() as sidecar:
        response = json.dumps(overview(sidecar)).replace("healthy", "a\\u001b[2Jb\\u009bc")
    with app(script=lambda exchange: exchange.reply(fields=[(b"Server", b"outrider")],
                                                    body=response.encode())) as other:
        done = run("top", "--once", "--admin", f"127.0.0.1:{other.port}")
    assert r"a\x1b[2Jb\xc2\x9bc" in done.stdout, done.stdout


def test_top_without_a_sidecar_says_so():
    done = run("top", "--once", "--admin", f"127.0.0.1:{free_port()}")
    assert done.returncode == 1 and "cannot get the overview from" in done.stderr
