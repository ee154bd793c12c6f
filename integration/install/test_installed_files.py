"""An installation works without the source directory."""
import re
import subprocess

import pytest

from harness.built import BUILD
from harness.sidecar import run

pytestmark = [pytest.mark.slow, pytest.mark.realtime]


@pytest.fixture(scope="module")
def prefix(tmp_path_factory):
    directory = tmp_path_factory.mktemp("prefix")
    subprocess.run(["cmake", "--install", BUILD, "--prefix", directory], check=True, capture_output=True)
    return directory


def test_the_docs_have_all_that_they_link_to_or_apply(prefix):
    docs = prefix / "share/doc/outrider"
    pages = {page: page.read_text() for page in docs.rglob("*.md")}
    links = [page.parent / target for page, text in pages.items()
             for target in re.findall(r"\]\(([\w./-]+)[#)]", text)]
    assert len(links) > 1000 and [link for link in links if not link.exists()] == []
    assert "(in the source tree: `integration/leadership/" in pages[docs / "docs/guarantees.md"]

    named = set(re.findall(r"(?:apply -[fk]|helm .*?) (deploy/[\w./-]*\w)", "\n".join(pages.values())))
    assert "deploy/helm/outrider-control" in named
    assert [name for name in (*named, "SECURITY.md") if not (docs / name).exists()] == []

    assert run("validate", "-c", docs / "deploy/control.toml").stdout == "OK\n"
