"""Runs etcd's own gRPC clients, etcdctl and python3-etcd3, against outrider's control plane. grpcio sends the
requests that those clients cannot produce."""
import concurrent.futures
import contextlib
import functools
import json
import os
import queue
import random
import re
import signal
import subprocess
import threading

import etcd3
import grpc
import pytest
from etcd3 import etcdrpc

from harness import free_port, node_environment
from harness.clock import DEADLINE
from harness.control.coordination import EtcdCluster, OutriderCluster, key
from harness.control.control_plane import CONTROL_SECRET, ControlPlane
from harness.sidecar import run, wait_until

pytestmark = pytest.mark.needs("etcd", "etcdctl")

ETCDCTL = os.environ.get("OUTRIDER_ETCDCTL", "etcdctl")  # set this to test a version other than Debian's
Code = grpc.StatusCode


@pytest.fixture(scope="module")
def cluster():
    with OutriderCluster() as running:
        yield running
        for member in running.members:
            member.stop()


def command(endpoints, *words):
    return [ETCDCTL, "--endpoints", endpoints, "--dial-timeout", "20s", "--command-timeout", "20s",
            *map(str, words)]


def etcdctl(endpoints, *words, text="", check=True):
    done = subprocess.run(command(endpoints, *words), input=text, capture_output=True, text=True,
                          timeout=DEADLINE,
                          check=False)
    assert done.returncode == 0 or not check, done
    return done.stdout if done.returncode == 0 else done.stderr.splitlines()[-1]


def at(member):
    return f"127.0.0.1:{member.port}"


def channel(member, *options):
    return grpc.insecure_channel(at(member), options=[("grpc.enable_http_proxy", 0), *options])


def failure(call):
    with pytest.raises(grpc.RpcError) as raised:
        call()
    return raised.value.code(), raised.value.details()


def watch(connection, name, **options):
    """Opens a watch stream, and closes its sending side after the create request."""
    request = etcdrpc.WatchRequest(create_request=etcdrpc.WatchCreateRequest(key=name))
    stream = etcdrpc.WatchStub(connection).Watch(iter([request]), timeout=DEADLINE, **options)
    assert next(stream).created
    return stream


def test_etcdctl_prints_the_same_for_etcd_and_for_outrider():
    script = ["put a 1", "put b 2", "put a 3 --prev-kv", "get a --rev 2",
              "get a --from-key --order DESCEND --limit 1", "txn", "txn", "del b --prev-kv",
              "compaction 4", "get a --rev 2", "get a --rev 99", "put c 1 --lease 7b", "lease timetolive 7b",
              "lease list", "alarm list", "get a --consistency s", "member remove 7b"]
    txn = 'value("a") = "3"\n\nput a 4\n\nget a\n\n'
    with EtcdCluster(1) as theirs, OutriderCluster(1) as ours:
        for line in script:
            assert (etcdctl(ours.endpoints, *line.split(), text=txn, check=False)
                    == etcdctl(theirs.endpoints, *line.split(), text=txn, check=False)), line
        assert ours.get("a") == "4"


def test_credentials_protect_nothing_and_the_log_says_so_once():
    def session(server):
        with pytest.raises(grpc.RpcError) as raised:  # python3-etcd3 fails with credentials, against etcd too
            etcd3.client("127.0.0.1", server.ports[0], user="ann", password="sesame", timeout=DEADLINE,
                         grpc_options=[("grpc.enable_http_proxy", 0)])
        return [raised.value.code(), raised.value.details(),
                *(etcdctl(server.endpoints, "--user", "ann:sesame", *line.split())
                  for line in ("put a b", "get a", "lock door echo inside"))]

    with EtcdCluster(1) as theirs, OutriderCluster(1) as ours:
        assert session(ours) == session(theirs)
        assert ours.get("a") == "b"
        assert ours.ok("/v3/auth/status", {}) == {}
        ours.members[0].wait_for_log("also serves unauthenticated clients")
        log = ours.members[0].log(None)
        assert log.count("also serves unauthenticated clients") == 1 and "sesame" not in log


