"""A large request head reaches an HTTP/2 upstream whole, although only a part of it is compressed."""
import hpack
import pytest

from harness.protocols.frames import FrameClient, data, head, headers, reset
from harness.protocols.http2_upstream import Http2Upstream
from harness.sidecar import Sidecar, ask, cluster, route
from harness.wire import RawClient


@pytest.fixture(scope="module")
def served():
    with Http2Upstream() as upstream, \
            Sidecar(route(cluster="app") + cluster("app", upstream.port, protocol="http2")) as sidecar:
        yield upstream, sidecar


def lines_at_upstream(served, client, fields, target="/"):
    assert ask(client, target, fields=fields).status == 200
    stream = served[0].streams[-1]
    assert stream.path == target
    names = {name.lower() for name, _ in fields}
    return [line for line in stream.lines if line[0] in names]


def test_heads_of_every_size_keep_their_lines_and_the_table_stays_in_step(served):
    small = [("X-Same", "in the table")]
    with RawClient(served[1].port) as client:
        heads = [[(f"X-Line-{number % 40}", f"value {number} of many") for number in range(90)]]
        # A length takes one more byte from 127 and from 255 on.
        heads += [[("Authorization", "t" * 600), ("X-Empty", ""), ("X-" + "N" * (size - 2), "v" * size)]
                  for size in (126, 127, 128, 254, 255, 256)]
        # The largest of these no longer fit in one frame without compression.
        heads += [small + [("X-Large", "a" * size)] for size in (3000, 4000, *range(15_700, 16_500, 100))]
        for fields in heads:
            for sent in fields, small:
                expected = [(name.lower(), value) for name, value in sent]
                assert lines_at_upstream(served, client, sent) == expected
        assert lines_at_upstream(served, client, small, "/" + "p" * 5000) == [("x-same", "in the table")]


def test_a_large_token_stays_out_of_the_tables_of_later_proxies(served):
    with RawClient(served[1].port) as client:
        token, cookie, other = lines_at_upstream(
            served, client, [("Authorization", "Bearer " + "t" * 4096), ("Cookie", "a=b"), ("X-Other", "1")])
    assert [isinstance(line, hpack.NeverIndexedHeaderTuple) for line in (token, cookie, other)] \
        == [True, True, False]


@pytest.mark.parametrize("kind", ["grpc", "json"])
def test_calls_with_tokens_keep_their_own_heads_bodies_and_trailers(served, kind):
    upstream, sidecar = served
    with FrameClient(sidecar.port) as client:
        calls, output = {}, b""
        for letter in "abcdef":
            number = client.new_id()
            more = [("content-type", f"application/{kind}"), ("authorization", letter * 4096)]
            output += headers(number, head(f"/{kind}/{letter}", "POST", more), end=False)
            # Some calls are canceled in the same read that starts them.
            if letter in "bd":
                output += reset(number)
            else:
                output += data(number, letter.encode()) + headers(number, [("x-last", letter)])
                calls[letter] = number
        client.send(output)

        for letter, number in calls.items():
            assert client.response(number).status == 200
            (seen,) = (one for one in upstream.streams if one.path == f"/{kind}/{letter}")
            assert (seen.fields["authorization"], seen.body, seen.trailers) \
                == (letter * 4096, letter.encode(), {} if kind == "grpc" else {"x-last": letter})
