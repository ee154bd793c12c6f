"""The servers of docs/web-servers.md that test_guides.py leaves out."""
import pytest

from apps import guides

pytestmark = [pytest.mark.nightly, pytest.mark.realtime]


@pytest.mark.parametrize("name", ["uvicorn", "puma"])
def test_the_server_learns_the_address_and_restarts_without_a_failure(name):
    guides.follow(name)


def test_tomcat_also_builds_links_with_the_port_of_the_sidecar():
    def more(journal):
        request_id, _ = guides.request()
        assert journal.received(request_id)[0]["url"] == ["http://app.example:8080/page"]

    guides.follow("tomcat", more)
