"""Tests three real nodes with more data than one response or one round of consensus may hold in memory."""
import concurrent.futures
import contextlib
import http.client
import itertools
import json
import pathlib
import re
import socket

import grpc
import pytest
from etcd3 import etcdrpc

from harness.clock import DEADLINE
from harness.control.control_plane import ControlPlane, Refused, raw, text
from harness.sidecar import wait_until

pytestmark = [pytest.mark.unsanitized, pytest.mark.slow]

COUNT = 100
SIZE = 1_000_000
EVERYTHING = {"key": text("k/"), "range_end": text("k0")}


def value(number):
    return b"%03d" % number + b"x" * SIZE


def channel(node):
    return grpc.insecure_channel(f"127.0.0.1:{node.port}", options=[("grpc.enable_http_proxy", 0),
                                                                    ("grpc.max_receive_message_length", -1)])


def fill(node, numbers):
    with channel(node) as connection:
        for number in numbers:
            etcdrpc.KVStub(connection).Put(etcdrpc.PutRequest(key=b"k/%03d" % number, value=value(number)))


def resident_bytes(node):
    status = pathlib.Path(f"/proc/{node.child.pid}/status").read_text()
    return int(re.search(r"VmRSS:\s*(\d+)", status)[1]) << 10


@contextlib.contextmanager
def begun_range(node):
    """Yields a response whose body the client has not read."""
    with contextlib.closing(node.connect(DEADLINE)) as connection:
        connection.request("POST", "/v3/kv/range", json.dumps(EVERYTHING))
        response = connection.getresponse()
        assert response.status == 200
        yield response


def delete_and_compact(node):
    node.call("/kv/deleterange", EVERYTHING)
    revision = node.put("other", "")["header"]["revision"]
    try:
        node.call("/kv/compaction", {"revision": revision})
    except Refused as refusal:
        # The control plane compacts this much history automatically, and may have done so already.
        assert refusal.response["error"].endswith("required revision has been compacted")


def is_complete(response):
    try:
        return len(response.read()) > COUNT * SIZE
    except http.client.IncompleteRead:
        return False


@pytest.fixture(scope="module")
def control_plane():
    control_plane = ControlPlane().start()
    fill(control_plane.leader(), range(COUNT))
    yield control_plane
    control_plane.stop()


def test_grpc_clients_read_100_mb_at_once_and_the_leader_stays(control_plane):
    leader = control_plane.leader()
    term = leader.status()["raftTerm"]

    def read(_):
        with channel(leader) as connection:
            found = etcdrpc.KVStub(connection).Range(etcdrpc.RangeRequest(key=b"k/", range_end=b"k0"))
        return found.count == len(found.kvs) == COUNT and all(
            kv.value == value(number) for number, kv in enumerate(found.kvs))

    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        assert all(pool.map(read, range(3)))
    assert leader.status()["raftTerm"] == term


def test_clients_that_do_not_read_their_ranges_cost_little_memory(control_plane):
    node = control_plane.leader()
    before = resident_bytes(node)
    with contextlib.ExitStack() as stack:
        for _ in range(10):
            stack.enter_context(begun_range(node))
        node.put("other", "the node serves meanwhile")
        assert resident_bytes(node) - before < COUNT * SIZE


def test_pipelined_ranges_are_complete_after_the_client_has_finished_sending(control_plane):
    node = control_plane.leader()
    body = json.dumps({**EVERYTHING, "limit": 3}).encode()
    request = b"POST /v3/kv/range HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
    with socket.create_connection((node.host, node.port),
                                  DEADLINE) as client, client.makefile("rb") as stream:
        client.sendall(3 * request)
        client.shutdown(socket.SHUT_WR)
        _, *responses = stream.read().split(b"HTTP/1.1 200 OK\r\n")
    assert len(responses) == 3
    for response in responses:
        chunks = response.partition(b"\r\n\r\n")[2].split(b"\r\n")[1::2]
        found = json.loads(b"".join(chunks))
        assert [raw(kv["value"]) for kv in found["kvs"]] == [value(number) for number in range(3)]


def test_a_burst_of_large_writes_waits_instead_of_failing(control_plane):
    """Together, the writes exceed both the capacity of the link to the leader and the leader's limit on
    uncommitted bytes."""
    node = control_plane.followers()[0]
    body = json.dumps({"key": text("burst"), "value": text("x" * SIZE)}).encode()
    request = b"POST /v3/kv/put HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(socket.create_connection((node.host, node.port), DEADLINE))
                   for _ in range(80)]
        for client in clients:
            client.sendall(request[:-1])
        for client in clients:
            client.sendall(request[-1:])
        responses = [client.recv(1000) for client in clients]
    # On a slow disk, a request may exceed its five-second timeout.
    assert all(b" 200 " in response or b"request timed out" in response for response in responses)
    assert "is not reading" not in node.log(100_000)


def test_a_range_keeps_its_revision_while_its_keys_are_deleted_and_compacted(control_plane):
    node = control_plane.followers()[0]
    with begun_range(node) as response:
        delete_and_compact(node)
        wait_until(lambda: node.metric("outrider_control_store_bytes") < 2 * SIZE, DEADLINE, "the collection")
        found = json.load(response)
    assert found["count"] == str(COUNT)
    assert all(raw(found["kvs"][number]["value"]) == value(number) for number in range(COUNT))


def test_ranges_that_keep_too_much_compacted_data_are_cut_off(control_plane):
    node = control_plane.leader()
    fill(node, range(COUNT))
    calls = itertools.count()

    def ended():
        """Counts the responses that have ended, except those for the metrics."""
        page = node.get("/metrics")[1].decode()
        counts = re.findall(r"^outrider_control_requests_total.* (\d+)$", page, re.M)
        return sum(map(int, counts)) - next(calls)

    with contextlib.ExitStack() as stack:
        responses = [stack.enter_context(begun_range(node)) for _ in range(4)]
        before = ended()
        delete_and_compact(node)
        # Wait for the three calls of delete_and_compact(), and for two ranges to be cut off. The timeout must
        # stay below 30 s, because the node then disconnects any client that does not read.
        wait_until(lambda: ended() >= before + 3 + 2, 20, "the end of two ranges")
        assert sorted(map(is_complete, responses)) == [False, False, True, True]
