"""Follows docs/tutorial.md in one shell, with its own ports, in namespaces of the test."""
import contextlib
import re

import pytest

from apps.real_servers import DOCS
from apps.guides import Terminal
from harness.sidecar import namespace_or_skip

pytestmark = pytest.mark.unsanitized


@pytest.mark.needs("namespaces")
def test_each_block_prints_what_the_tutorial_shows():
    sections = re.split(r"^(?=##? )", (DOCS / "tutorial.md").read_text(), flags=re.M)
    page = "".join(section for section in sections if re.match(r"## \d\. ", section))
    steps = re.findall(r"^```sh\n(.*?)^```\n\n```text\n(.*?)^```$", page, re.M | re.S)
    assert 0 < 2 * len(steps) == len(re.findall(r"^```\w", page, re.M)), "each block needs its output"
    namespace = namespace_or_skip()
    with contextlib.closing(namespace), namespace.entered(), Terminal() as terminal:
        terminal.run(f"export TMPDIR={terminal.directory} no_proxy='*'")
        for commands, shown in steps:
            before = len(terminal.log(None))
            # `wait` returns a failure for a process that a signal ended, so ignore exit codes and check only
            # the output.
            terminal.run(f"set +e\n{commands}")
            output = terminal.log(None)[before:]
            lines = iter(output.splitlines())
            for line in shown.splitlines():
                pattern = ".*".join(map(re.escape, line.split("…")))
                assert any(re.fullmatch(pattern, printed) for printed in lines), f"{line}\nnot in\n{output}"
