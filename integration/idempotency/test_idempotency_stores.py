"""Tests the idempotency guarantee when processes are killed, when stores fill up, hang or are damaged, and
when sidecars share a store. test_store_rules.py has the rules that all stores share."""
import contextlib
import errno
import os
import shutil
import signal
import subprocess

import pytest

from harness import accepts, clock, toml_table
from harness.clock import DEADLINE
from harness.idempotency.keyed import (StoreKind, assert_replay, forget, fresh_key, key_path, keyed_body,
                                       keyed_route, listed, post, post_bytes, posted, problem_of,
                                       sidecar_with, state_of, store_page, wait_for_store, waiting)
from harness.monitoring.exposition import scrape
from harness.sidecar import Sidecar, cluster, is_readable, route, wait_until
from harness.traffic.resilience import Gate, Turns, echo, endpoints, heads
from harness.wire import RawClient

pytestmark = pytest.mark.threads

DURABLE = ("log", "redis")


def numbered(size=0):
    count = iter(range(1, 1 << 30))

    def respond(exchange):
        exchange.read_body()
        exchange.reply(body=b"execution %d" % next(count) + b"." * size)

    return respond


@pytest.fixture(params=DURABLE)
def store(request):
    with StoreKind(request.param) as one:
        yield one


def restart(sidecar):
    """Kills the sidecar with SIGKILL, and starts it again with the same config file."""
    sidecar.kill()
    return start_again(sidecar)


def start_again(sidecar):
    sidecar.start()
    return wait_for_store(sidecar) if "warm-up" in sidecar.body else sidecar


# ---- kill -9 -----------------------------------------------------------------------------------------------


def test_keys_of_a_store_in_memory_do_not_survive_kill_9():
    """This test documents a known limitation."""
    with StoreKind("memory") as store, endpoints(numbered()) as (app,), \
         sidecar_with(store, keyed_body(app.port)) as sidecar:
        key = fresh_key()
        assert post(sidecar, key).body == b"execution 1"
        restart(sidecar)
        assert post(sidecar, key).body == b"execution 2"


# ---- sharing -----------------------------------------------------------------------------------------------


@contextlib.contextmanager
def sharing(count, body):
    with StoreKind("redis") as store, contextlib.ExitStack() as stack:
        yield store, [stack.enter_context(sidecar_with(store, body, workers=2)) for _ in range(count)]


def test_redis_is_killed_and_comes_back():
    with endpoints(numbered()) as (app,), sharing(2, keyed_body(app.port)) as (store, sidecars):
        firsts = {key: post(sidecars[0], key) for key in (fresh_key() for _ in range(20))}
        store.redis.kill()
        for sidecar in sidecars:
            problem_of(post(sidecar, fresh_key()), 503, "store")
        assert post(sidecars[0]).status == 200, "what has no key needs no store"
        wait_until(lambda: not store_page(sidecars[0])["ok"])
        assert sidecars[0].admin(key_path("x")).status == 503
        store.redis.start()
        for sidecar in sidecars:
            wait_for_store(sidecar)
            for key, first in firsts.items():
                assert_replay(post(sidecar, key), first)
        wait_until(lambda: store_page(sidecars[0])["ok"])


@pytest.mark.slow
def test_redis_hangs():
    with StoreKind("redis") as store, endpoints(numbered()) as (app,):
        store.keys["operation_timeout"] = "100ms"
        with sidecar_with(store, keyed_body(app.port)) as sidecar:
            key = fresh_key()
            first = post(sidecar, key)
            store.redis.signal(signal.SIGSTOP)
            try:
                problem_of(post(sidecar, key), 503, "store")
            finally:
                store.redis.signal(signal.SIGCONT)
            wait_for_store(sidecar)
            assert_replay(post(sidecar, key), first)
            assert scrape(sidecar).sum("outrider_idempotency_store_errors_total") >= 1


