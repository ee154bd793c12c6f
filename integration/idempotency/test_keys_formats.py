"""Keys in a format that this version does not read are refused, and left untouched.

Version 0.1 wrote SEGMENT and OLD_HASH, for requests like pay(). Never regenerate these bytes.
"""
import base64

from harness.keyed import StoreKind, digest_of, keyed_body, post, problem_of, sidecar_with
from harness.resilience import endpoints, heads, status
from harness.sidecar import listener, run

# The segment has two records and a torn third one, which a log of this format would lose.
SEGMENT = base64.b64decode(
    "T1VUUldBTAoBAAAAAAAAAN9R3QxXF3Bem+2HEtShaUMBAAAAAAAAAEUGtSrU7/awEtG0XWEAAAEAAAAAMAAAAPkdR8W9YV7pAaZA"
    "zlZ99f/7BofnlHozrko7F6nbnkvjLulCgwLGlI/hSAP/ZqH22ISW9Rn3r1FaZeZ2yd5zmmeLaGsbvK+KeCUBAAAAAAAAAE3RMwtk"
    "bxkATTELKXhvGQB42aIpU/fBlAAAAAAAAACmduG0cAAAAQEAAACwAAAApi2UPJbN7H0CpkDOVn31//sGh+eUejOuSjsXqdueS+Mu"
    "6UKDAsaUj+FIA/9mofbYhJb1GfevUVpl5nbJ3nOaZ4toaxu8r4p4JQEAAAAAAAAATdEzC2RvGQBNMQspeG8ZAMkACAAAAFJlYXNv"
    "bg0KBQAAAGZpcnN0r88GhWEAAAECAAAAOAEAAAN01LlXCT2vAV2aWjJspQwoYwAa5m1UezVkPdfPYV7uCmTlBG2ZOJ0RSAP/ZqH2"
)

OLD_HASH = {"fingerprint": bytes.fromhex("4803ff66a1f6d88496f519f7af515a65e676c9de739a678b686b1bbcaf8a7825"),
            "token": "8111060022816815685", "generation": "21", "again": "0", "claimed": "1798229882983476",
            "lease_end": "1798230187983476", "expires": "7159436282983476", "phase": "done", "status": "201",
            "headers": "Reason\r\n", "body": "first"}


def pay(sidecar, key, token="a"):
    return post(sidecar, key, fields=[("Authorization", "Bearer " + token)])


def name_of(key):
    return "outrider:" + digest_of(key, scope=[("credentials", "authorization: Bearer a")])


def put_hash(redis, name, fields):
    words = [word for pair in fields.items() for word in pair]
    assert redis.ask("HSET", name, *words) == b":%d" % len(fields)


def dump_of(redis, name):
    script = "return {ok = redis.sha1hex(redis.call('DUMP', KEYS[1])) .. redis.call('TTL', KEYS[1])}"
    return redis.ask("EVAL", script, "1", name)


def test_a_log_of_another_format_is_refused_and_not_truncated(tmp_path):
    with StoreKind("log") as store:
        segment = store.directory / "00000000000000000001.wal"
        segment.write_bytes(SEGMENT)
        config = tmp_path / "outrider.toml"
        config.write_text('[admin]\nlisten = "127.0.0.1:0"\n' + listener(0) + keyed_body(1) + store.table())
        done = run("run", "-c", config)
        assert done.returncode != 0
        assert "start the version of outrider that wrote the record" in done.stdout + done.stderr
        assert list(store.directory.glob("*.wal*")) == [segment] and segment.read_bytes() == SEGMENT


def test_a_redis_key_of_another_format_is_refused_and_unchanged():
    with StoreKind("redis") as store, endpoints(status(201)) as (app,):
        put_hash(store.redis, name_of("plain"), OLD_HASH)
        before = dump_of(store.redis, name_of("plain"))
        with sidecar_with(store, keyed_body(app.port)) as sidecar:
            assert pay(sidecar, "plain").status == 503
            sidecar.wait_for_log("holds keys in a format that this version does not read")
            assert heads(app) == 0
            assert pay(sidecar, "new").status == 201
        assert before.startswith(b"+") and dump_of(store.redis, name_of("plain")) == before


def test_redis_fields_that_are_no_longer_written_are_still_read():
    with StoreKind("redis") as store, endpoints(status(201)) as (app,):
        put_hash(store.redis, name_of("alias"), {**OLD_HASH, "alias_of": "0" * 64})
        with sidecar_with(store, keyed_body(app.port)) as sidecar:
            assert pay(sidecar, "upload").status == 201
            script = ("return redis.call('HSET', KEYS[1], 'operation', 'with its boundary', "
                      "'multipart_operation', redis.call('HGET', KEYS[1], 'operation'))")
            assert store.redis.ask("EVAL", script, "1", name_of("upload")) == b":1"
            assert pay(sidecar, "upload").one("idempotent-replayed") == b"true"
            problem_of(pay(sidecar, "upload", token="b"), 409, "other-credentials")
            assert pay(sidecar, "alias").status == 201 and heads(app) == 2
