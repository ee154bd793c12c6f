#!/usr/bin/env python3
"""Tests pages.py: it must accept a small correct tree, and report each error that is introduced into it."""

import pathlib
import tempfile
import unittest

import pages

PAGE = "docs/a.md"
TREE = {
    "README.md": f"# A\n[b]({PAGE}#what-is-it)\n",
    "docs/index.md": "[a](a.md) [p](guarantees.md)\n",
    PAGE: "# What is it?\n",
    pages.GUARANTEES: "- **A guarantee.**\n  Test: [`test_x`](../x.py)\n",
    "x.py": f"# See {PAGE}#what-is-it.\ndef test_x():\n",
    "x.cc": f'// See {PAGE}, "What\n// is it?".\nlog("({PAGE}, "\n    "\\"What is it?\\")");\n',
}
MISTAKES = [
    ("link", "README.md", "a.md#", "none.md#", "reference"),
    ("link", "README.md", f"({PAGE}#what-is-it", "(#b"),
    ("reference", "x.py", "a.md", "none.md"),
    ("reference", "x.py", "what-is-it", "what-was-it"),
    ("reference", "x.cc", "// is it", "// was it"),
    ("reference", "x.cc", "What is it", "What was it"),
    ("index", "docs/index.md", "[a](a.md)", ""),
    ("guarantee", "x.py", "test_x", "test_xy"),
    ("guarantee", pages.GUARANTEES, "[`test_x`](../x.py)", "none"),
]


def rules_broken(files):
    with tempfile.TemporaryDirectory() as root:
        for path, text in files.items():
            file = pathlib.Path(root, path)
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
        return [violation.rule for violation in pages.check(root)]


class Pages(unittest.TestCase):
    def test_a_correct_tree_is_clean(self):
        self.assertEqual(rules_broken(TREE), [])

    def test_each_mistake_is_named(self):
        for rule, path, old, new, *more in MISTAKES:
            with self.subTest(path=path, old=old):
                self.assertEqual(rules_broken({**TREE, path: TREE[path].replace(old, new)}), [rule, *more])


if __name__ == "__main__":
    unittest.main()