def test_a_drain_waits_until_redis_has_the_responses():
    gate = Gate(numbered())
    with endpoints(gate) as (app,), sharing(2, keyed_body(app.port)) as (store, (leaving, staying)):
        with posted(leaving, key := fresh_key()) as client:
            wait_until(lambda: gate.waiting == 1)
            store.redis.kill()
            gate.open()
            first = client.response()
        leaving.signal(signal.SIGTERM)
        wait_until(lambda: not accepts(leaving.port), 20, "the end of the listener")
        with pytest.raises(subprocess.TimeoutExpired):
            leaving.wait(0.3)
        store.redis.start()
        assert leaving.wait(DEADLINE) == 0
        assert_replay(post(wait_for_store(staying), key), first)


def test_fail_open_forwards_requests_while_redis_is_down():
    with StoreKind("redis") as store, endpoints(numbered()) as (app,), \
            sidecar_with(store, keyed_body(app.port, {"on_store_error": "forward"})) as sidecar:
        store.redis.kill()
        key = fresh_key()
        assert [post(sidecar, key).body for _ in range(2)] == [b"execution 1", b"execution 2"]
        lines = wait_until(lambda: len(found := [one for one in sidecar.access_lines()
                                                 if one["path"] == "/pay"]) == 2 and found, 20)
        assert [(line["idempotency"], line["flags"]) for line in lines] == [("unprotected", "IS")] * 2


# ---- stores that are full ----------------------------------------------------------------------------------


def post_until_store_fails(sidecar, most=20_000):
    """Sends small requests with new keys on one connection until the store is full. Returns the keys."""
    keys = []
    with RawClient(sidecar.port) as client:
        for _ in range(most):
            keys.append(fresh_key())
            response = client.request(post_bytes(keys[-1]))
            if response.status == 503 or (len(keys) % 50 == 0 and outcomes(sidecar).get("unprotected")):
                return keys
            assert response.status == 200, response
    raise AssertionError(f"it took {most} keys")


@pytest.mark.slow
@pytest.mark.parametrize("policy", ["reject", "forward"])
def test_a_store_in_memory_that_is_full(policy):
    with StoreKind("memory", max_memory="1MiB") as store, endpoints(numbered()) as (app,), \
            sidecar_with(store, keyed_body(app.port, {"on_store_error": policy})) as sidecar:
        keys = post_until_store_fails(sidecar)
        problem_of(post(sidecar, keys[0]), 409, "done")
        assert post(sidecar, keys[-100]).one("idempotent-replayed") == b"true", "the newest responses stay"
        sidecar.wait_for_log("new keys are refused")
        key = fresh_key()
        response = post(sidecar, key)
        if policy == "reject":
            problem = problem_of(response, 503, "store")
            assert "full" in problem["detail"] and int(response.one("retry-after")) >= 1
        else:
            assert response.status == 200 and post(sidecar, key).body != response.body
        page = store_page(sidecar)
        assert page["memory_bytes"] <= page["memory_bytes_max"] == 1 << 20
        assert forget(sidecar, keys[0]).status == 409, "no operator can make room by losing a key"


def test_responses_beyond_the_memory_are_not_kept_but_their_keys_are():
    """Claims are small, so they still fit long after responses no longer do. Duplicates are still never
    executed."""
    # Nine of these responses fit, and leave about 50 kB for the other keys.
    with StoreKind("memory", max_memory="1MiB") as store, endpoints(numbered(110_000)) as (app,), \
            sidecar_with(store, keyed_body(app.port, {"max_response": "128KiB"})) as sidecar:
        keys = [fresh_key() for _ in range(30)]
        for key in keys:
            first = post(sidecar, key)
            assert first.status == 200 and first.body.endswith(b".")
        problem_of(post(sidecar, keys[0]), 409, "done")
        assert_replay(post(sidecar, keys[-1]), first)
        assert heads(app) == 30
        assert store_page(sidecar)["memory_bytes"] <= 1 << 20


@pytest.mark.parametrize("kind", ["memory", "log"])
def test_a_flood_of_responses_stops_no_new_key(kind):
    with StoreKind(kind, max_memory="1MiB") as store, endpoints(numbered(20_000)) as (app,), \
            sidecar_with(store, keyed_body(app.port)) as sidecar:
        keys = [fresh_key() for _ in range(150)]
        assert {post(sidecar, key).status for key in keys} == {200}
        assert {post(sidecar, key).status for key in keys} == ({200} if kind == "log" else {200, 409})
        assert heads(app) == len(keys)


