"""Sessions of the control plane's API: a write that is retried with the same session and sequence number
takes effect once, even if leaders die."""
import concurrent.futures
import http.client
import itertools
import json
import threading

import pytest

from harness.clock import DEADLINE
from harness.control.control_plane import ControlPlane, Refused, raw, refused, text
from harness.control.session_writers import versions, writing
from harness.sidecar import run, wait_until

UNKNOWN = (404, "the session is not open, or was idle for too long: the command took no effect now", 5)
STALE = (412, "a later command of the session has been applied: this one took no effect now", 9)


@pytest.fixture(scope="module")
def control_plane_of_module():
    control_plane = ControlPlane(max_store="1MiB").start()
    yield control_plane
    control_plane.stop()


@pytest.fixture
def control_plane(control_plane_of_module):
    yield control_plane_of_module
    for node in control_plane_of_module.nodes:
        assert node.alive(), f"{node.node_name} ended with {node.child.returncode}:\n{node.log()}"


def opened(node):
    return node.call("/session/open")["session"]


def version(node, key):
    kvs = node.call("/kv/range", {"key": text(key)}).get("kvs", [{}])
    return int(kvs[0].get("version", 0))


def without_member(response):
    """Reduces the response's header to its revision, because the rest identifies the responding node."""
    return {**response, "header": response["header"]["revision"]}


# ---- the API -----------------------------------------------------------------------------------------------


def test_each_write_is_deduplicated_with_the_same_response_at_every_node(control_plane):
    key, lease = text("once/key"), "815"
    control_plane.nodes[0].put("once/key", "before")
    session = opened(control_plane.nodes[0])
    revision = control_plane.nodes[0].put("once/other", "x")["header"]["revision"]
    writes = [("/kv/put", {"key": key, "value": text("a"), "prev_kv": True}),
              ("/lease/grant", {"TTL": "60", "ID": lease}),
              ("/kv/txn", {"success": [{"request_put": {"key": key, "value": text("b"), "prev_kv": True}}]}),
              ("/kv/deleterange", {"key": key, "prev_kv": True}), ("/lease/revoke", {"ID": lease}),
              ("/kv/compaction", {"revision": revision})]
    for sequence, (path, body) in enumerate(writes, 1):
        responses = [without_member(node.call(path, body, session=(session, sequence)))
                     for node in control_plane.nodes * 2]
        assert responses == [responses[0]] * 6, path
    assert responses[0].keys() == {"header"}
    assert version(control_plane.nodes[1], "once/key") == 0
    control_plane.nodes[1].call("/session/close", {"session": session})
    control_plane.nodes[1].call("/session/close", {"session": session})  # a retry, as after a lost response
    assert refused(control_plane.nodes[2].call, *writes[0], session=(session, 9)) == UNKNOWN


def test_without_a_session_writes_are_not_deduplicated(control_plane):
    for node in control_plane.nodes:
        node.put("each", "x")
    assert version(control_plane.nodes[0], "each") == 3


def test_a_refusal_is_replayed_too(control_plane):
    session = opened(control_plane.nodes[0])
    body = {"key": text("leased"), "value": text("x"), "lease": "4712"}
    observed = [refused(control_plane.nodes[0].call, "/kv/put", body, session=(session, 1))]
    # if executed again, the put would now succeed
    control_plane.nodes[1].call("/lease/grant", {"TTL": "60", "ID": "4712"})
    observed.append(refused(control_plane.nodes[2].call, "/kv/put", body, session=(session, 1)))
    assert observed == [(404, "etcdserver: requested lease not found", 5)] * 2
    assert version(control_plane.nodes[0], "leased") == 0


def test_a_transaction_that_only_reads_is_remembered_too(control_plane):
    session = opened(control_plane.nodes[0])
    control_plane.nodes[0].put("seen", "first")
    body = {"success": [{"request_range": {"key": text("seen")}}]}
    first = control_plane.nodes[0].call("/kv/txn", body, session=(session, 1))
    control_plane.nodes[0].put("seen", "second")
    again = control_plane.nodes[1].call("/kv/txn", body, session=(session, 1))
    assert without_member(again) == without_member(first)
    assert raw(again["responses"][0]["response_range"]["kvs"][0]["value"]) == b"first"


def test_a_response_that_is_too_large_to_be_kept_is_distinguished_from_a_missing_one(control_plane):
    session = opened(control_plane.nodes[0])
    control_plane.nodes[0].put("large", "x" * 5000)
    body = {"key": text("large"), "value": text("y"), "prev_kv": True}
    control_plane.nodes[0].call("/kv/put", body, session=(session, 1))
    assert refused(control_plane.nodes[1].call, "/kv/put", body, session=(session, 1)) == (
        412, "the command took effect when it was first sent; its answer was too large to be kept", 9)
    assert version(control_plane.nodes[0], "large") == 2


