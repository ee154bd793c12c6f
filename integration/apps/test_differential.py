"""A request that works directly also works through a minimally configured sidecar, unless
docs/http.md lists the difference."""
import functools
import random

import pytest

from apps import cases, differential
from harness import SEED

pytestmark = pytest.mark.needs("apache2", "gunicorn", "node", "uvicorn")

SERVERS = ["node", "gunicorn", "uvicorn", "apache", "nginx"]


@functools.cache
def findings(server):
    print(f"OUTRIDER_SEED={SEED}")
    return differential.examine(server, cases.generate(random.Random(f"{SEED}:{server}"), 80))


@pytest.mark.parametrize("server", SERVERS)
def test_every_difference_is_in_the_list(server):
    assert not findings(server).unlisted, "\n".join(findings(server).unlisted)


def test_every_entry_of_the_list_still_occurs():
    assert differential.listed() == set().union(*(findings(server).used for server in SERVERS))


def test_changes_that_are_not_in_the_list_are_found():
    rules = {"request": {"remove": ["Cookie"]}, "response": {"set": {"X-Release": "other"}}}
    found = differential.examine("node", [cases.sends("field", b"Cookie: a=1")], headers=rules,
                                 rewrite={"prefix": "/v2/"})
    assert [line.split(":")[0] for line in found.unlisted] == [
        "outrider removes from the request [cookie]", "outrider changes the target []",
        "outrider replaces in the response [x-release]"]
