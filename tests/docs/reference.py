#!/usr/bin/env python3
"""Keeps the reference pages of docs/ equal to the program.

    reference.py ROOT OUTRIDER             exit 1: a page is stale
    reference.py ROOT OUTRIDER --update    rewrites the generated pages below their mark
"""

import json
import pathlib
import re
import subprocess
import sys

MARK = "<!-- tests/docs/reference.py writes the rest of this page. -->\n"
HELP_COLUMN = 28  # CLI11's description offset
STRINGS = r'(?:"(?:[^"\\]|\\.)*"\s*)+'


def table(head, rows):
    lines = [head, ["---"] * len(head), *rows]
    return "".join("| " + " | ".join(cell.replace("|", "\\|") for cell in line) + " |\n" for line in lines)


def entries(text):
    """Yields the names and descriptions in a help text. It omits types, which differ between CLI11
    versions."""
    for found in re.finditer(r"^( {2,4})(\S.*)(?:\n {30,}(.*))?", text, re.M):
        name, *kind = found[2].split(" ", 2)
        if len(found[1]) == 2 and not re.match(r"[a-z-]", name) or name in ("-h,--help", "Options:"):
            continue
        takes_value = name.startswith("-") and kind and re.match(r"TEXT|U?INT|FLOAT|PATH", kind[0])
        description = (found[3] or found[2][HELP_COLUMN:]).strip()
        yield name.replace(",", ", ") + (" VALUE" if takes_value else ""), description


def command_tree(outrider, words=()):
    """Yields the name, the summary and the arguments of a command, and then of each command below it."""
    text = subprocess.run([outrider, *words, "--help"], capture_output=True, text=True, check=True,
                          timeout=30).stdout
    own, *groups = re.split(r"\n(?:Subcommands|Commands .*):\n", text)
    yield " ".join(("outrider", *words)), text.splitlines()[0], list(entries(own))
    for name, _ in entries("".join(groups)):
        yield from command_tree(outrider, (*words, name))


def commands(outrider):
    """Generates a section for each command. Several options that an earlier command has too share a row."""
    def link(title):
        return f"[{title.removeprefix('outrider ')}](#{title.replace(' ', '-')})"

    tree = list(command_tree(outrider))
    page = "\nCommands: " + ", ".join(link(title) for title, *_ in tree if title.count(" ") == 1) + "\n"
    first_with = {}
    for title, summary, arguments in tree:
        repeated = {}
        for name, description in arguments:
            if name.startswith("-") and first_with.setdefault((name, description), title) != title:
                repeated.setdefault(first_with[name, description], []).append(name)
        repeated = {earlier: names for earlier, names in repeated.items() if len(names) > 1}
        rows = [[f"`{name}`", description] for name, description in arguments
                if not any(name in names for names in repeated.values())]
        rows += [[", ".join(f"`{name.removesuffix(' VALUE')}`" for name in names), f"As for {link(earlier)}"]
                 for earlier, names in repeated.items()]
        page += f"\n{'###' if title.count(' ') > 1 else '##'} {title}\n\n{summary}\n"
        if rows:
            page += "\n" + table(["Argument", "Description"], rows)
    return page


def admin_paths(outrider):
    def described(parameter):
        schema = parameter["schema"]
        value = "" if schema["type"] == "boolean" else "=" + "` or `".join(schema.get("enum", []))
        required = " (required)" if parameter["required"] else ""
        return f"`{parameter['name']}{value}`{required}: {parameter['description']}"

    document = json.loads(subprocess.check_output([outrider, "schema", "admin"], timeout=30))
    rows = [[f"`{path}`", method.upper(), operation["summary"],
             "<br>".join(described(one) for one in operation["parameters"] if one.get("in") == "query")]
            for path, item in document["paths"].items() for method, operation in item.items()]
    return "\n" + table(["Path", "Method", "Description", "Query parameters"], rows)


def failures(source):
    """Yields the name of each row in the table of failures, its hint, and its other arguments."""
    source = re.sub(r"(^|\s)//.*", "", source)
    for name, value in re.findall(rf"constexpr std::string_view (k\w+) =\s*({STRINGS});", source):
        source = re.sub(rf"\b{name}\b", lambda _: value, source)
    arguments = r'((?:"(?:[^"\\]|\\.)*"|[^"()])*)'
    for name, before, hint, after in re.findall(rf"row\(\s*(k\w+),{arguments}\({arguments}\){arguments}\)",
                                                source):
        yield name, hint, before + after


def texts(expression):
    """Returns the string arguments of an expression. `{}` counts as an empty one."""
    return ["".join(re.findall(r'"((?:[^"\\]|\\.)*)"', literal)).replace('\\"', '"')
            for literal in re.findall(rf"{STRINGS}|\{{\}}", expression)]


def flag_letters(root):
    """Maps each enumerator of Flag to its letters in the access log."""
    source = (root / "filters/flags.h").read_text()
    names = re.findall(r"^    (k\w+),", source, re.M)
    return dict(zip(names, re.findall(r'"([A-Z]{2,3})"', source), strict=True))


