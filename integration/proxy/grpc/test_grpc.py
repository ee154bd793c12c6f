"""gRPC calls between grpcio's client and grpcio's server (docs/http2.md)."""
import os
import signal

import pytest

from harness import clock, free_port
from harness.clock import DEADLINE
from harness.idempotency.keyed import KINDS, StoreKind, fresh_key
from harness.leadership.ledger_group import Group
from harness.protocols.grpc_calls import STORE, Hangs, Talk
from harness.protocols.grpc_peers import GrpcServer, begin, call, channel, echo, fails, grpc, result
from harness.protocols.http2_upstream import INTERNAL_ERROR, Http2Upstream
from harness.protocols.pki import ADMIN, LEDGER, ROOT, WEB, TlsSidecar, TlsUpstream
from harness.sidecar import Sidecar, cluster, route, wait_until
from harness.traffic.resilience import (GENEROUS_RETRY, Subject, endpoint_of, line_of, wait_for_state,
                                        wait_until_idle)

STRICT = {"outlier": {"consecutive_failures": 2, "max_ejected_percent": 100}}


@pytest.fixture(scope="module")
def running():
    made = Subject()
    with made.sidecar:
        yield made


@pytest.fixture
def subject(running):
    running.sidecar.inbound = {}
    yield running
    wait_until_idle(running.sidecar)


def fails_late(code):
    def script(requests, context):
        yield b"part"
        fails(code)(requests, context)
    return script


def with_metadata(requests, context):
    context.send_initial_metadata([("first", "1")])
    context.set_trailing_metadata([("last-bin", b"\0\xff"), ("accepted-rows", "2"), ("x-request-id", "3")])
    yield from requests


def test_unary_and_streaming_calls(subject):
    large = os.urandom(2 << 20)
    with GrpcServer(with_metadata, lambda r, _: iter([next(r)] * 300), lambda r, _: iter([b"".join(r)]),
                    echo) as server:
        with channel(subject.serve(server.port).port) as through:
            response, done = through.unary_unary("/t.T/M").with_call(large, timeout=20,
                                                                     metadata=[("mine-bin", b"\1")])
            assert (response == large and ("first", "1") in done.initial_metadata()
                    and ("last-bin", b"\0\xff") in done.trailing_metadata())
            assert {"accepted-rows", "x-request-id"} <= set(dict(done.trailing_metadata()))
            assert server.calls[0].metadata["mine-bin"] == b"\1"
            assert result(begin(through, b"y" * 1000))[:2] == (0, [b"y" * 1000] * 300)
            assert through.stream_unary("/t.T/M")(iter([b"z" * 1000] * 300), timeout=20) == b"z" * 300_000
            talk = Talk(through)
            for message in (b"a", b"", large, b"b"):
                talk.say(message)
            assert talk.end().code == 0
    wait_until(lambda: subject.counted("outrider_grpc_requests_total", route="all", grpc_code="0") == 4)


def test_each_grpc_status_reaches_the_client_and_counts_as_an_http_status(subject):
    statuses = dict(
        enumerate([499, 500, 400, 504, 404, 409, 403, 429, 400, 409, 400, 404, 500, 503, 500, 401], 1))
    with GrpcServer(*((fails if code % 2 else fails_late)(code) for code in statuses)) as server:
        sidecar = subject.serve(server.port)
        with channel(sidecar.port) as through:
            for code in statuses:
                got = result(begin(through, method=f"/status/{code}"))
                assert (got.code, got.details) == (code, "from the server")
    for code, status in statuses.items():
        assert line_of(sidecar, f"/status/{code}").items() >= {"status": status, "grpc_status": code}.items()
    assert subject.counted("outrider_grpc_requests_total",
                           grpc_code="14") == subject.counted("outrider_http_requests_total", code="503") == 1


