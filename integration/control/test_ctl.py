"""Runs `outrider ctl` against three etcd servers and against three outrider nodes, and tests its output, exit
codes and failover."""
import concurrent.futures
import http.server
import json
import re
import signal
import subprocess
import threading
import uuid

import pytest

from harness import clock, free_port, not_applicable
from harness.built import PROGRAM
from harness.clock import DEADLINE
from harness.control.coordination import KINDS, b64, ctl, plain
from harness.sidecar import run, wait_until
from harness.tiers import CONTROL_PLANES
from harness.upstream import ScriptedUpstream

pytestmark = pytest.mark.unsanitized

GROUPS = {"kv": ["get", "put", "create", "cas", "del", "compact"],
          "lease": ["grant", "revoke", "keepalive", "ttl", "list"],
          "member": ["list", "add", "remove", "promote", "update"], "leadership": ["list", "transfer"]}


@pytest.fixture(scope="module", params=CONTROL_PLANES)
def cluster(request):
    kind = KINDS[request.param]
    with kind() as running:
        yield running


@pytest.fixture
def at():
    return uuid.uuid4().hex[:12] + "/"


def done(result):
    """Asserts that the command succeeded with nothing on stderr, and returns its output."""
    assert (result.returncode, result.stderr) == (0, ""), result
    return result.stdout


def failed(result, reason):
    assert result.returncode == 1 and result.stdout == "", result
    assert re.fullmatch(rf"outrider ctl: {reason}\n", result.stderr), result


def rows(text):
    """Returns a table's rows as dictionaries."""
    heading, *lines = text.splitlines()
    names = heading.split()
    return [dict(zip(names, re.split(r"  +", line))) for line in lines]


# ---- usage -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("words", [[]] + [[group] for group in GROUPS] + [
    [group, command] for group, commands in GROUPS.items() for command in commands] + [
    ["watch"], ["status"], ["fleet"]])
def test_every_command_has_help(words):
    text = done(run("ctl", *words, "--help"))
    for command in GROUPS.get(words[0], []) if len(words) == 1 else (GROUPS if not words else []):
        assert re.search(rf"^\s+{command}\s+\S", text, re.M), command


@pytest.mark.parametrize("words", [
    [], ["kv"], ["kv", "get"], ["kv", "frobnicate"], ["kv", "put", "k"], ["kv", "get", "k", "--limit", "-1"],
    ["kv", "get", "k", "z", "--prefix"], ["lease", "grant", "0"], ["lease", "revoke", "x"], ["lease", "ttl"],
    ["--timeout", "0s", "status"], ["--timeout", "soon", "status"], ["--endpoints", "nonsense", "status"],
    ["--endpoints", "", "status"],
    ["--endpoints", "a:1,b", "status"], ["watch"], ["watch", "k", "--count", "0"],
    ["kv", "get", "k", "--sort-by", "colour"], ["kv", "get", "k", "--count", "--keys-only"]])
def test_usage_errors_exit_with_2_and_say_why(words):
    result = run("ctl", *words)
    assert result.returncode == 2 and result.stderr.strip() and not result.stdout, result


@pytest.mark.parametrize("words, said", [
    (["frobnicate"], '"frobnicate" is not a command of outrider ctl; available commands: kv, watch, '
     'lease, member, status, rollout, fleet, snapshot, leadership, gossip\n'),
    (["kv", "ls", "x", "--prefix"],
     '"ls" is not a command of outrider ctl kv; available commands: get, put, create, cas, del, compact\n'),
    (["member", "rm"],
     '"rm" is not a command of outrider ctl member; available commands: '
     'list, add, remove, promote, update\n'),
    (["lease", "grant", "60s"],
     'ttl: "60s" is not a valid number of seconds; expected at least 1, without a unit\n'),
    (["lease", "grant", "0"],
     'ttl: "0" is not a valid number of seconds; expected at least 1, without a unit\n'),
    (["watch", "k", "--count", "0"], '--count: "0" is not a whole number of at least 1\n'),
    (["kv", "get", "k", "--limit", "1.5"], '--limit: "1.5" is not a whole number of at least 0\n'),
    (["--endpoints", "https://a:1", "--cert", "tls.crt", "status"],
     "--cert and --key must be used together, and require --cacert; "
     "$OUTRIDER_KEY is used only if it names a file\n")])
