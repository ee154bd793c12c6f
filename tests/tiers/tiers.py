"""Checks the tiers of the integration tests without running them: tiers.py ROOT

* Only `realtime` tests read the machine's clock. All others use harness.clock.
* A guarantee marks a test with "(nightly)" if and only if .ci/run skips that test.
* Test files are never imported. Shared code belongs in harness/.
"""
import ast
import pathlib
import re
import sys

MACHINE_CLOCK = re.compile(r"time\.(sleep|monotonic|time$)")
GUARANTEED_TEST = re.compile(r"\[`(\w+)`\]\(\.\./(\S+?\.py)\)( \(nightly\))?")


def has_mark(module, node, name):
    own = getattr(node, "decorator_list", [])
    shared = [one.value for one in module.body
              if isinstance(one, ast.Assign) and ast.unparse(one.targets[0]) == "pytestmark"]
    marks = [ast.unparse(mark) for value in own + shared for mark in getattr(value, "elts", [value])]
    return f"pytest.mark.{name}" in marks


def clock_reads(path):
    module = ast.parse(path.read_text())
    for statement in module.body:
        for node in () if has_mark(module, statement, "realtime") else ast.walk(statement):
            if isinstance(node, ast.Attribute) and MACHINE_CLOCK.match(ast.unparse(node)):
                yield f"{path}:{node.lineno}: use harness.clock, or mark the test `realtime`"


def imports_of_tests(path):
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, (ast.Import, ast.ImportFrom)) and re.search(r"\btest_", ast.unparse(node)):
            yield f"{path}:{node.lineno}: imports a test file; move the shared part to harness/"


def false_guarantees(root):
    page = root / "docs/guarantees.md"
    for name, file, said in GUARANTEED_TEST.findall(page.read_text()):
        module = ast.parse((root / file).read_text())
        test = next((node for node in module.body if getattr(node, "name", "") == name), None)
        if has_mark(module, test, "nightly") != bool(said):
            yield f"{page}: {name} is {'not ' if said else ''}nightly; correct the page or the mark"


def main(root):
    found = [line for path in sorted(root.glob("integration/*/test_*.py")) for line in clock_reads(path)]
    for path in sorted([*root.glob("integration/**/*.py"), *root.glob("bench/**/*.py")]):
        found += imports_of_tests(path)
    found += false_guarantees(root)
    print(*found, f"tiers: {len(found)} violations", sep="\n")
    return bool(found)


if __name__ == "__main__":
    sys.exit(main(pathlib.Path(sys.argv[1])))