@pytest.mark.parametrize("safe, key, script, code, calls", [
    (False, False, fails(14), 14, 1),
    (True, False, fails(14), 0, 2), (False, True, fails(14), 0, 2), (True, False, fails(3), 3, 1),
    (True, False, fails_late(14), 14, 1), (True, False, fails(14, grpc_retry_pushback_ms="-1"), 14, 1),
    (True, False, fails(14, grpc_retry_pushback_ms="1"), 0, 2),
    (True, False, fails(14, grpc_retry_pushback_ms="5000"), 14, 1)])
def test_retries_need_a_key_or_a_safe_route_and_trailers_only(subject, safe, key, script, code, calls):
    with GrpcServer(script, echo) as server:
        sidecar = subject.serve(server.port, safe=safe, upstream_deduplicates=True, retry=GENEROUS_RETRY,
                                idempotency={"store": "keys"}, more=STORE)
        got = call(sidecar, b"same", **({"idempotency_key": fresh_key()} if key else {}))
        assert (got.code, len(server.calls), got.messages == [b"same"]) == (code, calls, code == 0)


def test_a_cancel_reaches_the_server(subject):
    with GrpcServer(slow := Hangs(b"first")) as server, channel(subject.serve(server.port).port) as through:
        next(stream := begin(through))
        stream.cancel()
        assert slow.ended.wait(DEADLINE)
        wait_until(lambda: subject.counted("outrider_grpc_requests_total", grpc_code="1") == 1)


@pytest.mark.parametrize("keys, sent, left", [
    ({}, {"timeout": None}, None), ({}, {"timeout": 1000}, 1000), ({"timeout": "5m"}, {"timeout": 1000}, 300),
    ({}, {"timeout": 1000, "outrider_deadline_ms": "50000"}, 50),
    ({}, {"timeout": None, "idempotency_key": fresh_key()}, 360),
    ({}, {"timeout": 100, "idempotency_key": fresh_key()}, 360)])
def test_the_smallest_deadline_is_rewritten(subject, keys, sent, left):
    subject.sidecar.inbound = {"trust_forwarded": True}
    with GrpcServer() as server:
        assert call(subject.serve(server.port, idempotency={"store": "keys"}, more=STORE, **keys),
                    **sent).code == 0
    (seen,) = server.calls
    if left is None:
        assert seen.time_left > 1e6 and "outrider-deadline-ms" not in seen.metadata
    else:
        assert (seen.time_left,
                int(seen.metadata["outrider-deadline-ms"]) / 1000) == pytest.approx((left, left), abs=15)


@pytest.mark.parametrize("first", [(), (b"first",)])
@pytest.mark.parametrize("keys", [{"timeout": "300ms"}, {"cluster_keys": {"read_timeout": "300ms"}}])
def test_time_limits_of_the_file_end_a_call_with_deadline_exceeded(subject, keys, first):
    with GrpcServer(Hangs(*first)) as server:
        assert call(subject.serve(server.port, **keys), timeout=None).code == 4


@pytest.mark.parametrize("code", [1, 4])
def test_a_key_is_unknown_after_the_server_gave_its_call_up(subject, code):
    with GrpcServer(fails(code)) as server:
        keys = {"store": "keys", "not_executed": ["5xx"]}
        sidecar, key = subject.serve(server.port, idempotency=keys, more=STORE), fresh_key()
        assert [call(sidecar, idempotency_key=key).code for _ in range(2)] == [code, 9]
    assert len(server.calls) == 1


def test_a_request_that_does_not_end_meets_the_body_idle_timeout_of_the_file(subject):
    subject.sidecar.inbound = {"body_idle_timeout": "200ms"}
    with GrpcServer() as server, channel(subject.serve(server.port).port) as through:
        talk = Talk(through)
        got = result(talk.call)
        talk.end()
        assert got.code == 4 and "proxy-status" in got.trailers


