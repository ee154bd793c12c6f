"""Follows docs/web-servers.md for the servers that start fast. test_guides_long.py has the others."""
import pytest

from apps import guides
from apps.real_servers import COMMANDS

pytestmark = pytest.mark.unsanitized


@pytest.mark.needs("namespaces", "apache2", "gunicorn", "node")
@pytest.mark.parametrize("name", ["node", "gunicorn", "apache"])
def test_the_server_learns_the_address_and_restarts_without_a_failure(name):
    guides.follow(name)


@pytest.mark.needs("namespaces", "nginx")
def test_nginx_also_compresses_and_redirects_to_the_sidecar():
    def more(_):
        assert guides.request(fields=[("Accept-Encoding", "gzip")])[1].one("content-encoding") == b"gzip"
        assert guides.request(path="/old")[1].one("location") == b"/new"

    guides.follow("nginx", more)


def test_each_server_has_a_guide_that_warns_about_local_addresses():
    introduction = guides.SERVERS.read_text().split("\n## ")[0]
    assert "Behind any proxy, all clients appear to be local" in introduction
    for name in COMMANDS:
        assert "the client's address" in guides.section(name), name
