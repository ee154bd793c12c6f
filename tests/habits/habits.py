#!/usr/bin/env python3
"""Finds habits that make C++ hard to read, and that clang-tidy has no check for.

    tests/habits/habits.py DIRECTORY_OR_FILE…

It reads tokens, not types, so it needs no build. Each finding is an error.
"""
import dataclasses
import pathlib
import re
import sys

TOKEN = re.compile(r"""
    (?P<comment> //[^\n]* | /\*.*?\*/ )
  | R"(?P<delimiter>\w*)\( .*? \)(?P=delimiter)"
  | "(?:\\.|[^"\\])*"
  | \d[\w.']*
  | '(?:\\.|[^'\\])*'
  | \w+ | <=> | \+\+ | -- | :: | [-+*/|&^<>=!]= | \S
""", re.VERBOSE | re.DOTALL)
CLOSING = {"(": ")", "[": "]", "{": "}"}
ASSIGNMENTS = {"++", "--", "+=", "-=", "*=", "/=", "|=", "&=", "^="}

UNNAMED_BOOLEAN = "this aggregate has an unnamed true or false; write `.member = true`, or use an enum"
HIDDEN_ASSIGNMENT = "this condition assigns a value; assign in a statement of its own"
COUNTING = "this code counts in order to search; use contains()"


@dataclasses.dataclass
class Node:
    """A token. If it is an opening bracket, its children are the nodes up to the closing bracket."""
    text: str
    line: int
    children: list = dataclasses.field(default_factory=list)


def parse(source):
    root = Node("", 0)
    open_brackets = [root]
    line, position = 1, 0
    for match in TOKEN.finditer(source):
        line += source.count("\n", position, match.start())
        position = match.start()
        if match["comment"]:
            continue
        if match[0] == CLOSING.get(open_brackets[-1].text):
            open_brackets.pop()
            continue
        node = Node(match[0], line)
        open_brackets[-1].children.append(node)
        if node.text in CLOSING:
            open_brackets.append(node)
    return root


def split(nodes, separator):
    parts = [[]]
    for node in nodes:
        if node.text == separator:
            parts.append([])
        else:
            parts[-1].append(node)
    return parts


def texts(nodes):
    return [node.text for node in nodes]


def has_unnamed_boolean(braces):
    is_block = ";" in texts(braces.children)
    members = [texts(member) for member in split(braces.children, ",") if member]
    booleans = [member for member in members if member in (["true"], ["false"])]
    if is_block or not booleans or len(members) == 1:
        return False
    # In {"ready", true} the text names the value, as in a JSON object.
    is_named_by_text = len(members) == 2 and members[0][0].startswith('"')
    return not is_named_by_text


def assigns(nodes, nested=False):
    """Ignores a plain `=` at the top level of a condition: it either declares a variable, or the compiler
    already warns about it."""
    for index, node in enumerate(nodes):
        if node.text in ASSIGNMENTS or (nested and node.text == "="):
            return True
        if texts(nodes[index:index + 3]) == ["std", "::", "exchange"]:
            return True
        if node.text == "(" and assigns(node.children, nested=True):
            return True
    return False


def findings(parent):
    """Yields the line and the message of each finding below `parent`."""
    nodes = parent.children
    for index, node in enumerate(nodes):
        before = texts(nodes[max(0, index - 3):index])
        after = texts(nodes[index + 1:index + 3])
        is_range_of_a_loop = parent.text == "(" and before[-1:] == [":"]
        if node.text == "{" and not is_range_of_a_loop and has_unnamed_boolean(node):
            yield node.line, UNNAMED_BOOLEAN
        if node.text == "(" and before[-1:] in (["if"], ["while"]) and assigns(node.children):
            yield node.line, HIDDEN_ASSIGNMENT
        if before == ["ranges", "::", "count"] and after in (["==", "0"], ["!=", "0"], [">", "0"]):
            yield node.line, COUNTING
        yield from findings(node)


def main():
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    status = 0
    for argument in map(pathlib.Path, sys.argv[1:]):
        paths = [*argument.rglob("*.h"), *argument.rglob("*.cc")] if argument.is_dir() else [argument]
        for path in sorted(paths):
            for line, message in findings(parse(path.read_text())):
                print(f"{path}:{line}: {message}")
                status = 1
    sys.exit(status)


if __name__ == "__main__":
    main()