def test_the_secret_is_a_password_as_at_an_etcd_with_users(tmp_path):
    def session(server):
        seen = []
        for user in ([], ["--user", "root:wrong"], ["--user", f"root:{CONTROL_SECRET}"]):
            for line in ("put a b", "get a", "del b", "lock door echo inside"):
                done = subprocess.run(command(server.endpoints, *user, *line.split()), text=True,
                                      env={"PATH": os.environ["PATH"]}, capture_output=True, timeout=DEADLINE)
                seen.append((done.returncode, done.stdout, re.findall("^Error: .*", done.stderr, re.M)))
        return seen

    with EtcdCluster(1) as theirs, OutriderCluster(1, CONTROL_SECRET) as ours:
        etcdctl(theirs.endpoints, "user", "add", "root", "--new-user-password", CONTROL_SECRET)
        etcdctl(theirs.endpoints, "auth", "enable")
        assert session(ours) == session(theirs)
        assert "m0" in etcdctl(ours.endpoints, "member", "list")
        etcdctl(ours.endpoints, "--user", f"ann:{CONTROL_SECRET}", "snapshot", "save", tmp_path / "backup")
        with etcd3.client("127.0.0.1", ours.ports[0], grpc_options=[("grpc.enable_http_proxy", 0)]) as client:
            token = etcdrpc.AuthStub(client.channel).Authenticate(
                etcdrpc.AuthenticateRequest(name="ann", password=CONTROL_SECRET), DEADLINE).token
            watch = etcdrpc.WatchStub(client.channel).Watch
            create = [etcdrpc.WatchRequest(create_request={"key": b"a"})]
            assert next(watch(iter(create), DEADLINE, [("token", token)])).created
            with pytest.raises(grpc.RpcError, match="invalid auth token"):
                next(watch(iter(create), DEADLINE, [("token", token[::-1])]))


def many_watches(connection, count):
    """Opens a stream for each watch, without a thread for each. Returns them with their first responses."""
    call = connection.unary_stream("/etcdserverpb.Watch/Watch", etcdrpc.WatchRequest.SerializeToString,
                                   etcdrpc.WatchResponse.FromString)
    request = etcdrpc.WatchRequest(create_request=etcdrpc.WatchCreateRequest(key=b"many"))
    streams = [call(request, timeout=4 * DEADLINE) for _ in range(count)]
    return streams, [next(stream) for stream in streams]


def test_one_connection_carries_more_watch_streams_than_a_proxy_allows(cluster):
    with channel(cluster.members[0]) as connection:
        streams, _ = many_watches(connection, 1100)
        etcdrpc.KVStub(connection).Put(etcdrpc.PutRequest(key=b"many"), timeout=DEADLINE)
        assert all(next(stream).events[0].kv.key == b"many" for stream in streams)


def test_watches_and_calls_above_their_bounds_are_refused():
    too_many, control_plane = "etcdserver: too many requests", ControlPlane(1, max_watchers=20,
                                                                            max_connections=16)
    try:
        node = control_plane.start().nodes[0]
        with channel(node) as one, channel(node, ("grpc.use_local_subchannel_pool", 1)) as other:
            streams, responses = many_watches(one, 810)
            assert sorted(each.cancel_reason for each in responses) == [""] * 20 + [too_many] * 790
            streams += many_watches(other, 810)[0]
            put = functools.partial(etcdrpc.KVStub(one).Put.future, etcdrpc.PutRequest(key=b"k"), DEADLINE)
            assert failure(put().result) == (Code.RESOURCE_EXHAUSTED, too_many)
            streams.pop().cancel()
            wait_until(lambda: put().code() == Code.OK, DEADLINE, "room for a call")
    finally:
        control_plane.stop()


def test_etcdctl_keeps_leases_and_locks(cluster):
    lease = etcdctl(cluster.endpoints, "lease", "grant", 100).split()[1]
    etcdctl(cluster.endpoints, "put", "leased", "x", "--lease", lease)
    assert "keepalived with TTL(100)" in etcdctl(cluster.endpoints, "lease", "keep-alive", "--once", lease)
    assert "attached keys([leased])" in etcdctl(cluster.endpoints, "lease", "timetolive", "--keys", lease)
    etcdctl(cluster.endpoints, "lease", "revoke", lease)
    assert cluster.get("leased") is None
    assert etcdctl(cluster.endpoints, "lock", "door", "echo", "inside") == "inside\n"


