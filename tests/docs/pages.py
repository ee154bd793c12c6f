#!/usr/bin/env python3
"""Checks the documentation's links and shape. It needs no build, so scripts/lint runs it.

    pages.py ROOT      exit 0: all is well; 1: each violation as file:line: rule: what

Rules:
  link       a relative link leads to a file, and its #anchor to a heading
  reference  a page that a message, a comment or a manifest names exists, with its anchor or quoted heading
  index      docs/index.md links to every page of docs/
  guarantee    each guarantee names a test, and that test is in the linked file
"""

import os
import re
import sys
from typing import Iterator, List

from docs import LINK, Violation, anchors, at, read, slug, split, tree

GUARANTEES = "docs/guarantees.md"
INDEX = "docs/index.md"
REFERENCE = re.compile(r'(?<![\w./-])(docs/[\w/-]+\.md)(?:#([\w-]+)|,\s+\\?"([^"\\]+)\\?")?')
# A string literal or a comment may continue on the next line.
CONTINUATION = re.compile(r'"\n\s*"|\n\s*(?://|#)')


def check_links(root: str, path: str) -> Iterator[Violation]:
    prose, _ = split(read(root, path))
    for match in LINK.finditer(prose):
        target, _, anchor = match.group(1).partition("#")
        if re.match(r"[a-z]+:", target):
            continue
        file = os.path.normpath(os.path.join(os.path.dirname(path), target)) if target else path
        line = at(prose, match.start())
        if not os.path.exists(os.path.join(root, file)):
            yield Violation(path, line, "link", f"{match.group(1)} leads nowhere")
        elif anchor and anchor not in anchors(read(root, file)):
            yield Violation(path, line, "link", f"{file} has no heading #{anchor}")


def check_references(root: str, path: str) -> Iterator[Violation]:
    try:
        text = read(root, path)
    except (UnicodeDecodeError, OSError):
        return
    if "docs/" not in text:
        return
    for page, anchor, heading in REFERENCE.findall(CONTINUATION.sub("", text)):
        line = at(text, max(text.find(page), 0))
        wanted = anchor or slug(" ".join(heading.split()))
        if not os.path.exists(os.path.join(root, page)):
            yield Violation(path, line, "reference", f"{page} does not exist")
        elif wanted and wanted not in anchors(read(root, page)):
            yield Violation(path, line, "reference", f"{page} has no heading #{wanted}")


def check_indexes(root: str, pages: List[str]) -> Iterator[Violation]:
    index = read(root, INDEX)
    for page in pages:
        if page != INDEX and f"]({page.removeprefix('docs/')})" not in index:
            yield Violation(page, 1, "index", f"add a link to this page to {INDEX}")


def check_guarantees(root: str) -> Iterator[Violation]:
    text = read(root, GUARANTEES)
    for entry in re.finditer(r"^- .*(?:\n  .*)*", text, re.M):
        line = at(text, entry.start())
        tests = re.findall(r"\[`(\w+)`\]\(\.\./([^)]+)\)", entry.group())
        if not tests:
            yield Violation(GUARANTEES, line, "guarantee", "this guarantee names no test")
        for name, file in tests:
            defined = rf"^def {name}\(|add_test\((NAME )?{name} "
            if name.endswith("_seeds"):
                defined += rf"|^sim_seeds\({name.removesuffix('_seeds')} "
            if not (os.path.isfile(os.path.join(root, file)) and re.search(defined, read(root, file), re.M)):
                yield Violation(GUARANTEES, line, "guarantee", f"{file} has no test {name}")


def check(root: str) -> List[Violation]:
    found: List[Violation] = []
    files = list(tree(root))
    for path in files:
        if path.endswith(".md"):
            found += check_links(root, path)
        # The self-tests refer to pages that do not exist.
        if not path.endswith("_selftest.py"):
            found += check_references(root, path)
    pages = [path for path in files if path.startswith("docs/") and path.endswith(".md")]
    return [*found, *check_indexes(root, pages), *check_guarantees(root)]


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: pages.py ROOT")
    violations = check(sys.argv[1])
    print(*violations, f"pages: {len(violations)} violations", sep="\n")
    sys.exit(1 if violations else 0)