def test_error_messages_name_the_problem(words, said):
    result = run("ctl", *words)
    assert (result.returncode == 2
            and result.stderr.removesuffix("Run with --help for more information.\n") == said), result


# ---- kv ----------------------------------------------------------------------------------------------------


def test_keys_are_put_and_read_as_tables_values_and_json(cluster, at):
    assert re.fullmatch(r"written at revision \d+\n", done(ctl(cluster, "kv", "put", at + "a", "größer")))
    done(ctl(cluster, "kv", "put", at + "b", "two\nlines"))
    table = rows(done(ctl(cluster, "kv", "get", at, "--prefix")))
    assert [(row["KEY"], row["VALUE"], row["VERSION"], row["LEASE"]) for row in table] == [
        (at + "a", "größer", "1", "-"), (at + "b", "two\\x0alines", "1", "-")]
    assert done(ctl(cluster, "kv", "get", at + "b", "--value-only")) == "two\nlines\n"
    assert done(ctl(cluster, "kv", "get", at, "--prefix", "--count")) == "2\n"
    response = json.loads(done(ctl(cluster, "--json", "kv", "get", at, "--prefix")))
    assert [plain(kv["key"]) for kv in response["kvs"]] == [at + "a", at + "b"]
    limited = done(ctl(cluster, "kv", "get", at, "--prefix", "--limit", "1", "--keys-only", "--descend"))
    assert at + "b" in limited and "… and 1 more" in limited and "VALUE" not in limited
    assert at + "b" not in done(ctl(cluster, "kv", "get", at + "a", at + "b"))


def test_a_value_comes_from_standard_input(cluster, at):
    result = subprocess.run([PROGRAM, "ctl", "--endpoints", cluster.endpoints, "kv", "put", at, "-"],
                            input=b"\x00\xff\n", capture_output=True, check=False, timeout=DEADLINE)
    assert result.returncode == 0, result
    kvs = json.loads(done(ctl(cluster, "kv", "get", at, "--json")))["kvs"]
    assert kvs[0]["value"] == b64(b"\x00\xff\n")


def test_a_key_that_is_too_long_is_refused_with_the_limit(cluster, at):
    limits = "(Outrider's limits are 16 KiB per key and 1.5 MiB per request)"
    if cluster.kind == "outrider":
        failed(ctl(cluster, "kv", "put", at + "k" * 17000, "x"),
               "etcdserver: request is too large " + re.escape(limits))


def test_a_missing_key_fails_and_an_empty_range_does_not(cluster, at):
    failed(ctl(cluster, "kv", "get", at), f"key not found: {at}")
    result = ctl(cluster, "kv", "get", at, "--json")
    assert result.returncode == 1 and "kvs" not in json.loads(result.stdout)
    assert rows(done(ctl(cluster, "kv", "get", at, "--prefix"))) == []


def test_create_and_cas_say_whether_they_did(cluster, at):
    done(ctl(cluster, "kv", "create", at, "1"))
    failed(ctl(cluster, "kv", "create", at, "2"), f"the key {at} already exists")
    done(ctl(cluster, "kv", "cas", at, "1", "2"))
    failed(ctl(cluster, "kv", "cas", at, "1", "3"), f"the key {at} does not have the expected value")
    result = ctl(cluster, "kv", "cas", at, "1", "3", "--json")
    assert result.returncode == 1 and "succeeded" not in json.loads(result.stdout)
    assert cluster.get(at) == "2"