def alert_with(sidecar, text):
    return wait_until(lambda: [one for one in sidecar.json("/overview")["alerts"] if text in one["what"]],
                      DEADLINE, f"an alert with '{text}'")[0]


def test_log_store_warns_when_filling_and_then_evicts_oldest_responses():
    with StoreKind("log", movable_clock=True, max_disk="16MiB") as store, \
         endpoints(numbered(200_000)) as (app,), sidecar_with(store, keyed_body(app.port)) as sidecar:
        keys = [fresh_key() for _ in range(100)]
        assert {post(sidecar, key).status for key in keys[:20]} == {200}
        store.pass_time(60)
        assert "at this rate the store will be full in" in store_page(sidecar)["forecast"]
        assert not alert_with(sidecar, "B to keep keys for their TTL")["failing"]
        responses = {key: post(sidecar, key) for key in keys[20:]}
        sidecar.wait_for_log("max_disk is full")
        store.pass_time(5)
        assert not alert_with(sidecar, "keeps responses for only")["failing"]
        sidecar.kill()
        assert sum(file.stat().st_size for file in store.directory.iterdir()) <= 16 << 20
        start_again(sidecar)
        problem_of(post(sidecar, keys[0]), 409, "done")
        for key in keys[-40:]:
            assert_replay(post(sidecar, key), responses[key])
        assert state_of(sidecar, keys[0]) == "done"
        assert {entry["key"] for entry in listed(sidecar)} >= set(keys)
        assert heads(app) == len(keys)


@pytest.mark.slow
def test_a_full_store_in_memory_refuses_keys_and_later_names_the_ttl_that_remains():
    with StoreKind("memory", movable_clock=True, max_memory="1MiB") as store, \
         endpoints(numbered()) as (app,), sidecar_with(store, keyed_body(app.port)) as sidecar:
        post_until_store_fails(sidecar)
        store.pass_time(5)
        assert alert_with(sidecar, "is rejecting new keys")["failing"]
        store.pass_time(3 * 3600)
        assert post(sidecar, fresh_key()).status == 200
        store.pass_time(5)
        assert "executed again" in alert_with(sidecar, "keeps keys for only 3 hours")["action"]


def test_only_requests_with_a_key_wait_for_the_index():
    with StoreKind("log") as store, endpoints(numbered()) as (app,):
        # Make the index file a named pipe. The store's thread then blocks in open() until the test opens the
        # pipe for writing.
        index = store.directory / "0000000000000001.index"
        os.mkfifo(index)
        with Sidecar(keyed_body(app.port) + store.table()) as sidecar, posted(sidecar, fresh_key()) as client:
            assert sidecar.admin("/live").status == 200
            assert post(sidecar).body == b"execution 1"
            with open(index, "r+b", buffering=0):
                assert client.response().body == b"execution 2"


def outcomes(sidecar):
    metrics = scrape(sidecar)
    return {dict(pairs)["outcome"]: value for (name, pairs), value in metrics.samples.items()
            if name == "outrider_idempotency_requests_total" and value}


def test_a_duplicate_whose_wait_ends_before_redis_replies_gets_409():
    """The store is slow but has not failed, so `on_store_error` must not forward the duplicate."""
    settings = {"wait_timeout": "100ms", "on_store_error": "forward"}
    with StoreKind("redis") as store, endpoints(Turns(gate := Gate(), echo)) as (app,), \
            sidecar_with(store, keyed_body(app.port, settings)) as sidecar, \
            posted(sidecar, key := fresh_key()) as original, sidecar.client() as duplicate:
        wait_until(lambda: gate.waiting == 1)
        with clock.stopped():
            store.redis.signal(signal.SIGSTOP)
            duplicate.send(post_bytes(key))
            clock.advance(0.2)
            assert not is_readable(duplicate.sock), "only the store knows whether this is a duplicate"
            store.redis.signal(signal.SIGCONT)
        response = duplicate.response()
        gate.open()
        assert heads(app) == 1, "the duplicate was executed"
        assert "timed out" in problem_of(response, 409, "in-flight")["detail"]
        first = original.response()
        assert_replay(post(sidecar, key), first)


