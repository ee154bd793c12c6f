"""Keys that the version before `other-credentials` stored are still found. Never regenerate these bytes.

That version got three requests like pay(): "plain" at the host "test", "port" and "lost" at "test:80".
The application closed the connection of "lost".
"""
import base64
import hashlib
import itertools

import pytest

from harness.keyed import StoreKind, digest_of, forget, keyed_body, listed, post, problem_of, sidecar_with
from harness.resilience import Turns, endpoints, heads, status

# The first segment, without its last zeros. The clock stood in the year 2196, so the keys do not expire.
SEGMENT = base64.b64decode(
    "T1VUUldBTAoBAAAAAAAAAN9R3QxXF3Bem+2HEtShaUMBAAAAAAAAAEUGtSrU7/awEtG0XWEAAAEAAAAAMAAAAPkdR8W9YV7pAaZA"
    "zlZ99f/7BofnlHozrko7F6nbnkvjLulCgwLGlI/hSAP/ZqH22ISW9Rn3r1FaZeZ2yd5zmmeLaGsbvK+KeCUBAAAAAAAAAE3RMwtk"
    "bxkATTELKXhvGQB42aIpU/fBlAAAAAAAAACmduG0cAAAAQEAAACwAAAApi2UPJbN7H0CpkDOVn31//sGh+eUejOuSjsXqdueS+Mu"
    "6UKDAsaUj+FIA/9mofbYhJb1GfevUVpl5nbJ3nOaZ4toaxu8r4p4JQEAAAAAAAAATdEzC2RvGQBNMQspeG8ZAMkACAAAAFJlYXNv"
    "bg0KBQAAAGZpcnN0r88GhWEAAAECAAAAOAEAAAN01LlXCT2vAV2aWjJspQwoYwAa5m1UezVkPdfPYV7uCmTlBG2ZOJ0RSAP/ZqH2"
    "2ISW9Rn3r1FaZeZ2yd5zmmeLaGsbvK+KeCUCAAAAAAAAACnwMwtkbxkAKVALKXhvGQBVow1+GwN9hgAAAAAAAADrqlcucQAAAQMA"
    "AAC4AQAAbOSceuAx9joCXZpaMmylDChjABrmbVR7NWQ9189hXu4KZOUEbZk4nRFIA/9mofbYhJb1GfevUVpl5nbJ3nOaZ4toaxu8"
    "r4p4JQIAAAAAAAAAKfAzC2RvGQApUAspeG8ZAMkACAAAAFJlYXNvbg0KBgAAAHNlY29uZAAAAAAAAABLFPEeYQAAAQQAAABIAgAA"
    "Us8rm40HlM4BvkdnnMDPuqAYuHU+m0pmF6LTW4HAFA30UxbKuU0vu2tIA/9mofbYhJb1GfevUVpl5nbJ3nOaZ4toaxu8r4p4JQMA"
    "AAAAAAAAzA80C2RvGQDMbwspeG8ZAL/w8mLIWFH1AAAAAAAAAGJIFABaAAABBQAAAMgCAACtboTHfNqG+gS+R2ecwM+6oBi4dT6b"
    "SmYXotNbgcAUDfRTFsq5TS+7a0gD/2ah9tiElvUZ969RWmXmdsnec5pni2hrG7yvinglAwAAAAAAAADMDzQLZG8ZAMxvCyl4bxk="
).ljust(256 * 1024, b"\0")

FINGERPRINT = bytes.fromhex("4803ff66a1f6d88496f519f7af515a65e676c9de739a678b686b1bbcaf8a7825")
LOST = "be47679cc0cfbaa018b8753e9b4a6617a2d35b81c0140df45316cab94d2fbb6b"
CLAIM = {"fingerprint": FINGERPRINT, "token": "8111060022816815685", "generation": "21", "again": "0",
         "claimed": "1798229882983476", "lease_end": "1798230187983476", "expires": "7159436282983476"}
DONE = {**CLAIM, "phase": "done", "status": "201", "headers": "Reason\r\n"}
HASHES = {"a640ce567df5fffb0687e7947a33ae4a3b17a9db9e4be32ee9428302c6948fe1": {**DONE, "body": "first"},
          "5d9a5a326ca50c2863001ae66d547b35643dd7cf615eee0a64e5046d99389d11": {**DONE, "body": "second"},
          LOST: {**CLAIM, "phase": "unknown", "why": "0"}}


def pay(sidecar, key, host, token="a", body=b"amount=1"):
    fields = [("Idempotency-Key", key), ("Authorization", "Bearer " + token)]
    return sidecar.get("/pay", host=host, method="POST", body=body, fields=fields)


def fill(store):
    if store.kind == "log":
        (store.directory / "00000000000000000001.wal").write_bytes(SEGMENT)
        return
    for digest, fields in HASHES.items():
        words = [word for pair in fields.items() for word in pair]
        assert store.redis.ask("HSET", "outrider:" + digest, *words) == b":%d" % len(fields)