def reasons(root):
    letters = flag_letters(root)
    source = (root / "proxy/failure/problem.cc").read_text()
    from_parser = re.findall(r"status == (\d+)\) return Failure::(\w+)", source)
    statuses = {name: status for status, name in from_parser}
    rows = set()
    for name, hint, problem in failures(source):
        cause, settings, advice = (texts(hint) + ["", ""])[:3]
        error = " ".join(f"`{text}`" for text in texts(problem) if re.fullmatch(r"[a-z_]+|urn:\S+", text))
        settings = ", ".join(f"`{setting}`" for setting in settings.split(", ") if setting)
        rows.add((statuses.get(name) or re.search(r"\d+", problem)[0], error,
                  " ".join(f"`{letters[flag]}`" for flag in re.findall(r"Flag::(k\w+)", problem)), cause,
                  f"{advice} {settings and f'See {settings}.'}".strip()))
    return "\n" + table(["Status", "Error code and type", "Flag", "Cause", "What to do"], sorted(rows))


def in_sources(root, pattern, *globs):
    files = [file for glob in globs for file in root.glob(glob)]
    return {name for file in files for name in re.findall(pattern, file.read_text())}


def in_tables(root, page):
    """Returns the names in the first column of a page's tables."""
    cells = re.findall(r"^\| (`[^|]*)\|", (root / "docs" / page).read_text(), re.M)
    spans = re.findall(r"`([^`]+)`", " ".join(cells))
    return {span.removeprefix("outrider_") for span in spans if re.fullmatch(r"[\w ]+", span)}


def alert_rows(root):
    """Returns each alert's id, harm, harm if severe, and effect on a canary phase and on `outrider check`."""
    return re.findall(r'(?m)^ +\{"([a-z_ ]+)", +k(\w+), +(?:k(\w+)|\{\}), +k(\w+), +k(\w+)',
                      (root / "base/alert_table.h").read_text())


def fleet_alerts(root):
    """Returns the ids of the alerts that exist only in fleet reports."""
    return in_sources(root, r'FleetAlert = "(\w+)"', "control/rollout/fleet.cc")


def alerts(root):
    """Generates the table of alerts. Alerts with the same meaning share a row."""
    def described(harm):
        return f"{'warning' if harm in ('None', 'Refusals') else '**critical**'}: `{harm.lower()}`"

    ids = {}
    for name, harm, if_severe, trial, check in alert_rows(root):
        can_fail = (if_severe or harm) != "None"
        in_check = {"IfFailing": "Finding while requests fail" if can_fail else "", "Note": "Note",
                    "IfLasting": "Finding if it persists", "Finding": "Finding"}[check]
        meaning = (described(harm), if_severe and described(if_severe), "Yes" if trial == "EndsIt" else "No",
                   in_check)
        ids.setdefault(meaning, []).append(f"`{name}`")
    order = sorted(ids, key=lambda meaning: ("critical" not in "".join(meaning), meaning))
    return "\n" + table(["Severity and harm", "If severe", "Fails a canary phase", "In `check`", "Alerts"],
                        [[*meaning, ", ".join(ids[meaning])] for meaning in order])


def mismatches(root):
    """Maps each handwritten page to the names that appear only on the page or only in the sources."""
    declared = {row[0] for row in alert_rows(root)}
    raised = in_sources(root, r'\.id = \{"([a-z_ ]+)"', "proxy/alerts/*.cc")
    fields = in_sources(root, r'line\.key\(" ?(\w+)="', "proxy/telemetry/access_log.cc")
    flags = in_sources(root, r'"([A-Z]{2,3})"', "filters/flags.h")
    code = [f"{directory}/**/*.cc" for directory in ("base", "filters", "proxy", "control")]
    node = in_sources(root, r'control(?:->|\.|\)\.)[\w<:>]+\(\s*"(\w+)"', "config/load_control.cc")
    variables = set(re.findall(r"`(OUTRIDER_\w+)`", (root / "docs/control-plane-api.md").read_text()))
    metrics = in_tables(root, "metrics.md")
    documented = in_tables(root, "alerts.md") ^ fleet_alerts(root)
    # Some metrics are registered through a variable, so any string literal may be the name of one.
    return {"alerts.md": (declared ^ documented) | (declared ^ raised),
            "control-plane-api.md": (node ^ in_tables(root, "control-plane-api.md")
                                     | variables ^ in_sources(root, r'"(OUTRIDER_\w+)"', "cli/ctl/**/*.cc")),
            "logs-and-traces.md": (fields | flags) ^ in_tables(root, "logs-and-traces.md"),
            "metrics.md": (in_sources(root, r'(?:counters?|gauge|histogram)\(\s*"(\w+)"', *code) - metrics
                           | metrics - in_sources(root, r'"(\w+)"', *code))}


def main():
    if len(sys.argv) < 3 or sys.argv[3:] not in ([], ["--update"]):
        sys.exit(__doc__)
    root, problems = pathlib.Path(sys.argv[1]), []
    for name, generated in (("commands", commands(sys.argv[2])), ("errors", reasons(root)),
                            ("admin", admin_paths(sys.argv[2])), ("alerts", alerts(root))):
        path = root / f"docs/{name}.md"
        current = path.read_text().partition(MARK)[0] + MARK + generated
        if sys.argv[3:]:
            path.write_text(current)
        if path.read_text() != current:
            problems.append(f"{path} is stale; run {' '.join(sys.argv)} --update")
    problems += [f"docs/{page} and the sources disagree about: {', '.join(sorted(names))}"
                 for page, names in mismatches(root).items() if names]
    sys.exit("\n".join(problems) or 0)


if __name__ == "__main__":
    main()