def test_out_of_sequence_session_commands_are_refused(control_plane):
    session = opened(control_plane.nodes[0])
    body = {"key": text("order"), "value": text("x")}
    # sequence numbers must increase, but may have gaps
    control_plane.nodes[0].call("/kv/put", body, session=(session, 7))
    assert refused(control_plane.nodes[1].call, "/kv/put", body, session=(session, 6)) == STALE
    assert refused(control_plane.nodes[1].call, "/kv/deleterange", body, session=(session, 7)) == (
        412, "the session's command with this sequence was another call: this one took no effect now", 9)
    assert refused(control_plane.nodes[1].call, "/kv/put", body,
                   session=(str(int(session) ^ 1 << 40), 8)) == UNKNOWN
    assert version(control_plane.nodes[2], "order") == 1


@pytest.mark.parametrize("path, headers", [
    ("/kv/put", {"outrider-session": "1"}), ("/kv/put", {"outrider-sequence": "1"}),
    ("/kv/put", {"outrider-session": "1", "outrider-sequence": "0"}),
    ("/kv/put", {"outrider-session": "x", "Outrider-Sequence": "1"}),
    *((path, {"outrider-session": "1", "outrider-sequence": "1"}) for path in (
        "/kv/range", "/watch", "/lease/keepalive", "/lease/timetolive", "/session/open", "/session/close",
        "/cluster/member/add"))])
def test_unusable_session_headers_are_refused_before_execution(control_plane, path, headers):
    connection = http.client.HTTPConnection("127.0.0.1", control_plane.nodes[0].port, timeout=DEADLINE)
    connection.request("POST", "/v3" + path, json.dumps({"key": text("never"), "value": text("x")}), headers)
    response = connection.getresponse()
    payload = json.loads(response.read())
    connection.close()
    assert (response.status, payload["code"]) == (400, 3)
    assert payload["error"] == payload["message"] and payload["error"].startswith("outrider-se")
    assert version(control_plane.nodes[1], "never") == 0


# ---- leases and space --------------------------------------------------------------------------------------


def test_retried_grant_does_not_restore_a_lease(control_plane):
    session = opened(control_plane.nodes[0])
    grant = ("/lease/grant", {"TTL": "60", "ID": "31"})
    control_plane.nodes[0].call(*grant, session=(session, 1))
    control_plane.nodes[0].call("/lease/revoke", {"ID": "31"})
    for node in control_plane.nodes:
        assert node.call(*grant, session=(session, 1))["ID"] == "31"  # the original response
    for node in control_plane.nodes:
        with node.stream("/lease/keepalive", {"ID": "31"}) as stream:
            assert "TTL" not in stream.next()


def test_retried_revoke_does_not_affect_a_new_lease_with_the_same_id(control_plane):
    session = opened(control_plane.nodes[0])
    control_plane.nodes[0].call("/lease/grant", {"TTL": "60", "ID": "32"})
    control_plane.nodes[0].call("/lease/revoke", {"ID": "32"}, session=(session, 1))
    control_plane.nodes[0].call("/lease/grant", {"TTL": "2", "ID": "32"})
    control_plane.nodes[0].put("ends", "x", lease="32")
    control_plane.nodes[1].call("/lease/revoke", {"ID": "32"}, session=(session, 1))
    assert control_plane.nodes[0].range("ends") == {"ends": "x"}
    wait_until(lambda: not control_plane.nodes[0].range("ends"), DEADLINE, "the lease to end")


def test_retry_of_the_write_that_filled_the_store_reports_success(control_plane):
    session = opened(control_plane.nodes[0])
    size = 256 * 1024
    bodies = [{"key": text(f"full/{i}"), "value": text("x" * size)} for i in range(8)]
    responses = []
    with pytest.raises(Refused) as caught:
        for sequence, body in enumerate(bodies, 1):
            responses.append(control_plane.nodes[0].call("/kv/put", body, session=(session, sequence)))
    assert (caught.value.response["error"] == "etcdserver: mvcc: database space exceeded"
            and len(responses) >= 3)
    last = len(responses)
    for node in control_plane.nodes:
        assert (without_member(node.call("/kv/put", bodies[last - 1], session=(session, last)))
                == without_member(responses[-1]))
        assert refused(node.call, "/kv/put", bodies[0], session=(session, 1)) == STALE
        assert refused(node.call, "/kv/put", bodies[last], session=(session, last + 1))[0] == 429
    control_plane.nodes[0].call("/kv/deleterange", {"key": text("full/"), "range_end": text("full0")})

    def put():
        """The rejected write did not use up its sequence number, so this put reuses it."""
        try:
            return control_plane.nodes[0].call("/kv/put", {"key": text("full/after")},
                                               session=(session, last + 1))
        except Refused as refusal:
            assert refusal.status == 429
            return None
    wait_until(put, DEADLINE, "room, since what was deleted is compacted")