def test_no_request_waits_beyond_max_waiting():
    gate = Gate(numbered())
    with StoreKind("memory", max_waiting=2) as store, endpoints(gate) as (app,), \
            sidecar_with(store, keyed_body(app.port), workers=2) as sidecar:
        key = fresh_key()
        with posted(sidecar, key) as client, posted(sidecar, key) as second:
            wait_until(lambda: gate.waiting == 1 and waiting(sidecar) == 1)
            with posted(sidecar, key) as third:
                wait_until(lambda: waiting(sidecar) == 2)
                problem_of(post(sidecar, key), 409, "in-flight")
                gate.open()
                assert {client.response().body, second.response().body,
                        third.response().body} == {b"execution 1"}


class SmallDisk:
    """A sidecar whose store is on a 4 MiB file system in a private mount. `fill` and `empty` change its free
    space."""

    def __init__(self, store, body):
        for tool in ("unshare", "mount"):
            if not shutil.which(tool):
                pytest.skip(f"no {tool} on this machine")
        script = f'mount --make-rprivate / && mount -t tmpfs -o size=4m none {store.directory} && exec "$@"'
        self.prefix = ["unshare", "-m", "sh", "-c", script, "sh"]
        trial = subprocess.run([*self.prefix, "true"], capture_output=True, text=True, timeout=DEADLINE)
        if trial.returncode != 0:
            pytest.skip("no file system can be mounted here: " + trial.stderr.strip())
        self.sidecar = Sidecar(body + store.table(), prefix=self.prefix)
        self.directory = store.directory

    def __enter__(self):
        self.sidecar.start()
        self.inside = f"/proc/{self.sidecar.child.pid}/root{self.directory}"
        return self

    def __exit__(self, *_):
        self.sidecar.kill()

    def fill(self):
        with open(f"{self.inside}/filler", "wb", buffering=0) as file:
            try:
                while True:
                    file.write(b"x" * 4096)
            except OSError as error:
                assert error.errno == errno.ENOSPC

    def leave_free(self, share):
        space = shutil.disk_usage(self.inside)
        with open(f"{self.inside}/filler", "wb") as file:
            file.write(b"x" * int(space.free - share * space.total))

    def empty(self):
        os.unlink(f"{self.inside}/filler")


@pytest.mark.needs("namespaces")
def test_a_disk_that_fills_up_raises_an_alert():
    with StoreKind("log") as store, SmallDisk(store, keyed_body(1)) as disk:
        sidecar = disk.sidecar
        page = store_page(sidecar)
        assert page["volume_bytes_max"] == 4 << 20 and page["volume_bytes"] < 2 << 20
        disk.leave_free(0.15)
        (alert,) = wait_until(
            lambda: [one for one in sidecar.json("/overview")["alerts"] if "disk" in one["what"]],
            30, "the alert", interval=0.2)
        assert not alert["failing"] and store_page(sidecar)["ok"]
        metrics = scrape(sidecar)
        assert 0.8 <= (metrics.sum("outrider_idempotency_store_volume_bytes")
                       / metrics.sum("outrider_idempotency_store_volume_max_bytes")) < 0.9