def test_per_try_timeout_ends_with_the_head_of_a_stream(subject):
    def script(requests, context):
        yield from requests
        clock.sleep(1.2)

    with GrpcServer(script) as server, \
         channel(subject.serve(server.port, safe=True, retry={"per_try_timeout": "1s"}).port) as through:
        (talk := Talk(through)).say(b"a")
        assert talk.end().code == 0


def test_failures_in_trailers_eject_an_endpoint_and_short_deadlines_do_not(subject):
    def at_the_deadline(stream):
        clock.sleep(0.0185)
        stream.head(200, [("grpc-status", "4")], end=True)

    with Http2Upstream(at_the_deadline) as server, \
         Http2Upstream(lambda s: s.head(200, [("grpc-status", "0")], end=True)) as other:
        sidecar = subject.serve(server.port, other.port, cluster_keys=STRICT)
        for _ in range(10):
            assert raw_call(sidecar, ("grpc-timeout", "20m")).one("grpc-status") in (b"0", b"4")
        assert endpoint_of(sidecar, server.port)["state"] == "healthy"
        server.script = lambda stream: stream.grpc_reply(b"part", 13)
        assert sorted(call(sidecar).code for _ in range(4)) == [0, 0, 13, 13]
        wait_for_state(sidecar, server.port, "ejected")


@pytest.mark.parametrize("keys, code", [
    ({}, 14),
    ({"match": {"path": "/other"}}, 12), ({"fault": {"abort": 403}}, 7), ({"rate_limit": {"rate": 0.01}}, 8),
    ({"idempotency": {"store": "keys", "require": True}, "more": STORE}, 3)])
def test_local_failures_are_trailers_only_responses(subject, keys, code):
    sidecar = subject.serve(free_port(), cluster_keys={"limits": {"hold": "1ms"}}, **keys)
    call(sidecar)
    got = call(sidecar)
    assert (got.code, got.head, "grpc-retry-pushback-ms" in got.trailers) == (code, {}, code == 8)
    assert got.details and "error=" in got.trailers["proxy-status"]


def raw_call(sidecar, *fields):
    return sidecar.get("/t.T/M", method="POST", body=bytes(5),
                       fields=[("Content-Type", "application/grpc"), *fields])


def test_bad_metadata_of_one_client_does_not_end_the_stream_of_another(subject):
    with GrpcServer() as server, channel((sidecar := subject.serve(server.port)).port) as through:
        (talk := Talk(through)).say(b"a")
        for value in ("!!!", "Q", "QR", "QUJ", "QQ,QQ", "Q=Q="):
            assert raw_call(sidecar, ("X-Bin", value)).one("grpc-status") == b"3"
        for value in ("", "QQ", "QQ==", "QUI=", "QUJD"):
            assert (b"grpc-status", b"0") in raw_call(sidecar, ("X-Bin", value)).trailers
        response = raw_call(sidecar, ("x", "a" * 20_000))
        assert response.one("grpc-status") == b"8" and response.one("proxy-status")
        talk.say(b"b")
        assert talk.end().code == 0


def test_non_grpc_responses_to_calls_eject_no_endpoint(subject):
    with Http2Upstream() as one, Http2Upstream() as other:
        sidecar = subject.serve(one.port, other.port, cluster_keys=STRICT)
        assert all((b"grpc-status", b"14") in raw_call(sidecar).trailers for _ in range(6))
        assert {endpoint_of(sidecar, upstream.port)["state"] for upstream in (one, other)} == {"healthy"}


def begun(stream):
    stream.head(200, [("content-type", "application/grpc")])
    return stream


@pytest.mark.parametrize("safe", [False, True])
@pytest.mark.parametrize("script", [
    lambda s: s.connection.close(), lambda s: s.head(200, end=True),
    lambda s: (begun(s).data(b"\0\0\0\0\7half"), s.connection.close())])