def test_keys_are_deleted(cluster, at):
    for name in "ab":
        cluster.put(at + name, name)
    assert done(ctl(cluster, "kv", "del", at + "a", "--previous")) == f"1 deleted\n{at}a  a\n"
    assert done(ctl(cluster, "kv", "del", at, "--prefix")) == "1 deleted\n"
    assert done(ctl(cluster, "kv", "del", at, "--prefix")) == "0 deleted\n"


def test_old_revisions_are_readable_until_compacted(cluster, at):
    first = cluster.put(at, "1")
    second = cluster.put(at, "2")
    assert done(ctl(cluster, "kv", "get", at, "--revision", first, "--value-only")) == "1\n"
    assert done(ctl(cluster, "kv", "compact", second)) == f"compacted to revision {second}\n"
    failed(ctl(cluster, "kv", "get", at, "--revision", first),
           "etcdserver: mvcc: required revision has been compacted")


# ---- watch -------------------------------------------------------------------------------------------------


class Watching:
    def __init__(self, cluster, *arguments):
        self.child = subprocess.Popen([PROGRAM, "ctl", "--endpoints", cluster.endpoints, "watch", *arguments],
                                      stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.child.kill()
        self.child.communicate()


def test_a_watch_begins_at_the_given_revision_and_ends_after_its_count(cluster, at):
    first = cluster.put(at + "a", "1")
    second = cluster.put(at + "b", "2")
    cluster.ok("/v3/kv/deleterange", {"key": b64(at + "a")})
    arguments = ["watch", at, "--prefix", "--revision", first, "--count", "3"]
    assert done(ctl(cluster, *arguments, "--previous")) == (
        f"PUT    {first}  {at}a  1\nPUT    {second}  {at}b  2\nDELETE {second + 1}  {at}a  (before: 1)\n")
    events = [json.loads(line) for line in done(ctl(cluster, *arguments, "--json")).splitlines()]
    assert [event.get("type", "PUT") for event in events] == ["PUT", "PUT", "DELETE"]
    assert (done(ctl(cluster, "watch", at, "--prefix", "--state", "--count", "1"))
            == f"PUT    {second}  {at}b  2\n")


def test_a_watch_goes_on_until_it_is_interrupted(cluster, at):
    with Watching(cluster, at, "--state") as watching:
        cluster.put(at, "1")
        assert watching.child.stdout.readline().endswith(f"{at}  1\n")
        cluster.put(at, "2")
        assert watching.child.stdout.readline().endswith(f"{at}  2\n")
        watching.child.send_signal(signal.SIGINT)
        assert watching.child.communicate(timeout=DEADLINE) == ("", "") and watching.child.returncode == 0


# ---- leases ------------------------------------------------------------------------------------------------


def test_leases(cluster, at):
    lease = re.fullmatch(r"lease (0x[0-9a-f]{16}) granted for 60 s\n",
                         done(ctl(cluster, "lease", "grant", "60"))).group(1)
    wait_until(lambda: {"LEASE": lease} in rows(done(ctl(cluster, "lease", "list"))), 30,
               "every member to know it")
    done(ctl(cluster, "kv", "put", at, "x", "--lease", lease))
    assert rows(done(ctl(cluster, "kv", "get", at)))[0]["LEASE"] == lease
    assert re.fullmatch(rf"lease {lease} has \d+ s left of 60 s\n{at}\n",
                        done(ctl(cluster, "lease", "ttl", lease, "--keys")))
    decimal = str(int(lease, 16))
    assert done(ctl(cluster, "lease", "keepalive", decimal, "--once")) == f"lease {lease} renewed for 60 s\n"
    assert json.loads(done(ctl(cluster, "lease", "ttl", decimal, "--json")))["ID"] == decimal
    assert done(ctl(cluster, "lease", "revoke", lease)) == f"lease {lease} revoked\n"
    assert cluster.get(at) is None
    gone = f"lease not found: {lease}"
    failed(ctl(cluster, "lease", "ttl", lease), gone)
    failed(ctl(cluster, "lease", "keepalive", lease), gone)
    failed(ctl(cluster, "lease", "revoke", lease), "etcdserver: requested lease not found")


@pytest.mark.slow
def test_a_lease_is_kept_until_interrupted(cluster):
    """The command keeps the lease alive for longer than its TTL."""
    lease = cluster.ok("/v3/lease/grant", {"TTL": 4})["ID"]
    with subprocess.Popen([PROGRAM, "ctl", "--endpoints", cluster.endpoints, "lease", "keepalive", lease],
                          text=True, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as keeping:
        try:
            for _ in range(5):
                assert "renewed for" in keeping.stdout.readline()
            keeping.send_signal(signal.SIGTERM)
            keeping.communicate(timeout=DEADLINE)
            assert keeping.returncode == 0
        finally:
            keeping.kill()
    assert int(cluster.ok("/v3/lease/timetolive", {"ID": lease})["TTL"]) >= 0


def test_a_renewal_that_arrives_after_the_expiry_is_a_failure():
    def respond_late(exchange):
        exchange.read_body()
        clock.advance(1.1)
        exchange.reply(body=b'{"result": {"ID": "1", "TTL": "1"}}')

    with ScriptedUpstream(respond_late) as server, clock.stopped():
        failed(run("ctl", "--endpoints", f"127.0.0.1:{server.port}", "--timeout", "60s",
                   "lease", "keepalive", 1), "could not renew the lease in time: the response came too late")


# ---- members, status, fail-over ----------------------------------------------------------------------------


def test_members_are_listed_added_and_removed(cluster):
    members = rows(done(ctl(cluster, "member", "list")))
    assert sorted(member["NAME"] for member in members) == ["m0", "m1", "m2"]
    assert {member["ROLE"] for member in members} == {"voter"}
    # etcd refuses until all members have been connected for five seconds. ctl retries until then.
    result = ctl(cluster, "--timeout", "20s", "member", "add", f"127.0.0.1:{free_port()}", "--learner",
                 timeout=DEADLINE)
    added = done(result)
    new = re.match(r"member (0x[0-9a-f]{16}) added\n", added).group(1)
    roles = {row["ID"]: row["ROLE"] for row in rows(added.split("\n", 1)[1])}
    assert roles[new] == "learner" and len(roles) == 4
    failed(ctl(cluster, "member", "promote", new),
           "etcdserver: can only promote a learner member which is in sync with leader")
    assert done(ctl(cluster, "member", "remove", new)).startswith(f"member {new} removed\n")
    failed(ctl(cluster, "member", "remove", "nobody"), "member not found: nobody")
    assert len(json.loads(done(ctl(cluster, "member", "list", "--json")))["members"]) == 3


def test_status_asks_each_endpoint_for_itself(cluster):
    table = rows(done(ctl(cluster, "status")))
    assert [row["ENDPOINT"] for row in table] == cluster.endpoints.split(",")
    assert sorted(row["ROLE"] for row in table) == ["follower", "follower", "leader"]
    etcd = "etcd %d.%d." % cluster.api_version
    version = run("--version").stdout.split()[-1] if cluster.kind == "outrider" else etcd
    assert all(row["VERSION"].startswith(version) for row in table)
    unusable = f"127.0.0.1:{free_port()}"
    result = ctl(cluster, "status", endpoints=f"{cluster.endpoints},{unusable}")
    assert result.returncode == 1 and result.stderr == f"outrider ctl: {unusable}: cannot be reached\n"
    assert len(rows(result.stdout)) == 4
    lines = [json.loads(line) for line in ctl(
        cluster, "status", "--json", endpoints=f"{unusable},{cluster.endpoints}").stdout.splitlines()]
    assert "error" in lines[0] and lines[1]["status"]["leader"] == lines[2]["status"]["leader"]


def test_the_endpoints_come_from_the_environment_too(cluster, at, monkeypatch):
    monkeypatch.setenv("OUTRIDER_ENDPOINTS", cluster.endpoints)
    done(run("ctl", "kv", "put", at, "x"))


def test_endpoints_may_be_written_as_urls(cluster, at):
    urls = ",".join(f"http://{endpoint}" for endpoint in cluster.endpoints.split(","))
    done(ctl(cluster, "kv", "put", at, "x", endpoints=urls))
    done(ctl(cluster, "kv", "get", at, endpoints=urls.replace(",", "/,") + "/"))


@pytest.mark.slow
def test_another_endpoint_is_asked_when_one_refuses_or_stops(cluster, at):
    done(ctl(cluster, "kv", "put", at, "1", endpoints=f"127.0.0.1:{free_port()},{cluster.endpoints}"))
    stopped = cluster.members[0]
    leaders = {row["ENDPOINT"] for row in rows(done(ctl(cluster, "status"))) if row["ROLE"] == "leader"}
    if leaders == {f"127.0.0.1:{stopped.port}"}:
        stopped = cluster.members[1]
    stopped.signal(signal.SIGSTOP)
    try:
        for _ in range(3):  # ctl picks the first endpoint at random
            assert done(ctl(cluster, "kv", "get", at, "--value-only", "--timeout", "20s")) == "1\n"
    finally:
        stopped.signal(signal.SIGCONT)
    wait_until(lambda: cluster.serves(stopped), 30, "the member that was stopped")


@pytest.mark.slow
def test_without_a_majority_it_reports_that_nothing_was_written(cluster, at):
    """Two nodes are unreachable. ctl must report the third node's response, which is more informative than
    the connection errors."""
    if cluster.kind == "etcd":
        pytest.skip(not_applicable("etcd leaves it open: request timed out"))
    for index in (1, 2):
        cluster.kill(index)
    try:
        # Wait until the third node notices that it has no leader. Before that, it would forward a write to
        # the former leader, which leaves the write's outcome unknown.
        wait_until(lambda: int(cluster.ok("/v3/maintenance/status", {}, cluster.members[0]).get("leader", 0))
                   == 0, 30, "the third one to know no leader")
        alone = f"127.0.0.1:{cluster.ports[0]}"
        # Run the commands in parallel, because each of them waits for a leader.
        with concurrent.futures.ThreadPoolExecutor() as threads:
            results = threads.map(lambda call: ctl(cluster, *call[0], **call[1]), [
                (["kv", "put", at, "x"], {}), (["kv", "get", at], {}),
                (["kv", "get", at, "--timeout", "12s"], {}), (["kv", "put", at, "x"], {"endpoints": alone})])
        for result in results:
            failed(result, f"no endpoint could serve the request: {alone}: etcdserver: no leader")
    finally:
        for index in (1, 2):
            cluster.members[index].start()
        for member in cluster.members:
            wait_until(lambda member=member: cluster.serves(member), 30, "a member that was killed")
    failed(ctl(cluster, "kv", "get", at), f"key not found: {at}")


def test_non_outrider_server_is_reported(at):
    """Python's server rejects POST. Nothing was written, and the error names the endpoint."""
    with http.server.HTTPServer(("127.0.0.1", 0), http.server.SimpleHTTPRequestHandler) as other:
        thread = threading.Thread(target=lambda: [other.handle_request() for _ in ("a session", "the write")])
        thread.start()
        unusable = f"127.0.0.1:{other.server_port}"
        failed(run("ctl", "--endpoints", unusable, "kv", "put", at, "x"),
               f"{unusable}: the endpoint responded with HTTP status 501")
        thread.join()


def test_without_a_responding_endpoint_it_fails_in_time(at):
    unusable = f"127.0.0.1:{free_port()}"
    for words in (["kv", "put", at, "x"], ["kv", "get", at], ["watch", at], ["lease", "keepalive", "1"]):
        failed(run("ctl", "--endpoints", unusable, "--timeout", "300ms", *words),
               f"no endpoint responded: {unusable}: cannot be reached.*")