@pytest.mark.needs("namespaces")
@pytest.mark.parametrize("policy", ["reject", "forward"])
def test_a_full_disk(policy):
    with StoreKind("log") as store, endpoints(numbered()) as (app,), \
            SmallDisk(store, keyed_body(app.port, {"on_store_error": policy})) as disk:
        sidecar = disk.sidecar
        key = fresh_key()
        first = post(sidecar, key)
        disk.fill()
        post_until_store_fails(sidecar)  # the store has preallocated some space
        assert_replay(post(sidecar, key), first)
        page = store_page(sidecar)
        assert not page["ok"] and "space" in page["problem"].lower(), page
        assert key in [entry["key"] for entry in listed(sidecar)]
        other = fresh_key()
        before = heads(app)
        responses = [post(sidecar, other) for _ in range(2)]
        if policy == "reject":
            for response in responses:
                problem_of(response, 503, "store")
                assert int(response.one("retry-after")) >= 1
            assert heads(app) == before, "what cannot be claimed is not forwarded"
        else:
            assert [response.status for response in responses] == [200, 200]
            assert heads(app) == before + 2
        outcome = {"reject": "store_error", "forward": "unprotected"}[policy]
        wait_until(lambda: any((line["idempotency"], line["flags"]) == (outcome, "IS")
                               for line in sidecar.access_lines()))
        disk.empty()
        wait_until(lambda: post(sidecar, fresh_key()).status == 200 and store_page(sidecar)["ok"], 10,
                   "the return of the store")
        again = post(sidecar, late := fresh_key())
        assert_replay(post(sidecar, late), again)
        assert_replay(post(sidecar, key), first)
        assert scrape(sidecar).sum("outrider_idempotency_store_errors_total") >= 1
        sidecar.wait_for_log("can be written again")


@pytest.mark.needs("namespaces")
def test_a_response_that_cannot_be_recorded_is_still_delivered():
    """The disk fills while the service handles the request. The client gets its response, and duplicates are
    never executed."""
    gate = Gate(numbered(100_000))
    with StoreKind("log") as store, endpoints(gate) as (app,), \
         SmallDisk(store, keyed_body(app.port, {"max_response": "512KiB"})) as disk:
        sidecar = disk.sidecar
        keys = [fresh_key() for _ in range(8)]
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(posted(sidecar, key, "/" + key)) for key in keys]
            wait_until(lambda: gate.waiting == len(keys))
            disk.fill()
            gate.open()
            responses = [client.response() for client in clients]
        assert [response.status for response in responses] == [200] * len(keys)
        lines = wait_until(lambda: len(found := sidecar.access_lines()) == len(keys) and found)
        lost = [line["path"][1:] for line in lines if "IS" in (line["flags"] or "")]
        assert lost, "eight times 100,000 bytes fit into what was left"
        for key in keys:
            again = post(sidecar, key, "/" + key)
            assert again.status in (200, 409, 503), again
            assert again.status != 200 or again.one("idempotent-replayed") == b"true"
        assert heads(app) == len(keys)


# ---- startup failures --------------------------------------------------------------------------------------


def refused_start(store, body=None):
    """Starts a sidecar that must fail to start, and returns its error message."""
    sidecar = Sidecar((body or keyed_body(1)) + store.table())
    with pytest.raises(RuntimeError) as refused:
        sidecar.start()
    shutil.rmtree(sidecar.directory, ignore_errors=True)
    text = str(refused.value)
    assert f"{sidecar.name} ended with 1 at its start" in text, text
    return text


def test_the_store_directory_is_locked_exclusively():
    with StoreKind("log") as store, endpoints(numbered()) as (app,), \
         sidecar_with(store, keyed_body(app.port)) as sidecar:
        first = post(sidecar, key := fresh_key())
        said = refused_start(store)
        assert f"{store.directory} is locked by" in said and "is another Outrider process using it?" in said
        assert_replay(post(sidecar, key), first)
        restart(sidecar)
        assert_replay(post(sidecar, key), first)


def test_a_file_in_place_of_the_directory():
    with StoreKind("log") as store:
        shutil.rmtree(store.directory)
        store.directory.write_text("")
        said = refused_start(store)
        assert f"cannot use {store.directory}" in said and "must name a directory" in said
        store.directory.unlink()
        store.directory.mkdir()


def test_missing_store_directory_is_created():
    with StoreKind("log") as store, endpoints(numbered()) as (app,):
        store.directory.rmdir()
        with sidecar_with(store, keyed_body(app.port)) as sidecar:
            first = post(sidecar, key := fresh_key())
            assert_replay(post(sidecar, key), first)
        assert list(store.directory.glob("*.wal"))