def test_a_lost_call_is_unavailable(subject, script, safe):
    with Http2Upstream(script) as upstream:
        assert call(subject.serve(upstream.port, safe=safe)).code == 14
        assert upstream.streams[0].fields["te"] == "trailers"


@pytest.mark.parametrize("after_head", [False, True])
@pytest.mark.parametrize("error, code", [(0, 13), (1, 13), (INTERNAL_ERROR, 13), (8, 1), (11, 8), (12, 7)])
def test_the_reset_of_a_live_server_reaches_the_client(subject, error, code, after_head):
    with Http2Upstream(lambda s: (begun(s) if after_head else s).reset(error)) as upstream:
        assert (call(subject.serve(upstream.port)).code, len(upstream.streams)) == (code, 1)


@pytest.mark.parametrize("end, code", [
    (lambda s: s.connection.close(), 14), (lambda s: s.reset(INTERNAL_ERROR), 13),
    (lambda s: s.data(b"", end=True), 13)])
def test_a_call_that_breaks_after_a_message_is_unavailable_only_without_its_server(subject, end, code):
    with Http2Upstream(lambda s: (begun(s).data(b"\0\0\0"), s.data(b"\0\2ok"))) as upstream, \
         channel(subject.serve(upstream.port).port) as through:
        assert next(running := begin(through)) == b"ok"
        end(upstream.streams[0])
        assert result(running).code == code


@pytest.mark.parametrize("kind", KINDS)
def test_a_replay_has_messages_status_and_trailers(kind):
    scripts = {0: with_metadata, 5: fails(5, why="gone"), 13: fails_late(13)}
    with GrpcServer(*scripts.values()) as server, StoreKind(kind) as store:
        with Sidecar(route(cluster="app", idempotency={"store": "keys"}) + cluster("app", server.port)
                     + store.table()) as sidecar:
            firsts = {key: call(sidecar, idempotency_key=key) for key in [fresh_key() for _ in scripts]}
            assert [first.code for first in firsts.values()] == list(scripts)
            if store.durable:
                sidecar.kill()
                sidecar.start()
            for (key, first), name in zip(firsts.items(), ("last-bin", "why", None)):
                again = call(sidecar, idempotency_key=key)
                assert again[:3] == first[:3] and {**again.head,
                                                   **again.trailers}["idempotent-replayed"] == "true"
                assert name is None or again.trailers[name] == first.trailers[name]
    assert len(server.calls) == 3


def test_keyed_calls_that_are_refused(subject):
    with GrpcServer(Hangs(), echo) as server:
        sidecar = subject.serve(server.port, more=STORE,
                                idempotency={"store": "keys", "in_flight": "conflict", "max_request": "4KiB",
                                             "max_response": "1KiB"})
        with channel(sidecar.port) as through:
            first = begin(through, idempotency_key=(key := fresh_key()))
            wait_until(lambda: server.calls)
            got = call(sidecar, idempotency_key=key)
            assert (got.code, int(got.trailers["grpc-retry-pushback-ms"])) == (10, 1000)
            assert call(sidecar, b"other", idempotency_key=key).code == 3
            large = b"x" * 200_000
            assert call(sidecar, large, idempotency_key=fresh_key())[:2] == (0, [large])
            server.scripts[0].go.set()
            assert result(first).code == 0
        key = fresh_key()
        assert [call(sidecar, b"x" * 2000, idempotency_key=key)[:2]
                for _ in range(2)] == [(0, [b"x" * 2000]), (9, [])]


def test_a_response_without_a_status_makes_the_outcome_unknown(subject):
    with Http2Upstream(lambda s: begun(s).data(bytes(5), end=True)) as upstream:
        sidecar, key = subject.serve(upstream.port, idempotency={"store": "keys"}, more=STORE), fresh_key()
        assert call(sidecar, idempotency_key=key).code == 13
        got = call(sidecar, idempotency_key=key)
        assert (got.code == 9
                and sidecar.admin("/idempotency/keys/" + got.trailers["outrider-key"]).status == 200)


