"""Parsing a batch's JSON counts against the memory budget."""
import pytest

from harness.sidecar import Sidecar, app, cluster, route
from harness.traffic.resources import memory_limit

# Both have the same size, but parsing takes 15 MB for the first, and 3 MB for the second.
NUMBERS = b"[" + b"1," * 500_000 + b"1]"
TEXT = b'"' + b"x" * 1_000_001 + b'"'


def post(sidecar, body):
    return sidecar.get(method="POST", fields=[("Content-Type", "application/json")], body=body)


def respond(exchange):
    exchange.read_body()
    exchange.reply(body=b"[%s]" % (NUMBERS if exchange.request.body == b'["numbers"]' else TEXT))


@pytest.mark.needs("namespaces")
def test_a_body_is_parsed_only_if_the_budget_has_room_for_its_values(tmp_path):
    with app(script=respond) as upstream:
        text = route(cluster="app", batch={"format": "json-array"}) + cluster("app", upstream.port)
        with Sidecar(text, prefix=memory_limit(tmp_path, 16)) as sidecar:
            assert post(sidecar, NUMBERS).status == 503
            assert not upstream.requests

            response = post(sidecar, b'"numbers"')
            assert response.status == 502 and b"not enough memory" in response.body
            assert len(upstream.requests) == 1

            for _ in range(5):
                assert post(sidecar, TEXT).body == TEXT