@contextlib.contextmanager
def filled_log(count=200):
    """Yields a store whose sidecar wrote `count` keys and was then killed, along with the log segment, the
    service and the keys."""
    with StoreKind("log") as store, endpoints(numbered(1000)) as (app,):
        with sidecar_with(store, keyed_body(app.port)) as sidecar:
            keys = [fresh_key() for _ in range(count)]
            with RawClient(sidecar.port) as client:
                for key in keys:
                    assert client.request(post_bytes(key)).status == 200
        (segment,) = store.directory.glob("*.wal")
        yield store, segment, app, keys


def flip(path, offset):
    with open(path, "r+b") as file:
        file.seek(offset)
        byte = file.read(1)
        file.seek(offset)
        file.write(bytes([byte[0] ^ 0xFF]))


def test_a_log_of_another_version():
    with filled_log(1) as (store, segment, _, _):
        flip(segment, 8)
        said = refused_start(store)
        assert segment.name in said and "Start the version of Outrider that wrote" in said, said
        assert "damaged" not in said, said


def test_a_damaged_log_is_served_and_kept_with_an_alert():
    def alerts():
        return [one for one in sidecar.json("/overview")["alerts"] if "damaged" in one["what"]]

    with filled_log() as (store, segment, app, keys):
        flip(segment, segment.read_bytes().index(b"execution 100"))
        damaged, kept = segment.read_bytes(), segment.with_suffix(".wal.damaged")
        for _ in range(2):
            with sidecar_with(store, keyed_body(app.port)) as sidecar:
                assert [key for key in keys if post(sidecar, key).status != 200] == [keys[99]]
                problem_of(post(sidecar, keys[99]), 409, "unknown")
                (alert,) = wait_until(alerts, DEADLINE, "the alert")
                assert segment.name in alert["details"][0] and "executed again" in alert["action"]
                wait_until(kept.exists, DEADLINE, "the damaged file's new name")
        assert heads(app) == len(keys) and kept.read_bytes() == damaged


def test_a_torn_tail_is_truncated():
    """The last record is incomplete. It is dropped, because nothing depended on it, and all earlier records
    survive."""
    with filled_log(20) as (store, segment, app, keys):
        data = segment.read_bytes().rstrip(b"\0")
        segment.write_bytes(data[:-500])
        with sidecar_with(store, keyed_body(app.port)) as sidecar:
            sidecar.wait_for_log("an incomplete record")
            for key in keys[:-1]:
                assert state_of(sidecar, key) == "done"
            assert state_of(sidecar, keys[-1]) == "unknown", "its claim is there, its answer is not"
            problem_of(post(sidecar, keys[-1]), 409, "unknown")
            assert heads(app) == 20


def test_route_with_a_missing_store():
    sidecar = Sidecar(keyed_body(1))
    with pytest.raises(RuntimeError) as refused:
        sidecar.start()
    assert ("route[1].idempotency.store" in str(refused.value)
            and '"keys"' in str(refused.value).replace("'", '"'))
    shutil.rmtree(sidecar.directory, ignore_errors=True)


def test_a_reload_may_add_a_store():
    with StoreKind("memory") as store, endpoints(numbered()) as (app,), \
         sidecar_with(store, keyed_body(app.port)) as sidecar:
        first = post(sidecar, key := fresh_key())
        more = toml_table("[store.more]", {"kind": "memory"})
        code, response = sidecar.reload(keyed_route("other", {"store": "more"}) + cluster("app", app.port)
                                        + store.table() + more)
        assert code == 200, response
        assert [post(sidecar, key).body for _ in range(2)] == [b"execution 2"] * 2
        assert {one["store"] for one in sidecar.json("/idempotency")["stores"]} == {"keys", "more"}
        assert sidecar.reload(keyed_body(app.port) + store.table() + more)[0] == 200
        assert_replay(post(sidecar, key), first)


def remove_store(sidecar, app):
    assert sidecar.reload(route("all", cluster="app") + cluster("app", app.port))[0] == 200
    assert sidecar.json("/idempotency")["stores"] == []


def wait_until_closed(sidecar):
    wait_until(lambda: "store keys: closed" in sidecar.log(limit=None), 20, "the close of the store")