def test_not_executed_releases_the_key_of_the_codes_that_it_names(subject):
    with GrpcServer(fails(14), fails_late(13), fails(5), echo) as server:
        keys = {"store": "keys", "not_executed": ["UNAVAILABLE", "INTERNAL", 404, "4xx"]}
        sidecar, key = subject.serve(server.port, idempotency=keys, more=STORE), fresh_key()
        assert [call(sidecar, idempotency_key=key).code for _ in range(4)] == [14, 13, 5, 5]


def test_by_default_three_codes_release_a_key(subject):
    """UNAUTHENTICATED (16), PERMISSION_DENIED (7) and UNIMPLEMENTED (12) release the key. NOT_FOUND (5) is
    stored and replayed. Although it corresponds to 404, the HTTP statuses in not_executed do not apply to
    gRPC."""
    with GrpcServer(fails(16), fails(7), fails(12), fails(5), echo) as server:
        sidecar, key = subject.serve(server.port, idempotency={"store": "keys"}, more=STORE), fresh_key()
        assert [call(sidecar, idempotency_key=key).code for _ in range(5)] == [16, 7, 12, 5, 5]


def test_a_call_may_be_corrected_after_invalid_argument(subject):
    with GrpcServer(fails(3), echo) as server:
        sidecar, key = subject.serve(server.port, idempotency={"store": "keys"}, more=STORE), fresh_key()
        bodies = b"typo", b"typo", b"corrected", b"corrected"
        assert [call(sidecar, body, idempotency_key=key).code for body in bodies] == [3, 3, 0, 0]
        assert len(server.calls) == 2


@pytest.mark.parametrize("code, executions", [(0, 1), (1, 1), (3, 2), (6, 1), (8, 2), (13, 1)])
def test_only_a_rejection_lets_other_credentials_execute_a_key(subject, code, executions):
    with GrpcServer(fails(code) if code else echo, echo) as server:
        sidecar, key = subject.serve(server.port, idempotency={"store": "keys"}, more=STORE), fresh_key()
        codes = [call(sidecar, idempotency_key=key, authorization=token).code for token in "ab"]
        assert (codes, len(server.calls)) == ([code, 0 if executions == 2 else 9], executions)


def test_a_call_with_a_key_outlives_its_deadline(subject):
    with GrpcServer(slow := Hangs()) as server:
        sidecar = subject.serve(server.port, idempotency={"store": "keys"}, more=STORE)
        assert call(sidecar, timeout=0.5, idempotency_key=(key := fresh_key())).code == 4
        assert not slow.ended.wait(0.1)
        slow.go.set()
        assert (call(sidecar, idempotency_key=key)[:2], len(server.calls)) == ((0, [b"late"]), 1)


def test_a_late_call_leaves_its_stream_to_the_clients_next_call(subject):
    subject.sidecar.inbound = {"max_streams": 1}
    with GrpcServer(slow := Hangs(), echo) as server:
        sidecar, key = subject.serve(server.port, idempotency={"store": "keys"}, more=STORE), fresh_key()
        with channel(sidecar.port) as through:
            running = begin(through, timeout=1, idempotency_key=key)
            wait_until(lambda: server.calls)
            running.cancel()
            wait_until(lambda: result(begin(through)).code == 0, 20, "a free stream", interval=0.1)
        assert not slow.ended.is_set()
        slow.go.set()
        assert call(sidecar, idempotency_key=key)[:2] == (0, [b"late"])


def test_health_checks_ask_for_the_service(subject):
    with GrpcServer() as server:
        health = {"kind": "grpc", "service": "t.T", "interval": "200ms", "timeout": "200ms",
                  "unhealthy_after": 1, "healthy_after": 1}
        sidecar = subject.serve(server.port, cluster_keys={"health": health})
        wait_until(lambda: "grpc-status 5" in str(endpoint_of(sidecar, server.port)))
        for status, state in ((1, "healthy"), (2, "unhealthy")):
            server.health["t.T"] = status
            wait_for_state(sidecar, server.port, state)


