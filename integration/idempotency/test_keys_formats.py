"""Stored fingerprints never change. A store in a format that this version cannot read is rejected, and left
untouched.

Version 0.1 wrote SEGMENT, for requests like post_as() with the user "a". Never regenerate these bytes.
"""
import base64
import hashlib

import pytest

from harness.idempotency.keyed import StoreKind, keyed_body, post, post_as, problem_of, store_page
from harness.sidecar import Sidecar, cluster, listener, route, run, wait_until
from harness.traffic.resilience import endpoints, heads, status

# The segment has two records and an incomplete third one. If it were opened as the current format, that
# record would be truncated.
SEGMENT = base64.b64decode(
    "T1VUUldBTAoBAAAAAAAAAN9R3QxXF3Bem+2HEtShaUMBAAAAAAAAAEUGtSrU7/awEtG0XWEAAAEAAAAAMAAAAPkdR8W9YV7pAaZA"
    "zlZ99f/7BofnlHozrko7F6nbnkvjLulCgwLGlI/hSAP/ZqH22ISW9Rn3r1FaZeZ2yd5zmmeLaGsbvK+KeCUBAAAAAAAAAE3RMwtk"
    "bxkATTELKXhvGQB42aIpU/fBlAAAAAAAAACmduG0cAAAAQEAAACwAAAApi2UPJbN7H0CpkDOVn31//sGh+eUejOuSjsXqdueS+Mu"
    "6UKDAsaUj+FIA/9mofbYhJb1GfevUVpl5nbJ3nOaZ4toaxu8r4p4JQEAAAAAAAAATdEzC2RvGQBNMQspeG8ZAMkACAAAAFJlYXNv"
    "bg0KBQAAAGZpcnN0r88GhWEAAAECAAAAOAEAAAN01LlXCT2vAV2aWjJspQwoYwAa5m1UezVkPdfPYV7uCmTlBG2ZOJ0RSAP/ZqH2"
)


def dump_of(redis, name):
    script = "return {ok = redis.sha1hex(redis.call('DUMP', KEYS[1])) .. redis.call('TTL', KEYS[1])}"
    return redis.ask("EVAL", script, "1", name)


@pytest.mark.parametrize("content, words", [
    (SEGMENT, "start the version of Outrider that wrote the record"),
    (SEGMENT[:48], "has format version 1")], ids=["records", "header"])
def test_a_log_of_another_format_is_refused_and_not_truncated(tmp_path, content, words):
    with StoreKind("log") as store:
        segment = store.directory / "00000000000000000001.wal"
        segment.write_bytes(content)
        config = tmp_path / "outrider.toml"
        config.write_text('[admin]\nlisten = "127.0.0.1:0"\n' + listener(0) + keyed_body(1) + store.table())
        done = run("run", "-c", config)
        assert done.returncode != 0
        assert words in done.stdout + done.stderr
        assert list(store.directory.glob("*.wal*")) == [segment] and segment.read_bytes() == content


@pytest.mark.parametrize("command", ["SET outrider:generation 21", "HSET outrider:generation format 4"],
                         ids=["format 1", "format 4"])
def test_a_redis_key_of_another_format_is_refused_and_unchanged(command):
    marker = command.split()[1]
    with StoreKind("redis") as store, endpoints(status(201)) as (app,):
        store.redis.ask(*command.split())
        before = dump_of(store.redis, marker)
        with Sidecar(keyed_body(app.port) + store.table()) as sidecar:
            sidecar.wait_for_log("a format that this version cannot read")
            problem_of(post_as(sidecar, "new", "a"), 503, "store")
            assert f"`DEL {marker}`" in store_page(sidecar)["problem"]
            assert heads(app) == 0 and store.redis.ask("DBSIZE") == b":1"
            assert before.startswith(b"+") and dump_of(store.redis, marker) == before
            store.redis.ask("DEL", marker)
            wait_until(lambda: post_as(sidecar, "new", "a").status == 201)


def number(value):
    return value.to_bytes(8, "little")


def parts(*texts):
    return b"".join(number(len(text)) + text for text in texts)


def test_a_stored_fingerprint_covers_the_same_parts_of_a_request_in_every_release():
    """A missing part lets a different request get a replay. Any other change rejects valid retries after an
    upgrade."""
    small, upload = b"amount=1", b"x" * 3000
    content_type = b"1" + parts(b"text/plain")

    def whole(target):
        return parts(b"outrider fingerprint 1", b"PATCH", target) + content_type + small

    cases = [("/pay/7?to=ann", small, whole(b"/pay/7?to=ann")),
             ("/Pay/8/?to=ann", small, whole(b"/pay/8?to=ann")),
             ("/ranged?to=ann", small, whole(b"/ranged?to=ann\nacme")),
             ("/pay/9?to=ann", upload, parts(b"outrider upload 1", b"PATCH", b"/pay/9?to=ann") + content_type
              + parts(upload[:1024]) + number(3000))]
    keys = {"store": "keys", "max_request": "1KiB"}
    with StoreKind("log") as store, endpoints(status(201)) as (app,):
        routes = (route("pay", match={"path": "/pay/{id}"}, cluster="app", idempotency=keys)
                  + route("ranged", match={"path": "/ranged"}, idempotency=keys,
                          ranges={"key": "header:X-Shard", "from": {"": "app"}})
                  + route("rest", cluster="app"))
        with Sidecar(routes + cluster("app", app.port) + store.table()) as sidecar:
            for index, (target, body, hashed) in enumerate(cases):
                fields = [("Content-Type", "text/plain"), ("X-Shard", "acme")]
                assert post(sidecar, str(index), target, body, "PATCH", fields).status == 201
                log = b"".join(segment.read_bytes() for segment in store.directory.glob("*.wal"))
                is_stored = hashlib.sha256(hashed).digest() in log
                assert is_stored, f"the fingerprint of {target} changed"