def test_a_removed_store_closes_after_its_last_request_and_reopens_with_its_keys(store):
    gate = Gate(numbered())
    with endpoints(gate) as (app,), sidecar_with(store, keyed_body(app.port)) as sidecar:
        with_store = sidecar.body
        with posted(sidecar, key := fresh_key()) as client:
            wait_until(lambda: gate.waiting == 1)
            remove_store(sidecar, app)
            code, response = sidecar.reload(keyed_body(app.port) + store.table(max_waiting=7))
            assert code != 200 and "is still in use" in str(response)
            gate.open()
            first = client.response()
        wait_until_closed(sidecar)
        if store.redis:
            clients = "return tonumber(string.match(redis.call('INFO'), 'connected_clients:(%d+)'))"
            wait_until(lambda: store.redis.ask("EVAL", clients, "0") == b":1")
        # The log can be opened again only if the previous store has released its lock.
        assert sidecar.reload(with_store)[0] == 200
        if store.shared:
            wait_for_store(sidecar)
        assert_replay(post(sidecar, key), first)


@pytest.mark.parametrize("kind", ["memory", *DURABLE])
def test_a_store_that_is_added_again_while_it_drains_keeps_its_keys(kind):
    gate = Gate(numbered())
    with StoreKind(kind) as store, endpoints(gate) as (app,), \
         sidecar_with(store, keyed_body(app.port)) as sidecar:
        with_store = sidecar.body
        with posted(sidecar, key := fresh_key()) as client:
            wait_until(lambda: gate.waiting == 1)
            remove_store(sidecar, app)
            assert sidecar.reload(with_store)[0] == 200
            gate.open()
            first = client.response()
        if store.shared:
            wait_for_store(sidecar)
        assert_replay(post(sidecar, key), first)
        assert "store keys: closed" not in sidecar.log(limit=None)


def test_a_removed_redis_raises_no_alert():
    with StoreKind("redis") as store, endpoints(numbered()) as (app,), \
         sidecar_with(store, keyed_body(app.port)) as sidecar:
        def alerts():
            return [one for one in sidecar.json("/overview")["alerts"] if one["what"].startswith("Store ")]

        store.redis.kill()
        wait_until(alerts, 30, "the alert of the failed store")
        remove_store(sidecar, app)
        wait_until_closed(sidecar)
        assert not alerts()


# ---- shutdown ----------------------------------------------------------------------------------------------


def test_a_drain_waits_for_an_exchange_whose_client_has_left(store):
    gate = Gate(numbered())
    with endpoints(gate) as (app,), \
         sidecar_with(store, keyed_body(app.port), drain={"timeout": "60s"}) as sidecar:
        key = fresh_key()
        client = RawClient(sidecar.port)
        client.send(post_bytes(key))
        wait_until(lambda: gate.waiting == 1)
        client.reset()
        wait_until(lambda: scrape(sidecar).sum("outrider_http_downstream_connections") == 0)
        sidecar.signal(signal.SIGTERM)
        wait_until(lambda: not accepts(sidecar.port), 10, "the listener's end")
        assert sidecar.alive(), "an exchange is under way"
        gate.open()
        assert sidecar.wait() == 0, sidecar.log()
        sidecar.kill()
        start_again(sidecar)
        response = post(sidecar, key)
        assert (response.body, response.one("idempotent-replayed")) == (b"execution 1", b"true")
        assert heads(app) == 1


def test_drain_timeout_leaves_the_outcome_unknown():
    gate = Gate(numbered())
    with StoreKind("log") as store, endpoints(gate) as (app,), \
            sidecar_with(store, keyed_body(app.port), drain={"timeout": "100ms"}) as sidecar:
        key = fresh_key()
        with posted(sidecar, key), posted(sidecar, key):
            wait_until(lambda: gate.waiting == 1 and waiting(sidecar) == 1)
            sidecar.signal(signal.SIGTERM)
            sidecar.wait()
        sidecar.kill()
        sidecar.start()
        gate.open()
        problem_of(post(sidecar, key), 409, "unknown")
        assert heads(app) == 1