def test_a_stream_outlives_a_reload_and_ends_whole_in_a_drain():
    with GrpcServer() as old, GrpcServer() as new, \
         Sidecar(route(cluster="old") + cluster("old", old.port), drain={"timeout": "30s"}) as sidecar:
        with channel(sidecar.port) as through:
            (talk := Talk(through)).say(b"a")
            assert sidecar.reload(route(cluster="new") + cluster("new", new.port))[0] == 200
            sidecar.json("/clusters")  # the worker answers this only after it has applied the reload
            assert (result(begin(through)).code, len(new.calls)) == (0, 1)
            sidecar.signal(signal.SIGTERM)
            wait_until(lambda: call(sidecar).code == 14)
            talk.say(b"b")
            assert talk.end().code == 0
            sidecar.wait()


def test_a_call_passes_two_sidecars_and_reaches_its_server_by_mutual_tls():
    secure = {"tls": "mutual", "server_name": "ledger.internal"}
    credentials = grpc.ssl_server_credentials([(LEDGER.key.read_bytes(), LEDGER.chain)], ROOT.root,
                                              require_client_auth=True)
    with GrpcServer(credentials=credentials) as server, TlsUpstream() as without_h2:
        with TlsSidecar(route("ops", match={"path": "/t.T/Ops"}, callers=[ADMIN.name], cluster="app")
                        + route(cluster="app")
                        + cluster("app", server.port, health={"kind": "grpc", "timeout": "2s"},
                                  **secure)) as far:
            with TlsSidecar(route(cluster="far") + cluster("far", far.port, **secure), own=WEB,
                            tls="off") as near:
                assert call(near, b"x" * 200_000)[:2] == (0, [b"x" * 200_000])
                assert server.calls[0].metadata["outrider-caller"] == WEB.name
                assert call(near, method="/t.T/Ops").code == 7
                near.reload(route(cluster="far") + cluster("far", without_h2.port, **secure))
                got = call(near)
                assert got.code == 14 and "error=tls_" in got.trailers["proxy-status"]


@pytest.mark.slow
def test_calls_reach_the_leader_through_every_member():
    group = Group(kind=GrpcServer, hold="15s")
    for sidecar in group.sidecars:
        sidecar.drain_keys["timeout"] = "5m"
        sidecar.body = (sidecar.body.partition("[[cluster]]")[0]
                        + cluster("app", sidecar.ledger.port, health={"kind": "grpc", "timeout": "2s"}))
    with group:
        leader = group.leader()
        assert [call(sidecar)[:2] for sidecar in group.sidecars] == [(0, [b"x"])] * 3
        (token,) = {seen.metadata["outrider-fencing-token"] for seen in leader.ledger.calls}
        assert ["outrider-member" in seen.metadata for seen in leader.ledger.calls] == [False] * 3
        follower = next(sidecar for sidecar in group.sidecars if sidecar is not leader)
        large = os.urandom(1_000_000)
        assert call(follower, large)[:2] == (0, [large])
        with channel(follower.port) as through:
            (talk := Talk(through)).say(b"a")
            assert leader.admin("/leader/ledger/transfer", "POST").status == 200
            assert result(talk.call).code == 14, "a hand-over ends a stream, and does not wait for it"
            talk.end()
        leader = group.leader(besides=[leader])
        follower = next(sidecar for sidecar in group.sidecars if sidecar is not leader)
        with channel(follower.port) as through:
            (talk := Talk(through)).say(b"a")
            leader.kill()
            assert talk.end().code == 14
        assert call(follower).code == 0
        assert (int(group.leader(besides=[leader]).ledger.calls[-1].metadata["outrider-fencing-token"])
                > int(token))