@pytest.mark.parametrize("scheme", ["", "http://"])
def test_etcdctl_operates_the_cluster(cluster, scheme):
    endpoints = ",".join(scheme + at(member) for member in cluster.members)
    etcdctl(endpoints, "endpoint", "health")
    etcdctl(endpoints, "endpoint", "status")
    etcdctl(endpoints, "defrag")
    wait_until(lambda: len({line.split(", ")[1]
                            for line in etcdctl(endpoints, "endpoint", "hashkv").splitlines()}) == 1)
    ids = {member["name"]: member["ID"]
           for member in json.loads(etcdctl(cluster.endpoints, "member", "list", "-w", "json"))["members"]}
    assert sorted(ids) == ["m0", "m1", "m2"]
    target = (cluster.leader() + 1) % 3
    etcdctl(endpoints, "move-leader", f"{ids[f'm{target}']:x}")
    assert cluster.leader() == target
    assert "bad leader transferee" in etcdctl(cluster.endpoints, "move-leader", "7b", check=False)
    added = etcdctl(cluster.endpoints, "member", "add", "m3", "--learner", "--peer-urls",
                    f"http://127.0.0.1:{free_port()}")
    etcdctl(cluster.endpoints, "member", "remove", re.search(r"Member +(\w+) added", added)[1])


def test_a_backup_of_etcdctl_is_one_that_outrider_reads(cluster, tmp_path):
    revision = cluster.put("large", "x" * 900_000)
    # This read makes sure that the node has applied the write.
    cluster.ok("/v3/kv/range", key("x"), cluster.members[0])
    etcdctl("http://" + at(cluster.members[0]), "snapshot", "save", tmp_path / "backup")
    assert (json.loads(run("ctl", "--json", "snapshot", "status", tmp_path / "backup").stdout)["revision"]
            == revision)


def test_a_watch_of_etcdctl_misses_nothing_in_a_rolling_restart(cluster):
    first = cluster.put("rolling", "start")
    with subprocess.Popen(["timeout", "120", *command(cluster.endpoints, "watch", "rolling", "--rev", first)],
                          stdout=subprocess.PIPE, text=True) as watcher:
        try:
            assert [watcher.stdout.readline() for _ in range(3)] == ["PUT\n", "rolling\n", "start\n"]
            for index, member in enumerate(cluster.members):
                member.signal(signal.SIGTERM)
                assert member.wait() == 0
                cluster.restart(index)
                cluster.put("rolling", str(index))
                assert [watcher.stdout.readline() for _ in range(3)] == ["PUT\n", "rolling\n", f"{index}\n"]
        finally:
            watcher.terminate()


def test_npms_etcd3(cluster):
    script = os.path.join(os.path.dirname(__file__), "etcd3_client.js")
    assert subprocess.check_output(["node", script, "http://" + at(cluster.members[0])],
                                   env=node_environment("etcd3"), timeout=DEADLINE) == b"done\n"


@contextlib.contextmanager
def watching_client(member):
    """Yields a python3-etcd3 client, and waits for its watch thread at the end.

    That thread dies of an exception after the client has closed. Without the wait, pytest would blame
    whichever test is running at that moment.
    """
    client = etcd3.client("127.0.0.1", member.port, timeout=DEADLINE,
                          grpc_options=[("grpc.enable_http_proxy", 0)])
    try:
        yield client
    finally:
        client.close()
        for thread in threading.enumerate():
            if thread.name.startswith("etcd3_watch"):
                thread.join(DEADLINE)


@pytest.mark.filterwarnings("ignore:Exception in thread etcd3_watch")
def test_python_etcd3_and_a_json_client_watch_the_same_key(cluster):
    member = cluster.members[0]
    with watching_client(member) as client, cluster.watch(key("both"), member=member) as lines:
        assert lines.line()["created"]
        responses = queue.Queue()
        client.add_watch_callback("both", responses.put)
        lease = client.lease(100)
        client.put("both", b"\xff\0", lease)
        assert responses.get(timeout=DEADLINE).events[0].value == b"\xff\0"
        assert lines.events(1)[0][2] == "\xff\0"
        assert lease.refresh()[0].TTL == 100
        assert client.replace("both", b"\xff\0", "new") and not client.replace("both", "other", "newer")
        assert client.get("both")[0] == b"new"
        assert client.status().leader.name in ("m0", "m1", "m2")