def test_a_restored_cluster_knows_no_session_of_the_old_one(tmp_path):
    """The restored log continues from the backup, so the same log index could identify a different client's
    session in the new cluster."""
    old, new = ControlPlane(1), ControlPlane(1)
    try:
        before = opened(old.start().nodes[0])
        old.nodes[0].put("k", "v")
        file = tmp_path / "backup.snap"
        run("ctl", "--endpoints", f"127.0.0.1:{old.nodes[0].port}", "snapshot", "save", file)
        after = [opened(old.nodes[0]) for _ in range(20)]
        new.nodes[0].command()  # writes the node's config file
        run("ctl", "snapshot", "restore", file, "--config", new.nodes[0].config, "--revision", "1000")
        node = new.start().nodes[0]
        others = [opened(node) for _ in range(20)]
        for other in others:
            node.call("/kv/put", {"key": text("k")}, session=(other, 1))
        for session in (before, *after):
            assert session not in others
            assert refused(node.call, "/kv/put", {"key": text("k")}, session=(session, 1)) == UNKNOWN
    finally:
        old.stop()
        new.stop()


@pytest.mark.slow
def test_a_session_is_opened_while_a_member_that_was_met_before_is_away():
    control_plane = ControlPlane().start()
    try:
        opened(control_plane.nodes[0])
        for node in control_plane.nodes:
            node.kill()
        for node in control_plane.nodes[:2]:
            node.start()
        for node in control_plane.nodes[:2]:
            node.call("/kv/put", {"key": text("k")}, session=(opened(node), 1))
    finally:
        control_plane.stop(check=False)


# ---- across leader failures --------------------------------------------------------------------------------


def test_each_write_takes_effect_once_while_leaders_are_killed():
    control_plane = ControlPlane(snapshot_entries=200, election_timeout="300ms").start()
    try:
        with writing(control_plane.nodes, 4) as writers:
            for _ in range(4):
                done = sum(writer.done for writer in writers)
                wait_until(lambda n=done: sum(writer.done for writer in writers) > n + 50, DEADLINE, "writes")
                leader = control_plane.leader()
                leader.kill()
                done = sum(writer.done for writer in writers)
                wait_until(lambda n=done: sum(writer.done for writer in writers) > n + 20, DEADLINE,
                           "writes without it")
                leader.start()
        done = [writer.done for writer in writers]
        assert sum(writer.repeats for writer in writers) > 20, "nothing was repeated: it shows nothing"
        for node in control_plane.nodes:
            assert versions(node, writers) == [*done, sum(done)]
        # Each write received its own revision.
        observed = [revision for writer in writers for revision in writer.revisions]
        assert len(set(observed)) == len(observed)
    finally:
        control_plane.stop()


@pytest.mark.slow
def test_ctl_reports_each_write_as_done_while_leaders_are_killed():
    control_plane = ControlPlane(election_timeout="300ms").start()
    endpoints = ",".join(f"127.0.0.1:{node.port}" for node in control_plane.nodes)
    over = threading.Event()

    def write(writer):
        """Puts values until the test ends, and returns how many. Each put must succeed."""
        for count in itertools.count():
            if over.is_set():
                return count
            done = run("ctl", "--endpoints", endpoints, "kv", "put", f"ctl/{writer}", str(count),
                       timeout=DEADLINE)
            assert done.returncode == 0, done.stderr
        return 0

    try:
        with concurrent.futures.ThreadPoolExecutor() as pool:
            writers = [pool.submit(write, writer) for writer in range(4)]
            try:
                for _ in range(4):
                    leader = control_plane.leader()
                    seen = version(leader, "ctl/0")
                    wait_until(lambda at=leader, n=seen: version(at, "ctl/0") > n + 2, DEADLINE, "writes")
                    leader.kill()
                    control_plane.leader()
                    leader.start()
            finally:
                over.set()
        for writer, count in enumerate(writers):
            assert version(control_plane.leader(), f"ctl/{writer}") == count.result()
        assert control_plane.leader().metric("outrider_control_sessions") <= 8, \
            "they are closed, but for those whose leader died"
    finally:
        control_plane.stop()


@pytest.mark.slow
def test_a_retry_is_recognized_although_its_own_writes_make_it_scan_too_much(control_plane):
    # Each count passes 2,100 puts, and on a retry also as many stored keys. Only the retry is over the limit.
    count = {"request_range": {"key": text("scan/"), "range_end": text("scan0"), "count_only": True}}
    operations = [{"request_put": {"key": text(f"scan/{i}")}} for i in range(2100)] + [count] * 2100
    body = {"success": [{"request_txn": {"success": operations[i:i + 70]}} for i in range(0, 4200, 70)]}
    body["success"] = [{"request_txn": {"success": body["success"][i:i + 30]}} for i in (0, 30)]
    node = control_plane.nodes[0]
    session = opened(node)
    node.call("/kv/txn", body, session=(session, 1))
    # 412 says that the command took effect, but that its response was too large to store.
    for sequence, status in (1, 412), (2, 429):
        with pytest.raises(Refused) as caught:
            node.call("/kv/txn", body, session=(session, sequence))
        assert caught.value.status == status
    assert version(node, "scan/0") == 1