@pytest.mark.parametrize("kind", ["log", "redis"])
def test_old_keys_are_replayed_beside_new_ones(kind):
    with StoreKind(kind) as store, endpoints(status(201, b"new")) as (app,):
        fill(store)
        with sidecar_with(store, keyed_body(app.port)) as sidecar:
            assert pay(sidecar, "new", "test").body == b"new"
        with sidecar_with(store, keyed_body(app.port)) as sidecar:
            for key, host, body in [("plain", "test", b"first"), ("plain", "test:80", b"first"),
                                    ("port", "test:80", b"second"), ("new", "test:80", b"new")]:
                response = pay(sidecar, key, host)
                assert (response.status, response.body,
                        response.one("idempotent-replayed")) == (201, body, b"true")
            problem_of(pay(sidecar, "port", "test:80", body=b"amount=2"), 422, "reused")
            problem_of(pay(sidecar, "new", "test", token="b"), 409, "other-credentials")
            assert problem_of(pay(sidecar, "lost", "test:80"), 409, "unknown")["key"] == LOST
            assert heads(app) == 1

            assert [(entry["id"], entry["key"]) for entry in listed(sidecar)
                    if entry["state"] == "unknown"] == [(LOST, "")]
            assert forget(sidecar, LOST).status == 200
            assert forget(sidecar, LOST).status == 404
            assert pay(sidecar, "lost", "test:80").body == b"new"


def test_the_older_version_sees_a_new_key_of_a_default_port_as_in_flight():
    """That version looks for the key "lost" at "test:80" under LOST, and executes the request if it finds
    none."""
    with StoreKind("redis") as store, endpoints(Turns(status(429), status(201, b"new"))) as (app,):
        with sidecar_with(store, keyed_body(app.port)) as sidecar:
            assert [pay(sidecar, "lost", "test:80").status for _ in range(3)] == [429, 201, 201]
            assert heads(app) == 2
            script = ("local k = redis.call('HMGET', KEYS[1], 'phase', 'fingerprint', 'lease_end', "
                      "'expires') return k[1] == 'in_flight' and k[2] == ARGV[1] and k[3] == k[4]")
            assert store.redis.ask("EVAL", script, "1", "outrider:" + LOST, FINGERPRINT) == b":1"


MULTIPART, PARTS = b"multipart/mixed; boundary=b", b"--b\r\n\r\nfile\r\n--b--\r\n"


def upload(sidecar, *fields):
    return post(sidecar, "upload", body=PARTS, fields=[("Content-Type", MULTIPART.decode()), *fields])


def former_digests():
    """Returns the fingerprint and the operation of upload() in the versions that counted the boundary."""
    def digest(*parts, raw=b"", last=b""):
        def part(text):
            return len(text).to_bytes(8, "little") + text

        return hashlib.sha256(part(parts[0]) + raw + b"".join(map(part, parts[1:])) + last).digest()

    fingerprint = digest(b"outrider fingerprint 1", b"POST", b"/pay",
                         last=b"1" + len(MULTIPART).to_bytes(8, "little") + MULTIPART + PARTS)
    shared = digest(b"outrider key 1", b"all", b"upload", raw=bytes(8))
    return fingerprint, digest(b"outrider operation 1", b"", raw=shared + fingerprint).hex()


def test_a_multipart_request_that_was_stored_with_its_boundary_is_replayed():
    fingerprint, operation = former_digests()
    with StoreKind("redis") as store, endpoints(status(201)) as (app,):
        fields = {**DONE, "body": "first", "fingerprint": fingerprint, "operation": operation}
        store.redis.ask("HSET", "outrider:" + digest_of("upload"), *itertools.chain(*fields.items()))
        store.redis.ask("HSET", "outrider:operation:" + operation, "key", digest_of("upload"))
        with sidecar_with(store, keyed_body(app.port)) as sidecar:
            assert upload(sidecar).body == b"first"
            problem_of(upload(sidecar, ("Authorization", "new")), 409, "other-credentials")
            assert heads(app) == 0


@pytest.mark.parametrize("code, held", [(201, True), (400, False), (429, False)])
def test_the_older_version_finds_the_holder_of_a_new_multipart_operation(code, held):
    # The older version's claim makes this check before it executes a request with other credentials.
    script = ("local name = redis.call('HGET', 'outrider:operation:' .. ARGV[1], 'key') "
              "return name and redis.call('HGET', 'outrider:' .. name, 'operation') == ARGV[1]")
    with StoreKind("redis") as store, endpoints(status(code)) as (app,):
        with sidecar_with(store, keyed_body(app.port)) as sidecar:
            assert upload(sidecar).status == code
            assert (store.redis.ask("EVAL", script, "0", former_digests()[1]) == b":1") == held
            assert upload(sidecar, ("Authorization", "new")).status == (409 if held else code)