def test_other_services_and_malformed_messages_are_refused(cluster):
    with channel(cluster.members[0]) as connection:
        def code(path, *messages, **options):
            return failure(
                lambda: list(connection.stream_stream(path)(iter(messages), timeout=DEADLINE, **options)))[0]

        for path in ("/etcdserverpb.Auth/UserAdd", "/etcdserverpb.Auth/AuthEnable", "/v3/kv/range"):
            assert code(path, b"") == Code.UNIMPLEMENTED
        put = etcdrpc.PutRequest(key=b"never", value=b"x" * 1000).SerializeToString()
        for messages in ([b"\xff"], [], [put, put], [b"x" * (5 << 20)]):
            assert code("/etcdserverpb.KV/Put", *messages) == Code.INVALID_ARGUMENT
        assert code("/etcdserverpb.KV/Put", put, compression=grpc.Compression.Gzip) == Code.INVALID_ARGUMENT
        assert code("/etcdserverpb.Lease/LeaseKeepAlive", b"", b"\xff") == Code.INVALID_ARGUMENT
    assert cluster.get("never") is None


def test_calls_that_are_canceled_at_any_time_do_no_harm(cluster):
    def client(seed):
        draw, done = random.Random(seed), threading.Event()
        create = etcdrpc.WatchRequest(
            create_request=etcdrpc.WatchCreateRequest(key=b"mix")).SerializeToString()
        calls = {"KV/Put": [etcdrpc.PutRequest(key=b"mix", value=b"x" * 30_000).SerializeToString()],
                 "Watch/Watch": [create] * 5, "Lease/LeaseKeepAlive": [b""] * 20,
                 "Maintenance/Snapshot": [b""], "Maintenance/HashKV": [b""]}
        for _ in range(int(os.environ.get("OUTRIDER_GRPC_ROUNDS", "5"))):
            with channel(draw.choice(cluster.members)) as connection:
                begun = [connection.stream_stream(f"/etcdserverpb.{name}")(iter(calls[name]),
                                                                           metadata=[("hasleader", "true")])
                         for name in draw.choices(list(calls), k=8)]
                for call in begun[:6]:  # the other calls end when their connection closes
                    done.wait(draw.uniform(0, 0.02))
                    call.cancel()

    with concurrent.futures.ThreadPoolExecutor(3) as pool:
        list(pool.map(client, range(3)))
    for member in cluster.members:
        wait_until(lambda: cluster.serves(member), DEADLINE)
        wait_until(lambda: re.search(r"^outrider_control_watchers 0$",
                                     cluster.ask("/metrics", "", member, "GET")[1], re.M), DEADLINE)


def test_without_a_leader_only_calls_that_require_one_end(cluster):
    required = {"metadata": [("hasleader", "true")]}
    with channel(cluster.members[0]) as connection, contextlib.ExitStack() as later:
        health = connection.unary_unary("/grpc.health.v1.Health/Check")
        assert health(b"", timeout=DEADLINE) == b"\x08\x01"  # SERVING
        strict, patient = watch(connection, b"k", **required), watch(connection, b"k")
        for member in cluster.members[1:]:
            member.signal(signal.SIGSTOP)
            later.callback(member.signal, signal.SIGCONT)
        assert failure(lambda: next(strict)) == (Code.UNAVAILABLE, "etcdserver: no leader")
        status = connection.unary_unary("/etcdserverpb.Maintenance/Status")
        assert (failure(lambda: status(b"", timeout=DEADLINE, **required))
                == (Code.UNAVAILABLE, "etcdserver: no leader"))
        # Even without a leader, the node accepts a new watch, because a leader is usually elected within
        # moments. It ends the watch only later.
        late = watch(connection, b"k", **required)
        assert failure(lambda: next(late)) == (Code.UNAVAILABLE, "etcdserver: no leader")
        assert health(b"", timeout=DEADLINE) == b"\x08\x02"  # NOT_SERVING
        later.close()
        wait_until(lambda: cluster.ask("/v3/kv/put", key("k"))[0] == 200, DEADLINE)
        assert next(patient).events[0].kv.key == b"k"
