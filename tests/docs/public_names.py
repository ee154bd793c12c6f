#!/usr/bin/env python3
"""Enforces docs/upgrades.md: fails if a public name disappears or a default changes.

    public_names.py ROOT OUTRIDER             exit 1: public_names.txt and the program disagree
    public_names.py ROOT OUTRIDER --update    adds the new names to that list, but never removes a line

Some names come from the reference pages, which other tests keep equal to the program.
"""

import json
import pathlib
import re
import subprocess
import sys

import reference

LIST = "tests/docs/public_names.txt"
NOT_COVERED = ("outrider demo", "outrider ledger", "Outrider-Member")


def schema_of(outrider, name):
    return json.loads(subprocess.check_output([outrider, "schema", name], timeout=30))


def members(schema, path):
    """Yields the path and the schema of everything below a JSON Schema. References are not followed."""
    for name, inner in schema.get("properties", {}).items():
        inner_path = f"{path}.{name}".lstrip(".")
        yield inner_path, inner
        yield from members(inner, inner_path)
    for inner in schema.get("items"), *schema.get("oneOf", []), *schema.get("allOf", []):
        if inner:
            yield from members(inner, path)
    if isinstance(schema.get("additionalProperties"), dict):
        yield from members(schema["additionalProperties"], f"{path}.NAME")


def described(kind, schema, path=""):
    """Yields a line for each member, with its default, and a line for each word that the member accepts."""
    for name, member in members(schema, path):
        yield f"{kind} {name}" + (f" = {json.dumps(member['default'])}" if "default" in member else "")
        for choice in member, *member.get("anyOf", []):
            yield from (f"{kind} {name} accepts {json.dumps(word)}" for word in choice.get("enum", []))


def command_line(outrider):
    for command, _, arguments in reference.command_tree(outrider):
        if command.startswith(NOT_COVERED):
            continue
        yield f"command {command}"
        for spellings, _ in arguments:
            if spellings.startswith("-"):
                yield from (f"option {command} {name}" for name in re.findall(r"-[\w-]+", spellings))


def admin_api(outrider):
    document = schema_of(outrider, "admin")
    for path, item in document["paths"].items():
        for method, operation in item.items():
            yield f"admin {method.upper()} {path}"
            yield from (f"admin {method.upper()} {path}?{one['name']}" for one in operation["parameters"]
                        if one.get("in") == "query")
    components = document["components"]
    for name, schema in components["schemas"].items():
        yield from described("admin-field", schema, name)
    for name, body in (*components["responses"].items(), *components["requestBodies"].items()):
        for content in body.get("content", {}).values():
            yield from described("admin-field", content.get("schema", {}), name)


def rows(root, page, heading=""):
    """Yields the cells of each table row in a page, or only in the section with that heading."""
    text = (root / "docs" / page).read_text()
    if heading:
        text = text.split(f"\n## {heading}\n")[1].partition("\n## ")[0]
    for line in re.findall(r"^\|(.*)\|$", text, re.M):
        yield [cell.strip() for cell in line.split("|")]


def code(cell):
    return re.findall(r"`([^`]+)`", cell)


def documented(root):
    for kind, page, heading in (("annotation", "inject.md", "Pod annotations"),
                                ("log-field", "logs-and-traces.md", "Log fields"),
                                ("log-flag", "logs-and-traces.md", "Response flags")):
        for cells in rows(root, page, heading):
            yield from (f"{kind} {name}" for name in code(cells[0]))
    for name, default, *_ in rows(root, "control-plane-api.md", "Settings"):
        value = f" = {code(default)[0]}" if default.startswith("`") else ""
        yield from (f"node-setting {one}{value}" for one in code(name))
    for cells in rows(root, "metrics.md"):
        for name in code(cells[0]):
            yield f"metric {name} {cells[1]}"
            yield from (f"metric {name} label {label}" for label in code(cells[2]))
    for status, error, *_ in rows(root, "errors.md"):
        yield from (f"error {status} {name}" for name in code(error) if status.isdigit())
    for owner, fields in rows(root, "alerts.md", "JSON output"):
        yield from (f"fleet-field {owner}.{name}" for name in dict.fromkeys(code(fields)))


def in_sources_and_docs(root):
    """Headers and variables have no table of their own. Those that the docs never mention are internal."""
    for kind, pattern, directories, pages in (
            ("header", r"(?:Outrider|Idempoten\w+)-[A-Z][\w-]*", ("base", "filters", "proxy"), ["**/*.md"]),
            ("variable", r"OUTRIDER_\w+", ("cli",), ["control-plane-api.md", "singletons.md"])):
        used = reference.in_sources(root, f'"({pattern})"', *(f"{one}/**/*.[ch]*" for one in directories))
        mentioned = reference.in_sources(root / "docs", pattern, *pages)
        yield from (f"{kind} {name}" for name in used & mentioned if name not in NOT_COVERED)


def public_names(root, outrider):
    alerts = {row[0] for row in reference.alert_rows(root)} | reference.fleet_alerts(root)
    rules = reference.in_sources(root, r"- alert: (\w+)", "deploy/prometheus/rules.yaml")
    helm = json.loads((root / "deploy/helm/outrider-control/values.schema.json").read_text())
    return {*described("setting", schema_of(outrider, "config")), *command_line(outrider),
            *admin_api(outrider), *documented(root), *in_sources_and_docs(root),
            *described("helm-value", helm), *(f"alert {name}" for name in alerts),
            *(f"rule {name}" for name in rules)}


def main():
    if len(sys.argv) < 3 or sys.argv[3:] not in ([], ["--update"]):
        sys.exit(__doc__)
    root = pathlib.Path(sys.argv[1])
    present = public_names(root, sys.argv[2])
    listed = set((root / LIST).read_text().splitlines())
    if sys.argv[3:]:
        listed |= present
        (root / LIST).write_text("".join(f"{line}\n" for line in sorted(listed)))

    problems = [f"removed or changed, which needs an upgrade step in the changelog: {line}"
                for line in sorted(listed - present)]
    problems += [f"missing from {LIST}: {line}" for line in sorted(present - listed)]
    if present - listed:
        problems.append(f"If these names are meant to be public, run {' '.join(sys.argv)} --update")
    sys.exit("\n".join(problems) or 0)


if __name__ == "__main__":
    main()
